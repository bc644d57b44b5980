//! Runs one trial: it steps the world through the phases, and does what is planned in between.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::sync::atomic::{AtomicBool, Ordering};

use super::observe::{GRACE, News, OBSERVERS, OpenDetection, SpreadingNews};
use super::{Passed, Stopped, Tell, Trial};
use crate::faulty_network::{Loss, Network, unit};
use crate::scenario::{Phase, Scenario, Topology, Who};
use crate::world::{NodeIndex, World};
use bruit_proto::error::Result;
use bruit_proto::id::NodeName;
use bruit_proto::rng::{Rng, mix};
use bruit_proto::time::{Duration, Instant};

/// Time between two checks of a phase's condition.
const CONDITION_INTERVAL: Duration = Duration::from_millis(1);

/// Steps between two checks whether the caller has stopped the run.
const STEPS_PER_STOP_CHECK: u32 = 4096;

/// Keys of the metadata that nodes write: news whose spreading is measured, and ordinary updates.
pub(super) const NEWS_KEY: &str = "sim.tell";
pub(super) const UPDATE_KEY: &str = "sim.update";

pub(super) struct Runner<'a> {
    pub(super) scenario: &'a Scenario,
    pub(super) world: World,
    pub(super) rng: Rng,
    stop: &'a AtomicBool,
    pub(super) nodes: Vec<NodeStatus>,
    pub(super) names: BTreeMap<NodeName, NodeIndex>,
    /// Nodes by their names, as views list them.
    pub(super) order: Vec<NodeIndex>,
    pub(super) observers: Vec<NodeIndex>,
    /// What is planned, by its time and the order of planning.
    agenda: BTreeMap<(Instant, u64), Planned>,
    plans: u64,
    /// When the first phase began. `None`: not yet.
    pub(super) began: Option<Instant>,
    /// How long a node's suspicions still count for a fault that has ended.
    pub(super) grace: Duration,
    pub(super) news: Vec<SpreadingNews>,
    pub(super) detections: Vec<OpenDetection>,
    /// Something has happened since the condition was checked last.
    pub(super) changed: bool,
    /// The nodes that others should list as alive.
    pub(super) running: Vec<NodeIndex>,
    /// The fingerprint of a table that was found to be right.
    pub(super) right_fingerprint: Option<u64>,
    /// The place in `running` of the last node whose table was found to be wrong.
    pub(super) last_wrong: usize,
    /// The running times of all nodes up to `counted`, added up.
    node_seconds: f64,
    counted: Instant,
    pub(super) results: Trial,
}

/// The true state of a node.
pub(super) struct NodeStatus {
    /// It was started, and has neither ended nor left.
    pub up: bool,
    /// A fault of this node that has not ended.
    pub fault: Option<&'static str>,
    /// A cut or a partition separates it from other nodes.
    pub cut_off: bool,
    /// When its last fault or separation ended.
    pub well_since: Option<Instant>,
    /// The place of its fault in `detections`.
    pub detection: Option<usize>,
    /// When it wrote each of its updates.
    pub updates: Vec<Instant>,
}

/// Something that happens at a planned time.
pub(super) enum Planned {
    Update,
    Sample,
    /// These nodes now lose everything that is sent to them, or receive again.
    Flip {
        who: Vec<NodeIndex>,
        deaf: bool,
        times: (Duration, Duration),
    },
    /// The process of a node that left ends.
    ProcessEnds(NodeIndex),
}

