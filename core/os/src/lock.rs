//! Locks that work in a forked child.
//!
//! `parking_lot` is unsuitable: it keeps all waiters in one process-wide table. A child inherits entries for the
//! parent's threads, whose memory is soon reused, so a new node hangs or crashes at its first wait (seen with Python's
//! multiprocessing). A std lock is a single word with no global state.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::*};
use std::sync::{self, PoisonError};
use std::time::{Duration, Instant};

use crate::simulated;

/// How often a simulated thread retries a lock whose holder is suspended. Chosen: less than an fsync.
const SIMULATED_RETRY: Duration = Duration::from_micros(250);

/// A mutex without poisoning. A panic is handled where it is caught.
#[derive(Debug, Default)]
pub struct Mutex<T>(sync::Mutex<T>);

pub struct MutexGuard<'a, T>(Option<sync::MutexGuard<'a, T>>, &'a Mutex<T>);

impl<T> Mutex<T> {
    pub const fn new(value: T) -> Mutex<T> {
        Mutex(sync::Mutex::new(value))
    }

    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.try_lock().unwrap_or_else(|| self.contend())
    }

    #[cold]
    fn contend(&self) -> MutexGuard<'_, T> {
        while simulated::sleep(SIMULATED_RETRY) && self.try_lock().is_none() {}
        MutexGuard(Some(self.0.lock().unwrap_or_else(PoisonError::into_inner)), self)
    }

    /// `None` if another thread holds the lock.
    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        match self.0.try_lock() {
            Ok(guard) => Some(MutexGuard(Some(guard), self)),
            Err(sync::TryLockError::Poisoned(poisoned)) => Some(MutexGuard(Some(poisoned.into_inner()), self)),
            Err(sync::TryLockError::WouldBlock) => None,
        }
    }

    /// Polls the lock. For a signal handler, whose own thread may hold it.
    pub fn lock_until(&self, deadline: Instant) -> Option<MutexGuard<'_, T>> {
        loop {
            match self.try_lock() {
                None if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(1)),
                guard => return guard,
            }
        }
    }
}

const HELD: &str = "given away only inside a wait";

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect(HELD)
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.as_mut().expect(HELD)
    }
}

/// A condition variable. Waking costs a system call only if a thread waits.
#[derive(Debug, Default)]
pub struct Condvar {
    of_std: sync::Condvar,
    /// It changes only under the waiters' mutex. So a thread that changes their condition under the same mutex sees all
    /// waiters here.
    waiters: AtomicUsize,
    /// Whether a simulated thread has ever waited.
    is_simulated: AtomicBool,
}

impl Condvar {
    pub const fn new() -> Condvar {
        Condvar { of_std: sync::Condvar::new(), waiters: AtomicUsize::new(0), is_simulated: AtomicBool::new(false) }
    }

    pub fn wait<T>(&self, guard: &mut MutexGuard<'_, T>) {
        self.sleep(guard, None);
    }

    /// Waits until it is woken, or until `at`.
    pub fn wait_until<T>(&self, guard: &mut MutexGuard<'_, T>, at: Instant) -> TimedOut {
        self.sleep(guard, Some(at))
    }

    /// Waits until `is_done` or the deadline, and returns its last result.
    pub fn wait_for<T>(
        &self,
        guard: &mut MutexGuard<'_, T>,
        deadline: Option<Instant>,
        is_done: impl Fn(&T) -> bool,
    ) -> bool {
        while !is_done(guard) && !self.sleep(guard, deadline).timed_out() {}
        is_done(guard)
    }

    fn sleep<T>(&self, guard: &mut MutexGuard<'_, T>, deadline: Option<Instant>) -> TimedOut {
        let held = guard.0.take().expect(HELD);
        self.waiters.fetch_add(1, Relaxed);
        let (held, has_timed_out) = match (simulated::current(), deadline) {
            (Some(process), _) => {
                self.is_simulated.store(true, Relaxed);
                drop(held);
                let is_woken = simulated::park(&*process, self.address(), deadline);
                (guard.1.lock().0.expect(HELD), !is_woken)
            }
            (None, None) => (self.of_std.wait(held).unwrap_or_else(PoisonError::into_inner), false),
            (None, Some(at)) => {
                let left = at.saturating_duration_since(Instant::now());
                let (held, result) = self.of_std.wait_timeout(held, left).unwrap_or_else(PoisonError::into_inner);
                (held, result.timed_out())
            }
        };
        self.waiters.fetch_sub(1, Relaxed);
        guard.0 = Some(held);
        TimedOut(has_timed_out)
    }

    #[inline]
    pub fn notify_one(&self) {
        if self.waiters.load(Relaxed) > 0 {
            self.unpark();
            self.of_std.notify_one();
        }
    }

    #[inline]
    pub fn notify_all(&self) {
        if self.waiters.load(Relaxed) > 0 {
            self.unpark();
            self.of_std.notify_all();
        }
    }

    fn unpark(&self) {
        if self.is_simulated.load(Relaxed) {
            simulated::unpark(self.address());
        }
    }

    fn address(&self) -> usize {
        &raw const *self as usize
    }
}

pub struct TimedOut(bool);

impl TimedOut {
    pub fn timed_out(&self) -> bool {
        self.0
    }
}
