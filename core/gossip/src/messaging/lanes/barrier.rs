//! Barriers, which tell a slow link from one that has lost data.
//!
//! A barrier is a PING on the link. When its ACK arrives, everything sent before it has left the link, and whatever is
//! still missing was lost. Until then a retransmission would only queue behind the original. Every release answers
//! pings, so barriers need no negotiation.

use bruit_base::outbox::{Destination, Outbox, Via};
use bruit_base::time::Instant;
use bruit_base::wire::frame::Frame;

/// The lowest sequence number of a barrier. No other ping reaches it.
const FIRST: u64 = 1 << 56;

/// A node's barriers are numbered in the order of their creation, so one serves all users of its link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Barrier(u64);

#[derive(Debug, Default)]
pub struct Barriers {
    last: u64,
}

impl Barriers {
    /// The numbers follow the time in microseconds.
    pub fn next(&mut self, now: Instant) -> Barrier {
        self.last = (self.last + 1).max(now.as_nanos() / 1000);
        Barrier(self.last)
    }
}

impl Barrier {
    pub fn number(self) -> u64 {
        self.0
    }

    /// The barrier that an ACK answers, if any.
    pub fn of_ack(seq: u64) -> Option<Barrier> {
        seq.checked_sub(FIRST).map(Barrier)
    }

    pub fn sent_at(self) -> Instant {
        Instant::from_nanos(self.0.saturating_mul(1000))
    }

    pub fn send(self, to: Destination, out: &mut Outbox) {
        out.send(Destination { via: Via::Stream, ..to }, &Frame::Ping { seq: FIRST + self.0, beat: 0, fingerprint: 0 });
    }
}
