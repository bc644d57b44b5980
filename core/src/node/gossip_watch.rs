//! Lets applications observe gossip rounds and anti-entropy exchanges.
//!
//! Each observer has a bounded queue. Items that do not fit are counted and reported as missed.

use std::sync::atomic::{AtomicBool, Ordering::*};
use std::sync::{Arc, Weak};

use super::turn::Wake;
use super::watch_handler::WatchHandler;
use super::{Node, Shared};
use crate::delivery::backlog::{Backlog, Lossy};
use crate::delivery::subscription::{Source, Subscription};
use crate::delivery::watch::{ReadyFn, WatchQueue};
use crate::types::Wait;
use bruit_os::lock::Mutex;
use bruit_proto::error::Result;
use bruit_proto::view::about::GossipEvent;

impl Node {
    /// Calls a handler for each gossip round and anti-entropy exchange, until [`Node::unsubscribe`]. While exchanges
    /// are observed, each costs up to three extra pings.
    pub fn on_gossip(&self, mut f: Box<dyn FnMut(&GossipEvent) + Send>) -> Result<u64> {
        let shared = self.shared();
        shared.check()?;
        let (handler, ready) = WatchHandler::new(shared);
        let observed = Observed::new(shared, ready);
        let queue = observed.backlog.queue.clone();
        let next = move || observed.pop().iter().for_each(&mut f);
        let id = handler.register(0, &queue, Box::new(next))?;
        queue.announce();
        shared.ready_to_call().map(|()| id).inspect_err(|_| _ = shared.callbacks.remove(id))
    }

    /// Like [`Node::on_gossip`], but returns a queue to read.
    pub fn watch_gossip(&self) -> Result<GossipWatch> {
        let shared = self.shared();
        shared.check()?;
        Ok(GossipWatch(Subscription::new(shared.clone(), |ready| Observed::new(shared, ready))))
    }
}

/// A queue of gossip events, for one reader. Created by [`Node::watch_gossip`].
pub struct GossipWatch(Subscription<Observed>);

impl GossipWatch {
    /// Returns the next event without blocking, or `None` if there is none.
    pub fn try_next(&self) -> Option<GossipEvent> {
        self.0.source.pop()
    }

    /// Returns the next event, or `None` if `wait` expires. Returns `E_CANCELED` if the watch was closed or the node
    /// has stopped.
    pub fn next(&self, wait: Wait) -> Result<Option<GossipEvent>> {
        self.0.next(wait)
    }

    /// Async form of [`GossipWatch::next`], for any executor. It is cancel-safe: dropping the future loses no event.
    pub fn next_async(&self) -> impl Future<Output = Result<GossipEvent>> + Send {
        self.0.next_async()
    }

    /// Sets a readiness callback, which must not block. It is called immediately, whenever an event arrives after
    /// [`GossipWatch::try_next`] found none, and when the watch ends.
    pub fn on_ready(&self, f: impl Fn() + Send + Sync + 'static) {
        self.0.on_ready(f);
    }

    /// Closes the watch and wakes its reader.
    pub fn close(&self) {
        self.0.close();
    }

    /// Returns whether the watch is closed or the node has stopped.
    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}

/// The observers of a node.
#[derive(Default)]
pub(super) struct GossipWatches {
    observers: Mutex<Vec<Arc<Backlog<GossipEvent>>>>,
    is_any: AtomicBool,
}

impl GossipWatches {
    pub fn is_any(&self) -> bool {
        self.is_any.load(Relaxed)
    }

    /// Called under the engine's lock.
    pub fn note(&self, events: &mut Vec<GossipEvent>, wakes: &mut Vec<Wake>) {
        if events.is_empty() {
            return;
        }
        for observer in self.observers.lock().iter() {
            let announced = events.iter().filter(|&event| observer.push(event.clone()));
            wakes.extend(announced.map(|_| Wake::Watch(observer.queue.clone())));
        }
        events.clear();
    }

    /// Called when the node ends.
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

/// A backlog that receives the node's gossip events until this is dropped.
struct Observed {
    node: Weak<Shared>,
    backlog: Arc<Backlog<GossipEvent>>,
}

impl Observed {
    fn new(node: &Arc<Shared>, ready: ReadyFn) -> Observed {
        let backlog = Arc::new(Backlog::new(ready));
        let mut observers = node.gossip_watches.observers.lock();
        observers.push(backlog.clone());
        node.gossip_watches.is_any.store(true, Relaxed);
        Observed { node: Arc::downgrade(node), backlog }
    }

    fn pop(&self) -> Option<GossipEvent> {
        self.backlog.pop()
    }
}

impl Source for Observed {
    type Item = GossipEvent;

    fn queue(&self) -> &WatchQueue {
        &self.backlog.queue
    }

    fn try_next(&self) -> Result<Option<GossipEvent>> {
        Ok(self.pop())
    }
}

impl Drop for Observed {
    fn drop(&mut self) {
        if let Some(node) = self.node.upgrade().filter(|node| !node.is_elsewhere()) {
            let mut observers = node.gossip_watches.observers.lock();
            observers.retain(|observer| !Arc::ptr_eq(observer, &self.backlog));
            node.gossip_watches.is_any.store(!observers.is_empty(), Relaxed);
        }
    }
}
