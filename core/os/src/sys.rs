//! One module per platform, each with the same interface. This file chooses among them.
//!
//! | interface | Linux | macOS, FreeBSD | Windows |
//! |---|---|---|---|
//! | `clock` `command` `fork` `fs` `guard` `host` `job` `net` `terminal` `thread` `thread_buffer` | `unix` | `unix` | `windows` |
//! | `kernel`: the differences that `unix` needs | `linux` | `macos`, `freebsd`, both on `bsd` | |
//! | `futex` | `linux` | `macos`, `freebsd` | `windows` |
//! | `poller` `signal` `udp` | `linux` | `portable` | `portable` |
//! | `process` | `linux` | `absent` | `windows` |
//! | `locker` | `linux`, with 64 bits | `absent` | `absent` |
//!
//! With the feature `portable`, Linux uses that module too, so that its tests cover what the other platforms run.

pub mod allocator;
pub mod datagram;
pub mod process_exit;
pub mod readiness;
pub mod schedule;
pub mod trust;

#[cfg(not(any(target_os = "linux", target_os = "android", target_os = "macos", target_os = "freebsd", windows)))]
compile_error!(
    "bruit's runtime supports Linux, macOS, FreeBSD and Windows; add a module for this system to core/os/src/sys"
);

#[cfg(unix)]
mod unix;
#[cfg(unix)]
pub use self::{
    kernel::{TRIM_HEAP, reserve_descriptors},
    unix::*,
};

#[cfg(any(target_os = "linux", target_os = "android"))]
mod linux;
#[cfg(any(target_os = "linux", target_os = "android"))]
pub use linux::*;

#[cfg(any(target_os = "macos", target_os = "freebsd"))]
mod bsd;

#[cfg(target_os = "macos")]
mod macos;
#[cfg(target_os = "macos")]
pub use macos::*;

#[cfg(target_os = "freebsd")]
mod freebsd;
#[cfg(target_os = "freebsd")]
pub use freebsd::*;

#[cfg(windows)]
mod windows;
#[cfg(windows)]
pub use windows::*;

#[cfg(any(not(any(target_os = "linux", target_os = "android")), feature = "portable"))]
mod portable;
#[cfg(any(not(any(target_os = "linux", target_os = "android")), feature = "portable"))]
pub use portable::*;

#[cfg(not(all(any(target_os = "linux", target_os = "android"), target_pointer_width = "64")))]
mod absent;
#[cfg(not(all(any(target_os = "linux", target_os = "android"), target_pointer_width = "64")))]
pub use absent::*;

/// musl, macOS and Windows exit a thread without unwinding its stack.
#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
pub mod thread_exit {
    pub fn park_if(_condition: fn() -> bool) {}
}

/// The lease clock, which all processes share. Unlike `Instant`, it keeps running while the machine is suspended.
pub fn uptime() -> std::time::Duration {
    std::time::Duration::from_nanos(clock::monotonic())
}
