//! Log replication: Raft §5.3, §5.4.2 and §7, and the question "do I still lead?" of the dissertation's §6.4.
//!
//! A leader has a picture of each follower:
//!
//! ```text
//!            matched          next              last
//!  agreed on ──┘   on its way ──┘   to be sent ──┘          behind the log's base: a snapshot, part by part
//! ```
//! Messages may be lost, repeated and reordered. New entries are sent at once, and are assumed to arrive. A follower that misses
//! something says from where on. One that is silent is asked with each heartbeat, and gets no more until it answers.
//!
//! **Confirmation.** A deposed leader may not know it yet, so before a leader says what is true now, a majority has to answer a
//! message that it sent afterwards. Messages carry a *round*, and answers repeat it. Commands need no round of their own: the
//! majority that stores an entry confirms its leader.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::super::mutants::Mutant;
use super::log::Log;
use super::{Conclusion, Cx, LOG_MAX, Raft, Role, Snapshot, Timing};
use crate::id::RunId;
use crate::time::Instant;
use crate::wire::quorum::{
    Call, Configuration, Entry, Generation, Index, Memory, Message, PART_MAX, Payload, Position, Term,
};

/// After this many refusals in a row a follower waits for the next heartbeat or round. One false message of a faulty voter can
/// make it refuse for ever, and both would answer each other as fast as they can. Chosen: each usual refusal skips a whole term.
const REFUSALS_MAX: u32 = 32;

#[derive(Debug)]
pub struct Leader {
    /// Its first entry. Once that is committed, it knows which entries are (§8).
    pub first: Index,
    followers: BTreeMap<RunId, Follower>,
    /// Of the next message.
    round: u64,
    /// Somebody waits for an answer to this round, which was not sent yet.
    asks: bool,
    /// The server that is to take over, and how long nothing else is done for it.
    heir: Option<(RunId, Instant)>,
}

#[derive(Debug)]
struct Follower {
    matched: Index,
    next: Index,
    /// The latest that it has answered.
    round: u64,
    heard: Instant,
    sent: Instant,
    /// It was silent, or is new: one message, then its answer.
    is_probed: bool,
    refusals: u32,
    transfer: Option<Transfer>,
}

/// A snapshot on its way to a follower.
#[derive(Clone, Debug)]
struct Transfer {
    last: Position,
    configuration: Configuration,
    state: Arc<[u8]>,
    received: usize,
    /// A part is on its way.
    is_sent: bool,
}

/// A snapshot that is arriving.
#[derive(Debug)]
pub struct Incoming {
    group: Generation,
    term: Term,
    last: Position,
    state: Vec<u8>,
}

impl Follower {
    fn new(now: Instant, next: Index) -> Follower {
        Follower {
            matched: Index(0),
            next,
            round: 0,
            heard: now,
            sent: now,
            is_probed: true,
            refusals: 0,
            transfer: None,
        }
    }

    /// When it is spoken to although there is nothing new. Sooner where something may be lost.
    fn due(&self, timing: Timing) -> Instant {
        let waits = !self.is_probed && self.transfer.is_none() && self.next.0 > self.matched.0 + 1;
        self.sent + if waits { timing.heartbeat / 4 } else { timing.heartbeat }
    }
}

impl Leader {
    /// Begins a round, unless there is one that was not sent yet.
    fn ask(&mut self) -> u64 {
        if !self.asks {
            self.asks = true;
            self.round += 1;
        }
        self.round
    }

    pub fn deadline(&self, timing: Timing) -> Instant {
        let alone = || Instant::from_nanos(u64::MAX);
        self.followers.values().map(|follower| follower.due(timing)).min().unwrap_or_else(alone)
    }

    pub fn is_handing_over(&self) -> bool {
        self.heir.is_some()
    }

    /// It has all that is committed, and is no voter that merely had it once.
    pub fn is_up_to_date(&self, run: RunId, commit: Index) -> bool {
        self.followers.get(&run).is_some_and(|f| f.matched >= commit && f.transfer.is_none() && !f.is_probed)
    }
}

// --- the leader ---

