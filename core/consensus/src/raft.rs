//! Raft, for volatile and durable servers.
//!
//! "Raft" cites Ongaro and Ousterhout, *In search of an understandable consensus algorithm* (2014). "Dissertation"
//! cites Ongaro, *Consensus: bridging theory and practice* (2014). The code uses their terms.
//!
//! | module | subject |
//! |---|---|
//! | `log` | the entries, including configurations |
//! | `election` | pre-vote, voting, and leadership transfer |
//! | `congestion` | longer timeouts on a link that is full |
//! | `replication` | log replication and commitment |
//! | `snapshot` | catching up a follower that is behind the log |
//! | `stable` | what a durable server stores |
//! | `reconfiguration` | joint consensus: a restarted process retakes its seat, or the application changes the seats |
//! | `bootstrap` | starting a group, and restarting it after the loss of a majority |
//!
//! Departures:
//!
//! - A server need not be durable. Raft's safety proof requires that a server never forgets its term, vote or log. A
//!   volatile server is one *run* of a process, and a crashed run never returns, so its amnesia is unobservable. The
//!   restarted process is a different server, and joins through a configuration change. A durable server keeps the id
//!   of its first run, and "run" means the server throughout these modules.
//! - Losing a majority of the servers ends a group, and `bootstrap`, which Raft lacks, starts the next.
//! - The state machine is its own snapshot, and is serialized only when a follower or the store needs it.

pub mod bootstrap;
mod congestion;
mod election;
pub mod log;
mod reconfiguration;
mod replication;
mod snapshot;
mod stable;

use alloc::vec::Vec;

use self::bootstrap::{Founder, MayFound, Order};
use self::congestion::Congestion;
use self::election::Campaign;
use self::log::Log;
use self::replication::Leader;
use self::snapshot::Incoming;
pub use self::snapshot::{HEARTBEAT_OFFSET, Parts, Snapshot};
use self::stable::Stable;
pub use self::stable::{HardState, Saved};
use super::mutants::Rules;
use bruit_base::id::{NodeName, RunId};
use bruit_base::rng::Rng;
use bruit_base::time::{Duration, Instant};
use bruit_base::wire::quorum::{
    Call, Configuration, Entry, Generation, Index, Memory, Message, Payload, Position, Roster, Term, Voter,
};

/// The bytes of applied entries kept for lagging followers: an eighth of the state, within these bounds. For a follower
/// that is catching up, the leader keeps up to the maximum. Not derived.
pub const KEPT_MIN: usize = 512 << 10;
const KEPT_MAX: usize = 64 << 20;

/// With more bytes of unapplied entries, the leader refuses commands. Followers take twice as many, so that a new
/// leader can always commit its first entry.
const UNAPPLIED_MAX: usize = 1 << 20;

/// The maximum size of the log.
pub const LOG_MAX: usize = KEPT_MAX + 3 * UNAPPLIED_MAX;

/// Raft's timeouts, which should be the same on all voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The heartbeat interval of an idle leader.
    pub heartbeat: Duration,
    /// Raft §5.2: the election timeout is drawn between this and twice this.
    pub election: Duration,
}

/// The inputs and outputs of one turn.
pub struct Cx<'a> {
    pub now: Instant,
    /// Seconds since 2025 by the wall clock. Used only to number a new generation.
    pub clock: u32,
    pub rng: &'a mut Rng,
    pub timing: Timing,
    /// Outgoing messages and their recipients.
    pub out: &'a mut Vec<(RunId, Message)>,
}

