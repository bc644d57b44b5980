//! What the application sees: members, views, events.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::engine::Engine;
use bruit_base::error::Code;
use bruit_base::id::{Peer, RunId, Version};
use bruit_base::outbox::Outbox;
use bruit_base::sorted::sort_by;
use bruit_base::time::{Duration, Instant, Now};
use bruit_base::view::{Event, EventKind, Member, MemberState, Meta, View, changed};
use bruit_base::wire::frame::{COMPRESSOR, Record};
use bruit_gossip::membership::hyparview::Hyparview;
use bruit_gossip::membership::table::{self, Entry, Members};

/// The minimum interval between warnings of one kind, which report conditions rather than events.
const WARN_AGAIN: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
pub(in crate::engine) enum Warning {
    UdpBlocked,
    Address,
    Refused,
    Held,
    Revoked,
    Forgery,
    /// A cache has dropped its entries.
    Cache,
    /// No seed accepts this node.
    Alone,
    /// The option `quorum` conflicts with the cluster.
    Quorum,
    /// Two quorum groups have met.
    Rival,
    /// `reset_voters` was refused.
    Reset,
    /// A reader has lost broadcasts.
    SlowReader,
    /// Claims were not released, and will expire with their lease.
    Claims,
    /// Ephemeral keys have expired with the lease.
    Ephemerals,
    /// The watches of agreed keys are cut off from the voters.
    Stale,
    /// The voters have started a new generation.
    Recovered,
    /// A voter's release is too old for the replicated state.
    Outgrown,
    /// This voter cannot write its store.
    VoterStore,
    /// This voter's store was rolled back.
    RolledBack,
    /// This member withholds its vote to protect its store.
    Abstention,
    /// This voter has no store, but other voters do.
    NoStore,
    /// The voters of a new cluster do not all offer to be stores.
    OfferEnded,
    /// A join handler has not seen all metadata.
    Admission,
    /// The voters are waiting for `reset_voters`.
    NeedsReset,
}

const WARNINGS: usize = Warning::NeedsReset as usize + 1;

/// The maximum number of members named in warnings per interval. Beyond that, the network is at fault.
const WARNED_OF_MAX: usize = 16;

/// The relation of a member to this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Relation {
    Local,
    Neighbour,
    Other,
}

impl Relation {
    fn of(members: &Members, overlay: &Hyparview, entry: &Entry) -> Relation {
        match () {
            () if entry.run == members.local().run => Relation::Local,
            () if overlay.is_neighbour(entry.run) => Relation::Neighbour,
            () => Relation::Other,
        }
    }
}

/// Member snapshots, cached by slot until the member changes. Caching starts with the first view.
#[derive(Debug, Default)]
pub(in crate::engine) struct Snapshots {
    kept: Vec<Option<Arc<Member>>>,
    are_kept: bool,
    /// Members that a warning has named, and when.
    warned_of: Vec<(Instant, RunId)>,
    /// Shared by the snapshots of all members without metadata.
    no_meta: Arc<Meta>,
}

impl Snapshots {
    fn of(&mut self, peer: Peer, entry: &Entry, relation: Relation) -> Arc<Member> {
        let slot = peer.slot as usize;
        if let Some(Some(kept)) = self.kept.get(slot) {
            return kept.clone();
        }
        let snapshot = Arc::new(snapshot_of(entry, relation, &self.no_meta));
        if self.are_kept {
            self.reserve(slot + 1);
            self.kept[slot] = Some(snapshot.clone());
        }
        snapshot
    }

    fn keep(&mut self, slots: usize) {
        self.are_kept = true;
        self.reserve(slots);
    }

    fn reserve(&mut self, slots: usize) {
        if self.kept.len() < slots {
            self.kept.reserve_exact((slots - self.kept.len()).max(self.kept.len() / 8));
            self.kept.resize(slots, None);
        }
    }

    /// Invalidates the snapshot of a member that changed, or whose slot was reused.
    pub fn forget(&mut self, peer: Peer) {
        if let Some(kept) = self.kept.get_mut(peer.slot as usize) {
            *kept = None;
        }
    }
}

