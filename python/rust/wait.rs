//! Timeouts, and how Ctrl-C interrupts a blocking call.

use std::time::{Duration, Instant};

use bruit_core::error::{Code, Error};
use bruit_core::runtime::Wait;
use pyo3::prelude::*;

use crate::errors::error;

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

/// Returns a reader's next item, or None after `timeout` seconds (None waits forever) or when the reader has ended. `next` is
/// called without the GIL.
pub fn await_next<T: Send>(
    py: Python<'_>,
    timeout: Option<f64>,
    next: impl Fn(Wait) -> Result<Option<T>, Error> + Sync,
) -> PyResult<Option<T>> {
    let until = seconds(timeout)?.map(|time| Instant::now() + time);
    loop {
        let left = until.map_or(Duration::MAX, |until| until.saturating_duration_since(Instant::now()));
        match py.detach(|| next(Wait::For(left.min(SLICE)))) {
            Ok(None) if !left.is_zero() => py.check_signals()?,
            found => return Ok(found.unwrap_or(None)),
        }
    }
}
