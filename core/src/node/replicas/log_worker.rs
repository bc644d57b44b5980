//! A thread that runs the worker for logs, and its messages. It may wait for a store, which the I/O driver and the
//! dispatcher never do.

use std::sync::Arc;

use bruit_os::lock::Mutex;
use bruit_os::worker::Worker;
use bruit_proto::crdt::messages::{CollectionId, collection};
use bruit_proto::message::Delivery;

/// How many bytes of messages may wait for the thread. Further ones are dropped, and the log fetches their events
/// later.
const ARRIVED_MAX: usize = 32 << 20;

#[derive(Default)]
pub(super) struct LogWorker {
    pub thread: Arc<Worker>,
    /// With their size in bytes.
    arrived: Mutex<(Vec<Delivery>, usize)>,
}

impl LogWorker {
    /// Returns false if the message is dropped.
    pub fn push(&self, delivery: Delivery) -> bool {
        let (arrived, bytes) = &mut *self.arrived.lock();
        let fits = *bytes < ARRIVED_MAX;
        if fits {
            *bytes += delivery.body.len();
            arrived.push(delivery);
        }
        fits
    }

    /// Keeps the messages of a deleted log from its successor.
    pub fn discard(&self, id: CollectionId) {
        self.arrived.lock().0.retain(|delivery| collection(delivery.body.data()) != Some(id));
    }

    pub fn has_messages(&self) -> bool {
        !self.arrived.lock().0.is_empty()
    }

    pub fn take(&self) -> Vec<Delivery> {
        std::mem::take(&mut *self.arrived.lock()).0
    }
}
