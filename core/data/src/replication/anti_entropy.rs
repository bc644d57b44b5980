//! Anti-entropy for collections and logs: replicas compare version vectors, and one that lacks writes fetches them.
//!
//! Broadcasts deliver nearly all writes, and anti-entropy repairs the rest. Soon after a change, and every
//! `compare_every`, a replica sends the fingerprint of its version vector to a partner (COMPARE). If the fingerprints
//! differ, the two exchange their vectors. A replica that is behind waits for broadcasts that may still be in flight,
//! and then fetches the remaining writes page by page. A replica that has just opened fetches without comparing.
//!
//! ```text
//! Idle ──lacks writes──▶ Behind ──after `patience`──▶ Fetching ──last page, or too many timeouts──▶ Idle
//!                           └──broadcasts deliver them──▶ Idle
//! ```
//!
//! If the source was the only one and returns, as after a pause, its transfer continues where it stopped.
//!
//! [`AntiEntropy`] decides when to fetch and from whom. Its owner, a collection or a log, requests and applies the
//! pages. A method that returns a source expects the owner to [start](AntiEntropy::start) a transfer from it.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::enrollment::Mutant;
use super::exchange::{Broken, Ended};
use super::messages::{self, CANCEL, CollectionId, Compare, Outline, RECENT_MAX, Wants};
use super::newcomers::{Newcomers, Next};
use super::peers::{Outgoing, Peers};
use super::survey::Local;
use super::version_vector::{VersionVector, Writer};
use bruit_base::id::{NodeName, RunId};
use bruit_base::rng::Rng;
use bruit_base::time::{Duration, Instant, Now, earliest, nanos};

/// How many times a page is requested before its source is abandoned. A congested link drops some of its source's BUSY
/// messages, so it gets twice as many.
const TRIES_MAX: u32 = 3;

/// The timeout on a congested link starts at this backoff, because retries would take a share of its rate. Not derived.
const CONGESTED_DOUBLINGS: u32 = 2;

/// How often partial copies fetch from each other while their source is down, in units of `patience`. Not derived.
const WHILE_SOURCE_IS_DOWN: u32 = 5;

/// The longest pause in a flow of writes, in units of `patience`. Not derived.
const FLOWING: u32 = 10;

#[derive(Debug)]
pub struct AntiEntropy {
    id: CollectionId,
    patience: Duration,
    compare_every: Duration,
    compare_at: Option<Instant>,
    stage: Stage,
    /// A transfer whose only source seems dead, and that source's opening. Its pages may still come.
    suspended: Option<(Transfer, Writer)>,
    /// The source of an abandoned transfer, until it is sent a CANCEL.
    deserted: Option<RunId>,
    /// The vector of the last partner that was ahead of this replica.
    ahead: VersionVector,
    /// The first catch-up has ended: the replica has fetched from a complete replica or from all others, or was alone.
    is_complete: bool,
    newcomers: Newcomers,
    /// The end of the grace period, after which a replica without peers becomes complete.
    alone_until: Option<Instant>,
    /// The source of the last urgent fetch.
    urgent_source: Option<RunId>,
    /// The most recent writers, newest last.
    recent: VecDeque<Writer>,
    /// The number of COMPARE messages sent.
    pub compared: u64,
}

#[derive(Debug)]
enum Stage {
    Idle,
    /// `lacks` is the number of their writes that were missing when the wait began.
    Behind {
        from: RunId,
        theirs: VersionVector,
        has_diverged: bool,
        lacks: u64,
        until: Instant,
    },
    Fetching(Transfer),
}

/// A fetch in progress.
#[derive(Clone, Copy, Debug)]
pub struct Transfer {
    pub from: RunId,
    /// When the current request times out, and how many times it has.
    pub until: Instant,
    pub tries: u32,
    /// Backpressure: the owner is holding back its next request, so a timeout is not the source's fault.
    pub is_paused: bool,
    /// The source has answered a retry with BUSY.
    is_congested: bool,
    pub began: Instant,
    /// The number of new events or entries so far.
    pub received: u64,
}

