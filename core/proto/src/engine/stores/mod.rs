//! The stores service: keeps this member's [`Catalog`] current, and proposes its edits.
//!
//! Each member that knows of stores publishes a [`Marker`] in its metadata, and fetches the catalog from a member whose
//! marker is ahead. A new catalog takes effect only after the [executor](crate::executor::stores) has stored it.
//!
//! | file | |
//! |---|---|
//! | `changes` | which edits are due |
//! | `deletions` | keeps deleted data from returning |
//! | `offer` | founds the stores of a new cluster of edition 2 |
//! | `proposal` | commits them through Raft |
//! | `calls` | the application's and the executor's interface |

mod calls;
mod changes;
mod deletions;
mod offer;
mod proposal;

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

pub use self::calls::{Chores, Saved, StoreStatus};
use self::proposal::Proposal;
use super::services::{Incoming, Service};
use super::{Engine, cx};
use bruit_base::cx::Cx;
use bruit_base::id::{CollectionId, NodeName, RunId};
use bruit_base::outbox::{Agreed, Outbox, Outgoing};
use bruit_base::rng::mix;
use bruit_base::sorted::{SortedMap, SortedSet};
use bruit_base::time::{Instant, Now};
use bruit_base::view::MemberState;
use bruit_base::wire::certificate::Role;
use bruit_data::replication::ack_messages;
use bruit_data::replication::catalog::{Catalog, Edit, Item};
use bruit_data::replication::enrollment::{Mutant, Rules};
use bruit_data::replication::messages::{CATALOG, start};
use bruit_gossip::membership::table::Entry;

/// How long a request for the catalog or a proposal may take before it is repeated, in gossip intervals. Not derived.
const RETRY: u32 = 5;

#[derive(Default)]
pub(super) struct Stores {
    /// Some member publishes a marker, or this one has the option or a catalog.
    pub is_active: bool,
    /// This voter offers to be a store.
    is_offering: bool,
    /// Some voter does, or has stores, and no voter is known not to.
    is_offered: bool,
    /// The offer has ended, but may still be on disk.
    must_withdraw: bool,
    catalog: Option<Arc<Catalog>>,
    rank: (u64, u64),
    /// A later catalog, which the executor has yet to store.
    next: Option<Arc<Catalog>>,
    disk: Disk,
    /// Every item was synchronized and fsynced here at this version of the catalog.
    synced: u64,
    /// The collections and logs that are open here, or were, and that stores may keep.
    opened: SortedMap<CollectionId, Opened>,
    /// The items that this member keeps open as a store.
    held: SortedSet<CollectionId>,
    /// An operator's edits that have not taken effect yet.
    requests: Vec<Edit>,
    proposal: Proposal,
    /// Why the executor or the last proposal has failed.
    failure: Option<String>,
    refusal: Option<String>,
    markers: Vec<Peer>,
    /// The members that have not applied the last deletion.
    stale: SortedSet<RunId>,
    is_behind: bool,
    /// The member table's `stores_version` at the last review.
    reviewed: u64,
    is_due: bool,
    pub deadline: Option<Instant>,
    /// The catalog may be requested or sent again from this time on.
    exchange_at: Instant,
    redial_at: Instant,
    has_chores: bool,
    /// Grows when the sessions must see a new census.
    pub version: u64,
    pub rules: Rules,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Disk {
    /// The driver runs no chores, so the member keeps full copies and is never a store.
    #[default]
    Unmanaged,
    Absent,
    /// The directory gets this identity once the cluster has stores.
    Blank(u64),
    Saved(u64),
}

#[derive(Debug)]
struct Opened {
    item: Item,
    /// The catalog's version at the opening, or the first one after it. A later deletion ends the session.
    since: Option<u64>,
}

/// What a member publishes. That of a client changes only with the [landmark](Catalog::landmark).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Marker {
    stance: Stance,
    landmark: u64,
    /// The [rank](Catalog::rank) of a store's catalog.
    rank: (u64, u64),
    identity: u64,
    synced: u64,
    /// The member has something open that no majority of the stores has copied yet.
    is_creating: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Stance {
    #[default]
    None,
    /// The cluster has stores, or this member's option names some.
    Declared,
    Offering,
}

impl Marker {
    fn of(entry: &Entry) -> Option<Marker> {
        ack_messages::read(entry.metadata.stores()?).ok()?
    }

