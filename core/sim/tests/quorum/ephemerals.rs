//! A member that outlives its lease restores its ephemeral keys.

use bruit_proto::time::Duration;
use bruit_proto::wire::agreement::{Answer, Condition, Expiry, Found, Lookup, Test, WRITE_MAX, Write};
use bruit_sim::NodeIndex;

use super::cluster::{Cluster, LEASE, config_with, secs};
use super::world::bytes;
use super::{Check, ensure};

const OWNER: NodeIndex = 3;
const OTHER: NodeIndex = 4;

fn cluster(disks: usize, history: &str) -> Result<Cluster, String> {
    let mut config = config_with("n0,n1,n2", "edition", "2");
    config.set("quorum_history", history).unwrap();
    Cluster::with_disks(1, 5, &config, disks, None)
}

fn ephemeral(key: &str) -> Write {
    Write { expiry: Some(Expiry::Session), ..lasting(key) }
}

fn lasting(key: &str) -> Write {
    Write { key: bytes(key), expected: None, value: Some(bytes("v")), expiry: None }
}

fn deletion(key: &str) -> Write {
    Write { value: None, ..lasting(key) }
}

fn submit(cluster: &mut Cluster, i: NodeIndex, conditions: Vec<Condition>, writes: Vec<Write>) -> u64 {
    cluster.world.call(i, |engine, now, out| engine.transact(now, conditions, writes, out)).unwrap()
}

fn commit(cluster: &mut Cluster, i: NodeIndex, writes: Vec<Write>) -> Check {
    let number = submit(cluster, i, Vec::new(), writes);
    ensure(matches!(cluster.answer(i, number)?, Answer::Written(_)), "a write is refused")
}

/// The keys under "k/" that have a value, each with its writer.
fn values(cluster: &mut Cluster) -> Result<String, String> {
    let entries = cluster.read(OTHER, "k/")?;
    let written = entries.iter().filter_map(|(key, entry)| Some(format!("{}:{}", &key[2..], entry.value.as_ref()?.0)));
    Ok(written.collect::<Vec<_>>().join(" "))
}

fn isolate_owner(cluster: &mut Cluster) {
    cluster.world.part(&[OWNER], &[0, 1, 2, OTHER]);
    cluster.world.run_for(LEASE * 2);
}

fn heal(cluster: &mut Cluster) {
    cluster.world.heal();
    cluster.world.resume(OWNER);
    cluster.join(OWNER);
    cluster.world.run_for(secs(15));
}

fn restart_voters(cluster: &mut Cluster) {
    (0..3).for_each(|i| cluster.cut_power(i));
    cluster.world.run_for(LEASE * 2);
    cluster.rejoin(&[0, 1, 2]);
}

#[test]
fn keys_return_after_each_outage_unless_another_member_has_deleted_them() -> Check {
    let pause = |cluster: &mut Cluster| {
        cluster.world.pause(OWNER);
        cluster.world.run_for(LEASE * 2);
    };
    type Fault = fn(&mut Cluster);
    let faults: [(usize, Fault); 4] = [(0, isolate_owner), (0, pause), (0, restart_voters), (3, restart_voters)];
    for (disks, fault) in faults {
        let cluster = &mut cluster(disks, "64KiB")?;
        commit(cluster, OWNER, vec![ephemeral("k/a"), ephemeral("k/b"), ephemeral("k/evicted")])?;
        commit(cluster, OTHER, vec![deletion("k/evicted")])?;
        cluster.world.run_for(LEASE);
        for _ in 0..2 {
            fault(cluster);
            heal(cluster);
            assert_eq!(values(cluster)?, "a:n3 b:n3");
        }
        cluster.world.kill(OWNER);
        cluster.world.run_for(LEASE * 2);
        assert_eq!(values(cluster)?, "", "restored keys are ephemeral");
    }
    Ok(())
}

