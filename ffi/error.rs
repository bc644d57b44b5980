//! Error codes, the thread-local last error, and the guard that keeps panics from unwinding into C.

use std::any::Any;
use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::ffi::{CStr, c_char, c_int};
use std::panic::{self, AssertUnwindSafe};
use std::sync::{LazyLock, Once};

use bruit_core::error::{Code, Error, Result};
use bruit_core::runtime::before_exit_handlers;
use bruit_os::allocator::Leaking;
use bruit_os::descriptors::{self, CDescriptor, RawDescriptor};
use bruit_os::{standby, thread_buffer};

use crate::convert::c_string;
use crate::thread_sanitizer::Sanitizer;

/// Success.
pub const BRUIT_OK: c_int = 0;
/// An argument is NULL, out of range or malformed.
pub const BRUIT_E_INVALID: c_int = -1;
/// The handle is NULL, already freed, or not a bruit handle.
pub const BRUIT_E_HANDLE: c_int = -2;
/// The operation is not allowed in the current state.
pub const BRUIT_E_STATE: c_int = -3;
/// The call would deadlock, because it was made from a callback of the same node.
pub const BRUIT_E_DEADLOCK: c_int = -4;
/// Another process started the node, so this forked child cannot use it.
pub const BRUIT_E_FORKED: c_int = -5;
/// The operation timed out. It may continue or may have taken effect; each function documents which.
pub const BRUIT_E_TIMEOUT: c_int = -6;
/// The buffer is too small. The function has stored the required size.
pub const BRUIT_E_BUFFER: c_int = -7;
/// The data exceeds a size limit.
pub const BRUIT_E_TOO_BIG: c_int = -8;
/// No such member, option, key, subscription or other object.
pub const BRUIT_E_NOT_FOUND: c_int = -9;
/// The address is malformed, or its host name does not resolve.
pub const BRUIT_E_ADDRESS: c_int = -10;
/// A system call failed. bruit_last_errno() returns its errno.
pub const BRUIT_E_IO: c_int = -11;
/// A cryptographic key is missing or wrong.
pub const BRUIT_E_AUTH: c_int = -12;
/// A queue is full, or another thread is in the same call. Retry later.
pub const BRUIT_E_BUSY: c_int = -13;
/// The cluster rejected this node.
pub const BRUIT_E_REFUSED: c_int = -14;
/// A quorum is unreachable.
pub const BRUIT_E_NO_QUORUM: c_int = -15;
/// Stored data is corrupt.
pub const BRUIT_E_CORRUPT: c_int = -16;
/// The node has failed. Free it.
pub const BRUIT_E_FAILED: c_int = -17;
/// bruit caught an internal bug. The node is unusable, but the rest of the process is unaffected.
pub const BRUIT_E_PANIC: c_int = -18;
/// The remote member has no handler for the topic.
pub const BRUIT_E_NO_HANDLER: c_int = -19;
/// The member is dead or has left.
pub const BRUIT_E_UNREACHABLE: c_int = -20;
/// The operation was canceled.
pub const BRUIT_E_CANCELED: c_int = -21;
/// The remote handler failed.
pub const BRUIT_E_REMOTE: c_int = -22;
/// The remote handler finished without replying.
pub const BRUIT_E_NO_REPLY: c_int = -23;
/// A configured limit has been reached.
pub const BRUIT_E_LIMIT: c_int = -24;
/// The object, this version of bruit or the remote member's version does not support the operation.
pub const BRUIT_E_UNSUPPORTED: c_int = -25;
/// A conditional operation failed, because the value has changed.
pub const BRUIT_E_CHANGED: c_int = -26;
/// The lock is no longer held: its lease expired, or it was released.
pub const BRUIT_E_LOST: c_int = -27;
/// This code and all lower ones are reserved for your application's own errors. No bruit function returns or accepts
/// them.
pub const BRUIT_E_APPLICATION: c_int = -1000;

