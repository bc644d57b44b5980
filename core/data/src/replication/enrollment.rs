//! How one replica learns its [`ReplicaSet`], keeps it current, and stores it.
//!
//! ```text
//! newcomer ──a settled replica answers, it has a stored set with others in it, or it may found one──▶ settled
//! ```
//!
//! Sets travel with ASK and HAVE whenever their digests differ. Besides the questions of writers, a replica asks one
//! peer after a change and while seats are absent, and polls all peers before it lets a seat expire: the failure
//! detector alone would report a majority for a while on the small side of a partition.
//!
//! Once the cluster has declared [`Stores`], they are the set, and none of this applies.

mod holders;
mod obstacle;

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::absentees::{Absentees, Dead};
use super::ack_messages::{self, Remembered, StoreKey, Testimony};
use super::census::{Census, Listed, Standing};
use super::founding::Founding;
use super::holdings::{CopyState, Retention};
use super::messages::CollectionId;
use super::replica_set::{Record, ReplicaSet};
use super::stores::Stores;
use super::version_vector::Writer;
use crate::replication::peers::ReplicaPeer;
use bruit_base::id::{NodeName, RunId};
use bruit_base::mutation::mutants;
use bruit_base::rng::mix;
use bruit_base::sorted::{SortedSet, sort_by_key};
use bruit_base::time::{Duration, Instant, earliest};
use bruit_base::view::MemberState;
use bruit_base::wire::cursor::{Malformed, Read};

/// A newcomer asks this many replicas at first, and [`ASKED_BEFORE_FOUNDING`] if those are newcomers too. Not derived.
const ASKED_FIRST: usize = 2;
const ASKED_BEFORE_FOUNDING: usize = 16;

/// Delays in units of `patience`: until a change is compared with a peer, between comparisons while a seat is absent,
/// at most between a newcomer's rounds, and for the answers to a poll. Not derived.
const AFTER_CHANGE: u32 = 5;
const WHILE_ABSENT: u32 = 25;
const LEARNING_MAX: u32 = 16;
const POLL: u32 = 4;

/// How long a newcomer in a crowd leaves the founding to others, in units of `patience`. Not derived.
const DEFERENCE: u32 = 40;

/// Comparisons for an absent seat back off to this interval while the peers do not change. Not derived.
const ABSENT_BACKOFF_MAX: Duration = Duration::from_secs(10);

/// After a partition members return one by one. For this long, the first ones do not expire the seats of the rest. Not
/// derived.
const HEALING: Duration = Duration::from_secs(30);

mutants! {
    /// A newcomer mistakes the replicas that it happens to see for the whole set.
    FoundsBlindly,
    /// The stored set is ignored.
    ForgetsStoredSet,
    /// Absent seats expire without a majority.
    ExpiresInMinority,
    /// A replica that leaves still counts as a copy.
    CountsWhileLeaving,
    /// A newcomer founds a set although another member has a stored copy.
    IgnoresClosedStores,
    /// Acknowledgements do not wait until a grown set is on disk.
    AcksBeforeStoring,
    /// A hand-over succeeds when no other replica is reachable.
    LeavesUnheard,
    /// Like `LeavesUnheard`, but only if the replica has not written.
    ReaderLeavesSilently,
    /// A hand-over waits for members that refuse connections.
    IgnoresRefusals,
    /// A crashed replica is treated as having left, once its seat is vacated.
    ForgetsCrash,
    /// A leaving replica cannot interrupt a fetch from a crashed one.
    AwaitsStalledSource,
    /// The last replica does not look for restarted members.
    NeverRedials,
    /// A member whose own replica is closing is not asked to park.
    SkipsClosingPeers,
    /// A member that closes the last replica never parks it itself.
    ParksOnlyElsewhere,
    /// The last replica parks nothing.
    NeverParks,
    /// A durable wait counts copies in memory.
    AcksUnsynced,
    /// An interrupted catch-up does not wait for its source.
    AwaitsNoSource,
    /// A partial copy becomes complete without a report.
    HidesShortfall,
    /// A restart treats a partial copy as complete.
    ForgetsBacklog,
    /// A newcomer that fetches a partial copy treats it as complete.
    SendsNoBacklog,
    /// A parked copy that has received no page counts as complete.
    ParksWithoutBacklog,
    /// A copy that settled while the earlier replicas were down counts as complete.
    ForgetsUnreached,
    /// A copy that settles before a seed has answered neither warns nor fetches later.
    IgnoresSilentSeed,
    /// The first synchronization ends although the earlier replicas are paused, cut off or closed.
    OpensWithoutUnreached,
    /// Newcomers complete each other before a witness has named the dead replicas.
    OutrunsWitnesses,
    /// The first synchronization ends at a member that has not found its cluster.
    OpensAlone,
    /// A store that has been cut off opens from its own copy.
    OpensStaleStore,
    /// Writes that a broadcast and one comparison have missed wait for the next `sync_interval`.
    NeverFollowsUp,
    /// A member that has left with a stored copy is forgotten.
    ForgetsHolders,
    /// New members are not told of the holders.
    InheritsNoHolders,
    /// A newcomer founds a set although another one waits for a holder.
    IgnoresOtherNewcomers,
    /// After a restart, a copy that has never learned the set counts as a holder's.
    TrustsNewCopy,
    /// A newcomer ignores the members that have closed their stored copies.
    OverlooksClosers,
    /// A copy that waits for a holder counts as a replacement for the holder's.
    HidesProvisionalCopy,
    /// A stale copy replaces a holder that it has not met since.
    ReplacesUnseenHolders,
    /// A replica acknowledges events of which it has only a gap.
    AcksGaps,
    /// A source sends a page again although its link still carries it.
    ResendsPages,
    /// A source serves the rest of a request that was replaced or canceled.
    SendsUnwantedPages,
    /// A closed session ends while its data is still on the way to a replica.
    ClosesDuringTransfer,
    /// A store's answer counts in any epoch.
    IgnoresEpochs,
    /// A store that has lost its directory counts as before.
    CountsEmptiedStore,
    /// An opening synchronizes with one store.
    SyncsWithOneStore,
    /// A store that opens asks only a majority.
    SyncsWithFewest,
    /// A client counts as a copy.
    CountsClients,
    /// A change of the stores does not wait for the copies.
    ChangesStoresAtOnce,
    /// A joint epoch keeps waiting for new stores that have lost their directories.
    NeverJoinsAgain,
    /// Members that have missed a deletion still share that item.
    HearsStaleMembers,
}

