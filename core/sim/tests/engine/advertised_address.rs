//! A node whose address is not the one that it thinks. Its peers inform it, and all list it at its real address.

use core::net::SocketAddr;
use core::time::Duration;

use bruit_proto::config::{Config, Detector, Membership};
use bruit_proto::view::{EventKind, MemberState};
use bruit_sim::World;

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

/// Moves the node's machine to another host address. The port stays.
fn move_to(world: &mut World, node: usize, host: u8) -> SocketAddr {
    let addr = SocketAddr::from(([10, 9, 0, host], world.address(node).port()));
    world.readdress(node, addr);
    addr
}

fn with(change: impl FnOnce(&mut Config)) -> Config {
    let mut config = Config::new();
    change(&mut config);
    config
}

fn with_seed(world: &World, seed: usize) -> Config {
    with(|c| c.seeds = vec![world.address(seed).to_string()])
}

/// Whether every node lists `who` as alive at that address.
fn list_at(world: &mut World, nodes: &[usize], who: &str, addr: SocketAddr) -> bool {
    nodes.iter().all(|&i| {
        let view = world.view(i);
        view.find(who).is_some_and(|m| (m.state, m.address) == (MemberState::Alive, addr))
    })
}

#[test]
fn a_node_that_starts_before_its_network_joins_at_the_address_that_it_has_then() {
    for seed in 0..20 {
        let mut world = World::new(seed);
        let mut nodes = world.cluster(3, &Config::new());
        let config = with_seed(&world, 0);
        // The node reads its address when it starts, and has another one before its first packet arrives.
        let late = world.add_at(SocketAddr::from(([127, 0, 0, 1], 7000)), "late", config);
        let addr = move_to(&mut world, late, 2);
        nodes.push(late);
        world.run_until(secs(20), |w| list_at(w, &nodes, "late", addr)).expect("all list it where it is");
        // It was never listed at another address, so nothing was suspected there.
        world.run_for(secs(30));
        for &i in &nodes {
            let about = |(_, e): &&(_, bruit_proto::view::Event)| {
                e.member.as_ref().is_some_and(|m| &*m.name == "late") && e.kind != EventKind::Join
            };
            assert_eq!(world.events(i).iter().filter(about).count(), 0, "seed {seed}, node {i}");
        }
    }
}

#[test]
fn a_node_whose_address_changes_is_soon_listed_at_the_new_one() {
    for detector in [Detector::Swim, Detector::Phi] {
        for seed in 0..10 {
            let mut world = World::new(seed);
            let config = with(|c| c.detector = detector);
            let nodes = world.cluster(5, &config);
            world.run_until(secs(20), |w| w.all_list(&nodes, 5)).unwrap();
            world.run_for(secs(5));
            for host in [2, 3, 4] {
                let addr = move_to(&mut world, nodes[2], host);
                let took = world.run_until(secs(60), |w| list_at(w, &nodes, "n2", addr));
                assert!(took.is_some(), "{detector:?}, seed {seed}, to {host}");
            }
        }
    }
}

#[test]
fn neighbours_follow_a_node_whose_address_changes() {
    let mut world = World::new(1);
    let config = with(|c| c.membership = Membership::Partial);
    let nodes = world.cluster(8, &config);
    world.run_for(secs(20));
    let addr = move_to(&mut world, nodes[3], 2);
    world.run_for(secs(60));
    assert_eq!(world.engine(nodes[3]).address(), addr);
    assert!(world.engine(nodes[3]).live() > 1, "it has neighbours");
}

#[test]
fn an_address_set_by_advertise_does_not_change() {
    let mut world = World::new(1);
    let nodes = world.cluster(3, &with(|c| c.advertise = "10.0.0.1:10001".into()));
    world.run_until(secs(20), |w| w.all_list(&nodes, 3)).unwrap();
    let before = world.address(nodes[1]);
    move_to(&mut world, nodes[1], 2);
    world.run_for(secs(60));
    assert_eq!(world.engine(nodes[1]).address(), before);
    let warned = |(_, e): &&(_, bruit_proto::view::Event)| e.kind == EventKind::Warning;
    assert!(world.events(nodes[1]).iter().any(|e| warned(&e)), "it says what others see");
}
