//! Flow control of broadcasts along a tree, from hop to hop, so that no member gets more than it can take.
//!
//! A member confirms each 32 KiB of an origin's broadcasts to the neighbour that pushes them. It also confirms each
//! burst of a neighbour's own broadcasts to that neighbour. If one of its own eager neighbours has yet to confirm more
//! than [`limit`], the member withholds its confirmation. If that member is the origin, its application has to wait. So
//! the slowest member sets the pace, and no missed broadcast leaves the window.
//!
//! That has a limit in time. A neighbour that takes longer than [`PATIENCE`] for what it was pushed is slow, and is not
//! waited for until it has caught up. It repairs what it misses, or reports it as lost.

use alloc::boxed::Box;

use super::links::LINKS_MAX;
use super::origins::Origin;
use super::{Cx, Plumtree};
use crate::config::{Broadcast, Config};
use crate::id::RunId;
use crate::membership::table::Members;
use crate::time::Instant;
use crate::wire::frame::{Frame, Ihave};

/// In gossip intervals. The number is not derived: a process on a busy machine may not run for a good part of this
/// time.
const PATIENCE: u32 = 5;

/// How many bytes a confirmation covers at least.
const CONFIRM_EVERY: usize = 32 << 10;

/// A neighbour to which an origin's broadcasts are pushed. Positions count the bytes of that origin that this node has
/// passed on.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PushedNeighbour {
    /// Up to which position the neighbour has confirmed, if it ever has.
    at: Option<u64>,
    /// Since when the neighbour is behind, and the position that it has to reach.
    behind: Option<(Instant, u64)>,
    slow: bool,
}

pub(super) type PushedNeighbours = Option<Box<[PushedNeighbour; LINKS_MAX]>>;

/// How many bytes may be on their way to a neighbour. With more, the queues of the links would be full of them.
pub fn limit(config: &Config) -> usize {
    (config.link_queue / 4).min(config.broadcast_window / 2)
}

/// How many bytes are confirmed at once.
fn portion(config: &Config) -> usize {
    CONFIRM_EVERY.min(limit(config) / 4)
}

impl Origin {
    /// Until when to wait for neighbours that have yet to confirm at least `most` bytes. `None`: there are none.
    fn held_up(&mut self, now: Instant, config: &Config, shared: u16, most: usize, slow: &mut u64) -> Option<Instant> {
        let lazy = self.lazy.unwrap_or(shared);
        let mut until: Option<Instant> = None;
        for (slot, neighbour) in self.pushed_to.as_deref_mut()?.iter_mut().enumerate() {
            let Some(at) = neighbour.at.filter(|_| lazy >> slot & 1 == 0 && self.via != Some(slot as u8)) else {
                continue;
            };
            let missing = self.passed.saturating_sub(at);
            if neighbour.slow {
                neighbour.slow = missing >= limit(config) as u64 / 2;
            } else if missing >= most as u64 {
                let (since, _) = *neighbour.behind.get_or_insert((now, self.passed));
                let patience = since + config.gossip_interval * PATIENCE;
                if now < patience {
                    until = Some(until.map_or(patience, |at| at.min(patience)));
                } else {
                    (neighbour.slow, neighbour.behind) = (true, None);
                    *slow += 1;
                }
            }
        }
        until
    }
}

impl Plumtree {
    /// Whether too much of this node's own broadcasts is on its way: a neighbour has yet to confirm it, or (rumors) it
    /// was sent to no member.
    pub fn is_busy(&mut self, now: Instant, config: &Config, members: &Members, most: usize) -> bool {
        let Some(origin) = self.origins.get_mut(&members.local().run) else { return false };
        if config.broadcast == Broadcast::Rumor {
            return origin.passed - self.told >= most as u64;
        }
        if self.links.iter().all(Option::is_none) {
            return origin.passed - self.alone >= most as u64;
        }
        let until = origin.held_up(now, config, self.shared, most, &mut self.counts.slow);
        self.relieve(until);
        until.is_some()
    }

    /// No other member is there, so nothing is on its way.
    pub(super) fn is_alone(&mut self, me: RunId) {
        self.alone = self.origins.get(&me).map_or(0, |origin| origin.passed);
        self.told = self.alone;
    }