impl Raft {
    /// Wins an election.
    pub(super) fn lead(&mut self, cx: &mut Cx<'_>) {
        let first = Index(self.log.last().index.0 + 1);
        self.role = Role::Leader(Leader { first, followers: BTreeMap::new(), round: 1, asks: true, heir: None });
        self.wanted = None;
        self.order.seats.clear();
        // §8: "a blank no-op entry into the log at the start of its term".
        self.log.push(Entry { term: self.term, payload: Payload::Nothing });
        self.update_followers(cx.now);
        self.advance_commit();
        self.exchange(cx.now);
    }

    /// The configuration or the holders of seats have changed.
    pub(super) fn update_followers(&mut self, now: Instant) {
        let audience = self.audience();
        let Role::Leader(leader) = &mut self.role else { return };
        leader.followers.retain(|run, _| audience.contains(run));
        for run in audience {
            leader.followers.entry(run).or_insert_with(|| Follower::new(now, leader.first));
        }
        leader.ask();
    }

    /// Asks the others whether this server still leads. The result is the round that [`Raft::confirmed`] has to reach.
    pub fn confirm(&mut self) -> Option<u64> {
        let Role::Leader(leader) = &mut self.role else { return None };
        Some(leader.ask())
    }

    /// Up to this round a majority has answered. It is 0 until the leader knows what is committed, because its state may be old
    /// (dissertation §6.4).
    pub fn confirmed(&self) -> u64 {
        let Role::Leader(leader) = &self.role else { return 0 };
        if !self.is_informed_leader() {
            return 0;
        }
        if self.rules.lack(Mutant::NeverConfirms) {
            return leader.round;
        }
        let round =
            |run| if run == self.me.run { leader.round } else { leader.followers.get(&run).map_or(0, |f| f.round) };
        self.decided(leader.followers.values().map(|f| f.round).chain([leader.round]), round).unwrap_or(0)
    }

    /// The greatest of these values that a majority has reached.
    fn decided<T: Ord + Copy>(&self, values: impl Iterator<Item = T>, reached: impl Fn(RunId) -> T) -> Option<T> {
        values.filter(|&value| self.is_quorum(|run| reached(run) >= value)).max()
    }

    /// §5.3 and §5.4.2: "if there exists an N such that N > commitIndex, a majority of matchIndex[i] ≥ N, and log[N].term ==
    /// currentTerm: set commitIndex = N".
    pub(super) fn advance_commit(&mut self) {
        let Role::Leader(leader) = &self.role else { return };
        let last = self.log.last().index;
        let matched =
            |run| if run == self.me.run { last } else { leader.followers.get(&run).map_or(Index(0), |f| f.matched) };
        let decided = self.decided(leader.followers.values().map(|f| f.matched).chain([last]), matched);
        let Some(index) = decided.filter(|&index| index > self.commit) else { return };
        // Entries of earlier terms are committed by those behind them.
        if self.log.position(index).is_some_and(|at| at.term == self.term) || self.rules.lack(Mutant::CountsOldTerms) {
            self.commit = index;
        }
    }

    /// Dissertation §6.2: "a leader steps down if an election timeout elapses without a successful round of heartbeats to a
    /// majority of its cluster". Clients then look for another one.
    pub(super) fn check_quorum(&mut self, cx: &mut Cx<'_>) {
        let Role::Leader(leader) = &mut self.role else { return };
        leader.heir = leader.heir.filter(|&(_, until)| cx.now < until);
        let Role::Leader(leader) = &self.role else { return };
        let is_there = |run| {
            run == self.me.run
                || leader.followers.get(&run).is_some_and(|follower| cx.now < follower.heard + cx.timing.election)
        };
        if !self.is_quorum(is_there) || self.is_dismissed() {
            self.follow(cx, self.term, None);
        }
    }

    /// Lets the follower that has most take over, because this server is about to leave. False: there is none.
    pub fn hand_over(&mut self, cx: &mut Cx<'_>) -> bool {
        let configuration = self.log.configuration().1.clone();
        let Role::Leader(leader) = &mut self.role else { return false };
        let present = leader.followers.iter().filter(|(run, f)| !f.is_probed && configuration.has(**run));
        let heir = present.max_by_key(|(_, follower)| follower.matched).map(|(&run, _)| run);
        leader.heir = heir.map(|run| (run, cx.now + cx.timing.election));
        self.wake_heir(cx);
        heir.is_some()
    }

