//! A node's periodic jobs: their names, and the runs and threads that a leave or a stop waits for.

use std::cell::Cell;
use std::time::Instant;

use super::notifier::Notifier;
use bruit_os::lock::{Condvar, Mutex};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::sorted::SortedMap;

thread_local! {
    /// The address of the table that has this thread's job.
    static CURRENT: Cell<usize> = const { Cell::new(0) };
}

#[derive(Default)]
pub(crate) struct Jobs {
    state: Mutex<State>,
    /// Announces the closing, and the end of each run.
    pub notifier: Notifier,
    thread_ended: Condvar,
}

#[derive(Default)]
struct State {
    names: SortedMap<String, usize>,
    runs: usize,
    threads: usize,
    is_closed: bool,
}

impl Jobs {
    /// Returns the number of jobs with this name, including the new one.
    pub fn register(&self, name: &str) -> usize {
        let mut state = self.state.lock();
        let count = state.names.entry(name.into()).or_default();
        *count += 1;
        *count
    }

    /// Starts no more runs.
    pub fn close(&self) {
        self.state.lock().is_closed = true;
        self.notifier.notify();
    }

    pub fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }

    pub fn begin_run(&self) -> Result<()> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Err(Error::new(Code::Canceled, "the node is about to leave, and starts no more jobs"));
        }
        state.runs += 1;
        Ok(())
    }

    pub fn end_run(&self) {
        self.state.lock().runs -= 1;
        self.notifier.notify();
    }

    pub fn runs(&self) -> usize {
        self.state.lock().runs
    }

    /// Declares that this thread runs one of these jobs, and nothing else.
    pub fn adopt_thread(&self) {
        CURRENT.set(self.address());
    }

    pub fn is_own_thread(&self) -> bool {
        CURRENT.get() == self.address()
    }

    pub fn begin_thread(&self) {
        self.state.lock().threads += 1;
    }

    pub fn end_thread(&self) {
        self.state.lock().threads -= 1;
        self.thread_ended.notify_all();
    }

    /// Waits for the threads, except the caller's. Returns false if the deadline passes first.
    pub fn join(&self, deadline: Option<Instant>) -> bool {
        let own = usize::from(self.is_own_thread());
        self.thread_ended.wait_for(&mut self.state.lock(), deadline, |state| state.threads <= own)
    }

    fn address(&self) -> usize {
        (&raw const *self).addr()
    }
}
