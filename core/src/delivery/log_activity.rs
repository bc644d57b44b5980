//! Activity notifications of a log: local appends, received events and exchanges.
//!
//! Each observer has a bounded queue. Items that do not fit are counted and reported as missed.

use std::collections::VecDeque;
use std::sync::Arc;

use super::watch::{ReadyFn, WatchQueue};
use bruit_os::clock;
use bruit_os::lock::Mutex;
use bruit_proto::crdt::exchange::{Ended, Exchange};
use bruit_proto::error::Error;
use bruit_proto::id::NodeName;
use bruit_proto::log::batch::Batch;
pub use bruit_proto::log::reader::LogEvent;
use bruit_proto::log::record::Record;
use bruit_proto::log::total_order::CUT_TOPIC;

/// An observer's queue has at most this many items, and about this many bytes of events.
const ITEMS_MAX: usize = 8192;
const BYTES_MAX: usize = 16 << 20;

/// A notification for an observer of a log.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Activity {
    /// This member appended an event.
    Created(LogEvent),
    /// An event from another member was received and stored.
    Received {
        event: LogEvent,
        /// The sender: the event's writer, or a member that supplied missing events.
        from: NodeName,
        /// When it arrived, in Unix milliseconds by this member's clock.
        at: u64,
    },
    /// An exchange ended, either automatic or started by [`EventLog::exchange`](crate::runtime::EventLog::exchange).
    /// Carries the error if it ended early.
    Exchanged(Exchange, Option<Error>),
    /// The observer fell behind and missed this many notifications.
    Missed(u64),
}

/// Selects the activity to report. The default selects everything.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ActivityFilter {
    pub created: bool,
    pub received: bool,
    pub exchanged: bool,
    /// Report only events whose topic starts with this prefix.
    pub topic: String,
    /// Report only this member's events, and exchanges with it. Empty selects all members.
    pub member: String,
}

impl Default for ActivityFilter {
    fn default() -> ActivityFilter {
        let (topic, member) = (String::new(), String::new());
        ActivityFilter { created: true, received: true, exchanged: true, topic, member }
    }
}

pub(crate) struct Observer {
    filter: ActivityFilter,
    /// Tells the reader that there is something.
    pub queue: Arc<WatchQueue>,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    items: VecDeque<Activity>,
    bytes: usize,
    missed: u64,
}

fn bytes_of(activity: &Activity) -> usize {
    match activity {
        Activity::Created(event) | Activity::Received { event, .. } => event.data.len() + event.topic.len(),
        _ => 0,
    }
}

impl Waiting {
    fn push(&mut self, activity: Activity) {
        if self.items.len() >= ITEMS_MAX || self.bytes >= BYTES_MAX {
            self.missed += 1;
            return;
        }
        if self.missed > 0 {
            self.items.push_back(Activity::Missed(std::mem::take(&mut self.missed)));
        }
        self.bytes += bytes_of(&activity);
        self.items.push_back(activity);
    }

    fn pop(&mut self) -> Option<Activity> {
        let next = self.items.pop_front();
        self.bytes -= next.as_ref().map_or(0, bytes_of);
        next.or_else(|| (self.missed > 0).then(|| Activity::Missed(std::mem::take(&mut self.missed))))
    }
}

impl Observer {
    pub fn new(filter: ActivityFilter, ready: ReadyFn) -> Observer {
        Observer { filter, queue: Arc::new(WatchQueue::new(b"", ready)), waiting: Mutex::default() }
    }

    fn wants(&self, topic: &str, author: &str, is_own: bool) -> bool {
        let filter = &self.filter;
        (if is_own { filter.created } else { filter.received })
            && topic.starts_with(&filter.topic)
            && (filter.member.is_empty() || filter.member == author)
    }

    /// Returns whether the reader has to be told.
    fn push(&self, activity: Activity) -> bool {
        self.waiting.lock().push(activity);
        self.queue.note_news()
    }

    pub fn next(&self) -> Option<Activity> {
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

/// Reports events that are in the store now. Returns the queues whose readers have to be told.
pub(crate) fn report_events(observers: &[Arc<Observer>], batch: &Batch) -> Vec<Arc<WatchQueue>> {
    let (at, mut ready) = (clock::now().wall.0, Vec::new());
    for (record, from) in batch.events() {
        let Ok(Record::Event(event)) = Record::read(record) else { continue };
        let wanted = |observer: &&Arc<Observer>| observer.wants(event.topic, event.author, from.is_none());
        let mut wanted = observers.iter().filter(wanted).peekable();
        if event.topic == CUT_TOPIC || wanted.peek().is_none() {
            continue;
        }
        let Ok(member) = NodeName::new(event.author) else { continue };
        let made = LogEvent::new(&event, member, from.is_none());
        let activity = match from {
            None => Activity::Created(made),
            Some(from) => Activity::Received { event: made, from: from.clone(), at },
        };
        for observer in wanted {
            if observer.push(activity.clone()) {
                ready.push(observer.queue.clone());
            }
        }
    }
    ready
}

/// Reports exchanges. Returns the queues whose readers have to be told.
pub(crate) fn report_exchanges(observers: &[Arc<Observer>], ended: &[Ended]) -> Vec<Arc<WatchQueue>> {
    let mut ready = Vec::new();
    for ended in ended {
        let Some(exchange) = &ended.exchange else { continue };
        for observer in observers {
            let ActivityFilter { exchanged, member, .. } = &observer.filter;
            if *exchanged
                && (member.is_empty() || **member == *exchange.member)
                && observer.push(Activity::Exchanged(exchange.clone(), ended.clone().result().err()))
            {
                ready.push(observer.queue.clone());
            }
        }
    }
    ready
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_observer_learns_how_much_it_has_missed_and_where() {
        let mut waiting = Waiting::default();
        let exchange = |n| Activity::Missed(1_000_000 + n);
        (0..ITEMS_MAX as u64 + 5).for_each(|n| waiting.push(exchange(n)));
        assert_eq!(waiting.pop(), Some(exchange(0)));
        assert_eq!(waiting.pop(), Some(exchange(1)));
        waiting.push(exchange(7));
        let rest: Vec<Activity> = std::iter::from_fn(|| waiting.pop()).collect();
        let end = &rest[rest.len() - 3..];
        assert_eq!(end, [exchange(ITEMS_MAX as u64 - 1), Activity::Missed(5), exchange(7)]);
        (0..ITEMS_MAX + 2).for_each(|_| waiting.push(exchange(1)));
        assert_eq!(std::iter::from_fn(|| waiting.pop()).last(), Some(Activity::Missed(2)));
    }
}