#[derive(Debug)]
pub struct Enrollment {
    writer: Writer,
    patience: Duration,
    /// The members that are listed with the collection open, sorted by name. `None` until the first view is complete.
    peers: Option<Vec<ReplicaPeer>>,
    peers_changed_at: Instant,
    first_peers_at: Instant,
    /// `None` if the driver has no membership layer. Then the peers are the whole set.
    census: Option<Arc<Census>>,
    /// The census differs from the previous one in its members or seeds.
    is_view_new: bool,
    set: ReplicaSet,
    /// The members of the set that are not live peers.
    missing: Vec<NodeName>,
    holders: Vec<NodeName>,
    /// The missing stores that were down when this opening settled without a complete replica.
    unheard: Vec<NodeName>,
    absentees: Absentees,
    /// The key under which a member would store this collection or log.
    pub store_key: StoreKey,
    /// `None` for a collection.
    pub retention: Option<Retention>,
    /// During the hand-over of a log: the least retention that keeps all of this copy.
    pub needed: Option<Retention>,
    /// A peer that has died. It is remembered beyond its seat and its entry in the member table, while no other peer is
    /// live.
    crashed: Option<NodeName>,
    stage: Stage,
    /// The live peers that have answered since the stage or the poll began.
    answered: Vec<RunId>,
    /// When to ask the next peer, and how many were asked.
    ask_at: Option<Instant>,
    rounds: u32,
    /// When to start the next poll for expiry.
    poll_at: Option<Instant>,
    /// Since when a majority of the set has been live.
    majority_since: Option<Instant>,
    /// Rate limit: until this time, no peer is sent this set in reply to its own.
    reply_at: Instant,
    storage: Storage,
    /// The set's growth that is known to be on disk. `u64::MAX` if nothing waits for that.
    stored_growth: u64,
    /// The set is stored, so only its members get acknowledgements.
    is_durable: bool,
    /// The replica started with data or a set from its store.
    is_resumed: bool,
    /// Its stored copy began while the only store was away, or has never learned the set.
    pub is_partial: bool,
    /// A program waits for this copy, which is empty and has not reached the earlier replicas.
    pub is_blank: bool,
    /// The version of its notes, which are stored until it has learned the set.
    notes_version: u64,
    has_founded: bool,
    /// What other members have been told of its stored copy.
    published: CopyState,
    /// An earlier opening had learned the set, and stored it.
    has_learned_before: bool,
    /// Its store may have writes of other members, so even an empty set is worth storing.
    was_shared: bool,
    /// Set if declared stores may keep this collection or log: its ID, and whether this replica is in `data_dir`.
    pub storable: Option<(CollectionId, bool)>,
    stores: Option<Box<Stores>>,
    /// It was a replica before the cluster had stores, so it may have writes of other members that they lack.
    is_former: bool,
    pub rules: Rules,
}

#[derive(Debug)]
enum Stage {
    Newcomer(Box<Founding>),
    Settled,
    /// Settled, and polling for a majority to vacate the seats that have been absent since `before`.
    Polling {
        before: Instant,
    },
}

