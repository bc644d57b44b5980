//! What the engine contributes to replica sets: the [`Census`], answers to newcomers, and a hold on `leave`.
//!
//! Any member answers LIST, whether or not it has the collection open, because only the member table remembers dead
//! replicas.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::engine::services::{Incoming, is_minimal};
use crate::engine::{Engine, cx};
use bruit_base::cx::Cx;
use bruit_base::id::RunId;
use bruit_base::message::{Body, DATA_TOPIC, Delivery};
use bruit_base::outbox::{Outbox, Via};
use bruit_base::rng::mix;
use bruit_base::sorted::{SortedMap, SortedSet, sort_by, sort_by_key};
use bruit_base::time::{Duration, Instant, Now, nanos};
use bruit_base::view::MemberState;
use bruit_base::wire::cache;
use bruit_base::wire::certificate::Role;
use bruit_base::wire::frame::{HAS_STORES, ItemKind, LISTS_REPLICAS, Traits};
use bruit_data::crdt::messages::{self, CollectionId};
use bruit_data::replication::absentees::Dead;
use bruit_data::replication::ack_messages::{self, Inquiry, StoreKey, Testimony};
use bruit_data::replication::census::{Census, Listed, Seeds, Standing, Witness};
use bruit_data::replication::holdings::CopyState;
use bruit_data::replication::holdings::Holdings;
use bruit_data::replication::messages::CATALOG;
use bruit_data::replication::replica_set::{Record, SEATS_MAX};
use bruit_gossip::membership::table::Entry;
use bruit_gossip::messaging::lanes::LaneItem;

/// How many seeds a newcomer asks, and how many of the oldest members, whose tables go back the furthest. Not derived.
const WITNESSES: usize = 3;

/// The maximum backoff for contacting seeds and lost members while writes wait for a replica. Not derived.
const SEEK_EVERY: Duration = Duration::from_secs(1);

/// The maximum number of listed members that a redial contacts. Not derived.
const REDIALED_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct CensusState {
    /// The stored collections and logs whose replicas the member table may not list.
    stores: SortedSet<StoreKey>,
    /// When the address of a replica last refused a connection.
    refusals: SortedMap<RunId, Instant>,
    refusals_seen: u64,
    redial_began: Option<Instant>,
    hold: Hold,
}

/// Whether a leave waits for the replicas to hand over their data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Hold {
    #[default]
    Released,
    Held,
    /// Released, but some of this node's writes were lost.
    Failed,
}

impl Engine {
    /// Advertises that this node answers LIST. Call it before the start, or newcomers treat the node as an earlier
    /// release.
    pub fn offer_replica_lists(&mut self) {
        self.add_flags(LISTS_REPLICAS);
    }

    pub(in crate::engine) fn add_flags(&mut self, added: u64) {
        self.change_flags(|flags| flags | added);
    }

    pub(in crate::engine) fn change_flags(&mut self, change: impl FnOnce(u64) -> u64) {
        self.change(self.members.me(), |entry| {
            let Traits { protocol_min, flags, max_message, .. } = entry.traits();
            let flags = change(flags);
            entry.set_traits(Traits { protocol_min, flags, max_message, extension: &[], proof: &[] });
        });
    }

    /// Records whether this node has a stored copy whose replica set may include unlisted members. While that copy is
    /// closed, newcomers are told that a set exists.
    pub fn set_stored(&mut self, key: StoreKey, is_stored: bool) {
        if is_stored {
            self.open.census.stores.insert(key);
            self.open.holders.own_stores.get_mut(&key).into_iter().for_each(|state| *state = CopyState::Idle);
        } else {
            self.open.census.stores.remove(&key);
        }
    }

    pub fn is_stored(&self, key: StoreKey) -> bool {
        self.open.census.stores.contains(&key)
    }

    /// Changes whenever [`Engine::replicas`] or [`Engine::census`] may have changed. `None` while the node is still
    /// fetching the member table.
    pub fn replicas_version(&self) -> Option<u64> {
        let has_table = || self.joining.contacts.has_table() && !self.joining.contacts.is_entering();
        (self.has_first_view() || has_table()).then(|| {
            let changes = self.members.replicas_version()
                + self.counters.forgets
                + self.open.census.refusals_seen
                + self.open.exits.count
                + self.stores.version
                + u64::from(self.has_first_view());
            let forget_dead = self.config.forget_dead.as_secs();
            let redial = self.redialed_at().map_or(0, |at| mix(nanos(at.since(Instant::ZERO))));
            mix(changes ^ mix(self.joining.contacts.seeds_fingerprint() ^ forget_dead ^ redial)) >> 1
        })
    }

