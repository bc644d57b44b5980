//! Decides which members are in the ring.
//!
//! A member is added when gossip, a roll call or its own packet shows that it has the cache open. It is excluded at
//! once if it is known to have stopped serving. Otherwise gossip must have declared it dead, and its lease must have
//! expired.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::link::Link;
use super::mutants::Mutant;
use super::{Cache, LEASE, Output};
use bruit_base::id::RunId;
use bruit_base::time::Instant;
use bruit_base::wire::cache::{LinkId, Packet};

/// Rosters add no members beyond this number. Not derived.
pub const LINKS_MAX: usize = 4096;

/// What the member table says about another member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    pub is_live: bool,
    /// The member has left, or its process has exited.
    pub has_ended: bool,
    /// The kernel has reported that exit to this node.
    pub has_exited: bool,
    /// The member supports roll calls.
    pub can_answer: bool,
    pub opening: Option<u64>,
}

#[derive(Default)]
pub struct Members {
    pub table: BTreeMap<RunId, Listing>,
    /// The node has finished joining.
    is_complete: bool,
    /// The last opening that each member has closed.
    closed: BTreeMap<RunId, u64>,
    /// The current roll call's nonce, and the members that have replied.
    pub roll_call: Option<(u64, BTreeSet<RunId>)>,
}

impl Cache {
    pub fn on_members(&mut self, now: Instant, table: BTreeMap<RunId, Listing>, is_complete: bool, out: &mut Output) {
        self.enter(now, out);
        let before = core::mem::replace(&mut self.members.table, table.clone());
        self.members.is_complete = is_complete;
        self.members.closed.retain(|run, _| table.contains_key(run));
        for (run, listing) in table {
            match (before.get(&run).and_then(|before| before.opening), listing.opening) {
                _ if listing.has_ended => {
                    self.unlink(run);
                    self.forget_absence(run);
                }
                _ if !listing.is_live => {}
                (_, Some(opening)) => self.link(now, run, opening),
                (Some(opening), None) => self.on_goodbye(run, opening),
                (None, None) => {}
            }
        }
    }

    /// Adds a member, unless it has closed that opening.
    pub(super) fn link(&mut self, now: Instant, run: RunId, opening: u64) {
        let Members { table, closed, .. } = &self.members;
        if let Some(link) = self.links.get_mut(&run) {
            link.opening = link.opening.max(opening);
        } else if run != self.me
            && closed.get(&run) < Some(&opening)
            && table.get(&run).is_none_or(|listing| !listing.has_ended)
        {
            self.serial += 1;
            self.links.insert(
                run,
                Link::new(now, LinkId { opening: self.opening, serial: self.serial }, opening, self.is_established),
            );
            self.is_ring_outdated = true;
        }
    }

    pub(super) fn unlink(&mut self, run: RunId) {
        if let Some(link) = self.links.remove(&run) {
            self.remember(run, &link);
            self.owner.on_link_end(run, link.held.into_iter().map(|(_, answer)| answer), &mut self.links);
            self.calls.on_lost(run);
            self.is_ring_outdated = true;
        }
    }

    pub(super) fn on_goodbye(&mut self, run: RunId, opening: u64) {
        let closed = self.members.closed.entry(run).or_default();
        *closed = opening.max(*closed);
        if self.links.get(&run).is_some_and(|link| link.opening <= opening) {
            self.unlink(run);
            self.forget_absence(run);
        }
    }

    /// Reports proven exits to the members that have not accepted this ring. One that has started after an exit, or on
    /// another machine, has no proof of its own, and would delay the agreement by two leases.
    pub(super) fn report_exits(&mut self, is_beat: bool, out: &mut Output) {
        let exited = self.members.table.iter().filter(|(_, it)| it.has_exited && it.opening.is_some());
        let runs = Vec::from_iter(exited.map(|(&run, _)| run));
        for (&to, link) in self.links.iter_mut().filter(|(_, link)| !link.has_accepted && link.location.is_some()) {
            let is_new = core::mem::replace(&mut link.exits_round, self.round) != self.round;
            if (is_new || is_beat) && !runs.is_empty() {
                out.send(to, Packet::Exited { runs: runs.clone() }.bytes(self.id), false);
            }
        }
    }

    pub(super) fn on_exited(&mut self, from: RunId, runs: &[RunId]) {
        for &run in runs {
            if self.links.contains_key(&from) && self.links.contains_key(&run) {
                self.on_goodbye(run, u64::MAX);
            }
        }
    }

    pub(super) fn exclude_silent(&mut self, now: Instant) {
        let is_listed = |run| {
            self.members.table.get(run).is_some_and(|listing: &Listing| listing.is_live && listing.opening.is_some())
        };
        let silent = self.links.iter().filter(|(run, link)| link.heard + 2 * LEASE <= now && !is_listed(*run));
        Vec::from_iter(silent.map(|(&run, _)| run)).into_iter().for_each(|run| self.unlink(run));
    }

    /// Whether the ring, once all its members accept it, includes every member that may be serving.
    ///
    /// Established members know each other. If none is known, this polls the whole cluster, so that of two concurrent
    /// founders at least one finds the other.
    pub(super) fn has_found_all(&mut self, now: Instant, is_beat: bool, out: &mut Output) -> bool {
        if self.is_established
            || self.links.values().any(|link| link.was_established.1 == Some(true))
            || self.owner.rules.lack(Mutant::SkipsRollCall)
        {
            return true;
        }
        // Do not found an unused cache, so that its node can still join a cluster without clearing the cache there.
        if !self.members.is_complete || self.links.is_empty() && self.calls.len() == 0 && self.clears.is_empty() {
            return false;
        }
        let is_new = self.members.roll_call.is_none();
        if is_new {
            self.members.roll_call = Some((now.as_nanos(), BTreeSet::new()));
            let listed =
                self.members.table.iter().filter_map(|(&run, listing)| Some((run, listing.opening?))).collect();
            self.on_roster(now, self.me, now.as_nanos(), listed);
        }
        let (nonce, answered) = self.members.roll_call.as_ref().expect("it has begun");
        let mut missing =
            self.members.table.iter().filter(|(run, it)| it.is_live && it.can_answer && !answered.contains(run));
        if is_new || is_beat {
            missing
                .clone()
                .for_each(|(&run, _)| out.send(run, Packet::RollCall { nonce: *nonce }.bytes(self.id), false));
        }
        missing.next().is_none()
    }

    /// Handles a reply to a roll call. Dead members are added too, because they may only be paused.
    pub(super) fn on_roster(&mut self, now: Instant, from: RunId, nonce: u64, openings: Vec<(RunId, u64)>) {
        if self.members.roll_call.as_mut().is_some_and(|(asked, answered)| *asked == nonce && answered.insert(from)) {
            let space = LINKS_MAX.saturating_sub(self.links.len());
            openings.into_iter().take(space).for_each(|(run, opening)| self.link(now, run, opening));
        }
    }
}
