//! Wakes whatever waits for a condition: blocked threads, async tasks and a readiness callback.
//!
//! A waiter passes an *attempt*: a function that returns `Ok(None)` while the condition is false. It runs once at the
//! start, and again after each notification. Waiters keep no other state, so a wait can be abandoned at any time.

use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::task::{Poll, Wake};
use std::time::{Duration, Instant};

use super::cancel_check;
use super::watch::ReadyFn;
use crate::types::Wait;
use bruit_os::clock;
use bruit_os::fork;
use bruit_os::lock::Mutex;
use bruit_os::tasks::Tasks;
use bruit_os::wakeup::EventCount;
use bruit_proto::error::Result;

/// How often a blocked call checks whether it now runs in a forked child. Chosen: the check is nearly free, and few
/// programs fork in a signal handler and then return from it.
pub(crate) const FORK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// An event loop that a blocked thread may run while it waits, which saves a wake-up. `key` identifies the notifier.
pub(crate) trait EventLoop: Send + Sync {
    /// Runs the loop until `is_notified`, or else calls `sleep`. Returns false if the deadline passes first.
    fn wait(
        &self,
        key: usize,
        deadline: Option<Instant>,
        is_notified: &dyn Fn() -> bool,
        sleep: &dyn Fn() -> bool,
    ) -> bool;

    /// Calls `wake`, and interrupts a waiter that runs the loop.
    fn notify(&self, key: usize, wake: &dyn Fn());
}

#[derive(Default)]
pub(crate) struct Notifier {
    /// With the process that it belongs to.
    event_loop: Option<(Weak<dyn EventLoop>, u32)>,
    /// Counts notifications. A thread sleeps only if none has come since its attempt began, so no wake-up is lost.
    notified: EventCount,
    tasks: Tasks,
    callback: Mutex<Option<ReadyFn>>,
}

impl Notifier {
    /// For a condition that the event loop usually notifies itself. If another thread does, running the loop gains
    /// nothing.
    pub fn of(event_loop: Weak<dyn EventLoop>) -> Notifier {
        Notifier { event_loop: Some((event_loop, fork::generation())), ..Notifier::default() }
    }

    /// Wakes every waiter. This runs the application's wakers and callback, so the caller must not hold the engine's
    /// lock.
    pub fn notify(&self) {
        match self.event_loop() {
            Some(event_loop) => event_loop.notify(self.key(), &|| self.notified.notify()),
            None => self.notified.notify(),
        }
        self.tasks.wake();
        self.callback.lock().iter().for_each(|f| f());
    }

    fn event_loop(&self) -> Option<Arc<dyn EventLoop>> {
        self.event_loop.as_ref().filter(|(_, process)| *process == fork::generation())?.0.upgrade()
    }

    fn key(&self) -> usize {
        &raw const *self as usize
    }

    /// Blocks until `attempt` succeeds or fails. Returns `None` if `wait` expires first. `attempt` must fail in a
    /// forked child.
    pub fn block<T>(&self, wait: Wait, mut attempt: impl FnMut() -> Result<Option<T>>) -> Result<Option<T>> {
        // Most first attempts succeed, so the clock is read lazily.
        let mut deadline = None;
        loop {
            let count = self.count();
            let found = attempt()?;
            if found.is_some() {
                return Ok(found);
            }
            let deadline = *deadline.get_or_insert_with(|| wait.deadline());
            if cancel_check::sleep(deadline, |until| self.sleep(count, until).then_some(()))?.is_none() {
                return Ok(None);
            }
        }
    }

    /// Resolves when `attempt` succeeds or fails.
    pub fn future<T>(&self, attempt: impl Fn() -> Result<Option<T>>) -> impl Future<Output = Result<T>> {
        poll_fn(move |cx| self.tasks.poll(cx, || attempt().transpose().map_or(Poll::Pending, Poll::Ready)))
    }

    /// Replaces the callback, which must not block.
    pub fn set_callback(&self, f: ReadyFn) {
        *self.callback.lock() = Some(f);
    }

    pub(super) fn count(&self) -> u32 {
        self.notified.count()
    }

    /// Sleeps until the count changes or the process forks. Returns false if the deadline passes first.
    pub(super) fn sleep(&self, count: u32, deadline: Option<Instant>) -> bool {
        let sleep = || self.park(count, deadline);
        // A thread that only polls must not be given the loop.
        match self.event_loop().filter(|_| deadline.is_none_or(|at| clock::instant() < at)) {
            Some(event_loop) => event_loop.wait(self.key(), deadline, &|| self.count() != count, &sleep),
            None => sleep(),
        }
    }

    fn park(&self, count: u32, deadline: Option<Instant>) -> bool {
        let process = fork::generation();
        while self.count() == count && fork::generation() == process {
            let now = clock::instant();
            if deadline.is_some_and(|at| at <= now) {
                return false;
            }
            let until = deadline.into_iter().fold(now + FORK_CHECK_INTERVAL, Instant::min);
            self.notified.sleep(count, Some(until));
        }
        true
    }
}

impl Wake for Notifier {
    fn wake(self: Arc<Self>) {
        self.notify();
    }
}