/// One server.
#[derive(Debug)]
pub struct Raft {
    me: Voter,
    /// The seats as other members know them. Takes precedence when this run's own configuration is older.
    roster: Roster,
    /// The seats that the application requested. Only the leader uses this.
    wanted: Option<Wanted>,
    /// The application's order to start a new generation.
    order: Order,
    may_found: MayFound,
    /// Only `quorum_recovery = manual` has prevented a founding since [`Raft::take_needs_order`].
    needs_order: bool,
    /// The number of election timeouts, since the last leader, at which a founding lacked that order.
    unordered: u32,
    /// The founder whose generation this run has agreed to, and its term.
    promised: Option<(RunId, Term)>,
    /// The end of this run's log at that time. The founder's log was at least as up-to-date.
    passed_on: Option<(Generation, Position)>,
    /// The number of the latest generation that this run has founded by order, or 0.
    reset: u32,
    /// The run that holds each seat now, as far as the member table knows.
    holders: Vec<Voter>,
    memory: Memory,
    /// The generation that the log belongs to.
    group: Generation,
    term: Term,
    voted_for: Option<RunId>,
    log: Log,
    /// The size to which the log is compacted.
    kept: usize,
    /// `None` for a volatile server.
    stable: Option<Stable>,
    /// The log was loaded from the store, and its group may have been replaced. The server waits to hear from its seeds
    /// before it campaigns.
    is_resuming: bool,
    /// The store was unreadable, so a new generation is not the first.
    has_lost_log: bool,
    /// The term whose leader has [contradicted](Raft::is_contradicted) a committed entry.
    contradicted: Option<Term>,
    commit: Index,
    applied: Index,
    /// The generation, the term and the last committed entry at the previous [`Raft::assert_invariants`].
    #[cfg(debug_assertions)]
    checked: (Generation, Term, Position),
    role: Role,
    /// The next election timeout. A leader has none.
    due: Instant,
    /// The number of votes cast since the last leader.
    votes_cast: u32,
    congestion: Congestion,
    incoming: Option<Incoming>,
    rules: Rules,
}

/// A requested change of seats, and its number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    pub change: u64,
    pub seats: Vec<NodeName>,
}

#[derive(Debug)]
enum Role {
    /// `leader` is this term's leader, and when it was last heard from.
    Follower {
        leader: Option<(RunId, Instant)>,
    },
    Candidate(Campaign),
    Founder(Founder),
    Leader(Leader),
}

/// An action that the state machine must take before anything else.
#[derive(Debug, PartialEq, Eq)]
pub enum Conclusion {
    /// This run leads a new generation, which starts from the state machine's state after the `unapplied` entries. The
    /// last leader may have acknowledged them.
    Founded { lease: Duration, unapplied: Vec<Entry> },
    /// The next part of a snapshot has arrived. If it `completes` a valid one, call [`Raft::install`].
    Part { is_first: bool, bytes: Vec<u8>, completes: Option<Snapshot> },
}

/// Why a command was not accepted. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    NotLeader,
    /// Too many entries are uncommitted, or a leadership transfer is in progress.
    Busy,
}

impl Raft {
    /// Creates a server that is in no group yet. `seats` are those of a first group, and include `me.seat`.
    pub fn new(cx: &mut Cx<'_>, me: Voter, seats: Vec<NodeName>, memory: Memory, rules: Rules) -> Raft {
        let mut raft = Raft {
            holders: alloc::vec![me.clone()],
            me,
            roster: Roster { seats, ..Roster::default() },
            wanted: None,
            order: Order::default(),
            may_found: MayFound::Always,
            needs_order: false,
            unordered: 0,
            promised: None,
            passed_on: None,
            reset: 0,
            memory,
            group: Generation::default(),
            term: Term(0),
            voted_for: None,
            log: Log::default(),
            kept: KEPT_MIN,
            stable: None,
            is_resuming: false,
            has_lost_log: false,
            contradicted: None,
            commit: Index(0),
            applied: Index(0),
            #[cfg(debug_assertions)]
            checked: Default::default(),
            role: Role::Follower { leader: None },
            due: cx.now,
            votes_cast: 0,
            congestion: Congestion::default(),
            incoming: None,
            rules,
        };
        raft.restart_timeout(cx);
        raft
    }

