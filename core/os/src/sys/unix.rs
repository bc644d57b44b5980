//! What Linux, macOS and FreeBSD have in common.

pub mod clock;
pub mod command;
pub mod fork;
pub mod fs;
pub mod guard;
pub mod host;
pub mod job;
pub mod net;
mod signal_frame;
mod signals;
pub mod terminal;
pub mod thread;
pub mod thread_buffer;
