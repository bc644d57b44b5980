//! Hands over the last broadcasts of a leaving node. Each must reach at least one member, or none will ever request it.
//!
//! Neighbours acknowledge what is pushed to them ([`flow`](super::flow)). Unacknowledged broadcasts are
//! sent again just before LEFT, on the same link, so the reply to LEFT acknowledges them too.

use alloc::vec::Vec;

use super::window::KeptBroadcast;
use super::{Cx, Plumtree};
use bruit_base::id::RunId;
use bruit_base::outbox::Destination;
use bruit_base::time::Instant;
use bruit_base::wire::frame::{Frame, Way};

/// After this many gossip intervals a broadcast needs no acknowledgement, because members have exchanged vectors since.
const KNOWN_AFTER: u32 = 10;

/// This node's latest sequence number at each of its last ticks, which are at least a gossip interval apart. A stalled
/// process has no ticks, so it cannot have exchanged vectors, however old its broadcasts are.
#[derive(Debug, Default)]
pub(super) struct Ticks {
    at: Instant,
    last: [u64; 3],
}

impl Plumtree {
    #[inline]
    pub fn note_tick(&mut self, cx: &mut Cx<'_>, me: RunId) {
        if cx.now.mono >= self.ticks.at + cx.config.gossip_interval {
            self.ticks.at = cx.now.mono;
            self.ticks.last.rotate_left(1);
            self.ticks.last[2] = self.window.high(me);
        }
    }

    /// This node's recent broadcasts that no neighbour has acknowledged.
    pub fn unconfirmed(&self, cx: &mut Cx<'_>, me: RunId) -> Vec<u64> {
        let since = cx.now.mono - cx.config.gossip_interval * KNOWN_AFTER;
        let (first, last) = self.confirmed;
        let is_open = |seq: &u64| {
            let is_new = |kept: &KeptBroadcast| kept.sent >= since || *seq > self.ticks.last[0];
            !(first..=last).contains(seq) && self.window.get(me, *seq).is_some_and(is_new)
        };
        (self.window.low(me)..=self.window.high(me)).filter(is_open).collect()
    }

    /// Sends these local broadcasts to a member, which forwards them. Returns their total size.
    pub fn hand_over(&mut self, cx: &mut Cx<'_>, me: RunId, unconfirmed: &[u64], to: Destination) -> usize {
        let Some(origin) = self.origins.get(&me) else { return 0 };
        let mut bytes = 0;
        for &seq in unconfirmed {
            let Some(kept) = self.window.get(me, seq) else { continue };
            let way = Way { lot: true, ..Way::default() };
            cx.out.send(to, &Frame::Gossip(origin.gossip(cx.config, cx.now.mono, (me, seq), kept, way)));
            bytes += kept.body.len();
        }
        bytes
    }
}
