//! Writes before the first sync, which must replace values that have not arrived yet.
//!
//! Such a write is an ordinary one, and also leaves an [`Intent`]. When an *older* value arrives that an intent covers,
//! the replica deletes it with another ordinary write. So the wire format is unchanged, and a long-isolated node cannot
//! erase later writes.
//!
//! | early write | replaces the values written before |
//! |---|---|
//! | a deletion | that deletion |
//! | a put | the opening. Later ones are concurrent, and stay as siblings. |
//! | either, on a node with no seeds and no members | the node's start: it is a cluster of its own, which may merge with another |
//!
//! Intents are journaled, and end once the replica has synced with the replica set.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::clock::Stamp;
use super::entries::{Entry, Replaced, Sibling};
use super::mutants::Mutant;
use super::replica::{Outcome, Replica};
use super::tenure::Tenure;
use crate::replication::version_vector::Dot;
use bruit_base::blob::Blob;
use bruit_base::error::{Code, Error, Result};
use bruit_base::rng::mix;
use bruit_base::time::{Instant, Now, Wall};

/// The memory overhead of an intent, excluding its key.
const INTENT_WEIGHT: usize = 96;

/// What an intent covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Scope {
    Key,
    Prefix,
    /// One opening's puts up to the stamp, so a bulk load needs only one intent. Its key is the first put's stamp, a
    /// [`tag`] and the opening's time. Earlier releases omit the tag, and skip it when they read.
    Puts,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Intent {
    pub stamp: Stamp,
    /// The [`Early::version`] with which it last changed.
    pub version: u64,
}

#[derive(Debug, Default)]
pub(super) struct Early {
    opened: Stamp,
    /// The node's start time, if it was deliberately standalone when the collection opened.
    alone_since: Option<Stamp>,
    is_recording: bool,
    first_put: Option<Stamp>,
    /// Indexed by [`Scope`].
    intents: [BTreeMap<Blob, Intent>; 3],
    prefix_lengths: BTreeSet<usize>,
    bytes: usize,
    version: u64,
}

impl Early {
    pub fn is_alone(&self) -> bool {
        self.alone_since.is_some()
    }

    #[inline]
    pub fn is_active(&self) -> bool {
        self.version > 0
    }

    pub fn has_deletions(&self) -> bool {
        self.intents[..Scope::Puts as usize].iter().any(|intents| !intents.is_empty())
    }

    /// Increases with each change that the journal must record. 0 if there is nothing to record.
    pub fn version(&self) -> u64 {
        if self.is_alone() { 0 } else { self.version }
    }

    pub fn iter(&self) -> impl Iterator<Item = (Scope, &Blob, Intent)> {
        let scopes = [Scope::Key, Scope::Prefix, Scope::Puts].into_iter().zip(&self.intents);
        scopes.flat_map(|(scope, intents)| intents.iter().map(move |(key, &intent)| (scope, key, intent)))
    }

    pub fn add(&mut self, scope: Scope, key: &[u8], stamp: Stamp) {
        self.version += 1;
        let intent = self.intents[scope as usize].entry(Blob::new(key)).or_insert_with(|| {
            self.bytes += INTENT_WEIGHT + key.len();
            Intent { stamp, version: 0 }
        });
        *intent = Intent { stamp: stamp.max(intent.stamp), version: self.version };
        self.prefix_lengths.extend((scope == Scope::Prefix).then_some(key.len()));
    }

    pub fn clear(&mut self) {
        (self.intents, self.prefix_lengths, self.bytes, self.version) = Default::default();
    }

    #[inline]
    pub fn on_put(&mut self, stamp: Stamp, tenure: Tenure) {
        if self.is_recording {
            let first = *self.first_put.get_or_insert(stamp);
            self.add(Scope::Puts, self.puts_key(first, tenure).as_flattened(), stamp);
        }
    }

    /// Moves this opening's puts to another tenure.
    pub fn relabel(&mut self, old: Tenure, new: Tenure) {
        if let Some(first) = self.first_put
            && let Some(last) = self.stamp(Scope::Puts, self.puts_key(first, old).as_flattened())
        {
            self.add(Scope::Puts, self.puts_key(first, new).as_flattened(), last);
        }
    }

    fn puts_key(&self, first: Stamp, tenure: Tenure) -> [[u8; 8]; 3] {
        [first.0.to_be_bytes(), tag(tenure), self.opened.0.to_be_bytes()]
    }

    /// If this member's value is an early put, returns when its opening began. `is_own`: the current opening wrote it.
    fn opening_of(&self, put: &Sibling, is_own: bool) -> Option<Stamp> {
        self.intents[Scope::Puts as usize].iter().find_map(|(key, last)| {
            let [first, opened] =
                [key.first_chunk()?, key.last_chunk()?].map(|bytes| Stamp(u64::from_be_bytes(*bytes)));
            // The stamps of two openings overlap if the earlier one has followed a fast clock.
            let is_same_opening = match key.as_chunks() {
                ([_, tagged, _], _) => *tagged == tag(Tenure::of(put.dot)),
                _ => !is_own,
            };
            ((first..=last.stamp).contains(&put.stamp) && is_same_opening).then_some(opened)
        })
    }

    fn stamp(&self, scope: Scope, key: &[u8]) -> Option<Stamp> {
        self.intents[scope as usize].get(key).map(|intent| intent.stamp)
    }

    fn deleted_before(&self, key: &[u8]) -> Option<Stamp> {
        let prefixes =
            self.prefix_lengths.range(..=key.len()).filter_map(|&len| self.stamp(Scope::Prefix, &key[..len]));
        prefixes.chain(self.stamp(Scope::Key, key)).max()
    }
}

