//! The stores swarm: declared stores and short-lived clients, under crashes, partitions, lost disks and changes of the
//! stores.
//!
//! | module | |
//! |---|---|
//! | `faults` | what happens to the machines, and what the operator does |
//! | `clients` | what the clients do, and the invariants that they check |
//! | `parting` | what clients report when they outlive the stores |

mod clients;
mod faults;
mod parting;

use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use self::clients::{Client, Ledger, Opening};
use super::data::{Mutant, Outcome, Plan};
use crate::disk::Disk;
use crate::world::address;
use crate::{Network, NodeIndex, World};
use bruit_proto::config::Config;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::executor::opening::{Tuning, collection_id, log_id};
use bruit_proto::log::access::Access;
use bruit_proto::replication::catalog::Catalog;
use bruit_proto::rng::{Rng, mix};
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::Duration;

/// The members with disks. The first three vote, and are the first stores.
const MACHINES: usize = 5;
const CLIENTS: usize = 3;
const NAME: &str = "data";
const MAP: (Kind, Duration, &str) = (Kind::Map, Duration::ZERO, NAME);
const TOPIC: &str = "job";
/// With access rules, nobody may read this topic.
const SECRET: &str = "secret";

const ROUNDS: usize = 3;
const STEPS: usize = 60;

/// How long the cluster may take to recover once the faults have ended.
const RECOVERY: Duration = Duration::from_secs(120);

type Checked<T = ()> = Result<T, String>;

struct Trial {
    world: World,
    rng: Rng,
    tuning: Tuning,
    is_ordered: bool,
    /// The log's access rules. They let no store read anything.
    access: Access,
    disks: Vec<Disk>,
    clients: Vec<Client>,
    ledger: Ledger,
    openings: Vec<Opening>,
    /// A directory was emptied, so no other may be until the stores have recovered.
    has_lost_disk: bool,
    counts: SortedMap<String, u64>,
    story: Vec<String>,
}

/// Odd seeds run in edition 2.
pub fn run(seed: u64) -> Outcome {
    run_in_edition(seed, None, 1 + (seed % 2) as u32)
}

/// In edition 2 no option names the first stores: the voters offer to be them. The machines also open the map.
pub fn run_in_edition(seed: u64, mutant: Option<Mutant>, edition: u32) -> Outcome {
    let mut rng = Rng::new(mix(seed ^ 0x73_746f_7265));
    let mut trial = Trial {
        world: World::new(seed),
        tuning: Plan { mutant, ..Plan::draw(seed) }.tuning(),
        is_ordered: rng.chance(1, 6),
        access: Access::default(),
        disks: (0..MACHINES).map(|_| Disk::new(rng.next_u64())).collect(),
        rng,
        clients: Vec::new(),
        ledger: Ledger::default(),
        openings: Vec::new(),
        has_lost_disk: false,
        counts: SortedMap::new(),
        story: Vec::new(),
    };
    trial.world.has_lazy_workers = true;
    let failure = trial.run(edition).err().map(|text| format!("{:?}: {text}", trial.world.now().mono));
    if failure.is_some() {
        trial.describe_logs();
    }
    Outcome { failure, trace: mix(trial.world.trace() ^ trial.world.steps()), counts: trial.counts, story: trial.story }
}

impl Trial {
    fn run(&mut self, edition: u32) -> Checked {
        let adopts = self.rng.chance(1, 4);
        for i in 0..MACHINES {
            let mut config = config();
            config.set("quorum", "n0,n1,n2").map_err(|error| error.text)?;
            if edition > 1 && !adopts {
                config.imply_edition(edition);
            } else if i < 3 && !adopts {
                config.stores = ["n0,n1,n2", "voters"][self.rng.index(2)].into();
            }
            self.world.add(&format!("n{i}"), config);
            self.attach(i);
        }
        if adopts {
            self.adopt()?;
        } else if self.rng.chance(1, 4) {
            let mut limit = |topic, readers| self.access.limit(topic, readers, "client-*").map_err(|error| error.text);
            limit(TOPIC, "client-*").and(limit(SECRET, ""))?;
            self.note("access rules", ());
        }
        self.recover()?;
        for _ in 0..ROUNDS {
            let loss = [0.0, 0.0, 0.02][self.rng.index(3)];
            self.world.set_network(Network::lossy(loss)).map_err(|error| error.text)?;
            for _ in 0..STEPS {
                if self.rng.chance(1, 6) {
                    self.inject()?;
                }
                self.work()?;
                if edition > 1 && self.rng.chance(1, 4) {
                    self.open_at_store();
                }
                let longest = [5, 50, 50, 1000][self.rng.index(4)];
                self.world.run_for(Duration::from_millis(self.rng.below(longest)));
                self.observe()?;
            }
            self.recover()?;
            self.retire_removed_stores();
            self.check_everything()?;
        }
        if self.rng.chance(1, 4) {
            self.empty_during_a_change()?;
            self.check_everything()?;
        }
        self.leave_after_the_stores()
    }

