//! Lazy push: announces the sequence numbers of new broadcasts to lazy neighbours (IHAVE).
//!
//! A member has three lazy neighbours on average, but needs only one to detect a missing broadcast. Once an origin's
//! own tree is stable, three in five lazy links therefore announce each broadcast, in rotation. That costs 0.9 n
//! announcements instead of 1.5 n; the paper needs 3 n. If no announcement reaches a member, the next broadcast reveals
//! the gap, or the vector exchange does a second or two later. All links announce while paths are being shortened, in
//! the shared tree (where the next broadcast may be far off), and when one announcement covers many broadcasts.

use super::forwarding::patience;
use super::links::lazy_in;
use super::origins::OriginLookup;
use super::{Cx, Plumtree};
use crate::membership::table::Members;
use bruit_base::id::RunId;
use bruit_base::time::Duration;
use bruit_base::wire::frame::{Frame, Ihave};

/// A tree counts as stable this many broadcasts after its last shortcut. Trees flatten equally fast with 3, 6 and 10.
const SETTLED: u64 = 3;
/// An announcement of this many broadcasts is sent on every link. Not derived.
const FEW: u64 = 4;

impl Plumtree {
    pub(super) fn announce(&mut self, cx: &mut Cx<'_>) {
        self.announce = None;
        for run in core::mem::take(&mut self.fresh) {
            // This also acknowledges the tail of a burst.
            self.acknowledge(cx, run, true);
            let Some(origin) = self.origins.get_mut(&run) else { continue };
            let Some((first, last)) = origin.news.take() else { continue };
            let own = origin.lazy.is_some();
            let lazy = if origin.by_ring { u16::MAX } else { *lazy_in(&mut self.shared, origin, own) };
            let is_settled = own && last > origin.settled + SETTLED;
            let (first, last) = (first.max(self.window.low(run)), last.min(self.window.high(run)));
            let linked = self.links.iter().enumerate().filter(|&(slot, _)| lazy >> slot & 1 == 1);
            for (slot, link) in linked.filter_map(|(slot, link)| Some((slot, link.as_ref()?))) {
                let unknown = |seq: &u64| self.window.get(run, *seq).filter(|kept| kept.had >> slot & 1 == 0);
                let mut news = (first..=last).filter(|seq| unknown(seq).is_some());
                let Some(first) = news.next() else { continue };
                let last = news.next_back().unwrap_or(first);
                if is_settled && last - first < FEW && !has_turn(link.turn, last) {
                    continue;
                }
                let hops = unknown(&last).map_or(0, |kept| kept.hops);
                cx.out.send(link.to, &Frame::Ihave(Ihave { origin: run, first, last, hops, own }));
            }
        }
    }

    /// Handles IHAVE: `from` has the broadcasts up to `last`, and those from `first` on are new to it.
    pub fn on_ihave(&mut self, cx: &mut Cx<'_>, members: &Members, from: RunId, ihave: Ihave) {
        let Ihave { origin: run, first, last, .. } = ihave;
        if run == members.local().run {
            return self.on_acknowledged(cx, members, from, run, (first, last));
        }
        if !matches!(self.find_or_add_origin(cx, members, run), OriginLookup::Found) {
            return;
        }
        let slot = self.slot(from);
        if let Some(slot) = slot {
            for seq in first.max(self.window.low(run))..=last.min(self.window.high(run)) {
                self.window.get_mut(run, seq).into_iter().for_each(|kept| kept.had |= 1 << slot);
            }
            self.optimise(cx, slot, ihave);
            self.on_acknowledged(cx, members, from, run, (first, last));
        }
        let origin = self.origins.get_mut(&run).expect("we know it");
        let was_asked = origin.repair.as_ref().is_some_and(|repair| repair.asked == Some(from) && repair.has_progress);
        let wait = if was_asked { Duration::ZERO } else { patience(cx.config) };
        self.miss(cx, run, Some((from, last)), wait);
    }

    pub fn on_idontwant(&mut self, cx: &mut Cx<'_>, members: &Members, from: RunId, run: RunId, seq: u64) {
        if let (Some(slot), Some(kept)) = (self.slot(from), self.window.get_mut(run, seq)) {
            kept.had |= 1 << slot;
        } else if run != members.local().run && matches!(self.find_or_add_origin(cx, members, run), OriginLookup::Found)
        {
            self.miss(cx, run, Some((from, seq)), cx.config.gossip_interval);
        }
    }
}

/// Whether this link announces the range that ends at `last`. Both ends compute the same result.
fn has_turn(turn: u64, last: u64) -> bool {
    turn.wrapping_add(last) % 5 < 3
}
