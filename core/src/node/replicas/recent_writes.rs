//! Keeps signal handlers out of the engine while writes wait to be sent.
//!
//! If a handler calls `exit` while its thread holds the engine's lock, the node can send nothing more. Deferring signals costs two
//! system calls, so other calls pay for it only just after a write.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bruit_os::clock;
use bruit_os::standby::{Deferred, defer_signals};
use bruit_proto::time::{Duration, Instant};

/// Twice the time that a write waits for its batch and for the longest default `gossip_flush`.
const UNSENT_FOR: Duration = Duration::from_millis(50);

/// When the last write will have been sent, in nanoseconds, or 0.
#[derive(Default)]
pub(crate) struct RecentWrites(AtomicU64);

impl RecentWrites {
    pub(super) fn note(&self, now: Instant) {
        self.0.store((now + UNSENT_FOR).as_nanos(), Relaxed);
    }

    #[inline]
    pub fn protect(&self) -> Option<Deferred> {
        let until = self.0.load(Relaxed);
        if until == 0 { None } else { self.protect_until(until) }
    }

    #[inline(never)]
    fn protect_until(&self, until: u64) -> Option<Deferred> {
        let is_over = clock::mono().as_nanos() >= until && self.0.compare_exchange(until, 0, Relaxed, Relaxed).is_ok();
        if is_over { None } else { defer_signals() }
    }
}
