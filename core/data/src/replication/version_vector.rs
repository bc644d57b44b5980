//! Dots and version vectors: a dot identifies a write, and a version vector summarizes the dots that a replica knows.

use alloc::collections::BTreeMap;
use core::fmt;

use serde::{Deserialize, Serialize};

pub use bruit_base::id::Writer;
use bruit_base::rng::mix;

/// The unique ID of a write: its writer, and that writer's count of writes up to and including this one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Dot {
    pub writer: Writer,
    pub seq: u64,
}

impl Dot {
    /// The dot's contribution to a fingerprint. Fingerprints are sums, so they do not depend on order.
    pub fn mark(self) -> u64 {
        mix(self.writer.get() ^ mix(self.seq))
    }
}

impl fmt::Debug for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}:{}", self.writer, self.seq)
    }
}

/// The highest known sequence number of each writer. All earlier writes of that writer are known too.
#[derive(Clone, Debug, Default)]
pub struct VersionVector {
    seqs: BTreeMap<Writer, u64>,
    fingerprint: u64,
}

impl PartialEq for VersionVector {
    fn eq(&self, other: &VersionVector) -> bool {
        self.fingerprint == other.fingerprint && self.seqs == other.seqs
    }
}

impl Eq for VersionVector {}

impl VersionVector {
    pub fn get(&self, writer: Writer) -> u64 {
        self.seqs.get(&writer).copied().unwrap_or(0)
    }

    pub fn covers(&self, dot: Dot) -> bool {
        dot.seq <= self.get(dot.writer)
    }

    /// Whether everything that `other` covers is covered here.
    pub fn covers_all(&self, other: &VersionVector) -> bool {
        self.fingerprint == other.fingerprint && self.seqs.len() == other.seqs.len()
            || other.iter().all(|dot| self.covers(dot))
    }

    /// The number of writes that `other` covers and this vector does not.
    pub fn lacks(&self, other: &VersionVector) -> u64 {
        if self == other {
            return 0;
        }
        other.iter().map(|dot| dot.seq.saturating_sub(self.get(dot.writer))).sum()
    }

    /// Raises the writer's entry to at least this dot.
    pub fn raise(&mut self, dot: Dot) {
        let known = self.get(dot.writer);
        if dot.seq > known {
            self.set(dot);
        }
    }

    /// Sets the writer's entry, even if that lowers it.
    pub fn set(&mut self, dot: Dot) {
        let before = if dot.seq == 0 { self.seqs.remove(&dot.writer) } else { self.seqs.insert(dot.writer, dot.seq) };
        let before = before.map_or(0, |seq| Dot { seq, ..dot }.mark());
        let now = if dot.seq == 0 { 0 } else { dot.mark() };
        self.fingerprint = self.fingerprint.wrapping_sub(before).wrapping_add(now);
    }

    /// The pointwise maximum.
    pub fn join(&mut self, other: &VersionVector) {
        if self != other {
            other.iter().for_each(|dot| self.raise(dot));
        }
    }

    /// The pointwise minimum.
    pub fn meet(&mut self, other: &VersionVector) {
        if self != other {
            let lower: alloc::vec::Vec<Dot> = self
                .iter()
                .filter(|dot| other.get(dot.writer) < dot.seq)
                .map(|dot| Dot { seq: other.get(dot.writer), ..dot })
                .collect();
            lower.into_iter().for_each(|dot| self.set(dot));
        }
    }

    /// The last known dot of each writer.
    pub fn iter(&self) -> impl Iterator<Item = Dot> + '_ {
        self.seqs.iter().map(|(&writer, &seq)| Dot { writer, seq })
    }

    /// The number of writers.
    pub fn len(&self) -> usize {
        self.seqs.len()
    }

    pub fn is_empty(&self) -> bool {
        self.seqs.is_empty()
    }

    /// Equal vectors have equal fingerprints, and different ones almost never do.
    pub fn fingerprint(&self) -> u64 {
        self.fingerprint
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dot(writer: u64, seq: u64) -> Dot {
        Dot { writer: Writer::new(writer).unwrap(), seq }
    }

    fn vector(dots: &[(u64, u64)]) -> VersionVector {
        let mut vector = VersionVector::default();
        dots.iter().for_each(|&(writer, seq)| vector.raise(dot(writer, seq)));
        vector
    }

    #[test]
    fn join_covers_what_either_covers_and_meet_what_both_cover() {
        let (a, b) = (vector(&[(1, 5), (2, 1)]), vector(&[(1, 3), (2, 4), (3, 1)]));
        let (mut joined, mut met) = (a.clone(), a.clone());
        joined.join(&b);
        met.meet(&b);
        assert_eq!(joined, vector(&[(1, 5), (2, 4), (3, 1)]));
        assert_eq!(met, vector(&[(1, 3), (2, 1)]));
        assert!(joined.covers_all(&a) && joined.covers_all(&b) && a.covers_all(&met) && b.covers_all(&met));
        assert!(!a.covers_all(&b) && !b.covers_all(&a));
    }

    #[test]
    fn a_fingerprint_depends_on_the_content_alone() {
        let (mut there, back) = (vector(&[(1, 2), (2, 9)]), vector(&[(2, 9), (1, 2)]));
        assert_eq!(there.fingerprint(), back.fingerprint());
        there.raise(dot(1, 3));
        assert_ne!(there.fingerprint(), back.fingerprint());
        there.meet(&back);
        assert_eq!(there, back);
        there.meet(&vector(&[]));
        assert_eq!((there.fingerprint(), there.len()), (0, 0));
    }
}
