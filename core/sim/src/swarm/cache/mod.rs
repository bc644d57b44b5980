//! The cache swarm: members use one cache while they join, leave, crash, pause and lose contact.
//!
//! No read may be stale outside a network partition. Joins and leaves lose nothing and fail no call, and with two copies a single pause, or
//! the crash of one member or machine, loses nothing either. After each round the members must settle, and finish all calls.

mod history;
mod split;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use self::history::History;
use self::split::Split;
use crate::world::address;
use crate::{Network, NodeIndex, World};
pub use bruit_proto::cache::mutants::Mutant;
use bruit_proto::cache::mutants::Rules;
use bruit_proto::cache::{Partition, Settings};
use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::outbox::Completion;
use bruit_proto::rng::{Rng, mix};
use bruit_proto::time::Duration;
use bruit_proto::wire::announcement::Process;
use bruit_proto::wire::cache::{Action, KEY_MAX, Operation};

const ID: CollectionId = CollectionId(1);
const KEYS: u8 = 48;
const COUNTER: u8 = KEYS;
const ROUNDS: usize = 4;
const MACHINES: usize = 3;

/// It has no faults and does not open the cache, so that every member can join.
const SEED: NodeIndex = 0;

type Checked<T = ()> = Result<T, String>;

/// An operation on a key, or `None` to clear the cache.
type Call = Option<(u8, Action)>;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Join,
    Leave,
    /// Closes the cache, and opens it again.
    Reopen,
    Crash,
    /// All members on one machine crash.
    Outage,
    Pause,
    /// One direction between two members.
    Cut,
    Clear,
}

struct Trial {
    world: World,
    rng: Rng,
    settings: Settings,
    rules: Rules,
    /// Some members act like release 0.1.2.
    has_old_members: bool,
    /// The keys are so long, and the memory is so small, that the lists of changed keys overflow.
    is_cramped: bool,
    /// The bytes of each key.
    keys: Vec<Vec<u8>>,
    split: Option<Split>,
    /// The members that have the cache open.
    users: Vec<NodeIndex>,
    /// The unfinished ones by member and id, each with its beginning.
    calls: BTreeMap<(NodeIndex, u64), (u64, Call)>,
    history: History,
    /// How many members have crashed, paused or lost a link in this round.
    failures: usize,
    story: Vec<String>,
}

/// Returns a hash of the run, or the broken invariant with the faults that led to it.
pub fn run(seed: u64, rules: Rules) -> Checked<u64> {
    let mut rng = Rng::new(mix(seed));
    let (has_old_members, is_cramped) = (rng.chance(1, 6), rng.chance(1, 8));
    let settings = Settings { max_bytes: if is_cramped { 256 << 10 } else { 64 << 20 }, copies: 1 + rng.index(2) };
    let keys =
        Vec::from_iter((0..=COUNTER).map(|key| if is_cramped { alloc::vec![key; KEY_MAX] } else { short_key(key) }));
    let (world, (split, users, calls, history, failures, story)) = (World::new(seed), Default::default());
    let mut trial = Trial {
        world,
        rng,
        settings,
        rules,
        has_old_members,
        is_cramped,
        keys,
        split,
        users,
        calls,
        history,
        failures,
        story,
    };
    let result = trial.run().map(|()| trial.world.trace() ^ trial.world.steps());
    result.map_err(|text| {
        format!("{:?}: {text}; {} copies; {}", trial.world.now().mono, settings.copies, trial.story.join(", "))
    })
}

impl Trial {
    fn run(&mut self) -> Checked {
        let all = Vec::from_iter((0..3 + self.rng.index(4)).map(|_| self.add_node()));
        self.world.run_for(Duration::from_secs(5));
        let network = Network { reorder: 0.1, ..Network::lossy([0.0, 0.0, 0.03][self.rng.index(3)]) };
        self.world.set_network(network).map_err(|error| error.text)?;
        all[1..].iter().try_for_each(|&i| self.open(i))?;
        for _ in 0..ROUNDS {
            self.work(300)?;
            if self.users.len() > 1 && self.rng.chance(1, 4) {
                self.split()?;
            } else {
                use Fault::*;
                let faults = [Join, Join, Leave, Reopen, Crash, Outage, Pause, Pause, Cut, Clear];
                (0..=self.rng.index(4)).try_for_each(|_| self.inject(&faults))?;
                let time = self.rng.below(15_000);
                self.work(if self.failures > 0 { time } else { 300 })?;
            }
            self.repair()?;
        }
        Ok(())
    }

