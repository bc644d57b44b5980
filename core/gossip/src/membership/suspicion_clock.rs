//! The clock on which suspicions time out.
//!
//! A node must not wait for a refutation that it cannot receive. One that is partitioned, starved of CPU or blocked in
//! the kernel sees all other members fall silent at once. It would declare them dead, and gossip that as soon as it
//! recovered. Lifeguard §IV makes such a node slower to accuse. This clock also discounts the time in which no
//! refutation could arrive:
//!
//! ```text
//! members answer this node regularly         1 s per second
//! no answer for QUIET periods                1 s in 1 + min(S · β, members − 2) seconds
//! this node was stalled (a late driver)      stopped
//! ```
//!
//! An answer is an ACK, a NACK or a heartbeat from any member, and shows that this node can send and receive. Silence
//! alone never stops the clock, because all other members may really be dead. That is more likely the fewer they are,
//! and in a cluster of two neither member can tell. S is `local_health_max`. It is multiplied by β so that the clock
//! also slows suspicions that were already confirmed.

use bruit_base::config::Config;
use bruit_base::time::{Instant, nanos};

#[derive(Debug)]
pub struct SuspicionClock {
    /// The clock read `shows` at real time `at`.
    shows: Instant,
    at: Instant,
    /// The reading at the last tick.
    ticked: Instant,
    /// The time since the last tick does not count.
    stands: bool,
    answered: Instant,
}

/// How fast the clock runs.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// In nanoseconds.
    quiet: u64,
    slow: u64,
}

impl Pace {
    /// The pace among `live` members.
    #[inline]
    pub fn among(live: usize, config: &Config) -> Pace {
        let slow = config.local_health_max * config.suspicion_max_mult.0 as usize / 1000;
        // QUIET is one probe period, plus a quarter for a late answer.
        Pace {
            quiet: nanos(config.probe_interval).saturating_mul(5) / 4,
            slow: 1 + slow.min(live.saturating_sub(2)) as u64,
        }
    }

    /// The pace of an ordinary clock.
    pub fn plain() -> Pace {
        Pace { quiet: 0, slow: 1 }
    }
}

impl SuspicionClock {
    pub fn new(now: Instant) -> SuspicionClock {
        SuspicionClock { shows: now, at: now, ticked: now, stands: false, answered: now }
    }

    /// Reads the clock.
    pub fn time(&mut self, now: Instant, pace: Pace) -> Instant {
        // Every tick and every answer calls this, usually without a long silence.
        let normal = now.min(self.answered.plus(pace.quiet)).nanos_since(self.at);
        let slow = now.nanos_since(self.at).saturating_sub(normal);
        self.shows = self.shows.plus(if slow == 0 { normal } else { normal + slow / pace.slow });
        self.at = self.at.max(now);
        self.shows
    }

    /// Reads the clock, after the driver has reported how late it is.
    #[inline]
    pub fn tick(&mut self, now: Instant, pace: Pace) -> Instant {
        if core::mem::take(&mut self.stands) {
            (self.shows, self.at) = (self.shows.min(self.ticked), now);
        }
        self.ticked = self.time(now, pace);
        self.ticked
    }

    /// Records an answer from any member. Returns whether it ends a silence.
    #[inline]
    pub fn on_answer(&mut self, now: Instant, pace: Pace) -> bool {
        self.time(now, pace);
        let silent = pace.slow > 1 && now.nanos_since(self.answered) > pace.quiet;
        self.answered = now;
        silent
    }

    /// Discounts the time since the last tick, in which the driver was stalled and could not read packets.
    pub fn stand(&mut self) {
        self.stands = true;
    }

    /// The real time at which the clock will read `shown`, if no member answers before then.
    pub fn when(&self, shown: Instant, pace: Pace) -> Instant {
        let left = shown.nanos_since(self.shows);
        let normal = left.min(self.answered.plus(pace.quiet).nanos_since(self.at));
        self.at.plus((left - normal).saturating_mul(pace.slow).saturating_add(normal))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bruit_base::time::Duration;

    /// QUIET, with the default period.
    const QUIET: u64 = 1_250;

    fn at(ms: u64) -> Instant {
        Instant::from_nanos(ms * 1_000_000)
    }

    fn pace(live: usize) -> Pace {
        let mut config = Config::new();
        config.probe_interval = Duration::from_secs(1);
        config.local_health_max = 8;
        config.suspicion_max_mult.0 = 3_000;
        Pace::among(live, &config)
    }

    #[test]
    fn the_clock_runs_normally_while_a_member_answers() {
        let mut clock = SuspicionClock::new(at(0));
        for ms in (0..10_000).step_by(700) {
            assert!(!clock.on_answer(at(ms), pace(100)));
            assert_eq!(clock.time(at(ms + 300), pace(100)), at(ms + 300));
        }
        assert_eq!(clock.when(at(10_300), pace(100)), at(10_300));
    }

    #[test]
    fn in_a_silence_the_clock_runs_slower_the_more_members_there_are() {
        for (live, slow) in [(2, 1), (3, 2), (5, 4), (10, 9), (1_000, 25)] {
            let mut clock = SuspicionClock::new(at(0));
            assert_eq!(clock.time(at(QUIET + 900 * slow), pace(live)), at(QUIET + 900));
            let due = clock.when(at(10_000), pace(live));
            assert_eq!(due, at(QUIET + (10_000 - QUIET) * slow));
            assert!(clock.time(at(QUIET + (10_000 - QUIET) * slow - 30), pace(live)) < at(10_000));
            let due = clock.when(at(10_000), pace(live));
            assert_eq!(clock.time(due, pace(live)), at(10_000));
            assert_eq!(clock.on_answer(due, pace(live)), slow > 1);
        }
    }

    #[test]
    fn after_an_answer_the_clock_runs_normally_again() {
        let mut clock = SuspicionClock::new(at(0));
        clock.on_answer(at(QUIET + 2_500), pace(50));
        assert_eq!(clock.time(at(QUIET + 3_500), pace(50)), at(QUIET + 100 + 1_000));
    }

    #[test]
    fn the_clock_stands_while_the_driver_does_not_run() {
        let mut clock = SuspicionClock::new(at(0));
        assert_eq!(clock.tick(at(1_000), pace(50)), at(1_000));
        clock.on_answer(at(31_000), pace(50));
        clock.time(at(31_010), pace(50));
        clock.stand();
        assert_eq!(clock.tick(at(31_010), pace(50)), at(1_000));
        assert_eq!(clock.tick(at(31_510), pace(50)), at(1_500));
    }
}
