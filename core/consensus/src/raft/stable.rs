//! What a durable server keeps on stable storage (Raft, figure 2), and how it resumes from there.
//!
//! ```text
//!          durable         submitted          last
//! fsynced ──┘   being written ──┘   in memory ──┘        submitted below the log's base: the store needs a snapshot
//! ```
//! Raft itself uses this only to count the leader's own copy (dissertation §10.2.1). The caller must hold back the
//! messages that promise more than is durable.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::super::mutants::Mutant;
use super::log::Log;
use super::{Cx, KEPT_MAX, Raft, UNAPPLIED_MAX};
use bruit_base::id::RunId;
use bruit_base::wire::quorum::{Configuration, Entry, Generation, Index, Memory, Position, Roster, Term};

/// The maximum bytes of entries in one write. A write always extends beyond the unapplied entries of an earlier one.
const WRITE_MAX: usize = 4 * UNAPPLIED_MAX;

#[derive(Clone, Copy, Debug, Default)]
pub struct Stable {
    submitted: Index,
    durable: Index,
}

/// Must be durable before the server sends anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HardState {
    pub id: RunId,
    pub group: Generation,
    pub term: Term,
    pub voted_for: Option<RunId>,
}

/// A server's stored state, apart from its log. Only `hard` needs to be current.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    pub hard: HardState,
    pub commit: Index,
    roster: Roster,
    highest_generation: u32,
    reset: u32,
}

impl Stable {
    /// The index after which the log must keep entries, because the write in flight may fail and be retried.
    fn needed_from(self) -> Index {
        if self.durable > Index(0) { self.durable } else { self.submitted }
    }
}

impl Saved {
    /// The state of a store that is [restored](super::super::durability::backup) from a snapshot of that generation.
    pub fn restored(commit: Index, highest_generation: u32) -> Saved {
        // No server adopts this id.
        let id = RunId::new(1).expect("it is not 0");
        let hard = HardState { id, group: Generation::default(), term: Term(0), voted_for: None };
        Saved { hard, commit, roster: Roster::default(), highest_generation, reset: 0 }
    }

    /// Whether the store was restored from a snapshot. A server itself stores nothing until it has a generation.
    pub fn is_restored(&self) -> bool {
        !self.hard.group.exists()
    }
}

impl Raft {
    /// Makes this server durable, with nothing stored yet.
    pub fn use_store(&mut self) {
        self.stable = Some(Stable::default());
    }

    /// Continues from a stored log, which the state machine has applied up to `applied`. Unless the store `is_intact`,
    /// this remains a new server: it has made no promise, and joins as a learner.
    pub fn resume(&mut self, cx: &Cx<'_>, saved: Saved, (log, applied): (Log, Index), is_intact: bool) {
        let HardState { id, group, term, voted_for } = saved.hard;
        (self.group, self.term, self.reset) = (group, term, saved.reset);
        (self.log, self.commit, self.applied, self.is_resuming) = (log, applied, applied, true);
        self.voted_for = voted_for;
        self.remember(Memory { generation: saved.highest_generation, ..Memory::default() });
        if saved.is_restored() {
            // Keep this run's id, and the seats from its options.
            return;
        }
        let seats = self.log.configuration_at(applied).voters.iter().map(|voter| voter.seat.clone()).collect();
        let first = Roster { group, change: 0, seats };
        self.roster =
            if saved.roster.group.is_related(group) && saved.roster.group >= group { saved.roster } else { first };
        if is_intact {
            let last = self.log.last().index;
            (self.me.run, self.stable) = (id, Some(Stable { submitted: last, durable: last }));
            self.holders = alloc::vec![self.me.clone()];
        }
        if self.is_quorum(|id| id == self.me.run) {
            self.due = cx.now;
        }
    }

    /// Records that this seat had a log, which is now unreadable.
    pub fn on_lost_log(&mut self) {
        self.has_lost_log = true;
    }