#[derive(Debug)]
enum Storage {
    /// The set's version and whether it was settled, as last stored.
    Current(u64, bool),
    /// The replica is leaving, and stores only this. Members that stop together must still remember each other when
    /// they restart.
    Final { record: Vec<u8>, is_unsaved: bool },
}

/// A message that the replica has to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Errand {
    Ask(RunId),
    /// Like `Ask`, but includes this replica's set.
    Tell(RunId),
    AskWitness(RunId),
    /// Like `AskWitness`, and the witness also dials the dead replicas, to learn whether they have exited.
    AskAboutDead(RunId),
}

impl Enrollment {
    pub fn new(writer: Writer, patience: Duration) -> Enrollment {
        Enrollment {
            writer,
            patience,
            peers: None,
            peers_changed_at: Instant::ZERO,
            first_peers_at: Instant::ZERO,
            census: None,
            is_view_new: false,
            set: ReplicaSet::default(),
            missing: Vec::new(),
            holders: Vec::new(),
            unheard: Vec::new(),
            absentees: Absentees::default(),
            store_key: StoreKey::default(),
            retention: None,
            needed: None,
            crashed: None,
            stage: Stage::Newcomer(Box::default()),
            answered: Vec::new(),
            ask_at: None,
            rounds: 0,
            poll_at: None,
            majority_since: None,
            reply_at: Instant::ZERO,
            storage: Storage::Current(0, false),
            stored_growth: u64::MAX,
            is_durable: false,
            is_resumed: false,
            is_partial: false,
            is_blank: false,
            notes_version: 0,
            has_founded: false,
            published: CopyState::Plain,
            has_learned_before: false,
            was_shared: false,
            storable: None,
            stores: None,
            is_former: false,
            rules: Rules::default(),
        }
    }

    // --- what is known ---

    pub fn peers(&self) -> &[ReplicaPeer] {
        self.peers.as_deref().unwrap_or_default()
    }

    pub fn peer(&self, name: &NodeName) -> Option<&ReplicaPeer> {
        self.peers().binary_search_by(|peer| peer.name.cmp(name)).ok().map(|at| &self.peers()[at])
    }

    pub fn live(&self) -> impl Iterator<Item = &ReplicaPeer> + Clone {
        self.peers().iter().filter(|peer| peer.is_live)
    }

    #[inline]
    pub fn stores(&self) -> Option<&Stores> {
        self.stores.as_deref()
    }

    /// The live peers to fetch from and to hand over to: the declared stores, or else all.
    pub fn sources(&self) -> impl Iterator<Item = &ReplicaPeer> + Clone {
        self.live().filter(|peer| self.stores().is_none_or(|stores| stores.catalog.has_name(&peer.name)))
    }

    /// Whether others may rely on this copy of their writes, although it is no store's.
    pub fn keeps_others_writes(&self) -> bool {
        self.stores().is_none_or(|stores| self.is_former && !stores.is_store())
    }

    pub fn is_log(&self) -> bool {
        self.retention.is_some()
    }

    pub fn has_peers(&self) -> bool {
        self.peers.is_some()
    }

    pub fn first_peers_at(&self) -> Instant {
        self.first_peers_at
    }

    /// Whether the peers are known, and have not changed for this long.
    pub fn has_steady_peers(&self, now: Instant, time: Duration) -> bool {
        self.has_peers() && self.peers_changed_at + time <= now
    }

    /// Whether the set has other members, even before the member table is known.
    pub fn has_seats(&self) -> bool {
        self.set.has_others()
    }

    /// Whether the set has ever had other members, or the replica has heard from one that came and went before the
    /// member table was known.
    pub fn has_met_others(&self) -> bool {
        self.set.version() > 0 || self.was_shared
    }

    pub fn remembers_others(&self) -> bool {
        self.set.has_others()
    }

    /// Whether another replica has crashed, even if it is no longer in the set.
    pub fn has_seen_crash(&self) -> bool {
        self.crashed.is_some() && !self.rules.lack(Mutant::ForgetsCrash)
    }

    /// Whether no replica is known or suspected to exist beyond the live ones.
    pub fn is_all_in_reach(&self) -> bool {
        self.missing.is_empty() && self.others().is_some()
    }

    /// False for a member of an earlier release.
    pub fn is_upgraded(&self, peer: &ReplicaPeer) -> bool {
        self.listed(peer).is_some_and(|listed| listed.lists_replicas)
    }

    /// The [sources](Enrollment::sources), oldest first. Those are the most likely to stay.
    pub fn by_seniority(&self) -> Vec<&ReplicaPeer> {
        let mut live: Vec<_> = self.sources().collect();
        sort_by_key(&mut live, |peer| (self.listed(peer).map(|listed| listed.epoch), peer.run));
        live
    }

    fn listed(&self, peer: &ReplicaPeer) -> Option<&Listed> {
        self.census()?.get(&peer.name)
    }

    pub fn census(&self) -> Option<&Census> {
        self.census.as_deref()
    }

