//! Random clusters with random faults, and the rules that must hold all the same. Each run follows from its seed.
//!
//! ```text
//!   draw ──► faults of the plan ──► heal: all, or a core ──► agreement, within a bound ──► peace, for a minute
//!            └─────────────── checks after every turn (`check`) ──────────────────────────────────┘
//! ```
//!
//! Healing only a core, while the other members keep their faults, is TigerBeetle's idea: if everything is healed, the
//! run does not show what one member with half a link does to the others. `examples/swarm.rs` runs many seeds, and
//! docs/design/testing.md explains the rules.

mod actions;
mod agreement;
mod broadcasts;
pub mod cache;
mod claims;
mod collections;
mod coverage;
pub mod data;
mod draw;
mod faults;
mod inject;
mod messages;
mod peace;
mod plan;
mod queries;
mod shrink;
pub mod stores;
mod streams;

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

pub use actions::{Action, Net, Who};
pub use broadcasts::BroadcastKind;
pub use coverage::{Coverage, EXEMPT, Moment, Point};
pub use faults::Fault;
pub use messages::MessageKind;
pub use plan::{Clocks, Heal, LastingFault, Plan, Sealing};
pub use queries::{Query, Receivers};
pub use shrink::shrink;

use crate::check::{Checks, Rule, Violation};
use crate::transcript::Transcript;
use crate::world::Happening;
use crate::{NodeIndex, World};
use bruit_proto::config::Config;
use bruit_proto::engine::Mutant;
use bruit_proto::id::RunId;
use bruit_proto::rng::mix;
use bruit_proto::time::{Duration, Instant};
use bruit_proto::view::EventKind;

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    pub seed: u64,
    /// Equal runs have equal traces.
    pub trace: u64,
    pub violation: Option<Violation>,
    pub coverage: Coverage,
    pub steps: u64,
    pub simulated: Duration,
    /// How long it took after the end of the faults until all agreed, and how long it was allowed to take.
    pub agreed: Option<(Duration, Duration)>,
    /// The most packets that were sent in a second, per node.
    pub busiest: u64,
}

/// Runs a plan. Equal plans have equal outcomes.
pub fn run(plan: &Plan) -> Outcome {
    run_with(plan, None)
}

/// Runs a plan with engines that all break a rule. The checks must notice it.
pub fn run_with(plan: &Plan, mutant: Option<Mutant>) -> Outcome {
    let mut swarm = Swarm::new(plan, mutant);
    let violation = swarm.run().err();
    swarm.outcome(violation)
}

/// Runs a plan twice, and checks that both runs are equal.
pub fn run_twice(plan: &Plan) -> Outcome {
    let (first, mut second) = (run(plan), run(plan));
    if first.violation.is_none() && first.trace != second.trace {
        let what = format!("its trace is {:016x} and then {:016x}", first.trace, second.trace);
        second.violation = Some(Violation { rule: Rule::Repeatable, at: second.simulated, node: None, what });
    }
    second
}

/// The whole run as text, packet by packet.
pub fn transcript(plan: &Plan) -> String {
    let mut swarm = Swarm::new(plan, None);
    swarm.transcript = Some(Transcript::of(&mut swarm.world));
    let end = swarm.run().err();
    let end = end.map_or("all rules hold".to_string(), |violation| violation.to_string());
    swarm.note(|| end);
    let Swarm { mut world, transcript, .. } = swarm;
    transcript.map_or(String::new(), |mut transcript| transcript.text(&mut world, true))
}

struct Swarm<'a> {
    plan: &'a Plan,
    config: Config,
    world: World,
    checks: Checks,
    began: Instant,
    /// Members by their number. The first one is the seed of all others.
    ours: Vec<NodeIndex>,
    /// Further nodes with the name of a member.
    namesakes: Vec<NodeIndex>,
    /// Nodes that the members refuse.
    outsiders: Vec<NodeIndex>,
    spare_addresses: usize,
    /// Changes of metadata, which give each value its content.
    writes: u64,
    broadcasts: broadcasts::Broadcasts,
    messages: messages::Messages,
    queries: queries::Queries,
    streams: streams::Streams,
    collections: collections::Collections,
    claims: claims::Claims,
    coverage: Coverage,
    transcript: Option<Transcript>,
    /// By node: how many events were read, and which runs the node has forgotten.
    read: Vec<(usize, Vec<RunId>)>,
    agreed: Option<(Duration, Duration)>,
}

/// Addresses from this number on belong to no node at the start.
const SPARE: usize = 1_000;

