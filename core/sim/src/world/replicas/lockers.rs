//! The shared memory of a simulated machine, in which writer ids survive a crash.

use alloc::boxed::Box;
use alloc::sync::Arc;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::succession::Locker;
use bruit_proto::replication::version_vector::Dot;
use bruit_proto::sorted::SortedMap;

/// Replace it when the machine loses power.
#[derive(Debug, Default)]
pub struct Lockers(Arc<Mutex<SortedMap<CollectionId, Slot>>>);

#[derive(Clone, Debug, Default)]
struct Slot(Arc<Mutex<Option<Dot>>>);

impl Lockers {
    /// Takes the slots away from the previous process, whose replicas the simulator may keep for inspection.
    pub(super) fn for_next_process(&self) -> Lockers {
        lock(&self.0).values_mut().for_each(|slot| *slot = Slot(Arc::new(Mutex::new(slot.load()))));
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
        *lock(&self.0)
    }

    fn store(&mut self, last: Option<Dot>) {
        *lock(&self.0) = last;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