/// What the owner must do after a timeout.
#[derive(Debug)]
pub enum Step {
    /// Start a transfer from a replica that had this vector.
    Start(RunId, VersionVector),
    /// Request the current page again.
    Retry,
    /// Discard the paging state: the transfer was abandoned.
    Discard,
}

/// The work of one periodic round, in this order.
#[derive(Debug, Default)]
pub struct Round {
    /// Start a transfer from this replica.
    pub source: Option<RunId>,
    /// Send a [probe](AntiEntropy::probe) to this one.
    pub partner: Option<RunId>,
}

/// What a replica advertises in a COMPARE: its version vector, and the fingerprint of its entries.
pub type Summary<'a> = (&'a VersionVector, u64);

/// Tells a source that its pages are no longer wanted.
pub fn cancel(id: CollectionId, source: RunId) -> Outgoing {
    Outgoing { to: source, bytes: messages::start(id, CANCEL), may_be_lost: false }
}

fn opening_of(run: RunId, peers: &Peers) -> Option<Writer> {
    peers.acks.replicas.peers().iter().find(|peer| peer.run == run).map(|peer| peer.writer)
}

impl AntiEntropy {
    pub fn new(id: CollectionId, patience: Duration, compare_every: Duration) -> AntiEntropy {
        AntiEntropy {
            id,
            patience,
            compare_every,
            compare_at: None,
            stage: Stage::Idle,
            suspended: None,
            deserted: None,
            ahead: VersionVector::default(),
            is_complete: false,
            newcomers: Newcomers::default(),
            alone_until: None,
            urgent_source: None,
            recent: VecDeque::new(),
            compared: 0,
        }
    }

    #[inline]
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    #[inline]
    pub fn is_in_grace_period(&self) -> bool {
        self.alone_until.is_some()
    }

    #[inline]
    pub fn is_idle(&self) -> bool {
        matches!(self.stage, Stage::Idle)
    }

    #[inline]
    pub fn is_fetching(&self) -> bool {
        self.transfer().is_some()
    }

    #[inline]
    pub fn is_fetching_from(&self, source: RunId) -> bool {
        self.transfer().is_some_and(|transfer| transfer.from == source)
    }

    /// The vector against which replication lag is measured. `None` if there is no other replica.
    pub fn ahead(&self, peers: &Peers) -> Option<&VersionVector> {
        (!peers.are_all(&[])).then_some(&self.ahead)
    }

    // --- scheduling ---

    /// Schedules a round no later than `at`, because something has changed or is missing.
    #[inline]
    pub fn compare_by(&mut self, at: Instant) {
        self.compare_at = Some(self.compare_at.map_or(at, |planned| planned.min(at)));
    }

    #[inline]
    pub fn deadline(&self) -> Option<Instant> {
        let stage = match &self.stage {
            Stage::Idle => None,
            Stage::Behind { until, .. } | Stage::Fetching(Transfer { until, .. }) => Some(*until),
        };
        earliest([stage, self.compare_at, self.alone_until])
    }

    /// Call it when the first peer appears or the last one disappears. Returns the source to fetch from.
    pub fn meet_others(&mut self, now: Now, peers: &mut Peers, rng: &mut Rng, needs_fetch: bool) -> Option<RunId> {
        if let Some(peer) = peers.live().next() {
            self.resume(now, peer.run, peers);
        }
        match peers.draw(rng, &[]) {
            None if self.is_complete => {}
            // Another replica's metadata may still be in flight.
            None => _ = self.alone_until.get_or_insert(now.mono + self.patience * 2),
            Some(from) if needs_fetch && self.is_idle() => return Some(from),
            Some(_) => self.compare_by(now.mono),
        }
        None
    }

