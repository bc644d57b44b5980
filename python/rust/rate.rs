//! Cluster-wide rates: counters over a sliding time window.

use bruit_core::error::Code;
use pyo3::prelude::*;

use crate::bytes::key_bytes;
use crate::collection::Collection;
use crate::errors::{OrRaise, error};

/// A cluster-wide sliding-window counter, for rate limiting: ``requests = node.rate("api", window=1.0)``.
///
///     if requests.add() > 100: ...                     # across all clients
///     if requests.add(key=client_address) > 5: ...     # for this client
///
/// An event counts for at least the window, and at most a tenth longer. Other members' events count as soon as they reach this
/// node. Members' clocks do not need to be synchronized.
#[pyclass(frozen, subclass, module = "bruit")]
pub struct Rate(Py<Collection>);

#[pymethods]
impl Rate {
    #[new]
    fn new(counter: Py<Collection>) -> Rate {
        Rate(counter)
    }

    /// Block until the other members' events have arrived, and return `self`. Until then, a new member counts too few.
    ///
    /// Raises `TimeoutError` if that takes longer than `timeout`. With `bruit.aio`, await the call.
    #[pyo3(signature = (timeout = None))]
    fn settled<'py>(this: Bound<'py, Self>, timeout: Option<Bound<'py, PyAny>>) -> PyResult<Bound<'py, Self>> {
        let seconds = this.py().import("bruit._convert")?.call_method1("seconds", (timeout, "timeout"))?;
        this.get().0.bind(this.py()).call_method1("_settled", (seconds,))?.call_method0("wait_result")?;
        Ok(this)
    }

    /// Record events, and return the count in the current window, including them.
    ///
    /// number: the number of events. 0 only reads the count.
    /// key: each key has its own count.
    #[pyo3(signature = (number = 1, *, key = None))]
    fn add(&self, number: i64, key: Option<&Bound<'_, PyAny>>) -> PyResult<u64> {
        if u32::try_from(number).is_err() {
            return Err(error(Code::Invalid, &format!("number = {number}: expected 0 to {}", u32::MAX)));
        }
        let key = key.map(key_bytes).transpose()?;
        let key = key.as_ref().map_or(&b""[..], |key| key.as_bytes());
        let counter = self.0.get().checked()?;
        if number > 0 {
            counter.add(key, number).or_raise()?;
        }
        // A program in another language may have added a negative number.
        let sum = counter.read(key, |entry| entry.number).or_raise()?.unwrap_or(0);
        Ok(sum.max(0).unsigned_abs())
    }
}
