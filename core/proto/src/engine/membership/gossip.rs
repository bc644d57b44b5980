//! Sends membership updates, in gossip rounds and piggybacked on other packets.
//! [`rumor`](bruit_gossip::membership::rumor) decides which, when and how often.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::detection::Detection;
use super::forget;
use crate::engine::Engine;
use bruit_base::config::Config;
use bruit_base::id::Peer;
use bruit_base::outbox::{Destination, Outbox, Via};
use bruit_base::rng::Rng;
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Instant, Now};
use bruit_base::view::MemberState;
use bruit_base::wire::frame::Frame;
use bruit_gossip::membership::anti_entropy::AntiEntropy;
use bruit_gossip::membership::gossip_partners::GossipPartners;
use bruit_gossip::membership::gossip_schedule::fanout;
use bruit_gossip::membership::join_burst::Crowd;
use bruit_gossip::membership::rumor::{AddResult, Aspect, Rumors};
use bruit_gossip::membership::table::{DRAW_MAX, Members};

/// The maximum number of recently dead members that still receive gossip. The oldest is evicted first.
pub(in crate::engine) const RECENT_DEATHS_MAX: usize = 64;

/// The state of spreading membership updates, by gossip and by anti-entropy.
pub(in crate::engine) struct Dissemination {
    pub rumors: Rumors,
    pub anti_entropy: AntiEntropy,
    pub partners: GossipPartners,
    pub join_burst: Crowd,
    /// Members that died recently, and when. They still receive gossip.
    pub recent_deaths: VecDeque<(Instant, Peer)>,
    /// Outstanding metadata pulls, each with the earliest time for a retry.
    pub pulls: SortedMap<Peer, Instant>,
    /// Whether the application has subscribed to gossip events.
    pub is_observed: bool,
    /// Whether the application has subscribed to digest and delta events.
    pub is_traced: bool,
    /// When the next tick is reported, if ticks are observed.
    pub tick_at: Option<Instant>,
}

impl Engine {
    /// Runs a gossip round: sends one datagram of updates to each of `gossip_fanout` members.
    // Kept out of line, so that the check at the end of every turn needs no stack space for the array.
    #[inline(never)]
    pub(in crate::engine) fn gossip(&mut self, now: Now, out: &mut Outbox) {
        let first = out.len();
        // The extra slot is for a recently dead member.
        let mut to = [None; DRAW_MAX + 1];
        let mut n = 0;
        self.choose_partners(fanout(&self.config, self.config.gossip_fanout, self.members.live_len()), |partner| {
            to[n] = Some(partner);
            n += 1;
        });
        to[n] = self.dissemination.draw_dead_member(now, &self.config, &self.members, &mut self.rng);
        for to in to.into_iter().flatten() {
            if !self.dissemination.rumors.may_spend(now.mono, &self.config, self.config.max_datagram) {
                self.counters.gossip_over_budget += 1;
                break;
            }
            let Some(i) = out.add(to) else { break };
            self.add_news(now, i, out);
            if out.is_blank(i) {
                out.remove_last();
                continue;
            }
        }
        self.report_round(first, out);
    }

    /// Sends each joiner of a [join burst](bruit_gossip::membership::join_burst) the records of those that came after
    /// it.
    pub(in crate::engine) fn introduce_joiners(&mut self, now: Now, out: &mut Outbox) {
        let joiners = self
            .dissemination
            .join_burst
            .on_deadline(now.mono)
            .filter(|_| !self.is_paused() && !self.imitates_memberlist());
        let Some(joiners) = joiners else { return };
        let mut bytes = Vec::new();
        for (at, &joiner) in joiners.iter().enumerate() {
            let Some(to) = self.route_to(joiner, Via::Datagram).filter(|_| !out.is_half_full()) else { continue };
            let later = joiners[at + 1..].iter().filter_map(|&run| self.members.get(self.members.find(run)?));
            for entry in later.filter(|entry| entry.is_live()) {
                let record = Frame::Record(self.entry_frames.record(now.mono, &self.config, entry));
                bytes.clear();
                record.write(&mut bytes);
                if !self.dissemination.rumors.may_spend(now.mono, &self.config, bytes.len()) {
                    self.counters.gossip_over_budget += 1;
                    return;
                }
                out.send(to, &record);
            }
        }
    }

    /// Chooses `k` gossip targets according to `gossip_order`.
    pub(in crate::engine) fn choose_partners(&mut self, k: usize, mut each: impl FnMut(Destination)) {
        let Engine { dissemination, rng, members, detection, config, .. } = self;
        let score = |run| detection.probe.reliability.score(run);
        dissemination.partners.choose(rng, config.gossip_order, members, k, score, |entry| each(entry.to()));
    }

