//! The numbers of a run's packets. No number may be used for two different packets, because both would then be encrypted with
//! the same key and nonce.
//!
//! Within a process counting is enough. But a virtual machine may be restored from a snapshot, and then the run continues from
//! an earlier number, while others have recorded what it has sent since. No system tells a program reliably that this has
//! happened. But somebody puts the wall clock of a restored machine right, and the other clock goes on as it was. So when the wall
//! clock jumps forward, the numbers do too: as if a million packets a second had left meanwhile, and by a random number on top.
//! The random number parts several copies of one snapshot, whose clocks jump alike. It comes from the system, whose generator
//! the hypervisor makes different in each copy.
//!
//! A clock that somebody sets also causes this. It does no harm, as receivers accept any higher number.

use core::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::COUNTER_END;
use super::header::Lane;
use crate::time::Now;

/// A smaller change of the clocks against each other is none, in ms: they are not read at the same moment.
const JUMP: u64 = 1000;

/// How many packets may have left in a millisecond, at most.
const RATE: u64 = 1000;

/// The random numbers are below this one. Chosen: two copies that send 10^8 packets each meet in one of 1,400 cases, and a run
/// can see its clock jump 1,000 times.
const APART: u64 = 1 << 38;

pub(super) struct Counters {
    /// By lane.
    pub(super) next: [AtomicU64; 2],
    /// How many milliseconds the wall clock is ahead of the other one. 0: no packet was sealed yet.
    ahead: AtomicU64,
}

impl Counters {
    pub(super) fn new() -> Counters {
        Counters { next: [AtomicU64::new(1), AtomicU64::new(1)], ahead: AtomicU64::new(0) }
    }

    /// At [`COUNTER_END`] and beyond, nothing may be sealed any more.
    #[inline]
    pub(super) fn take(&self, lane: Lane) -> u64 {
        self.next[lane as usize].fetch_add(1, Relaxed)
    }

    pub(super) fn next(&self, lane: usize) -> u64 {
        self.next[lane].load(Relaxed)
    }

    #[inline]
    pub(super) fn follow_clock(&self, now: Now, random: impl FnOnce() -> u64) {
        let ahead = now.wall.0.saturating_sub(now.mono.as_nanos() / 1_000_000).max(1);
        let before = self.ahead.load(Relaxed);
        if ahead.abs_diff(before) >= JUMP {
            self.jump(before, ahead, random);
        }
    }

    #[cold]
    fn jump(&self, before: u64, ahead: u64, random: impl FnOnce() -> u64) {
        if before != 0 && ahead > before {
            let lost = (ahead - before).saturating_mul(RATE).saturating_add(random() % APART);
            for next in &self.next {
                // A clock that was years behind must not use up all numbers.
                let skip = |next: u64| Some(next + lost.min(COUNTER_END.saturating_sub(next) / 64));
                let _ = next.fetch_update(Relaxed, Relaxed, skip);
            }
        }
        // Last: another thread that seals meanwhile also skips.
        self.ahead.store(ahead, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    extern crate std;

    use std::collections::BTreeSet;

    use super::*;
    use crate::time::{Duration, Instant, Wall};

    /// The process has run for some seconds, and the wall clock shows some seconds since 2026.
    fn at(mono: u64, wall: u64) -> Now {
        Now { mono: Instant::ZERO + Duration::from_secs(mono), wall: Wall((1_767_225_600 + wall) * 1000) }
    }

    fn taken(counters: &Counters, count: usize) -> BTreeSet<u64> {
        (0..count).map(|_| counters.take(Lane::Datagram)).collect()
    }

    /// The same numbers, as a snapshot of the machine has them.
    fn copied(counters: &Counters) -> Counters {
        let copy = |from: &AtomicU64| AtomicU64::new(from.load(Relaxed));
        Counters { next: [copy(&counters.next[0]), copy(&counters.next[1])], ahead: copy(&counters.ahead) }
    }

    #[test]
    fn copies_of_a_machine_never_use_the_same_number() {
        let original = Counters::new();
        original.follow_clock(at(5, 5), || unreachable!("no clock has jumped"));
        taken(&original, 100);
        let copies = [3 << 20, 7 << 30].map(|random| (copied(&original), random));
        // An hour passes, in which the machine also sleeps. That is no jump.
        original.follow_clock(at(3605, 3605), || unreachable!("no clock has jumped"));
        let mut all = taken(&original, 10_000);
        for (copy, random) in copies {
            // The machine goes on where it was, and somebody corrects its clock.
            copy.follow_clock(at(6, 7205), || random);
            copy.follow_clock(at(7, 7206), || unreachable!("it has jumped already"));
            let more = taken(&copy, 10_000);
            assert!(more.iter().all(|number| *number < 1 << 40 && all.insert(*number)));
            assert!(copy.next(1) > RATE * 3_600_000, "records, too");
        }
    }

    #[test]
    fn a_clock_that_was_wrong_by_decades_uses_up_few_numbers() {
        let counters = Counters::new();
        for wall in [1, 1_767_225_600_000, 1, 1_767_225_600_000] {
            counters.follow_clock(Now { mono: Instant::ZERO, wall: Wall(wall) }, || u64::MAX);
        }
        assert!((1 << 40..COUNTER_END / 16).contains(&counters.next(0)));
    }
}
