//! Tells records that the disk has lost from records that compaction has removed. Both leave the same hole in a store.
//!
//! The checkpoint of a compacted log records how many records remain, and is written before any is removed. If an
//! opening finds fewer, some are lost. It cannot tell which, so every hole up to that point is suspect: readers get a
//! gap, and members that catch up prefer other sources.

use alloc::vec::Vec;
use core::ops::Range;

use serde::{Deserialize, Serialize};

use super::index::Index;
use super::positions::Positions;
use super::record::Record;
use super::recovery::{self, CHECKPOINT, Mark};
use super::removals::Packed;
use super::retention::Times;
use super::store::{Found, Store, Stored};
use bruit_data::replication::version_vector::{Dot, VersionVector};

/// Stored after the [`Mark`] in the value `checkpoint`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Census {
    /// `None`: the log is not compacted, so its positions reveal every loss.
    count: Option<Count>,
    /// The end of the log when a loss was last found.
    pub loss: Option<Mark>,
    /// The records before this position came from the catch-up that filled the empty store.
    pub joined_at: u64,
}

/// The number of records from a position up to the checkpoint.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Count {
    from: u64,
    records: u64,
    /// How many events retention had removed. The count is invalid if it has removed more since the checkpoint.
    cut_off: u64,
}

/// Stored after the [`Census`]: the records that it does not count, although their removal may fail or be interrupted.
/// If they remain, they must not mask lost ones. The positions are delta-encoded.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Uncounted(Vec<u64>);

impl Uncounted {
    /// Keeps a checkpoint small. Each further record that remains can mask a lost one.
    const MAX: usize = 16_384;

    pub fn new(ascending: &[u64]) -> Uncounted {
        let mut last = 0;
        Uncounted(ascending.iter().take(Self::MAX).map(|&at| at - core::mem::replace(&mut last, at)).collect())
    }

    fn into_positions(mut self) -> Vec<u64> {
        (1..self.0.len()).for_each(|at| self.0[at] = self.0[at].saturating_add(self.0[at - 1]));
        self.0
    }
}

/// Stored after [`Uncounted`]: the times of the unsaved spans, and this member's last stamp.
pub(super) type Clocks = (Option<Times>, u64);

/// Stored after the [`Clocks`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct RepairNotes {
    /// Lost records have been replaced, so the files may show traces of damage.
    pub is_repaired: bool,
    pub removals: Vec<Packed>,
}

impl RepairNotes {
    pub fn load(store: &dyn Store) -> RepairNotes {
        let stored = recovery::load::<(Mark, Census, Uncounted, Clocks, RepairNotes)>(store, CHECKPOINT);
        stored.map(|(.., notes)| notes).unwrap_or_default()
    }
}

impl Census {
    pub fn new(index: &Index, positions: &Positions, loss: Option<Mark>, joined_at: u64) -> Census {
        let count = |from| Count { from, records: index.size().0, cut_off: cut_off(index) };
        Census { count: index.first().filter(|_| positions.is_compacted).map(count), loss, joined_at }
    }

    /// The default for a store that ends at `end` and has no census.
    pub fn absent(end: u64) -> Census {
        Census { count: None, loss: None, joined_at: end }
    }

    /// How many of the records before `checkpoint` the store no longer has.
    pub fn shortfall(&self, store: &dyn Store, index: &Index, checkpoint: u64) -> Stored<u64> {
        let Some(count) = self.count.filter(|count| cut_off(index) <= count.cut_off) else { return Ok(0) };
        let stored = recovery::load::<(Mark, Census, Uncounted)>(store, CHECKPOINT);
        let uncounted = stored.map_or(Vec::new(), |(.., uncounted)| uncounted.into_positions());
        let mut found = 0;
        store.read(count.from, &mut |position, _| {
            found += u64::from(position < checkpoint && uncounted.binary_search(&position).is_err());
            position < checkpoint
        })?;
        Ok(count.records.saturating_sub(found))
    }
}

