//! The consensus service: connects the Raft group to the rest of the engine.
//!
//! Raft needs two facts from membership: which run holds a seat, and its address. It ignores the failure detector. Its
//! messages have their own frames, and bypass the application's flow control.
//!
//! | file | |
//! |---|---|
//! | `groups` | which group this member follows |
//! | `exits` | proof that a holder's process has exited |
//! | `incidents` | warnings about this member's voter |
//! | `keys` | writes, reads and watches |
//! | `option` | an option `quorum` that differs from the voters |
//! | `reconnect` | finding the voters again after they have restarted |
//! | `sequencers` | the locks and cuts of logs in total order |
//! | `store` | the driver's interface to a durable voter |
//! | `transport` | datagrams, the link, and the fallback from one to the other |
//! | `voters` | the Raft configuration, and how the application changes it |
//! | `waits` | reports of stale watches, and of a new group's first lease |

mod exits;
mod groups;
mod incidents;
mod keys;
mod option;
mod reconnect;
mod sequencers;
mod store;
mod transport;
mod voters;
mod waits;

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::format;
use alloc::vec::Vec;
use core::net::SocketAddr;

use self::groups::Groups;
use self::option::QuorumOption;
use self::reconnect::Outage;
use self::sequencers::Sequencers;
use self::store::Abstention;
use self::transport::Transport;
use self::voters::Reset;
use self::waits::Waits;
use super::application::view::Warning;
use super::frames::Sender;
use super::services::{CONSENSUS, Incoming, Service};
use super::{Engine, Identity};
use bruit_base::config::{Config, Membership};
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::{NodeName, RunId};
use bruit_base::outbox::{Agreed, Completion, Outbox};
use bruit_base::sorted::SortedSet;
use bruit_base::time::{Duration, Instant, Now, earliest};
use bruit_base::wire::agreement::{Act, Bytes, CLAIMS_MAX, KEY_MAX, LARGE_STORE, LIST_MAX, Reply, Request, Settings};
use bruit_base::wire::announcement::Process;
use bruit_base::wire::certificate::Role;
use bruit_base::wire::cursor::Reader;
use bruit_base::wire::frame::Frame;
use bruit_base::wire::quorum::{Message, Voter};
use bruit_consensus::client::Client;
use bruit_consensus::group::{Cx as GroupCx, Group, Say};
use bruit_consensus::mutants::{Mutant, Rules};
use bruit_consensus::raft::Timing;
use bruit_consensus::split_brain::Arbiter;

/// The election timeout in heartbeats: tolerates a few lost ones, yet detects a failed leader quickly. Not derived.
const ELECTION: u32 = 5;

/// The start of 2025, in Unix time.
const FIRST_SECOND: u64 = 1_735_689_600;

type Step<'a> = dyn FnMut(&mut Agreement, &mut GroupCx<'_>, &mut Vec<Agreed>) + 'a;

/// This node's consensus state: its view of the Raft group, its client, and its voter if it has one.
pub(super) struct Agreement {
    /// Tracks the group that this node follows, and its seats.
    pub arbiter: Arbiter,
    groups: Groups,
    option: QuorumOption,
    reset: Reset,
    outage: Option<Outage>,
    /// The local voter. Present only if this node has a seat, had one, or is about to get one.
    pub group: Option<Box<Group>>,
    pub client: Client,
    waits: Waits,
    sequencers: Sequencers,
    pub transport: Transport,
    /// The runs that hold the seats, and their addresses. They outlive their entries in the member table.
    pub holders: Vec<(Voter, SocketAddr)>,
    /// The versions of the member table and of the published rosters when the holders were looked up.
    pub versions: (u64, u64),
    /// The seats whose holders were looked up.
    pub sought: Vec<NodeName>,
    /// Where voters on this machine find this node's process.
    process: Option<Process>,
    /// The runs with a session whose processes the driver was asked to watch, and the versions of the sessions and of
    /// the published rosters at that check.
    witnessed: SortedSet<RunId>,
    witnessed_versions: (u64, u64),
    /// This node is leaving, and has ended its claims.
    is_retired: bool,
    has_claimed: bool,
    /// This node was the Raft leader after the last turn.
    leads: bool,
    /// The leader after the last turn, and since when.
    pub leader: (Option<RunId>, Instant),
    /// This run as a voter, and the settings that it would propose.
    me: Voter,
    settings: Settings,
    /// The driver has a store for the voter.
    is_durable: bool,
    /// While it is set, this member has no voter.
    abstention: Option<Abstention>,
    /// The rules that the engine itself enforces, which mutation tests can disable.
    pub rules: Rules,
}

