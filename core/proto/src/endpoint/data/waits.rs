//! The application's waits for acknowledgements. Each ends with exactly one event: confirmed, timed out or canceled.

use alloc::vec::Vec;

use super::{ReplicaId, Replicas};
use crate::endpoint::EndpointEvent;
use crate::session::{Replicated, Session};
use bruit_base::error::{Code, Error, Result};
use bruit_base::sorted::{SortedMap, SortedSet};
use bruit_base::time::Instant;
use bruit_data::crdt::messages::CollectionId;
use bruit_data::replication::peers::Demand;

/// A replica, and its session's number for the wait.
type Key = (ReplicaId, u64);

#[derive(Default)]
pub(super) struct Waits {
    waiting: SortedMap<Key, (u64, Wait)>,
    timeouts: SortedSet<(Instant, Key)>,
    ended: Vec<EndpointEvent>,
    last_id: u64,
}

pub(super) struct Wait {
    pub session: CollectionId,
    pub write: u64,
    pub demand: Demand,
    pub until: Instant,
}

impl Waits {
    /// Returns the application's ID for the wait. `key` is `None` if the write is already confirmed.
    pub fn add(&mut self, key: Option<Key>, wait: Wait) -> u64 {
        self.last_id += 1;
        match key {
            None => self.ended.push(EndpointEvent::Confirmed { wait: self.last_id, result: Ok(()) }),
            Some(key) => {
                self.timeouts.insert((wait.until, key));
                self.waiting.insert(key, (self.last_id, wait));
            }
        }
        self.last_id
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.timeouts.first().map(|&(at, _)| at)
    }

    /// Ends the confirmed waits and the expired ones, and returns the events of all that have ended.
    pub fn settle(&mut self, now: Instant, replicas: &mut Replicas) -> impl Iterator<Item = EndpointEvent> + use<'_> {
        for key in core::mem::take(&mut replicas.observer.confirmed) {
            self.end(replicas, key, &|_, _| Ok(()));
        }
        while let Some(&(_, key)) = self.timeouts.first().filter(|&&(at, _)| at <= now) {
            self.end(replicas, key, &|wait, session| Err(session.unconfirmed(wait.write, wait.demand)));
        }
        self.ended.drain(..)
    }

    /// Cancels the waits of one replica, or of all.
    pub fn cancel(&mut self, replicas: &mut Replicas, replica: Option<ReplicaId>, why: &str) {
        let keys: Vec<Key> =
            self.waiting.keys().copied().filter(|key| replica.is_none_or(|one| one == key.0)).collect();
        keys.into_iter().for_each(|key| self.end(replicas, key, &|_, _| Err(Error::new(Code::Canceled, why))));
    }

    /// Ignores the keys of other waits, such as a sequencer's.
    fn end(&mut self, replicas: &mut Replicas, key: Key, result: &ResultFn<'_>) {
        let Some((id, wait)) = self.waiting.remove(&key) else { return };
        self.timeouts.remove(&(wait.until, key));
        let session = replicas.session_mut(wait.session).expect("a close cancels its waits first");
        session.stop_waiting(key.1);
        self.ended.push(EndpointEvent::Confirmed { wait: id, result: result(&wait, session) });
    }
}

type ResultFn<'a> = dyn Fn(&Wait, &Session<dyn Replicated>) -> Result<()> + 'a;
