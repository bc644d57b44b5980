//! A simulated cluster whose members keep one log in stores that a test can damage.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::executor::opening::{Tuning, log_id};
use bruit_proto::log::access::Access;
use bruit_proto::log::mutants::Rules;
use bruit_proto::log::replica::Log;
use bruit_proto::log::retention::Keep;
use bruit_proto::log::store::{Found, Store, Stored};
use bruit_proto::replication::version_vector::Dot;
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;
use bruit_sim::world::address;
use bruit_sim::{Network, NodeIndex, World};
use bruit_store::memory::Memory;
use parking_lot::Mutex;

const NAME: &str = "events";

/// A store in memory whose records can be marked as damaged.
#[derive(Default)]
pub struct FaultyStore {
    memory: Memory,
    pub damaged: Mutex<BTreeSet<u64>>,
    /// The number of calls of `mend`.
    pub offers: Mutex<usize>,
}

impl FaultyStore {
    pub fn positions(&self) -> Vec<u64> {
        self.records().into_iter().map(|(position, _)| position).collect()
    }

    /// All records as they were written, damaged ones included.
    pub fn records(&self) -> Vec<(u64, Vec<u8>)> {
        let mut all = Vec::new();
        let found = &mut |position, found: Found<'_>| {
            if let Found::Record(record) = found {
                all.push((position, record.to_vec()));
            }
            true
        };
        self.memory.read(0, found).unwrap();
        all
    }
}

impl Store for FaultyStore {
    fn range(&self) -> Range<u64> {
        self.memory.range()
    }

    fn append(&self, at: u64, records: &[&[u8]]) -> Stored<()> {
        self.memory.append(at, records)
    }

    fn read(&self, from: u64, f: &mut dyn FnMut(u64, Found<'_>) -> bool) -> Stored<()> {
        let damaged = self.damaged.lock().clone();
        self.memory.read(from, &mut |position, found| {
            f(position, if damaged.contains(&position) { Found::Damaged } else { found })
        })
    }

    fn mend(&self, position: u64, record: &[u8]) -> Stored<bool> {
        *self.offers.lock() += 1;
        let mut is_same = false;
        self.memory.read(position, &mut |at, found| {
            is_same = at == position && found == Found::Record(record);
            false
        })?;
        Ok(is_same && self.damaged.lock().remove(&position))
    }

    fn cut(&self, before: u64) -> Stored<()> {
        self.memory.cut(before)
    }

    fn remove(&self, positions: &[u64]) -> Stored<()> {
        self.memory.remove(positions)
    }

    fn set(&self, name: &str, value: &[u8]) -> Stored<()> {
        self.memory.set(name, value)
    }

    fn get(&self, name: &str) -> Stored<Option<Vec<u8>>> {
        self.memory.get(name)
    }
}

pub struct Cluster {
    pub world: World,
    pub id: CollectionId,
    pub rng: Rng,
    /// By [`NodeIndex`].
    pub stores: Vec<Arc<FaultyStore>>,
    pub written: BTreeSet<Dot>,
    /// These apply to the members that join or restart from now on.
    pub config: Config,
    pub access: Access,
    pub tuning: Tuning,
}

impl Cluster {
    pub fn new(seed: u64, members: usize, keep: Keep) -> Cluster {
        Cluster::under(Rules::default(), seed, members, keep)
    }

    pub fn under(log_rules: Rules, seed: u64, members: usize, keep: Keep) -> Cluster {
        let (mut world, mut config) = (World::new(seed), Config::new());
        world.keep_events = false;
        (config.gossip_interval, config.sync_interval) = (Duration::from_millis(50), Duration::from_secs(5));
        // So that anti-entropy, and not the broadcast tree, repairs a partition.
        config.broadcast_keep = Duration::from_secs(1);
        let option = |limit: u64| if limit == u64::MAX { 0 } else { limit as usize };
        (config.keep_events, config.keep_bytes) = (option(keep.events), option(keep.bytes));
        (config.keep_of_topic, config.keep_of_member) = (option(keep.of_topic), option(keep.of_member));
        config.keep_time = if keep.time == Duration::MAX { Duration::ZERO } else { keep.time };
        let mut cluster = Cluster {
            world,
            id: log_id(NAME),
            rng: Rng::new(!seed),
            stores: Vec::new(),
            written: BTreeSet::new(),
            config,
            access: Access::default(),
            tuning: Tuning { message: 400, log_page: 400, span: 10, log_rules, ..Tuning::default() },
        };
        cluster.grow(members);
        cluster
    }