/// Describes an error code. See bruit_err_descs().
#[repr(C)]
pub struct bruit_err_desc {
    /// sizeof(bruit_err_desc). Used in arrays, so it never grows.
    pub size: u32,
    /// BRUIT_OK or a BRUIT_E_* code.
    pub code: i32,
    /// The symbolic name, such as "E_TIMEOUT".
    pub name: *const c_char,
    /// The description that bruit_strerror() returns.
    pub text: *const c_char,
}

/// Returns an English description of an error code as a static string, or "unknown error code". Never NULL.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_strerror(code: c_int) -> *const c_char {
    described(code).map_or(c"unknown error code".as_ptr(), |desc| desc.text)
}

/// Returns the name of an error code as a static string, such as "E_TIMEOUT" or "OK", or "E_UNKNOWN". Never NULL.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_err_name(code: c_int) -> *const c_char {
    described(code).map_or(c"E_UNKNOWN".as_ptr(), |desc| desc.name)
}

/// Returns the static table of all error codes, starting with BRUIT_OK.
///
/// \param count receives the number of elements. Required.
/// \return the table, or NULL if `count` is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_err_descs(count: *mut usize) -> *const bruit_err_desc {
    // SAFETY: `count` is NULL or valid, as the caller promises.
    guard_ptr(|| unsafe { crate::convert::table(&TABLE.0, count) })
}

/// Returns the message of the last failed call on this thread. Unlike bruit_strerror(), it gives the specifics, such
/// as the offending value and what was expected.
///
/// The message is in a thread-local buffer that stays valid until the thread exits. The next failure on this thread
/// overwrites it; successful calls leave it unchanged. So this works in either evaluation order:
///
///     printf("%d %s", bruit_node_start(node), bruit_last_error());
///
/// \return the message, or "" if no call has failed. Never NULL. A message longer than 4,095 bytes is truncated in
///         the middle.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_last_error() -> *const c_char {
    let text =
        FIXED.get().map(|fixed| fixed.text.as_ptr()).or_else(|| thread_buffer::with(|text| text.as_ptr().cast()));
    text.unwrap_or(c"no message: the process has run out of memory or pthread keys".as_ptr())
}

/// Returns the errno of the last failed call on this thread, such as EADDRINUSE or EACCES, or 0 if it had none.
/// On Windows it is a GetLastError() code, such as WSAEADDRINUSE.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_last_errno() -> c_int {
    FIXED.get().map_or(LAST_ERRNO.get(), |fixed| fixed.errno)
}

/// Runs the body of a call. An error becomes its code and this thread's last error; a panic becomes `E_PANIC`.
pub fn guard(body: impl FnOnce() -> Result<c_int>) -> c_int {
    let mut body = Some(body);
    guard_dyn(&mut || body.take().map_or(Ok(BRUIT_OK), |body| body()))
}

/// Not generic, because nearly every exported function calls it.
#[inline(never)]
fn guard_dyn(body: &mut dyn FnMut() -> Result<c_int>) -> c_int {
    caught(body).unwrap_or_else(|error| {
        remember(&error);
        error.code as c_int
    })
}

/// `guard` for calls that return a descriptor.
pub fn guard_fd(body: impl FnOnce() -> Result<RawDescriptor>) -> CDescriptor {
    caught(body).inspect_err(remember).map_or_else(|error| error.code as CDescriptor, descriptors::to_c)
}

/// `guard` for calls that return a pointer: NULL on failure.
pub fn guard_ptr<T>(body: impl FnOnce() -> Result<*const T>) -> *const T {
    guard_or(std::ptr::null(), body)
}

/// `guard` for calls that return something other than a code.
pub fn guard_or<T>(failed: T, body: impl FnOnce() -> Result<T>) -> T {
    caught(body).unwrap_or_else(|error| {
        remember(&error);
        failed
    })
}

pub fn caught<T>(body: impl FnOnce() -> Result<T>) -> Result<T> {
    let _running = Running::ours();
    // Core marks a node FAILED if a panic left it half-changed.
    panic::catch_unwind(AssertUnwindSafe(body)).unwrap_or_else(|payload| Err(panic_error(payload)))
}

