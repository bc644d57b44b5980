//! Which writes a replica has applied.
//!
//! One version vector describes the whole collection, except during anti-entropy. Another replica's entries arrive in
//! key order, each page with its sender's vector at that moment. The keys up to some point are then ahead of the rest,
//! and keep their own vector until all keys have reached it.
//!
//! These vectors never overstate what was applied. A missing entry whose dot is covered counts as deleted, so a single
//! overstatement would delete the entry on all replicas.

use alloc::vec::Vec;

use crate::replication::version_vector::{Dot, VersionVector, Writer};
use bruit_base::blob::Blob;

/// The maximum number of parts. A part persists if a writer ends during a transfer of its entries and no other replica
/// has its last writes. Beyond the limit, all keys fall back to the common vector, so a deleted value may reappear
/// until its deletion arrives here too.
const PARTS_MAX: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Knowledge {
    /// Applies to all keys.
    common: VersionVector,
    /// In key order. The last one is unbounded. Empty while all keys have the same vector.
    parts: Vec<Part>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Part {
    upto: Option<Blob>,
    known: VersionVector,
}

impl Knowledge {
    pub fn common(&self) -> &VersionVector {
        &self.common
    }

    /// The version vector for one key.
    pub fn of(&self, key: &[u8]) -> &VersionVector {
        self.part_after(|upto| *upto < *key).map_or(&self.common, |part| &part.known)
    }

    /// The version vector for the keys that follow `key`, and the last key to which it applies.
    pub fn after(&self, key: Option<&[u8]>) -> (&VersionVector, Option<&Blob>) {
        let part = self.part_after(|upto| key.is_some_and(|key| *upto <= *key));
        part.map_or((&self.common, None), |part| (&part.known, part.upto.as_ref()))
    }

    /// If the keys that follow `key` are ahead of the rest, as after an interrupted transfer: a vector that applies to
    /// all of those, and the last of them.
    pub fn lead_after(&self, key: Option<&[u8]>) -> Option<(VersionVector, &Blob)> {
        let mut lead: Option<(VersionVector, &Blob)> = None;
        loop {
            match (self.after(lead.as_ref().map(|(_, end)| &***end).or(key)), &mut lead) {
                ((known, Some(upto)), None) if *known != self.common => lead = Some((known.clone(), upto)),
                ((known, Some(upto)), Some((all, end))) if *known != self.common => {
                    all.meet(known);
                    *end = upto;
                }
                _ => return lead,
            }
        }
    }

    fn part_after(&self, is_before: impl Fn(&[u8]) -> bool) -> Option<&Part> {
        self.parts.get(self.parts.partition_point(|part| part.upto.as_deref().is_some_and(&is_before)))
    }

    /// Records that a writer's writes up to this dot have been applied.
    pub fn raise(&mut self, dot: Dot) {
        self.common.raise(dot);
        self.parts.iter_mut().for_each(|part| part.known.raise(dot));
    }

    /// Joins `theirs` into the vectors of the keys from `after` (exclusive) to `upto` (inclusive).
    pub fn learn(&mut self, after: Option<&[u8]>, upto: Option<&[u8]>, theirs: &VersionVector) {
        if self.parts.is_empty() {
            self.parts.push(Part { upto: None, known: self.common.clone() });
        }
        let first = after.map_or(0, |key| self.split(key));
        let end = upto.map_or(self.parts.len(), |key| self.split(key));
        self.parts[first..end].iter_mut().for_each(|part| part.known.join(theirs));
        self.unite();
    }

    /// Drops all parts if there are too many. Returns `true` if it did, in which case the vector may not cover all
    /// entries.
    pub fn limit_parts(&mut self) -> bool {
        let has_too_many = self.parts.len() > PARTS_MAX;
        if has_too_many {
            self.parts.clear();
        }
        has_too_many
    }

    /// The last key and the vector of each part.
    pub fn ranges(&self) -> impl Iterator<Item = (Option<&[u8]>, &VersionVector)> {
        self.parts.iter().map(|part| (part.upto.as_deref(), &part.known))
    }

    /// Raises the common vector, and replaces the parts: each has its last key, and the dots by which it is ahead.
    /// Returns false, and changes nothing, unless the keys ascend and the last part reaches the end.
    pub fn restore(&mut self, common: &[Dot], parts: Vec<(Option<Blob>, Vec<Dot>)>) -> bool {
        let is_in_order = parts.split_last().is_none_or(|((end, _), rest)| {
            end.is_none() && rest.iter().all(|(upto, _)| upto.is_some()) && rest.is_sorted_by(|a, b| a.0 < b.0)
        });
        if !is_in_order {
            return false;
        }
        common.iter().for_each(|&dot| self.common.raise(dot));
        let part = |(upto, ahead): (Option<Blob>, Vec<Dot>)| {
            let mut known = self.common.clone();
            ahead.into_iter().for_each(|dot| known.raise(dot));
            Part { upto, known }
        };
        self.parts = parts.into_iter().map(part).collect();
        true
    }

    /// Merges adjacent parts with equal vectors.
    fn unite(&mut self) {
        self.parts.dedup_by(|next, part| {
            let is_equal = next.known == part.known;
            if is_equal {
                part.upto = next.upto.take();
            }
            is_equal
        });
    }

    /// Splits the parts so that one ends at this key. Returns the index of the next part.
    fn split(&mut self, key: &[u8]) -> usize {
        let at = self.parts.partition_point(|part| part.upto.as_deref().is_some_and(|upto| *upto < *key));
        if self.parts[at].upto.as_deref() != Some(key) {
            let known = self.parts[at].known.clone();
            self.parts.insert(at, Part { upto: Some(Blob::new(key)), known });
        }
        at + 1
    }

    /// Raises the common vector to the meet of all parts.
    pub fn settle(&mut self) {
        self.unite();
        let Some((first, rest)) = self.parts.split_first() else { return };
        let mut common = first.known.clone();
        rest.iter().for_each(|part| common.meet(&part.known));
        if rest.is_empty() {
            self.parts.clear();
        }
        self.common = common;
    }

    /// The number of key ranges that have their own vector.
    pub fn parts(&self) -> usize {
        self.parts.len()
    }

    /// A writer's sequence number in the common vector.
    pub fn get(&self, writer: Writer) -> u64 {
        self.common.get(writer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dot(writer: u64, seq: u64) -> Dot {
        Dot { writer: Writer::new(writer).unwrap(), seq }
    }

    fn vector(writer: u64, seq: u64) -> VersionVector {
        let mut vector = VersionVector::default();
        vector.raise(dot(writer, seq));
        vector
    }

    #[test]
    fn keys_that_were_taken_over_are_ahead_until_all_have_come_as_far() {
        let mut known = Knowledge::default();
        known.raise(dot(1, 3));
        known.learn(None, Some(b"f"), &vector(2, 9));
        assert!(known.of(b"a").covers(dot(2, 9)) && known.of(b"f").covers(dot(2, 9)));
        assert!(!known.of(b"g").covers(dot(2, 9)) && !known.common().covers(dot(2, 1)));
        assert_eq!(known.after(Some(b"a")).1.map(|key| &**key), Some(&b"f"[..]));
        assert_eq!(known.after(Some(b"f")).1, None);

        known.raise(dot(2, 1));
        assert_eq!((known.of(b"a").get(dot(2, 0).writer), known.of(b"z").get(dot(2, 0).writer)), (9, 1));
        known.learn(Some(b"f"), None, &vector(2, 7));
        known.settle();
        assert_eq!((known.common().get(dot(2, 0).writer), known.parts()), (7, 2));
        known.learn(Some(b"f"), None, &vector(2, 9));
        known.settle();
        assert_eq!((known.common().get(dot(2, 0).writer), known.parts()), (9, 0));
    }

    #[test]
    fn pages_from_several_replicas_leave_few_parts() {
        let mut known = Knowledge::default();
        for (from, seq) in [(2, 5), (3, 6)] {
            for upto in 1..100u8 {
                known.learn(
                    Some(&[upto - 1]).filter(|key| key[0] > 0).map(|key| &key[..]),
                    Some(&[upto]),
                    &vector(from, seq),
                );
                assert!(known.parts() <= 3, "{}", known.parts());
            }
        }
        known.settle();
        assert!(known.common().is_empty());
        known.learn(None, None, &vector(3, 6));
        known.settle();
        assert!(known.common().covers(dot(3, 6)) && !known.common().covers(dot(2, 1)));
    }
}
