//! Own writes, and the deltas in which they leave.
//!
//! Until a write is in a delta nobody else can have seen it. So a key that is written again keeps its dot until then, and many
//! quick writes to one key are one write to the others.

use alloc::format;
use alloc::vec::Vec;

use super::early::Scope;
use super::entries::{Replaced, Sibling, Value, end_of};
use super::messages::DeltaWriter;
use super::quota::Growth;
use super::replica::{Kind, Outgoing, Replica, stored};
use super::ttl::forget_lifetime;
use crate::replication::version_vector::{Dot, VersionVector};
use bruit_base::blob::Blob;
use bruit_base::error::{Code, Error, Result};
use bruit_base::time::{Duration, Instant, Now};

/// Writes share a delta up to this size. A single write may be larger. What follows on the same links waits for each delta.
const DELTA_GOAL: usize = 32 << 10;

/// How many values one write names at most. Further ones are named by writes after it.
const REPLACED_MAX: usize = 1024;

/// What a delta takes besides keys and values: for one write, and for each value that it replaces.
const AROUND_WRITE: usize = 64;

const AROUND_REPLACED: usize = 18;

/// One write that was not sent yet.
#[derive(Debug)]
pub(super) struct Unsent {
    pub seq: u64,
    pub key: Blob,
    pub replaced: Vec<Dot>,
}

/// An own value that was stored, and then replaced before it was sent. A crash can bring it back, and lose its successor. If a delta
/// had skipped it, the others would take it for deleted, and the key would lose both it and the value before it.
#[derive(Debug)]
pub(super) struct Superseded {
    value: Sibling,
    replaced: Vec<Dot>,
    by: u64,
}

impl Replica {
    /// Writes a value, and replaces all that are seen here. It expires after `life`. Returns the write's number, for
    /// [`Replica::wait`]. `E_TOO_BIG`, `E_LIMIT`, `E_UNSUPPORTED`: nothing changed.
    pub fn put(&mut self, now: Now, key: &[u8], value: &[u8], life: Option<Duration>) -> Result<u64> {
        self.must_be(Kind::Map, "a value")?;
        self.must_fit(key, value.len(), Growth::default())?;
        Ok(self.put_value(now, key, life, || Value::Bytes(Blob::new(value))))
    }

    /// Adds an element to a set.
    pub fn insert(&mut self, now: Now, element: &[u8], life: Option<Duration>) -> Result<u64> {
        self.must_be(Kind::Set, "an element")?;
        self.must_fit(element, 0, Growth::default())?;
        Ok(self.put_value(now, element, life, || Value::Number(0)))
    }

    pub(super) fn put_value(
        &mut self,
        now: Now,
        key: &[u8],
        life: Option<Duration>,
        value: impl FnOnce() -> Value,
    ) -> u64 {
        let until = end_of(now.mono, life);
        self.ephemerals.release(key);
        let private = self.private(key);
        if let Some((dot, stamp, before)) = private.map(|first| (first.dot, first.stamp, first.until)) {
            let stamp = self.clock.stamp_from(self.clock.physical(now), stamp);
            self.lifetimes.remove(&(before, dot));
            self.entries.change_first(key, |first| {
                (first.stamp, first.until, first.value) = (stamp, until, value());
            });
            self.expires(until, dot, key);
            self.early.on_put(self.clock.last(), self.tenure);
            return self.tenure.number(dot).expect("it is private");
        }
        let seq = self.write(now, key, Replaced::AllFor(self.owner()), Some((until, value())));
        self.expires(until, self.tenure.dot(seq), key);
        self.early.on_put(self.clock.last(), self.tenure);
        seq
    }

    /// Deletes what is seen here, and nothing that another member writes at the same time. `None`: there was nothing.
    pub fn delete(&mut self, now: Now, key: &[u8]) -> Result<Option<u64>> {
        self.must_delete()?;
        self.check_intent(key)?;
        let is_deleted = |value: &Sibling| value.is_shown(now.mono) && Replaced::AllFor(self.owner()).has(value);
        let is_there = self.entries.get(key).is_some_and(|entry| entry.siblings().any(is_deleted));
        let seq = self.remove(now, key);
        self.on_deletion(now, Scope::Key, key);
        Ok(is_there.then_some(seq))
    }