    pub fn missing(&self) -> &[NodeName] {
        &self.missing
    }

    /// The other members of the set.
    pub fn names(&self) -> impl Iterator<Item = &NodeName> {
        self.live().map(|peer| &peer.name).chain(&self.missing)
    }

    /// How many other members the set has. `None` while this replica has not learned it.
    pub fn others(&self) -> Option<usize> {
        let is_settled = !matches!(self.stage, Stage::Newcomer(_)) || self.census.is_none();
        (self.has_peers() && (is_settled || self.rules.lack(Mutant::FoundsBlindly)))
            .then(|| self.live().count() + self.missing.len())
    }

    /// Whether a live replica that this node does not see yet may turn up within moments, through members that
    /// `may_answer`.
    pub fn is_searching(&self, may_answer: &dyn Fn(&Listed) -> bool) -> bool {
        let Some(census) = self.census() else { return !self.has_peers() };
        let is_asking = self.founding().is_some_and(|founding| founding.awaits_answer(census, may_answer));
        census.seeds.is_calling || is_asking || self.awaits_metadata(may_answer)
    }

    /// Whether a live member is known to be a replica, although the member table does not show that yet.
    pub fn awaits_metadata(&self, may_answer: &dyn Fn(&Listed) -> bool) -> bool {
        self.census().is_some_and(|census| self.set.awaits_metadata(census, may_answer))
    }

    /// Whether this node has reached no member, while one may be running at a seed.
    pub fn is_cut_off(&self) -> bool {
        self.census().is_some_and(|census| census.seeds.standing == Standing::Unjoined && census.seeds.has_silent)
    }

    /// Whether a replica may be running that this node cannot reach at present. A member that was declared dead may be
    /// paused. `is_leaving`: the member has said that it is leaving.
    pub fn may_find_replica(&self, is_leaving: impl Fn(&NodeName) -> bool) -> bool {
        let Some(census) = self.census() else { return false };
        let is_silent = |name: &NodeName| match census.get(name) {
            Some(listed) => !listed.is_live() && census.may_be_running(listed) && !is_leaving(name),
            // A stored set says nothing about who is running now.
            None => !self.is_resumed,
        };
        let expects_set = |founding: &Founding| census.seeds.has_silent || !founding.keepers.is_empty();
        self.is_cut_off() || self.founding().is_some_and(expects_set) || self.missing.iter().any(is_silent)
    }

    /// `None` once this replica has learned the set.
    pub fn founding(&self) -> Option<&Founding> {
        match &self.stage {
            Stage::Newcomer(founding) => Some(founding),
            _ => None,
        }
    }

    /// Whether this is a newcomer whose chain of seeds may end outside the cluster.
    pub fn is_unanchored(&self) -> bool {
        self.founding().is_some_and(|founding| self.census().is_none_or(|census| founding.is_unanchored(census)))
    }

    pub fn is_resumed(&self) -> bool {
        self.is_resumed
    }

    pub fn digest(&self) -> u64 {
        self.stores().map_or_else(|| self.set.digest(self.writer), Stores::seal)
    }

    /// The set as it is sent, with this replica's own seat.
    pub fn records(&self) -> Vec<Record> {
        let mut records = self.set.records();
        records.extend(self.census().map(|census| Record::new(&census.me, self.writer)));
        records.extend(self.notes());
        records
    }

    // --- storage ---