/// What the application has been shown: snapshots of the member table, and warnings.
pub(in crate::engine) struct Views {
    /// Incremented by every change that an event reports.
    pub version: u64,
    cached: Option<Arc<View>>,
    pub snapshots: Snapshots,
    /// When each kind of warning was last issued.
    warned: [Option<Instant>; WARNINGS],
}

impl Engine {
    /// Counts every change that an event reports.
    pub fn view_version(&self) -> u64 {
        self.views.version
    }

    /// The current member list. It is cached until something changes, so round-trip times may be a second old.
    pub fn view(&mut self, now: Now) -> Arc<View> {
        let view = match self.views.cached.take().filter(|v| v.version == self.views.version) {
            Some(view) if now.mono.since(view.taken) < Duration::from_secs(1) => view,
            Some(view) => self.with_round_trips(now, &view),
            None => self.survey(now),
        };
        self.views.cached = Some(view.clone());
        view
    }

    /// The local member. A view caches a snapshot of every member, so a process with thousands of nodes should use
    /// this, [`Engine::state`] and [`Engine::live`] instead.
    pub fn local(&self) -> Member {
        snapshot_of(self.members.local(), Relation::Local, &self.views.snapshots.no_meta)
    }

    /// The state of one member. `None` if it is not listed.
    pub fn state(&self, name: &str) -> Option<MemberState> {
        self.members.get(self.members.find_name(name)?).map(|e| e.status)
    }

    fn with_round_trips(&self, now: Now, view: &View) -> Arc<View> {
        let entry = |run| self.members.find(run).and_then(|peer| self.members.get(peer));
        let rtt = view.members.iter().map(|m| entry(m.run).map_or(Duration::ZERO, |e| e.rtt.mean())).collect();
        Arc::new(View { version: view.version, taken: now.mono, members: view.members.clone(), rtt, local: view.local })
    }

    fn survey(&mut self, now: Now) -> Arc<View> {
        let (members, snapshots, overlay) = (&self.members, &mut self.views.snapshots, &self.broadcasts.overlay);
        snapshots.keep(members.slots());
        // Preallocate: growing the vector between snapshot allocations would fragment the heap.
        let mut rows: Vec<(Arc<Member>, Duration)> = Vec::with_capacity(members.slots());
        for (peer, entry) in members.iter() {
            rows.push((snapshots.of(peer, entry, Relation::of(members, overlay, entry)), entry.rtt.mean()));
        }
        sort_by(&mut rows, |a, b| a.0.name.cmp(&b.0.name));
        let local = rows.iter().position(|(m, _)| m.is_local).expect("we are always in our own table");
        let rtt = rows.iter().map(|&(_, rtt)| rtt).collect();
        let members = rows.into_iter().map(|(member, _)| member).collect();
        Arc::new(View { version: self.views.version, taken: now.mono, members, rtt, local })
    }

    /// One member as the application sees it.
    pub(in crate::engine) fn snapshot(&mut self, peer: Peer) -> Option<Arc<Member>> {
        let entry = self.members.get(peer)?;
        Some(self.views.snapshots.of(peer, entry, Relation::of(&self.members, &self.broadcasts.overlay, entry)))
    }

    /// Whether the run is a live member that uses the same compressor as this node.
    pub fn unpacks(&self, run: RunId) -> bool {
        let entry = self.members.find(run).and_then(|peer| self.members.get(peer));
        let own = self.members.local().traits().flags & COMPRESSOR;
        own != 0 && entry.is_some_and(|entry| entry.is_live() && entry.traits().flags & COMPRESSOR == own)
    }

    /// Updates a member's entry and invalidates its snapshot. Use it for any field that the snapshot exposes.
    pub(in crate::engine) fn change<T>(&mut self, peer: Peer, change: impl FnOnce(&mut Entry) -> T) -> Option<T> {
        self.views.snapshots.forget(peer);
        let result = self.members.update(peer, change);
        if self.identities.is_on() && peer == self.members.me() {
            self.sign_own_entry();
        }
        result
    }

    /// Called when a member enters or leaves the active view.
    pub(in crate::engine) fn on_neighbour_change(&mut self, run: RunId) {
        self.members.find(run).into_iter().for_each(|peer| self.views.snapshots.forget(peer));
        self.views.invalidate();
    }

