//! The order of probes: SWIM's rounds, by a beat on which all members agree.

use core::mem;

use super::{Probe, Purpose};
use crate::config::{Config, Detector, Membership, ProbeOrder};
use crate::cx::Cx;
use crate::id::{COUNTER_MAX, Peer};
use crate::membership::table::{self, Entry, Members, PART_BITS, Place};
use crate::rng::mix;
use crate::time::{Duration, Instant, nanos};

/// At how many moments of a period its ping may leave.
const GRID: u64 = 16;

/// The probe of a round.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    round: u64,
    /// When it is due, by the beat.
    at: u64,
    /// The target's place on the ring that had this fingerprint. `None`: the target comes from a shuffled list when the
    /// probe is due.
    target: Option<Place>,
    fingerprint: u64,
}

impl Probe {
    /// The cluster's clock, in milliseconds.
    pub fn beat(&self, now: Instant) -> u64 {
        (now.as_nanos() / 1_000_000).wrapping_add(self.offset)
    }

    /// The greatest beat wins, so all members agree after one exchange with any other.
    pub fn on_beat(&mut self, now: Instant, beat: u64) {
        let ours = self.beat(now);
        // Nodes refuse higher beats as malformed, so one broken clock could stop all of them.
        if beat > ours && beat <= COUNTER_MAX / 2 {
            self.offset = self.offset.wrapping_add(beat - ours);
        }
    }

    /// When the next round begins. `None` if there are no rounds.
    pub(super) fn next_round(&self, config: &Config, members: &Members, now: Instant) -> Option<Instant> {
        has_rounds(config, members).then(|| {
            let wait = self.plan.map_or(0, |plan| plan.at.saturating_sub(self.beat(now)));
            // A plan that was made by another beat is at most this far away.
            let most = period(config) * (2 + u64::from(self.health));
            on_grid(now + Duration::from_millis(wait.min(most)), config)
        })
    }

    /// SWIM §3.1: in each period one member is pinged.
    pub(super) fn round(&mut self, cx: &mut Cx<'_>, members: &Members) {
        if !has_rounds(cx.config, members) {
            return;
        }
        let beat = self.beat(cx.now.mono);
        let period = period(cx.config);
        // A plan that was made by another beat is discarded.
        let soon = |plan: &Plan| plan.at <= beat + period * (2 + u64::from(self.health));
        let mut plan = self.plan.filter(soon).unwrap_or_else(|| Plan::of(beat / period, cx.config, members));
        if plan.at <= beat && plan.fingerprint != members.fingerprint() {
            // The list has changed since: choose again, and wait if the new target is due later in the round.
            plan = Plan::of(plan.round, cx.config, members);
        }
        if plan.at <= beat {
            let target = match plan.target {
                Some(place) => members.standing_at(place),
                None => self.next_in_robin(cx, members),
            };
            if let Some((peer, entry)) = target.filter(|(_, e)| e.is_live()) {
                let is_quiet = mem::replace(&mut self.last_fingerprint, members.fingerprint()) == members.fingerprint();
                self.start(cx, members, peer, entry, if is_quiet { Purpose::QuietRound } else { Purpose::Probe });
            }
            let next = (plan.round + 1 + u64::from(self.health)).max(beat / period);
            plan = Plan::of(next, cx.config, members);
            // Late by more than the grid: the missed rounds are left out.
            if plan.at + period / GRID < beat {
                plan = Plan::of(beat / period + 1, cx.config, members);
            }
        }
        self.plan = Some(plan);
    }

    /// SWIM §4.3: a walk over a shuffled list, which is shuffled again at its end, pings every member within 2n − 1
    /// periods.
    pub(super) fn next_in_robin<'m>(&mut self, cx: &mut Cx<'_>, members: &'m Members) -> Option<(Peer, &'m Entry)> {
        for refill in [true, false] {
            while let Some(run) = self.robin.pop() {
                let found = members.find(run).and_then(|peer| Some((peer, members.get(peer)?)));
                if found.is_some_and(|(_, e)| e.is_live()) {
                    return found;
                }
            }
            if refill {
                let me = members.local().run;
                self.robin.extend(members.live().map(|(_, e)| e.run).filter(|&run| run != me));
                cx.rng.shuffle(&mut self.robin);
            }
        }
        None
    }

    /// Where the probes under way are, and the place of the target after the next one.
    pub fn first_reads(&self, members: &Members) -> (*const u8, *const u8) {
        let steps = self.plan.and_then(|plan| steps(members, plan.round + 1));
        (self.flights.as_ptr().cast(), members.address_of_place(steps.unwrap_or(0)))
    }

    /// The slot of the next target.
    pub fn next_slot(&self) -> Option<u32> {
        Some(self.plan?.target?.slot())
    }
}

/// Whether this node sends probes by rounds. With another detector it only sends pings without consequences.
fn has_rounds(config: &Config, members: &Members) -> bool {
    let lists_all = config.membership == Membership::Full;
    members.live_len() > 1 && config.detector == Detector::Swim && lists_all
}

impl Plan {
    fn of(round: u64, config: &Config, members: &Members) -> Plan {
        // The moment within a round is the same for all members that may ping the target.
        let (target, part) = match config.probe_order {
            ProbeOrder::Permutation => {
                let target = target(members, round);
                (target, target.map_or(0, Place::part))
            }
            ProbeOrder::Robin => (None, table::part(members.local().run)),
        };
        let period = period(config);
        let phase = (u64::from(part) * period) >> PART_BITS;
        Plan { round, at: round * period + phase, target, fingerprint: members.fingerprint() }
    }
}

fn period(config: &Config) -> u64 {
    (nanos(config.probe_interval) / 1_000_000).max(1)
}

/// A round's ping leaves at the next sixteenth of a period by this machine's clock. So all nodes of a machine wake
/// together, and waking is most of what an idle node costs. Nothing else waits for the grid.
fn on_grid(at: Instant, config: &Config) -> Instant {
    let grid = (nanos(config.probe_interval) / GRID).max(1);
    Instant::from_nanos(at.as_nanos().div_ceil(grid) * grid)
}

/// The member that this node pings in a round. It is as many places after this node as every other member's target is
/// after that member.
pub(super) fn target(members: &Members, round: u64) -> Option<Place> {
    members.ahead(steps(members, round)?)
}

fn steps(members: &Members, round: u64) -> Option<usize> {
    let others = members.live_len().checked_sub(1).filter(|&n| n > 0)?;
    let lot = mix(round.wrapping_add(0x5851_f42d_4c95_7f2d));
    // In proportion to the ring: if two lists differ by d members, the result differs by at most d.
    Some(1 + ((u128::from(lot) * others as u128) >> 64) as usize)
}