/// Options for claiming a key as a lock or a semaphore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// How many claims can hold the key at once: 1 for a lock, more for a semaphore.
    pub permits: u32,
    /// The waiting claim with the highest priority is granted first.
    pub priority: u32,
    /// Whether the claim queues if it cannot be granted immediately.
    pub waits: bool,
}

impl Default for Claim {
    fn default() -> Claim {
        Claim { permits: 1, priority: 0, waits: true }
    }
}

impl Agreement {
    pub fn new(config: &Config, me: &Identity, now: Now) -> Agreement {
        Agreement {
            arbiter: Arbiter::new(config.seats().collect()),
            groups: Groups::default(),
            option: QuorumOption::new(config),
            reset: Reset::default(),
            outage: None,
            group: None,
            client: Client::new(me.run, me.name.clone(), Rules::default())
                .restoring_ephemerals(config.behaviour().restores_ephemerals),
            waits: Waits::default(),
            sequencers: Sequencers::default(),
            transport: Transport::default(),
            holders: Vec::new(),
            versions: (0, 0),
            sought: Vec::new(),
            process: None,
            witnessed: SortedSet::new(),
            witnessed_versions: (0, 0),
            is_retired: false,
            has_claimed: false,
            is_durable: false,
            abstention: None,
            leads: false,
            leader: (None, now.mono),
            me: Voter { seat: me.name.clone(), run: me.run, epoch: me.epoch, version: bruit_base::wire::PROTOCOL_MAX },
            settings: Settings {
                lease_ms: config.quorum_lease.as_millis() as u32,
                max_keys: config.quorum_max_keys as u64,
                max_bytes: config.quorum_max_bytes as u64,
                max_history: config.quorum_history as u64,
            },
            rules: Rules::default(),
        }
    }

    /// Returns the local voter, and creates it if needed. It votes only once the group has admitted it.
    pub fn join(&mut self, cx: &mut GroupCx<'_>) -> &mut Group {
        assert!(self.abstention.is_none(), "a member that abstains has no voter");
        self.group.get_or_insert_with(|| {
            let roster = self.arbiter.roster();
            let mut group = Box::new(Group::new(cx, self.me.clone(), roster.seats.clone(), self.settings, self.rules));
            if self.is_durable {
                group.use_store();
            }
            group.on_roster(roster);
            group.on_holders(cx.now, self.holders.iter().map(|(voter, _)| voter.clone()));
            group
        })
    }

    fn has_seat(&self) -> bool {
        self.arbiter.roster().seats.contains(&self.me.seat)
    }

    /// Another member is a voter in a group with a working majority.
    pub fn is_any_working(&self) -> bool {
        self.groups.is_any_working
    }

    /// Neither the options nor any member name voters, and no reset is in progress.
    #[inline]
    pub fn is_unused(&self) -> bool {
        self.arbiter.roster().seats.is_empty() && self.group.is_none() && !matches!(self.reset, Reset::Asking { .. })
    }

    #[inline]
    pub fn deadline(&self, config: &Config) -> Option<Instant> {
        if self.is_unused() { None } else { self.next(config) }
    }

    /// Not inlined, so that [`Agreement::deadline`] is: most nodes have no voters.
    #[inline(never)]
    fn next(&self, config: &Config) -> Option<Instant> {
        let timing = timing(config);
        let group = self.group.as_ref().map(|group| group.deadline(timing));
        let reconnect = self.outage.map(|outage| outage.next_attempt);
        earliest([
            group,
            reconnect,
            self.client.deadline(timing.heartbeat),
            self.arbiter.deadline(),
            self.reset.deadline(),
            self.transport.parts_due,
        ])
    }

