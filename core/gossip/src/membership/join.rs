//! Joining and partition healing: contacts seeds, the addresses given to a join, and lost members.
//!
//! A *call* is the handshake with an address whose run is unknown. It takes two round trips. In the first, the peer
//! stays stateless and returns a cookie, which proves that this node can receive packets at its address. The second
//! makes this node a member:
//!
//! ```text
//!   Hello ── HELLO ──► ◄── COOKIE ── Join ── JOIN ──► ◄── WELCOME ── Pull ── TABLE_PULL ──► ◄── RECORD … TABLE_NEXT
//!     └──────────────────── REFUSED, or silence until the call times out ────────────────┘
//! ```
//!
//! At startup all seeds are called in parallel. While this node is alone, it retries them indefinitely with exponential
//! backoff, resolving their names each time. A healthy node also calls one address periodically: a seed that is not a
//! live member, a dead member, or the address of a forgotten member. Every partition therefore heals, even after both
//! sides have forgotten each other (memberlist's issue 222 shows the alternative). A node that has been isolated for
//! longer than failure detection takes also calls members that it lists as live, because their addresses may have been
//! reused.
//!
//! A join completes when the contact's member table has been applied. A packet with the wrong key or label gets no
//! reply, so a node that has seeds but stays alone reports the status of each ([`Contacts::seed_warning`]).

pub mod advertised_address;
pub mod seed_count;

use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::membership::table::Members;
use bruit_base::config::{Config, SEED_FUNCTION, redact};
use bruit_base::cx::Cx;
use bruit_base::error::Code;
use bruit_base::id::RunId;
use bruit_base::link::is_stand_in;
use bruit_base::outbox::{Completion, Destination, Outbox, Via};
use bruit_base::rng::Rng;
use bruit_base::time::{Duration, Instant, earliest, nanos};
use bruit_base::view::{Event, EventKind, MemberState};
use bruit_base::wire::frame::COOKIE_LEN;

/// The maximum number of concurrent calls. A join treats any further addresses as unresponsive.
pub const CALLS_MAX: usize = 1024;

/// The maximum number of times that the healing interval doubles in a healthy cluster. At the limit, a thousand members
/// call their one seed twice a second (with a `heal_interval` of 30 s). Not derived.
const HEAL_DOUBLINGS_MAX: u32 = 4;

/// The delay after the first seed warning. Each later delay is four times as long, up to the maximum. Not derived: any
/// hour of the log contains a warning, and a day about thirty.
const WARN_INTERVAL_MIN: Duration = Duration::from_secs(60);
const WARN_INTERVAL_MAX: Duration = Duration::from_secs(60 * 60);

/// The maximum number of seeds that a warning names.
const NAMED_MAX: usize = 4;

#[derive(Debug)]
pub struct Contacts {
    calls: Vec<Call>,
    joins: Vec<Join>,
    seeds: Vec<Seed>,
    /// Unresolved seeds, each with the driver's explanation for the warning.
    causes: Vec<(String, String)>,
    /// Seeds added by a reconfiguration or a redial, and when. The next tick calls them.
    added: Option<(Instant, Vec<usize>)>,
    /// The addresses of dead members that were forgotten, oldest first.
    remembered: VecDeque<SocketAddr>,
    retry: Option<Instant>,
    backoff: Duration,
    heal: Instant,
    /// The number of consecutive calls that found no other partition. Each doubles the healing interval.
    heal_doublings: u32,
    heal_turn: u32,
    /// Members that this node lists as live may be gone.
    doubts: bool,
    /// The delay before a call after losing neighbours.
    hurry: Duration,
    hurried: Option<Instant>,
    /// Automatic calls are paused: only the application's joins contact other nodes.
    is_paused: bool,
    next_join: u64,
    applied: bool,
    was_welcomed: bool,
    /// When to warn that no seed admits this node, and the delay before the following warning.
    warn_at: Option<Instant>,
    warn_interval: Duration,
}

#[derive(Debug)]
struct Call {
    addr: SocketAddr,
    stage: Stage,
    tries: u32,
    again: Instant,
    until: Instant,
    /// The joins waiting for this call, each with the index of its name.
    joins: Vec<(u64, usize)>,
    /// The call ends if this run answers, because it is a member already.
    unless: Option<RunId>,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    Hello,
    Join {
        run: RunId,
        cookie: [u8; COOKIE_LEN],
    },
    /// `live` is the number of members that the peer lists. `again` means that the first pull delivered fewer, so this
    /// one uses a stream.
    Pull {
        run: RunId,
        cursor: u32,
        live: usize,
        again: bool,
    },
}

