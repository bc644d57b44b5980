//! The declared stores as one replica sees them. They take the place of its discovered
//! [replica set](super::replica_set).

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::acks::list;
use super::catalog::{Catalog, Seat};
use super::census::{Census, Listed};
use super::enrollment::{Mutant, Rules};
use super::peers::ReplicaPeer;
use bruit_base::id::NodeName;
use bruit_base::sorted::SortedSet;

#[derive(Clone, Debug)]
pub struct Stores {
    pub catalog: Arc<Catalog>,
    pub me: NodeName,
    /// This member's identity as a store, if this replica is in its `data_dir`. Otherwise 0.
    pub identity: u64,
    /// The catalog has this collection or log. Nothing counts before, because a change of the stores would not copy it.
    pub is_created: bool,
    pub rules: Rules,
}

impl Stores {
    /// What this replica puts into its answers.
    pub fn seal(&self) -> u64 {
        self.seal_of(self.identity)
    }

    fn seal_of(&self, identity: u64) -> u64 {
        let identity = if self.rules.lack(Mutant::CountsEmptiedStore) { identity.min(1) } else { identity };
        if self.rules.lack(Mutant::IgnoresEpochs) { identity } else { self.catalog.seal(identity) }
    }

    /// Whether an answer comes from the store in that seat, in the current epoch.
    pub fn is_from(&self, seat: &Seat, name: &NodeName, seal: u64) -> bool {
        self.is_created && seat.name == *name && seal == self.seal_of(seat.identity)
    }

    pub fn is_own(&self, seat: &Seat) -> bool {
        self.is_from(seat, &self.me, self.seal())
    }

    /// Whether this replica counts as a copy.
    pub fn is_seated(&self) -> bool {
        self.catalog.seats().any(|seat| self.is_own(seat))
    }

    /// Whether this replica counts as a copy, or will after a change.
    pub fn is_store(&self) -> bool {
        self.identity != 0 && self.catalog.has_name(&self.me)
    }

    /// The other stores that are not among the live `peers`.
    pub fn missing(&self, peers: &[ReplicaPeer]) -> Vec<NodeName> {
        let is_here = |name: &NodeName| *name == self.me || peers.iter().any(|peer| peer.is_live && peer.name == *name);
        let names = self.catalog.seats().map(|seat| &seat.name).filter(|name| !is_here(name));
        SortedSet::from_iter(names).into_iter().cloned().collect()
    }

    /// Why a call lacks its majority, and the remedy. `counts`: that store has answered.
    pub fn obstacle(&self, census: Option<&Census>, counts: impl Fn(&Seat) -> bool) -> (String, &'static str) {
        if !self.is_created {
            let remedy = "creating it needs a majority of the voters and of the stores; run `bruit doctor`";
            return ("the stores have not created it".into(), remedy);
        }
        let silent = SortedSet::from_iter(self.catalog.seats().filter(|seat| !counts(seat)).map(|seat| &seat.name));
        let all = SortedSet::from_iter(self.catalog.seats().map(|seat| &seat.name));
        if silent.is_empty() {
            return ("the stores do not answer in time".into(), "run `bruit doctor`");
        }
        let is_running = |name| census.and_then(|census| census.get(name)).is_some_and(Listed::is_undoubted);
        let remedy = match silent.iter().all(|&name| is_running(name)) {
            true => "they seem to run, so check the network, and their warnings for a full disk or a deleted directory",
            false => "start them; if they should be running, see the warnings, or run `bruit doctor`",
        };
        (format!("{} of {} stores are missing: {}", silent.len(), all.len(), list(&Vec::from_iter(silent))), remedy)
    }
}
