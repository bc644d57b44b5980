//! Activity notifications of a log: local appends, received events and exchanges.
//!
//! Each observer has a bounded queue. Items that do not fit are counted and reported as missed.

use std::sync::Arc;

use super::backlog::{Backlog, Lossy};
use super::watch::{ReadyFn, WatchQueue};
use bruit_os::clock;
use bruit_proto::crdt::exchange::{Ended, Exchange};
use bruit_proto::error::Error;
use bruit_proto::id::NodeName;
use bruit_proto::log::batch::Batch;
pub use bruit_proto::log::reader::LogEvent;
use bruit_proto::log::record::Record;
use bruit_proto::log::total_order::CUT_TOPIC;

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

impl Lossy for Activity {
    const ITEMS_MAX: usize = 8192;

    fn missed(count: u64) -> Activity {
        Activity::Missed(count)
    }

    fn bytes(&self) -> usize {
        match self {
            Activity::Created(event) | Activity::Received { event, .. } => event.data.len() + event.topic.len(),
            _ => 0,
        }
    }
}

pub(crate) struct Observer {
    filter: ActivityFilter,
    pub backlog: Backlog<Activity>,
}

impl Observer {
    pub fn new(filter: ActivityFilter, ready: ReadyFn) -> Observer {
        Observer { filter, backlog: Backlog::new(ready) }
    }

    fn wants(&self, topic: &str, author: &str, is_own: bool) -> bool {
        let filter = &self.filter;
        (if is_own { filter.created } else { filter.received })
            && topic.starts_with(&filter.topic)
            && (filter.member.is_empty() || filter.member == author)
    }
}

/// Reports newly stored events. Returns the queues to announce.
pub(crate) fn report_events(observers: &[Arc<Observer>], batch: &Batch) -> Vec<Arc<WatchQueue>> {
    let (at, mut ready) = (clock::wall().0, Vec::new());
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
            if observer.backlog.push(activity.clone()) {
                ready.push(observer.backlog.queue.clone());
            }
        }
    }
    ready
}

/// Reports exchanges. Returns the queues to announce.
pub(crate) fn report_exchanges(observers: &[Arc<Observer>], ended: &[Ended]) -> Vec<Arc<WatchQueue>> {
    let mut ready = Vec::new();
    for ended in ended {
        let Some(exchange) = &ended.exchange else { continue };
        for observer in observers {
            let ActivityFilter { exchanged, member, .. } = &observer.filter;
            if *exchanged
                && (member.is_empty() || **member == *exchange.member)
                && observer.backlog.push(Activity::Exchanged(exchange.clone(), ended.clone().result().err()))
            {
                ready.push(observer.backlog.queue.clone());
            }
        }
    }
    ready
}
