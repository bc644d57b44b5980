//! Counters: each writer has one *part* of a key's sum, which its next addition replaces.
//!
//! An [heir](super::writer_ids) *folds* its predecessors' parts into its own. It starts only after its first sync, or
//! it might revive a part that was cleared in the meantime. Until then it keeps parts of its own. With a window, it
//! folds only the parts whose slice has not ended.

use alloc::format;
use alloc::vec::Vec;

use super::entries::{Entry, FOREVER, Replaced, Sibling, Value};
use super::quota::Growth;
use super::replica::{Kind, Replica};
use super::tenure::FOLDING;
use crate::replication::version_vector::Dot;
use bruit_base::blob::Blob;
use bruit_base::error::{Code, Error, Result};
use bruit_base::time::{Instant, Now};

impl Replica {
    /// Adds to a counter. Returns `E_LIMIT`, and changes nothing, if this member's part would overflow 64 bits.
    pub fn add(&mut self, now: Now, key: &[u8], number: i64) -> Result<u64> {
        self.must_be(Kind::Counter, "a number")?;
        let (own, before) = self.own_part(now.mono, key);
        if own.is_none() {
            self.must_fit(key, 0, Growth::default())?;
        }
        Ok(self.set_own_part(now, key, own, plus(before, number)?))
    }

    /// The dot of the part that the next addition replaces, and the sum to add to.
    pub(super) fn own_part(&self, now: Instant, key: &[u8]) -> (Option<Dot>, i64) {
        let own = self.open_parts(now, key).find(|part| self.tenure.has(part.dot));
        match own.or_else(|| self.open_parts(now, key).find(|_| !self.has_lasting_parts() && self.may_fold())) {
            Some(own) => (Some(own.dot), own.value.number()),
            None => (None, if self.is_folding() { self.sum_of_parts(key) } else { 0 }),
        }
    }

    pub(super) fn set_own_part(&mut self, now: Now, key: &[u8], own: Option<Dot>, sum: i64) -> u64 {
        if let Some(seq) = own.and_then(|dot| self.tenure.number(dot)).filter(|&seq| seq >= self.sealed) {
            self.entries.change_first(key, |own| own.value = Value::Number(sum));
            return seq;
        }
        let mut earlier = Vec::new();
        if own.is_none() {
            // With a window, the first addition in a slice deletes the expired parts.
            earlier.extend(
                self.parts(key).filter(|part| self.is_folding() || part.until <= now.mono).map(|part| part.dot),
            );
            if self.has_lasting_parts() || !self.may_fold() {
                self.fold_later(key);
            }
        }
        let replaced = Replaced::These(if own.is_some() { own.as_slice() } else { &earlier });
        let continued =
            own.filter(|_| !self.has_lasting_parts()).and_then(|own| self.parts(key).find(|part| part.dot == own));
        let until = continued.map_or(self.counts_until(now.mono), |part| part.until);
        let seq = self.write(now, key, replaced, Some((until, Value::Number(sum))));
        self.expires(until, self.tenure.dot(seq), key);
        seq
    }

    #[inline]
    pub fn is_folding(&self) -> bool {
        self.next > FOLDING
    }

    /// Whether this is a counter without a window.
    fn has_lasting_parts(&self) -> bool {
        self.settings.kind == Kind::Counter && self.settings.window.is_zero()
    }

    fn must_begin_folding(&self) -> bool {
        self.tenure.is_inherited() && !self.is_folding() && self.settings.kind == Kind::Counter && !self.is_retired()
    }

    fn may_fold(&self) -> bool {
        self.has_synced() || self.early.is_alone() && self.peers.acks.replicas.names().next().is_none()
    }

    pub(super) fn fold_later(&mut self, key: &[u8]) {
        if self.must_begin_folding() && self.parts(key).any(|part| !self.tenure.has(part.dot)) {
            self.unfolded.insert(Blob::new(key));
        }
    }

    /// Runs after every step.
    pub(super) fn begin_folding_if_synced(&mut self, now: Now) {
        if !self.must_begin_folding() || !self.may_fold() || !self.has_lasting_parts() && self.unfolded.is_empty() {
            return;
        }
        if self.has_lasting_parts() {
            self.next = FOLDING + 1;
        }
        for key in core::mem::take(&mut self.unfolded) {
            let (mut dots, mut sum, mut until) = (Vec::new(), 0i64, FOREVER);
            for part in self.open_parts(now.mono, &key) {
                dots.push(part.dot);
                (sum, until) = (sum.wrapping_add(part.value.number()), until.min(part.until));
            }
            if dots.len() > 1 {
                let seq = self.write(now, &key, Replaced::These(&dots), Some((until, Value::Number(sum))));
                self.expires(until, self.tenure.dot(seq), &key);
            }
        }
        self.on_consequence();
    }

    /// The [`Replica::parts`] that expire late enough to take a new addition.
    fn open_parts(&self, now: Instant, key: &[u8]) -> impl Iterator<Item = &Sibling> {
        self.parts(key).filter(move |part| part.until > now + self.settings.window)
    }

    /// The parts under this opening's writer id.
    fn parts(&self, key: &[u8]) -> impl Iterator<Item = &Sibling> {
        self.entries
            .get(key)
            .into_iter()
            .flat_map(Entry::siblings)
            .filter(|part| part.dot.writer == self.tenure.writer())
    }

    /// Wraps on overflow, like the sum that readers see.
    fn sum_of_parts(&self, key: &[u8]) -> i64 {
        self.parts(key).fold(0, |sum, part| sum.wrapping_add(part.value.number()))
    }
}

/// Checked addition. Returns `E_LIMIT` on overflow.
pub(super) fn plus(before: i64, number: i64) -> Result<i64> {
    let text = || format!("{before} + {number} exceeds 64 bits; nothing changed");
    before.checked_add(number).ok_or_else(|| Error::new(Code::Limit, text()))
}
