//! The thread on which callbacks run with `dispatch = thread`. A runtime has one such thread, so its callbacks run one
//! after another.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use super::driven::Driven;
use super::handoff::{Awaited, Handoff};
use bruit_os::lock::{Condvar, Mutex};

/// How many items of one node are handled before the next node has its turn.
const SHARE: usize = 64;

pub(crate) struct Dispatcher<N> {
    state: Mutex<State<N>>,
    ready: Condvar,
}

struct State<N> {
    /// The nodes whose inboxes have items. Each node is in it at most once.
    queue: VecDeque<Arc<N>>,
    exit: bool,
}

impl<N: Driven> Dispatcher<N> {
    pub(super) fn new() -> Dispatcher<N> {
        Dispatcher { state: Mutex::new(State { queue: VecDeque::new(), exit: false }), ready: Condvar::new() }
    }

    /// Queues a node whose inbox has items, unless it is queued already.
    pub(crate) fn post(&self, node: &Arc<N>) {
        if !node.io().posted.swap(true, SeqCst) {
            self.push(node.clone());
        }
    }

    fn push(&self, node: Arc<N>) {
        {
            let mut state = self.state.lock();
            if state.exit {
                return;
            }
            state.queue.push_back(node);
        }
        self.ready.notify_one();
    }

    pub(crate) fn exit(&self) {
        let mut state = self.state.lock();
        state.exit = true;
        state.queue.clear();
        self.ready.notify_one();
    }

    pub(super) fn run(&self, handoff: &Handoff<N>) {
        // A forked child has no such thread.
        while let Ok(Some(node)) = handoff.attend(Awaited::Callbacks, None, |_| self.look(), || self.next()) {
            node.io().posted.store(false, SeqCst);
            if node.run_callbacks(SHARE) {
                self.post(&node);
            }
        }
    }

    /// Sleeps until a node is queued. `None`: the thread must end.
    fn next(&self) -> Option<Arc<N>> {
        let mut state = self.state.lock();
        loop {
            match state.look() {
                Some(next) => return next,
                None => self.ready.wait(&mut state),
            }
        }
    }

    fn look(&self) -> Option<Option<Arc<N>>> {
        self.state.lock().look()
    }
}

impl<N> State<N> {
    fn look(&mut self) -> Option<Option<Arc<N>>> {
        if self.exit { Some(None) } else { self.queue.pop_front().map(Some) }
    }
}
