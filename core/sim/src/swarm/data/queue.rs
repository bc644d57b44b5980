//! A work queue in a cluster of its own, under those faults that must not cause duplicates.
//!
//! Consumers come and go on a lossy network, and one member retains too little. Then a member dies, the coordinator is cut off from the
//! voters, and all restart. The submodules check one rule each.

mod administration;
mod attempts;
mod cluster;
mod producers;
mod retention;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;

use super::{Checked, Plan};
use crate::disk::Disk;
use crate::world::address;
use crate::{Network, NodeIndex, World};
use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::executor::opening::log_id;
use bruit_proto::log::consumer_groups::{ConsumerId, ConsumerOptions, Job, JobVerdict};
use bruit_proto::log::reader::{LogNews, Reader};
use bruit_proto::rng::Rng;
use bruit_proto::time::{Duration, Instant};

const MEMBERS: usize = 4;
const TOPICS: u32 = 5;
const NAME: &str = "jobs";

struct Queue<'a> {
    plan: &'a Plan,
    world: World,
    rng: Rng,
    id: CollectionId,
    options: ConsumerOptions,
    disks: Vec<Disk>,
    consumers: [Option<ConsumerId>; MEMBERS],
    /// Jobs are numbered, and the number is their data.
    appended: u32,
    /// Each unfinished job, with the number of its deliveries and the earliest time of the next.
    pending: BTreeMap<u32, (u32, Instant)>,
    running: BTreeMap<u32, (NodeIndex, Job)>,
    failed: BTreeSet<u32>,
}

pub(super) fn check(plan: &Plan) -> Checked {
    let (mut rng, mut options) = (Rng::new(!plan.seed), ConsumerOptions::default());
    (options.ack_timeout, options.ordered) = (Duration::from_secs(3600), rng.chance(1, 2));
    (options.max_unacked, options.max_attempts) = ([3, 100][rng.index(2)], 3);
    let (world, disks) = (World::new(plan.seed), (0..MEMBERS).map(|_| Disk::new(rng.next_u64())).collect());
    let (consumers, pending, running, failed) = Default::default();
    let mut queue =
        Queue { plan, world, rng, id: log_id(NAME), options, disks, consumers, appended: 0, pending, running, failed };
    queue.run().map_err(|text| format!("in the work queue at {:?}: {text}", queue.world.now().mono))
}

pub fn check_rules(plan: &Plan) -> Checked {
    let checks = [
        attempts::check_poison,
        attempts::check_retries,
        producers::check_producers,
        retention::check_retention,
        administration::check_administration,
    ];
    checks.into_iter().try_for_each(|check| check(plan))
}

fn number_of(data: &[u8]) -> u32 {
    u32::from_le_bytes(data.try_into().expect("all events have a number"))
}

