//! Carries leases across elections, so that a silent holder's lease ends however often the leader changes.
//!
//! Renewals are not logged. Instead, each of the leader's calls lists the holders whose renewals are *overdue*, with
//! their ages. Usually there are none. A voter keeps the latest list, and returns it with its vote.
//!
//! A renewal takes its session off the list, and counts only once a majority has answered a later round. So the latest
//! list among any majority is newer than every renewal that counted, and a new leader may continue from its ages. It
//! assumes that all other sessions were renewed at its election, and lists them until they renew.
//!
//! A voter that has restarted, or speaks protocol 2, has no list. If the voters with a list are not a majority, all
//! leases restart.

use super::machine::Machine;
use super::mutants::{Mutant, Rules};
use super::raft::Raft;
use bruit_base::id::RunId;
use bruit_base::sorted::{SortedMap, SortedSet};
use bruit_base::time::{Instant, nanos};
use bruit_base::wire::agreement::{LIST_MAX, Session};
use bruit_base::wire::quorum::{Call, Term};
use bruit_base::wire::voter_trailer::OverdueList;

#[derive(Debug, Default)]
pub struct Overdue {
    /// For each overdue session, an upper bound on the arrival time of its last confirmed renewal.
    since: SortedMap<Session, Instant>,
    /// The term and round of the list. A leader's own list has the highest round.
    stamp: (u64, u64),
    /// This run has led or heard a leader, so its list is as new as any round that it has answered.
    is_informed: bool,
    /// The voters whose lists this candidate has compared in that term.
    compared: (Term, SortedSet<RunId>),
}

impl Overdue {
    /// Handles a call from the current leader.
    pub fn on_leader(&mut self, now: Instant, (term, round): (Term, u64), list: Option<OverdueList>) {
        self.is_informed = true;
        self.adopt(
            now,
            OverdueList { stamp: (term.0, round), sessions: list.map(|list| list.sessions).unwrap_or_default() },
        );
    }

    /// Handles a vote from a server that has entered this candidate's term, and so answers no earlier leader.
    pub fn on_vote(&mut self, now: Instant, from: RunId, term: Term, list: OverdueList, rules: Rules) {
        if self.compared.0 != term {
            self.compared = (term, SortedSet::new());
        }
        self.compared.1.insert(from);
        if !rules.lack(Mutant::TrustsOwnList) {
            self.adopt(now, list);
        }
    }

    fn adopt(&mut self, now: Instant, list: OverdueList) {
        if list.stamp >= self.stamp {
            let before = |age: u32| Instant::from_nanos(now.as_nanos().saturating_sub(u64::from(age) * 1_000_000));
            self.since = list.sessions.into_iter().map(|(session, age)| (session, before(age))).collect();
            self.stamp = list.stamp;
        }
    }

    /// Takes over the list. Call it in every turn as the leader.
    pub fn lead(&mut self, now: Instant, raft: &Raft, machine: &Machine, rules: Rules) {
        let own = (raft.term().0, u64::MAX);
        if core::mem::replace(&mut self.stamp, own) == own {
            return;
        }
        let (term, voters) = &self.compared;
        let has_list =
            |id| if id == raft.run() { self.is_informed } else { *term == raft.term() && voters.contains(&id) };
        if !raft.configuration().is_quorum(has_list) || rules.lack(Mutant::RestartsLeases) {
            self.since.clear();
        }
        let holders = machine.sessions().filter(|session| machine.owns_any(session.run));
        self.since = holders.map(|session| (session, self.since(session).unwrap_or(now))).collect();
        self.is_informed = true;
    }

    /// The list to send with a call.
    pub fn list_for(&self, now: Instant, call: &Call) -> Option<OverdueList> {
        let is_needed = match call {
            Call::AppendEntries { .. } | Call::InstallSnapshot { .. } => !self.since.is_empty(),
            Call::Vote { .. } => self.is_informed,
            _ => false,
        };
        let age = |at: Instant| u32::try_from(nanos(now.since(at)) / 1_000_000).unwrap_or(u32::MAX);
        let sessions = self.since.iter().take(LIST_MAX).map(|(&session, &at)| (session, age(at)));
        is_needed.then(|| OverdueList { stamp: self.stamp, sessions: sessions.collect() })
    }

    pub fn since(&self, session: Session) -> Option<Instant> {
        self.since.get(&session).copied()
    }

    pub fn insert(&mut self, session: Session, renewed: Instant) {
        self.since.insert(session, renewed);
    }

    pub fn remove(&mut self, session: Session) {
        self.since.remove(&session);
    }

    /// Drops the sessions that have ended.
    pub fn prune(&mut self, machine: &Machine) {
        self.since.retain(|&session, _| machine.has(session));
    }
}