impl<'a> Swarm<'a> {
    fn new(plan: &'a Plan, mutant: Option<Mutant>) -> Swarm<'a> {
        let mut world = World::new(plan.seed);
        world.sealed = plan.sealing != Sealing::None;
        world.mutant = mutant;
        world.judges = Some(broadcasts::validators());
        world.doorkeeper = Some(|joiner| Some((Ok(()), Duration::from_millis(joiner.name.len() as u64 * 20))));
        world.log = Some(Vec::new());
        Swarm {
            plan,
            config: plan.config(),
            began: world.now().mono,
            world,
            checks: Checks::default(),
            ours: Vec::new(),
            namesakes: Vec::new(),
            outsiders: Vec::new(),
            spare_addresses: SPARE,
            writes: 0,
            broadcasts: broadcasts::Broadcasts::default(),
            messages: messages::Messages::default(),
            queries: queries::Queries::default(),
            streams: streams::Streams::default(),
            collections: collections::Collections::default(),
            claims: claims::Claims::new(plan.faults.contains(&Fault::ClockBack)),
            coverage: Coverage::default(),
            transcript: None,
            read: Vec::new(),
            agreed: None,
        }
    }

    fn run(&mut self) -> Result<(), Violation> {
        self.plan.faults.iter().for_each(|&fault| self.coverage.hit(Point::Fault(fault)));
        for _ in 0..self.plan.n {
            self.add_member();
        }
        self.check_all()?;
        for &(at, action) in &self.plan.actions {
            self.run_until(self.began + at)?;
            self.note(|| format!("{action:?}"));
            self.inject(action);
            self.check_all()?;
        }
        self.run_until(self.began + self.plan.chaos)?;
        let heal = &self.plan.heal;
        self.note(|| format!("heal {heal:?}"));
        self.heal();
        self.check_all()?;
        // Packets that left before the healing can still be late or damaged.
        self.run_until(self.world.last_arrival())?;
        self.check_agreement()?;
        self.check_peace()
    }

    fn run_until(&mut self, end: Instant) -> Result<(), Violation> {
        while let Some(step) = self.world.step(end) {
            if let Some(i) = step.node {
                self.check(i)?;
            }
        }
        Ok(())
    }

    fn check_all(&mut self) -> Result<(), Violation> {
        (0..self.world.len()).try_for_each(|i| self.check(i))
    }

    /// Checks what node `i` did in its last turn.
    fn check(&mut self, i: NodeIndex) -> Result<(), Violation> {
        if self.world.is_up(i) {
            self.checks.after(&mut self.world, i)?;
        }
        if let Err(what) = self.messages.check(&self.world, i) {
            return Err(self.violation(Rule::Messages, Some(i), what));
        }
        if let Err(what) = self.queries.check(&self.world, i) {
            return Err(self.violation(Rule::Queries, Some(i), what));
        }
        if let Err(what) = self.streams.check(&mut self.world, i) {
            return Err(self.violation(Rule::Streams, Some(i), what));
        }
        if let Err(what) = self.claims.check(&self.world, i) {
            return Err(self.violation(Rule::Claims, Some(i), what));
        }
        self.read_log();
        if let Some(what) = self.broadcasts.check(&self.world, i) {
            return Err(self.violation(Rule::Once, Some(i), what));
        }
        self.read_events(i);
        Ok(())
    }

    fn read_events(&mut self, i: NodeIndex) {
        if self.read.len() <= i {
            self.read.resize(i + 1, (0, Vec::new()));
        }
        let (read, forgotten) = &mut self.read[i];
        if *read == self.world.events(i).len() {
            return;
        }
        let mut left = false;
        for (_, event) in &self.world.events(i)[*read..] {
            self.coverage.on_event(event, forgotten);
            match (event.kind, &event.member) {
                (EventKind::Forgotten, Some(member)) => forgotten.push(member.run),
                (EventKind::LeaveDone, _) => left = true,
                _ => {}
            }
        }
        *read = self.world.events(i).len();
        // Half of the programs end after they have left. The others stay, and send nothing any more.
        if left && mix(self.plan.seed ^ i as u64).is_multiple_of(2) {
            self.stop(i);
        }
    }

    fn read_log(&mut self) {
        let mut log = self.world.log.replace(Vec::new()).unwrap_or_default();
        for (at, happening) in log.drain(..) {
            if let Happening::Packet(letter) = &happening {
                self.coverage.on_packet(letter);
            }
            if let Some(transcript) = &mut self.transcript {
                transcript.add(&self.world, at, happening);
            }
        }
        self.world.log = Some(log);
    }

    fn note(&mut self, text: impl FnOnce() -> String) {
        if let Some(transcript) = &mut self.transcript {
            transcript.note(&mut self.world, &text());
        }
    }

    fn violation(&self, rule: Rule, node: Option<NodeIndex>, what: String) -> Violation {
        let at = self.world.now().mono.since(self.began);
        Violation { rule, at, node: node.map(|i| self.world.name(i).clone()), what }
    }

    fn outcome(mut self, violation: Option<Violation>) -> Outcome {
        for i in 0..self.world.len() {
            self.coverage.on_counters(self.world.engine(i).counters());
        }
        for (i, &n) in self.world.rejects().iter().enumerate() {
            if n > 0 {
                self.coverage.hit(Point::Reject(i));
            }
        }
        if self.streams.is_any_complete() {
            self.coverage.hit(Point::Moment(Moment::StreamComplete));
        }
        if self.claims.is_any_granted() {
            self.coverage.hit(Point::Moment(Moment::Locked));
        }
        if self.world.overflowed() > 0 {
            self.coverage.hit(Point::Moment(Moment::Overflowed));
        }
        Outcome {
            seed: self.plan.seed,
            trace: self.world.trace(),
            violation,
            coverage: self.coverage,
            steps: self.world.steps(),
            simulated: self.world.now().mono.since(self.began),
            agreed: self.agreed,
            busiest: self.checks.busiest(),
        }
    }
}
