//! The queue of future events, by time. It is a calendar queue, which stays fast with a million entries.
//!
//! ```text
//!   now                 the window: 4,096 buckets of 262 µs, 1.07 s          later: whole windows, unsorted
//!    │                  ┌──┬──┬──┬──┬─ … ─┬──┐                               ┌─────┬─────┬─ …
//!   [due, sorted]  ◄─── │  │  │  │  │     │  │  ◄─────────────────────────── │     │     │
//!                       └──┴──┴──┴──┴─ … ─┴──┘                               └─────┴─────┴─ …
//! ```
//!
//! A new entry is appended to the bucket of its time. A bucket is sorted only when its turn has come. Entries with the
//! same time are in the order of their tie-breaks, which the world derives from its seed, so the order of insertion
//! does not matter.
//!
//! Brown (1988), "Calendar queues". Departure: the width of the buckets is fixed, because the density of events in
//! these simulations is known.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem;

use bruit_proto::time::Instant;

/// Nanoseconds of a bucket, as a power of two.
const WIDTH_BITS: u32 = 18;
/// Buckets of a window, as a power of two.
const BUCKET_BITS: u32 = 12;
const BUCKETS: usize = 1 << BUCKET_BITS;

/// If no more entries than this are due, the next bucket is sorted in advance. So [`Queue::peek`] usually sees that far.
pub const SORTED: usize = 48;

/// At most so many buckets are sorted in advance. A new entry for one of them is inserted in order, which is slow in a flood.
const ADVANCE_MAX: u64 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    at: u64,
    tie: u64,
}

pub struct Queue<T> {
    /// The entries of all buckets up to `cursor`, sorted, with the next one at the end.
    due: Vec<(Key, T)>,
    /// The absolute number of the bucket that was sorted last.
    cursor: u64,
    buckets: Vec<Vec<(Key, T)>>,
    /// The memory of buckets that were emptied. The last one is used first, because it is still in the cache.
    spare: Vec<Vec<(Key, T)>>,
    /// How many entries `buckets` has.
    soon: usize,
    /// The entries of later windows.
    later: BTreeMap<u64, Vec<(Key, T)>>,
    len: usize,
}

fn bucket(at: u64) -> u64 {
    at >> WIDTH_BITS
}

fn window(bucket: u64) -> u64 {
    bucket >> BUCKET_BITS
}

impl<T: Copy> Default for Queue<T> {
    fn default() -> Queue<T> {
        Queue {
            due: Vec::new(),
            cursor: 0,
            buckets: (0..BUCKETS).map(|_| Vec::new()).collect(),
            spare: Vec::new(),
            soon: 0,
            later: BTreeMap::new(),
            len: 0,
        }
    }
}

