//! Tells a flush that waits for a slow disk from one that is stuck.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

static BEGUN: AtomicUsize = AtomicUsize::new(0);
static ENDED: AtomicUsize = AtomicUsize::new(0);

thread_local!(static OWN: Cell<usize> = const { Cell::new(0) });

/// Runs an operation that is sure to end, however slowly.
pub fn during<T>(operation: impl FnOnce() -> T) -> T {
    OWN.set(OWN.get() + 1);
    BEGUN.fetch_add(1, Relaxed);
    let value = operation();
    ENDED.fetch_add(1, Relaxed);
    OWN.set(OWN.get() - 1);
    value
}

#[derive(Default)]
pub struct Observer {
    ended: usize,
}

impl Observer {
    /// Whether an operation has been running since the last call. One that a signal has interrupted on this thread
    /// never ends.
    pub fn has_seen_any(&mut self) -> bool {
        std::mem::replace(&mut self.ended, ENDED.load(Relaxed)).wrapping_add(OWN.get()) != BEGUN.load(Relaxed)
    }
}
