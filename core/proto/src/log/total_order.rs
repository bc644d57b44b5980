//! One order of all events, the same at all members.
//!
//! A majority of the voters agrees on *cuts*: each is a version vector that covers the one before it. Whoever makes a cut adds an event
//! that describes it, after all that it covers. So every member has the events of a cut before its description, and the
//! descriptions one after the other. The events between two cuts are sorted by a rule that needs nothing but the events: one comes
//! after all that its writer had, then the time of creation counts, then the writer.
//!
//! Events are numbered in this order. The numbers are the same at all members, and grow with gaps. An event that compaction has
//! removed keeps a number: the last one that causality allows. So further removals can lower the number of a concurrent event, and the
//! numbers that are left over tell a reader that it has missed something.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::ops::Range;

use super::record::{read_vector, vector_bytes};
use crate::replication::version_vector::{Dot, VersionVector, Writer};
use crate::sorted::SortedMap;
use crate::wire::cursor::{Read, Reader, Writer as Bytes};

/// The topic of descriptions. Applications cannot use it, and do not see its events.
pub const CUT_TOPIC: &str = "\u{1}cut";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cut {
    pub number: u64,
    /// How many events the cuts before it cover.
    pub before: u64,
    pub covered: VersionVector,
    /// How many events it adds to those.
    pub size: u64,
}

impl Cut {
    pub fn bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        Bytes(&mut bytes).varint(self.number);
        Bytes(&mut bytes).varint(self.before);
        Bytes(&mut bytes).varint(self.size);
        bytes.extend(vector_bytes(&self.covered));
        bytes
    }

    pub fn read(bytes: &[u8]) -> Read<Cut> {
        let r = &mut Reader::new(bytes);
        Ok(Cut { number: r.counter()?, before: r.counter()?, size: r.counter()?, covered: read_vector(r)? })
    }

    /// The cut after this one, for a member that has these events. Writers whose events are not kept any more are left out.
    pub fn next(&self, known: &VersionVector, floor: &VersionVector) -> Cut {
        let mut covered = VersionVector::default();
        known.iter().filter(|&dot| !floor.covers(dot)).for_each(|dot| covered.raise(dot));
        let old = self.covered.iter().map(|dot| covered.get(dot.writer).saturating_sub(dot.seq));
        let others = covered.iter().filter(|dot| self.covered.get(dot.writer) == 0);
        // Members that lie may have made up any numbers.
        let size = old.chain(others.map(|dot| dot.seq - floor.get(dot.writer))).fold(0, u64::saturating_add);
        Cut { number: self.number + 1, before: self.before.saturating_add(self.size), size, covered }
    }
}

/// What the order of an event depends on.
#[derive(Clone, Debug)]
pub struct Known {
    pub dot: Dot,
    pub created: u64,
    /// What its writer had of others.
    pub seen: Vec<Dot>,
}

/// A cut that was left out, because some of its events are gone.
#[derive(Clone, Copy, Debug)]
pub struct LeftOut {
    /// The number of its last event.
    pub last: u64,
    /// How many events with a `T` were there, and are dropped with it.
    pub events: u64,
    /// How many more events were there than the cut has numbers.
    pub surplus: u64,
}

/// Puts the events of one member's log into the common order.
///
/// Descriptions take part as well, because events may come after them. They have no `T`.
#[derive(Debug)]
pub struct Sorter<T> {
    pub left_out: Option<LeftOut>,
    /// The numbers of the last cut whose events are gone, in order.
    pub vacant: Vec<Range<u64>>,
    /// How many events with a `T` were dropped at the last cut, because no cut will cover them.
    pub abandoned: u64,
    last: Cut,
    /// False until the first cut whose events are all there.
    has_begun: bool,
    /// The last event of each writer that a gap has named.
    lost: VersionVector,
    waiting: SortedMap<Writer, VecDeque<(Known, Option<T>)>>,
}

impl<T> Sorter<T> {
    /// `is_whole`: the log has all events from the first on.
    pub fn new(is_whole: bool) -> Sorter<T> {
        Sorter {
            left_out: None,
            vacant: Vec::new(),
            abandoned: 0,
            last: Cut::default(),
            has_begun: is_whole,
            lost: VersionVector::default(),
            waiting: SortedMap::new(),
        }
    }

    /// Events are missing here. The order goes on with the cut after the next one.
    pub fn skip(&mut self) {
        self.has_begun = false;
    }

    /// A gap ends with this event. The cuts that cover its events are left out, even if others come first.
    pub fn lose(&mut self, last: Dot) {
        self.lost.raise(last);
    }

    /// The next event of the log.
    pub fn take(&mut self, known: Known, event: Option<T>) {
        self.waiting.entry(known.dot.writer).or_default().push_back((known, event));
    }

