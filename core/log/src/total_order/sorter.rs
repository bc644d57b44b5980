//! Buffers events until their cut arrives, and sorts those of a cut that has no list.
//!
//! The sort depends only on the events: causal order first, then creation time, then writer ID.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::Cut;
use bruit_base::sorted::SortedMap;
use bruit_data::replication::version_vector::{Dot, VersionVector, Writer};

/// An event's sort key.
#[derive(Clone, Debug)]
pub struct Known {
    pub dot: Dot,
    pub created: u64,
    /// Its causal predecessors from other writers.
    pub seen: Vec<Dot>,
}

/// The contents of a cut's next positions.
#[derive(Debug, PartialEq, Eq)]
pub enum Slot<T> {
    Filled(T),
    /// This many events are absent. In a cut with a list, the first one is known.
    Vacant(u64, Option<Dot>),
}

#[derive(Debug)]
pub struct Sorter<T> {
    /// No queue is empty.
    waiting: SortedMap<Writer, VecDeque<(Known, T)>>,
}

impl Known {
    pub fn predecessors(&self) -> impl Iterator<Item = Dot> {
        self.seen.iter().copied().chain([Dot { seq: self.dot.seq - 1, ..self.dot }])
    }
}

impl<T> Default for Sorter<T> {
    fn default() -> Sorter<T> {
        Sorter { waiting: SortedMap::new() }
    }
}

impl<T> Sorter<T> {
    /// Adds the log's next event.
    pub fn push(&mut self, known: Known, item: T) {
        let events = self.waiting.entry(known.dot.writer).or_default();
        // After a repair, a reader may read some events again.
        if events.back().is_none_or(|(last, _)| last.dot < known.dot) {
            events.push_back((known, item));
        }
    }

    pub fn items(&self) -> impl Iterator<Item = &T> {
        self.waiting.values().flatten().map(|(_, item)| item)
    }

    pub fn writers(&self) -> usize {
        self.waiting.len()
    }

    /// Whether this event, or an earlier one of its writer, is waiting.
    pub fn has_up_to(&self, last: Dot) -> bool {
        self.waiting.get(&last.writer).is_some_and(|events| events[0].0.dot.seq <= last.seq)
    }

    pub fn covered_by(&self, covered: &VersionVector) -> impl Iterator<Item = &Known> {
        let queues = self.waiting.values().map(|events| events.iter().map(|(known, _)| known));
        queues.flat_map(|events| events.take_while(|known| covered.covers(known.dot)))
    }

    /// Takes a writer's next event, unless it comes after `last`.
    pub fn pop_up_to(&mut self, last: Dot) -> Option<(Known, T)> {
        let events = self.waiting.get_mut(&last.writer).filter(|events| events[0].0.dot.seq <= last.seq)?;
        let event = events.pop_front();
        if events.is_empty() {
            self.waiting.remove(&last.writer);
        }
        event
    }

    /// Takes the covered event that sorts first. It does not wait for absent predecessors.
    pub fn pop_first(&mut self, covered: &VersionVector) -> Option<(Known, T)> {
        let heads = self.waiting.values().map(|events| &events[0].0).filter(|known| covered.covers(known.dot));
        let is_blocked = |known: &Known| known.seen.iter().any(|&dot| self.has_up_to(dot) && covered.covers(dot));
        let first = heads.min_by_key(|known| (is_blocked(known), known.created, known.dot.writer))?.dot;
        self.pop_up_to(first)
    }

    /// Takes the events of a cut's list.
    pub fn listed(&mut self, cut: &Cut) -> Vec<Slot<T>> {
        let mut slots = Vec::new();
        for &(mut next, count) in cut.runs() {
            let last = Dot { seq: next.seq + count - 1, ..next };
            while let Some((known, item)) = self.pop_up_to(last) {
                let Some(absent) = known.dot.seq.checked_sub(next.seq) else { continue };
                slots.extend((absent > 0).then_some(Slot::Vacant(absent, Some(next))));
                slots.push(Slot::Filled(item));
                next.seq = known.dot.seq + 1;
            }
            slots.extend((next.seq <= last.seq).then(|| Slot::Vacant(last.seq + 1 - next.seq, Some(next))));
        }
        slots
    }

    /// Takes the events of a cut without a list. An absent event gets the last position that causality allows. `done`
    /// is what the previous cut covers.
    pub fn sorted(&mut self, cut: &Cut, mut done: VersionVector) -> Vec<Slot<T>> {
        let (mut slots, mut absent) =
            (Vec::new(), cut.size.saturating_sub(self.covered_by(&cut.covered).count() as u64));
        while let Some((known, item)) = self.pop_first(&cut.covered) {
            for dot in known.predecessors().filter(|&dot| cut.covered.covers(dot)) {
                let count = dot.seq.saturating_sub(done.get(dot.writer)).min(absent);
                if count > 0 {
                    done.raise(dot);
                    slots.push(Slot::Vacant(count, None));
                    absent -= count;
                }
            }
            done.raise(known.dot);
            slots.push(Slot::Filled(item));
        }
        slots.extend((absent > 0).then_some(Slot::Vacant(absent, None)));
        slots
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bruit_base::rng::Rng;

    #[test]
    fn members_with_the_events_in_different_orders_sort_them_alike() {
        let dot = |writer, seq| Dot { writer: Writer::new(writer).unwrap(), seq };
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            let (mut events, mut seqs): (Vec<Known>, [u64; 4]) = (Vec::new(), [0; 4]);
            for _ in 0..60 {
                let writer = rng.index(3) + 1;
                seqs[writer] += 1;
                let other = rng.index(3) + 1;
                let seen = (other != writer && seqs[other] > 0).then(|| dot(other as u64, 1 + rng.below(seqs[other])));
                let dot = dot(writer as u64, seqs[writer]);
                events.push(Known { dot, created: rng.below(10), seen: seen.into_iter().collect() });
            }
            let mut covered = VersionVector::default();
            events.iter().for_each(|known| covered.raise(known.dot));
            // Causal orders differ only in the order of concurrent events.
            let sort = |rng: &mut Rng| {
                let (mut left, mut have, mut sorter) = (events.clone(), VersionVector::default(), Sorter::default());
                while !left.is_empty() {
                    let at = rng.index(left.len());
                    let known = &left[at];
                    let is_ready = have.get(known.dot.writer) + 1 == known.dot.seq;
                    if is_ready && known.seen.iter().all(|&dot| have.covers(dot)) {
                        let known = left.remove(at);
                        have.raise(known.dot);
                        sorter.push(known.clone(), known.dot);
                    }
                }
                sorter
                    .sorted(&Cut::default().next(covered.clone(), &VersionVector::default()), VersionVector::default())
            };
            let sorted = sort(&mut rng);
            assert_eq!(sorted.len(), 60);
            assert_eq!(sorted, sort(&mut rng));
            assert!(sorted.iter().all(|slot| matches!(slot, Slot::Filled(_))));
        }
    }
}
