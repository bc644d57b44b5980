//! A queue at three declared stores, with one consumer. Every other member is a producer.

use bruit_proto::config::Config;
use bruit_proto::executor::opening::{Tuning, log_id};
use bruit_proto::log::consumer_groups::{ConsumerId, ConsumerOptions, JobVerdict};
use bruit_proto::session::appends::Change;
use bruit_sim::disk::Disk;
use bruit_sim::world::address;
use bruit_sim::{NodeIndex, World};

use super::{Figure, MINUTE, SAMPLES, SECOND, Sent};

const NAME: &str = "jobs";
const STORES: usize = 3;
const CONSUMER: NodeIndex = STORES;

struct Queue {
    world: World,
    producers: Vec<NodeIndex>,
    consumer: ConsumerId,
    /// The jobs that the consumer has not had yet.
    pending: usize,
}

pub fn queue(producers: usize) -> Vec<Figure> {
    let mut queue = Queue::open(producers);
    // The first append also opens the connections to the stores.
    queue.round();
    queue.drain();
    queue.world.run_for(MINUTE);
    let (jobs, stored, sent) = ((producers * SAMPLES) as f64, queue.stored(), Sent::so_far(&queue.world));
    (0..SAMPLES).for_each(|_| queue.round());
    queue.drain();
    let sent = Sent::so_far(&queue.world).since(&sent).per(jobs);
    vec![
        ("Sent per job by all members, B", vec![sent.0.iter().sum()]),
        ("… by the stores", vec![sent.0[..STORES].iter().sum()]),
        ("Stored per job at one store, B", vec![(queue.stored() - stored) as f64 / jobs]),
    ]
}

impl Queue {
    fn open(producers: usize) -> Queue {
        let (mut world, mut config) = (World::new(1), Config::new());
        (world.keep_events, world.has_lazy_workers) = (false, true);
        config.set("quorum", "n0,n1,n2").expect("the names are valid");
        config.stores = "voters".into();
        config.seeds = (0..STORES).map(|i| address(i).to_string()).collect();
        for i in 0..=CONSUMER + producers {
            world.add(&format!("n{i}"), config.clone());
            if i < STORES {
                world.attach_disk(i, &Disk::new(i as u64));
            } else {
                world.host_log(i, NAME, None, Default::default()).expect("the name is valid");
            }
            world.tune_store(i, Tuning::default());
            world.host(i);
        }
        let joined =
            world.use_log(CONSUMER, log_id(NAME), |log, now| log.consume(now.mono, "all", ConsumerOptions::default()));
        let consumer = joined.expect("it is open").expect("the options are valid");
        world.run_for(MINUTE);
        Queue { producers: (CONSUMER + 1..world.len()).collect(), world, consumer, pending: 0 }
    }

    /// The producers append one job each, spread over a second.
    fn round(&mut self) {
        for i in self.producers.clone() {
            self.world.queue_change(i, log_id(NAME), Change::append(&[("job", &[b'x'; 100])], None));
            self.world.call(i, |_, _, _| ());
            self.pending += 1;
            self.world.run_for(SECOND / self.producers.len() as u32);
            self.consume();
        }
    }

    fn consume(&mut self) {
        let consumer = self.consumer;
        self.world.use_log(CONSUMER, log_id(NAME), |log, now| {
            while let Some(job) = log.groups.take(now.mono, consumer).0 {
                log.groups.settle(now, consumer, job.id(), JobVerdict::Ack).expect("the job is outstanding");
                self.pending = self.pending.checked_sub(1).expect("each job arrives once");
            }
        });
    }

    fn drain(&mut self) {
        let end = self.world.now().mono + MINUTE;
        while self.pending > 0 {
            assert!(self.world.now().mono < end, "{} jobs never arrive", self.pending);
            self.world.run_for(SECOND / 1000);
            self.consume();
        }
    }

    fn stored(&self) -> u64 {
        self.world.event_log(0, log_id(NAME)).expect("a store opens every log").size().1
    }
}
