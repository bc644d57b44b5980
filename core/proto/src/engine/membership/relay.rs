//! Relaying for outbound-only members (`reachable = false`), whose network allows only a few outgoing connections. They
//! are full members: the peers at the other end of their links forward packets in both directions.
//!
//! ```text
//! x (not reachable) ──link──▶ s          x names s in its record, as its relay
//! y ── RELAY { x, packet } ──▶ s ── RELAYED { packet } ──▶ x
//! x ── RELAY { y, packet } ──▶ s ── RELAYED { packet } ──▶ y
//! ```
//!
//! The packet is sealed for its receiver, so a relay can drop it, but cannot read or modify it. The driver seals and
//! wraps it ([`Engine::relay_to`] names the relay), and opens relayed packets ([`Outbox::relayed`]). To the protocols
//! this looks like a link.
//!
//! An outbound-only member keeps the links to its relays open. With fewer than two relays, it contacts its seeds for
//! more.

use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::engine::frames::Sender;
use crate::engine::{Engine, Life, cx};
use bruit_base::cx::Cx;
use bruit_base::id::RunId;
use bruit_base::outbox::{Destination, Outbox, Via};
use bruit_base::time::{Duration, Instant, Now};
use bruit_base::view::MemberState;
use bruit_base::wire::extensions;
use bruit_base::wire::frame::{Frame, Record, Traits};
use bruit_gossip::membership::rumor::{Aspect, Rumor};

/// The maximum number of relays per member: one in use, and one for failover. They fit into a record together with its
/// identity statement.
pub const RELAYS_MAX: usize = 2;

/// The maximum interval between keepalive pings to a relay, which may have a shorter `link_idle` than this node. Not
/// derived.
const KEEP_OPEN: Duration = Duration::from_secs(20);

#[derive(Debug, Default)]
pub(in crate::engine) struct Relays {
    /// Some member has relays.
    is_any: bool,
    /// The runs that this node has links to, with their addresses, oldest link first.
    linked: Vec<(RunId, SocketAddr)>,
    /// This node's relays. If it loses all links, it keeps the last relays and reconnects to them.
    own: Vec<(RunId, SocketAddr)>,
    /// When the relays were pinged last, and whether one was lost since.
    tended: Instant,
    has_lost_one: bool,
}

impl Engine {
    /// Sets the runs with which this outbound-only node has links. The oldest link comes first.
    pub fn set_links(&mut self, now: Now, linked: Vec<(RunId, SocketAddr)>, out: &mut Outbox) {
        self.relays.has_lost_one |= self.relays.own.iter().any(|relay| !linked.contains(relay));
        self.relays.linked = linked;
        self.tend_relays(now, out);
    }

    pub(in crate::engine) fn relay_tick(&mut self, now: Now, out: &mut Outbox) {
        if !self.config.reachable {
            self.tend_relays(now, out);
        }
    }

    /// Chooses the relays, keeps their links open, and looks for further ones.
    #[cold]
    fn tend_relays(&mut self, now: Now, out: &mut Outbox) {
        // Tools have links too, and so may dead members. A seed is not listed before it has accepted this node.
        let is_member = |run: RunId| {
            self.route_to(run, Via::Stream).is_some() || self.joining.contacts.joining().any(|to| to.run == Some(run))
        };
        let members = self.relays.linked.iter().filter(|(run, _)| is_member(*run));
        let relays: Vec<_> = members.copied().take(RELAYS_MAX).collect();
        if !relays.is_empty() && relays != self.relays.own {
            self.name_relays(now, &relays);
        }
        let pause = match self.relays.has_lost_one {
            true => self.config.seed_retry_min,
            false => KEEP_OPEN.min(self.config.link_idle / 3),
        };
        let has_joined = matches!(self.life, Life::Member) && self.members.live_len() > 1;
        if !has_joined || self.is_paused() || now.mono < self.relays.tended + pause {
            return;
        }
        (self.relays.tended, self.relays.has_lost_one) = (now.mono, false);
        for &(run, addr) in &relays {
            self.detection.probe.send_ping(
                cx!(self, now, out),
                &self.members,
                Destination { addr, run: Some(run), via: Via::Stream },
            );
        }
        if relays.len() < RELAYS_MAX {
            self.joining.contacts.call_seeds(cx!(self, now, out));
        }
    }

