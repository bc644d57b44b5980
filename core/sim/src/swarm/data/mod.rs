//! The data swarm: collections of every kind and a log, on the shipping executor, under faults of networks, machines and disks.
//!
//! Its plans are a family of their own, beside those of the [cluster swarm](super).
//!
//! | module | |
//! |---|---|
//! | `plan` | what a seed uses, and which faults it has |
//! | `machines` | starts members, and opens their data |
//! | `faults` | the faults of one round |
//! | `acknowledgements` | checks majorities, stored replica sets and hand-overs |
//! | `collections`, `ledger` | writes to collections, and checks their entries, writer ids and journals |
//! | `authorship` | checks that no member accepts forged data |
//! | `last_copy` | checks that the last in-memory replica finds a keeper, or reports the loss |
//! | `only_store` | checks members with different retention while their only store restarts |
//! | `founding` | checks that newcomers found no second replica set beside a closed stored copy |
//! | `first_read` | checks that edition 2 opens nothing while its only copy is out of reach |
//! | `catch_up` | checks that a partial or damaged copy never passes for complete, and what a restarted writer and a slow link cost |
//! | `presence` | ephemeral elements |
//! | `churn` | short-lived writers: reused ids and parking |
//! | `events` | appends to the log, and checks its batches |
//! | `call_order` | checks that non-blocking appends and purges take effect in call order |
//! | `readers` | checks that readers get every event or a gap, and that retention is exact |
//! | `repairs` | checks that damage to one copy of the log costs nothing |
//! | `order` | checks the total order |
//! | `consumers`, `queue`, `job_order` | check consumer groups: no job is lost, and none is delivered twice or out of order without a cause |

mod acknowledgements;
mod authorship;
mod call_order;
mod catch_up;
mod churn;
mod collections;
mod consumers;
mod events;
mod faults;
mod first_read;
mod founding;
mod job_order;
mod last_copy;
mod ledger;
mod machines;
mod only_store;
mod order;
mod plan;
mod presence;
mod queue;
mod readers;
mod repairs;

use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

pub use self::call_order::check as check_call_order;
pub use self::catch_up::damage::check as check_damage_in_outage;
pub use self::catch_up::restarts::check as check_restarted_writer;
pub use self::catch_up::silent_seed::check as check_silent_seed;
pub use self::catch_up::slow_link::check as check_slow_link;
pub use self::catch_up::unreached::check as check_unreached_source;
use self::faults::Round;
pub use self::first_read::check as check_first_read;
pub use self::founding::{check_broken_chain, check_second_set};
pub use self::job_order::check as check_job_order;
pub use self::last_copy::check_last_copy;
use self::machines::{Machine, State};
pub use self::only_store::check_only_store;
pub use self::plan::{Fault, Mutant, Plan, Retention};
pub use self::queue::check_rules as check_queue_rules;
use super::claims::Claims;
pub use super::shrink::shrink_data as shrink;
use crate::{Network, NodeIndex, World};
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::executor::opening;
use bruit_proto::replication::version_vector::VersionVector;
use bruit_proto::rng::{Rng, mix};
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::Duration;

/// The objects that every member opens are numbered: these collections, and then the log.
const KINDS: [Kind; 4] = [Kind::Map, Kind::Set, Kind::Counter, Kind::Text];
const LOG: Object = KINDS.len();
const OBJECTS: usize = LOG + 1;
const NAME: &str = "data";

/// How long members may take to converge after the faults have ended.
const CONVERGENCE: Duration = Duration::from_secs(120);

/// A restarted member without seeds waits until another calls it. Each `heal_interval` has one call, to a random seed or lost member.
const HEALING: Duration = Duration::from_secs(16 * 30);

const LARGE_BROADCAST: usize = 150_000;

type Object = usize;

/// An error describes a broken invariant.
type Checked<T = ()> = Result<T, String>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    pub failure: Option<String>,
    /// A hash of the run: equal plans give equal traces.
    pub trace: u64,
    /// How often each fault and each check took place.
    pub counts: SortedMap<String, u64>,
    /// The faults and warnings, with their times.
    pub story: Vec<String>,
}

pub fn run(plan: &Plan) -> Outcome {
    let mut trial = Trial::new(plan);
    let failure = trial.run().err().map(|text| format!("{}: {text}", trial.time()));
    let trace = mix(trial.trace ^ trial.world.trace() ^ trial.world.steps());
    Outcome { failure, trace, counts: trial.counts, story: trial.story }
}

