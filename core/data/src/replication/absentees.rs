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

/// The time between two inquiries. Not derived.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// The third part of LISTED: the dead replicas in a member's table.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Dead {
    /// Their processes may still exist.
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
    pub fn on_answer(&mut self, census: &Census, from: RunId, dead: Dead) {
        self.answers.insert(from, dead);
        self.answers.retain(|&run, _| witnesses(census).any(|witness| witness == run));
    }

    pub fn may_be_running(&self, census: &Census, name: &NodeName) -> bool {
        let answers = || witnesses(census).map(|run| self.answers.get(&run));
        let is_in = |names: &[String]| names.iter().any(|it| it == name.as_str());
        answers().any(|dead| dead.is_none_or(|dead| is_in(&dead.silent)))
            && !answers().flatten().any(|dead| is_in(&dead.exited))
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
