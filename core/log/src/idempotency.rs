//! The idempotency keys of a log's recent events.
//!
//! An event carries the hash of its key. A member loads the hashes from its store only when it appends with a key, so
//! other logs pay nothing.
//!
//! Repeating another writer's key stores a small internal record, which takes a sequence number. Without `one_order`, a
//! projection counts that record in `missing`.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;
use core::ops::Range;

use siphasher::sip128::SipHasher24;

use super::record::{Record, Tag};
use super::replica::Log;
use super::store::{Found, Store, Stored};
use bruit_base::error::{Code, Error, Result};
use bruit_data::replication::version_vector::Dot;

/// The deduplication window: it covers at least this many of the last retained events, and holds at most twice as many
/// keys.
const WINDOW: usize = 500_000;

/// How many keys are added per acquisition of the log's lock.
const PAGE: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key(pub [u8; 16]);

#[derive(Debug, Default)]
pub struct Keys {
    /// The store has been read up to this position.
    position: u64,
    newer: BTreeMap<Key, Dot>,
    older: BTreeMap<Key, Dot>,
    /// The events of `older` lie before this position.
    older_end: u64,
}

impl Key {
    pub fn new(key: &[u8]) -> Result<Key> {
        if (1..=1024).contains(&key.len()) {
            return Ok(Key(SipHasher24::new().hash(key).as_bytes()));
        }
        Err(Error::new(
            Code::Invalid,
            format!("the idempotency key has {} bytes: expected 1 to 1024; nothing was added", key.len()),
        ))
    }
}

impl Keys {
    pub fn get(&self, key: Key) -> Option<Dot> {
        self.newer.get(&key).or(self.older.get(&key)).copied()
    }

    pub fn unread(&self, log: &Log) -> Range<u64> {
        let (end, is_far) = (log.range().end, |end: u64| end.saturating_sub(self.position) > WINDOW as u64);
        self.position.max(if is_far(end) { log.index.seek_last(WINDOW as u64) } else { 0 })..end
    }

    /// Adds the result of [`read`]. Retention has removed the records before `retained`.
    pub fn extend(&mut self, keys: &[(Key, Dot)], end: u64, retained: u64) {
        if self.newer.len() >= WINDOW || self.older_end <= retained {
            (self.older, self.older_end) = (core::mem::take(&mut self.newer), self.position);
        }
        self.newer.extend(keys.iter().copied());
        self.position = self.position.max(end);
    }
}

/// Returns the first page of keys in a range, and the position at which to continue.
pub fn read(store: &dyn Store, Range { start, mut end }: Range<u64>) -> Stored<(Vec<(Key, Dot)>, u64)> {
    let mut keys = Vec::new();
    store.read(start, &mut |position, found| {
        if keys.len() == PAGE {
            end = end.min(position);
        }
        if let (Found::Record(bytes), true) = (found, position < end)
            && let Ok(Record::Event(event) | Record::Withheld(event)) = Record::read(bytes)
            && let Tag::Key(hash) = event.tag
        {
            keys.extend(hash.try_into().map(|hash| (Key(hash), event.dot)));
        }
        position + 1 < end
    })?;
    Ok((keys, end))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bruit_data::replication::version_vector::Writer;

    #[test]
    fn keys_are_known_while_their_events_are_retained_and_forgotten_soon_after() {
        const KEPT: u64 = 100;
        let (mut keys, key) = (Keys::default(), |position: u64| Key::new(&position.to_be_bytes()).unwrap());
        for position in 0..10 * KEPT {
            let retained = position.saturating_sub(KEPT);
            keys.extend(&[(key(position), Dot { writer: Writer::MIN, seq: position + 1 })], position + 1, retained);
            assert!((retained..=position).all(|kept| keys.get(key(kept)).is_some()));
            assert!(keys.newer.len() + keys.older.len() <= 2 * KEPT as usize);
        }
    }
}
