//! The keys of the state machine, their indexes, and the space that they use.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Reverse;

use bruit_base::blob::Blob;
use bruit_base::id::{NodeName, RunId};
use bruit_base::sorted::{CowMap, SortedMap};
use bruit_base::wire::agreement::Bytes;

/// The overhead in [`Usage::weight`] per key or claim.
pub const WEIGHT: usize = 64;

/// A prefix with fewer keys is searched by key instead of by version. Not derived.
const SCAN_MAX: usize = 4096;

/// A session's run, and the number of its act.
pub type Claim = (RunId, u64);

/// A claim's position in a wait queue, lowest first: its priority, then its arrival number.
pub type Place = (Reverse<u32>, u64);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Keyspace {
    items: CowMap<Blob, Item>,
    /// Keys by their versions, deleted ones included.
    changes: CowMap<u64, Blob>,
    /// The versions of deleted keys.
    tombstones: CowMap<u64, ()>,
    claimed: CowMap<Bytes, ()>,
    usage: Usage,
    /// Tombstones up to this version have been discarded.
    pub horizon: u64,
}

/// A key's value, holders and waiters. An item with none of these is a tombstone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Item {
    pub version: u64,
    /// The value and its writer, whose name many items share.
    pub value: Option<(Arc<NodeName>, Bytes)>,
    pub is_old: bool,
    pub permits: u32,
    pub claims: Option<Box<Claims>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claims {
    /// The holders and their fencing tokens.
    pub holders: SortedMap<Claim, u64>,
    pub queue: SortedMap<Place, Claim>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The number of keys that have a value, and the size of those keys and values.
    pub keys: usize,
    pub bytes: usize,
    pub claims: usize,
    /// The size of everything, tombstones included, exactly as protocol 2 counts it.
    pub weight: usize,
}

impl Item {
    pub fn is_gone(&self) -> bool {
        self.value.is_none() && self.claims.is_none()
    }

    pub fn claims_mut(&mut self) -> &mut Claims {
        self.claims.get_or_insert_default()
    }

    pub fn holders(&self) -> impl Iterator<Item = (Claim, u64)> {
        self.claims.iter().flat_map(|claims| &claims.holders).map(|(&claim, &fence)| (claim, fence))
    }

    pub fn queue(&self) -> impl Iterator<Item = (Place, Claim)> {
        self.claims.iter().flat_map(|claims| &claims.queue).map(|(&place, &claim)| (place, claim))
    }

    pub fn usage(&self, key: &[u8]) -> Usage {
        let claims = self.claims.as_ref().map_or(0, |claims| claims.holders.len() + claims.queue.len());
        let weight = WEIGHT + key.len() + claims * WEIGHT;
        match &self.value {
            Some((name, value)) => {
                Usage { keys: 1, bytes: key.len() + value.len(), claims, weight: weight + name.len() + value.len() }
            }
            None => Usage { claims, weight, ..Usage::default() },
        }
    }
}

impl Usage {
    fn replace(&mut self, old: Usage, new: Usage) {
        self.keys = self.keys + new.keys - old.keys;
        self.bytes = self.bytes + new.bytes - old.bytes;
        self.claims = self.claims + new.claims - old.claims;
        self.weight = self.weight + new.weight - old.weight;
    }
}

impl Keyspace {
    /// Changes or creates an item, and updates the indexes. `change` must leave it with a unique version.
    pub fn update<T>(&mut self, key: &[u8], change: impl FnOnce(&mut Item) -> T) -> T {
        let (key, item) = self.items.get_or_insert_with(&Blob::new(key), Item::default);
        let mut old = Usage::default();
        if item.version > 0 {
            old = item.usage(key);
            self.changes.remove(&item.version);
            self.tombstones.remove(&item.version);
        }
        let result = change(item);
        let new = item.usage(key);
        self.usage.replace(old, new);
        item.claims.take_if(|_| new.claims == 0);
        match (old.claims, new.claims) {
            (0, 1..) => _ = self.claimed.insert(key[..].into(), ()),
            (1.., 0) => _ = self.claimed.remove(&key[..].into()),
            _ => {}
        }
        self.changes.insert(item.version, key.clone());
        if item.is_gone() {
            self.tombstones.insert(item.version, ());
        }
        result
    }

    /// Discards the oldest tombstones until at most `most` remain.
    pub fn trim_tombstones(&mut self, most: usize) {
        while self.tombstones.len() > most {
            self.horizon = *self.tombstones.keys().next().expect("there are some");
            self.tombstones.remove(&self.horizon);
            let key = self.changes.remove(&self.horizon).expect("every item is indexed");
            let item = self.items.remove(&key).expect("every indexed key has an item");
            self.usage.replace(item.usage(&key), Usage::default());
        }
    }

    pub fn get(&self, key: &[u8]) -> Option<&Item> {
        self.items.get(key)
    }

    pub fn has_version(&self, version: u64) -> bool {
        self.changes.get(&version).is_some()
    }

    /// The items from the key `first` on, tombstones included.
    pub fn iter_from<'a>(&'a self, first: &[u8]) -> impl Iterator<Item = &'a (Blob, Item)> + use<'a> {
        self.items.iter_from(first)
    }

    /// The keys that have holders or waiters.
    pub fn claimed(&self) -> impl Iterator<Item = &Bytes> {
        self.claimed.keys()
    }

    pub fn claimed_from<'a>(&'a self, first: &[u8]) -> impl Iterator<Item = &'a Bytes> + use<'a> {
        self.claimed.iter_from(first).map(|(key, ())| key)
    }

    /// The keys under a prefix with versions in `after + 1..=last`, oldest first. `last` is the highest version.
    pub fn changed<'a>(&'a self, prefix: &'a [u8], after: u64, last: u64) -> Box<dyn Iterator<Item = &'a Blob> + 'a> {
        let under = || self.iter_from(prefix).take_while(|(key, _)| key.starts_with(prefix));
        // Scanning a few changes is faster than seeking to the prefix.
        if last - after <= 8 || under().nth((last - after).min(SCAN_MAX as u64) as usize).is_some() {
            let keys = self.changes.iter_from(&(after + 1)).map(|(_, key)| key);
            return Box::new(keys.filter(move |key| key.starts_with(prefix)));
        }
        let mut found: Vec<&(Blob, Item)> = under().filter(|(_, item)| item.version > after).collect();
        bruit_base::sorted::sort_by_key(&mut found, |(_, item)| item.version);
        Box::new(found.into_iter().map(|(key, _)| key))
    }

    pub fn usage(&self) -> Usage {
        self.usage
    }
}
