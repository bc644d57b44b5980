//! Crash recovery: finds the records at the end of a store that were never committed, and removes them.
//!
//! A store promises only that a prefix of an interrupted append survives. The log makes batches atomic on top of that:
//!
//! - Every committed batch ends with a record whose `more` is 0. Trailing events that expect a successor are a torn
//!   batch.
//! - A failed append may have reached the disk completely. The value `aborted` names its events, so they never appear
//!   later.
//! - The value `checkpoint` records how far the log was committed. Nothing before it is ever rolled back, so damage to
//!   the last records is not mistaken for a crash. It also names the last events, which no later record could identify.

use alloc::format;
use alloc::vec::Vec;
use core::ops::Range;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::index::Index;
use super::mutants::{Mutant, Rules};
use super::record::Record;
use super::store::{Found, Store, StoreError, Stored};
use bruit_base::sorted::SortedMap;
use bruit_base::wire::cursor::with_value;
use bruit_data::replication::version_vector::{Dot, VersionVector, Writer};

pub(super) const CHECKPOINT: &str = "checkpoint";
const ABORTED: &str = "aborted";

/// The first byte of each value.
const VERSION: u8 = 1;

/// A position, and the last event of some writers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark {
    pub position: u64,
    dots: Vec<(u64, u64)>,
}

impl Mark {
    pub fn new(position: u64, dots: &VersionVector) -> Mark {
        Mark { position, dots: dots.iter().map(|dot| (dot.writer.get(), dot.seq)).collect() }
    }

    pub fn dots(&self) -> impl Iterator<Item = Dot> {
        self.dots.iter().filter_map(|&(writer, seq)| Some(Dot { writer: Writer::new(writer)?, seq }))
    }

    /// How many events up to this mark `known` does not cover.
    pub fn lacking(&self, known: &VersionVector) -> u64 {
        self.dots().map(|dot| dot.seq.saturating_sub(known.get(dot.writer))).fold(0, u64::saturating_add)
    }
}

/// What an opening has to remove from the store.
#[derive(Debug, Default)]
pub(super) struct Rollback {
    positions: Vec<u64>,
    is_aborted: bool,
}

impl Rollback {
    /// Examines the records from `committed` on.
    pub fn find(store: &dyn Store, committed: u64, rules: Rules) -> Stored<Rollback> {
        let aborted: Option<Mark> = load(store, ABORTED).filter(|_| !rules.lack(Mutant::KeepsFailedBatch));
        let mut failed = VersionVector::default();
        aborted.iter().flat_map(Mark::dots).for_each(|dot| failed.raise(dot));
        // `torn_until` is the expected end of the current batch.
        let (mut positions, mut torn_until) = (Vec::new(), 0);
        store.read(committed, &mut |position, found| {
            let record = match found {
                Found::Record(bytes) => Record::read(bytes).ok(),
                Found::Damaged => None,
            };
            let event = match &record {
                Some(Record::Event(event) | Record::Withheld(event)) => Some(event),
                _ => None,
            };
            if record.is_some() && !rules.lack(Mutant::KeepsTornBatch) {
                torn_until = (position + 1).saturating_add(event.map_or(0, |event| event.more));
            }
            let has_failed = aborted.as_ref().is_some_and(|aborted| position >= aborted.position)
                && event.is_none_or(|event| failed.covers(event.dot));
            if has_failed || position + 1 < torn_until {
                positions.push(position);
            } else {
                positions.clear();
            }
            true
        })?;
        Ok(Rollback { positions, is_aborted: aborted.is_some() })
    }

    pub fn of_aborted(positions: Range<u64>) -> Rollback {
        Rollback { positions: positions.collect(), is_aborted: true }
    }

    /// The position of the first record that was not committed.
    pub fn first(&self) -> Option<u64> {
        self.positions.first().copied()
    }

    pub fn records(&self) -> u64 {
        self.positions.len() as u64
    }

    /// Nothing may be appended before this has succeeded. If it is interrupted, the next opening finds the rest.
    pub fn run(&self, store: &dyn Store) -> Stored<()> {
        if !self.positions.is_empty() {
            store.remove(&self.positions)?;
        }
        if self.is_aborted { store.set(ABORTED, &[]) } else { Ok(()) }
    }
}

/// Whether an intact event may depend on one that only `checkpoint` names, and which therefore seems to belong to the
/// lost tail. That requires a hole in its causal history. Unless `may_be_lost` is set, the holes before the first
/// damaged record are attributed to compaction.
pub(super) fn may_need_tail(
    store: &dyn Store,
    index: &Index,
    checkpoint: &Mark,
    known: &VersionVector,
    mut may_be_lost: bool,
) -> Stored<bool> {
    let Some((_, mut intact, _)) = index.around(index.saved_until) else { return Ok(false) };
    let (mut last_positions, mut after_hole) = (SortedMap::<Writer, u64>::new(), None);
    store.read(index.saved_until, &mut |position, found| {
        may_be_lost |= found == Found::Damaged;
        if let Found::Record(bytes) = found
            && let Ok(Record::Event(event) | Record::Withheld(event)) = Record::read(bytes)
        {
            let base = (event.back > 0).then(|| Dot { seq: event.dot.seq - event.back, ..event.dot });
            for dot in event.seen.into_iter().chain(base) {
                if !intact.covers(dot) {
                    intact.raise(dot);
                    after_hole = may_be_lost.then_some(position);
                }
            }
            intact.raise(event.dot);
            last_positions.insert(event.dot.writer, position);
        }
        true
    })?;
    let may_be_in_hole = |dot: Dot| !known.covers(dot) && last_positions.get(&dot.writer).copied() < after_hole;
    Ok(index.with_stale(checkpoint).dots().any(may_be_in_hole))
}

/// Marks the append of these events at `position` as aborted. Returns the error, with a warning if the mark could not
/// be stored.
pub(super) fn abort(store: &dyn Store, position: u64, events: &VersionVector, error: StoreError) -> StoreError {
    match store.set(ABORTED, &encode(&Mark::new(position, events))) {
        Ok(()) => error,
        Err(_) => StoreError(format!(
            "{error}; the store could not record this failure, so the next opening may find the whole batch"
        )),
    }
}

pub(super) fn encode(value: &impl Serialize) -> Vec<u8> {
    with_value(Vec::from([VERSION]), value)
}

/// `None` if the value is absent or unreadable. The log opens without it.
pub(super) fn load<T: DeserializeOwned>(store: &dyn Store, name: &str) -> Option<T> {
    decode(&store.get(name).ok()??)
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    match bytes.split_first()? {
        (&VERSION, bytes) => postcard::from_bytes(bytes).ok(),
        _ => None,
    }
}
