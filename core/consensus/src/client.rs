//! The consensus client on every member: sends requests to the voters, renews its session, and tracks its claims.
//!
//! ```text
//! no session ──Request──▶ a ticket ──Request(open)──▶ open ──each quarter of a lease──▶ renewed
//!      ▲                                               │ no confirmed reply for one lease: all claims are lost
//!      └───────────────────────────────────────────────┘
//! ```
//! **Leases.** A claim is valid for one lease from the time that the client *sent* its last confirmed request. The
//! clock keeps running while the process is stopped or the machine is suspended, so a client that resumes notices the
//! loss before it acts.
//!
//! **Acts**, the client's operations, are numbered, and an unanswered one is retried under the same number. If the
//! session ends first, a claim is resubmitted in the next session, and the outcome of a write is unknown. So claims
//! travel with the requests that open or revive a session, while writes wait for the reply.
//!
//! **Hand-over.** From the moment of the call the claim may belong to another member, and only the answer settles that.
//! The claim is therefore not reported as held again unless the voters refuse the transfer.
//!
//! **Delegation.** A claim can cover another process, which knows when the lease ends. Until then the claim is not
//! released, whatever happens to it here: it *lingers*.
//!
//! **Rivals.** If another group has granted claims, this client accepts no grant until that group's leases have expired
//! (the *embargo*). It also has the voters raise their fencing tokens above the rival's, and drops claims for which the
//! rival issued higher ones.
//!
//! A client with nothing to hold, request or watch sends nothing, and its session expires.

mod coalescer;
mod ephemerals;
mod lookups;
mod pipeline;
mod replica;

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use self::coalescer::Coalescer;
use self::ephemerals::Ephemerals;
use self::lookups::Lookups;
use self::pipeline::Pipeline;
pub use self::pipeline::QUEUED_MAX;
use self::replica::{Progress, Replica};
use super::cx::{Cx, Say};
use super::mutants::{Mutant, Rules};
use super::raft::bootstrap::NUMBER_MAX;
use bruit_base::id::{NodeName, RunId};
use bruit_base::outbox::Agreed;
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant};
use bruit_base::wire::SLOW_LINKS;
use bruit_base::wire::agreement::{
    ANY_FENCE, Act, Answer, Bytes, Condition, Entry, Expiry, Found, LARGE_STORE, LIST_MAX, Lookup, Refusal, Reply,
    Request, Standing, Write,
};
use bruit_base::wire::announcement::Grants;

/// The maximum number of times that the retry timeout doubles.
const DOUBLINGS: u32 = 3;

/// While the unanswered acts are this small, a second request may repeat them instead of waiting for the reply. Beyond
/// it, new acts are batched. Enough for a release and the next claim.
const PIPELINED_MAX: usize = 512;

/// Acts of this size travel on a link, and may take long there. They are repeated only if the leader lacks them.
const BULK_MIN: usize = 4 << 10;

/// The earliest repetition of a request to the same voter, as in QUIC's tail loss probe.
const REPEAT_MIN: Duration = Duration::from_millis(10);

/// How long to await large results that follow their confirmation on a link, before the reads are repeated.
const RESULTS_DELAY: Duration = Duration::from_millis(100);

/// With up to this many watches, every request lists them all.
const WATCHES_LISTED: usize = 2;

#[derive(Debug)]
pub struct Client {
    run: RunId,
    name: NodeName,
    rules: Rules,
    /// The known voters, and the one that currently gets requests.
    voters: Vec<RunId>,
    gateway: Option<RunId>,
    /// Voters that timed out, and until when they are avoided, even if they lead.
    silent: SortedMap<RunId, Instant>,
    session: Session,
    lease: Duration,
    /// The highest counter value that this member has seen, in any generation.
    remembers: u64,
    /// The newest command version that the group accepts.
    commands: u32,
    acts: Pipeline,
    lookups: Lookups,
    coalescer: Coalescer,
    /// The latest revision in a reply, and whether the session owned ephemeral values at that revision.
    ephemerals: (u64, bool),
    /// The values to write again in the next session. `None` if this client does not restore them.
    restorable: Option<Ephemerals>,
    claims: SortedMap<u64, Holding>,
    /// The waiting claims. May include stale entries.
    waiting: VecDeque<u64>,
    /// Claims that have ended locally, and the earliest time to release them at the voters.
    lingering: SortedMap<u64, Instant>,
    /// Other groups' grants, and the end of the resulting embargo.
    rivals: Grants,
    embargo: Instant,
    /// A grant's fencing token was too low, so the claim must be resubmitted in a new session.
    needs_new_session: bool,
    /// The session has been idle and may expire at any moment, which would leave the outcome of a write unknown. Acts
    /// wait for a renewal.
    is_reviving: bool,
    /// The leader that confirmed the last request.
    leader: Option<RunId>,
    watches: SortedMap<Bytes, Replica>,
    /// Requests list all watches until each is current as of this time.
    lists_since: Instant,
    /// This member is leaving. Its watched copies stay readable, but are no longer updated.
    has_ended: bool,
    /// When the last request was sent.
    sent: Instant,
    /// When the last confirmed request was sent.
    heard: Option<Instant>,
    /// When the wait for the outstanding reply began, and the number of timeouts.
    asked: Option<Instant>,
    tries: u32,
    /// The outstanding request has been repeated to the same voter.
    is_repeated: bool,
    /// The leader is committing earlier acts, or has yet to say whether it is.
    are_acts_taken: bool,
    /// The round-trip times of the last two confirmed requests.
    round_trips: [Duration; 2],
    /// The number of unanswered requests since the last timeout.
    in_flight: u32,
    /// When to send the next request with new content.
    news: Option<Instant>,
    renewed: Instant,
    /// Since when the leader's view may be stale: a claim was dropped, or new voters need this member's highest counter
    /// value. Later requests are sent as renewals.
    dirty_since: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Session {
    /// The ticket for opening a session, or 0.
    None {
        ticket: u64,
    },
    Open {
        ticket: u64,
        until: Instant,
    },
}

#[derive(Debug)]
struct Holding {
    claim: Act,
    /// `None` until the act is answered.
    standing: Option<Standing>,
    /// When the first answer arrived. An earlier request may have overtaken the act, and reached a leader that did not
    /// know the claim.
    since: Instant,
    /// Another process may use the claim until this time.
    delegated: Instant,
    /// A hand-over awaits its answer.
    is_moving: bool,
    /// The last reported holder of the key, while the claim waits.
    blocker: Option<NodeName>,
}

impl Holding {
    fn fence(&self) -> Option<u64> {
        match self.standing {
            Some(Standing::Holds(fence)) => Some(fence),
            _ => None,
        }
    }

