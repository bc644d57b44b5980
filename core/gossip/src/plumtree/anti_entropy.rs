//! Anti-entropy for broadcasts: exchanges the highest received sequence number of each origin (VECTOR) with neighbours,
//! and occasionally with random members.

use super::forwarding::patience;
use super::links::Link;
use super::origins::OriginLookup;
use super::{Cx, Plumtree};
use crate::membership::table::Members;
use bruit_base::config::Broadcast;
use bruit_base::id::RunId;
use bruit_base::outbox::Destination;
use bruit_base::time::{Duration, nanos};
use bruit_base::wire::frame::{Frame, MARKS_MAX, Marks};

/// The minimum number of exchanges after the last new broadcast: about ten minutes' worth. Not derived.
const COMPARISONS: u32 = 24;

impl Plumtree {
    /// Resets the exchange backoff, because peers may have missed a new broadcast, or because the overlay just woke and
    /// this node may have missed some.
    pub fn stir(&mut self, cx: &mut Cx<'_>) {
        let soon = cx.config.gossip_interval * 10;
        self.comparisons = COMPARISONS;
        if self.pause != soon || self.compare.is_none() {
            self.pause = soon;
            let at = cx.now.mono + soon / 2 + Duration::from_nanos(cx.rng.below(nanos(soon) + 1));
            self.compare = Some(self.compare.map_or(at, |old| old.min(at)));
        }
    }

    /// Handles a new or recovered member. Neighbours exchange vectors as soon as they link. With rumors the next
    /// exchange must come soon, because it picks a random member.
    pub fn on_newcomer(&mut self, cx: &mut Cx<'_>) {
        if cx.config.broadcast == Broadcast::Rumor && !self.origins.is_empty() {
            self.stir(cx);
        }
    }

    /// Whether a vector exchange is due. Exchanges back off after the last broadcast, and never start without one.
    pub fn compares(&mut self, cx: &mut Cx<'_>, members: &Members) -> bool {
        if self.compare.is_none_or(|at| at > cx.now.mono) {
            return false;
        }
        let pause = self.pause;
        self.pause = (pause * 2).min(cx.config.sync_interval.max(pause));
        let jitter = Duration::from_nanos(cx.rng.below(nanos(self.pause) / 4 + 1));
        // Keep exchanging while broadcasts are retained, and for a while afterwards so that peers learn of losses.
        self.comparisons = self.comparisons.saturating_sub(1);
        let goes_on = self.comparisons > 0 || !self.window.is_empty();
        self.compare = goes_on.then_some(cx.now.mono + self.pause - jitter);
        self.sweep(cx, members);
        true
    }

    /// Sends the highest received sequence number of each origin. Origins without retained broadcasts are included, so
    /// that a member that missed one learns of the loss.
    pub fn tell(&mut self, cx: &mut Cx<'_>, to: Destination, ask: bool, neighbour: bool) {
        self.scratch.clear();
        let mut n = 0;
        let from = self.cursor.take().or(RunId::new(1)).expect("one is not zero");
        for (&run, origin) in self.origins.range(from..).chain(self.origins.range(..from)) {
            if n == MARKS_MAX {
                // The next vector begins here.
                self.cursor = Some(run);
                break;
            }
            if origin.by_ring && cx.now.mono.since(origin.heard) < cx.config.gossip_flush {
                // The ring is probably delivering the latest broadcast right now, and an announcement follows.
                continue;
            }
            Marks::push(&mut self.scratch, run, origin.seen.top());
            n += 1;
        }
        if ask || n > 0 {
            self.counts.vectors += 1;
            cx.out.send_repair(to, &Frame::Vector { ask, neighbour, marks: Marks(&self.scratch) });
        }
    }

    pub fn on_vector(&mut self, cx: &mut Cx<'_>, members: &Members, from: Destination, ask: bool, marks: Marks<'_>) {
        let Some(by) = from.run else { return };
        // Broadcasts that predate the link are not in flight on it.
        let is_new = |link: &Link| cx.now.mono.since(link.since) < cx.config.gossip_interval;
        let wait = if self.link(by).is_some_and(is_new) { Duration::ZERO } else { patience(cx.config) };
        for (run, seq) in marks.iter() {
            if run == members.local().run {
                self.on_acknowledged(cx, members, by, run, (seq, seq));
            } else if matches!(self.find_or_add_origin(cx, members, run), OriginLookup::Found) {
                self.miss(cx, run, Some((by, seq)), wait);
            }
        }
        if ask {
            self.tell(cx, from, false, false);
        }
    }
}
