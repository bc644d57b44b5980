//! Links that are open but deliver nothing, in the simulated world.

use core::time::Duration;

use bruit_proto::config::Config;
use bruit_proto::engine::Sending;
use bruit_proto::message::Body;
use bruit_proto::view::EventKind;
use bruit_sim::{Network, World};

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

fn formed(seed: u64, n: usize) -> (World, Vec<usize>) {
    let mut world = World::new(seed);
    let nodes = world.cluster(n, &Config::new());
    world.run_until(secs(20), |w| w.all_list(&nodes, n)).expect("they find each other");
    world.run_for(secs(3));
    (world, nodes)
}

/// Sends a message that is too large for a datagram, so it goes by stream.
fn send(world: &mut World, from: usize, to: usize, number: u8) {
    let (name, body) = (world.name(to).clone(), Body::new("t", &[number; 5_000]).unwrap());
    world.call(from, |e, now, out| e.send(now, &name, body, Sending::Reliable, out)).unwrap();
}

fn arrived(world: &World, at: usize) -> Vec<u8> {
    world.messages(at).iter().map(|(_, m)| m.body.data()[0]).collect()
}

fn warnings(world: &World, at: usize) -> Vec<String> {
    let warnings = world.events(at).iter().filter(|(_, e)| e.kind == EventKind::Warning);
    warnings.map(|(_, e)| e.text.as_deref().unwrap_or_default().to_owned()).collect()
}

#[test]
fn a_link_that_swallows_bytes_is_replaced_and_accepted_messages_arrive() {
    for seed in 0..10 {
        let (mut world, nodes) = formed(seed, 2 + seed as usize % 3);
        let [a, b] = [nodes[0], nodes[1]];
        send(&mut world, a, b, 0);
        world.run_for(secs(1));
        assert!(world.swallow(a, b), "there is a link");
        for number in 1..10 {
            send(&mut world, a, b, number);
            send(&mut world, b, a, number);
            world.run_for(secs(1));
        }
        world.run_until(secs(20), |w| arrived(w, b).len() == 10 && arrived(w, a).len() == 9).expect("all arrives");
        assert!(arrived(&world, b).into_iter().eq(0..10) && arrived(&world, a).into_iter().eq(1..10), "in order, once");
        assert_eq!(warnings(&world, a).len() + warnings(&world, b).len(), 0, "the new link is good");
    }
}

#[test]
fn a_broadcast_that_a_dead_link_swallowed_arrives() {
    let (mut world, nodes) = formed(1, 2);
    let heard = |w: &World| w.messages(nodes[1]).len();
    world.broadcast(nodes[0], "t", b"wakes the overlay").unwrap();
    world.run_until(secs(5), |w| heard(w) == 1).expect("it arrives");
    // The link opens, and the time of the ring ends.
    world.run_for(secs(1));
    assert!(world.swallow(nodes[0], nodes[1]));
    world.broadcast(nodes[0], "t", b"vanishes").unwrap();
    world.run_until(secs(30), |w| heard(w) == 2).expect("it arrives by the next link");
}

#[test]
fn a_link_that_was_used_and_answered_costs_no_packet_afterwards() {
    let (mut world, nodes) = formed(2, 2);
    send(&mut world, nodes[0], nodes[1], 0);
    world.run_for(secs(1));
    assert_eq!(arrived(&world, nodes[1]).len(), 1);
    world.transcript = Some(Vec::new());
    world.run_for(secs(60));
    let by_stream = world.transcript.take().unwrap().into_iter().filter(|line| line.contains("(stream)"));
    assert_eq!(by_stream.collect::<Vec<_>>(), Vec::<String>::new());
}

#[test]
fn a_paused_member_keeps_its_link() {
    let mut config = Config::new();
    config.set("suspicion_mult", "20").unwrap();
    let mut world = World::new(3);
    let nodes = world.cluster(3, &config);
    world.run_until(secs(20), |w| w.all_list(&nodes, 3)).expect("they find each other");
    send(&mut world, nodes[0], nodes[1], 0);
    world.run_for(secs(1));
    world.pause(nodes[1]);
    send(&mut world, nodes[0], nodes[1], 1);
    world.run_for(secs(15));
    world.resume(nodes[1]);
    world.run_until(secs(20), |w| arrived(w, nodes[1]).len() == 2).expect("it arrives");
    assert_eq!(world.engine(nodes[0]).dead_links(), 0);
}

#[test]
fn one_warning_names_a_member_that_gets_datagrams_but_no_streams() {
    let (mut world, nodes) = formed(4, 3);
    world.set_network(Network { tcp_blocked: true, ..Network::default() }).unwrap();
    send(&mut world, nodes[0], nodes[1], 0);
    world.run_for(secs(50));
    let told = warnings(&world, nodes[0]);
    assert_eq!(told.len(), 1, "{told:?}");
    for part in [&**world.name(nodes[1]), &world.address(nodes[1]).to_string(), "not by TCP", "gets no response"] {
        assert!(told[0].contains(part), "{part} is not in {told:?}");
    }
    world.run_for(secs(60));
    assert_eq!(warnings(&world, nodes[0]).len(), 2, "it is said again when it goes on");
    assert!(warnings(&world, nodes[2]).is_empty(), "who sends nothing by stream misses nothing");
    world.set_network(Network::default()).unwrap();
    world.run_until(secs(30), |w| arrived(w, nodes[1]).len() == 1).expect("it arrives all the same");
}

#[test]
fn a_broadcast_causes_at_most_one_probe_on_each_link() {
    let (mut world, nodes) = formed(6, 5);
    let packets = |world: &mut World, seconds| {
        world.transcript = Some(Vec::new());
        world.run_for(secs(seconds));
        world.transcript.take().unwrap().into_iter().filter(|line| line.contains("(stream)")).collect::<Vec<_>>()
    };
    world.broadcast(nodes[0], "t", b"x").unwrap();
    let said = packets(&mut world, 30);
    let questions = said.iter().filter(|line| line.contains("PING")).count();
    assert!(questions <= 5 * 4, "{questions} questions: {said:#?}");
    assert_eq!(packets(&mut world, 30).iter().filter(|line| line.contains("PING")).count(), 0);
}
