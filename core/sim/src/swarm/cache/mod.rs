//! The cache swarm: members use one cache while they join, leave, crash, pause and lose contact.
//!
//! No read may be stale outside a network partition. Joins and leaves lose nothing and fail no call, and with two copies a single crash or
//! pause loses nothing either. After each round the members must settle, and finish all calls.

mod history;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use self::history::History;
use crate::world::address;
use crate::{Network, NodeIndex, World};
use bruit_proto::cache::Settings;
pub use bruit_proto::cache::mutants::Mutant;
use bruit_proto::cache::mutants::Rules;
use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::outbox::Completion;
use bruit_proto::rng::{Rng, mix};
use bruit_proto::time::Duration;
use bruit_proto::wire::cache::{Action, Operation};

const ID: CollectionId = CollectionId(1);
const KEYS: u8 = 48;
const COUNTER: u8 = KEYS;
const ROUNDS: usize = 4;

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
    let settings = Settings { max_bytes: 64 << 20, copies: 1 + rng.index(2) };
    let (users, calls, history, story) = Default::default();
    let mut trial = Trial { world: World::new(seed), rng, settings, rules, users, calls, history, failures: 0, story };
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
            if self.users.len() > 1 && self.rng.chance(1, 8) {
                self.split()?;
            } else {
                (0..=self.rng.index(4)).try_for_each(|_| self.inject())?;
                let time = self.rng.below(15_000);
                self.work(if self.failures > 0 { time } else { 300 })?;
            }
            self.repair()?;
        }
        Ok(())
    }

    fn add_node(&mut self) -> NodeIndex {
        let mut config = Config::new();
        (config.seeds, config.heal_interval) = ([address(SEED).to_string()].into(), Duration::from_secs(2));
        config.cache_standby = self.rng.chance(1, 5);
        let i = self.world.add(&format!("n{}", self.world.len()), config);
        self.world.call(i, |engine, _, _| {
            engine.offer_replica_lists();
            engine.set_cache_rules(self.rules);
        });
        i
    }

    fn open(&mut self, i: NodeIndex) -> Checked {
        self.users.push(i);
        let opened = self.world.call(i, |engine, now, out| engine.open_cache(now, ID, "cache", self.settings, out));
        opened.map_err(|error| error.text)
    }

    fn inject(&mut self) -> Checked {
        use Fault::*;
        let fault = [Join, Join, Leave, Reopen, Crash, Pause, Pause, Cut, Clear][self.rng.index(9)];
        let (fault, i) = self.pick().map_or((Join, SEED), |i| (fault, i));
        self.story.push(format!("{:?} {fault:?} n{i}", self.world.now().mono));
        if let Crash | Pause | Cut = fault {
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
            Crash => self.world.kill(i),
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

    fn split(&mut self) -> Checked {
        let left = self.users[..1 + self.rng.index(self.users.len() - 1)].to_vec();
        self.story.push(format!("{:?} Split {left:?}", self.world.now().mono));
        self.world.part(&left, &Vec::from_iter((0..self.world.len()).filter(|i| !left.contains(i))));
        self.history.allow_losses();
        (self.history.split_until, self.failures) = (u64::MAX, 2);
        let time = self.rng.below(40_000);
        self.work(time)
    }

    /// Ends all faults, waits for the members to settle, and reads every key.
    fn repair(&mut self) -> Checked {
        self.world.heal();
        if self.users.is_empty() {
            self.inject()?;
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
        let now = self.history.tick();
        (self.history.split_until, self.history.lossy_until) =
            (self.history.split_until.min(now), self.history.lossy_until.min(now));
        self.failures = 0;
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
            self.pick().map_or(Ok(()), |i| self.call(i, Some(operation)))?;
            let pause = self.rng.below(2000 * millis / count);
            self.pass(Duration::from_micros(pause))?;
        }
        Ok(())
    }

    fn call(&mut self, i: NodeIndex, operation: Call) -> Checked {
        let began = self.history.tick();
        let is_set = matches!(operation, Some((_, Action::Set { .. })));
        written_keys(operation).for_each(|key| self.history.begin_write(key, began, !is_set));
        let value = began.to_le_bytes().repeat(if self.rng.chance(1, 100) { 20_000 } else { 1 } * usize::from(is_set));
        let operations = operation.map(|(key, action)| alloc::vec![Operation::new(&[key], action, &value)]);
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
                (Some((COUNTER, _)), Ok([outcome])) => self.history.check_sum(began, outcome.number),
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

fn written_keys(operation: Call) -> core::ops::Range<u8> {
    match operation {
        None => 0..KEYS,
        Some((key, Action::Set { .. } | Action::Delete { .. })) => key..key + 1,
        Some(_) => 0..0,
    }
}
