//! Configuration changes by joint consensus (Raft §6).
//!
//! Seats are stable, while runs come and go. When a seat's process restarts, a new run holds the seat, and the leader
//! brings it in:
//!
//! ```text
//! learner ──has the state──▶ C_old,new ──committed──▶ C_new ──committed──▶ voter
//! ```
//! The application may also change the seats themselves, through the same mechanism. That change starts only once all
//! new seats are held and up to date, so the group never waits for a machine that is not there yet.
//!
//! - A *learner* receives all entries but does not vote (§6: "non-voting members").
//! - Changes are made one at a time, and only after the leader has committed an entry of its own term. This is Ongaro's
//!   2015 correction to chapter 4 of the dissertation; it is harmless with joint consensus, and easier to reason about.
//! - An unresponsive voter is never removed. A seat whose run is gone counts against the quorum until another run holds
//!   it.

use alloc::vec::Vec;

use super::super::mutants::Mutant;
use super::{Raft, Role, Wanted};
use bruit_base::id::{NodeName, RunId};
use bruit_base::sorted::SortedMap;
use bruit_base::time::Instant;
use bruit_base::wire::quorum::{Configuration, Entry, Generation, Index, Memory, Payload, Roster, Voter};

impl Raft {
    /// Begins the next step of a change, if one is due.
    pub(super) fn reconfigure(&mut self, now: Instant) {
        loop {
            let Role::Leader(leader) = &self.role else { return };
            let (at, configuration) = self.log.configuration();
            if at > self.commit || leader.first > self.commit {
                return;
            }
            let next = if configuration.is_joint() {
                Configuration { old: Vec::new(), ..configuration.clone() }
            } else {
                let is_ready =
                    |learner: &&Voter| learner.run == self.me.run || leader.is_up_to_date(learner.run, self.commit);
                // A durable voter keeps its id when it restarts with another release.
                let upgraded = |voter: &Voter| {
                    self.holder(&voter.seat).filter(|holder| holder.run == voter.run && holder.version != voter.version)
                };
                let exchange =
                    |voter: &Voter| self.successor(voter).or(upgraded(voter)).filter(is_ready).unwrap_or(voter).clone();
                let (mut voters, mut change) =
                    (configuration.voters.iter().map(exchange).collect::<Vec<Voter>>(), configuration.change);
                if let Some(wanted) = self.wanted.as_ref().filter(|wanted| wanted.change > change) {
                    let present = |seat: &NodeName| voters.iter().find(|voter| voter.seat == *seat);
                    let voter = |seat| present(seat).or_else(|| self.holder(seat).filter(is_ready)).cloned();
                    // A joint configuration cannot be cancelled without a majority of the new voters.
                    let has_majority = |all: &Vec<Voter>| {
                        2 * all.iter().filter(is_ready).count() > all.len()
                            || self.rules.lack(Mutant::ChangesWithoutMajority)
                    };
                    if let Some(all) = wanted.seats.iter().map(voter).collect::<Option<_>>().filter(has_majority) {
                        (voters, change) = (all, wanted.change);
                    }
                }
                // After a forged configuration a run could get two seats, which no follower would accept.
                let has_twins = (1..voters.len()).any(|i| voters[..i].iter().any(|other| other.run == voters[i].run));
                if has_twins || (&voters, change) == (&configuration.voters, configuration.change) {
                    return;
                }
                let old = configuration.voters.clone();
                let old = if self.rules.lack(Mutant::NoJointChange) { Vec::new() } else { old };
                Configuration { voters, old, change }
            };
            self.log.push(Entry { term: self.term, payload: Payload::Configuration(next) });
            self.update_followers(now);
            // A single voter commits immediately, and can take the next step.
            let before = self.commit;
            self.advance_commit();
            if self.commit == before {
                return;
            }
        }
    }

    /// Sets the seats that the application requested. Call it only on an informed leader.
    pub fn want(&mut self, now: Instant, wanted: Option<Wanted>) {
        if self.wanted != wanted {
            self.wanted = wanted;
            self.update_followers(now);
            self.reconfigure(now);
        }
    }

    /// The seats as of the last committed and completed change that this run knows of.
    pub fn roster(&self) -> Option<Roster> {
        let (group, change) = self.roster_number()?;
        let seats = self.log.configuration().1.voters.iter().map(|voter| voter.seat.clone()).collect();
        Some(Roster { group, change, seats })
    }

    /// The generation and the number of [`Raft::roster`].
    pub fn roster_number(&self) -> Option<(Generation, u64)> {
        let (_, configuration) = self.log.configuration();
        let is_known = !configuration.voters.is_empty() && !self.log.is_changing(self.commit);
        is_known.then_some((self.group, configuration.change))
    }

