//! The clock that measures how much time the accused have left to refute.
//!
//! A refutation that this node cannot receive is not missing. A node that is cut off, gets no CPU or hangs in the
//! kernel sees all others fall silent at once. It would declare them dead when their time is over, and spread that as
//! soon as it is back. Lifeguard §IV makes such a node slower to accuse. This clock also leaves out the time that
//! nobody could use:
//!
//! ```text
//! members answer this node now and then      1 s per second
//! no member has, for QUIET periods           1 s in 1 + min(S · β, members − 2) seconds
//! this node did not run (a late driver)      stands still
//! ```
//!
//! An answer is an ACK, a NACK or a heartbeat from any member: it shows that this node can send and receive. The clock
//! never stops for silence alone, because all others may really be dead. That is the more likely the fewer they are,
//! and of two members neither can tell. S is `local_health_max`. It is multiplied by β, so that the clock also slows
//! down suspicions that others had confirmed before.

use crate::config::Config;
use crate::time::{Instant, nanos};

#[derive(Debug)]
pub struct SuspicionClock {
    /// The clock showed `shows` at the time `at`.
    shows: Instant,
    at: Instant,
    /// What it showed at the last tick.
    ticked: Instant,
    /// The time since then does not count.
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
    pub fn among(live: usize, config: &Config) -> Pace {
        let slow = config.local_health_max * config.suspicion_max_mult.0 as usize / 1000;
        // QUIET: one probe per period, and a quarter of a period in which its answer may be late.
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

    /// What the clock shows.
    pub fn time(&mut self, now: Instant, pace: Pace) -> Instant {
        // Each tick and each answer call this, mostly while no silence is long.
        let normal = now.min(self.answered.plus(pace.quiet)).nanos_since(self.at);
        let slow = now.nanos_since(self.at).saturating_sub(normal);
        self.shows = self.shows.plus(if slow == 0 { normal } else { normal + slow / pace.slow });
        self.at = self.at.max(now);
        self.shows
    }

    /// What the clock shows, after the driver has reported how late it is.
    pub fn tick(&mut self, now: Instant, pace: Pace) -> Instant {
        if core::mem::take(&mut self.stands) {
            (self.shows, self.at) = (self.shows.min(self.ticked), now);
        }
        self.ticked = self.time(now, pace);
        self.ticked
    }

    /// A member has answered. Returns whether that ends a silence.
    pub fn on_answer(&mut self, now: Instant, pace: Pace) -> bool {
        self.time(now, pace);
        let silent = pace.slow > 1 && now.nanos_since(self.answered) > pace.quiet;
        self.answered = now;
        silent
    }

    /// The driver did not run since the last tick. So packets that were read since then were not read in time.
    pub fn stand(&mut self) {
        self.stands = true;
    }

    /// When the clock will show `shown`, if no member answers until then.
    pub fn when(&self, shown: Instant, pace: Pace) -> Instant {
        let left = shown.nanos_since(self.shows);
        let normal = left.min(self.answered.plus(pace.quiet).nanos_since(self.at));
        self.at.plus((left - normal).saturating_mul(pace.slow).saturating_add(normal))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Duration;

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
