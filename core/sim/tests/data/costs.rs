//! Traffic follows what a member needs, not the size of the cluster or of the data.

use std::time::Duration;

use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::executor::opening::Tuning;
use bruit_proto::rng::Rng;
use bruit_sim::disk::Disk;
use bruit_sim::{Network, NodeIndex, World};

const SECOND: Duration = Duration::from_secs(1);
const LONG: Duration = Duration::from_secs(60);

fn cluster(size: usize) -> World {
    let mut world = World::new(1);
    world.cluster(size, &Config::new());
    world
}

fn open_map(world: &mut World, i: NodeIndex) -> CollectionId {
    world.open_named_collection(i, (Kind::Map, Duration::ZERO, "map"), Tuning::default(), |_| {}).unwrap()
}

fn put(world: &mut World, id: CollectionId, key: u32, value: &[u8]) {
    world.use_replica(0, id, |map, now| map.put(now, &key.to_be_bytes(), value, None).unwrap());
}

fn len(world: &World, i: NodeIndex, id: CollectionId) -> usize {
    world.replica(i, id).unwrap().len()
}

/// The bytes of all members for 300 writes to a map and a log with three replicas.
fn bytes_of_writes(members: usize) -> u64 {
    let world = &mut cluster(members);
    let ids = [0, 1, 2].map(|i| (open_map(world, i), world.host_log(i, "log", None, Default::default()).unwrap()));
    let (map, log) = ids[0];
    world.run_for(SECOND * 20);
    let before = world.traffic().all_bytes();
    for key in 0..300 {
        put(world, map, key, &[7; 1000]);
        world.append(0, log, &[&[("", &[7; 1000])]]).remove(0).unwrap();
        world.run_for(SECOND / 100);
    }
    assert!((1..3).all(|i| len(world, i, map) == 300 && world.event_log(i, log).unwrap().events() == 300));
    world.traffic().all_bytes() - before
}

#[test]
fn a_write_costs_the_same_in_a_larger_cluster() {
    let (small, large) = (bytes_of_writes(3), bytes_of_writes(30));
    assert!(large * 10 <= small * 12, "{large} bytes among 30 members, and {small} among 3");
}

#[test]
fn a_member_that_opens_a_map_soon_gets_the_writes_that_crossed_its_catch_up() {
    let world = &mut cluster(12);
    let id = open_map(world, 0);
    open_map(world, 1);
    world.run_for(SECOND * 20);
    for newcomer in 2..8 {
        open_map(world, newcomer);
        world.run_until(LONG, |world| world.replica(newcomer, id).unwrap().is_complete()).unwrap();
        put(world, id, newcomer as u32, b"value");
        let time = world.run_until(LONG, |world| len(world, newcomer, id) == newcomer - 1).unwrap();
        assert!(time < SECOND / 2, "{time:?} at n{newcomer}");
        world.run_for(SECOND * 5);
    }
}

#[test]
fn writes_cross_a_slow_link_about_once() {
    const BULK: [u8; 10_000] = [7; 10_000];
    let world = &mut cluster(2);
    let [id, _] = [0, 1].map(|i| open_map(world, i));
    world.run_for(SECOND / 2);
    world.set_network(Network { bandwidth: Some(32_000), ..Network::default() }).unwrap();
    let before = world.sent_by(0).1;
    (0..50).for_each(|key| put(world, id, key, &BULK));
    world.run_until(LONG, |world| len(world, 1, id) == 50).unwrap();
    world.run_for(SECOND * 20);
    let sent = world.sent_by(0).1 - before;
    assert!(sent < 60 * BULK.len() as u64, "{sent} bytes");
}

#[test]
fn a_paused_replica_delays_the_others_once_and_then_catches_up() {
    let world = &mut cluster(3);
    let [id, ..] = [0, 1, 2].map(|i| open_map(world, i));
    world.run_for(SECOND * 20);
    world.pause(2);
    (0..400).for_each(|key| put(world, id, key, &[7; 10_000]));
    let time = world.run_until(LONG, |world| len(world, 1, id) == 400).unwrap();
    assert!(time < SECOND, "{time:?}");
    world.resume(2);
    assert!(world.run_until(LONG, |world| len(world, 2, id) == 400).is_some());
}

#[test]
fn a_restarted_replica_fetches_little_more_than_it_has_missed() {
    const KEYS: u32 = 10_000;
    const VALUE: [u8; 200] = [7; 200];
    let (world, disk, mut rng) = (&mut cluster(2), Disk::new(1), Rng::new(1));
    world.attach_disk(1, &disk);
    let [id, _] = [0, 1].map(|i| open_map(world, i));
    (0..KEYS).for_each(|key| put(world, id, key, &VALUE));
    world.run_for(SECOND * 20);
    world.kill(1);
    world.run_for(SECOND * 20);
    for _ in 0..KEYS / 100 {
        put(world, id, rng.below(KEYS.into()) as u32, &[8; VALUE.len()]);
        let key = rng.below(KEYS.into()) as u32;
        world.use_replica(0, id, |map, now| map.delete(now, &key.to_be_bytes()).unwrap());
    }
    world.run_for(SECOND * 20);
    let (before, source) = (world.sent_by(0).1, vec![vec![world.address(0)]]);
    world.restart(1, None);
    world.attach_disk(1, &disk);
    open_map(world, 1);
    world.call(1, |engine, now, out| engine.join(now, &source, out)).unwrap();
    let fingerprint = |world: &World, i| world.replica(i, id).unwrap().entries().fingerprint();
    world.run_until(LONG, |world| fingerprint(world, 0) == fingerprint(world, 1)).unwrap();
    let (sent, missed) = (world.sent_by(0).1 - before, u64::from(KEYS / 100) * VALUE.len() as u64);
    assert!(sent <= 3 * missed, "{sent} bytes for {missed}");
}

#[test]
#[ignore = "slow"]
fn no_member_sends_the_replica_set_to_a_whole_crowd() {
    let world = &mut cluster(200);
    let ids = Vec::from_iter((0..200).map(|i| world.host_collection(i, Kind::Map, "map").unwrap()));
    let has_settled = |world: &World, i: usize| world.replica(i, ids[i]).unwrap().acks().replicas.others() == Some(199);
    assert!((0..100).any(|_| {
        world.run_for(SECOND / 10);
        (0..200).all(|i| has_settled(world, i))
    }));
    // The first member is the seed, which sends each of the others its member table.
    let busiest = (1..200).map(|i| world.sent_by(i).1).max().unwrap();
    assert!(busiest < 500_000, "{busiest} bytes");
}
