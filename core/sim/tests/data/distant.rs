//! Throughput between members that are 100 ms apart, in simulated time.

use std::time::Duration;

use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::id::NodeName;
use bruit_proto::log::consumer_groups::{ConsumerOptions, JobVerdict};
use bruit_proto::replication::peers::Copies;
use bruit_sim::{Delay, Network, NodeIndex, World};

const ROUND_TRIP: Duration = Duration::from_millis(100);
const LONG: Duration = Duration::from_secs(600);

/// The items that a newcomer fetches.
const COUNT: u32 = 6000;
const ITEM: [u8; 1000] = [7; 1000];

fn pair(link_rate: Option<u32>) -> World {
    pair_with(("profile", "lan"), link_rate)
}

fn pair_with(option: (&str, &str), link_rate: Option<u32>) -> World {
    cluster(2, option, link_rate)
}

fn cluster(size: usize, (option, value): (&str, &str), link_rate: Option<u32>) -> World {
    let mut config = Config::new();
    config.set(option, value).unwrap();
    let mut world = World::new(1);
    world.set_network(Network { delay: Delay::Fixed(ROUND_TRIP / 2), ..Network::lossy(0.0) }).unwrap();
    world.throttle_links(link_rate);
    world.cluster(size, &config);
    world.run_for(ROUND_TRIP * 50);
    world
}

fn open_log(world: &mut World, i: NodeIndex) -> CollectionId {
    world.host_log(i, "log", None, Default::default()).unwrap()
}

/// Returns how long the second member takes to fetch the first one's events.
fn fetch_log(world: &mut World, count: u32, event: &[u8]) -> (CollectionId, Duration) {
    let id = open_log(world, 0);
    for _ in 0..count / 100 {
        world.append(0, id, &[&[("", event); 100]]).remove(0).unwrap();
        world.run_for(ROUND_TRIP);
    }
    world.run_for(LONG);
    open_log(world, 1);
    let has_all = |world: &mut World| world.event_log(1, id).unwrap().counts().events_in >= count.into();
    (id, world.run_until(LONG, has_all).expect("it catches up"))
}

/// Fills a map at the first member, and opens it at the second.
fn open_filled_map(world: &mut World) -> CollectionId {
    let id = world.host_collection(0, Kind::Map, "map").unwrap();
    for key in 0..COUNT {
        world.use_replica(0, id, |map, now| map.put(now, &key.to_be_bytes(), &ITEM, None).unwrap());
        world.run_for(ROUND_TRIP / 100);
    }
    world.run_for(LONG);
    world.host_collection(1, Kind::Map, "map").unwrap()
}

fn fetch_map(world: &mut World) -> Duration {
    let id = open_filled_map(world);
    world.run_until(LONG, |world| world.replica(1, id).unwrap().len() == COUNT as usize).expect("it catches up")
}

#[test]
#[ignore = "slow"]
fn catching_up_on_a_slow_link_uses_most_of_its_rate() {
    for rate in [120_000, 200_000] {
        let at_best = Duration::from_secs(1) * (COUNT * ITEM.len() as u32) / rate;
        let times = [fetch_log(&mut pair(Some(rate)), COUNT, &ITEM).1, fetch_map(&mut pair(Some(rate)))];
        assert!(times.iter().all(|&time| time < at_best * 2), "{times:?} instead of {at_best:?} at {rate} B/s");
    }
}

#[test]
#[ignore = "slow"]
fn a_map_catches_up_by_several_pages_per_round_trip() {
    let (time, pages) = (fetch_map(&mut pair(None)), COUNT * ITEM.len() as u32 / (48 << 10));
    assert!(time < ROUND_TRIP * pages / 3, "{time:?} for {pages} pages");
}

#[test]
#[ignore = "slow"]
fn a_source_continues_a_request_without_waiting_for_the_next() {
    let times = [fetch_log(&mut pair(None), COUNT, &ITEM).1, fetch_map(&mut pair(None))];
    assert!(times.iter().all(|&time| time < ROUND_TRIP * 6), "{times:?}");
}

#[test]
#[ignore = "slow"]
fn a_log_catches_up_by_several_pages_per_round_trip() {
    let (_, time) = fetch_log(&mut pair_with(("profile", "wan"), None), 3 * COUNT, &ITEM);
    let pages = 3 * COUNT * ITEM.len() as u32 / (256 << 10);
    assert!(time < ROUND_TRIP * pages / 2, "{time:?} for {pages} pages");
}

#[test]
#[ignore = "slow"]
fn a_fast_consumer_far_from_its_coordinator_gets_several_pages_per_round_trip() {
    // About 150 pages.
    const JOBS: u32 = 20_000;
    // One of the two coordinates, and the other member's consumer stays idle.
    for worker in 0..2 {
        let mut world = pair_with(("profile", "wan"), None);
        let (id, _) = fetch_log(&mut world, JOBS, &ITEM);
        let consumers = [0, 1].map(|i| {
            world
                .use_log(i, id, |log, now| log.consume(now.mono, "group", ConsumerOptions::default()).unwrap())
                .unwrap()
        });
        world.run_for(ROUND_TRIP * 100);
        let (consumer, mut done) = (consumers[worker], 0);
        for _ in 0..50 * 100 {
            world.use_log(worker, id, |log, now| {
                while let (Some(job), _) = log.groups.take(now.mono, consumer) {
                    log.groups.settle(now, consumer, job.id(), JobVerdict::Ack).unwrap();
                    done += 1;
                }
            });
            world.run_for(ROUND_TRIP / 100);
        }
        assert_eq!(done, JOBS, "after 50 round trips at n{worker}");
    }
}

