//! Establishes the total order of a log that is opened with `one_order`.
//!
//! The members that have such a log open compete for a lock. Its holder has the voters agree on one [`Cut`] after another, and
//! announces each in the log, where readers find it ([`total_order`](super::total_order)). Without a quorum of the voters or a
//! majority of the replica set, the order stalls and appends continue.
//!
//! ```text
//! Idle ──claim──▶ Acquiring ──granted──▶ Refreshing ──has the last cut──▶ Leading ──new events──▶ Preparing
//!                                            ▲                              ▲                        │ the note is stored
//!                                            │ refused, or no answer        │ announces the cut      ▼
//!                                            └──────────────────────── Committing ◀──a majority── Replicating
//! ```
//! Every state returns to Idle when the lock is lost. Safety rests on the compare-and-set of the cut, not on the lock.

use alloc::vec::Vec;

use super::mutants::Mutant;
use super::replica::Log;
use super::total_order::{CUT_TOPIC, Cut};
use crate::crdt::replica::Outgoing;
use crate::replication::peers::Copies;
use crate::replication::version_vector::{Dot, VersionVector, Writer};
use crate::sorted::SortedSet;
use crate::time::{Duration, Instant, Now};

/// How long the voters may take to answer. Chosen.
const ATTEMPT: Duration = Duration::from_secs(5);

/// The pause after a failure. Chosen.
const BACKOFF: Duration = Duration::from_millis(500);

/// How many removed events one note names. Chosen to keep it below 20 KB.
const NAMED_MAX: usize = 1024;

#[derive(Debug, Default)]
pub struct Sequencer {
    state: State,
    /// The events that need no further cut: those that this opening's last cut covers, and its own notes after them.
    covered: VersionVector,
    notes: SortedSet<u64>,
    /// The version of the last cut that this opening has announced.
    announced: u64,
}

#[derive(Debug)]
enum State {
    Idle {
        until: Instant,
    },
    Acquiring,
    /// Holds the lock, and pauses after a failure.
    Resting {
        until: Instant,
    },
    /// Waits for a copy of the cut that is at least as new as `since`.
    Refreshing {
        since: Instant,
        until: Instant,
    },
    Leading(Agreed),
    /// An empty note follows the events of the proposal, so a replica that has the note has them all.
    Preparing {
        proposal: Proposal,
        note: u64,
    },
    /// A cut must outlive this member, so a majority stores its events first.
    Replicating {
        proposal: Proposal,
        wait: u64,
    },
    Replicated(Proposal),
    Committing {
        proposal: Proposal,
        until: Instant,
    },
}

/// The last cut that the voters have agreed on, and the version of its key.
#[derive(Debug)]
struct Agreed {
    cut: Cut,
    version: u64,
}

#[derive(Debug)]
struct Proposal {
    cut: Cut,
    /// The version that it replaces.
    after: u64,
    known: VersionVector,
}

/// What a sequencer asks of the voters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    Claim,
    Refresh,
    /// Writes the cut if its key still has this version.
    Commit {
        cut: Vec<u8>,
        after: u64,
    },
    Resign,
}

/// What the engine knows of one sequencer's requests.
#[derive(Clone, Debug, Default)]
pub struct Status {
    pub lock: Lock,
    /// `cut` contains everything that was agreed on before this time.
    pub current: Option<Instant>,
    /// The version and the value of the cut's key, while a refresh is outstanding.
    pub cut: Option<(u64, Vec<u8>)>,
    pub commit: Commit,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Lock {
    #[default]
    None,
    Waiting,
    Held,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Commit {
    Pending,
    Written {
        version: u64,
    },
    /// Refused, or the outcome is unknown.
    #[default]
    Failed,
}

/// The result of [`Sequencer::step`].
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing happens before the next input or the deadline.
    Waiting,
    /// Store and send the log's new events, and step again.
    Advanced,
    /// The same after this request.
    Request(Request),
}

impl Default for State {
    fn default() -> State {
        State::Idle { until: Instant::ZERO }
    }
}

impl Sequencer {
    /// Makes at most one transition. `is_wanted` is false once the log closes or the node leaves.
    pub fn step(
        &mut self,
        now: Now,
        status: &Status,
        is_wanted: bool,
        log: &mut Log,
        outgoing: &mut Vec<Outgoing>,
    ) -> Step {
        let needs_lock = !matches!(self.state, State::Idle { .. } | State::Acquiring);
        if !is_wanted || needs_lock && status.lock != Lock::Held {
            let until = if is_wanted { now.mono } else { now.mono + BACKOFF };
            if let State::Replicating { wait, .. } = core::mem::replace(&mut self.state, State::Idle { until }) {
                log.peers.acks.stop_waiting(wait);
            }
            return if status.lock == Lock::None && !is_wanted {
                Step::Waiting
            } else {
                Step::Request(Request::Resign)
            };
        }
        let (state, step) = self.advance(now, status, log, outgoing);
        self.state = state;
        step
    }

