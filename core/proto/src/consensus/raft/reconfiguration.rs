//! Configuration changes: Raft §6, by joint consensus.
//!
//! Seats stay, and runs come and go. When the process of a seat was restarted, another run holds the seat, and the leader brings
//! it in:
//!
//! ```text
//! learner ──has the state──▶ C_old,new ──committed──▶ C_new ──committed──▶ voter
//! ```
//! The application may also change the seats themselves. That is the same change, with other seats on its right side. It begins when
//! all new seats are held and up to date, so that nobody waits for a machine that is not there yet.
//!
//! - A *learner* gets all entries and does not vote (§6: "non-voting members").
//! - One change is made at a time, and only after the leader has committed an entry of its own term (Ongaro's correction of 2015
//!   to the dissertation's chapter 4; harmless with joint consensus, and easier to reason about).
//! - Silence changes nothing. A seat whose run is gone counts against the majority until another run holds it.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::super::mutants::Mutant;
use super::{Raft, Role, Wanted};
use crate::id::{NodeName, RunId};
use crate::time::Instant;
use crate::wire::quorum::{Configuration, Entry, Generation, Index, Memory, Payload, Roster, Voter};

impl Raft {
    /// Begins the next step of a change, if one is due.
    pub(super) fn exchange(&mut self, now: Instant) {
        loop {
            let Role::Leader(leader) = &self.role else { return };
            let (at, configuration) = self.log.configuration();
            if at > self.commit || leader.first > self.commit {
                return;
            }
            let next = if configuration.is_joint() {
                Configuration { old: Vec::new(), ..configuration.clone() }
            } else {
                let is_ready = |learner: &&Voter| leader.is_up_to_date(learner.run, self.commit);
                let exchange = |voter: &Voter| self.successor(voter).filter(is_ready).unwrap_or(voter).clone();
                let (mut voters, mut change) =
                    (configuration.voters.iter().map(exchange).collect::<Vec<Voter>>(), configuration.change);
                if let Some(wanted) = self.wanted.as_ref().filter(|wanted| wanted.change > change) {
                    let present = |seat: &NodeName| voters.iter().find(|voter| voter.seat == *seat);
                    let voter = |seat| present(seat).or_else(|| self.holder(seat).filter(is_ready)).cloned();
                    if let Some(all) = wanted.seats.iter().map(voter).collect() {
                        (voters, change) = (all, wanted.change);
                    }
                }
                if (&voters, change) == (&configuration.voters, configuration.change) {
                    return;
                }
                let old = configuration.voters.clone();
                let old = if self.rules.lack(Mutant::NoJointChange) { Vec::new() } else { old };
                Configuration { voters, old, change }
            };
            self.log.push(Entry { term: self.term, payload: Payload::Configuration(next) });
            self.update_followers(now);
            // A leader that decides alone goes on at once.
            let before = self.commit;
            self.advance_commit();
            if self.commit == before {
                return;
            }
        }
    }

    /// The application wants other seats. Only an informed leader may be told.
    pub fn want(&mut self, now: Instant, wanted: Option<Wanted>) {
        if self.wanted != wanted {
            self.wanted = wanted;
            self.update_followers(now);
            self.exchange(now);
        }
    }

    /// The seats by the last change that is committed and complete, as far as this run knows.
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

    /// What others know of the seats. A run that has lost its seat learns it only so, because nobody speaks to it any more.
    pub fn on_roster(&mut self, roster: &Roster) {
        if *roster > self.roster || roster.group.exists() && !roster.group.is_related(self.roster.group) {
            self.roster = roster.clone();
            self.remember(Memory { generation: roster.group.number, ..Memory::default() });
        }
    }

    /// Others know a later configuration than this run has.
    pub(super) fn is_outdated(&self) -> bool {
        let (_, configuration) = self.log.configuration();
        let known = (self.group, configuration.change, !configuration.is_joint());
        (self.roster.group, self.roster.change, true) > known
    }

    /// Its seat was given up. It must not disturb the others, or go on beside them.
    pub(super) fn is_dismissed(&self) -> bool {
        self.is_outdated() && !self.roster.seats.contains(&self.me.seat) && !self.rules.lack(Mutant::Clings)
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

    /// The run that holds that voter's seat now, if it is a later one.
    fn successor(&self, voter: &Voter) -> Option<&Voter> {
        self.holder(&voter.seat).filter(|holder| holder.run != voter.run && holder.epoch > voter.epoch)
    }

    /// Another run holds its seat now. It may not know that yet, and must not lead anybody.
    pub(super) fn is_replaced(&self, run: RunId) -> bool {
        let configuration = self.log.configuration().1;
        let voter = configuration.voters.iter().chain(&configuration.old).find(|voter| voter.run == run);
        voter.is_some_and(|voter| self.successor(voter).is_some())
    }

    /// Whether those runs may decide, by the latest configuration.
    pub(super) fn is_quorum(&self, agrees: impl Fn(RunId) -> bool) -> bool {
        let configuration = self.log.configuration().1;
        let half =
            || 2 * configuration.voters.iter().filter(|voter| agrees(voter.run)).count() >= configuration.voters.len();
        configuration.is_quorum(&agrees) || self.rules.lack(Mutant::Half) && half()
    }

    /// Voters and learners: all whom a leader keeps up to date.
    pub(super) fn audience(&self) -> BTreeSet<RunId> {
        let configuration = self.log.configuration().1;
        let learners = configuration.voters.iter().filter_map(|voter| self.successor(voter)).map(|voter| voter.run);
        let wanted = self.wanted.iter().filter(|wanted| wanted.change > configuration.change);
        let newcomers =
            wanted.flat_map(|wanted| &wanted.seats).filter_map(|seat| self.holder(seat)).map(|voter| voter.run);
        configuration.runs().chain(learners).chain(newcomers).filter(|&run| run != self.me.run).collect()
    }

    /// Raft §6: a leader that is not in C_new "steps down once it has committed the C_new log entry".
    pub(super) fn is_removed(&self) -> bool {
        let (at, configuration) = self.log.configuration();
        at <= self.commit && at > Index(0) && !configuration.has(self.me.run)
    }
}
