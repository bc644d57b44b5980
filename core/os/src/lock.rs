//! Locks that work in a forked child.
//!
//! `parking_lot` is unsuitable: it keeps all waiters in one process-wide table. A child inherits entries for the
//! parent's threads, whose memory is soon reused, so a new node hangs or crashes at its first wait (seen with Python's
//! multiprocessing). A std lock is a single word with no global state.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicUsize, Ordering::*};
use std::sync::{self, PoisonError};
use std::time::{Duration, Instant};

/// A mutex without poisoning. A panic is handled where it is caught.
#[derive(Debug, Default)]
pub struct Mutex<T>(sync::Mutex<T>);

pub struct MutexGuard<'a, T>(Option<sync::MutexGuard<'a, T>>);

impl<T> Mutex<T> {
    pub const fn new(value: T) -> Mutex<T> {
        Mutex(sync::Mutex::new(value))
    }

    pub fn lock(&self) -> MutexGuard<'_, T> {
        MutexGuard(Some(self.0.lock().unwrap_or_else(PoisonError::into_inner)))
    }

    /// `None` if another thread holds the lock.
    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        match self.0.try_lock() {
            Ok(guard) => Some(MutexGuard(Some(guard))),
            Err(sync::TryLockError::Poisoned(poisoned)) => Some(MutexGuard(Some(poisoned.into_inner()))),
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
}

impl Condvar {
    pub const fn new() -> Condvar {
        Condvar { of_std: sync::Condvar::new(), waiters: AtomicUsize::new(0) }
    }

    pub fn wait<T>(&self, guard: &mut MutexGuard<'_, T>) {
        let held = guard.0.take().expect(HELD);
        self.waiters.fetch_add(1, Relaxed);
        guard.0 = Some(self.of_std.wait(held).unwrap_or_else(PoisonError::into_inner));
        self.waiters.fetch_sub(1, Relaxed);
    }

    /// Waits until it is woken, or until `at`.
    pub fn wait_until<T>(&self, guard: &mut MutexGuard<'_, T>, at: Instant) -> TimedOut {
        let held = guard.0.take().expect(HELD);
        let left = at.saturating_duration_since(Instant::now());
        self.waiters.fetch_add(1, Relaxed);
        let (held, result) = self.of_std.wait_timeout(held, left).unwrap_or_else(PoisonError::into_inner);
        self.waiters.fetch_sub(1, Relaxed);
        guard.0 = Some(held);
        TimedOut(result.timed_out())
    }

    #[inline]
    pub fn notify_one(&self) {
        if self.waiters.load(Relaxed) > 0 {
            self.of_std.notify_one();
        }
    }

    #[inline]
    pub fn notify_all(&self) {
        if self.waiters.load(Relaxed) > 0 {
            self.of_std.notify_all();
        }
    }
}

pub struct TimedOut(bool);

impl TimedOut {
    pub fn timed_out(&self) -> bool {
        self.0
    }
}