#[cold]
fn panic_error(payload: Box<dyn Any + Send>) -> Error {
    // None on a thread that is ending.
    let place = PANICKED_AT.try_with(RefCell::take).unwrap_or_default();
    Error::new(Code::Panic, format!("bug in bruit{place}: {}", panic_text(&*payload)))
}

fn panic_text(payload: &(dyn Any + Send)) -> &str {
    match (payload.downcast_ref::<&str>(), payload.downcast_ref::<String>()) {
        (Some(text), _) => text,
        (_, Some(text)) => text,
        _ => "no message",
    }
}

/// The size of the per-thread message buffer, including the NUL. Most messages are under 200 bytes.
const TEXT_SIZE: usize = thread_buffer::SIZE;

/// Ends with its thread. `exit` also destroys it, before any exit handler runs, and must not call the allocator in a signal handler.
struct ExitWatch;

impl Drop for ExitWatch {
    fn drop(&mut self) {
        if matches!(PLACE.get(), Place::Inside | Place::Plugin) {
            standby::note_interruption();
            std::mem::forget(Leaking::begin());
        }
        // Any other thread may merely be ending.
        let is_exit = PLACE.get() != Place::Outside || standby::is_main_thread();
        let is_in_handler = if is_exit { standby::may_be_in_signal_handler() } else { standby::is_in_signal_handler() };
        if is_in_handler {
            PLACE.set(if PLACE.get() == Place::Outside { Place::Exiting } else { PLACE.get() });
            before_exit_handlers();
        }
    }
}

/// Truncates an overlong message in the middle, because its end says what was expected.
fn shortened(text: &str) -> Cow<'_, str> {
    if text.len() < TEXT_SIZE {
        return text.into();
    }
    let boundary = |at: usize| (at..).find(|&at| text.is_char_boundary(at)).expect("the end is one");
    let (head, tail) = (boundary(TEXT_SIZE / 2), boundary(text.len() - TEXT_SIZE / 4));
    [&text[..head], " … ", &text[tail..]].concat().into()
}

/// Whose code a thread is running.
#[derive(Clone, Copy, PartialEq)]
pub enum Place {
    /// Unknown: a thread of the application between calls, or a thread of core.
    Outside,
    /// A call into bruit.
    Inside,
    /// A callback of the application.
    Callback,
    /// A store or a compressor of the application, which runs while bruit holds locks.
    Plugin,
    /// `Outside`, in an `exit` that a signal handler seems to have called.
    Exiting,
    /// `Inside`, `Plugin` or `Exiting`, after a teardown from there has failed to finish.
    Stuck,
}

thread_local! {
    static EXIT_WATCH: ExitWatch = const { ExitWatch };
    static LAST_ERRNO: Cell<c_int> = const { Cell::new(0) };
    /// Overrides the last error, for one that must not allocate.
    static FIXED: Cell<Option<FixedError>> = const { Cell::new(None) };
    static IS_WATCHED: Cell<bool> = const { Cell::new(false) };
    static PLACE: Cell<Place> = const { Cell::new(Place::Outside) };
    static PANICKED_AT: RefCell<String> = const { RefCell::new(String::new()) };
}

pub fn remember(error: &Error) {
    FIXED.set(None);
    LAST_ERRNO.set(error.errno);
    let text = shortened(&error.text);
    // An interior NUL would truncate the C string. It can only come from a peer.
    let bytes = text.bytes().map(|byte| if byte == 0 { b'?' } else { byte }).chain([0]);
    thread_buffer::with(|buffer| buffer.iter().zip(bytes).for_each(|(place, byte)| place.set(byte)));
}

/// Lets this thread notice the beginning of its `exit`.
#[cold]
fn watch_exit() {
    IS_WATCHED.set(true);
    let _ = EXIT_WATCH.try_with(|_| ());
}

