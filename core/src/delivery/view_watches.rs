//! The watches that are notified of each new view. Notifications coalesce, and the reader fetches the view itself.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::*};

use super::watch::{Note, WatchQueue};
use bruit_os::lock::Mutex;
use bruit_proto::blob::Blob;

#[derive(Default)]
pub(crate) struct ViewWatches {
    queues: Mutex<Vec<Arc<WatchQueue>>>,
    is_any: AtomicBool,
}

impl ViewWatches {
    pub fn add(&self, queue: &Arc<WatchQueue>) {
        let mut queues = self.queues.lock();
        queues.push(queue.clone());
        self.is_any.store(true, Release);
    }

    pub fn remove(&self, queue: &Arc<WatchQueue>) {
        let mut queues = self.queues.lock();
        queues.retain(|other| !Arc::ptr_eq(other, queue));
        self.is_any.store(!queues.is_empty(), Release);
    }

    /// Runs under the engine's lock. `wake` gets the queues to announce afterwards.
    pub fn on_new_view(&self, wake: impl FnMut(Arc<WatchQueue>)) {
        if self.is_any.load(Acquire) {
            self.queues.lock().iter().filter(|queue| queue.push(0, new_view())).cloned().for_each(wake);
        }
    }

    pub fn close(&self) {
        let queues = std::mem::take(&mut *self.queues.lock());
        queues.iter().for_each(|queue| queue.close());
    }
}

/// The note for a new view.
pub(crate) fn new_view() -> Note {
    Note::Key(Blob::new(b""))
}