/// Runs a plan twice, and checks that both runs are equal.
pub fn run_twice(plan: &Plan) -> Outcome {
    let (first, mut second) = (run(plan), run(plan));
    if first.failure.is_none() && first != second {
        second.failure = Some(format!("its trace is {:016x} and then {:016x}", first.trace, second.trace));
    }
    second
}

struct Trial<'a> {
    plan: &'a Plan,
    world: World,
    rng: Rng,
    ids: [CollectionId; OBJECTS],
    /// By [`NodeIndex`].
    machines: Vec<Machine>,
    round: Round,
    entries: [ledger::Ledger; LOG],
    present: presence::Present,
    /// Found where no error could be returned.
    violation: Option<String>,
    events: events::Ledger,
    order: order::Order,
    consumers: consumers::Consumers,
    claims: Claims,
    trace: u64,
    counts: SortedMap<String, u64>,
    story: Vec<String>,
}

impl Trial<'_> {
    fn new(plan: &Plan) -> Trial<'_> {
        let id = |object| match KINDS.get(object) {
            Some(&kind) => opening::collection_id(kind, NAME, plan.window(kind)),
            None => opening::log_id(NAME),
        };
        Trial {
            plan,
            world: World::new(plan.seed),
            rng: Rng::new(mix(plan.seed)),
            ids: core::array::from_fn(id),
            machines: Vec::new(),
            round: Round::default(),
            present: Default::default(),
            violation: None,
            entries: Default::default(),
            events: Default::default(),
            order: Default::default(),
            consumers: Default::default(),
            claims: Claims::new(false),
            trace: 0,
            counts: SortedMap::new(),
            story: Vec::new(),
        }
    }

    fn run(&mut self) -> Checked {
        if self.plan.has_group {
            queue::check_rules(self.plan)?;
            queue::check(self.plan)?;
            job_order::check(self.plan)?;
            self.count("work queue");
        }
        if self.plan.is_signed {
            authorship::check(self.plan)?;
            self.count("forger");
        }
        if self.plan.has(Fault::Joiner) && self.plan.has(Fault::Kill) {
            catch_up::check(self.plan)?;
            self.count("interrupted catch-up");
        }
        if self.plan.has(Fault::Joiner) {
            check_first_read(self.plan)?;
            self.count("first read");
        }
        if self.plan.has_slow_link() {
            check_slow_link(self.plan)?;
            self.count("slow link");
        }
        if self.plan.has(Fault::Joiner) && self.plan.has(Fault::LostSegment) {
            check_damage_in_outage(self.plan)?;
            self.count("damage during an outage");
        }
        if self.plan.has(Fault::ShortLives) && self.plan.has(Fault::PowerCut) {
            check_restarted_writer(self.plan)?;
            self.count("restarted writer");
        }
        if self.plan.has(Fault::PowerCut) {
            check_call_order(self.plan)?;
            self.count("non-blocking appends");
        }
        if self.plan.has(Fault::Kill) {
            check_last_copy(self.plan)?;
            self.count("last copy");
        }
        if self.plan.has(Fault::CleanStop) {
            check_only_store(self.plan)?;
            self.count("outage of the only store");
        }
        if self.plan.has(Fault::IdleRestart) {
            check_second_set(self.plan)?;
            self.count("newcomers beside a closed store");
        }
        for _ in 0..self.plan.members {
            self.add_machine(&[0, 1, 2], None)?;
        }
        self.converge()?;
        for _ in 0..self.plan.rounds {
            self.run_round()?;
            self.repair()?;
            self.converge()?;
            self.check_retention()?;
        }
        if self.claims.is_any_granted() {
            self.count("lock granted");
        }
        if self.plan.is_ordered && self.plan.is_durable {
            self.check_forgetful_voters()?;
            self.world.heal();
        }
        if self.plan.retention != Retention::ByAge && self.plan.is_durable && !self.has_damage() {
            self.check_repair()?;
        }
        self.check_large_broadcast()?;
        if self.plan.has(Fault::ShortLives) { self.check_jobs() } else { Ok(()) }
    }

    /// One call of the application on a random member.
    fn work(&mut self) -> Checked {
        let Some(i) = self.pick(|machine| machine.state == State::Running) else { return Ok(()) };
        match self.rng.index(10) {
            0 if self.plan.has_locks => self.claims.claim(&mut self.world, i, Duration::from_secs(1)),
            0..=1 => {
                let object = self.rng.index(LOG);
                self.check_entries(i, object)?;
                self.check_presence(i)?;
                self.read(i)?;
            }
            2..=5 => self.write(i, LOG)?,
            6 if self.rng.chance(1, 3) => self.change_presence(i),
            6..=7 => self.write(i, 0)?,
            _ => {
                let object = self.rng.index(LOG);
                self.write(i, object)?;
            }
        }
        self.consume(i, true);
        self.observe(i)
    }

    /// Writes, and often waits for copies.
    fn write(&mut self, i: NodeIndex, object: Object) -> Checked {
        if !self.is_open(i, object) {
            return Ok(());
        }
        let written = if object == LOG { self.append(i) } else { self.change(i, object) };
        self.observe(i)?;
        match written {
            Some((dot, is_secret)) if self.is_open(i, object) && self.rng.chance(1, 2) => {
                self.begin_wait(i, object, dot, is_secret)
            }
            _ => Ok(()),
        }
    }

    /// Lets time pass, and checks each member after each of its turns.
    fn pass(&mut self, time: Duration) -> Checked {
        let end = self.world.now().mono + time;
        while let Some(step) = self.world.step(end) {
            // A voter's storage thread can lose power between two turns.
            let has_crashed = |&i: &NodeIndex| {
                matches!(self.machines[i].state, State::Running | State::Leaving) && !self.world.is_up(i)
            };
            let node = step.node.or_else(|| (0..self.machines.len()).find(has_crashed));
            node.map_or(Ok(()), |i| self.observe(i))?;
        }
        Ok(())
    }

    fn observe(&mut self, i: NodeIndex) -> Checked {
        if !matches!(self.machines[i].state, State::Running | State::Leaving) {
            return Ok(());
        }
        (0..self.machines.len()).for_each(|any| self.follow_heirs(any));
        self.violation.take().map_or(Ok(()), Err)?;
        let told = self.world.take_told(i);
        told.warnings.iter().for_each(|warning| self.note(i, warning));
        if self.plan.is_signed && self.world.engine(i).counters().forgeries_refused > 0 {
            let warning = self.world.events(i).last().map(|(_, event)| &event.text);
            return Err(format!("n{i} has rejected the data of an honest member: {warning:?}"));
        }
        if !self.world.is_up(i) {
            self.count("power lost in a write");
            self.machines[i].lockers = Default::default();
            // It may have acknowledged these writes earlier in its last turn.
            for object in 0..OBJECTS {
                let known = self.known(i, object).cloned().unwrap_or_default();
                self.machines[i].has_had[object].join(&known);
            }
            self.on_down(i);
            return Ok(());
        }
        for object in 0..OBJECTS {
            self.follow_knowledge(i, object)?;
        }
        self.claims.check(&self.world, i).map_err(|text| format!("n{i} {text}"))?;
        self.check_early_writes(i)?;
        self.check_hand_overs(i)?;
        told.confirmed.into_iter().try_for_each(|(id, wait)| self.on_confirmed(i, id, wait))
    }

    /// Notes what a replica has, which within one opening only grows.
    fn follow_knowledge(&mut self, i: NodeIndex, object: Object) -> Checked {
        let before = &self.machines[i].knows[object];
        let Some(known) = self.known(i, object).filter(|&known| known != before).cloned() else { return Ok(()) };
        if !known.covers_all(before) && !self.world.session(i, self.ids[object]).is_some_and(|it| it.is_parked()) {
            return Err(format!("n{i} has lost writes of object {object} while it was open"));
        }
        if object == LOG {
            self.check_batches(i, &known)?;
            if let Some(log) = self.world.event_log(i, self.ids[LOG]).filter(|_| self.machines[i].is_failing) {
                self.machines[i].removed.join(log.floor());
            }
        }
        self.trace = mix(self.trace ^ known.fingerprint() ^ self.world.now().mono.as_nanos());
        self.machines[i].has_had[object].join(&known);
        self.machines[i].knows[object] = known;
        Ok(())
    }

    fn known(&self, i: NodeIndex, object: Object) -> Option<&VersionVector> {
        match object {
            LOG => Some(self.world.event_log(i, self.ids[LOG])?.known()),
            _ => Some(self.world.replica(i, self.ids[object])?.known().common()),
        }
    }

    /// After the faults, all members must get the same data and the same replica set, and their readers must catch up.
    fn converge(&mut self) -> Checked {
        let began = self.world.now().mono;
        let (mut end, mut has_marker) = (began + CONVERGENCE, false);
        loop {
            if self.plan.has_root && self.world.live(0) == 1 {
                end = self.world.now().mono.min(began + HEALING) + CONVERGENCE;
            }
            self.pass(Duration::from_millis(500))?;
            for _ in 0..50 {
                if self.unconsumed(0).is_none() {
                    break;
                }
                self.running().into_iter().for_each(|i| self.consume(i, false));
                self.pass(Duration::from_millis(4))?;
            }
            self.forget_departed();

            let mut obstacle = self.disagreement();
            if obstacle.is_none() && !core::mem::replace(&mut has_marker, true) {
                // A reader of a compacted log reports a gap only before the next event.
                self.append_marker(0);
                continue;
            }
            for i in self.running() {
                self.read_all(i)?;
                obstacle = obstacle.or_else(|| self.unread(i)).or_else(|| self.unconsumed(i));
            }
            match obstacle {
                None => return self.running().into_iter().try_for_each(|i| self.check_converged(i)),
                Some(text) if self.world.now().mono >= end => return Err(format!("no convergence: {text}")),
                Some(_) => {}
            }
        }
    }

    fn disagreement(&self) -> Option<String> {
        let running = self.running();
        for (&i, object) in running.iter().flat_map(|i| (0..OBJECTS).map(move |object| (i, object))) {
            let Some(session) = self.world.session(i, self.ids[object]) else {
                return Some(format!("n{i} could not open object {object}"));
            };
            let (replicas, id) = (&session.acks().replicas, self.ids[object]);
            let entries = |i| self.world.replica(i, id).map(|replica| replica.entries().fingerprint());
            if replicas.others() != Some(running.len() - 1) || !replicas.missing().is_empty() {
                let (others, missing) = (replicas.others(), replicas.missing());
                return Some(format!(
                    "n{i} counts {others:?} other replicas of object {object}, and misses {missing:?}"
                ));
            }
            if !session.replica.is_complete() || self.known(i, object) != self.known(0, object) {
                return Some(format!("n{i} and n0 know different writes of object {object}"));
            }
            if entries(i) != entries(0) {
                return Some(format!("n{i} and n0 have different entries in object {object}"));
            }
            if self.world.replica(i, id).is_some_and(collections::has_ttl) {
                return Some(format!("n{i} has not deleted the expired values of object {object}"));
            }
        }
        running.into_iter().find_map(|i| self.wrong_presence(i))
    }

    /// A broadcast of many packets shares the links with the data, and arrives once and intact.
    fn check_large_broadcast(&mut self) -> Checked {
        if !self.plan.has_large_writes {
            return Ok(());
        }
        let data: Vec<u8> = (0..LARGE_BROADCAST).map(|_| self.rng.next_u64() as u8).collect();
        self.world.set_network(Network::lossy(0.05)).map_err(|error| error.text)?;
        self.world.broadcast(0, "large", &data).map_err(|error| error.text)?;
        self.work_for(Duration::from_secs(1))?;
        self.pass(Duration::from_secs(20))?;
        for i in self.running().into_iter().skip(1) {
            let got: Vec<_> = self.world.messages(i).iter().map(|(_, message)| message.body.data() == data).collect();
            if got != vec![true] {
                return Err(format!("n{i} did not get a large broadcast once and intact: {got:?}"));
            }
        }
        self.count("large broadcast");
        Ok(())
    }

    fn running(&self) -> Vec<NodeIndex> {
        (0..self.machines.len()).filter(|&i| self.machines[i].state == State::Running).collect()
    }

    fn pick(&mut self, is_fit: impl Fn(&Machine) -> bool) -> Option<NodeIndex> {
        let fit: Vec<_> = (0..self.machines.len()).filter(|&i| is_fit(&self.machines[i])).collect();
        (!fit.is_empty()).then(|| fit[self.rng.index(fit.len())])
    }

    fn count(&mut self, what: &str) {
        *self.counts.entry(what.into()).or_default() += 1;
    }

    fn note(&mut self, i: NodeIndex, text: &str) {
        self.story.push(format!("{} n{i}: {text}", self.time()));
    }

    fn time(&self) -> String {
        format!("{:.3}s", self.world.now().mono.as_nanos() as f64 / 1e9)
    }
}
