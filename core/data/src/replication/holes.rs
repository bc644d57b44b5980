//! The events that a log's version vector covers although the replica has no copy of them. Acknowledgements name them.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::ack_messages;
use super::version_vector::{Dot, VersionVector, Writer};
use bruit_base::sorted::SortedMap;

/// Keeps an acknowledgement within a datagram. Beyond it the oldest ranges merge, so stored events can count as
/// missing.
const RANGES_MAX: usize = 16;

/// One replica's holes, for all writers.
#[derive(Debug, Default)]
pub struct Holes {
    never_stored: SortedMap<Writer, Missing>,
    /// Retention has removed these.
    pub expired: VersionVector,
    /// It opened while the only store was away, and has not fetched the earlier events since.
    pub lacks_history: bool,
    /// This node's openings that may have unconfirmed events: the writer id, the last settled event, and the retention.
    pub unsettled: Vec<[u64; 3]>,
    pub is_unsaved: bool,
}

/// The events of one writer that a replica lacks. This is a stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Missing {
    pub gaps: Ranges,
    /// Another member's compaction had replaced these with later events, or they are duplicates of missing ones.
    pub superseded: Ranges,
    pub expired: u64,
}

/// Inclusive, ascending and disjoint ranges of sequence numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ranges(Vec<(u64, u64)>);

impl Holes {
    pub fn load(stored: &[u8], expired: VersionVector) -> Holes {
        let (all, rest): (Vec<(u64, Missing)>, _) = ack_messages::split(stored).ok().flatten().unwrap_or_default();
        let never_stored =
            all.into_iter().filter_map(|(writer, missing)| Some((Writer::new(writer)?, missing))).collect();
        Holes {
            never_stored,
            expired,
            lacks_history: rest.first() == Some(&1),
            unsettled: rest.get(1..).and_then(|rest| ack_messages::read(rest).ok()?).unwrap_or_default(),
            is_unsaved: false,
        }
    }

    pub fn take_unsaved(&mut self) -> Option<Vec<u8>> {
        let all = self.never_stored.iter().map(|(writer, missing)| (writer.get(), missing));
        let mut record =
            core::mem::take(&mut self.is_unsaved).then(|| ack_messages::append(Vec::new(), &Vec::from_iter(all)))?;
        record.push(self.lacks_history.into());
        Some(ack_messages::append(record, &self.unsettled))
    }

    pub fn add_gap(&mut self, first: Dot, last: u64) {
        self.never_stored.entry(first.writer).or_default().gaps.add((first.seq, last));
        self.is_unsaved = true;
    }

    pub fn add_superseded(&mut self, first: Dot, last: u64) {
        self.never_stored.entry(first.writer).or_default().superseded.add((first.seq, last));
        self.is_unsaved = true;
    }

    pub fn of(&self, writer: Writer) -> Option<Missing> {
        let missing = Missing {
            expired: self.expired.get(writer),
            ..self.never_stored.get(&writer).cloned().unwrap_or_default()
        };
        (missing != Missing::default()).then_some(missing)
    }
}

impl Missing {
    /// Whether the replica lacks part of a batch. An expired event, or a gap before the last event, counts only if
    /// another member retains more.
    pub fn includes(&self, first: u64, last: u64, is_exceeded: impl FnOnce() -> bool) -> bool {
        let has_gap = self.gaps.first_from(first).is_some_and(|gap| gap <= last);
        (first <= self.expired || has_gap) && is_exceeded()
            || self.gaps.contains(last)
            || self.superseded.contains(last)
    }

    pub fn merge(&mut self, other: Missing) {
        other.gaps.0.into_iter().for_each(|range| self.gaps.add(range));
        other.superseded.0.into_iter().for_each(|range| self.superseded.add(range));
        self.expired = self.expired.max(other.expired);
    }
}

impl Ranges {
    pub fn contains(&self, seq: u64) -> bool {
        self.first_from(seq) == Some(seq)
    }

    pub fn first_from(&self, seq: u64) -> Option<u64> {
        self.0.iter().find(|&&(_, last)| seq <= last).map(|&(first, _)| first.max(seq))
    }

    fn add(&mut self, (mut first, mut last): (u64, u64)) {
        self.0.retain(|&(from, to)| {
            let touches = from <= last.saturating_add(1) && first <= to.saturating_add(1);
            if touches {
                (first, last) = (first.min(from), last.max(to));
            }
            !touches
        });
        self.0.insert(self.0.partition_point(|&(from, _)| from < first), (first, last));
        if self.0.len() > RANGES_MAX {
            self.0[0].1 = self.0.remove(1).1;
        }
    }
}
