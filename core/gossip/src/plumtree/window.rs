//! The retention window: keeps received broadcasts for members that missed them.
//!
//! `broadcast_window` bounds its size and `broadcast_keep` its age. At either bound the oldest broadcasts are dropped.
//! docs/reference/limits.md lists the limits on broadcasts.

use alloc::collections::{BTreeMap, VecDeque};
use core::ops::Bound::{Included, Unbounded};

use bruit_base::footprint::footprint;
use bruit_base::id::RunId;
use bruit_base::message::{Body, DATA_TOPIC};
use bruit_base::time::{Duration, Instant};
use bruit_base::wire::history::Place;

const SLOT: usize = footprint::<Option<KeptBroadcast>>(56);

/// The memory overhead of a broadcast: its slot, its entry in `order`, and its allocation.
const OVERHEAD: usize = SLOT + footprint::<(Instant, RunId, u64)>(24) + 16;

/// No slots are reserved for a longer gap. Everything before the gap is dropped instead.
const GAP_MAX: u64 = 65_536;

/// The payloads of bulk writes to collections and logs are dropped after this time, to free the window and its memory.
/// A replica that has missed one by then fetches its entries by anti-entropy. Neither constant is derived.
pub const BULK_KEEP: Duration = Duration::from_secs(5);
const BULK_MIN: usize = 2 << 10;

#[derive(Clone, Debug)]
pub struct KeptBroadcast {
    pub body: Body,
    /// For an ordered broadcast, its predecessor on the same topic. Otherwise 0.
    pub after: u64,
    /// The estimated send time. The true time may be earlier.
    pub sent: Instant,
    /// The total bytes forwarded for its origin, up to and including this broadcast.
    pub at: u64,
    /// The number of hops that it travelled, and the neighbour that delivered it.
    pub hops: u32,
    pub by: Option<u8>,
    /// The neighbours that have it, one bit each.
    pub had: u16,
}

#[derive(Debug, Default)]
struct OriginWindow {
    /// The sequence number of the first place.
    low: u64,
    places: VecDeque<Option<KeptBroadcast>>,
    /// The highest sequence that was dropped, and when it was sent.
    gone: (u64, Instant),
}

#[derive(Debug, Default)]
pub struct Window {
    by_origin: BTreeMap<RunId, OriginWindow>,
    /// In arrival order.
    order: VecDeque<(Instant, RunId, u64)>,
    /// Like `order`, for the bulk writes that still have their payload.
    bulk: VecDeque<(Instant, RunId, u64)>,
    bytes: usize,
}

