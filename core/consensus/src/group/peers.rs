//! Translates between the runs that gossip knows and the server ids that Raft knows. They differ for a durable voter
//! that has restarted.

use alloc::vec::Vec;

use super::super::cx::{Cx, Say};
use super::super::durability::witness::Witness;
use super::super::mutants::{Mutant, Rules};
use super::super::raft::{Raft, Timing};
use bruit_base::id::RunId;
use bruit_base::time::Instant;
use bruit_base::wire::agreement::LARGE_STORE;
use bruit_base::wire::quorum::{Call, Message, Voter};
use bruit_base::wire::voter_trailer::StoreMark;

#[derive(Debug)]
pub struct Peers {
    pub me: RunId,
    pub witness: Witness,
    /// The runs that hold the seats.
    holders: Vec<Voter>,
    /// When this run first learned of another seat's holder.
    met: Option<Instant>,
    /// Holders that publish a rolled-back store, and when to notify them.
    rolled_back: Vec<(RunId, StoreMark)>,
    tell_at: Instant,
}

impl Peers {
    pub fn new(me: Voter) -> Peers {
        Peers {
            me: me.run,
            witness: Witness::default(),
            holders: [me].into(),
            met: None,
            rolled_back: Vec::new(),
            tell_at: Instant::ZERO,
        }
    }

    /// Sets the stores that the holders publish.
    pub fn on_stores(&mut self, raft: &Raft, rules: Rules, stores: impl Iterator<Item = (RunId, StoreMark)>) {
        self.rolled_back =
            stores.filter(|&(run, mark)| run != self.me && !self.observe(raft, rules, run, mark)).collect();
    }

    pub fn on_holders(&mut self, now: Instant, raft: &mut Raft, holders: Vec<Voter>) {
        self.met = self.met.or(holders.iter().any(|holder| holder.run != self.me).then_some(now));
        self.holders = holders;
        self.update(now, raft);
    }

    /// Passes the holders to Raft under their current ids.
    pub fn update(&self, now: Instant, raft: &mut Raft) {
        let holders: Vec<Voter> =
            self.holders.iter().map(|holder| Voter { run: self.id_of(raft, holder.run), ..holder.clone() }).collect();
        raft.on_holders(now, holders.into_iter());
    }

    /// Returns the id of a message's sender, or `None` if its store was rolled back.
    pub fn identify(
        &mut self,
        cx: &mut Cx<'_>,
        raft: &mut Raft,
        rules: Rules,
        run: RunId,
        mark: Option<StoreMark>,
    ) -> Option<RunId> {
        let Some(mark) = mark else { return Some(run) };
        let before = self.witness.id_of(run);
        if !self.observe(raft, rules, run, mark) {
            demote(cx, raft, run, mark);
            return None;
        }
        if self.witness.id_of(run) != before {
            self.update(cx.now, raft);
        }
        Some(mark.id)
    }

    fn observe(&mut self, raft: &Raft, rules: Rules, run: RunId, mark: StoreMark) -> bool {
        let mark = if rules.lack(Mutant::TrustsBackups) { StoreMark { opened: u64::MAX, ..mark } } else { mark };
        self.witness.observe(run, mark, raft.configuration())
    }

    /// A voter that has resumed takes part in no election until its peers have had time to check its store.
    pub fn is_on_probation(&self, now: Instant, timing: Timing, raft: &Raft) -> bool {
        raft.run() != self.me && raft.leader().is_none() && self.met.is_none_or(|at| now < at + timing.election)
    }

    pub fn tick(&mut self, cx: &mut Cx<'_>, raft: &Raft) {
        if self.deadline().is_some_and(|at| at <= cx.now) {
            self.tell_at = cx.now + cx.timing.heartbeat;
            self.rolled_back.iter().for_each(|&(run, mark)| demote(cx, raft, run, mark));
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        (!self.rolled_back.is_empty()).then_some(self.tell_at)
    }

    pub fn speaks_protocol_2(&self, run: RunId) -> bool {
        self.holders.iter().any(|holder| holder.run == run && holder.version < LARGE_STORE)
    }

    pub fn id_of(&self, raft: &Raft, run: RunId) -> RunId {
        if run == self.me { raft.run() } else { self.witness.id_of(run) }
    }

    pub fn run_of(&self, raft: &Raft, id: RunId) -> RunId {
        if id == raft.run() { self.me } else { self.witness.run_of(id) }
    }
}

fn demote(cx: &mut Cx<'_>, raft: &Raft, run: RunId, mark: StoreMark) {
    cx.out.push((run, Say::Raft(Message::new(raft.group(), raft.term(), Call::RolledBack { id: mark.id }))));
}
