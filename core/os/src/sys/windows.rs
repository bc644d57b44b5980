//! Windows 10 and later.

pub mod clock;
pub mod command;
pub mod fork;
pub mod fs;
pub mod futex;
pub mod guard;
pub mod host;
pub mod job;
pub mod net;
pub mod process;
mod security;
pub mod terminal;
pub mod thread;
pub mod thread_buffer;
mod win32;

/// The heap returns free memory by itself.
pub const TRIM_HEAP: Option<fn()> = None;

/// The handle table grows without a pause.
pub fn reserve_descriptors() {}