    /// Completes a replica that is still alone after its grace period. Returns whether that timer has fired.
    pub fn tick_grace_period(&mut self, now: Now, peers: &mut Peers, known: &VersionVector) -> bool {
        let has_fired = self.alone_until.is_some_and(|at| at <= now.mono);
        if has_fired {
            let is_alone = !self.is_complete && peers.is_surely_alone();
            self.is_complete |= is_alone && peers.catch_up.may_complete(&peers.acks.replicas, known);
            self.alone_until = (is_alone && !self.is_complete).then_some(now.mono + self.patience);
        }
        has_fired
    }

    /// Handles the timeout of the current stage.
    pub fn tick(&mut self, now: Now, peers: &mut Peers, known: &VersionVector, ended: &mut Vec<Ended>) -> Option<Step> {
        match &mut self.stage {
            Stage::Behind { from, theirs, has_diverged, lacks, until } if *until <= now.mono => {
                if (1..*lacks).contains(&known.lacks(theirs)) {
                    // The writes are still arriving, so a fetch would bring them twice.
                    (*lacks, *until) = (known.lacks(theirs), now.mono + self.patience * FLOWING);
                    return None;
                }
                let is_needed = *has_diverged || !known.covers_all(theirs);
                let step = is_needed.then(|| Step::Start(*from, core::mem::take(theirs)));
                self.stop();
                step
            }
            // This process was paused, and the page may be waiting in its socket.
            Stage::Fetching(transfer) if transfer.until + self.patience < now.mono => {
                transfer.until = now.mono + self.patience;
                None
            }
            Stage::Fetching(transfer) if transfer.until <= now.mono => {
                transfer.tries += 1;
                // Without another source, one that seems dead may as well be awaited: its late pages still count.
                let is_only_source = peers.live().next().is_none() && peers.is_listed(transfer.from);
                let most = match peers.is_live(transfer.from) {
                    true => TRIES_MAX << u32::from(transfer.is_congested),
                    false if is_only_source => TRIES_MAX,
                    // It has closed its copy, but a slow link may still carry its last pages. A retry finds out.
                    false if transfer.is_congested && !peers.is_listed(transfer.from) => 2,
                    false => 0,
                };
                if transfer.is_paused || transfer.tries < most {
                    return Some(Step::Retry);
                }
                let suspended = Some(*transfer).zip(opening_of(transfer.from, peers)).filter(|_| is_only_source);
                self.abandon(now, now.mono, peers, ended);
                self.suspended = suspended;
                suspended.is_none().then_some(Step::Discard)
            }
            _ => None,
        }
    }

    /// Returns whether a round is due. If so, [`AntiEntropy::plan_round`] must follow.
    pub fn begin_round(&mut self, now: Now) -> bool {
        self.compare_at.take_if(|at| *at <= now.mono).is_some()
    }

    /// Also schedules the next round. `needs_fetch`: the first fetch is outstanding, and replaces the comparison.
    /// `is_blocked`: writes are waiting for their causal dependencies.
    pub fn plan_round(
        &mut self,
        now: Now,
        peers: &mut Peers,
        rng: &mut Rng,
        needs_fetch: bool,
        is_blocked: bool,
    ) -> Round {
        let Peers { acks, catch_up, follow_ups, partners, .. } = peers;
        catch_up.review_unreached(&acks.replicas);
        // A sole store compares with its clients.
        let is_sole =
            acks.replicas.sources().next().is_none() && acks.replicas.stores().is_some_and(|it| it.is_store());
        let pool = || acks.replicas.sources().chain(acks.replicas.live().filter(|_| is_sole));
        let draw = |others: &[RunId]| partners.choose(rng, pool().filter(|peer| !others.contains(&peer.run)));
        let Some(partner) = follow_ups.next(is_blocked, acks.replicas.live(), draw) else { return Round::default() };
        // Jitter keeps the replicas from comparing in lockstep.
        let pause = self.compare_every * 3 / 4 + Duration::from_nanos(rng.below(nanos(self.compare_every) / 2));
        let is_urgent = follow_ups.are_due() && !acks.replicas.rules.lack(Mutant::NeverFollowsUp);
        self.compare_by(now.mono + if is_urgent { pause.min(self.patience * 4) } else { pause });
        if needs_fetch && self.is_idle() {
            return Round { source: self.newcomers.after_pause(peers, rng).or(Some(partner)), partner: None };
        }
        Round { source: peers.unasked_source().filter(|_| self.is_idle()), partner: Some(partner) }
    }

