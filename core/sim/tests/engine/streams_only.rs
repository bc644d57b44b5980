//! Members that send and take no datagrams (`transport = tcp`, or a proxy), in a simulated cluster.

use bruit_proto::config::{Config, Transport};
use bruit_proto::time::Duration;
use bruit_proto::view::{EventKind, MemberState};
use bruit_sim::{Network, World};

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

/// A cluster in which every third member is without datagrams, or all are.
fn formed(seed: u64, n: usize, are_all: bool) -> (World, Vec<usize>) {
    let mut world = World::new(seed);
    let mut nodes: Vec<usize> = Vec::new();
    for i in 0..n {
        let mut config = Config::new();
        config.seeds = nodes.first().map(|&first| world.address(first).to_string()).into_iter().collect();
        if are_all || i % 3 == 1 {
            config.transport = Transport::Tcp;
        }
        nodes.push(world.add(&format!("n{i}"), config));
    }
    if are_all {
        world.set_network(Network { udp_blocked: true, ..Network::default() }).unwrap();
    }
    let met = world.run_until(secs(30), |w| w.all_list(&nodes, n));
    let listed: Vec<usize> = nodes.iter().map(|&i| world.live(i)).collect();
    assert!(met.is_some(), "seed {seed}, all: {are_all}: they find each other: {listed:?}");
    (world, nodes)
}

#[test]
#[ignore = "slow"]
fn nobody_suspects_or_reports_a_member_that_takes_no_datagrams() {
    for (seed, are_all) in (0..4).flat_map(|seed| [(seed, true), (seed, false)]) {
        let (mut world, nodes) = formed(seed, 12, are_all);
        // Once each member has the records of all others.
        world.run_for(secs(5));
        nodes.iter().for_each(|&i| drop(world.take_events(i)));
        let acks = |w: &World| nodes.iter().map(|&i| w.engine(i).counters().acks).sum::<u64>();
        let before = acks(&world);
        world.run_for(secs(120));
        assert!(acks(&world) > before + 12 * 100, "each is probed once a period");
        for &i in &nodes {
            let bad = |kind| matches!(kind, EventKind::Suspect | EventKind::Dead | EventKind::Warning);
            let bad: Vec<_> = world.events(i).iter().filter(|(_, event)| bad(event.kind)).collect();
            assert!(bad.is_empty(), "seed {seed}, {are_all}: {bad:?}");
        }
    }
}

#[test]
fn a_member_without_datagrams_that_dies_is_found_as_soon_as_any_other() {
    for seed in 0..4 {
        let (mut world, nodes) = formed(seed, 12, false);
        world.run_for(secs(5));
        let dead = nodes[4];
        world.kill(dead);
        let all =
            |w: &mut World| nodes.iter().filter(|&&i| i != dead).all(|&i| w.state(i, dead) != Some(MemberState::Alive));
        world.run_until(secs(10), all).expect("it is suspected or dead everywhere");
        world.run_until(secs(60), |w| w.state(nodes[0], dead) == Some(MemberState::Dead)).expect("it is dead");
    }
}
