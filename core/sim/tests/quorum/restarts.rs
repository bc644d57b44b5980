//! What survives a restart of voters, one scenario each.

use bruit_proto::consensus::mutants::Mutant;
use bruit_proto::outbox::{Agreed, Completion};
use bruit_proto::time::Duration;
use bruit_sim::NodeIndex;

use super::cluster::{Cluster, LEASE, config, config_with, secs};
use super::{Check, ensure, needs_rule};

const CLIENT: NodeIndex = 3;
const KEY: &str = "k/acknowledged";

/// Generations count seconds from 2025, and simulated clocks start earlier.
const DECADE_MS: i64 = 10 * 365 * 86_400_000;

fn durable(seed: u64, mutant: Option<Mutant>) -> Result<Cluster, String> {
    Cluster::with_disks(seed, 5, &config("n0,n1,n2"), 3, mutant)
}

/// Returns the leader, the follower that has the key, and the one that lacks it. All are powered off.
fn write_to_two(cluster: &mut Cluster) -> Result<[NodeIndex; 3], String> {
    let [leader, has, lacks] = cluster.roles()?;
    cluster.cut_power(lacks);
    cluster.write(leader, KEY.as_bytes(), None)?;
    cluster.world.run_for(secs(1));
    [leader, has].into_iter().for_each(|i| cluster.cut_power(i));
    Ok([leader, has, lacks])
}

fn has_key(cluster: &mut Cluster) -> Check {
    ensure(cluster.read(CLIENT, "k/")?.contains_key(KEY), "the key is lost")
}

fn damage_key(cluster: &Cluster, i: NodeIndex) {
    cluster.disks[i].damage("raft", |bytes| {
        let at = bytes.windows(KEY.len()).position(|window| window == KEY.as_bytes()).unwrap();
        // All later records go too, so it looks like a torn tail.
        bytes[at..].fill(0);
    });
}

#[test]
fn a_majority_resumes_with_its_locks_and_grants_at_once() -> Check {
    let mut cluster = durable(1, None)?;
    let (claim, fence) = cluster.lock(CLIENT, b"held")?;
    let [_, has, lacks] = write_to_two(&mut cluster)?;
    let began = cluster.now();
    cluster.rejoin(&[has, lacks]);
    assert!(cluster.lock(4, b"free")?.1 > fence);
    assert!(cluster.now().since(began) < LEASE * 3 / 4);
    cluster.world.run_for(LEASE * 2);
    assert_eq!(cluster.world.fence(CLIENT, claim), Some(fence));
    has_key(&mut cluster)
}

/// Restarts all voters, which then know only each other.
fn restart_without_clients(cluster: &mut Cluster) {
    (0..3).for_each(|i| cluster.restart(i));
    let seeds = [vec![cluster.world.address(0)]];
    (1..3).for_each(|i| _ = cluster.world.call(i, |engine, now, out| engine.join(now, &seeds, out)).unwrap());
}

#[test]
#[ignore = "slow"]
fn a_client_finds_restarted_voters_within_its_lease() {
    needs_rule(Mutant::NeverReconnects, |mutant| {
        let mut config = config_with("n0,n1,n2", "heal_interval", "10m");
        config.set("quorum_lease", "10s").unwrap();
        (0..10).try_for_each(|seed| {
            let mut cluster = Cluster::with_disks(seed, 5, &config, 3, mutant)?;
            let (claim, fence) = cluster.lock(CLIENT, b"held")?;
            (0..3).for_each(|i| if seed % 2 == 0 { cluster.cut_power(i) } else { cluster.world.kill(i) });
            cluster.world.run_for(Duration::from_millis(400 * seed));
            restart_without_clients(&mut cluster);
            cluster.world.run_for(secs(20));
            ensure(cluster.world.fence(CLIENT, claim) == Some(fence), "the lock is lost")
        })
    });
}

#[test]
fn a_client_warns_when_all_voters_have_lost_their_state() -> Check {
    let mut cluster = Cluster::formed(13, 5, "n0,n1,n2", None)?;
    cluster.write(CLIENT, KEY.as_bytes(), None)?;
    restart_without_clients(&mut cluster);
    cluster.world.run_for(secs(60));
    ensure(cluster.has_warned(CLIENT, "without the previous one's log"), "no warning")
}

#[test]
fn a_damaged_store_has_no_vote() {
    needs_rule(Mutant::TrustsDamage, |mutant| {
        let mut cluster = durable(2, mutant)?;
        let [leader, has, lacks] = write_to_two(&mut cluster)?;
        damage_key(&cluster, has);
        cluster.rejoin(&[has, lacks]);
        cluster.world.run_for(secs(10));
        cluster.rejoin(&[leader]);
        has_key(&mut cluster)?;
        cluster.world.run_for(secs(3));
        assert!(
            cluster.has_warned(has, "is damaged")
                && cluster.disks[has].list().iter().any(|(name, _)| name == "raft.old")
        );
        ensure(cluster.are_voters_ready(), "it does not vote again")
    });
}

