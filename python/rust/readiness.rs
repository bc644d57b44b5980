//! One wake-up for all kinds of waiter: threads, greenlets and an event loop.

use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::task::{Wake, Waker};
use std::time::Duration;

use pyo3::prelude::*;

use crate::greenlet::Greenlet;
use crate::loop_waker::ReadySignal;
use crate::wait::{SLICE, seconds};

/// Tells threads, greenlets or an event loop that there may be something to read or to poll.
#[derive(Default)]
pub struct Readiness {
    waiters: Mutex<Waiters>,
    changed: Condvar,
    pub event_loop: ReadySignal,
}

#[derive(Default)]
struct Waiters {
    is_set: bool,
    greenlets: Vec<Waker>,
}

impl Readiness {
    pub fn set(&self) {
        let mut waiters = self.waiters();
        waiters.greenlets.drain(..).for_each(Waker::wake);
        // Only a blocking reader clears the flag, so an event loop does not pay for this system call.
        if !std::mem::replace(&mut waiters.is_set, true) {
            drop(waiters);
            self.changed.notify_all();
        }
        self.event_loop.raise();
    }

    /// Waits for `set`, for at most `time`, and checks for signals. A thread returns early after `slice`.
    pub fn wait(&self, py: Python<'_>, time: Duration, slice: Duration) -> PyResult<()> {
        if let Some(greenlet) = Greenlet::current(py)? {
            return self.park(&greenlet, time);
        }
        py.detach(|| self.block(time.min(slice)));
        py.check_signals()
    }

    /// The wait of a thread, which must not hold the GIL.
    pub fn block(&self, time: Duration) {
        let waited = self.changed.wait_timeout_while(self.waiters(), time, |waiters| !waiters.is_set);
        waited.expect("no thread panics under this lock").0.is_set = false;
    }

    /// The wait of a greenlet.
    pub fn park(&self, greenlet: &Greenlet<'_>, time: Duration) -> PyResult<()> {
        {
            let mut waiters = self.waiters();
            if std::mem::take(&mut waiters.is_set) {
                return Ok(());
            }
            waiters.greenlets.push(greenlet.waker.clone());
        }
        let parked = greenlet.park(time);
        self.waiters().greenlets.retain(|waker| waker.data() != greenlet.waker.data());
        parked
    }

    fn waiters(&self) -> MutexGuard<'_, Waiters> {
        self.waiters.lock().expect("no thread panics under this lock")
    }
}

/// Wakes one thread or greenlet from any other.
#[pyclass(frozen, module = "bruit._native")]
pub struct Notifier(Readiness);

#[pymethods]
impl Notifier {
    #[new]
    fn new() -> Notifier {
        Notifier(Readiness::default())
    }

    fn notify(&self) {
        self.0.set();
    }

    /// Waits for `notify`, for at most `timeout` seconds. It may return early.
    fn wait(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<()> {
        self.0.wait(py, seconds(timeout)?.unwrap_or(Duration::MAX), SLICE)
    }
}

impl Wake for Readiness {
    fn wake(self: Arc<Self>) {
        self.set();
    }
}