#[test]
#[ignore = "slow"]
fn events_larger_than_the_send_queue_rarely_wait_for_a_timeout() {
    let mut world = pair_with(("send_queue", "64KiB"), None);
    let id = open_log(&mut world, 0);
    for size in [100_000, 100_000, 100].repeat(10) {
        world.append(0, id, &[&[("", &vec![7; size])]]).remove(0).unwrap();
    }
    world.run_for(LONG);
    open_log(&mut world, 1);
    let time = world.run_until(LONG, |world| world.event_log(1, id).unwrap().is_complete()).unwrap();
    assert_eq!(world.event_log(1, id).unwrap().events(), 30);
    // A timeout costs eight round trips.
    assert!(time < ROUND_TRIP * (30 + 3 * 8), "{time:?}");
}

#[test]
#[ignore = "slow"]
fn a_closed_source_stays_until_a_slow_transfer_has_ended() {
    let world = &mut pair(Some(200_000));
    let map = open_filled_map(world);
    world.run_until(LONG, |world| world.replica(1, map).unwrap().len() > 100).unwrap();
    world.close(0, map).unwrap();
    assert!(world.run_until(LONG, |world| world.replica(1, map).unwrap().len() == COUNT as usize).is_some());

    let (log, _) = (open_log(world, 0), open_log(world, 1));
    world.run_for(ROUND_TRIP * 50);
    (0..300).for_each(|_| _ = world.append(0, log, &[&[("", &[7; 10_000])]]).remove(0).unwrap());
    world.close(0, log).unwrap();
    assert!(world.run_until(LONG, |world| world.event_log(1, log).unwrap().events() == 300).is_some());
    assert!(world.run_until(LONG / 10, |world| world.event_log(0, log).is_none()).is_some());
}

#[test]
fn a_copy_whose_first_page_is_queued_waits_for_a_paused_source() {
    let world = &mut pair(Some(100_000));
    let open =
        |world: &mut World, i| ["a", "b", "c"].map(|name| world.host_log(i, name, None, Default::default()).unwrap());
    let ids = open(world, 0);
    ids.iter().for_each(|&id| _ = world.append(0, id, &[&[("", &ITEM[..]); 500]]).remove(0).unwrap());
    world.run_for(LONG);
    open(world, 1);
    world.run_for(ROUND_TRIP * 20);
    world.pause(0);
    let logs =
        |world: &World| ids.map(|id| world.event_log(1, id).map(|log| (log.is_complete(), log.events())).unwrap());
    assert!(world.run_until(LONG / 20, |world| logs(world).iter().any(|&(is_complete, _)| is_complete)).is_none());
    world.resume(0);
    assert!(world.run_until(LONG, |world| logs(world) == [(true, 500); 3]).is_some());
    assert!(world.take_told(1).reports.is_empty());
}

#[test]
fn a_log_whose_only_source_dies_is_incomplete_until_that_is_forgotten() {
    let mut world = pair(None);
    let id = open_log(&mut world, 0);
    world.append(0, id, &[&vec![("", &ITEM[..]); 3000]]).remove(0).unwrap();
    world.run_for(LONG);
    open_log(&mut world, 1);
    world.run_until(LONG, |world| world.event_log(1, id).unwrap().counts().pages > 1).unwrap();
    assert_waits_for_killed_source(&mut world, |world| world.event_log(1, id).unwrap().is_complete());
}

#[test]
#[ignore = "slow"]
fn a_map_whose_only_source_dies_is_incomplete_until_that_is_forgotten() {
    let mut world = pair(None);
    let id = open_filled_map(&mut world);
    world.run_until(LONG, |world| world.replica(1, id).unwrap().len() > 100).unwrap();
    assert_waits_for_killed_source(&mut world, |world| world.replica(1, id).unwrap().is_complete());
}

#[test]
#[ignore = "slow"]
fn two_newcomers_whose_source_dies_do_not_complete_each_other() {
    let mut world = cluster(3, ("profile", "lan"), None);
    let id = open_filled_map(&mut world);
    world.host_collection(2, Kind::Map, "map").unwrap();
    world.run_until(LONG, |world| (1..3).all(|i| world.replica(i, id).unwrap().len() > 2000)).unwrap();
    assert_waits_for_killed_source(&mut world, |world| (1..3).any(|i| world.replica(i, id).unwrap().is_complete()));
}

fn assert_waits_for_killed_source(world: &mut World, is_complete: impl Fn(&mut World) -> bool + Copy) {
    world.kill(0);
    assert!(world.run_until(LONG / 10, is_complete).is_none());
    assert!(world.forget_replica(1, &NodeName::new("n0").unwrap()));
    assert!(world.run_until(LONG / 10, is_complete).is_some());
}

#[test]
fn a_write_is_confirmed_without_udp() {
    let world = &mut pair(None);
    let [id, _] = [0, 1].map(|i| open_log(world, i));
    world.run_for(ROUND_TRIP * 50);
    world.set_network(Network { udp_blocked: true, ..Network::default() }).unwrap();
    let seq = world.append(0, id, &[&[("", b"event")]]).remove(0).unwrap();
    world.begin_wait(0, id, seq, Copies::All).unwrap();
    world.run_for(ROUND_TRIP * 50);
    world.check_confirmed(0, id, seq, Copies::All.into()).unwrap();
}
