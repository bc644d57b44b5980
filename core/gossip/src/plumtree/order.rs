//! FIFO ordering: ordered broadcasts with the same origin and topic are delivered in send order.
//!
//! An ordered broadcast names its predecessor. It is forwarded like any other, but delivered only after the predecessor
//! has been delivered or reported as lost (GAP). The reorder buffer is bounded: a broadcast that does not fit counts as
//! not received, and is requested again later. None waits forever, because a missing broadcast is repaired, or
//! abandoned after `broadcast_keep`.

use alloc::string::String;
use core::ops::RangeInclusive;

use super::delivery_queue::DeliveryQueue;
use super::seen::SeenSequences;
use bruit_base::id::RunId;
use bruit_base::message::{Delivery, WEIGHT};
use bruit_base::sorted::{SortedMap, SortedSet};

/// The number of topics for which a sender remembers its last ordered broadcast. A broadcast on any other topic follows
/// everything sent on the evicted topics.
const TOPICS_MAX: usize = 1024;

/// This node's last ordered broadcast on each topic.
#[derive(Clone, Debug, Default)]
pub(super) struct Topics {
    last: SortedMap<String, u64>,
    /// The last one on any evicted topic, or 0.
    others: u64,
}

impl Topics {
    /// Records a broadcast on a topic, and returns its predecessor's sequence number.
    pub fn say(&mut self, topic: &str, seq: u64) -> u64 {
        if let Some(last) = self.last.get_mut(topic) {
            return core::mem::replace(last, seq);
        }
        if self.last.len() == TOPICS_MAX
            && let Some((&last, oldest)) = self.last.iter().map(|(topic, last)| (last, topic)).min()
        {
            let oldest = oldest.clone();
            self.last.remove(&oldest);
            self.others = self.others.max(last);
        }
        self.last.insert(topic.into(), seq);
        self.others
    }
}

/// The reorder buffer for received broadcasts.
#[derive(Debug, Default)]
pub(super) struct Order {
    /// `None` is a rejected broadcast. It keeps its position, because its successors must also follow its predecessors.
    held: SortedMap<(RunId, u64), Option<Delivery>>,
    /// Broadcasts that are waiting for a verdict, and so also count as undelivered.
    blocked: SortedSet<(RunId, u64)>,
    /// (origin, predecessor, waiting broadcast).
    after: SortedSet<(RunId, u64, u64)>,
    bytes: usize,
}

impl Order {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether a broadcast that must follow `after` can be delivered.
    pub fn is_open(&self, origin: RunId, seen: &SeenSequences, after: u64) -> bool {
        seen.contains(after) && !self.held.contains_key(&(origin, after)) && !self.blocked.contains(&(origin, after))
    }

    /// The broadcasts that will still be delivered.
    pub fn waiting(&self) -> impl Iterator<Item = (RunId, u64)> {
        let held = self.held.iter().filter(|(_, delivery)| delivery.is_some()).map(|(&id, _)| id);
        held.chain(self.blocked.iter().copied())
    }

    pub fn is_blocked(&self, id: (RunId, u64)) -> bool {
        self.blocked.contains(&id)
    }

    /// Until [`Order::unblock`] this broadcast counts as not delivered.
    pub fn block(&mut self, origin: RunId, seq: u64) {
        self.blocked.insert((origin, seq));
    }

    pub fn unblock(&mut self, origin: RunId, seq: u64) {
        self.blocked.remove(&(origin, seq));
    }

    pub fn hold(&mut self, origin: RunId, seq: u64, after: u64, delivery: Option<Delivery>) {
        self.bytes += weight(delivery.as_ref());
        self.held.insert((origin, seq), delivery);
        self.after.insert((origin, after, seq));
    }

