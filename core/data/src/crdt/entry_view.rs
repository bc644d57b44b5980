//! The entries of a collection as applications see them.

use alloc::vec::Vec;

use super::entries::{Entry, KeySnapshot, Value};
use super::replica::{Item, Kind, Replica};
use super::tenure::Tenure;
use bruit_base::blob::Blob;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::NodeName;
use bruit_base::time::Instant;

/// A copy of one entry of a collection.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DataEntry {
    pub key: Blob,
    /// `None` for counters and set elements.
    pub value: Option<Blob>,
    /// The value of a counter.
    pub number: i64,
    /// The value's version, which is the same on all members. Later writes have higher versions.
    pub version: u64,
    /// The member that wrote the value, if known. For a counter, one of the members that added to it.
    pub member: Option<NodeName>,
    pub is_own: bool,
}

/// A borrowed entry, passed to the closure of `Collection::read`.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct EntryView<'a> {
    pub key: &'a Blob,
    /// See [`DataEntry`] for the meaning of the fields.
    pub value: Option<&'a Blob>,
    pub number: i64,
    pub version: u64,
    pub member: Option<&'a NodeName>,
    pub is_own: bool,
}

impl From<EntryView<'_>> for DataEntry {
    #[inline]
    fn from(view: EntryView<'_>) -> DataEntry {
        let EntryView { key, value, number, version, member, is_own } = view;
        let (key, value, member) = (key.clone(), value.cloned(), member.cloned());
        DataEntry { key, value, number, version, member, is_own }
    }
}

impl DataEntry {
    #[inline]
    pub fn view(&self) -> EntryView<'_> {
        let DataEntry { key, value, number, version, member, is_own } = self;
        let (value, member) = (value.as_ref(), member.as_ref());
        EntryView { key, value, number: *number, version: *version, member, is_own: *is_own }
    }
}

impl Replica {
    /// Returns the entry as readers see it, or `None` if it has expired. Reading the clock costs more than the lookup,
    /// so it is read only for values with a TTL.
    #[inline]
    pub fn view<'a>(&'a self, entry: &'a Entry, now: impl FnOnce() -> Instant) -> Option<EntryView<'a>> {
        let now = if entry.expires() { now() } else { Instant::ZERO };
        let newest = entry.newest(now)?;
        let value = if let Value::Bytes(bytes) = &newest.value { Some(bytes) } else { None };
        let (member, is_own) = (self.name(newest.dot), Tenure::of(newest.dot) == self.tenure);
        let number = if now > Instant::ZERO { entry.number_at(now) } else { entry.number() };
        Some(EntryView { key: &entry.key, value, number, version: newest.stamp.0, member, is_own })
    }

    /// Begins a snapshot of the keys with that prefix, in constant time.
    pub fn snapshot(&mut self, now: Instant, prefix: &[u8]) -> KeySnapshot {
        self.entries.snapshot(now, prefix)
    }

    /// The next page of a snapshot, which may be empty. `None` at its end.
    pub fn next_keys(&mut self, snapshot: &KeySnapshot, limit: usize) -> Option<Vec<Blob>> {
        self.entries.next_keys(snapshot, limit)
    }

    /// Describes one of the [siblings](Replica::siblings) of a key.
    pub fn data_entry(&self, item: Item) -> DataEntry {
        let Item { key, value, stamp, dot } = item;
        let (value, number) = match value {
            Value::Bytes(bytes) => (Some(bytes), 0),
            Value::Number(number) => (None, number),
        };
        let member = self.name(dot).cloned();
        DataEntry { key, value, number, version: stamp.0, member, is_own: Tenure::of(dot) == self.tenure }
    }
}

impl Kind {
    /// `E_UNSUPPORTED` for a text, whose entries are internal.
    #[inline]
    pub fn check_keys(self) -> Result<()> {
        if self != Kind::Text {
            return Ok(());
        }
        Err(Error::new(Code::Unsupported, "a text has no keys: expected a map, set or counter"))
    }
}
