//! The part of the platform layer that a configuration needs: memory for keys, and the permissions of their files. It
//! is a crate of its own because `bruit-os` depends on `bruit-base`, which depends on this.

#[cfg_attr(
    all(not(miri), any(target_os = "linux", target_os = "android", target_os = "freebsd")),
    path = "mappings.rs"
)]
#[cfg_attr(
    not(all(not(miri), any(target_os = "linux", target_os = "android", target_os = "freebsd"))),
    path = "heap.rs"
)]
pub mod memory;

#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod permissions;

pub use permissions::{open_to_all, open_to_others};
