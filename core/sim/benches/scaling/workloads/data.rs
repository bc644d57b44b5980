//! One map or log that every member has open. Both run the same phases.

use bruit_proto::config::Config;
use bruit_proto::crdt::batch::{Operation, Write};
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::log::reader::LogNews;
use bruit_proto::replication::peers::Copies;
use bruit_sim::{Duration, NodeIndex, Topology, World};

use super::{Figure, MINUTE, SAMPLES, SECOND, Sent, cluster, idle, millis};

/// In a second round each event names all events of the first. The replicas of 1,000 members would store 10 GB.
const SECOND_LOG_ROUND_MAX: usize = 300;

/// A replica rereads the member table for each packet that announces another, so the simulation's time grows cubically.
const LATE_OPEN_MAX: usize = 100;

/// How long traffic is counted after a burst has converged, to include the anti-entropy that it causes.
const TAIL: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Feature {
    Map,
    Log,
}

struct Shared {
    feature: Feature,
    id: CollectionId,
    /// The values written so far, which ascend.
    values: Vec<Vec<u8>>,
}

pub fn map(members: usize) -> Vec<Figure> {
    run(Feature::Map, members)
}

pub fn log(members: usize) -> Vec<Figure> {
    run(Feature::Log, members)
}

fn run(feature: Feature, members: usize) -> Vec<Figure> {
    let (late_time, late_open) =
        if members <= LATE_OPEN_MAX { open_late(feature, members) } else { Default::default() };
    let world = &mut cluster(members, &Config::new(), Topology::One);
    let ((mut shared, open_time), open) = Sent::during(world, |world| Shared::open(world, feature));
    let joiners = open.without_seed();
    let unwritten = idle(world);
    // The first broadcast builds the overlay.
    shared.write(world, 0);
    world.run_for(MINUTE);
    let (write_time, write) = Sent::during(world, |world| shared.single_writes(world));
    let (confirm_time, confirm) = Sent::during(world, |world| shared.confirmed_writes(world));
    let (round_time, round) = shared.round(world);
    let has_second = feature == Feature::Map || members <= SECOND_LOG_ROUND_MAX;
    let (second_time, second) = if has_second { shared.round(world) } else { Default::default() };
    let written = idle(world);
    let (_, late_write) = Sent::during(world, |world| shared.single_writes(world));
    (0..members).for_each(|i| assert!(shared.read(world, i) == shared.values, "replica {i} differs"));
    vec![
        ("All start, join and open it at once, ms", vec![millis(open_time)]),
        ("… kB", open.per(1e3).mean_and_max()),
        ("… kB, without the seed", joiners.per(1e3).mean_and_max()),
        ("All open it at once in a running cluster, ms", late_time),
        ("… kB", late_open),
        ("Idle, B/s", unwritten.mean_and_max()),
        ("One write reaches all, ms", vec![millis(write_time)]),
        ("… B", write.per(SAMPLES as f64).mean_and_max()),
        ("A majority confirms a write, ms", vec![millis(confirm_time)]),
        ("… B", confirm.per(SAMPLES as f64).mean_and_max()),
        ("All write at once, ms", round_time),
        ("… B per write", round),
        ("All write at once again, ms", second_time),
        ("… B per write", second),
        ("Idle after all have written, B/s", written.mean_and_max()),
        ("One write after all have written, B", late_write.per(SAMPLES as f64).mean_and_max()),
    ]
}

/// Returns the figures for the time and the traffic.
fn open_late(feature: Feature, members: usize) -> (Vec<f64>, Vec<f64>) {
    let world = &mut cluster(members, &Config::new(), Topology::One);
    (0..members).for_each(|i| world.host(i));
    world.run_for(MINUTE);
    let ((_, time), sent) = Sent::during(world, |world| Shared::open(world, feature));
    (vec![millis(time)], sent.per(1e3).mean_and_max())
}

impl Shared {
    /// Also returns the time until every replica is complete, and knows the whole replica set.
    fn open(world: &mut World, feature: Feature) -> (Shared, Duration) {
        let ids = Vec::from_iter((0..world.len()).map(|i| {
            let opened = match feature {
                Feature::Map => world.host_collection(i, Kind::Map, "shared"),
                Feature::Log => world.host_log(i, "shared", None, Default::default()),
            };
            opened.expect("the name is valid")
        }));
        let time = until_all(world, |world, i| {
            let session = world.session(i, ids[i]).expect("it is open");
            session.replica.is_complete() && session.acks().replicas.others() == Some(world.len() - 1)
        });
        world.run_for(TAIL);
        (Shared { feature, id: ids[0], values: Vec::new() }, time)
    }