    /// Piggybacks updates on a packet: first any accusation against the receiver, so that it can refute immediately
    /// (Lifeguard §IV-C, the buddy system), then the least-sent rumors.
    pub(in crate::engine) fn add_news(&mut self, now: Now, i: usize, out: &mut Outbox) {
        // In a quiet cluster this saves looking the receiver up.
        if self.dissemination.rumors.is_empty()
            && self.detection.suspicions.is_empty()
            && self.members.gone().next().is_none()
        {
            return;
        }
        let to = out.destination(i);
        let Some(peer) = to.run.and_then(|run| self.members.find(run)) else { return };
        let Engine { members, entry_frames, config, .. } = self;
        let Detection { suspicions, stalls, .. } = &mut self.detection;
        let (rumors, forgotten) = (&mut self.dissemination.rumors, &mut self.departed.forgotten);
        // Gossip goes only to a member's listed address, so that a replayed HELLO cannot redirect it.
        if members.get(peer).is_none_or(|e| !e.is_at(to.addr)) {
            return;
        }
        if let Some(entry) = members.get(peer).filter(|e| is_accused(e.status) && config.buddy) {
            out.try_append(i, &entry_frames.status(now.mono, entry, suspicions.accusers(peer)));
        }
        if rumors.is_empty() || to.via == Via::Stream {
            return;
        }
        let live = members.live_len();
        rumors.fill(config, live, |rumor| {
            if rumor.aspect == Aspect::Forgotten {
                return match forgotten.get(now.mono, rumor.about.slot) {
                    Some(mark) if out.try_append(i, &forget::forget_frame(now, mark)) => AddResult::Added,
                    Some(_) => AddResult::NoRoom,
                    None => AddResult::Outdated,
                };
            }
            let Some(entry) = members.get(rumor.about) else { return AddResult::Outdated };
            if rumor.about == peer && (config.buddy || !is_accused(entry.status)) {
                // Without a live third member, the rumor has no receiver.
                return if live == 2 { AddResult::Outdated } else { AddResult::NotForReceiver };
            }
            let fits = match rumor.aspect {
                Aspect::Record if entry.is_live() => {
                    out.try_append(i, &Frame::Record(entry_frames.record(now.mono, config, entry)))
                }
                Aspect::Record | Aspect::Status => {
                    out.try_append(i, &entry_frames.status(now.mono, entry, suspicions.accusers(rumor.about)))
                }
                Aspect::Metadata if entry.is_live() => out.try_append(i, &entry_frames.metadata_news(config, entry)),
                Aspect::Stall if entry.is_live() => match stalls.left(now.mono, rumor.about) {
                    Some(left) => out.try_append(i, &Frame::Stalled { run: entry.run, left: left.as_secs() }),
                    None => return AddResult::Outdated,
                },
                Aspect::Metadata | Aspect::Stall | Aspect::Forgotten => return AddResult::Outdated,
            };
            match fits {
                true => AddResult::Added,
                false => AddResult::NoRoom,
            }
        });
    }
}

impl Dissemination {
    pub(in crate::engine) fn new(config: &Config, now: Instant) -> Dissemination {
        Dissemination {
            rumors: Rumors::default(),
            anti_entropy: AntiEntropy::new(now, config.sync_interval, config.membership),
            partners: GossipPartners::default(),
            join_burst: Crowd::default(),
            recent_deaths: VecDeque::new(),
            pulls: SortedMap::new(),
            is_observed: false,
            is_traced: false,
            tick_at: None,
        }
    }

    pub(in crate::engine) fn remember_death(&mut self, now: Now, peer: Peer) {
        if self.recent_deaths.len() == RECENT_DEATHS_MAX {
            self.recent_deaths.pop_front();
        }
        self.recent_deaths.push_back((now.mono, peer));
    }

    /// A random member that died recently. If it is in fact alive, gossip lets it refute its death.
    fn draw_dead_member(&mut self, now: Now, config: &Config, members: &Members, rng: &mut Rng) -> Option<Destination> {
        while self.recent_deaths.front().is_some_and(|&(since, _)| now.mono.since(since) >= config.gossip_to_dead) {
            self.recent_deaths.pop_front();
        }
        let (_, peer) = *self.recent_deaths.get(rng.index(self.recent_deaths.len()))?;
        members.get(peer).filter(|e| e.status == MemberState::Dead).map(|e| e.to())
    }
}

fn is_accused(status: MemberState) -> bool {
    matches!(status, MemberState::Suspect | MemberState::Dead)
}
