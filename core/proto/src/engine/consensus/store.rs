//! The driver's interface to a durable voter.
//!
//! ```text
//! Agreed::Flush ──▶ take_voter_flush ──▶ VoterStore::write, outside the lock ──▶ on_voter_flushed
//! ```

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{clock, timing};
use crate::consensus::durability::record::{FILE, OLD_FILE};
use crate::consensus::durability::recovery::{Fault, Recovery};
use crate::consensus::durability::store::{Flush, Flushed};
use crate::consensus::group::Cx;
use crate::consensus::machine::Machine;
use crate::engine::application::view::Warning;
use crate::engine::{Engine, Life};
use crate::outbox::Outbox;
use crate::storage::Stored;
use crate::time::Now;

impl Engine {
    /// Makes this member a durable voter whenever it has a seat. Call it before the engine has had any input. Returns the text of a
    /// WARNING if the store cannot be trusted, or was restored from a snapshot.
    pub fn attach_voter_store(&mut self, now: Now, recovery: Recovery) -> Option<String> {
        let (agreement, fault) = (&mut self.agreement, recovery.fault.clone());
        agreement.is_durable = true;
        let is_restored = recovery.state.as_ref().is_some_and(|state| state.saved.is_restored());
        recovery.state.iter().filter(|_| !is_restored).for_each(|state| agreement.option.baseline = state.option);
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
            if roster.group.exists() {
                agreement.arbiter.on_own_roster(roster);
                agreement.option.is_unchecked = true;
            }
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
            Fault::Foreign(name) => format!(
                "belongs to the voter {name}, and is ignored. Give each voter a fixed name and its own data_dir"
            ),
        };
        self.counters.quorum_stores_rejected += 1;
        Some(format!(
            "the Raft store {}/{FILE} {cause}; once replaced, the file is kept as {OLD_FILE}",
            self.config.data_dir
        ))
    }

    /// Returns what the voter's store lacks. Call it after an [`Agreed::Flush`](crate::outbox::Agreed::Flush), and once more when the
    /// node stops.
    pub fn take_voter_flush(&mut self) -> Option<Flush> {
        self.agreement.group.as_mut()?.take_flush(self.agreement.option.baseline)
    }

    pub fn on_voter_flushed(&mut self, now: Now, result: Stored<Flushed>, out: &mut Outbox) {
        self.counters.quorum_flushes += 1;
        if let Err(error) = &result {
            self.counters.quorum_flush_failures += 1;
            let text = || {
                format!(
                    "this voter cannot store its Raft log, and acknowledges nothing: {error}; free space or repair the disk"
                )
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

    /// Whether this member's voter has failed to write, and has not succeeded since.
    pub fn is_voter_store_failing(&self) -> bool {
        self.agreement.group.as_ref().is_some_and(|group| group.is_store_failing())
    }

    /// Whether this member's voter is durable, or `None` if it has no seat.
    pub fn is_durable_voter(&self) -> Option<bool> {
        self.roster().seats.contains(&self.members.local().name).then_some(self.agreement.is_durable)
    }
}
