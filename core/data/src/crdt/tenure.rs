//! Tenures: the sequence numbers of one opening under a writer id, and the names of their members.
//!
//! Openings [inherit](super::writer_ids) ids from each other. An heir skips to the next multiple of 2^40, so a dot
//! alone tells which opening wrote it. Its low bits are the write's *number* within the opening, which is what
//! applications wait for.

use alloc::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::entries::Entries;
use crate::replication::version_vector::{Dot, VersionVector, Writer};
use bruit_base::id::{COUNTER_MAX, NodeName};

const LENGTH: u64 = 1 << 40;

/// A counter's heir skips to this number when it begins to [fold](super::counter), so a dot also tells what its part
/// includes.
pub(super) const FOLDING: u64 = LENGTH / 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Tenure(Dot);

impl Tenure {
    pub fn first(writer: Writer) -> Tenure {
        Tenure(Dot { writer, seq: 0 })
    }

    #[inline]
    pub fn of(dot: Dot) -> Tenure {
        Tenure(Dot { seq: dot.seq / LENGTH * LENGTH, ..dot })
    }

    /// The tenure that follows a writer's `last` dot. `None` once the id is exhausted, after two million tenures.
    pub fn after(last: Dot) -> Option<Tenure> {
        (last.seq < COUNTER_MAX / 2).then(|| Tenure::of(Dot { seq: last.seq + LENGTH, ..last }))
    }

    pub fn writer(self) -> Writer {
        self.0.writer
    }

    #[inline]
    pub fn is_inherited(self) -> bool {
        self.0.seq > 0
    }

    #[inline]
    pub fn dot(self, number: u64) -> Dot {
        Dot { seq: self.0.seq + number, ..self.0 }
    }

    /// The number of a write of this tenure, which must be its id's latest. `None` for the dots of other openings.
    #[inline]
    pub fn number(self, dot: Dot) -> Option<u64> {
        (dot.writer == self.0.writer && dot.seq > self.0.seq).then(|| dot.seq - self.0.seq)
    }

    #[inline]
    pub fn has(self, dot: Dot) -> bool {
        self.number(dot).is_some()
    }
}

/// Whether the part with this dot has replaced all earlier ones of its writer id.
pub(super) fn is_folded(dot: Dot) -> bool {
    dot.seq % LENGTH > FOLDING
}

/// A lower bound on the writes that `theirs` covers and `ours` does not. Vectors do not tell the lengths of past
/// tenures.
pub(super) fn lag(ours: &VersionVector, theirs: &VersionVector) -> u64 {
    theirs.iter().map(|dot| dot.seq.saturating_sub(ours.get(dot.writer).max(dot.seq / FOLDING * FOLDING))).sum()
}

/// The member behind each tenure. The name of an inherited one is kept only while it has values.
#[derive(Debug, Default)]
pub(super) struct Names {
    all: BTreeMap<Tenure, NodeName>,
    prune_at: usize,
}

impl Names {
    #[inline]
    pub fn get(&self, tenure: Tenure) -> Option<&NodeName> {
        self.all.get(&tenure)
    }

    pub fn iter(&self) -> impl Iterator<Item = (Tenure, &NodeName)> {
        self.all.iter().map(|(&tenure, name)| (tenure, name))
    }

    /// Ignores an invalid name, such as the empty one that stands for "unknown".
    pub fn learn(&mut self, tenure: Tenure, name: &str) {
        if !self.all.contains_key(&tenure) {
            self.all.extend(NodeName::new(name).ok().map(|name| (tenure, name)));
        }
    }

    pub fn prune(&mut self, entries: &Entries, own: Tenure) {
        if self.all.len() > self.prune_at {
            self.all.retain(|&tenure, _| !tenure.is_inherited() || tenure == own || entries.has_values_of(tenure));
            self.prune_at = 2 * self.all.len();
        }
    }
}
