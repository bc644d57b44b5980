//! Timeouts, and how Ctrl-C interrupts a blocking call.

use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use bruit_core::error::{Code, Error, Result};
use bruit_core::runtime::Wait;
use pyo3::prelude::*;

use crate::errors::{OrRaise, error};
use crate::owner::Owner;

/// A blocking call checks for signals after each slice, so this bounds the latency of Ctrl-C.
pub const SLICE: Duration = Duration::from_millis(100);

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

/// Blocks until a callback sends its result. `stop` withdraws the callback after the deadline or Ctrl-C.
pub fn receive<T: Send>(
    py: Python<'_>,
    owner: &Owner,
    from: &mut Receiver<T>,
    until: Option<Instant>,
    stop: impl FnOnce() + Send,
) -> PyResult<std::result::Result<T, RecvTimeoutError>> {
    loop {
        let left = until.map_or(Duration::MAX, |until| until.saturating_duration_since(Instant::now()));
        let borrowed = &mut *from;
        match py.detach(move || borrowed.recv_timeout(left.min(SLICE))) {
            Err(RecvTimeoutError::Timeout) => {}
            received => return Ok(received),
        }
        let signals = py.check_signals();
        // A signal handler may have forked.
        owner.check()?;
        if signals.is_err() || left <= SLICE {
            py.detach(stop);
            return signals.map(|()| from.try_recv().map_err(|_| RecvTimeoutError::Timeout));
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
    let until = seconds(timeout)?.map(|time| Instant::now() + time);
    let (sender, mut receiver) = channel();
    let Some(id) = py.detach(|| begin(Box::new(move || _ = sender.send(())))).or_raise()? else { return Ok(()) };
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
