//! Threads for calls that may block: the application's resolvers and dialers, and its non-blocking calls that need the
//! disk.
//!
//! Each call gets its own thread, so a slow one delays neither the node nor the handlers. A limited number run at
//! a time, and the rest queue. No call starts after the node has stopped.

use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Instant;

use bruit_os::lock::{Condvar, Mutex};
use bruit_os::spawn;

/// How many calls run at once. Chosen: as many as the threads for host names.
const CALLS_MAX: usize = 16;

/// How many calls may wait for a thread. Not derived.
const WAITING_MAX: usize = 1024;

type Call = Box<dyn FnOnce() + Send>;

#[derive(Clone)]
pub(crate) struct Calls(Arc<Inner>);

struct Inner {
    /// The name of the threads.
    name: &'static str,
    running_max: usize,
    waiting_max: usize,
    state: Mutex<State>,
    ended: Condvar,
}

#[derive(Default)]
struct State {
    closed: bool,
    running: usize,
    waiting: VecDeque<Call>,
}

impl Calls {
    pub(crate) fn new(name: &'static str) -> Calls {
        Calls::with_limits(name, CALLS_MAX, WAITING_MAX)
    }

    /// Runs the calls one by one, in order. The caller limits their number.
    pub(crate) fn serial(name: &'static str) -> Calls {
        Calls::with_limits(name, 1, usize::MAX)
    }

    fn with_limits(name: &'static str, running_max: usize, waiting_max: usize) -> Calls {
        Calls(Arc::new(Inner { name, running_max, waiting_max, state: Mutex::default(), ended: Condvar::new() }))
    }

    /// Runs a call on a thread. After an error it never runs.
    pub(crate) fn run(&self, call: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let mut state = self.0.state.lock();
        if state.closed {
            return Err(io::Error::other("the node has stopped"));
        }
        if state.running == self.0.running_max {
            if state.waiting.len() == self.0.waiting_max {
                return Err(io::Error::other("too many calls are waiting for a thread"));
            }
            state.waiting.push_back(Box::new(call));
            return Ok(());
        }
        state.running += 1;
        drop(state);
        let inner = self.0.clone();
        let thread = spawn::spawn(self.0.name, move || inner.work(Box::new(call)));
        thread.map(drop).inspect_err(|_| self.0.leave(&mut self.0.state.lock()))
    }

    /// From here on no call starts.
    pub(crate) fn close(&self) {
        let mut state = self.0.state.lock();
        state.closed = true;
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        drop(waiting);
    }

    /// Waits until no call runs any more.
    pub(crate) fn wait(&self, deadline: Option<Instant>) -> bool {
        self.0.ended.wait_for(&mut self.0.state.lock(), deadline, |state| state.running == 0)
    }
}

impl Inner {
    /// The work of a thread: one call, and those that wait.
    fn work(&self, mut call: Call) {
        loop {
            let _ = catch_unwind(AssertUnwindSafe(call));
            let mut state = self.state.lock();
            match state.waiting.pop_front() {
                Some(next) => call = next,
                None => return self.leave(&mut state),
            }
        }
    }

    fn leave(&self, state: &mut State) {
        state.running -= 1;
        self.ended.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
    use std::sync::mpsc::channel;

    #[test]
    fn many_calls_share_a_few_threads_and_none_starts_after_the_end() {
        let calls = Calls::new("bruit-test");
        let (go, wait) = channel::<()>();
        let (wait, done) = (Arc::new(Mutex::new(wait)), Arc::new(AtomicUsize::new(0)));
        for _ in 0..2 * CALLS_MAX {
            let (wait, done) = (wait.clone(), done.clone());
            let call = move || {
                let _ = wait.lock().recv();
                done.fetch_add(1, SeqCst);
            };
            calls.run(call).unwrap();
        }
        assert_eq!(calls.0.state.lock().waiting.len(), CALLS_MAX);
        assert!(!calls.wait(Some(Instant::now())));
        calls.close();
        assert!(calls.run(|| unreachable!()).is_err());
        drop(go);
        assert!(calls.wait(None));
        assert_eq!(done.load(SeqCst), CALLS_MAX);
    }
}
