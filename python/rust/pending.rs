//! A long-running call in progress, such as start, join, leave or stop.
//!
//! The call runs on its own short-lived thread, so that the Python thread can check for signals or run an event loop. If the
//! caller stops waiting, the call continues until it times out or the node stops.
//!
//! If no thread can be started, a node can still leave and stop: the caller polls instead.

use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use bruit_core::error::{Code, Error, Result};
use bruit_core::runtime::{Born, Wait};
use pyo3::prelude::*;

use crate::errors::{OrRaise, error, exception};
use crate::wait::{SLICE, seconds};

#[pyclass(frozen, module = "bruit._native")]
pub struct Pending {
    shared: Arc<Shared>,
    /// Reaches end of file, and so becomes readable, when the call finishes.
    done: UnixStream,
    born: Born,
    /// Set only if no thread could be started for the call.
    poll: Option<Poll>,
}

struct Poll {
    /// Returns None while the call is not done.
    look: Box<dyn Fn() -> Option<Result<u64>> + Send + Sync>,
    until: Option<Instant>,
}

/// The time between two polls.
const POLL: Duration = Duration::from_millis(5);

struct Shared {
    result: Mutex<Option<Result<u64>>>,
    ended: Condvar,
}

impl Pending {
    /// Runs `call` on a thread.
    pub fn spawn(call: impl FnOnce() -> Result<u64> + Send + 'static) -> PyResult<Pending> {
        let (pending, notify) = Pending::new(None)?;
        match pending.run(notify, call) {
            Ok(()) => Ok(pending),
            Err(e) => Err(exception(&Error::io("cannot start a thread", &e))),
        }
    }

    /// Runs `call` on a thread. If none can be started, `wait` polls `look` instead.
    pub fn spawn_or_poll(
        wait: Wait,
        call: impl FnOnce() -> Result<u64> + Send + 'static,
        look: impl Fn() -> Option<Result<u64>> + Send + Sync + 'static,
    ) -> PyResult<Pending> {
        let (mut pending, notify) = Pending::new(None)?;
        if pending.run(notify, call).is_err() {
            let until = if let Wait::For(time) = wait { Instant::now().checked_add(time) } else { None };
            pending.poll = Some(Poll { look: Box::new(look), until });
            // The first poll starts the work, even if the caller never waits.
            pending.look();
        }
        Ok(pending)
    }

    fn run(&self, notify: UnixStream, call: impl FnOnce() -> Result<u64> + Send + 'static) -> std::io::Result<()> {
        let shared = self.shared.clone();
        let run = move || {
            let result = call();
            let mut stored = shared.result.lock().expect("no thread panics under this lock");
            *stored = Some(result);
            // Under the lock, so that a caller that has the result finds the descriptor closed.
            drop(notify);
            drop(stored);
            shared.ended.notify_all();
        };
        std::thread::Builder::new().name("bruit-wait".into()).spawn(run).map(drop)
    }

    /// Polls a call that has no thread, and stores its result if it has ended.
    fn look(&self) {
        let Some(poll) = &self.poll else { return };
        let mut result = self.shared.result.lock().expect("no thread panics under this lock");
        if result.is_none() {
            *result = (poll.look)().or_else(|| {
                let is_late = poll.until.is_some_and(|until| Instant::now() >= until);
                is_late.then(|| Err(Error::new(Code::Timeout, "the call timed out")))
            });
        }
    }

    /// Wraps a call that has already finished.
    pub fn ready(result: Result<u64>) -> PyResult<Pending> {
        Ok(Pending::new(Some(result))?.0)
    }

    fn new(result: Option<Result<u64>>) -> PyResult<(Pending, UnixStream)> {
        let (done, notify) =
            UnixStream::pair().map_err(|e| exception(&Error::io("cannot create a socket pair", &e)))?;
        let shared = Arc::new(Shared { result: Mutex::new(result), ended: Condvar::new() });
        let born = Born::default();
        born.here();
        Ok((Pending { shared, done, born, poll: None }, notify))
    }
}

#[pymethods]
impl Pending {
    /// A descriptor that becomes readable when the call finishes. None if the call has no thread, so `wait` must poll it.
    fn fileno(&self) -> Option<i32> {
        self.poll.is_none().then(|| self.done.as_raw_fd())
    }

    /// Waits up to `timeout` seconds (None waits forever), and returns whether the call has finished. Ctrl-C interrupts the wait,
    /// but not the call.
    fn wait(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<bool> {
        if self.born.elsewhere() {
            return Err(error(Code::Forked, "this call was started by another process, before a fork"));
        }
        let until = seconds(timeout)?.map(|d| Instant::now() + d);
        loop {
            let left = until.map_or(Duration::MAX, |u| u.saturating_duration_since(Instant::now()));
            let slice = if self.poll.is_some() { POLL } else { SLICE };
            let ended = py.detach(|| {
                self.look();
                let result = self.shared.result.lock().expect("no thread panics under this lock");
                let waited = self.shared.ended.wait_timeout_while(result, left.min(slice), |r| r.is_none());
                waited.expect("no thread panics under this lock").0.is_some()
            });
            if ended || left.is_zero() {
                return Ok(ended);
            }
            py.check_signals()?;
        }
    }

    /// Returns the call's result or raises its exception. Raises `StateError` while the call is running.
    fn result(&self) -> PyResult<u64> {
        match &*self.shared.result.lock().expect("no thread panics under this lock") {
            Some(result) => result.clone().or_raise(),
            None => Err(error(Code::State, "the call has not finished yet")),
        }
    }

    /// Waits until the call has ended, and returns its result.
    fn wait_result(&self, py: Python<'_>) -> PyResult<u64> {
        self.wait(py, None)?;
        self.result()
    }
}