/// A join requested by the application, with the progress of each name.
#[derive(Debug)]
struct Join {
    id: u64,
    names: Vec<JoinContact>,
    until: Instant,
    refused: Option<String>,
}

/// One name in a join. It may resolve to several addresses.
#[derive(Clone, Copy, Debug, Default)]
struct JoinContact {
    /// The number of calls in progress, plus one while more addresses may follow.
    open: usize,
    /// A node at one of the addresses has admitted this node.
    answered: bool,
    /// That node's member table has been applied.
    is_listed: bool,
}

#[derive(Clone, Debug, Default)]
struct Seed {
    failed: bool,
    /// The deadline for resolving the name. After it the seed counts as failed, but a late result is still used.
    resolving: Option<Instant>,
    /// The first address that was called.
    addr: Option<SocketAddr>,
    silence: Silence,
    reach: seed_count::Reach,
}

/// Why a seed has not admitted this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Silence {
    /// The seed has not been called, or has admitted or refused this node.
    #[default]
    None,
    Unresolved,
    /// The OS reports that nothing listens at the address.
    Closed,
    /// The seed did not reply.
    Silent,
    /// The seed replied, but neither admitted nor refused this node.
    Undecided,
}

/// A frame to send in a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallFrame {
    Hello { addr: SocketAddr, via: Via },
    Join { addr: SocketAddr, run: RunId, cookie: [u8; COOKIE_LEN], via: Via },
    TablePull { addr: SocketAddr, run: RunId, cursor: u32, via: Via },
}

impl Seed {
    fn resolve(&mut self, cx: &mut Cx<'_>, number: usize) {
        self.resolving.get_or_insert(cx.now.mono + cx.config.join_timeout);
        cx.out.resolve.push(number);
    }
}

impl Contacts {
    pub fn new(now: Instant, seeds: usize, heal: Duration, backoff: Duration) -> Contacts {
        Contacts {
            calls: Vec::new(),
            joins: Vec::new(),
            seeds: alloc::vec![Seed::default(); seeds],
            causes: Vec::new(),
            added: None,
            remembered: VecDeque::new(),
            retry: None,
            backoff,
            heal: now + heal,
            heal_doublings: 0,
            heal_turn: 0,
            doubts: false,
            hurry: backoff,
            hurried: None,
            is_paused: false,
            next_join: 1,
            applied: false,
            was_welcomed: false,
            warn_at: None,
            warn_interval: WARN_INTERVAL_MIN,
        }
    }

    /// Requests the addresses of all seeds. Runs at startup, and repeatedly while this node is alone.
    pub fn call_seeds(&mut self, cx: &mut Cx<'_>) {
        self.added = None;
        for (i, seed) in self.seeds.iter_mut().enumerate() {
            seed.resolve(cx, i);
        }
        if self.warn_at.is_none() {
            self.warn_at = Some(cx.now.mono + cx.config.join_timeout);
        }
        let jitter = cx.rng.below(nanos(self.backoff) / 4 + 1);
        self.retry = Some(cx.now.mono + self.backoff + Duration::from_nanos(jitter));
        self.backoff = (self.backoff * 2).min(cx.config.seed_retry_max);
    }

    /// Applies a new seed list. Existing seeds keep their state, and the next tick calls the new ones. It also calls
    /// seeds that are being resolved, because the pending result may refer to an old index.
    pub fn change_seeds(&mut self, now: Instant, old: &[String], new: &[String]) {
        let state = |name: &String| old.iter().position(|o| o == name).map(|i| self.seeds[i].clone());
        let known: Vec<Option<Seed>> =
            new.iter().map(|name| state(name).filter(|seed| seed.resolving.is_none())).collect();
        let added: Vec<usize> = (0..new.len()).filter(|&i| known[i].is_none()).collect();
        self.seeds = known.into_iter().map(Option::unwrap_or_default).collect();
        self.causes.retain(|(seed, _)| new.contains(seed));
        self.added = (!added.is_empty()).then_some((now, added));
    }

    /// Records why a seed has no address, for [`Contacts::seed_warning`].
    pub fn explain(&mut self, seed: &str, cause: String) {
        match self.causes.iter_mut().find(|(name, _)| name == seed) {
            Some(known) => known.1 = cause,
            None => self.causes.push((seed.into(), cause)),
        }
    }

