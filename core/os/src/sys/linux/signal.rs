//! A readiness descriptor made of an eventfd.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};

use crate::sys::guard::Owned;

#[derive(Debug)]
pub struct Signal(Owned<OwnedFd>);

impl Signal {
    pub fn new() -> io::Result<Signal> {
        crate::sys::guard::fill_standard();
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

    pub fn descriptor(&self) -> BorrowedFd<'_> {
        (*self.0).as_fd()
    }
}

impl AsRawFd for Signal {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}
