//! Hop-by-hop flow control along a broadcast tree.
//!
//! A member acknowledges every 32 KiB of an origin's broadcasts to the neighbour that pushes them, and each burst of a
//! neighbour's own broadcasts to that neighbour. While one of its own eager neighbours has more than [`limit`]
//! unacknowledged, it withholds its acknowledgement or, if it is the origin, blocks its application. The slowest member
//! thus sets the pace, and a missed broadcast is still in the window when it is requested.
//!
//! Backpressure is bounded in time. A neighbour that lags for longer than [`PATIENCE`] is marked slow and ignored until
//! it catches up. It repairs what it misses, or reports it as lost.

use super::origins::{Origin, PushedNeighbour};
use super::{Cx, Plumtree};
use crate::membership::table::Members;
use bruit_base::config::{Broadcast, Config};
use bruit_base::id::RunId;
use bruit_base::time::Instant;
use bruit_base::wire::frame::{Frame, Ihave};

/// In gossip intervals. Not derived; a process on a busy machine may be descheduled for much of this time.
const PATIENCE: u32 = 5;

/// The minimum number of bytes per acknowledgement.
const CONFIRM_EVERY: usize = 32 << 10;

/// The maximum number of bytes in flight to a neighbour. More would fill the links' queues.
pub fn limit(config: &Config) -> usize {
    (config.link_queue / 4).min(config.broadcast_window / 2)
}

/// The number of bytes per acknowledgement.
fn ack_interval(config: &Config) -> usize {
    CONFIRM_EVERY.min(limit(config) / 4)
}

impl Origin {
    /// The deadline for neighbours with at least `most` unacknowledged bytes, or `None` if there are none.
    fn blocked_until(
        &mut self,
        now: Instant,
        config: &Config,
        shared: u16,
        most: usize,
        slow: &mut u64,
    ) -> Option<Instant> {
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
    /// Whether too much of this node's own broadcasts is in flight: unacknowledged by a neighbour or, with rumors, not
    /// yet sent to any member.
    pub fn is_busy(&mut self, now: Instant, config: &Config, members: &Members, most: usize) -> bool {
        let Some(origin) = self.origins.get_mut(&members.local().run) else { return false };
        if config.broadcast == Broadcast::Rumor {
            return origin.passed - self.told >= most as u64;
        }
        if self.links.iter().all(Option::is_none) {
            return origin.passed - self.alone >= most as u64;
        }
        let until = origin.blocked_until(now, config, self.shared, most, &mut self.counts.slow);
        self.bound_backpressure(until);
        until.is_some()
    }

    /// Records that nothing is in flight, because there is no other member.
    pub(super) fn is_alone(&mut self, me: RunId) {
        self.alone = self.origins.get(&me).map_or(0, |origin| origin.passed);
        self.told = self.alone;
    }

    /// Starts pushing this node's broadcasts to a new neighbour, which requests the ones that it missed.
    pub(super) fn serve(&mut self, me: RunId, slot: usize) {
        let is_first = self.links.iter().flatten().count() == 1;
        let Some(origin) = self.origins.get_mut(&me) else { return };
        let at = Some(if is_first { self.alone } else { origin.passed });
        origin.pushed_to.get_or_insert_default()[slot] = PushedNeighbour { at, ..PushedNeighbour::default() };
    }

    /// Acknowledges an origin's broadcasts, if enough have arrived and the downstream neighbours are keeping up. With
    /// `all`, any amount is enough.
    pub(super) fn acknowledge(&mut self, cx: &mut Cx<'_>, run: RunId, all: bool) {
        let least = if all { 1 } else { ack_interval(cx.config) };
        let Some(origin) = self.origins.get_mut(&run).filter(|origin| origin.unconfirmed >= least) else { return };
        let until = origin.blocked_until(cx.now.mono, cx.config, self.shared, limit(cx.config), &mut self.counts.slow);
        if until.is_some() {
            self.withheld.insert(run);
            return self.bound_backpressure(until);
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

    /// Records that a neighbour has an origin's broadcasts up to `last`, though it may still request some. Of this
    /// node's own broadcasts, it has all from `first` to `last`.
    pub(super) fn on_acknowledged(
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
            // The neighbour is behind the start of the window.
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

    /// Stops waiting for lagging neighbours whose deadline has passed.
    pub(super) fn expire_backpressure(&mut self, cx: &mut Cx<'_>) {
        if self.backpressure_until.take_if(|at| *at <= cx.now.mono).is_some() {
            for run in core::mem::take(&mut self.withheld) {
                self.acknowledge(cx, run, false);
            }
        }
    }

    fn bound_backpressure(&mut self, until: Option<Instant>) {
        self.backpressure_until = self.backpressure_until.into_iter().chain(until).min();
    }
}
