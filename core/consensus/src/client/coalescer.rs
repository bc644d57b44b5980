//! Coalesces a busy client's calls into one request.
//!
//! A reply wakes many callers at once. If the first to call again got a request of its own, the others would wait for
//! that round trip and its fsync. So after a large reply, the next request waits briefly until as many calls are
//! pending as before.

use super::super::machine::UNSETTLED_MAX;
use bruit_base::time::{Duration, Instant};

/// A reply that completes fewer calls than this causes no delay. Not derived.
const CALLS_MIN: usize = 8;

/// Roughly the time to wake a thread and make 64 calls.
const DELAY_MAX: Duration = Duration::from_micros(400);

#[derive(Debug, Default)]
pub struct Coalescer {
    expected: usize,
    until: Option<Instant>,
}

impl Coalescer {
    /// Handles a reply that reduced the pending calls from `before` to `after`.
    pub fn on_reply(&mut self, now: Instant, round_trip: Duration, before: usize, after: usize) {
        // With a long backlog, the next request is full anyway.
        if before >= after + CALLS_MIN && after < UNSETTLED_MAX as usize {
            *self = Coalescer { expected: before, until: Some(now + round_trip.min(DELAY_MAX)) };
        }
    }

    pub fn update(&mut self, now: Instant, pending: usize) {
        self.until.take_if(|until| *until <= now || pending >= self.expected);
    }

    /// Whether the next request is still delayed at this number of pending calls.
    pub fn holds(&self, pending: usize) -> bool {
        self.until.is_some() && pending < self.expected
    }

    /// New calls are held back until this time.
    pub fn until(&self) -> Option<Instant> {
        self.until
    }
}
