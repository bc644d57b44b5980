//! Log replication (Raft §5.3, §5.4.2 and §7), and leadership confirmation for reads (dissertation §6.4).
//!
//! The leader tracks each follower's progress:
//!
//! ```text
//!            matched          next              last
//! replicated ──┘    in flight ──┘       unsent ──┘          before the log's base: a snapshot, in chunks
//! ```
//! Messages may be lost, duplicated and reordered. New entries are pipelined: sent immediately, and assumed to arrive.
//! A follower with a gap reports where it starts. A silent follower is probed with each heartbeat, and gets nothing
//! more until it replies.
//!
//! **Bulk.** Large messages travel on a link, where datagrams can overtake them. While they are in flight, small
//! batches wait, and a gap that a heartbeat reveals is ignored until they are overdue.
//!
//! **Confirmation.** A deposed leader may not know it yet, so before it serves a read, a majority must answer a message
//! sent after the read arrived. Messages carry a *round*, which replies echo. Commands need no extra round, because the
//! majority that stores an entry confirms its leader.

use alloc::vec::Vec;
use core::ops::Range;

use super::super::mutants::Mutant;
use super::log::Log;
use super::snapshot::{BULK_MIN, Parts, Transfer};
use super::{Cx, Raft, Role, Timing, UNAPPLIED_MAX};
use bruit_base::id::RunId;
use bruit_base::pace::Pace;
use bruit_base::sorted::SortedMap;
use bruit_base::time::Instant;
use bruit_base::wire::quorum::{Call, ENTRIES_MAX, Entry, Index, Message, Payload, Position, Term};

/// The bytes of entries in flight to one follower. Eight followers' messages fit in an outbox.
const WINDOW: usize = 8 * ENTRIES_MAX;

/// A silent follower that lacks more than a datagram of entries gets them only after it has answered a probe.
const PROBE_MAX: usize = 1 << 10;

/// After this many consecutive rejections, a follower waits for the next heartbeat or round. One bad message from a
/// faulty voter can make it reject forever, and the two would then loop at full speed. Not derived; a normal rejection
/// skips a whole term.
const REFUSALS_MAX: u32 = 32;

/// A snapshot transfer survives a silence of this many election timeouts, as its link does. Meanwhile the leader keeps
/// that version of the state. Not derived.
const TRANSFER_PATIENCE: u32 = 120;

#[derive(Debug)]
pub struct Leader {
    /// The leader's first entry. Once that is committed, the leader knows the commit index (§8).
    pub first: Index,
    followers: SortedMap<RunId, Follower>,
    /// The round of the next message.
    round: u64,
    /// This round has been requested but not yet sent.
    asks: bool,
    /// The target of a leadership transfer, and its deadline. Proposals are refused until then.
    transferee: Option<(RunId, Instant)>,
}

#[derive(Debug)]
struct Follower {
    version: u32,
    /// The entries from here to `next` are in flight.
    window: Index,
    matched: Index,
    next: Index,
    /// The latest round that the follower has answered.
    round: u64,
    heard: Instant,
    sent: Instant,
    /// The follower is new or was silent, so send one message and wait for its reply.
    is_probed: bool,
    refusals: u32,
    transfer: Option<Transfer>,
    /// The entries in the latest sequence of large messages.
    bulk: Range<Index>,
    pace: Pace,
}

impl Follower {
    fn new(now: Instant, next: Index, version: u32) -> Follower {
        Follower {
            version,
            window: next,
            matched: Index(0),
            next,
            round: 0,
            heard: now,
            sent: now,
            is_probed: true,
            refusals: 0,
            transfer: None,
            bulk: next..next,
            pace: Pace::default(),
        }
    }

    fn has_room(&self, log: &Log) -> bool {
        let from = |index: Index| log.weight_after(Index(index.0 - 1));
        from(self.window) < from(self.next) + WINDOW && (!self.awaits_bulk() || from(self.next) >= BULK_MIN)
    }

    fn awaits_bulk(&self) -> bool {
        self.window < self.bulk.end
    }

    fn on_sent(&mut self, now: Instant, log: &Log, count: u64) {
        let (first, end) = (self.next, Index(self.next.0 + count));
        if log.weight_after(Index(first.0 - 1)) >= log.weight_after(Index(end.0 - 1)) + BULK_MIN {
            if !self.awaits_bulk() {
                self.bulk.start = first;
                self.pace.start(now);
            }
            self.bulk.end = end;
        }
        self.next = end;
    }

