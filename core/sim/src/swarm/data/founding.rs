//! Checks that newcomers found no second replica set, in a small cluster of its own. Its first member is cut off from the other
//! replicas, and has restarted without opening its stored copy. It comes and goes, while newcomers join it and each other, and restart.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::{CONVERGENCE, Checked, NAME, Plan};
use crate::disk::Disk;
use crate::world::address;
use crate::{Network, NodeIndex, World};
use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::error::Error;
use bruit_proto::executor::opening::{collection_id, log_id};
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;

const KEEPER: NodeIndex = 0;
const REPLICAS: usize = 3;
/// It joins the keeper, and opens nothing.
const BYSTANDER: NodeIndex = REPLICAS;
const SETTLING: Duration = Duration::from_secs(10);
const FORGETTING: Duration = Duration::from_secs(20);

struct Run<'a> {
    plan: &'a Plan,
    world: World,
    rng: Rng,
    is_log: bool,
    disks: Vec<Option<Disk>>,
    story: Vec<String>,
}

/// An error describes a broken invariant.
pub fn check_second_set(plan: &Plan) -> Checked {
    check_scenarios(plan, &[Run::play, Run::check_hearsay])
}

/// The keeper is down from the start. The first newcomer has it as its only seed, and each later one joins an earlier one.
pub fn check_broken_chain(plan: &Plan) -> Checked {
    check_scenarios(plan, &[Run::play_broken_chain])
}