    fn attach(&mut self, i: NodeIndex) {
        self.world.attach_disk(i, &self.disks[i]);
        self.world.tune_store(i, self.tuning);
        self.world.call(i, |engine, _, _| engine.offer_replica_lists());
    }

    fn log_options(&self) -> Config {
        let mut options = Config::new();
        options.one_order = self.is_ordered;
        options
    }

    /// The latest catalog of any running machine.
    fn catalog(&self) -> Option<Arc<Catalog>> {
        let catalogs = (0..MACHINES).filter(|&i| self.world.is_up(i)).filter_map(|i| self.world.engine(i).catalog());
        catalogs.max_by_key(|catalog| catalog.version).cloned()
    }

    /// Whether no change is under way, and every store is up and has everything.
    fn is_steady(&self) -> bool {
        let version = self.catalog().map(|catalog| catalog.changed_at);
        (0..MACHINES).all(|i| self.world.is_up(i))
            && self.stores().into_iter().all(|i| {
                let engine = self.world.engine(i);
                engine.catalog().is_some_and(|catalog| Some(catalog.changed_at) == version && catalog.change.is_none())
                    && engine.store_chores().is_none()
                    && engine.store_statuses().iter().all(|store| store.is_up && store.counts && store.is_synced)
            })
            && version.is_some()
    }

    fn stores(&self) -> Vec<NodeIndex> {
        let catalog = self.catalog().unwrap_or_default();
        (0..MACHINES).filter(|&i| catalog.has_name(self.world.name(i))).collect()
    }

    /// Ends all faults, and waits for the stores.
    fn recover(&mut self) -> Checked {
        self.world.heal();
        self.world.set_network(Network::default()).map_err(|error| error.text)?;
        (0..MACHINES).for_each(|i| self.restart(i));
        let are_ready = |trial: &Trial| (0..3).all(|i| trial.world.engine(i).is_ready_voter());
        let has_all = |trial: &mut Trial| (0..MACHINES).all(|i| trial.world.live(i) >= MACHINES + trial.clients.len());
        self.await_condition("the stores do not recover", |trial| {
            trial.is_steady() && are_ready(trial) && has_all(trial)
        })?;
        self.has_lost_disk = false;
        Ok(())
    }

    fn await_condition(&mut self, failure: &str, is_met: impl Fn(&mut Trial) -> bool) -> Checked {
        let end = self.world.now().mono + RECOVERY;
        while !is_met(self) {
            if self.world.now().mono > end {
                let describe = |i| {
                    let engine = self.world.engine(i);
                    let change = engine.catalog().map(|catalog| (catalog.version, &catalog.change));
                    format!("n{i}: {change:?} {:?} {:?}", engine.store_statuses(), engine.store_refusal())
                };
                self.story.extend((0..MACHINES).map(describe));
                self.describe_surveys();
                self.describe_clients();
                return Err(failure.into());
            }
            self.world.run_for(Duration::from_millis(100));
            self.observe()?;
        }
        Ok(())
    }

    fn describe_surveys(&mut self) {
        for i in 0..MACHINES {
            let log = self.world.event_log(i, log_id(NAME)).map(|log| (log.known(), &log.peers.survey));
            let map = self.world.replica(i, collection_id(MAP.0, MAP.2, MAP.1)).map(|map| &map.peers.survey);
            let failure = self.world.engine(i).store_failure();
            self.story.push(format!("n{i}: {failure:?}\n  log: {log:?}\n  map: {map:?}"));
        }
    }

    fn note(&mut self, what: &str, details: impl core::fmt::Debug) {
        *self.counts.entry(what.into()).or_default() += 1;
        self.story.push(format!("{:?}: {what} {details:?}", self.world.now().mono));
    }
}

fn config() -> Config {
    let mut config = Config::new();
    config.seeds = (0..3).map(|i| address(i).to_string()).collect();
    (config.quorum_lease, config.heal_interval) = (Duration::from_secs(2), Duration::from_secs(2));
    // Flap damping holds a client back for up to two half-lives, which must fit into `RECOVERY`.
    config.flap_half_life = RECOVERY / 4;
    config
}
