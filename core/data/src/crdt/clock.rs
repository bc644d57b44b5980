//! Timestamps that order concurrent writes.
//!
//! Hybrid logical clocks: Kulkarni, Demirbas, Madappa, Avva, Leone, *Logical physical clocks* (OPODIS 2014). A stamp is
//! close to the wall clock, and greater than every stamp that its writer had seen. Only the writer sets it, and others
//! store it unchanged.

use bruit_base::id::COUNTER_MAX;
use bruit_base::time::{Duration, Now, Wall};

/// The number of low bits, which order writes within one millisecond.
const BELOW: u32 = 16;

/// How far ahead of the local wall clock a received stamp may advance this clock, in milliseconds. One member's wrong
/// clock must not skew all the others.
const AHEAD_MAX: u64 = 60_000;

/// How far the coarse clock behind [`Now::wall`] may lag, in milliseconds: two ticks of a 100 Hz kernel.
const COARSE_LAG: u64 = 20;

const NANOS_PER_MILLI: u64 = 1_000_000;

/// Orders the values of a key: the highest stamp wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Stamp(pub u64);

impl Stamp {
    pub fn of(wall: Wall) -> Stamp {
        Stamp(wall.0.saturating_mul(1 << BELOW))
    }

    /// The time since the write, if the clocks agree.
    pub fn age(self, wall: Wall) -> Duration {
        Duration::from_millis(wall.0.saturating_sub(self.0 >> BELOW))
    }

    /// Whether the stamp is so far ahead that its writer's clock is probably wrong, and must not be followed.
    pub fn is_far_ahead(self, wall: Wall) -> bool {
        self.0 >> BELOW > wall.0.saturating_add(AHEAD_MAX)
    }
}

#[derive(Debug, Default)]
pub struct HybridClock {
    last: Stamp,
    /// The wall clock minus the monotonic clock in nanoseconds, if the driver knows it.
    pub offset: Option<u64>,
}

impl HybridClock {
    /// Creates a clock whose last stamp is `last`.
    pub fn at(last: Stamp) -> HybridClock {
        HybridClock { last, offset: None }
    }

    /// The wall time, with sub-millisecond precision if available: on one machine, many round trips fit into one tick
    /// of the coarse clock.
    #[inline]
    pub fn physical(&self, now: Now) -> Stamp {
        let fine = self.offset.map(|offset| now.mono.as_nanos().wrapping_add(offset));
        // The offset is wrong once the wall clock has stepped.
        let Some(fine) = fine.filter(|fine| (fine / NANOS_PER_MILLI).wrapping_sub(now.wall.0) <= COARSE_LAG) else {
            return Stamp::of(now.wall);
        };
        Stamp(((fine / NANOS_PER_MILLI) << BELOW) + ((fine % NANOS_PER_MILLI) << BELOW) / NANOS_PER_MILLI)
    }

    /// Returns a stamp greater than all earlier ones from this clock, and greater than `replaced`.
    pub fn stamp(&mut self, wall: Wall, replaced: Stamp) -> Stamp {
        self.stamp_from(Stamp::of(wall), replaced)
    }

    /// Like `stamp`, from a [physical](HybridClock::physical) time.
    pub fn stamp_from(&mut self, Stamp(physical): Stamp, replaced: Stamp) -> Stamp {
        // If `replaced` is forged or far ahead, only the returned stamp exceeds it. The clock does not follow.
        let above = physical.max(self.last.0.saturating_add(1)).min(COUNTER_MAX);
        self.last = Stamp(above);
        Stamp(above.max(replaced.0.saturating_add(1)).min(COUNTER_MAX))
    }

    pub fn last(&self) -> Stamp {
        self.last
    }

    pub fn see(&mut self, stamp: Stamp, wall: Wall) {
        if stamp > self.last && !stamp.is_far_ahead(wall) {
            self.last = stamp;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_above_what_it_replaces_and_a_far_clock_is_not_followed() {
        let (mut clock, now) = (HybridClock::default(), Wall(1_000_000));
        let first = clock.stamp(now, Stamp(0));
        assert!(clock.stamp(now, Stamp(0)) > first, "twice within one millisecond");
        clock.see(Stamp((now.0 + 1_000) << BELOW), now);
        let next = clock.stamp(now, Stamp(0));
        assert!(next > Stamp((now.0 + 1_000) << BELOW), "above a neighbour's clock that is a second ahead");

        let far = Stamp((now.0 + 10 * AHEAD_MAX) << BELOW);
        clock.see(far, now);
        assert!(clock.stamp(now, Stamp(0)) < far);
        assert!(clock.stamp(now, far) > far, "who replaces it wins all the same");
        assert!(clock.stamp(now, Stamp(0)) < far);
        assert_eq!(clock.stamp(now, Stamp(COUNTER_MAX)), Stamp(COUNTER_MAX));
    }
}