    /// Whether the sessions must wait for the catalog before they see the member table: all, and those that have not
    /// seen it yet.
    pub fn awaits_catalog(&self) -> (bool, bool) {
        (self.stores.is_behind(), self.catalog().is_none() && self.expects_stores())
    }

    /// Whether a replica can tell from the member table that it is alone. A leaving node cannot wait for its view to
    /// settle.
    pub fn has_first_view(&self) -> bool {
        self.settled().is_some() || self.is_closing()
    }

    pub fn census(&self, now: Now) -> Arc<Census> {
        let me = self.members.local();
        let matters = |entry: &&Entry| entry.run != me.run && !self.is_past_client(entry);
        let others = || self.members.iter().map(|(_, entry)| entry).filter(matters);
        let mut members: Vec<Listed> = others().map(|entry| self.listed(entry)).collect();
        sort_by(&mut members, |a, b| a.name.cmp(&b.name));
        let mut live: Vec<&Entry> = others().filter(|entry| entry.is_live()).collect();
        sort_by_key(&mut live, |entry| (entry.epoch, entry.run));
        let (oldest, younger) = live.split_at(live.len().min(WITNESSES));
        let is_seed = |entry: &Entry| self.joining.contacts.is_seed(entry.addr());
        let seeds = younger.iter().filter(|entry| is_seed(entry)).take(WITNESSES);
        let witness = |entry: &&Entry| Witness {
            run: entry.run,
            can_answer: entry.traits().flags & LISTS_REPLICAS != 0,
            is_seed: is_seed(entry),
        };
        Arc::new(Census {
            taken_at: now.mono,
            me: self.listed(me),
            members,
            forgotten: self.departed.forgotten.runs(now.mono).collect(),
            exits: self.open.exits.proven.iter().copied().collect(),
            replaced: self.replaced_replicas(),
            departed: self.departed_holders().collect(),
            seeds: self.seeds_reached(),
            redialed_at: self.redialed_at(),
            witnesses: oldest.iter().chain(seeds).map(witness).collect(),
            forget_dead: self.config.forget_dead,
            join_timeout: self.config.join_timeout,
            stores: self.catalog().map(|catalog| (catalog.clone(), self.stores.identity())),
        })
    }

    /// The member table can list thousands of these, and no replica depends on them.
    fn is_past_client(&self, entry: &Entry) -> bool {
        entry.has_left()
            && self.catalog().is_some_and(|catalog| !catalog.has_name(&entry.name))
            && entry.traits().flags & HAS_STORES == 0
            && Holdings(entry.metadata.holdings()).stores().next().is_none()
    }

    fn listed(&self, entry: &Entry) -> Listed {
        let &Entry { run, epoch, status, .. } = entry;
        let state = if entry.is_live() && self.open.exits.has(run) { MemberState::Dead } else { status };
        // A member that returns as a read-only or minimal one has given up its seats.
        let holds_nothing = self.role_in(entry) == Role::ReadOnly || is_minimal(entry);
        let state = if holds_nothing && run != self.run() { MemberState::Left } else { state };
        let refused_at = self.open.census.refusals.get(&run).copied();
        let (version, lists_replicas) = (entry.metadata.have(), entry.traits().flags & LISTS_REPLICAS != 0);
        let (is_resumed, holdings) = (entry.traits().flags & HAS_STORES != 0, Holdings(entry.metadata.holdings()));
        Listed {
            name: entry.name.clone(),
            run,
            epoch,
            state,
            version,
            refused_at,
            lists_replicas,
            is_resumed,
            holdings,
        }
    }

    fn replaced_replicas(&self) -> Vec<RunId> {
        let is_dead_replica = |entry: &&Entry| entry.status == MemberState::Dead && entry.metadata.is_replica();
        let mut dead = self.members.gone().map(|(_, entry)| entry).filter(is_dead_replica).peekable();
        if self.expects_stores() || dead.peek().is_none() {
            return Vec::new();
        }
        let taken = SortedSet::from_iter(self.members.live().map(|(_, entry)| entry.addr()));
        dead.filter(|entry| taken.contains(&entry.addr())).map(|entry| entry.run).collect()
    }

