//! Scenarios: an initial topology, followed by phases with their own network, faults and workload.
//!
//! ```text
//!  nodes start          form                  phase 1            phase 2
//!  ├──────────────────────┼───────────────────────┼──────────────────┤
//!   topology: the seeds    until all agree          network, faults and work of a phase begin and end with it;
//!   of each node           (or it is left out)      a killed node stays down until it is restarted
//! ```
//!
//! A [`Scenario`] is plain data, and [`Scenario::validate`] checks it. It can also be written as text
//! ([`Scenario::parse`]). [`Scenario::run`] runs one trial for each seed, and returns one [`Report`](crate::Report) for
//! all of them.
//!
//! ```
//! use bruit_sim::{Fault, Network, Phase, Run, Scenario, Until, Who};
//! use core::time::Duration;
//!
//! let mut scenario = Scenario::new("a crash under loss", 20);
//! scenario.network = Network::lossy(0.1);
//! scenario.phases.push(Phase {
//!     faults: vec![Fault::Kill(Who::Some(1))],
//!     until: Some(Until::Agree),
//!     ..Phase::new("crash", Duration::from_secs(60))
//! });
//! let report = scenario.run(&Run { trials: Some(3), ..Run::default() })?;
//! assert_eq!(report.success_rate(), 1.0);
//! println!("{report}");
//! # Ok::<(), bruit_proto::Error>(())
//! ```

use alloc::borrow::ToOwned;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use crate::faulty_network::{Loss, Network};
use bruit_proto::broadcast::flow::limit;
use bruit_proto::config::Config;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;
use bruit_proto::message::Body;
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;

/// The most nodes of a scenario, including those that join later. There are no more addresses.
const NODES_MAX: usize = 1_000_000;

/// The most metadata updates in a second. Each one takes real time, although it takes no virtual time.
const UPDATES_MAX: f64 = 1e6;

#[derive(Clone, Debug, PartialEq)]
pub struct Scenario {
    pub title: String,
    /// The initial number of nodes.
    pub nodes: usize,
    /// The names of the first nodes. The rest are named `n` plus their index.
    pub names: Vec<String>,
    /// The configuration of every node. The scenario sets their names, addresses and seeds.
    pub config: Config,
    pub topology: Topology,
    pub network: Network,
    /// Whether packets go through the real envelope, which takes about ten times as long.
    pub sealed: bool,
    /// The time allowed for the cluster to form before the first phase. Zero starts the first phase immediately.
    pub form: Duration,
    /// The interval between staleness samples of the member tables. Zero disables sampling.
    pub sample: Duration,
    /// The size of the values that `tell` and `updates` write, and of broadcasts, in bytes.
    pub payload: usize,
    pub phases: Vec<Phase>,
    /// The default number of trials in a run.
    pub trials: usize,
    pub seed: u64,
}

