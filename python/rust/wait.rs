//! Timeouts, and how Ctrl-C interrupts a blocking call.

use std::time::Duration;

use bruit_core::error::Code;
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