    fn advance(&mut self, now: Now, status: &Status, log: &mut Log, outgoing: &mut Vec<Outgoing>) -> (State, Step) {
        let refresh =
            (State::Refreshing { since: now.mono, until: now.mono + ATTEMPT }, Step::Request(Request::Refresh));
        let rest = (State::Resting { until: now.mono + BACKOFF }, Step::Waiting);
        match core::mem::take(&mut self.state) {
            State::Idle { until } if until <= now.mono => (State::Acquiring, Step::Request(Request::Claim)),
            State::Acquiring if status.lock == Lock::None => (State::Idle { until: now.mono + BACKOFF }, Step::Waiting),
            State::Acquiring if status.lock == Lock::Held => refresh,
            State::Resting { until } if until <= now.mono => refresh,
            State::Refreshing { since, .. } if status.current >= Some(since) => {
                let (version, bytes) = status.cut.as_ref().map_or((0, &[][..]), |(version, bytes)| (*version, bytes));
                let cut = Cut::read(bytes).ok().filter(|_| !log.rules.lack(Mutant::ForgetsLastCut)).unwrap_or_default();
                (State::Leading(Agreed { cut, version }), Step::Advanced)
            }
            State::Refreshing { until, .. } if until <= now.mono => refresh,
            State::Leading(last) => self.lead(now, last, log),
            State::Preparing { proposal, note } if log.known().get(log.writer()) >= note => {
                match log.peers.acks.wait(now, note, Copies::Majority, outgoing) {
                    Some(wait) => (State::Replicating { proposal, wait }, Step::Advanced),
                    None => (State::Replicated(proposal), Step::Advanced),
                }
            }
            State::Replicated(proposal) => {
                let request = Request::Commit { cut: proposal.cut.bytes(), after: proposal.after };
                (State::Committing { proposal, until: now.mono + ATTEMPT }, Step::Request(request))
            }
            State::Committing { proposal, until } => match status.commit {
                Commit::Pending if now.mono < until => (State::Committing { proposal, until }, Step::Waiting),
                Commit::Pending | Commit::Failed => rest,
                Commit::Written { version } => {
                    let Proposal { cut, known, .. } = proposal;
                    self.notes.retain(|&seq| seq > known.get(log.writer()));
                    self.covered = known;
                    (State::Leading(Agreed { cut, version }), Step::Advanced)
                }
            },
            state => (state, Step::Waiting),
        }
    }

    /// Announces the last cut, and then proposes the next one if there are new events.
    fn lead(&mut self, now: Now, last: Agreed, log: &mut Log) -> (State, Step) {
        // An announcement must follow every event that its cut covers. The missing ones are on their way.
        if log.failure().is_some() || !log.known().covers_all(&last.cut.covered) {
            return (State::Leading(last), Step::Waiting);
        }
        // The previous holder may have ended before its announcement. Readers ignore a second one.
        if last.cut.number > 0 && core::mem::replace(&mut self.announced, last.version) != last.version {
            self.note(now, log, &last.cut.bytes(), &[]);
            return (State::Leading(last), Step::Advanced);
        }
        if self.has_ordered(log.known(), log.writer()) {
            return (State::Leading(last), Step::Waiting);
        }
        let mut known = log.known().clone();
        // The cut omits writers whose events are all gone here. Readers that still have those events must report a gap, so the cut
        // covers notes that name them.
        let omitted: Vec<Dot> =
            known.iter().filter(|&dot| log.floor().covers(dot) && !self.covered.covers(dot)).collect();
        let mut note = None;
        for dots in omitted.chunks(NAMED_MAX) {
            let seq = *note.insert(self.note(now, log, &[], dots));
            known.raise(Dot { writer: log.writer(), seq });
        }
        let note = note.unwrap_or_else(|| self.note(now, log, &[], &[]));
        let proposal = Proposal { cut: last.cut.next(&known, log.floor()), after: last.version, known };
        (State::Preparing { proposal, note }, Step::Advanced)
    }

    /// Appends an event that applications do not see.
    fn note(&mut self, now: Now, log: &mut Log, payload: &[u8], after: &[Dot]) -> u64 {
        let seq = log.append_after(now.wall, &[(CUT_TOPIC, payload)], after);
        self.notes.insert(seq);
        seq
    }

    fn has_ordered(&self, known: &VersionVector, me: Writer) -> bool {
        known.iter().all(|Dot { writer, seq }| {
            let covered = self.covered.get(writer);
            seq <= covered || writer == me && (covered + 1..=seq).all(|seq| self.notes.contains(&seq))
        })
    }

    /// These waits of the log have enough copies.
    pub fn on_confirmed(&mut self, confirmed: &[u64]) {
        self.state = match core::mem::take(&mut self.state) {
            State::Replicating { proposal, wait } if confirmed.contains(&wait) => State::Replicated(proposal),
            state => state,
        };
    }

    /// Whether a local append can make it advance.
    pub fn awaits_events(&self) -> bool {
        matches!(self.state, State::Leading(_) | State::Preparing { .. })
    }

    pub fn deadline(&self) -> Option<Instant> {
        match self.state {
            State::Idle { until }
            | State::Resting { until }
            | State::Refreshing { until, .. }
            | State::Committing { until, .. } => Some(until),
            _ => None,
        }
    }
}