    /// Dissertation §3.10: TimeoutNow follows when the target's log is complete.
    fn wake_heir(&mut self, cx: &mut Cx<'_>) {
        let Role::Leader(Leader { heir: Some((run, _)), followers, .. }) = &self.role else { return };
        if followers.get(run).is_some_and(|follower| follower.matched == self.log.last().index) {
            self.ask(cx, *run, self.term, Call::TimeoutNow);
        }
    }

    /// Sends what is due. Call it after everything else in a turn, so that what was proposed together leaves together.
    /// `state` writes down the state machine, with all that [`Raft::next_committed`] has returned.
    pub fn flush(&mut self, cx: &mut Cx<'_>, state: impl Fn() -> Vec<u8>) {
        let Raft { role: Role::Leader(leader), log, group, term, commit, applied, .. } = self else { return };
        let asks = core::mem::take(&mut leader.asks);
        let mut snapshot: Option<Transfer> = None;
        for (&run, follower) in &mut leader.followers {
            let mut send = |call| cx.out.push((run, Message { group: *group, term: *term, call }));
            let is_due = follower.due(cx.timing) <= cx.now;
            if is_due || asks {
                follower.refusals = 0;
            }
            if follower.heard + cx.timing.election < cx.now {
                (follower.is_probed, follower.transfer) = (true, None);
            }
            if follower.next <= log.base().index && !follower.is_probed && follower.transfer.is_none() {
                let transfer = snapshot.get_or_insert_with(|| Transfer {
                    last: log.position(*applied).expect("the log goes back to what is applied"),
                    configuration: log.configuration_at(*applied).clone(),
                    state: state().into(),
                    received: 0,
                    is_sent: false,
                });
                follower.transfer = Some(transfer.clone());
            }
            if let Some(transfer) = &mut follower.transfer {
                if !transfer.is_sent || is_due {
                    transfer.is_sent = true;
                    follower.sent = cx.now;
                    send(transfer.part(leader.round));
                }
                continue;
            }
            let has_news = !follower.is_probed && follower.next <= log.last().index;
            if !(asks || is_due || has_news) {
                continue;
            }
            follower.sent = cx.now;
            loop {
                // One that is silent, and behind the base, gets a snapshot when it answers.
                let next = follower.next.max(Index(log.base().index.0 + 1));
                let previous = log.position(Index(next.0 - 1)).expect("nobody is ahead of the log");
                let entries = log.batch(next);
                let count = entries.len() as u64;
                send(Call::AppendEntries { round: leader.round, previous, commit: *commit, entries });
                if follower.is_probed {
                    break;
                }
                follower.next.0 += count;
                if follower.next > log.last().index {
                    break;
                }
            }
        }
    }

    pub(super) fn on_appended(
        &mut self,
        cx: &mut Cx<'_>,
        from: RunId,
        term: Term,
        round: u64,
        matched: bool,
        upto: Index,
    ) {
        let last = self.log.last().index;
        let Some(follower) = self.answering(cx.now, from, term, round) else { return };
        let upto = upto.min(last);
        follower.refusals = if matched { 0 } else { follower.refusals.saturating_add(1) };
        follower.is_probed = follower.refusals > REFUSALS_MAX;
        if matched {
            follower.transfer = None;
            follower.matched = follower.matched.max(upto);
            follower.next = follower.next.max(Index(follower.matched.0 + 1));
        } else if follower.transfer.is_none() {
            follower.next = Index(follower.matched.max(upto).0 + 1);
        }
        self.advance_commit();
        self.exchange(cx.now);
        self.wake_heir(cx);
        if self.is_removed() {
            // One that stays takes over at once.
            self.hand_over(cx);
            self.follow(cx, self.term, None);
        }
    }

    pub(super) fn on_received(
        &mut self,
        cx: &mut Cx<'_>,
        from: RunId,
        term: Term,
        round: u64,
        last: Position,
        bytes: u32,
    ) {
        let Some(follower) = self.answering(cx.now, from, term, round) else { return };
        if let Some(transfer) = follower.transfer.as_mut().filter(|transfer| transfer.last == last) {
            transfer.received = (bytes as usize).min(transfer.state.len());
            transfer.is_sent = false;
        }
    }