/// The seeds that each node starts with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topology {
    /// Every node already lists all others.
    Full,
    /// The first node is the seed of all others, and has no seed itself.
    One,
    /// The first node is the seed of all others, and they are its seeds.
    Star,
    /// The nodes form a line, and each has its neighbours as seeds.
    Line,
    /// Like `Line`, with the last node a neighbour of the first.
    Ring,
    /// Each node has this many random seeds.
    Random(usize),
    /// No node has a seed.
    None,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Phase {
    pub name: String,
    /// The length of the phase. With `until` it is a timeout: the phase ends once the condition holds, and the trial
    /// fails if it never does.
    pub duration: Duration,
    pub until: Option<Until>,
    /// Replaces the scenario's network during the phase.
    pub network: Option<Network>,
    /// The faults to inject at the start of the phase, in order.
    pub faults: Vec<Fault>,
    /// Metadata updates per second across the cluster, at random times and on random nodes.
    pub updates: f64,
    /// The nodes that change a metadata key at the start of the phase. The report shows how the change propagates.
    pub tell: Option<Who>,
    /// The nodes that broadcast at the start of the phase. The report shows how the broadcasts propagate.
    pub publish: Option<Who>,
    /// How many broadcasts each of them sends at once.
    pub messages: usize,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Until {
    /// All running nodes list exactly each other, and suspect none.
    Agree,
    /// All metadata changes ([`Phase::tell`]) and broadcasts ([`Phase::publish`]) of this and earlier phases have
    /// reached this fraction of the running nodes.
    Reach(f64),
}

/// Selects nodes. A count or a fraction picks at random among the nodes that the fault applies to and that have no
/// other fault.
#[derive(Clone, Debug, PartialEq)]
pub enum Who {
    Some(usize),
    /// A fraction of the running nodes, rounded up.
    Share(f64),
    Named(Vec<String>),
    All,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Fault {
    /// `kill -9`: the machine stays up and reports the port as closed.
    Kill(Who),
    /// A power failure: the machine does not respond at all.
    PowerOff(Who),
    /// Restarts nodes that are down, with their old names and no state.
    Restart(Who),
    Leave(Who),
    /// Starts this many new nodes, each with three running nodes as seeds.
    Join(usize),
    /// SIGSTOP. This and all following faults end with the phase.
    Pause(Who),
    /// Sends and receives block while timers keep running (Lifeguard §V).
    Block(Who),
    /// The nodes take this long to process each input.
    Slow(Who, Duration),
    /// Additional loss for datagrams to these nodes.
    Ingress(Who, Loss),
    /// Additional loss for datagrams from these nodes.
    Egress(Who, Loss),
    /// The nodes alternate between dropping and receiving all incoming traffic (Rapid §7).
    FlipFlop {
        who: Who,
        deaf: Duration,
        well: Duration,
    },
    /// A one-way partition: nothing from the first group reaches the second.
    Cut {
        from: Who,
        to: Who,
    },
    /// Partitions the network into these sides. Unlisted nodes form one more side.
    Partition(Vec<Who>),
}

impl Scenario {
    /// A scenario without phases. The nodes have default options, and the first one is the seed of all others.
    pub fn new(title: &str, nodes: usize) -> Scenario {
        Scenario {
            title: title.to_owned(),
            nodes,
            names: Vec::new(),
            config: Config::new(),
            topology: Topology::One,
            network: Network::default(),
            sealed: false,
            form: Duration::from_secs(60),
            sample: Duration::from_secs(1),
            payload: 16,
            phases: Vec::new(),
            trials: 10,
            seed: 1,
        }
    }

    /// Validates the scenario. Returns `E_INVALID` or the errors of [`Config::validate`]; the message names the setting
    /// to change.
    pub fn validate(&self) -> Result<()> {
        let invalid = |text: String| Err(Error::new(Code::Invalid, text));
        if self.nodes == 0 {
            return invalid("nodes = 0: expected at least 1".into());
        }
        if self.all() > NODES_MAX {
            return invalid(format!("{} nodes, including those that join: expected at most {NODES_MAX}", self.all()));
        }
        if self.trials == 0 {
            return invalid("trials = 0: expected at least 1".into());
        }
        if self.names.len() > self.nodes {
            return invalid(format!(
                "names has {} names: expected at most {}, one for each node",
                self.names.len(),
                self.nodes
            ));
        }
        let mut names = BTreeSet::new();
        for i in 0..self.all() {
            let name = self.name(i);
            NodeName::new(&name)?;
            if let Some(twice) = names.replace(name) {
                return invalid(format!("two nodes are called {twice:?}"));
            }
        }
        if let Topology::Random(0) = self.topology {
            return invalid("topology = random 0: expected at least 1 node as a seed".into());
        }
        self.network.validate()?;
        // The simulated nodes use no real network, so they need no key.
        let mut config = self.config.clone();
        config.insecure_plaintext = true;
        config.validate()?;
        let meta_max = config.meta_max;
        if self.payload > meta_max / 4 {
            return invalid(format!("payload = {}: expected at most a quarter of meta_max = {meta_max}", self.payload));
        }
        let (mut phases, mut told) = (BTreeSet::new(), false);
        for phase in &self.phases {
            let refuse = |e: Error| Error { text: format!("phase {:?}: {}", phase.name, e.text), ..e };
            if !phases.insert(&phase.name) || phase.name == FORM {
                return invalid(format!("phase {:?}: there is another one of that name", phase.name));
            }
            told |= phase.tell.is_some() || phase.publish.is_some();
            self.check(phase, told, &names).map_err(refuse)?;
        }
        Ok(())
    }

    fn check(&self, phase: &Phase, told: bool, names: &BTreeSet<String>) -> Result<()> {
        let invalid = |text: String| Err(Error::new(Code::Invalid, text));
        if phase.name.is_empty() || phase.name.chars().any(char::is_control) {
            return invalid("expected a name without control characters".into());
        }
        if phase.duration.is_zero() {
            return invalid("for = 0: expected how long the phase lasts".into());
        }
        if !(0.0..=UPDATES_MAX).contains(&phase.updates) {
            return invalid(format!("updates = {}: expected 0 to {UPDATES_MAX} a second", phase.updates));
        }
        if phase.messages == 0 {
            return invalid("messages = 0: expected at least 1".into());
        }
        // As `Engine::broadcast_many` checks it.
        let (len, room) = (self.message()?.len(), limit(&self.config));
        if phase.publish.is_some() && len.saturating_mul(phase.messages - 1) >= room {
            let most = (room - 1) / len + 1;
            return invalid(format!(
                "messages = {}: expected at most {most} at once with this payload, link_queue and broadcast_window",
                phase.messages
            ));
        }
        phase.network.map_or(Ok(()), |network| network.validate())?;
        if let Some(Until::Reach(share)) = phase.until {
            if !(share > 0.0 && share <= 1.0) {
                return invalid(format!("until = reach {share}: expected a share above 0, up to 1"));
            }
            if !told {
                return invalid(format!(
                    "until = reach {share}: nothing is told: expected tell = 1 or publish = 1 in this phase or an earlier one"
                ));
            }
        }
        let (whos, losses): (Vec<&Who>, Vec<Loss>) =
            phase.faults.iter().fold(Default::default(), |(mut w, mut l), f| {
                w.extend(f.whos());
                l.extend(f.loss());
                (w, l)
            });
        losses.iter().try_for_each(Loss::validate)?;
        for who in whos.into_iter().chain(&phase.tell).chain(&phase.publish) {
            match who {
                Who::Some(0) => return invalid("0 nodes: expected at least 1; otherwise remove the line".into()),
                Who::Some(n) if *n > names.len() => {
                    return invalid(format!("{n} nodes: there are {}", names.len()));
                }
                Who::Share(share) if !(*share > 0.0 && *share <= 1.0) => {
                    return invalid(format!("{share}: expected a share above 0, up to 1"));
                }
                Who::Named(named) => {
                    if let Some(nobody) = named.iter().find(|name| !names.contains(*name)) {
                        return invalid(format!("no node is called {nobody:?}"));
                    }
                }
                _ => {}
            }
        }
        for fault in &phase.faults {
            match fault {
                Fault::Join(0) => return invalid("join = 0: expected at least 1; otherwise remove the line".into()),
                Fault::FlipFlop { deaf, well, .. } if deaf.is_zero() || well.is_zero() => {
                    return invalid("flip_flop: expected two times above 0".into());
                }
                Fault::Partition(sides) if sides.is_empty() => {
                    return invalid("partition: expected at least one side".into());
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// What nodes publish.
    pub(super) fn message(&self) -> Result<Body> {
        Body::new("sim", &alloc::vec![b'.'; self.payload])
    }

    /// How many nodes there are in the end, including those that join.
    pub(super) fn all(&self) -> usize {
        let joins = self.phases.iter().flat_map(|phase| &phase.faults);
        joins.fold(self.nodes, |n, fault| n.saturating_add(if let Fault::Join(more) = fault { *more } else { 0 }))
    }

    pub(super) fn name(&self, i: usize) -> String {
        self.names.get(i).cloned().unwrap_or_else(|| format!("n{i}"))
    }
}

impl Topology {
    /// Which of `n` nodes are the seeds of the i-th one.
    pub(super) fn seeds(self, i: usize, n: usize, rng: &mut Rng) -> Vec<usize> {
        match self {
            Topology::Full | Topology::None => Vec::new(),
            Topology::One => {
                if i == 0 {
                    Vec::new()
                } else {
                    alloc::vec![0]
                }
            }
            Topology::Star => {
                if i == 0 {
                    (1..n).collect()
                } else {
                    alloc::vec![0]
                }
            }
            Topology::Line => [i.checked_sub(1), Some(i + 1).filter(|&next| next < n)].into_iter().flatten().collect(),
            Topology::Ring => {
                let both = BTreeSet::from([(i + n - 1) % n, (i + 1) % n]);
                both.into_iter().filter(|&j| j != i).collect()
            }
            Topology::Random(k) => {
                let mut known = BTreeSet::new();
                while known.len() < k.min(n - 1) {
                    let j = rng.index(n);
                    if j != i {
                        known.insert(j);
                    }
                }
                known.into_iter().collect()
            }
        }
    }
}

/// The name of the time before the first phase.
pub(super) const FORM: &str = "form";

impl Phase {
    /// Creates a phase without faults or workload.
    pub fn new(name: &str, duration: Duration) -> Phase {
        Phase {
            name: name.to_string(),
            duration,
            until: None,
            network: None,
            faults: Vec::new(),
            updates: 0.0,
            tell: None,
            publish: None,
            messages: 1,
        }
    }
}

impl Fault {
    fn whos(&self) -> Vec<&Who> {
        match self {
            Fault::Kill(who)
            | Fault::PowerOff(who)
            | Fault::Restart(who)
            | Fault::Leave(who)
            | Fault::Pause(who)
            | Fault::Block(who)
            | Fault::Slow(who, _)
            | Fault::Ingress(who, _)
            | Fault::Egress(who, _)
            | Fault::FlipFlop { who, .. } => alloc::vec![who],
            Fault::Cut { from, to } => alloc::vec![from, to],
            Fault::Partition(sides) => sides.iter().collect(),
            Fault::Join(_) => Vec::new(),
        }
    }

    fn loss(&self) -> Option<Loss> {
        match self {
            Fault::Ingress(_, loss) | Fault::Egress(_, loss) => Some(*loss),
            _ => None,
        }
    }
}