    pub(in crate::engine) fn report(
        &mut self,
        kind: EventKind,
        peer: Peer,
        before: Option<Arc<Member>>,
        out: &mut Outbox,
    ) {
        self.views.invalidate();
        let member = self.snapshot(peer);
        let mut event = Event::new(kind, self.views.version);
        if let (Some(before), Some(member)) = (&before, &member) {
            event.changed = difference(before, member);
        }
        event.member = member;
        event.before = before;
        out.events.push(event);
    }
}

impl Views {
    pub(in crate::engine) fn new() -> Views {
        Views { version: 1, cached: None, snapshots: Snapshots::default(), warned: Default::default() }
    }

    /// Records a change to the member table that the application can see.
    pub(in crate::engine) fn invalidate(&mut self) {
        self.version += 1;
        self.cached = None;
    }

    /// A snapshot of a joiner that is not listed yet.
    pub(in crate::engine) fn joiner_snapshot(&self, now: Now, record: &Record<'_>) -> Arc<Member> {
        let mut entry = table::entry(record, Engine::name(record), MemberState::Alive, now.mono);
        entry.metadata.apply(now.mono, Version(0), record.version, true, record.state);
        Arc::new(snapshot_of(&entry, Relation::Other, &self.snapshots.no_meta))
    }

    pub(in crate::engine) fn conflict(&mut self, winner: &Entry, out: &mut Outbox) {
        let mut event = Event::new(EventKind::Conflict, self.version);
        let text = alloc::format!(
            "{} runs at {} with a higher epoch; this node has stopped sending",
            winner.name,
            winner.addr()
        );
        event.member = Some(Arc::new(snapshot_of(winner, Relation::Other, &self.snapshots.no_meta)));
        out.events.push(event.text(text));
    }

    pub(in crate::engine) fn warn(&mut self, now: Now, sort: Warning, text: impl FnOnce() -> String, out: &mut Outbox) {
        if self.warned[sort as usize].is_none_or(|at| now.mono.since(at) >= WARN_AGAIN) {
            self.report_warning(now, sort, text(), out);
        }
    }

    /// Warns without a rate limit.
    #[cold]
    pub(in crate::engine) fn report_warning(&mut self, now: Now, sort: Warning, text: String, out: &mut Outbox) {
        self.warned[sort as usize] = Some(now.mono);
        let mut event = Event::new(EventKind::Warning, self.version).text(text);
        if matches!(sort, Warning::Refused) {
            event.status = Code::Refused as i32;
        }
        out.events.push(event);
    }

    /// Warns that TCP does not reach a member. Rate-limited per member.
    pub(in crate::engine) fn warn_of(&mut self, now: Now, run: RunId, text: impl FnOnce() -> String, out: &mut Outbox) {
        let warned = &mut self.snapshots.warned_of;
        warned.retain(|&(at, _)| now.mono.since(at) < WARN_AGAIN);
        if warned.len() < WARNED_OF_MAX && warned.iter().all(|&(_, of)| of != run) {
            warned.push((now.mono, run));
            out.events.push(Event::new(EventKind::Warning, self.version).text(text()));
        }
    }
}

fn snapshot_of(entry: &Entry, relation: Relation, no_meta: &Arc<Meta>) -> Member {
    let meta = entry.metadata.meta();
    Member {
        name: entry.name.clone(),
        state: entry.status,
        address: entry.addr(),
        epoch: entry.epoch,
        run: entry.run,
        incarnation: entry.incarnation,
        since: entry.since,
        protocol: entry.protocol.into(),
        app_version: entry.app_version,
        meta: if meta.is_empty() { no_meta.clone() } else { Arc::new(meta) },
        is_local: relation == Relation::Local,
        is_neighbour: relation == Relation::Neighbour,
    }
}

/// The fields in which two snapshots of a member differ.
fn difference(before: &Member, after: &Member) -> u32 {
    let bit = |differs: bool, bit: u32| if differs { bit } else { 0 };
    bit(before.state != after.state, changed::STATE)
        | bit(before.meta != after.meta, changed::META)
        | bit(before.address != after.address, changed::ADDRESS)
        | bit(before.epoch != after.epoch, changed::EPOCH)
        | bit(before.incarnation != after.incarnation, changed::INCARNATION)
}
