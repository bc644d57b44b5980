//! The workloads, and how they count traffic. Each panics if its result is wrong.
//!
//! They drive a [`World`] directly, because `Apps` visits every member after each step.

mod data;
mod locks;
mod stores;

use bruit_proto::config::Config;
use bruit_sim::{Duration, Topology, World};

/// A label and its values. There are none if the cluster is too large for the measurement.
pub type Figure = (&'static str, Vec<f64>);

/// Takes the number of members. It returns the same labels for every size.
type Workload = fn(usize) -> Vec<Figure>;

pub const WORKLOADS: [(&str, Workload); 5] = [
    ("Membership", membership),
    ("Map", data::map),
    ("Log", data::log),
    ("Stores", stores::queue),
    ("Lock", locks::lock),
];

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// How many members take turns at an operation whose mean is reported.
const SAMPLES: usize = 10;

fn membership(members: usize) -> Vec<Figure> {
    vec![("Idle, B/s", idle(&mut cluster(members, &Config::new(), Topology::Full)).mean_and_max())]
}

/// Members that have just started. [`Topology::Full`] skips the joins, which take most of a large simulation's time.
fn cluster(members: usize, config: &Config, topology: Topology) -> World {
    let mut world = World::new(1);
    world.keep_events = false;
    world.cluster_of(members, config, topology);
    world
}

/// Bytes per second in the second minute from now. Anti-entropy backs off during the first.
fn idle(world: &mut World) -> Sent {
    world.run_for(MINUTE);
    Sent::during(world, |world| world.run_for(MINUTE)).1.per(MINUTE.as_secs_f64())
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

/// The bytes that each member has sent, with headers and envelopes.
struct Sent(Vec<f64>);

impl Sent {
    fn during<T>(world: &mut World, work: impl FnOnce(&mut World) -> T) -> (T, Sent) {
        let before = Sent::so_far(world);
        (work(world), Sent::so_far(world).since(&before))
    }

    fn so_far(world: &World) -> Sent {
        Sent((0..world.len()).map(|i| world.sent_by(i).1 as f64).collect())
    }

    fn since(self, before: &Sent) -> Sent {
        Sent(self.0.iter().zip(&before.0).map(|(now, before)| now - before).collect())
    }

    fn per(self, divisor: f64) -> Sent {
        Sent(self.0.into_iter().map(|bytes| bytes / divisor).collect())
    }

    fn without_seed(&self) -> Sent {
        Sent(self.0[1..].to_vec())
    }

    fn mean_and_max(&self) -> Vec<f64> {
        vec![self.0.iter().sum::<f64>() / self.0.len() as f64, self.0.iter().copied().fold(0.0, f64::max)]
    }
}
