//! Broadcasts with a receipt, in the simulated world.

use core::time::Duration;
use std::collections::BTreeMap;

use bruit_proto::config::Config;
use bruit_proto::engine::Engine;
use bruit_proto::error::{Code, Result};
use bruit_proto::message::{Body, Gathered, Manner, ToAll};
use bruit_proto::outbox::Completion;
use bruit_sim::faulty_network::Loss;
use bruit_sim::world::Happening;
use bruit_sim::{Network, World};

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

fn formed(seed: u64, n: usize, config: &Config) -> (World, Vec<usize>) {
    let mut world = World::new(seed);
    let nodes: Vec<usize> = (0..n).map(|i| world.add(&format!("n{i}"), config.clone())).collect();
    world.acquaint(&nodes);
    world.run_for(secs(1));
    (world, nodes)
}

fn say(world: &mut World, i: usize, how: ToAll, timeout: Duration) -> Result<u64> {
    let body = Body::new("t", b"!").unwrap();
    world.call(i, |e: &mut Engine, now, out| e.broadcast_wait(now, &body, how, timeout, out))
}

fn reach(world: &World, i: usize) -> Option<Gathered> {
    world
        .completions(i)
        .iter()
        .find_map(|c| if let Completion::Gathered { gathered, .. } = c { Some(*gathered) } else { None })
}

#[test]
fn the_wait_ends_when_all_members_have_the_broadcast() {
    for broadcast in ["tree", "rumor"] {
        for loss in [0.0, 0.2] {
            let mut config = Config::new();
            config.set("broadcast", broadcast).unwrap();
            let (mut world, nodes) = formed(1, 20, &config);
            world.set_network(Network { loss: Loss::Iid(loss), ..Network::default() }).unwrap();
            say(&mut world, nodes[3], ToAll { loopback: true, ordered: true }, secs(9)).unwrap();
            world.run_until(secs(8), |w| reach(w, nodes[3]).is_some()).expect("all have it");
            let all = Gathered { asked: 19, heard: 19, ..Gathered::default() };
            assert_eq!(reach(&world, nodes[3]), Some(all), "{broadcast}, loss {loss}");
            for &i in &nodes {
                let [(_, message)] = world.messages(i) else { panic!("{i} hears it once") };
                assert_eq!((message.manner, message.body.data()), (Manner::Broadcast { seq: 1 }, &b"!"[..]));
            }
        }
    }
}

#[test]
fn the_wait_skips_members_that_are_gone_and_ends_with_the_timeout() {
    let (mut world, nodes) = formed(2, 6, &Config::new());
    world.kill(nodes[1]);
    world.pause(nodes[2]);
    say(&mut world, nodes[0], ToAll::default(), secs(1)).unwrap();
    world.run_for(secs(2));
    let late = Gathered { asked: 5, heard: 3, why: Some(Code::Timeout), ..Gathered::default() };
    assert_eq!(reach(&world, nodes[0]).map(|g| Gathered { gone: 0, ..g }), Some(late));
    // With more time the wait ends when the dead members are known to be dead.
    let (mut world, nodes) = formed(2, 6, &Config::new());
    world.kill(nodes[1]);
    say(&mut world, nodes[0], ToAll::default(), secs(60)).unwrap();
    world.run_until(secs(30), |w| reach(w, nodes[0]).is_some()).expect("it does not wait for the dead");
    assert_eq!(reach(&world, nodes[0]), Some(Gathered { asked: 5, heard: 4, gone: 1, ..Gathered::default() }));
}

#[test]
fn a_node_that_is_alone_does_not_wait() {
    let (mut world, nodes) = formed(3, 1, &Config::new());
    say(&mut world, nodes[0], ToAll::default(), secs(60)).unwrap();
    assert_eq!(reach(&world, nodes[0]), Some(Gathered::default()));
}

#[test]
fn receipts_need_full_membership() {
    let mut config = Config::new();
    config.set("membership", "partial").unwrap();
    let (mut world, nodes) = formed(4, 3, &config);
    let error = say(&mut world, nodes[0], ToAll::default(), secs(1)).unwrap_err();
    assert!(error.code == Code::State && error.text.contains("membership = full"), "{error}");
    world.run_for(secs(1));
    assert!(world.messages(nodes[1]).is_empty(), "nothing was sent");
}

/// A thousand receipts at once would overflow the sender's socket, so they are spread to about four in a millisecond.
#[test]
#[ignore = "slow"]
fn the_receipts_of_a_thousand_members_are_spread_over_time() {
    const N: usize = 1_000;
    let (mut world, nodes) = formed(5, N, &Config::new());
    // The tree exists already, and the broadcast itself arrives within milliseconds.
    world.broadcast(nodes[0], "t", b"it wakes the overlay").unwrap();
    world.run_for(secs(10));
    world.log = Some(Vec::new());
    let begin = world.now().mono;
    say(&mut world, nodes[0], ToAll::default(), secs(10)).unwrap();
    let took = world.run_until(secs(5), |w| reach(w, nodes[0]).is_some()).expect("all have it");
    assert_eq!(reach(&world, nodes[0]), Some(Gathered { asked: N - 1, heard: N - 1, ..Gathered::default() }));
    let mut by_time: BTreeMap<u128, usize> = BTreeMap::new();
    let asker = world.run_id(nodes[0]);
    for (at, happening) in world.log.take().unwrap() {
        if matches!(happening, Happening::Packet(letter) if letter.to.run == Some(asker)) {
            *by_time.entry(at.since(begin).as_millis() / 10).or_default() += 1;
        }
    }
    let most = by_time.values().max().copied().unwrap_or(0);
    assert!(most < 120 && took < secs(1), "{most} packets in 10 ms, {took:?} in all");
}
