//! Waits among replicas that keep different events: a gap or an expired event is no copy.
//!
//! Each copy must have the awaited event itself. The writer's earlier events must be stored somewhere too, unless a wait has
//! confirmed them or has reported their loss. Events that no replica of the set would have kept are not missed.

use alloc::vec::Vec;

use super::super::peers::{Copies, ReplicaPeer};
use super::{Acks, Goal};

/// Which own events later waits need not cover.
#[derive(Debug, Default)]
pub(super) struct Settled {
    upto: u64,
    /// The last own event when a wait last failed. Waits for later events start there.
    failed_at: u64,
    /// `upto` at that time, so that a retry of the failed wait fails again.
    before_failure: u64,
}

impl Acks {
    /// The own events up to here are confirmed or purged.
    pub fn settle(&mut self, seq: u64) {
        self.settled.upto = self.settled.upto.max(seq);
    }

    /// While the application waits, retention spares the own events after this one.
    pub fn awaited_after(&self) -> Option<u64> {
        self.waits.values().filter(|goal| goal.needs_events).map(|goal| self.settled_before(goal.seq)).min()
    }

    /// Ends the waits that can never succeed, and returns them. `last`: this opening's last event.
    pub fn take_failed(&mut self, last: u64) -> Vec<u64> {
        if self.missing.is_empty() {
            return Vec::new();
        }
        let failed = Vec::from_iter(self.waits.iter().filter(|(_, goal)| self.is_hopeless(**goal)).map(|(&id, _)| id));
        for id in &failed {
            self.waits.remove(id).into_iter().for_each(|goal| self.on_failure(goal, last));
        }
        failed
    }

    /// The application hears that this goal is [hopeless](Acks::is_hopeless).
    pub fn on_failure(&mut self, goal: Goal, last: u64) {
        if goal.seq > self.settled.failed_at && !self.has_earlier(goal) {
            (self.settled.failed_at, self.settled.before_failure) = (last, self.settled.upto);
        }
    }

    /// Whether every replica has passed the goal's events, and too few have them.
    pub fn is_hopeless(&self, goal: Goal) -> bool {
        let is_out_of_reach = |peer| self.has(peer, goal.seq) && !self.has_event(peer, goal);
        let (live, replicas) = (self.replicas.live(), &self.replicas);
        let have_all_answered =
            || replicas.absent().next().is_none() && live.clone().all(|peer| self.has(peer, goal.seq));
        !self.missing.is_empty()
            && (goal.copies == Copies::All && live.clone().any(is_out_of_reach)
                || self.is_short_of_events(goal) && have_all_answered())
    }

    /// Whether only gaps and expired events keep the goal from being reached.
    pub(super) fn is_short_of_events(&self, goal: Goal) -> bool {
        !self.is_confirmed(goal) && self.is_confirmed(Goal { needs_events: false, ..goal })
    }

    pub(super) fn has_event(&self, peer: &ReplicaPeer, Goal { seq, needs_events, is_for_all, .. }: Goal) -> bool {
        self.missing
            .get(&peer.run)
            .filter(|_| needs_events && !is_for_all)
            .is_none_or(|missing| !missing.includes(seq, || self.replicas.is_exceeded(&peer.name)))
    }

    pub(super) fn has_earlier(&self, goal: Goal) -> bool {
        if self.missing.is_empty() || !goal.needs_events || !self.replicas.has_wider_seat() {
            return true;
        }
        // The last of the consecutive events that a replica has from `first` on.
        let run_from = |first: u64, peer: &ReplicaPeer| {
            let upto = self.holder(peer)?.in_memory.upto;
            let Some(missing) = self.missing.get(&peer.run) else { return Some(upto) };
            let has_expired = first <= missing.expired && self.replicas.is_exceeded(&peer.name);
            (!has_expired).then(|| missing.gaps.first_from(first).map_or(upto, |gap| upto.min(gap - 1)))
        };
        let mut stored = self.settled_before(goal.seq);
        while stored < goal.seq {
            match self.replicas.live().filter_map(|peer| run_from(stored + 1, peer)).max() {
                Some(last) if last > stored => stored = last,
                _ => return false,
            }
        }
        true
    }

    fn settled_before(&self, seq: u64) -> u64 {
        let Settled { upto, failed_at, before_failure } = self.settled;
        if seq > failed_at { upto.max(failed_at) } else { before_failure }
    }
}
