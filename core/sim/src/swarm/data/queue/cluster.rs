//! A small cluster with one log, for the scenarios of work queues. A job's data is its number.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::super::{Checked, Plan};
use crate::disk::Disk;
use crate::world::address;
use crate::{NodeIndex, World};
use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::error::Result;
use bruit_proto::executor::opening::log_id;
use bruit_proto::log::consumer_groups::{ConsumerId, ConsumerOptions, GroupCall, GroupMetrics, Job, JobVerdict};
use bruit_proto::log::replica::Log;
use bruit_proto::rng::Rng;
use bruit_proto::time::{Duration, Instant};

const NAME: &str = "jobs";
const STEP: Duration = Duration::from_millis(10);

pub struct Cluster<'a> {
    pub plan: &'a Plan,
    pub world: World,
    pub rng: Rng,
    id: CollectionId,
    options: Config,
    disks: Vec<Option<Disk>>,
}

#[derive(Clone, Copy)]
pub struct Consumer(pub NodeIndex, ConsumerId);

impl Cluster<'_> {
    /// Starts members with disks, and opens the log on them. The first is the only voter, if the plan has any.
    pub fn new(plan: &Plan, members: usize, mut options: Config) -> core::result::Result<Cluster<'_>, String> {
        options.one_order = plan.is_ordered;
        let (world, rng) = (World::new(plan.seed), Rng::new(!plan.seed));
        let mut cluster = Cluster { plan, world, rng, id: log_id(NAME), options, disks: Vec::new() };
        (0..members).try_for_each(|_| cluster.add(true).and_then(|i| cluster.open(i)))?;
        cluster.world.run_for(Duration::from_secs(3));
        Ok(cluster)
    }

    pub fn add(&mut self, has_disk: bool) -> core::result::Result<NodeIndex, String> {
        let mut config = Config::new();
        config.seeds = Vec::from([address(0).to_string()]);
        if self.plan.has_voters() {
            config.set("quorum", "n0").and(config.set("quorum_lease", "5s")).map_err(|error| error.text)?;
        }
        self.disks.push(has_disk.then(|| Disk::new(self.rng.next_u64())));
        let i = self.world.add(&format!("n{}", self.disks.len() - 1), config);
        self.attach(i);
        Ok(i)
    }

    fn attach(&mut self, i: NodeIndex) {
        self.disks[i].iter().for_each(|disk| self.world.attach_disk(i, disk));
        self.world.call(i, |engine, _, _| engine.offer_replica_lists());
    }

    pub fn open(&mut self, i: NodeIndex) -> Checked {
        let opened = self.world.open_log(i, (NAME, &self.options, Default::default()), self.plan.tuning(), |_, _| {});
        opened.map(drop).map_err(|error| error.text)
    }

    pub fn cut_power(&mut self, i: NodeIndex) {
        self.world.kill(i);
        self.disks[i].iter().for_each(Disk::lose_power);
    }

    pub fn restart(&mut self, i: NodeIndex) -> Checked {
        self.world.restart(i, None);
        self.attach(i);
        self.open(i)
    }

    pub fn log(&self, i: NodeIndex) -> &Log {
        self.world.event_log(i, self.id).expect("it is open")
    }

    pub fn append(&mut self, i: NodeIndex, topic: &str, number: u8) -> Result<u64> {
        self.world.append(i, self.id, &[&[(topic, &[number])]]).remove(0)
    }

    pub fn append_all(&mut self, i: NodeIndex, numbers: core::ops::Range<u8>) -> Checked {
        numbers.into_iter().try_for_each(|number| self.append(i, "topic", number).map(drop).map_err(|error| error.text))
    }

    pub fn consume(&mut self, i: NodeIndex, group: &str, set: impl FnOnce(&mut ConsumerOptions)) -> Consumer {
        let mut options = ConsumerOptions::default();
        options.ack_timeout = Duration::from_secs(3600);
        set(&mut options);
        let joined = self.world.use_log(i, self.id, |log, now| log.consume(now.mono, group, options));
        Consumer(i, joined.expect("it is open").expect("the options are valid"))
    }

    pub fn close(&mut self, Consumer(i, id): Consumer) {
        self.world.use_log(i, self.id, |log, _| log.groups.close(id));
    }

    /// The next job within that many seconds.
    pub fn next(&mut self, Consumer(i, id): Consumer, seconds: u32) -> Option<Job> {
        (0..100 * seconds).find_map(|_| {
            self.world.run_for(STEP);
            self.world.use_log(i, self.id, |log, now| log.groups.take(now.mono, id).0).flatten()
        })
    }

    /// Settles the next jobs, which must have these numbers.
    pub fn expect(
        &mut self,
        consumer: Consumer,
        numbers: impl IntoIterator<Item = u8>,
        verdict: JobVerdict,
    ) -> Checked {
        for number in numbers {
            let job = self.next(consumer, 60).ok_or_else(|| format!("job {number} is never delivered"))?;
            if job.event.data[0] != number || job.missing > 0 {
                return Err(format!(
                    "job {} comes instead of {number}, after a gap of {}",
                    job.event.data[0], job.missing
                ));
            }
            let settled = self
                .world
                .use_log(consumer.0, self.id, |log, now| log.groups.settle(now, consumer.1, job.id(), verdict));
            settled.transpose().map_err(|error| error.text)?;
        }
        Ok(())
    }

    pub fn expect_none(&mut self, consumer: Consumer) -> Checked {
        self.next(consumer, 2).map_or(Ok(()), |job| Err(format!("job {} comes without a cause", job.event.data[0])))
    }

    pub fn call<T>(
        &mut self,
        i: NodeIndex,
        group: &str,
        poll: fn(&mut Log, Instant, &mut GroupCall) -> Result<Option<T>>,
    ) -> core::result::Result<T, String> {
        let mut call = self.log(i).call_group(self.world.now_at(i).mono, group, "").map_err(|error| error.text)?;
        let result = (0..3000).find_map(|_| {
            self.world.run_for(STEP);
            self.world.use_log(i, self.id, |log, now| poll(log, now.mono, &mut call))?.transpose()
        });
        result.ok_or("a call on a group never ends")?.map_err(|error| error.text)
    }

    pub fn metrics(&self, i: NodeIndex, group: &str) -> Option<GroupMetrics> {
        self.log(i).group_metrics(self.world.now_at(i).wall).into_iter().find(|metrics| metrics.key.name == group)
    }
}
