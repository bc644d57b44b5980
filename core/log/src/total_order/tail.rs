//! Finds where the last events of a log begin in total order, if vacant positions lie among them.

use alloc::collections::{BTreeSet, VecDeque};

use super::{CUT_TOPIC, Note};
use crate::record::Record;
use crate::store::{Found, Store, Stored};
use bruit_data::replication::version_vector::Dot;

/// The last `count` events among the records before `end`.
#[derive(Debug)]
pub struct Tail {
    pub count: u64,
    pub end: u64,
}

impl Tail {
    /// Returns the position in total order before the first of them, or 0 if the records from `start` on have fewer.
    pub fn find(&self, store: &dyn Store, start: u64, superseded: &BTreeSet<u64>) -> Stored<u64> {
        let last = self.places(store, start, superseded)?;
        Ok(last.iter().copied().min().filter(|_| last.len() as u64 == self.count).unwrap_or(0))
    }

    /// The position in total order before each event of the tail.
    pub fn places(&self, store: &dyn Store, start: u64, superseded: &BTreeSet<u64>) -> Stored<VecDeque<u64>> {
        let (mut unordered, mut last, mut end) = (BTreeSet::new(), VecDeque::new(), 0);
        let mut push = |before: u64| {
            last.push_back(before);
            if last.len() as u64 > self.count {
                last.pop_front();
            }
        };
        store.read(start, &mut |position, found| {
            let (Found::Record(bytes), true) = (found, position < self.end) else { return position < self.end };
            let Ok(Record::Event(event) | Record::Withheld(event)) = Record::read(bytes) else { return true };
            if event.topic != CUT_TOPIC {
                unordered.extend((!superseded.contains(&position)).then_some(event.dot));
            } else if let Some(Note::Announcement(cut)) = Note::read(event.payload) {
                let mut before = cut.start();
                for &(first, count) in cut.runs() {
                    take(&mut unordered, first, first.seq + count - 1)
                        .for_each(|dot| push(before + dot.seq - first.seq));
                    before += count;
                }
                // A cut of release 0.1.1 has no list.
                for dot in cut.covered.iter() {
                    take(&mut unordered, Dot { seq: 0, ..dot }, dot.seq).for_each(|_| push(cut.start()));
                }
                end = cut.end().max(end);
            }
            true
        })?;
        (end..).take(unordered.len()).for_each(push);
        Ok(last)
    }
}

/// Removes a writer's events from `first` up to a sequence number.
fn take(dots: &mut BTreeSet<Dot>, first: Dot, seq: u64) -> impl Iterator<Item = Dot> {
    core::iter::from_fn(move || {
        let next = *dots.range(first..).next().filter(|&&dot| dot <= Dot { seq, ..first })?;
        dots.take(&next)
    })
}
