//! A partitioned cache: each key has one owner, which serializes its operations. A miss is allowed, but a stale value
//! is not.
//!
//! Four rules guarantee this, unless the network is partitioned:
//!
//! 1. **Agreement.** A member gives up a partition as soon as its ring says so, but takes one only after every member
//!    of its ring has accepted that same ring (compare Ricart and Agrawala 1981). Partitions that do not move are
//!    served throughout.
//! 2. **Leases.** A member serves only while another has echoed one of its packets within [`LEASE`], and is excluded
//!    only after twice that much silence. After a pause that could be that long, it restarts with no entries.
//! 3. **Every copy is current.** A copy either receives each write before the caller gets its reply, or was discarded
//!    before the partition was served.
//! 4. **Merges.** When two members that have served independently meet, each drops the keys that the other has changed.
//!    If they cannot tell each other, a new *era* begins, in which all members drop their entries, as after a clear.
//!
//! | file | |
//! |---|---|
//! | `ring`, `members` | key ownership; ring membership |
//! | `link`, `channel`, `inbound` | heartbeats and the message stream between two members |
//! | `calls` | the caller's side |
//! | `owner`, `transfer` | the owner's side; moving a partition |
//! | `merge`, `changes` | reconciling the sides of a network partition; the records of changed keys |
//! | `operations`, `limiter`, `store` | operations on an entry; rate limits; eviction |

#![cfg_attr(not(test), no_std)]
#![deny(unsafe_code)]

extern crate alloc;

mod calls;
mod changes;
mod channel;
mod inbound;
mod limiter;
mod link;
mod members;
mod merge;
pub mod mutants;
mod operations;
mod owner;
mod ring;
mod store;
mod transfer;

use alloc::vec::Vec;

use self::calls::Calls;
use self::link::{ACK_DELAY, Links};
pub use self::members::Listing;
use self::members::Members;
use self::merge::Merges;
use self::mutants::{Mutant, Rules};
use self::owner::{Answer, Owner, Request};
pub use self::ring::Partition;
use self::ring::{Distance, Ring};
use self::store::Shard;
pub use self::store::Store;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::RunId;
use bruit_base::outbox::Outgoing;
use bruit_base::rng::Rng;
use bruit_base::time::{Duration, Instant};
use bruit_base::wire::cache::{Location, Message, Operation, Outcome, Packet, Rank, VALUE_MAX};

/// Part of the protocol. Not derived: failure detection takes about as long as two leases.
pub const LEASE: Duration = Duration::from_secs(2);
const BEAT: Duration = Duration::from_millis(500);

/// A shorter pause between two heartbeats leaves less than two leases of silence.
pub const PAUSE_MAX: Duration = Duration::from_secs(3);

/// How many partitions are swept per heartbeat, so that a full sweep takes about a minute.
const SWEPT: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    pub max_bytes: usize,
    pub copies: usize,
}

/// Statistics for this member's part of a cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// The entries that this member holds, including backup copies and expired entries that are not yet freed.
    pub entries: u64,
    /// Their memory, which counts towards `cache_bytes`.
    pub bytes: u64,
    /// The number of this member's own reads that found an entry.
    pub hits: u64,
    pub misses: u64,
    pub evictions: u64,
    /// The members that have the cache open, including this one.
    pub members: u64,
    /// All members agree on the owners, and no entries are moving to this member.
    pub is_settled: bool,
}

#[derive(Default)]
pub struct Output {
    pub packets: Vec<Outgoing>,
    pub finished: Vec<(u64, Result<Vec<Outcome>>)>,
    pub losses: Vec<Loss>,
    pub malformed: u64,
    /// Discarded shards, to be freed one at a time.
    pub garbage: Vec<Shard>,
}

/// Why a member has dropped its entries.
#[derive(Clone, Copy, Debug)]
pub enum Loss {
    Pause,
    /// The sides of a network partition could not tell each other what they had changed.
    Merge,
    /// Another side may have changed this many entries.
    Outdated(u64),
    /// The cache was closed before other members had confirmed this many entries.
    HandOver(u64),
}

