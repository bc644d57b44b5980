//! Keeps the data of a deleted item out of a new one with the same name.
//!
//! A member that has not applied the deletion is ignored. Its writes can still be in transit once it has, so writes
//! carry their item's generation.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use super::Stores;
use bruit_base::id::{CollectionId, RunId};
use bruit_base::message::{Body, DATA_TOPIC, Delivery};
use bruit_data::crdt::messages::{DELTA, collection};
use bruit_data::replication::enrollment::Mutant;
use bruit_data::replication::messages::{GENERATION, start};
use bruit_log::messages::EVENTS;

impl Stores {
    /// The catalog's version at the last deletion under this ID, or 0.
    pub fn generation(&self, id: CollectionId) -> u64 {
        self.catalog.as_ref().map_or(0, |catalog| catalog.deleted_at(id))
    }

    /// Whether that member may still have what was deleted under this ID. Before the first catalog, any may.
    #[inline]
    pub fn is_stale(&self, run: RunId, id: CollectionId) -> bool {
        if self.catalog.is_none() { self.is_behind } else { self.stale.contains(&run) && self.generation(id) > 0 }
    }

    /// Wraps writes, and leaves other data messages as they are.
    #[inline]
    pub fn with_generation<'a>(&self, writes: &'a [u8]) -> Cow<'a, [u8]> {
        let is_write = self.is_active && matches!(writes.get(8), Some(&(DELTA | EVENTS)));
        match collection(writes).filter(|_| is_write).map(|id| (id, self.generation(id))) {
            Some((id, generation @ 1..)) => {
                [&start(id, GENERATION)[..], &generation.to_le_bytes(), writes].concat().into()
            }
            _ => writes.into(),
        }
    }

    /// Whether the catalog that is about to take effect deletes it.
    fn is_being_deleted(&self, id: CollectionId) -> bool {
        self.next.as_ref().is_some_and(|next| next.deleted_at(id) > self.generation(id))
    }

    /// Drops the messages that were admitted just before the next catalog arrived.
    pub(super) fn drop_deleted(&self, admitted: &mut Vec<Delivery>) {
        admitted.retain(|delivery| !collection(delivery.body.data()).is_some_and(|id| self.is_being_deleted(id)));
    }

    /// Returns whether a data message is current, and unwraps it.
    pub fn admit(&self, delivery: &mut Delivery) -> bool {
        let Some(id) = collection(delivery.body.data()).filter(|_| self.is_active) else { return true };
        if self.is_being_deleted(id) {
            return false;
        }
        let is_current = |generation| generation == self.generation(id) || self.rules.lack(Mutant::HearsStaleMembers);
        match delivery.body.data().get(8..) {
            Some([GENERATION, rest @ ..]) => match rest.split_first_chunk() {
                Some((&generation, writes))
                    if is_current(u64::from_le_bytes(generation)) && collection(writes) == Some(id) =>
                {
                    delivery.body = Body::read(DATA_TOPIC, writes);
                    true
                }
                _ => false,
            },
            Some([DELTA | EVENTS, ..]) if !is_current(0) => false,
            _ => !self.is_stale(delivery.run, id),
        }
    }
}