impl<'a> Runner<'a> {
    pub fn new(scenario: &'a Scenario, seed: u64, stop: &'a AtomicBool) -> Runner<'a> {
        let mut world = World::new(seed);
        world.sealed = scenario.sealed;
        world.set_network(scenario.network).expect("a valid scenario has valid networks");
        let counted = world.now().mono;
        Runner {
            scenario,
            world,
            // Apart from the world's, so that the faults do not depend on what the nodes do.
            rng: Rng::new(mix(seed ^ 0x7363_656e_6172_696f)),
            stop,
            nodes: Vec::new(),
            names: BTreeMap::new(),
            order: Vec::new(),
            observers: Vec::new(),
            agenda: BTreeMap::new(),
            plans: 0,
            began: None,
            grace: scenario.config.probe_interval * GRACE,
            news: Vec::new(),
            detections: Vec::new(),
            changed: true,
            running: Vec::new(),
            right_fingerprint: None,
            last_wrong: 0,
            node_seconds: 0.0,
            counted,
            results: Trial::new(seed),
        }
    }

    pub fn start_nodes(&mut self) {
        for i in 0..self.scenario.nodes {
            let known = self.scenario.topology.seeds(i, self.scenario.nodes, &mut self.rng);
            self.add(&known);
        }
        let mut observers: Vec<NodeIndex> = (0..self.nodes.len()).collect();
        if self.scenario.topology == Topology::Full {
            self.world.acquaint(&observers);
        }
        self.rng.shuffle(&mut observers);
        observers.truncate(OBSERVERS);
        self.observers = observers;
    }

    pub fn begin_measuring(&mut self) {
        self.began = Some(self.now());
        self.plan(Duration::ZERO, Planned::Sample);
    }

    /// Returns false if the phase has a condition that did not come true in time.
    pub fn phase(&mut self, phase: &Phase) -> core::result::Result<bool, Stopped> {
        let began = self.now();
        self.count_time();
        let (sent, fates, node_seconds) = (self.world.traffic().clone(), self.world.fates(), self.node_seconds);
        self.set_network(phase.network.unwrap_or(self.scenario.network));
        for fault in &phase.faults {
            self.inject(fault);
        }
        if let Some(who) = &phase.tell {
            self.pick(who, |node| node.up).into_iter().for_each(|i| self.write_news(i));
        }
        if let Some(who) = &phase.publish {
            self.pick(who, |node| node.up).into_iter().for_each(|i| self.publish(i, phase.messages));
        }
        if phase.updates > 0.0 {
            self.plan_update(phase.updates);
        }
        let fulfilled = self.advance(began + phase.duration, phase)?;
        self.end_faults();
        self.count_time();
        self.results.phases.push(Passed {
            name: phase.name.clone(),
            took: self.now().since(began),
            fulfilled: phase.until.map(|_| fulfilled),
            sent: self.world.traffic().since(&sent),
            fates: self.world.fates().since(&fates),
            node_seconds: self.node_seconds - node_seconds,
        });
        Ok(fulfilled)
    }

    /// Runs until `end`, or until the phase's condition is true.
    fn advance(&mut self, end: Instant, phase: &Phase) -> core::result::Result<bool, Stopped> {
        self.changed = true;
        loop {
            if phase.until.is_some_and(|until| self.is_fulfilled(until)) {
                return Ok(true);
            }
            let now = self.now();
            if now >= end {
                return Ok(phase.until.is_none());
            }
            let mut next = self.agenda.first_key_value().map_or(end, |((at, _), _)| (*at).min(end));
            if phase.until.is_some() {
                next = next.min(now + CONDITION_INTERVAL);
            }
            self.run(next)?;
            while let Some(entry) = self.agenda.first_entry().filter(|entry| entry.key().0 <= next) {
                let planned = entry.remove();
                self.perform(planned, phase.updates);
            }
        }
    }

    pub(super) fn run(&mut self, end: Instant) -> core::result::Result<(), Stopped> {
        let mut steps = 0;
        loop {
            if steps % STEPS_PER_STOP_CHECK == 0 && self.stop.load(Ordering::Relaxed) {
                return Err(Stopped);
            }
            steps += 1;
            let Some(step) = self.world.step(end) else { return Ok(()) };
            if let Some(i) = step.node {
                self.read_events(i);
            }
        }
    }

    /// The results up to now. What is measured later belongs to no trial.
    pub fn take_results(&mut self, failed: Option<String>) -> Trial {
        let began = self.began.unwrap_or(self.now());
        (0..self.detections.len()).for_each(|detection| self.close_detection(detection));
        for news in core::mem::take(&mut self.news) {
            let name = |i: NodeIndex| self.world.name(i).to_string();
            let received = self.known(&news);
            let others = received.iter().filter(|(i, _)| **i != news.by);
            let mut known: Vec<(Instant, NodeIndex)> = others.map(|(&i, &at)| (at, i)).collect();
            known.sort_unstable();
            let unknown = news.of.iter().filter(|i| self.is_running(**i) && !received.contains_key(i));
            let tell = Tell {
                by: name(news.by),
                at: news.at.since(began),
                first_sent: news.first_sent.map_or(Duration::ZERO, |at| at.since(news.at)),
                unknown: unknown.map(|&i| name(i)).collect(),
                known: known.into_iter().map(|(at, i)| (name(i), at.since(news.at))).collect(),
                published: !matches!(news.what, News::Metadata(_)),
            };
            self.results.tells.push(tell);
        }
        self.results.failed = failed;
        self.results.trace = self.world.trace();
        let seed = self.results.seed;
        core::mem::replace(&mut self.results, Trial::new(seed))
    }

    // --- the agenda ---

    pub(super) fn plan(&mut self, after: Duration, planned: Planned) {
        self.plans += 1;
        self.agenda.insert((self.now() + after, self.plans), planned);
    }

    fn plan_update(&mut self, rate: f64) {
        let gap = -libm::log(1.0 - unit(&mut self.rng)) / rate;
        // No phase waits longer than an hour for its next update.
        self.plan(Duration::from_nanos((gap.min(3600.0) * 1e9) as u64), Planned::Update);
    }

    /// Cancels what belongs to the phase that has ended.
    pub(super) fn cancel_phase_plans(&mut self) {
        self.agenda.retain(|_, planned| matches!(planned, Planned::Sample | Planned::ProcessEnds(_)));
    }

    /// `rate`: updates in a second.
    fn perform(&mut self, planned: Planned, rate: f64) {
        match planned {
            Planned::Update => {
                if let Some(&i) = self.pick(&Who::Some(1), |node| node.up && node.fault.is_none()).first() {
                    let now = self.now();
                    self.nodes[i].updates.push(now);
                    self.write(i, UPDATE_KEY, self.nodes[i].updates.len() as u64);
                }
                self.plan_update(rate);
            }
            Planned::Sample => {
                if !self.scenario.sample.is_zero() {
                    self.sample_staleness();
                    self.plan(self.scenario.sample, Planned::Sample);
                }
            }
            Planned::Flip { who, deaf, times } => {
                who.iter().for_each(|&i| self.lose_ingress(i, deaf.then_some(Loss::Iid(1.0))));
                let lasts = if deaf { times.0 } else { times.1 };
                self.plan(lasts, Planned::Flip { who, deaf: !deaf, times });
            }
            Planned::ProcessEnds(i) => self.world.kill(i),
        }
    }

    // --- the nodes' applications ---

    fn write_news(&mut self, i: NodeIndex) {
        let number = self.news.len() as u64 + 1;
        self.spread(i, News::Metadata(number), self.world.sent_by(i).0);
        self.write(i, NEWS_KEY, number);
    }

    /// The node sends so many broadcasts at once. One that cannot reaches nobody: it has left, or too many of its earlier
    /// broadcasts are on their way.
    fn publish(&mut self, i: NodeIndex, messages: usize) {
        let sent_before = self.world.sent_by(i).0;
        let body = self.scenario.message().expect("a valid scenario has a valid payload");
        let sent = self.world.publish_many(i, &alloc::vec![(body.topic(), body.data()); messages]);
        let what = sent
            .map_or_else(|_| alloc::vec![News::Refused; messages], |all| all.into_iter().map(News::Message).collect());
        what.into_iter().for_each(|what| self.spread(i, what, sent_before));
        self.read_events(i);
    }

    fn spread(&mut self, by: NodeIndex, what: News, sent_before: u64) {
        let of = (0..self.nodes.len()).filter(|&j| j != by && self.is_running(j)).collect();
        let (at, known) = (self.now(), BTreeMap::new());
        self.news.push(SpreadingNews { by, what, at, sent_before, first_sent: None, known, of });
    }

    pub(super) fn write(&mut self, i: NodeIndex, key: &str, value: u64) {
        let mut value = format!("{value}").into_bytes();
        value.resize(value.len().max(self.scenario.payload), b'.');
        let changes = [(key, Some(&value[..]))];
        // A node that has left, or has lost its name, refuses the call. That is no failure of the trial.
        let _: Result<()> = self.world.call(i, |engine, now, out| engine.set_meta(now, &changes, out));
        self.read_events(i);
    }

    // --- the truth about the nodes ---

    pub(super) fn now(&self) -> Instant {
        self.world.now().mono
    }

    /// Whether other nodes should list it as alive.
    pub(super) fn is_running(&self, i: NodeIndex) -> bool {
        self.nodes[i].up && self.world.is_running(i)
    }

    /// To be called whenever nodes start, stop or are separated.
    pub(super) fn update_running(&mut self) {
        self.running = (0..self.nodes.len()).filter(|&j| self.is_running(j)).collect();
        self.right_fingerprint = None;
        self.changed = true;
    }

    /// To be called before the number of nodes that are up changes.
    pub(super) fn count_time(&mut self) {
        let up = self.nodes.iter().filter(|node| node.up).count();
        self.node_seconds += up as f64 * self.now().since(self.counted).as_secs_f64();
        self.counted = self.now();
    }

    pub(super) fn set_network(&mut self, network: Network) {
        self.world.set_network(network).expect("a valid scenario has valid networks");
    }
}
