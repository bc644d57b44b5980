//! Proof that a replica's process has exited, from the same handles that [end leases](crate::engine::Engine::on_exit).

use alloc::collections::VecDeque;

use crate::engine::Engine;
use bruit_base::id::RunId;
use bruit_base::outbox::{Agreed, Completion, Outbox};
use bruit_base::sorted::SortedSet;
use bruit_data::replication::census::Exit;

/// The maximum number of remembered exits. Replicas act on one within seconds. Not derived.
const EXITS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Exits {
    pub proven: VecDeque<Exit>,
    pub count: u64,
    /// The runs whose processes the driver was asked to watch, as of this version of the member table.
    witnessed: SortedSet<RunId>,
    version: u64,
}

impl Exits {
    /// Whether the run is proven to have exited. The failure detector may take much longer to notice.
    pub fn has(&self, run: RunId) -> bool {
        self.proven.iter().any(|exit| exit.run == run)
    }
}

impl Engine {
    /// Asks the driver to watch the processes of new replicas. Does nothing until this node's own process is set.
    #[inline]
    pub(in crate::engine) fn witness_replicas(&mut self, out: &mut Outbox) {
        let (exits, version) = (&mut self.open.exits, self.members.replicas_version());
        if self.open.process.is_none() || core::mem::replace(&mut exits.version, version) == version {
            return;
        }
        exits.witnessed.retain(|&run| self.members.find(run).is_some());
        for (_, entry) in self.members.live().filter(|&(peer, _)| peer != self.members.me()) {
            if let Some((process, _)) = entry.metadata.replica_process().filter(|_| exits.witnessed.insert(entry.run)) {
                out.completions.push(Completion::Agreed(Agreed::Witness { run: entry.run, process }));
            }
        }
    }

    pub(in crate::engine) fn proven_exits(&self) -> impl Iterator<Item = RunId> {
        self.open.exits.proven.iter().map(|exit| exit.run)
    }

    pub(in crate::engine) fn on_replica_exit(&mut self, run: RunId) {
        let entry = self.members.find(run).and_then(|peer| self.members.get(peer)).filter(|entry| !entry.has_left());
        let Some((_, has_store)) = entry.and_then(|entry| entry.metadata.replica_process()) else { return };
        let exits = &mut self.open.exits;
        if exits.proven.len() == EXITS_MAX {
            exits.proven.pop_front();
        }
        exits.proven.push_back(Exit { run, has_store });
        exits.count += 1;
    }
}
