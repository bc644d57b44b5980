//! Forwards new broadcasts, either along a tree or as rumors. The two modes differ only in this module.
//!
//! | | `broadcast = tree` | `broadcast = rumor` |
//! |---|---|---|
//! | targets | eager neighbours | `rumor_fanout` random members per round; with `membership = partial`, neighbours that may lack it |
//! | when | immediately | in rounds of a [`GossipSchedule`]: promptly at first, then every `gossip_interval` |
//! | how often | once | `rumor_mult` · ⌈log10(n + 1)⌉ times. A repaired broadcast gets one round. One too large for a datagram is sent at most as often as there are other members besides its origin |
//! | transport | the neighbour's link | a datagram if it fits; at most `rumor_batch` bytes per member and round |
//! | announced to | lazy neighbours | no member: the vector exchange finds what the rumors missed |
//! | a gap is requested after | `gossip_flush` | two `gossip_interval`, because the broadcast is probably in flight |
//! | counts as in flight until | the neighbours acknowledge it ([`flow`](super::flow)) | it is first sent to a member |
//!
//! Rumors follow Demers et al. (PODC 1987) and memberlist: least-sent first, and without feedback from receivers. With
//! a full member table they need no overlay, so it stays asleep. Sequence numbers, retention, ordering, validation and
//! repair are the same in both modes.
//!
//! The modes interoperate: a member forwards every broadcast in its own mode, however it arrived.

use core::ops::Bound;

use super::links::lazy_in;
use super::window::KeptBroadcast;
use super::{Cx, LARGE, Plumtree};
use crate::membership::gossip_schedule::{self, GossipSchedule};
use crate::membership::table::{DRAW_MAX, Members};
use bruit_base::config::{Broadcast, Config, Membership};
use bruit_base::id::RunId;
use bruit_base::outbox::{Destination, Via};
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant, nanos};
use bruit_base::wire::frame::{Frame, Ihave, Way};

/// The maximum number of active rumors. Beyond it the most-sent ones are dropped; by then they have spread, or the
/// vector exchange finds them.
pub const HOT_MAX: usize = 65_536;

/// The active rumors.
#[derive(Debug, Default)]
pub(super) struct Rumors {
    gossip_schedule: GossipSchedule,
    /// Ordered by transmit count, then by arrival.
    hot: SortedMap<(u32, u64), ActiveRumor>,
    turns: u64,
}

#[derive(Clone, Copy, Debug)]
struct ActiveRumor {
    id: (RunId, u64),
    /// Other members probably have it, so one round is enough.
    repair: bool,
}

/// How long a gap may be mere reordering.
pub(super) fn patience(config: &Config) -> Duration {
    match config.broadcast {
        Broadcast::Tree => config.gossip_flush,
        Broadcast::Rumor => config.gossip_interval * 2,
    }
}

/// A target of one rumor round, and the slot of its link, if any.
#[derive(Clone, Copy, Debug)]
struct RumorTarget {
    to: Destination,
    slot: Option<u8>,
}

impl Rumors {
    pub fn deadline(&self) -> Option<Instant> {
        self.gossip_schedule.deadline()
    }

    pub fn len(&self) -> usize {
        self.hot.len()
    }

    fn add(&mut self, now: Instant, config: &Config, hot: ActiveRumor) {
        if self.hot.len() == HOT_MAX {
            self.hot.pop_last();
        }
        self.put(0, hot);
        self.gossip_schedule.on_news(now, config);
    }

    fn put(&mut self, told: u32, hot: ActiveRumor) {
        self.turns += 1;
        self.hot.insert((told, self.turns), hot);
    }
}

impl Plumtree {
    /// Retains a broadcast for repairs, and forwards it.
    pub(super) fn forward(&mut self, cx: &mut Cx<'_>, run: RunId, seq: u64, way: Way, mut kept: KeptBroadcast) {
        // If the broadcast had to wait, its origin may be gone.
        let Some(origin) = self.origins.get_mut(&run) else { return };
        origin.passed += kept.body.len() as u64;
        kept.at = origin.passed;
        origin.by_ring = way.ring && self.ring.is_used(cx.now.mono);
        match cx.config.broadcast {
            Broadcast::Tree => {
                let news = origin.news.get_or_insert((seq, seq));
                *news = (news.0.min(seq), news.1.max(seq));
                if *news == (seq, seq) {
                    self.fresh.push(run);
                }
                if !origin.by_ring {
                    self.push(cx, run, seq, way, &mut kept);
                }
                self.announce_soon(cx);
            }
            Broadcast::Rumor => {
                self.rumors.add(cx.now.mono, cx.config, ActiveRumor { id: (run, seq), repair: way.repair });
            }
        }
        self.window.keep(cx.now.mono, run, seq, kept);
        self.window.trim(cx.now.mono, cx.config.broadcast_window, cx.config.broadcast_keep);
        self.stir(cx);
    }