    /// Whether to fetch from a replica that cannot wait. Two such replicas do not preempt each other, or on a slow link
    /// neither transfer would finish.
    pub fn accept_urgent(&mut self, asker: RunId, peers: &Peers) -> bool {
        let starts = self.transfer().is_none_or(|Transfer { from, tries, is_paused, .. }| {
            let is_stalled = !peers.is_live(from) || tries > 0 && !is_paused && self.urgent_source != Some(from);
            from != asker && is_stalled && !peers.acks.replicas.rules.lack(Mutant::AwaitsStalledSource)
        });
        if starts || self.is_fetching_from(asker) {
            self.urgent_source = Some(asker);
        }
        starts
    }

    /// The source to fetch from for an [exchange](super::exchange) that is due.
    pub fn next_exchange(&self, now: Now, peers: &mut Peers, rng: &mut Rng, ended: &mut Vec<Ended>) -> Option<RunId> {
        let (Peers { acks, partners, exchanges, .. }, now) = (peers, now.mono);
        loop {
            exchanges.find(now, acks.replicas.peers(), || partners.choose(rng, acks.replicas.live()));
            exchanges.end_broken(now, acks.replicas.peers(), ended);
            let with = exchanges.next(now, self.patience * 4)?;
            // An exchange preempts a background transfer, and a transfer that began before its own exchange.
            if !self.transfer().is_some_and(|transfer| exchanges.is_with(transfer.from, transfer.began)) {
                return Some(with);
            }
        }
    }

    /// Runs the [survey](super::survey) of a replica with declared stores, whose first sync completes it. Returns the
    /// source to fetch from.
    pub fn follow_survey(
        &mut self,
        now: Now,
        peers: &mut Peers,
        known: &VersionVector,
        outgoing: &mut Vec<Outgoing>,
    ) -> Option<RunId> {
        let (replicas, outline) = (&peers.acks.replicas, || self.outline(known));
        let (has_lost, is_fetching) = (peers.catch_up.seeks_lost(known), self.is_fetching());
        let local = Local { replicas, known, outline: &outline, has_lost, is_fetching };
        let source = peers.survey.step(now.mono, &local, outgoing);
        if !self.is_complete && peers.survey.synced() > 0 {
            (self.is_complete, self.alone_until) = (true, None);
            peers.catch_up.on_synced(known);
        }
        source
    }

    // --- comparing ---

    #[inline]
    pub fn note_recent(&mut self, writer: Writer) {
        if self.recent.back() == Some(&writer) {
            return;
        }
        self.recent.retain(|&other| other != writer);
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(writer);
    }

    /// Abbreviates a vector to its most recent writers.
    pub fn outline(&self, known: &VersionVector) -> Outline {
        Outline::recent(known, self.recent.iter().rev().copied())
    }

    /// Opens a comparison with fingerprints only.
    pub fn probe(&mut self, to: RunId, (known, entries): Summary<'_>) -> Outgoing {
        self.send(to, &Compare { known: Outline::short(known), entries, wants: Wants::Recent })
    }

    /// Sends the whole vector, so that the receiver fetches what it lacks.
    pub fn announce(&mut self, to: RunId, (known, entries): Summary<'_>) -> Outgoing {
        self.send(to, &Compare { known: Outline::whole(known), entries, wants: Wants::Nothing })
    }