    /// Whether a seat is held by a member of protocol 2.
    fn has_old_voter(&self) -> bool {
        self.old_voters().any(|seat| self.arbiter.roster().seats.contains(seat))
    }

    /// The present and proposed voters that speak protocol 2.
    fn old_voters(&self) -> impl Iterator<Item = &NodeName> {
        self.holders.iter().filter(|(voter, _)| voter.version < LARGE_STORE).map(|(voter, _)| &voter.seat)
    }

    pub fn address(&self, run: RunId) -> Option<SocketAddr> {
        self.holders.iter().find(|(voter, _)| voter.run == run).map(|&(_, addr)| addr)
    }
}

pub(super) fn timing(config: &Config) -> Timing {
    Timing { heartbeat: config.quorum_heartbeat, election: config.quorum_heartbeat * ELECTION }
}

/// Seconds since 2025, for generation numbers.
fn clock(now: Now) -> u32 {
    u32::try_from((now.wall.0 / 1000).saturating_sub(FIRST_SECOND)).unwrap_or(u32::MAX)
}

pub(super) struct ConsensusService;

impl Service for ConsensusService {
    fn on_message(&self, engine: &mut Engine, now: Now, message: &mut Option<Incoming<'_>>, out: &mut Outbox) {
        if let Some(Incoming::Consensus { by, frame }) = *message {
            engine.on_agreement_frame(now, by, frame, out);
        }
    }

    fn on_tick(&self, engine: &mut Engine, now: Now, out: &mut Outbox) {
        if engine.agreement.deadline(&engine.config).is_some_and(|at| at <= now.mono) {
            engine.agree(now, out, |agreement, cx, _| agreement.group.iter_mut().for_each(|group| group.tick(cx)));
        } else {
            engine.review_watches(now, out);
        }
    }

    fn on_turn(&self, engine: &mut Engine, now: Now, out: &mut Outbox) {
        engine.look_for_voters(now, out);
    }

    fn on_exit(&self, engine: &mut Engine, now: Now, run: RunId, out: &mut Outbox) {
        engine.agree(now, out, |agreement, cx, _| agreement.group.iter_mut().for_each(|group| group.on_exit(cx, run)));
    }

    fn on_leave(&self, engine: &mut Engine, now: Now, is_working: bool, out: &mut Outbox) {
        engine.retire(now, is_working, out);
    }
}

impl Engine {
    /// Creates this node's voter, if the option `quorum` names it.
    pub(super) fn take_seat(&mut self, now: Now) {
        if self.agreement.has_seat() {
            let (rng, timing, out) = (&mut self.rng, timing(&self.config), &mut Vec::new());
            self.agreement.join(&mut GroupCx { now: now.mono, clock: clock(now), rng, timing, out });
        }
    }

    // --- application calls ---

    /// Claims a key. Returns the ID that identifies the claim in each [`Agreed`] event.
    ///
    /// Returns `E_STATE` if the node is not a member or no voters are configured, `E_UNSUPPORTED` with
    /// `membership = partial`, `E_INVALID` for zero permits, `E_TOO_BIG` for a key above 1 KiB, and `E_LIMIT` if this
    /// node has too many claims. On error, nothing is claimed.
    pub fn claim(&mut self, now: Now, key: &Bytes, claim: Claim, out: &mut Outbox) -> Result<u64> {
        self.claim_with_delay(now, key, claim, 0, out)
    }

