//! A swarm of accidents around durable voters: unusable directories, stray groups, new names, full disks and mistaken commands.
//!
//! **Invariant `keeps_key`:** once the accident is over, the voters serve the key that they had acknowledged.

use bruit_proto::consensus::mutants::Mutant;
use bruit_proto::outbox::{Agreed, Completion};
use bruit_proto::rng::Rng;
use bruit_sim::NodeIndex;
use bruit_sim::disk::Disk;

use super::cluster::{Cluster, LEASE, config, secs};
use super::{Check, catches, each_seed, ensure};

const CLIENT: NodeIndex = 3;
const VOTERS: &str = "n0,n1,n2";

/// Generations count seconds from 2025, and simulated clocks start earlier.
const DECADE_MS: i64 = 3653 * 86_400_000;

type Accident = fn(u64, Option<Mutant>) -> Check;

const ACCIDENTS: [(Accident, Mutant); 9] = [
    (unusable_directories, Mutant::VotesWithoutStore),
    (stray_group, Mutant::YieldsStoredGroup),
    (defeated_group, Mutant::RevivesDefeatedGroup),
    (remounted_volumes, Mutant::Clings),
    (renamed_voters, Mutant::IgnoresRenamedStore),
    (dead_new_voter, Mutant::ChangesWithoutMajority),
    (mistaken_reset, Mutant::DropsReplacedKeys),
    (full_disks, Mutant::RewritesAfterFailure),
    (unreadable_stores, Mutant::ReplacesUnreadStore),
];

fn with_key(seed: u64, voters: &str, mutant: Option<Mutant>) -> Result<(Cluster, Rng), String> {
    let mut cluster = Cluster::with_disks(seed, 4, &config(voters), 3, mutant)?;
    cluster.write(CLIENT, b"key", None)?;
    cluster.world.run_for(secs(2));
    Ok((cluster, Rng::new(seed)))
}

fn keeps_key(cluster: &mut Cluster, at: NodeIndex) -> Check {
    cluster.world.run_for(secs(20));
    ensure(cluster.read(at, "key")?.contains_key("key"), "the key is lost")
}

fn unusable_directories(seed: u64, mutant: Option<Mutant>) -> Check {
    let (mut cluster, mut rng) = with_key(seed, VOTERS, mutant)?;
    let broken = Vec::from_iter(0..=rng.index(3));
    broken.iter().for_each(|&i| cluster.restart_without_store(i));
    broken.iter().for_each(|&i| cluster.join(i));
    cluster.world.run_for(secs(30));
    ensure(!broken.iter().any(|&i| cluster.world.engine(i).is_ready_voter()), "a voter without its store is ready")?;
    if broken.len() > 1 {
        cluster.world.call(CLIENT, |engine, now, out| engine.reset_voters(now, &["n3"], out)).map_err(|e| e.text)?;
        cluster.until("a reset is refused", secs(20), |world| world.engine(CLIENT).reset_refusal().is_some())?;
    }
    for i in broken {
        cluster.rejoin(&[i]);
        cluster.world.run_for(secs(rng.below(30)));
    }
    keeps_key(&mut cluster, CLIENT)
}

#[test]
fn a_member_without_a_store_warns_when_it_replaces_durable_voters() {
    let (mut cluster, _) = with_key(1, VOTERS, None).unwrap();
    let warned = |cluster: &Cluster| Vec::from_iter((0..4).filter(|&i| cluster.has_warned(i, "has no data_dir")));
    assert!(warned(&cluster).is_empty());
    cluster.world.call(0, |engine, now, out| engine.set_voters(now, &["n3"], out)).unwrap();
    keeps_key(&mut cluster, CLIENT).unwrap();
    assert_eq!(warned(&cluster), [CLIENT]);
}

#[test]
fn a_reset_succeeds_once_the_voters_without_a_store_are_stopped() {
    let (mut cluster, _) = with_key(1, VOTERS, None).unwrap();
    let reset = |cluster: &mut Cluster| {
        cluster.world.run_for(secs(30));
        cluster.world.call(2, |engine, now, out| engine.reset_voters(now, &["n2"], out)).unwrap();
        cluster.world.run_for(secs(20));
        cluster.world.engine(2).reset_refusal().map(|error| error.text)
    };
    (0..2).for_each(|i| cluster.restart_without_store(i));
    (0..2).for_each(|i| cluster.join(i));
    assert!(reset(&mut cluster).unwrap().contains("cannot use its data_dir"));
    (0..2).for_each(|i| cluster.cut_power(i));
    assert_eq!(reset(&mut cluster), None);
    keeps_key(&mut cluster, CLIENT).unwrap();
}

