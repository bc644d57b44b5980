//! Waits among replicas with different retention: a gap or an expired event does not count as a copy.
//!
//! Each copy must have the awaited event itself, and the rest of its batch. The writer's earlier events must be stored
//! somewhere too, unless a wait has confirmed them or has reported their loss. Events that no replica of the set would
//! have kept do not count as missing.
//!
//! A replica tracks a bounded number of missing ranges per writer (`holes`). Beyond that, a wait for an old event can
//! fail although the event is stored.

use alloc::vec::Vec;

use super::super::holes::Missing;
use super::super::peers::{Copies, ReplicaPeer};
use super::super::version_vector::{Dot, VersionVector};
use super::reopening::Opening;
use super::{Acks, Goal};

/// A wait for an older batch checks only its last event. Not derived.
const BATCHES_MAX: usize = 1024;

/// The last event of a writer that a replica has passed, and the events that it lacks. `None` until it answers.
type Passed<'a> = Option<(u64, Option<&'a Missing>)>;

/// The local events that later waits need not cover.
#[derive(Debug, Default)]
pub(super) struct Settled {
    upto: u64,
    /// The last local event when a wait last failed. Waits for later events start there.
    failed_at: u64,
    /// `upto` at that time, so that a retry of the failed wait fails again.
    before_failure: u64,
}

impl Acks {
    /// Records an atomic batch of `count` local events that ends at `last`.
    pub fn note_batch(&mut self, last: u64, count: u64) {
        if count > 1 {
            if self.batches.len() == BATCHES_MAX {
                self.batches.pop_front();
            }
            self.batches.push_back((last, last + 1 - count));
        }
    }

    fn first_of_batch(&self, last: u64) -> u64 {
        self.batches.binary_search_by_key(&last, |&(last, _)| last).map_or(last, |at| self.batches[at].1)
    }

    /// Records that another replica has confirmed the goal.
    pub(super) fn settle(&mut self, goal: Goal) {
        self.settled.upto = self.settled.upto.max(goal.seq);
        if !self.openings_of(goal).is_empty() {
            self.openings.earlier.clear();
            self.save_openings();
        }
    }

    /// The local events continue another opening's writer ID after this event, which a majority has.
    pub fn continue_after(&mut self, last: Dot) {
        self.set_origin(Dot { seq: 0, ..last });
        self.settled.upto = last.seq;
    }

    pub fn settle_purged(&mut self, purged: &VersionVector) {
        self.settled.upto = self.settled.upto.max(purged.get(self.writer));
        for Opening { settled, .. } in &mut self.openings.earlier {
            settled.seq = settled.seq.max(purged.get(settled.writer));
        }
    }

    /// `stored` without the local events that retention must keep for a pending wait. `None` if there is no such wait.
    pub fn without_awaited(&self, stored: &VersionVector) -> Option<VersionVector> {
        let goals = self.waits.values().filter(|goal| goal.needs_events);
        let (seq, mut rest) = (goals.clone().map(|goal| self.settled_before(goal.seq)).min()?, stored.clone());
        rest.set(Dot { writer: self.writer, seq });
        goals.flat_map(|goal| self.openings_of(*goal)).for_each(|opening| rest.set(opening.settled));
        Some(rest)
    }

    /// Ends the waits that can never succeed, and returns them. `last`: this opening's last event.
    pub fn take_failed(&mut self, last: u64) -> Vec<u64> {
        if !self.may_miss_events() && !self.is_void {
            return Vec::new();
        }
        let failed = Vec::from_iter(self.waits.iter().filter(|(_, goal)| self.is_hopeless(**goal)).map(|(&id, _)| id));
        for id in &failed {
            self.waits.remove(id).into_iter().for_each(|goal| self.on_failure(goal, last));
        }
        failed
    }

    /// Records that the application was told that this goal is [hopeless](Acks::is_hopeless).
    pub fn on_failure(&mut self, goal: Goal, last: u64) {
        if goal.seq > self.settled.failed_at && !self.has_earlier(Goal { is_total: false, ..goal }) {
            (self.settled.failed_at, self.settled.before_failure) = (last, self.settled.upto);
            self.holes.is_unsaved = true;
        }
        if self.openings.failed_at.is_none() && !self.has_earlier(Goal { seq: 0, ..goal }) {
            self.openings.failed_at = Some(last);
            self.save_openings();
        }
    }

