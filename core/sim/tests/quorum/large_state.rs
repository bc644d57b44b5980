//! States that take many messages: paged replicas, streamed snapshots, and long lists of claims.

use bruit_proto::consensus::mutants::Mutant;
use bruit_proto::wire::agreement::{Bytes, LIST_MAX};
use bruit_sim::Network;

use super::cluster::{Cluster, LEASE, config, config_with, secs};
use super::{Check, ensure, needs_rule};

/// Queues transactions that each write 300 keys.
fn fill(cluster: &mut Cluster, transactions: usize, value: &[u8]) -> u64 {
    let write = |transaction| {
        let keys: Vec<String> = (0..300).map(|n| format!("k/{transaction}/{n}")).collect();
        cluster.put(3, &keys.iter().map(|key| (&**key, value)).collect::<Vec<_>>()).unwrap()
    };
    (0..transactions).map(write).max().unwrap()
}

#[test]
fn a_replica_shows_only_whole_transactions() {
    needs_rule(Mutant::ShowsPages, |mutant| {
        let mut cluster = Cluster::formed(1, 5, "n0,n1,n2", mutant)?;
        cluster.read(4, "k/")?;
        fill(&mut cluster, 30, b"");
        let (prefix, mut count) = (Bytes::from(&b"k/"[..]), 0);
        cluster.until("all keys arrive", secs(5), |world| {
            count = world.engine(4).agreed(&prefix).count();
            count == 9_000 || count % 300 != 0
        })?;
        ensure(count == 9_000, "it shows a part of a transaction")
    });
}

#[test]
#[ignore = "slow"]
fn a_voter_far_behind_catches_up_from_a_snapshot_while_writes_continue() -> Check {
    let mut cluster = Cluster::with_disks(2, 5, &config("n0,n1,n2"), 3, None)?;
    let [leader, other, behind] = cluster.roles()?;
    cluster.cut_power(behind);
    let last = (0..3).map(|_| fill(&mut cluster, 100, &[1; 40])).max().unwrap();
    cluster.answer(3, last)?;
    cluster.world.set_network(Network { duplicate: 0.1, reorder: 0.2, ..Network::lossy(0.05) }).unwrap();
    cluster.rejoin(&[behind]);
    fill(&mut cluster, 100, &[2; 40]);
    cluster.world.run_for(secs(10));
    cluster.cut_power(other);
    cluster.write(3, b"last", None)?;
    cluster.cut_power(leader);
    cluster.rejoin(&[behind, other]);
    let found = cluster.read(4, "k/")?;
    ensure(found.values().filter(|entry| entry.value.as_ref().unwrap().1[0] == 2).count() == 30_000, "keys are missing")
}

#[test]
#[ignore = "slow"]
fn the_largest_values_fit_in_every_message() -> Check {
    let mut cluster = Cluster::with_disks(3, 5, &config_with("n0,n1,n2", "quorum_max_write", "256KiB"), 0, None)?;
    assert_eq!(cluster.put(3, &[("k/", &vec![0; (256 << 10) + 1])]), None);
    let last = (0..24).map(|n| cluster.put(3, &[(&format!("k/{n:01022}"), &vec![0; 256 << 10])]).unwrap()).max();
    cluster.answer(3, last.unwrap())?;
    cluster.rejoin(&[0]);
    cluster.until("it has the snapshot", secs(10), |world| world.engine(0).counters().quorum_keys == 24)?;
    ensure(cluster.read(4, "k/")?.len() == 24, "keys are missing")
}

#[test]
#[ignore = "slow"]
fn a_member_holds_awaits_and_withdraws_more_claims_than_a_request_lists() -> Check {
    let mut cluster = Cluster::formed(4, 5, "n0,n1,n2", None)?;
    let claim_all = |cluster: &mut Cluster, i| -> Vec<u64> {
        let claims = (0..3 * LIST_MAX).map(|n| cluster.claim(i, n.to_string().as_bytes(), 1).unwrap()).collect();
        cluster.world.run_for(LEASE * 2);
        claims
    };
    let (held, waiting) = (claim_all(&mut cluster, 3), claim_all(&mut cluster, 4));
    assert!(held.iter().all(|&claim| cluster.world.fence(3, claim).is_some()));
    cluster.release(4, waiting[0]);
    cluster.world.kill(3);
    cluster.world.run_for(LEASE * 2);
    assert!(waiting[1..].iter().all(|&claim| cluster.world.fence(4, claim).is_some()));
    cluster.lock(0, b"0").map(drop)
}