    /// Continues as a new server with the same log, because the old one has broken its promises.
    pub fn renounce(&mut self, cx: &mut Cx<'_>, id: RunId) {
        self.me.run = id;
        self.follow(cx, self.term, None);
    }

    /// The latest roster that this server has heard of.
    pub fn known_roster(&self) -> &Roster {
        &self.roster
    }

    pub fn hard_state(&self) -> HardState {
        HardState { id: self.me.run, group: self.group, term: self.term, voted_for: self.voted_for }
    }

    /// The last entry that survives a crash. A volatile server never returns, so all of its entries count.
    pub fn durable(&self) -> Index {
        self.stable.map_or(self.log.last().index, |stable| stable.durable)
    }

    /// The leader's own match index.
    pub(super) fn own_match(&self) -> Index {
        if self.rules.lack(Mutant::CountsUnsynced) { self.log.last().index } else { self.durable() }
    }

    pub fn has_unsubmitted(&self) -> bool {
        self.stable.is_some_and(|stable| stable.submitted < self.log.last().index)
    }

    /// Whether compaction has removed entries that were never submitted to the store.
    pub fn needs_snapshot(&self) -> bool {
        self.stable.is_some_and(|stable| stable.submitted < self.log.base().index)
    }

    /// The last applied entry and its configuration, for a snapshot.
    pub fn snapshot_base(&self) -> (Position, Configuration) {
        let last = self.log.position(self.applied).expect("the log goes back to what is applied");
        (last, self.log.configuration_at(self.applied).clone())
    }

    /// Returns the next write: the state, and the entries that replace everything after the returned index. With
    /// `with_snapshot`, they also follow on from [`Raft::snapshot_base`].
    pub fn submit(&mut self, with_snapshot: bool) -> (Saved, Index, Vec<Entry>) {
        let needs_snapshot = self.needs_snapshot();
        let stable = self.stable.as_mut().expect("only a durable server writes");
        let after = match (needs_snapshot, with_snapshot) {
            (true, _) => self.applied,
            (false, true) => stable.submitted.min(self.applied),
            (false, false) => stable.submitted,
        };
        assert!(after >= self.log.base().index, "an unstored entry was compacted");
        let entries = self.log.batch(Index(after.0 + 1), WRITE_MAX);
        stable.submitted = Index(after.0 + entries.len() as u64);
        let (commit, roster) = (self.applied.min(stable.submitted), self.roster.clone());
        let saved = Saved {
            hard: self.hard_state(),
            commit,
            roster,
            highest_generation: self.memory.generation,
            reset: self.reset,
        };
        (saved, after, entries)
    }

    /// Marks the last write as durable.
    pub fn on_stored(&mut self, cx: &mut Cx<'_>) {
        self.stable.iter_mut().for_each(|stable| stable.durable = stable.submitted);
        if self.leads() {
            self.on_progress(cx);
        }
    }

    /// Handles a failed write. The next one repeats its entries.
    pub fn on_store_failed(&mut self) {
        let kept = if self.rules.lack(Mutant::RewritesAfterFailure) { Index(0) } else { self.durable() };
        self.stable.iter_mut().for_each(|stable| stable.submitted = kept);
    }

    /// Marks the stored entries after `index` as no longer matching the log.
    pub(super) fn invalidate_store(&mut self, index: Index) {
        if let Some(Stable { submitted, durable }) = &mut self.stable {
            (*submitted, *durable) = (index.min(*submitted), index.min(*durable));
        }
    }

    /// The index up to which the log may be compacted. Up to its size limit, it keeps entries for a slow disk and for
    /// followers that are catching up.
    pub(super) fn compactable(&self, applied: Index) -> Index {
        let stored = self.stable.filter(|_| !self.needs_snapshot()).map(Stable::needed_from);
        let needed = stored.into_iter().chain(self.slowest_follower());
        needed.filter(|_| self.log.weight() < KEPT_MAX).fold(applied, Index::min)
    }
}
