//! Conditions, expiry, lock delays, reads and the history, on whole engines.

use bruit_proto::consensus::mutants::Mutant;
use bruit_proto::engine::Claim;
use bruit_proto::time::Duration;
use bruit_proto::wire::agreement::{Answer, Bytes, Compare, Condition, Expiry, Found, Lookup, Test, Write};
use bruit_sim::NodeIndex;

use super::cluster::{Cluster, LEASE, config, config_with, secs};
use super::world::bytes;
use super::{Check, ensure, needs_rule};

fn durable(seed: u64) -> Result<Cluster, String> {
    Cluster::with_disks(seed, 5, &config("n0,n1,n2"), 3, None)
}

fn transact(
    cluster: &mut Cluster,
    tests: &[(&str, Test)],
    key: &str,
    expiry: Option<Expiry>,
) -> Result<Answer, String> {
    let conditions = tests.iter().map(|(key, test)| Condition { key: bytes(key), test: test.clone() }).collect();
    let writes = vec![Write { key: bytes(key), expected: None, value: Some(bytes("m")), expiry }];
    let number = cluster.world.call(3, |engine, now, out| engine.transact(now, conditions, writes, out));
    cluster.answer(3, number.map_err(|e| e.text)?)
}

/// Member n3 writes a key. Returns its version.
fn put(cluster: &mut Cluster, key: &str, expiry: Option<Expiry>) -> Result<u64, String> {
    match transact(cluster, &[], key, expiry)? {
        Answer::Written(version) => Ok(version),
        other => Err(format!("{key}: {other:?}")),
    }
}

fn exists(cluster: &mut Cluster, key: &str) -> Result<bool, String> {
    Ok(matches!(cluster.find(4, Lookup::Key(bytes(key)))?, Found::Key(Some(_))))
}

/// The versions in the next page, or `None` for a gap.
fn changes(cluster: &mut Cluster, prefix: &str, after: u64) -> Result<Option<Vec<u64>>, String> {
    let Found::Changes { commits, .. } = cluster.find(4, Lookup::Changes { prefix: bytes(prefix), after })? else {
        return Ok(None);
    };
    Ok(Some(commits.iter().flat_map(|commit| &*commit.changes).map(|change| change.version).collect()))
}

fn claim_with_delay(cluster: &mut Cluster, i: NodeIndex, permits: u32) -> Result<u64, String> {
    let how = Claim { permits, ..Claim::default() };
    let claim = cluster.world.call(i, |engine, now, out| engine.claim_with_delay(now, &bytes("l"), how, 30_000, out));
    let claim = claim.map_err(|e| e.text)?;
    cluster.until("the claim is granted", secs(1), |world| world.fence(i, claim).is_some()).map(|()| claim)
}

fn restart_voters(cluster: &mut Cluster) {
    (0..3).for_each(|i| cluster.cut_power(i));
    cluster.rejoin(&[0, 1, 2]);
}

#[test]
fn a_transaction_applies_only_if_all_conditions_hold() -> Check {
    let cluster = &mut durable(1)?;
    let version = put(cluster, "a", None)?;
    let absent = ("none", Test::Value(Compare::Equal, None));
    for (test, holds) in [
        (Test::Version(Compare::Less, version), false),
        (Test::Version(Compare::NotEqual, version), false),
        (Test::Value(Compare::GreaterOrEqual, Some(bytes("ma"))), false),
        (Test::Value(Compare::Greater, None), true),
        (Test::Version(Compare::LessOrEqual, version), true),
    ] {
        let answer = transact(cluster, &[absent.clone(), ("a", test)], "b", None)?;
        assert_eq!((answer != Answer::Changed { at: 2, version }, exists(cluster, "b")?), (holds, holds));
    }
    let both = [("a", Test::Version(Compare::Equal, 0)), ("a", Test::Granted(version))];
    ensure(transact(cluster, &both, "c", None)? == Answer::Lost, "a conflict hides a lost lock")
}

#[test]
fn a_deposed_leader_answers_no_read() {
    needs_rule(Mutant::ReadsUnconfirmed, |mutant| {
        let mut cluster = Cluster::formed(2, 5, "n0,n1,n2", mutant)?;
        let [leader, a, b] = cluster.roles()?;
        cluster.write(leader, b"k", None)?;
        cluster.world.run_for(secs(1));
        cluster.world.part(&[leader], &[a, b, 3, 4]);
        ensure(cluster.find(leader, Lookup::Revision).is_err(), "it answers alone")
    });
}

