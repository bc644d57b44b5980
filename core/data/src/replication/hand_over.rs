//! The hand-over: a replica that leaves or closes waits until a remaining replica has all of its data.
//!
//! It covers the writes of other members too, because this replica may be the copy that their writers relied on when
//! they left. The question carries a version vector, and is repeated to a few replicas in turn until one has all of it.

use alloc::vec::Vec;

use super::ack_messages::Frontier;
use super::version_vector::VersionVector;
use bruit_base::id::RunId;
use bruit_base::sorted::SortedSet;
use bruit_base::time::{Duration, Instant};

/// The delay after the first question. It doubles up to `patience`. Not derived, but longer than a broadcast takes
/// within one data centre.
const FIRST_PAUSE: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub struct HandOver {
    /// This replica's last write; 0 if it has not written.
    pub own: u64,
    pub vector: Frontier,
    pub began: Instant,
    pub until: Instant,
    /// The replicas that were asked last.
    pub asked: Vec<RunId>,
    /// The members that have said which replicas they list, because this one knew of none.
    pub canvassed: SortedSet<RunId>,
    /// When the first of them was asked.
    pub canvassed_at: Option<Instant>,
    /// Since when no replica has been left to ask.
    pub heirless_since: Option<Instant>,
    /// A remaining replica has answered, even if it lacks something.
    pub is_answered: bool,
    ask_at: Instant,
    rounds: u32,
    pub verdict: Option<Verdict>,
    /// Unlike [`Verdict::Done`], this requires that a replica has answered.
    pub is_confirmed: bool,
    pub is_reported: bool,
}

/// How a hand-over ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// A remaining replica has everything, or there was nothing to hand over.
    Done,
    /// This is the last replica: the others, if any, are leaving too.
    LastReplica,
    /// Other replicas are dead, silent or refuse connections, or no process listens at the seeds.
    OthersDown,
    /// This node never joined, and a seed does not answer.
    SeedsSilent,
    /// No replica confirmed this node's own writes in time.
    TimedOut,
    /// No write of this opening is at stake, but no live replica has confirmed those of other members and earlier
    /// openings.
    Partial,
    /// Only replicas that retain too little have confirmed.
    Truncated,
}

impl HandOver {
    pub fn new(now: Instant, until: Instant, own: u64, known: &VersionVector) -> HandOver {
        let vector = Frontier::of(known);
        let verdict = (own == 0 && vector.is_empty()).then_some(Verdict::Done);
        HandOver {
            own,
            vector,
            began: now,
            until,
            asked: Vec::new(),
            canvassed: SortedSet::new(),
            canvassed_at: None,
            heirless_since: None,
            is_answered: false,
            ask_at: now,
            rounds: 0,
            verdict,
            is_confirmed: false,
            is_reported: false,
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.verdict.is_none().then(|| self.ask_at.min(self.until))
    }

    /// Starts the next round of questions if it is due, and returns its number. The first is 0.
    pub fn next_round(&mut self, now: Instant, patience: Duration) -> Option<u32> {
        if self.verdict.is_some() || now < self.ask_at {
            return None;
        }
        self.ask_at = now + patience.min(FIRST_PAUSE * (1 << self.rounds.min(16)));
        self.rounds += 1;
        Some(self.rounds - 1)
    }

    /// Whether the canvass has been repeated, and that member has not answered.
    pub fn has_ignored_canvass(&self, run: RunId) -> bool {
        self.canvassed_at.is_some() && self.rounds > 2 && !self.canvassed.contains(&run)
    }

    /// Resets the backoff, for example when the first replica appears.
    pub fn restart(&mut self, now: Instant) {
        (self.ask_at, self.rounds) = (now, 0);
    }
}