/// Some or all voters run once on a failing mount. Then it is repaired, or the operator gives up on all stores but one.
fn unreadable_stores(seed: u64, mutant: Option<Mutant>) -> Check {
    let (mut cluster, mut rng) = with_key(seed, VOTERS, mutant)?;
    let broken = Vec::from_iter(0..=rng.index(3));
    // A leader that survives has every committed write, and passes them on before it steps down.
    let is_running = broken.len() == 1 || !broken.contains(&cluster.roles()?[0]);
    for &i in &broken {
        cluster.cut_power(i);
        (0..16).for_each(|block| cluster.disks[i].spoil("raft", block));
    }
    cluster.rejoin(&broken);
    cluster.world.run_for(secs(30));
    ensure(cluster.world.engine(0).is_ready_voter() == is_running, "only a running group may replace a store")?;
    if broken.len() == 2 && !is_running && rng.chance(1, 2) {
        cluster.world.call(0, |engine, now, out| engine.reset_voters(now, &["n0", "n1", "n2"], out)).unwrap();
        return keeps_key(&mut cluster, CLIENT);
    }
    for i in broken {
        cluster.cut_power(i);
        cluster.disks[i] = cluster.disks[i].synced();
        cluster.rejoin(&[i]);
        cluster.world.run_for(secs(rng.below(30)));
    }
    keeps_key(&mut cluster, CLIENT)
}

/// After a blackout, a member that is its own voter boots first. It may have a disk, and may use its group.
fn stray_group(seed: u64, mutant: Option<Mutant>) -> Check {
    let (mut cluster, mut rng) = with_key(seed, VOTERS, mutant)?;
    (0..4).for_each(|i| cluster.cut_power(i));
    (0..3).for_each(|i| cluster.world.step_wall(i, DECADE_MS));
    let stray = if rng.chance(1, 2) { cluster.add("x", "x") } else { cluster.add_durable("x", "x", &Disk::new(seed)) };
    cluster.world.run_for(secs(10));
    if rng.chance(1, 2) {
        cluster.write(stray, b"other", None)?;
    }
    for i in 0..3 {
        cluster.rejoin(&[i]);
        cluster.world.run_for(secs(rng.below(40)));
    }
    keeps_key(&mut cluster, stray)
}

/// A stray voter has lost, and its option was corrected. After a blackout it boots first, and must not serve its old group.
fn defeated_group(seed: u64, mutant: Option<Mutant>) -> Check {
    let (mut cluster, mut rng) = with_key(seed, VOTERS, mutant)?;
    cluster.world.run_for(secs(120));
    let disk = Disk::new(seed);
    let stray = cluster.add_durable("x", "x", &disk);
    cluster.world.run_for(secs(10));
    cluster.write(stray, b"other", None)?;
    cluster.join(stray);
    keeps_key(&mut cluster, stray)?;
    (0..4).for_each(|i| cluster.cut_power(i));
    cluster.world.power_off(stray);
    disk.lose_power();
    let corrected = cluster.add_durable("x", VOTERS, &disk);
    cluster.world.run_for(secs(5 + rng.below(20)));
    ensure(cluster.read(corrected, "other").is_err(), "the defeated group serves again")?;
    cluster.rejoin(&[0, 1, 2]);
    cluster.join(corrected);
    keeps_key(&mut cluster, corrected)
}

/// Two voters run on empty directories, and the group starts over from the third. Then their old stores return together.
fn remounted_volumes(seed: u64, mutant: Option<Mutant>) -> Check {
    let (mut cluster, mut rng) = with_key(seed, VOTERS, mutant)?;
    let mut spare = [1, 2].map(Disk::new);
    let mut swap = |cluster: &mut Cluster, restarted: &[NodeIndex]| {
        restarted.iter().for_each(|&i| cluster.cut_power(i));
        cluster.disks[1..3].swap_with_slice(&mut spare);
        cluster.rejoin(restarted);
        cluster.world.run_for(secs(30));
    };
    swap(&mut cluster, &[1, 2]);
    cluster.write(CLIENT, b"late", None)?;
    cluster.world.run_for(secs(2));
    swap(&mut cluster, &[0, 1, 2][rng.index(2)..]);
    keeps_key(&mut cluster, CLIENT)?;
    ensure(cluster.read(1, "late")?.contains_key("late"), "the replaced group serves again")?;
    ensure((0..3).all(|i| cluster.world.engine(i).is_ready_voter()), "a voter is left out")
}

