//! Bootstraps a group. Raft assumes an initial configuration on every server's disk, but these servers start with none.
//!
//! A *founding* is an election in which *every* seat must vote:
//!
//! ```text
//! timeout, and all seats are held ──▶ trial (pre-vote) ──all──▶ new term ──all──▶ leader of a new generation
//! ```
//! A run agrees only if the new voters include no majority of its last configuration, and the founder's log is at least
//! as up-to-date as its own (Raft §5.4.1).
//!
//! **No group is replaced while its majority is alive.** Let C be its last committed configuration, and M a majority of
//! C whose runs are alive. They hold their seats, so each is asked. A majority of C has the entry C in its log, so some
//! run in M has it. That run sees M among the new voters, and refuses.
//!
//! **The old group cannot return.** All live runs have promised the founder's term, so they ignore leaders of earlier
//! terms, and no majority of the old voters remains to elect another. If a run that lost its seat is alive after all,
//! such as a stopped process that was replaced, the others ignore it. Only a majority of such processes could continue
//! beside the new group, so a seat's old process must be dead before the seat is given to another.
//!
//! **Changed seats.** The argument requires that every seat of C is asked. During a change of seats only the new ones
//! would be, so no generation starts then. A run that missed a change would ask the old seats, and a restarted process
//! knows only its options. Members therefore remember the latest [`Roster`](bruit_base::wire::quorum::Roster), and a
//! run that knows a later one than the founder refuses.
//!
//! **Forced reset.** If seats are permanently lost, an operator *orders* the others to start without them. It is then
//! impossible to verify that the old majority is dead or unable to decide. A run that still hears a leader refuses. If
//! the old voters return, the higher generation dismisses them. The order is passed from seat to seat, because only a
//! seat with the latest log can found the generation.
//!
//! **Lineage.** A generation descends from the one whose log the founder has, or that an order replaces. If no seat has
//! a log, nothing proves that the last group is gone, so the new one starts its own lineage, and
//! [`split_brain`](super::super::split_brain) decides between them if they ever meet.
//!
//! **A failed founding is harmless.** A run that agreed has only entered a new term, as after a failed election. If the
//! founder crashes later, the runs that have its state elect a leader as usual; otherwise all start over.
//!
//! The generation starts from the founder's whole log, applied or not, so the keys that it still has survive.

use alloc::vec::Vec;

use super::super::mutants::Mutant;
use super::log::Log;
use super::{Conclusion, Cx, Raft, Role};
use bruit_base::id::{NodeName, RunId};
use bruit_base::sorted::SortedSet;
use bruit_base::time::{Duration, Instant};
use bruit_base::wire::quorum::{Call, Configuration, Generation, Index, Memory, Position, Term, Voter};

/// Caps the number taken from the clock (the year 2058), so that a next generation always exists.
pub const CLOCK_MAX: u32 = (1 << 30) - (1 << 20);

/// Keeps fencing tokens below 2^62.
pub const NUMBER_MAX: u32 = (1 << 30) - 1;

/// Which generations a server founds or agrees to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MayFound {
    /// The member has not heard from its seeds.
    NotYet,
    /// Another group is working.
    Never,
    /// Only the first generation, and those that the application orders.
    ByOrder,
    Always,
}

#[derive(Debug)]
pub struct Founder {
    is_trial: bool,
    voters: Vec<Voter>,
    agreed: SortedSet<RunId>,
    memory: Memory,
}

/// An order expires after this many election timeouts, a minute by default. Not derived.
const ORDER_LASTS: u32 = 120;

/// A server without a log cannot tell a lost majority from an election, so it waits this many timeouts before it warns.
/// Not derived.
const ELECTION_LASTS: u32 = 20;

/// The application's order to start a generation with these seats, without the lost ones.
#[derive(Debug, Default)]
pub struct Order {
    number: u64,
    until: Instant,
    /// Empty if no order is pending.
    pub seats: Vec<NodeName>,
}

/// The next generation's number: above every remembered one, and no lower than the clock, which keeps advancing even if
/// all memory is lost.
pub fn next_generation(memory: Memory) -> u32 {
    (memory.generation.saturating_add(1)).max(memory.clock.min(CLOCK_MAX)).min(NUMBER_MAX)
}

impl Raft {
    /// Starts a generation with these seats, which include this run's own, once all of them agree. Has no effect while
    /// there is a leader.
    pub fn begin_anew(&mut self, cx: &mut Cx<'_>, seats: Vec<NodeName>) {
        let (number, until) = (self.order.number.max(cx.clock.into()) + 1, cx.now + cx.timing.election * ORDER_LASTS);
        self.order = Order { number, until, seats };
        self.due = cx.now;
    }

