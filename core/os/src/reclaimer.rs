//! The thread "bruit-free", which frees the blocks that the [`allocator`] keeps other threads from freeing.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::JoinHandle;

use crate::fork::PerProcess;
use crate::lock::Mutex;
use crate::spawn;
use crate::sys::allocator;

static FREEING: PerProcess<Mutex<()>> = PerProcess::new();

/// Dropping it joins the thread.
pub struct Reclaimer {
    thread: Option<JoinHandle<()>>,
    is_ending: Arc<AtomicBool>,
}

impl Reclaimer {
    /// `None` if the process uses another allocator, or has no thread to spare.
    pub fn start() -> Option<Reclaimer> {
        let is_ending = allocator::can_list().then(Arc::<AtomicBool>::default)?;
        let must_end = is_ending.clone();
        let serve = move || {
            loop {
                let (seen, is_last) = (allocator::batches(), must_end.load(SeqCst));
                free_listed();
                if is_last {
                    return;
                }
                allocator::await_batch(seen);
            }
        };
        let thread = Some(spawn::spawn("bruit-free", serve).ok()?);
        allocator::set_listing(true);
        Some(Reclaimer { thread, is_ending })
    }

    /// Threads free for themselves again. Call it before another [`Reclaimer`] can start.
    pub fn retire(&self) {
        allocator::set_listing(false);
    }
}

impl Drop for Reclaimer {
    fn drop(&mut self) {
        self.is_ending.store(true, SeqCst);
        allocator::end_batch();
        self.thread.take().map(spawn::join);
    }
}

/// Returns once all blocks that were listed before the call are free.
pub fn free_listed() {
    let _freeing = FREEING.find_or_create().lock();
    allocator::free_listed();
}
