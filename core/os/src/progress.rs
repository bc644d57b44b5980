//! Tells a flush that waits for a slow disk from one that is stuck.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

static BEGUN: AtomicUsize = AtomicUsize::new(0);
static ENDED: AtomicUsize = AtomicUsize::new(0);

/// Runs an operation that is sure to end, however slowly.
pub fn during<T>(operation: impl FnOnce() -> T) -> T {
    BEGUN.fetch_add(1, Relaxed);
    let value = operation();
    ENDED.fetch_add(1, Relaxed);
    value
}

#[derive(Default)]
pub struct Observer {
    ended: usize,
}

impl Observer {
    /// Whether any operation of this process has been running since the last call.
    pub fn has_seen_any(&mut self) -> bool {
        std::mem::replace(&mut self.ended, ENDED.load(Relaxed)) != BEGUN.load(Relaxed)
    }
}