    /// Handles a seed's resolved addresses. An empty list means that the name does not resolve. More addresses may
    /// follow.
    pub fn on_resolved(&mut self, cx: &mut Cx<'_>, members: &Members, seed: usize, addrs: &[SocketAddr]) {
        let Some(entry) = self.seeds.get_mut(seed) else { return };
        if entry.resolving.take().is_none() && addrs.is_empty() {
            return;
        }
        entry.reach.on_resolved(cx.config, members, addrs);
        let mut called = None;
        for &addr in addrs {
            // A node that accepts no connections finds its relays through these calls.
            let seeks_link = !cx.config.reachable && !members.local().is_at(addr);
            if (seeks_link || !self.needs_no_call(members, addr)) && self.call(cx, addr, None) {
                called = called.or(Some(addr));
            }
        }
        let seed = &mut self.seeds[seed];
        seed.failed |= called.is_none();
        seed.addr = called;
        match called {
            // Keep the result of the previous call until this one ends.
            Some(_) => {}
            None if addrs.is_empty() => seed.silence = Silence::Unresolved,
            None => seed.silence = Silence::None,
        }
    }

    /// With `membership = partial`, most calls to a seed are unnecessary. Backs off if the seed is in the same
    /// component, and otherwise resets the backoff.
    pub fn on_roots_compared(&mut self, same: bool) {
        self.heal_doublings = if same { (self.heal_doublings + 1).min(HEAL_DOUBLINGS_MAX) } else { 0 };
    }

    /// Resets the backoff after losing a neighbour, so that the next call comes soon if no replacement is found. Recent
    /// attempts still count.
    pub fn on_neighbour_lost(&mut self, now: Instant, config: &Config) {
        self.heal_doublings = 0;
        if self.hurried.is_none_or(|at| at + self.hurry * 4 < now) {
            self.hurry = config.seed_retry_min;
        }
    }

    /// Sets whether this node has been isolated for so long that the listed members may be gone.
    #[inline]
    pub fn set_doubts(&mut self, now: Instant, config: &Config, doubts: bool) {
        if doubts && !self.doubts {
            self.heal_doublings = 0;
            self.heal = self.heal.min(now + config.heal_interval);
        }
        self.doubts = doubts;
    }