    fn is_declared(&self) -> bool {
        self.stance == Stance::Declared
    }
}

/// A live member that publishes a marker.
#[derive(Debug)]
struct Peer {
    name: NodeName,
    run: RunId,
    marker: Marker,
}

/// The body of CATALOG.
#[derive(Debug, Serialize, Deserialize)]
enum Message<C> {
    /// Asks for the receiver's catalog, if it is ahead of this rank.
    Request((u64, u64)),
    Catalog(C),
}

/// Whether a message only asks for the catalog.
pub(super) fn is_request(bytes: &[u8]) -> bool {
    matches!(bytes.get(9..).map(ack_messages::read::<Message<()>>), Some(Ok(Some(Message::Request(_)))))
}

pub(super) struct StoresService;

impl Service for StoresService {
    fn on_message(&self, engine: &mut Engine, now: Now, message: &mut Option<Incoming<'_>>, out: &mut Outbox) {
        match *message {
            Some(Incoming::Catalog { from, body }) => engine.on_catalog_message(now, from, body, out),
            // A newcomer must learn of the stores before it can found a replica set.
            Some(Incoming::Newcomer { run }) => engine.send_catalog(now, run, out),
            _ => {}
        }
    }

    fn on_turn(&self, engine: &mut Engine, now: Now, out: &mut Outbox) {
        let (stores, version) = (&mut engine.stores, engine.members.stores_version());
        let is_new = core::mem::replace(&mut stores.reviewed, version) != version;
        let is_late = stores.deadline.is_some_and(|at| at <= now.mono);
        stores.is_active |= is_new;
        if stores.is_active && (core::mem::take(&mut stores.is_due) || is_new || is_late) {
            engine.review_stores(now, is_late, out);
        }
        if engine.stores.is_active && engine.stores.redial_at <= now.mono {
            engine.redial_stores(now, out);
        }
    }
}

impl Stores {
    /// Collects the voters' answers.
    pub fn observe(&mut self, events: &[Agreed]) {
        self.is_due |= self.proposal.observe(events) || self.is_active && events.contains(&Agreed::Voters);
    }

    /// The catalog, once it has stores.
    pub fn declared(&self) -> Option<&Arc<Catalog>> {
        self.catalog.as_ref().filter(|catalog| catalog.epoch > 0)
    }

    pub fn identity(&self) -> u64 {
        if let Disk::Saved(identity) = self.disk { identity } else { 0 }
    }

    /// The sessions must not see the member table, because it shows members that know of a deletion or a later epoch.
    pub fn is_behind(&self) -> bool {
        self.is_behind
    }

    fn latest(&self) -> Option<&Arc<Catalog>> {
        self.next.as_ref().or(self.catalog.as_ref())
    }

    fn offer(&mut self, catalog: Catalog) {
        if catalog.rank() > self.next.as_ref().map_or(self.rank, |next| next.rank()) {
            (self.next, self.is_active, self.is_due) = (Some(Arc::new(catalog)), true, true);
        }
    }
}

impl Engine {
    fn on_catalog_message(&mut self, now: Now, from: RunId, body: &[u8], out: &mut Outbox) {
        match ack_messages::read::<Message<Catalog>>(body) {
            Ok(Some(Message::Request(theirs))) if theirs < self.stores.rank => self.send_catalog(now, from, out),
            Ok(Some(Message::Catalog(catalog))) if catalog.is_valid() => self.stores.offer(catalog),
            Ok(Some(Message::Request(_)) | None) => {}
            _ => self.counters.malformed += 1,
        }
    }

    fn send_catalog(&mut self, now: Now, to: RunId, out: &mut Outbox) {
        if let Some(catalog) = self.stores.latest().cloned() {
            self.send_to_member(now, to, &Message::Catalog(&*catalog), out);
        }
    }

    fn send_to_member(&mut self, now: Now, to: RunId, message: &Message<&Catalog>, out: &mut Outbox) {
        let bytes = ack_messages::append(start(CollectionId(0), CATALOG), message);
        if self.must_be_there().is_ok() {
            self.queue_data(now, &[Outgoing { to, bytes, may_be_lost: false }], out);
        }
    }