    /// A follower that answers this leader, in this term.
    fn answering(&mut self, now: Instant, from: RunId, term: Term, round: u64) -> Option<&mut Follower> {
        let Role::Leader(leader) = &mut self.role else { return None };
        let follower = leader.followers.get_mut(&from).filter(|_| term == self.term)?;
        follower.heard = now;
        follower.round = follower.round.max(round.min(leader.round));
        Some(follower)
    }
}

impl Transfer {
    fn part(&self, round: u64) -> Call {
        let end = self.state.len().min(self.received + PART_MAX);
        Call::InstallSnapshot {
            round,
            last: self.last,
            configuration: self.configuration.clone(),
            size: self.state.len() as u32,
            offset: self.received as u32,
            part: self.state[self.received..end].into(),
        }
    }
}

// --- its followers ---

impl Raft {
    pub(super) fn on_append_entries(
        &mut self,
        cx: &mut Cx<'_>,
        from: RunId,
        round: u64,
        mut previous: Position,
        commit: Index,
        mut entries: Vec<Entry>,
    ) {
        let group = self.group;
        let base = self.log.base();
        if previous.index < base.index {
            // Entries that a snapshot covers are committed, so they are the same everywhere.
            let covered = (base.index.0 - previous.index.0) as usize;
            if entries.len() < covered {
                let upto = Index(previous.index.0 + entries.len() as u64);
                return self.answer(cx, from, group, Call::Appended { round, matched: true, upto });
            }
            entries.drain(..covered);
            previous = base;
        }
        if self.log.position(previous.index) != Some(previous) {
            let last = self.log.last().index;
            let upto = if previous.index > last { last } else { self.log.before_term(previous.index, self.commit) };
            return self.answer(cx, from, group, Call::Appended { round, matched: false, upto });
        }
        let mut matched = previous.index;
        for entry in entries {
            let index = Index(matched.0 + 1);
            match self.log.position(index) {
                Some(known) if known.term == entry.term => {}
                // No honest leader contradicts what is committed.
                Some(_) if index <= self.commit => return,
                conflict => {
                    if conflict.is_some() {
                        self.log.truncate(matched);
                    }
                    if self.log.weight() > LOG_MAX {
                        break;
                    }
                    self.log.push(entry);
                }
            }
            matched = index;
        }
        self.commit = self.commit.max(commit.min(matched));
        self.answer(cx, from, group, Call::Appended { round, matched: true, upto: matched });
    }

    pub(super) fn on_install_snapshot(
        &mut self,
        cx: &mut Cx<'_>,
        mut snapshot: Snapshot,
        size: u32,
        offset: u32,
        part: Vec<u8>,
    ) -> Option<Conclusion> {
        let Snapshot { group, last, from, round, .. } = snapshot;
        if group == self.group && last.index <= self.commit {
            self.answer(cx, from, group, Call::Appended { round, matched: true, upto: last.index });
            return None;
        }
        let term = self.term;
        let same = |known: &Incoming| (known.group, known.term, known.last) == (group, term, last);
        let mut incoming =
            self.incoming.take().filter(same).unwrap_or(Incoming { group, term, last, state: Vec::new() });
        if offset as usize == incoming.state.len() {
            incoming.state.extend(part);
        }
        if incoming.state.len() < size as usize {
            let bytes = incoming.state.len() as u32;
            self.incoming = Some(incoming);
            self.answer(cx, from, group, Call::Received { round, last, bytes });
            return None;
        }
        snapshot.state = incoming.state;
        Some(Conclusion::Snapshot(snapshot))
    }

    /// The state machine has taken the state of that snapshot.
    pub fn install(&mut self, cx: &mut Cx<'_>, snapshot: Snapshot) {
        let Snapshot { group, last, configuration, from, round, .. } = snapshot;
        // §7: "if existing log entry has same index and term as snapshot's last included entry, retain log entries following it".
        // They may have been counted.
        if group == self.group && self.log.position(last.index) == Some(last) {
            self.log.compact(last.index, 0);
        } else {
            self.log = Log::new(last, configuration);
        }
        self.group = group;
        self.remember(Memory { generation: group.number, ..Memory::default() });
        (self.commit, self.applied) = (last.index, last.index);
        self.answer(cx, from, group, Call::Appended { round, matched: true, upto: last.index });
    }
}