    fn is_exceeded_by(&self, rivals: &Grants, fence: u64) -> bool {
        matches!(&self.claim, Act::Claim { key, .. } if rivals.may_exceed(key, fence))
    }
}

impl Client {
    pub fn new(run: RunId, name: NodeName, rules: Rules) -> Client {
        Client {
            run,
            name,
            rules,
            voters: Vec::new(),
            gateway: None,
            silent: SortedMap::new(),
            session: Session::None { ticket: 0 },
            lease: Duration::ZERO,
            remembers: 0,
            commands: 0,
            acts: Pipeline::default(),
            lookups: Lookups::default(),
            coalescer: Coalescer::default(),
            ephemerals: (0, false),
            restorable: None,
            claims: SortedMap::new(),
            waiting: VecDeque::new(),
            lingering: SortedMap::new(),
            rivals: Grants::default(),
            embargo: Instant::ZERO,
            needs_new_session: false,
            is_reviving: false,
            leader: None,
            watches: SortedMap::new(),
            lists_since: Instant::ZERO,
            has_ended: false,
            sent: Instant::ZERO,
            heard: None,
            asked: None,
            tries: 0,
            is_repeated: false,
            are_acts_taken: false,
            round_trips: [Duration::ZERO; 2],
            in_flight: 0,
            news: None,
            renewed: Instant::ZERO,
            dirty_since: None,
        }
    }

    /// Decides whether the client writes its ephemeral values again after its session has ended.
    pub fn restoring_ephemerals(self, restores: bool) -> Client {
        Client { restorable: restores.then(Ephemerals::default), ..self }
    }

    /// Sets the known voters. Any of them can take requests.
    pub fn on_voters(&mut self, now: Instant, voters: impl Iterator<Item = RunId>) {
        let old = core::mem::replace(&mut self.voters, voters.collect());
        if self.remembers > 0 && self.voters.iter().any(|run| !old.contains(run)) {
            self.probe(now);
            // The backoff applied to the previous voters.
            self.tries = self.tries.min(1);
        }
        self.silent.retain(|run, _| self.voters.contains(run));
        self.gateway = self.gateway.filter(|run| self.voters.contains(run)).or(self.voters.first().copied());
    }

    /// Switches to an unrelated group whose fencing tokens start at `generation`. Call it after [`Client::on_voters`].
    pub fn on_other_group(&mut self, now: Instant, generation: u32, events: &mut Vec<Agreed>) {
        let is_led = self.leader.is_some_and(|leader| self.voters.contains(&leader));
        match self.session {
            // The new voters have the same names, and replied before gossip announced them.
            Session::Open { ticket, .. } if is_led && ticket >> 32 >= generation.into() => {}
            Session::Open { .. } => self.lose(now, events),
            Session::None { .. } => {
                self.session = Session::None { ticket: 0 };
                self.watches.values_mut().for_each(Replica::restart);
            }
        }
    }

    /// Records other groups' grants, whose leases may last another `rivals.lease_ms`.
    pub fn on_rivals(&mut self, now: Instant, rivals: Grants, events: &mut Vec<Agreed>) {
        if rivals.lease_ms > 0 {
            self.impose_embargo(now + rivals.lease());
        }
        if rivals.keys == 0 || self.rules.lack(Mutant::KeepsLowTokens) {
            return;
        }
        // The voters cannot raise their tokens above a higher number.
        let rivals = Grants { top: rivals.top.min(NUMBER_MAX - 1), ..rivals };
        self.rivals = self.rivals.merge(rivals);
        let highest = u64::from(rivals.top) << 32 | u64::from(u32::MAX);
        if highest > self.remembers {
            self.remembers = highest;
            self.probe(now);
        }
        let is_low = |holding: &Holding| holding.fence().is_some_and(|fence| holding.is_exceeded_by(&rivals, fence));
        let low: Vec<u64> =
            self.claims.iter().filter(|(_, holding)| is_low(holding)).map(|(&claim, _)| claim).collect();
        for claim in low {
            events.push(Agreed::Lost { claim });
            self.release(now, claim);
        }
    }

