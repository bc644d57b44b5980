//! Tracks the positions that this replica has used, and how many events each represents.
//!
//! Positions are consecutive while a log is open, and jump by a random amount at each opening. The list of those runs
//! outlives the records. It distinguishes this replica's positions from those of another replica or a restored backup,
//! and counts the events that a reader has missed through retention, compaction or damage. It is stored as the value
//! `positions`.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use serde::{Deserialize, Serialize};

use super::index::Index;
use super::record::Record;
use super::recovery::{self, Mark};
use super::store::{Found, Store, Stored};
use bruit_data::replication::version_vector::VersionVector;

pub(super) const POSITIONS: &str = "positions";

/// How many runs are remembered after retention has removed their records. A reader that is further behind gets a gap
/// without a count.
const HISTORY_MAX: usize = 1024;

/// How many lost tails are remembered. Older ones count as missing even if their events were fetched again.
const LOST_TAILS_MAX: usize = 16;

/// An opening jumps by `JUMP_MIN` plus up to `JUMP_RANDOM`. A shorter hole between two records once held records.
pub(super) const JUMP_MIN: u64 = 1 << 24;
const JUMP_RANDOM: u64 = 1 << 40;

/// A clone is a cheap snapshot.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Positions {
    earlier: Arc<Vec<Run>>,
    last: Run,
    /// Nothing is known about earlier positions.
    origin: u64,
    /// Retention has removed the records before this position.
    start: u64,
    /// Compaction has removed individual records.
    pub(super) is_compacted: bool,
    /// Every event since the start is here or named in a gap, unless the disk has lost it.
    pub(super) is_dense: bool,
    lost_tails: Vec<LostTail>,
    /// There are unsaved changes, apart from the growth of the last run, which the checkpoint records.
    #[serde(skip)]
    pub(super) is_changed: bool,
}

/// Consecutive positions with one event each, or a single note that represents any other number of events.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Run {
    first: u64,
    end: u64,
    events: u64,
}

/// Committed records that were gone from the end of the store at an opening. Anti-entropy fetches their events to new
/// positions.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct LostTail {
    first: u64,
    checkpoint: Mark,
    /// How many of its events the checkpoint does not name. They count as missing.
    unnamed: u64,
    /// How many of the others have not come back.
    lacking: u64,
}

/// The position before which retention has removed a stored log's records.
pub fn stored_start(store: &dyn Store) -> u64 {
    recovery::load::<Positions>(store, POSITIONS).map_or(0, |positions| positions.start)
}

impl Positions {
    /// Reads the list, and completes it from the records before `until`. `None` if the store has no list.
    pub(super) fn load(store: &dyn Store, checkpoint: &Mark, until: u64) -> Stored<Option<Positions>> {
        let Some(mut positions) = recovery::load::<Positions>(store, POSITIONS) else { return Ok(None) };
        // A checkpoint is saved only after the list, so it lies in the last run or before it.
        positions.fill(checkpoint.position);
        positions.scan(store, positions.end()..until)?;
        Ok(Some(positions))
    }

    pub(super) fn rebuild(store: &dyn Store, index: &Index) -> Stored<Positions> {
        let end = store.range().end;
        let origin = index.first().unwrap_or(end);
        let mut positions =
            Positions { origin, start: origin, is_dense: end == 0, is_changed: true, ..Positions::default() };
        for (span, is_full) in index.extents() {
            if is_full {
                positions.bridge(span.start);
                positions.push(Run { first: span.start, end: span.end, events: span.end - span.start });
            } else {
                positions.scan(store, span)?;
            }
        }
        Ok(positions)
    }

    /// The index may have been stored after a cut whose checkpoint had failed.
    pub(super) fn follow(&mut self, index: &Index) {
        if !index.floor().is_empty() {
            self.start = self.start.max(index.first().unwrap_or(0));
        }
    }

    /// Like `follow`, for a cut that has emptied the store, so that no record shows how far it went.
    pub(super) fn cut_all(&mut self, end: u64) {
        if self.end() < end {
            self.bridge(end);
            self.cut(self.end());
        }
    }

    /// The retained positions in this range that held one event each, except for events that are refetched to new
    /// positions.
    pub fn slots(&self, range: Range<u64>) -> Vec<Range<u64>> {
        let (mut slots, start) = (Vec::new(), range.start.max(self.start));
        for run in self.runs(start).take_while(|run| run.first < range.end).filter(|run| run.is_plain()) {
            let mut rest = run.first.max(start)..run.end.min(range.end);
            for tail in &self.lost_tails {
                slots.push(rest.start..tail.first.min(rest.end));
                rest.start = rest.start.max(tail.checkpoint.position);
            }
            slots.push(rest);
        }
        slots.retain(|slot| !slot.is_empty());
        slots
    }