    /// Like [`Engine::claim`], with a lock delay: if this node's lease expires while it holds the permit, the permit
    /// stays blocked for `delay_ms`.
    pub fn claim_with_delay(
        &mut self,
        now: Now,
        key: &Bytes,
        claim: Claim,
        delay_ms: u64,
        out: &mut Outbox,
    ) -> Result<u64> {
        let Claim { permits, priority, waits } = claim;
        if permits == 0 {
            return Err(Error::new(Code::Invalid, "a claim with 0 permits: expected 1 or more; nothing was claimed"));
        }
        self.require(Role::Member, "take locks")?;
        self.must_agree(&[key])?;
        let most = if self.agreement.has_old_voter() { LIST_MAX } else { CLAIMS_MAX };
        if self.agreement.client.len() >= most {
            return Err(Error::new(Code::Limit, format!("this node has {most} claims already; nothing was claimed")));
        }
        let claim = Act::Claim { key: key.clone(), permits, priority, waits, delay_ms };
        self.agreement.has_claimed = true;
        Ok(self.agree(now, out, |agreement, cx, _| agreement.client.submit_claim(cx.now, claim)))
    }

    /// Releases a claim. Returns the ID of the [`Agreed::Done`] that confirms the release, or `None` if the claim held
    /// nothing.
    pub fn release(&mut self, now: Now, claim: u64, out: &mut Outbox) -> Option<u64> {
        self.agree(now, out, |agreement, cx, _| agreement.client.release(cx.now, claim))
    }

    /// Delegates claims to another process until the lease ends, and returns that time. Nothing releases them earlier.
    /// One of them must be a claim on [`DELEGATION_KEY`](bruit_base::wire::agreement::DELEGATION_KEY). Returns `E_LOST`
    /// unless all are held.
    pub fn delegate(&mut self, now: Now, claims: &[u64]) -> Result<Instant> {
        let client = &mut self.agreement.client;
        let until =
            client.valid_until().filter(|_| claims.iter().all(|&claim| client.check(now.mono, claim).is_some()));
        let until = until.ok_or_else(|| Error::new(Code::Lost, "the claim holds nothing; nothing changed"))?;
        claims.iter().for_each(|&claim| client.delegate(claim, until));
        Ok(until)
    }

    /// Ends a delegation, once the other process has finished its work.
    pub fn end_delegation(&mut self, claims: &[u64]) {
        claims.iter().for_each(|&claim| self.agreement.client.delegate(claim, Instant::ZERO));
    }

    /// Transfers a held key to a member that is waiting for it. Returns the ID of the [`Agreed::Done`] that follows.
    /// Returns `E_LOST` if the claim holds nothing, `E_BUSY` if a transfer is in progress, and `E_INVALID` for an
    /// invalid name.
    pub fn hand_over(&mut self, now: Now, claim: u64, to: &str, out: &mut Outbox) -> Result<u64> {
        let to = NodeName::new(to)?;
        if self.agreement.client.is_moving(claim) {
            return Err(Error::new(Code::Busy, "the claim is being handed over already; nothing changed"));
        }
        let number = self.agree(now, out, |agreement, cx, _| agreement.client.hand_over(cx.now, claim, to));
        number.ok_or_else(|| Error::new(Code::Lost, "the claim holds nothing; nothing changed"))
    }

    /// The fencing token of a claim that is not known to be lost.
    pub fn fence(&self, now: Now, claim: u64) -> Option<u64> {
        self.agreement.client.check(now.mono, claim)
    }

    /// When this node's lease expires, unless it is renewed.
    pub fn claims_valid_until(&self) -> Option<Instant> {
        self.agreement.client.valid_until()
    }

    /// Whether a quorum has answered this node recently.
    pub fn reaches_quorum(&self, now: Instant) -> bool {
        self.agreement.client.reaches_quorum(now)
    }

    /// Whether this node could send requests to a group of voters, and is not one of them.
    pub fn is_quorum_client(&self) -> bool {
        let seats = &self.roster().seats;
        !seats.is_empty() && !seats.contains(&self.members.local().name) && self.must_be_able_to_agree().is_ok()
    }

    /// Sends requests until a quorum confirms one. [`Engine::quorum_heard`] then reaches `now`.
    pub fn probe_quorum(&mut self, now: Now, out: &mut Outbox) {
        if self.is_quorum_client() {
            self.agree(now, out, |agreement, cx, _| agreement.client.probe(cx.now));
        }
    }

    /// When this node sent the last request that a quorum has confirmed.
    pub fn quorum_heard(&self) -> Option<Instant> {
        self.agreement.client.heard()
    }