    /// Delivers the broadcasts that were waiting for this range, which has been delivered or abandoned except for those
    /// still held.
    pub fn release(
        &mut self,
        origin: RunId,
        seen: &SeenSequences,
        open: RangeInclusive<u64>,
        ready: &mut DeliveryQueue,
    ) {
        let waits = self.after.range((origin, *open.start(), 0)..=(origin, *open.end(), u64::MAX));
        let mut next: SortedSet<(u64, u64)> = waits.map(|&(_, after, seq)| (after, seq)).collect();
        // Process in order of predecessors, so that the head of a chain comes first.
        while let Some((after, seq)) = next.pop_first() {
            if !self.is_open(origin, seen, after) {
                continue;
            }
            self.after.remove(&(origin, after, seq));
            let Some(delivery) = self.held.remove(&(origin, seq)) else { continue };
            self.bytes -= weight(delivery.as_ref());
            delivery.into_iter().for_each(|delivery| ready.push(delivery));
            let then = self.after.range((origin, seq, 0)..=(origin, seq, u64::MAX));
            next.extend(then.map(|&(_, after, seq)| (after, seq)));
        }
    }
}

fn weight(delivery: Option<&Delivery>) -> usize {
    delivery.map_or(0, |delivery| delivery.body.len()) + WEIGHT
}

#[cfg(test)]
mod tests {
    use super::*;
    use bruit_base::id::{Epoch, NodeName};
    use bruit_base::message::{Body, Manner};
    use bruit_base::rng::Rng;

    fn run() -> RunId {
        RunId::new(7).unwrap()
    }

    fn delivery(seq: u64) -> Delivery {
        let from = NodeName::new("a").unwrap();
        Delivery::new(from, Epoch(1), run(), Manner::Broadcast { seq }, Body::read("", b"x"))
    }

    #[test]
    fn ordered_broadcasts_are_delivered_as_they_were_sent_and_nothing_stays() {
        for seed in 0..200 {
            let rng = &mut Rng::new(seed);
            // Three topics, some broadcasts that no member keeps any more, and some that are rejected.
            let mut last = [0; 3];
            let mut all: Vec<(u64, u64, usize)> = (1..=30)
                .map(|seq| {
                    let topic = rng.index(3);
                    (seq, core::mem::replace(&mut last[topic], seq), topic)
                })
                .collect();
            let (lost, rest): (Vec<u64>, Vec<u64>) = (1..=30).partition(|_| rng.chance(1, 8));
            let rejected: Vec<u64> = rest.into_iter().filter(|_| rng.chance(1, 8)).collect();
            rng.shuffle(&mut all);
            let (mut order, mut seen, mut ready) =
                (Order::default(), SeenSequences::default(), DeliveryQueue::default());
            for &(seq, after, _) in all.iter().filter(|(seq, ..)| !lost.contains(seq)) {
                seen.insert(seq);
                if after == 0 || order.is_open(run(), &seen, after) {
                    if !rejected.contains(&seq) {
                        ready.push(delivery(seq));
                    }
                    order.release(run(), &seen, seq..=seq, &mut ready);
                } else {
                    order.hold(run(), seq, after, (!rejected.contains(&seq)).then(|| delivery(seq)));
                }
            }
            seen.skip(30);
            order.release(run(), &seen, 0..=30, &mut ready);
            let went: Vec<u64> = core::iter::from_fn(|| ready.next(usize::MAX))
                .map(|delivery| match delivery.manner {
                    Manner::Broadcast { seq } => seq,
                    _ => unreachable!(),
                })
                .collect();
            assert_eq!((went.len(), order.bytes()), (30 - lost.len() - rejected.len(), 0), "seed {seed}");
            for topic in 0..3 {
                let of_it = |seq: &&u64| all.iter().any(|&(s, _, t)| (s, t) == (**seq, topic));
                assert!(went.iter().filter(of_it).is_sorted(), "seed {seed}, topic {topic}: {went:?}");
            }
        }
    }

    #[test]
    fn a_dropped_topic_continues_after_everything_sent_under_it() {
        let mut topics = Topics::default();
        assert_eq!((topics.say("a", 1), topics.say("b", 2), topics.say("a", 3)), (0, 0, 1));
        for i in 0..TOPICS_MAX as u64 {
            topics.say(&alloc::format!("{i}"), 10 + i);
        }
        assert!(topics.say("b", 5_000) >= 2 && topics.say("a", 5_001) >= 3);
        assert_eq!(topics.say("b", 5_002), 5_000);
    }
}