    /// Pauses or resumes automatic calls to seeds and lost members.
    pub fn let_rest(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    /// Whether the address belongs to a member that is already in contact with this node.
    fn needs_no_call(&self, members: &Members, addr: SocketAddr) -> bool {
        if self.doubts { members.local().is_at(addr) } else { members.is_at(addr) }
    }

    /// Brings the next call forward, with backoff, because this node has too few neighbours and no candidates.
    pub fn hurry(&mut self, now: Instant, config: &Config) {
        if self.heal > now + self.hurry {
            self.heal = now + self.hurry;
            self.hurried = Some(self.heal);
            self.hurry = (self.hurry * 2).min(config.heal_interval);
        }
    }

    /// Whether this node has received another member's complete table.
    pub fn has_table(&self) -> bool {
        self.applied
    }

    /// Whether the initial view is as complete as it can be: a seed's table has been applied, or every seed has failed
    /// once.
    #[inline]
    pub fn is_first_round_over(&self) -> bool {
        self.applied || (self.has_every_seed_failed() && self.calls.is_empty())
    }

    fn has_every_seed_failed(&self) -> bool {
        self.seeds.iter().all(|s| s.failed)
    }

    /// Calls the addresses of each name in parallel. The join ends with [`Completion::Joined`].
    pub fn join(&mut self, cx: &mut Cx<'_>, members: &Members, names: &[Vec<SocketAddr>]) -> u64 {
        self.join_also(cx, members, names, 0)
    }

    /// Like [`Contacts::join`], with `sought` additional names whose addresses arrive later through
    /// [`Contacts::on_found`]. They are numbered after the resolved names, which do not wait for them.
    pub fn join_also(&mut self, cx: &mut Cx<'_>, members: &Members, names: &[Vec<SocketAddr>], sought: usize) -> u64 {
        let id = self.next_join;
        self.next_join += 1;
        let until = cx.now.mono + cx.config.join_timeout;
        let mut all = alloc::vec![JoinContact::default(); names.len()];
        all.resize(names.len() + sought, JoinContact { open: 1, ..JoinContact::default() });
        self.joins.push(Join { id, names: all, until, refused: None });
        for (i, addrs) in names.iter().enumerate() {
            self.call_name(cx, members, self.joins.len() - 1, i, addrs);
        }
        self.end_joins(cx);
        id
    }

    fn call_name(&mut self, cx: &mut Cx<'_>, members: &Members, join: usize, name: usize, addrs: &[SocketAddr]) {
        let id = self.joins[join].id;
        for &addr in addrs {
            if !members.local().is_at(addr) && self.call(cx, addr, Some((id, name))) {
                self.joins[join].names[name].open += 1;
            }
        }
    }

    /// Supplies addresses for a name that a join is waiting for. If that join has ended, starts a new one.
    pub fn on_found(
        &mut self,
        cx: &mut Cx<'_>,
        members: &Members,
        (join, name): (u64, usize),
        addrs: &[SocketAddr],
        is_last: bool,
    ) {
        let Some(at) = self.joins.iter().position(|j| j.id == join) else {
            if !addrs.is_empty() {
                self.join(cx, members, &[addrs.to_vec()]);
            }
            return;
        };
        if !addrs.is_empty() {
            self.joins[at].until = cx.now.mono + cx.config.join_timeout;
        }
        self.call_name(cx, members, at, name, addrs);
        self.joins[at].names[name].open -= usize::from(is_last);
        self.end_joins(cx);
    }

    /// The interim result of a join in progress.
    pub fn outcome(&self, join: u64) -> Option<Completion> {
        self.joins.iter().find(|j| j.id == join).map(Join::outcome)
    }

    /// Calls an address, unless a call to it is in progress. Returns `false` if [`CALLS_MAX`] is reached.
    pub fn call(&mut self, cx: &mut Cx<'_>, addr: SocketAddr, join: Option<(u64, usize)>) -> bool {
        let (again, until) = (cx.now.mono, cx.now.mono + cx.config.join_timeout);
        // An earlier call may have reached a run that has exited since, so a join always sends a new HELLO.
        let is_shared = |c: &Call| match c.stage {
            Stage::Hello => true,
            Stage::Join { .. } => join.is_none(),
            Stage::Pull { .. } => false,
        };
        if let Some(call) = self.calls.iter_mut().find(|c| c.addr == addr && is_shared(c)) {
            if join.is_some() {
                (call.again, call.until) = (again, until);
            }
            call.joins.extend(join);
            call.unless = None;
            return true;
        }
        if self.calls.len() == CALLS_MAX {
            return false;
        }
        let joins = join.into_iter().collect();
        self.calls.push(Call { addr, stage: Stage::Hello, tries: 0, again, until, joins, unless: None });
        true
    }

    /// Calls the last address of `run` now, in case its process has restarted or was wrongly declared dead.
    pub fn reconnect(&mut self, cx: &mut Cx<'_>, members: &Members, addr: SocketAddr, run: RunId) {
        if self.is_paused || members.local().is_at(addr) {
            return;
        }
        if let Some(call) = self.calls.iter_mut().find(|c| c.addr == addr) {
            if matches!(call.stage, Stage::Hello) {
                call.again = cx.now.mono;
            }
        } else if self.call(cx, addr, None)
            && let Some(call) = self.calls.last_mut()
        {
            call.unless = members.find(run).and_then(|peer| members.get(peer)).filter(|e| e.is_live()).map(|e| e.run);
        }
    }

    /// Resolves a random seed, and calls those of its addresses that have no live member.
    pub fn call_any_seed(&mut self, cx: &mut Cx<'_>) {
        if !self.is_paused && !self.seeds.is_empty() {
            let i = cx.rng.index(self.seeds.len());
            self.seeds[i].resolve(cx, i);
        }
    }

    /// Handles COOKIE: the peer does not know this node, and wants proof of its address.
    pub fn on_cookie(&mut self, now: Instant, from: SocketAddr, run: RunId, cookie: [u8; COOKIE_LEN]) {
        self.calls.retain(|c| c.unless != Some(run));
        // The cookie of a run that has exited since may have arrived first.
        let is_answered = |c: &Call| match c.stage {
            Stage::Hello => true,
            Stage::Join { run: earlier, .. } => earlier != run,
            Stage::Pull { .. } => false,
        };
        let Some(i) = self.calls.iter().position(|c| c.addr == from && is_answered(c)) else {
            return self.on_late_answer(now, from);
        };
        let call = &mut self.calls[i];
        (call.stage, call.tries, call.again) = (Stage::Join { run, cookie }, 0, now);
        let is_twin = |(at, c): (usize, &Call)| at != i && c.addr == from && !matches!(c.stage, Stage::Pull { .. });
        if let Some(twin) = self.calls.iter().enumerate().position(is_twin) {
            let (joins, until) = (core::mem::take(&mut self.calls[twin].joins), self.calls[twin].until);
            let call = &mut self.calls[i];
            call.joins.extend(joins);
            (call.until, call.unless) = (call.until.max(until), None);
            self.calls.swap_remove(twin);
        }
    }

    /// The address and the cookie of an unanswered JOIN to that run.
    pub fn pending_join(&self, to: RunId) -> Option<(SocketAddr, [u8; COOKIE_LEN])> {
        self.calls.iter().find_map(|call| match call.stage {
            Stage::Join { run, cookie } if run == to => Some((call.addr, cookie)),
            _ => None,
        })
    }

    /// Whether an application's join is waiting for this run to answer a JOIN.
    pub fn is_awaited(&self, run: RunId) -> bool {
        self.calls.iter().any(|c| matches!(c.stage, Stage::Join { run: r, .. } if r == run) && !c.joins.is_empty())
    }

    /// Handles WELCOME. `pull` is the peer's member count, if its table is worth pulling. Returns whether a call
    /// matched.
    pub fn on_welcome(&mut self, cx: &mut Cx<'_>, run: RunId, pull: Option<usize>) -> bool {
        let mine = |c: &Call| matches!(c.stage, Stage::Join { run: r, .. } if r == run);
        let Some(i) = self.calls.iter().position(mine) else { return false };
        self.names_of(i, |name| name.answered = true);
        let call = &mut self.calls[i];
        let addr = call.addr;
        if let Some(live) = pull {
            let stage = Stage::Pull { run, cursor: 0, live, again: false };
            (call.stage, call.tries, call.again) = (stage, 0, cx.now.mono);
            call.until = cx.now.mono + cx.config.join_timeout;
        } else {
            self.end_pull(i);
        }
        self.was_welcomed = true;
        self.remembered.retain(|&a| a != addr);
        self.seeds.iter_mut().filter(|s| s.addr == Some(addr)).for_each(|s| s.silence = Silence::None);
        self.seeds.iter_mut().for_each(|s| s.reach.on_welcome(addr));
        self.backoff = cx.config.seed_retry_min;
        self.end_joins(cx);
        true
    }

    /// Handles the end of a table page. A cursor of 0 marks the last page.
    pub fn on_table_next(&mut self, cx: &mut Cx<'_>, members: &Members, from: RunId, cursor: u32) {
        let mine = |c: &Call| matches!(c.stage, Stage::Pull { run, cursor: c, .. } if run == from && (cursor == 0 || c < cursor));
        let Some(i) = self.calls.iter().position(mine) else { return };
        let Stage::Pull { live, again, .. } = self.calls[i].stage else { return };
        // Some records were lost in transit.
        let lacks_some = cursor == 0 && members.live_len() < live && !again;
        if cursor == 0 && !lacks_some {
            self.end_pull(i);
        } else {
            let until = cx.now.mono + cx.config.join_timeout;
            for (id, _) in &self.calls[i].joins {
                self.joins.iter_mut().filter(|j| j.id == *id).for_each(|j| j.until = until);
            }
            let call = &mut self.calls[i];
            let stage = Stage::Pull { run: from, cursor, live, again: again || lacks_some };
            (call.stage, call.tries, call.again, call.until) = (stage, 0, cx.now.mono, until);
        }
        self.end_joins(cx);
    }

    /// Completes a call whose table has been applied or had nothing new.
    fn end_pull(&mut self, i: usize) {
        self.names_of(i, |name| {
            name.open -= 1;
            name.is_listed = true;
        });
        self.calls.swap_remove(i);
        self.applied = true;
    }

    /// Applies `change` to every name that is waiting for the call.
    fn names_of(&mut self, call: usize, mut change: impl FnMut(&mut JoinContact)) {
        for &(id, name) in &self.calls[call].joins {
            self.joins.iter_mut().filter(|j| j.id == id).for_each(|j| change(&mut j.names[name]));
        }
    }

    /// Whether this node has been admitted and is still pulling its first table.
    pub fn is_entering(&self) -> bool {
        !self.applied && self.calls.iter().any(|c| matches!(c.stage, Stage::Pull { .. }))
    }

    /// Handles REFUSED. Returns whether a call matched.
    pub fn on_refused(&mut self, cx: &mut Cx<'_>, from: SocketAddr, run: RunId, text: &str) -> bool {
        let mine = |c: &Call| match c.stage {
            Stage::Hello => c.addr == from,
            Stage::Join { run: r, .. } => r == run,
            Stage::Pull { .. } => false,
        };
        let Some(i) = self.calls.iter().position(mine) else { return false };
        for &(id, _) in &self.calls[i].joins {
            if let Some(join) = self.joins.iter_mut().find(|j| j.id == id) {
                join.refused.get_or_insert_with(|| text.into());
            }
        }
        self.end_call(i, Silence::None);
        self.end_joins(cx);
        true
    }

    /// The nodes that this node has sent JOIN to. They may have admitted it already, with the reply still in flight.
    pub fn joining(&self) -> impl Iterator<Item = Destination> + '_ {
        self.calls.iter().filter_map(|call| match call.stage {
            Stage::Join { run, .. } => Some(Destination { addr: call.addr, run: Some(run), via: Via::Datagram }),
            _ => None,
        })
    }

