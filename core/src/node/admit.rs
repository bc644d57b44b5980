//! Handlers that accept or refuse joining nodes: how a joiner gets to the application's handlers, and the verdict back
//! to the engine.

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
    /// Registers a handler that decides who may join through this node. `Err` refuses the joiner, with a reason. The
    /// joiner's `join` and `settled` then return `E_REFUSED` with that text (its first 88 bytes), and the joiner has a
    /// WARNING event with it. An empty reason reads "refused by the application". If there are several handlers, all
    /// have to accept. A handler that panics refuses.
    ///
    /// - A joiner is a run that this node does not list. A member that returns after a disconnection or a partition is
    ///   not a joiner; a restarted member is.
    /// - A node that joins through a member without such a handler is listed here, too: register a handler on every
    ///   member that is a seed of others. The same holds for `app_version_min`.
    /// - The handler may be called several times for one joiner, because a refused joiner tries again from time to
    ///   time.
    /// - With `membership = partial` the handler is called again for a member that looks for further neighbours through
    ///   this node.
    ///
    /// The handler runs where other handlers run, before queued events. At most 256 joiners wait for it. A joiner that
    /// has no verdict within its `join_timeout` tries again by itself, and is let in then if the verdict was yes.
    /// [`Node::unsubscribe`] removes the handler; joiners that wait at that moment are let in.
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
