//! Errors caused by the application or the system. Peers' protocol violations are counted, never returned.

use alloc::string::String;
use core::fmt;

/// An error, with a code for programs and a message (`text`) for people. A failed call changes nothing, unless its
/// documentation says otherwise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    pub code: Code,
    pub text: String,
    /// The operating system's error number, or 0.
    pub errno: i32,
}

impl Error {
    #[cold]
    #[inline(never)]
    pub fn new(code: Code, text: impl Into<String>) -> Error {
        Error { code, text: text.into(), errno: 0 }
    }

    /// Wraps an I/O error as `E_IO`, prefixing its message with `what`.
    #[cfg(feature = "std")]
    #[cold]
    #[inline(never)]
    pub fn io(what: impl fmt::Display, cause: &std::io::Error) -> Error {
        Error { code: Code::Io, text: alloc::format!("{what}: {cause}"), errno: cause.raw_os_error().unwrap_or(0) }
    }

    /// Returns whether the remote application caused the error: its handler failed (`E_REMOTE`), did not reply
    /// (`E_NO_REPLY`) or does not exist (`E_NO_HANDLER`). This node and the network never produce these codes.
    ///
    /// It returns false if a handler fails with a code that this node also uses, such as `E_NOT_FOUND`. Fail with
    /// [`Code::Remote`] if callers must tell the two apart.
    pub fn is_remote(&self) -> bool {
        matches!(self.code, Code::Remote | Code::NoReply | Code::NoHandler)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code.name(), self.text)
    }
}

impl core::error::Error for Error {
    /// The underlying [`std::io::Error`], if any.
    #[cfg(feature = "std")]
    fn source(&self) -> Option<&(dyn core::error::Error + 'static)> {
        system::error(self.errno).map(|error| error as _)
    }
}

#[cfg(feature = "std")]
mod system {
    use std::io::{self, ErrorKind};
    use std::sync::OnceLock;

    use super::{Code, Error};

    /// Windows' error numbers are below the square of this. Other systems have fewer.
    const PAGE: usize = 128;

    /// [`Error`] stores only the number, and its fields are frozen, so `source` borrows a lazily created static
    /// `io::Error` per number.
    pub fn error(errno: i32) -> Option<&'static io::Error> {
        static PAGES: [OnceLock<Box<[io::Error]>>; PAGE] = [const { OnceLock::new() }; PAGE];
        let errno = usize::try_from(errno).ok().filter(|&errno| errno > 0)?;
        let (page, index) = (errno / PAGE, errno % PAGE);
        let fill = || (page * PAGE..).take(PAGE).map(|errno| io::Error::from_raw_os_error(errno as i32)).collect();
        PAGES.get(page)?.get_or_init(fill).get(index)
    }

    /// Lets you use `?` in functions that return `std::io::Result`. Recover the original with `get_ref` or `downcast`.
    impl From<Error> for io::Error {
        fn from(error: Error) -> io::Error {
            let kind = match error.code {
                Code::Io => system_kind(&error),
                Code::Invalid | Code::Address => ErrorKind::InvalidInput,
                Code::NotFound => ErrorKind::NotFound,
                Code::Timeout => ErrorKind::TimedOut,
                Code::Busy => ErrorKind::ResourceBusy,
                Code::Auth | Code::Refused => ErrorKind::PermissionDenied,
                Code::NoHandler => ErrorKind::ConnectionRefused,
                Code::Unreachable | Code::Canceled => ErrorKind::ConnectionReset,
                Code::Corrupt => ErrorKind::InvalidData,
                Code::Unsupported => ErrorKind::Unsupported,
                _ => ErrorKind::Other,
            };
            io::Error::new(kind, error)
        }
    }

    fn system_kind(error: &Error) -> ErrorKind {
        self::error(error.errno).map_or(ErrorKind::Other, io::Error::kind)
    }
}

pub type Result<T> = core::result::Result<T, Error>;

macro_rules! codes {
    ($($variant:ident = $code:literal, $name:literal, $text:literal;)*) => {
        /// Error codes, numbered as in the C API. Numbers are never reused, and later versions may add codes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[repr(i32)]
        #[non_exhaustive]
        pub enum Code { $(#[doc = $text] $variant = $code,)* }

        impl Code {
            pub const ALL: &'static [Code] = &[$(Code::$variant),*];

            /// Returns the symbolic name, such as `E_INVALID`.
            pub const fn name(self) -> &'static str {
                match self { $(Code::$variant => $name,)* }
            }

            /// Looks up a code by its number.
            pub fn from_number(number: i64) -> Option<Code> {
                Code::ALL.iter().copied().find(|&code| code as i64 == number)
            }

            /// Returns a one-line description of the code.
            pub const fn describe(self) -> &'static str {
                match self { $(Code::$variant => $text,)* }
            }
        }
    };
}

impl Code {
    /// Decodes the code in a remote reply. Codes that describe the caller's own node or handles are replaced, so that
    /// the requester does not abandon a healthy node.
    pub fn of_answer(number: i64) -> Code {
        use Code::{Buffer, Deadlock, Failed, Forked, Handle, Panic, Remote, State};
        match Code::from_number(number) {
            None | Some(Handle | State | Deadlock | Forked | Buffer | Failed | Panic) => Remote,
            Some(code) => code,
        }
    }
}

codes! {
    Invalid = -1, "E_INVALID", "an argument is NULL, out of range or malformed";
    Handle = -2, "E_HANDLE", "the handle was not created by bruit, or was freed";
    State = -3, "E_STATE", "the call is not possible in this state";
    Deadlock = -4, "E_DEADLOCK", "called in a callback of the same node, where it would deadlock";
    Forked = -5, "E_FORKED", "the node was started by another process; a forked child cannot use it";
    Timeout = -6, "E_TIMEOUT", "timed out; the operation may still complete";
    Buffer = -7, "E_BUFFER", "the buffer is too small; the required size was returned";
    TooBig = -8, "E_TOO_BIG", "larger than the limit";
    NotFound = -9, "E_NOT_FOUND", "no such member, option, key or other object";
    Address = -10, "E_ADDRESS", "the address is malformed or does not resolve";
    Io = -11, "E_IO", "a system call failed";
    Auth = -12, "E_AUTH", "a key is missing or wrong";
    Busy = -13, "E_BUSY", "a queue is full, or the resource is in use; try again";
    Refused = -14, "E_REFUSED", "the cluster refused this node";
    NoQuorum = -15, "E_NO_QUORUM", "no quorum: too few voters are reachable";
    Corrupt = -16, "E_CORRUPT", "stored data is damaged";
    Failed = -17, "E_FAILED", "the node has failed and must be freed";
    Panic = -18, "E_PANIC", "a bug in bruit; the node is unusable";
    NoHandler = -19, "E_NO_HANDLER", "the other member has no handler for the topic";
    Unreachable = -20, "E_UNREACHABLE", "the member is dead or has left";
    Canceled = -21, "E_CANCELED", "canceled by the caller";
    Remote = -22, "E_REMOTE", "the handler at the other member failed";
    NoReply = -23, "E_NO_REPLY", "the handler at the other member did not reply";
    Limit = -24, "E_LIMIT", "a configured limit is reached";
    Unsupported = -25, "E_UNSUPPORTED", "this object, this version of bruit, or the version of the other member does not support the call";
    Changed = -26, "E_CHANGED", "the value has changed: it does not have the expected version";
    Lost = -27, "E_LOST", "the lock or claim is lost, or no member retains the data";
}