    /// Ends all joins, because this node is leaving.
    pub fn abandon(&mut self, out: &mut Outbox) {
        self.calls.clear();
        out.completions.extend(self.joins.drain(..).map(|join| join.outcome()));
    }

    /// Handles the OS's report that nothing listens at `addr`.
    pub fn on_unreachable(&mut self, cx: &mut Cx<'_>, addr: SocketAddr, via: Via) {
        // UDP alone may be blocked, so only a refused connection ends the call.
        let dead = |c: &Call| c.addr == addr && matches!(c.stage, Stage::Hello) && (via == Via::Stream || c.tries < 2);
        if via == Via::Stream {
            if let Some(i) = self.calls.iter().position(dead) {
                self.end_call(i, Silence::Closed);
                self.end_joins(cx);
            }
        } else if let Some(call) = self.calls.iter_mut().find(|c| dead(c)) {
            call.again = cx.now.mono;
        }
    }

    /// Like `on_unreachable`, for a leaving node, which has no time to wait for a peer that crashed in mid-call.
    pub fn on_unreachable_while_leaving(&mut self, cx: &mut Cx<'_>, addr: SocketAddr, via: Via) {
        let Some(i) = self.calls.iter().position(|c| c.addr == addr && !matches!(c.stage, Stage::Hello)) else {
            return;
        };
        if via == Via::Stream {
            self.end_call(i, Silence::Closed);
            self.end_joins(cx);
        } else {
            self.calls[i].again = cx.now.mono;
        }
    }

