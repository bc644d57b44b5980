//! An adaptive timeout that distinguishes a slow transfer from a lost one.
//!
//! Large messages travel on a link, which rarely loses them but may be slow. Retransmitting after a fixed timeout would
//! slow it further, until nothing arrives in time. The timeout therefore tracks the recent intervals between arrivals.

use crate::time::{Duration, Instant};

/// The timeout as a multiple of the recent interval. It outlasts a window of four duplicates, which one early timeout
/// puts on the link.
const MARGIN: u32 = 6;

/// The longest timeout as a multiple of the shortest. Not derived.
const STRETCH_MAX: u32 = 16;

#[derive(Debug, Default)]
pub struct Pace {
    since: Instant,
    /// A decaying maximum.
    interval: Duration,
}

impl Pace {
    /// Starts a transfer. The idle time before it says nothing about the link, and is not sampled.
    pub fn start(&mut self, now: Instant) {
        self.since = now;
    }

    /// Records an arrival. Calling it after a timeout backs off.
    pub fn advance(&mut self, now: Instant) {
        (self.interval, self.since) = (now.since(self.since).max(self.interval * 3 / 4), now);
    }

    /// Whether the last arrival, or the start, was less than `time` ago.
    pub fn is_recent(&self, now: Instant, time: Duration) -> bool {
        now.since(self.since) < time
    }

    pub fn is_overdue(&self, now: Instant, shortest: Duration) -> bool {
        now.since(self.since) >= (self.interval * MARGIN).clamp(shortest, shortest * STRETCH_MAX)
    }
}
