//! Builds the next cut from the unordered events in the store.
//!
//! It sorts them as release 0.1.1 would. Events that this replica no longer has get positions too, because other
//! replicas may have them.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::Range;

use super::cut::List;
use super::{CUT_TOPIC, Cut, Known, Sorter};
use crate::record::Record;
use crate::replica::Log;
use crate::scrub::Lost;
use crate::store::{Found, Store, Stored};
use bruit_data::replication::version_vector::{Dot, VersionVector};

/// These limits keep a cut below the 16 KiB of an agreed value, and bound the work per cut.
const RUNS_MAX: usize = 300;
const WRITERS_MAX: usize = 64;
const EVENTS_MAX: usize = 16_384;

/// Up to this many writers, a cut names them all. A member on release 0.1.1 that joins later then computes the same
/// order.
const NAMED_MAX: usize = 16;

#[derive(Debug)]
pub struct Draft {
    range: Range<u64>,
    last: Cut,
    ordered: VersionVector,
    notes: BTreeSet<Dot>,
    known: VersionVector,
    floor: VersionVector,
    lost: Lost,
}

#[derive(Debug)]
pub struct Drafted {
    pub cut: Cut,
    /// Where the next draft begins.
    pub resume_at: u64,
    /// The cut covers all unordered events.
    pub has_all: bool,
    /// The damaged record at which the draft stopped.
    pub damaged: Option<u64>,
}

impl Draft {
    /// All events before the position `from` are already ordered.
    pub fn new(log: &Log, from: u64) -> Draft {
        let (end, order) = (log.range().end, &log.order);
        let mut ordered = order.ordered().clone();
        ordered.join(&order.omitted(log.floor()));
        Draft {
            range: log.index.first_unknown(&ordered, from).unwrap_or(end)..end,
            last: order.last().clone(),
            ordered,
            notes: order.notes().clone(),
            known: log.known().clone(),
            floor: log.floor().clone(),
            lost: log.scrub.lost.clone(),
        }
    }

    pub fn run(mut self, store: &dyn Store) -> Stored<Drafted> {
        let (mut sorter, mut count, mut has_all, mut damaged) = (Sorter::default(), 0, true, None);
        store.read(self.range.start, &mut |position, found| {
            match found {
                _ if position >= self.range.end => return false,
                Found::Damaged => damaged = Some(position).filter(|&at| self.lost.end(at).is_none()),
                Found::Record(bytes) if Record::dot(bytes).is_none_or(|dot| self.ordered.covers(dot)) => {}
                Found::Record(bytes) => {
                    let Ok(Record::Event(mut event) | Record::Withheld(mut event)) = Record::read(bytes) else {
                        return true;
                    };
                    event.seen.retain(|&dot| !self.ordered.covers(dot) && self.known.covers(dot));
                    self.notes.extend((event.topic == CUT_TOPIC).then_some(event.dot));
                    sorter.push(Known { dot: event.dot, created: event.created, seen: event.seen }, ());
                    count += 1;
                }
            }
            has_all = damaged.is_none() && count < EVENTS_MAX && sorter.writers() < WRITERS_MAX;
            has_all
        })?;
        let (mut runs, mut covered) = (Vec::new(), VersionVector::default());
        let mut add = |last| self.add(last, &mut runs, &mut covered);
        let mut sorted = core::iter::from_fn(|| sorter.pop_first(&self.known));
        has_all = self.floor.iter().all(&mut add)
            && sorted.all(|(event, ())| event.predecessors().chain([event.dot]).all(&mut add))
            && has_all
            && self.known.iter().all(&mut add);
        if self.ordered.len() <= NAMED_MAX {
            covered.join(&self.ordered);
        }
        let cut = Cut { list: Some(List { start: self.last.end(), runs }), ..self.last.next(covered, &self.ordered) };
        Ok(Drafted { cut, resume_at: if has_all { self.range.end } else { self.range.start }, has_all, damaged })
    }

    /// Lists a writer's remaining events up to `last`, skipping notes. Returns false if the cut is full.
    fn add(&self, last: Dot, runs: &mut Vec<(Dot, u64)>, covered: &mut VersionVector) -> bool {
        let mut next = Dot { seq: self.ordered.get(last.writer).max(covered.get(last.writer)) + 1, ..last };
        while next.seq <= last.seq && runs.len().max(covered.len()) < RUNS_MAX {
            let end = self.notes.range(next..=last).next().map_or(last.seq + 1, |note| note.seq);
            match runs.last_mut() {
                _ if end == next.seq => {}
                Some((first, count)) if (first.writer, first.seq + *count) == (next.writer, next.seq) => {
                    *count += end - next.seq
                }
                _ => runs.push((next, end - next.seq)),
            }
            covered.raise(Dot { seq: end.min(last.seq), ..last });
            next.seq = end + 1;
        }
        next.seq > last.seq
    }
}
