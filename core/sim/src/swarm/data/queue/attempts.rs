//! A job that kills its worker runs out of attempts, and jobs that wait for a retry hold up no others.

use alloc::format;

use super::super::{Checked, Plan};
use super::cluster::Cluster;
use bruit_proto::config::Config;
use bruit_proto::log::consumer_groups::JobVerdict;
use bruit_proto::time::Duration;

const ATTEMPTS: u32 = 2;

/// All members lose power at the moment of each delivery, and the worker has no disk.
pub fn check_poison(plan: &Plan) -> Checked {
    let mut cluster = Cluster::new(plan, 2, Config::new())?;
    let worker = cluster.add(false)?;
    cluster.open(worker)?;
    cluster.append_all(0, 0..2)?;
    for attempt in 1..=ATTEMPTS + 1 {
        cluster.world.run_for(Duration::from_secs(3));
        let consumer = cluster.consume(worker, "workers", |it| (it.max_attempts, it.ordered) = (ATTEMPTS, true));
        let job = cluster.next(consumer, 60).ok_or("no job is delivered after a power cut")?;
        let (found, expected) =
            ((job.event.data[0], job.attempt), if attempt > ATTEMPTS { (1, 1) } else { (0, attempt) });
        if found != expected {
            return Err(format!("after a power cut, the job and its attempt are {found:?} instead of {expected:?}"));
        }
        if attempt <= ATTEMPTS {
            (0..=worker).for_each(|i| cluster.cut_power(i));
            (0..=worker).try_for_each(|i| cluster.restart(i))?;
        }
    }
    Ok(())
}

pub fn check_retries(plan: &Plan) -> Checked {
    let mut cluster = Cluster::new(plan, 2, Config::new())?;
    let (i, ordered) = (cluster.rng.index(2), cluster.rng.chance(1, 2));
    let consumer = cluster.consume(i, "workers", |it| (it.max_unacked, it.ordered) = (3, ordered));
    (0..8)
        .try_for_each(|number| cluster.append(0, &format!("{number}"), number).map(drop))
        .map_err(|error| error.text)?;
    cluster.expect(consumer, 0..5, JobVerdict::Retry(Duration::from_secs(3600)))?;
    cluster.expect(consumer, 5..8, JobVerdict::Ack)?;
    cluster.expect_none(consumer)
}
