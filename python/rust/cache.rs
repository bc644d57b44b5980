//! The partitioned cache. `bruit._cache` and `bruit.aio._cache` wrap it in the public classes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::*};
use std::time::{Duration, Instant};

use bruit_core::Config;
use bruit_core::error::{Code, Result};
use bruit_core::runtime::{self, CacheAction, CacheCall, CacheOperation, CacheOutcome, Wait};
use bruit_os::clock;
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::bytes::{key_bytes, written};
use crate::errors::{OrRaise, error};
use crate::greenlet::Greenlet;
use crate::node::Node;
use crate::owner::Owned;
use crate::pending::Pending;
use crate::rate::{RateVerdict, events};
use crate::wait::{SLICE, left, seconds};

type Object<'py> = Bound<'py, PyAny>;

/// An open cache.
#[pyclass(frozen, module = "bruit._native")]
pub struct CacheHandle(Arc<Opened>);

struct Opened {
    cache: Owned<runtime::Cache>,
    is_closed: AtomicBool,
}

/// The operations of a cache. Each blocks for its result, or returns a `Pending`.
#[pyclass(frozen, module = "bruit._native")]
pub struct CacheClient {
    opened: Arc<Opened>,
    timeout: Option<Duration>,
    is_blocking: bool,
}

/// The outcomes of a call, and what Python gets of them.
struct Answer(Vec<CacheOutcome>, Shape);

#[derive(Clone, Copy)]
enum Shape {
    Success,
    Value,
    Entry,
    Number,
    Verdict,
    Quota,
    Values,
    Successes,
}

#[pymethods]
impl CacheHandle {
    #[new]
    fn new(py: Python<'_>, node: &Bound<'_, Node>, name: &str, options: Vec<(String, String)>) -> PyResult<Self> {
        let (node, owner, mut config) = (node.get().acting()?, node.get().owner(), Config::new());
        options.iter().try_for_each(|(key, value)| config.set(key, value)).or_raise()?;
        let cache = py.detach(|| node.cache_with(name, Some(&config))).or_raise()?;
        Ok(CacheHandle(Arc::new(Opened { cache: Owned::new(cache, owner), is_closed: AtomicBool::new(false) })))
    }

    #[getter]
    fn name(&self) -> &str {
        self.0.cache.constant().name()
    }

    #[getter]
    fn is_closed(&self) -> bool {
        self.0.is_closed.load(Acquire)
    }

    fn client(&self, timeout: Option<f64>, is_blocking: bool) -> PyResult<CacheClient> {
        Ok(CacheClient { opened: self.0.clone(), timeout: seconds(timeout)?, is_blocking })
    }

    fn stats(&self, py: Python<'_>) -> PyResult<(u64, u64, u64, u64, u64, u64, bool)> {
        let stats = py.detach(|| self.0.cache.unchecked().stats()).or_raise()?;
        Ok((stats.entries, stats.bytes, stats.hits, stats.misses, stats.evictions, stats.members, stats.is_settled))
    }

    fn close(&self, py: Python<'_>) {
        self.0.is_closed.store(true, Release);
        py.detach(|| self.0.cache.unchecked().close());
    }
}

#[pymethods]
impl CacheClient {
    fn get(&self, key: &Object<'_>) -> PyResult<Py<PyAny>> {
        self.one(key, CacheAction::Get, &[], Shape::Value)
    }

    fn entry(&self, key: &Object<'_>) -> PyResult<Py<PyAny>> {
        self.one(key, CacheAction::Get, &[], Shape::Entry)
    }

    fn set(
        &self,
        key: &Object<'_>,
        value: &Object<'_>,
        ttl: Option<f64>,
        if_version: Option<u64>,
    ) -> PyResult<Py<PyAny>> {
        self.one(key, CacheAction::Set { ttl: seconds(ttl)?, if_version }, written(value)?.as_bytes(), Shape::Success)
    }

    fn incr(&self, key: &Object<'_>, by: i128, ttl: Option<f64>, create: bool) -> PyResult<Py<PyAny>> {
        let by =
            by.try_into().map_err(|_| error(Code::Invalid, &format!("by = {by}: expected a signed 64-bit integer")))?;
        self.one(key, CacheAction::Incr { by, ttl: seconds(ttl)?, create }, &[], Shape::Number)
    }

    fn touch(&self, key: &Object<'_>, ttl: Option<f64>) -> PyResult<Py<PyAny>> {
        self.one(key, CacheAction::Touch { ttl: seconds(ttl)? }, &[], Shape::Success)
    }

    fn delete(&self, key: &Object<'_>, if_version: Option<u64>) -> PyResult<Py<PyAny>> {
        self.one(key, CacheAction::Delete { if_version }, &[], Shape::Success)
    }

    fn pop(&self, key: &Object<'_>) -> PyResult<Py<PyAny>> {
        self.one(key, CacheAction::Pop, &[], Shape::Value)
    }

    fn acquire(&self, key: &Object<'_>, limit: i64, window: Option<f64>, cost: i64) -> PyResult<Py<PyAny>> {
        self.one(key, acquire(limit, window, cost)?, &[], Shape::Verdict)
    }

    /// Reads a rate limit's remaining quota, and the seconds until it next grows.
    fn quota(&self, key: &Object<'_>, limit: i64, window: Option<f64>) -> PyResult<Py<PyAny>> {
        self.one(key, acquire(limit, window, 0)?, &[], Shape::Quota)
    }

