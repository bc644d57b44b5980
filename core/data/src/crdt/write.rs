//! Local writes, and the deltas that carry them.
//!
//! No other member can see a write before it is in a delta. Until then, a key that is overwritten keeps its dot, so
//! rapid writes to one key coalesce into one.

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

/// The target size of a delta. A single write may exceed it. Each delta delays later messages on the same links.
const DELTA_GOAL: usize = 32 << 10;

/// The maximum number of replaced dots in one write. Any others go into follow-up writes.
const REPLACED_MAX: usize = 1024;

/// The encoding overhead in a delta: per write, and per replaced value.
const AROUND_WRITE: usize = 64;

const AROUND_REPLACED: usize = 18;

/// One write that was not sent yet.
#[derive(Debug)]
pub(super) struct Unsent {
    pub seq: u64,
    pub key: Blob,
    pub replaced: Vec<Dot>,
}

/// A local value that was stored, and then replaced before it was sent. A crash can restore it and lose its successor.
/// If a delta had skipped it, other replicas would treat it as deleted, and the key would lose both it and the previous
/// value.
#[derive(Debug)]
pub(super) struct Superseded {
    value: Sibling,
    replaced: Vec<Dot>,
    by: u64,
}

impl Replica {
    /// Writes a value that replaces all locally visible ones, with the TTL `life`. Returns the write's number, for
    /// [`Replica::wait`]. On `E_TOO_BIG`, `E_LIMIT` or `E_UNSUPPORTED`, nothing changes.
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

    /// Deletes the locally observed values; concurrent writes survive. Returns `None` if there was no value.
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

    /// Records follow-up writes that complete earlier ones, so that waits for those cover them too.
    pub(super) fn on_consequence(&mut self) {
        self.is_send_due = true;
        self.peers.acks.raise_floor(self.next - 1);
    }

    /// The number of this replica's last write, or 0 if there is none.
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

    /// The key's value, if it is the only one and an unsealed local write. Such a value may change in place and keep
    /// its dot.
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
        // Inherit the replaced dots of any unsent write that this one replaces. Otherwise other replicas might receive
        // the first write without a value, and never the second.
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
            // Prune overwritten writes, so that repeated writes to a key do not exhaust memory while sending is
            // blocked.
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

    /// Returns the next delta to broadcast, and the number of its last write. Confirm it with [`Replica::sent`];
    /// otherwise the next call returns its writes again.
    pub fn next_delta(&mut self, now: Instant) -> Option<(Vec<u8>, u64)> {
        if !self.has_unsent() {
            return None;
        }
        self.seal(Some(now));
        Some(self.delta_from(now, self.first_unsent))
    }

    /// Builds a delta that starts at the unsent write `number`. Also returns the number of its last write.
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

    /// Finalizes all local writes, before they are sent or journaled. `now` is `None` if the opening is ending.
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

    /// The messages to send along with the delta that ends at write `last`.
    pub fn with_delta(&mut self, now: Now, last: u64) -> Vec<Outgoing> {
        let mut outgoing = Vec::new();
        self.peers.acks.ask_ahead(now, last, &mut outgoing);
        outgoing
    }

    /// Marks the writes up to `last` as sent. Returns how many were not marked before.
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

    /// Records that the journal has fsynced these writes, so that a crash can no longer lose them.
    pub fn on_journaled(&mut self, synced: &VersionVector) {
        self.superseded.retain(|_, kept| !synced.covers(self.tenure.dot(kept.by)));
        self.succession.tail.iter_mut().for_each(|tail| tail.trim(synced));
    }
}
