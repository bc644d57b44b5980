//! The one native class behind every watch and log reader, for a single reader: a thread or an event loop.
//!
//! The core's readiness callback wakes the reader directly, so an event loop needs no helper thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use bruit_core::error::Result;
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;

use crate::errors::OrRaise;
use crate::loop_waker::LoopWaker;
use crate::owner::{Owned, Owner};
use crate::readiness::Readiness;
use crate::wait::{check_may_block, deadline, left, thread_slice};

pub type ReadyFn = Box<dyn Fn() + Send + Sync>;

/// The next item as a Python object, or `None` if there is none yet.
pub type Next<'py> = PyResult<Option<Bound<'py, PyAny>>>;

/// A watch or reader of the core, and the conversion of its items.
pub trait Source: Send + Sync {
    /// Takes the next item without waiting for one.
    fn pop<'py>(&self, py: Python<'py>) -> Next<'py>;

    fn on_ready(&self, f: ReadyFn);

    fn close(&self);

    fn is_closed(&self) -> bool;

    /// Only a collection's watch has a position.
    fn position(&self) -> Option<u64> {
        None
    }

    // Only a log reader has gaps, repairs and an end of its own.

    fn trailing_gap(&self, _take: bool) -> (i64, u64) {
        (0, 0)
    }

    fn is_stalled(&self) -> Result<bool> {
        Ok(false)
    }

    fn is_finished(&self) -> bool {
        false
    }
}

pub fn converted<'py>(py: Python<'py>, item: Option<impl IntoPyObject<'py>>) -> Next<'py> {
    item.map(|item| item.into_bound_py_any(py)).transpose()
}

#[pyclass(frozen, module = "bruit._native")]
pub struct Subscription {
    source: Owned<Box<dyn Source>>,
    readiness: Arc<Readiness>,
    /// The threads and greenlets that are in `next`.
    readers: AtomicUsize,
}

impl Subscription {
    pub fn new(source: impl Source + 'static, owner: &Arc<Owner>) -> Subscription {
        let readiness = Arc::<Readiness>::default();
        let shared = readiness.clone();
        source.on_ready(Box::new(move || shared.set()));
        Subscription { source: Owned::new(Box::new(source), owner), readiness, readers: AtomicUsize::new(0) }
    }

    fn wait_for_next<'py>(&self, py: Python<'py>, timeout: Option<f64>) -> Next<'py> {
        let until = self.source.get().and_then(|_access| deadline(timeout))?;
        loop {
            let source = self.source.get()?;
            // Check before reading, so that an item that arrived just before the end is not missed.
            let has_ended = source.is_closed();
            let next = source.pop(py)?;
            let left = left(until);
            if next.is_some() || has_ended || left.is_zero() {
                return Ok(next);
            }
            if !source.is_closed() {
                check_may_block()?;
                self.readiness.wait(py, left, thread_slice(py)?)?;
            }
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        // This may be the last handle to a log, whose close waits for threads that may be calling a Python store.
        self.source.drop_detached();
    }
}

#[pymethods]
impl Subscription {
    /// Returns the next item, or None if there is none yet.
    fn try_next<'py>(&self, py: Python<'py>) -> Next<'py> {
        let source = self.source.get()?;
        if let Some(item) = source.pop(py)? {
            return Ok(Some(item));
        }
        self.readiness.event_loop.rearm();
        let next = source.pop(py)?;
        if next.is_none() && source.is_closed() {
            // The source may have ended after the event loop checked `ended`, and the loop would then wait forever.
            self.readiness.event_loop.raise();
        }
        Ok(next)
    }

    /// Signals `token` on `waker` now, whenever an item arrives after `try_next` found none, and at the end.
    fn set_waker(&self, waker: &Bound<'_, LoopWaker>, token: u64) -> PyResult<()> {
        self.source.owner.check_loop(waker.get())?;
        self.readiness.event_loop.set(waker.get(), token);
        self.readiness.event_loop.raise();
        Ok(())
    }

    /// Returns the next item, or None after `timeout` seconds (None waits forever) or at the end.
    fn next<'py>(&self, py: Python<'py>, timeout: Option<f64>) -> Next<'py> {
        self.readers.fetch_add(1, SeqCst);
        let next = self.wait_for_next(py, timeout);
        // One wake-up may stand for several items, so pass it on.
        if self.readers.fetch_sub(1, SeqCst) > 1 && !self.source.owner.is_forked() {
            self.readiness.set();
        }
        next
    }

    /// Closes the subscription and wakes its reader.
    fn close(&self, py: Python<'_>) {
        if let Ok(source) = self.source.get() {
            py.detach(|| source.close());
        }
    }

    /// True if the subscription or its collection or log is closed, the node has stopped, or a log reader has finished.
    #[getter]
    fn ended(&self) -> PyResult<bool> {
        Ok(self.source.get()?.is_closed())
    }

    /// The position from which a later watch of a collection can resume. None until the initial keys have all been read.
    #[getter]
    fn position(&self) -> PyResult<Option<u64>> {
        Ok(self.source.get()?.position())
    }

    /// Returns the number of log events missing after the last one returned (-1 if unknown), and the position after them. With
    /// `take`, no later event reports them again.
    fn trailing_gap(&self, py: Python<'_>, take: bool) -> PyResult<(i64, u64)> {
        let source = self.source.get()?;
        Ok(py.detach(|| source.trailing_gap(take)))
    }

    /// True if a log reader is waiting for a damaged record to be repaired, or a consumer for a coordinator.
    #[getter]
    fn is_stalled(&self, py: Python<'_>) -> PyResult<bool> {
        let source = self.source.get()?;
        py.detach(|| source.is_stalled()).or_raise()
    }

    /// True if a log reader has reached its end or was closed. Closing the log or the node does not count.
    #[getter]
    fn is_finished(&self) -> PyResult<bool> {
        Ok(self.source.get()?.is_finished())
    }
}
