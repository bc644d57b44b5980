//! Replica sets that are larger than those of the swarm.

use bruit_proto::config::Config;
use bruit_proto::crdt::replica::{Kind, Outgoing};
use bruit_proto::outbox::PACKETS_MAX;
use bruit_sim::{Duration, Topology, World};

const SECOND: Duration = Duration::from_secs(1);

fn cluster(members: usize, topology: Topology) -> World {
    let mut world = World::new(1);
    world.keep_events = false;
    world.cluster_of(members, &Config::new(), topology).into_iter().for_each(|i| world.host(i));
    world.run_for(SECOND * 3);
    world
}

/// Each announcement made every newcomer ask 16 others again, and each answer carried the whole set.
#[test]
#[ignore = "slow"]
fn members_that_open_a_map_together_do_not_ask_again_for_each_announcement() {
    let mut world = cluster(60, Topology::One);
    let before = world.traffic().all_bytes();
    let maps = Vec::from_iter((0..60).map(|i| (i, world.host_collection(i, Kind::Map, "map").unwrap())));
    world.run_for(SECOND);
    for (i, map) in maps {
        assert_eq!(world.replica(i, map).unwrap().acks().replicas.others(), Some(59));
    }
    let each = (world.traffic().all_bytes() - before) / 60;
    assert!(each < 400_000, "{each} bytes per member");
}

/// Only the first 128 replicas were asked, so a larger set than 257 never won the poll that expires a dead member's seat.
#[test]
fn a_question_reaches_more_replicas_than_one_turn_has_packets() {
    let mut world = cluster(PACKETS_MAX + 20, Topology::Full);
    let question = |i| Outgoing { to: world.run_id(i), bytes: vec![0; 20], may_be_lost: true };
    let questions = Vec::from_iter((1..world.len()).map(question));
    let before = world.sent_by(0).0;
    world.call(0, |engine, now, out| engine.send_data(now, &questions, out));
    world.run_for(Duration::from_millis(5));
    assert_eq!(world.engine(0).counters().outbox_dropped, 0);
    assert!(world.sent_by(0).0 - before >= questions.len() as u64);
}
