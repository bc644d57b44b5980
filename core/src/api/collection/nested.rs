//! Nested collections: views of the keys under one outer key.

use super::{Collection, DataEntry, EntryView};
use bruit_proto::crdt::batch::{Operation, Write};
use bruit_proto::crdt::nested::{prefix, split};
use bruit_proto::error::Result;
use bruit_proto::time::Duration;

/// The map, set or counter under one outer key, with the methods of [`Collection`]. Created by [`Collection::nested`].
///
/// Its entries have their inner keys.
#[derive(Clone)]
pub struct Nested<'a> {
    all: &'a Collection,
    prefix: Vec<u8>,
}

impl Collection {
    /// Treats this collection as a map of collections, and returns the one under `outer`. Python's and C++'s `map_of`
    /// share its data.
    pub fn nested(&self, outer: &[u8]) -> Nested<'_> {
        Nested { all: self, prefix: prefix(outer) }
    }

    /// Returns the outer keys that have entries, in order.
    pub fn outer_keys(&self) -> Result<Vec<Vec<u8>>> {
        let mut keys = Vec::from_iter(self.keys(b"")?.filter_map(|key| Some(split(&key)?.0)));
        keys.dedup();
        Ok(keys)
    }
}

impl Nested<'_> {
    /// Returns the composite key, for the other calls of the collection. That of "" is the prefix of all.
    pub fn key(&self, inner: &[u8]) -> Vec<u8> {
        [&self.prefix, inner].concat()
    }

    pub fn put(&self, key: &[u8], value: &[u8], ttl: Option<Duration>) -> Result<u64> {
        self.all.put(&self.key(key), value, ttl)
    }

    pub fn insert(&self, element: &[u8], ttl: Option<Duration>) -> Result<u64> {
        self.all.insert(&self.key(element), ttl)
    }

    pub fn add(&self, key: &[u8], number: i64) -> Result<u64> {
        self.all.add(&self.key(key), number)
    }

    pub fn delete(&self, key: &[u8]) -> Result<Option<u64>> {
        self.all.delete(&self.key(key))
    }

    /// Deletes all entries that this node has seen, in one write. Concurrent additions survive.
    pub fn clear(&self) -> Result<u64> {
        self.all.write_all(&[Write::new(&self.prefix, Operation::DeleteAll)])
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<DataEntry>> {
        self.all.read(&self.key(key), |view| self.inner(view))
    }

    /// Returns a snapshot of the entries, in key order.
    pub fn list(&self) -> Result<Vec<DataEntry>> {
        self.all.read_all(&self.prefix, |view| self.inner(view))
    }

    fn inner(&self, view: EntryView<'_>) -> DataEntry {
        let mut entry = DataEntry::from(view);
        entry.key = bruit_proto::blob::Blob::new(&entry.key[self.prefix.len()..]);
        entry
    }
}
