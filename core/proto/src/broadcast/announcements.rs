//! Announcements: lazy neighbours are told the sequences of new broadcasts.
//!
//! A member has three lazy neighbours on average, and needs only one of them to notice that a broadcast did not arrive.
//! So in an origin's own tree, once it is settled, three of five lazy links announce a broadcast, and others announce
//! the next one. That makes 0.9 n announcements instead of 1.5 n; the paper has 3 n. If by chance no announcement
//! reaches a member, the next broadcast does, or the comparison of vectors a second or two later. All links announce
//! while paths are being shortened, in the shared tree, where the next broadcast may take long, and if an announcement
//! covers many broadcasts.

use super::links::lazy_in;
use super::origins::OriginLookup;
use super::spread::patience;
use super::{Cx, Plumtree};
use crate::id::RunId;
use crate::membership::table::Members;
use crate::time::Duration;
use crate::wire::frame::{Frame, Ihave};

/// How many broadcasts after the last shortcut a tree counts as settled. With 3, 6 and 10 trees become shallow equally
/// fast.
const SETTLED: u64 = 3;
/// An announcement of this many broadcasts is worth a packet on every link. Chosen.
const FEW: u64 = 4;

impl Plumtree {
    pub(super) fn announce(&mut self, cx: &mut Cx<'_>) {
        self.announce = None;
        for run in core::mem::take(&mut self.fresh) {
            // This confirms the rest of a burst as well.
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

    /// IHAVE: `from` has broadcasts up to `last`, and those from `first` on are new there.
    pub fn on_ihave(&mut self, cx: &mut Cx<'_>, members: &Members, from: RunId, ihave: Ihave) {
        let Ihave { origin: run, first, last, .. } = ihave;
        if run == members.local().run {
            return self.on_taken(cx, members, from, run, (first, last));
        }
        if !matches!(self.know(cx, members, run), OriginLookup::Found) {
            return;
        }
        let slot = self.slot(from);
        if let Some(slot) = slot {
            for seq in first.max(self.window.low(run))..=last.min(self.window.high(run)) {
                self.window.get_mut(run, seq).into_iter().for_each(|kept| kept.had |= 1 << slot);
            }
            self.optimise(cx, slot, ihave);
            self.on_taken(cx, members, from, run, (first, last));
        }
        let origin = self.origins.get_mut(&run).expect("we know it");
        let was_asked = origin.repair.as_ref().is_some_and(|repair| repair.asked == Some(from) && repair.is_fruitful);
        let wait = if was_asked { Duration::ZERO } else { patience(cx.config) };
        self.miss(cx, run, Some((from, last)), wait);
    }

    pub fn on_idontwant(&mut self, cx: &mut Cx<'_>, members: &Members, from: RunId, run: RunId, seq: u64) {
        if let (Some(slot), Some(kept)) = (self.slot(from), self.window.get_mut(run, seq)) {
            kept.had |= 1 << slot;
        } else if run != members.local().run && matches!(self.know(cx, members, run), OriginLookup::Found) {
            self.miss(cx, run, Some((from, seq)), cx.config.gossip_interval);
        }
    }
}

/// Whether this link announces the broadcasts that end with `last`. Both ends come to the same result.
fn has_turn(turn: u64, last: u64) -> bool {
    turn.wrapping_add(last) % 5 < 3
}
