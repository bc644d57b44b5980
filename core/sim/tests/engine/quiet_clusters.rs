//! Idle clusters send few bytes, and their short pings still show a difference.

use bruit_proto::config::Config;
use bruit_proto::time::Duration;
use bruit_proto::wire::frame::Frame;
use bruit_sim::{Clock, Topology, World};

const SECOND: Duration = Duration::from_secs(1);

fn quiet_cluster(seed: u64, n: usize) -> World {
    let mut world = World::new(seed);
    world.cluster_of(n, &Config::new(), Topology::Full);
    world.run_for(SECOND * 5);
    world
}

/// By each node in a second, with the headers of IP and UDP.
fn bytes_sent(world: &mut World, seconds: u32) -> f64 {
    let all = |world: &World| world.traffic().bytes.iter().sum::<u64>();
    let before = all(world);
    world.run_for(SECOND * seconds);
    (all(world) - before) as f64 / f64::from(seconds) / world.len() as f64
}

#[test]
#[ignore = "slow"]
fn an_idle_member_sends_at_most_135_bytes_a_second() {
    for n in [3, 10, 50] {
        let bytes = bytes_sent(&mut quiet_cluster(1, n), 600);
        assert!((131.0..=135.0).contains(&bytes), "{n} members: {bytes}");
    }
}

/// Each clock runs at its own speed. Short pings would stay long if the beats did not come together again.
#[test]
fn clocks_that_drift_cost_few_full_answers() {
    let mut world = World::new(2);
    let add = |i: i64| {
        world.clock = Clock { uptime: SECOND * 977 * i as u32, drift_ppm: (i - 5) * 100, wall_ms: 0 };
        world.add(&format!("n{i}"), Config::new())
    };
    let nodes: Vec<usize> = (0..10).map(add).collect();
    world.acquaint(&nodes);
    world.run_for(SECOND * 20);
    let bytes = bytes_sent(&mut world, 600);
    assert!(bytes <= 136.0, "{bytes}");
}

#[test]
fn a_short_ping_whose_hash_differs_gets_the_beat_and_the_fingerprint() {
    let mut world = quiet_cluster(3, 10);
    let acks = |world: &World| (world.traffic().packets[9], world.traffic().bytes[9]);
    let mut sizes = Vec::new();
    for hash in 1..=127 {
        let (mut ping, before) = (Vec::new(), acks(&world));
        Frame::Ping { seq: 1, beat: hash, fingerprint: 0 }.write(&mut ping);
        world.inject(0, 1, &ping);
        assert_eq!(acks(&world).0, before.0 + 1);
        sizes.push(acks(&world).1 - before.1);
    }
    // The hashes of three neighbouring beats agree. Headers and envelope have 62 bytes.
    let short = sizes.iter().filter(|&&size| size == 62 + 3).count();
    assert!((1..=3).contains(&short), "{sizes:?}");
    assert_eq!(sizes.iter().filter(|&&size| size > 62 + 3 + 8).count(), 127 - short);
}

/// Members of the version before read a missing beat as zero, and ignore a beat that is behind their own.
#[test]
fn short_pings_and_their_answers_are_frames_that_protocol_2_always_allowed() {
    let bytes = |frame: Frame<'_>| {
        let mut bytes = Vec::new();
        frame.write(&mut bytes);
        bytes
    };
    assert_eq!(bytes(Frame::Ping { seq: 5, beat: 127, fingerprint: 0 }), [8, 2, 5, 127]);
    assert_eq!(bytes(Frame::Ack { seq: 5, beat: 0, fingerprint: 0 }), [9, 1, 5]);
}