impl Queue<'_> {
    fn run(&mut self) -> Checked {
        for i in 0..MEMBERS {
            let mut config = Config::new();
            config.seeds = Vec::from([address(0).to_string()]);
            if self.plan.has_voters() {
                config.set("quorum", "n0,n1,n2").and(config.set("quorum_lease", "2s")).map_err(|error| error.text)?;
            }
            self.world.clock.wall_ms = if self.plan.has_clock_skew { self.rng.below(60_000) as i64 } else { 0 };
            self.world.add(&format!("n{i}"), config);
            self.open(i)?;
        }
        self.append(60);
        self.world.run_for(Duration::from_secs(3));
        self.world.set_network(Network { duplicate: 0.03, ..Network::lossy(0.03) }).map_err(|error| error.text)?;
        for _ in 0..40 {
            let i = self.rng.index(MEMBERS);
            self.set_consuming(i, self.consumers[i].is_none());
            self.append(2);
            (0..self.rng.index(20)).try_for_each(|_| self.work(true))?;
        }
        self.world.set_network(Network::default()).map_err(|error| error.text)?;
        self.drain()?;
        self.check_dead_letters()?;
        if self.plan.has_voters() {
            self.check_minority()?;
        } else {
            self.check_cut_link()?;
        }
        self.check_death()?;
        (0..MEMBERS).filter(|&i| self.consumers[i].take().is_some()).for_each(|i| _ = self.world.stop(i));
        for i in 0..MEMBERS {
            self.disks[i].kill_program();
            self.world.restart(i, None);
            self.open(i)?;
        }
        self.world.run_for(Duration::from_secs(5));
        self.append(1);
        self.drain()
    }

    fn open(&mut self, i: NodeIndex) -> Checked {
        self.world.attach_disk(i, &self.disks[i]);
        self.world.call(i, |engine, _, _| engine.offer_replica_lists());
        let mut options = Config::new();
        (options.one_order, options.keep_events) = (self.plan.is_ordered, if i == 1 { 10 } else { 0 });
        let opened = self.world.open_log(i, (NAME, &options, Default::default()), self.plan.tuning(), |_, _| {});
        opened.map(drop).map_err(|error| error.text)
    }

    fn append(&mut self, count: u32) {
        for number in self.appended..self.appended + count {
            self.world.append(0, self.id, &[&[(&(number % TOPICS).to_string(), &number.to_le_bytes())]]);
            self.pending.insert(number, (0, Instant::ZERO));
        }
        self.appended += count;
    }

    fn set_consuming(&mut self, i: NodeIndex, is_wanted: bool) {
        if let Some(consumer) = self.consumers[i].take_if(|_| !is_wanted) {
            self.world.use_log(i, self.id, |log, _| log.groups.close(consumer));
            self.release_jobs_of(i);
        } else if is_wanted && self.consumers[i].is_none() && self.world.is_up(i) {
            let joined =
                self.world.use_log(i, self.id, |log, now| log.consume(now.mono, "workers", self.options.clone()));
            self.consumers[i] = joined.and_then(Result::ok);
        }
    }

    fn release_jobs_of(&mut self, i: NodeIndex) {
        let held =
            Vec::from_iter(self.running.iter().filter(|(_, (holder, _))| *holder == i).map(|(&number, _)| number));
        held.into_iter().for_each(|number| self.on_settled(number, JobVerdict::Retry(Duration::ZERO)));
    }

    fn on_settled(&mut self, number: u32, verdict: JobVerdict) {
        let (_, job) = self.running.remove(&number).expect("it was running");
        match verdict {
            JobVerdict::Retry(delay) if job.attempt < self.options.max_attempts => {
                self.pending.entry(number).or_default().1 = self.world.now().mono + delay;
            }
            _ => {
                self.failed.extend(self.pending.remove(&number).filter(|_| verdict != JobVerdict::Ack).map(|_| number))
            }
        }
    }

    fn work(&mut self, is_sloppy: bool) -> Checked {
        (0..MEMBERS).try_for_each(|i| self.take(i))?;
        for (number, (i, job)) in self.running.clone() {
            let verdict = match self.rng.index(if is_sloppy { 60 } else { 1 }) {
                0..5 => JobVerdict::Ack,
                5..8 => JobVerdict::Retry(Duration::from_millis(self.rng.below(300))),
                8 => JobVerdict::Reject,
                _ => continue,
            };
            let consumer = self.consumers[i].expect("it holds a job");
            let settled =
                self.world.use_log(i, self.id, |log, now| log.groups.settle(now, consumer, job.id(), verdict));
            settled.transpose().map_err(|error| error.text)?;
            self.on_settled(number, verdict);
        }
        self.world.run_for(Duration::from_millis(self.rng.below(20)));
        Ok(())
    }

    fn take(&mut self, i: NodeIndex) -> Checked {
        let take = |consumer| self.world.use_log(i, self.id, |log, now| log.groups.take(now.mono, consumer).0);
        let Some(job) = self.consumers[i].and_then(take).flatten() else { return Ok(()) };
        let number = number_of(&job.event.data);
        let has_earlier = self.pending.range(..number).any(|(earlier, _)| earlier % TOPICS == number % TOPICS);
        let fault = match self.pending.get_mut(&number) {
            None => "is finished",
            _ if self.running.contains_key(&number) => "is running",
            _ if self.options.ordered && has_earlier => "follows an unfinished one of its topic",
            _ if self.running.len() >= self.options.max_unacked as usize => "exceeds max_unacked",
            Some((_, due)) if self.world.now().mono < *due => "is delayed",
            Some((deliveries, _)) if job.attempt <= *deliveries => "has had that attempt",
            Some((deliveries, _)) => {
                *deliveries += 1;
                self.running.insert(number, (i, job));
                return Ok(());
            }
        };
        Err(format!("n{i} gets job {number}, which {fault}"))
    }

    fn drain(&mut self) -> Checked {
        (0..MEMBERS).for_each(|i| self.set_consuming(i, true));
        let end = self.world.now().mono + Duration::from_secs(60);
        while let Some(number) = self.pending.keys().next() {
            if self.world.now().mono > end {
                return Err(format!("job {number} is never delivered"));
            }
            self.work(false)?;
        }
        self.poll_for(1)
    }

    /// Consumers take jobs, and settle none.
    fn poll_for(&mut self, seconds: u32) -> Checked {
        (0..10 * seconds).try_for_each(|_| {
            (0..MEMBERS).try_for_each(|i| self.take(i))?;
            self.world.run_for(Duration::from_millis(100));
            Ok(())
        })
    }

    fn check_dead_letters(&mut self) -> Checked {
        self.poll_for(3)?;
        let mut reader =
            Reader::new(self.world.event_log(0, self.id).expect("it is open"), "dead-letter/", None, false);
        self.world.fill(0, self.id, &mut reader).map_err(|error| error.text)?;
        while let Some((LogNews::Event(letter), _)) = reader.pop() {
            if !self.failed.remove(&number_of(&letter.data)) {
                return Err(format!("job {} has a dead letter too many", number_of(&letter.data)));
            }
        }
        self.failed.first().map_or(Ok(()), |number| Err(format!("job {number} has no dead letter")))
    }

    /// Both sides of a partition have the jobs and consumers, but only one delivers.
    fn check_minority(&mut self) -> Checked {
        (0..MEMBERS).for_each(|i| self.set_consuming(i, false));
        self.append(2);
        self.poll_for(1)?;
        self.world.part(&[2], &[0, 1, 3]);
        self.drain()?;
        self.poll_for(10)?;
        self.world.heal();
        self.world
            .call(2, |engine, now, out| engine.join(now, &[Vec::from([address(0)])], out))
            .map_err(|error| error.text)?;
        self.poll_for(10)
    }

    /// Two consumers cannot reach each other, but the other replicas reach both.
    fn check_cut_link(&mut self) -> Checked {
        [0, 1].into_iter().for_each(|i| self.set_consuming(i, false));
        self.poll_for(2)?;
        self.world.part(&[2], &[3]);
        self.poll_for(12)?;
        let is_coordinating = |i| self.world.event_log(i, self.id).is_some_and(|log| log.groups.is_coordinating());
        if is_coordinating(2) == is_coordinating(3) {
            return Err("a cut link leaves the group without a single coordinator".into());
        }
        self.world.heal();
        self.poll_for(20)?;
        self.drain()
    }

    /// Only the jobs of the dead member are delivered again, long before their timeout.
    fn check_death(&mut self) -> Checked {
        self.append(4);
        self.poll_for(2)?;
        let i = 1 + self.rng.index(MEMBERS - 1);
        self.world.kill(i);
        self.consumers[i] = None;
        self.release_jobs_of(i);
        self.poll_for(12)?;
        self.drain()
    }
}
