//! Bounded records of which keys have changed. A key that does not fit stands for its whole partition, so a record may
//! name too much, but never too little.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use hashlink::LinkedHashMap;

use super::ring::{PARTITIONS, Partition, Partitions};
use super::store::{HashKeys, Store};
use bruit_base::blob::Blob;
use bruit_base::time::Instant;

/// A record takes at most this share of `cache_bytes`, and at most this many bytes. Not derived: by default, that is
/// about 70,000 short keys.
const SHARE: usize = 8;
const BYTES_MAX: usize = 8 << 20;

/// The memory that a key takes beside its bytes.
const OVERHEAD: usize = 96;

/// A set of keys and whole partitions.
#[derive(Default)]
pub struct Changes {
    pub partitions: Partitions,
    keys: BTreeSet<(Partition, Blob)>,
    bytes: usize,
}

/// When each key last changed.
pub struct Journal {
    /// The oldest change comes first.
    keys: LinkedHashMap<Blob, Instant, HashKeys>,
    bytes: usize,
    /// For each partition, the last change that `keys` does not list.
    unlisted: Vec<Option<Instant>>,
    /// Earlier changes are not listed by key, because no member will ask for them. With `None`, none are.
    listed_after: Option<Instant>,
}

impl Changes {
    pub fn insert(&mut self, key: Blob, store: &Store) {
        let (partition, weight) = (Partition::of(&key), weight(&key));
        if self.bytes + weight > bytes_max(store) {
            self.partitions.insert(partition);
        } else if self.keys.insert((partition, key)) {
            self.bytes += weight;
        }
    }

    pub fn keys(&self) -> impl Iterator<Item = &Blob> {
        self.keys.iter().map(|(_, key)| key)
    }

    /// Removes a partition's changed entries from the store. Returns their number.
    pub fn invalidate(&self, partition: Partition, store: &mut Store) -> u64 {
        let before = store.count(partition);
        if self.partitions.contains(partition) {
            store.discard(partition);
        }
        self.keys_of(partition).for_each(|key| store.remove(partition, key));
        before - store.count(partition)
    }

    pub fn forget(&mut self, partition: Partition) {
        self.partitions.remove(partition);
        for key in Vec::from_iter(self.keys_of(partition).cloned()) {
            self.bytes -= weight(&key);
            self.keys.remove(&(partition, key));
        }
    }

    fn keys_of(&self, partition: Partition) -> impl Iterator<Item = &Blob> {
        let rest = self.keys.range((partition, Blob::default())..);
        rest.take_while(move |(other, _)| *other == partition).map(|(_, key)| key)
    }
}

impl Journal {
    pub fn new(keys: HashKeys) -> Journal {
        let unlisted = alloc::vec![None; PARTITIONS];
        Journal { keys: LinkedHashMap::with_hasher(keys), bytes: 0, unlisted, listed_after: None }
    }

    pub fn record(&mut self, now: Instant, partition: Partition, key: &Blob, store: &Store) {
        if self.listed_after.is_none_or(|at| now <= at) {
            return self.record_partitions(now, [partition]);
        }
        if self.keys.insert(key.clone(), now).is_none() {
            self.bytes += weight(key);
        }
        while self.bytes > bytes_max(store) {
            self.unlist_oldest();
        }
    }

    /// Records that any key of these partitions may have changed at that time.
    pub fn record_partitions(&mut self, at: Instant, partitions: impl IntoIterator<Item = Partition>) {
        for partition in partitions {
            let last = &mut self.unlisted[partition.index()];
            *last = Some(at).max(*last);
        }
    }

    /// Lists only the changes after this time by key, or none.
    pub fn list_after(&mut self, time: Option<Instant>) {
        self.listed_after = time;
        while self.keys.front().is_some_and(|(_, &changed)| time.is_none_or(|at| changed <= at)) {
            self.unlist_oldest();
            if self.keys.is_empty() {
                self.keys.shrink_to_fit();
            }
        }
    }

    /// The keys that have changed after this time, or ever, except in the [`Journal::partitions_after`] it.
    pub fn keys_after(&self, time: Option<Instant>) -> impl Iterator<Item = &Blob> {
        self.keys.iter().rev().take_while(move |&(_, &changed)| Some(changed) > time).map(|(key, _)| key)
    }

    pub fn partitions_after(&self, time: Option<Instant>) -> impl Iterator<Item = Partition> {
        Partition::all().filter(move |partition| self.unlisted[partition.index()] > time)
    }

    fn unlist_oldest(&mut self) {
        let (key, changed) = self.keys.pop_front().expect("the caller has seen a key, or its bytes");
        self.bytes -= weight(&key);
        self.record_partitions(changed, [Partition::of(&key)]);
    }
}

fn weight(key: &[u8]) -> usize {
    OVERHEAD + key.len()
}

fn bytes_max(store: &Store) -> usize {
    (store.max_bytes / SHARE).min(BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_journal_names_the_partitions_of_its_oldest_keys() {
        let store = Store::new(SHARE * 3 * weight(&[0]), HashKeys(1, 2));
        let mut journal = Journal::new(HashKeys(1, 2));
        journal.list_after(Some(Instant::ZERO));
        for (time, key) in (1..).zip([1, 2, 3, 1, 1, 4]) {
            journal.record(Instant::from_nanos(time), Partition::of(&[key]), &Blob::new(&[key]), &store);
        }
        let after = |time| {
            let time = Some(Instant::from_nanos(time));
            let keys = Vec::from_iter(journal.keys_after(time).map(|key| key[0]));
            (keys, Vec::from_iter(journal.partitions_after(time)))
        };
        assert_eq!(after(1), (vec![4, 1, 3], vec![Partition::of(&[2])]));
        assert_eq!(after(3), (vec![4, 1], vec![]));
    }
}