    /// Call it after a timeout. Returns whether the quorum is unreachable, and counts that case.
    pub fn lacks_quorum(&mut self, now: Instant) -> bool {
        let is_missing = !self.reaches_quorum(now);
        self.counters.quorum_missing += u64::from(is_missing);
        is_missing
    }

    /// How long this voter's writes take, if that delays elections and commits.
    pub fn slow_voter_flush(&self) -> Option<Duration> {
        self.agreement.group.as_ref()?.flush_time().filter(|&time| time > timing(&self.config).election / 2)
    }

    /// Whether this node is an admitted voter that has caught up, and its store works. A rolling deployment waits for
    /// this before it restarts the next voter.
    pub fn is_ready_voter(&self) -> bool {
        self.agreement.group.as_ref().is_some_and(|group| group.raft().is_ready() && !group.is_store_failing())
    }

    pub(super) fn must_be_able_to_agree(&self) -> Result<()> {
        self.must_be_full(CONSENSUS)?;
        if self.agreement.is_retired { self.must_stay() } else { self.must_be_member() }?;
        if self.config.membership == Membership::Partial {
            let text = "agreement needs a list of all members: set membership = full; nothing changed";
            return Err(Error::new(Code::Unsupported, text));
        }
        Ok(())
    }

    /// Enables a consensus mutant, which breaks one rule.
    #[cfg(feature = "testing")]
    pub fn break_agreement(&mut self, mutant: Option<Mutant>) {
        self.agreement.rules = Rules::without(mutant);
        self.agreement.client.set_rules(self.agreement.rules);
        self.agreement.group.iter_mut().for_each(|group| group.set_rules(self.agreement.rules));
    }

    /// Voters announce themselves at once, but their names only after they have met.
    pub fn has_seen_a_voter(&self) -> bool {
        self.members.rosters_version() > 0
    }

    /// Whether calls may wait for voters.
    pub fn expects_voters(&self) -> bool {
        let has_no_view = || !self.has_first_view() || self.join_failure().is_some();
        !self.roster().seats.is_empty()
            || self.config.behaviour().awaits_voters && (self.has_seen_a_voter() || has_no_view())
    }

    pub(super) fn must_agree(&self, keys: &[&[u8]]) -> Result<()> {
        self.must_be_able_to_agree()?;
        if !self.expects_voters() {
            let text =
                "nobody can agree, because no member votes: set quorum = the names of one, three or five members";
            return Err(Error::new(Code::State, text));
        }
        if let Some(key) = keys.iter().find(|key| key.len() > KEY_MAX) {
            let text = format!("a key of {} bytes, expected at most {KEY_MAX}; nothing changed", key.len());
            return Err(Error::new(Code::TooBig, text));
        }
        Ok(())
    }

    // --- input ---

    pub(super) fn on_consensus_frame(&mut self, now: Now, by: &Sender, frame: Frame<'_>, out: &mut Outbox) {
        if self.is_minimal() {
            self.counters.unexpected += 1;
            let text = "other members name this node as a voter, but it is a minimal member and cannot vote: name a full member \
                        in their option quorum";
            self.views.warn(now, Warning::Quorum, || text.into(), out);
        }
        let mut message = Some(Incoming::Consensus { by, frame });
        self.each_service(|service, engine| service.on_message(engine, now, &mut message, out));
    }