    fn scan(&mut self, store: &dyn Store, range: Range<u64>) -> Stored<()> {
        store.read(range.start, &mut |position, found| {
            if position < range.end {
                self.bridge(position);
                let record = if let Found::Record(bytes) = found { Record::read(bytes).ok() } else { None };
                match record {
                    Some(record) => self.note(position, &record),
                    None => self.event(position),
                }
            }
            position < range.end
        })
    }

    /// Counts the hole before a record, unless it is a jump.
    fn bridge(&mut self, position: u64) {
        if position.saturating_sub(self.last.end) < JUMP_MIN {
            self.fill(position);
        }
    }

    fn fill(&mut self, end: u64) {
        if self.last.end > 0 && end > self.last.end {
            self.push(Run { first: self.last.end, end, events: end - self.last.end });
        }
    }

    /// The position of an opening's first record. `end` is the end of the store.
    pub(super) fn jump(&self, end: u64, random: u64) -> u64 {
        let end = end.max(self.end());
        if end == 0 {
            return random;
        }
        // Near the highest position the jumps shrink, so that millions of openings fit.
        let spread = ((u64::MAX - end) >> 20).clamp(1, JUMP_RANDOM);
        end.saturating_add(spread.min(JUMP_MIN) + random % spread)
    }

    pub(super) fn event(&mut self, position: u64) {
        self.push(Run { first: position, end: position + 1, events: 1 });
    }

    pub(super) fn note(&mut self, position: u64, record: &Record<'_>) {
        if matches!(record, Record::Removed(_) | Record::Skipped(1..)) {
            self.is_changed |= core::mem::take(&mut self.is_dense);
        }
        self.push(Run { first: position, end: position + 1, events: record.events() });
    }

    fn push(&mut self, run: Run) {
        let last = &mut self.last;
        if last.end == run.first && last.is_plain() && run.is_plain() && last.end > 0 {
            (last.end, last.events) = (run.end, last.events + run.events);
            return;
        }
        if last.end > 0 {
            Arc::make_mut(&mut self.earlier).push(*last);
        }
        (self.last, self.is_changed) = (run, true);
    }

    /// Call before compaction removes individual records.
    pub(super) fn compact(&mut self) {
        self.is_changed |= !self.is_compacted || self.is_dense;
        (self.is_compacted, self.is_dense) = (true, false);
    }

    /// Call before retention removes the records before a position.
    pub(super) fn cut(&mut self, before: u64) {
        (self.start, self.is_changed) = (self.start.max(before), true);
        let surplus = self.earlier.partition_point(|run| run.end <= before).saturating_sub(HISTORY_MAX);
        if surplus > 0 {
            self.origin = self.earlier[surplus].first;
            Arc::make_mut(&mut self.earlier).drain(..surplus);
        }
    }

    /// Records a lost tail: the store ends at `first`, before the checkpoint, and still has the events in `known`.
    /// Returns whether the loss is new and includes events.
    pub(super) fn lose_tail(&mut self, first: u64, checkpoint: &Mark, known: &VersionVector) -> bool {
        if self.has_lost_until(checkpoint) {
            return false;
        }
        let first = first.max(self.lost_tails.last().map_or(0, |tail| tail.checkpoint.position));
        let (events, lacking) = (self.count(first..checkpoint.position), checkpoint.lacking(known));
        if self.lost_tails.len() >= LOST_TAILS_MAX {
            self.lost_tails.remove(0);
        }
        let unnamed = events.saturating_sub(lacking);
        self.lost_tails.push(LostTail { first, checkpoint: checkpoint.clone(), unnamed, lacking });
        self.is_changed = true;
        lacking > 0
    }

    /// These positions have lost events that no later record names. If a lost tail follows, they are fetched with it,
    /// and this returns true.
    pub(super) fn lose_with_tail(&mut self, lost: Range<u64>) -> bool {
        let Some(at) = self.lost_tails.iter().position(|tail| lost.end <= tail.first) else { return false };
        let mut tail = LostTail { first: lost.start, ..self.lost_tails[at].clone() };
        tail.checkpoint.position = lost.end;
        self.lost_tails.insert(at, tail);
        self.is_changed = true;
        true
    }

    /// Whether an earlier opening has found the records before this checkpoint lost.
    pub(super) fn has_lost_until(&self, checkpoint: &Mark) -> bool {
        self.lost_tails.last().is_some_and(|tail| tail.checkpoint.position == checkpoint.position)
    }

    pub(super) fn has_lost_tail(&self) -> bool {
        !self.lost_tails.is_empty()
    }

    /// The last events of the lost tails that end at this position or later.
    pub(super) fn lost_since(&self, position: u64) -> VersionVector {
        let (mut last, position) = (VersionVector::default(), position.max(self.start));
        let tails = self.lost_tails.iter().filter(|tail| tail.checkpoint.position >= position);
        tails.flat_map(|tail| tail.checkpoint.dots()).for_each(|dot| last.raise(dot));
        last
    }

