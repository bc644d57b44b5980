//! Late listeners in the simulated world: they get the broadcasts that the cluster still keeps, and then the new ones.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use bruit_proto::config::Config;
use bruit_proto::message::{Delivery, Listener, Manner, ToAll, ValidationResult};
use bruit_proto::time::Duration;
use bruit_proto::wire::frame::Frame;
use bruit_proto::wire::history::Kept;
use bruit_sim::{Loss, Network, World};

const LISTENER: Listener = Listener::new(NonZeroU64::MIN);

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn listen(world: &mut World, i: usize, topic: &str) {
    world.call(i, |engine, now, out| engine.add_late_listener(now, LISTENER, topic, out));
}

/// What the late listener gets: its history, and behind the end of it all that others get, too. `None`: the history is
/// not complete yet.
fn heard(world: &World, i: usize, topic: &str) -> Option<Vec<Delivery>> {
    let (mut heard, mut is_complete) = (Vec::new(), false);
    for (_, message) in world.messages(i) {
        let is_own = message.passage.listener == Some(LISTENER);
        if message.is_end_of_history() {
            assert!(is_own && !is_complete);
            is_complete = true;
        } else if is_own != is_complete && message.body.is_under(topic) {
            heard.push(message.clone());
        }
    }
    is_complete.then_some(heard)
}

fn numbers(heard: &[Delivery]) -> BTreeMap<String, Vec<u64>> {
    let mut numbers: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for message in heard {
        let Manner::Broadcast { seq } = message.manner else { panic!("{message:?}") };
        numbers.entry(message.from.to_string()).or_default().push(seq);
    }
    numbers
}

/// Three members broadcast all the time, under two topics. A newcomer gets everything under one of them, once and in
/// order, whenever it begins to listen.
#[test]
#[ignore = "slow"]
fn a_newcomer_gets_all_that_was_broadcast_once_and_in_order() {
    for (seed, style) in (0..6).flat_map(|seed| [(seed, "tree"), (seed, "rumor")]) {
        let mut config = Config::new();
        config.set("broadcast", style).unwrap();
        let mut world = World::new(seed);
        if seed % 2 == 0 {
            world.set_network(Network { loss: Loss::Iid(0.05), ..world.network() }).unwrap();
        }
        let nodes = world.cluster(5, &config);
        world.run_for(secs(2));
        let mut said: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        let (mut newcomer, how) = (None, ToAll { ordered: true, loopback: false });
        for round in 0..1500 {
            for &i in &nodes[..3] {
                let topic = if round % 4 == 3 { "other" } else { "news" };
                let seq = world.say(i, topic, b"x", how).unwrap();
                if topic == "news" {
                    said.entry(world.name(i).to_string()).or_default().push(seq);
                }
            }
            world.run_for(ms(4));
            if round == 500 {
                let mut config = config.clone();
                config.add_seed(&world.engine(nodes[0]).address().to_string()).unwrap();
                newcomer = Some(world.add("late", config));
            }
            if round == 500 + seed as usize * 80 {
                listen(&mut world, newcomer.unwrap(), "news");
            }
        }
        world.run_for(secs(10));
        let heard = heard(&world, newcomer.unwrap(), "news").expect("the history is complete");
        for (name, heard) in numbers(&heard) {
            let wrong = heard.iter().zip(&said[&name]).position(|(heard, said)| heard != said);
            let (said, n) = (&said[&name], wrong.unwrap_or(0));
            let missing: Vec<&u64> = said.iter().filter(|seq| !heard.contains(seq)).collect();
            assert!(missing.is_empty(), "seed {seed}, {style}: {name} {missing:?}");
            assert_eq!(heard.len(), said.len(), "seed {seed}, {style}: {name}");
            assert!(wrong.is_none(), "seed {seed}, {style}: {name} {:?} for {:?}", &heard[n..n + 9], &said[n..n + 9]);
        }
        let last = heard.last().unwrap().passage;
        assert!(last.received.0 > 0 && last.through.is_some());
        // Nobody else gets anything from before.
        let others = world.messages(newcomer.unwrap()).iter().filter(|(_, m)| m.passage.listener.is_none());
        assert!(others.count() < 3 * 1000 + 3 * 250, "seed {seed}, {style}");
    }
}

