//! Measures for how long things have stood still, for the health checks. The hot paths only count; observers read the
//! clock.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bruit_os::lock::Mutex;
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::{Duration, Instant};

#[derive(Default)]
pub(crate) struct Vitals {
    ticks: AtomicU64,
    /// Odd while a handler runs. Only the thread that dispatches writes it.
    handler_steps: AtomicU64,
    event_loop: Standstill,
    handlers: Standstill,
    /// For each replica that was behind at the last check: its lowest lag, and when that was first seen.
    pub lags: Mutex<SortedMap<String, (u64, Instant)>>,
    /// When the health checks last asked for a quorum's confirmation.
    pub quorum_asked: Mutex<Option<Instant>>,
    /// The agent's longest-running script, and when it started.
    pub script: Mutex<Option<(String, std::time::Instant)>>,
}

/// A counter's value, and when that was first seen.
#[derive(Default)]
struct Standstill(Mutex<Option<(u64, Instant)>>);

impl Vitals {
    pub fn on_tick(&self, now: impl FnOnce() -> Instant) {
        self.ticks.fetch_add(1, Relaxed);
        if self.running_handler().is_some() {
            self.handler_time(now());
        }
    }

    #[inline]
    pub fn set_in_handler(&self, is_inside: bool) {
        let next = (self.handler_steps.load(Relaxed) | 1) + 1;
        self.handler_steps.store(next | u64::from(is_inside), Relaxed);
    }

    /// A lower bound on how long the current handler has run.
    pub fn handler_time(&self, now: Instant) -> Duration {
        self.handlers.observe(now, self.running_handler())
    }

    /// A lower bound on how long the event loop has ignored a timer that is due.
    pub fn timer_delay(&self, now: Instant, is_due: bool) -> Duration {
        self.event_loop.observe(now, is_due.then(|| self.ticks.load(Relaxed)))
    }

    fn running_handler(&self) -> Option<u64> {
        Some(self.handler_steps.load(Relaxed)).filter(|steps| steps % 2 == 1)
    }
}

impl Standstill {
    /// `count` is `None` while no progress is expected.
    fn observe(&self, now: Instant, count: Option<u64>) -> Duration {
        let mut last = self.0.lock();
        *last = count.map(|count| last.filter(|(before, _)| *before == count).unwrap_or((count, now)));
        last.map_or(Duration::ZERO, |(_, since)| now.since(since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_event_loop_is_not_a_stalled_one() {
        let (vitals, at) = (Vitals::default(), Instant::from_nanos);
        assert_eq!([1, 5].map(|now| vitals.timer_delay(at(now), true).as_nanos()), [0, 4]);
        vitals.on_tick(|| at(6));
        assert_eq!(
            [(9, true), (20, false)].map(|(now, is_due)| vitals.timer_delay(at(now), is_due).as_nanos()),
            [0, 0]
        );
    }
}
