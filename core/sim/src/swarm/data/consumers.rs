//! A consumer group on the swarm's log: under all faults it finishes, and skips no event of a log that keeps them all.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{LOG, Retention, Trial};
use crate::NodeIndex;
use bruit_proto::log::consumer_groups::{ConsumerId, ConsumerOptions, DotSet, JobId, JobVerdict};
use bruit_proto::replication::version_vector::Writer;
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::Duration;

#[derive(Default)]
pub(super) struct Consumers {
    /// By opening: its consumer, and the jobs that it has not settled.
    open: SortedMap<Writer, (ConsumerId, Vec<JobId>)>,
    acknowledged: DotSet,
}

impl Trial<'_> {
    /// Takes the jobs at hand. A sloppy consumer retries some, and lets others time out.
    pub(super) fn consume(&mut self, i: NodeIndex, is_sloppy: bool) {
        if !self.plan.has_group || !self.is_open(i, LOG) || !self.world.is_up(i) {
            return;
        }
        let (Consumers { open, acknowledged }, rng) = (&mut self.consumers, &mut self.rng);
        self.world.use_log(i, self.ids[LOG], |log, now| {
            if !open.contains_key(&log.writer()) {
                let mut options = ConsumerOptions::default();
                (options.ack_timeout, options.ordered) = (Duration::from_secs(2), self.plan.has_ttls);
                options.dead_letter = "unused".into();
                // It is refused where it may not read the secrets.
                open.insert(log.writer(), (log.consume(now.mono, "group", options).ok()?, Vec::new()));
            }
            let (consumer, jobs) = open.get_mut(&log.writer())?;
            jobs.extend(core::iter::from_fn(|| log.groups.take(now.mono, *consumer).0).map(|job| job.id()));
            for job in jobs.split_off(if is_sloppy { rng.index(jobs.len() + 1) } else { 0 }) {
                let is_failure = is_sloppy && rng.chance(1, 5);
                let verdict =
                    if is_failure { JobVerdict::Retry(Duration::from_millis(rng.below(900))) } else { JobVerdict::Ack };
                if log.groups.settle(now, *consumer, job, verdict).is_ok() && !is_failure {
                    acknowledged.insert(job.dot);
                }
            }
            Some(())
        });
    }

    /// Why the group has not converged at a member.
    pub(super) fn unconsumed(&self, i: NodeIndex) -> Option<String> {
        let log = self.world.event_log(i, self.ids[LOG]).filter(|_| self.plan.has_group)?;
        let Some((_, done, ..)) = log.groups.list().next() else { return Some(format!("n{i} knows no group")) };
        let is_lossless = self.plan.retention == Retention::All && !self.plan.has_secrets && !self.has_damage();
        self.events.all.iter().map(|event| event.dot).filter(|&dot| log.known().covers(dot)).find_map(|dot| {
            if !done.contains(dot) {
                return Some(format!("the group at n{i} has not finished {dot:?}"));
            }
            (is_lossless && !self.consumers.acknowledged.contains(dot))
                .then(|| format!("the group has skipped {dot:?}"))
        })
    }
}
