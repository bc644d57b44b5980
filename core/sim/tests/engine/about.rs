//! What a node knows of its dealings with each member, in the simulated world.

use bruit_proto::config::Config;
use bruit_proto::engine::Sending;
use bruit_proto::error::Code;
use bruit_proto::message::Body;
use bruit_proto::time::Duration;
use bruit_proto::view::About;
use bruit_sim::World;

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

fn about(world: &mut World, node: usize, of: usize) -> About {
    let name = world.name(of).clone();
    world.call(node, |engine, now, _| engine.about(now, &name)).unwrap()
}

fn send(world: &mut World, from: usize, to: usize, data: &[u8], how: Sending) {
    let (name, body) = (world.name(to).clone(), Body::new("t", data).unwrap());
    world.call(from, |engine, now, out| engine.send(now, &name, body, how, out)).unwrap();
}

#[test]
fn messages_are_counted_for_each_member_in_both_directions() {
    let mut world = World::new(1);
    let nodes = world.cluster(3, &Config::new());
    world.run_for(secs(2));
    send(&mut world, nodes[0], nodes[1], &[0; 9], Sending::BestEffort);
    for size in [9, 99, 99_999] {
        send(&mut world, nodes[0], nodes[1], &vec![0; size], Sending::Reliable);
    }
    let here = about(&mut world, nodes[0], nodes[1]);
    assert_eq!((here.sent.messages, here.sent.bytes), (4, 10 + 10 + 100 + 100_000));
    assert_eq!((here.queued.messages, here.queued.bytes), (3, 10 + 100 + 100_000), "nothing is acknowledged yet");
    world.run_for(secs(2));
    let (here, there) = (about(&mut world, nodes[0], nodes[1]), about(&mut world, nodes[1], nodes[0]));
    assert_eq!((here.queued.messages, there.received), (0, here.sent));
    assert_eq!((here.received.messages, there.sent.messages), (0, 0));
    assert_eq!(about(&mut world, nodes[0], nodes[2]).sent.messages, 0, "the other member got none");
}

#[test]
fn a_silent_member_is_known_by_its_last_packet_and_by_its_score() {
    for detector in ["swim", "phi"] {
        let mut config = Config::new();
        config.set("detector", detector).unwrap();
        let mut world = World::new(2);
        let nodes = world.cluster(4, &config);
        world.run_for(secs(60));
        let well = about(&mut world, nodes[0], nodes[1]);
        assert!(well.heard.unwrap() < secs(8) && well.reliability == 100, "{well:?}");
        assert_eq!(well.phi.is_some_and(|phi| phi < 8.0), detector == "phi", "{well:?}");
        world.kill(nodes[1]);
        world.run_for(secs(60));
        let ill = about(&mut world, nodes[0], nodes[1]);
        assert!((secs(59)..secs(69)).contains(&ill.heard.unwrap()), "{ill:?}");
        let scores: Vec<u32> = (2..4).map(|i| about(&mut world, nodes[i], nodes[1]).reliability).collect();
        assert!(ill.reliability < 100 || scores.iter().any(|&score| score < 100), "{ill:?} {scores:?}");
        assert_eq!(about(&mut world, nodes[0], nodes[2]).reliability, 100);
    }
}

#[test]
fn a_member_that_was_never_heard_has_no_time_and_an_unknown_one_is_an_error() {
    let mut world = World::new(3);
    let nodes = world.cluster(2, &Config::new());
    world.run_for(secs(2));
    let me = about(&mut world, nodes[0], nodes[0]);
    assert_eq!((me.heard, me.reliability, me.sent.messages), (Some(Duration::ZERO), 100, 0));
    let unknown = world.call(nodes[0], |engine, now, _| engine.about(now, "nobody"));
    assert_eq!(unknown.unwrap_err().code, Code::NotFound);
    // The newcomer reaches only one of the two, which reports it to the other.
    let mut config = Config::new();
    config.add_seed(&world.address(nodes[1]).to_string()).unwrap();
    let third = world.add("third", config);
    world.part(&[nodes[0]], &[third]);
    world.run_until(secs(5), |world| world.state(nodes[0], third).is_some()).unwrap();
    assert_eq!(about(&mut world, nodes[0], third).heard, None);
}
