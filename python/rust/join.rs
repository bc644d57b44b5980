//! Passes join requests to a Python handler, which accepts or refuses them.
//!
//! The node blocks its dispatcher thread until the decision arrives. In a Python program, that thread's only other job is
//! forwarding log records.

use std::collections::VecDeque;
use std::sync::Arc;

use bruit_core::runtime::Born;
use bruit_core::view;
use bruit_os::lock::{Condvar, Mutex};
use pyo3::prelude::*;

use crate::members::Member;

/// Accepts a joiner, or refuses it for a reason.
pub type Decision = Result<(), String>;

/// A joiner that waits for a decision. It is accepted if this object is dropped without one.
#[pyclass(frozen, module = "bruit._native")]
pub struct Joiner {
    member: Arc<view::Member>,
    born: Born,
    decision: Arc<(Mutex<Option<Decision>>, Condvar)>,
}

impl Drop for Joiner {
    fn drop(&mut self) {
        // In a forked child, a thread of the parent may hold the lock.
        if !self.born.elsewhere() {
            self.decide(None);
        }
    }
}

#[pymethods]
impl Joiner {
    #[getter]
    fn member(&self) -> Member {
        Member::new(self.member.clone())
    }

    /// Accepts the joiner, or refuses it if there is a reason.
    #[pyo3(signature = (refusal = None))]
    fn decide(&self, refusal: Option<String>) {
        self.decision.0.lock().get_or_insert(refusal.map_or(Ok(()), Err));
        self.decision.1.notify_all();
    }
}

/// The joiners waiting for one queue's reader. None after the queue is closed.
pub struct Joiners(Mutex<Option<VecDeque<Joiner>>>);

impl Default for Joiners {
    fn default() -> Joiners {
        Joiners(Mutex::new(Some(VecDeque::new())))
    }
}

impl Joiners {
    /// Queues a joiner, calls `wake` to wake the reader, and waits for the decision.
    pub fn ask(&self, member: &view::Member, wake: impl FnOnce()) -> Decision {
        let joiner = Joiner { member: Arc::new(member.clone()), born: Born::default(), decision: Arc::default() };
        joiner.born.here();
        let decision = joiner.decision.clone();
        match &mut *self.0.lock() {
            Some(waiting) => waiting.push_back(joiner),
            None => return Ok(()),
        }
        wake();
        let mut decided = decision.0.lock();
        decision.1.wait_for(&mut decided, None, |decided| decided.is_some());
        decided.clone().unwrap_or(Ok(()))
    }

    pub fn pop(&self) -> Option<Joiner> {
        self.0.lock().as_mut()?.pop_front()
    }

    pub fn close(&self) {
        let waiting = self.0.lock().take();
        // Not under the lock: dropping the joiners wakes the threads that wait for a decision.
        drop(waiting);
    }
}
