//! Raft, with voters that keep everything in memory.
//!
//! Ongaro and Ousterhout, *In search of an understandable consensus algorithm* (2014): "Raft". Ongaro, *Consensus: bridging
//! theory and practice* (2014): "dissertation". Its words are used here, and each file has one part of it:
//!
//! | file | |
//! |---|---|
//! | `log` | the entries, and the configurations among them |
//! | `election` | pre-votes, votes, and handing over |
//! | `replication` | how the leader brings others up to date, and what is committed |
//! | `reconfiguration` | configuration changes: a restarted process takes its seat again, and the application changes the seats |
//! | `bootstrap` | how a group begins, and begins again when its majority is lost |
//!
//! Departures:
//!
//! - Nothing is written to a disk. Raft's proof wants that a server never forgets its term, its vote and its log. Here a server
//!   is one *run* of a process: a run that crashes never returns, so nobody can notice what it forgot. The process that is
//!   started in its place is another server, and joins by a configuration change.
//! - So a crash of the majority ends a group, and something has to begin the next one: `bootstrap`, which Raft does not have.
//! - The state machine is its own snapshot. It is written down only when a follower needs it.

pub mod bootstrap;
mod election;
pub mod log;
mod reconfiguration;
mod replication;

use alloc::vec::Vec;

use self::bootstrap::{Founder, Order};
use self::election::Campaign;
use self::log::Log;
use self::replication::{Incoming, Leader};
use super::mutants::Rules;
use crate::id::{NodeName, RunId};
use crate::rng::Rng;
use crate::time::{Duration, Instant};
use crate::wire::quorum::{
    Call, Configuration, Entry, Generation, Index, Memory, Message, Payload, Position, Roster, Term, Voter,
};

/// Applied entries are kept for followers that are a little behind. Beyond twice this weight, half of it is dropped. Chosen.
const LOG_KEPT: usize = 512 << 10;

/// The log never weighs more. Applied entries are dropped long before, so a log of that size is one that is not committed: its
/// leader accepts no more commands, and its followers no more entries.
pub const LOG_MAX: usize = 2 << 20;

/// How long things take. All voters of a group should agree on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// How often an idle leader speaks to its followers.
    pub heartbeat: Duration,
    /// Raft §5.2: the election timeout is drawn between this and twice this.
    pub election: Duration,
}

/// All of its contact with the world.
pub struct Cx<'a> {
    pub now: Instant,
    /// Seconds since 2025 by the wall clock. Only a new generation looks at it.
    pub clock: u32,
    pub rng: &'a mut Rng,
    pub timing: Timing,
    /// What to send, and to which run.
    pub out: &'a mut Vec<(RunId, Message)>,
}

/// One server.
#[derive(Debug)]
pub struct Raft {
    me: Voter,
    /// The seats, as far as others know. It counts where this run's own configuration is older.
    roster: Roster,
    /// The application wants these seats. Only a leader looks at it.
    wanted: Option<Wanted>,
    /// The application wants to begin anew with these.
    order: Order,
    /// False while another group may exist: this run neither founds a generation nor agrees to one.
    may_found: bool,
    /// The founder whose generation this run has agreed to, and its term.
    promised: Option<(RunId, Term)>,
    /// The number of the latest generation that this run has founded by order, or 0.
    reset: u32,
    /// The run that holds each seat now, as far as the member table knows.
    holders: Vec<Voter>,
    memory: Memory,
    /// Which log this is.
    group: Generation,
    term: Term,
    voted_for: Option<RunId>,
    log: Log,
    commit: Index,
    applied: Index,
    role: Role,
    /// The next election timeout. A leader has none.
    due: Instant,
    incoming: Option<Incoming>,
    rules: Rules,
}

/// A change of the seats: its number, and those that there shall be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    pub change: u64,
    pub seats: Vec<NodeName>,
}

#[derive(Debug)]
enum Role {
    /// `leader`: that of this term, and when it last spoke.
    Follower {
        leader: Option<(RunId, Instant)>,
    },
    Candidate(Campaign),
    Founder(Founder),
    Leader(Leader),
}

/// What the state machine has to do before anything else.
#[derive(Debug, PartialEq, Eq)]
pub enum Conclusion {
    /// This run leads a new generation, which begins with what the state machine has now.
    Founded { lease: Duration },
    /// Another server's state has arrived. If it is valid, [`Raft::install`] has to follow.
    Snapshot(Snapshot),
}

/// Raft §7: a state, and the last entry that it contains.
#[derive(Debug, PartialEq, Eq)]
pub struct Snapshot {
    pub group: Generation,
    pub last: Position,
    pub configuration: Configuration,
    pub state: Vec<u8>,
    from: RunId,
    round: u64,
}