    /// Puts the relays into this node's record.
    fn name_relays(&mut self, now: Now, relays: &[(RunId, SocketAddr)]) {
        self.relays.own = relays.into();
        let me = self.members.me();
        self.change(me, |e| {
            let traits = e.traits();
            let mut extension = extensions::without(traits.extension, extensions::RELAYS);
            extensions::push(&mut extension, extensions::RELAYS, |w| {
                relays.iter().for_each(|(run, _)| w.0.extend_from_slice(&run.get().to_le_bytes()));
            });
            let (protocol_min, flags, max_message) = (traits.protocol_min, traits.flags, traits.max_message);
            e.set_traits(Traits { protocol_min, flags, max_message, extension: &extension, proof: &[] });
            e.incarnation = e.incarnation.next();
        });
        if matches!(self.life, Life::Member) {
            self.dissemination.rumors.stop(Rumor { about: me, aspect: Aspect::Status });
            self.announce(now);
        }
    }

    /// Whether any traffic may need a relay.
    pub fn has_relays(&self) -> bool {
        self.relays.is_any || !self.relays.own.is_empty()
    }

    /// Whether that run accepts no connections.
    pub fn is_behind_relay(&self, run: RunId) -> bool {
        self.relays_of(run).next().is_some()
    }

    /// Whether packets to that run always go by link, its own or a relay's.
    pub fn goes_by_link(&self, run: RunId) -> bool {
        !self.relays.own.is_empty() || self.relays_of(run).next().is_some()
    }

    /// The relay for packets to this run, or `None` if they go directly.
    pub fn relay_to(&self, run: RunId) -> Option<Destination> {
        let (me, own) = (self.members.local().run, &self.relays.own);
        if let Some(&(relay, addr)) = own.iter().min_by_key(|(relay, _)| self.status_of(*relay)) {
            let is_near = own.iter().any(|(relay, _)| *relay == run);
            return (!is_near).then_some(Destination { addr, run: Some(relay), via: Via::Stream });
        }
        if self.relays_of(run).any(|relay| relay == me) {
            return None;
        }
        let live = self.relays_of(run).filter_map(|relay| Some((relay, self.route_to(relay, Via::Stream)?)));
        live.min_by_key(|(relay, _)| self.status_of(*relay)).map(|(_, route)| route)
    }

    /// Ranks relays: the first is preferred unless it is suspected.
    fn status_of(&self, run: RunId) -> MemberState {
        self.members.find(run).and_then(|peer| self.members.get(peer)).map_or(MemberState::Suspect, |e| e.status)
    }

    fn relays_of(&self, run: RunId) -> impl Iterator<Item = RunId> {
        let entry = self.members.find(run).and_then(|peer| self.members.get(peer));
        entry.into_iter().flat_map(|entry| relays_of(&entry.traits()))
    }

    /// Handles RELAY: forwards a member's packet.
    pub(in crate::engine) fn pass_on(&mut self, by: &Sender, to: RunId, packet: &[u8], out: &mut Outbox) {
        // Only a sender that has relays itself needs two hops. Allowing them for others would let forged relays form a
        // routing loop.
        let goes_on = self.relay_to(to).is_none() || self.relays_of(by.run).next().is_some();
        match self.route_to(to, Via::Stream).filter(|_| by.route.is_some() && goes_on) {
            Some(to) => {
                self.counters.packets_relayed += 1;
                out.send(to, &Frame::Relayed { packet });
            }
            None => self.counters.packets_unrelayed += 1,
        }
    }
}

impl Relays {
    /// Notes whether a listed member has relays.
    pub(in crate::engine) fn note(&mut self, record: &Record<'_>) {
        self.is_any |= relays_of(&record.traits).next().is_some();
    }
}

fn relays_of<'a>(traits: &Traits<'a>) -> impl Iterator<Item = RunId> + use<'a> {
    let runs = extensions::find(traits.extension, extensions::RELAYS).unwrap_or_default();
    runs.as_chunks().0.iter().take(RELAYS_MAX).filter_map(|run| RunId::new(u64::from_le_bytes(*run)))
}
