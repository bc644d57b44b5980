//! The shared collections of simulated nodes. They are served after each turn of the engine, as the driver of a real node does.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::machine::Node;
use super::{NodeIndex, World};
use bruit_proto::crdt::messages::{self, CollectionId};
use bruit_proto::crdt::replica::{Kind, Outcome, Replica, Settings};
use bruit_proto::engine::Engine;
use bruit_proto::error::Result;
use bruit_proto::outbox::Outbox;
use bruit_proto::replication::hand_over::Verdict;
use bruit_proto::replication::version_vector::Writer;
use bruit_proto::time::{Duration, Now};

#[derive(Default)]
pub(super) struct Collections {
    replicas: BTreeMap<CollectionId, Replica>,
    /// The engine's [`replicas_version`](Engine::replicas_version) that the replicas know.
    version: Option<u64>,
    /// Waits that have ended, until [`World::take_confirmed`].
    confirmed: Vec<u64>,
}

impl Collections {
    pub fn is_any_open(&self) -> bool {
        !self.replicas.is_empty()
    }
}

impl World {
    /// Opens a collection at node `i`. All nodes that open the same number share it.
    pub fn open_collection(&mut self, i: NodeIndex, id: CollectionId, kind: Kind) -> Result<()> {
        self.open_collection_with(i, id, kind, |_| {})
    }

    /// The same for a replica that `load` prepares, as a disk would.
    pub fn open_collection_with(
        &mut self,
        i: NodeIndex,
        id: CollectionId,
        kind: Kind,
        load: impl FnOnce(&mut Replica),
    ) -> Result<()> {
        let [writer, seed] = [self.rng.next_u64().max(1), self.rng.next_u64()];
        let writer = Writer::new(writer).expect("at least one");
        let node = &self.nodes[i];
        let config = &node.config;
        let settings = Settings {
            id,
            kind,
            writer,
            name: node.name.clone(),
            window: Duration::ZERO,
            bytes_max: config.collection_bytes,
            own_bytes_max: config.collection_own_bytes,
            patience: config.gossip_interval * 2,
            compare_soon: config.gossip_interval * 10,
            compare_every: config.sync_interval,
            // Small collections have several pages.
            page: 1_000,
            range: 4,
        };
        let open = node.collections.replicas.iter().map(|(&id, replica)| (id, replica.writer()));
        let open: Vec<_> = open.chain([(id, writer)]).collect();
        self.call(i, |engine, now, out| engine.open_collections(now, &open, out))?;
        let collections = &mut self.nodes[i].collections;
        let mut replica = Replica::new(settings, seed);
        load(&mut replica);
        collections.replicas.insert(id, replica);
        collections.version = None;
        self.turn(i, |_, _, _| {});
        Ok(())
    }

    pub fn replica(&self, i: NodeIndex, id: CollectionId) -> Option<&Replica> {
        self.nodes[i].collections.replicas.get(&id)
    }

    /// A write, or another call of the application. `None`: the node has not opened the collection.
    pub fn use_replica<T>(
        &mut self,
        i: NodeIndex,
        id: CollectionId,
        call: impl FnOnce(&mut Replica, Now) -> T,
    ) -> Option<T> {
        let now = self.nodes[i].clock.now(self.now);
        let value = self.nodes[i].collections.replicas.get_mut(&id).map(|replica| call(replica, now))?;
        self.turn(i, |_, _, _| {});
        Some(value)
    }

    /// The numbers of the waits that have ended at node `i` since the last call.
    pub fn take_confirmed(&mut self, i: NodeIndex) -> Vec<u64> {
        core::mem::take(&mut self.nodes[i].collections.confirmed)
    }

    pub(super) fn serve_collections(&mut self, i: NodeIndex, now: Now, out: &mut Outbox) {
        let Node { engine, collections, .. } = &mut self.nodes[i];
        if collections.replicas.is_empty() {
            return out.data.clear();
        }
        let mut work = Outcome::default();
        if let Some(version) = engine.replicas_version().filter(|&version| collections.version != Some(version)) {
            collections.version = Some(version);
            let census = engine.census(now);
            for (&id, replica) in &mut collections.replicas {
                replica.acks_mut().replicas.set_census(census.clone());
                replica.set_peers(now, engine.replicas(id), &mut work);
            }
        }
        if let Some(until) = engine.hand_over_deadline(now.mono) {
            collections.replicas.values_mut().for_each(|replica| replica.hand_over(now, until));
        }
        for delivery in core::mem::take(&mut out.data) {
            let id = messages::collection(delivery.body.data());
            if let Some(replica) = id.and_then(|id| collections.replicas.get_mut(&id)) {
                send_writes(engine, replica, now, out);
                replica.receive(now, (delivery.run, &delivery.from), delivery.body.data(), &mut work);
            }
        }
        for replica in collections.replicas.values_mut() {
            send_writes(engine, replica, now, out);
            if replica.deadline().is_some_and(|at| at <= now.mono) {
                replica.tick(now, &mut work);
                send_writes(engine, replica, now, out);
            }
        }
        engine.send_data(now, &work.outgoing, out);
        let replicas = || collections.replicas.values();
        if replicas().any(|replica| replica.acks().is_stranded()) {
            engine.seek_replicas(now);
        }
        if engine.hand_over_deadline(now.mono).is_some() && !replicas().any(|replica| replica.acks().is_handing_over())
        {
            let has_lost_writes = replicas().any(|replica| replica.acks().verdict() == Some(Verdict::TimedOut));
            engine.end_hand_over(now, has_lost_writes, out);
        }
        collections.confirmed.extend(work.confirmed);
        engine.wake_at(collections.replicas.values().filter_map(Replica::deadline).min());
    }
}

fn send_writes(engine: &mut Engine, replica: &mut Replica, now: Now, out: &mut Outbox) {
    while let Some((delta, last)) = replica.next_delta(now.mono) {
        if engine.broadcast_writes(now, &delta, out).is_err() {
            return;
        }
        engine.send_data(now, &replica.with_delta(now, last), out);
        replica.sent(last);
    }
}
