//! Rules that must hold at every moment, whatever happens to a cluster. Small checks look at a node after each of its
//! turns.
//!
//! | rule | what it promises |
//! |---|---|
//! | monotone | What a node lists under a name never goes back to an earlier run, a lower epoch or a lower incarnation. |
//! | owner | No node knows a run in a higher incarnation than the run gave itself. The same holds for epochs, except the one that a run got because of an earlier run of its name. |
//! | transition | Within a run, no member dies unsuspected. A suspected or dead member is alive again only in a higher incarnation, and a member that left never is. |
//! | foreign | A listed member is, or was, a node of this world and cluster, with that name and at that address. |
//! | twice | No name is listed twice. |
//! | own | A node lists itself, alive until it leaves. |
//! | story | The events add up to the view. |
//! | memory | Nothing that has a bound exceeds it. |
//! | traffic | A node sends no more than its configuration and its input allow. |
//! | queue | Nothing piles up in the simulated network. |
//! | once | A broadcast is delivered once, as it was sent, and only if it was sent. |
//!
//! The checks see every event, so they also see what was true for only a moment within a turn. [`swarm`](crate::swarm)
//! adds the rules for messages, queries and streams, and those for the end of a run.

mod history;
mod runs;
#[cfg(test)]
mod tests;
mod traffic;

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use self::history::History;
use self::runs::Runs;
pub use self::traffic::allowed;
use self::traffic::{ClusterTraffic, NodeTraffic};
use crate::{NodeIndex, World};
use bruit_proto::id::{NodeName, RunId};
use bruit_proto::time::{Duration, Instant};

macro_rules! rules {
    ($($rule:ident = $name:literal;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Rule { $($rule,)* }

        impl Rule {
            pub const ALL: &'static [Rule] = &[$(Rule::$rule),*];

            pub const fn name(self) -> &'static str {
                match self { $(Rule::$rule => $name,)* }
            }
        }
    };
}

rules! {
    Monotone = "monotone";
    Owner = "owner";
    Transition = "transition";
    Foreign = "foreign";
    Twice = "twice";
    Own = "own";
    Story = "story";
    Memory = "memory";
    Traffic = "traffic";
    Queue = "queue";
    Once = "once";
    // Only in a swarm.
    Messages = "messages";
    Queries = "queries";
    Streams = "streams";
    Collections = "collections";
    Claims = "claims";
    // At the end of a run of a swarm.
    Agreement = "agreement";
    Delivered = "delivered";
    FalseDeath = "false death";
    Peace = "peace";
    Repeatable = "repeatable";
}

/// A broken rule: when, at which node, and how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub rule: Rule,
    /// Since the world began.
    pub at: Duration,
    pub node: Option<NodeName>,
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = self.node.as_ref().map_or("", |name| &**name);
        write!(f, "{} broken at {:.3} s by {node}: {}", self.rule.name(), self.at.as_secs_f64(), self.what)
    }
}

/// The broken rule, and how it was broken.
type Check = Result<(), (Rule, String)>;

/// All checks, and what they remember. Call [`after`](Checks::after) after each turn.
#[derive(Default)]
pub struct Checks {
    runs: Runs,
    nodes: Vec<Observer>,
    traffic: ClusterTraffic,
    began: Option<Instant>,
}

/// What is remembered of a node in its present run.
struct Observer {
    run: RunId,
    /// How many of its events were read.
    read: usize,
    /// The version of the last view that was checked.
    version: Option<u64>,
    history: History,
    traffic: NodeTraffic,
}

impl Checks {
    /// The most packets that were sent in a second, per node.
    pub fn busiest(&self) -> u64 {
        self.traffic.most
    }

    /// To be called after `i` had a turn, and after it was started.
    pub fn after(&mut self, world: &mut World, i: NodeIndex) -> Result<(), Violation> {
        let began = *self.began.get_or_insert(world.now().mono);
        self.check(world, i).map_err(|(rule, what)| {
            let at = world.now().mono.since(began);
            Violation { rule, at, node: Some(world.name(i).clone()), what }
        })
    }

    fn check(&mut self, world: &mut World, i: NodeIndex) -> Check {
        while self.nodes.len() <= i {
            let next = self.nodes.len();
            self.nodes.push(Observer::new(world, next));
        }
        if self.nodes[i].run != world.run_id(i) || self.nodes[i].version.is_none() {
            self.runs.add(world, i);
            self.nodes[i] = Observer::new(world, i);
        }
        let node = &mut self.nodes[i];
        let version = world.engine(i).view_version();
        if node.version != Some(version) || node.read != world.events(i).len() {
            node.version = Some(version);
            let view = world.view(i);
            self.runs.update(view.local())?;
            for (_, event) in &world.events(i)[node.read..] {
                node.history.check_event(&mut self.runs, world.config(i), event)?;
            }
            node.read = world.events(i).len();
            node.history.check_view(&mut self.runs, world.config(i), &view)?;
        }
        check_memory(world, i)?;
        node.traffic.check(world, i)?;
        self.traffic.check(world)?;
        check_queues(world, i)
    }
}

impl Observer {
    fn new(world: &World, i: NodeIndex) -> Observer {
        Observer {
            run: world.run_id(i),
            read: world.events(i).len(),
            version: None,
            history: History::default(),
            traffic: NodeTraffic::new(world, i),
        }
    }
}

/// Every table, queue and list of the engine is within its bound.
fn check_memory(world: &World, i: NodeIndex) -> Check {
    match world.engine(i).loads().into_iter().find(|load| load.len > load.max) {
        Some(load) => Err((Rule::Memory, format!("{} {}: at most {} are allowed", load.len, load.name, load.max))),
        None => Ok(()),
    }
}

/// Entries of the world's queue, per node. Nobody derived it: 20,000 seeds need at most a tenth of it.
const PENDING_MAX: usize = 2_000;

/// Packets that wait to be read by one node, for each node that sends. Nobody derived it: 20,000 seeds need at most
/// 400, when all nodes send by stream to one that is stopped.
const HELD_MAX: usize = 1_000;

fn check_queues(world: &World, i: NodeIndex) -> Check {
    let pending = world.pending();
    if pending > PENDING_MAX * world.len() {
        return Err((Rule::Queue, format!("{pending} entries wait in the world's queue")));
    }
    let (held, most) = (world.held(i), world.receive_queue + HELD_MAX * world.len());
    if held > most {
        return Err((Rule::Queue, format!("{held} packets wait to be read")));
    }
    Ok(())
}
