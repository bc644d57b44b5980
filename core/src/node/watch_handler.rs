//! Connects a watch's queue to a handler, which the dispatcher then calls once per note.

use std::sync::{Arc, OnceLock};

use super::Shared;
use crate::delivery::callbacks::WatchFn;
use crate::delivery::watch::{ReadyFn, WatchQueue};
use bruit_proto::error::Result;

/// A handler that is not registered yet. It needs the queue, and the queue needs its ID, so the ID is filled in afterwards.
pub(super) struct WatchHandler<'a> {
    node: &'a Arc<Shared>,
    id: Arc<OnceLock<u64>>,
}

impl WatchHandler<'_> {
    /// Also returns the function for the queue to call.
    pub fn new(node: &Arc<Shared>) -> (WatchHandler<'_>, ReadyFn) {
        let handler = WatchHandler { node, id: Arc::default() };
        let (node, id) = (Arc::downgrade(node), handler.id.clone());
        let ready = move || {
            if let (Some(node), Some(&id)) = (node.upgrade(), id.get()) {
                node.queue_watch(id);
            }
        };
        (handler, Box::new(ready))
    }

    /// Registers `f` and returns its ID. `handle` is the collection or log handle whose close removes it, or 0.
    ///
    /// Earlier announcements were lost, so announce the queue again if it may already hold notes.
    pub fn register(self, handle: usize, queue: &Arc<WatchQueue>, f: WatchFn) -> Result<u64> {
        let id = self.node.callbacks.watch(handle, queue.clone(), f).ok_or_else(|| self.node.why_not())?;
        self.id.set(id).expect("only this call sets the ID");
        Ok(id)
    }
}