    fn get_many(&self, py: Python<'_>, keys: Vec<Object<'_>>) -> PyResult<Py<PyAny>> {
        self.many(py, keys.iter().map(|key| operation(key, CacheAction::Get, &[])), Shape::Values)
    }

    fn set_many(&self, py: Python<'_>, items: Vec<(Object<'_>, Object<'_>)>, ttl: Option<f64>) -> PyResult<Py<PyAny>> {
        let action = CacheAction::Set { ttl: seconds(ttl)?, if_version: None };
        self.many(
            py,
            items.iter().map(|(key, value)| operation(key, action, written(value)?.as_bytes())),
            Shape::Successes,
        )
    }

    fn delete_many(&self, py: Python<'_>, keys: Vec<Object<'_>>) -> PyResult<Py<PyAny>> {
        let action = CacheAction::Delete { if_version: None };
        self.many(py, keys.iter().map(|key| operation(key, action, &[])), Shape::Successes)
    }

    fn clear(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.call(py, runtime::Cache::begin_clear, Shape::Successes)
    }
}

impl CacheClient {
    fn one(&self, key: &Object<'_>, action: CacheAction, value: &[u8], shape: Shape) -> PyResult<Py<PyAny>> {
        let operations = vec![operation(key, action, value)?];
        self.call(key.py(), |cache| cache.begin(operations), shape)
    }

    fn many(
        &self,
        py: Python<'_>,
        operations: impl Iterator<Item = PyResult<CacheOperation>>,
        shape: Shape,
    ) -> PyResult<Py<PyAny>> {
        let operations = operations.collect::<PyResult<_>>()?;
        self.call(py, |cache| cache.begin(operations), shape)
    }

    fn call(
        &self,
        py: Python<'_>,
        begin: impl FnOnce(&runtime::Cache) -> Result<CacheCall> + Send + 'static,
        shape: Shape,
    ) -> PyResult<Py<PyAny>> {
        let cache = self.opened.cache.act()?;
        let until = self.timeout.map(|time| clock::instant() + time);
        if self.is_blocking && Greenlet::current(py)?.is_none() {
            return Answer(self.block(py, begin, until)?, shape).into_py_any(py);
        }
        let cache = cache.clone();
        let pending = Pending::begin(py, &self.opened.cache.owner, async move {
            let call = begin(&cache)?;
            Ok(Answer(call.finish_task(until).await?, shape))
        });
        if self.is_blocking { pending.wait_result(py) } else { pending.into_py_any(py) }
    }

    /// Blocks the thread, which may then read the reply from the socket itself. The usual call releases the GIL only once.
    fn block(
        &self,
        py: Python<'_>,
        begin: impl FnOnce(&runtime::Cache) -> Result<CacheCall> + Send,
        until: Option<Instant>,
    ) -> PyResult<Vec<CacheOutcome>> {
        let slice = |mut call: CacheCall| (call.wait_until(Some(clock::instant() + left(until).min(SLICE))), call);
        let (mut outcomes, mut call) = py.detach(|| begin(self.opened.cache.constant()).map(slice)).or_raise()?;
        loop {
            if let Some(outcomes) = outcomes {
                return outcomes.or_raise();
            }
            let signals = py.check_signals();
            // A signal handler may have forked.
            if let Err(forked) = self.opened.cache.owner.check() {
                std::mem::forget(call);
                return Err(forked);
            }
            if signals.is_err() || left(until).is_zero() {
                let last = py.detach(|| call.wait(Wait::Now));
                return signals.and_then(|()| last.or_raise());
            }
            (outcomes, call) = py.detach(|| slice(call));
        }
    }
}

impl<'py> IntoPyObject<'py> for Answer {
    type Target = PyAny;
    type Output = Object<'py>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Object<'py>> {
        let Answer(all, shape) = self;
        let value = |outcome: &CacheOutcome| outcome.ok.then(|| PyBytes::new(py, &outcome.value));
        let ttl = || all[0].ttl.map(|ttl| ttl.as_secs_f64());
        match shape {
            Shape::Success => all[0].ok.into_bound_py_any(py),
            Shape::Value => value(&all[0]).into_bound_py_any(py),
            Shape::Entry => value(&all[0]).map(|value| (value, all[0].version, ttl())).into_bound_py_any(py),
            Shape::Number => all[0].ok.then_some(all[0].number).into_bound_py_any(py),
            Shape::Verdict => {
                let (allowed, remaining) = (all[0].ok, all[0].number.max(0).unsigned_abs());
                let retry_after = if allowed { Duration::ZERO } else { all[0].ttl.unwrap_or(Duration::MAX) };
                RateVerdict { allowed, remaining, retry_after }.into_bound_py_any(py)
            }
            Shape::Quota => (all[0].number, ttl()).into_bound_py_any(py),
            Shape::Values => Vec::from_iter(all.iter().map(value)).into_bound_py_any(py),
            Shape::Successes => all.iter().filter(|outcome| outcome.ok).count().into_bound_py_any(py),
        }
    }
}

fn operation(key: &Object<'_>, action: CacheAction, value: &[u8]) -> PyResult<CacheOperation> {
    Ok(CacheOperation::new(key_bytes(key)?.as_bytes(), action, value))
}

fn acquire(limit: i64, window: Option<f64>, cost: i64) -> PyResult<CacheAction> {
    let window = seconds(window)?.ok_or_else(|| error(Code::Invalid, "window: expected a finite duration"))?;
    Ok(CacheAction::Acquire { cost: events("cost", cost)?, limit: events("limit", limit)?, window })
}
