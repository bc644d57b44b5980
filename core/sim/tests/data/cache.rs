//! The cache swarm.

use std::ops::Range;
use std::sync::Arc;

use bruit_proto::cache::mutants::Rules;
use bruit_proto::cache::{LEASE, Settings};
use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::outbox::Completion;
use bruit_proto::time::Duration;
use bruit_proto::view::EventKind;
use bruit_proto::wire::announcement::Process;
use bruit_proto::wire::cache::{Action, Operation};
use bruit_sim::swarm::cache::{Mutant, run};
use bruit_sim::world::address;
use bruit_sim::{Delay, Network, World};

#[test]
fn a_short_swarm_passes() {
    assert_eq!(run(0, Rules::default()).err(), None);
}

#[test]
#[ignore = "slow"]
fn no_seed_has_a_stale_value_or_a_needless_miss() {
    let failed = crate::seeds(30)
        .filter_map(|seed| run(seed, Rules::default()).err().map(|text| format!("seed {seed}: {text}")));
    let failed = Vec::from_iter(failed.take(10));
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

#[test]
#[ignore = "slow"]
fn equal_seeds_give_equal_runs() {
    assert_eq!(run(1, Rules::default()), run(1, Rules::default()));
}

#[test]
#[ignore = "slow"]
fn every_mutant_is_caught() {
    for &mutant in Mutant::ALL {
        crate::mutants::assert_caught("cache", mutant, |seed| run(seed, Rules::without(Some(mutant))).is_err());
    }
}

/// Three machines with two members each. Returns the world once the members have stored 2,000 keys.
fn machines_with_keys() -> World {
    let mut world = World::new(1);
    for i in 0..6 {
        let mut config = Config::new();
        (config.seeds, config.cache_machine) = (vec![address(0).to_string()], format!("m{}", i / 2));
        config.heal_interval = Duration::from_secs(2);
        world.add(&format!("n{i}"), config);
        world.call(i, |engine, now, out| {
            engine.offer_replica_lists();
            engine.set_process(Process { id: 1 + i as u32, marker: 3 });
            engine.open_cache(now, CollectionId(1), "cache", Settings { max_bytes: 64 << 20, copies: 2 }, out).unwrap();
        });
    }
    settle(&mut world, &[0, 1, 2, 3, 4, 5]);
    call(&mut world, 0, 0..2000, SET, b"old");
    world
}

const SET: Action = Action::Set { ttl: None, if_version: None };

fn settle(world: &mut World, members: &[usize]) {
    let is_settled = |world: &mut World| {
        let mut stats = members.iter().map(|&i| world.engine(i).cache_stats(CollectionId(1)).unwrap());
        stats.all(|stats| stats.is_settled && stats.members == members.len() as u64)
    };
    world.run_until(Duration::from_secs(60), is_settled).expect("the members settle");
}

/// Returns the values.
fn call(world: &mut World, i: usize, keys: Range<u32>, action: Action, value: &[u8]) -> Vec<Vec<u8>> {
    let operations = keys.map(|key| Operation::new(&key.to_be_bytes(), action, value)).collect();
    world.take_completions(i);
    world.call(i, |engine, now, out| engine.call_cache(now, CollectionId(1), Some(operations), out)).unwrap();
    world.run_until(Duration::from_secs(60), |world| !world.completions(i).is_empty()).expect("the call ends");
    let [Completion::Cached { outcomes, .. }] = world.completions(i) else { panic!("another completion") };
    outcomes.as_ref().unwrap().iter().map(|outcome| outcome.value.to_vec()).collect()
}

#[test]
fn one_members_proof_of_an_exit_spares_all_the_wait_for_its_lease() {
    let world = &mut machines_with_keys();
    let (run, began) = (world.run_id(5), world.now().mono);
    world.kill(5);
    world.call(4, |engine, now, out| engine.on_exit(now, run, out));
    settle(world, &[0, 1, 2, 3, 4]);
    assert!(world.now().mono < began + LEASE / 2);
    assert!(call(world, 0, 0..2000, Action::Get, b"").iter().all(|value| value == b"old"));
}

/// Cuts off the last machine, where keys 0 to 199 are then written, while the others write keys 100 to 299.
fn split_and_write(world: &mut World) {
    world.part(&[0, 1, 2, 3], &[4, 5]);
    settle(world, &[0, 1, 2, 3]);
    settle(world, &[4, 5]);
    call(world, 4, 0..200, SET, b"small");
    call(world, 0, 100..300, SET, b"large");
}

#[test]
fn a_network_partition_costs_only_the_keys_that_both_sides_have_changed() {
    let world = &mut machines_with_keys();
    split_and_write(world);
    assert!(call(world, 0, 300..2000, Action::Get, b"").iter().all(|value| value == b"old"));
    world.heal();
    settle(world, &[0, 1, 2, 3, 4, 5]);
    // The merged entries have their backups again.
    [0, 1].into_iter().for_each(|i| world.kill(i));
    let expected = [(&b"small"[..], 100), (b"", 100), (b"large", 100), (b"old", 1700)];
    assert!(call(world, 5, 0..2000, Action::Get, b"") == expected.map(|(value, count)| vec![value; count]).concat());
}

#[test]
fn a_member_that_crashes_during_a_network_partition_costs_only_its_partitions() {
    let world = &mut machines_with_keys();
    split_and_write(world);
    world.kill(5);
    world.heal();
    settle(world, &[0, 1, 2, 3, 4]);
    let values = call(world, 0, 0..2000, Action::Get, b"");
    assert!(values[..200].iter().all(|value| value.is_empty() || value == b"small"));
    // It owned half of the partitions on its side.
    assert!(values.iter().filter(|value| *value == b"old").count() > 1700 * 2 / 5);
}

/// Segments that overflowed the queue were sent again only after two heartbeats.
#[test]
fn a_small_send_queue_does_not_stall_a_large_value() {
    [1, 8].into_iter().for_each(set_large_values);
}

fn set_large_values(caches: u64) {
    let (mut world, ids) = (World::new(1), Vec::from_iter((1..=caches).map(CollectionId)));
    for i in 0..2 {
        let mut config = Config::new();
        config.set("resources", "low").unwrap();
        config.seeds.push(address(0).to_string());
        world.add(&format!("n{i}"), config);
        world.call(i, |engine, now, out| {
            engine.offer_replica_lists();
            for &id in &ids {
                engine.open_cache(now, id, "cache", Settings { max_bytes: 64 << 20, copies: 2 }, out).unwrap();
            }
        });
    }
    world.run_for(Duration::from_secs(20));
    for &id in &ids {
        assert_eq!(world.engine(0).cache_stats(id).unwrap().members, 2);
        let set = Operation::new(b"key", Action::Set { ttl: None, if_version: None }, &vec![0; 1_048_000]);
        world.call(0, |engine, now, out| engine.call_cache(now, id, Some(vec![set]), out)).unwrap();
    }
    world.run_for(Duration::from_millis(400 + 100 * caches));
    let is_stored = |done: &Completion| matches!(done, Completion::Cached { outcomes: Ok(_), .. });
    assert_eq!(world.take_completions(0).into_iter().filter(is_stored).count(), ids.len());
}

const ROUND_TRIP: Duration = Duration::from_millis(100);

/// What a leave has achieved.
#[derive(Debug)]
struct HandOver {
    arrived: u64,
    bytes: u64,
    warnings: Vec<Arc<str>>,
}

/// The number of caches, and the number and size of each one's entries.
type Contents = (u64, u32, usize);

/// One member fills the caches, and leaves `delay` round trips after another has opened them.
fn hand_over(
    config: &Config,
    rate: Option<u32>,
    (caches, count, size): Contents,
    delay: u32,
    timeout: u32,
) -> HandOver {
    // A full queue drops some datagrams.
    let loss = if rate.is_some() { 0.03 } else { 0.0 };
    let ids = || (1..=caches).map(CollectionId);
    let open = |world: &mut World, i| {
        world.call(i, |engine, now, out| {
            engine.offer_replica_lists();
            for id in ids() {
                engine.open_cache(now, id, "cache", Settings { max_bytes: 64 << 20, copies: 2 }, out).unwrap();
            }
        });
    };
    let mut world = World::new(1);
    world.set_network(Network { delay: Delay::Fixed(ROUND_TRIP / 2), ..Network::lossy(loss) }).unwrap();
    world.throttle_links(rate);
    world.cluster(2, config);
    open(&mut world, 0);
    let value = vec![7; size];
    let set = |key: u32| Operation::new(&key.to_be_bytes(), Action::Set { ttl: None, if_version: None }, &value);
    for id in ids() {
        world.call(0, |engine, now, out| engine.call_cache(now, id, Some((0..count).map(set).collect()), out)).unwrap();
    }
    world.run_for(ROUND_TRIP * 100);

    let before = world.traffic().all_bytes();
    open(&mut world, 1);
    world.run_for(ROUND_TRIP * delay);
    world.call(0, |engine, now, out| engine.leave(now, ROUND_TRIP * timeout, out)).unwrap();
    world.run_for(ROUND_TRIP * (timeout + 100));
    let warnings = world.take_events(0).into_iter().filter(|(_, event)| event.kind == EventKind::Warning);
    HandOver {
        arrived: ids().map(|id| world.engine(1).cache_stats(id).unwrap().entries).sum(),
        bytes: world.traffic().all_bytes() - before,
        warnings: warnings.filter_map(|(_, event)| event.text).filter(|text| text.contains("cache")).collect(),
    }
}

#[test]
fn a_small_cache_is_handed_over_in_a_few_round_trips() {
    assert_eq!(hand_over(&Config::new(), None, (1, 1000, 100), 2, 25).arrived, 1000);
}

#[test]
fn a_hand_over_uses_most_of_a_small_send_queue() {
    let mut config = Config::new();
    config.set("send_queue", "64KiB").unwrap();
    assert_eq!(hand_over(&config, None, (1, 3000, 200), 2, 45).arrived, 3000);
}

#[test]
fn a_hand_over_on_a_slow_link_sends_each_entry_once() {
    for caches in [1, 10] {
        let done = hand_over(&Config::new(), Some(32_000), (caches, 300 / caches as u32, 10_000), 2, 1500);
        assert!(done.arrived == 300 && done.bytes < 4_500_000, "{caches} caches: {done:?}");
    }
}

#[test]
fn a_leave_that_times_out_reports_only_the_unconfirmed_entries() {
    let early = hand_over(&Config::new(), Some(200_000), (3, 100, 10_000), 2, 50);
    let count = |text: &Arc<str>| text.split(' ').find_map(|word| word.parse::<u64>().ok()).unwrap();
    let (missing, reported) = (300 - early.arrived, early.warnings.iter().map(count).sum::<u64>());
    // The entries in flight may still arrive.
    assert!(missing > 0 && (missing..missing + 60).contains(&reported), "{early:?}");

    // The other member is the backup already, so a leave can end at any step.
    for timeout in [2, 6] {
        let backed_up = hand_over(&Config::new(), None, (1, 200, 100), 100, timeout);
        assert!(backed_up.arrived == 200 && backed_up.warnings.is_empty(), "{backed_up:?}");
    }
}
