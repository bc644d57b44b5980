//! A replica that opens while the only store is away is complete for readers and plain appends, but lacks the earlier events.
//! Idempotent appends and purges depend on those, so they wait. So do those of members that copy such a replica.

use super::Stage;
use crate::id::{NodeName, RunId};
use crate::log::messages::Page;
use crate::log::mutants::Mutant;
use crate::log::replica::{Log, Outcome};
use crate::replication::version_vector::VersionVector;
use crate::sorted::SortedSet;
use crate::time::Now;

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

    /// A store whose absence keeps [`Log::has_history`] false.
    pub fn awaited_store(&self) -> Option<&NodeName> {
        self.peers.acks.replicas.absent_store().filter(|_| self.lacks_history())
    }

    pub(super) fn lacks_history(&self) -> bool {
        let replicas = &self.peers.acks.replicas;
        match &self.repair.history {
            _ if replicas.is_resumed() || self.rules.lack(Mutant::AssumesNoHistory) => false,
            History::Unknown => replicas.absent_store().is_some(),
            History::Missing(_) => {
                replicas.absent_store().is_some() || !replicas.knows_absent() || self.unasked_store().is_some()
            }
            History::Fetched(events) => !self.stored.covers_all(events),
        }
    }

    /// Call it with the last page of a fetch.
    pub(super) fn note_history(&mut self, from: RunId, page: &Page<'_>) {
        match &mut self.repair.history {
            History::Fetched(_) => {}
            _ if page.is_of_newcomer => {}
            _ if !page.lacks_history => self.repair.history = History::Fetched(self.taken_whole()),
            History::Unknown => self.repair.history = History::Missing([from].into_iter().collect()),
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
        if let Some(store) = self.unasked_store().filter(|_| matches!(self.repair.stage, Stage::Idle)) {
            self.fetch_from(now, store, out);
        }
    }

    fn settle_history(&mut self) {
        match self.repair.history {
            History::Fetched(_) => {}
            _ if !self.repair.is_complete => {}
            _ if !self.lacks_history() => self.repair.history = History::Fetched(VersionVector::default()),
            History::Unknown => self.repair.history = History::Missing(SortedSet::default()),
            History::Missing(_) => {}
        }
    }

    fn unasked_store(&self) -> Option<RunId> {
        let History::Missing(asked) = &self.repair.history else { return None };
        let stores = self.peers.live().filter(|peer| self.peers.acks.replicas.is_store(&peer.name));
        stores.map(|peer| peer.run).find(|run| !asked.contains(run))
    }
}