fn check_scenarios<'a>(plan: &'a Plan, scenarios: &[fn(&mut Run<'a>) -> Checked]) -> Checked {
    scenarios.iter().try_for_each(|scenario| {
        let (world, mut rng) = (World::new(plan.seed), Rng::new(plan.seed));
        let mut run = Run { plan, world, is_log: rng.chance(1, 2), rng, disks: Vec::new(), story: Vec::new() };
        run.isolate_keeper()?;
        scenario(&mut run).map_err(|failure| format!("{failure} (log: {}): {:?}", run.is_log, run.story))
    })
}

impl Run<'_> {
    fn isolate_keeper(&mut self) -> Checked {
        for i in 0..REPLICAS {
            self.add(KEEPER, true);
            self.open(i)?;
        }
        self.world.run_for(SETTLING);
        self.world.part(&[KEEPER], &[1, 2]);
        self.restart(KEEPER);
        self.add(KEEPER, false);
        Ok(())
    }

    /// Only the stored notes of one newcomer still name the keeper, and the next newcomer learns of it from those.
    fn check_hearsay(&mut self) -> Checked {
        let [first, root, second] = [1, 2, 3].map(|n| BYSTANDER + n);
        self.add(KEEPER, true);
        self.open(first)?;
        self.check_nobody_founds(SETTLING)?;
        [KEEPER, BYSTANDER].into_iter().for_each(|i| self.world.kill(i));
        self.add(root, false);
        self.restart(first);
        self.open(first)?;
        self.world.call(first, |engine, now, out| engine.join(now, &[[address(root)].into()], out)).map_err(text)?;
        self.check_nobody_founds(SETTLING)?;
        self.add(root, false);
        self.open(second)?;
        self.check_nobody_founds(SETTLING)
    }

    fn play(&mut self) -> Checked {
        self.take_steps(Run::step)?;
        if self.rng.chance(1, 2) { self.check_release() } else { self.check_deletion() }
    }

    fn play_broken_chain(&mut self) -> Checked {
        [KEEPER, BYSTANDER].into_iter().for_each(|i| self.world.kill(i));
        self.take_steps(|run, newcomer| {
            let restarts = run.rng.index(2) == 0;
            run.start_newcomer(newcomer, restarts)
        })
    }

    /// Each step gets a random newcomer, if there is one.
    fn take_steps(&mut self, step: fn(&mut Self, Option<NodeIndex>) -> Checked) -> Checked {
        if self.rng.chance(1, 3) {
            self.world.set_network(Network::lossy(0.1)).map_err(text)?;
        }
        for _ in 0..3 + self.rng.index(6) {
            let newcomer = self.newcomers().nth(self.rng.index(self.newcomers().len().max(1)));
            step(self, newcomer)?;
            let pause = Duration::from_millis(1 << self.rng.below(16));
            self.check_nobody_founds(pause)?;
        }
        self.check_nobody_founds(SETTLING)
    }

    fn step(&mut self, newcomer: Option<NodeIndex>) -> Checked {
        match (self.rng.index(5), newcomer) {
            (0, Some(_)) if self.world.is_up(KEEPER) => {
                self.story.push("the keeper is killed".into());
                self.world.kill(KEEPER);
            }
            (0, Some(_)) => self.restart(KEEPER),
            (choice, _) => self.start_newcomer(newcomer, choice == 1)?,
        }
        Ok(())
    }

    /// Restarts that newcomer if it is durable and `restarts` is set. Otherwise adds another.
    fn start_newcomer(&mut self, newcomer: Option<NodeIndex>, restarts: bool) -> Checked {
        if let Some(i) = newcomer.filter(|&i| restarts && self.disks[i].is_some()) {
            self.restart(i);
            return self.open(i);
        }
        let (i, is_durable) = (self.disks.len(), self.rng.chance(3, 4));
        let joins_bystander = self.world.is_up(BYSTANDER) && self.rng.chance(1, 2);
        let seed = if joins_bystander { BYSTANDER } else { newcomer.unwrap_or(KEEPER) };
        self.story.push(format!("n{i} joins n{seed}, durable: {is_durable}"));
        self.add(seed, is_durable);
        self.open(i)
    }

    fn check_nobody_founds(&mut self, time: Duration) -> Checked {
        self.story.push(format!("{time:?} pass"));
        self.world.run_for(time);
        let founder = self.newcomers().find(|&i| self.others(i).is_some());
        founder.map_or(Ok(()), |i| Err(format!("n{i} has founded a second replica set")))
    }

    /// Once the keeper opens its copy, all newcomers learn the true set.
    fn check_release(&mut self) -> Checked {
        self.world.set_network(Network::default()).map_err(text)?;
        self.restart(KEEPER);
        self.open(KEEPER)?;
        self.meet_keeper()?;
        let (id, newcomers) = (self.id(), self.newcomers());
        let knows_set = |world: &World, i| {
            let replicas = world.session(i, id).map(|session| &session.acks().replicas);
            replicas.is_some_and(|it| it.others().is_some() && it.missing().iter().any(|name| name.as_str() == "n1"))
        };
        let learned = self.world.run_until(CONVERGENCE, |world| newcomers.clone().all(|i| knows_set(world, i)));
        learned.map(drop).ok_or("a newcomer has not learned the set from its keeper".into())
    }

    /// Once it runs without its copy, they found a set.
    fn check_deletion(&mut self) -> Checked {
        self.world.set_network(Network::default()).map_err(text)?;
        self.disks[KEEPER] = None;
        self.restart(KEEPER);
        self.meet_keeper()?;
        self.world.run_for(SETTLING);
        let (id, newcomers) = (self.id(), self.newcomers());
        let knows_set = |world: &World, i| world.session(i, id).is_some_and(|it| it.acks().replicas.others().is_some());
        let founded = self.world.run_until(CONVERGENCE, |world| newcomers.clone().all(|i| knows_set(world, i)));
        founded.map(drop).ok_or("a newcomer waits for a keeper whose copy is gone".into())
    }

    fn meet_keeper(&mut self) -> Checked {
        let keeper = [[address(KEEPER)].into()];
        (BYSTANDER..self.disks.len())
            .try_for_each(|i| self.world.call(i, |engine, now, out| engine.join(now, &keeper, out)).map(drop))
            .map_err(text)
    }

    fn id(&self) -> CollectionId {
        if self.is_log { log_id(NAME) } else { collection_id(Kind::Map, NAME, Duration::ZERO) }
    }

    fn newcomers(&self) -> core::ops::Range<NodeIndex> {
        BYSTANDER + 1..self.disks.len()
    }

    fn others(&self, i: NodeIndex) -> Option<usize> {
        self.world.session(i, self.id())?.acks().replicas.others()
    }

    fn add(&mut self, seed: NodeIndex, is_durable: bool) {
        let (i, mut config) = (self.disks.len(), Config::new());
        config.seeds.extend((i != seed).then(|| address(seed).to_string()));
        config.forget_dead = FORGETTING;
        self.world.add(&format!("n{i}"), config);
        if i >= REPLICAS {
            self.world.part(&[i], &[1, 2]);
        }
        self.disks.push(is_durable.then(|| Disk::new(self.rng.next_u64())));
        self.boot(i);
    }

    fn restart(&mut self, i: NodeIndex) {
        self.story.push(format!("n{i} restarts"));
        if self.world.is_up(i) {
            self.world.kill(i);
        }
        self.disks[i].iter().for_each(Disk::kill_program);
        self.world.restart(i, None);
        self.boot(i);
    }

    fn boot(&mut self, i: NodeIndex) {
        self.disks[i].iter().for_each(|disk| self.world.attach_disk(i, disk));
        self.world.call(i, |engine, _, _| engine.offer_replica_lists());
    }

    /// Opens the data, and writes to it.
    fn open(&mut self, i: NodeIndex) -> Checked {
        let (id, tuning) = (self.id(), self.plan.tuning());
        if self.is_log {
            self.world.open_log(i, (NAME, &Config::new(), Default::default()), tuning, |_, _| {}).map_err(text)?;
            self.world.append(i, id, &[&[("", b"event")]]).remove(0).map(drop).map_err(text)
        } else {
            self.world.open_named_collection(i, (Kind::Map, Duration::ZERO, NAME), tuning, |_| {}).map_err(text)?;
            let written = self.world.use_replica(i, id, |map, now| map.put(now, b"key", b"value", None));
            written.ok_or("the map is closed")?.map(drop).map_err(text)
        }
    }
}

fn text(error: Error) -> String {
    error.text
}