/// A sole voter's keys pass to the new voters. Several renamed voters wait for a reset.
fn renamed_voters(seed: u64, mutant: Option<Mutant>) -> Check {
    let was_sole = seed.is_multiple_of(2);
    let (mut cluster, _) = with_key(seed, if was_sole { "n0" } else { VOTERS }, mutant)?;
    (0..4).for_each(|i| cluster.cut_power(i));
    let names = ["a", "b", "c"];
    let new = [0, 1, 2].map(|i| cluster.add_durable(names[i], "a,b,c", &cluster.disks[i].clone()));
    new.into_iter().for_each(|i| cluster.join(i));
    cluster.world.run_for(secs(30));
    if !was_sole {
        let empty = cluster.add_durable("d", if seed % 4 == 1 { "d,e,f" } else { "a,b,c" }, &Disk::new(seed));
        cluster.join(empty);
        cluster.world.run_for(secs(5));
        cluster.world.call(empty, |engine, now, out| engine.reset_voters(now, &["d"], out)).map_err(|e| e.text)?;
        cluster.until("a reset without them is refused", secs(20), |world| {
            world.engine(empty).reset_refusal().is_some()
        })?;
        cluster.world.call(new[1], |engine, now, out| engine.reset_voters(now, &names, out)).map_err(|e| e.text)?;
    }
    keeps_key(&mut cluster, new[2])
}

#[test]
fn a_reset_must_include_a_renamed_sole_voter() {
    let (mut cluster, _) = with_key(1, "n0", None).unwrap();
    (0..4).for_each(|i| cluster.cut_power(i));
    let renamed = cluster.add_durable("a", "n0", &cluster.disks[0].clone());
    let empty = cluster.add_durable("b", "n0", &Disk::new(1));
    [renamed, empty].into_iter().for_each(|i| cluster.join(i));
    cluster.world.run_for(secs(30));
    cluster.world.call(empty, |engine, now, out| engine.reset_voters(now, &["b"], out)).unwrap();
    cluster.until("it is refused", secs(20), |world| world.engine(empty).reset_refusal().is_some()).unwrap();
    cluster.world.call(empty, |engine, now, out| engine.reset_voters(now, &["a", "b"], out)).unwrap();
    keeps_key(&mut cluster, empty).unwrap();
}

/// The caller may or may not know yet that the voter is down.
fn dead_new_voter(seed: u64, mutant: Option<Mutant>) -> Check {
    let (mut cluster, mut rng) = with_key(seed, VOTERS, mutant)?;
    cluster.cut_power(2);
    let is_known = rng.chance(1, 2);
    cluster.world.run_for(secs(if is_known { 60 } else { 0 }));
    let change = cluster.world.call(0, |engine, now, out| engine.set_voters(now, &["n0", "n2"], out));
    ensure(change.is_err() == is_known, "the change is not refused")?;
    keeps_key(&mut cluster, CLIENT)
}

/// The voters that a reset replaces were only cut off, and save the write that only they have.
fn mistaken_reset(seed: u64, mutant: Option<Mutant>) -> Check {
    let (mut cluster, _) = with_key(seed, VOTERS, mutant)?;
    cluster.world.part(&[0], &[1, 2, CLIENT]);
    cluster.world.run_for(secs(60));
    cluster.write(CLIENT, b"late", None)?;
    cluster.world.call(0, |engine, now, out| engine.reset_voters(now, &["n0"], out)).map_err(|e| e.text)?;
    cluster.world.run_for(secs(10));
    cluster.world.heal();
    cluster.join(0);
    cluster.world.run_for(secs(30));
    cluster.world.call(0, |engine, now, out| engine.set_voters(now, &["n0", "n1", "n2"], out)).map_err(|e| e.text)?;
    keeps_key(&mut cluster, CLIENT)?;
    let saves =
        |c: &Completion| matches!(c, Completion::Agreed(Agreed::SetAside { entries, .. }) if entries.len() == 2);
    let has_saved = |i| {
        cluster.world.completions(i).iter().any(saves)
            && cluster.disks[i].list().iter().any(|(name, _)| name == "raft.old")
    };
    ensure([1, 2].into_iter().all(has_saved), "the replaced keys are not saved")
}

/// The operator frees much less than the size of a store.
fn full_disks(seed: u64, mutant: Option<Mutant>) -> Check {
    let (mut cluster, _) = with_key(seed, VOTERS, mutant)?;
    let leave_room = |cluster: &Cluster, room: u64| {
        cluster.disks.iter().for_each(|disk| disk.set_room(disk.list().iter().map(|(_, len)| len).sum::<u64>() + room));
    };
    (0..10).for_each(|n| _ = cluster.put(CLIENT, &[(&format!("large/{n}"), &[0; 10_000])]));
    cluster.world.run_for(secs(2));
    leave_room(&cluster, 0);
    cluster.put(CLIENT, &[("last", &[0; 2_000])]);
    cluster
        .until("a voter cannot write", secs(10), |world| (0..3).any(|i| world.engine(i).is_voter_store_failing()))?;
    leave_room(&cluster, 20_000);
    cluster.until("all voters are ready", secs(10), |world| (0..3).all(|i| world.engine(i).is_ready_voter()))?;
    (0..3).for_each(|i| cluster.cut_power(i));
    cluster.rejoin(&[0, 1, 2]);
    keeps_key(&mut cluster, CLIENT)
}

