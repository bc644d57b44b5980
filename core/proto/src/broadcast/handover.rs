//! The last broadcasts of a node that leaves. At least one member must have each of them, or no member will ever ask
//! for it.
//!
//! Neighbours confirm what they were pushed ([`flow`](super::flow)). What none has confirmed is sent once more, before
//! LEFT and on the same link. So the answer to LEFT confirms it as well.

use alloc::vec::Vec;

use super::window::KeptBroadcast;
use super::{Cx, Plumtree};
use crate::id::RunId;
use crate::outbox::Destination;
use crate::time::Instant;
use crate::wire::frame::{Frame, Way};

/// After how many gossip intervals a broadcast counts as known without a confirmation, because members have compared
/// their vectors since.
const KNOWN_AFTER: u32 = 10;

/// The last broadcast of this node at each of its latest ticks, which are at least a gossip interval apart. A process that is
/// held up has no ticks, so it cannot have compared anything, however old its broadcasts are.
#[derive(Debug, Default)]
pub(super) struct Ticks {
    at: Instant,
    last: [u64; 3],
}

impl Plumtree {
    pub fn note_tick(&mut self, cx: &mut Cx<'_>, me: RunId) {
        if cx.now.mono >= self.ticks.at + cx.config.gossip_interval {
            self.ticks.at = cx.now.mono;
            self.ticks.last.rotate_left(1);
            self.ticks.last[2] = self.window.high(me);
        }
    }

    /// The latest broadcasts of this node that no neighbour has confirmed.
    pub fn unconfirmed(&self, cx: &mut Cx<'_>, me: RunId) -> Vec<u64> {
        let since = cx.now.mono - cx.config.gossip_interval * KNOWN_AFTER;
        let (first, last) = self.confirmed;
        let is_open = |seq: &u64| {
            let is_new = |kept: &KeptBroadcast| kept.sent >= since || *seq > self.ticks.last[0];
            !(first..=last).contains(seq) && self.window.get(me, *seq).is_some_and(is_new)
        };
        (self.window.low(me)..=self.window.high(me)).filter(is_open).collect()
    }

    /// Sends these broadcasts of this node to a member, which passes them on. Returns how many bytes they have.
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