    fn review_stores(&mut self, now: Now, is_late: bool, out: &mut Outbox) {
        self.read_markers();
        self.review_offers(now, out);
        let is_exchanging = self.exchange_catalog(now, out);
        let is_proposing = self.propose(now, out);
        self.publish_marker(now);
        let has_chores = self.has_store_chores();
        self.stores.has_chores |= has_chores && (is_late || self.stores.failure.is_none());
        let is_waiting = is_exchanging || is_proposing || has_chores;
        let pending = self.stores.deadline.filter(|_| !is_late);
        self.stores.deadline = is_waiting.then(|| pending.unwrap_or(now.mono + self.config.gossip_interval * RETRY));
    }

    /// Stores that have all restarted know no client, so the clients must call them, or their seeds if they have no
    /// catalog yet. The turns of the probes suffice as a timer.
    fn redial_stores(&mut self, now: Now, out: &mut Outbox) {
        self.stores.redial_at = now.mono + self.config.gossip_interval * (2 * RETRY - 1);
        // While its own probes fail, this member takes long to suspect anybody.
        let (is_missing, is_cut_off) = (self.has_store_majority() == Some(false), self.health() > 0);
        let is_doubted =
            |it: &&Entry| if it.is_live() { is_cut_off || it.status == MemberState::Suspect } else { is_missing };
        let is_store = |it: &&Entry| match &self.stores.catalog {
            Some(catalog) => catalog.has_name(&it.name),
            None => self.joining.contacts.is_seed(it.addr()),
        };
        let others = self.members.iter().map(|(_, it)| it).filter(|it| it.run != self.run() && self.is_staying());
        for (addr, run) in Vec::from_iter(others.filter(is_doubted).filter(is_store).map(|it| (it.addr(), it.run))) {
            self.joining.contacts.reconnect(cx!(self, now, out), &self.members, addr, run);
        }
    }

    fn read_markers(&mut self) {
        let (me, catalog) = (self.run(), self.stores.catalog.as_deref());
        let deleted_at = catalog.and_then(|catalog| catalog.deletions.last()).map_or(0, |&(_, version)| version);
        let (mut markers, mut stale) = (Vec::new(), SortedSet::new());
        for (_, entry) in self.members.iter().filter(|(_, it)| it.run != me && (it.is_live() || deleted_at > 0)) {
            let marker = Marker::of(entry);
            let may_write = self.role_in(entry) > Role::ReadOnly;
            // A read-only member publishes no marker.
            let landmark = marker.map_or(if may_write { 0 } else { u64::MAX }, |marker| marker.landmark);
            if landmark < deleted_at && !self.stores.rules.lack(Mutant::HearsStaleMembers) {
                stale.insert(entry.run);
            }
            if let Some(marker) = marker.filter(|_| entry.is_live() && may_write) {
                markers.push(Peer { name: entry.name.clone(), run: entry.run, marker });
            }
        }
        let is_behind = markers.iter().any(|peer| peer.marker.landmark > catalog.map_or(0, Catalog::landmark))
            && !self.stores.rules.lack(Mutant::HearsStaleMembers);
        let (stores, expected) = (&mut self.stores, self.config.stores.is_empty());
        let declares = |markers: &[Peer]| expected && markers.iter().any(|peer| peer.marker.is_declared());
        let is_news =
            (&stale, is_behind, declares(&markers)) != (&stores.stale, stores.is_behind, declares(&stores.markers));
        stores.version += u64::from(is_news);
        (stores.markers, stores.stale, stores.is_behind) = (markers, stale, is_behind);
    }

