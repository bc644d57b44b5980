//! Time as numbers we are handed. Nothing in the engine reads a clock: a driver (or the simulator)
//! reads it once and passes [`Now`] down, so a run can be replayed and a test can wait an hour at once.

use core::fmt;
use core::num::NonZeroU64;
use core::ops::{Add, Sub};
pub use core::time::Duration;

/// A point on the monotonic clock, in nanoseconds since an origin that only the driver knows.
///
/// The runtime uses `CLOCK_BOOTTIME`, so that a suspended machine's lost time counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(
    /// One more than the nanoseconds, so that an `Option<Instant>` takes 8 bytes. There are many of them.
    NonZeroU64,
);

impl Instant {
    pub const ZERO: Instant = Instant(NonZeroU64::MIN);

    pub const fn from_nanos(nanos: u64) -> Instant {
        Instant(NonZeroU64::MIN.saturating_add(nanos))
    }

    pub const fn as_nanos(self) -> u64 {
        self.0.get() - 1
    }

    /// Time since `earlier`; zero where `earlier` is later.
    pub fn since(self, earlier: Instant) -> Duration {
        Duration::from_nanos(self.nanos_since(earlier))
    }

    /// [`Instant::since`] in nanoseconds, for what is computed in every turn: a [`Duration`] counts seconds apart.
    pub const fn nanos_since(self, earlier: Instant) -> u64 {
        self.0.get().saturating_sub(earlier.0.get())
    }

    /// So many nanoseconds later.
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

    fn add(self, d: Duration) -> Instant {
        self.plus(nanos(d))
    }
}

impl Sub<Duration> for Instant {
    type Output = Instant;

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

/// The first of these times. Drivers ask after each call, so there is no branch for each time.
pub fn earliest<const N: usize>(times: [Option<Instant>; N]) -> Option<Instant> {
    // A time that is not set becomes the last one of all.
    let order = |at: Option<Instant>| at.map_or(0, |at| at.0.get()).wrapping_sub(1);
    let first = times.into_iter().fold(u64::MAX, |first, at| first.min(order(at)));
    NonZeroU64::new(first.wrapping_add(1)).map(Instant)
}

/// A duration in whole nanoseconds; 584 years are enough.
pub fn nanos(d: Duration) -> u64 {
    d.as_secs().saturating_mul(1_000_000_000).saturating_add(d.subsec_nanos().into())
}

/// Wall-clock time in milliseconds since 1970. It orders the runs of one name and dates log
/// entries; no deadline ever depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Wall(pub u64);

/// What time it is: `mono` for deadlines, `wall` for epochs and labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Now {
    pub mono: Instant,
    pub wall: Wall,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_earliest_time_is_found_among_those_that_are_set() {
        let at = |nanos| Some(Instant::from_nanos(nanos));
        assert_eq!(earliest([None, at(7), at(3), None, at(9)]), at(3));
        assert_eq!(earliest([None, None]), None);
    }
}