#[test]
fn a_restored_backup_has_no_vote() {
    needs_rule(Mutant::TrustsBackups, |mutant| {
        let mut cluster = durable(3, mutant)?;
        let [_, has, _] = cluster.roles()?;
        let backup = cluster.disks[has].back_up(1);
        let [leader, ..] = write_to_two(&mut cluster)?;
        cluster.disks[has] = backup;
        cluster.rejoin(&[0, 1, 2]);
        // The only witness is too slow to win the election.
        cluster.world.set_disk_latency(leader, secs(5));
        cluster.world.run_for(secs(4));
        cluster.world.set_disk_latency(leader, Duration::ZERO);
        has_key(&mut cluster)?;
        assert!(cluster.has_warned(has, "restored or cloned"));
        Ok(())
    });
}

/// The restored voter and the one that lacks the write form a majority, and make `writes` of their own.
fn outlive_witness(seed: u64, writes: usize, is_compacted: bool, mutant: Option<Mutant>) -> Check {
    let mut cluster = durable(seed, mutant)?;
    let [witness, restored, lacks] = cluster.roles()?;
    let backup = cluster.disks[restored].back_up(1);
    cluster.cut_power(lacks);
    let (value, count) = if is_compacted { (vec![7; 15_000], 100) } else { (vec![7], 30) };
    for _ in 0..count {
        let write = cluster.put(CLIENT, &[(KEY, &value)]).ok_or("the write was refused")?;
        cluster.answer(CLIENT, write)?;
    }
    cluster.read(CLIENT, "k/")?;
    cluster.world.run_for(secs(1));
    [witness, restored].into_iter().for_each(|i| cluster.cut_power(i));
    cluster.disks[restored] = backup;
    cluster.rejoin(&[restored, lacks]);
    cluster.roles()?;
    (0..writes).try_for_each(|_| cluster.write(4, b"k/later", None).map(drop))?;
    cluster.rejoin(&[witness]);
    cluster.world.run_for(secs(20));
    ensure(cluster.are_voters_ready(), "the voters are stalled")?;
    let set_aside = |done: &Completion| matches!(done, Completion::Agreed(Agreed::SetAside { .. }));
    ensure(cluster.world.completions(witness).iter().any(set_aside), "the lost keys are not saved")?;
    ensure(cluster.has_warned(witness, "old copy of its Raft store"), "the loss is not reported")?;
    // The witness must be able to continue from its store, and to serve.
    [witness, lacks].into_iter().for_each(|i| cluster.cut_power(i));
    cluster.rejoin(&[witness]);
    cluster.write(CLIENT, b"k/last", None)?;
    let expected = if writes == 0 { &["k/last"][..] } else { &["k/last", "k/later"] };
    [witness, restored, CLIENT, 4].into_iter().try_for_each(|i| {
        let keys = Vec::from_iter(cluster.read(i, "k/")?.into_keys());
        ensure(keys == expected, &format!("n{i} has {keys:?}"))
    })
}

#[test]
fn voters_agree_again_after_a_rollback_that_nobody_has_witnessed() {
    needs_rule(Mutant::IgnoresContradiction, |mutant| {
        let cases = [(120, true), (0, false), (3, false), (60, false), (0, true), (3, true)].into_iter().cycle();
        cases.zip(6..18).try_for_each(|((writes, is_compacted), seed)| {
            outlive_witness(seed, writes, is_compacted, mutant).map_err(|text| format!("seed {seed}: {text}"))
        })
    });
}

#[test]
fn a_term_that_had_a_leader_is_never_forgotten() {
    needs_rule(Mutant::VotesUnsynced, |mutant| {
        let mut cluster = durable(4, mutant)?;
        let [leader, one, other] = cluster.roles()?;
        cluster.cut_power(leader);
        [one, other].into_iter().for_each(|i| cluster.world.set_disk_latency(i, Duration::from_millis(50)));
        let [leader, ..] = cluster.roles()?;
        let term = |cluster: &Cluster, i| cluster.world.engine(i).counters().quorum_term;
        let led = term(&cluster, leader);
        [one, other].into_iter().for_each(|i| cluster.cut_power(i));
        cluster.rejoin(&[one, other]);
        ensure([one, other].iter().all(|&i| term(&cluster, i) >= led), "the term can have a second leader")
    });
}

#[test]
fn a_holder_keeps_its_lock_while_all_disks_stall() -> Check {
    let mut cluster = durable(5, None)?;
    let (claim, fence) = cluster.lock(CLIENT, b"held")?;
    (0..3).for_each(|i| cluster.world.set_disk_latency(i, LEASE * 4));
    let write = cluster.put(CLIENT, &[(KEY, b"")]).unwrap();
    cluster.world.run_for(LEASE * 3);
    assert_eq!(cluster.world.fence(CLIENT, claim), Some(fence));
    assert!(cluster.has_warned(0, "hangs") && !cluster.are_voters_ready());
    cluster.answer(CLIENT, write).map(drop)
}

