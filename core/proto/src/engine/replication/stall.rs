//! Detects that this process was paused, so that the TTLs in buffered messages can be reduced by the delay.
//!
//! The driver reports a stall only with its next tick, after it has read those messages. But a member ticks at least
//! once per probe interval, so a longer gap is a stall too.

use bruit_base::config::Config;
use bruit_base::time::{Duration, Instant};

#[derive(Debug, Default)]
pub(in crate::engine) struct StallDetector {
    last_tick: Option<Instant>,
    /// The last stall's length, and by when the sockets are drained.
    last: (Duration, Instant),
}

impl StallDetector {
    /// `expects_next` is set if this member probes others, and so ticks regularly.
    pub fn on_tick(&mut self, now: Instant, config: &Config, expects_next: bool) {
        self.last = self.gap(now, config).map_or(self.last, |gap| (gap, now + config.probe_interval));
        self.last_tick = expects_next.then_some(now);
    }

    /// How long a message that arrives now may have waited.
    pub fn delay(&self, now: Instant, config: &Config) -> Duration {
        let stall = self.gap(now, config).or((now < self.last.1).then_some(self.last.0));
        stall.map(|stall| stall + config.probe_interval).unwrap_or_default()
    }

    fn gap(&self, now: Instant, config: &Config) -> Option<Duration> {
        Some(now.since(self.last_tick?)).filter(|&gap| gap > config.probe_interval + config.stall_threshold)
    }
}