    /// Gossip may list the sender as dead, or have forgotten it.
    fn on_agreement_frame(&mut self, now: Now, by: &Sender, frame: Frame<'_>, out: &mut Outbox) {
        let name = self.members.find(by.run).and_then(|peer| self.members.get(peer)).map(|entry| &entry.name);
        if self.agreement.rules.lack(Mutant::StandsInLine) && self.backlog() > 0 {
            return;
        }
        // The seats may have changed, and this node may be the last to learn it.
        let has_seat = name.is_some() || self.agreement.address(by.run).is_some();
        let (body, said) = match frame {
            Frame::Raft { body } if has_seat => (body, Message::read(&mut Reader::new(body)).map(|m| m.map(Say::Raft))),
            Frame::Agree { body } if name.is_some() => {
                (body, Request::read(&mut Reader::new(body)).map(|r| Some(Say::Request(r))))
            }
            Frame::Agreed { body } if has_seat => {
                (body, Reply::read(&mut Reader::new(body)).map(|r| Some(Say::Reply(r))))
            }
            Frame::Part { body } if has_seat => return self.on_part(now, by, body, out),
            _ => {
                self.counters.unexpected += 1;
                return;
            }
        };
        match said {
            Ok(Some(say)) => {
                self.note_transport(now.mono, by, &say, body.len());
                self.agree(now, out, |agreement, cx, events| agreement.on_say(cx, by.run, say, events));
            }
            Ok(None) => self.counters.frames_unknown += 1,
            Err(_) => self.counters.malformed += 1,
        }
    }