    /// When the next heartbeat is due. It comes sooner while datagrams with entries are unacknowledged.
    fn due(&self, timing: Timing) -> Instant {
        let waits =
            !self.is_probed && self.transfer.is_none() && !self.awaits_bulk() && self.next.0 > self.matched.0 + 1;
        self.sent + if waits { timing.heartbeat / 4 } else { timing.heartbeat }
    }
}

impl Leader {
    /// Starts a round, unless one is waiting to be sent.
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
        self.transferee.is_some()
    }

    /// Whether the follower has all committed entries and is still responding.
    pub fn is_up_to_date(&self, run: RunId, commit: Index) -> bool {
        self.followers.get(&run).is_some_and(|f| f.matched >= commit && f.transfer.is_none() && !f.is_probed)
    }
}

// --- the leader ---

impl Raft {
    /// Becomes the leader.
    pub(super) fn lead(&mut self, cx: &mut Cx<'_>) {
        let first = Index(self.log.last().index.0 + 1);
        self.role = Role::Leader(Leader { first, followers: SortedMap::new(), round: 1, asks: true, transferee: None });
        (self.wanted, self.votes_cast) = (None, 0);
        self.order.seats.clear();
        // §8: "a blank no-op entry into the log at the start of its term".
        self.log.push(Entry { term: self.term, payload: Payload::Nothing });
        self.update_followers(cx.now);
        self.advance_commit();
        self.reconfigure(cx.now);
    }

    /// Updates the followers after the configuration or the seat holders changed.
    pub(super) fn update_followers(&mut self, now: Instant) {
        let replication_targets = self.replication_targets();
        let Role::Leader(leader) = &mut self.role else { return };
        leader.followers.retain(|run, _| replication_targets.contains_key(run));
        for (run, version) in replication_targets {
            // An older learner would drop a probe with entries that it cannot read.
            let is_older = version < self.me.version && !self.log.configuration().1.has(run);
            let next = if is_older { Index(1) } else { leader.first };
            leader.followers.entry(run).or_insert_with(|| Follower::new(now, next, version)).version = version;
        }
        leader.ask();
    }

    /// The oldest protocol among this server and, if it leads, its voters and learners.
    pub fn oldest_version(&self) -> u32 {
        let Role::Leader(leader) = &self.role else { return self.me.version };
        leader.followers.values().map(|follower| follower.version).fold(self.me.version, u32::min)
    }

    /// The lowest index from which a responsive follower will continue with the log.
    pub(super) fn slowest_follower(&self) -> Option<Index> {
        let Role::Leader(leader) = &self.role else { return None };
        let reached =
            |follower: &Follower| follower.transfer.as_ref().map_or(follower.matched, |transfer| transfer.last.index);
        let responsive = leader.followers.values().filter(|follower| !follower.is_probed);
        responsive.map(reached).filter(|&index| index >= self.log.base().index).min()
    }

    /// Starts confirming this server's leadership. Returns the round that [`Raft::confirmed`] must reach.
    pub fn confirm(&mut self) -> Option<u64> {
        let Role::Leader(leader) = &mut self.role else { return None };
        Some(leader.ask())
    }

    /// The latest round that a majority has answered. It is 0 until the leader knows the commit index, because its
    /// state may be stale (dissertation §6.4).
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

    /// §5.3 and §5.4.2: "if there exists an N such that N > commitIndex, a majority of matchIndex[i] ≥ N, and
    /// log[N].term == currentTerm: set commitIndex = N".
    pub(super) fn advance_commit(&mut self) {
        let Role::Leader(leader) = &self.role else { return };
        let last = self.own_match();
        let matched =
            |run| if run == self.me.run { last } else { leader.followers.get(&run).map_or(Index(0), |f| f.matched) };
        let decided = self.decided(leader.followers.values().map(|f| f.matched).chain([last]), matched);
        let Some(index) = decided.filter(|&index| index > self.commit) else { return };
        // Entries of earlier terms are committed only indirectly, by later entries.
        if self.log.position(index).is_some_and(|at| at.term == self.term) || self.rules.lack(Mutant::CountsOldTerms) {
            self.commit = index;
        }
    }

