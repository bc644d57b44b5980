//! Consensus on degraded networks and disks: it keeps serving, keeps its leases, and sends each transfer about once.

use std::time::Duration;

use bruit_proto::consensus::mutants::Mutant;
use bruit_proto::rng::Rng;
use bruit_proto::wire::agreement::Answer;
use bruit_sim::{Delay, Network, NodeIndex};

use super::cluster::{Cluster, config_with, secs};
use super::{Check, catches, each_seed, ensure};

const CLIENT: NodeIndex = 3;

fn cluster(seed: u64, mutant: Option<Mutant>) -> Result<Cluster, String> {
    let mut config = config_with("n0,n1,n2", "quorum_lease", "10s");
    config.set("quorum_max_write", "256KiB").unwrap();
    Cluster::with_disks(seed, 4, &config, 3, mutant)
}

fn put(cluster: &mut Cluster, i: NodeIndex, key: &str, size: usize) -> Check {
    let write = cluster.put(i, &[(key, &vec![7; size])]).ok_or("the write is refused")?;
    let answer = cluster.answer(i, write).map_err(|why| format!("no write of {size} bytes: {why}"))?;
    ensure(matches!(answer, Answer::Written(_)), &format!("a write ends with {answer:?}"))
}

/// One transport fails, or large datagrams do, while a client holds a lock and writes values of all sizes.
fn one_transport(seed: u64, mutant: Option<Mutant>) -> Check {
    let (mut cluster, mut rng) = (cluster(seed, mutant)?, Rng::new(seed));
    let (claim, _) = cluster.lock(CLIENT, b"job")?;
    let mut network = Network::lossy([0.0, 0.01][rng.index(2)]);
    match seed % 4 {
        0 => network.tcp_blocked = true,
        1 => network.udp_blocked = true,
        2 => network.mtu = Some(1280),
        _ => (network.mtu, network.tcp_blocked) = (Some(1280), true),
    }
    cluster.world.set_network(network).unwrap();
    for size in [10, 1000 + rng.index(400), 3000, 1 << (12 + rng.index(7)), 10] {
        put(&mut cluster, CLIENT, &size.to_string(), size)?;
    }
    ensure(cluster.read(CLIENT, "3000")?.len() == 1, "a read misses a key")?;
    cluster.world.run_for(secs(12));
    ensure(cluster.world.fence(CLIENT, claim).is_some(), "the lease is lost")
}

/// The leader is lost while every fsync takes longer than the election timeout.
fn slow_disks(seed: u64, mutant: Option<Mutant>) -> Check {
    let (mut cluster, mut rng) = (cluster(seed, mutant)?, Rng::new(seed));
    let [leader, ..] = cluster.roles()?;
    (0..3).for_each(|i| cluster.world.set_disk_latency(i, Duration::from_millis(500 + rng.below(500))));
    put(&mut cluster, CLIENT, "before", 10)?;
    cluster.cut_power(leader);
    cluster.roles()?;
    let (claim, _) = cluster.lock(CLIENT, b"job")?;
    put(&mut cluster, CLIENT, "after", 10)?;
    let is_slow = |i| cluster.world.engine(i).slow_voter_flush().is_some();
    ensure((0..3).filter(|&i| i != leader).all(is_slow), "a voter does not report its disk")?;
    ensure(cluster.world.fence(CLIENT, claim).is_some(), "the lease is lost")
}

