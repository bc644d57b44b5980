//! The first broadcasts of a cluster, which travel by the ring while the overlay has no links.

use bruit_proto::config::Config;
use bruit_proto::time::Duration;
use bruit_proto::wire::frame::{Frame, Gossip, Way};
use bruit_sim::{Loss, Network, Topology, World};

const SECOND: Duration = Duration::from_secs(1);

/// The longest delay of the default network.
const HOP: Duration = Duration::from_millis(2);

fn quiet_cluster(seed: u64, n: usize) -> World {
    let mut world = World::new(seed);
    world.cluster_of(n, &Config::new(), Topology::Full);
    world.run_for(SECOND);
    world
}

/// How long it takes until these nodes have delivered `count` broadcasts each.
fn time_until(world: &mut World, nodes: impl Iterator<Item = usize> + Clone, count: usize) -> Duration {
    let have_all = |world: &mut World| nodes.clone().all(|i| world.messages(i).len() == count);
    world.run_until(SECOND * 10, have_all).expect("all of them arrive")
}

fn links(world: &World) -> usize {
    (0..world.len()).map(|i| world.engine(i).neighbours().len()).sum::<usize>() / 2
}

#[test]
#[ignore = "slow"]
fn the_first_broadcast_reaches_fifty_members_in_three_hops_without_a_link_or_a_copy() {
    for seed in 0..20 {
        let mut world = quiet_cluster(seed, 50);
        world.broadcast(0, "", b"first").unwrap();
        world.run_for(HOP * 3);
        assert!((1..50).all(|i| world.messages(i).len() == 1), "seed {seed}");
        let pushes: u64 = (0..50).map(|i| world.engine(i).counters().broadcast_pushes).sum();
        assert_eq!((pushes, links(&world)), (49, 0), "seed {seed}");
        world.run_for(SECOND);
        assert!(links(&world) >= 120, "seed {seed}: the overlay follows");
    }
}

#[test]
#[ignore = "slow"]
fn no_broadcast_waits_while_the_links_are_being_opened() {
    for seed in 0..10 {
        let mut world = quiet_cluster(seed, 50);
        for count in 1..=30 {
            world.broadcast(0, "", b"one after the other").unwrap();
            world.run_for(HOP * 3);
            assert!((1..50).all(|i| world.messages(i).len() == count), "seed {seed}, broadcast {count}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn members_behind_a_dead_one_get_the_first_broadcast_from_their_new_neighbours() {
    for seed in 0..20 {
        let mut world = quiet_cluster(seed, 50);
        (40..50).for_each(|i| world.power_off(i));
        world.broadcast(0, "", b"first").unwrap();
        let time = time_until(&mut world, 1..40, 1);
        assert!(time <= Duration::from_millis(300), "seed {seed}: {time:?}");
    }
}

#[test]
#[ignore = "slow"]
fn lost_datagrams_cost_no_broadcast() {
    for seed in 0..10 {
        let mut world = quiet_cluster(seed, 50);
        world.set_network(Network { loss: Loss::Iid(0.2), ..Network::default() }).unwrap();
        for _ in 0..10 {
            world.broadcast(0, "", b"one of ten").unwrap();
            world.run_for(HOP * 10);
        }
        time_until(&mut world, 1..50, 10);
    }
}

#[test]
fn a_burst_or_a_large_broadcast_opens_the_links_at_once() {
    for (count, len) in [(100, 10), (1, 2_000)] {
        let mut world = quiet_cluster(1, 50);
        (0..count).for_each(|_| _ = world.broadcast(0, "", &vec![7; len]).unwrap());
        world.run_for(HOP * 4);
        assert!(!world.engine(0).neighbours().is_empty(), "{count} of {len} bytes");
        time_until(&mut world, 1..50, count);
    }
}

#[test]
fn a_large_broadcast_with_the_flag_of_the_ring_goes_on_by_links_only() {
    let pushes = |len: usize, to: usize| {
        let mut world = quiet_cluster(1, 20);
        let (way, data, mut frame) = (Way { lot: true, ring: true, ..Way::default() }, vec![7; len], Vec::new());
        let (origin, topic, terms) = (world.run_id(0), "", &[][..]);
        let gossip = Gossip { origin, seq: 1, hops: 1, age: 0, way, topic, data: &data, after: 0, terms, by: None };
        Frame::Gossip(gossip).write(&mut frame);
        world.inject(0, to, &frame);
        assert_eq!(world.messages(to).len(), 1);
        world.engine(to).counters().broadcast_pushes
    };
    // No link exists yet, so every push goes by the ring. The origin's own four are missing.
    assert_eq!((1..20).map(|to| pushes(100, to)).sum::<u64>(), 15);
    assert_eq!((1..20).map(|to| pushes(100_000, to)).sum::<u64>(), 0);
}
