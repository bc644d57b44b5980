//! An ordered group runs a job after those that were confirmed before its writer opened the log, although that writer
//! appends before it has caught up.

use super::super::{Checked, Plan};
use super::cluster::Cluster;
use bruit_proto::config::Config;
use bruit_proto::log::consumer_groups::JobVerdict;
use bruit_proto::time::Duration;

const LAGGARD: usize = 2;

pub fn check_producers(plan: &Plan) -> Checked {
    let mut cluster = Cluster::new(plan, 3, Config::new())?;
    // Either the new writer's clock is far behind, or one replica, and perhaps that writer, misses the earlier jobs.
    cluster.world.clock.wall_ms = if plan.has_clock_skew { -120_000 } else { 0 };
    let writer = cluster.add(false)?;
    let (coordinator, is_running) = ([0, LAGGARD, LAGGARD, writer][cluster.rng.index(4)], cluster.rng.chance(1, 2));
    let consume = |cluster: &mut Cluster<'_>| cluster.consume(coordinator, "workers", |it| it.ordered = true);
    let early = (is_running && coordinator != writer).then(|| consume(&mut cluster));
    cluster.world.run_for(Duration::from_secs(8));
    if !plan.has_clock_skew {
        cluster.world.part(&[LAGGARD, writer][..=cluster.rng.index(2)], &[0, 1]);
    }
    let count = 1 + cluster.rng.index(40) as u8;
    cluster.append_all(0, 0..count)?;
    cluster.world.run_for(Duration::from_millis(200));
    if cluster.log(1).known().get(cluster.log(0).writer()) < count.into() {
        return Err("the earlier jobs are not confirmed".into());
    }
    cluster.open(writer)?;
    cluster.append_all(writer, count..count + 2)?;
    cluster.world.after(Duration::from_millis(1500), |world| world.heal());
    let consumer = early.unwrap_or_else(|| {
        cluster.world.run_for(Duration::from_millis(cluster.rng.below(3000)));
        consume(&mut cluster)
    });
    cluster.expect(consumer, 0..count + 2, JobVerdict::Ack)
}