    /// The sizes and limits of the local voter's bounded state.
    pub(super) fn agreement_loads(&self) -> [(&'static str, usize, usize); 4] {
        self.agreement.group.as_deref().map_or([("no voter", 0, 0); 4], Group::loads)
    }

    /// Whether this node has ever asked for a lock, a permit or an election.
    pub fn has_claimed(&self) -> bool {
        self.agreement.has_claimed
    }

    // --- leaving ---

    /// Invalidates and releases this node's claims, and transfers Raft leadership if it is the leader. With
    /// `is_working` the application may still rely on the claims, so they are left to expire with the lease.
    fn retire(&mut self, now: Now, is_working: bool, out: &mut Outbox) {
        if self.agreement.is_unused() || core::mem::replace(&mut self.agreement.is_retired, true) {
            return;
        }
        if is_working && self.agreement.client.holds_any() {
            self.counters.claims_abandoned += 1;
            let text = "a handler or job was still running when this node left or stopped. Its locks are invalid now, and other \
                        members get them after quorum_lease. Give leave a longer timeout, or in a handler or job a timeout of 0";
            self.views.warn(now, Warning::Claims, || text.into(), out);
        }
        self.agree(now, out, |agreement, cx, events| agreement.client.end_all(cx.now, !is_working, events));
        // Use a separate turn, because a leader refuses the releases during a leadership transfer.
        self.agree(now, out, |agreement, cx, _| agreement.group.iter_mut().for_each(|group| _ = group.hand_over(cx)));
    }

    /// Whether a leave has to wait for the application before it calls [`Engine::retire`].
    pub(super) fn has_claims(&self) -> bool {
        !self.agreement.is_retired
            && !self.agreement.client.is_empty()
            && !self.agreement.rules.lack(Mutant::LeavesEarly)
    }

    /// Whether a leave still waits for [`Engine::retire`].
    pub(super) fn is_retiring(&self) -> bool {
        let leads = self.agreement.group.as_ref().is_some_and(|group| group.raft().is_handing_over());
        leads || !self.agreement.client.is_idle()
    }

    // --- one turn of the group ---

    pub(super) fn agree<T>(
        &mut self,
        now: Now,
        out: &mut Outbox,
        act: impl FnOnce(&mut Agreement, &mut GroupCx<'_>, &mut Vec<Agreed>) -> T,
    ) -> T {
        let (mut act, mut result) = (Some(act), None);
        self.agree_dyn(now, out, &mut |agreement, cx, events| {
            result = act.take().map(|act| act(agreement, cx, events))
        });
        result.expect("a turn calls it once")
    }

    /// Not generic, because a turn is large and has many callers.
    #[inline(never)]
    fn agree_dyn(&mut self, now: Now, out: &mut Outbox, act: &mut Step<'_>) {
        let (mut said, mut events) = (Vec::new(), Vec::new());
        self.find_voters(now, &mut events, out);
        self.estimate_round_trip();
        let (may_found, reset_obstacle) = (self.may_found(), self.reset_obstacle());
        let (agreement, me) = (&mut self.agreement, self.members.local().run);
        agreement.group.iter_mut().for_each(|group| group.allow_founding(may_found));
        let mut cx = GroupCx {
            now: now.mono,
            clock: clock(now),
            rng: &mut self.rng,
            timing: timing(&self.config),
            out: &mut said,
        };
        if agreement.group.is_none() && agreement.has_seat() && agreement.abstention.is_none() {
            agreement.join(&mut cx).allow_founding(may_found);
        }
        act(agreement, &mut cx, &mut events);
        let reset_refusal = agreement.continue_reset(&mut cx, reset_obstacle, &mut events);
        agreement.client.flush(&mut cx, &mut events);
        // Handle messages to this node immediately.
        let (mut to_us, mut to_others) = (VecDeque::new(), Vec::new());
        loop {
            for (to, say) in cx.out.drain(..) {
                if to == me { to_us.push_back(say) } else { to_others.push((to, say)) }
            }
            let Some(say) = to_us.pop_front() else { break };
            agreement.on_say(&mut cx, me, say, &mut events);
            agreement.client.flush(&mut cx, &mut events);
        }
        self.find_voters(now, &mut events, out);
        self.witness_sessions(&mut events);
        self.report_incidents(now, out);
        self.reconnect_voters(now, out);
        if self.agreement.group.as_mut().is_some_and(|group| group.announce_flush()) {
            events.push(Agreed::Flush);
        }
        if let Some((generation, entries)) = self.agreement.group.as_mut().and_then(|group| group.take_replaced()) {
            events.push(Agreed::SetAside { generation, entries });
        }
        if let Some(cause) = reset_refusal {
            self.views.warn(now, Warning::Reset, || format!("reset_voters was refused: {cause}"), out);
        }
        if events.contains(&Agreed::EphemeralsLost) {
            self.counters.ephemerals_lost += 1;
            let remedy = match self.restorable_ephemerals() {
                0 => "write them again",
                _ => "it writes them again when a quorum answers, unless they were changed or their lock is lost",
            };
            let text = || format!("this node's lease has ended, so the voters delete its ephemeral keys: {remedy}");
            self.views.warn(now, Warning::Ephemerals, text, out);
        }
        self.explain_delay(now, &mut events);
        self.count_agreed(now, &events);
        events.iter().for_each(|event| out.wake |= self.agreement.sequencers.observe(event));
        self.stores.observe(&events);
        to_others.into_iter().for_each(|(to, say)| self.tell_voter(now.mono, to, say, out));
        self.repeat_parts(now.mono, out);
        out.completions.extend(events.into_iter().map(Completion::Agreed));
        self.review_watches(now, out);
    }

    fn count_agreed(&mut self, now: Now, events: &[Agreed]) {
        let count = |is: fn(&Agreed) -> bool| events.iter().filter(|event| is(event)).count() as u64;
        self.counters.claims_granted += count(|event| matches!(event, Agreed::Granted { .. }));
        self.counters.claims_lost += count(|event| matches!(event, Agreed::Lost { .. }));
        let leads = self.agreement.group.as_ref().is_some_and(|group| group.raft().is_informed_leader());
        self.counters.quorum_leads += u64::from(leads && !self.agreement.leads);
        self.agreement.leads = leads;
        let leader = self.agreement.group.as_ref().and_then(|group| group.leader());
        if leader != self.agreement.leader.0 {
            self.agreement.leader = (leader, now.mono);
        }
    }
}

impl Agreement {
    fn on_say(&mut self, cx: &mut GroupCx<'_>, from: RunId, say: Say, events: &mut Vec<Agreed>) {
        if matches!(&say, Say::Raft(message) if !self.admits(from, message)) {
            return;
        }
        match (say, &mut self.group) {
            (Say::Reply(reply), _) if reply.client == self.client.run() => {
                self.client.on_reply(cx.now, from, reply, events)
            }
            (Say::Reply(reply), Some(group)) => group.on_reply(cx, from, reply),
            (Say::Request(request), Some(group)) => group.on_request(cx, from, request),
            // A Raft message for a node without a voter means that it is about to get a seat.
            (Say::Raft(message), _) => self.join(cx).on_message(cx, from, message),
            (_, None) => {}
        }
    }
}
