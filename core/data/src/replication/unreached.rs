//! Remembers that a new copy has settled while all earlier replicas were down.
//!
//! Such a copy serves reads, but may lack everything. Its pages and its store name those replicas, so that its own
//! copies and its later openings warn too. The doubt ends when it has fetched from them or from a complete replica
//! without doubts, or when none of them can return with a copy.

use alloc::vec::Vec;

use super::enrollment::Enrollment;
use bruit_base::id::{NodeName, RunId};
use bruit_base::sorted::SortedSet;

/// How many replicas are remembered, and how many live ones are asked besides those. Not derived.
const NAMES_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Unreached {
    names: SortedSet<NodeName>,
    /// The live replicas that need not be asked again.
    asked: SortedSet<NodeName>,
    /// A digest of the live openings under `names`. It changes when such a member replaces a parked copy with its
    /// stored one.
    openings: u64,
}

impl Unreached {
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    pub fn names(&self) -> impl Iterator<Item = &NodeName> {
        self.names.iter()
    }

    /// Starts with the replicas that are down, preferring those with a stored copy.
    pub fn begin(&mut self, replicas: &Enrollment) {
        for name in replicas.absent_stores().chain(replicas.unseated_closers()).chain(replicas.absent()) {
            if self.names.len() < NAMES_MAX {
                self.names.insert(name.clone());
            }
        }
    }

    /// Adds the replicas that this copy's source has not reached.
    pub fn inherit(&mut self, names: impl IntoIterator<Item = NodeName>) {
        let room = NAMES_MAX - self.names.len();
        self.names.extend(names.into_iter().filter(|name| !self.asked.contains(name)).take(room));
    }

    /// This copy has everything that `from` has. `theirs`: whom that one has not reached, which can include its own
    /// stored copy.
    pub fn on_fetched(&mut self, from: &NodeName, is_complete: bool, theirs: Vec<NodeName>) {
        self.skip(from);
        if is_complete && theirs.is_empty() {
            self.names.clear();
        } else if !theirs.contains(from) && self.names.remove(from) {
            self.inherit(theirs);
        }
    }

    pub fn skip(&mut self, name: &NodeName) {
        self.asked.insert(name.clone());
    }

    /// The replicas that were incomplete or silent during the first catch-up are worth another try.
    pub fn ask_again(&mut self) {
        self.asked.clear();
    }

    /// Drops the replicas that are gone for good. If this opening lacks its member's copy, that name stays until an
    /// application is told.
    pub fn review(&mut self, replicas: &Enrollment, is_told: bool) {
        let keeps_own = !is_told && !replicas.is_resumed();
        self.names.retain(|name| replicas.may_have_copy(name) || keeps_own && replicas.is_own(name));
        let named = replicas.live().filter(|peer| self.names.contains(&peer.name));
        let openings = named.fold(0, |digest, peer| digest ^ peer.writer.get());
        if core::mem::replace(&mut self.openings, openings) != openings {
            self.asked.retain(|name| !self.names.contains(name));
        }
        self.asked.retain(|name| replicas.live().any(|peer| peer.name == *name));
    }

    /// The replicas that can still supply their data: from a disk, or from a process that may be paused or cut off.
    pub fn awaited<'a>(&'a self, replicas: &'a Enrollment) -> impl Iterator<Item = &'a NodeName> {
        self.names.iter().filter(move |&name| match replicas.peer(name) {
            Some(peer) if peer.is_live => !self.asked.contains(name),
            _ => !replicas.is_own(name) && (replicas.has_on_disk(name) || replicas.may_resume(name)),
        })
    }

    /// A live replica that may end the doubt. A store can return under another name, so any of them may.
    pub fn next_source(&self, replicas: &Enrollment) -> Option<RunId> {
        if self.is_empty() {
            return None;
        }
        let mut unasked = replicas.live().filter(|peer| !self.asked.contains(&peer.name));
        let returned = unasked.clone().find(|peer| self.names.contains(&peer.name));
        Some(returned.or_else(|| unasked.next().filter(|_| self.asked.len() < NAMES_MAX))?.run)
    }
}