    /// One write a second, each by another member. Returns the mean time until all have it.
    fn single_writes(&mut self, world: &mut World) -> Duration {
        each_second(world, |world, sample| {
            self.write(world, sample * world.len() / SAMPLES);
            self.converge(world)
        })
    }

    /// One write a second, all by one member. Returns the mean time until a majority has confirmed it.
    fn confirmed_writes(&mut self, world: &mut World) -> Duration {
        let writer = world.len() / 2;
        each_second(world, |world, _| {
            let write = self.write(world, writer);
            let wait = world.begin_wait(writer, self.id, write, Copies::Majority).expect("it is open");
            let wait = wait.expect("no other member has the write yet");
            let time = world.run_until(MINUTE, |world| world.take_confirmed(writer).contains(&wait));
            let copies = (0..world.len()).filter(|&i| self.has_all(world, i)).count();
            assert!(copies > world.len() / 2, "the write has only {copies} copies");
            time.expect("a majority confirms")
        })
    }

    /// Every member writes at the same instant. Returns the figures for the convergence time and the traffic per write.
    fn round(&mut self, world: &mut World) -> (Vec<f64>, Vec<f64>) {
        let (time, sent) = Sent::during(world, |world| {
            (0..world.len()).for_each(|i| _ = self.write(world, i));
            let time = self.converge(world);
            world.run_for(TAIL);
            time
        });
        (vec![millis(time)], sent.per(world.len() as f64).mean_and_max())
    }

    /// Writes 100 bytes, as an event or under a new key of eight bytes.
    fn write(&mut self, world: &mut World, i: NodeIndex) -> u64 {
        let value = format!("{:0100}", self.values.len()).into_bytes();
        let written = match self.feature {
            Feature::Map => world.write(i, self.id, &[Write::new(&value[92..], Operation::Put(&value))]),
            Feature::Log => world.append_once(i, self.id, &[("topic", &value)], None).map(|(last, _)| last),
        };
        self.values.push(value);
        written.expect("the write is within the limits")
    }

    fn converge(&self, world: &mut World) -> Duration {
        until_all(world, |world, i| self.has_all(world, i))
    }

    fn has_all(&self, world: &World, i: NodeIndex) -> bool {
        let len = match self.feature {
            Feature::Map => world.replica(i, self.id).map(|map| map.len()),
            Feature::Log => world.event_log(i, self.id).map(|log| log.events() as usize),
        };
        len == Some(self.values.len())
    }

    /// A replica's values in ascending order. Logs may order concurrent events differently.
    fn read(&self, world: &mut World, i: NodeIndex) -> Vec<Vec<u8>> {
        if self.feature == Feature::Map {
            let entries = world.entries(i, self.id, b"", |_| true, usize::MAX).expect("it is open");
            return entries.into_iter().map(|entry| entry.value.expect("it is a map").to_vec()).collect();
        }
        let mut reader = world.select(i, self.id, Default::default(), None).expect("it is open");
        let mut values = Vec::new();
        while let Some(news) = world.read(i, self.id, &mut reader).expect("the log is in memory") {
            if let LogNews::Event(event) = news {
                values.push(event.data.to_vec());
            }
        }
        values.sort();
        values
    }
}

/// Starts one sample a second, and returns their mean time.
fn each_second(world: &mut World, mut sample: impl FnMut(&mut World, usize) -> Duration) -> Duration {
    let times = (0..SAMPLES).map(|number| {
        let time = sample(world, number);
        world.run_for(SECOND.saturating_sub(time));
        time
    });
    times.sum::<Duration>() / SAMPLES as u32
}

/// The time until a condition that stays true holds at every member.
fn until_all(world: &mut World, holds: impl Fn(&World, NodeIndex) -> bool) -> Duration {
    let mut pending = (0..world.len()).peekable();
    let time = world.run_until(MINUTE, |world| {
        while pending.next_if(|&i| holds(world, i)).is_some() {}
        pending.peek().is_none()
    });
    time.expect("the replicas converge")
}
