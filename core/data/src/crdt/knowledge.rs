//! Which writes a replica has applied.
//!
//! One version vector says it for the whole collection, except while another replica's entries are taken over. They come in the
//! order of their keys, each page with its sender's vector of that moment. So the keys up to some point are further ahead than
//! the rest, and keep a vector of their own until all keys have reached it.
//!
//! These vectors are never above the truth. An entry that is missing here, and whose dot is covered, was deleted. If that were
//! wrong once, the entry would disappear at all replicas.

use alloc::vec::Vec;

use crate::replication::version_vector::{Dot, VersionVector, Writer};
use bruit_base::blob::Blob;

/// How many parts there may be. A part stays for ever if a writer ends while its entries are taken over, and nobody else knows its
/// last writes. Beyond it all keys count as known no further than the collection: a value that somebody deleted may then be
/// seen again until the deletion has come here as well.
const PARTS_MAX: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Knowledge {
    /// Holds for all keys.
    common: VersionVector,
    /// In the order of their keys. The last one reaches to the end. Empty while all keys have the same vector.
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

    /// The writes to one key that are known here.
    pub fn of(&self, key: &[u8]) -> &VersionVector {
        self.part_after(|upto| *upto < *key).map_or(&self.common, |part| &part.known)
    }

    /// What is known about the keys that follow this one, and up to which key.
    pub fn after(&self, key: Option<&[u8]>) -> (&VersionVector, Option<&Blob>) {
        let part = self.part_after(|upto| key.is_some_and(|key| *upto <= *key));
        part.map_or((&self.common, None), |part| (&part.known, part.upto.as_ref()))
    }

    fn part_after(&self, is_before: impl Fn(&[u8]) -> bool) -> Option<&Part> {
        self.parts.get(self.parts.partition_point(|part| part.upto.as_deref().is_some_and(&is_before)))
    }

    /// The writes of that writer were applied up to this one.
    pub fn raise(&mut self, dot: Dot) {
        self.common.raise(dot);
        self.parts.iter_mut().for_each(|part| part.known.raise(dot));
    }

    /// The keys after one, up to and with another, are as at a replica with this vector, or further.
    pub fn learn(&mut self, after: Option<&[u8]>, upto: Option<&[u8]>, theirs: &VersionVector) {
        if self.parts.is_empty() {
            self.parts.push(Part { upto: None, known: self.common.clone() });
        }
        let first = after.map_or(0, |key| self.split(key));
        let end = upto.map_or(self.parts.len(), |key| self.split(key));
        self.parts[first..end].iter_mut().for_each(|part| part.known.join(theirs));
        self.unite();
    }

    /// Forgets all parts if there are too many. Returns whether it did: then entries may be beyond the vector.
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

    /// Raises the common vector, and replaces the parts: each has its last key, and the dots by which it is ahead. Returns false, and
    /// changes nothing, unless the keys ascend and the last part reaches the end.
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

    /// Parts side by side that know the same are one.
    fn unite(&mut self) {
        self.parts.dedup_by(|next, part| {
            let is_equal = next.known == part.known;
            if is_equal {
                part.upto = next.upto.take();
            }
            is_equal
        });
    }

    /// Makes a part end with this key. Returns the number of the part after it.
    fn split(&mut self, key: &[u8]) -> usize {
        let at = self.parts.partition_point(|part| part.upto.as_deref().is_some_and(|upto| *upto < *key));
        if self.parts[at].upto.as_deref() != Some(key) {
            let known = self.parts[at].known.clone();
            self.parts.insert(at, Part { upto: Some(Blob::new(key)), known });
        }
        at + 1
    }

    /// The whole collection knows now what all of its parts know.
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

    /// How many parts have a vector of their own.
    pub fn parts(&self) -> usize {
        self.parts.len()
    }

    /// Of one writer, for all keys.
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