    // --- along a tree ---

    /// Pushes a broadcast to the eager neighbours. The others get an announcement.
    fn push(&mut self, cx: &mut Cx<'_>, run: RunId, seq: u64, way: Way, kept: &mut KeptBroadcast) {
        let (now, Way { own, repair, .. }) = (cx.now.mono, way);
        let Some(origin) = self.origins.get_mut(&run) else { return };
        if !own && !repair {
            // The origin was idle for a while, so it returns to the shared tree.
            origin.lazy = None;
        }
        let lazy = *lazy_in(&mut self.shared, origin, own);
        // The upstream neighbour probably has a repaired broadcast already.
        let skip = kept.had | if repair { origin.via.map_or(0, |via| 1 << via) } else { 0 };
        let is_unsettled = now.since(origin.pruned) < cx.config.gossip_interval * 10;
        let eager = |slot: usize| (lazy | skip) >> slot & 1 == 0;
        if kept.body.len() > LARGE && kept.hops > 0 && is_unsettled {
            for (_, link) in self.links.iter().enumerate().filter(|&(slot, _)| eager(slot)) {
                // Sent ahead of the payload, so that neighbours that receive it elsewhere first do not send it here.
                link.iter().for_each(|link| cx.out.send(link.to, &Frame::Idontwant { origin: run, seq }));
            }
        }
        let mut pushed = 0;
        let gossip =
            Frame::Gossip(origin.gossip(cx.config, now, (run, seq), kept, Way { repair, own, ..Way::default() }));
        for (slot, link) in self.links.iter().enumerate().filter(|&(slot, _)| eager(slot)) {
            let Some(link) = link else { continue };
            if cx.config.lazy_push.0 > 0 && cx.rng.chance(cx.config.lazy_push.0.into(), 1000) {
                cx.out.send(link.to, &Frame::Ihave(Ihave { origin: run, first: seq, last: seq, hops: kept.hops, own }));
            } else {
                cx.out.send(link.to, &gossip);
                self.counts.pushed += 1;
                pushed |= 1 << slot;
            }
        }
        kept.had |= pushed;
    }

    fn announce_soon(&mut self, cx: &mut Cx<'_>) {
        if self.announce.is_none() {
            let half = cx.config.gossip_interval / 2;
            self.announce = Some(cx.now.mono + half + Duration::from_nanos(cx.rng.below(nanos(half) + 1)));
        }
    }

    /// Catches up a neighbour that has just made its link eager. Broadcasts that passed while its GRAFT was in flight
    /// were not pushed to it, and would no longer be announced either, so send the last one of each origin.
    pub(super) fn push_late(&mut self, cx: &mut Cx<'_>, of: RunId, slot: u8, own: bool) {
        let Some(link) = &self.links[slot as usize] else { return };
        for &run in if own { core::slice::from_ref(&of) } else { &self.fresh } {
            if cx.out.is_half_full() {
                return;
            }
            let Some(origin) = self.origins.get(&run).filter(|origin| own || origin.lazy.is_none()) else { continue };
            let Some((_, seq)) = origin.news else { continue };
            if let Some(kept) = self.window.get_mut(run, seq).filter(|kept| kept.had >> slot & 1 == 0) {
                kept.had |= 1 << slot;
                self.counts.answered += 1;
                let way = Way { repair: true, own, ..Way::default() };
                cx.out.send(link.to, &Frame::Gossip(origin.gossip(cx.config, cx.now.mono, (run, seq), kept, way)));
            }
        }
    }

    // --- by rumors ---

