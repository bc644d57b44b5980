//! Tracks which seeds a node has reached. A replica uses this to tell an empty cluster from one that it is partitioned
//! from.

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;

use super::{Contacts, Seed, Silence, Stage};
use crate::membership::table::Members;
use bruit_base::config::{self, Config, REMEMBERED};
use bruit_base::time::Instant;

/// The maximum number of addresses kept for an unreached seed. A seed function supplies this many at a time.
const CANDIDATES_MAX: usize = 64;

/// A summary of a seed's addresses, across all resolutions.
#[derive(Clone, Debug, Default)]
pub(super) struct Reach {
    has_own: bool,
    has_other: bool,
    /// The seed has resolved to several addresses at once.
    has_many: bool,
    /// Another member has been found at one of them.
    is_reached: bool,
    /// The last of them that a listed member had. Such an address is not called.
    listed_at: Option<SocketAddr>,
    /// Until it is reached, the seed's latest addresses other than this node's. One resolution may deliver them in
    /// batches.
    candidates: VecDeque<SocketAddr>,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct SeedCount {
    /// Some seed resolves only to this node.
    pub has_own: bool,
    /// The number of other seeds, and how many of them have been reached.
    pub others: usize,
    pub reached: usize,
    /// Some unreached seed neither replies nor refuses connections.
    pub has_silent: bool,
}

impl Reach {
    pub fn on_resolved(&mut self, config: &Config, members: &Members, addrs: &[SocketAddr]) {
        self.has_many |= addrs.len() > 1;
        for &addr in addrs {
            if is_own(config, members, addr) {
                self.has_own = true;
            } else {
                self.has_other = true;
                if members.is_at(addr) {
                    (self.is_reached, self.listed_at) = (true, Some(addr));
                }
                if !self.is_reached && !self.candidates.contains(&addr) {
                    if self.candidates.len() == CANDIDATES_MAX {
                        self.candidates.pop_front();
                    }
                    self.candidates.push_back(addr);
                }
            }
        }
    }

    /// Records that the member at `addr` has admitted this node. A seed with several addresses gets the benefit of the
    /// doubt.
    pub fn on_welcome(&mut self, addr: SocketAddr) {
        self.is_reached |= self.candidates.contains(&addr) || self.has_many;
        if self.is_reached {
            self.candidates = VecDeque::new();
        }
    }

    fn is_own(&self) -> bool {
        self.has_own && !self.has_other
    }
}

impl Contacts {
    pub fn count_seeds(&self, members: &Members) -> SeedCount {
        let mut count = SeedCount::default();
        for seed in &self.seeds {
            if seed.reach.is_own() {
                count.has_own = true;
                continue;
            }
            // The seed may have called this node first.
            let is_reached = seed.reach.is_reached || seed.reach.candidates.iter().any(|&addr| members.is_at(addr));
            count.others += 1;
            count.reached += usize::from(is_reached);
            count.has_silent |= !is_reached && matches!(seed.silence, Silence::Silent | Silence::Undecided);
        }
        count
    }

    /// Whether this node is the first of its cluster: it is one of its own seeds or has none, and nothing runs at the
    /// others.
    pub fn is_first(&self, members: &Members, names: &[String]) -> bool {
        self.is_own_seed(names) && !self.count_seeds(members).has_silent
    }

    pub fn is_own_seed(&self, names: &[String]) -> bool {
        self.seeds.iter().any(|seed| seed.reach.has_own)
            || names.iter().any(|name| matches!(config::Seed::parse(name), Ok(config::Seed::Link(_))))
            || names.iter().all(|name| name == REMEMBERED)
    }

    /// Whether a member has admitted this node, but its table is still on its way, or no seed is left to send it.
    pub fn is_half_joined(&self, members: &Members) -> bool {
        let has_live_seed = || members.live().any(|(peer, entry)| peer != members.me() && self.is_seed(entry.addr()));
        self.was_welcomed && !self.applied && (self.is_entering() || !has_live_seed())
    }

    pub fn has_mute_seed(&self) -> bool {
        self.seeds.iter().any(|seed| seed.silence == Silence::Silent)
    }

    /// A seed has answered a call that had timed out, as a paused process does when it resumes. The next tick calls it
    /// again.
    pub(super) fn on_late_answer(&mut self, now: Instant, from: SocketAddr) {
        let is_awake = |seed: &Seed| seed.addr == Some(from) && seed.silence == Silence::Silent;
        if let Some(seed) =
            self.seeds.iter().position(is_awake).filter(|_| self.calls.iter().all(|call| call.addr != from))
        {
            let (_, added) = self.added.get_or_insert((now, Vec::new()));
            added.extend((!added.contains(&seed)).then_some(seed));
        }
    }

    /// Retries silent seeds and lost members no later than `at`, whatever the backoff.
    pub fn call_again_by(&mut self, at: Instant) {
        self.retry = self.retry.map(|retry| retry.min(at));
        self.heal = self.heal.min(at);
    }

    /// The next tick calls all seeds, except those that are live members. Automatic handshakes in progress start over,
    /// because they may be about to time out, or have reached a run that has exited since.
    pub fn redial_seeds(&mut self, now: Instant, config: &Config) {
        if !self.is_paused {
            for call in
                self.calls.iter_mut().filter(|call| call.joins.is_empty() && !matches!(call.stage, Stage::Pull { .. }))
            {
                (call.stage, call.tries, call.again, call.until) = (Stage::Hello, 0, now, now + config.join_timeout);
            }
            self.added = Some((now, (0..self.seeds.len()).collect()));
        }
    }

    /// Whether no call or name resolution is in progress.
    pub fn is_idle(&self) -> bool {
        self.calls.is_empty() && self.added.is_none() && self.seeds.iter().all(|seed| seed.resolving.is_none())
    }

    pub fn is_seed(&self, addr: SocketAddr) -> bool {
        self.seeds.iter().any(|seed| seed.addr == Some(addr) || seed.reach.listed_at == Some(addr))
    }

    /// Whether this node has no member table yet, and a first call to a seed or a join may still bring one.
    pub fn is_calling(&self) -> bool {
        let is_pending = |seed: &Seed| !seed.failed && !seed.reach.is_own();
        !self.applied && (self.seeds.iter().any(is_pending) || !self.joins.is_empty() || self.is_entering())
    }

    /// Changes whenever the results above do, except for changes caused by the member table.
    pub fn seeds_fingerprint(&self) -> u64 {
        let start = 4 | u64::from(self.applied) << 1 | u64::from(self.is_calling());
        self.seeds.iter().fold(start, |sum, Seed { reach, silence, .. }| {
            let state = (*silence as u64) << 2 | u64::from(reach.is_own()) << 1 | u64::from(reach.is_reached);
            sum.wrapping_mul(33).wrapping_add(state)
        })
    }
}

/// Whether a seed's address leads to this node. `localhost` with this node's port does, unless the node listens on one
/// particular address of that family.
fn is_own(config: &Config, members: &Members, addr: SocketAddr) -> bool {
    let own = members.local().addr();
    let without_port = || Some(SocketAddr::new(config.bind.parse().ok()?, config::DEFAULT_PORT));
    let bound = config.bind.parse::<SocketAddr>().ok().or_else(without_port);
    let port = bound.map(|bound| bound.port()).filter(|&port| port != 0).unwrap_or(own.port());
    let is_elsewhere = bound.is_some_and(|bound| !bound.ip().is_unspecified() && bound.is_ipv4() == addr.is_ipv4());
    members.local().is_at(addr)
        || bound == Some(addr)
        || addr.ip().is_loopback() && addr.port() == port && !is_elsewhere
}
