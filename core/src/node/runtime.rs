//! What nodes can share: a pair of threads, and a pool of outboxes for API calls.

use std::sync::Arc;

use super::Shared;
use bruit_os::fork::Born;
use bruit_os::lock::Mutex;
use bruit_proto::error::{Error, Result};
use bruit_proto::outbox::Outbox;

pub(super) type Threads = crate::net::threads::Threads<Shared>;

/// How many outboxes the pool keeps for application calls. If more threads call at once, further outboxes are created.
const OUTBOXES: usize = 4;

/// A pair of threads that nodes can share: one for sockets and timers, and one for callbacks.
#[derive(Clone)]
pub struct Runtime(Arc<Handle>);

struct Handle(Option<Arc<Inner>>);

/// The runtime's state. It outlives the `Runtime` handles as long as a node uses it.
pub(crate) struct Inner {
    born: Born,
    state: Mutex<State>,
    #[expect(clippy::vec_box, reason = "an outbox is large, and each call moves one")]
    outboxes: Mutex<Vec<Box<Outbox>>>,
}

struct State {
    /// True as long as a `Runtime` handle exists.
    open: bool,
    /// Nodes that have started and not stopped yet.
    nodes: usize,
    threads: Option<Arc<Threads>>,
}

impl Runtime {
    /// Creates a runtime. Its threads start with the first node, and exit once the last node has stopped and the last
    /// `Runtime` handle is dropped.
    pub fn new() -> Result<Runtime> {
        Ok(Runtime(Arc::new(Handle(Some(Arc::new(Inner::new(true)))))))
    }

    pub(crate) fn inner(&self) -> Arc<Inner> {
        self.0.0.clone().expect("taken in drop only")
    }
}

impl std::fmt::Debug for Runtime {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Runtime")
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        let inner = self.0.take();
        if inner.as_ref().is_some_and(|inner| inner.is_forked()) {
            // A forked child must not touch anything that the parent's threads may have locked.
            std::mem::forget(inner);
        } else if let Some(inner) = inner {
            inner.close();
        }
    }
}

impl Inner {
    pub(crate) fn new(open: bool) -> Inner {
        Inner {
            born: Born::default(),
            state: Mutex::new(State { open, nodes: 0, threads: None }),
            outboxes: Mutex::new(Vec::new()),
        }
    }

    /// True in a forked child: the threads belong to the parent process.
    pub(crate) fn is_forked(&self) -> bool {
        self.born.elsewhere()
    }

    /// Registers one more node, and returns the threads. [`Inner::leave`] has to follow when the node stops.
    pub(crate) fn enter(&self) -> Result<Arc<Threads>> {
        let mut state = self.state.lock();
        let threads = match &state.threads {
            Some(threads) => threads.clone(),
            None => {
                let threads = Threads::start().map_err(|e| Error::io("cannot start a thread", &e))?;
                self.born.here();
                state.threads.insert(threads).clone()
            }
        };
        state.nodes += 1;
        Ok(threads)
    }

    /// Removes a node. For the last one it tells the threads to end, and returns them, so that the caller can wait for
    /// them.
    pub(crate) fn leave(&self) -> Option<Arc<Threads>> {
        let mut state = self.state.lock();
        state.nodes -= 1;
        state.end_unused()
    }

    fn close(&self) {
        let mut state = self.state.lock();
        state.open = false;
        state.end_unused();
    }

    pub(crate) fn outbox(&self, datagram_max: usize) -> Box<Outbox> {
        let mut out = self.outboxes.lock().pop().unwrap_or_else(|| Box::new(Outbox::new(datagram_max)));
        out.set_datagram_max(datagram_max);
        out
    }

    pub(crate) fn put_back(&self, mut out: Box<Outbox>) {
        out.clear();
        let mut outboxes = self.outboxes.lock();
        if outboxes.len() < OUTBOXES {
            // Only concurrent calls reach below the top, and the next ones may be hours away.
            if let Some(covered) = outboxes.last_mut() {
                covered.release_large_buffers();
            }
            outboxes.push(out);
        }
    }
}

impl State {
    fn end_unused(&mut self) -> Option<Arc<Threads>> {
        if self.open || self.nodes > 0 {
            return None;
        }
        let threads = self.threads.take()?;
        threads.exit();
        Some(threads)
    }
}