impl Window {
    /// The retained bytes, including overhead.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    pub fn get(&self, origin: RunId, seq: u64) -> Option<&KeptBroadcast> {
        self.by_origin.get(&origin)?.get(seq)
    }

    pub fn get_mut(&mut self, origin: RunId, seq: u64) -> Option<&mut KeptBroadcast> {
        let origin_window = self.by_origin.get_mut(&origin)?;
        origin_window.places.get_mut(usize::try_from(seq.checked_sub(origin_window.low)?).ok()?)?.as_mut()
    }

    /// When each broadcast arrived, in that order. Some of them may have been dropped.
    pub fn in_order_of_arrival(&self) -> impl Iterator<Item = (Instant, RunId, u64)> {
        self.order.iter().copied()
    }

    /// All slots after `place`, by origin and sequence number. A slot is `None` if its broadcast is not retained.
    pub fn behind(&self, place: Place) -> impl Iterator<Item = ((RunId, u64), Option<&KeptBroadcast>)> {
        let from = place.map_or(Unbounded, |(origin, _)| Included(origin));
        self.by_origin.range((from, Unbounded)).flat_map(move |(&origin, of_it)| {
            let first = place.filter(|&(run, _)| run == origin).map_or(0, |(_, seq)| seq + 1).max(of_it.low);
            let skipped = usize::try_from(first - of_it.low).unwrap_or(usize::MAX).min(of_it.places.len());
            (first..).zip(of_it.places.range(skipped..)).map(move |(seq, kept)| ((origin, seq), kept.as_ref()))
        })
    }

    /// The lowest sequence number that may be retained.
    pub fn low(&self, origin: RunId) -> u64 {
        self.by_origin.get(&origin).map_or(1, |origin_window| origin_window.low)
    }

    /// The highest sequence number that may be retained.
    pub fn high(&self, origin: RunId) -> u64 {
        self.by_origin.get(&origin).map_or(0, |origin_window| origin_window.low + origin_window.places.len() as u64 - 1)
    }

    /// The sequence number up to which all broadcasts are known to predate `since`, and that broadcast's send time.
    pub fn before(&self, origin: RunId, since: Instant) -> (u64, Instant) {
        let Some(origin_window) = self.by_origin.get(&origin) else { return (0, since) };
        let (gone, sent) = origin_window.gone;
        if gone > 0 && sent >= since {
            return (0, since);
        }
        let (mut seq, mut before) = (origin_window.low, (gone, sent));
        for place in &origin_window.places {
            match place {
                Some(kept) if kept.sent >= since => break,
                Some(kept) => before = (seq, kept.sent),
                None => {}
            }
            seq += 1;
        }
        before
    }

    /// Retains a broadcast. If the window has already moved past it, it counts as dropped.
    pub fn keep(&mut self, now: Instant, origin: RunId, seq: u64, kept: KeptBroadcast) {
        let origin_window = self.by_origin.entry(origin).or_default();
        let end = origin_window.low + origin_window.places.len() as u64;
        if origin_window.places.is_empty() {
            origin_window.low = origin_window.low.max(seq);
        } else if seq > end + GAP_MAX {
            for kept in origin_window.places.drain(..) {
                self.bytes -= kept.as_ref().map_or(SLOT, cost);
                origin_window.gone =
                    kept.map_or(origin_window.gone, |kept| (end - 1, kept.sent.max(origin_window.gone.1)));
            }
            origin_window.low = seq;
        }
        if seq > origin_window.gone.0 && origin_window.low.saturating_sub(seq) <= GAP_MAX {
            // Later broadcasts arrived first.
            while seq < origin_window.low {
                origin_window.places.push_front(None);
                origin_window.low -= 1;
                self.bytes += SLOT;
            }
        }
        let Some(at) = seq.checked_sub(origin_window.low).and_then(|at| usize::try_from(at).ok()) else {
            origin_window.gone = origin_window.gone.max((seq, kept.sent));
            return;
        };
        while origin_window.places.len() <= at {
            origin_window.places.push_back(None);
            self.bytes += SLOT;
        }
        if origin_window.places[at].is_none() {
            self.bytes += cost(&kept) - SLOT;
            // A signed broadcast stays whole, because others would reject its stub.
            if kept.body.len() >= BULK_MIN && kept.body.is_under(DATA_TOPIC) && kept.body.terms().is_empty() {
                self.bulk.push_back((now, origin, seq));
            }
            origin_window.places[at] = Some(kept);
            self.order.push_back((now, origin, seq));
        }
    }

    /// Drops expired broadcasts, then the oldest ones until at most `most` bytes remain.
    pub fn trim(&mut self, now: Instant, most: usize, keep: Duration) {
        while let Some(&(_, origin, seq)) = self.bulk.front().filter(|(since, ..)| *since + BULK_KEEP <= now) {
            self.bulk.pop_front();
            let Some(kept) = self.get_mut(origin, seq) else { continue };
            let before = cost(kept);
            kept.body = Body::read(DATA_TOPIC, &[]);
            self.bytes -= before - cost(kept);
        }
        while let Some(&(since, origin, seq)) = self.order.front() {
            if self.bytes <= most && now.since(since) <= keep {
                return;
            }
            self.order.pop_front();
            let Some(origin_window) = self.by_origin.get_mut(&origin) else { continue };
            let Some(at) = seq.checked_sub(origin_window.low).and_then(|at| usize::try_from(at).ok()) else { continue };
            if let Some(kept) = origin_window.places.get_mut(at).and_then(Option::take) {
                self.bytes -= cost(&kept) - SLOT;
                origin_window.gone = origin_window.gone.max((seq, kept.sent));
            }
            while origin_window.places.front().is_some_and(Option::is_none) {
                origin_window.places.pop_front();
                origin_window.low += 1;
                self.bytes -= SLOT;
            }
        }
    }

    /// Drops one broadcast early.
    pub fn discard(&mut self, origin: RunId, seq: u64) {
        let Some(origin_window) = self.by_origin.get_mut(&origin) else { return };
        let Some(at) = seq.checked_sub(origin_window.low).and_then(|at| usize::try_from(at).ok()) else { return };
        if let Some(kept) = origin_window.places.get_mut(at).and_then(Option::take) {
            self.bytes -= cost(&kept) - SLOT;
        }
    }

    /// When the oldest broadcast expires.
    #[inline]
    pub fn deadline(&self, keep: Duration) -> Option<Instant> {
        let bulk = self.bulk.front().map(|&(since, ..)| since + BULK_KEEP);
        self.order.front().map(|&(since, ..)| since + keep).into_iter().chain(bulk).min()
    }

    /// Drops all broadcasts of that origin.
    pub fn forget(&mut self, origin: RunId) {
        for place in self.by_origin.remove(&origin).into_iter().flat_map(|origin_window| origin_window.places) {
            self.bytes -= place.as_ref().map_or(SLOT, cost);
        }
    }

    /// Clears all references to a former neighbour's slot.
    pub fn vacate(&mut self, slot: u8) {
        for kept in self.by_origin.values_mut().flat_map(|origin_window| &mut origin_window.places).flatten() {
            kept.had &= !(1 << slot);
            kept.by = kept.by.filter(|&by| by != slot);
        }
    }
}

