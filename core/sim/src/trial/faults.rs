//! Faults of a trial: how nodes start, fail, are cut off, and recover at the end of the phase.

use alloc::collections::BTreeMap;
use alloc::string::ToString;
use alloc::vec::Vec;

use super::observe::OpenDetection;
use super::runner::{NodeStatus, Planned, Runner, UPDATE_KEY};
use crate::faulty_network::Loss;
use crate::scenario::{Fault, Who};
use crate::world::{self, NodeIndex};
use bruit_proto::time::Duration;

/// How long a node that leaves has to inform the others. Then its process ends.
const LEAVE_TIME: Duration = Duration::from_secs(1);

/// How many seeds a node gets that joins later.
const JOINER_SEEDS: usize = 3;

/// The faults whose detection is measured.
pub(super) const NAMES: &[&str] =
    &["kill", "power_off", "pause", "block", "slow", "ingress_loss", "egress_loss", "flip_flop"];

impl Runner<'_> {
    pub(super) fn add(&mut self, known: &[NodeIndex]) -> NodeIndex {
        let name = self.scenario.name(self.nodes.len());
        let mut config = self.scenario.config.clone();
        config.seeds = known.iter().map(|&j| world::address(j).to_string()).collect();
        self.count_time();
        let i = self.world.add(&name, config);
        self.nodes.push(NodeStatus {
            up: true,
            fault: None,
            cut_off: false,
            well_since: None,
            detection: None,
            updates: Vec::new(),
        });
        let name = self.world.name(i).clone();
        let place = self.order.partition_point(|&j| *self.world.name(j) < name);
        self.order.insert(place, i);
        self.names.insert(name, i);
        self.update_running();
        self.read_events(i);
        i
    }

    pub(super) fn inject(&mut self, fault: &Fault) {
        match fault {
            Fault::Kill(who) => self.fail(who, "kill", |runner, i| runner.world.kill(i)),
            Fault::PowerOff(who) => self.fail(who, "power_off", |runner, i| runner.world.power_off(i)),
            Fault::Pause(who) => self.fail(who, "pause", |runner, i| runner.world.pause(i)),
            Fault::Block(who) => self.fail(who, "block", |runner, i| runner.world.block(i)),
            Fault::Slow(who, service) => self.fail(who, "slow", |runner, i| runner.world.slow(i, *service)),
            Fault::Ingress(who, loss) => {
                self.fail(who, "ingress_loss", |runner, i| runner.lose_ingress(i, Some(*loss)));
            }
            Fault::Egress(who, loss) => self.fail(who, "egress_loss", |runner, i| {
                runner.world.lose_egress(i, Some(*loss)).expect("a valid scenario has valid losses");
            }),
            Fault::FlipFlop { who, deaf, well } => {
                let mut chosen = Vec::new();
                self.fail(who, "flip_flop", |_, i| chosen.push(i));
                self.plan(Duration::ZERO, Planned::Flip { who: chosen, deaf: true, times: (*deaf, *well) });
            }
            Fault::Restart(who) => {
                for i in self.pick(who, |node| !node.up) {
                    self.restart(i);
                }
            }
            Fault::Leave(who) => {
                for i in self.pick(who, |node| node.up && node.fault.is_none()) {
                    self.leave(i);
                }
            }
            Fault::Join(more) => {
                for _ in 0..*more {
                    let known = self.pick(&Who::Some(JOINER_SEEDS), |node| node.up && node.fault.is_none());
                    self.add(&known);
                }
            }
            Fault::Cut { from, to } => {
                let (from, to) = (self.pick(from, |node| node.up), self.pick(to, |node| node.up));
                for &a in &from {
                    to.iter().filter(|&&b| b != a).for_each(|&b| self.world.cut(a, b));
                }
                from.iter().chain(&to).for_each(|&i| self.nodes[i].cut_off = true);
            }
            Fault::Partition(sides) => {
                let mut rest: Vec<NodeIndex> = (0..self.nodes.len()).collect();
                for side in sides {
                    let side: Vec<_> =
                        self.pick(side, |node| node.up).into_iter().filter(|i| rest.contains(i)).collect();
                    rest.retain(|i| !side.contains(i));
                    self.world.part(&side, &rest);
                }
                self.nodes.iter_mut().for_each(|node| node.cut_off = true);
            }
        }
        self.update_running();
    }

    /// Single nodes get a fault that the others should detect.
    fn fail(&mut self, who: &Who, fault: &'static str, mut how: impl FnMut(&mut Self, NodeIndex)) {
        for i in self.pick(who, |node| node.up && node.fault.is_none()) {
            self.count_time();
            let others = (0..self.nodes.len()).filter(|&j| j != i && self.is_running(j)).collect();
            how(self, i);
            self.nodes[i].up = self.world.is_up(i);
            self.nodes[i].fault = Some(fault);
            self.nodes[i].detection = Some(self.detections.len());
            let (run, at) = (self.world.run_id(i), self.now());
            self.detections.push(OpenDetection {
                fault,
                node: i,
                run,
                at,
                suspected: None,
                dead: BTreeMap::new(),
                of: others,
                closed: false,
            });
        }
    }

    /// At the end of a phase all faults end, except those of nodes that are down.
    pub(super) fn end_faults(&mut self) {
        self.world.heal();
        self.set_network(self.scenario.network);
        self.cancel_phase_plans();
        let now = self.now();
        for i in 0..self.nodes.len() {
            if !self.nodes[i].up {
                continue;
            }
            if self.nodes[i].fault.is_some() {
                self.world.slow(i, Duration::ZERO);
                self.world.resume(i);
                self.read_events(i);
                self.recover(i);
            }
            if core::mem::take(&mut self.nodes[i].cut_off) {
                self.nodes[i].well_since = Some(now);
            }
        }
        self.update_running();
    }

    fn recover(&mut self, i: NodeIndex) {
        if let Some(detection) = self.nodes[i].detection.take() {
            self.close_detection(detection);
        }
        self.nodes[i].fault = None;
        self.nodes[i].well_since = Some(self.now());
    }

    fn restart(&mut self, i: NodeIndex) {
        self.count_time();
        self.recover(i);
        self.world.restart(i, None);
        self.nodes[i].up = true;
        self.read_events(i);
        // An application that has metadata sets it again after a restart.
        if !self.nodes[i].updates.is_empty() {
            self.write(i, UPDATE_KEY, self.nodes[i].updates.len() as u64);
        }
    }

    fn leave(&mut self, i: NodeIndex) {
        let left = self.world.call(i, |engine, now, out| engine.leave(now, LEAVE_TIME, out));
        if left.is_ok() {
            self.count_time();
            self.nodes[i].up = false;
            self.plan(LEAVE_TIME, Planned::ProcessEnds(i));
        }
        self.read_events(i);
    }

    pub(super) fn lose_ingress(&mut self, i: NodeIndex, loss: Option<Loss>) {
        self.world.lose_ingress(i, loss).expect("a valid scenario has valid losses");
    }

    /// The nodes that `who` means, of those that `may` be chosen.
    pub(super) fn pick(&mut self, who: &Who, mut may: impl FnMut(&NodeStatus) -> bool) -> Vec<NodeIndex> {
        let mut all: Vec<NodeIndex> = (0..self.nodes.len()).filter(|&i| may(&self.nodes[i])).collect();
        let most = match who {
            Who::All => return all,
            Who::Named(names) => {
                all.retain(|&i| names.iter().any(|name| **name == **self.world.name(i)));
                return all;
            }
            Who::Some(n) => *n,
            Who::Share(share) => {
                let running = self.nodes.iter().filter(|node| node.up).count();
                libm::ceil(share * running as f64) as usize
            }
        };
        self.rng.shuffle(&mut all);
        all.truncate(most);
        all.sort_unstable();
        all
    }
}