    /// Answers a COMPARE that shows a difference. Unless its vector `is_restored`, the answer asks for more of it.
    pub fn answer(&mut self, to: RunId, compare: &Compare, is_restored: bool, ours: Summary<'_>) -> Option<Outgoing> {
        let (known, entries) = ours;
        let known = match compare.wants {
            Wants::Nothing => return None,
            Wants::Recent => self.outline(known),
            Wants::Whole => Outline::whole(known),
        };
        let wants = match is_restored {
            true => Wants::Nothing,
            false if compare.known.dots.is_empty() => Wants::Recent,
            false => Wants::Whole,
        };
        Some(self.send(to, &Compare { known, entries, wants }))
    }

    fn send(&mut self, to: RunId, compare: &Compare) -> Outgoing {
        self.compared += 1;
        Outgoing { to, bytes: messages::compare(self.id, compare), may_be_lost: compare.known.dots.is_empty() }
    }

    /// A comparison has found no difference.
    pub fn on_equal(&mut self) {
        self.ahead = VersionVector::default();
    }

    /// Schedules a fetch from a partner that is ahead. Returns false if one is already scheduled or running.
    /// `has_diverged`: the vectors are equal but the data is not, so no broadcast can make the fetch unnecessary.
    pub fn on_behind(
        &mut self,
        now: Now,
        from: RunId,
        (ours, theirs): (&VersionVector, &VersionVector),
        has_diverged: bool,
    ) -> bool {
        let is_idle = self.is_idle();
        if is_idle {
            self.ahead = theirs.clone();
            let (lacks, until) = (ours.lacks(theirs), now.mono + self.patience);
            self.stage = Stage::Behind { from, theirs: theirs.clone(), has_diverged, lacks, until };
        }
        is_idle
    }

    // --- fetching ---

    /// Replaces any transfer in progress. The owner then requests the first page.
    pub fn start(&mut self, now: Now, from: RunId) {
        let (began, until) = (now.mono, now.mono);
        self.suspended = None;
        self.stage = Stage::Fetching(Transfer {
            from,
            until,
            tries: 0,
            is_paused: false,
            is_congested: false,
            began,
            received: 0,
        });
    }

    /// Call it for each page. Continues a suspended transfer from its source, and returns whether one is running.
    pub fn resume(&mut self, now: Now, from: RunId, peers: &Peers) -> bool {
        let is_back = |(transfer, opening): &mut (Transfer, Writer)| {
            transfer.from == from && opening_of(from, peers) == Some(*opening)
        };
        if let Some((transfer, _)) = self.suspended.take_if(is_back) {
            self.stage = Stage::Fetching(Transfer { tries: 0, until: now.mono + self.patience, ..transfer });
        }
        self.is_fetching_from(from)
    }

    #[inline]
    pub fn transfer(&self) -> Option<Transfer> {
        if let Stage::Fetching(transfer) = self.stage { Some(transfer) } else { None }
    }

    #[inline]
    pub fn transfer_mut(&mut self) -> Option<&mut Transfer> {
        if let Stage::Fetching(transfer) = &mut self.stage { Some(transfer) } else { None }
    }

    /// Restarts the request timeout, with exponential backoff. Returns the transfer, if there is one.
    pub fn restart_timeout(&mut self, now: Now) -> Option<&mut Transfer> {
        let Stage::Fetching(transfer) = &mut self.stage else { return None };
        let doublings = if transfer.is_congested { CONGESTED_DOUBLINGS } else { 0 };
        transfer.until = now.mono + self.patience * 4 * (1 << transfer.tries.clamp(doublings, 4));
        Some(transfer)
    }

    /// The awaited page is still queued for the link, so the source is not silent.
    pub fn on_busy(&mut self, now: Now, (from, name): (RunId, &NodeName), peers: &mut Peers) {
        if let Some(transfer) = self.transfer_mut().filter(|transfer| transfer.from == from) {
            (transfer.tries, transfer.is_congested) = (0, true);
            if !self.is_complete {
                peers.catch_up.on_busy(name);
            }
            self.restart_timeout(now);
        }
    }

