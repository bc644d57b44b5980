//! Bridges outgoing packets to a Python `send` callback.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use pyo3::prelude::*;
use pyo3::types::PyBytes;

/// The maximum number of packets queued for the callback. Beyond that the producer blocks, and the core's own byte-limited queue
/// fills up.
const WAITING_MAX: usize = 64;

/// One node's outgoing packets.
#[pyclass(frozen, module = "bruit._native")]
pub struct Packets(pub Arc<Desk>);

#[derive(Default)]
pub struct Desk {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    closed: bool,
    waiting: VecDeque<(String, Vec<u8>)>,
}

impl Desk {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panics under this lock")
    }

    /// Queues a packet for the application, blocking until there is space.
    pub fn carry(&self, to: &str, packet: &[u8]) {
        let is_full = |state: &mut State| !state.closed && state.waiting.len() == WAITING_MAX;
        let mut state = self.changed.wait_while(self.state(), is_full).expect("no thread panics under this lock");
        if !state.closed {
            state.waiting.push_back((to.to_owned(), packet.to_vec()));
            self.changed.notify_all();
        }
    }
}

#[pymethods]
impl Packets {
    #[new]
    fn new() -> Packets {
        Packets(Arc::default())
    }

    /// Waits for the next packet and returns it with its destination, or None once closed. It does not check for signals, so call
    /// it on a dedicated thread.
    fn take<'py>(&self, py: Python<'py>) -> Option<(String, Bound<'py, PyBytes>)> {
        let desk = &self.0;
        let taken = py.detach(|| {
            let is_idle = |state: &mut State| !state.closed && state.waiting.is_empty();
            let mut state = desk.changed.wait_while(desk.state(), is_idle).expect("no thread panics under this lock");
            desk.changed.notify_all();
            state.waiting.pop_front()
        });
        taken.map(|(to, packet)| (to, PyBytes::new(py, &packet)))
    }

    /// Stops carrying packets.
    fn close(&self) {
        let mut state = self.0.state();
        state.closed = true;
        state.waiting.clear();
        drop(state);
        self.0.changed.notify_all();
    }
}
