//! A level-triggered readiness descriptor, for the application's own poll loop.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use crate::lock::Mutex;

/// A [`Signal`] that mirrors a condition. Its descriptor is created on first use.
#[derive(Debug, Default)]
pub struct Level {
    signal: OnceLock<Signal>,
    /// The state of the signal. This lock is taken before the condition is read, and held while the signal changes. So
    /// a thread that changes the condition under the engine's lock never waits for a system call.
    raised: Mutex<bool>,
    /// It was raised without the lock, so `raised` may be wrong.
    forced: AtomicBool,
}

impl Level {
    pub fn fd(&self, is_so: impl Fn() -> bool) -> io::Result<RawFd> {
        if self.signal.get().is_none() {
            let _ = self.signal.set(Signal::new()?);
        }
        self.set(is_so);
        Ok(self.signal.get().map_or(-1, |s| s.as_raw_fd()))
    }

    /// The same descriptor, which cannot be used after the signal is gone.
    pub fn as_fd(&self, is_so: impl Fn() -> bool) -> io::Result<BorrowedFd<'_>> {
        self.fd(is_so)?;
        Ok(self.signal.get().expect("`fd` has made it").as_fd())
    }

    pub fn set(&self, is_so: impl Fn() -> bool) {
        let Some(signal) = self.signal.get() else { return };
        let mut raised = self.raised.lock();
        loop {
            let was_forced = self.forced.swap(false, SeqCst);
            let wanted = is_so();
            if wanted != *raised || was_forced {
                *raised = wanted;
                if wanted { signal.raise() } else { signal.lower() }
            }
            // It was raised while it was being lowered. It may be low now, and must be raised again.
            if !self.forced.load(SeqCst) {
                return;
            }
        }
    }

    /// For signal handlers, which may have interrupted the thread that holds the lock. The next [`Level::set`] corrects
    /// the state.
    pub fn raise(&self) {
        if let Some(signal) = self.signal.get() {
            self.forced.store(true, SeqCst);
            signal.raise();
        }
    }
}

#[cfg(any(target_os = "linux", target_os = "android"))]
mod imp {
    use super::*;
    use crate::descriptors::Owned;
    use std::os::fd::{FromRawFd, OwnedFd};

    #[derive(Debug)]
    pub struct Signal(Owned<OwnedFd>);

    impl Signal {
        pub fn new() -> io::Result<Signal> {
            // SAFETY: no pointers.
            let fd = unsafe { libc::eventfd(0, libc::EFD_CLOEXEC | libc::EFD_NONBLOCK) };
            if fd < 0 {
                return Err(io::Error::last_os_error());
            }
            // SAFETY: a new descriptor with no other owner.
            Ok(Signal(Owned::new(unsafe { OwnedFd::from_raw_fd(fd) })))
        }

        /// Whether the descriptor still refers to this signal, that is, the application has not closed it.
        pub fn is_ours(&self) -> bool {
            self.0.is_ours()
        }

        pub fn raise(&self) {
            if !self.0.seems_ours() {
                // Losing a signal is better than writing eight bytes into one of the application's files.
                return;
            }
            let one = 1u64;
            // SAFETY: eight bytes are read from `one`. The call fails only if the counter is full, and then the signal
            // is raised anyway.
            unsafe { libc::write(self.0.as_raw_fd(), (&raw const one).cast(), 8) };
        }

        pub fn lower(&self) {
            if !self.0.seems_ours() {
                return;
            }
            let mut count = 0u64;
            // SAFETY: eight bytes are written to `count`. The call fails only if the signal was not raised.
            unsafe { libc::read(self.0.as_raw_fd(), (&raw mut count).cast(), 8) };
        }
    }

    impl AsFd for Signal {
        fn as_fd(&self) -> BorrowedFd<'_> {
            (*self.0).as_fd()
        }
    }

    impl AsRawFd for Signal {
        fn as_raw_fd(&self) -> RawFd {
            self.0.as_raw_fd()
        }
    }
}

#[cfg(not(any(target_os = "linux", target_os = "android")))]
mod imp {
    use super::*;
    use crate::descriptors::Owned;
    use std::io::{Read, Write};
    use std::os::unix::net::UnixStream;

    #[derive(Debug)]
    pub struct Signal(Owned<UnixStream>, Owned<UnixStream>);

    impl Signal {
        pub fn new() -> io::Result<Signal> {
            let (near, far) = UnixStream::pair()?;
            near.set_nonblocking(true)?;
            far.set_nonblocking(true)?;
            Ok(Signal(Owned::new(near), Owned::new(far)))
        }

        pub fn raise(&self) {
            let _ = (&*self.1).write(&[1]);
        }

        pub fn lower(&self) {
            while matches!((&*self.0).read(&mut [0; 64]), Ok(64)) {}
        }
    }

    impl AsFd for Signal {
        fn as_fd(&self) -> BorrowedFd<'_> {
            (*self.0).as_fd()
        }
    }

    impl AsRawFd for Signal {
        fn as_raw_fd(&self) -> RawFd {
            self.0.as_raw_fd()
        }
    }
}

pub use imp::Signal;
