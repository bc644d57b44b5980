//! Publishes this member's stored copies, and remembers the members that have left or died with the only one of something.
//!
//! Every member does so, whatever it has open, because it may open that data later. No timer forgets a holder.

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::engine::Engine;
use crate::id::{Incarnation, NodeName, Peer, RunId};
use crate::membership::table::Entry;
use crate::replication::ack_messages::StoreKey;
use crate::replication::holdings::Retention;
use crate::replication::version_vector::Writer;
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Now;
use crate::wire::frame::HAS_STORES;

/// Beyond this many, the holder that departed first is forgotten. Chosen.
const HOLDERS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(in crate::engine) struct Holders {
    pub(super) own_stores: SortedSet<StoreKey>,
    pub(super) own_logs: SortedMap<Writer, Retention>,
    /// The `data_dir` could not be listed, so it may have anything.
    pub(super) is_unlisted: bool,
    departed: Vec<Holder>,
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

    pub fn forget(&mut self, run: RunId) {
        self.departed.retain(|holder| holder.run.0 != run);
    }
}

impl Engine {
    /// Call it before the start with the collections and logs in `data_dir`, or `None` if that cannot be listed.
    pub fn resume_stores(&mut self, now: Now, keys: Option<Vec<StoreKey>>) {
        if keys.as_ref().is_some_and(Vec::is_empty) {
            return;
        }
        self.open.holders.is_unlisted = keys.is_none();
        for key in keys.into_iter().flatten() {
            self.set_stored(key, true);
            self.note_store(key);
        }
        self.add_flags(HAS_STORES);
        // An error says that this member's options rule out shared data.
        let _ = self.announce_caches(now);
    }

    /// Call it before a stored collection or log is announced. Its seat must outlast this process.
    pub fn note_store(&mut self, key: StoreKey) {
        self.open.holders.own_stores.insert(key);
    }

    /// Call it before a log is announced.
    pub fn note_retention(&mut self, opening: Writer, retention: Retention) {
        self.open.holders.own_logs.retain(|&writer, _| self.open.logs.iter().any(|&(_, open)| open == writer));
        self.open.holders.own_logs.insert(opening, retention);
    }

    /// The members that are down, and have stored something that no live member has stored.
    pub fn sole_holders(&self) -> Vec<NodeName> {
        let is_down = |name: &NodeName| self.entry_named(name).is_none_or(|entry| !entry.is_live());
        let is_sole = |keys: &[StoreKey]| !self.unshared(keys.iter().copied(), None).is_empty();
        self.departed_holders().filter(|(name, keys)| is_down(name) && is_sole(keys)).map(|(name, _)| name).collect()
    }

    /// A run has left, has died, or is about to be replaced by the next.
    pub(in crate::engine) fn note_departure(&mut self, peer: Peer) {
        let Some(entry) = self.members.get(peer).filter(|_| peer != self.members.me()) else { return };
        let (name, run) = (entry.name.clone(), (entry.run, entry.incarnation));
        let mut keys = self.unshared(entry.metadata.holdings().stores(), Some(entry.run));
        let departed = &mut self.open.holders.departed;
        if let Some(earlier) =
            departed.extract_if(.., |holder| holder.name == name).next().filter(|_| hides_stores(entry))
        {
            keys.extend(earlier.keys.iter().copied());
        }
        if !keys.is_empty() {
            departed.drain(..(departed.len() + 1).saturating_sub(HOLDERS_MAX));
            departed.push(Holder { name, run, keys: keys.into_iter().collect() });
        }
    }

    /// A holder that is back speaks for itself.
    pub(super) fn departed_holders(&self) -> impl Iterator<Item = (NodeName, Arc<[StoreKey]>)> {
        let is_away =
            |holder: &&Holder| self.entry_named(&holder.name).is_none_or(|it| !it.is_live() || hides_stores(it));
        self.open.holders.departed.iter().filter(is_away).map(|holder| (holder.name.clone(), holder.keys.clone()))
    }

    /// Those of `keys` that no live member other than `owner` has stored.
    fn unshared(&self, keys: impl Iterator<Item = StoreKey>, owner: Option<RunId>) -> SortedSet<StoreKey> {
        let (mut keys, mut others) =
            (SortedSet::from_iter(keys), self.members.live().filter(|(_, it)| Some(it.run) != owner));
        while !keys.is_empty()
            && let Some((_, other)) = others.next()
        {
            other.metadata.holdings().stores().for_each(|key| _ = keys.remove(&key));
        }
        keys
    }

    fn entry_named(&self, name: &NodeName) -> Option<&Entry> {
        self.members.get(self.members.find_name(name)?)
    }
}

/// Its metadata has not arrived, or it cannot list its directory.
fn hides_stores(entry: &Entry) -> bool {
    entry.traits().flags & HAS_STORES != 0 && entry.metadata.holdings().stores().next().is_none()
}
