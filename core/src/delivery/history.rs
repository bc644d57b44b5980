//! Broadcast replay: the handlers and queues that first receive the broadcasts that the cluster still retains.
//!
//! The engine queues the history among the other messages, followed by an end marker, for that listener alone. The
//! listener gets live broadcasts only after the marker. Direct messages reach it immediately.

use std::num::NonZeroU64;
use std::sync::atomic::{AtomicUsize, Ordering::*};

use bruit_os::lock::Mutex;
use bruit_proto::engine::Engine;
use bruit_proto::message::Listener;
use bruit_proto::outbox::Outbox;
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::Now;

/// The listeners whose replay has not ended.
#[derive(Default)]
pub(crate) struct LateListeners {
    /// While this is 0, messages take the router's fast path.
    count: AtomicUsize,
    /// Listeners that the engine does not know yet, with their topics.
    new: Mutex<Vec<(Listener, String)>>,
    /// Maps each listener that shares a queue to that queue's ID.
    shared_queues: Mutex<SortedMap<u64, u64>>,
}

impl LateListeners {
    pub fn any(&self) -> bool {
        self.count.load(Acquire) > 0
    }

    /// Adds a listener. `id` is that of its handler or queue, unless it reads `shared_queue` together with other
    /// listeners.
    pub fn add(&self, id: u64, topic: &str, shared_queue: Option<u64>) {
        if let Some(queue) = shared_queue {
            self.shared_queues.lock().insert(id, queue);
        }
        let listener = Listener::new(NonZeroU64::new(id).expect("listeners are numbered from 1"));
        self.count.fetch_add(1, AcqRel);
        self.new.lock().push((listener, topic.into()));
    }

    /// Asks the engine for the histories of the new listeners.
    pub fn begin_replays(&self, engine: &mut Engine, now: Now, out: &mut Outbox) {
        for (listener, topic) in std::mem::take(&mut *self.new.lock()) {
            engine.add_late_listener(now, listener, &topic, out);
        }
    }

    pub(super) fn shared_queue(&self, id: u64) -> Option<u64> {
        self.shared_queues.lock().get(&id).copied()
    }

    /// Removes a listener whose replay has ended. Returns its shared queue, if it has one.
    pub(super) fn remove(&self, id: u64) -> Option<u64> {
        let shared_queue = self.shared_queues.lock().remove(&id);
        self.count.fetch_sub(1, AcqRel);
        shared_queue
    }
}