    fn impose_embargo(&mut self, until: Instant) {
        if !self.rules.lack(Mutant::NoEmbargo) {
            self.embargo = self.embargo.max(until);
        }
    }

    #[cfg(feature = "testing")]
    pub fn set_rules(&mut self, rules: Rules) {
        self.rules = rules;
    }

    // --- operations; each returns the number of its act ---

    pub fn claim(&mut self, now: Instant, key: &Bytes, permits: u32, priority: u32, waits: bool) -> u64 {
        self.submit_claim(now, Act::Claim { key: key.clone(), permits, priority, waits, delay_ms: 0 })
    }

    /// Submits an arbitrary [`Act::Claim`].
    pub fn submit_claim(&mut self, now: Instant, claim: Act) -> u64 {
        let number = self.act(now, claim.clone());
        self.claims.insert(
            number,
            Holding {
                claim,
                standing: None,
                since: Instant::ZERO,
                delegated: Instant::ZERO,
                is_moving: false,
                blocker: None,
            },
        );
        number
    }

    /// Ends a claim. If it held the key, returns the number of the [`Agreed::Done`] that reports the key as available.
    pub fn release(&mut self, now: Instant, claim: u64) -> Option<u64> {
        let holding = self.claims.remove(&claim)?;
        if now < holding.delegated {
            self.lingering.insert(claim, holding.delegated);
            return None;
        }
        if let Some(fence) = holding.fence() {
            return Some(self.act(now, Act::Release { claim, fence }));
        }
        self.withdraw(now, claim);
        None
    }

    /// Ends a claim whose fencing token is unknown, because a grant may be in flight.
    fn withdraw(&mut self, now: Instant, claim: u64) {
        if self.acts.cancel(claim) {
            return;
        }
        if self.commands >= LARGE_STORE && !self.rules.lack(Mutant::Hoarder) {
            self.act(now, Act::Release { claim, fence: ANY_FENCE });
        } else {
            // The leader ends any claim that a renewal omits.
            self.acts.remove(claim);
            self.renew_soon(now);
        }
    }

    /// Lets another process use the claim until `until`; nothing releases it earlier. Delegate a claim on
    /// [`DELEGATION_KEY`](bruit_base::wire::agreement::DELEGATION_KEY) along with it. `Instant::ZERO` ends the
    /// delegation.
    pub fn delegate(&mut self, claim: u64, until: Instant) {
        if let Some(holding) = self.claims.get_mut(&claim).filter(|_| !self.rules.lack(Mutant::DropsDelegates)) {
            holding.delegated = until;
        }
    }

    fn renew_soon(&mut self, now: Instant) {
        if let Session::Open { .. } = self.session {
            self.probe(now);
        }
    }

    /// Sends requests until a quorum confirms one. [`Client::heard`] then reaches `now`.
    pub fn probe(&mut self, now: Instant) {
        (self.dirty_since, self.news) = (Some(now), Some(now));
    }

    /// When the last request that a quorum confirmed was sent.
    pub fn heard(&self) -> Option<Instant> {
        self.heard
    }

    /// Whether any claim is granted.
    pub fn holds_any(&self) -> bool {
        self.claims.values().any(|holding| holding.fence().is_some())
    }

