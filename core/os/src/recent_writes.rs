//! Keeps the process able to send while writes wait for that, in case a signal handler calls `exit`.
//!
//! The handler's thread must not hold the engine's lock then, and the I/O driver must not wait for its arena. Both precautions cost
//! time, so they apply only just after a write.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::clock;
use crate::standby::{Deferred, defer_signals};
use bruit_proto::time::{Duration, Instant};

/// Twice the time that a write waits for its batch and for the longest default `gossip_flush`.
const UNSENT_FOR: Duration = Duration::from_millis(50);

/// When the last write will have been sent, in nanoseconds, or 0.
static UNTIL: AtomicU64 = AtomicU64::new(0);

#[inline]
pub fn note(now: Instant) {
    UNTIL.store((now + UNSENT_FOR).as_nanos(), Relaxed);
}

#[inline]
pub fn may_be_unsent() -> bool {
    let until = UNTIL.load(Relaxed);
    until != 0 && !expire(until)
}

/// Defers signals if writes may be unsent.
#[inline]
pub fn protect() -> Option<Deferred> {
    if may_be_unsent() { defer_signals() } else { None }
}

#[inline(never)]
fn expire(until: u64) -> bool {
    clock::mono().as_nanos() >= until && UNTIL.compare_exchange(until, 0, Relaxed, Relaxed).is_ok()
}