    /// Whether every replica has passed the goal's events, and too few have them.
    pub fn is_hopeless(&self, goal: Goal) -> bool {
        if self.is_void {
            return true;
        }
        let is_out_of_reach = |peer| self.has(peer, goal.seq) && !self.has_event(peer, goal);
        let (live, replicas) = (self.replicas.live(), &self.replicas);
        let has_answered = |peer| self.has(peer, goal.seq) && self.has_passed_openings(peer, goal);
        let have_all_answered = || replicas.absent().next().is_none() && live.clone().all(has_answered);
        self.may_miss_events()
            && (goal.copies == Copies::All && live.clone().any(is_out_of_reach)
                || self.is_short_of_events(goal) && have_all_answered())
    }

    /// Whether this node still has the events of a hopeless goal, so that a replica that retains more could yet confirm
    /// it.
    pub fn has_kept(&self, goal: Goal) -> bool {
        !goal.is_for_all
            && self.has_earlier(goal)
            && self.holes.expired.get(self.writer) < self.first_of_batch(goal.seq)
            && !self.missing.values().any(|missing| missing.superseded.contains(goal.seq))
    }

    /// Whether only gaps and expired events keep the goal from being reached.
    pub(super) fn is_short_of_events(&self, goal: Goal) -> bool {
        !self.is_confirmed(goal) && self.is_confirmed(Goal { needs_events: false, ..goal })
    }

    pub(super) fn has_event(&self, peer: &ReplicaPeer, Goal { seq, needs_events, is_for_all, .. }: Goal) -> bool {
        self.missing.get(&peer.run).filter(|_| needs_events && !is_for_all).is_none_or(|missing| {
            !missing.includes(self.first_of_batch(seq), seq, || self.replicas.is_exceeded(&peer.name))
        })
    }

    pub(super) fn has_earlier(&self, goal: Goal) -> bool {
        if !self.may_miss_events() || !goal.needs_events {
            return true;
        }
        let is_exceeded = self.replicas.has_wider_seat();
        let answer = |peer: &ReplicaPeer| Some((self.holder(peer)?.in_memory.upto, self.missing.get(&peer.run)));
        (self.missing.is_empty() || !is_exceeded || self.are_stored(self.settled_before(goal.seq), goal.seq, &answer))
            && self.openings_of(goal).iter().all(|Opening { settled, last, retention, answers }| {
                let answer = |peer: &ReplicaPeer| answers.get(&peer.run).map(|missing| (*last, Some(missing)));
                let is_exceeded = is_exceeded || self.replicas.has_seat_beyond(*retention);
                answers.is_empty() || !is_exceeded || self.are_stored(settled.seq, *last, &answer)
            })
    }

    fn may_miss_events(&self) -> bool {
        !self.missing.is_empty() || !self.openings.earlier.is_empty()
    }

    /// Whether some live replica stores each of a writer's events after `stored`, up to `last`.
    fn are_stored<'a>(&self, mut stored: u64, last: u64, answer: &dyn Fn(&ReplicaPeer) -> Passed<'a>) -> bool {
        // The last of the consecutive events that a replica has from `first` on.
        let run_from = |first: u64, peer: &ReplicaPeer| {
            let (upto, missing) = answer(peer)?;
            let Some(missing) = missing else { return Some(upto) };
            let has_expired = first <= missing.expired && self.replicas.is_exceeded(&peer.name);
            (!has_expired).then(|| missing.gaps.first_from(first).map_or(upto, |gap| upto.min(gap - 1)))
        };
        while stored < last {
            match self.replicas.live().filter_map(|peer| run_from(stored + 1, peer)).max() {
                Some(end) if end > stored => stored = end,
                _ => return false,
            }
        }
        true
    }

    pub(super) fn settled_before(&self, seq: u64) -> u64 {
        let Settled { upto, failed_at, before_failure } = self.settled;
        if seq > failed_at { upto.max(failed_at) } else { before_failure }
    }
}
