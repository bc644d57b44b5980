//! With `keep_unacked`, no unfinished job expires, a full queue refuses appends, and finished jobs make room.

use alloc::format;

use super::super::{Checked, Plan};
use super::cluster::Cluster;
use bruit_proto::config::Config;
use bruit_proto::error::Code;
use bruit_proto::log::consumer_groups::JobVerdict;
use bruit_proto::time::Duration;

const KEPT: u8 = 40;

pub fn check_retention(plan: &Plan) -> Checked {
    let mut options = Config::new();
    (options.keep_unacked, options.keep_events, options.keep_time) = (true, KEPT.into(), Duration::from_secs(2));
    let plan = &Plan { is_ordered: false, ..plan.clone() };
    let mut cluster = Cluster::new(plan, 3, options)?;
    let (producer, worker) = (cluster.rng.index(3), cluster.rng.index(3));
    let fast = cluster.consume(0, "fast", |_| {});
    let slow = cluster.consume(worker, "slow", |_| {});
    cluster.close(slow);
    let (mut appended, mut finished) = (0u8, 0u8);
    for _ in 0..2 {
        cluster.world.run_for(Duration::from_secs(1));
        cluster.append_all(producer, appended..finished + KEPT)?;
        if cluster.append(producer, "topic", u8::MAX).map_err(|error| error.code) != Err(Code::Limit) {
            return Err(format!("a queue of {KEPT} unfinished jobs accepts another"));
        }
        cluster.expect(fast, appended..finished + KEPT, JobVerdict::Ack)?;
        appended = finished + KEPT;
        cluster.world.run_for(Duration::from_secs(4));
        let metrics = cluster.metrics(worker, "slow").unwrap_or_default();
        if metrics.lag != u64::from(KEPT) || metrics.oldest_age < Duration::from_secs(4) {
            return Err(format!("a group with {KEPT} old jobs has {metrics:?}"));
        }
        let (slow, count) = (cluster.consume(worker, "slow", |_| {}), 1 + cluster.rng.index(KEPT.into()) as u8);
        cluster.expect(slow, finished..finished + count, JobVerdict::Ack)?;
        cluster.close(slow);
        finished += count;
    }
    cluster.call(producer, "slow", bruit_proto::log::replica::Log::delete_group)?;
    cluster.world.run_for(Duration::from_secs(2));
    let holder = (0..3).find(|&i| cluster.log(i).size().0 > 0);
    holder.map_or(Ok(()), |i| Err(format!("n{i} retains expired jobs that no group needs")))
}