    /// The number of claims, including lingering ones.
    pub fn len(&self) -> usize {
        self.claims.len() + self.lingering.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of watched prefixes.
    pub fn watches(&self) -> usize {
        self.watches.len()
    }

    pub fn run(&self) -> RunId {
        self.run
    }

    /// Ends all claims, because this member is leaving. The events invalidate them before any message can release them.
    /// Without `releases`, held claims are left to expire. The call is complete once [`Client::is_idle`].
    pub fn end_all(&mut self, now: Instant, releases: bool, events: &mut Vec<Agreed>) {
        self.stop_restoring();
        let lease_end = self.valid_until().filter(|_| !releases);
        for (claim, holding) in core::mem::take(&mut self.claims) {
            events.push(Agreed::Withdrawn { claim });
            let until = lease_end.unwrap_or(holding.delegated);
            if holding.fence().is_some() && now < until {
                self.lingering.insert(claim, until);
            }
        }
        // Without a quorum, pending writes would only delay the leave.
        let keeps_writes = self.reaches_quorum(now) || self.tries == 0 && self.gateway.is_some();
        let has_sent_acts = self.acts.has_sent();
        self.acts.retain(|act| keeps_writes && matches!(act, Act::Write { .. }));
        let is_ephemeral = |write: &Write| write.expiry == Some(Expiry::Session);
        let adds_any = self
            .acts
            .iter()
            .any(|(_, act)| matches!(act, Act::Write { writes, .. } if writes.iter().any(is_ephemeral)));
        if keeps_writes && (self.ephemerals.1 || adds_any) {
            self.act(now, Act::DropEphemerals);
        }
        // A stopping node gets no further turn.
        (self.in_flight, self.dirty_since, self.has_ended) = (0, None, true);
        // Claims may have gone out with the request that opens the session.
        if has_sent_acts && keeps_writes { self.probe(now) } else { self.renew_soon(now) }
    }

    /// Forgets the values that would be restored.
    fn stop_restoring(&mut self) {
        if let Some(restorable) = &mut self.restorable {
            core::mem::take(restorable).abort(&mut self.acts, &mut self.lookups);
        }
    }

    /// Transfers the claim's key to a member that is waiting for it. Returns `None` if the claim holds nothing. Until
    /// the answer arrives the holder is unknown, and [`Client::check`] returns `None`.
    pub fn hand_over(&mut self, now: Instant, claim: u64, to: NodeName) -> Option<u64> {
        let fence = self.check(now, claim)?;
        self.claims.get_mut(&claim)?.is_moving = true;
        Some(self.act(now, Act::HandOver { claim, fence, to }))
    }

    pub fn write(&mut self, now: Instant, writes: Vec<Write>) -> u64 {
        self.transact(now, Vec::new(), writes)
    }

    pub fn transact(&mut self, now: Instant, mut conditions: Vec<Condition>, writes: Vec<Write>) -> u64 {
        conditions.retain(|_| !self.rules.lack(Mutant::DropsConditions));
        self.act(now, Act::Write { conditions, writes })
    }

    /// Starts a linearizable read. An [`Agreed::Found`] with the returned number follows.
    pub fn look_up(&mut self, now: Instant, lookup: Lookup) -> u64 {
        self.news = Some(now);
        self.lookups.push(lookup)
    }

    pub fn forget_lookup(&mut self, number: u64) {
        self.lookups.remove(number);
    }

    /// The number of pending long polls.
    pub fn feeds(&self) -> usize {
        self.lookups.feeds()
    }

    fn act(&mut self, now: Instant, act: Act) -> u64 {
        self.news = Some(now);
        self.acts.push(act)
    }

    /// Stops waiting for an act, which may still take effect, though not after a later one.
    pub fn forget(&mut self, number: u64) {
        if let (Some(write), Some(restorable)) = (self.acts.cancel_write(number), &mut self.restorable) {
            restorable.on_canceled(&write);
        }
    }

    /// Whether the backlog of unanswered writes is full, so that further writes must be refused.
    pub fn is_congested(&self) -> bool {
        self.acts.weight() >= QUEUED_MAX
    }

    /// Keeps a copy of all keys under that prefix, and reports its changes.
    pub fn watch(&mut self, now: Instant, prefix: &Bytes) {
        self.copy(now, prefix, true);
    }

    pub fn copy(&mut self, now: Instant, prefix: &Bytes, is_watched: bool) {
        self.watches.entry(prefix.clone()).or_default().is_muted = !is_watched;
        self.refresh(now);
    }

    pub fn unwatch(&mut self, prefix: &Bytes) {
        self.watches.remove(prefix);
    }

    // --- state ---

    /// The fencing token of a claim that is not known to be lost.
    pub fn check(&self, now: Instant, claim: u64) -> Option<u64> {
        match (self.session, self.claims.get(&claim)?.standing) {
            (Session::Open { until, .. }, Some(Standing::Holds(fence))) => {
                let is_current = now < until || self.rules.lack(Mutant::Timeless);
                (is_current && !self.is_moving(claim)).then_some(fence)
            }
            _ => None,
        }
    }

    /// Whether a hand-over of the claim is awaiting its answer.
    pub fn is_moving(&self, claim: u64) -> bool {
        self.claims.get(&claim).is_some_and(|holding| holding.is_moving) && !self.rules.lack(Mutant::HoldsOn)
    }

    /// When the claims expire, unless the session is renewed.
    pub fn valid_until(&self) -> Option<Instant> {
        match self.session {
            Session::Open { until, .. } => Some(until),
            Session::None { .. } => None,
        }
    }

    /// A possibly stale copy of the keys under a watched prefix.
    pub fn entries<'a>(&'a self, prefix: &Bytes) -> impl Iterator<Item = &'a Entry> + use<'a> {
        self.entries_from(prefix, &[])
    }

    /// Like `entries`, starting at the key `first`.
    pub fn entries_from<'a>(&'a self, prefix: &Bytes, first: &[u8]) -> impl Iterator<Item = &'a Entry> + use<'a> {
        self.watches.get(prefix).map(|replica| replica.entries_from(first)).into_iter().flatten()
    }

    /// [`Client::entries`] includes everything committed before this time.
    pub fn current(&self, prefix: &Bytes) -> Option<Instant> {
        self.watches.get(prefix)?.current()
    }

    /// The earliest [`Client::current`] of all copies that have one.
    pub fn oldest_copy(&self) -> Option<Instant> {
        self.watches.values().filter_map(Replica::current).min()
    }

    /// Whether there is a copy or a feed to keep current.
    pub fn is_watching(&self) -> bool {
        !self.watches.is_empty() || self.feeds() > 0
    }

    /// The lease that the voters last named.
    pub fn lease(&self) -> Option<Duration> {
        Some(self.lease).filter(|lease| !lease.is_zero())
    }

    /// The rest of the embargo, if there is one.
    pub fn embargo(&self, now: Instant) -> Option<Duration> {
        (now < self.embargo).then(|| self.embargo.since(now))
    }

    /// Whether a claim waits for a key that no member is known to hold.
    pub fn awaits_free_key(&self) -> bool {
        let is_unblocked = |holding: &Holding| holding.standing == Some(Standing::Waits) && holding.blocker.is_none();
        self.waiting.back().and_then(|claim| self.claims.get(claim)).is_some_and(is_unblocked)
    }

    /// The number of ephemeral values that this client would restore.
    pub fn restorable(&self) -> usize {
        self.restorable.as_ref().map_or(0, Ephemerals::len)
    }

    /// Sends a request immediately, so that [`Client::current`] reaches `now`.
    pub fn refresh(&mut self, now: Instant) {
        (self.news, self.lists_since) = (Some(now), now);
    }

