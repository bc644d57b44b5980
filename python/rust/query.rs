//! Scatter-gather queries. Python reads the replies one at a time, as from a queue.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bruit_core::runtime::{self, Progress, Wait};
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::errors::exception;
use crate::greenlet::Greenlet;
use crate::loop_waker::LoopWaker;
use crate::owner::{Access, Owned, Owner};
use crate::readiness::Readiness;
use crate::wait::{SLICE, check_may_block, deadline, left};

#[pyclass(frozen, module = "bruit._native")]
pub struct Query {
    query: Owned<runtime::Query>,
    signal: Arc<Readiness>,
    closed: AtomicBool,
}

/// (member, reply data, exception)
type Answer<'py> = (String, Bound<'py, PyBytes>, Option<Bound<'py, PyAny>>);

impl Query {
    pub fn new(query: runtime::Query, owner: &Arc<Owner>) -> Query {
        Query { query: Owned::new(query, owner), signal: Arc::default(), closed: AtomicBool::new(false) }
    }

    fn query(&self) -> Access<'_, runtime::Query> {
        self.query.unchecked()
    }

    /// Sets the signal now, and whenever the query has news.
    fn connect_signal(&self) {
        let signal = self.signal.clone();
        self.query().on_ready(move || signal.set());
        self.signal.set();
    }

    fn is_over(&self) -> bool {
        self.closed.load(Ordering::Acquire) || self.query().is_over()
    }

    /// Returns the next reply. The query tracks acknowledgements and completion itself.
    fn pop<'py>(&self, py: Python<'py>, wait: Wait) -> Option<Answer<'py>> {
        if self.closed.load(Ordering::Acquire) {
            return None;
        }
        let mut wait = wait;
        loop {
            match py.detach(|| self.query().progress(wait))? {
                Progress::Answer(reply) => {
                    let error = reply.result().err().map(|e| exception(e).into_value(py).into_bound(py).into_any());
                    return Some((reply.sender().to_string(), PyBytes::new(py, reply.data()), error));
                }
                Progress::Heard(_) => wait = Wait::Now,
                Progress::End(_) => return None,
            }
        }
    }
}

#[pymethods]
impl Query {
    /// Returns the next reply, or None if there is none yet.
    fn try_next<'py>(&self, py: Python<'py>) -> PyResult<Option<Answer<'py>>> {
        self.query.owner.check()?;
        self.signal.event_loop.rearm();
        let was_over = self.is_over();
        let answer = self.pop(py, Wait::Now);
        if !was_over && self.is_over() {
            // This call has read the end, which the event loop has not seen yet.
            self.signal.set();
        }
        Ok(answer)
    }

    /// Signals `token` on `waker` when there is news after a `try_next`.
    fn set_waker(&self, waker: &LoopWaker, token: u64) -> PyResult<()> {
        self.query.owner.check_loop(waker)?;
        self.signal.event_loop.set(waker, token);
        self.connect_signal();
        Ok(())
    }

    /// Returns the next reply, or None after `timeout` seconds (None waits forever) or when the query has ended.
    fn next<'py>(&self, py: Python<'py>, timeout: Option<f64>) -> PyResult<Option<Answer<'py>>> {
        let _access = self.query.get()?;
        let (until, greenlet) = (deadline(timeout)?, Greenlet::current(py)?);
        if greenlet.is_some() {
            self.connect_signal();
        }
        loop {
            let left = left(until);
            let polls = left.is_zero() || greenlet.is_some() || self.query.owner.simulated.is_some();
            let wait = if polls { Wait::Now } else { Wait::For(left.min(SLICE)) };
            let answer = self.pop(py, wait);
            if answer.is_some() || self.is_over() || left.is_zero() {
                return Ok(answer);
            }
            check_may_block()?;
            if let Some(greenlet) = &greenlet {
                self.signal.park(greenlet, left)?;
            }
            py.check_signals()?;
            self.query.owner.check()?;
        }
    }

    /// Cancels the query, and wakes its reader.
    fn close(&self, py: Python<'_>) {
        self.closed.store(true, Ordering::Release);
        if !self.query.owner.is_forked() {
            py.detach(|| {
                self.query().cancel();
                self.query().wakeup();
                self.signal.set();
            });
        }
    }

    #[getter]
    fn ended(&self) -> PyResult<bool> {
        self.query.owner.check()?;
        Ok(self.is_over())
    }

    /// The members that have acknowledged the query so far.
    fn heard(&self) -> Vec<String> {
        self.query().heard().iter().map(ToString::to_string).collect()
    }

    /// (asked, answered, heard, gone, why it ended: 0 or an error code). None before the query has ended.
    fn gathered(&self) -> Option<(usize, usize, usize, usize, i32)> {
        let all = self.query().gathered()?;
        Some((all.asked, all.answered, all.heard, all.gone, all.why.map_or(0, |code| code as i32)))
    }
}
