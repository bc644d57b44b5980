//! After all healthy members agree, a minute follows in which nothing happens: no false deaths, no events, and no more
//! packets than an idle cluster needs. Then nothing may be pending any more, and all broadcasts must have been
//! delivered.

use alloc::format;
use alloc::vec::Vec;

use super::{Clocks, Heal, Swarm};
use crate::NodeIndex;
use crate::check::{Rule, Violation};
use bruit_proto::config::{Detector, Membership};
use bruit_proto::membership::gossip_schedule;
use bruit_proto::membership::suspicion;
use bruit_proto::time::Duration;
use bruit_proto::view::{Event, EventKind};

const PEACE: Duration = Duration::from_secs(60);

/// Drawing a given neighbour takes this many times longer than expected about once in 500 million tries.
const BAD_LUCK: u32 = 20;

impl Swarm<'_> {
    pub(super) fn check_peace(&mut self) -> Result<(), Violation> {
        self.wait_for_calm()?;
        self.check_agreement()?;
        self.check_collections()?;
        let healthy = self.healthy_members();
        let before: Vec<usize> = healthy.iter().map(|&i| self.world.events(i).len()).collect();
        let sent: u64 = healthy.iter().map(|&i| self.world.sent_by(i).0).sum();
        self.run_until(self.world.now().mono + PEACE)?;
        self.check_pending(&healthy)?;
        for (&i, before) in healthy.iter().zip(before) {
            for at in before..self.world.events(i).len() {
                self.check_event(&healthy, i, &self.world.events(i)[at].1)?;
            }
        }
        let others = self.namesakes.iter().chain(&self.outsiders).any(|&i| self.world.is_up(i));
        let sent = healthy.iter().map(|&i| self.world.sent_by(i).0).sum::<u64>() - sent;
        let (n, most) = (healthy.len(), self.idle_packets(healthy.len()));
        if self.is_all_healed() && !others && sent > most {
            let what = format!("{n} nodes sent {sent} packets in a minute: at most {most} are allowed");
            return Err(self.violation(Rule::Peace, None, what));
        }
        self.check_agreement()?;
        match self.broadcasts.missing(&self.world, &healthy, self.plan.clocks == Clocks::Wrong) {
            Some((i, what)) => Err(self.violation(Rule::Delivered, Some(i), what)),
            None => Ok(()),
        }
    }

    /// Replicas compare with one other in each `sync_interval`, so what one of them lacks comes within a few of them. What a
    /// writer has deleted because it expired takes one interval more.
    fn check_collections(&mut self) -> Result<(), Violation> {
        let log = usize::BITS - self.world.len().leading_zeros();
        let end = self.world.now().mono + self.config.sync_interval * (6 + 3 * log);
        while self.is_all_healed() {
            let healthy = self.healthy_members();
            match self.collections.difference(&self.world, &healthy) {
                None => break,
                Some((i, what)) if self.world.now().mono > end => {
                    return Err(self.violation(Rule::Collections, Some(i), what));
                }
                Some(_) => self.run_until(self.world.now().mono + self.config.gossip_interval)?,
            }
        }
        Ok(())
    }

    fn is_all_healed(&self) -> bool {
        matches!(self.plan.heal, Heal::All { .. })
    }

    /// Waits for what the faults have left behind: suspicions, probes, streams and rumors.
    fn wait_for_calm(&mut self) -> Result<(), Violation> {
        let config = &self.config;
        let rest = suspicion::timeout(config, self.world.len(), 0)
            + config.probe_interval * (config.local_health_max as u32 + 4);
        self.run_until(self.world.now().mono + rest)?;
        if self.streams.is_used() {
            // A member that was considered dead, and has nothing to send, asks this often whether its streams still
            // exist.
            self.run_until(self.world.now().mono + self.config.sync_interval * 3)?;
        }
        self.wait_for_rumors()
    }

    /// A rumor is sent a few times, and of large rumors one in a round. So the time for all of them is bounded.
    fn wait_for_rumors(&mut self) -> Result<(), Violation> {
        let config = &self.config;
        let times = gossip_schedule::times(config.rumor_mult, self.world.len()) as u32;
        // A clock may be slow.
        let round = config.gossip_interval.max(config.gossip_interval_max) * 11 / 10;
        // With partial views, a round sends nothing unless it draws a neighbour that lacks the rumor.
        let draws =
            (config.membership == Membership::Partial).then(|| config.active_view.div_ceil(config.rumor_fanout));
        let (i, rumors) = self.most_rumors();
        let sends = times * (rumors as u32 + 1);
        let rounds = draws.map_or(sends, |draws| draws as u32 * (2 * sends + BAD_LUCK));
        let end = self.world.now().mono + round * rounds;
        while self.most_rumors().1 > 0 {
            if self.world.now().mono > end {
                let left = self.most_rumors().1;
                let what = format!("had {rumors} rumors to send when all agreed, and still has {left}");
                return Err(self.violation(Rule::Peace, Some(i), what));
            }
            self.run_until(self.world.now().mono + round)?;
        }
        Ok(())
    }

    /// The healthy member that still has the most rumors to send, and how many.
    fn most_rumors(&mut self) -> (NodeIndex, usize) {
        let healthy = self.healthy_members();
        let rumors = |i: NodeIndex| {
            let loads = self.world.engine(i).loads();
            loads.iter().find(|load| load.name == "broadcasts still told").expect("the engine lists it").len
        };
        healthy.into_iter().map(|i| (i, rumors(i))).max_by_key(|&(_, rumors)| rumors).unwrap_or_default()
    }

    /// If all members are well, no stream is open and nobody waits for a receipt or a reply. Queries end in any case.
    fn check_pending(&self, healthy: &[NodeIndex]) -> Result<(), Violation> {
        if self.is_all_healed() {
            for &i in healthy {
                if let Some(what) = self.streams.pending(&self.world, i) {
                    return Err(self.violation(Rule::Streams, Some(i), what));
                }
            }
            for &i in healthy {
                if let Some(what) = self.messages.pending(&self.world, i) {
                    return Err(self.violation(Rule::Messages, Some(i), what));
                }
            }
        }
        for &i in healthy {
            if let Some(what) = self.queries.pending(&self.world, i) {
                return Err(self.violation(Rule::Queries, Some(i), what));
            }
        }
        Ok(())
    }

    fn check_event(&self, healthy: &[NodeIndex], i: NodeIndex, event: &Event) -> Result<(), Violation> {
        let about = event.member.as_ref().map_or("", |m| &*m.name);
        let run = event.member.as_ref().map(|m| m.run);
        let is_healthy = healthy.iter().any(|&j| Some(self.world.run_id(j)) == run);
        if event.kind == EventKind::Dead && is_healthy && self.can_always_refute(healthy) {
            let what = format!("reports that {about} is dead, which is healthy");
            return Err(self.violation(Rule::FalseDeath, Some(i), what));
        }
        let is_allowed = match event.kind {
            EventKind::Forgotten | EventKind::Settled | EventKind::Warning | EventKind::Gap | EventKind::Writable => {
                true
            }
            // A member that lacks a neighbour looks for one, and others change their neighbours for it. So members get
            // to know others, and receipts from members that they no longer know end.
            EventKind::Join | EventKind::Alive | EventKind::Update | EventKind::Receipt => self.plan.is_partial(),
            // A member that died long ago may be probed only now.
            EventKind::Dead => self.plan.is_partial() && !is_healthy,
            _ => false,
        };
        if self.is_all_healed() && !is_allowed {
            let what = format!("reports {} {about}, and nothing has happened", event.kind.name());
            return Err(self.violation(Rule::Peace, Some(i), what));
        }
        Ok(())
    }

    /// Whether a healthy member refutes every suspicion in time, whatever a member with half a link says. That needs
    /// three options. With `buddy` the next ping informs the suspected member. With `sync_on_mismatch` a member that
    /// missed the refutation notices the difference. With `suspicion_confirmations` it has time to: without them a
    /// suspicion is as short as possible.
    fn can_always_refute(&self, healthy: &[NodeIndex]) -> bool {
        healthy.iter().all(|&i| {
            let config = self.world.config(i);
            config.buddy && config.sync_on_mismatch && config.suspicion_confirmations > 0
        })
    }

    /// How many packets `n` idle nodes may send in a minute. Each node sends a ping and an ACK in each period, a digest
    /// in each `sync_interval`, and a call in each `heal_interval`, which is repeated until it is given up. Clocks may
    /// be fast. An overlay that is in use costs more.
    fn idle_packets(&self, n: usize) -> u64 {
        let config = &self.config;
        let each = |interval: Duration| PEACE.as_secs_f64() * 1.4 / interval.as_secs_f64();
        let tries = 2.0 + config.join_timeout.as_secs_f64() / (2.0 * config.probe_timeout.as_secs_f64());
        let heartbeats = if config.detector == Detector::Phi { 1.1 * config.gossip_fanout as f64 } else { 0.0 };
        let a_node = 2.2 * PEACE.as_secs_f64() / config.probe_interval.as_secs_f64()
            + each(config.sync_interval)
            + tries * each(config.heal_interval)
            // Replicas of two collections compare.
            + if self.collections.is_used() { 3.0 * each(config.sync_interval) } else { 0.0 }
            + heartbeats * PEACE.as_secs_f64() / config.probe_interval.as_secs_f64()
            + 10.0;
        // Shuffles with their random walks, vectors, and the search for neighbours when all members have enough of
        // them.
        let overlay = 40.0 + 20.0 * each(config.shuffle_interval) + 4.0 * each(config.sync_interval);
        let uses_overlay =
            self.broadcasts.is_used() || self.collections.is_used() || self.queries.is_used() || self.plan.is_partial();
        let a_node = a_node + if uses_overlay { overlay } else { 0.0 };
        // With partial membership each neighbour is probed, and some change. Seeds are called although all is well.
        let links = config.active_view as f64 * 6.0 * PEACE.as_secs_f64() / config.probe_interval.as_secs_f64();
        let a_node = a_node + if self.plan.is_partial() { links + 4.0 * each(config.heal_interval) } else { 0.0 };
        let voters = 12.0 * PEACE.as_secs_f64() / config.quorum_heartbeat.as_secs_f64();
        // A member with a claim renews four times per lease, and at least every fifth heartbeat while it waits. A renewal is a request,
        // a reply, and a round trip from the leader to each of its two followers. Members without claims send nothing.
        let interval = (config.quorum_lease / 4).min(config.quorum_heartbeat * 5);
        let renewals = self.claims.claimants(&self.world) as f64 * 6.0 * each(interval);
        let agreement = if config.quorum.is_empty() { 0.0 } else { voters + renewals };
        (a_node * n as f64 + agreement) as u64
    }
}