/// Why a command was not accepted. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    NotLeader,
    /// Too much is not committed yet, or leadership is being handed over.
    Busy,
}

impl Raft {
    /// A run that begins, in no group. `seats`: who may sit in a first one, `me.seat` among them.
    pub fn new(cx: &mut Cx<'_>, me: Voter, seats: Vec<NodeName>, memory: Memory, rules: Rules) -> Raft {
        let mut raft = Raft {
            holders: alloc::vec![me.clone()],
            me,
            roster: Roster { seats, ..Roster::default() },
            wanted: None,
            order: Order::default(),
            may_found: true,
            promised: None,
            reset: 0,
            memory,
            group: Generation::default(),
            term: Term(0),
            voted_for: None,
            log: Log::default(),
            commit: Index(0),
            applied: Index(0),
            role: Role::Follower { leader: None },
            due: cx.now,
            incoming: None,
            rules,
        };
        raft.restart_timeout(cx);
        raft
    }

    pub fn on_message(&mut self, cx: &mut Cx<'_>, from: RunId, message: Message) -> Option<Conclusion> {
        let Message { group, term, call } = message;
        if from == self.me.run || matches!(call, Call::Exited { .. }) {
            return None;
        }
        let is_request = matches!(
            call,
            Call::RequestVote { .. } | Call::AppendEntries { .. } | Call::InstallSnapshot { .. } | Call::TimeoutNow
        );
        let is_answer = !is_request && !matches!(call, Call::Found { .. });
        if !is_answer && self.is_replaced(from) {
            return None;
        }
        // A question of an earlier generation gets no answer: any answer would count for its sender. An answer names the group
        // that had asked.
        if is_request && group < self.group || is_answer && group != self.group {
            return None;
        }
        // Raft §5.1: a higher term is followed. Requests for votes have rules of their own.
        if is_answer && term > self.term {
            self.follow(cx, term, None);
            return None;
        }
        match call {
            Call::RequestVote { ballot, last } => self.on_request_vote(cx, from, (group, term), ballot, last),
            Call::Vote { ballot, granted } => self.on_vote(cx, from, term, ballot, granted),
            Call::AppendEntries { round, previous, commit, entries } => {
                if !self.on_leader(cx, from, (group, term)) {
                    return None;
                }
                if group > self.group {
                    // A log of another generation begins with a snapshot.
                    self.answer(cx, from, group, Call::Appended { round, matched: false, upto: Index(0) });
                } else {
                    self.on_append_entries(cx, from, round, previous, commit, entries);
                }
            }
            Call::Appended { round, matched, upto } => self.on_appended(cx, from, term, round, matched, upto),
            Call::InstallSnapshot { round, last, configuration, size, offset, part } => {
                if self.on_leader(cx, from, (group, term)) {
                    let header = Snapshot { group, last, configuration, state: Vec::new(), from, round };
                    return self.on_install_snapshot(cx, header, size, offset, part);
                }
            }
            Call::Received { round, last, bytes } => self.on_received(cx, from, term, round, last, bytes),
            Call::TimeoutNow => self.on_timeout_now(cx, from, term),
            Call::Found { is_trial, last, voters, change, order } => {
                self.on_order(cx, from, &voters, order);
                self.on_found(cx, from, (group, term), is_trial, (last, change), &voters);
            }
            Call::Founding { is_trial, granted, memory } => {
                return self.on_founding(cx, from, term, is_trial, granted, memory);
            }
            Call::Exited { .. } => {}
        }
        None
    }

    /// Acts on time. Call [`Raft::flush`] afterwards.
    pub fn tick(&mut self, cx: &mut Cx<'_>) -> Option<Conclusion> {
        if matches!(self.role, Role::Leader(_)) {
            self.check_quorum(cx);
        } else if self.due <= cx.now {
            self.restart_timeout(cx);
            return self.on_election_timeout(cx);
        }
        None
    }

    /// When to call [`Raft::tick`].
    pub fn deadline(&self, timing: Timing) -> Instant {
        match &self.role {
            Role::Leader(leader) => leader.deadline(timing),
            _ => self.due,
        }
    }

    /// Appends a command to the log. It is committed when [`Raft::next_committed`] returns it, and may be lost until then.
    pub fn propose(&mut self, command: &[u8]) -> Result<Index, Refusal> {
        let Role::Leader(leader) = &self.role else { return Err(Refusal::NotLeader) };
        if leader.is_handing_over() || self.log.weight() > LOG_MAX {
            return Err(Refusal::Busy);
        }
        let entry = Entry { term: self.term, payload: Payload::Command(command.into()) };
        let index = self.log.push(entry);
        self.advance_commit();
        Ok(index)
    }

