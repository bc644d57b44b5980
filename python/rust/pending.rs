//! A call in progress, which a thread can wait for and an event loop can poll.
//!
//! A call that waits for the cluster is a [task](bruit_core::runtime::task), and whoever waits for it runs it. Only `start`, `leave`
//! and `stop` get a thread, because they block on the resolver, the disk or other threads.

use std::future::{pending, poll_fn};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};
use std::time::Duration;

use bruit_core::error::{Code, Error, Result};
use bruit_core::runtime::task::{self, Polled};
use bruit_core::runtime::{Born, Wait};
use bruit_os::clock;
use bruit_os::simulated::{self, Process};
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;

use crate::errors::{OrRaise, error, exception};
use crate::greenlet::Greenlet;
use crate::loop_waker::LoopWaker;
use crate::owner::Owner;
use crate::readiness::Readiness;
use crate::wait::{SLICE, check_may_block, deadline, left};

/// How often `leave` or `stop` is checked if no thread can be started for it.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A call's result, which becomes a Python object once the GIL is held.
type Value = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;

type Task = Pin<Box<dyn Future<Output = Result<Value>> + Send>>;

#[pyclass(frozen, module = "bruit._native")]
pub struct Pending {
    state: Mutex<State>,
    readiness: Arc<Readiness>,
    born: Born,
    simulated: Option<Arc<dyn Process>>,
}

enum State {
    Running(Task),
    Finished(Result<Value>),
    /// The caller has the result, or was interrupted.
    Taken,
}