    /// Starts from what [`Enrollment::take_unsaved`] returned in an earlier opening; empty if there was none.
    /// `has_data`: the store had writes. After an error the replica is a newcomer. Returns what follows the record.
    pub fn resume<'a>(&mut self, stored: &'a [u8], has_data: bool, me: &NodeName) -> Read<&'a [u8]> {
        self.is_resumed = has_data || !stored.is_empty();
        if stored.is_empty() || self.rules.lack(Mutant::ForgetsStoredSet) {
            return Ok(&[]);
        }
        let (Remembered { is_settled, set }, rest) = ack_messages::split(stored)?.ok_or(Malformed)?;
        if let (Stage::Newcomer(founding), false) = (&mut self.stage, is_settled) {
            founding.awaited.merge(&set, true);
            self.notes_version = founding.awaited.version();
        }
        self.set.load(set, me);
        if self.notes_version > 0 {
            self.is_resumed = has_data || self.has_met_others();
            self.is_partial = !self.rules.lack(Mutant::TrustsNewCopy);
        }
        self.has_learned_before = is_settled;
        // The last replica has nobody to ask what happened since, so it starts like a newcomer.
        if is_settled && self.set.has_others() {
            self.stage = Stage::Settled;
        }
        self.storage = Storage::Current(self.version(), is_settled);
        Ok(rest)
    }

    /// Call it after [`Enrollment::resume`], unless the node is deliberately standalone. A new copy is then marked
    /// until it has learned the set, so that a restart does not mistake it for a holder's.
    pub fn mark_if_new(&mut self, me: &NodeName) {
        if let (true, Stage::Newcomer(founding)) = (self.is_new(), &mut self.stage) {
            founding.awaited.exempt(me);
            self.notes_version = founding.awaited.version();
        }
    }

    /// Grows with each change of the stored record, other than settling.
    fn version(&self) -> u64 {
        self.set.version() + self.notes_version
    }

    /// Whether the store had data, but no set that this replica had learned. Then call
    /// [`Enrollment::infer_from_writers`].
    pub fn lacks_stored_set(&self) -> bool {
        self.is_resumed && matches!(self.storage, Storage::Current(_, false))
    }

    /// Takes the names under which the stored data was written. If `me` is among them, the others were replicas
    /// together with this one, and it founds no set. Otherwise they may be this node's own earlier names. Returns
    /// whether founding is ruled out.
    pub fn infer_from_writers(&mut self, mut writers: SortedSet<NodeName>, me: &NodeName) -> bool {
        let has_own = writers.remove(me);
        self.was_shared = !writers.is_empty();
        let (Stage::Newcomer(founding), true) = (&mut self.stage, has_own && self.was_shared) else { return false };
        founding.co_writers = writers;
        true
    }

    /// Records that another member has a stored copy, which proves that a set exists.
    pub fn on_closed_store(&mut self, keeper: NodeName) {
        if let Stage::Newcomer(founding) = &mut self.stage {
            founding.keepers.insert(keeper);
        }
    }

    /// The record to store with the data, if it has changed since the last call.
    pub fn take_unsaved(&mut self) -> Option<Vec<u8>> {
        let (version, is_settled) = (self.version(), !matches!(self.stage, Stage::Newcomer(_)));
        let is_trivial = version == 0 && !self.was_shared || self.stores.is_some();
        match &mut self.storage {
            Storage::Final { record, is_unsaved } => core::mem::take(is_unsaved).then(|| record.clone()),
            // A replica that has never met another one has nothing to remember.
            Storage::Current(saved, was_settled) if is_trivial || (*saved, *was_settled) == (version, is_settled) => {
                None
            }
            Storage::Current(..) => {
                self.storage = Storage::Current(version, is_settled);
                Some(self.record())
            }
        }
    }

    /// The record to store, whether or not it has changed.
    pub(super) fn record(&self) -> Vec<u8> {
        if let Storage::Final { record, .. } = &self.storage {
            return record.clone();
        }
        let mut set = self.set.records();
        if let Some(Founding { awaited, .. }) = self.founding().filter(|_| self.is_new()) {
            set.extend(awaited.notes());
        }
        // The last replica resumes as a newcomer anyway, and must not forget that it had a set.
        let is_settled = self.founding().is_none() || self.has_learned_before && !self.set.has_others();
        ack_messages::append(Vec::new(), &Remembered { is_settled, set })
    }

    /// For a driver that stores the record before it sends anything. From now on the replica acknowledges only to
    /// members of the set.
    pub fn store_before_sending(&mut self) {
        self.is_durable = !self.rules.lack(Mutant::AcksBeforeStoring);
    }

    /// For a driver that stores the record in the background, after loading. In addition, the replica gives and takes
    /// no acknowledgement while [`Enrollment::unstored_growth`] returns a value.
    pub fn store_in_background(&mut self) {
        self.store_before_sending();
        if self.is_durable {
            self.stored_growth = self.set.growth();
        }
    }

    /// `Some` if the set has members that the disk lacks. The driver stores the record, and passes the value to
    /// [`Acks::on_set_stored`](super::acks::Acks::on_set_stored).
    pub fn unstored_growth(&self) -> Option<u64> {
        Some(self.set.growth()).filter(|&growth| growth > self.stored_growth && self.stores.is_none())
    }

    /// Whether this replica would remember that run after a crash, if it remembers anything.
    pub(super) fn may_confirm_to(&self, run: RunId) -> bool {
        let is_listed = || self.peers().iter().any(|peer| peer.run == run);
        self.unstored_growth().is_none() && (!self.is_durable || self.stores.is_some() || is_listed())
    }

    pub(super) fn on_stored(&mut self, growth: u64) {
        self.stored_growth = self.stored_growth.max(growth);
    }

    /// The store has refused the last record, so [`Enrollment::take_unsaved`] returns it again.
    pub fn save_failed(&mut self) {
        if let Storage::Current(saved, _) = &mut self.storage {
            *saved = u64::MAX;
        }
    }

    /// Freezes the stored record when the replica starts to leave. Later changes are not stored.
    pub fn stop_saving(&mut self) {
        self.storage = Storage::Final { is_unsaved: self.take_unsaved().is_some(), record: self.record() };
        (self.stored_growth, self.is_durable) = (u64::MAX, false);
    }

    /// Undoes [`Enrollment::stop_saving`] for a replica in memory.
    pub(super) fn resume_saving(&mut self) {
        self.storage = Storage::Current(u64::MAX, false);
    }

    // --- input ---

    /// Call it before [`Enrollment::set_peers`], with the census that the peers belong to.
    pub fn set_census(&mut self, census: Arc<Census>) {
        self.is_view_new = self.census().is_none_or(|before| !before.has_same_view(&census));
        if let (Some((catalog, identity)), Some((id, is_stored))) = (census.stores.clone(), self.storable) {
            if self.stores.is_none() {
                self.is_former = self.is_resumed || self.has_peers();
                (self.set, self.stage, self.ask_at, self.poll_at) = (ReplicaSet::default(), Stage::Settled, None, None);
                (self.holders, self.unheard, self.is_partial) = (Vec::new(), Vec::new(), false);
            }
            let (identity, is_created) = (if is_stored { identity } else { 0 }, catalog.item(id).is_some());
            let (me, rules) = (census.me.name.clone(), self.rules);
            self.stores = Some(Box::new(Stores { catalog, me, identity, is_created, rules }));
        }
        self.census = Some(census);
    }

    pub fn set_peers(&mut self, now: Instant, peers: Vec<ReplicaPeer>) {
        let was_alone = self.live().next().is_none();
        let has_changed = self.peers.as_ref() != Some(&peers);
        self.answered.retain(|run| peers.iter().any(|peer| peer.is_live && peer.run == *run));
        // Proof of an exit can overtake the member's leave message.
        let has_left =
            |name| self.census().and_then(|census| census.get(name)).is_some_and(|one| one.state == MemberState::Left);
        let earlier = self.crashed.as_ref().filter(|&name| peers.is_empty() && !has_left(name));
        self.crashed = peers.iter().find(|peer| !peer.is_live).map(|peer| &peer.name).or(earlier).cloned();
        if self.peers.replace(peers).is_none() {
            self.first_peers_at = now;
        }
        if has_changed {
            self.peers_changed_at = now;
        }
        self.refresh(now);
        // A refused question also triggers a census, so asking again immediately would loop forever.
        let may_learn = matches!(self.stage, Stage::Newcomer(_)) && (has_changed || self.is_view_new);
        if may_learn && self.is_retrying_in_crowd() && !was_alone {
            self.ask_by(now + self.patience);
        } else if may_learn || has_changed && was_alone {
            self.ask_by(now);
        } else if has_changed {
            self.ask_by(now + self.patience * AFTER_CHANGE);
        }
    }

    /// Records a message from another member. Its writes can arrive even if it leaves before it gets a seat.
    pub fn on_message(&mut self) {
        self.was_shared = true;
    }

    /// Merges a peer's set.
    pub fn merge(&mut self, now: Instant, records: Vec<Record>) {
        // Without a census this replica could not recognize its own seat. The peer sends the set again.
        let Some(census) = self.census.clone().filter(|_| self.stores.is_none()) else { return };
        self.merge_notes(&records);
        self.set.merge(now, records, &census.me.name);
        self.refresh(now);
    }

    /// A peer that has loaded data from its store has answered. Together they are all that is known of the old set.
    pub fn on_resumed_peer(&mut self) {
        if let Stage::Newcomer(founding) = &mut self.stage {
            founding.co_writers.clear();
        }
    }

    /// Records a peer's [`Enrollment::is_unanchored`]. Call it before the rest of its answer can lead to founding.
    pub fn set_unanchored(&mut self, peer: RunId, is_unanchored: bool) {
        if let Stage::Newcomer(founding) = &mut self.stage {
            founding.unanchored.remove(&peer);
            founding.unanchored.extend(is_unanchored.then_some(peer));
        }
    }

    /// Handles a live peer's answer, after its set has been merged.
    pub fn on_answer(&mut self, now: Instant, from: RunId, is_settled: bool, errands: &mut Vec<Errand>) {
        if matches!(self.stage, Stage::Settled) {
            return;
        }
        let is_first = !self.answered.contains(&from);
        if is_first {
            self.answered.push(from);
        }
        match self.stage {
            Stage::Newcomer(_) if is_settled => self.settle(now),
            Stage::Newcomer(_) => {
                if is_first && (self.answered.len() == 1 || self.have_peers_answered()) {
                    self.ask_by(now);
                }
                if self.has_notes() { self.refresh(now) } else { self.found_if_allowed(now) }
            }
            _ => self.end_poll_if_won(now, errands),
        }
    }

    /// Whether to send this set to a peer whose own set lacks something. Rate-limited, because two member tables may
    /// disagree for a while, and so may the sets.
    pub fn may_reply(&mut self, now: Instant) -> bool {
        let may = self.census.is_some() && self.stores.is_none() && self.reply_at <= now;
        if may {
            self.reply_at = now + self.patience;
        }
        may
    }

    pub fn on_testimony(&mut self, now: Instant, from: RunId, testimony: Testimony, holders: &[String]) {
        let Testimony { standing, has_closed_store, set, .. } = testimony;
        // A replica that has stored the set knows as much as that witness. Stored writes alone say nothing about the
        // set.
        let is_keeper = has_closed_store && !self.has_learned_before && !self.rules.lack(Mutant::IgnoresClosedStores);
        if let (Stage::Newcomer(founding), Some(census)) = (&mut self.stage, &self.census) {
            founding.on_answer(census, from, standing, is_keeper, holders);
            self.merge(now, set);
        }
    }

    pub(super) fn on_dead_replicas(&mut self, from: RunId, dead: Option<Dead>) {
        if let Some(census) = &self.census {
            self.absentees.on_answer(census, from, dead);
        }
    }

    /// The next tick asks the witnesses about the absent replicas, unless it has just done so.
    pub fn ask_about_dead(&mut self, now: Instant) {
        self.absentees.ask_again(now);
    }

    /// Forgets a member that the member table does not list, at an operator's request. Returns whether it was in the
    /// set.
    pub fn forget(&mut self, now: Instant, name: &NodeName, errands: &mut Vec<Errand>) -> bool {
        let was_in_the_way = match &mut self.stage {
            Stage::Newcomer(founding) => founding.forget(name, self.holders.contains(name)),
            _ => false,
        };
        let was_in_set = self.set.vacate(now, name) | self.set.release(now, name) || was_in_the_way;
        if was_in_set {
            self.announce(now, errands);
        }
        was_in_set
    }

    // --- time ---

    pub fn deadline(&self) -> Option<Instant> {
        earliest([self.ask_at, self.poll_at, self.absentees.deadline()])
    }

    pub fn tick(&mut self, now: Instant, errands: &mut Vec<Errand>) {
        errands.extend(self.absentees.take_due(self.census.as_deref()).into_iter().map(Errand::AskAboutDead));
        if self.ask_at.take_if(|at| *at <= now).is_some() {
            if matches!(self.stage, Stage::Newcomer(_)) {
                self.learn(now, errands);
            } else {
                self.compare(now, errands);
            }
            self.rounds = self.rounds.wrapping_add(1);
        }
        if let (Some(_), Some(census)) = (self.poll_at.filter(|&at| at <= now), &self.census) {
            self.stage = Stage::Polling { before: now - census.forget_dead };
            self.poll_at = Some(now + self.patience * POLL);
            self.answered.clear();
            errands.extend(self.live().map(|peer| Errand::Ask(peer.run)));
            self.end_poll_if_won(now, errands);
        }
    }

    fn learn(&mut self, now: Instant, errands: &mut Vec<Errand>) {
        if self.defers_to_founders(now) {
            let count = self.live().count() as u64;
            let chosen = (0..ASKED_FIRST as u64).map(|pick| mix(mix(self.turn()) ^ pick) % count);
            errands.extend(chosen.filter_map(|at| self.live().nth(at as usize)).map(|peer| Errand::Ask(peer.run)));
            return self.ask_by(now + self.patience);
        }
        let (asks_witnesses, is_first) = (self.have_peers_answered(), self.rounds == 0);
        let peers = self.live().take(if is_first { ASKED_FIRST } else { ASKED_BEFORE_FOUNDING });
        let (asks_all, turn) = (!self.is_retrying_in_crowd(), self.turn() % ASKED_BEFORE_FOUNDING as u64);
        let due = peers.zip(0..).filter(|&(peer, at)| asks_all || at == turn || !self.answered.contains(&peer.run));
        errands.extend(due.map(|(peer, _)| Errand::Ask(peer.run)));
        if let (Stage::Newcomer(founding), Some(census), true) = (&mut self.stage, &self.census, asks_witnesses) {
            errands.extend(founding.next_round(census).map(Errand::AskWitness));
        }
        // With nobody to ask, the next census starts the next round.
        if !errands.is_empty() {
            self.ask_by(now + self.patience * (self.rounds / 4 + 1).min(LEARNING_MAX));
        }
    }

    /// In a crowd, only the first names try to found the set, and the others learn it from random peers. Otherwise a few
    /// members would send the set to everyone. If that takes too long, the founders may be stuck.
    fn defers_to_founders(&self, now: Instant) -> bool {
        let is_late_name =
            |census: &Census| self.live().nth(ASKED_BEFORE_FOUNDING).is_some_and(|peer| peer.name < census.me.name);
        self.census().is_some_and(is_late_name) && now < self.first_peers_at + self.patience * DEFERENCE
    }

    /// While many members open together, their sets differ, so every answer carries a whole set. A newcomer then starts
    /// no extra round for each new peer, and repeats its question to only one of those that have answered.
    fn is_retrying_in_crowd(&self) -> bool {
        self.rounds > 0 && self.live().nth(ASKED_BEFORE_FOUNDING).is_some()
    }

    /// Rotates through the peers, from a different one at each replica.
    fn turn(&self) -> u64 {
        self.writer.get().wrapping_add(self.rounds.into())
    }

    /// Asks the next peer, which answers with its set if that differs.
    fn compare(&mut self, now: Instant, errands: &mut Vec<Errand>) {
        let Some(at) = self.turn().checked_rem(self.live().count() as u64) else { return };
        errands.extend(self.live().nth(at as usize).map(|peer| Errand::Ask(peer.run)));
        self.ask_again_if_absent(now);
    }

    fn ask_again_if_absent(&mut self, now: Instant) {
        if self.absent().next().is_some() {
            let backoff = (now.since(self.peers_changed_at) / 4).min(ABSENT_BACKOFF_MAX);
            self.ask_by(now + backoff.max(self.patience * WHILE_ABSENT));
        }
    }

    fn ask_by(&mut self, at: Instant) {
        if self.census.is_some() && self.stores.is_none() {
            self.ask_at = earliest([self.ask_at, Some(at)]);
        }
    }

    // --- conclusions ---

    /// Recomputes all state derived from the set, the peers and the census.
    fn refresh(&mut self, now: Instant) {
        let peers = self.peers.as_deref().unwrap_or_default();
        if let Some(stores) = &self.stores {
            return self.missing = stores.missing(peers);
        }
        if let Some(census) = &self.census {
            self.set.observe(now, peers, census, self.retention.is_some());
        }
        self.missing = self.set.missing(peers);
        self.unheard.retain(|name| self.missing.contains(name));
        self.review_awaited();
        if let (Stage::Newcomer(founding), Some(census)) = (&mut self.stage, &self.census) {
            founding.observe(census, self.store_key, self.peers.as_deref().unwrap_or_default());
        }
        self.holders = self.find_holders();
        self.ask_again_if_absent(now);
        self.found_if_allowed(now);
        self.majority_since = self.is_majority(self.live().count()).then(|| self.majority_since.unwrap_or(now));
        let due = self.expiry();
        if matches!(self.stage, Stage::Polling { .. }) && due.is_none_or(|due| now < due) {
            self.stage = Stage::Settled;
        }
        if matches!(self.stage, Stage::Settled) {
            self.poll_at = due;
        }
    }

    fn have_peers_answered(&self) -> bool {
        self.live().take(ASKED_BEFORE_FOUNDING).all(|peer| self.answered.contains(&peer.run))
    }

    fn found_if_allowed(&mut self, now: Instant) {
        if let (Stage::Newcomer(founding), Some(census)) = (&self.stage, &self.census)
            && self.have_peers_answered()
            && founding.may_found(census)
            && !self.awaits_holder()
            // A replica that has only just opened its store may know a larger set.
            && !self.awaits_metadata(&|_| true)
        {
            self.seat_closers(now);
            self.has_founded = true;
            self.settle(now);
        }
    }

    fn settle(&mut self, now: Instant) {
        (self.stage, self.answered) = (Stage::Settled, Vec::new());
        self.refresh(now);
    }

    /// When to poll for the expiry of a seat. `None` if none is absent, or if too few replicas are live to win a poll.
    fn expiry(&self) -> Option<Instant> {
        let census = self.census()?;
        let healed = self.majority_since? + HEALING.min(census.forget_dead);
        let due = healed.max(self.set.absent_since()? + census.forget_dead);
        // Replicas take turns, so that usually only one polls.
        let rank = self.live().take_while(|peer| peer.name < census.me.name).take(ASKED_BEFORE_FOUNDING).count();
        Some(due + self.patience * rank as u32)
    }

    /// The missing members, if so many are missing that no write can be confirmed for a majority.
    pub fn blocking_absentees(&self) -> Option<&[NodeName]> {
        let has_majority = match self.stores() {
            Some(stores) => stores.catalog.has_majority(|seat| !self.missing.contains(&seat.name)),
            None => self.is_majority(self.live().count()),
        };
        (!has_majority && !self.missing.is_empty()).then_some(&self.missing)
    }

    /// Whether this replica and `others` more form a majority of the set.
    fn is_majority(&self, others: usize) -> bool {
        others >= (self.live().count() + self.missing.len()).div_ceil(2) || self.rules.lack(Mutant::ExpiresInMinority)
    }

    fn end_poll_if_won(&mut self, now: Instant, errands: &mut Vec<Errand>) {
        if let Stage::Polling { before } = self.stage
            && self.is_majority(self.answered.len())
        {
            self.stage = Stage::Settled;
            self.set.expire(now, before);
            self.announce(now, errands);
        }
    }

    /// Tells all peers of a change that their member tables do not show.
    fn announce(&mut self, now: Instant, errands: &mut Vec<Errand>) {
        self.refresh(now);
        errands.extend(self.live().map(|peer| Errand::Tell(peer.run)));
    }
}