/// An error that a signal handler can report without the allocator.
#[derive(Clone, Copy)]
pub struct FixedError {
    pub code: c_int,
    pub text: &'static CStr,
    pub errno: c_int,
}

impl FixedError {
    pub fn leak(error: Error) -> FixedError {
        let text = Box::leak(c_string(&shortened(&error.text)).into_boxed_c_str());
        FixedError { code: error.code as c_int, text, errno: error.errno }
    }

    /// Makes it this thread's last error, and returns its code.
    pub fn report(self) -> c_int {
        FIXED.set(Some(self));
        self.code
    }
}

/// Marks, until it is dropped, whose code this thread runs. The panic hook reads the mark.
pub struct Running(Place);

impl Running {
    fn ours() -> Running {
        if !IS_WATCHED.get() {
            watch_exit();
        }
        quiet_panics();
        Running::set(Place::Inside)
    }

    pub fn a_callback() -> Running {
        Running::set(if PLACE.get() == Place::Plugin { Place::Plugin } else { Place::Callback })
    }

    pub fn a_plugin() -> Running {
        Running::set(Place::Plugin)
    }

    pub fn place() -> Place {
        PLACE.get()
    }

    /// The mark lasts until the interrupted call or the plugin returns.
    pub fn give_up() {
        PLACE.set(Place::Stuck);
    }

    fn set(place: Place) -> Running {
        if let Some(sanitizer) = Sanitizer::get() {
            sanitizer.begin(place != Place::Inside);
        }
        Running(PLACE.try_with(|cell| cell.replace(place)).unwrap_or(Place::Outside))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let left = PLACE.try_with(|cell| cell.replace(self.0));
        if let Some(sanitizer) = Sanitizer::get() {
            sanitizer.end(left != Ok(Place::Inside));
        }
    }
}

/// Installs a panic hook that keeps bruit's own panics off the host's stderr; they surface as errors or FATAL events
/// instead. All other panics go to the previous hook.
fn quiet_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if panic_is_ours() {
                let place = info.location().map(|at| format!(" at {}:{}", at.file(), at.line())).unwrap_or_default();
                let _ = PANICKED_AT.try_with(|cell| cell.replace(place));
            } else {
                before(info);
            }
        }));
    });
}

fn panic_is_ours() -> bool {
    match PLACE.try_with(Cell::get).unwrap_or(Place::Outside) {
        Place::Inside => true,
        Place::Callback | Place::Plugin | Place::Exiting | Place::Stuck => false,
        Place::Outside => std::thread::current().name().is_some_and(|name| name.starts_with("bruit-")),
    }
}

struct Table(Vec<bruit_err_desc>);

// SAFETY: the pointers point to text that never changes and is never freed.
unsafe impl Send for Table {}
// SAFETY: as above.
unsafe impl Sync for Table {}

static TABLE: LazyLock<Table> = LazyLock::new(|| {
    let desc = |code, name: &str, text: &str| bruit_err_desc {
        size: size_of::<bruit_err_desc>() as u32,
        code,
        name: c_string(name).into_raw(),
        text: c_string(text).into_raw(),
    };
    let ok = desc(BRUIT_OK, "OK", "success");
    let codes = Code::ALL.iter().map(|code| desc(*code as c_int, code.name(), code.describe()));
    Table(std::iter::once(ok).chain(codes).collect())
});

fn described(code: c_int) -> Option<&'static bruit_err_desc> {
    TABLE.0.iter().find(|desc| desc.code == code)
}

