//! Lengthens the election timeout while entries fill a slow link.
//!
//! Heartbeats then wait in the same queues as the entries, or are dropped there. An election would only make the next
//! leader send everything again.

use super::Timing;
use bruit_base::id::RunId;
use bruit_base::time::{Duration, Instant};

/// The factor by which the timeout grows. A longer silence is taken for a pause or a partition. Not derived.
const STRETCH: u32 = 4;

/// How long it stays so after the last delay, in election timeouts. Not derived.
const HOLD: u32 = 60;

#[derive(Debug, Default)]
pub struct Congestion {
    /// The last AppendEntries that had overtaken no entries.
    in_step: Option<(RunId, Instant)>,
    until: Instant,
}

impl Congestion {
    /// Records an AppendEntries at a follower. `is_ahead`: it has overtaken entries.
    pub fn on_append(&mut self, now: Instant, timing: Timing, from: RunId, is_ahead: bool) {
        if !is_ahead {
            self.in_step = Some((from, now));
        } else if let Some((_, at)) = self.in_step.filter(|&(run, _)| run == from) {
            self.on_delay(now, timing, now.since(at));
        }
    }

    /// Records how long entries have been on their way.
    pub fn on_delay(&mut self, now: Instant, timing: Timing, delay: Duration) {
        if (timing.election / 2..timing.election * STRETCH).contains(&delay) {
            self.until = now + timing.election * HOLD;
        }
    }

    /// The shortest election timeout.
    pub fn timeout(&self, now: Instant, timing: Timing) -> Duration {
        timing.election * if now < self.until { STRETCH } else { 1 }
    }
}
