//! After the faults have ended, all healthy members agree within a bound that is derived from the configuration.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::coverage::{Moment, Point};
use super::{Heal, Swarm};
use crate::check::{Rule, Violation};
use crate::{NodeIndex, World};
use bruit_proto::config::Detector;
use bruit_proto::id::RunId;
use bruit_proto::membership::suspicion;
use bruit_proto::sorted::{SortedMap, SortedSet};
use bruit_proto::time::Duration;
use bruit_proto::view::Member;

/// Simulated time between two looks at the members' views.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

impl Swarm<'_> {
    pub(super) fn check_agreement(&mut self) -> Result<(), Violation> {
        let (start, bound) = (self.world.now().mono, self.agreement_bound());
        loop {
            let healthy = self.healthy_members();
            match self.disagreement(&healthy) {
                None => break,
                Some((i, what)) if self.world.now().mono.since(start) >= bound => {
                    let what = format!("{:.0} s after the faults ended: {what}", bound.as_secs_f64());
                    return Err(self.violation(Rule::Agreement, Some(i), what));
                }
                Some(_) => self.run_until(self.world.now().mono + CHECK_INTERVAL)?,
            }
        }
        self.agreed.get_or_insert((self.world.now().mono.since(start), bound));
        Ok(())
    }

    /// The members that must agree, and on whom they must agree. If two nodes have the same name, it is the one that
    /// holds the name; the other one must be silent or alone.
    pub(super) fn healthy_members(&mut self) -> Vec<NodeIndex> {
        let is_in_core = |who: usize| match &self.plan.heal {
            Heal::Core { members, .. } if who < self.plan.n => members >> who & 1 == 1,
            _ => true,
        };
        let ours = (0..self.ours.len()).filter(|&who| is_in_core(who)).map(|who| self.ours[who]);
        let candidates: Vec<NodeIndex> = ours.chain(self.namesakes.iter().copied()).collect();
        let up: Vec<NodeIndex> = candidates.into_iter().filter(|&i| self.is_member(i)).collect();
        let first = self.world.view(self.ours[0]);
        let holds_name = |world: &World, i| first.find(world.name(i)).is_some_and(|m| m.run == world.run_id(i));
        let mut healthy: Vec<NodeIndex> = Vec::new();
        for &i in &up {
            let same_name = up.iter().filter(|&&j| self.world.name(j) == self.world.name(i)).count();
            if same_name == 1 || holds_name(&self.world, i) {
                healthy.push(i);
            }
        }
        healthy
    }

    /// How long it may take after the end of the faults until all healthy members agree:
    ///
    /// - Local health recovers by one with each answered probe, and stretches the pause before the next probe. That
    ///   takes (S + 1)(S + 2) / 2 periods.
    /// - The dead are detected, and the last differences repaired, in O(log n) periods. Without `sync_on_mismatch` it
    ///   takes that many exchanges.
    /// - A suspicion lasts at most as long as one that nobody confirms. With `detector = phi` it begins when the
    ///   silence has lasted for some multiple of the intervals, none of which counts as longer than ten periods.
    /// - A member that is held back for flapping returns within two half-lives.
    /// - A member that is alone calls its seeds within `seed_retry_max` and its jitter. Two parts that have forgotten
    ///   each other meet when a member of one part calls a seed in the other: one call in three is to a seed, and that
    ///   seed is one of `seeds` at random.
    fn agreement_bound(&self) -> Duration {
        let config = &self.config;
        let log = (usize::BITS - self.world.len().leading_zeros()) + 1;
        let health = config.local_health_max as u32 + 1;
        let period = config.probe_interval;
        let recovery = period * (health * (health + 1) / 2);
        let mismatch = config.sync_on_mismatch && self.plan.exceptions.is_empty();
        let repair = period * (8 * log) + if mismatch { Duration::ZERO } else { config.sync_interval * (4 * log) };
        let verdict = suspicion::timeout(config, self.world.len(), 0)
            + (config.probe_timeout + config.probe_indirect_timeout) * health;
        let calls = 1 + 11 * self.plan.more_seeds as u32;
        let meeting = config.heal_interval * (3 * calls) + config.seed_retry_max * 5 / 4 + config.join_timeout * 2;
        let silence = match config.detector {
            Detector::Swim => Duration::ZERO,
            Detector::Phi => period * (10 * 24 * config.phi_threshold.0 / 10_000),
        };
        let flapping = config.flap_half_life * 2;
        // Clocks may be slow by 5 %.
        (recovery + repair + verdict + silence + meeting + flapping) * 11 / 10
    }

    /// The first difference between the views of the healthy members and the truth.
    fn disagreement(&mut self, healthy: &[NodeIndex]) -> Option<(NodeIndex, String)> {
        if self.plan.is_partial() {
            return self.overlay_error(healthy);
        }
        let all_healed = matches!(self.plan.heal, Heal::All { .. });
        let first = self.world.engine(self.ours[0]).fingerprint();
        for &i in healthy {
            let view = self.world.view(i);
            let live = view.live().count();
            if all_healed && live != healthy.len() {
                let names: Vec<&str> = view.live().map(|m| &*m.name).collect();
                return Some((i, format!("lists {live} members of {}: {}", healthy.len(), names.join(" "))));
            }
            if all_healed && self.world.engine(i).fingerprint() != first {
                return Some((i, "its fingerprint differs from the first member's".into()));
            }
            for &j in healthy {
                let own = self.world.view(j);
                let own = own.local();
                let Some(listed) = view.find(&own.name) else {
                    return Some((i, format!("does not list {}", own.name)));
                };
                let same = (listed.run, listed.epoch, listed.incarnation, listed.address, listed.state)
                    == (own.run, own.epoch, own.incarnation, own.address, own.state);
                if !same || listed.meta != own.meta {
                    let what = format!("lists {} as {}, and it is {}", own.name, describe(listed), describe(own));
                    return Some((i, what));
                }
            }
        }
        for namesake in self.namesakes.clone() {
            if healthy.contains(&namesake) || !self.world.is_up(namesake) {
                continue;
            }
            self.coverage.hit(Point::Moment(Moment::Silenced));
            if self.is_member(namesake) && self.world.live(namesake) > 1 {
                return Some((namesake, "takes part, and another node holds its name".into()));
            }
        }
        None
    }

    /// The first error in an overlay whose members list their neighbours only. Both ends of a link list each other, and
    /// both are healthy. No run is in both views of a member. All members are connected, and know that they are.
    fn overlay_error(&mut self, healthy: &[NodeIndex]) -> Option<(NodeIndex, String)> {
        let by_run: SortedMap<RunId, NodeIndex> = healthy.iter().map(|&i| (self.world.run_id(i), i)).collect();
        let world = &self.world;
        for &i in healthy {
            let neighbours = world.engine(i).neighbours();
            if let Some(run) = world.engine(i).remembered().find(|run| neighbours.contains(run)) {
                return Some((i, format!("has {run:?} in both views")));
            }
            for run in neighbours {
                let Some(&other) = by_run.get(run) else {
                    return Some((i, format!("has the neighbour {run:?}, which is not healthy")));
                };
                if !world.engine(other).neighbours().contains(&world.run_id(i)) {
                    return Some((i, format!("has the neighbour {}, which does not list it", world.name(other))));
                }
            }
        }
        let (mut seen, mut queue) = (SortedSet::from_iter([healthy[0]]), alloc::vec![healthy[0]]);
        while let Some(i) = queue.pop() {
            queue.extend(world.engine(i).neighbours().iter().map(|run| by_run[run]).filter(|&j| seen.insert(j)));
        }
        if let Some(&i) = healthy.iter().find(|i| !seen.contains(i)) {
            return Some((i, format!("is not connected with {}", world.name(healthy[0]))));
        }
        let root = world.engine(healthy[0]).component_root();
        let other = healthy.iter().find(|&&i| world.engine(i).component_root() != root);
        other.map(|&i| (i, "has another component root than the others".into()))
    }
}

fn describe(m: &Member) -> String {
    let (epoch, incarnation, keys) = (m.epoch.0, m.incarnation.0, m.meta.len());
    format!("{:?} {:?} epoch {epoch} inc {incarnation} at {} with {keys} keys", m.state, m.run, m.address)
}
