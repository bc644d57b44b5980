//! Tracks the write counts of peers' stores, to detect rollbacks.
//!
//! A store counts its writes, including one at every start, and each message carries the count. A run that opened the
//! store below a count seen from another run has been restored from a backup, has lost its tail, or runs beside a
//! clone. It may have forgotten a vote or an entry, so it must give up the store's id.
//!
//! If a voter with the lost writes returns after an unwitnessed rollback, it counts `quorum_recoveries`, saves its keys
//! aside, and adopts the state of the others.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use bruit_base::config::SEATS_MAX;
use bruit_base::id::RunId;
use bruit_base::wire::quorum::Configuration;
use bruit_base::wire::voter_trailer::StoreMark;

/// Enough for a joint configuration and its learners. Beyond it, the oldest non-voter's store is evicted.
const STORES_MAX: usize = 4 * SEATS_MAX;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witness(Vec<Seen>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Seen {
    id: RunId,
    run: RunId,
    writes: u64,
}

impl Witness {
    /// Records a run's mark. Returns `false` if its store was rolled back.
    pub fn observe(&mut self, run: RunId, mark: StoreMark, configuration: &Configuration) -> bool {
        match self.0.iter_mut().find(|seen| seen.id == mark.id) {
            Some(seen) if seen.run != run && mark.opened < seen.writes => return false,
            Some(seen) => (seen.run, seen.writes) = (run, seen.writes.max(mark.writes)),
            None => self.0.push(Seen { id: mark.id, run, writes: mark.writes }),
        }
        if self.0.len() > STORES_MAX {
            self.0.remove(self.0.iter().position(|seen| !configuration.has(seen.id)).unwrap_or(0));
        }
        true
    }

    /// A run's id in Raft. Once it has given up a store's id, it uses its own.
    pub fn id_of(&self, run: RunId) -> RunId {
        let ids = self.0.iter().filter(|seen| seen.run == run).map(|seen| seen.id);
        ids.max_by_key(|&id| id == run).unwrap_or(run)
    }

    /// The run that currently has this id, or the id itself if none is known.
    pub fn run_of(&self, id: RunId) -> RunId {
        self.0.iter().find(|seen| seen.id == id && self.id_of(seen.run) == id).map_or(id, |seen| seen.run)
    }
}