    /// Whether a quorum confirmed a request within the last two renewal intervals.
    pub fn reaches_quorum(&self, now: Instant) -> bool {
        self.heard.is_some_and(|at| now < at + self.lease / 2)
    }

    /// Whether this client needs a voter, and its last attempt got no reply.
    pub fn is_unanswered(&self) -> bool {
        (self.tries > 0 || self.gateway.is_none()) && !self.is_idle()
    }

    /// Whether [`Client::flush`] can wait for more calls, or for the deadline.
    pub fn is_coalescing(&self) -> bool {
        self.coalescer.holds(self.pending())
    }

    /// The number of unanswered acts and reads.
    fn pending(&self) -> usize {
        self.acts.len() + self.lookups.reads()
    }

    /// Whether there is nothing to hold, request or watch.
    pub fn is_idle(&self) -> bool {
        let owns_values = (self.ephemerals.1 || self.restorable() > 0) && !self.rules.lack(Mutant::AbandonsEphemerals);
        let is_attached = (owns_values || !self.watches.is_empty() || !self.lookups.is_empty()) && !self.has_ended;
        self.acts.is_empty() && self.claims.is_empty() && !is_attached && self.dirty_since.is_none()
    }

    // --- replies ---

    pub fn on_reply(&mut self, now: Instant, from: RunId, reply: Reply, events: &mut Vec<Agreed>) {
        let stamp = Instant::from_nanos(reply.stamp);
        if reply.client != self.run || stamp > now {
            return;
        }
        let last_lease = core::mem::replace(&mut self.lease, Duration::from_millis(reply.lease.into()));
        if last_lease > self.lease {
            // A new generation waits out only its own lease, but holders from the previous one have a longer lease.
            self.impose_embargo(now + last_lease);
        }
        self.remembers = self.remembers.max(reply.ticket);
        self.commands = reply.commands;
        if reply.stamp > 0 {
            // Contact the leader directly if it is reachable, which saves a hop. A late reply proves that too.
            self.silent.remove(&from);
            if self.silent.get(&reply.leader).is_none_or(|&until| until <= now) {
                self.gateway = Some(reply.leader);
            }
            // A large reply follows its own confirmation, and may arrive after the replies to later requests.
            if self.heard < Some(stamp) {
                self.round_trips = [self.round_trips[1], now.since(stamp)];
            }
            (self.heard, self.leader) = (self.heard.max(Some(stamp)), Some(reply.leader));
            // Later requests may still be answered.
            (self.asked, self.tries, self.is_repeated) = ((self.heard < Some(self.sent)).then_some(now), 0, false);
            let resumes = self.withholds_acts() && !reply.is_committing;
            self.are_acts_taken = reply.is_committing;
            if (core::mem::take(&mut self.is_reviving) || resumes) && self.acts.awaits_request(&reply.answers) {
                self.news = Some(now);
            }
            self.in_flight = self.asked.is_some().into();
            self.dirty_since = self.dirty_since.filter(|&since| stamp < since);
        } else if reply.is_greeting() && self.voters.contains(&reply.leader) {
            // A ticket may have come through another voter, because the leader is out of reach.
            if reply.is_open || !self.silent.contains_key(&reply.leader) {
                self.silent.remove(&reply.leader);
                self.gateway = Some(reply.leader);
            }
            (self.asked, self.tries, self.in_flight, self.are_acts_taken) = (None, 0, 0, false);
            self.refresh(now);
            self.lookups.retry(now);
        }
        let confirmed = if self.rules.lack(Mutant::CountsFromReceipt) { now } else { stamp };
        let until = confirmed + self.lease;
        match self.session {
            Session::None { ticket } if reply.session == ticket && ticket > 0 && reply.is_open && now < until => {
                self.session = Session::Open { ticket, until };
                // Send the acts that were waiting for the session.
                self.news = self.news.or(self.acts.awaits_request(&reply.answers).then_some(now));
                if self.has_ended {
                    self.probe(now);
                }
            }
            // Only the reply to a sessionless or refused request carries a ticket for the next session.
            Session::None { ticket }
                if reply.session == ticket && !reply.is_open && (reply.stamp > 0 || reply.is_greeting()) =>
            {
                self.session = Session::None { ticket: reply.ticket };
                self.news = Some(now);
            }
            Session::Open { ticket, until: known } if reply.session == ticket && reply.is_open && reply.stamp > 0 => {
                self.session = Session::Open { ticket, until: known.max(until) };
            }
            // An unconfirmed ticket may come from a deposed leader.
            Session::Open { ticket, .. } if reply.session == ticket && !reply.is_open && !reply.is_greeting() => {
                self.lose(now, events);
            }
            _ => {}
        }
        let (pending, has_results) = (self.pending(), !reply.found.is_empty());
        reply.found.into_iter().for_each(|(number, found)| self.on_found(number, found, reply.ticket, events));
        if reply.stamp > 0 && self.lookups.retry(stamp) {
            self.news = if has_results { Some(now) } else { self.news.or(Some(now + RESULTS_DELAY)) };
        }
        if matches!(self.session, Session::Open { ticket, .. } if ticket == reply.session) {
            self.ephemerals = self.ephemerals.max((reply.ticket, reply.has_ephemerals));
            // A new group has its settings before its first session.
            if reply.commands < LARGE_STORE {
                self.stop_restoring();
                self.lookups.refuse(events);
            }
            for (claim, holder) in reply.blockers {
                if self
                    .claims
                    .get_mut(&claim)
                    .is_some_and(|holding| holding.blocker.replace(holder.clone()).as_ref() != Some(&holder))
                {
                    events.push(Agreed::Blocked { claim, holder });
                }
            }
            reply.answers.into_iter().for_each(|(number, answer)| self.on_answer(now, number, answer, events));
            for (claim, standing) in reply.claims {
                self.on_standing((now, stamp), claim, standing, events);
            }
        }
        self.coalescer.on_reply(now, now.since(stamp), pending, self.pending());
        for page in reply.news {
            let Some(replica) = self.watches.get_mut(&page.prefix) else { continue };
            match replica.on_page(stamp, reply.ticket, page, self.rules, events) {
                Progress::Unchanged => {}
                Progress::Partial => self.news = Some(now),
                Progress::Complete => self.acknowledge(now),
            }
        }
    }

