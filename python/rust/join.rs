//! Passes join requests to a Python handler, which accepts or refuses them.
//!
//! The node blocks its dispatcher thread until the decision arrives. In a Python program, that thread's only other job is
//! forwarding log records.

use std::collections::VecDeque;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};

use bruit_core::view;
use pyo3::prelude::*;

use crate::members::Member;

/// Accepts a joiner, or refuses it for a reason.
pub type Decision = Result<(), String>;

/// A joiner that waits for a decision. It is accepted if this object is dropped without one.
#[pyclass(frozen, module = "bruit._native")]
pub struct Joiner {
    member: Arc<view::Member>,
    decision: Sender<Decision>,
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
        // An error means that the node has stopped.
        let _ = self.decision.send(refusal.map_or(Ok(()), Err));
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
        let (decision, decided) = channel();
        {
            let mut waiting = self.0.lock().expect("no thread panics under this lock");
            let Some(waiting) = &mut *waiting else { return Ok(()) };
            waiting.push_back(Joiner { member: Arc::new(member.clone()), decision });
        }
        wake();
        decided.recv().unwrap_or(Ok(()))
    }

    pub fn pop(&self) -> Option<Joiner> {
        self.0.lock().expect("no thread panics under this lock").as_mut()?.pop_front()
    }

    pub fn close(&self) {
        let waiting = self.0.lock().expect("no thread panics under this lock").take();
        // Not under the lock: dropping the joiners wakes the threads that wait for a decision.
        drop(waiting);
    }
}
