//! Keeps the process able to send while writes wait for that, in case a signal handler calls `exit`.
//!
//! The handler's thread must then hold neither the event loop nor a lock that the loop needs. Deferring signals costs
//! two system calls, so it is done only just after a write.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::lock::{Mutex, MutexGuard};
use crate::standby::{Deferred, defer_signals};
use crate::{clock, simulated};
use bruit_base::time::{Duration, Instant};

/// Twice the time that a write waits for its batch and for the longest default `gossip_flush`.
const UNSENT_FOR: Duration = Duration::from_millis(50);
const SLACK: Duration = Duration::from_millis(1);

/// When the last write will have been sent, in nanoseconds, or 0.
static UNTIL: AtomicU64 = AtomicU64::new(0);

/// A mutex that is held under [`protect`]. It is for short sections that the host's threads share with the event loop.
#[derive(Debug, Default)]
pub struct Protected<T>(Mutex<T>);

/// The fields drop in this order.
pub struct Guard<'a, T>(MutexGuard<'a, T>, #[allow(dead_code)] Option<Deferred>);

#[inline]
pub fn note(now: Instant) {
    // Writers on several cores would contend for a store each.
    if UNTIL.load(Relaxed) < (now + (UNSENT_FOR - SLACK)).as_nanos() && !simulated::is_active() {
        UNTIL.store((now + UNSENT_FOR).as_nanos(), Relaxed);
    }
}

#[inline]
fn may_be_unsent() -> bool {
    let until = UNTIL.load(Relaxed);
    until != 0 && !simulated::is_active() && !expire(until)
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

impl<T> Protected<T> {
    pub const fn new(value: T) -> Protected<T> {
        Protected(Mutex::new(value))
    }

    pub fn lock(&self) -> Guard<'_, T> {
        let deferred = protect();
        Guard(self.0.lock(), deferred)
    }
}

impl<T> Deref for Guard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> DerefMut for Guard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}