    fn on_found(&mut self, number: u64, found: Found, revision: u64, events: &mut Vec<Agreed>) {
        let found = match &mut self.restorable {
            _ if !self.lookups.on_found(number, &found) => None,
            Some(restorable) => restorable.on_found(&self.name, (number, found), revision, &mut self.lookups),
            None => Some(found),
        };
        events.extend(found.map(|found| Agreed::Found { number, found: Some(found) }));
    }

    fn on_answer(&mut self, now: Instant, number: u64, answer: Answer, events: &mut Vec<Agreed>) {
        let Some(act) = self.acts.remove(number) else { return };
        if let Some(restorable) = self.restorable.as_mut().filter(|_| !self.has_ended) {
            restorable.on_outcome(number, &act, Some(answer), self.ephemerals.0);
        }
        if self.acts.has_unsent() {
            self.news = Some(now);
        }
        if let Act::HandOver { claim, .. } = act {
            let is_kept = matches!(answer, Answer::Refused(_));
            if is_kept && let Some(holding) = self.claims.get_mut(&claim) {
                holding.is_moving = false;
                events.push(Agreed::Kept { claim });
            } else if !is_kept && self.claims.remove(&claim).is_some() {
                events.push(Agreed::Lost { claim });
            }
        }
        let Some(holding) = self.claims.get_mut(&number) else {
            events.push(Agreed::Done { number, answer: Some(answer) });
            return;
        };
        if holding.standing.is_none() {
            holding.since = now;
        }
        match answer {
            Answer::Granted(fence) => self.on_grant(now, number, fence, events),
            // Do not overwrite a later grant that has already arrived.
            Answer::Waits if holding.standing.is_some() => {}
            Answer::Waits => {
                holding.standing = Some(Standing::Waits);
                self.waiting.push_back(number);
            }
            _ => {
                self.claims.remove(&number);
                events.push(Agreed::Refused { claim: number, answer });
            }
        }
    }

    fn on_standing(
        &mut self,
        (now, stamp): (Instant, Instant),
        claim: u64,
        standing: Standing,
        events: &mut Vec<Agreed>,
    ) {
        let Some(holding) = self.claims.get_mut(&claim) else { return };
        match (standing, holding.standing) {
            (Standing::Holds(fence), None | Some(Standing::Waits)) => {
                if holding.standing.is_none() {
                    holding.since = now;
                }
                self.on_grant(now, claim, fence, events);
                if self.claims.get(&claim).is_some_and(|holding| holding.fence().is_some()) {
                    self.acknowledge(now);
                }
            }
            (Standing::Over, Some(Standing::Holds(_) | Standing::Waits))
                if stamp == Instant::ZERO || stamp >= holding.since =>
            {
                self.claims.remove(&claim);
                events.push(Agreed::Lost { claim });
            }
            _ => {}
        }
    }

    /// Handles a grant. One that cannot be accepted yet counts as waiting, so the leader keeps reporting it.
    fn on_grant(&mut self, now: Instant, claim: u64, fence: u64, events: &mut Vec<Agreed>) {
        let Some(holding) = self.claims.get_mut(&claim).filter(|holding| holding.fence().is_none()) else { return };
        let is_low = holding.is_exceeded_by(&self.rivals, fence);
        if self.embargo <= now && !is_low {
            holding.standing = Some(Standing::Holds(fence));
            events.push(Agreed::Granted { claim, fence });
        } else if let Act::Claim { waits: true, .. } = holding.claim {
            if holding.standing.replace(Standing::Waits).is_none() {
                self.waiting.push_back(claim);
            }
            self.needs_new_session |= is_low;
        } else {
            self.release(now, claim);
            events.push(Agreed::Refused { claim, answer: Answer::Refused(Refusal::Resting) });
        }
    }

    /// Schedules a delayed acknowledgement, which the next request may carry.
    fn acknowledge(&mut self, now: Instant) {
        self.news.get_or_insert(now + Duration::from_millis(10));
    }

