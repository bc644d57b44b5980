//! Collections in simulated clusters: large ones, long partitions, newcomers, and counters whose writers die.

use core::time::Duration;

use bruit_proto::config::Config;
use bruit_proto::crdt::entries::Value;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::executor::opening::Tuning;
use bruit_proto::rng::Rng;
use bruit_proto::time::Instant;
use bruit_sim::{NodeIndex, World};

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
#[ignore = "slow"]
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
#[ignore = "slow"]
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
#[ignore = "slow"]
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
#[ignore = "slow"]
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
#[ignore = "slow"]
fn a_hundred_members_that_all_open_a_new_map_ask_each_other_little() {
    let mut world = World::new(4);
    let nodes = world.cluster(100, &Config::new());
    world.run_for(Duration::from_secs(3));
    open(&mut world, &nodes);
    let took = until_complete(&mut world, &nodes, 0);
    let pages = pages(&world, &nodes);
    assert!(took < Duration::from_secs(2) && pages < 100 * 25, "{took:?}, {pages} pages");
}

#[test]
fn a_newcomer_catches_up_on_a_large_map_page_by_page_while_others_write() {
    let mut world = World::new(1);
    world.cluster(3, &Config::new());
    let open = |world: &mut World, i| {
        world.open_named_collection(i, (Kind::Map, Duration::ZERO, "large"), Tuning::default(), |_| {}).unwrap()
    };
    let [id, _] = [0, 1].map(|i| open(&mut world, i));
    world.use_replica(0, id, |map, now| {
        (0..20_000).for_each(|n| _ = map.put(now, format!("{n:06}").as_bytes(), b"first", None).unwrap());
    });
    world.run_for(Duration::from_secs(5));
    open(&mut world, 2);
    for n in 0..200 {
        let key = format!("{:06}", n * 97 % 20_000);
        world.use_replica(1, id, |map, now| match n % 3 {
            0 => _ = map.delete(now, key.as_bytes()).unwrap(),
            _ => _ = map.put(now, key.as_bytes(), b"second", None).unwrap(),
        });
        world.run_for(Duration::from_millis(1));
    }
    world.run_for(Duration::from_secs(10));
    let [first, late] = [0, 2].map(|i| world.replica(i, id).unwrap());
    assert_eq!((late.len(), late.entries().fingerprint()), (20_000 - 67, first.entries().fingerprint()));
    assert!((4..60).contains(&late.counts().pages), "{:?} for about 700 kB", late.counts());
}

fn open_counter(world: &mut World, i: NodeIndex, window: Duration) -> CollectionId {
    world.open_named_collection(i, (Kind::Counter, window, "hits"), Tuning::default(), |_| {}).unwrap()
}

fn count(world: &World, i: NodeIndex, id: CollectionId) -> i64 {
    match world.replica(i, id).unwrap().get(world.now().mono, b"api").map(|item| item.value) {
        Some(Value::Number(number)) => number,
        _ => 0,
    }
}

#[test]
fn a_counter_counts_each_addition_once_including_those_of_dead_writers() {
    let mut world = World::new(4);
    world.cluster(3, &Config::new());
    let ([id, ..], mut sum) = ([0, 1, 2].map(|i| open_counter(&mut world, i, Duration::ZERO)), 0);
    for n in 0..90 {
        sum += n % 11 - 3;
        world.use_replica(n as usize % 3, id, |counter, now| counter.add(now, b"api", n % 11 - 3).unwrap());
        world.run_for(Duration::from_millis(n as u64 % 7));
    }
    world.run_for(Duration::from_secs(5));
    world.restart(2, None);
    open_counter(&mut world, 2, Duration::ZERO);
    world.use_replica(2, id, |counter, now| counter.add(now, b"api", 1).unwrap());
    world.run_for(Duration::from_secs(60));
    assert_eq!([0, 1, 2].map(|i| count(&world, i, id)), [sum + 1; 3]);
}

#[test]
#[ignore = "slow"]
fn an_addition_counts_for_the_window_at_every_member_even_if_its_writer_dies() {
    let (window, latency) = (Duration::from_secs(1), Duration::from_millis(350));
    for seed in crate::seeds(5) {
        let (mut world, mut rng) = (World::new(seed), Rng::new(!seed));
        let mut live = world.cluster(3, &Config::new());
        let [id, ..] = [0, 1, 2].map(|i| open_counter(&mut world, i, window));
        world.run_for(Duration::from_secs(2));
        let mut added: Vec<(Instant, i64)> = Vec::new();
        for round in 0..200 {
            // The third member stops adding, and dies once it has sent everything.
            let (i, number) = (rng.index(if round < 80 { 3 } else { 2 }), 1 + rng.below(5) as i64);
            if round == 100 {
                world.kill(live.remove(2));
            }
            if round < 150 {
                world.use_replica(i, id, |counter, now| counter.add(now, b"api", number).unwrap());
                added.push((world.now().mono, number));
            }
            world.run_for(Duration::from_millis(rng.below(60)));
            let now = world.now().mono;
            let sum = |from: Duration, upto: Duration| -> i64 {
                added.iter().filter(|(at, _)| *at + from <= now && now <= *at + upto).map(|(_, number)| number).sum()
            };
            // At least what must have arrived and still counts, and at most what may still count.
            let expected = sum(latency, window)..=sum(Duration::ZERO, window + window / 10 + latency);
            for &i in &live {
                assert!(expected.contains(&count(&world, i, id)), "seed {seed}, n{i}: expected {expected:?}");
                let parts = world.replica(i, id).unwrap().entries().get(b"api").map(|entry| entry.siblings().count());
                assert!(parts.unwrap_or(0) <= 3 * 13, "old parts are deleted");
            }
        }
        world.run_for(Duration::from_secs(70));
        assert!(live.iter().all(|&i| world.replica(i, id).unwrap().is_empty()), "seed {seed}");
    }
}
