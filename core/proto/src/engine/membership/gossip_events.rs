//! What gossip does, for programs that ask for it: the rounds in which news leaves, and the exchanges with members.
//!
//! An exchange has no end that its members would see: if nothing differs, DIGEST gets no answer. So while a program
//! observes them, a PING follows each DIGEST that this node sends, and the exchange is over with the last ACK, as for
//! [`Engine::sync`].

use alloc::vec::Vec;

use super::ping_and_sync::{Check, Exchanged};
use crate::engine::Engine;
use crate::error::{Code, Error};
use crate::outbox::Outbox;
use crate::time::Now;
use crate::view::about::GossipEvent;
use crate::wire::envelope::TAG;
use crate::wire::frame::Frames;

/// After how many `probe_interval` an exchange without an answer has failed.
const PATIENCE: u32 = 2;

impl Engine {
    /// From now on [`Outbox::gossip`] has what gossip does, or no longer.
    pub fn report_gossip(&mut self, wanted: bool) {
        if wanted != self.dissemination.is_observed {
            self.dissemination.is_observed = wanted;
            self.dissemination.anti_entropy.partner = None;
        }
    }

    /// A round has filled the packets from `first` on.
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

    /// Called at the end of every turn: follows an exchange that this node has begun, and reports those that have failed.
    pub(in crate::engine) fn observe_exchanges(&mut self, now: Now, out: &mut Outbox) {
        if !self.dissemination.is_observed {
            return;
        }
        let failed: Vec<Check> =
            self.messaging.checks.extract_if(.., |check| !self.messaging.requests.is_open(check.id)).collect();
        for check in failed.iter().filter(|check| check.is_exchange()) {
            let gone = self.route_to(check.run, crate::outbox::Via::Datagram).is_none();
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