/// Over a slow link, a client reads all keys, two members write, and a voter that keeps pausing gets a snapshot.
fn transfers(seed: u64, mutant: Option<Mutant>) -> Check {
    const KEYS: usize = 100;
    const SIZE: usize = 12_000;
    let (mut cluster, mut rng) = (cluster(seed, mutant)?, Rng::new(seed));
    let [leader, _, behind] = cluster.roles()?;
    cluster.cut_power(behind);
    cluster.world.run_for(secs(2));
    (0..KEYS).try_for_each(|key| put(&mut cluster, leader, &format!("k{key}"), SIZE))?;
    let rate = 32_000 << rng.below(6);
    let delay = Delay::Fixed(Duration::from_millis(1 << rng.below(7)));
    cluster.world.set_network(Network { bandwidth: Some(rate), delay, ..Network::default() }).unwrap();
    // The members measure the new delay.
    cluster.world.run_for(secs(60));
    let check_bytes = |what: &str, sent: u64, bytes: usize| {
        ensure(sent <= bytes as u64 * 3 / 2, &format!("{what} takes {sent} bytes for {bytes} at {rate} B/s"))
    };

    let before = cluster.world.traffic().all_bytes();
    ensure(cluster.read(CLIENT, "k")?.len() == KEYS, "a read misses keys")?;
    cluster.world.run_for(secs(2));
    check_bytes("a read", cluster.world.traffic().all_bytes() - before, KEYS * SIZE)?;

    // Only one follower runs, so a write crosses one link from the leader, and two from the client.
    for (writer, links) in [(leader, 1), (CLIENT, 2)] {
        let before = cluster.world.traffic().all_bytes();
        let writes = (0..10).filter_map(|key| cluster.put(writer, &[(&format!("w{key}"), &[8; SIZE])]));
        let last = writes.last().ok_or("the writes are refused")?;
        cluster.answer(writer, last)?;
        check_bytes("replication", cluster.world.traffic().all_bytes() - before, links * 10 * SIZE)?;
    }

    // A snapshot has each value twice: under its key, and in the history for watches.
    let (before, bytes) = (cluster.world.traffic().all_bytes(), (2 * KEYS + 30) * SIZE);
    let share = Duration::from_millis(bytes as u64 * 1000 / rate / 3);
    cluster.rejoin(&[behind]);
    for _ in 0..20 {
        if cluster
            .world
            .run_until(share, |world| world.engine(behind).counters().quorum_keys == KEYS as u64 + 10)
            .is_some()
        {
            return check_bytes("a snapshot", cluster.world.traffic().all_bytes() - before, bytes);
        }
        cluster.world.pause(behind);
        cluster.world.run_for(Duration::from_millis(700));
        cluster.world.resume(behind);
    }
    Err(format!("a snapshot takes forever at {rate} B/s"))
}

/// Writes fill the leader's link, whose queue then delays the heartbeats by more than the election timeout.
fn full_link(seed: u64) -> Check {
    let mut cluster = cluster(seed, None)?;
    let (claim, _) = cluster.lock(CLIENT, b"job")?;
    let [leader, ..] = cluster.roles()?;
    let term = cluster.world.engine(leader).counters().quorum_term;
    cluster.world.set_network(Network { bandwidth: Some(32_000), queue: 24_000, ..Network::default() }).unwrap();
    let writes = (0..10).filter_map(|key| cluster.put(CLIENT, &[(&key.to_string(), &[7; 16_000])]));
    let last = writes.last().ok_or("the writes are refused")?;
    cluster.world.run_for(secs(30));
    cluster.answer(CLIENT, last)?;
    ensure(cluster.world.engine(leader).counters().quorum_term <= term + 1, "the leader keeps changing")?;
    ensure(cluster.world.fence(CLIENT, claim).is_some(), "the lease is lost")
}

#[test]
fn large_writes_on_a_slow_link_cost_no_lease() {
    each_seed(4, full_link);
}

#[test]
fn writes_and_leases_survive_the_loss_of_a_transport() {
    each_seed(8, |seed| one_transport(seed, None));
    catches(Mutant::NeedsStreams, "no write", one_transport);
    catches(Mutant::NeedsDatagrams, "no write", one_transport);
}

#[test]
fn voters_with_slow_disks_elect_a_leader() {
    each_seed(4, |seed| slow_disks(seed, None));
    catches(Mutant::HastyElections, "a voter leads", slow_disks);
}

#[test]
#[ignore = "slow"]
fn every_transfer_ends_within_one_and_a_half_times_its_bytes() {
    each_seed(8, |seed| transfers(seed, None));
    catches(Mutant::ResendsPayloads, "a read takes", transfers);
    catches(Mutant::RepeatsActs, "replication takes", transfers);
    catches(Mutant::RestartsSnapshots, "a snapshot takes", transfers);
}
