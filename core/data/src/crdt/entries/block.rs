//! A block: the store positions of consecutive entries, in key order.
//!
//! Entries are scattered across the store, so a search that compares their keys takes a cache miss at each step. A
//! block therefore keeps a contiguous array of *heads*: the first eight bytes of each key after the block's common
//! prefix. The heads usually settle the search, so only one key is read.

use alloc::vec::Vec;

use super::store::{Place, Store};
use bruit_base::blob::Blob;

/// The number of heads per cache line.
const LINE: usize = 8;

#[derive(Debug, Default)]
pub struct Block {
    /// The sum of its entries' fingerprints.
    pub fingerprint: u64,
    places: Vec<Place>,
    /// Eight bytes of each entry's key, as an integer.
    heads: Vec<u64>,
    /// The common prefix of all keys. The heads follow it.
    common: Blob,
}

impl Block {
    pub fn len(&self) -> usize {
        self.places.len()
    }

    pub fn places(&self) -> &[Place] {
        &self.places
    }

    /// The index of a key in this block, or its insertion point.
    #[inline]
    pub fn find(&self, key: &[u8], store: &Store) -> Result<usize, usize> {
        let Some(rest) = after(&self.common, key) else {
            return Err(if *key < *self.common { 0 } else { self.len() });
        };
        let head = head(rest);
        // Unlike a binary search, these loads are independent, so their cache misses overlap.
        let line = self.heads.as_chunks::<LINE>().0.iter().filter(|line| line[LINE - 1] < head).count() * LINE;
        let start = line + self.heads[line..self.len().min(line + LINE)].partition_point(|other| *other < head);
        let len = self.heads[start..].iter().take_while(|other| **other == head).count();
        // These keys agree up to this length. If either one ends within it, the lengths decide.
        let same = self.common.len() + size_of_val(&head);
        let found = self.places[start..start + len].binary_search_by(|&place| {
            let other = &*store[place].key;
            if other.len().min(key.len()) <= same { other.len().cmp(&key.len()) } else { other.cmp(key) }
        });
        found.map(|at| start + at).map_err(|at| start + at)
    }

    pub fn insert(&mut self, at: usize, place: Place, store: &Store) {
        let rest = after(&self.common, &store[place].key);
        self.heads.insert(at, rest.map_or(0, head));
        self.places.insert(at, place);
        // Recompute the heads if the key lacks the common prefix, or while the block is small and the prefix may grow.
        if rest.is_none() || self.len().is_power_of_two() && self.len() <= 32 {
            self.note_heads(store);
        }
    }

    pub fn remove(&mut self, at: usize) {
        self.places.remove(at);
        self.heads.remove(at);
    }

    /// Records that the entry at `at` has moved in the store.
    pub fn moved(&mut self, at: usize, place: Place) {
        self.places[at] = place;
    }

    /// Splits off the entries from `at` on.
    pub fn split_off(&mut self, at: usize, store: &Store) -> Block {
        let (places, heads) = (self.places.split_off(at), self.heads.split_off(at));
        let fingerprint = places.iter().fold(0, |sum: u64, &place| sum.wrapping_add(store[place].fingerprint()));
        let mut upper = Block { fingerprint, places, heads, common: self.common.clone() };
        self.fingerprint = self.fingerprint.wrapping_sub(fingerprint);
        for half in [self, &mut upper] {
            // Recompute the heads only if some of them collide.
            if half.heads.windows(2).any(|pair| pair[0] == pair[1]) {
                half.note_heads(store);
            }
        }
        upper
    }

    /// Merges the next block into this one.
    pub fn append(&mut self, next: Block, store: &Store) {
        self.fingerprint = self.fingerprint.wrapping_add(next.fingerprint);
        self.places.extend(next.places);
        self.note_heads(store);
    }

    fn note_heads(&mut self, store: &Store) {
        // The keys are sorted, so the common prefix of the first and the last is common to all.
        let [first, last] =
            [self.places.first(), self.places.last()].map(|end| end.map_or(&[][..], |&place| &*store[place].key));
        let common = first.iter().zip(last).take_while(|(a, b)| a == b).count();
        self.common = Blob::new(&first[..common]);
        self.heads.clear();
        self.heads.extend(self.places.iter().map(|&place| head(&store[place].key[common..])));
    }
}

/// `key` without its prefix. For a few bytes a loop is faster than the call that `strip_prefix` makes.
#[inline]
fn after<'a>(prefix: &[u8], key: &'a [u8]) -> Option<&'a [u8]> {
    let (start, rest) = key.split_at_checked(prefix.len())?;
    let is_same = if prefix.len() <= 8 { start.iter().zip(prefix).all(|(a, b)| a == b) } else { start == prefix };
    is_same.then_some(rest)
}

/// The first eight bytes as a zero-padded big-endian integer. Heads that differ sort like their keys.
#[inline]
fn head(bytes: &[u8]) -> u64 {
    match bytes.first_chunk() {
        Some(chunk) => u64::from_be_bytes(*chunk),
        None => bytes.iter().enumerate().fold(0, |head, (at, &byte)| head | u64::from(byte) << (56 - 8 * at)),
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use super::super::{Entry, FOREVER, Sibling, Stamp, Value};
    use super::*;
    use crate::replication::version_vector::{Dot, Writer};
    use bruit_base::rng::Rng;

    fn entry(key: &[u8]) -> Entry {
        let dot = Dot { writer: Writer::new(1).unwrap(), seq: 1 };
        let first = Sibling { dot, stamp: Stamp(1), until: FOREVER, value: Value::Number(0) };
        Entry { key: Blob::new(key), first, others: None }
    }

    /// Uses a small alphabet that includes NUL, so that many keys share prefixes and some are prefixes of others.
    #[test]
    fn every_key_is_found_where_a_sorted_list_has_it() {
        let mut rng = Rng::new(11);
        for round in 0..200 {
            let (mut block, mut store, mut plain) = (Block::default(), Store::default(), BTreeSet::new());
            let prefix = vec![b'k'; rng.below(12) as usize];
            for _ in 0..100 {
                let rest = (0..rng.below(14)).map(|_| [0, 1, b'k', 255][rng.below(4) as usize]);
                let key: Vec<u8> = prefix.iter().copied().take(12 - round % 3).chain(rest).collect();
                let keys: Vec<&Vec<u8>> = plain.iter().collect();
                assert_eq!(block.find(&key, &store), keys.binary_search(&&key), "{key:?} in {keys:?}");
                match block.find(&key, &store) {
                    Ok(at) if rng.below(2) == 0 => {
                        block.remove(at);
                        plain.remove(&key);
                    }
                    Ok(_) => {}
                    Err(at) => {
                        block.insert(at, store.push(entry(&key)), &store);
                        plain.insert(key);
                    }
                }
            }
            if let Some(half) = Some(plain.len() / 2).filter(|half| *half > 0) {
                let upper = block.split_off(half, &store);
                for (at, key) in plain.iter().enumerate() {
                    let found =
                        if at < half { block.find(key, &store) } else { upper.find(key, &store).map(|at| at + half) };
                    assert_eq!(found, Ok(at));
                }
                block.append(upper, &store);
                plain.iter().enumerate().for_each(|(at, key)| assert_eq!(block.find(key, &store), Ok(at)));
            }
        }
    }
}
