//! Members that nobody can connect to (`reachable = false`), because their network lets out a connection or two and
//! nothing else. They are full members all the same: the members that they have links with pass packets on, to them and from
//! them.
//!
//! ```text
//! x (not reachable) ──link──▶ s          x names s in its record, as its relay
//! y ── RELAY { x, packet } ──▶ s ── RELAYED { packet } ──▶ x
//! x ── RELAY { y, packet } ──▶ s ── RELAYED { packet } ──▶ y
//! ```
//!
//! The packet is sealed for its receiver, so a relay can drop it, and neither read nor change it. The driver seals it,
//! wraps it up ([`Engine::relay_to`] names the relay), and opens what it gets ([`Outbox::relayed`]). To all protocols this
//! looks like a link.

use alloc::vec::Vec;
use core::net::SocketAddr;

use super::frames::Sender;
use super::{Engine, Life};
use crate::id::RunId;
use crate::outbox::{Destination, Outbox, Via};
use crate::protocol::rumor::{Aspect, Rumor};
use crate::time::Now;
use crate::wire::extensions;
use crate::wire::frame::{Frame, Record, Traits};

/// How many relays a member names. With the statement of its identity they fit into a record. One is enough, and the second
/// one is there when the first ends.
pub const RELAYS_MAX: usize = 2;

#[derive(Debug, Default)]
pub(super) struct Relays {
    /// Some member has relays.
    is_any: bool,
    /// This node's own, with the addresses at which it reaches them.
    own: Vec<(RunId, SocketAddr)>,
}

impl Engine {
    /// These members have links with this node, and nobody can connect to it.
    pub fn set_relays(&mut self, now: Now, relays: &[(RunId, SocketAddr)]) {
        let relays = &relays[..relays.len().min(RELAYS_MAX)];
        if relays.is_empty() || relays == self.relays.own {
            return;
        }
        self.relays.own = relays.into();
        let me = self.members.me();
        self.change(me, |e| {
            let traits = e.metadata.traits();
            let mut extension = extensions::without(traits.extension, extensions::RELAYS);
            extensions::push(&mut extension, extensions::RELAYS, |w| {
                relays.iter().for_each(|(run, _)| w.0.extend_from_slice(&run.get().to_le_bytes()));
            });
            let (protocol_min, flags, max_message) = (traits.protocol_min, traits.flags, traits.max_message);
            let proof = traits.proof.to_vec();
            e.metadata.set_traits(Traits { protocol_min, flags, max_message, extension: &extension, proof: &proof });
            e.incarnation = e.incarnation.next();
        });
        if matches!(self.life, Life::Member) {
            self.rumors.stop(Rumor { about: me, aspect: Aspect::Status });
            self.announce(now);
        }
    }

    /// Notes whether a listed member has relays.
    pub(super) fn note_relays(&mut self, record: &Record<'_>) {
        self.relays.is_any |= relays_of(&record.traits).next().is_some();
    }

    /// Whether packets to some members take other ways than usual.
    pub fn has_relays(&self) -> bool {
        self.relays.is_any || !self.relays.own.is_empty()
    }

    /// Whether packets to that run always go by link, its own or a relay's.
    pub fn goes_by_link(&self, run: RunId) -> bool {
        !self.relays.own.is_empty() || self.relays_of(run).next().is_some()
    }

    /// The member that passes on packets to that run. `None`: they go there directly.
    pub fn relay_to(&self, run: RunId) -> Option<Destination> {
        let me = self.members.local().run;
        if let Some(&(first, addr)) = self.relays.own.first() {
            let is_near = self.relays.own.iter().any(|(relay, _)| *relay == run);
            return (!is_near).then_some(Destination { addr, run: Some(first), via: Via::Stream });
        }
        if self.relays_of(run).any(|relay| relay == me) {
            return None;
        }
        self.relays_of(run).find_map(|relay| self.home(relay, Via::Stream))
    }

    fn relays_of(&self, run: RunId) -> impl Iterator<Item = RunId> {
        let entry = self.members.find(run).and_then(|peer| self.members.get(peer));
        entry.into_iter().flat_map(|entry| relays_of(&entry.metadata.traits()))
    }

    /// A member asks this one to pass a packet on.
    pub(super) fn pass_on(&mut self, by: &Sender, to: RunId, packet: &[u8], out: &mut Outbox) {
        // Only a member that has relays itself needs two. Otherwise made-up relays could send a packet in circles.
        let goes_on = self.relay_to(to).is_none() || self.relays_of(by.run).next().is_some();
        match self.home(to, Via::Stream).filter(|_| by.home.is_some() && goes_on) {
            Some(to) => {
                self.counters.packets_relayed += 1;
                out.send(to, &Frame::Relayed { packet });
            }
            None => self.counters.packets_unrelayed += 1,
        }
    }
}

fn relays_of<'a>(traits: &Traits<'a>) -> impl Iterator<Item = RunId> + use<'a> {
    let runs = extensions::find(traits.extension, extensions::RELAYS).unwrap_or_default();
    runs.as_chunks().0.iter().take(RELAYS_MAX).filter_map(|run| RunId::new(u64::from_le_bytes(*run)))
}
