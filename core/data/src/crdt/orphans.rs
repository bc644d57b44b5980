//! Orphans: values whose dots the version vector does not cover.
//!
//! They come from a file with a hole: the writes after the hole are there, but the vector has to stop before it. They
//! spread to other replicas through anti-entropy, and stop being orphans if some replica has the missing writes. Until
//! then two facts that a vector would imply are established here, key by key:
//!
//! - **A value was replaced by a later one of its writer.** A value always replaces its opening's earlier values at the
//!   key, and a folded part also those of its predecessors. A counter with a window is the exception. So only the
//!   highest dot of each writer stays, and no part of a counter counts twice.
//! - **A value was deleted.** A deleted orphan leaves a tombstone, until the vector covers it. Tombstones precede the
//!   pages of their keys. A replica that is offered a tombstoned value broadcasts the deletion again.
//!
//! Tombstones are bounded by the writes in the file that had the hole. A replica that has never met an orphan skips all
//! of this.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Bound::{Excluded, Unbounded};

use super::entries::{Entry, Replaced, Sibling};
use super::replica::{Outcome, Replica};
use super::tenure::{Tenure, is_folded};
use super::ttl::forget_lifetime;
use crate::replication::version_vector::Dot;
use bruit_base::blob::Blob;
use bruit_base::time::Now;

/// Beyond this many keys, or dots per key, a replica copies only the tombstones of values that it has. Not derived.
const COPIED_KEYS_MAX: usize = 1 << 16;
const COPIED_DOTS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Orphans {
    are_expected: bool,
    tombstones: BTreeMap<Blob, Vec<Dot>>,
}

impl Orphans {
    /// Marks the replica as possibly having orphans.
    pub fn expect(&mut self) {
        self.are_expected = true;
    }

    #[inline]
    pub fn are_expected(&self) -> bool {
        self.are_expected
    }

    /// The keys that have tombstones.
    pub fn keys(&self) -> impl Iterator<Item = &Blob> {
        self.tombstones.keys()
    }

    /// The tombstones of the keys from `after` (exclusive) to `end` (inclusive).
    pub fn between(&self, after: Option<&[u8]>, end: Option<&[u8]>) -> Vec<(&[u8], &[Dot])> {
        let later = self.tombstones.range::<[u8], _>((after.map_or(Unbounded, Excluded), Unbounded));
        later.map(|(key, dots)| (&**key, &**dots)).take_while(|&(key, _)| end.is_none_or(|end| key <= end)).collect()
    }

    pub fn tombstones(&self, key: &[u8]) -> &[Dot] {
        self.tombstones.get(key).map_or(&[], Vec::as_slice)
    }
}

impl Replica {
    /// Removes the values that `gone` names, and adds new ones unless they are here already, or were replaced or
    /// deleted.
    pub(super) fn merge_among_orphans(
        &mut self,
        now: Now,
        key: &[u8],
        gone: &[Dot],
        new: impl IntoIterator<Item = Sibling>,
        out: &mut Outcome,
    ) {
        self.bury(key, gone);
        self.remove_up_to(key, gone);
        for sibling in new {
            if !self.has_seen(key, sibling.dot) {
                self.remove_up_to(key, &[sibling.dot]);
                self.add_sibling(now, key, sibling);
            }
        }
        out.changed.push(Blob::new(key));
    }

    /// Whether an orphan or a tombstone shows that this replica has applied the write, which the vector does not cover.
    pub(super) fn has_seen(&self, key: &[u8], dot: Dot) -> bool {
        self.orphans.are_expected && (self.is_buried(key, dot) || self.dots_at(key).any(|here| self.implies(here, dot)))
    }

    /// Adds tombstones for these values, unless the vector covers them.
    pub(super) fn bury(&mut self, key: &[u8], dots: &[Dot]) {
        for &dot in dots {
            if !self.tenure.has(dot) && !self.known.of(key).covers(dot) && !self.is_buried(key, dot) {
                let key = Blob::new(key);
                self.entries.note_change(&key);
                self.orphans.expect();
                self.orphans.tombstones.entry(key).or_default().push(dot);
            }
        }
    }

    /// Handles a value that its sender's own vector does not cover.
    pub(super) fn on_orphan(&mut self, key: &[u8], dot: Dot) {
        self.orphans.expect();
        if self.is_buried(key, dot) && !self.is_retired() {
            self.is_send_due = true;
            self.note_unsent(Blob::new(key), Vec::from([dot]));
        }
    }

    /// Applies the tombstones that precede a page. The page covers the writes that deleted these values, but a third
    /// replica may still offer one.
    pub(super) fn on_tombstones(&mut self, now: Now, key: &[u8], dots: &[Dot], out: &mut Outcome) {
        if self.orphans.tombstones.len() < COPIED_KEYS_MAX
            && self.orphans.tombstones(key).len() + dots.len() <= COPIED_DOTS_MAX
        {
            self.bury(key, dots);
        }
        let gone: Vec<Dot> =
            self.dots_at(key).filter(|&here| dots.iter().any(|&dot| self.implies(dot, here))).collect();
        if !gone.is_empty() {
            self.merge_among_orphans(now, key, &gone, None, out);
        }
    }

    /// Detects orphans after loading.
    pub(super) fn find_orphans(&mut self) {
        let has_orphan = |entry: &Entry| entry.siblings().any(|sibling| !self.known.of(&entry.key).covers(sibling.dot));
        self.orphans.are_expected = self.entries.after(None).any(has_orphan);
        self.tidy_orphans();
        self.orphans.are_expected |= !self.orphans.tombstones.is_empty();
    }

    /// Drops the tombstones that the vector covers.
    pub(super) fn tidy_orphans(&mut self) {
        self.orphans.tombstones.retain(|_, dots| {
            dots.retain(|&dot| !self.known.common().covers(dot));
            !dots.is_empty()
        });
    }

    fn is_buried(&self, key: &[u8], dot: Dot) -> bool {
        self.orphans.tombstones(key).iter().any(|&tombstone| self.implies(tombstone, dot))
    }

    /// Whether `later` is the write `dot`, or must have replaced it. Both wrote a value to the same key.
    fn implies(&self, later: Dot, dot: Dot) -> bool {
        let is_same_author = Tenure::of(later) == Tenure::of(dot) || is_folded(later) && later.writer == dot.writer;
        later == dot || is_same_author && later.seq > dot.seq && self.settings.window.is_zero()
    }

    fn dots_at(&self, key: &[u8]) -> impl Iterator<Item = Dot> {
        self.entries.get(key).into_iter().flat_map(Entry::siblings).map(|sibling| sibling.dot)
    }

    /// Removes these values, and those that they have replaced.
    fn remove_up_to(&mut self, key: &[u8], dots: &[Dot]) {
        let gone: Vec<Dot> =
            self.dots_at(key).filter(|&here| dots.iter().any(|&dot| self.implies(dot, here))).collect();
        if !gone.is_empty() {
            let on_gone = |gone: &Sibling| forget_lifetime(&mut self.lifetimes, gone);
            self.entries.replace(key, false, Replaced::These(&gone), on_gone, |_| None);
        }
    }
}