    /// The next committed entry for the state machine. Each is returned once, in order.
    pub fn next_committed(&mut self) -> Option<(Index, &Entry)> {
        if self.applied >= self.commit {
            return None;
        }
        self.applied.0 += 1;
        if self.log.weight() > 2 * LOG_KEPT {
            self.log.compact(Index(self.applied.0 - 1), LOG_KEPT);
        }
        let entry = self.log.get(self.applied).expect("what is committed and not applied is in the log");
        Some((self.applied, entry))
    }

    /// Who holds the seats now. The highest epoch of a seat counts.
    pub fn on_holders(&mut self, now: Instant, holders: impl Iterator<Item = Voter>) {
        self.holders = holders.collect();
        self.update_followers(now);
    }

    /// A generation that this run has heard of: the next one will be higher.
    pub fn remember(&mut self, memory: Memory) {
        self.memory = self.memory.merge(memory);
    }

    pub fn leads(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// It leads, and knows what is committed: an entry of its own term is applied (Raft §8).
    pub fn is_informed_leader(&self) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.first <= self.applied)
    }

    /// The leader of this term, if it is known.
    pub fn leader(&self) -> Option<RunId> {
        match &self.role {
            Role::Leader(_) => Some(self.me.run),
            Role::Follower { leader } => leader.map(|(run, _)| run),
            Role::Candidate(_) | Role::Founder(_) => None,
        }
    }

    /// This run is a voter by a committed configuration, and follows a leader or leads. A rolling deployment may go on.
    pub fn is_ready(&self) -> bool {
        let is_led = self.leader().is_some() && !self.is_dismissed();
        is_led && self.log.configuration_at(self.applied).voters.iter().any(|v| v.run == self.me.run)
    }

    /// This run is a voter by its own log, and has not lost its seat.
    pub fn is_voter(&self) -> bool {
        self.log.configuration().1.has(self.me.run) && !self.is_dismissed()
    }

    /// It waits until another voter takes over.
    pub fn is_handing_over(&self) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.is_handing_over())
    }

    /// How many bytes the log takes.
    pub fn log_weight(&self) -> usize {
        self.log.weight()
    }

    /// This server.
    pub fn run(&self) -> RunId {
        self.me.run
    }

    pub fn term(&self) -> Term {
        self.term
    }

    pub fn group(&self) -> Generation {
        self.group
    }

    pub fn memory(&self) -> Memory {
        self.memory
    }

    /// There is more for [`Raft::next_committed`].
    pub fn has_committed(&self) -> bool {
        self.applied < self.commit
    }

    pub fn applied(&self) -> Index {
        self.applied
    }

    /// The latest configuration, which may not be committed yet.
    pub fn configuration(&self) -> &Configuration {
        self.log.configuration().1
    }

    /// The last entry, committed or not.
    pub fn last(&self) -> Position {
        self.log.last()
    }

    /// Raft §5.1: follows that term, and its leader if it is known.
    fn follow(&mut self, cx: &mut Cx<'_>, term: Term, leader: Option<RunId>) {
        if term > self.term {
            self.term = term;
            self.voted_for = None;
        }
        self.role = Role::Follower { leader: leader.map(|run| (run, cx.now)) };
        self.restart_timeout(cx);
    }

    /// A leader speaks. False: this server does not follow it.
    fn on_leader(&mut self, cx: &mut Cx<'_>, from: RunId, (group, term): (Generation, Term)) -> bool {
        if term < self.term {
            // Raft §5.1. The higher term in the answer makes it step down.
            self.answer(cx, from, group, Call::Appended { round: 0, matched: false, upto: Index(0) });
            return false;
        }
        // Two leaders of one term: no honest server is the second.
        if term == self.term && group == self.group && self.leads() {
            return false;
        }
        self.follow(cx, term, Some(from));
        self.order.seats.clear();
        true
    }

    /// A leader was heard within the shortest election timeout.
    fn hears_leader(&self, cx: &Cx<'_>) -> bool {
        match &self.role {
            Role::Leader(_) => true,
            Role::Follower { leader: Some((_, heard)) } => cx.now < *heard + cx.timing.election,
            _ => false,
        }
    }

    /// Raft §5.2: "election timeouts are chosen randomly from a fixed interval".
    fn restart_timeout(&mut self, cx: &mut Cx<'_>) {
        let shortest = cx.timing.election;
        let more = cx.rng.below(crate::time::nanos(shortest));
        self.due = cx.now + shortest + Duration::from_nanos(more);
    }

    fn ask(&self, cx: &mut Cx<'_>, to: RunId, term: Term, call: Call) {
        cx.out.push((to, Message { group: self.group, term, call }));
    }

    /// Answers a question of that group.
    fn answer(&self, cx: &mut Cx<'_>, to: RunId, group: Generation, call: Call) {
        cx.out.push((to, Message { group, term: self.term, call }));
    }
}
