//! A replica that opens while the only store is down is complete for readers and plain appends, but lacks the earlier
//! events. Idempotent appends and purges depend on those, so they wait, also at members that copy it.

use alloc::vec::Vec;

use crate::messages::Page;
use crate::mutants::Mutant;
use crate::replica::{Log, Outcome};
use bruit_base::id::{NodeName, RunId};
use bruit_base::sorted::SortedSet;
use bruit_base::time::Now;
use bruit_data::replication::holes::Holes;
use bruit_data::replication::version_vector::VersionVector;

/// Further members are awaited although they have handed over. Chosen.
const COPIED_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) enum History {
    /// The first catch-up has not met a complete replica yet.
    #[default]
    Unknown,
    /// These replicas were asked, and lack it too.
    Missing(SortedSet<RunId>),
    /// It is here once the store has these events.
    Fetched(VersionVector),
}

impl Log {
    /// Whether it is current, and has the events of the stores that were away when it opened.
    pub fn has_history(&self) -> bool {
        self.is_current() && !self.lacks_history()
    }

    /// The stores whose absence keeps [`Log::has_history`] false.
    pub fn awaited_stores(&self) -> impl Iterator<Item = &NodeName> {
        self.uncopied_stores().filter(|_| self.lacks_history())
    }

    /// This replica has all events of that member, so it need not wait for its return.
    pub(crate) fn note_copied(&mut self, name: &NodeName) {
        let copied = &mut self.fetches.copied;
        if !matches!(self.fetches.history, History::Fetched(_)) && copied.len() < COPIED_MAX && !copied.contains(name) {
            copied.push(name.clone());
        }
    }

    fn uncopied_stores(&self) -> impl Iterator<Item = &NodeName> {
        self.peers.acks.replicas.absent_stores().filter(|name| !self.fetches.copied.contains(name))
    }

    /// Starts from what [`Log::take_unsaved_holes`] returned in an earlier opening.
    pub fn resume_holes(&mut self, stored: &[u8]) {
        self.peers.acks.holes = Holes::load(stored, self.floor().clone());
        self.peers.acks.resume_openings(&self.stored);
        self.peers.acks.settle_purged(&self.groups.purged);
        if self.peers.acks.holes.lacks_history {
            self.peers.acks.replicas.is_partial = true;
            self.fetches.history = History::Missing(SortedSet::default());
        }
    }

    /// The record of what this replica lacks, if it has changed.
    pub fn take_unsaved_holes(&mut self) -> Option<Vec<u8>> {
        if self.is_client() {
            return None;
        }
        if self.taken.get(self.writer()) > 0 {
            self.peers.acks.note_opening();
        }
        let before = self.peers.acks.holes.lacks_history;
        let now = match self.fetches.history {
            History::Fetched(_) => before && self.lacks_history(),
            _ => before || self.lacks_history(),
        };
        let holes = &mut self.peers.acks.holes;
        (holes.lacks_history, holes.is_unsaved) = (now, holes.is_unsaved || now != before);
        holes.take_unsaved()
    }

    pub(super) fn lacks_history(&self) -> bool {
        let replicas = &self.peers.acks.replicas;
        match &self.fetches.history {
            _ if replicas.has_own_copy()
                || replicas.stores().is_some()
                || self.rules.lack(Mutant::AssumesNoHistory) =>
            {
                false
            }
            History::Unknown => self.uncopied_stores().next().is_some(),
            History::Missing(_) => {
                // Until the witnesses have answered, they may still name a holder.
                let is_informed =
                    replicas.others().is_some() || replicas.knows_absent() && !replicas.is_searching(&|_| true);
                !is_informed || self.uncopied_stores().next().is_some() || self.unasked_store().is_some()
            }
            History::Fetched(events) => !self.stored.covers_all(events),
        }
    }

    /// Call it with the last page of a fetch.
    pub(super) fn note_history(&mut self, from: RunId, page: &Page<'_>) {
        match &mut self.fetches.history {
            History::Fetched(_) => {}
            _ if page.is_of_newcomer => {}
            _ if !page.lacks_history => self.fetches.history = History::Fetched(self.taken_whole()),
            History::Unknown => self.fetches.history = History::Missing([from].into_iter().collect()),
            History::Missing(asked) => {
                asked.retain(|&run| self.peers.is_live(run));
                asked.insert(from);
            }
        }
        self.settle_history();
    }

    /// Fetches from a store that has appeared. It may have returned under another name.
    pub(super) fn review_history(&mut self, now: Now, out: &mut Outcome) {
        self.settle_history();
        if let Some(store) = self.unasked_store().filter(|_| self.repair.is_complete() && self.repair.is_idle()) {
            self.fetch_from(now, store, out);
        }
    }

    fn settle_history(&mut self) {
        match self.fetches.history {
            History::Fetched(_) => {}
            _ if !self.repair.is_complete() => {}
            _ if !self.lacks_history() => self.fetches.history = History::Fetched(VersionVector::default()),
            History::Unknown => self.fetches.history = History::Missing(SortedSet::default()),
            History::Missing(_) => {}
        }
    }

    fn unasked_store(&self) -> Option<RunId> {
        let History::Missing(asked) = &self.fetches.history else { return None };
        let stores = self.peers.live().filter(|peer| self.peers.acks.replicas.is_store(&peer.name));
        stores.map(|peer| peer.run).find(|run| !asked.contains(run))
    }
}
