//! Guards for application work that depends on this node's claims, and must finish before `leave` releases them.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crossbeam_channel::bounded;

use super::super::{Live, Node, Shared, receive};
use bruit_proto::error::Result;

/// How long `stop` waits for work under a lock, so that a handler that is just returning does not cost the next holder a lease.
/// It cannot wait for long: the handler may be blocked in a call that only the stop interrupts. Chosen.
const LAST_MOMENT: Duration = Duration::from_millis(250);

/// A guard that makes [`Node::leave`] keep this node's claims valid. Created by [`Node::begin_work`].
#[must_use = "the work ends when this is dropped"]
pub struct Work(Weak<Shared>);

impl Node {
    /// Marks the start of work that depends on this node's locks. The work ends when you drop the guard.
    ///
    /// [`Node::leave`] waits for it, as for a running handler. If `leave` times out or the node is stopped, the claims
    /// are invalidated but not released: other members acquire them when the lease expires.
    pub fn begin_work(&self) -> Result<Work> {
        self.shared().begin_work()
    }
}

impl Shared {
    pub(in super::super) fn begin_work(self: &Arc<Self>) -> Result<Work> {
        self.check()?;
        self.peek(|live| live.engine.begin_work()).ok_or_else(|| self.why_not())?;
        Ok(Work(Arc::downgrade(self)))
    }

    /// Keeps the claims from being released until the callbacks that are running have returned, the caller's included.
    pub(in super::super) fn work_while_callbacks_run(self: &Arc<Self>) {
        if let Ok(work) = self.begin_work() {
            self.callbacks.keep_while_busy(Box::new(work));
        }
    }

    /// Before a stop: gives work under a lock a moment to end.
    pub(in super::super) fn await_work(self: &Arc<Self>, deadline: Option<Instant>) {
        let until = deadline.into_iter().fold(Instant::now() + LAST_MOMENT, Instant::min);
        loop {
            let (tell, told) = bounded(1);
            let listen =
                |live: &mut Live| live.engine.is_working_under_claims().then(|| live.agreements.stoppers.push(tell));
            if self.peek(listen).flatten().is_none() || receive(&told, Some(until)).is_err() {
                return;
            }
        }
    }
}

impl Work {
    /// Invalidates the node's claims immediately; other members acquire them when the lease expires. Call it before
    /// calling [`Node::leave`] from within the work, or `leave` waits for this guard until it times out.
    pub fn abandon_claims(&self) {
        if let Some(node) = self.0.upgrade().filter(|node| !node.is_elsewhere()) {
            // An error says that the node has stopped.
            let _ = node.call(|live, out, now| live.engine.abandon_claims(now, out));
        }
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        if let Some(node) = self.0.upgrade().filter(|node| !node.is_elsewhere()) {
            // An error says that the node has stopped.
            let stoppers = node.call(|live, out, now| {
                live.engine.end_work(now, out);
                std::mem::take(&mut live.agreements.stoppers)
            });
            stoppers.into_iter().flatten().for_each(|stopper| _ = stopper.try_send(()));
        }
    }
}

impl std::fmt::Debug for Work {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Work")
    }
}