    fn dead_replicas(&self, id: CollectionId, key: Option<StoreKey>, is_asked: bool) -> Option<Dead> {
        let has_open = |entry: &&Entry| entry.metadata.collections().any(|(open, _)| open == id);
        let gone = self.members.gone().map(|(_, entry)| entry).filter(|entry| !entry.has_left());
        let live = self.members.live().map(|(_, entry)| entry).take_while(|_| is_asked);
        let mut replicas = gone.chain(live).filter(has_open).take(SEATS_MAX).peekable();
        if replicas.peek().is_none() && !is_asked {
            return None;
        }
        let (replaced, mut dead) = (self.replaced_replicas(), Dead::default());
        for entry in replicas {
            let has_exited = self.open.census.refusals.contains_key(&entry.run)
                || self.open.exits.proven.iter().any(|exit| exit.run == entry.run)
                || replaced.contains(&entry.run);
            let list = match key.and_then(|key| Holdings(entry.metadata.holdings()).state_of(key)) {
                _ if entry.is_live() => &mut dead.silent,
                Some(_) => &mut dead.stored,
                None if has_exited => &mut dead.exited,
                None => &mut dead.silent,
            };
            list.push(entry.name.as_str().into());
        }
        Some(dead)
    }

    fn seeds_reached(&self) -> Seeds {
        let seeds = self.joining.contacts.count_seeds(&self.members);
        let own = usize::from(seeds.has_own);
        let has_majority =
            (seeds.reached + own) * 2 > seeds.others + own && !self.joining.contacts.is_half_joined(&self.members);
        let standing = if seeds.others == 0 || has_majority && seeds.reached + own > 1 {
            Standing::Rooted
        } else if has_majority {
            Standing::Anchored
        } else if seeds.reached > 0 || self.joining.contacts.has_table() {
            Standing::Joined
        } else {
            Standing::Unjoined
        };
        Seeds {
            standing,
            has_any: seeds.others > 0,
            has_silent: seeds.has_silent,
            has_unheard: seeds.reached < seeds.others,
            is_calling: self.joining.contacts.is_calling() || !self.has_first_view(),
        }
    }

    /// Routes a data message to the replicas, unless it is for a cache, or the engine handles it itself (HOLDER and
    /// LIST).
    pub(in crate::engine) fn on_data(&mut self, now: Now, mut delivery: Delivery, out: &mut Outbox) {
        if cache::Packet::is_one(delivery.body.data()) {
            return self.on_cache_packet(now, delivery.run, delivery.body.data(), out);
        }
        if let Some([messages::HOLDER, notice @ ..]) = delivery.body.data().get(8..) {
            return self.on_holder_notice(now, delivery.run, notice);
        }
        if let Some([CATALOG, body @ ..]) = delivery.body.data().get(8..) {
            let mut message = Some(Incoming::Catalog { from: delivery.run, body });
            return self.each_service(|service, engine| service.on_message(engine, now, &mut message, out));
        }
        if !self.stores.admit(&mut delivery) || self.pace_pages(now, &delivery, out) {
            return;
        }
        let Some((id, rest)) = messages::asks_for_list(delivery.body.data()) else { return out.data.push(delivery) };
        let mut message = Some(Incoming::Newcomer { run: delivery.run });
        self.each_service(|service, engine| service.on_message(engine, now, &mut message, out));
        let Some(to) = self.route_to(delivery.run, Via::Datagram).filter(|_| self.must_be_there().is_ok()) else {
            return;
        };
        let (inquiry, seeks_dead) = ack_messages::read_both::<Inquiry, ()>(rest).unwrap_or_default();
        if seeks_dead.is_some() && self.open.census.redial_began.is_none_or(|at| at + SEEK_EVERY <= now.mono) {
            self.seek_replicas(now, Some(now.mono), out);
        }
        let replicas = self.members.iter().filter(|(_, entry)| !entry.has_left()).filter_map(|(_, entry)| {
            let (_, writer) = entry.metadata.collections().find(|(open, _)| *open == id)?;
            Some(Record::new(&self.listed(entry), writer))
        });
        // Check only logs: an open collection may be merely parked, and opening its store removes it from `stores`.
        let is_open = self.open.logs.iter().any(|(open, _)| *open == id);
        let key = inquiry.map(|Inquiry { store }| store);
        let is_stored = key.is_some_and(|key| self.is_stored(key) || self.open.holders.is_unlisted);
        let holders = key.map(|key| self.name_holders(key)).unwrap_or_default();
        let testimony = Testimony {
            standing: self.seeds_reached().standing,
            has_closed_store: is_stored && !is_open,
            set: replicas.take(SEATS_MAX).collect(),
            parking_space: self.parking_space() as u64,
        };
        let bytes = ack_messages::append(messages::listed(id), &testimony);
        let bytes = match self.dead_replicas(id, key, seeks_dead.is_some()) {
            Some(dead) => ack_messages::append(ack_messages::append(bytes, &holders), &dead),
            None if holders.is_empty() => bytes,
            None => ack_messages::append(bytes, &holders),
        };
        let lane_item = LaneItem { kind: ItemKind::MESSAGE, id: 0, status: 0, body: Body::read(DATA_TOPIC, &bytes) };
        self.try_send_item(now, to, lane_item, out);
    }

