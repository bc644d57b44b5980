//! Spawns bruit's threads, named and with signals blocked. Signals belong to the host application; only fault signals
//! reach these threads.

use std::io;
use std::thread::{Builder, JoinHandle};

use crate::sys::thread;

/// Without an explicit size, std would read one from the environment. Only the pages that are used take memory.
const STACK: usize = 2 << 20;

pub fn spawn(name: &str, f: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    spawn_boxed(name, Box::new(f))
}

/// Not generic, because each instance of `Builder::spawn` takes several kilobytes.
fn spawn_boxed(name: &str, f: Box<dyn FnOnce() + Send>) -> io::Result<JoinHandle<()>> {
    let f = match crate::simulated::current() {
        Some(process) => process.adopt(f),
        None => f,
    };
    let builder = Builder::new().name(name.into()).stack_size(STACK + thread::stack_overhead());
    thread::as_library(|| {
        builder.spawn(|| {
            thread::mark_as_ours();
            f();
        })
    })
}

/// Waits for a thread, and returns false if it has panicked. Unlike `JoinHandle::join`, it works in destructors that
/// run late.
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