    pub(super) fn remove(&mut self, now: Now, key: &[u8]) -> u64 {
        self.ephemerals.release(key);
        self.write(now, key, Replaced::AllFor(self.owner()), None)
    }

    /// The replica has made writes that complete earlier ones, so waits for those must cover them.
    pub(super) fn on_consequence(&mut self) {
        self.is_send_due = true;
        self.peers.acks.raise_floor(self.next - 1);
    }

    /// The number of this replica's last write; 0: it has written nothing.
    pub fn last_write(&self) -> u64 {
        self.next - 1
    }

    pub(super) fn must_be(&self, kind: Kind, what: &str) -> Result<()> {
        if self.settings.kind == kind {
            return Ok(());
        }
        let text = format!("{what} cannot be written to a {}; nothing changed", self.settings.kind.name());
        Err(Error::new(Code::Unsupported, text))
    }

    pub(super) fn must_delete(&self) -> Result<()> {
        match self.settings.kind {
            Kind::Counter => {}
            Kind::Text => return self.must_be(Kind::Map, "a deletion"),
            _ => return Ok(()),
        }
        let text = "a counter's key cannot be deleted, because additions would be lost; clear it, or add the negative; nothing changed";
        Err(Error::new(Code::Unsupported, text))
    }

    /// The value that this replica wrote last at a key, if nobody else can have seen it. It may change and keep its dot.
    fn private(&self, key: &[u8]) -> Option<&Sibling> {
        let entry = self.entries.get(key)?;
        let first = entry.first();
        (self.tenure.number(first.dot) >= Some(self.sealed) && entry.siblings().count() == 1).then_some(first)
    }

    pub(super) fn write(
        &mut self,
        now: Now,
        key: &[u8],
        replaced: Replaced<'_>,
        value: Option<(Instant, Value)>,
    ) -> u64 {
        let (tenure, seq, sealed) = (self.tenure, self.next, self.sealed);
        let (mut known, clock, is_value) = (Vec::new(), &mut self.clock, value.is_some());
        let on_gone = |gone: &Sibling| {
            forget_lifetime(&mut self.lifetimes, gone);
            if tenure.number(gone.dot) < Some(sealed) {
                known.push(gone.dot);
            }
            if let Some(number) = tenure.number(gone.dot).filter(|seq| (self.first_unsent..self.stored).contains(seq)) {
                self.superseded.insert(number, Superseded { value: gone.clone(), replaced: Vec::new(), by: seq });
            }
        };
        let key = self.entries.replace(key, true, replaced, on_gone, |highest| {
            let (until, value) = value?;
            Some(Sibling { dot: tenure.dot(seq), stamp: clock.stamp_from(clock.physical(now), highest), until, value })
        });
        if let Some(key) = key.as_ref().filter(|_| self.orphans.are_expected()) {
            self.bury(key, &known);
        }
        // What a write would have replaced that was not sent yet, this one replaces. Otherwise others might get the first one
        // without a value, and never the second.
        let unsent = known.iter().filter_map(|&dot| tenure.number(dot)).filter(|&seq| seq >= self.first_unsent);
        let unsent = unsent.filter_map(|seq| self.unsent.binary_search_by_key(&seq, |unsent| unsent.seq).ok());
        for at in unsent.collect::<Vec<_>>() {
            let unsent = &mut self.unsent[at];
            self.superseded.entry(unsent.seq).and_modify(|kept| kept.replaced.clone_from(&unsent.replaced));
            known.append(&mut unsent.replaced);
        }
        // If no other member has seen a value, its deletion need not be sent.
        if let Some(key) = key.filter(|_| is_value || !known.is_empty()) {
            let mut rest = known.split_off(known.len().min(REPLACED_MAX));
            self.note_unsent(key.clone(), known);
            while !rest.is_empty() {
                let next = rest.split_off(rest.len().min(REPLACED_MAX));
                self.note_unsent(key.clone(), rest);
                rest = next;
            }
        }
        if self.next > seq { seq } else { seq - 1 }
    }

