//! Dead members that an application removes from the list of the whole cluster.

use core::time::Duration;

use bruit_proto::config::{Config, Membership};
use bruit_proto::error::Code;
use bruit_proto::view::{EventKind, MemberState};
use bruit_sim::{Network, World};

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

fn formed(seed: u64, n: usize) -> (World, Vec<usize>) {
    let mut world = World::new(seed);
    let nodes = world.cluster(n, &Config::new());
    world.run_until(secs(20), |w| w.all_list(&nodes, n)).expect("they find each other");
    world.run_for(secs(2));
    (world, nodes)
}

/// Kills `victim` in a cluster of `n`, and waits until all list it as dead. Returns the nodes that are left.
fn with_a_dead_one(seed: u64, n: usize, victim: usize) -> (World, Vec<usize>) {
    let (mut world, mut nodes) = formed(seed, n);
    world.kill(nodes.remove(victim));
    let dead = |w: &mut World| nodes.iter().all(|&i| w.state(i, victim) == Some(MemberState::Dead));
    world.run_until(secs(30), dead).expect("its death is noticed");
    (world, nodes)
}

fn forget(world: &mut World, at: usize, name: &str) -> Result<(), Code> {
    world.call(at, |e, now, out| e.forget(now, name, out)).map_err(|e| e.code)
}

fn nobody_lists(world: &mut World, nodes: &[usize], whom: usize) -> bool {
    nodes.iter().all(|&i| world.state(i, whom).is_none())
}

#[test]
fn a_forgotten_member_is_on_no_list_after_a_second() {
    let (mut world, nodes) = with_a_dead_one(1, 30, 7);
    forget(&mut world, nodes[3], "n7").unwrap();
    assert_eq!(world.state(nodes[3], 7), None, "at once where it was asked for");
    world.run_until(secs(1), |w| nobody_lists(w, &nodes, 7)).expect("then everywhere");
    world.run_for(secs(60));
    assert!(nobody_lists(&mut world, &nodes, 7));
    for &i in &nodes {
        assert_eq!(world.count(i, EventKind::Forgotten, 7), 1);
        assert_eq!(world.engine(i).counters().forgets, 1);
    }
}

#[test]
fn only_dead_members_and_those_that_left_can_be_forgotten() {
    let (mut world, nodes) = formed(2, 5);
    assert_eq!(forget(&mut world, nodes[0], "n3"), Err(Code::State), "it is alive");
    assert_eq!(forget(&mut world, nodes[0], "n0"), Err(Code::State), "itself");
    assert_eq!(forget(&mut world, nodes[0], "n9"), Err(Code::NotFound));
    world.kill(nodes[3]);
    world.run_until(secs(10), |w| w.state(nodes[0], nodes[3]) == Some(MemberState::Suspect)).expect("it is missed");
    assert_eq!(forget(&mut world, nodes[0], "n3"), Err(Code::State), "it may refute");

    world.call(nodes[4], |e, now, out| e.leave(now, secs(5), out)).unwrap();
    world.run_until(secs(5), |w| w.state(nodes[0], nodes[4]) == Some(MemberState::Left)).expect("it says good-bye");
    forget(&mut world, nodes[0], "n4").unwrap();
    world.run_until(secs(5), |w| nobody_lists(w, &nodes[..3], 4)).expect("it is off the lists");
}

/// Rumors can be lost, and members that were away can bring old entries back. Over many seeds, with packet loss, a part
/// of the cluster is cut off or paused before the member dies, while it is forgotten, or both.
#[test]
#[ignore = "slow"]
fn no_member_that_was_away_brings_a_forgotten_one_back() {
    for seed in 0..60 {
        let (mut world, mut nodes) = formed(seed, 12);
        world.set_network(Network::lossy(0.05 * (seed % 5) as f64)).unwrap();
        let victim = nodes.remove(5);
        let (away, here) = nodes.split_at(1 + seed as usize % 5);
        let leave = |w: &mut World| match seed % 3 {
            0 => away.iter().for_each(|&i| w.pause(i)),
            _ => w.part(away, here),
        };
        if seed % 2 == 0 {
            leave(&mut world);
        }
        world.kill(victim);
        let dead = |w: &mut World| w.state(here[0], victim) == Some(MemberState::Dead);
        world.run_until(secs(60), dead).unwrap_or_else(|| panic!("seed {seed}: its death is not noticed"));
        if seed % 2 == 1 {
            leave(&mut world);
        }
        forget(&mut world, here[0], "n5").unwrap();
        world.run_for(secs(seed % 7 * 5));
        world.heal();
        away.iter().filter(|_| seed % 3 == 0).for_each(|&i| world.resume(i));

        let over = |w: &mut World| w.all_list(&nodes, 11) && nobody_lists(w, &nodes, victim);
        world.run_until(secs(180), over).unwrap_or_else(|| panic!("seed {seed}: somebody still lists it"));
        world.run_for(secs(90));
        assert!(nobody_lists(&mut world, &nodes, victim), "seed {seed}: it is back");
        for &i in &nodes {
            assert!(world.count(i, EventKind::Forgotten, victim) > 0, "seed {seed}: n{i} says nothing");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_new_run_of_a_forgotten_name_is_a_member_like_any_other() {
    for seed in 0..20 {
        let (mut world, nodes) = with_a_dead_one(seed, 8, 4);
        world.set_network(Network::lossy(0.1)).unwrap();
        forget(&mut world, nodes[0], "n4").unwrap();
        world.run_for(Duration::from_millis(seed * 50));
        world.restart(4, None);
        let all: Vec<usize> = (0..8).collect();
        world.run_until(secs(60), |w| w.all_list(&all, 8)).expect("it is welcome");
        world.run_for(secs(60));
        assert!(world.all_list(&all, 8), "seed {seed}");
        for &i in &nodes {
            assert_eq!(world.view(i).find("n4").unwrap().run, world.run_id(4));
        }
    }
}

#[test]
fn a_forgotten_member_that_was_only_away_is_listed_again() {
    for seed in 0..20 {
        let (mut world, nodes) = formed(seed, 8);
        world.pause(4);
        world.run_until(secs(30), |w| w.state(0, 4) == Some(MemberState::Dead)).expect("it is missed");
        forget(&mut world, 0, "n4").unwrap();
        world.run_for(secs(seed));
        world.resume(4);
        world.run_until(secs(60), |w| w.all_list(&nodes, 8)).expect("it is back by itself");
        world.run_for(secs(60));
        assert!(world.all_list(&nodes, 8), "seed {seed}: the old word does not count any more");
    }
}

/// With partial membership each member has a list of its own.
#[test]
fn with_partial_membership_each_member_forgets_for_itself() {
    let mut config = Config::new();
    config.membership = Membership::Partial;
    let mut world = World::new(5);
    let nodes = world.cluster(5, &config);
    world.run_until(secs(20), |w| w.all_list(&nodes, 5)).expect("they are neighbours");
    world.kill(nodes[4]);
    let dead = |w: &mut World| (0..4).all(|i| w.state(i, 4) == Some(MemberState::Dead));
    world.run_until(secs(30), dead).expect("its death is noticed");
    forget(&mut world, nodes[0], "n4").unwrap();
    world.run_for(secs(5));
    assert_eq!((world.state(0, 4), world.state(1, 4)), (None, Some(MemberState::Dead)));
}