    /// Records that an address refuses connections, so that neither a hand-over nor a farewell waits for a member
    /// there. The member stays in the replica set.
    ///
    /// Any member counts: it may have crashed before its metadata showed what it had opened.
    pub(in crate::engine) fn note_refusing_replica(&mut self, now: Now, addr: SocketAddr) {
        let needs_all = self.has_anything_open() || !self.is_staying();
        let is_there =
            |entry: &Entry| !entry.has_left() && entry.is_at(addr) && (needs_all || entry.metadata.is_replica());
        for (_, entry) in self.members.iter().filter(|(_, entry)| is_there(entry)) {
            self.open.census.refusals.retain(|&run, _| self.members.find(run).is_some());
            self.open.census.refusals.insert(entry.run, now.mono);
            self.open.census.refusals_seen += 1;
        }
    }

    // --- leaving ---

    /// Makes the next [`Engine::leave`] wait for [`Engine::end_hand_over`], within its timeout.
    pub fn await_hand_over(&mut self) {
        self.open.census.hold = Hold::Held;
    }

    /// Caps the reconnect backoff, so that it does not outlast a hand-over. Call it repeatedly while a hand-over waits
    /// for a replica.
    ///
    /// With `redial`, it also contacts the seeds and the dead replicas immediately, unless it has done so since that
    /// time. A restarted member without seeds would not find this node by itself.
    pub fn seek_replicas(&mut self, now: Now, redial: Option<Instant>, out: &mut Outbox) {
        self.joining.contacts.call_again_by(now.mono + SEEK_EVERY);
        if redial <= self.open.census.redial_began || self.must_be_there().is_err() {
            return;
        }
        self.open.census.redial_began = redial.max(Some(now.mono));
        let may_have_restarted = |entry: &&Entry| {
            entry.metadata.is_replica() && self.listed(entry).state == MemberState::Dead
                || entry.is_live() && self.joining.contacts.is_seed(entry.addr())
        };
        let called = self.members.iter().map(|(_, entry)| entry).filter(may_have_restarted).take(REDIALED_MAX);
        for (addr, run) in Vec::from_iter(called.map(|entry| (entry.addr(), entry.run))) {
            self.joining.contacts.reconnect(cx!(self, now, out), &self.members, addr, run);
        }
        self.joining.contacts.redial_seeds(now.mono, &self.config);
        self.finish(now, out);
    }

    fn redialed_at(&self) -> Option<Instant> {
        self.open.census.redial_began.filter(|_| self.joining.contacts.is_idle())
    }

    /// Whether the run has exited, or its address has refused a connection at or after `since`.
    pub(in crate::engine) fn is_down_since(&self, run: RunId, since: Instant) -> bool {
        self.open.exits.has(run) || self.open.census.refusals.get(&run).is_some_and(|&at| at >= since)
    }

    pub fn has_anything_open(&self) -> bool {
        !self.open.collections.is_empty() || !self.open.logs.is_empty()
    }

    /// When a leave stops waiting for the replicas, or `now` if it has stopped. `None` unless their verdicts are
    /// outstanding.
    pub fn hand_over_deadline(&self, now: Instant) -> Option<Instant> {
        self.is_handing_over().then(|| self.leave.closing_ends_at().unwrap_or(now))
    }

    /// Resumes the leave. With `has_lost_writes`, the leave ends with `E_TIMEOUT`.
    pub fn end_hand_over(&mut self, now: Now, has_lost_writes: bool, out: &mut Outbox) {
        self.open.census.hold = if has_lost_writes { Hold::Failed } else { Hold::Released };
        if self.is_closing() {
            self.finish(now, out);
        }
    }

    pub(in crate::engine) fn is_handing_over(&self) -> bool {
        self.open.census.hold == Hold::Held
    }

    /// Also true if the leave timed out before the replicas reported.
    pub fn has_lost_writes(&self) -> bool {
        self.open.census.hold != Hold::Released
    }
}
