//! The entries that one member holds, bounded in bytes.
//!
//! Each partition has its own LRU list, so that it can move as a whole. A heap of their oldest entries makes eviction
//! LRU overall.

use alloc::collections::BinaryHeap;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::hash::BuildHasher;

use hashlink::LinkedHashMap;
use siphasher::sip::SipHasher13;

use super::ring::{PARTITIONS, Partition};
use bruit_base::blob::Blob;
use bruit_base::time::Instant;
use bruit_base::wire::cache::Value;

/// The per-entry memory overhead: the list node, the table slot, and the allocator's headers.
const OVERHEAD: usize = 192;

#[derive(Clone, Debug)]
pub struct Entry {
    pub value: Value,
    pub version: u64,
    pub expires: Option<Instant>,
}

pub struct Store {
    shards: Vec<Shard>,
    /// One item per shard, with a lower bound on the last use of its entries.
    oldest: BinaryHeap<Reverse<(u64, Partition)>>,
    clock: u64,
    keys: HashKeys,
    pub max_bytes: usize,
    pub bytes: usize,
    pub len: usize,
    pub evictions: u64,
    /// Discarded partitions. Freeing all at once would stall the node.
    pub garbage: Vec<Shard>,
}

pub struct Shard {
    /// Each entry with the logical time of its last use.
    entries: LinkedHashMap<Blob, (Entry, u64), HashKeys>,
    bytes: usize,
}

/// Random hash keys, because applications put untrusted input into cache keys.
#[derive(Clone, Copy)]
pub struct HashKeys(pub u64, pub u64);

impl Store {
    pub fn new(max_bytes: usize, keys: HashKeys) -> Store {
        let shards = (0..PARTITIONS).map(|_| Shard::new(keys)).collect();
        let oldest = Partition::all().map(|partition| Reverse((0, partition))).collect();
        Store { shards, oldest, clock: 0, keys, max_bytes, bytes: 0, len: 0, evictions: 0, garbage: Vec::new() }
    }

    /// A larger value would evict most others.
    pub fn value_max(&self) -> usize {
        self.max_bytes / 2
    }

    pub fn get(&mut self, now: Instant, partition: Partition, key: &[u8]) -> Option<&Entry> {
        let (entry, used) = self.shards[partition.index()].entries.to_back(key)?;
        self.clock += 1;
        *used = self.clock;
        Some(&*entry).filter(|entry| entry.is_live(now))
    }

    pub fn insert(&mut self, partition: Partition, key: Blob, entry: Entry) {
        self.remove(partition, &key);
        if entry.value.len() > self.value_max() {
            return self.evictions += 1;
        }
        let (shard, weight) = (&mut self.shards[partition.index()], entry.weight(&key));
        self.clock += 1;
        shard.entries.insert(key, (entry, self.clock));
        (shard.bytes, self.bytes, self.len) = (shard.bytes + weight, self.bytes + weight, self.len + 1);
        while self.bytes > self.max_bytes {
            self.evict();
        }
    }

    pub fn remove(&mut self, partition: Partition, key: &[u8]) {
        let shard = &mut self.shards[partition.index()];
        if let Some(weight) = shard.entries.remove(key).map(|(entry, _)| entry.weight(key)) {
            (shard.bytes, self.bytes, self.len) = (shard.bytes - weight, self.bytes - weight, self.len - 1);
        }
    }

    pub fn count(&self, partition: Partition) -> u64 {
        self.shards[partition.index()].entries.len() as u64
    }

    pub fn bytes_of(&self, partition: Partition) -> usize {
        self.shards[partition.index()].bytes
    }

    /// Iterates in LRU order, least recently used first.
    pub fn entries(&self, partition: Partition) -> impl Iterator<Item = (&Blob, &Entry)> {
        self.shards[partition.index()].entries.iter().map(|(key, (entry, _))| (key, entry))
    }

    /// Like [`Store::entries`], for all partitions and without the expired ones.
    pub fn live_entries(&self, now: Instant) -> impl Iterator<Item = (&Blob, &Entry)> {
        Partition::all().flat_map(|partition| self.entries(partition)).filter(move |(_, entry)| entry.is_live(now))
    }

    /// Moves all entries to a new store.
    pub fn take(&mut self) -> Store {
        core::mem::replace(self, Store::new(self.max_bytes, self.keys))
    }

    pub fn discard(&mut self, partition: Partition) {
        let shard = core::mem::replace(&mut self.shards[partition.index()], Shard::new(self.keys));
        (self.bytes, self.len) = (self.bytes - shard.bytes, self.len - shard.entries.len());
        self.garbage.extend((shard.bytes > 0).then_some(shard));
    }

    pub fn clear(&mut self) {
        Partition::all().for_each(|partition| self.discard(partition));
    }

    /// Frees a partition's expired entries, and the nodes that its list keeps for reuse.
    pub fn sweep(&mut self, now: Instant, partition: Partition) {
        let expired = self.entries(partition).filter(|(_, entry)| !entry.is_live(now)).map(|(key, _)| key.clone());
        Vec::from_iter(expired).iter().for_each(|key| self.remove(partition, key));
        self.shards[partition.index()].entries.shrink_to_fit();
    }

    /// Removes the least recently used entry, or else corrects the bound at the top of the heap.
    fn evict(&mut self) {
        let Reverse((bound, partition)) = self.oldest.pop().expect("the heap has every shard");
        let oldest = self.shards[partition.index()].entries.iter().next().map(|(key, &(_, used))| (key.clone(), used));
        self.oldest.push(Reverse((oldest.as_ref().map_or(self.clock + 1, |&(_, used)| used), partition)));
        if let Some((key, _)) = oldest.filter(|&(_, used)| used == bound) {
            self.remove(partition, &key);
            self.evictions += 1;
        }
    }
}

impl Entry {
    fn is_live(&self, now: Instant) -> bool {
        self.expires.is_none_or(|at| now < at)
    }

    fn weight(&self, key: &[u8]) -> usize {
        OVERHEAD + key.len() + self.value.len()
    }
}

impl Shard {
    fn new(keys: HashKeys) -> Shard {
        Shard { entries: LinkedHashMap::with_hasher(keys), bytes: 0 }
    }
}

impl BuildHasher for HashKeys {
    type Hasher = SipHasher13;

    fn build_hasher(&self) -> SipHasher13 {
        SipHasher13::new_with_keys(self.0, self.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_store_evicts_the_least_recently_used_entry_of_any_partition() {
        let mut store = Store::new(3 * (OVERHEAD + 1), HashKeys(1, 2));
        let has = |store: &mut Store, key| store.get(Instant::ZERO, Partition::of(&[key]), &[key]).is_some();
        for key in 0..100 {
            store.insert(
                Partition::of(&[key]),
                Blob::new(&[key]),
                Entry { value: Value::default(), version: 1, expires: None },
            );
            assert!(has(&mut store, 0));
        }
        assert_eq!(Vec::from_iter((0..100).filter(|&key| has(&mut store, key))), [0, 98, 99]);
    }
}