impl Pending {
    /// Runs `task` until it first waits, so the call begins even if nobody waits for it.
    pub fn begin<T>(py: Python<'_>, owner: &Owner, task: impl Future<Output = Result<T>> + Send + 'static) -> Pending
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        let task = async {
            let value = task.await?;
            Ok(Box::new(move |py: Python<'_>| value.into_py_any(py)) as Value)
        };
        let state = Mutex::new(State::Running(Box::pin(task)));
        let pending =
            Pending { state, readiness: Arc::default(), born: Born::default(), simulated: owner.simulated.clone() };
        pending.born.here();
        py.detach(|| pending.advance());
        pending
    }

    /// Runs `call` on a thread.
    pub fn spawn(
        py: Python<'_>,
        owner: &Owner,
        call: impl FnOnce() -> Result<()> + Send + 'static,
    ) -> PyResult<Pending> {
        let _entered = owner.enter();
        let finished = on_thread(Box::new(call)).map_err(|e| exception(&Error::io("cannot start a thread", &e)))?;
        Ok(Pending::begin(py, owner, finished))
    }

    /// Runs `call` on a thread. If none can be started, calls `check` until it has a result or `wait` expires.
    pub fn spawn_or_poll(
        py: Python<'_>,
        owner: &Owner,
        wait: Wait,
        call: impl FnOnce() -> Result<()> + Send + 'static,
        check: impl Fn() -> Option<Result<()>> + Send + 'static,
    ) -> Pending {
        let _entered = owner.enter();
        if let Ok(finished) = on_thread(Box::new(call)) {
            return Pending::begin(py, owner, finished);
        }
        let until = if let Wait::For(time) = wait { clock::instant().checked_add(time) } else { None };
        Pending::begin(py, owner, async move {
            loop {
                if let Some(result) = check() {
                    return result;
                }
                if until.is_some_and(|until| clock::instant() >= until) {
                    return Err(Error::new(Code::Timeout, "the call timed out"));
                }
                task::timeout(Some(clock::instant() + POLL_INTERVAL), pending::<()>()).await;
            }
        })
    }

    /// Polls the task. Returns the longest time until the next poll, or None once the call has finished.
    fn advance(&self) -> Option<Duration> {
        let _entered = simulated::enter(self.simulated.as_ref());
        let mut state = self.state.lock().expect("no thread panics under this lock");
        let State::Running(task) = &mut *state else { return None };
        match task::poll(task.as_mut(), &Waker::from(self.readiness.clone())) {
            Polled::Pending(at) => Some(left(at)),
            Polled::Ready(result) => {
                *state = State::Finished(result);
                None
            }
        }
    }

    fn take(&self) -> State {
        std::mem::replace(&mut *self.state.lock().expect("no thread panics under this lock"), State::Taken)
    }

    fn check_process(&self) -> PyResult<()> {
        match self.born.elsewhere() {
            true => Err(error(Code::Forked, "this call was started by another process, before a fork")),
            false => Ok(()),
        }
    }
}

#[pymethods]
impl Pending {
    /// Waits up to `timeout` seconds (None waits forever), and returns whether the call has finished. Ctrl-C interrupts the wait,
    /// and the call continues on a thread.
    fn wait(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<bool> {
        self.check_process()?;
        let _entered = simulated::enter(self.simulated.as_ref());
        if timeout != Some(0.0) {
            check_may_block()?;
        }
        let until = deadline(timeout)?;
        let greenlet = Greenlet::current(py)?;
        loop {
            let left = left(until);
            let block = |next: &Duration| self.readiness.block(left.min(*next).min(SLICE));
            let next = if greenlet.is_some() {
                py.detach(|| self.advance())
            } else {
                py.detach(|| self.advance().inspect(block))
            };
            let Some(next) = next.filter(|_| !left.is_zero()) else { return Ok(next.is_none()) };
            let signals = match &greenlet {
                Some(greenlet) => self.readiness.park(greenlet, left.min(next)),
                None => py.check_signals(),
            };
            // A signal handler may have forked.
            self.check_process()?;
            if let Err(interrupt) = signals {
                if let State::Running(task) = self.take() {
                    py.detach(|| _ = on_thread(Box::new(|| task::block_on(task).map(drop))));
                }
                return Err(interrupt);
            }
        }
    }

    /// Waits for the call and returns its result.
    pub fn wait_result(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.wait(py, None)?;
        self.result(py)
    }

    /// Advances the call from an event loop. Returns None once it has finished. Otherwise poll again when `waker` signals
    /// `token`, and at the latest after the returned number of seconds.
    fn poll(&self, py: Python<'_>, waker: &Bound<'_, LoopWaker>, token: u64) -> PyResult<Option<f64>> {
        waker.get().check(self.simulated.is_some())?;
        self.check_process()?;
        self.readiness.event_loop.set(waker.get(), token);
        Ok(py.detach(|| self.advance()).map(|left| left.as_secs_f64()))
    }

    /// Takes the result of a finished call, or raises its exception.
    fn result(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.check_process()?;
        match self.take() {
            State::Finished(result) => result.or_raise()?(py),
            State::Running(_) | State::Taken => Err(error(Code::State, "the call has no result")),
        }
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        let _entered = simulated::enter(self.simulated.as_ref());
        let Ok(state) = self.state.get_mut() else { return };
        match std::mem::replace(state, State::Taken) {
            state if self.born.elsewhere() => std::mem::forget(state),
            // Its cleanup takes the engine's lock.
            State::Running(task) => _ = Python::try_attach(|py| py.detach(|| drop(task))),
            State::Finished(_) | State::Taken => {}
        }
    }
}

/// Starts `call` on a thread, and returns a future of its result.
pub fn on_thread(call: Box<dyn FnOnce() -> Result<()> + Send>) -> std::io::Result<impl Future<Output = Result<()>>> {
    let slot = Arc::new(Mutex::new((None, Waker::noop().clone())));
    let shared = slot.clone();
    let body = move || {
        let result = call();
        let (stored, waker) = &mut *shared.lock().expect("no thread panics under this lock");
        *stored = Some(result);
        waker.wake_by_ref();
    };
    let body = if let Some(process) = simulated::current() { process.adopt(Box::new(body)) } else { Box::new(body) };
    std::thread::Builder::new().name("bruit-wait".into()).spawn(body)?;
    Ok(poll_fn(move |cx| {
        let (stored, waker) = &mut *slot.lock().expect("no thread panics under this lock");
        waker.clone_from(cx.waker());
        stored.take().map_or(Poll::Pending, Poll::Ready)
    }))
}