    /// A new neighbour gets this node's broadcasts from now on. It asks for those that it has missed.
    pub(super) fn serve(&mut self, me: RunId, slot: usize) {
        let is_first = self.links.iter().flatten().count() == 1;
        let Some(origin) = self.origins.get_mut(&me) else { return };
        let at = Some(if is_first { self.alone } else { origin.passed });
        origin.pushed_to.get_or_insert_default()[slot] = PushedNeighbour { at, ..PushedNeighbour::default() };
    }

    /// Confirms what has arrived of an origin, if it is enough and the next neighbours keep pace. `all`: however little
    /// it is.
    pub(super) fn acknowledge(&mut self, cx: &mut Cx<'_>, run: RunId, all: bool) {
        let least = if all { 1 } else { portion(cx.config) };
        let Some(origin) = self.origins.get_mut(&run).filter(|origin| origin.unconfirmed >= least) else { return };
        let until = origin.held_up(cx.now.mono, cx.config, self.shared, limit(cx.config), &mut self.counts.slow);
        if until.is_some() {
            self.withheld.insert(run);
            return self.relieve(until);
        }
        self.withheld.remove(&run);
        let pusher = origin.via.and_then(|via| self.links[via as usize].as_ref()).filter(|link| link.run != run);
        let asked = pusher.filter(|_| !all);
        if pusher.is_none() || asked.is_some() {
            origin.unconfirmed = 0;
        }
        let (last, own) = (origin.seen.top(), origin.lazy.is_some());
        let hops = self.window.get(run, last).map_or(1, |kept| kept.hops);
        let first = origin.seen.start_of_top();
        for link in self.links.iter().flatten().filter(|link| link.run == run) {
            cx.out.send(link.to, &Frame::Ihave(Ihave { origin: run, first, last, hops, own }));
        }
        if let Some(link) = asked {
            cx.out.send(link.to, &Frame::Ihave(Ihave { origin: run, first: last, last, hops, own }));
        }
    }

    /// A neighbour has an origin's broadcasts up to `last`, but may still ask for some of them. Of this node's own
    /// broadcasts it has all from `first` on.
    pub(super) fn on_taken(
        &mut self,
        cx: &mut Cx<'_>,
        members: &Members,
        from: RunId,
        run: RunId,
        (first, last): (u64, u64),
    ) {
        let Some(slot) = self.slot(from) else { return };
        let Some(origin) = self.origins.get_mut(&run) else { return };
        let is_pushed = origin.lazy.unwrap_or(self.shared) >> slot & 1 == 0;
        if run != members.local().run && (!is_pushed || origin.passed < CONFIRM_EVERY as u64) {
            return;
        }
        let at = match self.window.get(run, last) {
            Some(kept) => kept.at,
            None if last > self.window.high(run) => origin.passed,
            // The neighbour lacks more than the window has.
            None => self.window.get(run, self.window.low(run)).map_or(origin.passed, |kept| kept.at),
        };
        if run == members.local().run {
            let (from, upto) = self.confirmed;
            if first <= upto.saturating_add(1) && from <= last.saturating_add(1) {
                self.confirmed = (from.min(first), upto.max(last));
            } else if last > upto {
                self.confirmed = (first, last);
            }
        }
        let neighbour = &mut origin.pushed_to.get_or_insert_default()[slot as usize];
        neighbour.at = neighbour.at.max(Some(at));
        neighbour.behind = neighbour.behind.filter(|&(_, target)| neighbour.at < Some(target));
        if self.withheld.contains(&run) {
            self.acknowledge(cx, run, false);
        }
    }

    /// Stops waiting for slow neighbours whose time is over.
    pub(super) fn relieve_late(&mut self, cx: &mut Cx<'_>) {
        if self.relief.take_if(|at| *at <= cx.now.mono).is_some() {
            for run in core::mem::take(&mut self.withheld) {
                self.acknowledge(cx, run, false);
            }
        }
    }

    fn relieve(&mut self, until: Option<Instant>) {
        self.relief = self.relief.into_iter().chain(until).min();
    }
}