    /// Adds members, and lets them settle.
    pub fn grow(&mut self, members: usize) {
        (0..members).for_each(|_| _ = self.join());
        self.run(1_000);
    }

    pub fn join(&mut self) -> NodeIndex {
        let i = self.join_without_opening();
        self.open(i);
        i
    }

    pub fn join_without_opening(&mut self) -> NodeIndex {
        let mut config = self.config.clone();
        config.seeds = self.members().into_iter().map(|i| address(i).to_string()).collect();
        let i = self.world.add(&format!("n{}", self.stores.len()), config);
        self.stores.push(Arc::default());
        i
    }

    pub fn open(&mut self, i: NodeIndex) {
        self.world.call(i, |engine, _, _| engine.offer_replica_lists());
        let what = (NAME, &self.config, self.access.clone());
        self.world.open_log_in(i, Some(self.stores[i].clone()), what, self.tuning, |_, _| {}).unwrap();
    }

    pub fn stop(&mut self, i: NodeIndex) {
        self.world.stop(i).unwrap();
    }

    pub fn start(&mut self, i: NodeIndex) {
        self.world.restart(i, None);
        self.rejoin(i);
        self.open(i);
    }

    pub fn restart(&mut self, i: NodeIndex) {
        self.stop(i);
        self.start(i);
    }

    /// The member leaves for good, without a hand-over.
    pub fn remove(&mut self, i: NodeIndex) {
        self.world.call(i, |engine, now, out| engine.leave(now, Duration::from_secs(1), out)).unwrap();
        self.run(1_000);
        self.world.kill(i);
    }

    fn rejoin(&mut self, i: NodeIndex) {
        let others: Vec<_> = self.members().into_iter().filter(|&j| j != i).map(|j| vec![address(j)]).collect();
        if !others.is_empty() {
            self.world.call(i, |engine, now, out| engine.join(now, &others, out)).unwrap();
        }
    }

    pub fn members(&self) -> Vec<NodeIndex> {
        (0..self.stores.len()).filter(|&i| self.world.is_up(i)).collect()
    }

    pub fn log(&self, i: NodeIndex) -> &Log {
        self.world.event_log(i, self.id).expect("it is open")
    }

    pub fn run(&mut self, millis: u64) {
        self.world.run_for(Duration::from_millis(millis));
    }

    /// Runs for a random time below that.
    pub fn run_up_to(&mut self, millis: u64) {
        self.world.run_for(Duration::from_micros(self.rng.below(millis * 1_000)));
    }

    pub fn set_loss(&mut self, loss: f64) {
        self.world.set_network(Network { duplicate: loss, ..Network::lossy(loss) }).unwrap();
    }

    pub fn isolate(&mut self, i: NodeIndex) {
        let others: Vec<_> = (0..self.stores.len()).filter(|&j| j != i).collect();
        self.world.part(&[i], &others);
    }

    /// Ends partitions and loss.
    pub fn heal(&mut self) {
        self.world.heal();
        self.set_loss(0.0);
        self.members().into_iter().for_each(|i| self.rejoin(i));
    }

    /// Appends one batch, and returns its last event.
    pub fn append(&mut self, i: NodeIndex, topics: &[&str]) -> Dot {
        let events: Vec<(&str, &[u8])> = topics.iter().map(|&topic| (topic, &[7; 16][..])).collect();
        let seq = self.world.append(i, self.id, &[&events]).remove(0).unwrap();
        let last = Dot { writer: self.log(i).writer(), seq };
        self.written.extend((0..topics.len() as u64).map(|back| Dot { seq: seq - back, ..last }));
        last
    }
}