    /// Dissertation §6.2: "a leader steps down if an election timeout elapses without a successful round of heartbeats
    /// to a majority of its cluster". Clients then look for another one.
    pub(super) fn check_quorum(&mut self, cx: &mut Cx<'_>) {
        let Role::Leader(leader) = &mut self.role else { return };
        leader.transferee = leader.transferee.filter(|&(_, until)| cx.now < until);
        // One silent follower among responsive ones has more likely crashed.
        let delays = leader.followers.values().filter(|f| f.awaits_bulk()).map(|f| cx.now.since(f.heard));
        self.congestion.on_delay(cx.now, cx.timing, delays.min().unwrap_or_default());
        let timeout = self.congestion.timeout(cx.now, cx.timing);
        let Role::Leader(leader) = &self.role else { return };
        let is_there = |run| {
            run == self.me.run || leader.followers.get(&run).is_some_and(|follower| cx.now < follower.heard + timeout)
        };
        if !self.is_quorum(is_there) || self.is_dismissed() {
            self.follow(cx, self.term, None);
        }
    }

    /// Transfers leadership to the most up-to-date follower. Returns `false` if there is none.
    pub fn hand_over(&mut self, cx: &mut Cx<'_>) -> bool {
        let configuration = self.log.configuration().1.clone();
        let Role::Leader(leader) = &mut self.role else { return false };
        let present =
            leader.followers.iter().filter(|(run, f)| !f.is_probed && f.transfer.is_none() && configuration.has(**run));
        let transferee = present.max_by_key(|(_, follower)| follower.matched).map(|(&run, _)| run);
        leader.transferee = transferee.map(|run| (run, cx.now + cx.timing.election));
        self.send_timeout_now(cx);
        transferee.is_some()
    }

    /// Dissertation §3.10: TimeoutNow follows when the target's log is complete.
    fn send_timeout_now(&mut self, cx: &mut Cx<'_>) {
        let Role::Leader(Leader { transferee: Some((run, _)), followers, .. }) = &self.role else { return };
        if followers.get(run).is_some_and(|follower| follower.matched == self.log.last().index) {
            self.ask(cx, *run, self.term, Call::TimeoutNow);
        }
    }

    /// Sends the messages that are due. Call it last in a turn, so that proposals are batched. `state` serializes the
    /// state machine, including everything that [`Raft::next_committed`] has returned, for a follower of that protocol
    /// version, if it can.
    pub fn flush(&mut self, cx: &mut Cx<'_>, state: impl Fn(u32) -> Option<Parts>) {
        let timeout = self.congestion.timeout(cx.now, cx.timing);
        let Raft { role: Role::Leader(leader), log, group, term, commit, applied, rules, .. } = self else { return };
        let asks = core::mem::take(&mut leader.asks);
        for (&run, follower) in &mut leader.followers {
            let mut send = |call| cx.out.push((run, Message::new(*group, *term, call)));
            let is_due = follower.due(cx.timing) <= cx.now;
            if is_due || asks {
                follower.refusals = 0;
            }
            let has_transfer = follower.transfer.is_some() && !rules.lack(Mutant::RestartsSnapshots);
            if follower.heard + if has_transfer { cx.timing.election * TRANSFER_PATIENCE } else { timeout } < cx.now {
                (follower.is_probed, follower.transfer) = (true, None);
            }
            if follower.next <= log.base().index && !follower.is_probed && follower.transfer.is_none() {
                follower.transfer = state(follower.version).map(|parts| Transfer::new(log, *applied, parts));
                follower.is_probed = follower.transfer.is_none();
            }
            if let Some(transfer) = &mut follower.transfer {
                for call in transfer.calls(cx.now, cx.timing, is_due, leader.round) {
                    follower.sent = cx.now;
                    send(call);
                }
                continue;
            }
            let has_news = !follower.is_probed && follower.next <= log.last().index && follower.has_room(log);
            if !(asks || is_due || has_news) {
                continue;
            }
            follower.sent = cx.now;
            loop {
                // A silent follower that is behind the base gets a snapshot once it replies.
                let next = follower.next.max(Index(log.base().index.0 + 1));
                let previous = log.position(Index(next.0 - 1)).expect("nobody is ahead of the log");
                let is_full = if follower.is_probed {
                    log.weight_after(previous.index) > PROBE_MAX
                } else {
                    !follower.has_room(log)
                };
                // A follower that needs a snapshot may not understand these entries.
                let entries = if is_full || next > follower.next { Vec::new() } else { log.batch(next, ENTRIES_MAX) };
                let count = entries.len() as u64;
                send(Call::AppendEntries { round: leader.round, previous, commit: *commit, entries });
                if follower.is_probed {
                    break;
                }
                follower.on_sent(cx.now, log, count);
                if follower.next > log.last().index || !follower.has_room(log) {
                    break;
                }
            }
        }
    }

