//! The shared memory of a simulated machine, in which writer ids survive a crash.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use std::sync::Mutex;

use crate::world::process::lock;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::writer_ids::{Buffers, Locker};
use bruit_proto::replication::version_vector::Dot;
use bruit_proto::sorted::SortedMap;

/// Replace it when the machine loses power.
#[derive(Debug, Default)]
pub struct Lockers(Arc<Mutex<SortedMap<CollectionId, Slot>>>);

#[derive(Clone, Debug, Default)]
struct Slot(Arc<Mutex<Content>>);

#[derive(Clone, Debug, Default)]
struct Content {
    last: Option<Dot>,
    lists: [Vec<Vec<u8>>; 2],
}

/// Small, so that the lists overflow in tests.
const LIST_MAX: usize = 3;

impl Lockers {
    /// Takes the slots away from the previous process, whose replicas the simulator may keep for inspection.
    pub(super) fn for_next_process(&self) -> Lockers {
        lock(&self.0).values_mut().for_each(|slot| {
            let content = lock(&slot.0).clone();
            *slot = Slot(Arc::new(Mutex::new(content)));
        });
        Lockers(self.0.clone())
    }

    pub(super) fn claim(&self, id: CollectionId) -> Option<Box<dyn Locker>> {
        let mut slots = lock(&self.0);
        let slot = slots.entry(id).or_default();
        (Arc::strong_count(&slot.0) == 1).then(|| Box::new(slot.clone()) as _)
    }
}

impl Locker for Slot {
    fn load(&self) -> Option<Dot> {
        lock(&self.0).last
    }

    fn store(&mut self, last: Option<Dot>) {
        lock(&self.0).last = last;
    }

    fn buffers(&self) -> Option<Box<dyn Buffers>> {
        Some(Box::new(self.clone()))
    }
}

impl Buffers for Slot {
    fn read(&self, list: usize) -> Vec<Vec<u8>> {
        lock(&self.0).lists[list].clone()
    }

    fn push(&mut self, list: usize, delta: &[u8]) -> bool {
        let list = &mut lock(&self.0).lists[list];
        (list.len() < LIST_MAX).then(|| list.push(delta.to_vec())).is_some()
    }

    fn clear(&mut self, list: usize) {
        lock(&self.0).lists[list].clear();
    }
}