    pub(super) fn note_unsent(&mut self, key: Blob, replaced: Vec<Dot>) {
        self.unsent.push_back(Unsent { seq: self.next, key, replaced });
        self.next += 1;
        if self.unsent.len() >= self.tidy_at {
            // While nothing can be sent, keys that are written again and again must not fill the memory.
            let (entries, tenure) = (&self.entries, self.tenure);
            self.unsent.retain(|u| {
                !u.replaced.is_empty()
                    || self.superseded.contains_key(&u.seq)
                    || entries.value(&u.key, tenure.dot(u.seq)).is_some()
            });
            self.tidy_at = 1024.max(2 * self.unsent.len());
        }
    }

    pub fn has_unsent(&self) -> bool {
        self.first_unsent < self.next
    }

    /// The next delta to broadcast, and the number of its last write. [`Replica::sent`] says that it has left; otherwise the next
    /// call returns its writes again.
    pub fn next_delta(&mut self, now: Instant) -> Option<(Vec<u8>, u64)> {
        if !self.has_unsent() {
            return None;
        }
        self.seal(Some(now));
        Some(self.delta_from(now, self.first_unsent))
    }

    /// A delta that begins with an unsent write, and the number of its last one.
    pub(super) fn delta_from(&self, now: Instant, number: u64) -> (Vec<u8>, u64) {
        let first = if number == 1 { self.inherited().seq + 1 } else { self.tenure.dot(number).seq };
        let mut delta = DeltaWriter::new(self.settings.id, self.tenure.writer(), first);
        let mut last = self.next - 1;
        for Unsent { seq, key, replaced } in self.unsent.range(self.unsent.partition_point(|one| one.seq < number)..) {
            let dot = self.tenure.dot(*seq);
            let (value, replaced) = match self.superseded.get(seq) {
                Some(kept) => (Some(&kept.value), &kept.replaced),
                None => (self.entries.value(key, dot), replaced),
            };
            if value.is_none() && replaced.is_empty() {
                continue;
            }
            let stored = value.map(|value| stored(value, now));
            let len = value.map_or(0, |value| value.value.size());
            let len = delta.bytes() + key.len() + len + AROUND_WRITE + AROUND_REPLACED * replaced.len();
            if len > DELTA_GOAL && !delta.is_empty() {
                last = seq - 1;
                break;
            }
            value.into_iter().for_each(|value| self.pack_own_proof(key, value, &mut delta.proofs));
            delta.write(dot.seq, key, replaced.iter().copied(), stored);
        }
        (delta.finish(self.tenure.dot(last).seq), last)
    }

    /// Gives all own writes their final values, before they leave in a delta or go to disk. `None`: the opening is ending.
    #[inline]
    pub(super) fn seal(&mut self, now: Option<Instant>) {
        self.write_text();
        if self.sealed < self.next {
            self.choose_id();
            self.sign_unsealed();
            let deltas = now.map(|now| self.tail_deltas(now)).unwrap_or_default();
            self.sealed = self.next;
            let last = self.tenure.dot(self.next - 1);
            self.succession.on_sealed(last, deltas);
            self.learn(last);
        }
    }

    /// What has to leave with the delta whose last write this is.
    pub fn with_delta(&mut self, now: Now, last: u64) -> Vec<Outgoing> {
        let mut outgoing = Vec::new();
        self.peers.acks.ask_ahead(now, last, &mut outgoing);
        outgoing
    }

    /// Returns how many writes have left.
    pub fn sent(&mut self, last: u64) -> u64 {
        let count = (last + 1).saturating_sub(self.first_unsent);
        self.first_unsent += count;
        self.peers.acks.sent(last);
        while self.unsent.front().is_some_and(|unsent| unsent.seq <= last) {
            self.unsent.pop_front();
        }
        while let Some(sent) = self.superseded.first_entry().filter(|first| *first.key() <= last) {
            sent.remove();
        }
        if self.unsent.is_empty() {
            self.unsent.shrink_to(1024);
            self.tidy_at = 1024;
        }
        count
    }

    /// The journal has fsynced these writes, so a crash cannot lose them any more.
    pub fn on_journaled(&mut self, synced: &VersionVector) {
        self.superseded.retain(|_, kept| !synced.covers(self.tenure.dot(kept.by)));
        self.succession.tail.iter_mut().for_each(|tail| tail.trim(synced));
    }
}
