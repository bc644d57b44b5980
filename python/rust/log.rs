//! A bounded ring buffer that carries log records from native threads to a Python thread.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex};

use pyo3::prelude::*;

/// (syslog level, target, text, node)
pub type Line = (i32, String, String, String);

#[pyclass(frozen, module = "bruit._native")]
pub struct LogRing {
    ring: Arc<Ring>,
}

pub struct Ring {
    capacity: usize,
    process: u32,
    state: Mutex<State>,
    filled: Condvar,
    dropped: AtomicU64,
}

struct State {
    lines: VecDeque<Line>,
    closed: bool,
}

impl LogRing {
    pub fn ring(&self) -> Arc<Ring> {
        self.ring.clone()
    }
}

impl Ring {
    /// Adds a record, or drops and counts it. Never waits for space.
    pub fn push(&self, line: Line) {
        // Other threads hold the lock only briefly, but in a forked child it may be held forever. The child has its own ring.
        if self.process != std::process::id() {
            return;
        }
        let mut state = self.state.lock().expect("no thread panics under this lock");
        if state.closed || state.lines.len() >= self.capacity {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }
        state.lines.push_back(line);
        self.filled.notify_one();
    }
}

#[pymethods]
impl LogRing {
    #[new]
    fn new(capacity: usize) -> LogRing {
        let state = Mutex::new(State { lines: VecDeque::new(), closed: false });
        LogRing {
            ring: Arc::new(Ring {
                capacity,
                process: std::process::id(),
                state,
                filled: Condvar::new(),
                dropped: AtomicU64::new(0),
            }),
        }
    }

    /// Waits for records and returns up to `most`, with the number dropped since the last call. Returns None once the ring is
    /// closed and empty.
    ///
    /// It does not check for signals, so call it on a dedicated thread.
    fn take(&self, py: Python<'_>, most: usize) -> Option<(Vec<Line>, u64)> {
        py.detach(|| {
            let state = self.ring.state.lock().expect("no thread panics under this lock");
            let mut state = self
                .ring
                .filled
                .wait_while(state, |s| s.lines.is_empty() && !s.closed)
                .expect("no thread panics under this lock");
            let count = state.lines.len().min(most);
            let lines: Vec<Line> = state.lines.drain(..count).collect();
            let done = lines.is_empty() && state.closed;
            drop(state);
            (!done).then(|| (lines, self.ring.dropped.swap(0, Ordering::Relaxed)))
        })
    }

    /// Stops accepting records. `take` returns the remaining ones, then None.
    fn close(&self, py: Python<'_>) {
        py.detach(|| {
            self.ring.state.lock().expect("no thread panics under this lock").closed = true;
            self.ring.filled.notify_all();
        });
    }
}