    fn add_node(&mut self) -> NodeIndex {
        let mut config = Config::new();
        (config.seeds, config.heal_interval) =
            ([address(self.choose_side()).to_string()].into(), Duration::from_secs(2));
        config.cache_standby = self.rng.chance(1, 5);
        config.cache_machine = format!("m{}", self.rng.index(MACHINES));
        let is_old = self.has_old_members && self.rng.chance(1, 2);
        let i = self.world.add(&format!("n{}", self.world.len()), config);
        self.world.call(i, |engine, _, _| {
            engine.offer_replica_lists();
            engine.set_process(Process { id: 1 + i as u32, marker: 3 });
            engine.set_cache_rules(if is_old { Rules::without(Some(Mutant::OmitsDetails)) } else { self.rules });
        });
        i
    }

    fn open(&mut self, i: NodeIndex) -> Checked {
        self.users.push(i);
        let opened = self.world.call(i, |engine, now, out| engine.open_cache(now, ID, "cache", self.settings, out));
        opened.map_err(|error| error.text)
    }

    fn inject(&mut self, faults: &[Fault]) -> Checked {
        use Fault::*;
        let fault = faults[self.rng.index(faults.len())];
        let victim = self.pick().filter(|i| self.split.as_ref().is_none_or(|split| !split.spared.contains(i)));
        let (fault, i) = victim.map_or((Join, SEED), |i| (fault, i));
        self.story.push(format!("{:?} {fault:?} n{i}", self.world.now().mono));
        if let Crash | Outage | Pause | Cut = fault {
            self.failures += 1;
            if self.failures >= self.settings.copies || self.users.len() < 2 || !self.is_settled() {
                self.history.allow_losses();
            }
        }
        if let Leave | Reopen | Crash = fault {
            self.users.retain(|&other| other != i);
            // The last member cannot answer its own calls any more, and a hand-over to a failed member cannot end.
            self.calls.retain(|&(other, _), _| other != i);
            if self.failures > 0 && !matches!(fault, Crash) {
                self.history.allow_losses();
            }
        }
        let time = self.rng.below(1000) >> self.rng.below(10);
        match fault {
            Join => {
                let joiner = self.add_node();
                self.open(joiner)?;
            }
            Leave => self
                .world
                .call(i, |engine, now, out| engine.leave(now, Duration::from_secs(30), out))
                .map_err(|e| e.text)?,
            Reopen => {
                self.world.call(i, |engine, now, out| engine.close_cache(now, ID, out));
                self.work(time)?;
                self.open(i)?;
            }
            Crash => self.crash(i),
            Outage => self.kill_machine_of(i),
            Pause => {
                self.world.pause(i);
                self.world.after(Duration::from_millis(self.rng.below(20_000)), move |world| world.resume(i));
            }
            Cut => self.pick().filter(|&other| other != i).into_iter().for_each(|other| self.world.cut(i, other)),
            Clear => {
                self.history.allow_losses();
                self.call(i, None)?;
            }
        }
        self.work(time)
    }

    /// Another member may get proof of the exit.
    fn crash(&mut self, i: NodeIndex) {
        let run = self.world.run_id(i);
        self.world.kill(i);
        if let Some(witness) = self.pick().filter(|_| self.rng.chance(1, 2)) {
            self.world.call(witness, |engine, now, out| engine.on_exit(now, run, out));
        }
    }

    fn kill_machine_of(&mut self, member: NodeIndex) {
        let is_beside = |&i: &NodeIndex| self.world.config(i).cache_machine == self.world.config(member).cache_machine;
        let (victims, others): (Vec<_>, Vec<_>) = self.users.iter().copied().partition(is_beside);
        // A standby is no backup while another member can be, wherever that one runs.
        let best_rank = |members: &[NodeIndex]| members.iter().map(|&i| !self.world.config(i).cache_standby).max();
        if self.has_old_members || best_rank(&others) < best_rank(&victims) {
            self.history.allow_losses();
        }
        victims.into_iter().for_each(|i| self.kill(i));
    }

    fn kill(&mut self, i: NodeIndex) {
        self.users.retain(|&other| other != i);
        self.calls.retain(|&(other, _), _| other != i);
        self.world.kill(i);
    }

    /// Ends all faults, waits for the members to settle, and reads every key.
    fn repair(&mut self) -> Checked {
        self.world.heal();
        if self.users.is_empty() {
            self.inject(&[Fault::Join])?;
        }
        let end = self.world.now().mono + Duration::from_secs(120);
        while !self.is_settled() || !self.calls.is_empty() {
            if self.world.now().mono > end {
                let stats = Vec::from_iter(self.users.iter().map(|&i| (i, self.world.engine(i).cache_stats(ID))));
                return Err(format!("{} calls do not end, or the members do not settle: {stats:?}", self.calls.len()));
            }
            self.work(20)?;
            self.pass(Duration::from_millis(200))?;
        }
        self.history.end_faults();
        (self.failures, self.split) = (0, None);
        (0..KEYS).try_for_each(|key| self.call(self.users[0], Some((key, Action::Get))))?;
        self.pass(Duration::from_millis(500))
    }

