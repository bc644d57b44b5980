//! Keeps a reader that stalls from holding up the broadcasts of the others.
//!
//! The engine sees one application, and stops delivering broadcasts when that holds `inbox_bytes` of them. This suits
//! handlers, which share a thread. But each message queue has its own reader, so while there is one, the backlog moves
//! from the engine into the inboxes. They share the same total budget, and the longest backlogs lose broadcasts when it
//! runs out (max-min fairness).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use super::inbox::{Inbox, Shed};
use super::queue::Queue;
use super::registry::Queues;
use bruit_proto::engine::Engine;
use bruit_proto::outbox::Outbox;
use bruit_proto::sorted::sort;
use bruit_proto::sorted::{SortedMap, SortedSet};
use bruit_proto::time::Now;

/// The backlogs are measured this many times while one budget's worth of broadcasts arrives. Not derived.
const AUDITS: usize = 16;

#[derive(Default)]
pub(crate) struct SlowReaders {
    /// The bytes delivered beyond the engine's quota since the last audit.
    unaudited: AtomicUsize,
}

impl SlowReaders {
    /// Takes over the broadcasts that the engine holds back. Runs under the engine's lock.
    #[cold]
    pub fn relieve(&self, handlers: &Inbox, queues: &Queues, engine: &mut Engine, now: Now, out: &mut Outbox) {
        if !queues.lock().has_message_queue() {
            return;
        }
        let budget = engine.broadcast_budget();
        let bytes = engine.deliver_beyond_quota(now, out);
        if self.unaudited.fetch_add(bytes, Relaxed) + bytes < budget / AUDITS {
            return;
        }
        self.unaudited.store(0, Relaxed);
        let queues = queues.all();
        let backlogs = backlogs(handlers, &queues);
        if backlogs.iter().sum::<usize>() <= budget {
            return;
        }
        // The headroom makes gaps few and large.
        let share = fair_share(backlogs, budget - budget / 8);
        let (mut lost, mut topic) = (SortedSet::new(), None);
        let inboxes =
            queues.iter().map(|queue| (&queue.inbox, if queue.topic.is_some() { Shed::Oldest } else { Shed::Newest }));
        for (inbox, end) in inboxes.chain([(handlers, Shed::Newest)]) {
            // Dropping a broadcast does not call the engine.
            for broadcast in inbox.shed_broadcasts(share, end) {
                topic.get_or_insert_with(|| broadcast.topic().to_owned());
                lost.insert((broadcast.run(), broadcast.number()));
            }
        }
        if let Some(topic) = topic {
            engine.report_shed(now, &topic, &Vec::from_iter(lost.iter().copied()), out);
        }
    }
}

/// The bytes that the readers hold. Queues of one topic share their messages, so only the longest counts.
fn backlogs(handlers: &Inbox, queues: &[Arc<Queue>]) -> Vec<usize> {
    let (mut by_topic, mut backlogs) = (SortedMap::<&str, usize>::new(), vec![handlers.broadcast_bytes()]);
    for queue in queues {
        let bytes = queue.inbox.broadcast_bytes();
        match &queue.topic {
            Some(topic) if bytes > 0 => {
                let longest = by_topic.entry(topic).or_default();
                *longest = bytes.max(*longest);
            }
            _ => backlogs.push(bytes),
        }
    }
    backlogs.extend(by_topic.into_values());
    backlogs
}

/// The highest limit per backlog with which all of them fit in `budget`.
fn fair_share(mut backlogs: Vec<usize>, mut budget: usize) -> usize {
    sort(&mut backlogs);
    for (shorter, &bytes) in backlogs.iter().enumerate() {
        let share = budget / (backlogs.len() - shorter);
        if bytes > share {
            return share;
        }
        budget -= bytes;
    }
    usize::MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_backlogs_share_what_short_ones_leave() {
        assert_eq!(fair_share(vec![500, 0, 10, 70], 100), 45);
        assert_eq!(fair_share(vec![90, 10], 100), usize::MAX);
    }
}