    /// Sends a round of rumors, if one is due.
    pub(super) fn send_rumor_round(&mut self, cx: &mut Cx<'_>, members: &Members) {
        if !self.rumors.gossip_schedule.is_due(cx.now.mono, cx.config) {
            return;
        }
        let mut told_all = self.rumors.hot.is_empty();
        if !told_all {
            let targets = self.targets(cx, members);
            // Members that join later catch up through the vector exchange.
            told_all = targets[0].is_none();
            self.counts.rounds += u64::from(!told_all);
            for RumorTarget { to, slot } in targets.into_iter().flatten() {
                self.send_rumors(cx, members, to, slot);
            }
        }
        if told_all {
            self.rumors.hot.clear();
            self.rumors.gossip_schedule.stop();
        }
        let me = members.local().run;
        let untold = self.rumors.hot.range(..(1, 0)).find(|(_, hot)| hot.id.0 == me);
        let kept = untold.and_then(|(_, hot)| self.window.get(me, hot.id.1));
        let passed = self.origins.get(&me).map_or(0, |origin| origin.passed);
        self.told = kept.map_or(passed, |kept| kept.at - kept.body.len() as u64);
    }

    /// This round's targets: random members or, with `membership = partial`, random neighbours.
    fn targets(&self, cx: &mut Cx<'_>, members: &Members) -> [Option<RumorTarget>; DRAW_MAX] {
        let (mut targets, mut n) = ([None; DRAW_MAX], 0);
        let mut add = |listener| {
            targets[n] = Some(listener);
            n += 1;
        };
        let fanout = gossip_schedule::fanout(cx.config, cx.config.rumor_fanout, members.live_len());
        match cx.config.membership {
            Membership::Full => {
                members.draw(cx.rng, fanout, |_| false, |_, e| add(RumorTarget { to: e.to(), slot: None }));
            }
            Membership::Partial => {
                for (slot, link) in self.links.iter().enumerate() {
                    let Some(link) = link else { continue };
                    add(RumorTarget { to: Destination { via: Via::Datagram, ..link.to }, slot: Some(slot as u8) });
                }
                cx.rng.shuffle(&mut targets[..n]);
                targets[fanout..].fill(None);
            }
        }
        targets
    }

    /// Sends rumors to one member.
    fn send_rumors(&mut self, cx: &mut Cx<'_>, members: &Members, to: Destination, slot: Option<u8>) {
        let (me, limit) = (members.local().run, gossip_schedule::times(cx.config.rumor_mult, members.live_len()));
        let linked = self.links.iter().enumerate().fold(0, |all, (slot, link)| all | u16::from(link.is_some()) << slot);
        let (mut at, mut bytes, last) = (Bound::Unbounded, 0, self.rumors.turns);
        while let Some((&place, &hot)) = self.rumors.hot.range((at, Bound::Unbounded)).next() {
            at = Bound::Excluded(place);
            let ((told, turn), (run, seq)) = (place, hot.id);
            if turn > last {
                continue;
            }
            let (Some(kept), Some(origin)) = (self.window.get_mut(run, seq), self.origins.get(&run)) else {
                self.rumors.hot.remove(&place);
                continue;
            };
            let bit = slot.map_or(0, |slot| 1 << slot);
            let others = members.live_len().saturating_sub(1 + usize::from(run != me));
            if to.run == Some(run) || kept.had & bit != 0 {
                kept.had |= bit;
                let all_know = if slot.is_some() { kept.had & linked == linked } else { others == 0 };
                if all_know {
                    self.rumors.hot.remove(&place);
                }
                continue;
            }
            if bytes > 0 && bytes + kept.body.len() > cx.config.rumor_batch || cx.out.is_half_full() {
                return;
            }
            bytes += kept.body.len();
            let by_link = kept.body.len() > cx.config.max_datagram;
            kept.had |= bit;
            let way = Way { repair: hot.repair, lot: true, ..Way::default() };
            cx.out.send(to, &Frame::Gossip(origin.gossip(cx.config, cx.now.mono, hot.id, kept, way)));
            self.counts.pushed += 1;
            self.rumors.hot.remove(&place);
            let most = if hot.repair { limit.min(cx.config.rumor_fanout) } else { limit };
            // Links are reliable, so in a small cluster each member needs the broadcast only once.
            let most = if by_link { most.min(others) } else { most };
            if (told as usize) + 1 < most {
                self.rumors.put(told + 1, hot);
            }
        }
    }
}
