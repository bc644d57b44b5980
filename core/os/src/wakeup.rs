//! A futex-based event count: a thread sleeps until it is woken, times out, or runs a signal handler.
//!
//! The thread reads the count, checks its condition, and sleeps only if the count is unchanged, so no wakeup is lost
//! and no lock is needed. Unlike with a condition variable:
//!
//! - [`EventCount::notify`] is async-signal-safe: it changes one word and makes at most one system call.
//! - A signal handler that runs on the sleeping thread ends the sleep, so the application notices the flag that it set.

use std::io::ErrorKind;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::{Duration, Instant};

use crate::sys::thread::allowing_signals;
use crate::sys::{fork, futex};
use crate::{clock, simulated};

#[derive(Debug, Default)]
pub struct EventCount {
    notifications: AtomicU32,
    sleepers: AtomicU32,
    /// Simulated sleepers. Waking them takes a lock, which no signal handler may do.
    parked: AtomicU32,
}

/// Why a sleep has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Slept {
    /// Another thread has called `notify`. The condition may still be false.
    Notified,
    /// The deadline has come.
    TimedOut,
    /// A signal handler has run on this thread. After a fork in that handler this may be the child.
    Signal,
}

impl EventCount {
    pub const fn new() -> EventCount {
        EventCount { notifications: AtomicU32::new(0), sleepers: AtomicU32::new(0), parked: AtomicU32::new(0) }
    }

    /// Read this before checking the condition.
    pub fn count(&self) -> u32 {
        self.notifications.load(SeqCst)
    }

    /// Wakes all sleepers. A signal handler may call it.
    pub fn notify(&self) {
        self.notifications.fetch_add(1, SeqCst);
        if self.sleepers.load(SeqCst) > 0 {
            futex::wake_all(&self.notifications);
        }
        if self.parked.load(SeqCst) > 0 {
            simulated::unpark(&raw const *self as usize);
        }
    }

    /// Sleeps unless `notify` was called since `count` was read, until `deadline` at most (`None`: for ever).
    pub fn sleep(&self, count: u32, deadline: Option<Instant>) -> Slept {
        let left = deadline.map(clock::until);
        if left.is_some_and(|left| left.is_zero()) {
            return Slept::TimedOut;
        }
        if let Some(process) = simulated::current() {
            self.parked.fetch_add(1, SeqCst);
            let is_woken = self.count() != count || simulated::park(&*process, &raw const *self as usize, deadline);
            self.parked.fetch_sub(1, SeqCst);
            return if is_woken { Slept::Notified } else { Slept::TimedOut };
        }
        self.sleepers.fetch_add(1, SeqCst);
        // A handler that runs just before the wait, or just after a wake-up, does not interrupt it. But it may have
        // forked.
        let (process, timeout) = (fork::generation(), left.unwrap_or(LONGEST).min(LONGEST));
        let is_child = || fork::generation() != process;
        let wait = || if is_child() { Ok(()) } else { futex::wait(&self.notifications, count, timeout) };
        let slept = match allowing_signals(wait) {
            _ if is_child() => Slept::Signal,
            Err(e) if e.kind() == ErrorKind::TimedOut => Slept::TimedOut,
            Err(e) if e.kind() == ErrorKind::Interrupted => Slept::Signal,
            // It was woken, or the count had changed already.
            _ => Slept::Notified,
        };
        self.sleepers.fetch_sub(1, SeqCst);
        // After the longest sleep the caller checks its condition, and sleeps again.
        if slept == Slept::TimedOut && deadline.is_none_or(|at| Instant::now() < at) { Slept::Notified } else { slept }
    }
}

/// A sleep has a limit even if the caller's wait has none. After a handler that was installed with SA_RESTART, Linux
/// continues a sleep without a timeout, and ends one with a timeout.
const LONGEST: Duration = Duration::from_secs(24 * 60 * 60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notification_between_the_check_and_the_sleep_is_not_lost() {
        let event = EventCount::default();
        let count = event.count();
        event.notify();
        assert_eq!(event.sleep(count, None), Slept::Notified);
        assert_eq!(event.sleep(event.count(), Some(Instant::now())), Slept::TimedOut);
        let deadline = Instant::now() + Duration::from_millis(2);
        while event.sleep(event.count(), Some(deadline)) != Slept::TimedOut {}
        assert!(Instant::now() >= deadline);
    }

    #[test]
    fn one_notification_wakes_all_sleepers() {
        let event = EventCount::default();
        let count = event.count();
        std::thread::scope(|scope| {
            let sleepers: Vec<_> = (0..4).map(|_| scope.spawn(|| event.sleep(count, None))).collect();
            while event.sleepers.load(SeqCst) < 4 {
                std::thread::yield_now();
            }
            event.notify();
            assert!(sleepers.into_iter().all(|sleeper| sleeper.join().unwrap() == Slept::Notified));
        });
    }
}