impl OriginWindow {
    fn get(&self, seq: u64) -> Option<&KeptBroadcast> {
        self.places.get(usize::try_from(seq.checked_sub(self.low)?).ok()?)?.as_ref()
    }
}

fn cost(kept: &KeptBroadcast) -> usize {
    kept.body.len() + OVERHEAD
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(id: u64) -> RunId {
        RunId::new(id).unwrap()
    }

    fn at(s: u64) -> Instant {
        Instant::from_nanos(s * 1_000_000_000)
    }

    fn kept(sent: u64) -> KeptBroadcast {
        KeptBroadcast { body: Body::read("", &[7; 100]), after: 0, sent: at(sent), at: 0, hops: 1, by: None, had: 0 }
    }

    #[test]
    fn the_oldest_of_all_goes_first_and_the_bytes_add_up() {
        let mut window = Window::default();
        for seq in 1..=10 {
            window.keep(at(seq), run(seq % 2 + 1), seq, kept(seq));
        }
        let each = window.bytes();
        window.trim(at(10), each * 4 / 10, Duration::from_secs(60));
        assert!(window.get(run(1), 4).is_none() && window.get(run(1), 8).is_some() && window.get(run(2), 9).is_some());
        assert!(window.bytes() <= each * 4 / 10);
        window.trim(at(70), usize::MAX, Duration::from_secs(60));
        assert!(window.get(run(2), 9).is_none() && window.get(run(1), 10).is_some());
        window.forget(run(1));
        assert_eq!(window.bytes(), 0);
        window.trim(at(100), 0, Duration::ZERO);
        assert!(window.is_empty());
    }

    #[test]
    fn a_dropped_broadcast_is_never_kept_again() {
        let mut window = Window::default();
        (1..=5).for_each(|seq| window.keep(at(seq), run(1), seq, kept(seq)));
        window.trim(at(63), usize::MAX, Duration::from_secs(60));
        assert_eq!((window.low(run(1)), window.high(run(1))), (3, 5));
        window.keep(at(63), run(1), 2, kept(2));
        assert!(window.get(run(1), 2).is_none());
    }

    #[test]
    fn a_new_member_learns_which_broadcasts_are_from_before_it_started() {
        let mut window = Window::default();
        (1..=5).for_each(|seq| window.keep(at(seq), run(1), seq, kept(seq)));
        assert_eq!([0, 1, 3, 9].map(|s| window.before(run(1), at(s)).0), [0, 0, 2, 5]);
        window.trim(at(63), usize::MAX, Duration::from_secs(60));
        assert_eq!(window.before(run(1), at(4)), (3, at(3)));
        assert_eq!(window.before(run(1), at(2)).0, 0, "it was here then, and may have missed some");
    }

    #[test]
    fn a_leap_in_a_sequence_costs_no_memory() {
        let mut window = Window::default();
        window.keep(at(1), run(1), 1, kept(1));
        window.keep(at(2), run(1), 1 << 40, kept(2));
        assert!(window.bytes() < 1_000 && window.get(run(1), 1 << 40).is_some() && window.get(run(1), 1).is_none());
    }
}
