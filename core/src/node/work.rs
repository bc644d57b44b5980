//! Guards for application work that depends on this node's claims, and must finish before `leave` releases them.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use super::{Live, Shared};
use crate::delivery::oneshot;
use bruit_os::clock;
use bruit_proto::error::Result;

/// How long `stop` waits for work under a lock, so that a handler that is just returning does not cost the next holder
/// a lease. It cannot wait for long: the handler may be blocked in a call that only the stop interrupts. Not derived.
const STOP_GRACE: Duration = Duration::from_millis(250);

/// A guard that makes [`Node::leave`](crate::Node::leave) keep this node's claims valid. Created by
/// [`Node::begin_work`](crate::Node::begin_work).
#[must_use = "the work ends when this is dropped"]
pub struct Work(Weak<Shared>);

impl Shared {
    pub fn begin_work(self: &Arc<Self>) -> Result<Work> {
        self.check()?;
        self.peek(|live| live.engine.begin_work()).ok_or_else(|| self.state_error())?;
        Ok(Work(Arc::downgrade(self)))
    }

    /// Keeps the claims from being released until the callbacks that are running have returned, the caller's included.
    pub(super) fn work_while_callbacks_run(self: &Arc<Self>) {
        if let Ok(work) = self.begin_work() {
            self.delivery.callbacks.keep_while_busy(Box::new(work));
        }
    }

    /// Gives work under a claim a moment to finish before a stop.
    pub(super) fn await_work(self: &Arc<Self>, deadline: Option<Instant>) {
        let until = deadline.into_iter().fold(clock::instant() + STOP_GRACE, Instant::min);
        loop {
            let (tx, rx) = oneshot::channel();
            let listen = |live: &mut Live| {
                live.engine.is_working_under_claims().then(|| live.pending.agreements.add_stopper(tx))
            };
            if self.peek(listen).flatten().is_none() || rx.block(Some(until)).is_err() {
                return;
            }
        }
    }
}

impl Work {
    /// Invalidates the node's claims immediately; other members acquire them when the lease expires. Call it before
    /// calling [`Node::leave`](crate::Node::leave) from within the work, or `leave` waits for this guard until it times
    /// out.
    pub fn abandon_claims(&self) {
        if let Some(node) = self.0.upgrade().filter(|node| !node.is_forked()) {
            // An error means that the node has stopped.
            let _ = node.call(|live, out, now| live.engine.abandon_claims(now, out));
        }
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        if let Some(node) = self.0.upgrade().filter(|node| !node.is_forked()) {
            // An error means that the node has stopped.
            let stoppers = node.call(|live, out, now| {
                live.engine.end_work(now, out);
                live.pending.agreements.take_stoppers()
            });
            stoppers.into_iter().flatten().for_each(|stopper| stopper.send(()));
        }
    }
}

impl std::fmt::Debug for Work {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Work")
    }
}