    /// Handles the end of the session.
    fn lose(&mut self, now: Instant, events: &mut Vec<Agreed>) {
        (self.session, self.needs_new_session) = (Session::None { ticket: 0 }, false);
        let (revision, had_ephemerals) = core::mem::take(&mut self.ephemerals);
        if had_ephemerals && !self.has_ended {
            events.push(Agreed::EphemeralsLost);
        }
        self.lingering.clear();
        self.waiting.clear();
        // The next session may be with another group, whose versions are unrelated.
        self.watches.values_mut().for_each(Replica::restart);
        let unknown = self.acts.end_session(self.rules);
        if let Some(restorable) = self.restorable.as_mut().filter(|_| !self.has_ended) {
            unknown.iter().for_each(|(number, act)| restorable.on_outcome(*number, act, None, revision));
            restorable.on_session_end(&mut self.acts, &mut self.lookups);
        }
        let unknown = unknown.into_iter().map(|(number, _)| number).filter(|number| !self.claims.contains_key(number));
        let unknown: Vec<Agreed> = unknown.map(|number| Agreed::Done { number, answer: None }).collect();
        for (number, holding) in core::mem::take(&mut self.claims) {
            match holding.standing {
                Some(Standing::Holds(_)) => events.push(Agreed::Lost { claim: number }),
                // The claim was not granted yet, so resubmit it in the next session.
                _ => {
                    self.acts.resubmit(number, holding.claim.clone());
                    self.claims.insert(number, Holding { standing: None, ..holding });
                }
            }
        }
        events.extend(unknown);
        self.refresh(now);
    }

    // --- requests ---

    /// Runs expired timers and sends a request if one is due. Call it at the end of every turn.
    pub fn flush(&mut self, cx: &mut Cx<'_>, events: &mut Vec<Agreed>) {
        if let Session::Open { until, ticket } = self.session
            && (until <= cx.now || self.needs_new_session && !self.is_delegating(cx.now))
        {
            let was_idle = self.is_idle() && self.lingering.is_empty() && !self.needs_new_session && !self.ephemerals.1;
            self.lose(cx.now, events);
            // The leader keeps an idle session for a while. Replacing it would void the tickets of other members.
            if was_idle {
                self.session = Session::None { ticket };
            }
        }
        let over = self.lingering.iter().filter(|(_, until)| **until <= cx.now).map(|(&claim, _)| claim);
        for claim in over.collect::<Vec<_>>() {
            self.lingering.remove(&claim);
            self.withdraw(cx.now, claim);
        }
        let is_overdue = self.asked.is_some_and(|at| at + self.retry_timeout(cx.timing.heartbeat) <= cx.now);
        if is_overdue && self.has_bulk() && !self.are_acts_taken {
            // A request without the acts tells a slow link from a silent voter.
            (self.are_acts_taken, self.asked, self.in_flight) = (true, None, 0);
            self.refresh(cx.now);
        } else if is_overdue {
            // Fail over to another voter.
            let until = cx.now + self.lease.max(cx.timing.heartbeat * 10);
            self.silent.extend(self.gateway.filter(|run| self.voters.contains(run)).map(|run| (run, until)));
            let at = self.voters.iter().position(|&run| Some(run) == self.gateway).map_or(0, |at| at + 1);
            let mut next = self.voters.iter().cycle().skip(at).take(self.voters.len());
            let answers = |run: &&RunId| self.silent.get(run).is_none_or(|&until| until <= cx.now);
            self.gateway = next.clone().find(answers).or(next.next()).copied();
            self.tries = (self.tries + 1).min(DOUBLINGS);
            (self.asked, self.in_flight) = (None, 0);
            self.lookups.retry(cx.now);
            self.refresh(cx.now);
        } else if self.repeat_at(cx.timing.heartbeat).is_some_and(|at| at <= cx.now) {
            (self.is_repeated, self.in_flight) = (true, 0);
            self.lookups.retry(cx.now);
            self.refresh(cx.now);
        }
        if self.valid_until().is_some() {
            while let Some((number, was_sent)) = self.acts.take_unsupported(self.commands) {
                let answer = Answer::Refused(Refusal::Unsupported);
                events.push(match self.claims.remove(&number) {
                    Some(_) => Agreed::Refused { claim: number, answer },
                    None => Agreed::Done { number, answer: (!was_sent).then_some(answer) },
                });
                self.news = Some(cx.now);
            }
            if let Some(restorable) = &mut self.restorable
                && restorable.advance(self.ephemerals.0, &mut self.acts, &mut self.lookups)
            {
                self.news = Some(cx.now);
            }
        }
        self.coalescer.update(cx.now, self.pending());
        if let Some(gateway) = self.gateway
            && !self.is_idle()
            && self.deadline(cx.timing.heartbeat).is_some_and(|at| at <= cx.now)
        {
            let request = self.request(cx.now, cx.timing.heartbeat);
            cx.out.push((gateway, Say::Request(request)));
        }
    }

    fn has_bulk(&self) -> bool {
        self.commands >= SLOW_LINKS && self.acts.weight() >= BULK_MIN && !self.rules.lack(Mutant::RepeatsActs)
    }

    fn withholds_acts(&self) -> bool {
        self.are_acts_taken && self.has_bulk()
    }

    /// Whether a new session would end claims that other processes are using.
    fn is_delegating(&self, now: Instant) -> bool {
        !self.lingering.is_empty() || self.claims.values().any(|holding| now < holding.delegated)
    }

    /// The voter that gets the requests, if none has been confirmed yet.
    pub fn untried_gateway(&self) -> Option<RunId> {
        self.gateway.filter(|_| self.heard.is_none())
    }

    pub fn assume_round_trip(&mut self, time: Duration) {
        self.round_trips = [time; 2];
    }

    /// Grows with the round-trip time, so that retries do not add to an overload. One slow reply does not count, and
    /// the lease always leaves time to try another voter.
    fn retry_timeout(&self, heartbeat: Duration) -> Duration {
        let [older, newer] = self.round_trips;
        let most = if self.heard.is_some() { self.lease / 4 } else { heartbeat * 10 };
        (heartbeat * (1 << self.tries)).max((older.min(newer) * 2).min(most))
    }