    /// Recounts the events of lost tails that are still missing.
    pub(super) fn recount(&mut self, known: &VersionVector) {
        self.lost_tails.iter_mut().for_each(|tail| tail.lacking = tail.checkpoint.lacking(known));
    }

    /// Where a reader without a position begins.
    pub fn start(&self) -> u64 {
        self.start
    }

    /// The position after the last record.
    pub fn end(&self) -> u64 {
        self.last.end.max(self.origin)
    }

    /// Whether the positions before this one have been forgotten.
    pub fn has_forgotten(&self, position: u64) -> bool {
        position < self.origin
    }

    /// Whether this is a valid offset for a reader of this replica.
    pub fn contains(&self, position: u64) -> bool {
        position == self.origin || self.runs(position).next().is_some_and(|run| run.first <= position)
    }

    /// Whether events of these positions may still come back from other members, at new positions.
    pub fn awaits(&self, range: &Range<u64>) -> bool {
        let overlaps = |tail: &&LostTail| range.start < tail.checkpoint.position && tail.first < range.end;
        self.lost_tails.iter().filter(overlaps).any(|tail| tail.lacking > 0)
    }

    /// How many events a reader misses if it finds no record at these positions.
    pub fn missed(&self, range: Range<u64>) -> u64 {
        let returned = |tail: &LostTail| {
            let lost = self.count(tail.within(&range));
            lost.saturating_sub(tail.unnamed.saturating_add(tail.lacking))
        };
        self.lost_tails.iter().map(returned).fold(self.count(range.clone()), u64::saturating_sub)
    }

    /// Like `missed`, but counts only the events of lost tails.
    pub fn missed_in_tails(&self, range: Range<u64>) -> u64 {
        let missed = |tail: &LostTail| {
            // Earlier damage can include events that only the tail had named.
            let lacking = if range.contains(&tail.first) { tail.lacking } else { 0 };
            self.missed(tail.within(&range)).max(lacking)
        };
        self.lost_tails.iter().map(missed).fold(0, u64::saturating_add)
    }

    /// How many events these positions had, apart from those that an earlier opening has found lost.
    pub(super) fn count_beside_lost_tails(&self, range: Range<u64>) -> u64 {
        let lost = |tail: &LostTail| self.count(tail.within(&range));
        self.lost_tails.iter().map(lost).fold(self.count(range.clone()), u64::saturating_sub)
    }

    fn count(&self, range: Range<u64>) -> u64 {
        let events = |run: &Run| match run.end.min(range.end).saturating_sub(run.first.max(range.start)) {
            shared if shared == 0 || run.is_plain() => shared,
            _ => run.events,
        };
        self.runs(range.start).take_while(|run| run.first < range.end).map(events).fold(0, u64::saturating_add)
    }

    /// The runs that do not end before a position.
    fn runs(&self, from: u64) -> impl Iterator<Item = &Run> {
        let earlier = &self.earlier[self.earlier.partition_point(|run| run.end < from)..];
        earlier.iter().chain(Some(&self.last).filter(|last| last.end >= from.max(1)))
    }
}

impl LostTail {
    fn within(&self, range: &Range<u64>) -> Range<u64> {
        range.start.max(self.first)..range.end.min(self.checkpoint.position)
    }
}

impl Run {
    fn is_plain(&self) -> bool {
        self.events == self.end - self.first
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missed_events_are_counted_across_jumps_notes_and_retention() {
        let mut positions = Positions::default();
        (100..110).for_each(|position| positions.event(position));
        positions.note(110, &Record::Skipped(50));
        let next = positions.jump(111, 7);
        (next..next + 5).for_each(|position| positions.event(position));
        positions.cut(next + 2);
        assert_eq!([0, 104, 110, 111].map(|from| positions.missed(from..next + 2)), [62, 58, 52, 2]);
        assert!([0, 100, 111, next, next + 5].iter().all(|&position| positions.contains(position)));
        assert!([99, 112, next - 1, next + 6].iter().all(|&position| !positions.contains(position)));
    }

    #[test]
    fn the_history_is_bounded() {
        let mut positions = Positions::default();
        for opening in 1..3_000 {
            positions.event(positions.jump(0, opening));
            positions.cut(positions.end());
        }
        assert_eq!(positions.earlier.len(), HISTORY_MAX);
        assert!(positions.has_forgotten(2) && !positions.contains(2));
    }

    #[test]
    fn a_log_near_the_highest_position_can_be_opened_often() {
        let mut end = u64::MAX - (1 << 50);
        for _ in 0..100_000 {
            let next = Positions::default().jump(end, u64::MAX);
            assert!(next >= end + JUMP_MIN);
            end = next + 1;
        }
    }
}
