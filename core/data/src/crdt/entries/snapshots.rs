//! Key snapshots, which are read page by page and created in constant time.
//!
//! Before a key that a snapshot has not reached yet changes, the snapshot records whether it existed (copy on write).

use alloc::collections::BTreeMap;
use alloc::sync::{Arc, Weak};
use alloc::vec::Vec;

use super::Entries;
use bruit_base::blob::Blob;
use bruit_base::sorted::sort;
use bruit_base::time::Instant;

/// Keeps a snapshot alive.
#[derive(Debug)]
pub struct KeySnapshot(Arc<()>);

#[derive(Debug)]
pub(super) struct Snapshot {
    handle: Weak<()>,
    taken_at: Instant,
    prefix: Blob,
    /// The last key that was read.
    after: Option<Blob>,
    existed: BTreeMap<Blob, bool>,
}

impl Entries {
    pub(in crate::crdt) fn snapshot(&mut self, now: Instant, prefix: &[u8]) -> KeySnapshot {
        self.snapshots.retain(|snapshot| snapshot.handle.strong_count() > 0);
        let (handle, prefix) = (Arc::new(()), Blob::new(prefix));
        self.snapshots.push(Snapshot {
            handle: Arc::downgrade(&handle),
            taken_at: now,
            prefix,
            after: None,
            existed: BTreeMap::new(),
        });
        KeySnapshot(handle)
    }

    /// Scans up to `limit` entries, and returns the snapshot's keys among them, which may be none. Returns `None` at
    /// the end.
    pub(in crate::crdt) fn next_keys(&mut self, KeySnapshot(handle): &KeySnapshot, limit: usize) -> Option<Vec<Blob>> {
        let at = self.snapshots.iter().position(|snapshot| snapshot.handle.as_ptr() == Arc::as_ptr(handle))?;
        let mut snapshot = self.snapshots.swap_remove(at);
        let Snapshot { taken_at, prefix, after, existed, .. } = &mut snapshot;
        let entries = || self.scan(prefix, after.as_deref());
        let upto =
            entries().nth(limit).map(|entry| &entry.key).into_iter().chain(existed.keys().nth(limit)).min().cloned();
        let is_in = |key: &Blob| upto.as_ref().is_none_or(|upto| key <= upto);
        let unchanged =
            entries().take_while(|entry| is_in(&entry.key)).filter(|entry| !existed.contains_key(&entry.key));
        let mut keys: Vec<Blob> =
            unchanged.filter(|entry| entry.newest(*taken_at).is_some()).map(|entry| entry.key.clone()).collect();
        let sorted = keys.len();
        while let Some((key, was_there)) =
            existed.first_entry().filter(|first| is_in(first.key())).map(|first| first.remove_entry())
        {
            keys.extend(was_there.then_some(key));
        }
        if keys.len() > sorted {
            sort(&mut keys);
        }
        if upto.is_some() {
            self.snapshots.push(Snapshot { after: upto, ..snapshot });
        }
        Some(keys)
    }

    /// Call it before a key changes.
    #[inline]
    pub(super) fn preserve(&mut self, key: &[u8]) {
        if !self.snapshots.is_empty() {
            self.preserve_in_each(key);
        }
    }

    #[cold]
    fn preserve_in_each(&mut self, key: &[u8]) {
        let mut snapshots = core::mem::take(&mut self.snapshots);
        snapshots.retain(|snapshot| snapshot.handle.strong_count() > 0);
        for one in snapshots.iter_mut().filter(|one| key.starts_with(&one.prefix) && one.after.as_deref() < Some(key)) {
            one.existed
                .entry(Blob::new(key))
                .or_insert_with(|| self.get(key).is_some_and(|entry| entry.newest(one.taken_at).is_some()));
        }
        self.snapshots = snapshots;
    }

    /// Call it when a change leaves a key without an entry, so that transient keys leak no memory.
    pub(super) fn on_absent(&mut self, key: &[u8]) {
        for snapshot in self.snapshots.iter_mut().filter(|snapshot| snapshot.existed.get(key) == Some(&false)) {
            snapshot.existed.remove(key);
        }
    }
}