pub struct Cache {
    /// How many unacknowledged bytes a link may queue in the lanes, which drop what exceeds `send_queue`.
    pub window: u64,
    id: u64,
    me: RunId,
    opening: u64,
    copies: usize,
    members: Members,
    merges: Merges,
    links: Links,
    /// The serial of the most recent link.
    serial: u64,
    era: u64,
    ring: Ring,
    is_ring_outdated: bool,
    /// The number of rings installed so far.
    round: u64,
    is_agreed: bool,
    /// This member has been part of an agreed ring since it last started over.
    is_established: bool,
    /// This member has held its lease continuously since an agreement.
    is_leased: bool,
    lease_end: Instant,
    rank: Rank,
    location: Location,
    owner: Owner,
    calls: Calls,
    /// The calls that clear the cache, each with whether its era has begun.
    clears: Vec<(u64, bool)>,
    last_input: Instant,
    has_input: bool,
    next_beat: Instant,
    /// One timer for all links, so that a busy cache rarely has to reset it.
    review_at: Option<Instant>,
    swept: Partition,
}

impl Cache {
    /// `opening` must be higher than all earlier ones of this run.
    pub fn new(now: Instant, (id, me, opening): (u64, RunId, u64), settings: Settings, rng: &mut Rng) -> Cache {
        Cache {
            window: u64::MAX,
            id,
            me,
            opening,
            copies: settings.copies,
            members: Members::default(),
            merges: Merges::default(),
            links: Links::new(),
            serial: 0,
            era: 0,
            ring: Ring::new(0, core::iter::empty()),
            is_ring_outdated: true,
            round: 0,
            is_agreed: false,
            is_established: false,
            is_leased: false,
            lease_end: now,
            rank: Rank::Owner,
            location: Location::default(),
            owner: Owner::new(settings.max_bytes, rng),
            calls: Calls::default(),
            clears: Vec::new(),
            last_input: now,
            has_input: true,
            next_beat: now + BEAT,
            review_at: None,
            swept: Partition::new(0),
        }
    }

    /// The bytes that the busiest link has queued in the lanes.
    pub fn bytes_in_lanes(&self) -> u64 {
        self.links.values().map(|link| link.sender.bytes_in_lanes()).max().unwrap_or(0)
    }

    pub fn opening(&self) -> u64 {
        self.opening
    }

    pub fn settings(&self) -> Settings {
        Settings { max_bytes: self.owner.store.max_bytes, copies: self.copies }
    }

    pub fn configure(&mut self, settings: Settings) {
        (self.owner.store.max_bytes, self.copies) = (settings.max_bytes, settings.copies);
        (self.is_ring_outdated, self.has_input) = (true, true);
    }

    pub fn set_rules(&mut self, rules: Rules) {
        self.owner.rules = rules;
    }

    pub fn stats(&self) -> Stats {
        let store = &self.owner.store;
        Stats {
            entries: store.len as u64,
            bytes: store.bytes as u64,
            hits: self.calls.hits,
            misses: self.calls.misses,
            evictions: store.evictions,
            members: self.links.len() as u64 + 1,
            is_settled: self.is_agreed && !self.owner.is_moving() || self.links.is_empty(),
        }
    }

    /// Begins a call. Its operations take the ids from `call` on. `None` clears the cache.
    pub fn call(&mut self, call: u64, operations: Option<Vec<Operation>>) {
        self.has_input = true;
        match operations {
            Some(operations) => self.calls.begin(call, operations),
            None => self.clears.push((call, false)),
        }
    }

    pub fn in_flight(&self) -> usize {
        self.calls.len() + self.clears.len()
    }

    /// Cancels a call. Returns the member that most likely delayed it.
    pub fn cancel(&mut self, now: Instant, call: u64) -> Option<RunId> {
        self.clears.retain(|&(other, _)| other != call);
        let silent = self.links.iter().find(|(_, link)| link.heard + 2 * BEAT < now).map(|(&run, _)| run);
        silent.or(self.calls.cancel(call).filter(|&run| run != self.me))
    }

    /// Changes this member's rank. Other members fetch the entries that it no longer owns.
    pub fn set_rank(&mut self, rank: Rank) {
        if core::mem::replace(&mut self.rank, rank) != rank {
            (self.is_ring_outdated, self.has_input) = (true, true);
        }
    }

    /// Tells where this member runs. Backups move away from their owners' locations.
    pub fn set_location(&mut self, location: Location) {
        if core::mem::replace(&mut self.location, location) != location {
            (self.is_ring_outdated, self.has_input) = (true, true);
        }
    }

    /// Whether any member is not leaving.
    pub fn has_owners(&self) -> bool {
        self.ring.has_owners()
    }