    /// The next description of a cut in the log. Returns its events in order, each with its number.
    pub fn cut(&mut self, cut: Cut) -> Vec<(u64, T)> {
        self.vacant.clear();
        if cut.number <= self.last.number {
            // Another member had described it, too.
            return Vec::new();
        }
        let first = cut.before;
        let last = core::mem::replace(&mut self.last, cut);
        self.abandoned = self.drop_abandoned();
        let is_covered = |(known, _): &&(Known, Option<T>)| self.last.covered.covers(known.dot);
        let present: usize = self.waiting.values().map(|events| events.iter().take_while(is_covered).count()).sum();
        // Retention can remove events on the sequencer before it has ordered them. Its cut has no numbers for those.
        let surplus = (present as u64).saturating_sub(self.last.size);
        let may_cover = |lost: Dot| last.covered.get(lost.writer) < lost.seq.min(self.last.covered.get(lost.writer));
        let has_gap = (present as u64) < self.last.size && self.lost.iter().any(may_cover);
        if !core::mem::replace(&mut self.has_begun, true) || surplus > 0 || has_gap {
            // Some of its events may be gone, and the rest would come in another order than elsewhere.
            let covered = &self.last.covered;
            let dropped = self.waiting.values().flatten().filter(|(known, _)| covered.covers(known.dot));
            let events = dropped.filter(|(_, event)| event.is_some()).count() as u64;
            self.left_out = Some(LeftOut { last: self.last.before + self.last.size, events, surplus });
            self.waiting.values_mut().for_each(|events| events.retain(|(known, _)| !covered.covers(known.dot)));
            return Vec::new();
        }
        let (mut done, mut sorted, mut number) = (last.covered, Vec::new(), first);
        let mut gone = self.last.size.saturating_sub(present as u64);
        while let Some(writer) = self.next(&done) {
            let events = self.waiting.get_mut(&writer).expect("it was found there");
            let (known, event) = events.pop_front().expect("it was found there");
            let before = known.seen.iter().copied().chain([Dot { seq: known.dot.seq - 1, ..known.dot }]);
            for dot in before.filter(|&dot| self.last.covered.covers(dot)) {
                let count = dot.seq.saturating_sub(done.get(dot.writer)).min(gone);
                if count > 0 {
                    done.raise(dot);
                    self.vacant.push(number + 1..number + 1 + count);
                    (number, gone) = (number + count, gone - count);
                }
            }
            done.raise(known.dot);
            number += 1;
            sorted.extend(event.map(|event| (number, event)));
        }
        if gone > 0 {
            self.vacant.push(number + 1..number + 1 + gone);
        }
        self.waiting.retain(|_, events| !events.is_empty());
        sorted
    }

    /// A cut omits a writer all of whose events the sequencer has removed. If it covers a later event, those will never be ordered.
    fn drop_abandoned(&mut self) -> u64 {
        let (covered, mut omitted) = (&self.last.covered, VersionVector::default());
        let ordered =
            self.waiting.values().flat_map(|events| events.iter().take_while(|(known, _)| covered.covers(known.dot)));
        let seen = ordered.flat_map(|(known, _)| &known.seen);
        seen.filter(|dot| covered.get(dot.writer) == 0).for_each(|&dot| omitted.raise(dot));
        let mut count = 0;
        for dot in omitted.iter() {
            let Some(events) = self.waiting.get_mut(&dot.writer) else { continue };
            let end = events.partition_point(|(known, _)| known.dot.seq <= dot.seq);
            count += events.drain(..end).filter(|(_, event)| event.is_some()).count() as u64;
        }
        count
    }

    /// Whose event comes next: the earliest of those that all other events come before which its writer had.
    fn next(&self, done: &VersionVector) -> Option<Writer> {
        let heads = self.waiting.iter().filter_map(|(&writer, events)| Some((writer, &events.front()?.0)));
        // A predecessor that compaction has removed never comes.
        let is_pending = |dot: Dot| {
            let head = self.waiting.get(&dot.writer).and_then(VecDeque::front);
            !done.covers(dot) && head.is_some_and(|(head, _)| head.dot.seq <= dot.seq)
        };
        let is_next = |known: &Known| {
            self.last.covered.covers(known.dot)
                && known.seen.iter().all(|&dot| !is_pending(dot) || !self.last.covered.covers(dot))
        };
        let next = heads.filter(|(_, known)| is_next(known)).min_by_key(|&(writer, known)| (known.created, writer));
        next.map(|(writer, _)| writer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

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
            // Causal orders differ in the order of events that do not know of each other.
            let sort = |rng: &mut Rng| {
                let (mut left, mut have, mut sorter) = (events.clone(), VersionVector::default(), Sorter::new(true));
                while !left.is_empty() {
                    let at = rng.index(left.len());
                    let known = &left[at];
                    let is_ready = have.get(known.dot.writer) + 1 == known.dot.seq;
                    if is_ready && known.seen.iter().all(|&dot| have.covers(dot)) {
                        let known = left.remove(at);
                        have.raise(known.dot);
                        sorter.take(known.clone(), Some(known.dot));
                    }
                }
                sorter.cut(Cut::default().next(&covered, &VersionVector::default()))
            };
            let sorted = sort(&mut rng);
            assert_eq!(sorted.len(), 60);
            assert_eq!(sorted, sort(&mut rng));
            assert!(sorted.iter().zip(1..).all(|((number, _), expected)| *number == expected));
        }
    }
}
