//! Publishes this member's stored copies, and remembers *holders*: members that left or died with the only copy of some
//! data.
//!
//! Every member does so, whatever it has open, because it may open that data later. No timer forgets a holder, and new
//! members inherit them, so a rolling restart forgets none either.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::engine::Engine;
use bruit_base::id::{Incarnation, NodeName, Peer, RunId};
use bruit_base::message::{Body, DATA_TOPIC};
use bruit_base::outbox::{Outbox, Via};
use bruit_base::rng::mix;
use bruit_base::sorted::{SortedMap, SortedSet};
use bruit_base::time::Now;
use bruit_base::wire::certificate::Role;
use bruit_base::wire::frame::{HAS_STORES, ItemKind};
use bruit_data::crdt::messages::{self, CollectionId};
use bruit_data::replication::ack_messages::{self, StoreKey};
use bruit_data::replication::census::Departed;
use bruit_data::replication::enrollment::{Mutant, Rules};
use bruit_data::replication::founding::HOLDERS_NAMED;
use bruit_data::replication::holdings::Holdings;
use bruit_data::replication::holdings::{CopyState, Retention, STORES_MAX};
use bruit_data::replication::version_vector::Writer;
use bruit_gossip::membership::table::Entry;
use bruit_gossip::messaging::lanes::LaneItem;

/// The maximum number of remembered holders. The earliest departure is evicted first. Not derived.
const HOLDERS_MAX: usize = 256;

/// The expected number of members that tell a newcomer about the holders. Not derived.
const INFORMANTS: u64 = 8;

/// The body of HOLDER: a name, a run, an incarnation, and the stored copies.
type Notice = (String, RunId, u64, Vec<StoreKey>);

#[derive(Debug, Default)]
pub(in crate::engine) struct Holders {
    pub(super) own_stores: SortedMap<StoreKey, CopyState>,
    pub(super) own_logs: SortedMap<Writer, Retention>,
    /// `data_dir` could not be listed, so it may contain any store.
    pub(super) is_unlisted: bool,
    departed: Vec<Holder>,
    pub(super) rules: Rules,
}

#[derive(Debug)]
struct Holder {
    name: NodeName,
    run: (RunId, Incarnation),
    keys: Arc<[StoreKey]>,
}

impl Holders {
    pub fn run_of(&self, name: &str) -> Option<(RunId, Incarnation)> {
        self.departed.iter().find(|holder| *holder.name == *name).map(|holder| holder.run)
    }

    fn add(&mut self, holder: Holder) {
        self.departed.drain(..(self.departed.len() + 1).saturating_sub(HOLDERS_MAX));
        self.departed.push(holder);
    }

    pub fn forget(&mut self, run: RunId) {
        self.departed.retain(|holder| holder.run.0 != run);
    }
}

impl Engine {
    #[cfg(feature = "testing")]
    pub fn set_holder_rules(&mut self, rules: Rules) {
        self.open.holders.rules = rules;
    }

    /// Call it before the start with the collections and logs in `data_dir`, or `None` if that cannot be listed.
    pub fn resume_stores(&mut self, now: Now, keys: Option<Vec<StoreKey>>) {
        if keys.as_ref().is_some_and(Vec::is_empty) {
            return;
        }
        self.open.holders.is_unlisted = keys.is_none();
        for key in keys.into_iter().flatten() {
            self.set_stored(key, true);
            self.note_store(key, CopyState::Idle);
        }
        self.add_flags(HAS_STORES);
        // This fails only if this member's options rule out shared data.
        let _ = self.announce_caches(now);
    }

    /// Records a stored collection or log, whose seat in the replica set must outlast this process. Call it before the
    /// announcement.
    pub fn note_store(&mut self, key: StoreKey, state: CopyState) {
        self.open.holders.own_stores.insert(key, state);
    }

    pub fn has_stored(&self, key: StoreKey) -> bool {
        self.open.holders.own_stores.contains_key(&key)
    }

    /// The files of a collection or a log were removed, or hold nothing. The next announcement publishes that.
    pub fn forget_store(&mut self, key: StoreKey) {
        self.set_stored(key, false);
        self.open.holders.own_stores.remove(&key);
    }

    /// Like [`Engine::note_store`] for an open replica, and publishes the change.
    pub fn publish_store(&mut self, now: Now, key: StoreKey, state: CopyState, out: &mut Outbox) {
        self.note_store(key, state);
        // This fails only after the node has left.
        let _ = self.say_open(now, &[&self.open.collections[..], &self.open.logs].concat(), out);
    }

    /// Records a log's retention. Call it before the log is announced.
    pub fn note_retention(&mut self, opening: Writer, retention: Retention) {
        self.open.holders.own_logs.retain(|&writer, _| self.open.logs.iter().any(|&(_, open)| open == writer));
        self.open.holders.own_logs.insert(opening, retention);
    }

    /// The members that are down, and store data that no live member stores.
    pub fn sole_holders(&self) -> Vec<NodeName> {
        let is_sole = |keys: &[StoreKey]| !self.unshared(keys.iter().copied(), None).is_empty();
        self.departed_holders()
            .filter(|holder| !self.is_live_name(&holder.name) && is_sole(&holder.keys))
            .map(|holder| holder.name)
            .collect()
    }