    /// Whether a leaving member holds no entries, and has no replies outstanding.
    pub fn has_handed_over(&self) -> bool {
        let is_idle = self.links.values().all(|link| link.sender.acked == link.sender.end);
        self.is_agreed && is_idle && self.owner.store.len == 0 && self.in_flight() == 0
    }

    /// Call it before [`Cache::end`]. Returns the entries, unless another member may serve the cache.
    pub fn take_last_copy(&mut self) -> Option<Store> {
        (self.links.is_empty() && self.owner.store.len > 0).then(|| self.owner.store.take())
    }

    pub fn end(mut self, out: &mut Output) {
        if self.rank == Rank::Leaving && self.has_owners() {
            out.losses.extend(Some(self.owner.unconfirmed(&self.links)).filter(|&count| count > 0).map(Loss::HandOver));
        }
        self.links
            .keys()
            .for_each(|&run| out.send(run, Packet::Goodbye { opening: self.opening }.bytes(self.id), true));
        let error =
            Error::new(Code::Canceled, "it was closed, or the node has left; the operation may have been applied");
        out.finished.append(&mut self.calls.finished);
        out.finished.extend(
            self.calls.ids().chain(self.clears.iter().map(|&(call, _)| call)).map(|call| (call, Err(error.clone()))),
        );
        self.owner.store.clear();
        out.garbage.append(&mut self.owner.store.garbage);
    }

    pub fn deadline(&self) -> Instant {
        [self.calls.retry_at, self.review_at].into_iter().flatten().fold(self.next_beat, Instant::min)
    }

    /// Processes the inputs since the last step, and any expired timers. `is_carried`: whether the lanes to a member
    /// still hold packets of this cache.
    pub fn step(&mut self, now: Instant, is_carried: &dyn Fn(RunId) -> bool, out: &mut Output) {
        if !self.has_input && now < self.deadline() {
            return;
        }
        self.enter(now, out);
        let is_beat = self.next_beat <= now;
        if is_beat {
            self.beat(now);
        }
        self.agree(now, is_beat, out);
        if !self.is_agreed {
            self.report_exits(is_beat, out);
        }
        self.merges.report_losses(out);
        self.dispatch(now);
        self.owner.run_transfers(now, (self.era, self.round), &mut self.links);
        for Answer { to, id, result } in self.owner.answers.drain(..) {
            match self.links.get_mut(&to) {
                Some(link) => _ = link.sender.push(Message::Reply { id, result }),
                None => self.calls.on_reply(now, to, id, result),
            }
        }
        let is_review = self.review_at.take_if(|at| *at <= now).is_some();
        for (&run, link) in &mut self.links {
            link.retransmit_if_lost(now, || is_carried(run));
            let must_send = is_review && link.review(now) || is_beat;
            link.flush(now, run, (self.id, self.era), self.window, must_send, out);
            if link.is_pending() {
                self.review_at.get_or_insert(now + ACK_DELAY);
            }
        }
        out.finished.append(&mut self.calls.finished);
        out.garbage.append(&mut self.owner.store.garbage);
        self.has_input = false;
    }

    /// Runs before every input, so that nothing is served after a pause or without a lease.
    fn enter(&mut self, now: Instant, out: &mut Output) {
        let pause = now.since(self.last_input);
        (self.last_input, self.has_input) = (self.last_input.max(now), true);
        if self.owner.rules.lack(Mutant::IgnoresPauses) {
            return;
        }
        if pause >= PAUSE_MAX && !(self.members.table.is_empty() && self.links.is_empty()) {
            out.losses.extend((self.owner.store.len > 0).then_some(Loss::Pause));
            self.start_over(now);
        }
        if self.links.is_empty() {
            self.lease_end = now + LEASE;
        }
        if self.lease_end <= now && core::mem::take(&mut self.is_leased) {
            self.owner.suspend(|_| true);
            self.is_ring_outdated = true;
        }
    }

    /// Rejoins as a new member, because the others may have excluded this one.
    fn start_over(&mut self, now: Instant) {
        (self.is_established, self.members.roll_call) = (false, None);
        for (run, opening) in Vec::from_iter(self.links.iter().map(|(&run, link)| (run, link.opening))) {
            self.unlink(run);
            self.link(now, run, opening);
        }
        self.owner.on_link_end(self.me, core::iter::empty(), &mut self.links);
        self.calls.on_lost(self.me);
        self.clears.iter_mut().for_each(|(_, has_begun)| *has_begun = false);
        self.merges.start_over();
        // An era that no other member has seen must not clear the cache now.
        self.begin_era(0);
    }

