//! Scuttlebutt (van Renesse, Dumitriu, Gough, Thomas, LADIS 2008), section 3.3: members update their keys faster than gossip carries.
//! Theirs sends at most so many updates a message, those of the member with the most first; ours broadcasts writes to a map.

use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::rng::Rng;

use super::lab::{Meter, Size, cluster, secs, world};
use super::table::{Baseline, Paper, Row, Table};

const MEMBERS: usize = 128;
const KEYS: usize = 64;

/// How many updates a message may have.
const MTU: usize = 100;

/// When the members begin to update twice a second, when once again, and when no more.
const TWICE: u64 = 25;
const ONCE: u64 = 75;
const END: u64 = 120;

/// Up to then, messages have no limit.
const FREE: u64 = 15;

/// How often each member updates one of its keys in a second of the experiment.
fn rate(second: u64) -> usize {
    match second {
        TWICE..ONCE => 2,
        ..END => 1,
        _ => 0,
    }
}

/// Members that gossip in lock step, each with one other a second.
struct Model {
    /// Of each member: the keys that it has updated, and when.
    updates: Vec<Vec<(usize, u64)>>,
    /// How many updates of each member each other one knows.
    known: Vec<Vec<usize>>,
}

impl Model {
    /// The updates of `of` that `to` lacks and `from` has, oldest first: how many there are, without those that were overwritten, and
    /// how far the first `max` of them reach.
    fn lacking(&self, from: usize, to: usize, of: usize, max: usize) -> (usize, usize) {
        let (first, end) = (self.known[to][of], self.known[from][of]);
        let mut is_seen = [false; KEYS];
        let mut left: Vec<usize> = Vec::new();
        for at in (first..end).rev() {
            if !std::mem::replace(&mut is_seen[self.updates[of][at].0], true) {
                left.push(at);
            }
        }
        let upto = if left.len() <= max { end } else { left[left.len() - max] + 1 };
        (left.len(), upto)
    }

    fn send(&mut self, from: usize, to: usize, max: usize) {
        let mut order: Vec<(usize, usize)> = (0..MEMBERS)
            .filter(|&of| self.known[from][of] > self.known[to][of])
            .map(|of| (self.lacking(from, to, of, usize::MAX).0, of))
            .collect();
        order.sort_unstable_by(|a, b| b.cmp(a));
        let mut room = max;
        for (count, of) in order {
            if room == 0 {
                return;
            }
            self.known[to][of] = self.lacking(from, to, of, room).1;
            room -= count.min(room);
        }
    }

    /// How old the oldest update is that somebody lacks, in seconds.
    fn staleness(&self, now: u64) -> u64 {
        let pairs = self.known.iter().flat_map(|known| known.iter().zip(&self.updates));
        let oldest = pairs.filter_map(|(&known, updates)| updates.get(known).map(|&(_, at)| now - at));
        oldest.max().unwrap_or(0)
    }
}

/// The highest staleness under overload, and before it.
fn theirs(seed: u64) -> (f64, f64) {
    let mut rng = Rng::new(seed);
    let mut model = Model { updates: vec![Vec::new(); MEMBERS], known: vec![vec![0; MEMBERS]; MEMBERS] };
    let (mut peak, mut base) = (0, 0);
    for second in 0..END {
        for member in 0..MEMBERS {
            for _ in 0..rate(second) {
                model.updates[member].push((rng.index(KEYS), second));
            }
            model.known[member][member] = model.updates[member].len();
        }
        let max = if second < FREE { usize::MAX } else { MTU };
        for member in 0..MEMBERS {
            let other = (member + 1 + rng.index(MEMBERS - 1)) % MEMBERS;
            model.send(member, other, max);
            model.send(other, member, max);
        }
        match second {
            FREE..TWICE => base = model.staleness(second).max(base),
            TWICE.. => peak = model.staleness(second).max(peak),
            _ => {}
        }
    }
    (peak as f64, base as f64)
}

struct Ours {
    peak: f64,
    bytes: f64,
    cost: super::table::Cost,
}

fn ours(seed: u64, size: Size) -> Ours {
    const ID: CollectionId = CollectionId(1);
    let mut world = world(seed);
    let nodes = cluster(&mut world, MEMBERS, &Config::new());
    nodes.iter().for_each(|&i| world.open_collection(i, ID, Kind::Map).expect("it is the first"));
    world.run_for(secs(5));
    let key = |member: usize, key: usize| [member as u8, key as u8];
    // When each key was updated.
    let mut updates = vec![vec![Vec::new(); KEYS]; MEMBERS];
    let (mut rng, mut peak, meter) = (Rng::new(seed), 0.0f64, Meter::start(&world));
    // The first seconds are without overload, and show nothing.
    let seconds = size.pick(TWICE - 2..TWICE + 10, 0..END);
    for second in seconds {
        for part in 0..10 {
            for member in (0..MEMBERS).filter(|member| member % 10 == part) {
                for _ in 0..rate(second) {
                    let at = rng.index(KEYS);
                    let times: &mut Vec<_> = &mut updates[member][at];
                    times.push(world.now().mono);
                    let value = (times.len() as u64).to_le_bytes();
                    let put = world.use_replica(nodes[member], ID, |replica, now| {
                        replica.put(now, &key(member, at), &value, None).map(drop)
                    });
                    put.expect("it is open").expect("it is small");
                }
            }
            world.run_for(secs(1) / 10);
        }
        if second % size.pick(3, 5) != 0 {
            continue;
        }
        let now = world.now().mono;
        for &i in &nodes {
            let replica = world.replica(i, ID).expect("it is open");
            for (member, keys) in updates.iter().enumerate() {
                for (at, times) in keys.iter().enumerate().filter(|(_, times)| !times.is_empty()) {
                    let item = replica.get(now, &key(member, at));
                    let known = item.map_or(0, |item| match item.value {
                        bruit_proto::crdt::entries::Value::Bytes(bytes) => {
                            u64::from_le_bytes((*bytes).try_into().expect("eight bytes"))
                        }
                        _ => unreachable!("a map has bytes"),
                    });
                    if let Some(&missed) = times.get(known as usize) {
                        peak = peak.max(now.since(missed).as_secs_f64());
                    }
                }
            }
        }
    }
    let cost = meter.cost(&world, MEMBERS);
    Ours { peak, bytes: cost.bytes, cost }
}

pub fn overload(size: Size) -> Table {
    let (peak, base) = theirs(1);
    let ours = ours(1, size);
    let rows = vec![
        Row {
            paper: Some(Paper { figure: 5.0, give: 3.0 }),
            baseline: Baseline::told(base),
            ..Row::new("before: maximum staleness", "s")
        },
        Row {
            paper: Some(Paper { figure: 24.0, give: 8.0 }),
            baseline: Baseline::told(peak),
            reach: Some(10.0),
            cost: Some(ours.cost),
            ..Row::ours("overload: maximum staleness", "s", ours.peak)
        },
        Row::ours("bytes per member and second", "B", ours.bytes),
    ];
    let about = "Scuttlebutt §3.3: 128 members with 64 keys each make one update per second, then two, and gossip \
             with one peer per second in lock step. A message holds at most 100 updates, starting with the member \
             that has most (*scuttle-depth*), which is too few for the higher rate. bruit runs one map with all keys, \
             default options and no such cap."
        .into();
    Table { name: "scuttlebutt", about, rows }
}