    /// Requests a later catalog, or sends this one to the stores that lack it. Returns whether either is outstanding.
    fn exchange_catalog(&mut self, now: Now, out: &mut Outbox) -> bool {
        let (stores, me) = (&self.stores, &self.members.local().name);
        let (catalog, rank) = (stores.catalog.as_deref(), stores.rank);
        let wants_all = catalog.is_none_or(|catalog| catalog.has_name(me)) || !self.due_edits().is_empty();
        let landmark = catalog.map_or(0, Catalog::landmark);
        let is_ahead = |peer: &&Peer| peer.marker.landmark > landmark || wants_all && peer.marker.rank > rank;
        let sources = Vec::from_iter(stores.markers.iter().filter(is_ahead).map(|peer| (peer.marker.rank, peer.run)));
        // Stores fetch it from each other, so this matters only for the first one.
        let is_known = stores.markers.iter().any(|peer| peer.marker.rank >= rank) && self.has_marked_stores();
        let names = catalog.filter(|_| !is_known).into_iter().flat_map(Catalog::names).filter(|&name| name != me);
        let lacking = Vec::from_iter(names.filter_map(|name| self.live_run(name)));
        let is_outstanding = !sources.is_empty() || !lacking.is_empty();
        if is_outstanding && stores.next.is_none() && stores.exchange_at <= now.mono {
            self.stores.exchange_at = now.mono + self.config.gossip_interval * (RETRY - 1);
            // Two sources, in case the one that is furthest ahead has just crashed.
            let turn = mix(self.rng.next_u64()) as usize;
            let chosen = [sources.iter().max(), turn.checked_rem(sources.len()).map(|at| &sources[at])];
            for to in SortedSet::from_iter(chosen.into_iter().flatten().map(|&(_, run)| run)) {
                self.send_to_member(now, to, &Message::Request(rank), out);
            }
            lacking.into_iter().for_each(|to| self.send_catalog(now, to, out));
        }
        is_outstanding
    }

    /// Whether all live members that the catalog names know that it does.
    fn has_marked_stores(&self) -> bool {
        let names = self.stores.catalog.iter().flat_map(|catalog| catalog.names());
        names
            .filter(|name| self.live_run(name).is_some())
            .all(|name| self.marker_of(name).is_some_and(|it| it.rank.0 > 0))
    }

    /// The marker of a live member, which may be this one.
    fn marker_of(&self, name: &NodeName) -> Option<Marker> {
        if *name == self.members.local().name {
            return Some(self.own_marker());
        }
        self.stores.markers.iter().find(|peer| peer.name == *name).map(|peer| peer.marker)
    }

    fn own_marker(&self) -> Marker {
        let (stores, is_named) = (&self.stores, self.is_named_store());
        Marker {
            stance: match stores.declared().is_some() || !self.config.stores.is_empty() {
                true => Stance::Declared,
                false if stores.is_offering => Stance::Offering,
                false => Stance::None,
            },
            landmark: stores.catalog.as_ref().map_or(0, |catalog| catalog.landmark()),
            rank: if is_named { stores.rank } else { (0, 0) },
            identity: stores.identity(),
            synced: if is_named { stores.synced } else { 0 },
            is_creating: self.is_creating(),
        }
    }

    fn publish_marker(&mut self, now: Now) {
        let marker = self.own_marker();
        let has_one = self.stores.catalog.is_some() || self.members.local().metadata.stores().is_some();
        if (marker.stance != Stance::None || has_one) && !self.is_read_only() {
            self.publish_stores(now, &ack_messages::append(Vec::new(), &marker));
        }
    }

    pub(super) fn is_named_store(&self) -> bool {
        self.stores.catalog.as_ref().is_some_and(|catalog| catalog.has_name(&self.members.local().name))
    }

    fn has_store_chores(&self) -> bool {
        self.has_unsaved_identity() || self.stores.next.is_some() || self.lacks_sync() || self.has_offer_to_erase()
    }

    fn has_unsaved_identity(&self) -> bool {
        matches!(self.stores.disk, Disk::Blank(_)) && (self.stores.catalog.is_some() || self.is_founder())
    }

    fn is_founder(&self) -> bool {
        (self.stores.is_offering || !self.stores.is_offered) && self.founders().contains(&self.members.local().name)
    }

    /// Whether this store has yet to open, close or synchronize something for the current catalog.
    fn lacks_sync(&self) -> bool {
        match self.is_named_store() && self.stores.identity() != 0 {
            true => self.stores.synced < self.stores.rank.0,
            false => !self.stores.held.is_empty(),
        }
    }

    /// The stores that the option names, or the voters while they offer to be.
    fn founders(&self) -> Vec<NodeName> {
        let are_voters = self.config.stores == "voters" || self.stores.is_offered;
        if are_voters { self.roster().seats.clone() } else { self.config.store_names().collect() }
    }
}
