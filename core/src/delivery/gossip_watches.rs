//! The observers of gossip rounds and anti-entropy exchanges.
//!
//! Each observer has a bounded backlog. Events that do not fit are counted and reported as missed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};

use super::backlog::{Backlog, Lossy};
use super::watch::{ReadyFn, WatchQueue};
use bruit_os::lock::Mutex;
use bruit_proto::view::member_stats::GossipEvent;

#[derive(Default)]
pub(crate) struct GossipWatches {
    observers: Mutex<Vec<Arc<GossipObserver>>>,
    /// What any of them selects.
    mask: AtomicU32,
}

pub(crate) struct GossipObserver {
    pub backlog: Backlog<GossipEvent>,
    mask: u32,
    /// The backlog has a tick, so further ones are skipped.
    has_tick: AtomicBool,
}

impl GossipObserver {
    pub fn pop(&self) -> Option<GossipEvent> {
        // The tick may be among the missed events.
        self.backlog.pop().inspect(|event| {
            self.has_tick.fetch_and(!matches!(event, GossipEvent::Tick | GossipEvent::Missed(_)), Relaxed);
        })
    }

    /// Returns whether to announce the queue.
    fn push(&self, event: &GossipEvent) -> bool {
        self.mask & event.bit() != 0
            && (*event != GossipEvent::Tick || !self.has_tick.swap(true, Relaxed))
            && self.backlog.push(event.clone())
    }
}

impl GossipWatches {
    pub fn add(&self, mask: u32, ready: ReadyFn) -> Arc<GossipObserver> {
        let observer =
            Arc::new(GossipObserver { backlog: Backlog::new(ready), mask, has_tick: AtomicBool::new(false) });
        let mut observers = self.observers.lock();
        observers.push(observer.clone());
        self.mask.fetch_or(mask, Relaxed);
        observer
    }

    pub fn remove(&self, observer: &Arc<GossipObserver>) {
        let mut observers = self.observers.lock();
        observers.retain(|other| !Arc::ptr_eq(other, observer));
        self.mask.store(observers.iter().fold(0, |all, other| all | other.mask), Relaxed);
    }

    pub fn mask(&self) -> u32 {
        self.mask.load(Relaxed)
    }

    /// Runs under the engine's lock, and takes the events. `wake` gets the queues to announce afterwards.
    #[inline]
    pub fn on_events(&self, events: &mut Vec<GossipEvent>, mut wake: impl FnMut(Arc<WatchQueue>)) {
        if events.is_empty() {
            return;
        }
        for observer in self.observers.lock().iter() {
            let announced = events.iter().filter(|&event| observer.push(event));
            announced.for_each(|_| wake(observer.backlog.queue.clone()));
        }
        events.clear();
    }

    pub fn close(&self) {
        let observers = std::mem::take(&mut *self.observers.lock());
        observers.iter().for_each(|observer| observer.backlog.queue.close());
    }
}

impl Lossy for GossipEvent {
    const ITEMS_MAX: usize = 1024;

    fn missed(count: u64) -> GossipEvent {
        GossipEvent::Missed(count)
    }
}