impl<T: Copy> Queue<T> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn push(&mut self, at: Instant, tie: u64, what: T) {
        self.len += 1;
        let key = Key { at: at.as_nanos(), tie };
        let b = bucket(key.at);
        if b <= self.cursor {
            let place = self.due.partition_point(|(k, _)| *k > key);
            self.due.insert(place, (key, what));
        } else if window(b) == window(self.cursor) {
            self.add_to_bucket(key, what);
        } else {
            self.later.entry(window(b)).or_default().push((key, what));
        }
    }

    /// The next entry, if its time is not after `until`.
    pub fn pop(&mut self, until: Instant) -> Option<(Instant, T)> {
        while self.due.is_empty() {
            if !self.open_next(bucket(until.as_nanos())) {
                return None;
            }
        }
        if self.due.len() <= SORTED {
            self.open_ahead();
        }
        if self.due.last().is_some_and(|(k, _)| k.at > until.as_nanos()) {
            return None;
        }
        let (key, what) = self.due.pop()?;
        self.len -= 1;
        Some((Instant::from_nanos(key.at), what))
    }

    /// All entries with their times, in no particular order.
    pub fn entries(&self) -> impl Iterator<Item = (Instant, T)> {
        let all = self.due.iter().chain(self.buckets.iter().flatten()).chain(self.later.values().flatten());
        all.map(|(key, what)| (Instant::from_nanos(key.at), *what))
    }

    /// The entry that follows the next one by that many places, if its bucket is sorted already.
    pub fn peek(&self, places: usize) -> Option<T> {
        self.due.iter().nth_back(places).map(|(_, what)| *what)
    }

    /// No entry is earlier than this. It is the exact time of the next entry if that is in the present window, and else
    /// the beginning of its window.
    pub fn not_before(&self) -> Option<Instant> {
        if let Some((key, _)) = self.due.last() {
            return Some(Instant::from_nanos(key.at));
        }
        if self.soon > 0 {
            let end = (window(self.cursor) + 1) << BUCKET_BITS;
            let bucket = (self.cursor + 1..end).map(|b| &self.buckets[b as usize % BUCKETS]).find(|b| !b.is_empty())?;
            return bucket.iter().map(|(k, _)| Instant::from_nanos(k.at)).min();
        }
        let first = *self.later.first_key_value()?.0;
        Some(Instant::from_nanos(first << (BUCKET_BITS + WIDTH_BITS)))
    }

    /// Moves the cursor to the next bucket that is not empty, but not beyond `last`.
    fn open_next(&mut self, last: u64) -> bool {
        if self.soon == 0 {
            // Jump to the next window that has entries.
            let Some((&next, _)) = self.later.first_key_value().filter(|(w, _)| **w <= window(last)) else {
                self.cursor = self.cursor.max(last.min(self.window_end()));
                return false;
            };
            for (key, what) in self.later.remove(&next).expect("it was just seen") {
                self.add_to_bucket(key, what);
            }
            self.cursor = (next << BUCKET_BITS).saturating_sub(1);
        }
        // Bucket numbers continue from one window to the next.
        while self.cursor < last {
            self.cursor += 1;
            if !self.buckets[self.cursor as usize % BUCKETS].is_empty() {
                self.open();
                return true;
            }
        }
        false
    }

    /// Opens the next bucket of the window before its turn.
    fn open_ahead(&mut self) {
        let last = self.due.last().map_or(0, |(next, _)| bucket(next.at) + ADVANCE_MAX).min(self.window_end());
        if self.cursor < last && !self.buckets[(self.cursor + 1) as usize % BUCKETS].is_empty() {
            self.cursor += 1;
            self.open();
        }
    }

    /// Sorts the cursor's bucket in behind the entries that are due.
    fn open(&mut self) {
        let mut bucket = mem::take(&mut self.buckets[self.cursor as usize % BUCKETS]);
        self.soon -= bucket.len();
        bucket.sort_unstable_by(|(a, _), (b, _)| b.cmp(a));
        bucket.append(&mut self.due);
        self.spare.push(mem::replace(&mut self.due, bucket));
    }

    fn add_to_bucket(&mut self, key: Key, what: T) {
        let bucket = &mut self.buckets[bucket(key.at) as usize % BUCKETS];
        if bucket.capacity() == 0 {
            *bucket = self.spare.pop().unwrap_or_default();
        }
        bucket.push((key, what));
        self.soon += 1;
    }

    /// The last bucket of the cursor's window.
    fn window_end(&self) -> u64 {
        ((window(self.cursor) + 1) << BUCKET_BITS) - 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bruit_proto::rng::Rng;

    fn at(nanos: u64) -> Instant {
        Instant::from_nanos(nanos)
    }

    /// The order is that of a heap with the same entries, with gaps from zero to hours, while entries are added and
    /// removed.
    #[test]
    fn entries_come_in_the_order_of_time_and_tie() {
        let mut rng = Rng::new(1);
        let (mut queue, mut heap) = (Queue::default(), alloc::collections::BinaryHeap::new());
        let mut now = 0;
        for i in 0..50_000u32 {
            let gap = [0, 1_000, 1_000_000, 40_000_000_000, 3_600_000_000_000][rng.index(5)];
            let (time, tie) = (now + rng.below(gap + 1), rng.below(4));
            queue.push(at(time), tie << 32 | u64::from(i), i);
            heap.push(core::cmp::Reverse((time, tie << 32 | u64::from(i), i)));
            if rng.chance(2, 3) {
                let until = now + rng.below(100_000_000);
                match queue.pop(at(until)) {
                    Some((time, what)) => {
                        let core::cmp::Reverse(first) = heap.pop().unwrap();
                        assert_eq!((time.as_nanos(), what), (first.0, first.2));
                        now = first.0;
                    }
                    None => {
                        assert!(heap.peek().is_none_or(|core::cmp::Reverse(first)| first.0 > until));
                        now = until;
                    }
                }
            }
            assert_eq!(queue.len(), heap.len());
            let first = heap.peek().map(|core::cmp::Reverse(first)| first.0);
            assert_eq!(queue.not_before().is_some(), first.is_some());
            assert!(queue.not_before().is_none_or(|t| t.as_nanos() <= first.unwrap()));
        }
        while let Some(core::cmp::Reverse(first)) = heap.pop() {
            let (time, what) = queue.pop(at(u64::MAX)).unwrap();
            assert_eq!((time.as_nanos(), what), (first.0, first.2));
        }
        assert!(queue.len() == 0 && queue.pop(at(u64::MAX)).is_none());
    }

    #[test]
    fn an_entry_for_now_comes_before_a_later_one_that_was_looked_for() {
        let mut queue = Queue::default();
        queue.push(at(100_000_000_000), 0, 'z');
        assert!(queue.pop(at(50_000_000_000)).is_none());
        queue.push(at(50_000_000_001), 0, 'a');
        assert_eq!(queue.pop(at(200_000_000_000)).unwrap().1, 'a');
        assert_eq!(queue.pop(at(200_000_000_000)).unwrap().1, 'z');
    }
}
