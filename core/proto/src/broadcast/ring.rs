//! The first broadcasts of a cluster travel by datagram, because no link exists yet.
//!
//! The first broadcast wakes the overlay, and every member then opens several links. That takes far longer than a broadcast. But
//! members that list the same members have the same ring, and the ring gives each origin a tree without any message: the origin has
//! place 0, and the member at place p passes the broadcast on to the places 4 p + 1 to 4 p + 4.
//!
//! ```text
//!   first broadcast      the overlay wakes, at a random moment                    links carry all broadcasts
//!   ├────────────────────────────────────────────────┤────────────────────────────┤───────────────────────────►
//!   0                                          gossip_interval            2 gossip_interval
//! ```
//!
//! So the members do not all open their links in the same moment, and no broadcast waits for them. Nothing depends on the ring: a
//! lost datagram, a dead member or another table cuts a branch, and new neighbours repair that when they compare their vectors.
//!
//! Datagrams have no flow control. So a burst or a large broadcast wakes the overlay at once, and ends the time of the ring at each
//! member that it reaches.

use super::window::KeptBroadcast;
use super::{Cx, Plumtree, large};
use crate::config::Config;
use crate::id::RunId;
use crate::membership::table::Members;
use crate::message::Body;
use crate::time::{Duration, Instant, nanos};
use crate::wire::frame::{Frame, Gossip, Way};

/// To how many members each one passes a broadcast on. All members must use the same number. It reaches 85 members in three hops,
/// and 21,845 in seven.
const FANOUT: usize = 4;

/// An origin sends at most `BURST` broadcasts at once by the ring, and then one in each `PAUSE`. Chosen: a socket's buffer has room
/// for what a few origins send in 10 ms.
const BURST: u32 = 4;
const PAUSE: Duration = Duration::from_micros(250);

/// The time in which broadcasts travel by the ring.
#[derive(Debug, Default)]
pub struct Ring {
    until: Instant,
    /// When the overlay wakes, if it still sleeps.
    wake: Option<Instant>,
    /// Until when this node's own broadcasts have used up their pauses.
    paid: Instant,
}

impl Ring {
    /// The overlay sleeps, and a broadcast travels by the ring. Does nothing if one did before.
    pub fn begin(&mut self, cx: &mut Cx<'_>) {
        if self.wake.is_none() {
            let (flush, interval) = (cx.config.gossip_flush, cx.config.gossip_interval);
            let wait = flush + Duration::from_nanos(cx.rng.below(nanos(interval.saturating_sub(flush)) + 1));
            (self.wake, self.until) = (Some(cx.now.mono + wait), cx.now.mono + interval * 2);
        }
    }

    /// A broadcast needs the links now.
    pub fn end(&mut self) {
        (self.wake, self.until) = (None, Instant::ZERO);
    }

    pub fn is_used(&self, now: Instant) -> bool {
        now < self.until
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.wake
    }

    /// Whether the overlay has to wake now. True only once.
    pub fn wakes(&mut self, now: Instant) -> bool {
        self.wake.take_if(|at| *at <= now).is_some()
    }
}

impl Plumtree {
    /// Whether a broadcast of that topic and length may travel by the ring. One that waits for a verdict needs the links. Each member
    /// checks this, because the flag of a GOSSIP must not send a large broadcast past the flow control.
    fn suits_ring(&self, config: &Config, topic: &str, len: usize) -> bool {
        // A quarter of the datagram is for the envelope and the other fields.
        len <= config.max_datagram * 3 / 4 && topic != large::TOPIC && !self.validations.concerns(topic)
    }

    /// Whether a broadcast came by the ring, and goes on that way.
    pub fn stays_on_ring(&self, config: &Config, gossip: &Gossip<'_>) -> bool {
        let &Gossip { way, topic, terms, data, .. } = gossip;
        way.ring && self.suits_ring(config, topic, topic.len() + terms.len() + data.len())
    }

    /// Whether this broadcast of this node suits the ring, and is no part of a burst. If so, it counts as sent.
    pub fn take_ring(&mut self, now: Instant, config: &Config, body: &Body) -> bool {
        let paid = self.ring.paid.max(now) + PAUSE;
        let takes = paid <= now + PAUSE * BURST && self.suits_ring(config, body.topic(), body.len());
        if takes {
            self.ring.paid = paid;
        }
        takes
    }

    /// Sends a broadcast to the members that follow this node in the tree of its origin.
    pub(super) fn pass_by_ring(&mut self, cx: &mut Cx<'_>, members: &Members, id: (RunId, u64), kept: &KeptBroadcast) {
        let (Some(origin), Some(place)) = (self.origins.get(&id.0), members.steps_from(id.0)) else { return };
        let way = Way { lot: true, ring: true, ..Way::default() };
        let gossip = Frame::Gossip(origin.gossip(cx.config, cx.now.mono, id, kept, way));
        for next in (FANOUT * place + 1..members.live_len()).take(FANOUT) {
            if let Some((_, entry)) = members.ahead(next - place).and_then(|place| members.standing_at(place)) {
                cx.out.send(entry.to(), &gossip);
                self.counts.pushed += 1;
            }
        }
    }
}