    /// Remembers the address of a forgotten member.
    pub fn remember(&mut self, addr: SocketAddr, max: usize) {
        if max == 0 || self.remembered.contains(&addr) {
            return;
        }
        if self.remembered.len() >= max {
            self.remembered.pop_front();
        }
        self.remembered.push_back(addr);
    }

    /// The number of calls in progress, and of remembered addresses.
    pub fn load(&self) -> (usize, usize) {
        (self.calls.len(), self.remembered.len())
    }

    #[inline]
    pub fn deadline(&self, members: &Members) -> Option<Instant> {
        let calls = self.calls.iter().map(|c| c.again.min(c.until)).min();
        let joins = self.joins.iter().map(|j| j.until).min();
        if self.is_paused {
            return earliest([calls, joins]);
        }
        let names = self.seeds.iter().filter(|seed| !seed.failed).filter_map(|seed| seed.resolving).min();
        let added = self.added.as_ref().map(|(at, _)| *at);
        let next = earliest([calls, joins, names, added, Some(self.heal)]);
        if members.live_len() > 1 {
            return next;
        }
        let retry = self.retry.filter(|_| !self.seeds.is_empty());
        let warn_at = self.warn_at.filter(|_| self.has_every_seed_failed());
        earliest([next, retry, warn_at])
    }

