//! Bulk transfers between voters that are 100 ms apart. Their heartbeats overtake the data on the links.

use std::time::Duration;

use bruit_sim::{Delay, Network, NodeIndex};

use super::cluster::{Cluster, config, secs};
use super::{Check, ensure};

const ROUND_TRIP: Duration = Duration::from_millis(100);
const KEYS: u64 = 300;
const VALUE: [u8; 16_000] = [7; 16_000];
const BYTES: u64 = KEYS * VALUE.len() as u64;

/// A snapshot has each value twice: under its key, and in the history for watches.
const SNAPSHOT: u64 = 2 * BYTES;

fn move_apart(cluster: &mut Cluster, link_rate: Option<u32>) {
    cluster.world.set_network(Network { delay: Delay::Fixed(ROUND_TRIP / 2), ..Network::lossy(0.0) }).unwrap();
    cluster.world.throttle_links(link_rate);
}

fn fill(cluster: &mut Cluster, leader: NodeIndex) -> Check {
    (0..KEYS).try_for_each(|key| {
        let write = cluster.put(leader, &[(&key.to_string(), &VALUE)]).unwrap();
        cluster.answer(leader, write).map(drop)
    })
}

/// Returns the time until a voter has all keys, and the bytes that were sent meanwhile.
fn await_keys(cluster: &mut Cluster, voter: NodeIndex) -> Result<(Duration, u64), String> {
    let (began, before) = (cluster.now(), cluster.world.traffic().all_bytes());
    cluster.until("it has all keys", secs(120), |world| world.engine(voter).counters().quorum_keys == KEYS)?;
    Ok((cluster.now().since(began), cluster.world.traffic().all_bytes() - before))
}

fn snapshot(link_rate: Option<u32>) -> Result<(Duration, u64), String> {
    let mut cluster = Cluster::with_disks(1, 3, &config("n0,n1,n2"), 3, None)?;
    let [leader, other, behind] = cluster.roles()?;
    cluster.cut_power(behind);
    cluster.world.run_for(secs(2));
    fill(&mut cluster, leader)?;
    await_keys(&mut cluster, other)?;
    move_apart(&mut cluster, link_rate);
    cluster.rejoin(&[behind]);
    await_keys(&mut cluster, behind)
}

#[test]
#[ignore = "slow"]
fn entries_on_a_slow_link_are_rarely_sent_twice() -> Check {
    let mut cluster = Cluster::with_disks(1, 3, &config("n0,n1,n2"), 3, None)?;
    let [leader, follower, _] = cluster.roles()?;
    move_apart(&mut cluster, Some(150_000));
    let before = cluster.world.traffic().all_bytes();
    fill(&mut cluster, leader)?;
    await_keys(&mut cluster, follower)?;
    let sent = cluster.world.traffic().all_bytes() - before;
    ensure(sent < 3 * BYTES, &format!("{sent} bytes were sent for two copies of {BYTES}"))
}

#[test]
fn a_snapshot_on_a_slow_link_is_rarely_sent_twice() -> Check {
    let (_, sent) = snapshot(Some(150_000))?;
    ensure(sent < SNAPSHOT * 5 / 4, &format!("{sent} bytes were sent for {SNAPSHOT}"))
}

#[test]
#[ignore = "slow"]
fn a_snapshot_has_several_parts_in_flight() -> Check {
    let ((time, _), parts) = (snapshot(None)?, (SNAPSHOT / (96 << 10)) as u32);
    ensure(time < ROUND_TRIP * parts / 3, &format!("{time:?} for {parts} parts"))
}
