//! The driver's interface to a durable voter.
//!
//! ```text
//! Agreed::Flush ──▶ take_voter_flush ──▶ VoterStore::write, outside the lock ──▶ on_voter_flushed
//! ```

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::option::DEFEATED;
use super::{clock, timing};
use crate::engine::application::view::Warning;
use crate::engine::{Engine, Life};
use bruit_base::outbox::Outbox;
use bruit_base::storage::Stored;
use bruit_base::time::Now;
use bruit_base::wire::quorum::Generation;
use bruit_consensus::durability::record::{FILE, OLD_FILE};
use bruit_consensus::durability::recovery::{Fault, Recovery};
use bruit_consensus::durability::store::{Flush, Flushed};
use bruit_consensus::group::{Cx, Group};
use bruit_consensus::machine::Machine;
use bruit_consensus::mutants::Mutant;

/// Why a member neither votes nor bootstraps a group: an empty voter in its place could displace its stored state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Abstention {
    UnusableStore,
    /// Its stored group has lost to another in which it also has a seat. The fields are the winner's generation and
    /// configuration number.
    Defeated(Generation, u64),
}

impl Engine {
    /// Call it instead of [`Engine::attach_voter_store`] if the configured store cannot be used.
    pub fn lack_voter_store(&mut self) {
        if !self.agreement.rules.lack(Mutant::VotesWithoutStore) {
            (self.agreement.abstention, self.agreement.group) = (Some(Abstention::UnusableStore), None);
        }
    }

    /// The cause and the remedy, if this member withholds its vote or its service to protect a stored group.
    pub fn voter_obstacle(&self) -> Option<(&'static str, &'static str)> {
        let is_unread = self.agreement.group.as_ref().is_some_and(|group| group.guards_unread_store());
        self.withheld_vote().or(is_unread.then_some((
            "this voter could not read its Raft store, and has not reached a running quorum group",
            "repair the disk, and restart the node. If a majority of the stores is lost for good, run `bruit voters reset`",
        )))
    }

    /// Whether this member's store has keys written under a former name, and the cluster's voters have started without
    /// them.
    pub fn has_stranded_keys(&self) -> bool {
        let agreement = &self.agreement;
        agreement.group.is_none() && !agreement.has_seat() && agreement.groups.suspended.iter().any(Group::is_renamed)
    }

    /// The obstacles that a reset must not override.
    pub(super) fn withheld_vote(&self) -> Option<(&'static str, &'static str)> {
        Some(match self.agreement.abstention {
            Some(Abstention::UnusableStore) => (
                "this member does not vote, because its data_dir was unusable at the start",
                "make it a writable directory, and restart the node. Do not reset the voters",
            ),
            Some(Abstention::Defeated(..)) => (
                "this member does not vote, because its Raft store has the keys of another quorum group",
                "to return to that group, restart all its voters with their names and stores. To set the store aside, run `bruit voters set`",
            ),
            None if self.agreement.groups.is_holding_out => (
                "this voter's stored quorum group has no majority, and an unrelated group is running",
                "start its other voters. To join the other group instead, move the file raft out of data_dir, and restart",
            ),
            None => return None,
        })
    }

