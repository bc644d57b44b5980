//! Admission handlers: passes each join request to the application, and its verdict back to the engine.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::*};

use super::{Node, Shared, Wake};
use crate::delivery::callbacks::{JoinFn, Pass};
use crate::types::NodeState;
use bruit_os::lock::Mutex;
use bruit_proto::error::Result;
use bruit_proto::outbox::Outbox;
use bruit_proto::view::Member;

impl Node {
    /// Registers an admission handler, which decides whether a node may join through this one.
    ///
    /// Return `Err(reason)` to reject the joiner. Its `join` and `settled` then return `E_REFUSED` with the first 88
    /// bytes of the reason, and it gets a WARNING event. An empty reason becomes "refused by the application". All
    /// handlers must accept, and a panic counts as a rejection.
    ///
    /// - A joiner is a run that this node does not list. A restarted member is a joiner; one that returns from a
    ///   disconnection or a partition is not.
    /// - A node that joins through a member without a handler is listed here too, so register one on every seed. The
    ///   same applies to `app_version_min`.
    /// - A rejected joiner retries periodically, so the handler may see it more than once.
    /// - With `membership = partial`, the handler also runs when a member looks for more neighbours through this node.
    ///
    /// The handler runs with the other handlers, ahead of queued events. At most 256 joiners wait for it. A joiner that
    /// gets no verdict within its `join_timeout` retries, and is admitted then if it was accepted.
    /// [`Node::unsubscribe`] removes the handler and admits the joiners that are waiting.
    pub fn on_join(&self, f: JoinFn) -> Result<u64> {
        self.shared().on_join(f)
    }
}

/// Joiners that wait for a handler. The engine limits their number.
#[derive(Default)]
pub(super) struct Joiners {
    waiting: Mutex<VecDeque<Arc<Member>>>,
    /// Asked before each message, so it needs no lock.
    are_any: AtomicBool,
}

impl Joiners {
    fn add(&self, new: impl Iterator<Item = Arc<Member>>) {
        let mut waiting = self.waiting.lock();
        waiting.extend(new);
        self.are_any.store(!waiting.is_empty(), Release);
    }

    fn are_any(&self) -> bool {
        self.are_any.load(Acquire)
    }

    fn next(&self) -> Option<Arc<Member>> {
        let mut waiting = self.waiting.lock();
        let next = waiting.pop_front();
        self.are_any.store(!waiting.is_empty(), Release);
        next
    }
}

impl Shared {
    fn on_join(self: &Arc<Self>, f: JoinFn) -> Result<u64> {
        self.check()?;
        if self.state() == NodeState::Failed {
            return Err(self.why_not());
        }
        let id = self.callbacks.judge_joiners(f).ok_or_else(|| self.why_not())?;
        self.ready_to_call().inspect_err(|_| _ = self.callbacks.remove(id))?;
        self.update_validation();
        Ok(id)
    }

    /// Called under the engine's lock. The handlers run after the lock is released.
    pub(super) fn queue_joiners(&self, out: &mut Outbox, wakes: &mut Vec<Wake>) {
        if !out.joiners.is_empty() {
            self.joiners.add(out.joiners.drain(..));
            wakes.push(Wake::Judges);
        }
    }

    /// Has the handlers called, because joiners wait for a verdict.
    pub(super) fn call_judges(self: &Arc<Self>) {
        if self.is_manual {
            return self.poke_reader();
        }
        self.with_threads(|threads| threads.post(self));
    }

    /// Called on the thread that runs handlers.
    pub(super) fn judge_joiners(self: &Arc<Self>, pass: &Pass<'_>) {
        while self.joiners.are_any()
            && pass.is_open()
            && let Some(joiner) = self.joiners.next()
        {
            let verdict = pass.judge_joiner(&joiner, |text| self.handler_panicked("JOIN", &text));
            // An error here means that the node has ended.
            let _ = self.call(|live, out, now| {
                live.engine.judged_joiner(now, joiner.run, verdict.as_ref().copied().map_err(String::as_str), out);
            });
        }
    }
}