    fn begin_era(&mut self, era: u64) {
        if self.is_established {
            self.owner.journal.record_partitions(self.last_input, Partition::all());
        }
        self.merges.on_clear();
        self.owner.store.clear();
        self.owner.suspend(|_| true);
        (self.era, self.is_ring_outdated) = (era, true);
    }

    fn beat(&mut self, now: Instant) {
        self.next_beat = now.next_multiple(BEAT);
        self.exclude_silent(now);
        self.review_absences(now);
        self.owner.redirect_queued();
        for _ in 0..SWEPT {
            self.swept = Partition::new(self.swept.number() + 1);
            self.owner.store.sweep(now, self.swept);
        }
    }

    /// Begins a round, if the ring is outdated.
    fn install_ring(&mut self) {
        if !core::mem::take(&mut self.is_ring_outdated) {
            return;
        }
        let others = self.links.iter().map(|(&run, link)| (run, link.rank));
        self.ring = Ring::new(self.era, others.chain([(self.me, self.rank)]));
        (self.round, self.is_agreed) = (self.round + 1, false);
        self.owner.install(self.me, &self.ring);
        let value_max = self.owner.store.value_max().min(VALUE_MAX) as u32;
        for run in Vec::from_iter(self.links.keys().copied()) {
            let (ring, details) = (self.ring.fingerprint, self.prepare_proposal(run));
            let proposal = Message::Propose { round: self.round, ring, rank: self.rank, value_max, details };
            let link = self.links.get_mut(&run).expect("it was listed just now");
            (link.proposed, link.has_accepted) = (link.sender.push(proposal), false);
        }
    }

    /// Accepts other members' proposals, and completes the agreement once all have accepted this member's.
    fn agree(&mut self, now: Instant, is_beat: bool, out: &mut Output) {
        let has_found_all = self.has_found_all(now, is_beat, out);
        self.install_ring();
        let is_hasty = self.owner.rules.lack(Mutant::SkipsAgreement);
        // Writes under the previous ring must reach their backups before a new owner looks for copies.
        if self.links.values().any(|link| link.sender.acked < link.proposed) && !is_hasty || !self.is_informed() {
            return;
        }
        self.accept_proposals();
        let has_lease = now < self.lease_end || self.links.is_empty();
        if !self.is_agreed
            && has_found_all
            && has_lease
            && self.links.values().all(|link| link.has_accepted || is_hasty)
        {
            (self.is_agreed, self.is_established, self.is_leased) = (true, true, true);
            self.end_merge(now);
            let is_blind = self.owner.rules.lack(Mutant::IgnoresMachines);
            let distance = |run| {
                Distance::between(
                    self.location,
                    self.links.get(&run).and_then(|link| link.location).filter(|_| !is_blind),
                )
            };
            self.owner.on_agreement(|partition| (self.copies > 1).then(|| self.ring.backup(partition, distance))?);
            out.finished.extend(
                self.clears.extract_if(.., |(_, has_begun)| *has_begun).map(|(call, _)| (call, Ok(Vec::new()))),
            );
        }
        // Only after an agreement is the next era number known to be unused.
        if self.is_agreed && !self.clears.is_empty() {
            self.clears.iter_mut().for_each(|(_, has_begun)| *has_begun = true);
            self.begin_era(self.era.saturating_add(1));
            self.agree(now, false, out);
        }
    }

    fn dispatch(&mut self, now: Instant) {
        self.calls.dispatch(now, |id, operation| {
            let (owner, operation) = (self.ring.owner(Partition::of(&operation.key))?, operation.clone());
            match self.links.get_mut(&owner) {
                // An operation that was never sent can still go to the next owner.
                Some(link) if link.sender.is_congested() || link.theirs.is_none() || link.heard + 3 * BEAT < now => {
                    return None;
                }
                Some(link) => _ = link.sender.push(Message::Request { id, operation }),
                None => self.owner.on_request(now, self.era, Request { from: owner, id, operation }, &mut self.links),
            }
            Some(owner)
        });
    }
}

impl Output {
    pub fn send(&mut self, to: RunId, bytes: Vec<u8>, may_be_lost: bool) {
        self.packets.push(Outgoing { to, bytes, may_be_lost });
    }
}
