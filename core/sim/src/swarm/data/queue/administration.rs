//! A group keeps the start that it was created with, gets each dead letter back once, and stays deleted.

use alloc::format;

use super::super::{Checked, Plan};
use super::cluster::Cluster;
use bruit_proto::config::Config;
use bruit_proto::log::consumer_groups::JobVerdict;
use bruit_proto::log::replica::Log;
use bruit_proto::time::Duration;

const GROUP: &str = "workers";

pub fn check_administration(plan: &Plan) -> Checked {
    let mut cluster = Cluster::new(plan, 3, Config::new())?;
    cluster.append_all(0, 0..20)?;
    let pause = Duration::from_secs([1, 70][usize::from(cluster.rng.chance(1, 8))]);
    cluster.world.run_for(pause);
    let since = cluster.world.now_at(0).wall.0;
    cluster.append_all(0, 20..24)?;
    let first = cluster.consume(1, GROUP, |it| (it.since, it.max_unacked) = (since, 1));
    cluster.expect(first, [20], JobVerdict::Ack)?;
    cluster.close(first);
    let second = cluster.consume(2, GROUP, |it| (it.since, it.dead_letter) = (u64::MAX, "dead".into()));
    cluster.expect(second, 21..23, JobVerdict::Reject)?;
    cluster.expect(second, [23], JobVerdict::Ack)?;

    for expected in [2, 0] {
        cluster.expect_none(second)?;
        let i = cluster.rng.index(3);
        let counted = cluster.metrics(i, GROUP).unwrap_or_default().dead_letters;
        let redriven = cluster.call(i, GROUP, Log::redrive)?;
        if (counted, redriven) != (expected, expected) {
            return Err(format!("n{i} counts {counted} dead letters and redrives {redriven}, instead of {expected}"));
        }
        cluster.expect(second, 21..21 + expected as u8, JobVerdict::Ack)?;
    }
    let other = cluster.consume(0, "audit", |_| {});
    cluster.expect(other, 0..24, JobVerdict::Ack)?;
    cluster.expect_none(other)?;

    if cluster.call(0, GROUP, Log::delete_group).is_ok() {
        return Err("a group with a consumer is deleted".into());
    }
    cluster.close(second);
    cluster.world.run_for(Duration::from_secs(1));
    cluster.cut_power(2);
    cluster.call(1, GROUP, Log::delete_group)?;
    cluster.world.run_for(Duration::from_secs(1));
    cluster.cut_power(1);
    (1..3).try_for_each(|i| cluster.restart(i))?;
    cluster.world.run_for(Duration::from_secs(5));
    if let Some(i) = (0..3).find(|&i| cluster.metrics(i, GROUP).is_some()) {
        return Err(format!("n{i} still has a deleted group"));
    }
    let i = cluster.rng.index(3);
    let again = cluster.consume(i, GROUP, |_| {});
    cluster.expect(again, 0..24, JobVerdict::Ack)
}
