//! The queue of broadcasts for the application, in arrival order.
//!
//! The application holds at most `inbox_bytes` of unfinished broadcasts. The rest wait here, up to `broadcast_window`,
//! without slowing the tree or any other member. On overflow the oldest quarter is dropped, so a slow reader sees a few
//! large gaps instead of many small ones.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::Lost;
use bruit_base::id::RunId;
use bruit_base::message::{DATA_TOPIC, Delivery, Manner, WEIGHT};
use bruit_base::sorted::SortedMap;

#[derive(Debug, Default)]
pub(super) struct DeliveryQueue {
    data: Vec<Delivery>,
    waiting: VecDeque<Delivery>,
    /// The bytes queued here, and the bytes that the application holds.
    bytes: usize,
    handed: usize,
}

impl DeliveryQueue {
    pub fn push(&mut self, delivery: Delivery) {
        if delivery.body.is_under(DATA_TOPIC) {
            return self.data.push(delivery);
        }
        self.bytes += size(&delivery);
        self.waiting.push_back(delivery);
    }

    pub fn is_empty(&self) -> bool {
        self.data.is_empty() && self.waiting.is_empty()
    }

    /// Broadcasts for collections, drained at the end of each turn.
    pub fn data(&mut self) -> &mut Vec<Delivery> {
        &mut self.data
    }

    /// The next broadcast, if the application holds less than `quota` bytes.
    pub fn next(&mut self, quota: usize) -> Option<Delivery> {
        if self.handed >= quota {
            return None;
        }
        let delivery = self.waiting.pop_front()?;
        self.bytes -= size(&delivery);
        self.handed += delivery.weight().broadcasts;
        Some(delivery)
    }

    /// Accounts for a broadcast that bypassed the queue.
    pub fn hand_over(&mut self, delivery: &Delivery) {
        self.handed += delivery.weight().broadcasts;
    }

    /// Records that the application has finished with this many bytes.
    pub fn consumed(&mut self, bytes: usize) {
        self.handed = self.handed.saturating_sub(bytes);
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The bytes queued here, and those that the application holds beyond `quota`.
    pub fn backlog(&self, quota: usize) -> usize {
        self.bytes + self.handed.saturating_sub(quota)
    }

    /// Drops the oldest broadcasts if the queue exceeds `max` bytes.
    pub fn trim(&mut self, max: usize) -> Vec<Lost> {
        if self.bytes <= max {
            return Vec::new();
        }
        let mut lost = Vec::new();
        while self.bytes > max - max / 4
            && let Some(delivery) = self.waiting.pop_front()
        {
            self.bytes -= size(&delivery);
            // Queries are not reported as lost, because their senders time out.
            let Manner::Broadcast { seq } = delivery.manner else { continue };
            lost.push((delivery.run, seq));
        }
        by_origin(&lost)
    }
}

/// Summarizes lost broadcasts, given by origin and number.
pub(super) fn by_origin(broadcasts: &[(RunId, u64)]) -> Vec<Lost> {
    let mut lost: SortedMap<_, Lost> = SortedMap::new();
    for &(origin, seq) in broadcasts {
        let of_it = lost.entry(origin).or_insert(Lost { origin, first: seq, last: seq, count: 0 });
        (of_it.first, of_it.last, of_it.count) = (of_it.first.min(seq), of_it.last.max(seq), of_it.count + 1);
    }
    lost.into_values().collect()
}

fn size(delivery: &Delivery) -> usize {
    delivery.body.len() + WEIGHT
}

#[cfg(test)]
mod tests {
    use super::*;
    use bruit_base::id::{Epoch, NodeName, RunId};
    use bruit_base::message::Body;

    fn said(origin: u64, seq: u64) -> Delivery {
        let (from, run) = (NodeName::new("a").unwrap(), RunId::new(origin).unwrap());
        Delivery::new(from, Epoch(1), run, Manner::Broadcast { seq }, Body::read("", &[7; 36]))
    }

    const EACH: usize = 36 + WEIGHT;

    #[test]
    fn the_application_gets_what_it_has_room_for_and_the_rest_later() {
        let mut ready = DeliveryQueue::default();
        (1..=5).for_each(|seq| ready.push(said(1, seq)));
        assert_eq!((ready.next(2 * EACH), ready.next(2 * EACH)), (Some(said(1, 1)), Some(said(1, 2))));
        assert_eq!((ready.next(2 * EACH), ready.bytes()), (None, 3 * EACH));
        ready.consumed(EACH);
        assert_eq!((ready.next(2 * EACH), ready.next(2 * EACH)), (Some(said(1, 3)), None));
        assert!(ready.trim(2 * EACH).is_empty());
    }

    #[test]
    fn the_oldest_broadcasts_are_given_up_first_and_reported_by_origin() {
        let mut ready = DeliveryQueue::default();
        for seq in 1..=8 {
            ready.push(said(2, seq));
            ready.push(said(1, 10 * seq));
        }
        let lost = ready.trim(12 * EACH);
        let [one, two] = [1, 2].map(|origin| RunId::new(origin).unwrap());
        let expected =
            [Lost { origin: one, first: 10, last: 30, count: 3 }, Lost { origin: two, first: 1, last: 4, count: 4 }];
        assert_eq!((&lost[..], ready.bytes()), (&expected[..], 9 * EACH));
        assert_eq!(ready.next(usize::MAX), Some(said(1, 40)));
    }
}
