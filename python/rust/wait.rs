//! Timeouts, and how Ctrl-C interrupts a blocking call.

use std::cell::Cell;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::task::Waker;
use std::time::{Duration, Instant};

use bruit_core::error::{Code, Error, Result};
use bruit_core::runtime::Wait;
use bruit_os::{clock, simulated};
use pyo3::prelude::*;

use crate::errors::{OrRaise, error};
use crate::finalization::protect_thread;
use crate::greenlet::Greenlet;
use crate::owner::Owner;

/// A blocking call checks for signals after each slice, so this bounds the latency of Ctrl-C.
pub const SLICE: Duration = Duration::from_millis(100);

/// The slice of this thread. Only the main thread runs signal handlers, so the others may sleep for longer.
pub fn thread_slice(py: Python<'_>) -> PyResult<Duration> {
    /// It applies to signals too if the thread forks, which makes it the main one.
    const LONG_SLICE: Duration = Duration::from_secs(1);
    thread_local!(static OWN: Cell<Option<Duration>> = const { Cell::new(None) });
    if OWN.get().is_none() {
        protect_thread();
        let threading = py.import("threading")?;
        let is_main =
            threading.call_method0("main_thread")?.getattr("ident")?.eq(threading.call_method0("get_ident")?)?;
        OWN.set(Some(if is_main { SLICE } else { LONG_SLICE }));
    }
    Ok(OWN.get().unwrap_or(SLICE))
}

/// Converts seconds to a duration; None means forever. Python has already checked the range.
pub fn seconds(timeout: Option<f64>) -> PyResult<Option<Duration>> {
    let checked = timeout.map(|s| Duration::try_from_secs_f64(s).map_err(|e| error(Code::Invalid, &e.to_string())));
    checked.transpose()
}

pub fn wait(timeout: Option<f64>) -> PyResult<Wait> {
    Ok(match seconds(timeout)? {
        None => Wait::Forever,
        Some(Duration::ZERO) => Wait::Now,
        Some(time) => Wait::For(time),
    })
}

/// The error of a wait on a collection or log whose callback was dropped.
pub fn canceled() -> Error {
    Error::new(Code::Canceled, "the node was stopped or has left, or the collection or log was closed")
}

/// The time until a deadline; None means forever.
pub fn left(until: Option<Instant>) -> Duration {
    until.map_or(Duration::MAX, clock::until)
}

/// The end of a timeout on the clock of the object that the caller has accessed.
pub fn deadline(timeout: Option<f64>) -> PyResult<Option<Instant>> {
    Ok(seconds(timeout)?.and_then(|time| clock::instant().checked_add(time)))
}

/// Call it before a wait that only Python code may end. In a simulation, that code runs on the waiting thread.
pub fn check_may_block() -> PyResult<()> {
    match simulated::is_active() {
        true => {
            Err(error(Code::Unsupported, "a blocking read would stop the simulation; use async for, or await anext()"))
        }
        false => Ok(()),
    }
}

/// Creates a channel for one result, from a callback to the calling thread or greenlet.
pub fn channel<T>(py: Python<'_>) -> PyResult<(Sender<T>, Receiver<'_, T>)> {
    let ((to, from), greenlet) = (mpsc::channel(), Greenlet::current(py)?);
    let wake = WakeOnDrop(greenlet.as_ref().map(|greenlet| greenlet.waker.clone()));
    Ok((Sender { to, _wake: wake }, Receiver { from, greenlet }))
}

pub struct Sender<T> {
    to: mpsc::Sender<T>,
    /// Dropped after `to`, so that the greenlet finds the result or a closed channel.
    _wake: WakeOnDrop,
}

impl<T> Sender<T> {
    pub fn send(self, result: T) {
        // The caller may have given up.
        let _ = self.to.send(result);
    }
}

struct WakeOnDrop(Option<Waker>);

impl Drop for WakeOnDrop {
    fn drop(&mut self) {
        self.0.iter().for_each(Waker::wake_by_ref);
    }
}

pub struct Receiver<'py, T> {
    from: mpsc::Receiver<T>,
    greenlet: Option<Greenlet<'py>>,
}

impl<T: Send> Receiver<'_, T> {
    /// Waits for at most `time`, and checks for signals. It may time out early.
    pub fn wait(&mut self, py: Python<'_>, time: Duration) -> PyResult<std::result::Result<T, RecvTimeoutError>> {
        let from = &mut self.from;
        let received = match &self.greenlet {
            Some(greenlet) => greenlet.park(time).map(|()| from.recv_timeout(Duration::ZERO))?,
            None => py.detach(move || from.recv_timeout(time.min(SLICE))),
        };
        if matches!(received, Err(RecvTimeoutError::Timeout)) {
            py.check_signals()?;
        }
        Ok(received)
    }
}

/// Blocks until a callback sends its result. `stop` withdraws the callback after the deadline or Ctrl-C.
pub fn receive<T: Send>(
    py: Python<'_>,
    owner: &Owner,
    receiver: &mut Receiver<'_, T>,
    until: Option<Instant>,
    stop: impl FnOnce() + Send,
) -> PyResult<std::result::Result<T, RecvTimeoutError>> {
    loop {
        let signals = match receiver.wait(py, left(until)) {
            Ok(Err(RecvTimeoutError::Timeout)) => Ok(()),
            Ok(received) => return Ok(received),
            Err(interrupt) => Err(interrupt),
        };
        // A signal handler or another greenlet may have forked.
        owner.check()?;
        if signals.is_err() || left(until).is_zero() {
            py.detach(stop);
            return signals.map(|()| receiver.from.try_recv().map_err(|_| RecvTimeoutError::Timeout));
        }
    }
}

/// Blocks until a write is acknowledged. The wait is registered once, so it continues while the node leaves. `check` is the same
/// wait without blocking, whose error explains a failure.
pub fn acknowledgement(
    py: Python<'_>,
    owner: &Owner,
    timeout: Option<f64>,
    begin: impl FnOnce(Box<dyn FnOnce() + Send>) -> Result<Option<u64>> + Send,
    stop: impl FnOnce(u64) + Send,
    check: impl FnOnce() -> Result<()> + Send,
) -> PyResult<()> {
    let until = deadline(timeout)?;
    let (sender, mut receiver) = channel(py)?;
    let Some(id) = py.detach(|| begin(Box::new(move || sender.send(())))).or_raise()? else { return Ok(()) };
    let Err(failure) = receive(py, owner, &mut receiver, until, move || stop(id))? else { return Ok(()) };
    let explained = py.detach(check).map_err(|error| match (failure, error.code) {
        (RecvTimeoutError::Disconnected, Code::State | Code::Timeout) => canceled(),
        (RecvTimeoutError::Timeout, Code::State) => {
            Error::new(Code::Timeout, "not enough members have confirmed the write yet, and the node is leaving")
        }
        _ => error,
    });
    explained.or_raise()
}

/// Return the seconds of a text such as `1h30m`, or None if it is not a duration.
#[pyfunction]
pub fn parse_duration(text: &str) -> Option<f64> {
    bruit_core::config::values::parse_duration(text).map(|time| time.as_secs_f64())
}