#[test]
fn only_keys_that_nothing_but_the_expiry_has_changed_return() -> Check {
    let cluster = &mut cluster(0, "64KiB")?;
    let keys = ["k/canceled", "k/deleted", "k/evicted", "k/kept", "k/locked", "k/reused", "k/taken", "k/unconfirmed"];
    commit(cluster, OWNER, keys.map(ephemeral).into())?;
    let (_, fence) = cluster.lock(OWNER, b"lock")?;
    let guard = Condition { key: bytes("lock"), test: Test::Granted(fence) };
    let guarded = submit(cluster, OWNER, vec![guard], vec![ephemeral("k/guarded")]);
    cluster.answer(OWNER, guarded)?;
    let refused = submit(cluster, OWNER, Vec::new(), vec![Write { expected: Some(1), ..deletion("k/kept") }]);
    cluster.answer(OWNER, refused)?;

    cluster.world.part(&[OWNER], &[0, 1, 2, OTHER]);
    submit(cluster, OWNER, Vec::new(), vec![deletion("k/unconfirmed")]);
    commit(cluster, OTHER, vec![deletion("k/evicted")])?;
    isolate_owner(cluster);
    submit(cluster, OWNER, Vec::new(), vec![deletion("k/deleted")]);
    let canceled = submit(cluster, OWNER, Vec::new(), vec![deletion("k/canceled")]);
    cluster.world.call(OWNER, |engine, _, _| engine.forget_act(canceled));
    commit(cluster, OTHER, vec![lasting("k/taken"), lasting("k/reused")])?;
    commit(cluster, OTHER, vec![deletion("k/reused")])?;
    cluster.lock(OTHER, b"k/locked")?;
    heal(cluster);
    assert_eq!(values(cluster)?, "kept:n3 locked:n3 taken:n4");
    Ok(())
}

#[test]
fn a_key_returns_after_a_put_that_has_failed() -> Check {
    let cluster = &mut cluster(0, "64KiB")?;
    commit(cluster, OWNER, vec![ephemeral("k/canceled"), ephemeral("k/unconfirmed")])?;
    cluster.world.part(&[OWNER], &[0, 1, 2, OTHER]);
    submit(cluster, OWNER, Vec::new(), vec![lasting("k/unconfirmed")]);
    isolate_owner(cluster);
    let canceled = submit(cluster, OWNER, Vec::new(), vec![lasting("k/canceled")]);
    cluster.world.call(OWNER, |engine, _, _| engine.forget_act(canceled));
    heal(cluster);
    assert_eq!(values(cluster)?, "canceled:n3 unconfirmed:n3");
    Ok(())
}

#[test]
fn without_the_history_no_value_is_overwritten() -> Check {
    let cluster = &mut cluster(0, "1KiB")?;
    let largest = Write { value: Some(vec![0; 256 << 10].into()), ..ephemeral(&"x".repeat(WRITE_MAX - (256 << 10))) };
    commit(cluster, OWNER, vec![largest.clone()])?;
    commit(cluster, OWNER, vec![ephemeral("k/a"), ephemeral("k/taken"), ephemeral("k/z")])?;
    isolate_owner(cluster);
    commit(cluster, OTHER, vec![lasting("k/taken")])?;
    (0..20).try_for_each(|_| commit(cluster, OTHER, vec![lasting("filler")]))?;
    heal(cluster);
    assert_eq!(values(cluster)?, "a:n3 taken:n4 z:n3");
    ensure(matches!(cluster.find(OTHER, Lookup::Key(largest.key))?, Found::Key(Some(_))), "the largest value is lost")
}

#[test]
fn a_member_forgets_the_keys_that_others_delete() -> Check {
    let cluster = &mut cluster(0, "1KiB")?;
    commit(cluster, OWNER, vec![ephemeral("k/kept")])?;
    let remembered = |cluster: &Cluster| cluster.world.engine(OWNER).restorable_ephemerals();
    for round in 0..20 {
        let keys = || (0..100).map(|n| format!("k/{round}/{n}"));
        commit(cluster, OWNER, keys().map(|key| ephemeral(&key)).collect())?;
        commit(cluster, OTHER, keys().map(|key| deletion(&key)).collect())?;
        cluster.world.run_for(Duration::from_millis(500));
        ensure(remembered(cluster) < 500, "it remembers ever more keys")?;
    }
    cluster.world.run_for(secs(20));
    assert_eq!(remembered(cluster), 1);
    Ok(())
}

#[test]
fn edition_1_restores_nothing() -> Check {
    let cluster = &mut Cluster::formed(1, 5, "n0,n1,n2", None)?;
    commit(cluster, OWNER, vec![ephemeral("k/a")])?;
    isolate_owner(cluster);
    heal(cluster);
    ensure(values(cluster)?.is_empty(), "the key is back")
}
