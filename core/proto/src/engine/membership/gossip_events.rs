//! Reports gossip to the programs that ask for it: ticks, rounds, exchanges, and the digests and deltas in each packet.
//!
//! An exchange has no visible end: if nothing differs, DIGEST gets no answer. So while a program observes exchanges, a
//! PING follows each DIGEST that this node sends, and the last ACK ends the exchange, as in [`Engine::sync`].

use alloc::vec::Vec;

use super::ping_and_sync::{Check, Exchanged};
use crate::engine::Engine;
use bruit_base::error::{Code, Error};
use bruit_base::id::RunId;
use bruit_base::outbox::Outbox;
use bruit_base::time::Now;
use bruit_base::view::member_stats::GossipEvent;
use bruit_base::wire::encryption::TAG;
use bruit_base::wire::frame::{Frame, Frames};

/// The timeout of an exchange, in multiples of `probe_interval`.
const PATIENCE: u32 = 2;

impl Engine {
    /// Selects the events for [`Outbox::gossip`]. `mask` combines the constants of [`GossipEvent`].
    pub fn report_gossip(&mut self, now: Now, mask: u32) {
        let (wanted, tick_at) = (mask & GossipEvent::ROUNDS != 0, self.dissemination.tick_at);
        self.dissemination.is_traced = mask & GossipEvent::DELTAS != 0;
        self.dissemination.tick_at = (mask & GossipEvent::TICKS != 0).then(|| tick_at.unwrap_or(now.mono));
        if wanted != self.dissemination.is_observed {
            self.dissemination.is_observed = wanted;
            self.dissemination.anti_entropy.partner = None;
        }
    }

    pub(in crate::engine) fn report_tick(&mut self, now: Now, out: &mut Outbox) {
        if let Some(at) = self.dissemination.tick_at.as_mut().filter(|at| **at <= now.mono) {
            let interval = self.config.gossip_interval;
            *at = if *at + interval > now.mono { *at + interval } else { now.mono + interval };
            out.gossip.extend((!self.is_paused()).then_some(GossipEvent::Tick));
        }
    }

    /// Reports the digests and deltas in an outbox. Call it once, when its packets are complete.
    #[inline]
    pub fn report_sent(&self, out: &mut Outbox) {
        if self.dissemination.is_traced {
            let mut events = core::mem::take(&mut out.gossip);
            for packet in out.packets().iter() {
                packet.to.run.into_iter().for_each(|to| self.report_frames(to, true, packet.frames(), &mut events));
            }
            out.gossip = events;
        }
    }

    #[cold]
    pub(in crate::engine) fn report_frames(
        &self,
        peer: RunId,
        is_sent: bool,
        frames: &[u8],
        events: &mut Vec<GossipEvent>,
    ) {
        let (Some(member), Ok(frames)) = (self.name_of(peer), Frames::parse(frames)) else { return };
        let (mut has_digest, mut about) = (false, Vec::new());
        for frame in frames {
            match frame {
                Frame::Digest { .. } | Frame::Summary { .. } => has_digest = true,
                Frame::Record(record) => about.extend(self.name_of(record.run)),
                Frame::Alive { run, .. }
                | Frame::Suspect { run, .. }
                | Frame::Dead { run, .. }
                | Frame::Left { run, .. }
                | Frame::State { run, .. } => {
                    about.extend(self.name_of(run));
                }
                _ => {}
            }
        }
        about.dedup();
        events.extend(has_digest.then(|| GossipEvent::Digest { member: member.clone(), is_sent }));
        events.extend((!about.is_empty()).then_some(GossipEvent::Delta { member, is_sent, about }));
    }

    /// Reports a gossip round, whose packets start at index `first`.
    pub(in crate::engine) fn report_round(&self, first: usize, out: &mut Outbox) {
        if !self.dissemination.is_observed || first == out.len() {
            return;
        }
        let (mut to, mut news, mut bytes) = (Vec::new(), 0, 0);
        for packet in &out.packets()[first..] {
            to.extend(packet.to.run.and_then(|run| self.name_of(run)));
            news += Frames::parse(packet.frames()).map_or(0, |frames| frames.count() as u64);
            bytes += (packet.buf.len() + TAG) as u64;
        }
        out.gossip.push(GossipEvent::Round { to, news, bytes });
    }

    /// Called at the end of every turn: tracks an exchange that this node has started, and reports failed ones.
    pub(in crate::engine) fn observe_exchanges(&mut self, now: Now, out: &mut Outbox) {
        if !self.dissemination.is_observed {
            return;
        }
        let failed: Vec<Check> =
            self.messaging.checks.extract_if(.., |check| !self.messaging.requests.is_open(check.id)).collect();
        for check in failed.iter().filter(|check| check.is_exchange()) {
            let gone = self.route_to(check.run, bruit_base::outbox::Via::Datagram).is_none();
            let error = match gone {
                true => Error::new(Code::Unreachable, "the member is dead or has left"),
                false => Error::new(Code::Timeout, "no answer in time"),
            };
            self.report_exchange(now, check, Exchanged::default(), Some(error), out);
        }
        if let Some(with) = self.dissemination.anti_entropy.partner.take() {
            self.follow_exchange(now, with, self.config.probe_interval * PATIENCE, out);
        }
    }

    pub(in crate::engine) fn report_exchange(
        &self,
        now: Now,
        check: &Check,
        exchanged: Exchanged,
        error: Option<Error>,
        out: &mut Outbox,
    ) {
        let Some(member) = self.name_of(check.run).filter(|_| self.dissemination.is_observed) else { return };
        let Exchanged { learned, told, broadcasts } = exchanged;
        let took = now.mono.since(check.sent);
        out.gossip.push(GossipEvent::Exchanged { member, learned, told, broadcasts, took, error });
    }
}
