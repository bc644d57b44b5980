//! Checks the collections that the members of the swarm share: a map and a counter.
//!
//! A member opens them when it writes first, so mostly some members have them open and others only pass their messages on.
//! In the end all members that have them open have the same, and everything that a member wrote in its present run, and
//! that nobody could replace, is there. The [data swarm](super::data) checks each value.

use alloc::format;
use alloc::string::String;

use crate::{NodeIndex, World};
use bruit_proto::crdt::entries::Value;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::{Kind, Replica};
use bruit_proto::replication::version_vector::Writer;
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::Duration;

const MAP: CollectionId = CollectionId(1);
const COUNTER: CollectionId = CollectionId(2);

/// Keys that all members write and delete.
const SHARED: u64 = 8;

#[derive(Default)]
pub(super) struct Collections {
    writes: u64,
    /// By the writer of the present run: how often it has added one, and the keys that only it writes.
    written: SortedMap<Writer, (i64, u64)>,
}

impl Collections {
    pub fn is_used(&self) -> bool {
        self.writes > 0
    }

    pub fn write(&mut self, world: &mut World, i: NodeIndex, times: usize) {
        for (id, kind) in [(MAP, Kind::Map), (COUNTER, Kind::Counter)] {
            // Refused with partial membership, and to members that have left.
            if world.replica(i, id).is_none() && world.open_collection(i, id, kind).is_err() {
                return;
            }
        }
        let writer = world.replica(i, MAP).expect("it was opened above").writer();
        for _ in 0..times {
            self.writes += 1;
            let (number, own) = (self.writes, self.written.entry(writer).or_default());
            let value = number.to_le_bytes();
            let shared = format!("shared {}", number % SHARED);
            world.use_replica(i, MAP, |map, now| match number % 5 {
                0 => map.delete(now, shared.as_bytes()).map(drop),
                1 => map.put(now, shared.as_bytes(), &value, Some(Duration::from_millis(number % 4_000))).map(drop),
                2 => map.put(now, shared.as_bytes(), &value, None).map(drop),
                _ => {
                    own.1 += 1;
                    map.put(now, format!("{writer:?} {}", own.1).as_bytes(), &value, None).map(drop)
                }
            });
            own.0 += 1;
            world.use_replica(i, COUNTER, |counter, now| counter.add(now, b"writes", 1));
        }
    }

    /// The first difference between healthy members that have the collections open, or what is missing there.
    pub fn difference(&self, world: &World, healthy: &[NodeIndex]) -> Option<(NodeIndex, String)> {
        for id in [MAP, COUNTER] {
            let open = || healthy.iter().filter_map(|&i| Some((i, world.replica(i, id)?)));
            let Some((_, first)) = open().next() else { continue };
            for (i, replica) in open() {
                let what = |what: &str| Some((i, format!("{what} of collection {}: {:?}", id.0, replica.counts())));
                if !replica.is_complete() {
                    return what("has never had all");
                }
                if replica.known().common() != first.known().common() {
                    return what("does not know all writes");
                }
                if replica.entries().fingerprint() != first.entries().fingerprint() {
                    return what("has other entries");
                }
            }
        }
        for &i in healthy {
            let (Some(map), Some(counter)) = (world.replica(i, MAP), world.replica(i, COUNTER)) else { continue };
            let Some(&(added, keys)) = self.written.get(&map.writer()) else { continue };
            let parts = counter.entries().get(b"writes");
            let own = parts.and_then(|entry| entry.siblings().find(|part| part.dot.writer == counter.writer()));
            if own.map(|part| &part.value) != Some(&Value::Number(added)) {
                return Some((i, format!("has added {added}, and {own:?} is there")));
            }
            let name = |key: u64| format!("{:?} {key}", map.writer());
            let is_missing = |map: &Replica, key: u64| map.entries().get(name(key).as_bytes()).is_none();
            if let Some(key) = (1..=keys).find(|&key| is_missing(map, key)) {
                return Some((i, format!("has written {:?}, and it is gone", name(key))));
            }
        }
        None
    }
}
