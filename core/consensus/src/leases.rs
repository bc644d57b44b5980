//! The leader's timers: when sessions expire, and when a new generation may grant claims.
//!
//! A client holds its claims for one lease from the time that it *sent* a confirmed request. The leader counts from
//! when it *received* the request, and adds a margin for clock drift, so the client always expires first.
//! [`overdue`](super::overdue) explains what a new leader assumes.
//!
//! A lease ends early only if a kernel reports that the client's process has exited. Silence, a refused connection and
//! a newer run with the same name prove nothing.

use alloc::vec::Vec;

use super::cx::Cx;
use super::machine::{Machine, SESSIONS_MAX};
use super::mutants::{Mutant, Rules};
use super::overdue::Overdue;
use super::raft::Raft;
use super::upgrade::commands;
use bruit_base::id::RunId;
use bruit_base::sorted::{SortedMap, SortedSet};
use bruit_base::time::{Duration, Instant, nanos};
use bruit_base::wire::agreement::{Command, Session};

/// How long a new generation waits for the wall clock to pass its number. A clock that is further behind is wrong. Not
/// derived.
const CLOCK_WAIT: Duration = Duration::from_secs(3);

/// The parts of a voter that the leader's duties use.
pub struct Leading<'a> {
    pub run: RunId,
    pub raft: &'a mut Raft,
    pub machine: &'a Machine,
    pub overdue: &'a mut Overdue,
    pub rules: Rules,
}

#[derive(Debug)]
pub struct Leases {
    elected: Instant,
    by_run: SortedMap<RunId, Lease>,
    /// When to check each session again.
    due: SortedSet<(Instant, RunId)>,
    /// When this leader may start granting claims, or `None` if the generation already does or is about to.
    grants_from: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Lease {
    renewed: Instant,
    /// The session's end has been proposed, so a renewal is too late.
    is_ending: bool,
}

impl Leading<'_> {
    /// Proposes a command. Returns `false` if the log is full, or if some voter would not understand the command.
    pub fn propose(&mut self, command: &Command) -> bool {
        let mut bytes = Vec::with_capacity(256);
        command.write(&mut bytes);
        self.accepts(command.version()) && self.raft.propose(&bytes).is_ok()
    }

    /// Whether all voters understand the commands of that protocol version.
    pub fn accepts(&self, version: u32) -> bool {
        version <= commands(self.raft, self.machine) || self.rules.lack(Mutant::Modern)
    }

    /// The margin tolerates clock rates that differ by up to an eighth.
    fn with_margin(&self, lease: Duration) -> Duration {
        if self.rules.lack(Mutant::NoMargin) { lease } else { lease + lease / 8 }
    }
}

impl Leases {
    pub fn new(now: Instant, leader: &Leading<'_>) -> Leases {
        let Leading { machine, rules, .. } = leader;
        let rest = if rules.lack(Mutant::Restless) { Duration::ZERO } else { leader.with_margin(machine.lease()) };
        let grants_from = machine.is_resting().then_some(now + rest);
        let mut leases = Leases { elected: now, by_run: SortedMap::new(), due: SortedSet::new(), grants_from };
        for session in machine.sessions() {
            let renewed = leader.overdue.since(session).unwrap_or(now);
            leases.begin(session.run, if rules.lack(Mutant::HastyLeader) { Instant::ZERO } else { renewed });
        }
        leases
    }

    fn begin(&mut self, run: RunId, renewed: Instant) {
        self.by_run.insert(run, Lease { renewed, is_ending: false });
        self.due.insert((renewed, run));
    }

    /// Handles the start or end of a run's session.
    pub fn on_session(&mut self, now: Instant, leader: &mut Leading<'_>, run: RunId) {
        leader.overdue.prune(leader.machine);
        match leader.machine.session(run) {
            Some(_) => self.begin(run, now),
            None => _ = self.by_run.remove(&run),
        }
    }

    /// Renews an open session. Returns `false` if it is too late.
    pub fn renew(&mut self, now: Instant, leader: &mut Leading<'_>, session: Session) -> bool {
        let lease = self.by_run.get_mut(&session.run).expect("every session has a lease");
        if !lease.is_ending {
            lease.renewed = now;
            leader.overdue.remove(session);
        }
        !lease.is_ending
    }

    /// Runs the timers, and ends the sessions of the runs that have `exited`.
    pub fn tick(&mut self, cx: &Cx<'_>, leader: &mut Leading<'_>, exited: &SortedSet<RunId>) {
        while let Some(&(at, run)) = self.due.first().filter(|(at, _)| *at <= cx.now) {
            self.due.remove(&(at, run));
            if let Some(again) = self.review(cx, leader, run) {
                self.due.insert((again, run));
            }
        }
        for &run in exited {
            if !leader.machine.has_delegated(run) || leader.rules.lack(Mutant::IgnoresDelegates) {
                self.end(leader, run);
            }
        }
        if self.grants_from.is_some_and(|until| until <= cx.now) {
            // Voters that restart with no state take their generation number from the clock, so the clock must have
            // passed this generation's by then. Before 2025 the clock stays at 0.
            let is_unique = !(1..=leader.machine.generation()).contains(&cx.clock)
                || self.elected + CLOCK_WAIT <= cx.now
                || leader.rules.lack(Mutant::ReusesSeconds);
            let is_over = is_unique && leader.propose(&Command::Resume);
            self.grants_from = if is_over { None } else { Some(cx.now + cx.timing.heartbeat) };
        }
    }

    /// Checks a session for expiry, and returns when to check it again.
    fn review(&mut self, cx: &Cx<'_>, leader: &mut Leading<'_>, run: RunId) -> Option<Instant> {
        let (renewed, lease) = (self.by_run.get(&run)?.renewed, leader.machine.lease_of(run));
        // A client renews four times per lease.
        let (overdue, expiry) = (renewed + lease * 3 / 8, renewed + leader.with_margin(lease));
        if cx.now < overdue {
            return Some(overdue);
        }
        if leader.machine.owns_any(run) {
            leader.overdue.insert(leader.machine.session(run)?, renewed);
        }
        // The end of a session voids all tickets. So sessions that own nothing end together, once per lease.
        let may_linger = !leader.machine.owns_any(run) && leader.machine.session_count() < SESSIONS_MAX / 2;
        let expiry = if may_linger { next_multiple(expiry, leader.machine.lease()) } else { expiry };
        if cx.now < expiry {
            // The session may be renewed and become overdue again before then.
            return Some(expiry.min(cx.now + lease * 3 / 8));
        }
        (!self.end(leader, run)).then_some(cx.now + cx.timing.heartbeat)
    }

    /// Proposes the end of the run's session. Returns `false` if the log is full.
    fn end(&mut self, leader: &mut Leading<'_>, run: RunId) -> bool {
        let (Some(lease), Some(session)) = (self.by_run.get_mut(&run), leader.machine.session(run)) else {
            return true;
        };
        lease.is_ending = lease.is_ending || leader.propose(&Command::End { session });
        lease.is_ending
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.due.first().map(|&(at, _)| at).into_iter().chain(self.grants_from).min()
    }
}

fn next_multiple(at: Instant, period: Duration) -> Instant {
    Instant::from_nanos(at.as_nanos().next_multiple_of(nanos(period).max(1)))
}
