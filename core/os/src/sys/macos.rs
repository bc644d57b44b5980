//! macOS.

pub mod kernel {
    use std::io;

    pub use crate::sys::bsd::*;

    /// It counts sleep, unlike `CLOCK_UPTIME_RAW` behind std's `Instant`, and no time adjustment affects it
    /// (clock_gettime(3)).
    pub const LEASE_CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC_RAW;
    pub const COARSE_WALL_CLOCK: libc::clockid_t = libc::CLOCK_REALTIME;
    pub const NO_SIGPIPE: libc::c_int = 0;

    /// Sets `SO_NOSIGPIPE`. socket2 does so only for the sockets that it creates.
    pub fn suppress_sigpipe(socket: &socket2::Socket) -> io::Result<()> {
        // The option is refused once the connection has ended.
        match crate::sys::net::get_option(socket, libc::SOL_SOCKET, libc::SO_NOSIGPIPE) {
            Some(1..) => Ok(()),
            _ => socket.set_nosigpipe(true),
        }
    }
}

/// The calls behind libc++'s `atomic::wait`. Their public form, `os_sync_wait_on_address`, would require macOS 14.4.
pub mod futex {
    use std::ffi::{c_int, c_void};
    use std::io;
    use std::sync::atomic::AtomicU32;
    use std::time::Duration;

    const UL_COMPARE_AND_WAIT: u32 = 1;
    const ULF_WAKE_ALL: u32 = 0x100;
    /// Errors are returned as negative numbers, so a signal handler leaves `errno` alone.
    const ULF_NO_ERRNO: u32 = 0x0100_0000;

    unsafe extern "C" {
        fn __ulock_wait(operation: u32, address: *mut c_void, value: u64, micros: u32) -> c_int;
        fn __ulock_wake(operation: u32, address: *mut c_void, value: u64) -> c_int;
    }

    pub fn wait(word: &AtomicU32, expected: u32, time: Duration) -> io::Result<()> {
        // 0 would mean no timeout.
        let micros = u32::try_from(time.as_micros() + 1).unwrap_or(u32::MAX);
        // SAFETY: the word exists until the call returns, and the kernel only reads it.
        let rc =
            unsafe { __ulock_wait(UL_COMPARE_AND_WAIT | ULF_NO_ERRNO, word.as_ptr().cast(), expected.into(), micros) };
        if rc < 0 { Err(io::Error::from_raw_os_error(-rc)) } else { Ok(()) }
    }

    pub fn wake_all(word: &AtomicU32) {
        // SAFETY: the kernel uses the address only as a name.
        unsafe { __ulock_wake(UL_COMPARE_AND_WAIT | ULF_WAKE_ALL | ULF_NO_ERRNO, word.as_ptr().cast(), 0) };
    }
}