    /// The owner has applied a page with `count` new events or entries.
    pub fn on_page(&mut self, now: Now, count: u64, peers: &mut Peers) {
        let Stage::Fetching(transfer) = &mut self.stage else { return };
        (transfer.received, transfer.tries) = (transfer.received + count, 0);
        peers.partners.has_answered(transfer.from);
        peers.exchanges.received(now.mono, transfer.from, count, self.patience * 4);
    }

    /// Ends the transfer after its last page, and returns it. `name`, `is_newcomer` and `backlog` describe its source.
    /// [`AntiEntropy::next_source`] must follow.
    pub fn finish(
        &mut self,
        name: &NodeName,
        is_newcomer: bool,
        backlog: &[u8],
        peers: &mut Peers,
        known: &VersionVector,
    ) -> Option<Transfer> {
        let transfer = self.transfer()?;
        self.stop();
        if !self.is_complete {
            peers.catch_up.on_last_page(name, !is_newcomer, backlog, known);
        } else if transfer.received > 0 {
            peers.follow_ups.on_repaired(transfer.from);
        }
        Some(transfer)
    }

    /// Decides whether a finished transfer completes the replica. `partial_source`: its source, if one source was not
    /// enough and every replica must be asked. `me`: this member's name.
    pub fn next_source(
        &mut self,
        now: Now,
        partial_source: Option<RunId>,
        me: &NodeName,
        peers: &mut Peers,
        rng: &mut Rng,
        known: &VersionVector,
    ) -> Next {
        if peers.acks.replicas.stores().is_some() {
            return if self.is_complete { Next::Complete } else { Next::Pause };
        }
        let mut next = partial_source.map_or(Next::Complete, |from| self.newcomers.after(from, peers, me, rng));
        if next == Next::Complete && !self.is_complete {
            next = match peers.unasked_source() {
                Some(source) => Next::Ask(source),
                None if peers.catch_up.may_complete(&peers.acks.replicas, known) => Next::Complete,
                None => Next::Pause,
            };
        }
        match next {
            Next::Complete => (self.is_complete, self.newcomers) = (true, Newcomers::default()),
            Next::Pause => {
                let awaits_source = peers.catch_up.awaited(&peers.acks.replicas).next().is_some();
                self.compare_by(now.mono + self.patience * if awaits_source { WHILE_SOURCE_IS_DOWN } else { 1 });
            }
            Next::Ask(_) => {}
        }
        next
    }

    /// Ends the transfer because its source is silent or faulty. The round at `retry_at` picks a source again.
    pub fn abandon(&mut self, now: Now, retry_at: Instant, peers: &mut Peers, ended: &mut Vec<Ended>) {
        let Some(Transfer { from, began, received, .. }) = self.transfer() else { return };
        let broken = Some(if peers.is_live(from) { Broken::Silent } else { Broken::Gone });
        self.deserted = Some(from);
        peers.partners.was_silent(from);
        if let Some(peer) = peers.acks.replicas.peers().iter().find(|peer| peer.run == from) {
            peers.catch_up.on_silence(&peer.name);
            ended.extend(peers.exchanges.fetched(now.mono, peer, (began, received), broken));
        }
        peers.exchanges.give_up(now.mono, from, broken, ended);
        self.start_over(retry_at);
    }

    /// The CANCEL for an abandoned source, once it is reachable. Call it after a tick and after the peers have changed.
    pub fn take_cancel(&mut self, peers: &Peers) -> Option<Outgoing> {
        let source = self.deserted.take_if(|&mut source| peers.is_live(source))?;
        (!self.is_fetching_from(source)).then(|| cancel(self.id, source))
    }

    /// Cancels any fetch, and compares again no later than `at`.
    pub fn start_over(&mut self, at: Instant) {
        self.stop();
        self.compare_by(at);
    }

    /// Cancels any fetch.
    pub fn stop(&mut self) {
        (self.stage, self.suspended) = (Stage::Idle, None);
    }
}