    /// Runs expired timers, and returns a frame to send. Call it until it returns `None`.
    pub fn on_deadline(&mut self, cx: &mut Cx<'_>, members: &Members) -> Option<CallFrame> {
        let now = cx.now.mono;
        while let Some(i) = self.calls.iter().position(|c| c.until <= now) {
            let silence = match self.calls[i].stage {
                Stage::Hello => Silence::Silent,
                Stage::Join { .. } => Silence::Undecided,
                Stage::Pull { .. } => Silence::None,
            };
            self.end_call(i, silence);
        }
        self.end_joins(cx);
        for seed in self.seeds.iter_mut().filter(|s| !s.failed && s.resolving.is_some_and(|until| until <= now)) {
            (seed.failed, seed.silence) = (true, Silence::Unresolved);
        }
        if !self.is_paused {
            self.call_by_time(cx, members);
        }
        let i = self.calls.iter().position(|c| c.again <= now)?;
        let call = &mut self.calls[i];
        // Both transports have failed, and the contact has died. A new run at its address would ignore the pull.
        let is_live = |run| members.find(run).and_then(|peer| members.get(peer)).is_some_and(|entry| entry.is_live());
        if call.tries > 1 && matches!(call.stage, Stage::Pull { run, .. } if !is_live(run)) {
            (call.stage, call.tries) = (Stage::Hello, 0);
        }
        call.tries += 1;
        // Retry after one probe timeout, then after two: each stage must survive a loss rate of one third.
        call.again = now + cx.config.probe_timeout * call.tries.min(2);
        if matches!(call.stage, Stage::Join { .. }) {
            // A seed that checks this name's holder answers only the next JOIN after its decision.
            call.again = call.again.min(now + cx.config.joiner_patience() / 5);
        }
        // Every second attempt uses a stream, in case datagrams are dropped. After records were lost, the first one
        // does.
        let by_stream = call.tries.is_multiple_of(2) != matches!(call.stage, Stage::Pull { again: true, .. });
        let via = if by_stream { Via::Stream } else { Via::Datagram };
        let addr = call.addr;
        Some(match call.stage {
            Stage::Hello => CallFrame::Hello { addr, via },
            Stage::Join { run, cookie } => CallFrame::Join { addr, run, cookie, via },
            Stage::Pull { run, cursor, .. } => CallFrame::TablePull { addr, run, cursor, via },
        })
    }

    /// Makes the automatic calls to seeds and lost members that are due.
    fn call_by_time(&mut self, cx: &mut Cx<'_>, members: &Members) {
        let now = cx.now.mono;
        if members.live_len() < 2 && !self.seeds.is_empty() && self.retry.is_some_and(|at| at <= now) {
            self.call_seeds(cx);
        }
        for seed in self.added.take().map_or_else(Vec::new, |(_, seeds)| seeds) {
            self.seeds[seed].resolve(cx, seed);
        }
        if self.heal <= now {
            self.heal(cx, members);
        }
    }

    /// The warning for a node that is alone, with the status of its seeds. `names` are the configured seeds. Returns
    /// `None` if the warning is not due or no seed is silent.
    #[inline]
    pub fn seed_warning(&mut self, now: Instant, members: &Members, names: &[String]) -> Option<String> {
        if self.is_paused {
            return None;
        }
        if members.live_len() > 1 {
            (self.warn_at, self.warn_interval) = (None, WARN_INTERVAL_MIN);
            return None;
        }
        if self.warn_at.is_none_or(|at| now < at) || !self.has_every_seed_failed() {
            return None;
        }
        self.warn_at = Some(now + self.warn_interval);
        self.warn_interval = (self.warn_interval * 4).min(WARN_INTERVAL_MAX);
        self.describe_seeds(members, names).map(|seeds| format!("this node is alone: {seeds}"))
    }

    /// Why the seeds have not admitted this node. `None` if none has failed.
    pub fn describe_seeds(&self, members: &Members, names: &[String]) -> Option<String> {
        let ours = members.local().addr();
        let mute =
            |(seed, name): (&Seed, &String)| (seed.silence != Silence::None).then(|| (seed.clone(), name.clone()));
        let mute: Vec<(Seed, String)> = self.seeds.iter().zip(names).filter_map(mute).collect();
        let (mut silent, mut said) = (Vec::new(), Vec::new());
        for (seed, configured) in mute.iter().take(NAMED_MAX) {
            let name = redact(configured);
            let is_other_family = seed.addr.is_some_and(|addr| addr.is_ipv4() != ours.is_ipv4() && !is_stand_in(addr));
            match seed.silence {
                // A refused connection may only mean that there is no route for that address family.
                Silence::Silent | Silence::Closed if is_other_family => said.push(of_other_family(&name, ours)),
                Silence::Silent => silent.push(name),
                Silence::Closed => said.push(format!("no process listens at {name}")),
                Silence::Unresolved => said.push(match self.causes.iter().find(|(seed, _)| seed == configured) {
                    Some((_, cause)) => cause.clone(),
                    None if name == SEED_FUNCTION => format!("{name} returned no address"),
                    None => format!("{name} does not resolve"),
                }),
                Silence::Undecided => said.push(format!("{name} answered but has not admitted this node yet")),
                Silence::None => {}
            }
        }
        if !silent.is_empty() {
            said.insert(0, unanswered(&silent.join(", ")));
        }
        if mute.len() > NAMED_MAX {
            said.push(format!("and {} more seeds", mute.len() - NAMED_MAX));
        }
        (!said.is_empty()).then(|| said.join("; "))
    }

