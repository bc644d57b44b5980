//! The replay window: records which of a run's packets were received, so that none is processed twice.
//!
//! `Envelope::open_in` rejects a packet that the window has seen with `Reject::Replay`.

use alloc::boxed::Box;

/// A run's most recently received counters, in blocks of 64. Everything older counts as received.
///
/// A sender uses one counter for all its receivers, so each receiver of a busy sender sees sparse counters, and packets
/// to others would advance a fixed-width window (RFC 4303 §3.4.3, RFC 6479). Departure: only non-empty blocks are
/// stored. `B` blocks cover the last `64 * B` counters of a sender with a single receiver, and at least the last `B`
/// packets of any other sender.
pub(super) struct Window<const B: usize> {
    /// This counter and all lower ones count as received. `CLOSED`: all counters do.
    floor: u64,
    /// At most `B`, the highest first. Most senders of a large cluster have none or one.
    blocks: Box<[Block]>,
}

#[derive(Clone, Copy)]
struct Block {
    /// The counter's upper bits.
    number: u64,
    seen: u64,
}

const CLOSED: u64 = u64::MAX;

impl<const B: usize> Window<B> {
    /// A window that accepts nothing until it is opened.
    pub(super) fn closed() -> Window<B> {
        Window { floor: CLOSED, blocks: Box::default() }
    }

    /// Accepts counters above `floor`.
    pub(super) fn open_after(&mut self, floor: u64) {
        self.floor = floor;
    }

    pub(super) fn is_open(&self) -> bool {
        self.floor != CLOSED
    }

    /// Also true for counters that are too old to tell, and for 0, which is never sent.
    #[inline]
    pub(super) fn has_seen(&self, counter: u64) -> bool {
        if counter <= self.floor {
            return true;
        }
        match self.blocks.iter().find(|block| block.number <= counter / 64) {
            Some(block) if block.number == counter / 64 => block.seen >> (counter % 64) & 1 == 1,
            Some(_) => false,
            None => self.blocks.len() == B,
        }
    }

    /// `counter` must be new.
    #[inline]
    pub(super) fn mark(&mut self, counter: u64) {
        let number = counter / 64;
        let place = self.blocks.iter().position(|block| block.number <= number).unwrap_or(self.blocks.len());
        match self.blocks.get_mut(place).filter(|block| block.number == number) {
            Some(block) => block.seen |= 1 << (counter % 64),
            None => self.insert(place, Block { number, seen: 1 << (counter % 64) }),
        }
    }

    #[inline(never)]
    fn insert(&mut self, place: usize, block: Block) {
        if self.blocks.len() < B {
            let (higher, lower) = self.blocks.split_at(place);
            self.blocks = [higher, &[block], lower].concat().into();
        } else if place < B {
            self.floor = self.floor.max(self.blocks[B - 1].number * 64 + 63);
            self.blocks.copy_within(place..B - 1, place + 1);
            self.blocks[place] = block;
        }
    }

    /// Marks everything up to the newest counter as received, and frees the blocks. Call it once no older packet can be
    /// in flight.
    pub(super) fn settle(&mut self) {
        if let Some(newest) = core::mem::take(&mut self.blocks).first() {
            self.floor = self.floor.max(newest.number * 64 + u64::from(newest.seen.ilog2()));
        }
    }
}

#[cfg(test)]
mod tests {
    extern crate std;

    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn open() -> Window<4> {
        let mut window = Window::closed();
        window.open_after(0);
        window
    }

    #[test]
    fn a_closed_window_accepts_nothing() {
        let mut window = Window::<4>::closed();
        assert!(!window.is_open() && window.has_seen(1) && window.has_seen(1 << 47));
        window.open_after(10);
        assert!(window.has_seen(10) && !window.has_seen(11));
    }

    /// The sender sends to a thousand other nodes between two packets to this one.
    #[test]
    fn packets_to_others_push_nothing_out_of_the_window() {
        let mut window = open();
        let ours = [5_000, 6_000, 7_000, 8_000];
        for counter in ours.into_iter().rev() {
            assert!(!window.has_seen(counter));
            window.mark(counter);
        }
        assert!(ours.iter().all(|&counter| window.has_seen(counter)));
    }

    #[test]
    fn a_settled_window_accepts_only_what_follows_its_newest_packet() {
        let mut window = open();
        [5, 70, 200].into_iter().for_each(|counter| window.mark(counter));
        window.settle();
        assert!(window.blocks.is_empty() && [5, 6, 70, 199, 200].iter().all(|&counter| window.has_seen(counter)));
        assert!(!window.has_seen(201));
    }

    proptest! {
        /// Nothing is accepted twice. Everything among the last `64 * (B - 1)` counters is accepted once.
        #[test]
        fn nothing_is_accepted_twice(
            steps in proptest::collection::vec((0u64..400, any::<bool>(), 0u64..50), 1..400)
        ) {
            let mut window = open();
            let mut seen = BTreeSet::from([0]);
            let mut highest = 0u64;
            for (distance, back, leap) in steps {
                let leap = if leap == 0 { 1 << 40 } else { 0 };
                let counter = if back { highest.saturating_sub(distance) } else { highest + distance + leap };
                if window.has_seen(counter) {
                    prop_assert!(seen.contains(&counter) || counter + 192 < highest, "{} of {}", counter, highest);
                } else {
                    prop_assert!(seen.insert(counter), "{} again", counter);
                    window.mark(counter);
                    prop_assert!(window.has_seen(counter));
                    highest = highest.max(counter);
                }
            }
        }
    }
}
