//! Probe scheduling: SWIM's protocol periods, driven by a beat that all members share.

use core::mem;

use super::{Probe, Purpose};
use crate::membership::table::{self, Entry, Members, PART_BITS, Place};
use bruit_base::config::{Config, Detector, Membership, ProbeOrder};
use bruit_base::cx::Cx;
use bruit_base::id::{COUNTER_MAX, Peer};
use bruit_base::rng::mix;
use bruit_base::time::{Duration, Instant, nanos};

/// The number of points in a period at which its ping can be sent.
const GRID: u64 = 16;

/// The probe of a round.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    round: u64,
    /// The beat at which the probe is due.
    at: u64,
    /// The target's position on the ring identified by `fingerprint`. If `None`, the target comes from the shuffled
    /// list when the probe is due.
    target: Option<Place>,
    fingerprint: u64,
}

impl Probe {
    /// The cluster's clock, in milliseconds.
    pub fn beat(&self, now: Instant) -> u64 {
        (now.as_nanos() / 1_000_000).wrapping_add(self.offset)
    }

    /// Adopts a higher beat, so that any two members agree after one exchange.
    pub fn on_beat(&mut self, now: Instant, beat: u64) {
        let ours = self.beat(now);
        // Nodes reject excessive beats as malformed, so without a cap one broken clock could stop them all.
        if beat > ours && beat <= COUNTER_MAX / 2 {
            self.offset = self.offset.wrapping_add(beat - ours);
        }
    }

    /// When the next round begins. `None` if there are no rounds.
    #[inline]
    pub(super) fn next_round(&self, config: &Config, members: &Members, now: Instant) -> Option<Instant> {
        has_rounds(config, members).then(|| {
            let wait = self.plan.map_or(0, |plan| plan.at.saturating_sub(self.beat(now)));
            // Cap the wait, in case the plan was made under a different beat.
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
        // Discard a plan that was made under a different beat.
        let soon = |plan: &Plan| plan.at <= beat + period * (2 + u64::from(self.health));
        let mut plan = self.plan.filter(soon).unwrap_or_else(|| Plan::of(beat / period, cx.config, members));
        if plan.at <= beat && plan.fingerprint != members.fingerprint() {
            // The table has changed, so choose again, and wait if the new target is due later in the round.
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
            // Skip the missed rounds when more than one grid step late.
            if plan.at + period / GRID < beat {
                plan = Plan::of(beat / period + 1, cx.config, members);
            }
        }
        self.plan = Some(plan);
    }

    /// SWIM §4.3: round-robin over a list that is reshuffled after each pass pings every member within 2n − 1 periods.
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

    /// For prefetching: the addresses of the probes in progress, and of the ring position of the target after next.
    #[inline]
    pub fn first_reads(&self, members: &Members) -> (*const u8, *const u8) {
        let steps = self.plan.and_then(|plan| steps(members, plan.round + 1));
        (self.flights.as_ptr().cast(), members.address_of_place(steps.unwrap_or(0)))
    }

    /// The slot of the next target.
    pub fn next_slot(&self) -> Option<u32> {
        Some(self.plan?.target?.slot())
    }
}

/// Whether this node runs periodic probes. With another detector it sends only plain pings.
fn has_rounds(config: &Config, members: &Members) -> bool {
    let lists_all = config.membership == Membership::Full;
    members.live_len() > 1 && config.detector == Detector::Swim && lists_all
}

impl Plan {
    fn of(round: u64, config: &Config, members: &Members) -> Plan {
        // The phase within a round depends only on the target, whichever member pings it.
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

/// Rounds up to the next sixteenth of a period on the local clock. The nodes on one machine then wake together, and
/// wakeups dominate the cost of an idle node. Only a round's ping is aligned this way.
fn on_grid(at: Instant, config: &Config) -> Instant {
    let grid = (nanos(config.probe_interval) / GRID).max(1);
    Instant::from_nanos(at.as_nanos().div_ceil(grid) * grid)
}

/// This node's target in a round. Every member's target is the same distance ahead of it on the ring.
pub(super) fn target(members: &Members, round: u64) -> Option<Place> {
    members.ahead(steps(members, round)?)
}

fn steps(members: &Members, round: u64) -> Option<usize> {
    let others = members.live_len().checked_sub(1).filter(|&n| n > 0)?;
    let lot = mix(round.wrapping_add(0x5851_f42d_4c95_7f2d));
    // Scale to the ring's size, so that if two tables differ by d members, the results differ by at most d.
    Some(1 + ((u128::from(lot) * others as u128) >> 64) as usize)
}
