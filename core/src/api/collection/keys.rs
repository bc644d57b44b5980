//! Reads the keys of a large collection without copying them all.

use super::{Collection, DataEntry, Handle};
use bruit_os::clock;
use bruit_proto::blob::Blob;
use bruit_proto::error::Result;
use bruit_proto::executor::collections::CollectionLock;

/// How many keys an iterator reads under one lock. Not derived.
const PAGE: usize = 256;

impl Collection {
    /// Iterates over a snapshot of the keys that start with `prefix`, in key order. It starts in constant time. Until
    /// it ends or is dropped, it takes memory for each key ahead of it that changes.
    pub fn keys(&self, prefix: &[u8]) -> Result<impl Iterator<Item = Blob> + Send + Sync + use<>> {
        self.0.node.check()?;
        self.kind().check_keys()?;
        let opened = self.0.opened.clone();
        let snapshot = opened.lock(|session| session.replica.snapshot(clock::mono(), prefix));
        let mut pages = std::iter::from_fn(move || opened.lock(|session| session.replica.next_keys(&snapshot, PAGE)));
        // A small snapshot ends here, and costs later writes nothing.
        Ok(pages.next().into_iter().chain(pages).flatten())
    }

    /// Returns up to `limit` entries in key order, from the key `first` up to `end`, which is excluded. `None` has no
    /// end.
    pub fn range(&self, first: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<DataEntry>> {
        let Handle { node, opened, .. } = &*self.0;
        node.check()?;
        self.kind().check_keys()?;
        let now = clock::mono();
        Ok(opened.read_range(node, &[], limit, |replica| {
            let entries =
                replica.entries().starting_at(first).take_while(|entry| end.is_none_or(|end| *entry.key < *end));
            entries.filter_map(|entry| replica.view(entry, || now)).take(limit).map(DataEntry::from).collect()
        }))
    }
}
