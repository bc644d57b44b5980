//! Wakes an event loop through a single file descriptor, to deliver replies and signal which queues are readable.
//!
//! With one descriptor per queue, a program with handlers for many topics would run out of descriptors.

use std::io::Read;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::task::{Wake, Waker};

use bruit_core::error::{Code, Error, Result};
use bruit_core::message::Body;
use bruit_os::descriptors::{self, RawDescriptor};
use bruit_os::socket::{self, Socket};
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::errors::{error, exception};

#[pyclass(frozen, module = "bruit._native")]
pub struct LoopWaker {
    wakeups: Arc<Wakeups>,
    /// None for the simulator's loop, which asks for wake-ups instead.
    ready: Option<Socket>,
}

pub struct Wakeups {
    /// Waiter tokens with their replies. None means that a queue is readable or that the awaited condition holds.
    new: Mutex<Vec<(u64, Option<Result<Body>>)>>,
    notify: Option<Socket>,
}

impl LoopWaker {
    pub fn wakeups(&self) -> &Arc<Wakeups> {
        &self.wakeups
    }

    /// Refuses a wait that could never end: only the simulator's loop runs simulated nodes, and it hears no others.
    pub fn check(&self, for_simulated: bool) -> PyResult<()> {
        match (for_simulated, self.ready.is_none()) {
            (true, false) => {
                Err(error(Code::State, "a simulated node runs only in its world; await this call in World.run"))
            }
            (false, true) => Err(error(Code::Unsupported, "a simulated loop cannot wait for a real node")),
            _ => Ok(()),
        }
    }

    pub fn has_wakeups(&self) -> bool {
        !self.wakeups.new.lock().expect("no thread panics under this lock").is_empty()
    }

    /// Returns a waker that signals `token`, with which an event loop can poll a Rust future.
    pub fn for_token(&self, token: u64) -> Waker {
        Arc::new(Signal(self.wakeups.clone(), token)).into()
    }
}

struct Signal(Arc<Wakeups>, u64);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.0.push(self.1, None);
    }
}

impl Wakeups {
    pub fn push(&self, token: u64, answer: Option<Result<Body>>) {
        let mut new = self.new.lock().expect("no thread panics under this lock");
        new.push((token, answer));
        if let Some(notify) = self.notify.as_ref().filter(|_| new.len() == 1) {
            // The write fails only if the pipe is full, in which case it is readable anyway.
            let _ = notify.send_with_flags(&[1], socket::NO_SIGPIPE);
        }
    }
}

/// Signals an event loop that a queue is readable. Edge-triggered: it fires again only after the reader drains the queue.
#[derive(Default)]
pub struct ReadySignal {
    to: Mutex<Option<(Arc<Wakeups>, u64)>>,
    is_raised: AtomicBool,
}

impl ReadySignal {
    pub fn set(&self, to: &LoopWaker, token: u64) {
        *self.to.lock().expect("no thread panics under this lock") = Some((to.wakeups.clone(), token));
        self.rearm();
    }

    pub fn raise(&self) {
        if !self.is_raised.swap(true, SeqCst)
            && let Some((wakeups, token)) = &*self.to.lock().expect("no thread panics under this lock")
        {
            wakeups.push(*token, None);
        }
    }

    /// The reader must check the queue once more after this.
    pub fn rearm(&self) {
        self.is_raised.store(false, SeqCst);
    }
}

#[pymethods]
impl LoopWaker {
    #[new]
    #[pyo3(signature = (is_simulated = false))]
    fn new(is_simulated: bool) -> PyResult<LoopWaker> {
        let pair = (!is_simulated).then(socket::pair).transpose();
        let (ready, notify) = pair.map_err(|e| exception(&Error::io("cannot create a socket pair", &e)))?.unzip();
        Ok(LoopWaker { wakeups: Arc::new(Wakeups { new: Mutex::default(), notify }), ready })
    }

    /// Takes all wake-ups: each waiter's token, with the reply's bytes or exception, or None for a queue.
    fn take<'py>(&self, py: Python<'py>) -> Vec<(u64, Option<Bound<'py, PyAny>>)> {
        // Drain the pipe first, so that any later wake-up makes it readable again.
        let _ = self.ready.as_ref().map(|mut ready| ready.read(&mut [0; 64]));
        let new = std::mem::take(&mut *self.wakeups.new.lock().expect("no thread panics under this lock"));
        let converted = |answer: Result<Body>| match answer {
            Ok(body) => PyBytes::new(py, body.data()).into_any(),
            Err(e) => exception(&e).into_value(py).into_bound(py).into_any(),
        };
        new.into_iter().map(|(token, answer)| (token, answer.map(converted))).collect()
    }

    /// A descriptor that is readable while there are wake-ups.
    fn fileno(&self) -> PyResult<RawDescriptor> {
        self.ready
            .as_ref()
            .map(descriptors::raw)
            .ok_or_else(|| error(Code::State, "a simulated loop has no descriptor"))
    }
}