    /// Merges the roster that other members publish. Only this tells a run that it has lost its seat, because the
    /// leader stops contacting it.
    pub fn on_roster(&mut self, roster: &Roster) {
        if *roster > self.roster || roster.group.exists() && !roster.group.is_related(self.roster.group) {
            self.roster = roster.clone();
            self.remember(Memory { generation: roster.group.number, ..Memory::default() });
        }
    }

    /// Whether other members know a later configuration than this run's.
    pub(super) fn is_outdated(&self) -> bool {
        let (_, configuration) = self.log.configuration();
        let known = (self.group, configuration.change, !configuration.is_joint());
        (self.roster.group, self.roster.change, true) > known
    }

    /// Whether this run's seat was removed, or its generation replaced. It must then neither disrupt the others nor
    /// continue beside them.
    pub(super) fn is_dismissed(&self) -> bool {
        self.is_outdated() && !self.roster.seats.contains(&self.me.seat) && !self.rules.lack(Mutant::Clings)
            || self.is_superseded(self.group)
    }

    /// Whether a later generation has replaced that one. Its stores can still reappear, for example on remounted
    /// volumes.
    pub(super) fn is_superseded(&self, group: Generation) -> bool {
        let latest = self.roster.group;
        latest > group && latest.is_related(group) && !self.rules.lack(Mutant::Clings)
    }

    /// The seats whose holders matter to this run.
    pub fn seats(&self) -> impl Iterator<Item = &NodeName> {
        let configuration = self.log.configuration().1;
        let voters = configuration.voters.iter().chain(&configuration.old).map(|voter| &voter.seat);
        let wanted = self.wanted.iter().flat_map(|wanted| &wanted.seats);
        voters.chain(wanted).chain(&self.order.seats).chain(&self.roster.seats)
    }

    pub(super) fn holder(&self, seat: &NodeName) -> Option<&Voter> {
        self.holders.iter().find(|holder| holder.seat == *seat)
    }

    /// The run that holds that voter's seat now, unless it is an earlier one. A process that
    /// [renounces](Raft::renounce) its id keeps its epoch. The old id cannot take the seat back, because it no longer
    /// answers, and so never catches up.
    fn successor(&self, voter: &Voter) -> Option<&Voter> {
        self.holder(&voter.seat).filter(|holder| holder.run != voter.run && holder.epoch >= voter.epoch)
    }

    /// Whether a later run holds this run's seat. The replaced run may not know yet, and must not be followed.
    pub(super) fn is_replaced(&self, run: RunId) -> bool {
        let configuration = self.log.configuration().1;
        let voter = configuration.voters.iter().chain(&configuration.old).find(|voter| voter.run == run);
        voter.is_some_and(|voter| self.successor(voter).is_some_and(|successor| successor.epoch > voter.epoch))
    }

    /// Whether these runs form a quorum of the latest configuration.
    pub(super) fn is_quorum(&self, agrees: impl Fn(RunId) -> bool) -> bool {
        let configuration = self.log.configuration().1;
        let half =
            || 2 * configuration.voters.iter().filter(|voter| agrees(voter.run)).count() >= configuration.voters.len();
        configuration.is_quorum(&agrees) || self.rules.lack(Mutant::Half) && half()
    }

    /// The voters and learners that a leader replicates to, and their protocol versions.
    pub(super) fn replication_targets(&self) -> SortedMap<RunId, u32> {
        let configuration = self.log.configuration().1;
        let learners = configuration.voters.iter().filter_map(|voter| self.successor(voter));
        let wanted = self.wanted.iter().filter(|wanted| wanted.change > configuration.change);
        let newcomers = wanted.flat_map(|wanted| &wanted.seats).filter_map(|seat| self.holder(seat));
        let all = configuration.old.iter().chain(&configuration.voters).chain(learners).chain(newcomers);
        all.filter(|voter| voter.run != self.me.run).map(|voter| (voter.run, voter.version)).collect()
    }

    /// Dissertation §4.2.2: a former leader campaigns until the C_new that removes it is committed. If only its log has
    /// that entry, the others may need its vote, and cannot get it.
    pub(super) fn owes_own_removal(&self) -> bool {
        let (at, configuration) = self.log.configuration();
        at > self.commit
            && self.log.configuration_at(Index(at.0 - 1)).has(self.me.run)
            && (self.roster.group, self.roster.change) < (self.group, configuration.change)
            && !self.rules.lack(Mutant::RetiresEarly)
    }

    /// Raft §6: a leader that is not in C_new "steps down once it has committed the C_new log entry".
    pub(super) fn is_removed(&self) -> bool {
        let (at, configuration) = self.log.configuration();
        at <= self.commit && at > Index(0) && !configuration.has(self.me.run)
    }
}
