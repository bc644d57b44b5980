//! Atomic write batches.
//!
//! All writes are validated before the first is applied, so nothing is ever rolled back. Atomicity holds only on this
//! replica, under one lock. Other replicas receive the writes with the next deltas, and may briefly see part of a
//! batch.

use alloc::format;
use alloc::vec::Vec;

use super::counter::plus;
use super::early::Scope;
use super::entries::Value;
use super::quota::Growth;
use super::replica::{Kind, Replica};
use bruit_base::blob::Blob;
use bruit_base::error::{Code, Error, Result};
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Now};

/// One write in a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Write<'a> {
    pub key: &'a [u8],
    pub operation: Operation<'a>,
    /// The TTL. Only for [`Operation::Put`] and [`Operation::Insert`].
    pub life: Option<Duration>,
    /// Write only if the key has this version in the local replica; 0 requires that it has no value. For maps and sets.
    pub if_version: Option<u64>,
    /// The value lasts while this node is alive and has the collection open. It replaces only this node's values, and
    /// no other member can replace or delete it. For [`Operation::Put`] and [`Operation::Insert`] without a TTL.
    pub is_ephemeral: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Operation<'a> {
    /// Sets the value of a key in a map.
    Put(&'a [u8]),
    /// Adds the key to a set, as an element.
    Insert,
    /// Adds to a counter.
    Add(i64),
    /// Deletes a key of a map, or an element of a set.
    Delete,
    /// Deletes all keys with this prefix, also in counters. Values and additions that this replica has not seen
    /// survive. If a member adds to a counter's key concurrently, all of that member's additions to the key survive.
    DeleteAll,
    /// Like `DeleteAll`, for exactly this key.
    Clear,
}

impl<'a> Write<'a> {
    pub fn new(key: &'a [u8], operation: Operation<'a>) -> Write<'a> {
        Write { key, operation, life: None, if_version: None, is_ephemeral: false }
    }
}

/// The pending effects of the writes validated so far.
#[derive(Default)]
struct Planned<'a> {
    growth: Growth,
    /// The length of the longest value for each key.
    longest: SortedMap<&'a [u8], usize>,
    /// This writer's parts of a counter.
    parts: SortedMap<&'a [u8], i64>,
}

impl Replica {
    /// Applies all writes in order. Version conditions are checked before the first write. Returns the number of the
    /// last write, for [`Replica::wait`]. `gone` receives the keys that [`Operation::DeleteAll`] has deleted.
    ///
    /// Returns `E_CHANGED` if a key has a different version, or an error of [`Replica::put`], [`Replica::insert`],
    /// [`Replica::add`] or [`Replica::delete`]. On error, nothing changes.
    pub fn write_all(&mut self, now: Now, writes: &[Write<'_>], gone: &mut Vec<Blob>) -> Result<u64> {
        let mut planned = Planned::default();
        for (n, write) in writes.iter().enumerate() {
            self.check_write(now, write, &mut planned).map_err(|e| match writes.len() {
                1 => e,
                _ => Error { text: format!("writes[{n}]: {}", e.text), ..e },
            })?;
        }
        for Write { key, operation, life, is_ephemeral, .. } in writes {
            match operation {
                Operation::Put(value) if *is_ephemeral => self.put_ephemeral(now, key, Value::Bytes(Blob::new(value))),
                Operation::Insert if *is_ephemeral => self.put_ephemeral(now, key, Value::Number(0)),
                Operation::Put(value) => self.put_value(now, key, *life, || Value::Bytes(Blob::new(value))),
                Operation::Insert => self.put_value(now, key, *life, || Value::Number(0)),
                Operation::Add(number) => {
                    let (own, before) = self.own_part(now.mono, key);
                    // The sums were checked for overflow, though without accounting for the batch's deletions.
                    self.set_own_part(now, key, own, before.wrapping_add(*number))
                }
                Operation::Delete | Operation::Clear => {
                    let seq = self.remove(now, key);
                    self.on_deletion(now, Scope::Key, key);
                    seq
                }
                Operation::DeleteAll => {
                    let first = gone.len();
                    gone.extend(self.entries.with_prefix(key).map(|entry| entry.key.clone()));
                    gone[first..].iter().for_each(|key| _ = self.remove(now, key));
                    self.on_deletion(now, Scope::Prefix, key);
                    self.last_write()
                }
            };
        }
        Ok(self.last_write())
    }

    fn check_write<'a>(&self, now: Now, write: &Write<'a>, planned: &mut Planned<'a>) -> Result<()> {
        let &Write { key, operation, life, if_version, is_ephemeral } = write;
        let value = match operation {
            Operation::Put(value) => {
                self.must_be(Kind::Map, "a value")?;
                value.len()
            }
            Operation::Insert => {
                self.must_be(Kind::Set, "an element")?;
                0
            }
            Operation::Add(number) => {
                self.must_be(Kind::Counter, "a number")?;
                let before = planned.parts.get(key).copied().unwrap_or_else(|| self.own_part(now.mono, key).1);
                planned.parts.insert(key, plus(before, number)?);
                0
            }
            Operation::Delete => {
                self.must_delete()?;
                0
            }
            Operation::DeleteAll if if_version.is_some() => {
                let text = "a version check needs a single key, not a prefix; nothing changed";
                return Err(Error::new(Code::Unsupported, text));
            }
            Operation::DeleteAll | Operation::Clear => self.settings.kind.check_keys().map(|()| 0)?,
        };
        let is_deletion = matches!(operation, Operation::Delete | Operation::DeleteAll | Operation::Clear);
        if is_deletion {
            self.check_intent(key)?;
        }
        if is_ephemeral && (life.is_some() || !matches!(operation, Operation::Put(_) | Operation::Insert)) {
            let text = "only a map value or a set element without a TTL can be ephemeral; nothing changed";
            return Err(Error::new(Code::Unsupported, text));
        }
        if life.is_some() && (is_deletion || matches!(operation, Operation::Add(_))) {
            let text = "only a map value or a set element can have a lifetime (TTL); nothing changed";
            return Err(Error::new(Code::Unsupported, text));
        }
        if !is_deletion && planned.longest.get(key).is_none_or(|&longest| longest < value) {
            self.must_fit(key, value, planned.growth)?;
            let Growth { all, own } = self.growth(key, value);
            planned.growth = Growth { all: planned.growth.all + all, own: planned.growth.own + own };
            planned.longest.insert(key, value);
        }
        if_version.map_or(Ok(()), |version| self.must_have(now, key, version))
    }

    fn must_have(&self, now: Now, key: &[u8], version: u64) -> Result<()> {
        if self.settings.kind == Kind::Counter {
            let text = "a counter has no versions, so its writes cannot be conditional; nothing changed";
            return Err(Error::new(Code::Unsupported, text));
        }
        let found = self.get(now.mono, key).map_or(0, |item| item.stamp.0);
        if found == version {
            return Ok(());
        }
        let text = format!("the key has version {found} here, and not {version}; nothing changed");
        Err(Error::new(Code::Changed, text))
    }
}
