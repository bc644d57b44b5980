//! A run's packet counters. A number must never be reused, because two packets would then share a key and nonce.
//!
//! Counting is enough within a process. But a virtual machine restored from a snapshot resumes from an earlier number,
//! while an observer may have recorded what it sent since. No OS reports a restore reliably, but a restored machine's
//! wall clock gets corrected while its monotonic clock continues unchanged. So when the wall clock jumps forward, the
//! counters jump too: by a million per second of the jump, plus a random offset. The offset separates several clones of
//! one snapshot, whose clocks jump equally. It comes from the OS, whose generator the hypervisor reseeds in each clone.
//!
//! Setting the clock by hand has the same effect, which is harmless because receivers accept any higher number.

use core::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::COUNTER_END;
use super::header::Lane;
use crate::time::Now;

/// The smallest shift between the clocks, in ms, that counts as a jump. They are not read at the same instant.
const JUMP: u64 = 1000;

/// An upper bound on the packets sent per millisecond.
const RATE: u64 = 1000;

/// The range of the random offset. Not derived: two clones that send 10^8 packets each overlap in one case in 1,400,
/// and a run can survive 1,000 clock jumps.
const APART: u64 = 1 << 38;

pub(super) struct Counters {
    /// By lane.
    pub(super) next: [AtomicU64; 2],
    /// The offset of the wall clock from the monotonic clock, in ms. 0 before the first packet.
    ahead: AtomicU64,
}

impl Counters {
    pub(super) fn new() -> Counters {
        Counters { next: [AtomicU64::new(1), AtomicU64::new(1)], ahead: AtomicU64::new(0) }
    }

    /// Takes the next number. Nothing may be sealed once it reaches [`COUNTER_END`].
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
                // A clock that was years behind must not exhaust the counter.
                let skip = |next: u64| Some(next + lost.min(COUNTER_END.saturating_sub(next) / 64));
                let _ = next.try_update(Relaxed, Relaxed, skip);
            }
        }
        // Store this last, so that a thread that seals concurrently also skips.
        self.ahead.store(ahead, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    extern crate std;

    use std::collections::BTreeSet;

    use super::*;
    use crate::time::{Duration, Instant, Wall};

    /// The time after `mono` seconds of uptime, with the wall clock `wall` seconds into 2026.
    fn at(mono: u64, wall: u64) -> Now {
        Now { mono: Instant::ZERO + Duration::from_secs(mono), wall: Wall((1_767_225_600 + wall) * 1000) }
    }

    fn taken(counters: &Counters, count: usize) -> BTreeSet<u64> {
        (0..count).map(|_| counters.take(Lane::Datagram)).collect()
    }

    /// A copy of the counters, as in a snapshot of the machine.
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
        // An hour passes, including a suspend. That is not a jump.
        original.follow_clock(at(3605, 3605), || unreachable!("no clock has jumped"));
        let mut all = taken(&original, 10_000);
        for (copy, random) in copies {
            // The machine resumes from the snapshot, and its clock is corrected.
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
