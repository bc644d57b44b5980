//! Sends a cluster's first broadcasts by datagram, before any link exists.
//!
//! The first broadcast wakes the overlay, and every member then opens several links, which takes far longer than a
//! broadcast. But members with the same table have the same ring, which gives each origin a tree without any messages:
//! the origin has position 0, and the member at position p forwards to positions 4 p + 1 to 4 p + 4.
//!
//! ```text
//!   first broadcast      the overlay wakes, at a random moment                    links carry all broadcasts
//!   ├────────────────────────────────────────────────┤────────────────────────────┤───────────────────────────►
//!   0                                          gossip_interval            2 gossip_interval
//! ```
//!
//! This staggers the link setup, and no broadcast waits for it. Correctness does not depend on the ring: a lost
//! datagram, a dead member or a differing table cuts off a branch, and new neighbours repair that when they exchange
//! vectors.
//!
//! Datagrams have no flow control, so a burst or a large broadcast wakes the overlay immediately, and ends the ring
//! phase at every member that it reaches.

use super::window::KeptBroadcast;
use super::{Cx, Plumtree, large};
use crate::membership::table::Members;
use bruit_base::config::Config;
use bruit_base::id::RunId;
use bruit_base::message::Body;
use bruit_base::time::{Duration, Instant, nanos};
use bruit_base::wire::frame::{Frame, Gossip, Way};

/// The fanout of the ring's tree, which must be the same on all members. It reaches 85 members in three hops, and
/// 21,845 in seven.
const FANOUT: usize = 4;

/// Rate limit for the ring: a burst of `BURST` broadcasts, then one per `PAUSE`. Not derived; a socket buffer holds
/// what a few origins send in 10 ms.
const BURST: u32 = 4;
const PAUSE: Duration = Duration::from_micros(250);

/// The phase in which broadcasts travel by the ring.
#[derive(Debug, Default)]
pub struct Ring {
    until: Instant,
    /// When the overlay wakes, if it is still asleep.
    wake: Option<Instant>,
    /// The time up to which local broadcasts have consumed the rate limit.
    paid: Instant,
}

impl Ring {
    /// Starts the ring phase while the overlay is asleep. Has no effect if it has already started.
    pub fn begin(&mut self, cx: &mut Cx<'_>) {
        if self.wake.is_none() {
            let (flush, interval) = (cx.config.gossip_flush, cx.config.gossip_interval);
            let wait = flush + Duration::from_nanos(cx.rng.below(nanos(interval.saturating_sub(flush)) + 1));
            (self.wake, self.until) = (Some(cx.now.mono + wait), cx.now.mono + interval * 2);
        }
    }

    /// Ends the ring phase, because a broadcast needs the links.
    pub fn end(&mut self) {
        (self.wake, self.until) = (None, Instant::ZERO);
    }

    pub fn is_used(&self, now: Instant) -> bool {
        now < self.until
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.wake
    }

    /// Whether the overlay must wake now. Returns `true` only once.
    #[inline]
    pub fn wakes(&mut self, now: Instant) -> bool {
        self.wake.take_if(|at| *at <= now).is_some()
    }
}

impl Plumtree {
    /// Whether a broadcast with this topic and length may use the ring. Validated topics need the links. Every member
    /// checks this, so that a flag in a GOSSIP cannot let a large broadcast bypass flow control.
    fn suits_ring(&self, config: &Config, topic: &str, len: usize) -> bool {
        // A quarter of the datagram is for the envelope and the other fields.
        len <= config.max_datagram * 3 / 4 && topic != large::TOPIC && !self.validations.concerns(topic)
    }

    /// Whether a broadcast arrived by the ring and continues on it.
    #[inline]
    pub fn stays_on_ring(&self, config: &Config, gossip: &Gossip<'_>) -> bool {
        let &Gossip { way, topic, terms, data, .. } = gossip;
        way.ring && self.suits_ring(config, topic, topic.len() + terms.len() + data.len())
    }

    /// Whether a local broadcast suits the ring and is within the rate limit. If so, charges it to the limit.
    pub fn take_ring(&mut self, now: Instant, config: &Config, body: &Body) -> bool {
        let paid = self.ring.paid.max(now) + PAUSE;
        let takes = paid <= now + PAUSE * BURST && self.suits_ring(config, body.topic(), body.len() + self.proof_max());
        if takes {
            self.ring.paid = paid;
        }
        takes
    }

    /// Sends a broadcast to this node's children in its origin's tree.
    pub(super) fn forward_by_ring(
        &mut self,
        cx: &mut Cx<'_>,
        members: &Members,
        id: (RunId, u64),
        kept: &KeptBroadcast,
    ) {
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