    pub fn on_message(&mut self, cx: &mut Cx<'_>, from: RunId, message: Message) -> Option<Conclusion> {
        let Message { group, term, call, .. } = message;
        if from == self.me.run || matches!(call, Call::Exited { .. } | Call::RolledBack { .. }) {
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
        // Ignore a request from an earlier generation, because any reply would count in its sender's favour. A reply
        // names the requester's group.
        if is_request && (group < self.group || self.is_superseded(group)) || is_answer && group != self.group {
            return None;
        }
        // Raft §5.1: adopt a higher term. Vote requests have their own rules.
        if is_answer && term > self.term {
            self.follow(cx, term, None);
            return None;
        }
        match call {
            Call::RequestVote { ballot, last } => self.on_request_vote(cx, from, (group, term), ballot, last),
            Call::Vote { ballot, granted } => self.on_vote(cx, from, term, ballot, granted),
            Call::AppendEntries { round, previous, commit, entries } => {
                self.congestion.on_append(cx.now, cx.timing, from, previous.index > self.log.last().index);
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
                // No correct leader has an entry of a later term than its own.
                if last.term <= term && self.on_leader(cx, from, (group, term)) {
                    let header = Snapshot { group, last, configuration, from, round };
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
            Call::Exited { .. } | Call::RolledBack { .. } => {}
        }
        None
    }

    /// Runs expired timers. Call [`Raft::flush`] afterwards.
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

    /// Appends a command to the log. It is committed when [`Raft::next_committed`] returns it, and may be lost until
    /// then.
    pub fn propose(&mut self, command: &[u8]) -> Result<Index, Refusal> {
        let Role::Leader(leader) = &self.role else { return Err(Refusal::NotLeader) };
        if leader.is_handing_over() || self.log.weight_after(self.applied) > UNAPPLIED_MAX {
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
        if self.log.weight() > self.kept + KEPT_MIN {
            self.log.compact(self.compactable(Index(self.applied.0 - 1)), self.kept);
        }
        let entry = self.log.get(self.applied).expect("what is committed and not applied is in the log");
        Some((self.applied, entry))
    }

    /// The entries that [`Raft::next_committed`] has not returned, committed or not.
    pub fn unapplied(&self) -> impl Iterator<Item = &Entry> {
        self.log.after(self.applied)
    }

    /// Scales log retention to a state of this many bytes.
    pub fn set_state_size(&mut self, size: usize) {
        self.kept = (size / 8).clamp(KEPT_MIN, KEPT_MAX);
    }

    /// Sets the current seat holders. For each seat, the highest epoch wins.
    pub fn on_holders(&mut self, now: Instant, holders: impl Iterator<Item = Voter>) {
        self.holders = holders.collect();
        self.update_followers(now);
    }

    /// Records a generation that this run has heard of, so that the next one is higher.
    pub fn remember(&mut self, memory: Memory) {
        self.memory = self.memory.merge(memory);
    }

    #[cfg(feature = "testing")]
    pub fn set_rules(&mut self, rules: Rules) {
        self.rules = rules;
    }

    pub fn leads(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// Whether this server leads and knows the commit index, having applied an entry of its own term (Raft §8).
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

    /// Whether this run is a voter in a committed configuration and knows a leader. If so, a rolling deployment may
    /// proceed.
    pub fn is_ready(&self) -> bool {
        let is_led = self.leader().is_some() && !self.is_dismissed() && self.durable() > Index(0);
        is_led
            && self.log.configuration_at(self.applied.min(self.durable())).voters.iter().any(|v| v.run == self.me.run)
    }

    /// Whether this run is a voter according to its own log, and has not lost its seat.
    pub fn is_voter(&self) -> bool {
        self.log.configuration().1.has(self.me.run) && !self.is_dismissed()
    }

    /// Whether a leadership transfer is in progress.
    pub fn is_handing_over(&self) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.is_handing_over())
    }

    /// The size of the log, in bytes.
    pub fn log_weight(&self) -> usize {
        self.log.weight()
    }

    /// This server's id.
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

    /// Whether [`Raft::next_committed`] has more entries.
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

    /// Panics rather than let a bug reach the store or the other voters. No message can violate these invariants.
    pub fn assert_invariants(&mut self) {
        assert!(self.log.base().index <= self.applied, "an unapplied entry was compacted");
        assert!(self.applied <= self.commit, "an uncommitted entry was applied");
        assert!(self.commit <= self.log.last().index, "a committed entry was truncated");
        assert!(self.durable() <= self.log.last().index, "a truncated entry counts as durable");
        assert!(self.log.configuration().0 <= self.log.last().index, "a truncated configuration is in force");
        assert!(!self.leads() || self.voted_for == Some(self.me.run), "the leader has voted for another server");
        assert!(!self.leads() || self.log.last().term == self.term, "the leader has no entry of its term");
        #[cfg(debug_assertions)]
        self.assert_progress();
    }

    /// Within a generation, the term and the commit index only grow, and a committed entry stays until it is compacted.
    #[cfg(debug_assertions)]
    fn assert_progress(&mut self) {
        let committed = self.log.position(self.commit).expect("the commit index is within the log");
        let (group, term, before) = core::mem::replace(&mut self.checked, (self.group, self.term, committed));
        if group == self.group {
            assert!(term <= self.term, "the term has decreased");
            assert!(before.index <= self.commit, "the commit index has decreased");
            assert!(self.log.position(before.index).is_none_or(|at| at == before), "a committed entry was replaced");
        }
    }

    /// Raft §5.1: becomes a follower in that term, of `leader` if it is known.
    fn follow(&mut self, cx: &mut Cx<'_>, term: Term, leader: Option<RunId>) {
        if term > self.term {
            self.term = term;
            self.voted_for = None;
        }
        self.role = Role::Follower { leader: leader.map(|run| (run, cx.now)) };
        self.restart_timeout(cx);
    }

    /// Handles a message from a leader. Returns `false` if this server does not follow it.
    fn on_leader(&mut self, cx: &mut Cx<'_>, from: RunId, (group, term): (Generation, Term)) -> bool {
        if term < self.term {
            // Raft §5.1. The higher term in the answer makes it step down.
            self.answer(cx, from, group, Call::Appended { round: 0, matched: false, upto: Index(0) });
            return false;
        }
        // A correct server never becomes the second leader of a term.
        if term == self.term && group == self.group && self.leads() {
            return false;
        }
        self.follow(cx, term, Some(from));
        (self.is_resuming, self.unordered, self.votes_cast) = (false, 0, 0);
        self.order.seats.clear();
        true
    }

    /// Whether a leader was heard from within the minimum election timeout.
    fn hears_leader(&self, cx: &Cx<'_>) -> bool {
        match &self.role {
            Role::Leader(_) => true,
            Role::Follower { leader: Some((_, heard)) } => cx.now < *heard + self.congestion.timeout(cx.now, cx.timing),
            _ => false,
        }
    }

    /// Raft §5.2: "election timeouts are chosen randomly from a fixed interval".
    fn restart_timeout(&mut self, cx: &mut Cx<'_>) {
        let shortest = self.congestion.timeout(cx.now, cx.timing);
        let more = cx.rng.below(bruit_base::time::nanos(shortest));
        self.due = cx.now + shortest + Duration::from_nanos(more);
    }

    fn ask(&self, cx: &mut Cx<'_>, to: RunId, term: Term, call: Call) {
        cx.out.push((to, Message::new(self.group, term, call)));
    }

    /// Replies to a request from that group.
    fn answer(&self, cx: &mut Cx<'_>, to: RunId, group: Generation, call: Call) {
        cx.out.push((to, Message::new(group, self.term, call)));
    }
}