    /// Makes this member a durable voter whenever it has a seat. Call it before the engine has had any input. Returns
    /// the text of a WARNING if the store cannot be trusted, or was restored from a snapshot.
    pub fn attach_voter_store(&mut self, now: Now, recovery: Recovery) -> Option<String> {
        let (agreement, fault) = (&mut self.agreement, recovery.fault.clone());
        agreement.is_durable = true;
        let is_restored = recovery.state.as_ref().is_some_and(|state| state.saved.is_restored());
        let is_defeated = !is_restored && recovery.state.as_ref().is_some_and(|state| state.option == DEFEATED);
        let stays_defeated = is_defeated
            && fault.is_none()
            && !agreement.has_seat()
            && !agreement.rules.lack(Mutant::RevivesDefeatedGroup);
        recovery
            .state
            .iter()
            .filter(|_| !is_restored && !is_defeated)
            .for_each(|state| agreement.option.baseline = state.option);
        if agreement.group.take().is_some() || recovery.state.is_some() {
            let cx = &mut Cx {
                now: now.mono,
                clock: clock(now),
                rng: &mut self.rng,
                timing: timing(&self.config),
                out: &mut Vec::new(),
            };
            let group = agreement.join(cx);
            group.resume(cx, recovery);
            let roster = group.raft().known_roster().clone();
            if stays_defeated {
                agreement.groups.suspended.extend(agreement.group.take().map(|group| *group));
                return Some(format!(
                    "the Raft store {}/{FILE} is not served, because its group has lost to another. Remove the file, or set \
                     quorum = {} to run that group again",
                    self.config.data_dir,
                    super::option::names(&roster.seats)
                ));
            }
            if roster.group.exists() {
                let (own, reset, grants) = (group.raft().group(), group.raft().last_reset(), group.grants());
                agreement.arbiter.resume(now.mono, clock(now), roster);
                agreement.arbiter.on_own_history(own, reset, grants);
                agreement.option.is_unchecked = true;
            }
        }
        if !is_restored && fault.is_none() {
            self.offer_to_store(now);
        }
        if is_restored && fault.is_none() {
            return Some(format!(
                "the Raft store {}/{FILE} was restored from a snapshot. The voters start from it once all are up, but discard it \
                 if one of them still has a Raft log; check the agreed keys",
                self.config.data_dir
            ));
        }
        let cause = match fault? {
            Fault::Damaged => "is damaged, so this member rejoins the voters as a learner. Check the disk".into(),
            Fault::Unreadable(error) => format!(
                "cannot be read ({error}), so this member rejoins a running group as a learner, but starts no new one. Repair \
                 the disk and restart, or call reset_voters if a majority of the stores is lost for good"
            ),
            Fault::Foreign(name) if is_restored => format!(
                "was written by the sole voter {name}. Once all voters are up, they start from its keys, unless one has a Raft log"
            ),
            Fault::Foreign(name) => format!(
                "was written by the voter {name}, so this member has no vote and starts no empty group. Restore that name, or \
                 make this member a voter with `bruit voters set`, or with `bruit voters reset` if most voters were renamed"
            ),
        };
        self.counters.quorum_stores_rejected += 1;
        Some(format!(
            "the Raft store {}/{FILE} {cause}; once replaced, the file is kept as {OLD_FILE}",
            self.config.data_dir
        ))
    }

    /// Returns the voter's unwritten state. Call it after an [`Agreed::Flush`](bruit_base::outbox::Agreed::Flush), and
    /// once more when the node stops.
    pub fn take_voter_flush(&mut self) -> Option<Flush> {
        let (defeat, option) = (self.agreement.groups.defeat.take(), self.agreement.option.baseline);
        // The first flush of the next voter replaces the store anyway.
        self.agreement.group.as_mut().and_then(|group| group.take_flush(option)).or(defeat.map(|flush| *flush))
    }

    pub fn on_voter_flushed(&mut self, now: Now, result: Stored<Flushed>, out: &mut Outbox) {
        self.counters.quorum_flushes += 1;
        if let Err(error) = &result {
            self.counters.quorum_flush_failures += 1;
            let text = || {
                let remedy = "free space, repair the disk, or restore a deleted directory and restart";
                format!("this voter cannot store its Raft log, and acknowledges nothing: {error}; {remedy}")
            };
            self.views.warn(now, Warning::VoterStore, text, out);
        }
        if !matches!(self.life, Life::Silent) {
            let result = result.ok();
            self.agree(now, out, |agreement, cx, _| {
                agreement.group.iter_mut().for_each(|group| group.on_flushed(cx, result))
            });
            self.finish(now, out);
        }
    }

    /// A copy-on-write clone of this voter's state, if it is of the followed group and has reached `revision`.
    pub fn voter_state(&self, revision: u64) -> Option<Machine> {
        let followed = self.roster().group;
        let group =
            self.agreement.group.as_ref().filter(|group| followed.exists() && group.raft().group() == followed)?;
        (group.machine().last() >= revision).then(|| group.machine().clone())
    }

    /// Whether the local voter's last write to its store failed.
    pub fn is_voter_store_failing(&self) -> bool {
        self.agreement.group.as_ref().is_some_and(|group| group.is_store_failing())
    }

    /// Whether this member's voter is durable, or `None` if it has no seat.
    pub fn is_durable_voter(&self) -> Option<bool> {
        self.roster().seats.contains(&self.members.local().name).then_some(self.agreement.is_durable)
    }
}