#[test]
fn no_accident_displaces_stored_keys() {
    each_seed(4, |seed| {
        ACCIDENTS.iter().try_for_each(|(run, rule)| run(seed, None).map_err(|what| format!("{rule:?}: {what}")))
    });
}

#[test]
#[ignore = "slow"]
fn the_swarms_notice_each_broken_rule() {
    ACCIDENTS.into_iter().for_each(|(run, rule)| catches(rule, "", run));
}

/// Its session survived, and the counter jumped over its revision, so it kept a key that the voters no longer had.
#[test]
fn a_client_drops_its_cache_after_the_stores_are_restored() -> Check {
    let (mut cluster, _) = with_key(1, "n0", None)?;
    cluster.read(CLIENT, "k")?;
    let backup = cluster.disks[0].back_up(1);
    cluster.write(CLIENT, b"kept only in the cache", None)?;
    assert_eq!(cluster.read(CLIENT, "k")?.len(), 2);
    cluster.cut_power(0);
    cluster.disks[0] = backup;
    cluster.rejoin(&[0]);
    cluster.world.run_for(LEASE);
    ensure(cluster.read(CLIENT, "k")?.into_keys().eq(["key"]), "the cache is stale")
}

/// Only the client remembers the reset. It took the restored group for a rival, and got no lock for good.
#[test]
fn a_client_tells_restored_voters_that_their_group_was_replaced() -> Check {
    let (mut cluster, _) = with_key(1, VOTERS, None)?;
    let backup = cluster.disks[0].back_up(1);
    [1, 2].into_iter().for_each(|i| cluster.cut_power(i));
    cluster.world.run_for(secs(60));
    cluster.world.call(0, |engine, now, out| engine.reset_voters(now, &["n0"], out)).unwrap();
    keeps_key(&mut cluster, CLIENT)?;
    cluster.cut_power(0);
    cluster.disks[0] = backup;
    cluster.rejoin(&[0]);
    cluster.world.run_for(secs(5));
    cluster.rejoin(&[1, 2]);
    keeps_key(&mut cluster, CLIENT)?;
    let roster = |i| cluster.world.engine(i).roster();
    ensure((0..3).all(|i| roster(i) == roster(CLIENT)), "the members follow different groups")
}

#[test]
fn a_reset_must_include_a_surviving_voter() -> Check {
    let (mut cluster, _) = with_key(1, VOTERS, None)?;
    [1, 2].into_iter().for_each(|i| cluster.cut_power(i));
    cluster.world.run_for(secs(60));
    cluster.world.call(CLIENT, |engine, now, out| engine.reset_voters(now, &["n3"], out)).unwrap();
    cluster.until("it is refused", secs(20), |world| world.engine(CLIENT).reset_refusal().is_some())?;
    cluster.world.call(CLIENT, |engine, now, out| engine.reset_voters(now, &["n0", "n3"], out)).unwrap();
    keeps_key(&mut cluster, CLIENT)
}

/// The volumes were not mounted, and the application has used the empty group.
#[test]
fn a_defeated_store_stays_until_an_operator_sets_the_voters() -> Check {
    let (mut cluster, _) = with_key(1, VOTERS, None)?;
    (0..3).for_each(|i| cluster.cut_power(i));
    let real = std::mem::replace(&mut cluster.disks, (0..3).map(Disk::new).collect());
    cluster.rejoin(&[0, 1, 2]);
    cluster.world.run_for(secs(60));
    cluster.write(1, b"other", None)?;
    cluster.disks[0] = real[0].clone();
    cluster.rejoin(&[0]);
    cluster.world.run_for(secs(60));
    ensure(
        cluster.has_warned(0, "keys of another quorum group") && real[0].list().len() == 1,
        "the store is replaced",
    )?;
    cluster.world.call(1, |engine, now, out| engine.set_voters(now, &["n0", "n1", "n2"], out)).unwrap();
    cluster.until("it votes", secs(20), |world| world.engine(0).is_ready_voter())?;
    ensure(real[0].list().iter().any(|(name, _)| name == "raft.old"), "the store is not kept")
}