/// For tools that check a store: the position of its checkpoint, and whether the log is compacted.
pub fn committed(store: &dyn Store) -> Stored<Option<(u64, bool)>> {
    let checkpoint = store.get(CHECKPOINT)?.and_then(|bytes| recovery::decode::<(Mark, Census)>(&bytes));
    Ok(checkpoint.map(|(mark, census)| (mark.position, census.count.is_some())))
}

/// For tools that check a store: whether it has been repaired, and now has every record that its checkpoint covers.
pub fn is_fully_repaired(store: &dyn Store) -> Stored<bool> {
    let Some((mark, census)) = recovery::load::<(Mark, Census)>(store, CHECKPOINT) else { return Ok(false) };
    let Some(positions) = Positions::load(store, &mark, store.range().end)? else { return Ok(false) };
    if !RepairNotes::load(store).is_repaired || census.loss.is_some() {
        return Ok(false);
    }
    let mut unseen = positions.slots(0..mark.position).into_iter().flatten().peekable();
    let mut is_damaged = false;
    store.read(positions.start(), &mut |position, found| {
        is_damaged = found == Found::Damaged;
        unseen.next_if_eq(&position);
        !is_damaged
    })?;
    let index = Index::load(store)?;
    Ok(match census.count {
        _ if is_damaged => false,
        Some(count) => cut_off(&index) <= count.cut_off && census.shortfall(store, &index, mark.position)? == 0,
        None => unseen.peek().is_none(),
    })
}

/// For tools that check a store: whether a compacted log has lost records, which its files alone may not show.
pub fn has_lost_records(store: &dyn Store) -> Stored<bool> {
    let Some((mark, census)) = recovery::load::<(Mark, Census)>(store, CHECKPOINT) else { return Ok(false) };
    Ok(census.loss.is_some() || census.shortfall(store, &Index::load(store)?, mark.position)? > 0)
}

fn cut_off(index: &Index) -> u64 {
    index.floor().iter().map(|dot| dot.seq).fold(0, u64::saturating_add)
}

/// Whether a compacted log has lost some of the records after its checkpoint. No census counts those, but compaction
/// has not removed any either.
pub(super) fn lacks_recent(store: &dyn Store, positions: &Positions, recent: Range<u64>) -> Stored<bool> {
    if !positions.is_compacted || recent.is_empty() {
        return Ok(false);
    }
    let mut unseen = positions.slots(recent.clone()).into_iter().flatten().peekable();
    store.read(recent.start, &mut |position, _| {
        unseen.next_if_eq(&position);
        position < recent.end
    })?;
    Ok(unseen.peek().is_some())
}

/// Whether the store lacks leading records that `floor` does not cover. Compaction keeps every referenced base event,
/// so only retention or damage can remove the first event's base. `until` is the end of the committed records.
pub(super) fn lacks_head(store: &dyn Store, floor: &VersionVector, until: u64) -> Stored<bool> {
    let mut lacks = false;
    store.read(0, &mut |position, found| {
        if position < until
            && let Found::Record(bytes) = found
            && let Ok(Record::Event(event) | Record::Withheld(event)) = Record::read(bytes)
        {
            lacks = event.back > 0 && !floor.covers(Dot { seq: event.dot.seq - event.back, ..event.dot });
        }
        false
    })?;
    Ok(lacks)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checkpoints without their version byte, before and since commit 9b625d0. Never change them.
    const WITHOUT_UNCOUNTED: &[u8] = &[9, 1, 7, 4, 1, 2, 5, 0, 0, 1];
    const WITH_UNCOUNTED: &[u8] = &[9, 1, 7, 4, 1, 2, 5, 0, 0, 1, 2, 3, 5];

    #[test]
    fn checkpoints_of_both_formats_load() {
        for bytes in [WITHOUT_UNCOUNTED, WITH_UNCOUNTED] {
            let (mark, census): (Mark, Census) = postcard::from_bytes(bytes).unwrap();
            assert_eq!((mark.position, census.count.map(|count| count.records), census.joined_at), (9, Some(5), 1));
        }
        let (.., uncounted): (Mark, Census, Uncounted) = postcard::from_bytes(WITH_UNCOUNTED).unwrap();
        assert_eq!(uncounted.into_positions(), [3, 8]);
    }
}