    /// Calls one address, rotating between a seed, a dead or doubtful member, and a forgotten member.
    fn heal(&mut self, cx: &mut Cx<'_>, members: &Members) {
        let interval = nanos(cx.config.heal_interval) << self.heal_doublings;
        self.heal = cx.now.mono + Duration::from_nanos(interval - cx.rng.below(interval / 4 + 1));
        for _ in 0..3 {
            self.heal_turn = (self.heal_turn + 1) % 3;
            let addr = match self.heal_turn {
                0 if !self.seeds.is_empty() => return self.call_any_seed(cx),
                1 => {
                    let dead = members.gone().filter(|(_, e)| e.status == MemberState::Dead);
                    let me = members.local().run;
                    let live = self.doubts.then(|| members.live());
                    let doubted = live.into_iter().flatten().filter(|(_, e)| e.run != me);
                    pick(cx.rng, dead.chain(doubted).map(|(_, e)| e.addr()))
                }
                _ => pick(cx.rng, self.remembered.iter().copied()),
            };
            if let Some(addr) = addr.filter(|&a| !self.needs_no_call(members, a)) {
                self.call(cx, addr, None);
                return;
            }
        }
    }

    /// Ends a call that produced no table.
    fn end_call(&mut self, i: usize, silence: Silence) {
        self.names_of(i, |name| name.open -= 1);
        let addr = self.calls.swap_remove(i).addr;
        self.seeds.iter_mut().filter(|s| s.addr == Some(addr)).for_each(|s| s.silence = silence);
        if self.calls.is_empty() {
            self.seeds.iter_mut().filter(|s| s.resolving.is_none()).for_each(|s| s.failed = true);
        }
    }

    fn end_joins(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.mono;
        self.joins.retain(|join| {
            let over = join.until <= now || join.names.iter().all(|name| name.is_listed || name.open == 0);
            if over {
                let completion = join.outcome();
                if let Completion::Joined { id, answered, refused } = &completion {
                    let mut event = Event::new(EventKind::Joined, 0);
                    (event.id, event.count) = (*id, *answered as u64);
                    if let (0, Some(text)) = (answered, refused) {
                        event.status = Code::Refused as i32;
                        event = event.text(text.as_str());
                    }
                    cx.out.events.push(event);
                }
                cx.out.completions.push(completion);
            }
            !over
        });
    }
}

impl Join {
    /// The result so far. An admitted node is a member even if the table did not arrive in time, because gossip fills
    /// it in.
    fn outcome(&self) -> Completion {
        let answered = self.names.iter().filter(|name| name.answered).count();
        let refused = self.refused.clone().filter(|_| answered == 0);
        Completion::Joined { id: self.id, answered, refused }
    }
}

/// The diagnosis for a silent peer in the other address family, to which there may be no route.
pub fn of_other_family(at: &str, ours: SocketAddr) -> String {
    let (theirs, own) = if ours.is_ipv4() { ("IPv6", "IPv4") } else { ("IPv4", "IPv6") };
    format!("no answer from {at} (an {theirs} address; this node has the {own} address {ours})")
}

/// The diagnosis for a silent peer. A packet with the wrong key or label gets no reply.
pub fn unanswered(at: &str) -> String {
    format!("no answer from {at} (no member runs there, or its cluster label or keys differ)")
}

/// Picks an address uniformly, by reservoir sampling.
fn pick(rng: &mut Rng, addrs: impl Iterator<Item = SocketAddr>) -> Option<SocketAddr> {
    let mut picked = None;
    for (i, addr) in addrs.enumerate() {
        if rng.index(i + 1) == 0 {
            picked = Some(addr);
        }
    }
    picked
}
