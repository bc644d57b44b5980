//! What the witnesses say about dead replicas that this member has never listed.
//!
//! A joiner's member table has no dead members, so it cannot tell by itself whether one has exited or is merely paused.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::census::Census;
use bruit_base::id::{NodeName, RunId};
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant};
use bruit_base::view::MemberState;

/// The time between two inquiries. Not derived.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// The third part of LISTED: the dead replicas in a member's table.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Dead {
    /// They have a copy in their `data_dir`.
    pub stored: Vec<String>,
    /// Their processes may still exist. On request this includes the live replicas, which the asker may not list yet.
    pub silent: Vec<String>,
    pub exited: Vec<String>,
}

#[derive(Debug, Default)]
pub(super) struct Absentees {
    /// The last answer of each witness.
    answers: SortedMap<RunId, Dead>,
    asked_at: Option<Instant>,
    is_due: bool,
}

impl Absentees {
    pub fn on_answer(&mut self, census: &Census, from: RunId, dead: Option<Dead>) {
        // An earlier release never sends that part, and a later one always does if it was asked for it.
        let Some(dead) = dead.or_else(|| self.asked_at.map(|_| Dead::default())) else { return };
        self.answers.insert(from, dead);
        self.answers.retain(|&run, _| counts(census, run));
    }

    pub fn may_be_running(&self, census: &Census, name: &NodeName) -> bool {
        let is_unanswered = witnesses(census).any(|run| !self.answers.contains_key(&run));
        (is_unanswered || self.names(census, name, |dead| &dead.silent))
            && !self.names(census, name, |dead| &dead.exited)
    }

    pub fn has_stored(&self, census: &Census, name: &NodeName) -> bool {
        self.names(census, name, |dead| &dead.stored)
    }

    fn names(&self, census: &Census, name: &NodeName, list: fn(&Dead) -> &Vec<String>) -> bool {
        self.answers.iter().any(|(&run, dead)| list(dead).iter().any(|it| it == name.as_str()) && counts(census, run))
    }

    pub fn ask_again(&mut self, now: Instant) {
        if self.asked_at.is_none_or(|at| at + ASK_EVERY <= now) {
            (self.asked_at, self.is_due) = (Some(now), true);
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.asked_at.filter(|_| self.is_due)
    }

    /// The witnesses to ask now.
    pub fn take_due(&mut self, census: Option<&Census>) -> Vec<RunId> {
        let is_due = core::mem::take(&mut self.is_due);
        census.filter(|_| is_due).into_iter().flat_map(witnesses).collect()
    }
}

fn witnesses(census: &Census) -> impl Iterator<Item = RunId> {
    census.witnesses.iter().filter(|witness| witness.can_answer).map(|witness| witness.run)
}

/// An answer outlasts its witness for as long as that is listed as dead.
fn counts(census: &Census, run: RunId) -> bool {
    witnesses(census).any(|witness| witness == run)
        || census.members.iter().any(|one| one.run == run && one.state == MemberState::Dead)
}
