//! Bridges the node's address lookups to the Python `seeds` and `resolver` callbacks.
//!
//! The node submits each lookup on a dedicated thread and blocks there. Python threads take lookups from a queue and run the
//! callbacks.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use pyo3::prelude::*;

use bruit_core::sorted::SortedMap;

/// The addresses, or an error message.
type Answer = Result<Vec<String>, String>;

/// One node's pending lookups.
#[pyclass(frozen, module = "bruit._native")]
pub struct Searches(pub Arc<Desk>);

#[derive(Default)]
pub struct Desk {
    state: Mutex<State>,
    more: Condvar,
}

#[derive(Default)]
struct State {
    closed: bool,
    last: u64,
    /// The ID and host name of each lookup. None asks for seeds.
    waiting: VecDeque<(u64, Option<String>)>,
    askers: SortedMap<u64, Sender<Answer>>,
}

impl Desk {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panics under this lock")
    }

    /// Asks the application to resolve a host name, and waits for the result.
    pub fn resolve(&self, host: &str) -> Result<Vec<IpAddr>, String> {
        let ip = |text: &String| text.parse().map_err(|_| format!("{text:?}: expected an IP address"));
        self.ask(Some(host.to_owned()))?.iter().map(ip).collect()
    }

    /// Asks the application for a host's addresses or for seeds, and waits for the result.
    pub fn ask(&self, host: Option<String>) -> Answer {
        let over = || Err("the node has stopped".to_owned());
        let (answer, answered) = channel();
        {
            let mut state = self.state();
            if state.closed {
                return over();
            }
            state.last += 1;
            let number = state.last;
            state.waiting.push_back((number, host));
            state.askers.insert(number, answer);
        }
        self.more.notify_one();
        answered.recv().unwrap_or_else(|_| over())
    }
}

#[pymethods]
impl Searches {
    #[new]
    fn new() -> Searches {
        Searches(Arc::default())
    }

    /// Waits for the next lookup and returns its ID and host name (None for seeds), or None once closed. It does not check for
    /// signals, so call it on a dedicated thread.
    fn take(&self, py: Python<'_>) -> Option<(u64, Option<String>)> {
        let desk = &self.0;
        py.detach(|| {
            let is_idle = |state: &mut State| !state.closed && state.waiting.is_empty();
            let mut state = desk.more.wait_while(desk.state(), is_idle).expect("no thread panics under this lock");
            state.waiting.pop_front()
        })
    }

    /// Completes a lookup with addresses or an error message.
    #[pyo3(signature = (number, found, failure = None))]
    fn answer(&self, number: u64, found: Vec<String>, failure: Option<String>) {
        let asker = self.0.state().askers.remove(&number);
        // A missing requester or a send error means that the node has stopped.
        let _ = asker.map(|asker| asker.send(failure.map_or(Ok(found), Err)));
    }

    /// Cancels all lookups.
    fn close(&self) {
        let mut state = self.0.state();
        state.closed = true;
        state.waiting.clear();
        let askers = std::mem::take(&mut state.askers);
        drop(state);
        drop(askers);
        self.0.more.notify_all();
    }
}