    /// When to repeat a request whose datagram may be lost, before [`Client::retry_timeout`] turns to another voter.
    fn repeat_at(&self, heartbeat: Duration) -> Option<Instant> {
        let [older, newer] = self.round_trips;
        let timeout = (older.max(newer) * 2).max(REPEAT_MIN);
        let is_useful = self.heard.is_some() && timeout < heartbeat && self.acts.weight() <= PIPELINED_MAX;
        self.asked.filter(|_| is_useful && self.tries == 0 && !self.is_repeated).map(|_| self.sent + timeout)
    }

    fn request(&mut self, now: Instant, heartbeat: Duration) -> Request {
        let (session, is_open) = match self.session {
            Session::None { ticket } => (ticket, false),
            Session::Open { ticket, .. } => (ticket, true),
        };
        let is_renewal = self.has_ended || self.dirty_since.is_some() || self.renewed + self.pause(heartbeat) <= now;
        if let Some(restorable) = self.restorable.as_mut().filter(|_| is_renewal && is_open) {
            restorable.on_renewal();
            restorable.advance(self.ephemerals.0, &mut self.acts, &mut self.lookups);
        }
        self.is_reviving |= self.sent + self.lease / 2 <= now;
        // Only a claim can be submitted again if the session turns out to have ended. Protocol 2 could not withdraw it.
        let only_claims = !is_open || self.is_reviving && !self.has_ended;
        let is_polling = self.withholds_acts();
        let acts =
            match is_polling || only_claims && (self.commands < LARGE_STORE || self.acts.weight() > PIPELINED_MAX) {
                true => Vec::new(),
                false => self.acts.batch(self.commands, only_claims, self.rules),
            };
        // A leaving member keeps its locks until its last writes are sent.
        let lists_claims = is_open && !(self.has_ended && (is_polling || self.acts.has_unsent()));
        if is_renewal {
            self.renewed = now;
        }
        (self.sent, self.asked, self.news) = (now, self.asked.or(Some(now)), None);
        self.in_flight += 1;
        let waiting = self.next_waiting();
        let omits_watches = self.watches.len() > WATCHES_LISTED
            && self.commands >= SLOW_LINKS
            && is_open
            && !is_renewal
            && self.watches.values().all(|replica| replica.current() >= Some(self.lists_since));
        let listed = self.watches.iter_mut().filter_map(|(prefix, replica)| {
            (core::mem::take(&mut replica.has_advanced) || !omits_watches).then(|| replica.watch(prefix))
        });
        let watches = listed.collect();
        Request {
            client: self.run,
            stamp: now.as_nanos(),
            session,
            open: (!is_open && session > 0).then(|| self.name.clone()),
            remembers: self.remembers,
            settled: self.acts.settled(),
            upto: self.acts.last(),
            claims: (is_renewal && lists_claims).then(|| self.wanted()).flatten(),
            waiting,
            acts,
            watches,
            omits_watches,
            lookups: self.lookups.batch(now),
        }
    }

    /// The claims that the leader must keep. This includes those being released, because a release must end its claim
    /// itself to learn the outcome. `None` if they do not fit in a request.
    fn wanted(&self) -> Option<Vec<u64>> {
        let released = self.acts.iter().filter_map(|(_, act)| match *act {
            Act::Release { claim, .. } => Some(claim),
            _ => None,
        });
        let all = self.claims.keys().chain(self.lingering.keys()).copied().chain(released);
        Some(all.take(LIST_MAX + 1).collect::<Vec<_>>()).filter(|all| all.len() <= LIST_MAX)
    }

    /// The waiting claims to poll, in round-robin order if they do not all fit in a request.
    fn next_waiting(&mut self) -> Vec<u64> {
        let waits =
            |claim: &u64| self.claims.get(claim).is_some_and(|holding| holding.standing == Some(Standing::Waits));
        let next: Vec<u64> = self.waiting.drain(..self.waiting.len().min(LIST_MAX)).filter(waits).collect();
        self.waiting.extend(&next);
        next
    }

    /// The renewal interval. A waiting client renews more often, because a new leader does not know whom to notify.
    fn pause(&self, heartbeat: Duration) -> Duration {
        let pause = self.lease / 4;
        if self.waiting.is_empty() && self.feeds() == 0 { pause } else { pause.min(heartbeat * 5) }
    }

    /// When to call [`Client::flush`].
    pub fn deadline(&self, heartbeat: Duration) -> Option<Instant> {
        let ends = self.lingering.values().copied().chain(self.valid_until()).chain(self.coalescer.until()).min();
        if self.is_idle() || self.gateway.is_none() {
            return ends;
        }
        let unanswered = self.asked.map(|at| at + self.retry_timeout(heartbeat));
        let resend =
            (self.valid_until().is_some() && !self.acts.is_empty()).then(|| self.sent + self.retry_timeout(heartbeat));
        let window = if self.acts.weight() <= PIPELINED_MAX { 2 } else { 1 };
        let news =
            self.news.filter(|_| self.in_flight < window && (self.coalescer.until().is_none() || self.has_ended));
        let renewal = self.asked.is_none().then_some(self.renewed + self.pause(heartbeat));
        [news, unanswered, self.repeat_at(heartbeat), resend, renewal, ends].into_iter().flatten().min()
    }
}