    /// Whether each user has a ring of exactly the members that have the cache open or parked, and all of those run.
    fn is_settled(&self) -> bool {
        let members = Vec::from_iter(
            (0..self.world.len()).filter(|&i| self.world.is_up(i) && self.world.engine(i).cache_stats(ID).is_some()),
        );
        members.iter().all(|&i| {
            let engine = self.world.engine(i);
            let is_settled =
                engine.cache_stats(ID).is_some_and(|stats| stats.is_settled && stats.members == members.len() as u64);
            is_settled && self.world.is_running(i) && !engine.is_closing()
        })
    }

    /// Runs about 200 operations, spread over this many milliseconds.
    fn work(&mut self, millis: u64) -> Checked {
        let count = (millis / 2).clamp(1, 200);
        for _ in 0..count {
            let key = (self.rng.below(KEYS.into()) >> self.rng.below(4)) as u8;
            let operation = match self.rng.index(16) {
                0 => (key, Action::Delete { if_version: None }),
                1..=2 => (COUNTER, Action::Incr { by: 1, ttl: None, create: true }),
                3..=7 => (key, Action::Set { ttl: None, if_version: None }),
                _ => (key, Action::Get),
            };
            if let Some(i) = self.pick() {
                let may_write = self.split.as_ref().is_none_or(|split| split.may_write(i, operation.0));
                self.call(i, Some(if may_write { operation } else { (key, Action::Get) }))?;
            }
            let pause = self.rng.below(2000 * millis / count);
            self.pass(Duration::from_micros(pause))?;
        }
        Ok(())
    }

    fn call(&mut self, i: NodeIndex, operation: Call) -> Checked {
        let began = self.history.tick();
        let is_set = matches!(operation, Some((_, Action::Set { .. })));
        written_keys(operation).for_each(|key| self.history.begin_write(key, began, !is_set));
        let words = if self.is_cramped { 1 } else { 20_000 };
        let value = began.to_le_bytes().repeat(if self.rng.chance(1, 100) { words } else { 1 } * usize::from(is_set));
        let operations =
            operation.map(|(key, action)| alloc::vec![Operation::new(&self.keys[usize::from(key)], action, &value)]);
        let call = self
            .world
            .call(i, |engine, now, out| engine.call_cache(now, ID, operations, out))
            .map_err(|error| error.text)?;
        self.calls.insert((i, call), (began, operation));
        self.observe(i)
    }

    fn pass(&mut self, time: Duration) -> Checked {
        let end = self.world.now().mono + time;
        while let Some(step) = self.world.step(end) {
            step.node.map_or(Ok(()), |i| self.observe(i))?;
        }
        (0..self.world.len()).try_for_each(|i| self.observe(i))
    }

    fn observe(&mut self, i: NodeIndex) -> Checked {
        for completion in self.world.take_completions(i) {
            let Completion::Cached { id, outcomes } = completion else { continue };
            let Some((began, operation)) = self.calls.remove(&(i, id)) else { continue };
            let checked = match (operation, outcomes.as_deref()) {
                (_, Err(_)) if self.failures > 0 => Ok(()),
                (_, Err(error)) => Err(format!("a call has failed without a cause: {error}")),
                (Some((key, Action::Get)), Ok([outcome])) => {
                    let words = outcome.value.as_chunks().0;
                    let value = words.first().map(|word| {
                        if words.iter().all(|other| other == word) { u64::from_le_bytes(*word) } else { 0 }
                    });
                    self.history.check_read(key, began, value)
                }
                (Some((COUNTER, _)), Ok([outcome])) => self.history.check_sum(COUNTER, began, outcome.number),
                _ => {
                    written_keys(operation).for_each(|key| self.history.end_write(key, began));
                    Ok(())
                }
            };
            checked.map_err(|text| format!("n{i}: {text}"))?;
        }
        Ok(())
    }

    fn pick(&mut self) -> Option<NodeIndex> {
        let running = Vec::from_iter(self.users.iter().copied().filter(|&i| self.world.is_running(i)));
        running.get(self.rng.index(running.len())).copied()
    }
}

/// Three keys share each partition, so that its copies can differ.
fn short_key(key: u8) -> Vec<u8> {
    let mut candidates = (0..=u32::MAX).map(|salt| [&[key][..], &salt.to_le_bytes()].concat());
    candidates.find(|bytes| Partition::of(bytes) == Partition::of(&[key / 3])).expect("one in 1,024 fits")
}

fn written_keys(operation: Call) -> core::ops::Range<u8> {
    match operation {
        None => 0..KEYS,
        Some((key, Action::Set { .. } | Action::Delete { .. })) => key..key + 1,
        Some(_) => 0..0,
    }
}