/// Identifies the opening of an intent.
fn tag(tenure: Tenure) -> [u8; 8] {
    let Dot { writer, seq } = tenure.dot(0);
    (writer.get() ^ mix(seq)).to_be_bytes()
}

impl Replica {
    /// Call it after loading. `alone_since`: the start of a node that has neither seeds nor members.
    pub fn on_opened(&mut self, now: Now, alone_since: Option<Wall>) {
        let is_alone = !self.early.is_active() && !self.peers.acks.replicas.has_seats();
        self.early.alone_since = alone_since.filter(|_| is_alone).map(Stamp::of);
        self.early.opened = self.early.alone_since.unwrap_or(self.clock.physical(now));
        self.early.is_recording = !self.rules.lack(Mutant::ForgetsEarlyWrites);
        if self.early.has_deletions() {
            self.await_first_sync();
        }
    }

    /// Returns `E_LIMIT` if a deletion could take effect only through an intent, and the intents are at their size
    /// limit.
    pub(super) fn check_intent(&self, prefix: &[u8]) -> Result<()> {
        if !self.early.is_recording || self.has_room_for_intent() || self.entries.with_prefix(prefix).next().is_some() {
            return Ok(());
        }
        let text = "deletions that wait for the first sync exceed collection_bytes; check the seeds; nothing changed";
        Err(Error::new(Code::Limit, text))
    }

    fn has_room_for_intent(&self) -> bool {
        self.early.bytes < self.settings.bytes_max
    }

    /// Call it after each deletion by the application.
    #[inline]
    pub(super) fn on_deletion(&mut self, now: Now, scope: Scope, key: &[u8]) {
        if self.early.is_recording && self.has_room_for_intent() && key.len() <= super::messages::KEY_MAX {
            let alone_since = self.early.alone_since.filter(|_| self.peers.live().next().is_none());
            self.early.add(scope, key, alone_since.unwrap_or(self.clock.physical(now)));
            self.await_first_sync();
        }
    }

    /// Makes waits and the hand-over cover the deletions that the first sync will cause. They need a write, even an
    /// empty one.
    fn await_first_sync(&mut self) {
        self.next = self.next.max(2);
        self.peers.acks.suspend(true);
    }

    /// Call it before an expired value is deleted, so that the values that an early put replaced cannot reappear.
    pub(super) fn on_expiry(&mut self, key: &[u8]) {
        let entry = self.entries.get(key).filter(|_| self.early.is_active() && self.has_room_for_intent());
        if let Some(stamp) = entry.and_then(|entry| self.put_before(entry)) {
            self.early.add(Scope::Key, key, stamp);
        }
    }

    /// Deletes the changed values that intents cover. Runs after every step.
    pub(super) fn apply_intents(&mut self, now: Now, out: &Outcome) {
        self.early.is_recording &= !self.is_complete();
        if !self.early.is_active() {
            return;
        }
        for key in &out.changed {
            let older = self.entries.get(key).map(|entry| self.superseded(entry)).unwrap_or_default();
            if !older.is_empty() && !self.is_retired() {
                self.write(now, key, Replaced::These(&older), None);
                self.on_consequence();
            }
        }
        // A put already wins by its stamp, so it delays only the hand-over, and for at most half of its timeout.
        let is_awaited = self.early.has_deletions() || self.peers.acks.half_time().is_some_and(|half| now.mono < half);
        self.peers.acks.suspend(is_awaited && self.lacks_first_pull());
        if self.has_synced() {
            self.early.clear();
        }
    }

    /// When a hand-over stops waiting for the first sync.
    pub(super) fn intents_deadline(&self) -> Option<Instant> {
        self.peers.acks.half_time().filter(|_| self.peers.acks.is_suspended() && !self.early.has_deletions())
    }

    fn superseded(&self, entry: &Entry) -> Vec<Dot> {
        let Some(before) = self.early.deleted_before(&entry.key).max(self.put_before(entry)) else { return Vec::new() };
        let is_older = |value: &&Sibling| value.stamp < before || self.rules.lack(Mutant::ErasesLaterWrites);
        let others = entry.siblings().filter(|value| !self.tenure.has(value.dot) && value.owner().is_none());
        others.filter(is_older).map(|value| value.dot).collect()
    }

    fn put_before(&self, entry: &Entry) -> Option<Stamp> {
        let is_own = |value: &&Sibling| value.owner().is_none() && self.name(value.dot) == Some(&self.settings.name);
        entry.siblings().filter(is_own).filter_map(|put| self.early.opening_of(put, self.tenure.has(put.dot))).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crdt::entries::Value;
    use crate::replication::version_vector::Writer;

    /// After a restore, the stamps of an opening's early puts enclosed an ordinary put of an earlier opening.
    #[test]
    fn a_stored_intent_covers_only_the_puts_of_its_opening() {
        let [restored, earlier] = [1, 2].map(|writer| Tenure::first(Writer::new(writer).unwrap()));
        let mut written = Early { is_recording: true, opened: Stamp(5), ..Early::default() };
        [10, 30].into_iter().for_each(|stamp| written.on_put(Stamp(stamp), restored));
        let mut loaded = Early::default();
        written.iter().for_each(|(scope, key, intent)| loaded.add(scope, key, intent.stamp));
        let put =
            |by: Tenure| Sibling { dot: by.dot(1), stamp: Stamp(20), until: Instant::ZERO, value: Value::Number(0) };
        assert_eq!(loaded.opening_of(&put(restored), false), Some(Stamp(5)));
        assert_eq!(loaded.opening_of(&put(earlier), false), None);
    }
}
