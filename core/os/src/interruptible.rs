//! Locks whose holder may never return, because a signal handler has interrupted it and called `exit`.
//!
//! A thread that serves many such locks must not wait for that one forever. It runs its work in [`unless_stuck`].

use std::cell::Cell;
use std::ops::{Deref, DerefMut};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, Ordering::*};
use std::time::{Duration, Instant};

use crate::event_count::EventCount;
use crate::lock::{Mutex, MutexGuard};
use crate::standby::{has_interruption, without_signals};

/// After an interrupted call, a lock that stays held for this long is that call's. Chosen.
const STUCK_AFTER: Duration = Duration::from_millis(100);

/// Nothing wakes a waiter at an interruption, so it checks this often.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// A waiter retries this often before it sleeps, like std's mutex.
const SPINS: usize = 100;

thread_local!(static MAY_GIVE_UP: Cell<bool> = const { Cell::new(false) });

/// Remembers the verdict on one lock, so that only the first check waits.
#[derive(Default)]
pub struct StuckCheck(AtomicBool);

/// A mutex that [`unless_stuck`] can give up on.
pub struct Interruptible<T> {
    value: Mutex<T>,
    check: StuckCheck,
    waiters: Waiters,
}

/// std's mutex has no timed wait.
#[derive(Default)]
struct Waiters {
    is_any: AtomicBool,
    released: EventCount,
}

/// The fields drop in this order.
pub struct Guard<'a, T>(MutexGuard<'a, T>, #[allow(dead_code)] WakeOnDrop<'a>);

struct WakeOnDrop<'a>(&'a Waiters);

struct GaveUp;

/// Runs `work`, and returns false if it was abandoned at a stuck [`Interruptible`]. It then unwinds, and releases its
/// other locks.
pub fn unless_stuck(work: impl FnOnce()) -> bool {
    let outer = MAY_GIVE_UP.replace(true);
    let result = catch_unwind(AssertUnwindSafe(work));
    MAY_GIVE_UP.set(outer);
    match result {
        Err(panic) if !panic.is::<GaveUp>() => resume_unwind(panic),
        result => result.is_ok(),
    }
}

impl StuckCheck {
    /// Whether a thread that has called `exit` seems to hold the lock.
    #[inline]
    pub fn is_stuck<T>(&self, lock: &Mutex<T>) -> bool {
        has_interruption() && self.stays_locked(lock)
    }

    #[cold]
    fn stays_locked<T>(&self, lock: &Mutex<T>) -> bool {
        let patience = if self.0.load(Relaxed) { Duration::ZERO } else { STUCK_AFTER };
        let is_stuck = lock.lock_until(Instant::now() + patience).is_none();
        self.0.store(is_stuck, Relaxed);
        is_stuck
    }
}

impl<T> Interruptible<T> {
    pub fn new(value: T) -> Interruptible<T> {
        Interruptible { value: Mutex::new(value), check: StuckCheck::default(), waiters: Waiters::default() }
    }

    #[inline]
    pub fn lock(&self) -> Guard<'_, T> {
        Guard(self.value.try_lock().unwrap_or_else(|| self.contend()), WakeOnDrop(&self.waiters))
    }

    #[inline]
    pub fn is_stuck(&self) -> bool {
        self.check.is_stuck(&self.value)
    }

    #[cold]
    fn contend(&self) -> MutexGuard<'_, T> {
        if !MAY_GIVE_UP.get() || std::thread::panicking() {
            return self.value.lock();
        }
        let mut held = (0..SPINS).find_map(|_| {
            std::hint::spin_loop();
            self.value.try_lock()
        });
        loop {
            if let Some(guard) = held {
                return guard;
            }
            if self.is_stuck() {
                resume_unwind(Box::new(GaveUp));
            }
            self.waiters.released.wait(Some(CHECK_INTERVAL), || {
                self.waiters.is_any.store(true, SeqCst);
                held = self.value.try_lock();
                held.is_some()
            });
        }
    }
}

impl Waiters {
    #[cold]
    fn wake(&self) {
        self.is_any.store(false, SeqCst);
        without_signals(|| self.released.advance());
    }
}

impl Drop for WakeOnDrop<'_> {
    #[inline]
    fn drop(&mut self) {
        if self.0.is_any.load(SeqCst) {
            self.0.wake();
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_that_may_give_up_exclude_each_other_and_the_rest() {
        let count = Interruptible::new(0);
        let add = || (0..20_000).for_each(|_| *count.lock() += 1);
        std::thread::scope(|scope| {
            scope.spawn(|| assert!(unless_stuck(add)));
            scope.spawn(|| assert!(unless_stuck(add)));
            add();
        });
        assert_eq!(*count.lock(), 60_000);
    }
}
