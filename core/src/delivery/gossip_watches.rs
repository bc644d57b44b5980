//! The observers of gossip rounds and anti-entropy exchanges.
//!
//! Each observer has a bounded backlog. Events that do not fit are counted and reported as missed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::backlog::{Backlog, Lossy};
use super::watch::WatchQueue;
use bruit_os::lock::Mutex;
use bruit_proto::view::about::GossipEvent;

#[derive(Default)]
pub(crate) struct GossipWatches {
    observers: Mutex<Vec<Arc<Backlog<GossipEvent>>>>,
    is_any: AtomicBool,
}

impl GossipWatches {
    pub fn add(&self, backlog: &Arc<Backlog<GossipEvent>>) {
        let mut observers = self.observers.lock();
        observers.push(backlog.clone());
        self.is_any.store(true, Relaxed);
    }

    pub fn remove(&self, backlog: &Arc<Backlog<GossipEvent>>) {
        let mut observers = self.observers.lock();
        observers.retain(|observer| !Arc::ptr_eq(observer, backlog));
        self.is_any.store(!observers.is_empty(), Relaxed);
    }

    pub fn is_any(&self) -> bool {
        self.is_any.load(Relaxed)
    }

    /// Runs under the engine's lock, and takes the events. `wake` gets the queues to announce afterwards.
    pub fn on_events(&self, events: &mut Vec<GossipEvent>, mut wake: impl FnMut(Arc<WatchQueue>)) {
        if events.is_empty() {
            return;
        }
        for observer in self.observers.lock().iter() {
            let announced = events.iter().filter(|&event| observer.push(event.clone()));
            announced.for_each(|_| wake(observer.queue.clone()));
        }
        events.clear();
    }

    pub fn close(&self) {
        let observers = std::mem::take(&mut *self.observers.lock());
        observers.iter().for_each(|observer| observer.queue.close());
    }
}

impl Lossy for GossipEvent {
    const ITEMS_MAX: usize = 1024;

    fn missed(count: u64) -> GossipEvent {
        GossipEvent::Missed(count)
    }
}