#[test]
fn a_ttl_runs_out_although_all_voters_keep_restarting() -> Check {
    let cluster = &mut durable(3)?;
    let began = cluster.now();
    ["brief", "kept"].iter().try_for_each(|key| put(cluster, key, Some(Expiry::AfterMs(30_000))).map(drop))?;
    put(cluster, "kept", None)?;
    while exists(cluster, "brief")? {
        ensure(cluster.now() < began + secs(60), "restarts renew the TTL")?;
        restart_voters(cluster);
        cluster.world.run_for(secs(6));
    }
    ensure(began + secs(30) <= cluster.now() && exists(cluster, "kept")?, "a key has expired early")
}

#[test]
fn an_ephemeral_key_lasts_while_its_member_is_idle_and_ends_when_it_leaves() {
    needs_rule(Mutant::AbandonsEphemerals, |mutant| {
        let cluster = &mut Cluster::formed(4, 5, "n0,n1,n2", mutant)?;
        ["own", "taken"].iter().try_for_each(|key| put(cluster, key, Some(Expiry::Session)).map(drop))?;
        cluster.write(4, b"taken", None)?;
        cluster.world.run_for(LEASE * 3);
        ensure(exists(cluster, "own")?, "it ends early")?;
        cluster.world.call(3, |engine, now, out| engine.leave(now, secs(1), out)).map_err(|e| e.text)?;
        cluster.world.run_for(Duration::from_millis(100));
        ensure(!exists(cluster, "own")? && exists(cluster, "taken")?, "the wrong keys have ended")
    });
}

#[test]
fn a_lock_delay_blocks_one_permit_after_a_crash_and_none_after_a_release() -> Check {
    let cluster = &mut durable(5)?;
    let released = claim_with_delay(cluster, 3, 1)?;
    cluster.release(3, released);
    claim_with_delay(cluster, 3, 2)?;
    cluster.world.kill(3);
    cluster.world.run_for(LEASE * 2);
    restart_voters(cluster);
    let [free, blocked] = [(); 2].map(|()| cluster.claim(4, b"l", 2).unwrap());
    cluster.world.run_for(secs(30) - LEASE * 2);
    assert!(cluster.world.fence(4, free).is_some() && cluster.world.fence(4, blocked).is_none());
    let Found::Claims(page) = cluster.find(0, Lookup::Claims { after: Bytes::default() })? else { panic!() };
    assert_eq!((page.len(), page[0].holders.len(), &*page[0].waiters[0], page[0].delayed), (1, 1, "n4", 1));
    cluster.until("the delay ends", secs(10), |world| world.fence(4, blocked).is_some())
}

#[test]
fn the_history_survives_restarts_and_reports_what_it_has_compacted() -> Check {
    let cluster = &mut Cluster::with_disks(6, 5, &config_with("n0,n1,n2", "quorum_history", "1KiB"), 3, None)?;
    let (quiet, first, second) = (put(cluster, "q", None)?, put(cluster, "k", None)?, put(cluster, "k", None)?);
    restart_voters(cluster);
    assert_eq!(changes(cluster, "k", 0)?, Some(vec![first, second]));
    assert_eq!(changes(cluster, "k", first)?, Some(vec![second]));
    (0..20).try_for_each(|_| put(cluster, "k", None).map(drop))?;
    assert_eq!(
        [changes(cluster, "k", 0)?, changes(cluster, "k", second)?, changes(cluster, "k", u64::MAX)?],
        [None, None, None]
    );
    ensure(changes(cluster, "q", quiet).is_err(), "a prefix without changes has a gap")
}

#[test]
fn a_new_generation_keeps_ttls_drops_ephemeral_keys_and_is_a_gap() -> Check {
    let cluster = &mut Cluster::formed(7, 5, "n0,n1,n2", None)?;
    put(cluster, "ttl", Some(Expiry::AfterMs(30_000)))?;
    let last = put(cluster, "own", Some(Expiry::Session))?;
    cluster.world.run_for(secs(1));
    cluster.rejoin(&[0, 1]);
    cluster.world.run_for(secs(15));
    assert!(exists(cluster, "ttl")? && !exists(cluster, "own")? && cluster.has_warned(3, "ephemeral"));
    assert_eq!(changes(cluster, "", last)?, None);
    cluster.world.run_for(secs(30));
    ensure(!exists(cluster, "ttl")?, "the TTL is forgotten")
}