#[test]
fn what_a_newcomer_has_fetched_reaches_the_next_one() {
    let (mut world, config) = (World::new(1), Config::new());
    let nodes = world.cluster(3, &config);
    world.run_for(secs(2));
    for _ in 0..20 {
        world.broadcast(nodes[0], "news", &[7; 30_000]).unwrap();
        world.run_for(ms(100));
    }
    world.run_for(secs(20));
    let join = |world: &mut World, name: &str, through: usize| {
        let mut config = config.clone();
        config.add_seed(&world.engine(through).address().to_string()).unwrap();
        let i = world.add(name, config);
        listen(world, i, "news");
        world.run_for(secs(10));
        i
    };
    let second = join(&mut world, "second", nodes[1]);
    assert_eq!(heard(&world, second, "news").map(|heard| heard.len()), Some(20));
    assert_eq!(world.call(second, |engine, now, _| engine.kept(now, "news")).len(), 20);
    nodes.iter().for_each(|&i| world.kill(i));
    world.run_for(secs(60));
    let third = join(&mut world, "third", second);
    let all = heard(&world, third, "news").expect("the history is complete");
    assert_eq!(numbers(&all), BTreeMap::from([(world.name(nodes[0]).to_string(), (1..=20).collect())]));
    // Nothing is left when it is too old.
    world.run_for(config.broadcast_keep * 3 / 2);
    for i in [second, third] {
        assert!(world.call(i, |engine, now, _| engine.kept(now, "*")).is_empty());
        let loads = world.engine(i).loads();
        assert!(loads.iter().all(|load| load.len == 0 || load.name != "bytes of broadcasts from before the start"));
    }
}

#[test]
fn a_member_that_was_always_there_asks_nobody() {
    let (mut world, config) = (World::new(2), Config::new());
    let nodes = world.cluster(2, &config);
    world.run_for(config.broadcast_keep + secs(1));
    (0..9).for_each(|_| _ = world.broadcast(nodes[0], "news", b"x").unwrap());
    world.run_for(secs(1));
    let before = world.traffic().packets[63];
    listen(&mut world, nodes[1], "*");
    assert_eq!(heard(&world, nodes[1], "news").map(|heard| heard.len()), Some(9));
    assert_eq!(world.traffic().packets[63], before);
    // Its own broadcasts are kept, but not for it.
    listen(&mut world, nodes[0], "*");
    assert_eq!(heard(&world, nodes[0], "news").map(|heard| heard.len()), Some(0));
    assert_eq!(world.call(nodes[0], |engine, now, _| engine.kept(now, "news")).len(), 9);
}

/// A page that nobody asked for changes nothing, and one that never ends fills no more than the window.
#[test]
fn a_faulty_member_cannot_fill_the_memory_of_a_newcomer() {
    let (mut world, mut config) = (World::new(3), Config::new());
    config.set("broadcast_window", "64KiB").unwrap();
    config.set("max_broadcast", "16KiB").unwrap();
    let nodes = world.cluster(2, &config);
    let origin = world.run_id(nodes[0]);
    let page = |id: u64, seq: u64| {
        let mut broadcasts = Vec::new();
        let gossip = bruit_proto::wire::frame::Gossip {
            origin,
            seq,
            hops: 1,
            age: 60_000,
            way: Default::default(),
            topic: "news",
            data: &[7; 9_000],
            after: 0,
            terms: &[],
            by: Some(("n0", bruit_proto::id::Epoch(1))),
        };
        Frame::Gossip(gossip).write(&mut broadcasts);
        let (mut body, mut bytes) = (Vec::new(), Vec::new());
        Kept::Page { id, next: Some((origin, seq)), broadcasts: &broadcasts }
            .write(&mut bruit_proto::wire::cursor::Writer(&mut body));
        Frame::Kept { body: &body }.write(&mut bytes);
        bytes
    };
    world.run_for(secs(2));
    world.inject(nodes[0], nodes[1], &page(1, 1));
    world.run_for(ms(100));
    assert_eq!(world.engine(nodes[1]).counters().unexpected, 1);
    world.cut(nodes[0], nodes[1]);
    listen(&mut world, nodes[1], "news");
    world.heal();
    for seq in 1..200 {
        world.inject(nodes[0], nodes[1], &page(seq, seq));
        world.run_for(ms(1));
        let loads = world.engine(nodes[1]).loads();
        let load = loads.iter().find(|load| load.name == "bytes of broadcasts from before the start").unwrap();
        assert!(load.len <= load.max);
    }
    assert!(
        world.engine(nodes[1]).loads().iter().any(|load| load.name.contains("before the start") && load.len > 9_000)
    );
}

/// While a listener waits for its history, a broadcast that is kept nowhere is not lost for it.
#[test]
fn a_broadcast_for_this_node_only_is_in_the_history_of_a_listener_that_waits() {
    let (mut world, config) = (World::new(4), Config::new());
    let nodes = world.cluster(2, &config);
    let mut config = config;
    config.add_seed(&world.engine(nodes[0]).address().to_string()).unwrap();
    world.run_for(secs(2));
    let late = world.add("late", config);
    world.call(late, |engine, now, out| engine.validate(now, ["news".into()].into(), out));
    world.run_for(ms(300));
    listen(&mut world, late, "news");
    let (origin, seq) = (world.run_id(nodes[0]), world.broadcast(nodes[0], "news", b"x").unwrap());
    world.run_for(ms(50));
    let result = ValidationResult::KeepHere;
    world.call(late, |engine, now, out| engine.end_validation(now, origin, seq, result, out));
    assert!(heard(&world, late, "news").is_none(), "it still waits");
    world.run_for(secs(5));
    assert_eq!(heard(&world, late, "news").map(|heard| heard.len()), Some(1));
    assert!(world.call(late, |engine, now, _| engine.kept(now, "news")).is_empty());
}