/// Splits the result of a close. The outer error means that the call was rejected and the handle is still valid. The
/// inner one means that the final flush failed, and the handle must still be freed.
pub(crate) fn unless_refused(closed: Result<()>) -> Result<Result<()>> {
    match closed {
        Err(error) if error.code != Code::Io => Err(error),
        flushed => Ok(flushed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_becomes_an_error_with_its_text_and_place() {
        assert_eq!(guard(|| panic!("the {} is off", "lid")), BRUIT_E_PANIC);
        let text = last();
        assert!(text.starts_with("bug in bruit at ffi/error.rs:") && text.ends_with(": the lid is off"), "{text}");
        assert!(guard_ptr::<u8>(|| panic!("once more")).is_null());
    }

    #[test]
    fn only_panics_of_ours_are_hushed() {
        assert!(!panic_is_ours());
        guard(|| {
            assert!(panic_is_ours());
            let user_code = Running::a_callback();
            assert!(!panic_is_ours());
            drop(user_code);
            assert!(panic_is_ours());
            Ok(0)
        });
        assert!(!panic_is_ours());
        let ours = std::thread::Builder::new().name("bruit-io".into()).spawn(panic_is_ours).unwrap();
        assert!(ours.join().unwrap());
    }

    #[test]
    fn success_leaves_the_last_error_alone() {
        guard(|| Err(Error::new(Code::NotFound, "a\0b")));
        assert_eq!(guard(|| Ok(3)), 3);
        assert_eq!(last(), "a?b", "NUL cannot be told in C");
    }

    #[test]
    fn the_text_of_an_error_stays_where_it_is() {
        std::thread::spawn(|| {
            let asked_before = bruit_last_error();
            guard(|| Err(Error::new(Code::Invalid, "one")));
            assert_eq!(last(), "one");
            guard(|| Err(Error::new(Code::Invalid, "another, and longer")));
            assert_eq!((last(), bruit_last_error()), ("another, and longer".into(), asked_before));
        })
        .join()
        .unwrap();
    }

    #[test]
    fn a_long_text_keeps_its_beginning_and_its_end() {
        for value in ["x".repeat(1 << 20), "ü".repeat(TEXT_SIZE), "€".repeat(TEXT_SIZE)] {
            guard(|| Err(Error::new(Code::Invalid, format!("name = {value:?}: expected at most 255 bytes"))));
            let text = last();
            assert!(text.starts_with("name = \"") && text.ends_with(": expected at most 255 bytes"), "{text}");
        }
        let fits = "x".repeat(TEXT_SIZE - 1);
        guard(|| Err(Error::new(Code::Invalid, fits.clone())));
        assert_eq!(last(), fits);
    }

    #[test]
    fn every_code_has_its_constant() {
        let constants = [
            BRUIT_E_INVALID,
            BRUIT_E_HANDLE,
            BRUIT_E_STATE,
            BRUIT_E_DEADLOCK,
            BRUIT_E_FORKED,
            BRUIT_E_TIMEOUT,
            BRUIT_E_BUFFER,
            BRUIT_E_TOO_BIG,
            BRUIT_E_NOT_FOUND,
            BRUIT_E_ADDRESS,
            BRUIT_E_IO,
            BRUIT_E_AUTH,
            BRUIT_E_BUSY,
            BRUIT_E_REFUSED,
            BRUIT_E_NO_QUORUM,
            BRUIT_E_CORRUPT,
            BRUIT_E_FAILED,
            BRUIT_E_PANIC,
            BRUIT_E_NO_HANDLER,
            BRUIT_E_UNREACHABLE,
            BRUIT_E_CANCELED,
            BRUIT_E_REMOTE,
            BRUIT_E_NO_REPLY,
            BRUIT_E_LIMIT,
            BRUIT_E_UNSUPPORTED,
            BRUIT_E_CHANGED,
            BRUIT_E_LOST,
        ];
        let codes: Vec<c_int> = Code::ALL.iter().map(|code| *code as c_int).collect();
        assert_eq!(codes, constants);
        // The names agree, too: the header and the table are two spellings of one list.
        let source = include_str!("error.rs");
        for code in Code::ALL {
            let line = format!("pub const BRUIT_{}: c_int = {};", code.name(), *code as c_int);
            assert!(source.contains(&line), "{line}");
        }
    }

    fn last() -> String {
        // SAFETY: never NULL, and this thread does not fail another call meanwhile.
        unsafe { std::ffi::CStr::from_ptr(bruit_last_error()) }.to_str().unwrap().into()
    }
}