    /// The link to this follower still carries large messages, so its rejections are no sign of a loss.
    pub fn on_backlog(&mut self, now: Instant, follower: RunId) {
        if let Role::Leader(leader) = &mut self.role {
            leader.followers.get_mut(&follower).into_iter().for_each(|follower| follower.pace.start(now));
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
        if !matched && upto == Index(0) && round == follower.round {
            // The follower needs a snapshot. One that this log contradicts may have matched a prefix before.
            follower.matched = Index(0);
        }
        if follower.awaits_bulk() && !follower.is_probed {
            let is_overtaken = !matched && follower.bulk.contains(&Index(follower.matched.max(upto).0 + 1));
            if is_overtaken && !follower.pace.is_overdue(cx.now, cx.timing.election) {
                return self.on_progress(cx);
            }
            follower.pace.advance(cx.now);
        }
        follower.refusals = if matched { 0 } else { follower.refusals.saturating_add(1) };
        follower.is_probed = follower.refusals > REFUSALS_MAX;
        if matched {
            follower.transfer.take_if(|transfer| transfer.last.index <= upto);
            follower.matched = follower.matched.max(upto);
            follower.next = follower.next.max(Index(follower.matched.0 + 1));
            follower.window = follower.window.max(Index(follower.matched.0 + 1));
        } else if follower.transfer.is_none() {
            follower.next = Index(follower.matched.max(upto).0 + 1);
            (follower.window, follower.bulk) = (follower.next, follower.next..follower.next);
        }
        self.on_progress(cx);
    }

    /// Handles progress by a follower or by the leader's own store.
    pub(super) fn on_progress(&mut self, cx: &mut Cx<'_>) {
        self.advance_commit();
        self.reconfigure(cx.now);
        self.send_timeout_now(cx);
        if self.is_removed() {
            // Hand over immediately to a voter that remains.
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
        follower
            .transfer
            .take_if(|transfer| transfer.last == last && !transfer.on_received(cx.now, cx.timing, bytes as usize));
    }

    /// Records a follower's reply in the current term, and returns that follower.
    fn answering(&mut self, now: Instant, from: RunId, term: Term, round: u64) -> Option<&mut Follower> {
        let Role::Leader(leader) = &mut self.role else { return None };
        let follower = leader.followers.get_mut(&from).filter(|_| term == self.term)?;
        follower.heard = now;
        follower.round = follower.round.max(round.min(leader.round));
        Some(follower)
    }
}

// --- followers ---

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
        let indexes = (previous.index.0 + 1..).map(Index);
        let positions = entries.iter().zip(indexes).map(|(entry, index)| Position { term: entry.term, index });
        if self.contradicts(positions.chain([previous])) && !self.rules.lack(Mutant::IgnoresContradiction) {
            self.contradicted = Some(self.term);
        }
        if self.is_contradicted() {
            // Every log begins with a snapshot, so the leader sends one.
            return self.answer(cx, from, group, Call::Appended { round, matched: false, upto: Index(0) });
        }
        if previous.index < base.index {
            // Entries that a snapshot covers are committed, so they are the same everywhere.
            let covered = usize::try_from(base.index.0 - previous.index.0).unwrap_or(usize::MAX);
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
                // Only a mutant gets here.
                Some(_) if index <= self.commit => return,
                conflict => {
                    if conflict.is_some() {
                        self.log.truncate(matched);
                        self.invalidate_store(matched);
                    }
                    if self.log.weight_after(self.applied) > 2 * UNAPPLIED_MAX {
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

    /// Whether the leader's log differs from what this server knows to be committed. Only a store that was rolled back
    /// while its witnesses were down can cause that. A majority has since gone on with the leader's log, so this server
    /// adopts it too, with the next snapshot.
    pub fn is_contradicted(&self) -> bool {
        self.contradicted == Some(self.term)
    }

    /// Whether any of the leader's entries conflicts with a committed one. Terms never decrease within a log, which
    /// also exposes a conflict with compacted entries.
    fn contradicts(&self, positions: impl Iterator<Item = Position>) -> bool {
        let newest = self.log.position(self.commit).map_or(Term(0), |committed| committed.term);
        let mut committed = positions.filter(|at| at.index <= self.commit);
        committed.any(|at| at.term > newest || self.log.position(at.index).is_some_and(|own| own != at))
    }
}
