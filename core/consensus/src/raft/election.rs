//! Leader election: Raft §5.2 and §5.4.1, with the dissertation's pre-vote (§9.6) and leadership transfer (§3.10).
//!
//! ```text
//! follower ──timeout──▶ pre-candidate ──majority──▶ candidate ──majority──▶ leader
//!     ▲  ▲                  │ timeout: again           │ timeout: pre-candidate
//!     │  └── a leader speaks, or a higher term ────────┘
//!     └───── a leader that no majority answers steps down (dissertation §6.2)
//! ```
//! Pre-vote keeps a partitioned server from deposing the leader when it returns, because a server that still hears the
//! leader refuses it.

use super::super::mutants::Mutant;
use super::bootstrap::MayFound;
use super::{Conclusion, Cx, Raft, Role};
use bruit_base::id::RunId;
use bruit_base::sorted::SortedSet;
use bruit_base::wire::quorum::{Ballot, Call, Generation, Position, Term};

/// The longest timeout covers two fsyncs of eight election timeouts each.
const DOUBLINGS: u32 = 4;

#[derive(Debug)]
pub struct Campaign {
    ballot: Ballot,
    votes: SortedSet<RunId>,
}

impl Raft {
    pub(super) fn on_election_timeout(&mut self, cx: &mut Cx<'_>) -> Option<Conclusion> {
        if let Some(voters) = self.founders(cx.now) {
            return self.start_trial(cx, voters);
        }
        self.is_resuming &= self.may_found == MayFound::NotYet;
        if (self.is_voter() || self.owes_own_removal()) && !self.is_resuming {
            self.campaign(cx, if self.rules.lack(Mutant::NoPreVote) { Ballot::Vote } else { Ballot::PreVote });
        } else {
            self.role = Role::Follower { leader: None };
        }
        None
    }

    /// Handles the exit of the leader's process without waiting for the election timeout. The voters campaign in turn,
    /// to avoid a split vote. Even the first one pauses, because the others reject it until they also learn of the
    /// exit.
    pub fn on_leader_exit(&mut self, cx: &mut Cx<'_>) {
        let survivors = self.log.configuration().1.runs().filter(|&run| Some(run) != self.leader());
        let rank = survivors.filter(|&run| run < self.me.run).count() as u32;
        self.due = self.due.min(cx.now + cx.timing.heartbeat / 10 + cx.timing.heartbeat / 2 * rank);
        self.role = Role::Follower { leader: None };
    }

    fn campaign(&mut self, cx: &mut Cx<'_>, ballot: Ballot) {
        // A pre-vote asks for the next term, and does not begin it.
        let next = Term(self.term.0 + 1);
        if ballot != Ballot::PreVote {
            self.term = next;
            self.vote_for(cx, self.me.run);
        }
        self.role = Role::Candidate(Campaign { ballot, votes: SortedSet::from_iter([self.me.run]) });
        let others: SortedSet<RunId> = self.log.configuration().1.runs().filter(|&run| run != self.me.run).collect();
        for run in others {
            self.ask(cx, run, next, Call::RequestVote { ballot, last: self.log.last() });
        }
        self.count_votes(cx);
    }

    /// An election needs the candidate's fsync and then a voter's, which together can outlast the timeout. So each
    /// further election without a leader gets twice as long.
    fn vote_for(&mut self, cx: &mut Cx<'_>, run: RunId) {
        self.voted_for = Some(run);
        self.restart_timeout(cx);
        if self.stable.is_some() && !self.rules.lack(Mutant::HastyElections) {
            self.due = cx.now + self.due.since(cx.now) * (1 << self.votes_cast.min(DOUBLINGS));
            self.votes_cast = self.votes_cast.saturating_add(1);
        }
    }

    pub(super) fn on_request_vote(
        &mut self,
        cx: &mut Cx<'_>,
        from: RunId,
        (group, term): (Generation, Term),
        ballot: Ballot,
        last: Position,
    ) {
        // Dissertation §4.2.3: "if a server receives a RequestVote request within the minimum election timeout of
        // hearing from a current leader, it does not update its term or grant its vote".
        let has_leader = ballot != Ballot::Transfer && self.hears_leader(cx) && !self.rules.lack(Mutant::NoPreVote);
        if !has_leader && ballot != Ballot::PreVote && term > self.term {
            self.follow(cx, term, None);
        }
        // Raft §5.4.1. A log of a later generation is more up-to-date than any of an earlier one.
        let is_up_to_date = (group, last) >= (self.group, self.log.last()) || self.rules.lack(Mutant::IgnoresLogs);
        let is_free = match ballot {
            Ballot::PreVote => term > self.term,
            Ballot::Vote | Ballot::Transfer => term == self.term && self.voted_for.is_none_or(|run| run == from),
        };
        let granted = !has_leader && is_up_to_date && is_free;
        if granted && ballot != Ballot::PreVote {
            self.vote_for(cx, from);
        }
        self.answer(cx, from, group, Call::Vote { ballot, granted });
    }

    pub(super) fn on_vote(&mut self, cx: &mut Cx<'_>, from: RunId, term: Term, ballot: Ballot, granted: bool) {
        let Role::Candidate(campaign) = &mut self.role else { return };
        let is_current = ballot == campaign.ballot && (ballot == Ballot::PreVote || term == self.term);
        if granted && is_current {
            campaign.votes.insert(from);
            self.count_votes(cx);
        }
    }

    fn count_votes(&mut self, cx: &mut Cx<'_>) {
        let Role::Candidate(campaign) = &self.role else { return };
        if !self.is_quorum(|run| campaign.votes.contains(&run)) {
            return;
        }
        match campaign.ballot {
            Ballot::PreVote => self.campaign(cx, Ballot::Vote),
            Ballot::Vote | Ballot::Transfer => self.lead(cx),
        }
    }

    /// Dissertation §3.10: takes over at the leader's request. Skips the pre-vote, because the followers still hear the
    /// leader.
    pub(super) fn on_timeout_now(&mut self, cx: &mut Cx<'_>, from: RunId, term: Term) {
        if term == self.term && self.leader() == Some(from) && self.log.configuration().1.has(self.me.run) {
            self.campaign(cx, Ballot::Transfer);
        }
    }
}
