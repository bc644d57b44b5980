//! Spawns bruit's threads, named and with signals blocked. Signals belong to the host application; only fault signals
//! reach these threads.

use std::io;
use std::thread::{Builder, JoinHandle};

use crate::sys::thread;

/// The size is given, because std would otherwise read it from the environment. Only the pages that are used take
/// memory.
const STACK: usize = 2 << 20;

pub fn spawn(name: &str, f: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    thread::as_library(|| Builder::new().name(name.into()).stack_size(STACK).spawn(f))
}

/// Waits for a thread, and returns false if it has panicked. Unlike `JoinHandle::join`, it works in destructors that run late.
pub fn join(thread: JoinHandle<()>) -> bool {
    thread::join(thread)
}

/// Whether the caller runs on that thread. `thread::current` would panic in destructors that run late.
pub fn is_current(thread: &JoinHandle<()>) -> bool {
    Id(thread::id_of(thread)) == current()
}

/// A thread, as long as it exists. Never 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Id(pub usize);

#[inline]
pub fn current() -> Id {
    Id(thread::current())
}
