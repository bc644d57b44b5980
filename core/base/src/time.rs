//! Time as an input. The engine never reads a clock: the driver or the simulator passes in [`Now`], so runs can be
//! replayed and tests can skip ahead.

use core::fmt;
use core::num::NonZeroU64;
use core::ops::{Add, Sub};
pub use core::time::Duration;

/// A point on the monotonic clock, in nanoseconds since an origin chosen by the driver.
///
/// The runtime uses `CLOCK_BOOTTIME`, which includes time spent suspended.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(
    /// The nanoseconds plus one, so that an `Option<Instant>`, of which there are many, takes 8 bytes.
    NonZeroU64,
);

impl Instant {
    pub const ZERO: Instant = Instant(NonZeroU64::MIN);

    #[inline]
    pub const fn from_nanos(nanos: u64) -> Instant {
        Instant(NonZeroU64::MIN.saturating_add(nanos))
    }

    pub const fn as_nanos(self) -> u64 {
        self.0.get() - 1
    }

    /// Returns the time elapsed since `earlier`, saturating at zero.
    pub fn since(self, earlier: Instant) -> Duration {
        Duration::from_nanos(self.nanos_since(earlier))
    }

    /// Like [`Instant::since`], in nanoseconds. On hot paths this avoids the division that builds a [`Duration`].
    pub const fn nanos_since(self, earlier: Instant) -> u64 {
        self.0.get().saturating_sub(earlier.0.get())
    }

    /// Returns the next later multiple of `period`. Timers that use it expire together in all processes of a machine,
    /// whose processors then wake up once.
    pub fn next_multiple(self, period: Duration) -> Instant {
        self.plus(nanos(period) - self.as_nanos() % nanos(period))
    }

    /// Returns the instant `nanos` nanoseconds later.
    #[inline]
    pub const fn plus(self, nanos: u64) -> Instant {
        Instant(self.0.saturating_add(nanos))
    }
}

impl Default for Instant {
    fn default() -> Instant {
        Instant::ZERO
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;

    #[inline]
    fn add(self, d: Duration) -> Instant {
        self.plus(nanos(d))
    }
}

impl Sub<Duration> for Instant {
    type Output = Instant;

    #[inline]
    fn sub(self, d: Duration) -> Instant {
        Instant::from_nanos(self.as_nanos().saturating_sub(nanos(d)))
    }
}

impl fmt::Debug for Instant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nanos = self.as_nanos();
        write!(f, "{}.{:06}s", nanos / 1_000_000_000, nanos / 1_000 % 1_000_000)
    }
}

/// Returns the earliest of the times that are set.
#[inline]
pub fn earliest<const N: usize>(times: [Option<Instant>; N]) -> Option<Instant> {
    times.into_iter().fold(Earliest::NONE, Earliest::or).get()
}

/// The earliest of several optional times. It is branch-free, because drivers compute deadlines after every input. Unlike the
/// loop in [`earliest`], a chain of calls stays fast in a crate that is optimised for size.
#[derive(Clone, Copy)]
pub struct Earliest(u64);

impl Earliest {
    pub const NONE: Earliest = Earliest(u64::MAX);

    #[inline]
    pub fn or(self, at: Option<Instant>) -> Earliest {
        // `None` sorts last.
        Earliest(self.0.min(at.map_or(0, |at| at.0.get()).wrapping_sub(1)))
    }

    #[inline]
    pub fn get(self) -> Option<Instant> {
        NonZeroU64::new(self.0.wrapping_add(1)).map(Instant)
    }
}

/// Converts a duration to whole nanoseconds, which cover 584 years.
pub fn nanos(d: Duration) -> u64 {
    d.as_secs().saturating_mul(1_000_000_000).saturating_add(d.subsec_nanos().into())
}

/// Wall-clock time in Unix milliseconds. It orders the runs of one name and timestamps log entries; no deadline depends
/// on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Wall(pub u64);

/// The current time: `mono` for deadlines, and `wall` for epochs and timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Now {
    pub mono: Instant,
    pub wall: Wall,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_multiple_is_later_and_at_most_a_period_away() {
        let next = |nanos| Instant::from_nanos(nanos).next_multiple(Duration::from_nanos(10)).as_nanos();
        assert_eq!([0, 1, 9, 10].map(next), [10, 10, 10, 20]);
    }

    #[test]
    fn the_earliest_time_is_found_among_those_that_are_set() {
        let at = |nanos| Some(Instant::from_nanos(nanos));
        assert_eq!(earliest([None, at(7), at(3), None, at(9)]), at(3));
        assert_eq!(earliest([None, None]), None);
    }
}