    /// Cancels the order. If another seat still holds it, this run adopts it again.
    pub fn cancel_order(&mut self) {
        self.order = Order::default();
    }

    pub fn allow_founding(&mut self, may_found: MayFound) {
        self.may_found = may_found;
    }

    pub fn has_lost_log(&self) -> bool {
        self.has_lost_log
    }

    /// Whether this server has found the majority lost, and waits for an order to recover.
    pub fn take_needs_order(&mut self) -> bool {
        core::mem::take(&mut self.needs_order)
    }

    /// Whether a generation with these voters would replace a known one without the required order.
    fn lacks_order(&self, voters: &[Voter], founder: Generation) -> bool {
        let is_recovery = founder.exists() || self.group.exists() || self.roster.group.exists() || self.has_lost_log;
        is_recovery
            && self.may_found == MayFound::ByOrder
            && !self.is_ordered(voters)
            && !self.rules.lack(Mutant::RecoversUnasked)
    }

    /// Whether this run has agreed to a generation that `from` founds in that term.
    pub fn has_promised(&self, from: RunId, term: Term) -> bool {
        self.promised == Some((from, term))
    }

    /// Whether this run neither has a generation nor has agreed to one.
    pub fn is_unattached(&self) -> bool {
        !self.group.exists() && self.promised.is_none()
    }

    /// Whether this run has agreed to a founder that has its whole log.
    pub fn has_passed_log_on(&self) -> bool {
        self.passed_on == Some((self.group, self.log.last()))
    }

    /// The number of the latest generation that this run has founded by order, or 0.
    pub fn last_reset(&self) -> u32 {
        self.reset
    }

    /// Adopts another seat's order.
    pub(super) fn on_order(&mut self, cx: &Cx<'_>, from: RunId, voters: &[Voter], number: u64) {
        let has = |run| voters.iter().any(|voter| voter.run == run);
        if number > self.order.number && has(from) && has(self.me.run) && !self.hears_leader(cx) {
            let until = cx.now + cx.timing.election * ORDER_LASTS;
            self.order = Order { number, until, seats: voters.iter().map(|voter| voter.seat.clone()).collect() };
        }
    }

    /// The next generation's voters, if one is due: all seats are held, by runs that cannot continue the last
    /// generation.
    pub(super) fn founders(&mut self, now: Instant) -> Option<Vec<Voter>> {
        if self.order.until <= now {
            self.order.seats.clear();
        }
        if self.may_found <= MayFound::Never {
            return None;
        }
        let configuration = self.log.configuration().1;
        let seat = |voter: &Voter| voter.seat.clone();
        let seats: Vec<NodeName> = if !self.order.seats.is_empty() {
            self.order.seats.clone()
        } else if self.is_outdated() || configuration.voters.is_empty() {
            self.roster.seats.clone()
        } else if configuration.old.iter().all(|old| configuration.voters.iter().any(|voter| voter.seat == old.seat)) {
            configuration.voters.iter().map(seat).collect()
        } else {
            return None;
        };
        let voters: Vec<Voter> = seats.iter().map(|seat| self.holder(seat).cloned()).collect::<Option<_>>()?;
        // Compare runs, not epochs: this run's epoch rises if its clock is behind its predecessor's.
        let has_me = voters.iter().any(|voter| voter.run == self.me.run);
        let is_due = has_me && (self.is_ordered(&voters) || !self.is_survived(&voters));
        let lacks_order = self.lacks_order(&voters, self.group);
        self.unordered = self.unordered.saturating_add((is_due && lacks_order).into());
        self.needs_order |=
            is_due && lacks_order && (self.group.exists() || voters.len() == 1 || self.unordered > ELECTION_LASTS);
        (is_due && !lacks_order).then_some(voters)
    }

    /// Whether these are the seats in the operator's order.
    fn is_ordered(&self, voters: &[Voter]) -> bool {
        voters.len() == self.order.seats.len() && voters.iter().all(|voter| self.order.seats.contains(&voter.seat))
    }

    /// Whether these voters include a majority of this run's last configuration, so that the group can continue.
    fn is_survived(&self, voters: &[Voter]) -> bool {
        let is_there = |run| voters.iter().any(|voter| voter.run == run);
        self.log.configuration().1.is_quorum(is_there)
            && !self.is_superseded(self.group)
            && !self.rules.lack(Mutant::HastyFounder)
    }

    /// Starts the trial round, which asks all seats whether they would agree.
    pub(super) fn start_trial(&mut self, cx: &mut Cx<'_>, voters: Vec<Voter>) -> Option<Conclusion> {
        self.request_founding(cx, true, voters)
    }

