//! A hybrid logical clock for application data. Collections order their writes the same way; `crdt/clock.rs` cites the
//! source.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bruit_os::clock::wall;
use bruit_proto::crdt::clock::{self, Stamp};
use bruit_proto::error::{Code, Error, Result};

/// A hybrid logical clock (HLC), whose timestamps order events across members.
///
/// A timestamp stays close to wall-clock time, and exceeds every timestamp that its clock has issued or seen. A reply
/// therefore has a higher timestamp than its request, despite clock skew. Different members can issue equal timestamps;
/// break ties by name. `stamp >> 16` is the time in Unix milliseconds.
///
/// ```
/// use bruit_core::runtime::HybridClock;
///
/// let (a, b) = (HybridClock::default(), HybridClock::default());
/// let question = a.stamp(0)?;
/// let answer = b.stamp(question)?;
/// assert!(question < answer && answer < a.stamp(answer)?);
/// # Ok::<(), bruit_proto::Error>(())
/// ```
#[derive(Debug, Default)]
#[repr(transparent)]
pub struct HybridClock(AtomicU64);

impl HybridClock {
    /// Creates a clock that continues after `stamp`. Pass the last persisted timestamp to stay monotonic across
    /// restarts.
    pub const fn after(stamp: u64) -> HybridClock {
        HybridClock(AtomicU64::new(stamp))
    }

    /// Issues a timestamp greater than `seen`, a timestamp from another member, or 0 if there is none.
    ///
    /// Returns `E_INVALID` and changes nothing if `seen` is more than a minute ahead of this machine's clock, so that
    /// one bad clock cannot skew all the others.
    pub fn stamp(&self, seen: u64) -> Result<u64> {
        let wall = wall();
        if Stamp(seen).is_far_ahead(wall) {
            let text = format!(
                "stamp {seen}: expected one that is at most a minute ahead of this machine's clock; nothing changed"
            );
            return Err(Error::new(Code::Invalid, text));
        }
        let mut last = self.0.load(Relaxed);
        loop {
            let mut clock = clock::HybridClock::at(Stamp(last));
            clock.see(Stamp(seen), wall);
            let Stamp(next) = clock.stamp(wall, Stamp::default());
            if next <= last {
                let text = format!("the clock is at {last}: expected 0, or a stamp; nothing changed");
                return Err(Error::new(Code::Invalid, text));
            }
            match self.0.compare_exchange_weak(last, next, Relaxed, Relaxed) {
                Ok(_) => return Ok(next),
                Err(now) => last = now,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_never_get_the_same_stamp() {
        let clock = HybridClock::default();
        let mut all: Vec<u64> = std::thread::scope(|scope| {
            let threads = [0; 4].map(|_| scope.spawn(|| [0; 1000].map(|_| clock.stamp(0).unwrap())));
            threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
        });
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), 4000);
    }

    #[test]
    fn a_stamp_is_above_what_was_seen_unless_that_is_far_ahead() {
        let clock = HybridClock::default();
        let now = clock.stamp(0).unwrap();
        let minute = 60_000 << 16;
        let ahead = now + minute / 2;
        assert_eq!(clock.stamp(ahead), Ok(ahead + 1));
        assert_eq!(clock.stamp(now), Ok(ahead + 2));
        assert_eq!(clock.stamp(now + 2 * minute).unwrap_err().code, Code::Invalid);
        assert_eq!(clock.stamp(u64::MAX).unwrap_err().code, Code::Invalid);
        assert_eq!(clock.stamp(0), Ok(ahead + 3));
        // The time of day was set back by an hour, or the program was restarted meanwhile.
        assert_eq!(HybridClock::after(now + 60 * minute).stamp(0), Ok(now + 60 * minute + 1));
        assert_eq!(HybridClock::after(u64::MAX).stamp(0).unwrap_err().code, Code::Invalid);
    }
}
