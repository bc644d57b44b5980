//! Checks interrupted catch-ups in a cluster of its own: the only source goes away partway, and newcomers restart and join.
//!
//! A partial copy is not complete while its source may return. Otherwise it is complete only after a report, and a whole copy causes none.

pub(super) mod damage;
pub(super) mod restarts;
pub(super) mod silent_seed;
pub(super) mod slow_link;
pub(super) mod unreached;

use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;

use super::{CONVERGENCE, Checked, NAME, Plan};
use crate::disk::Disk;
use crate::world::address;
use crate::{NodeIndex, World};
use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::executor::opening::{collection_id, log_id};
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;

const SOURCE: NodeIndex = 0;
const FIRST: NodeIndex = 1;
const ITEMS: u64 = 100;

/// Enough for the failure detector, and for a replica to conclude that it is alone.
const OUTAGE: Duration = Duration::from_secs(20);

struct Run<'a> {
    plan: &'a Plan,
    world: World,
    is_log: bool,
    /// Those of the log.
    options: Config,
    sync_interval: Duration,
    disks: Vec<Disk>,
    /// The members that have reported a partial copy.
    reporters: Vec<NodeIndex>,
}

pub(super) fn check(plan: &Plan) -> Checked {
    check_newcomers(plan).and_then(|()| check_parking(plan)).and_then(|()| unreached::check(plan))?;
    silent_seed::check(plan)
}

/// The source leaves, and is killed at some point after another member has agreed to keep its map.
fn check_parking(plan: &Plan) -> Checked {
    let (mut rng, mut run) = (Rng::new(plan.seed), Run::new(plan, false, Config::new()));
    run.add()?;
    run.add_bystander()?;
    run.fill()?;
    run.world.leave_with_data(SOURCE, OUTAGE).map_err(|error| error.text)?;
    if !run.run_until(OUTAGE, |run| run.world.session(FIRST, run.id()).is_some())? {
        return Err("the last replica does not park its map".into());
    }
    run.run_until(Duration::from_micros(1 << rng.below(21)), |_| false)?;
    run.world.kill(SOURCE);
    run.run_until(OUTAGE, |_| false)?;
    run.forget_source();
    let is_complete = run.run_until(CONVERGENCE, |run| run.is_complete(FIRST))?;
    match (run.len(FIRST), run.reporters.len()) {
        (ITEMS, 0) | (..ITEMS, 1) if is_complete => check_parking_again(run),
        (items, reports) => {
            Err(format!("a parked copy has {items} items after {reports} reports (complete: {is_complete})"))
        }
    }
}

/// The keeper leaves too. The next one gets all that it had, and reports a partial copy.
fn check_parking_again(mut run: Run<'_>) -> Checked {
    let (items, next) = (run.len(FIRST), run.add_bystander()?);
    run.run_until(OUTAGE, |_| false)?;
    run.world.leave_with_data(FIRST, OUTAGE).map_err(|error| error.text)?;
    let is_passed_on = |run: &Run<'_>| {
        run.is_complete(next) && run.len(next) == items && run.reporters.contains(&next) == (items < ITEMS)
    };
    match run.run_until(CONVERGENCE, is_passed_on)? {
        true => Ok(()),
        false => Err(format!("the next keeper has {} of {items} items; reporters: {:?}", run.len(next), run.reporters)),
    }
}

fn check_newcomers(plan: &Plan) -> Checked {
    let rng = &mut Rng::new(plan.seed);
    let mut run = Run::new(plan, rng.chance(1, 2), Config::new());
    run.add()?;
    run.fill()?;
    (0..1 + rng.index(2)).try_for_each(|_| run.add())?;
    let share = 1 + rng.below(ITEMS / 4);
    run.run_until(CONVERGENCE, |run| run.newcomers().any(|i| run.len(i) >= share))?;
    run.world.kill(SOURCE);
    for _ in 0..rng.index(4) {
        run.run_until(Duration::from_millis(500 + rng.below(8_000)), |_| false)?;
        if rng.chance(1, 2) { run.add()? } else { run.restart(FIRST + rng.index(run.disks.len() - FIRST))? }
    }
    run.run_until(OUTAGE, |_| false)?;
    if let Some(i) = run.reporters.first() {
        return Err(format!("n{i} has given up on a source that may return"));
    }
    let is_lost = rng.chance(2, 3);
    if is_lost && rng.chance(1, 2) {
        run.forget_source();
    } else {
        if is_lost {
            run.disks[SOURCE] = Disk::new(plan.seed);
        }
        run.restart(SOURCE)?;
    }
    let is_done = |run: &Run<'_>| run.newcomers().all(|i| run.is_complete(i) && (is_lost || run.len(i) == ITEMS));
    if !run.run_until(CONVERGENCE, is_done)? {
        return Err("an interrupted catch-up does not end".into());
    }
    let mistaken = run.reporters.first().filter(|_| !is_lost);
    mistaken.map_or(Ok(()), |i| Err(format!("n{i} has reported a loss, although the source has returned")))
}

