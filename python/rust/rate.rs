//! Cluster-wide rates: counters over a sliding time window.

use std::time::Duration;

use bruit_core::error::Code;
use bruit_core::rate_limit;
use pyo3::prelude::*;

use crate::bytes::key_bytes;
use crate::collection::Collection;
use crate::errors::{OrRaise, error};
use crate::finalization::protect_thread;

/// A cluster-wide sliding-window counter, for rate limiting: ``requests = node.rate("api", window=1.0)``.
///
///     if not requests.acquire(limit=100): ...                      # across all clients
///     if not requests.acquire(key=client_address, limit=5): ...    # for this client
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
        protect_thread();
        let seconds = this.py().import("bruit._convert")?.call_method1("seconds", (timeout, "timeout"))?;
        this.get().0.bind(this.py()).call_method1("_settled", (seconds,))?.call_method0("wait_result")?;
        Ok(this)
    }

    /// Close the rate for the whole node, which has at most 1,024 open collections and rates. Other members keep theirs.
    fn close(&self, py: Python<'_>) -> PyResult<()> {
        protect_thread();
        self.0.bind(py).call_method0("_close").map(drop)
    }

    fn __enter__(this: Bound<'_, Self>) -> Bound<'_, Self> {
        this
    }

    #[pyo3(signature = (*_args))]
    fn __exit__(&self, py: Python<'_>, _args: &Bound<'_, PyAny>) -> PyResult<()> {
        self.close(py)
    }

    /// Count a request only if it fits under `limit`, and return a `RateVerdict`. The call is local and never waits.
    ///
    /// cost: how much the request counts.
    /// key: each key has its own count.
    #[pyo3(signature = (cost = 1, *, key = None, limit))]
    fn acquire(&self, cost: i64, key: Option<&Bound<'_, PyAny>>, limit: i64) -> PyResult<RateVerdict> {
        let rate_limit::RateVerdict { allowed, remaining, retry_after, .. } = self.admit(cost, key, limit)?;
        Ok(RateVerdict { allowed, remaining, retry_after })
    }

    /// Record events, and return the count in the current window, including them.
    ///
    /// number: the number of events. 0 only reads the count.
    /// key: each key has its own count.
    /// limit: record nothing if the result exceeds this, as in `acquire`.
    #[pyo3(signature = (number = 1, *, key = None, limit = None))]
    fn add(&self, number: i64, key: Option<&Bound<'_, PyAny>>, limit: Option<i64>) -> PyResult<u64> {
        let cost = events("number", number)?;
        if let Some(limit) = limit {
            let verdict = self.admit(number, key, limit)?;
            return Ok(verdict.used + if verdict.allowed { 0 } else { cost.into() });
        }
        let key = key.map(key_bytes).transpose()?;
        let key = key.as_ref().map_or(&b""[..], |key| key.as_bytes());
        let counter = if number > 0 { self.0.get().acting()? } else { self.0.get().checked()? };
        if number > 0 {
            counter.add(key, number).or_raise()?;
        }
        // A program in another language may have added a negative number.
        let sum = counter.read(key, |entry| entry.number).or_raise()?.unwrap_or(0);
        Ok(sum.max(0).unsigned_abs())
    }
}

impl Rate {
    fn admit(&self, cost: i64, key: Option<&Bound<'_, PyAny>>, limit: i64) -> PyResult<rate_limit::RateVerdict> {
        let cost = events("cost", cost)?;
        let limit =
            limit.try_into().map_err(|_| error(Code::Invalid, &format!("limit = {limit}: expected 0 or more")))?;
        let key = key.map(key_bytes).transpose()?;
        let key = key.as_ref().map_or(&b""[..], |key| key.as_bytes());
        self.0.get().acting()?.acquire(key, cost, limit).or_raise()
    }
}

pub fn events(name: &str, number: i64) -> PyResult<u32> {
    number.try_into().map_err(|_| error(Code::Invalid, &format!("{name} = {number}: expected 0 to {}", u32::MAX)))
}

/// The result of `Rate.acquire` and `Cache.acquire`. It is true if the request was admitted.
#[pyclass(frozen, module = "bruit")]
pub struct RateVerdict {
    pub allowed: bool,
    pub remaining: u64,
    pub retry_after: Duration,
}

#[pymethods]
impl RateVerdict {
    /// True if the request was admitted and counted.
    #[getter]
    fn allowed(&self) -> bool {
        self.allowed
    }

    /// How much more the limit admits now.
    #[getter]
    fn remaining(&self) -> u64 {
        self.remaining
    }

    /// Seconds until the request fits, unless others come first: 0 if it was admitted, and infinity if its cost exceeds the limit.
    #[getter]
    fn retry_after(&self) -> f64 {
        if self.retry_after == Duration::MAX { f64::INFINITY } else { self.retry_after.as_secs_f64() }
    }

    fn __bool__(&self) -> bool {
        self.allowed
    }

    fn __repr__(&self) -> String {
        let outcome = if self.allowed { "allowed" } else { "refused" };
        format!("<bruit.RateVerdict {outcome} remaining={} retry_after={:.3}>", self.remaining, self.retry_after())
    }
}
