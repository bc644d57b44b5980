//! Shared collections in whole simulated clusters: with the faults of the swarm, among a thousand members, and over a day.

use core::time::Duration;

use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::Kind;
use bruit_sim::swarm::{Fault, Plan, run};
use bruit_sim::{NodeIndex, World};

#[test]
fn members_that_share_a_collection_have_the_same_soon_after_the_faults() {
    let count = std::env::var("BRUIT_SEEDS").map_or(10, |n| n.parse().expect("a number"));
    let first = std::env::var("BRUIT_FIRST_SEED").map_or(0, |n| n.parse().expect("a number"));
    let shares = |seed: &u64| Plan::draw(*seed).faults.contains(&Fault::Collections);
    for seed in (first..).filter(shares).take(count) {
        let violation = run(&Plan::draw(seed)).violation;
        assert!(violation.is_none(), "seed {seed}: {}", violation.unwrap());
    }
}

const MAP: CollectionId = CollectionId(1);

/// The content of a replica, as far as it shows.
fn content(world: &World, i: NodeIndex) -> Vec<(Vec<u8>, u64)> {
    let (replica, now) = (world.replica(i, MAP).expect("it is open"), world.now().mono);
    let entries = replica.entries().with_prefix(b"");
    entries.filter_map(|entry| Some((entry.key.to_vec(), entry.newest(now)?.stamp.0))).collect()
}

fn put(world: &mut World, i: NodeIndex, key: &str) {
    let put = world.use_replica(i, MAP, |replica, now| replica.put(now, key.as_bytes(), b"value", None));
    put.expect("it is open").expect("it is small");
}

#[test]
fn three_of_a_thousand_members_share_a_map() {
    let mut world = World::new(1);
    world.keep_events = false;
    let nodes: Vec<NodeIndex> = (0..1000).map(|i| world.add(&format!("n{i}"), Config::new())).collect();
    world.acquaint(&nodes);
    world.run_for(Duration::from_secs(2));
    let replicas = [nodes[0], nodes[500], nodes[999]];
    for i in replicas {
        world.open_collection(i, MAP, Kind::Map).unwrap();
    }
    world.run_for(Duration::from_secs(5));
    for n in 0..300 {
        put(&mut world, replicas[n % 3], &format!("key {n}"));
        world.run_for(Duration::from_millis(2));
    }
    world.run_for(Duration::from_secs(2));
    assert_eq!(content(&world, replicas[0]).len(), 300);
    assert!(replicas.iter().all(|&i| content(&world, i) == content(&world, replicas[0])));
}

#[test]
fn a_member_that_was_away_for_a_day_has_what_the_others_have_and_nothing_deleted_returns() {
    let mut world = World::new(2);
    world.keep_events = false;
    let nodes = world.cluster(5, &Config::new());
    nodes.iter().for_each(|&i| world.open_collection(i, MAP, Kind::Map).unwrap());
    world.run_for(Duration::from_secs(5));
    (0..100).for_each(|n| put(&mut world, nodes[n % 5], &format!("old {n}")));
    world.run_for(Duration::from_secs(5));
    world.part(&nodes[..4], &nodes[4..]);
    for hour in 0..24 {
        for (n, &i) in nodes[..4].iter().enumerate() {
            let key = format!("old {}", hour * 4 + n);
            let deleted = world.use_replica(i, MAP, |replica, now| replica.delete(now, key.as_bytes()));
            assert!(deleted.unwrap().unwrap().is_some());
            put(&mut world, i, &format!("new {}", hour * 4 + n));
        }
        put(&mut world, nodes[4], &format!("alone {hour}"));
        world.run_for(Duration::from_secs(3600));
    }
    world.heal();
    world.run_for(Duration::from_secs(300));
    let all = content(&world, nodes[0]);
    let count = |prefix: &[u8]| all.iter().filter(|(key, _)| key.starts_with(prefix)).count();
    assert_eq!((count(b"old"), count(b"new"), count(b"alone")), (4, 96, 24));
    assert!(nodes.iter().all(|&i| content(&world, i) == all));
}

#[test]
fn replicas_that_agree_add_at_most_five_bytes_a_second_each() {
    let bytes_a_second = |has_map: bool| {
        let mut world = World::new(3);
        world.keep_events = false;
        let nodes = world.cluster(3, &Config::new());
        if has_map {
            nodes.iter().for_each(|&i| world.open_collection(i, MAP, Kind::Map).unwrap());
            world.run_for(Duration::from_secs(5));
            (0..1000).for_each(|n| put(&mut world, nodes[n % 3], &format!("key {n}")));
        }
        // Broadcasts keep neighbours, which cost something as well. So both worlds have some.
        nodes.iter().for_each(|&i| _ = world.broadcast(i, "", b"hello").unwrap());
        world.run_for(Duration::from_secs(300));
        let before = world.traffic().all_bytes();
        world.run_for(Duration::from_secs(3600));
        (world.traffic().all_bytes() - before) as f64 / 3600.0 / 3.0
    };
    let (with, without) = (bytes_a_second(true), bytes_a_second(false));
    assert!(with - without <= 5.0, "{with} with a map, {without} without");
}

fn open(world: &mut World, nodes: &[NodeIndex]) {
    nodes.iter().for_each(|&i| world.open_collection(i, MAP, Kind::Map).unwrap());
}

/// How long these members take until all are complete. Each has that many keys when it is.
fn until_complete(world: &mut World, nodes: &[NodeIndex], keys: usize) -> Duration {
    let took = world.run_until(Duration::from_secs(10), |world| {
        let replicas = nodes.iter().map(|&i| world.replica(i, MAP).expect("it is open"));
        let complete = replicas.filter(|replica| replica.is_complete());
        complete.inspect(|replica| assert_eq!(replica.len(), keys)).count() == nodes.len()
    });
    took.expect("all become complete")
}

fn pages(world: &World, nodes: &[NodeIndex]) -> u64 {
    nodes.iter().map(|&i| world.replica(i, MAP).expect("it is open").counts().pages).sum()
}

/// A member that had just opened a map took the empty copy of another such member for the whole.
#[test]
fn members_that_open_a_map_together_are_complete_only_with_its_entries() {
    let mut from_each_other = 0;
    for (seed, n) in (0..12).zip([3, 3, 5, 40].into_iter().cycle()) {
        let mut world = World::new(seed);
        let mut others = world.cluster(n, &Config::new());
        let holder = others.remove(n / 2);
        open(&mut world, &[holder]);
        put(&mut world, holder, "flag");
        world.run_for(Duration::from_secs(5));
        // It answers late, so the others ask each other.
        world.pause(holder);
        for some in [&others[..1], &others[1..]] {
            open(&mut world, some);
            world.run_for(Duration::from_millis(300));
        }
        from_each_other += pages(&world, &others);
        assert!(others.iter().all(|&i| !world.replica(i, MAP).unwrap().is_complete()), "seed {seed}");
        world.resume(holder);
        until_complete(&mut world, &others, 1);
    }
    assert!(from_each_other > 0);
}

#[test]
fn a_hundred_members_that_all_open_a_new_map_ask_each_other_little() {
    let mut world = World::new(4);
    let nodes = world.cluster(100, &Config::new());
    world.run_for(Duration::from_secs(3));
    open(&mut world, &nodes);
    let took = until_complete(&mut world, &nodes, 0);
    let pages = pages(&world, &nodes);
    assert!(took < Duration::from_secs(2) && pages < 100 * 25, "{took:?}, {pages} pages");
}