impl Run<'_> {
    fn new(plan: &Plan, is_log: bool, options: Config) -> Run<'_> {
        let (world, sync_interval) = (World::new(plan.seed), Duration::from_secs(5));
        Run { plan, world, is_log, options, sync_interval, disks: Vec::new(), reporters: Vec::new() }
    }

    fn id(&self) -> CollectionId {
        if self.is_log { log_id(NAME) } else { collection_id(Kind::Map, NAME, Duration::ZERO) }
    }

    fn newcomers(&self) -> core::ops::Range<NodeIndex> {
        FIRST..self.disks.len()
    }

    fn len(&self, i: NodeIndex) -> u64 {
        let events = self.world.event_log(i, self.id()).map(|log| log.events());
        events.or_else(|| Some(self.world.replica(i, self.id())?.len() as u64)).unwrap_or(0)
    }

    fn is_complete(&self, i: NodeIndex) -> bool {
        self.world.session(i, self.id()).is_some_and(|session| session.replica.is_complete())
    }

    fn add(&mut self) -> Checked {
        self.add_member().and_then(|i| self.open(i))
    }

    fn add_bystander(&mut self) -> Checked<NodeIndex> {
        self.add_member().inspect(|&i| self.world.call(i, |engine, _, _| engine.offer_replica_lists()))
    }

    fn add_member(&mut self) -> Checked<NodeIndex> {
        let (i, mut config) = (self.disks.len(), Config::new());
        config.seeds = (0..3).map(|seed| address(seed).to_string()).collect();
        config.sync_interval = self.sync_interval;
        if self.options.one_order {
            config.set("quorum", "n1").and(config.set("quorum_lease", "2s")).map_err(|error| error.text)?;
        }
        self.world.add(&format!("n{i}"), config);
        self.disks.push(Disk::new(self.plan.seed ^ i as u64));
        Ok(i)
    }

    fn restart(&mut self, i: NodeIndex) -> Checked {
        self.disks[i].lose_power();
        self.world.power_off(i);
        self.world.restart(i, None);
        self.open(i)
    }

    fn open(&mut self, i: NodeIndex) -> Checked {
        self.world.attach_disk(i, &self.disks[i]);
        self.world.call(i, |engine, _, _| engine.offer_replica_lists());
        let tuning = Plan { has_large_writes: false, ..self.plan.clone() }.tuning();
        let opened = match self.is_log {
            true => self.world.open_log(i, (NAME, &self.options, Default::default()), tuning, |_, _| {}),
            false => self.world.open_named_collection(i, (Kind::Map, Duration::ZERO, NAME), tuning, |_| {}),
        };
        opened.map(drop).map_err(|error| error.text)
    }

    fn write(&mut self, item: u64) -> Checked {
        let (id, key, value) = (self.id(), item.to_be_bytes(), [7; 900]);
        let error = match self.is_log {
            true => self.world.append(SOURCE, id, &[&[("", &value)]]).remove(0).err(),
            false => self.world.use_replica(SOURCE, id, |map, now| map.put(now, &key, &value, None).err()).flatten(),
        };
        error.map_or(Ok(()), |error| Err(error.text))
    }

    fn fill(&mut self) -> Checked {
        (0..ITEMS).try_for_each(|item| self.write(item))?;
        // Newcomers must not get these as broadcasts.
        self.world.run_for(CONVERGENCE);
        Ok(())
    }

    fn forget_source(&mut self) {
        let name = self.world.name(SOURCE).clone();
        for i in self.newcomers() {
            if self.world.call(i, |engine, now, out| engine.forget(now, &name, out)).is_err() {
                self.world.forget_replica(i, &name);
            }
        }
    }

    /// Checks each member after each of its turns. Returns whether the condition was met in time.
    fn run_until(&mut self, limit: Duration, is_done: impl Fn(&Self) -> bool) -> Checked<bool> {
        let end = self.world.now().mono + limit;
        while !is_done(self) {
            let Some(step) = self.world.step(end) else { return Ok(false) };
            step.node.filter(|&i| i != SOURCE).map_or(Ok(()), |i| self.check_partial_copy(i))?;
        }
        Ok(true)
    }

    fn check_partial_copy(&mut self, i: NodeIndex) -> Checked {
        if self.is_complete(i) && (1..ITEMS).contains(&self.len(i)) && !self.reporters.contains(&i) {
            return Err(format!("n{i} is complete with {} of {ITEMS} items, and has not reported it", self.len(i)));
        }
        self.take_reports(i);
        Ok(())
    }

    fn take_reports(&mut self, i: NodeIndex) {
        if self.world.take_told(i).reports.iter().any(|report| report.text.contains("only part of its data")) {
            self.reporters.push(i);
        }
    }
}
