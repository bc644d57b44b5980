//! Taps: copies of a node's events and messages for tools.
//!
//! Unlike a queue, a tap is not a subscriber. Its copies hold no flow control credit, confirm no receipt and owe no
//! reply, so senders cannot tell that it exists. A slow reader misses items, and learns how many.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::backlog::{Backlog, Lossy};
use super::topics::Topics;
use super::watch::ReadyFn;
use bruit_os::lock::Mutex;
use bruit_proto::message::Delivery;
use bruit_proto::view::{Event, EventKind};

#[derive(Default)]
pub(crate) struct Taps {
    observers: Mutex<Vec<Arc<Observer>>>,
    /// Whether there is an observer. Most nodes have none, and then no message takes the lock.
    any: AtomicBool,
}

/// The reader's end. Dropping it removes the tap.
pub(crate) struct Tap<'a> {
    taps: &'a Taps,
    observer: Arc<Observer>,
}

pub(crate) enum Tapped {
    Event(Event),
    Message(Delivery),
}

struct Observer {
    mask: u32,
    topics: Topics<()>,
    backlog: Backlog<Tapped>,
}

impl Taps {
    /// Taps the kinds of events in `mask`, and the messages of `topics`. `ready` may run under the engine's lock.
    pub fn add(&self, mask: u32, topics: &[String], ready: ReadyFn) -> Tap<'_> {
        let mut observer = Observer { mask, topics: Topics::default(), backlog: Backlog::new(ready) };
        topics.iter().for_each(|topic| observer.topics.add(topic, ()));
        let (observer, mut observers) = (Arc::new(observer), self.observers.lock());
        observers.push(observer.clone());
        self.any.store(true, Relaxed);
        Tap { taps: self, observer }
    }

    pub fn on_event(&self, event: &Event) {
        self.for_each(|observer| {
            if observer.mask & event.kind.bit() != 0 {
                observer.push(Tapped::Event(event.clone()));
            }
        });
    }

    #[inline]
    pub fn on_messages(&self, messages: &[Delivery]) {
        self.for_each(|observer| {
            // A replay is addressed to one listener.
            let live = messages.iter().filter(|message| message.passage.listener.is_none());
            for message in live.filter(|message| observer.topics.has(message.body.topic())) {
                observer.push(Tapped::Message(message.clone()));
            }
        });
    }

    pub fn close(&self) {
        self.for_each(|observer| observer.backlog.queue.close());
    }

    fn for_each(&self, f: impl Fn(&Observer)) {
        if self.any.load(Relaxed) {
            self.observers.lock().iter().for_each(|observer| f(observer));
        }
    }
}

impl Tap<'_> {
    pub fn try_next(&self) -> Option<Tapped> {
        self.observer.backlog.pop()
    }

    pub fn is_closed(&self) -> bool {
        self.observer.backlog.queue.is_closed()
    }
}

impl Drop for Tap<'_> {
    fn drop(&mut self) {
        let mut observers = self.taps.observers.lock();
        observers.retain(|other| !Arc::ptr_eq(other, &self.observer));
        self.taps.any.store(!observers.is_empty(), Relaxed);
    }
}

impl Observer {
    fn push(&self, item: Tapped) {
        if self.backlog.push(item) {
            self.backlog.queue.announce();
        }
    }
}

impl Lossy for Tapped {
    const ITEMS_MAX: usize = 8192;

    fn missed(count: u64) -> Tapped {
        Tapped::Event(Event { count, ..Event::new(EventKind::Overflow, 0) })
    }

    fn bytes(&self) -> usize {
        match self {
            Tapped::Event(_) => 0,
            Tapped::Message(message) => message.body.data().len(),
        }
    }
}
