//! A paused node starts nothing by itself, and answers everybody: in the simulated world, and on real sockets.

use std::collections::BTreeSet;

use crate::support::{LIMIT, all_list, cluster};
use bruit_core::config::Config;
use bruit_core::error::Code;
use bruit_core::runtime::{NodeState, Wait};
use bruit_core::sim::World;
use bruit_core::time::Duration;
use bruit_core::view::{EventKind, MemberState};

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

type Settings = &'static [(&'static str, &'static str)];

/// Settings of the cluster, and all that a paused node then sends: answers, heartbeats without which others would consider
/// it dead, and what keeps its place in the overlay.
const WAYS: [(Settings, &[&str]); 4] = [
    (&[], &["ACK"]),
    (&[("detector", "phi")], &["HEARTBEATS"]),
    (&[("membership", "partial")], &["ACK", "NEIGHBOR", "NEIGHBOR_REPLY", "SHUFFLE", "SHUFFLE_REPLY"]),
    (&[("broadcast", "rumor"), ("sync_interval", "5s")], &["ACK"]),
];

fn world(seed: u64, settings: &[(&str, &str)]) -> (World, Vec<usize>) {
    let mut config = Config::new();
    settings.iter().for_each(|(key, value)| config.set(key, value).unwrap());
    let mut world = World::new(seed);
    let nodes = world.cluster(6, &config);
    world.run_for(secs(20));
    (world, nodes)
}

/// The kinds of frames that a node sends in this time.
fn sent(world: &mut World, node: usize, time: Duration) -> BTreeSet<String> {
    let name = format!("  {} → ", world.name(node));
    world.transcript = Some(Vec::new());
    world.run_for(time);
    let lines = world.transcript.take().unwrap();
    let is_kind = |word: &&str| word.len() > 2 && word.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    lines.iter().filter_map(|line| line.split_once(&name)?.1.split(' ').find(is_kind)).map(str::to_owned).collect()
}

#[test]
#[cfg_attr(unix, ignore = "slow")]
fn a_paused_node_only_answers_and_nobody_suspects_it() {
    for (settings, own) in WAYS {
        for seed in 0..5 {
            let (mut world, nodes) = world(seed, settings);
            world.call(nodes[2], |engine, now, _| engine.pause(now)).unwrap();
            world.run_for(secs(5));
            let kinds = sent(&mut world, nodes[2], secs(300));
            let expected: BTreeSet<String> = own.iter().map(|kind| (*kind).to_owned()).collect();
            assert_eq!(kinds, expected, "{settings:?}, seed {seed}");
            for &other in &nodes {
                assert!(world.count(other, EventKind::Suspect, nodes[2]) == 0, "{settings:?}, seed {seed}");
                // In that time it has heard nothing of the others, and does not blame them for that.
                assert!(world.count(nodes[2], EventKind::Suspect, other) == 0, "{settings:?}, seed {seed}");
            }
            world.call(nodes[2], |engine, now, _| engine.resume(now)).unwrap();
            let kinds = sent(&mut world, nodes[2], secs(60));
            assert!(kinds.contains("PING") || settings.contains(&("detector", "phi")), "{kinds:?}");
            assert!(nodes.iter().all(|&other| world.count(nodes[2], EventKind::Suspect, other) == 0));
        }
    }
}

#[test]
fn a_node_compares_its_list_at_once_after_the_shortest_pause() {
    for seed in 0..5 {
        let (mut world, nodes) = world(seed, &[("sync_interval", "1h")]);
        world.call(nodes[2], |engine, now, _| engine.pause(now)).unwrap();
        assert!(!sent(&mut world, nodes[2], secs(1)).contains("DIGEST"), "seed {seed}");
        world.call(nodes[2], |engine, now, _| engine.resume(now)).unwrap();
        assert!(sent(&mut world, nodes[2], secs(1)).contains("DIGEST"), "seed {seed}");
    }
}

#[test]
fn a_paused_node_declares_nobody_dead_until_it_resumes() {
    for detector in ["swim", "phi"] {
        let mut config = Config::new();
        config.set("detector", detector).unwrap();
        let mut world = World::new(7);
        let nodes = world.cluster(2, &config);
        world.run_for(secs(20));
        world.call(nodes[0], |engine, now, _| engine.pause(now)).unwrap();
        world.kill(nodes[1]);
        world.run_for(secs(600));
        let name = world.name(nodes[1]).to_string();
        let state = |world: &mut World| world.view(nodes[0]).find(&name).unwrap().state;
        assert_eq!(state(&mut world), MemberState::Alive, "{detector}");
        world.call(nodes[0], |engine, now, _| engine.resume(now)).unwrap();
        world.run_for(secs(1));
        assert_eq!(state(&mut world), MemberState::Alive, "{detector}: the member has its whole time to answer");
        let dead = world.run_until(secs(60), |world| state(world) == MemberState::Dead);
        assert!(dead.is_some(), "{detector}");
    }
}

#[test]
fn a_paused_node_refutes_accepts_newcomers_and_can_join() {
    for seed in 0..10 {
        let (mut world, nodes) = world(seed, &[]);
        let paused = nodes[2];
        world.call(paused, |engine, now, _| engine.pause(now)).unwrap();
        // It cannot be reached for a moment, and is suspected.
        let others: Vec<usize> = nodes.iter().copied().filter(|&node| node != paused).collect();
        world.part(&[paused], &others);
        let suspected = world.run_until(secs(60), |world| world.count(others[0], EventKind::Suspect, paused) > 0);
        assert!(suspected.is_some(), "seed {seed}");
        world.heal();
        world.run_for(secs(60));
        let name = world.name(paused).to_string();
        for &other in &others {
            assert_eq!(world.view(other).find(&name).unwrap().state, MemberState::Alive, "seed {seed}");
        }
        let mut config = Config::new();
        config.seeds = vec![world.address(paused).to_string()];
        world.add("newcomer", config);
        let listed =
            world.run_until(secs(20), |world| nodes.iter().all(|&node| world.view(node).find("newcomer").is_some()));
        assert!(listed.is_some(), "seed {seed}");

        let alone = world.add("alone", Config::new());
        world.call(alone, |engine, now, _| engine.pause(now)).unwrap();
        let contact = world.address(nodes[0]);
        world.call(alone, |engine, now, out| engine.join(now, &[vec![contact]], out)).unwrap();
        let joined = world.run_until(secs(20), |world| world.view(alone).members.len() == nodes.len() + 2);
        assert!(joined.is_some(), "seed {seed}");
    }
}

#[test]
fn nodes_on_real_sockets_pause_and_resume() {
    let nodes = cluster(3, |_| {});
    let node = &nodes[1].node;
    node.pause().unwrap();
    node.pause().unwrap();
    assert!(node.is_paused() && !nodes[0].node.is_paused());
    let acks = nodes[0].stat("acks");
    nodes[0].until("the others go on", |witness| witness.stat("acks") > acks + 10);
    assert!(!nodes[0].told(EventKind::Dead, "n001") && !nodes[2].told(EventKind::Dead, "n001"));
    assert!(node.ping("n000", Wait::For(LIMIT)).is_ok(), "the application can ask");
    node.resume().unwrap();
    assert!(!node.is_paused());
    all_list(&nodes, 3);

    // A farewell ends the pause.
    node.pause().unwrap();
    node.leave(Wait::For(LIMIT)).unwrap();
    assert_eq!((node.state(), node.is_paused()), (NodeState::Left, false));
    nodes[0].until("it has left", |witness| witness.state_of("n001") == Some(MemberState::Left));
    assert_eq!(node.pause().unwrap_err().code, Code::State);
}
