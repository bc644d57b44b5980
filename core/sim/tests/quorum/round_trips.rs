//! What a client's calls cost, in round trips and bytes.

use std::time::Duration;

use bruit_proto::wire::agreement::Answer;
use bruit_sim::{Delay, Network, NodeIndex};

use super::cluster::{Cluster, secs};
use super::{Check, ensure};

const CLIENT: NodeIndex = 3;

fn cluster(round_trip: Duration, loss: f64) -> Result<Cluster, String> {
    let mut cluster = Cluster::formed(1, 4, "n0,n1,n2", None)?;
    cluster.world.set_network(Network { delay: Delay::Fixed(round_trip / 2), ..Network::lossy(loss) }).unwrap();
    cluster.write(CLIENT, b"first", None)?;
    Ok(cluster)
}

fn time<T>(cluster: &mut Cluster, call: impl FnOnce(&mut Cluster) -> Result<T, String>) -> Result<Duration, String> {
    let began = cluster.now();
    call(cluster).map(|_| cluster.now().since(began))
}

#[test]
fn a_lock_takes_at_most_three_round_trips_after_any_pause() -> Check {
    const ROUND_TRIP: Duration = Duration::from_millis(20);
    let mut cluster = cluster(ROUND_TRIP, 0.0)?;
    for pause in [1, 3, 5, 7, 30] {
        cluster.world.run_for(secs(pause));
        let began = cluster.now();
        let (claim, _) = cluster.lock(CLIENT, b"job")?;
        let took = cluster.now().since(began);
        ensure(took <= ROUND_TRIP * 3, &format!("{took:?} after {pause} s"))?;
        cluster.release(CLIENT, claim);
    }
    Ok(())
}

#[test]
fn a_lost_datagram_costs_at_most_thirty_round_trips() -> Check {
    const ROUND_TRIP: Duration = Duration::from_millis(1);
    let mut cluster = cluster(ROUND_TRIP, 0.01)?;
    let times = (0..300).map(|_| time(&mut cluster, |cluster| cluster.write(CLIENT, b"key", None)));
    let mut times = times.collect::<Result<Vec<_>, _>>()?;
    times.sort();
    ensure(times[times.len() * 99 / 100] <= ROUND_TRIP * 30, &format!("the slowest are {:?}", &times[290..]))
}

#[test]
fn many_puts_and_a_large_read_keep_the_link_busy() -> Check {
    const ROUND_TRIP: Duration = Duration::from_millis(40);
    let mut cluster = cluster(ROUND_TRIP, 0.0)?;
    let puts = time(&mut cluster, |cluster| {
        let numbers = Vec::from_iter((0..2000).map(|key| cluster.put(CLIENT, &[(&format!("k{key}"), &[7; 100])])));
        cluster.answer(CLIENT, numbers[1999].unwrap())
    })?;
    ensure(puts <= ROUND_TRIP * 25, &format!("the puts take {puts:?}"))?;
    for key in 0..200 {
        let write = cluster.put(0, &[(&format!("k-{key}"), &[7; 15_000])]).unwrap();
        cluster.answer(0, write)?;
    }
    let read = time(&mut cluster, |cluster| ensure(cluster.read(CLIENT, "k")?.len() == 2200, "keys are missing"))?;
    ensure(read <= ROUND_TRIP * 25, &format!("the read takes {read:?}"))
}

#[test]
fn names_that_were_read_earlier_add_nothing_to_a_put_and_stay_current() -> Check {
    let mut cluster = cluster(Duration::from_millis(1), 0.0)?;
    let bytes_of_puts = |cluster: &mut Cluster| {
        let before = cluster.world.traffic().all_bytes();
        (0..100).try_for_each(|_| cluster.write(CLIENT, b"key", None).map(drop))?;
        Ok::<_, String>(cluster.world.traffic().all_bytes() - before)
    };
    let without = bytes_of_puts(&mut cluster)?;
    (0..200).try_for_each(|name| cluster.read(CLIENT, &format!("name {name}/")).map(drop))?;
    let with = bytes_of_puts(&mut cluster)?;
    ensure(with * 10 <= without * 12, &format!("{with} bytes with 200 names, and {without} without"))?;

    // The reply to a write still brings all copies up to date, also from a new leader.
    for (name, fails_over) in [(1, false), (2, false), (3, true)] {
        let ([leader, follower, _], prefix) = (cluster.roles()?, format!("name {name}/"));
        if fails_over {
            cluster.cut_power(leader);
        }
        let answer = cluster.write(follower, format!("{prefix}key").as_bytes(), None)?;
        ensure(matches!(answer, Answer::Written(_)), "the write fails")?;
        cluster.write(CLIENT, b"key", None)?;
        ensure(cluster.world.engine(CLIENT).agreed(&prefix.as_bytes().into()).count() == 1, "a copy is stale")?;
    }
    Ok(())
}