    fn request_founding(&mut self, cx: &mut Cx<'_>, is_trial: bool, voters: Vec<Voter>) -> Option<Conclusion> {
        let next = Term(self.term.0 + 1);
        if !is_trial {
            self.term = next;
            self.voted_for = Some(self.me.run);
            self.restart_timeout(cx);
        }
        for voter in voters.iter().filter(|voter| voter.run != self.me.run) {
            let change = self.log.configuration().1.change;
            let order = if self.order.seats.is_empty() { 0 } else { self.order.number };
            let call = Call::Found { is_trial, last: self.log.last(), voters: voters.clone(), change, order };
            self.ask(cx, voter.run, next, call);
        }
        let agreed = SortedSet::from_iter([self.me.run]);
        self.role = Role::Founder(Founder { is_trial, voters, agreed, memory: self.recall(cx) });
        self.count_founders(cx)
    }

    fn recall(&self, cx: &Cx<'_>) -> Memory {
        Memory { clock: cx.clock, ..self.memory }
    }

    pub(super) fn on_found(
        &mut self,
        cx: &mut Cx<'_>,
        from: RunId,
        (group, term): (Generation, Term),
        is_trial: bool,
        (last, change): (Position, u64),
        voters: &[Voter],
    ) {
        let has = |run| voters.iter().any(|voter| voter.run == run);
        let is_first = group == Generation::default() && self.group == Generation::default();
        let seats = &self.roster.seats;
        let has_seats = voters.len() == seats.len() && voters.iter().all(|v| seats.contains(&v.seat));
        let has_latest = (group, change) >= (self.roster.group, self.roster.change);
        let is_free = term > self.term || !is_trial && term == self.term && self.voted_for == Some(from);
        let granted = !self.hears_leader(cx)
            && self.may_found > MayFound::Never
            && !self.lacks_order(voters, group)
            && has(from)
            && has(self.me.run)
            // Two first groups with different seats would not notice each other.
            && (has_seats || !is_first && has_latest || self.is_ordered(voters))
            && (self.is_ordered(voters) || !self.is_survived(voters))
            && (group, last) >= (self.group, self.log.last())
            && is_free;
        if granted && !is_trial {
            self.follow(cx, term, None);
            (self.voted_for, self.promised) = (Some(from), Some((from, term)));
            self.passed_on = (group.exists() && group == self.group).then(|| (group, self.log.last()));
            let older = |holder: &Voter| !voters.iter().any(|v| v.seat == holder.seat && v.epoch >= holder.epoch);
            self.holders.retain(older);
            let newer: Vec<Voter> =
                voters.iter().filter(|v| self.holders.iter().all(|h| h.seat != v.seat)).cloned().collect();
            self.holders.extend(newer);
        }
        let memory = self.recall(cx);
        self.answer(cx, from, group, Call::Founding { is_trial, granted, memory });
    }

    pub(super) fn on_founding(
        &mut self,
        cx: &mut Cx<'_>,
        from: RunId,
        term: Term,
        is_trial: bool,
        granted: bool,
        memory: Memory,
    ) -> Option<Conclusion> {
        self.remember(Memory { generation: memory.generation, ..Memory::default() });
        let Role::Founder(founder) = &mut self.role else { return None };
        if !granted || is_trial != founder.is_trial || !is_trial && term != self.term {
            return None;
        }
        founder.agreed.insert(from);
        founder.memory = founder.memory.merge(memory);
        self.count_founders(cx)
    }

    fn count_founders(&mut self, cx: &mut Cx<'_>) -> Option<Conclusion> {
        let Role::Founder(founder) = &self.role else { return None };
        if !founder.voters.iter().all(|voter| founder.agreed.contains(&voter.run)) {
            return None;
        }
        let (voters, memory) = (founder.voters.clone(), founder.memory);
        if founder.is_trial {
            return self.request_founding(cx, false, voters);
        }
        let remembered = if self.rules.lack(Mutant::Forgetful) { 0 } else { memory.generation };
        let number = next_generation(Memory { generation: remembered, ..memory });
        let is_ordered = self.is_ordered(&voters);
        let ancestor = if is_ordered && !self.group.exists() { self.roster.group } else { self.group };
        self.group = Generation::new(number, self.me.run, ancestor);
        if is_ordered {
            self.reset = number;
        }
        self.remember(Memory { generation: number, ..Memory::default() });
        let unapplied = self.unapplied().filter(|_| !self.rules.lack(Mutant::DropsTail)).cloned().collect();
        // The founder's state is the log's initial snapshot.
        let base = Position { term: self.term, index: Index(1) };
        self.log = Log::new(base, Configuration::of(voters));
        self.invalidate_store(Index(0));
        (self.commit, self.applied) = (base.index, base.index);
        self.roster = self.roster().expect("what a log begins with is committed");
        self.lead(cx);
        Some(Conclusion::Founded { lease: Duration::from_millis(memory.lease.into()), unapplied })
    }
}
