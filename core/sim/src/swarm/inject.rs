//! Does to the simulated world what the actions of a plan say, and heals it when the faults end.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::SocketAddr;

use super::actions::{Action, Net, Who};
use super::coverage::{Moment, Point};
use super::faults::Fault;
use super::plan::LastingFault;
use super::{Heal, Swarm, messages};
use crate::world::address;
use crate::{Loss, Network, NodeIndex};
use bruit_proto::config::{Config, Detector, Membership};
use bruit_proto::rng::mix;
use bruit_proto::time::Duration;
use bruit_proto::view::MemberState;

/// The host name of the first member, which is the seed of all others.
const SEED_NAME: &str = "seed.example";

/// Datagrams that wait to be read before further ones are lost, as in a new world.
const RECEIVE_QUEUE: usize = 270;

impl Swarm<'_> {
    pub(super) fn inject(&mut self, action: Action) {
        let all: Vec<NodeIndex> = (0..self.world.len()).collect();
        let world = &mut self.world;
        let ours = &self.ours;
        let who = |who: Who| ours[who % ours.len()];
        match action {
            Action::Net(net) => {
                let mut network = world.network();
                match net {
                    Net::Loss(loss) => network.loss = loss,
                    Net::Duplicate(p) => network.duplicate = p,
                    Net::Reorder(p) => network.reorder = p,
                    Net::Delay(delay) => network.delay = delay,
                    Net::Corrupt(p) => network.corrupt = p,
                    Net::Truncate(p) => network.truncate = p,
                    Net::Replay(p) => network.replay = p,
                    Net::Mtu(mtu) => network.mtu = Some(mtu),
                    Net::Bandwidth(rate, queue) => (network.bandwidth, network.queue) = (Some(rate), queue),
                    Net::UdpBlocked => network.udp_blocked = true,
                    Net::TcpBlocked => network.tcp_blocked = true,
                    Net::Normal => network = Network::default(),
                }
                world.set_network(network).expect("drawn within the bounds");
            }
            Action::Cut(a, b) => world.cut(who(a), who(b)),
            Action::CutBothWays(a, b) => {
                world.cut(who(a), who(b));
                world.cut(who(b), who(a));
            }
            Action::Partition(sides) => {
                let (left, right): (Vec<_>, Vec<_>) = all.iter().partition(|&&i| sides >> (i % 64) & 1 == 1);
                world.part(&left, &right);
            }
            Action::Ring => {
                let n = ours.len();
                for (a, b) in (0..n).flat_map(|a| (0..n).map(move |b| (a, b))) {
                    if a != b && (a + 1) % n != b && (b + 1) % n != a {
                        world.cut(ours[a], ours[b]);
                    }
                }
            }
            Action::Bridge(b) => {
                let bridge = who(b);
                let (left, right): (Vec<_>, Vec<_>) = ours.iter().filter(|&&i| i != bridge).partition(|&&i| i % 2 == 0);
                world.part(&left, &right);
            }
            Action::LoseIn(i, loss) => world.lose_ingress(who(i), Some(loss)).expect("drawn within the bounds"),
            Action::LoseOut(i, loss) => world.lose_egress(who(i), Some(loss)).expect("drawn within the bounds"),
            Action::Heal => world.heal(),
            Action::Kill(i) => self.stop(self.who(i)),
            Action::PowerOff(i) => {
                let i = self.who(i);
                self.stop(i);
                self.world.power_off(i);
            }
            Action::Restart(i) => self.restart(self.who(i), false),
            Action::RestartElsewhere(i) => self.restart(self.who(i), true),
            Action::ReplaceByNewName(i) => self.replace_by_new_name(self.who(i)),
            Action::StepWall(i, ms) => world.step_wall(who(i), ms),
            Action::AddNamesake(i) => self.add_namesake(self.who(i)),
            Action::ReplaceByOtherCluster(i) => self.replace_by_other_cluster(self.who(i)),
            Action::AddMisfit => self.add_misfit(),
            Action::Slow(i, ms) => world.slow(who(i), Duration::from_millis(ms)),
            Action::ReceiveQueue(len) => world.receive_queue = len,
            Action::Join(size) => (0..size).for_each(|_| self.add_member()),
            Action::StopReading(i) => world.stop_reading(who(i), messages::UNREAD_TOPIC),
            Action::Resume(i) => {
                if world.is_up(who(i)) && !world.is_running(who(i)) {
                    world.resume(who(i));
                }
            }
            // All others need a member that runs. On a stopped machine the application does nothing either.
            Action::Pause(i) if world.is_running(who(i)) => world.pause(who(i)),
            Action::Block(i) if world.is_running(who(i)) => world.block(who(i)),
            Action::Leave(i, timeout) if world.is_running(who(i)) => {
                let _ = world.call(who(i), |e, now, out| e.leave(now, timeout, out));
            }
            Action::Forget(i, dead) if world.is_running(who(i)) => {
                // The engine refuses this if the member is alive or not listed.
                let name = world.name(who(dead)).clone();
                let _ = world.call(who(i), |e, now, out| e.forget(now, &name, out));
            }
            Action::JoinThrough(i, by) if world.is_running(who(i)) => {
                let at = world.address(who(by));
                let _ = world.call(who(i), |e, now, out| e.join(now, &[alloc::vec![at]], out));
            }
            Action::SetMeta(i, bytes) if world.is_running(who(i)) => {
                self.writes += 1;
                let key = format!("k{}", bytes % 5);
                let value = alloc::vec![self.writes as u8; bytes];
                let _ = world.call(who(i), |e, now, out| e.set_meta(now, &[(&key, Some(&value))], out));
            }
            Action::MetaStorm(i, times) if world.is_running(who(i)) => {
                for _ in 0..times {
                    self.writes += 1;
                    let value = self.writes.to_le_bytes();
                    let _ = world.call(who(i), |e, now, out| e.set_meta(now, &[("load", Some(&value))], out));
                }
            }
            Action::DeleteMeta(i) if world.is_running(who(i)) => {
                let keys: [String; 5] = core::array::from_fn(|k| format!("k{k}"));
                let changes: Vec<(&str, Option<&[u8]>)> = keys.iter().map(|key| (key.as_str(), None)).collect();
                let _ = world.call(who(i), |e, now, out| e.set_meta(now, &changes, out));
            }
            Action::Broadcast { by, len, times, kind } if world.is_running(who(by)) => {
                let by = who(by);
                (0..times).for_each(|_| self.broadcasts.send(world, by, len, kind));
            }
            Action::Send { from, to, kind, len, times } if world.is_running(who(from)) => {
                let (from, to) = (who(from), who(to));
                (0..times).for_each(|_| self.messages.send(world, from, to, kind, len));
            }
            Action::WriteShared(i, times) if world.is_running(who(i)) => {
                self.collections.write(world, who(i), times);
            }
            Action::Claim(i, ms) if world.is_running(who(i)) => {
                self.claims.claim(world, who(i), Duration::from_millis(ms));
            }
            Action::Query(i, query) if world.is_running(who(i)) => self.queries.send(world, who(i), query),
            Action::Stream { from, to, lengths } if world.is_running(who(from)) => {
                let (from, to) = (who(from), who(to));
                self.streams.open(world, from, to, lengths);
            }
            Action::Pause(_)
            | Action::Block(_)
            | Action::Leave(..)
            | Action::Forget(..)
            | Action::JoinThrough(..)
            | Action::SetMeta(..)
            | Action::MetaStorm(..)
            | Action::DeleteMeta(_)
            | Action::Broadcast { .. }
            | Action::Send { .. }
            | Action::WriteShared(..)
            | Action::Claim(..)
            | Action::Query(..)
            | Action::Stream { .. } => {}
        }
    }

    // --- the end of the faults ---

    pub(super) fn heal(&mut self) {
        self.world.set_network(Network::default()).expect("the default is valid");
        self.world.heal();
        self.world.receive_queue = RECEIVE_QUEUE;
        if mix(self.plan.seed ^ 1).is_multiple_of(2) || matches!(self.plan.heal, Heal::Core { .. }) {
            // An administrator finds the nodes with a name that is in use, and stops them.
            self.namesakes.clone().into_iter().for_each(|i| self.stop(i));
        }
        for i in 0..self.world.len() {
            if self.world.is_up(i) && !self.world.is_running(i) {
                self.world.resume(i);
            }
            self.world.slow(i, Duration::ZERO);
        }
        let restart = !matches!(self.plan.heal, Heal::All { restart: false });
        for who in 0..self.ours.len() {
            let i = self.ours[who];
            if self.is_member(i) {
                continue;
            }
            self.stop(i);
            if restart || who == 0 {
                // A node that has taken the name is stopped first.
                let same_name = self.namesakes.iter().copied().filter(|&t| self.world.name(t) == self.world.name(i));
                same_name.collect::<Vec<_>>().into_iter().for_each(|t| self.stop(t));
                self.restart(i, false);
            }
        }
        match &self.plan.heal {
            Heal::All { .. } => self.coverage.hit(Point::Moment(Moment::HealedAll)),
            Heal::Core { members, lasting_faults } => {
                self.coverage.hit(Point::Moment(Moment::HealedCore));
                for who in (0..self.plan.n).filter(|who| members >> who & 1 == 0) {
                    self.inject_lasting(self.ours[who], lasting_faults[who]);
                }
            }
        }
    }

    fn inject_lasting(&mut self, i: NodeIndex, fault: LastingFault) {
        let others: Vec<NodeIndex> = (0..self.world.len()).filter(|&j| j != i).collect();
        let world = &mut self.world;
        match fault {
            LastingFault::Down => self.stop(i),
            LastingFault::Paused => world.pause(i),
            LastingFault::Blocked => world.block(i),
            LastingFault::Mute => others.iter().for_each(|&j| world.cut(i, j)),
            LastingFault::Deaf => others.iter().for_each(|&j| world.cut(j, i)),
            LastingFault::HalfCut => others.iter().filter(|&&j| j % 2 == i % 2).for_each(|&j| {
                world.cut(i, j);
                world.cut(j, i);
            }),
            LastingFault::LosesIn => world.lose_ingress(i, Some(Loss::Iid(0.8))).expect("a probability"),
            LastingFault::LosesOut => world.lose_egress(i, Some(Loss::Iid(0.8))).expect("a probability"),
            LastingFault::Slow => world.slow(i, Duration::from_secs(4)),
        }
    }

    // --- nodes ---

    pub(super) fn add_member(&mut self) {
        let who = self.ours.len();
        let mut config = self.config.clone();
        for (_, key, value) in self.plan.exceptions.iter().filter(|(member, ..)| *member == who) {
            config.set(key, value).expect("drawn within the bounds");
        }
        if who == 0 {
            let at = self.world.len();
            self.world.names.insert(SEED_NAME.into(), alloc::vec![address(at)]);
        } else {
            config.seeds = self.seeds();
            let others = self.plan.more_seeds.min(who - 1);
            config.seeds.extend((1..=others).map(|i| address(i).to_string()));
        }
        self.world.clock = self.plan.clock(self.world.len());
        if self.plan.faults.contains(&Fault::Claims) {
            // The numbers of generations count seconds since 2025, and the world begins earlier.
            self.world.clock.wall_ms += 100_000_000_000;
        }
        let node = self.world.add(&format!("n{}", self.world.len()), config);
        self.ours.push(node);
        if self.plan.faults.contains(&Fault::Admission) {
            self.world.call(node, |e, now, out| e.judge_joiners(now, true, out));
        }
    }

    fn seeds(&self) -> Vec<String> {
        alloc::vec![if self.plan.has_host_name { SEED_NAME.into() } else { address(0).to_string() }]
    }

    fn who(&self, who: Who) -> NodeIndex {
        self.ours[who % self.ours.len()]
    }

    fn is_seed_of_all(&self, i: NodeIndex) -> bool {
        self.ours[0] == i
    }

    /// It runs, and has neither begun to leave nor lost its name.
    pub(super) fn is_member(&mut self, i: NodeIndex) -> bool {
        let now = self.world.now().mono;
        self.world.is_up(i)
            && self.world.engine(i).deadline(now).is_some()
            && !self.world.engine(i).is_closing()
            && self.world.view(i).local().state == MemberState::Alive
    }

    pub(super) fn stop(&mut self, i: NodeIndex) {
        if self.world.is_up(i) {
            self.broadcasts.stop(&self.world, i);
            self.coverage.on_counters(self.world.engine(i).counters());
            self.world.kill(i);
        }
    }

    /// Starts a new run of the node. It gets a new address if it moves, or if another node has taken its address.
    fn restart(&mut self, i: NodeIndex, moves: bool) {
        self.stop(i);
        let addr = self.world.address(i);
        let taken = (0..self.world.len()).any(|j| j != i && self.world.is_up(j) && self.world.address(j) == addr);
        let moves = moves && (self.plan.has_host_name || !self.is_seed_of_all(i));
        let addr = (moves || taken).then(|| self.spare_address());
        self.world.restart(i, addr);
        if self.is_seed_of_all(i) {
            self.world.names.insert(SEED_NAME.into(), alloc::vec![self.world.address(i)]);
        }
    }

    /// An address that belongs to no other node.
    fn spare_address(&mut self) -> SocketAddr {
        self.spare_addresses += 1;
        address(self.spare_addresses)
    }

    fn replace_by_new_name(&mut self, i: NodeIndex) {
        if self.world.is_up(i) {
            self.stop(i);
            let name = format!("n{}", self.world.len());
            let new = self.world.replace(i, &name);
            self.ours.iter_mut().filter(|o| **o == i).for_each(|o| *o = new);
        }
    }

    fn replace_by_other_cluster(&mut self, i: NodeIndex) {
        if !self.world.is_up(i) || self.is_seed_of_all(i) {
            return;
        }
        self.stop(i);
        let mut config = self.config.clone();
        config.seeds = self.seeds();
        // The clusters differ in their keys, or one of them has none, or they differ in their labels.
        match mix(self.plan.seed) % 3 {
            0 if !config.keys.is_empty() => config.keys = Vec::new(),
            1 if !config.keys.is_empty() => config.keys = alloc::vec![[9; 32]],
            _ => config.cluster = "another".into(),
        }
        let (addr, name) = (self.world.address(i), format!("x{}", self.world.len()));
        let other = self.world.add_at(addr, &name, config);
        self.outsiders.push(other);
    }

    fn add_namesake(&mut self, i: NodeIndex) {
        let (name, mut config) = (self.world.name(i).clone(), Config::clone(self.world.config(i)));
        config.seeds = self.seeds();
        let addr = self.spare_address();
        let namesake = self.world.add_at(addr, &name, config);
        self.namesakes.push(namesake);
    }

    fn add_misfit(&mut self) {
        let mut config = self.config.clone();
        config.seeds = self.seeds();
        // Its application is too old, or it uses the other kind of membership.
        match mix(self.plan.seed ^ 5) % 3 {
            0 if self.plan.is_partial() => config.membership = Membership::Full,
            0 if config.detector == Detector::Swim => config.membership = Membership::Partial,
            _ => (config.app_version, config.app_version_min) = (1, 1),
        }
        let (addr, name) = (self.spare_address(), format!("old{}", self.world.len()));
        let misfit = self.world.add_at(addr, &name, config);
        self.outsiders.push(misfit);
    }
}
