//! Lets applications observe gossip rounds and anti-entropy exchanges.
//!
//! Each observer has a bounded queue. Items that do not fit are counted and reported as missed.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering::*};
use std::sync::{Arc, OnceLock, Weak};

use super::bell::Bell;
use super::turn::Wake;
use super::{Node, Shared};
use crate::delivery::watch::{ReadyFn, WatchQueue};
use crate::types::Wait;
use bruit_os::lock::Mutex;
use bruit_proto::error::Result;
use bruit_proto::view::about::GossipEvent;

/// How many events may wait for one observer.
const WAITING_MAX: usize = 1024;

impl Node {
    /// Calls a handler for each gossip round and anti-entropy exchange, until [`Node::unsubscribe`]. While exchanges
    /// are observed, each costs up to three extra pings.
    pub fn on_gossip(&self, mut f: Box<dyn FnMut(&GossipEvent) + Send>) -> Result<u64> {
        let shared = self.shared();
        shared.check()?;
        // The handler needs its own number, which it gets when it is registered.
        let (number, of) = (Arc::new(OnceLock::new()), Arc::downgrade(shared));
        let own = number.clone();
        let ready = move || {
            if let (Some(node), Some(&number)) = (of.upgrade(), own.get()) {
                node.queue_watch(number);
            }
        };
        let observed = Observed::new(shared, Box::new(ready));
        let queue = observed.observer.queue.clone();
        let next = move || observed.observer.next().iter().for_each(&mut f);
        let id = shared.callbacks.watch(0, queue.clone(), Box::new(next)).ok_or_else(|| shared.why_not())?;
        number.set(id).expect("nobody else sets it");
        // For what came before the handler had its number.
        queue.announce();
        shared.ready_to_call().map(|()| id).inspect_err(|_| _ = shared.callbacks.remove(id))
    }

    /// Like [`Node::on_gossip`], but returns a queue to read.
    pub fn watch_gossip(&self) -> Result<GossipWatch> {
        let shared = self.shared();
        shared.check()?;
        let (bell, ready) = Bell::new();
        let observed = Observed::new(shared, ready);
        Ok(GossipWatch { node: shared.clone(), observed, bell })
    }
}

/// A queue of gossip events, for one reader. Created by [`Node::watch_gossip`].
pub struct GossipWatch {
    node: Arc<Shared>,
    observed: Observed,
    bell: Bell,
}

impl GossipWatch {
    /// Returns the next event without blocking, or `None` if there is none.
    pub fn try_next(&self) -> Option<GossipEvent> {
        self.observed.observer.next()
    }

    /// Returns the next event, or `None` if `wait` expires. Returns `E_CANCELED` if the watch was closed or the node
    /// has stopped.
    pub fn next(&self, wait: Wait) -> Result<Option<GossipEvent>> {
        self.node.check()?;
        self.bell.wait(&self.node, &self.observed.observer.queue, wait, || Ok(self.try_next()))
    }

    /// Sets a readiness callback, which must not block. It is called immediately, whenever an event arrives after
    /// [`GossipWatch::try_next`] found none, and when the watch ends.
    pub fn on_ready(&self, f: impl Fn() + Send + Sync + 'static) {
        self.bell.on_ring(&self.observed.observer.queue, f);
    }

    /// Closes the watch and wakes its reader.
    pub fn close(&self) {
        self.observed.observer.queue.close();
    }

    /// Returns whether the watch is closed or the node has stopped.
    pub fn is_closed(&self) -> bool {
        self.observed.observer.queue.is_closed()
    }
}

/// The observers of a node.
#[derive(Default)]
pub(super) struct GossipWatches {
    observers: Mutex<Vec<Arc<Observer>>>,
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
            observer.waiting.lock().push(events);
            wakes.extend(observer.queue.note_news().then(|| Wake::Watch(observer.queue.clone())));
        }
        events.clear();
    }

    /// Called when the node ends.
    pub fn close(&self) {
        let observers = std::mem::take(&mut *self.observers.lock());
        observers.iter().for_each(|observer| observer.queue.close());
    }
}

struct Observer {
    /// Tells the reader that there is something.
    queue: Arc<WatchQueue>,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    events: VecDeque<GossipEvent>,
    missed: u64,
}

impl Waiting {
    fn push(&mut self, events: &[GossipEvent]) {
        for event in events {
            if self.events.len() >= WAITING_MAX {
                self.missed += 1;
                continue;
            }
            if self.missed > 0 {
                self.events.push_back(GossipEvent::Missed(std::mem::take(&mut self.missed)));
            }
            self.events.push_back(event.clone());
        }
    }

    fn pop(&mut self) -> Option<GossipEvent> {
        let next = self.events.pop_front();
        next.or_else(|| (self.missed > 0).then(|| GossipEvent::Missed(std::mem::take(&mut self.missed))))
    }
}

impl Observer {
    fn next(&self) -> Option<GossipEvent> {
        loop {
            self.queue.pop();
            if let Some(next) = self.waiting.lock().pop() {
                // There may be more. The queue has this note until there is not.
                self.queue.note_news();
                return Some(next);
            }
            // Only a queue that was found empty calls its reader again.
            if self.queue.waiting() == 0 {
                return None;
            }
        }
    }
}

/// As long as this exists, the observer is told.
struct Observed {
    node: Weak<Shared>,
    observer: Arc<Observer>,
}

impl Observed {
    fn new(node: &Arc<Shared>, ready: ReadyFn) -> Observed {
        let observer = Arc::new(Observer { queue: Arc::new(WatchQueue::new(b"", ready)), waiting: Mutex::default() });
        let mut observers = node.gossip_watches.observers.lock();
        observers.push(observer.clone());
        node.gossip_watches.is_any.store(true, Relaxed);
        Observed { node: Arc::downgrade(node), observer }
    }
}

impl Drop for Observed {
    fn drop(&mut self) {
        if let Some(node) = self.node.upgrade().filter(|node| !node.is_elsewhere()) {
            let mut observers = node.gossip_watches.observers.lock();
            observers.retain(|observer| !Arc::ptr_eq(observer, &self.observer));
            node.gossip_watches.is_any.store(!observers.is_empty(), Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_observer_learns_how_much_it_has_missed() {
        let mut waiting = Waiting::default();
        let round = |news| GossipEvent::Round { to: Vec::new(), news, bytes: 0 };
        (0..WAITING_MAX as u64 + 5).for_each(|n| waiting.push(&[round(n)]));
        assert_eq!((waiting.pop(), waiting.pop()), (Some(round(0)), Some(round(1))));
        waiting.push(&[round(7)]);
        let rest: Vec<GossipEvent> = std::iter::from_fn(|| waiting.pop()).collect();
        assert_eq!(rest[rest.len() - 3..], [round(WAITING_MAX as u64 - 1), GossipEvent::Missed(5), round(7)]);
    }
}