#[test]
fn renewals_and_reads_write_nothing() -> Check {
    let mut cluster = durable(6, None)?;
    cluster.lock(CLIENT, b"held")?;
    cluster.world.run_for(LEASE * 2);
    let flushes = |cluster: &Cluster| [0, 1, 2].map(|i| cluster.world.engine(i).counters().quorum_flushes);
    let before = flushes(&cluster);
    cluster.read(CLIENT, "k/")?;
    cluster.world.run_for(LEASE * 5);
    ensure(flushes(&cluster) == before, "a voter has written")
}

#[test]
#[ignore = "slow"]
fn the_file_follows_the_size_of_the_state() -> Check {
    let mut cluster = Cluster::with_disks(7, 5, &config_with("n0,n1,n2", "quorum_history", "1KiB"), 3, None)?;
    (0..1_000).try_for_each(|_| cluster.write(CLIENT, KEY.as_bytes(), None).map(drop))?;
    ensure(cluster.disks[0].list().iter().map(|(_, size)| size).sum::<u64>() < 10_000, "the file keeps growing")
}

#[test]
fn a_new_generation_keeps_the_writes_that_its_founder_has_not_applied() {
    needs_rule(Mutant::DropsTail, |mutant| {
        let mut cluster = Cluster::formed(8, 4, "n0,n1", mutant)?;
        let [leader, survivor, _] = cluster.roles()?;
        cluster.write(leader, KEY.as_bytes(), None)?;
        cluster.rejoin(&[leader]);
        has_key(&mut cluster)?;
        ensure(cluster.has_warned(survivor, "started over"), "no warning")
    });
}

#[test]
fn manual_recovery_waits_for_a_reset() {
    needs_rule(Mutant::RecoversUnasked, |mutant| {
        let mut cluster = Cluster::with_disks(9, 4, &config_with("n0,n1,n2", "quorum_recovery", "manual"), 0, mutant)?;
        cluster.write(CLIENT, KEY.as_bytes(), None)?;
        cluster.world.run_for(secs(1));
        cluster.rejoin(&[0, 1]);
        cluster.world.run_for(secs(30));
        ensure(
            !cluster.are_voters_ready() && (0..3).all(|i| cluster.has_warned(i, "reset_voters")),
            "they have recovered by themselves",
        )?;
        cluster.world.call(0, |engine, now, out| engine.reset_voters(now, &["n0", "n1", "n2"], out)).unwrap();
        has_key(&mut cluster)
    });
}

#[test]
fn a_lone_voter_with_an_unreadable_store_does_not_start_empty_by_itself() -> Check {
    let mut cluster = Cluster::with_disks(10, 1, &config_with("n0", "quorum_recovery", "manual"), 1, None)?;
    cluster.cut_power(0);
    cluster.disks[0].spoil("raft", 0);
    cluster.restart(0);
    cluster.world.run_for(secs(30));
    ensure(!cluster.are_voters_ready() && cluster.has_warned(0, "reset_voters"), "it has started")
}

#[test]
fn a_lone_voter_survives_a_failure_of_any_write_followed_by_a_crash() -> Check {
    (0..60).try_for_each(|seed| {
        let mut cluster = Cluster::with_disks(seed, 1, &config("n0"), 1, None)?;
        cluster.write(0, KEY.as_bytes(), None)?;
        cluster.disks[0].fail_after(seed % 4);
        cluster.world.run_for(Duration::from_millis(500));
        cluster.world.kill(0);
        cluster.restart(0);
        ensure(cluster.read(0, "k/")?.get(KEY).is_some_and(|entry| !entry.is_old), "the key is lost")
    })
}

#[test]
fn tokens_grow_across_quick_restarts_without_a_disk() {
    needs_rule(Mutant::ReusesSeconds, |mutant| {
        let mut cluster = Cluster::with_disks(11, 1, &config_with("n0", "quorum_lease", "100ms"), 0, mutant)?;
        cluster.world.step_wall(0, DECADE_MS);
        let mut fences = Vec::new();
        for _ in 0..30 {
            cluster.restart(0);
            fences.push(cluster.lock(0, b"job")?.1);
        }
        ensure(fences.is_sorted_by(|a, b| a < b), "a token repeats")
    });
}

#[test]
fn tokens_grow_after_a_lone_voter_is_restored_from_a_backup() -> Check {
    let mut cluster = Cluster::with_disks(12, 1, &config("n0"), 1, None)?;
    cluster.world.step_wall(0, DECADE_MS);
    let backup = cluster.disks[0].back_up(1);
    (0..20).try_for_each(|_| cluster.write(0, b"k", None).map(drop))?;
    let (_, fence) = cluster.lock(0, b"job")?;
    cluster.disks[0] = backup;
    cluster.restart(0);
    ensure(cluster.lock(0, b"job")?.1 > fence, "a token repeats")
}
