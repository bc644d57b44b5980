//! A futex-based event count: a thread sleeps until it is woken, times out, or runs a signal handler.
//!
//! The thread reads the count, checks its condition, and sleeps only if the count is unchanged, so no wakeup is lost
//! and no lock is needed. Unlike with a condition variable:
//!
//! - [`EventCount::notify`] is async-signal-safe: it changes one word and makes at most one system call.
//! - A signal handler that runs on the sleeping thread ends the sleep, so the application notices the flag that it set.

use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::{Duration, Instant};

#[derive(Debug, Default)]
pub struct EventCount {
    notifications: AtomicU32,
    sleepers: AtomicU32,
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
    /// Read this before checking the condition.
    pub fn count(&self) -> u32 {
        self.notifications.load(SeqCst)
    }

    /// Wakes all sleepers. A signal handler may call it.
    pub fn notify(&self) {
        self.notifications.fetch_add(1, SeqCst);
        if self.sleepers.load(SeqCst) > 0 {
            imp::wake_all(&self.notifications);
        }
    }

    /// Sleeps unless `notify` was called since `count` was read, until `deadline` at most (`None`: for ever).
    pub fn sleep(&self, count: u32, deadline: Option<Instant>) -> Slept {
        let left = deadline.map(|at| at.saturating_duration_since(Instant::now()));
        if left.is_some_and(|left| left.is_zero()) {
            return Slept::TimedOut;
        }
        self.sleepers.fetch_add(1, SeqCst);
        let slept = imp::sleep(&self.notifications, count, left.unwrap_or(LONGEST).min(LONGEST));
        self.sleepers.fetch_sub(1, SeqCst);
        // After the longest sleep the caller checks its condition, and sleeps again.
        if slept == Slept::TimedOut && deadline.is_none_or(|at| Instant::now() < at) { Slept::Notified } else { slept }
    }
}

/// A sleep has a limit even if the caller's wait has none. After a handler that was installed with SA_RESTART, Linux
/// continues a sleep without a timeout, and ends one with a timeout.
const LONGEST: Duration = Duration::from_secs(24 * 60 * 60);

#[cfg(all(any(target_os = "linux", target_os = "android"), target_pointer_width = "64"))]
mod imp {
    use super::*;
    use std::io;

    pub(super) fn sleep(word: &AtomicU32, expected: u32, time: Duration) -> Slept {
        let time = libc::timespec { tv_sec: time.as_secs() as _, tv_nsec: time.subsec_nanos() as _ };
        let operation = libc::FUTEX_WAIT | libc::FUTEX_PRIVATE_FLAG;
        // SAFETY: the word and the time exist until the call returns, and the kernel only reads them.
        let rc = unsafe { libc::syscall(libc::SYS_futex, word.as_ptr(), operation, expected, &raw const time) };
        match io::Error::last_os_error().raw_os_error() {
            Some(libc::ETIMEDOUT) if rc < 0 => Slept::TimedOut,
            Some(libc::EINTR) if rc < 0 => Slept::Signal,
            // It was woken, or the word had changed already.
            _ => Slept::Notified,
        }
    }

    pub(super) fn wake_all(word: &AtomicU32) {
        let operation = libc::FUTEX_WAKE | libc::FUTEX_PRIVATE_FLAG;
        // SAFETY: the kernel uses the address of the word as a name, and does not access the word.
        unsafe { libc::syscall(libc::SYS_futex, word.as_ptr(), operation, i32::MAX) };
    }
}

/// On systems without a futex that we can use, a sleeping thread checks the count from time to time.
#[cfg(not(all(any(target_os = "linux", target_os = "android"), target_pointer_width = "64")))]
mod imp {
    use super::*;

    /// The polling interval. Not derived: it costs little, and the delay is imperceptible.
    const LOOK_MS: libc::c_int = 5;

    pub(super) fn sleep(word: &AtomicU32, expected: u32, time: Duration) -> Slept {
        let until = Instant::now() + time;
        while word.load(SeqCst) == expected {
            if Instant::now() >= until {
                return Slept::TimedOut;
            }
            // SAFETY: no descriptors are given. A signal handler ends the call, however it was installed.
            if unsafe { libc::poll(std::ptr::null_mut(), 0, LOOK_MS) } < 0 {
                return Slept::Signal;
            }
        }
        Slept::Notified
    }

    pub(super) fn wake_all(_: &AtomicU32) {}
}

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
        assert_eq!(event.sleep(event.count(), Some(Instant::now() + Duration::from_millis(2))), Slept::TimedOut);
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