    /// Records a run as a holder, if needed, when it leaves, dies or is replaced by its successor.
    pub(in crate::engine) fn note_departure(&mut self, peer: Peer) {
        let Some(entry) = self.members.get(peer).filter(|_| peer != self.members.me()) else { return };
        let (name, run) = (entry.name.clone(), (entry.run, entry.incarnation));
        let mut keys = self.unshared(Holdings(entry.metadata.holdings()).stores(), Some(entry.run));
        let departed = &mut self.open.holders.departed;
        if let Some(earlier) =
            departed.extract_if(.., |holder| holder.name == name).next().filter(|_| hides_stores(entry))
        {
            keys.extend(earlier.keys.iter().copied());
        }
        if !keys.is_empty() {
            self.open.holders.add(Holder { name, run, keys: keys.into_iter().collect() });
        }
    }

    pub(in crate::engine) fn pass_on_holders(&mut self, now: Now, newcomer: RunId, out: &mut Outbox) {
        let live = self.members.live_len().max(1) as u64;
        if self.open.holders.departed.is_empty() || mix(self.run().get() ^ newcomer.get()) % live >= INFORMANTS {
            return;
        }
        for Departed { name, keys, .. } in Vec::from_iter(self.departed_holders()) {
            // Include a holder even if a live member now has a copy, which may have started empty.
            if let Some((run, incarnation)) = self.open.holders.run_of(&name).filter(|_| !self.is_live_name(&name))
                && let Some(to) = self.route_to(newcomer, Via::Datagram)
                && self.must_be_there().is_ok()
            {
                let notice: Notice = (String::from(&*name), run, incarnation.0, keys.to_vec());
                let bytes = ack_messages::append(messages::start(CollectionId(0), messages::HOLDER), &notice);
                let item = LaneItem { kind: ItemKind::MESSAGE, id: 0, status: 0, body: Body::read(DATA_TOPIC, &bytes) };
                self.try_send_item(now, to, item, out);
            }
        }
    }

    pub(super) fn on_holder_notice(&mut self, now: Now, from: RunId, bytes: &[u8]) {
        let sender = self.members.find(from).and_then(|peer| self.members.get(peer));
        if let Ok(Some((name, run, incarnation, keys))) = ack_messages::read::<Notice>(bytes)
            && let Ok(name) = NodeName::new(&name)
            && sender.is_some_and(|entry| self.role_in(entry) != Role::ReadOnly)
            && self.open.holders.run_of(&name).is_none()
            && !self.open.holders.rules.lack(Mutant::InheritsNoHolders)
            && !self.is_live_name(&name)
            && !self.departed.forgotten.covers(now.mono, run, Incarnation(incarnation))
        {
            let keys = keys.into_iter().take(STORES_MAX).collect();
            self.open.holders.add(Holder { name, run: (run, Incarnation(incarnation)), keys });
        }
    }

    /// The holders that a newcomer may not list: the departed ones, and those whose copy is idle.
    pub(super) fn name_holders(&self, key: StoreKey) -> Vec<String> {
        let departed = self.departed_holders().filter(|holder| holder.keys.contains(&key)).map(|holder| holder.name);
        let is_idle = |entry: &&Entry| Holdings(entry.metadata.holdings()).state_of(key) == Some(CopyState::Idle);
        let others = self.members.iter().map(|(_, entry)| entry).filter(|it| it.run != self.run() && !it.has_left());
        let names = departed.chain(others.filter(is_idle).map(|entry| entry.name.clone()));
        names.take(HOLDERS_NAMED).map(|name| String::from(&*name)).collect()
    }

    /// The holders that are still away. One that has returned publishes its stores itself.
    pub(super) fn departed_holders(&self) -> impl Iterator<Item = Departed> {
        let is_away =
            |holder: &&Holder| self.entry_named(&holder.name).is_none_or(|it| !it.is_live() || hides_stores(it));
        let away = self.open.holders.departed.iter().filter(is_away);
        away.map(|Holder { name, run: (run, _), keys }| Departed { name: name.clone(), run: *run, keys: keys.clone() })
    }

    /// Those of `keys` that no live member other than `owner` has stored. A provisional copy does not count.
    fn unshared(&self, keys: impl Iterator<Item = StoreKey>, owner: Option<RunId>) -> SortedSet<StoreKey> {
        let (mut keys, mut others) =
            (SortedSet::from_iter(keys), self.members.live().filter(|(_, it)| Some(it.run) != owner));
        while !keys.is_empty()
            && let Some((_, other)) = others.next()
        {
            let holdings = Holdings(other.metadata.holdings());
            let copies = holdings.copies().filter(|&(_, state)| state != CopyState::Provisional);
            copies.for_each(|(key, _)| _ = keys.remove(&key));
        }
        keys
    }

    fn is_live_name(&self, name: &NodeName) -> bool {
        self.entry_named(name).is_some_and(Entry::is_live)
    }

    fn entry_named(&self, name: &NodeName) -> Option<&Entry> {
        self.members.get(self.members.find_name(name)?)
    }
}

/// Whether a member has stores but lists none: its metadata has not arrived, or it cannot list its directory.
fn hides_stores(entry: &Entry) -> bool {
    entry.traits().flags & HAS_STORES != 0 && Holdings(entry.metadata.holdings()).stores().next().is_none()
}
