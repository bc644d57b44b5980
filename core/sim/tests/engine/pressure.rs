//! Applications that read too slowly: which members have to wait for them, and which do not.

use core::time::Duration;

use bruit_proto::config::Config;
use bruit_proto::engine::Sending;
use bruit_proto::error::{Code, Result};
use bruit_proto::message::Body;
use bruit_proto::outbox::Completion;
use bruit_sim::{NodeIndex, World};

const KIB: usize = 1 << 10;

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

/// `n` members that list each other, with queues of `inbox` bytes.
fn formed(seed: u64, n: usize, inbox: usize) -> (World, Vec<NodeIndex>) {
    let mut config = Config::new();
    config.inbox_bytes = inbox;
    (config.send_queue, config.lane_window) = (inbox, 64 * KIB);
    let mut world = World::new(seed);
    let nodes = world.cluster(n, &config);
    world.run_until(secs(20), |w| w.all_list(&nodes, n)).expect("they find each other");
    (world, nodes)
}

fn send(world: &mut World, from: NodeIndex, to: NodeIndex, topic: &str, len: usize) -> Result<Option<u64>> {
    let (name, body) = (world.name(to).clone(), Body::new(topic, &vec![7; len]).unwrap());
    world.call(from, |e, now, out| e.send(now, &name, body, Sending::Receipt, out))
}

fn ask(world: &mut World, from: NodeIndex, to: NodeIndex, topic: &str) -> u64 {
    let (name, body) = (world.name(to).clone(), Body::new(topic, b"?").unwrap());
    world.call(from, |e, now, out| e.request(now, &name, body, Some(secs(10)), out)).unwrap()
}

fn is_answered(world: &World, i: NodeIndex, request: u64) -> bool {
    world.completions(i).iter().any(|c| matches!(c, Completion::Replied { id, answer: Ok(_) } if *id == request))
}

fn receipt(world: &World, i: NodeIndex, number: u64) -> Option<i32> {
    world.completions(i).iter().find_map(|c| match c {
        Completion::Received { id, status } if *id == number => Some(*status),
        _ => None,
    })
}

/// Sends until the call is refused. Returns how many messages were sent.
fn flood(world: &mut World, from: NodeIndex, to: NodeIndex, topic: &str, len: usize) -> usize {
    let mut taken = 0;
    for _ in 0..200 {
        while send(world, from, to, topic, len).is_ok() {
            taken += 1;
        }
        world.run_for(Duration::from_millis(20));
    }
    taken
}

#[test]
fn an_unread_topic_stops_neither_other_topics_nor_replies_nor_other_senders() {
    for seed in 0..5 {
        let (mut world, nodes) = formed(seed, 3, 1 << 20);
        let [a, b, c] = nodes[..] else { unreachable!() };
        world.stop_reading(b, "jobs");
        let taken = flood(&mut world, a, b, "jobs", 10_000);
        assert!(world.engine(b).backlog() < 700 * KIB, "{}", world.engine(b).backlog());
        for (from, to) in [(a, b), (c, b), (b, a)] {
            let sent = send(&mut world, from, to, "chat", 100_000).expect("there is room").unwrap();
            let request = ask(&mut world, from, to, "chat");
            world.run_for(Duration::from_millis(500));
            assert_eq!(receipt(&world, from, sent), Some(0), "seed {seed}");
            assert!(is_answered(&world, from, request), "seed {seed}");
        }
        // When the application reads again, all messages arrive in order.
        let mut read = 0;
        while read < taken {
            let next = world.read_on(b, "jobs", 10);
            read += next;
            world.run_for(Duration::from_millis(if next == 0 { 2_000 } else { 20 }));
            assert!(world.now().mono.as_nanos() < 1_000_000_000_000, "seed {seed}: {read} of {taken}");
        }
        let jobs = world.messages(b).iter().filter(|(_, m)| m.body.topic() == "jobs");
        assert_eq!(jobs.count(), taken);
    }
}

#[test]
fn many_unread_topics_leave_room_for_one_that_is_read() {
    let (mut world, nodes) = formed(1, 2, 1 << 20);
    for i in 0..12 {
        let topic = format!("t{i}");
        world.stop_reading(nodes[1], &topic);
        for _ in 0..60 {
            while send(&mut world, nodes[0], nodes[1], &topic, 5_000).is_ok() {}
            world.run_for(Duration::from_millis(20));
        }
    }
    for _ in 0..20 {
        let sent = loop {
            match send(&mut world, nodes[0], nodes[1], "read", 1_000) {
                Ok(sent) => break sent.unwrap(),
                Err(_) => world.run_for(Duration::from_millis(20)),
            }
        };
        world.run_for(secs(1));
        assert_eq!(receipt(&world, nodes[0], sent), Some(0));
    }
}

/// Both applications have many messages to send, and each handler sends a request to the other one before it continues.
#[test]
#[ignore = "slow"]
fn two_members_that_flood_each_other_and_send_requests_do_not_block() {
    for seed in 0..5 {
        let (mut world, nodes) = formed(seed, 2, 256 * KIB);
        nodes.iter().for_each(|&i| world.stop_reading(i, "work"));
        let mut done = [0; 2];
        let mut asked = [None; 2];
        for _ in 0..2_000 {
            for side in 0..2 {
                let (me, other) = (nodes[side], nodes[1 - side]);
                let _ = send(&mut world, me, other, "work", 4_000);
                if asked[side].is_none_or(|request| is_answered(&world, me, request)) {
                    done[side] += world.read_on(me, "work", 1);
                    asked[side] = Some(ask(&mut world, me, other, "details"));
                }
            }
            world.run_for(Duration::from_millis(5));
        }
        assert!(done.iter().all(|&done| done > 500), "seed {seed}: {done:?}");
    }
}

#[test]
fn a_message_that_is_too_large_for_the_receiver_is_refused_at_the_sender() {
    let mut world = World::new(1);
    let a = world.add("a", Config::new());
    let mut config = Config::new();
    config.max_message = 100_000;
    config.seeds = vec![world.address(a).to_string()];
    let b = world.add("b", config);
    world.run_until(secs(20), |w| w.all_list(&[a, b], 2)).expect("they find each other");
    let error = send(&mut world, a, b, "", 100_001).unwrap_err();
    assert!(error.code == Code::TooBig && error.text.contains("b accepts at most 100000"), "{error}");
    let sent = send(&mut world, a, b, "", 100_000).unwrap().unwrap();
    world.run_for(secs(1));
    assert_eq!(receipt(&world, a, sent), Some(0));
}
