//! FreeBSD.

pub mod kernel {
    pub use crate::sys::bsd::*;

    pub const LEASE_CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC;
    pub const COARSE_WALL_CLOCK: libc::clockid_t = libc::CLOCK_REALTIME_FAST;
    pub const NO_SIGPIPE: libc::c_int = libc::MSG_NOSIGNAL;

    /// [`NO_SIGPIPE`] suffices.
    pub fn suppress_sigpipe(_socket: &socket2::Socket) -> std::io::Result<()> {
        Ok(())
    }
}

/// _umtx_op(2).
pub mod futex {
    use std::sync::atomic::AtomicU32;
    use std::time::Duration;
    use std::{io, ptr};

    pub fn wait(word: &AtomicU32, expected: u32, time: Duration) -> io::Result<()> {
        let _timeout = libc::timespec { tv_sec: time.as_secs() as _, tv_nsec: time.subsec_nanos() as _ };
        let mut time = libc::_umtx_time { _timeout, _flags: 0, _clockid: libc::CLOCK_MONOTONIC as u32 };
        let (operation, size) = (libc::UMTX_OP_WAIT_UINT_PRIVATE, ptr::without_provenance_mut(size_of_val(&time)));
        // SAFETY: the word and the time exist until the call returns. The first pointer argument carries the time's
        // size.
        let rc =
            unsafe { libc::_umtx_op(word.as_ptr().cast(), operation, expected.into(), size, (&raw mut time).cast()) };
        if rc < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
    }

    pub fn wake_all(word: &AtomicU32) {
        let (all, none) = (i32::MAX as libc::c_ulong, ptr::null_mut());
        // SAFETY: the kernel uses the address only as a name.
        unsafe { libc::_umtx_op(word.as_ptr().cast(), libc::UMTX_OP_WAKE_PRIVATE, all, none, none) };
    }
}
