//! Waiting for the initial view, reporting why a node was rejected, and forgetting members.

use std::sync::Arc;

use crossbeam_channel::RecvTimeoutError;

use super::{Live, Node, Shared, Wake};
use crate::delivery::oneshot;
use crate::delivery::task::block_on;
use crate::types::{NodeState, Wait};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;

impl Node {
    /// Waits until this node's initial view of the cluster is complete, which the SETTLED event also reports.
    ///
    /// A node whose seeds do not respond settles alone after `join_timeout`: check [`Node::members`], and the WARNING
    /// event that names the seeds.
    ///
    /// # Errors
    ///
    /// - `E_REFUSED`: members rejected this node (see [`Node::refusal`]). It keeps retrying.
    /// - `E_TIMEOUT`: the view is not complete yet.
    /// - `E_CANCELED`: the node left or was stopped during the call.
    /// - `E_STATE`: the node has not started, or has already left.
    pub fn settled(&self, wait: Wait) -> Result<()> {
        block_on(self.settled_task(wait))
    }

    #[doc(hidden)]
    pub async fn settled_task(&self, wait: Wait) -> Result<()> {
        self.shared().settled(wait).await
    }

    /// Returns why this node was last rejected: its name is in use, its `app_version` is too low, its `membership`
    /// differs, or an `on_join` handler rejected it. Returns `None` if it was never rejected, or has been admitted
    /// since.
    ///
    /// If a wait for members times out, report this reason instead of the timeout: waiting longer would not help.
    pub fn refusal(&self) -> Result<Option<String>> {
        let shared = self.shared();
        shared.check()?;
        Ok(shared.refusal())
    }

    /// Removes a dead or departed member from every member table now, instead of after `forget_dead` or `forget_left`.
    /// Every member gets a FORGOTTEN event. The name can rejoin, as a new run or as the old one if it was alive after
    /// all. With `membership = partial`, only this node's table changes.
    ///
    /// The member is also removed from all replica sets. If it is not listed, for example after this node restarted, it
    /// is removed from those of the collections and logs that this node has open.
    ///
    /// Returns `E_NOT_FOUND` if the name is neither listed nor in such a set, and `E_STATE` if the member is alive or
    /// suspect.
    pub fn forget(&self, member: &str) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        let is_replica = || NodeName::new(member).is_ok_and(|name| shared.replicas.forget(shared, &name));
        match shared.call(|live, out, now| live.engine.forget(now, member, out))? {
            Err(e) if e.code == Code::NotFound && is_replica() => Ok(()),
            // A replica that has not learned its set may be waiting for this member too.
            Ok(()) => {
                is_replica();
                Ok(())
            }
            refused => refused,
        }
    }
}

impl Shared {
    /// Called in each turn: finds the threads whose wait for the first view is over. They are woken after the lock.
    pub(super) fn wake_settlers(&self, live: &mut Live, wakes: &mut Vec<Wake>) {
        if live.settlers.is_empty() {
            return;
        }
        if let Some(answer) = live.engine.settled() {
            let waiters = std::mem::take(&mut live.settlers).into_values();
            wakes.extend(waiters.map(|waiter| Wake::Settled(waiter, answer.clone())));
        }
    }

    async fn settled(self: &Arc<Self>, wait: Wait) -> Result<()> {
        self.check()?;
        if self.state() != NodeState::Running {
            return Err(self.why_not());
        }
        let deadline = wait.deadline();
        let (tell, told) = oneshot::channel();
        // Under the engine's lock, so that the state cannot change between the check and the wait.
        let begun = self.peek(|live| match live.engine.settled() {
            Some(answer) => Err(answer),
            None => {
                let id = live.settlers.last_key_value().map_or(0, |(last, _)| last + 1);
                live.settlers.insert(id, tell);
                Ok(id)
            }
        });
        let id = match begun.ok_or_else(|| self.why_not())? {
            Ok(id) => id,
            Err(answer) => return answer,
        };
        match told.receive(deadline).await {
            Ok(answer) => answer,
            Err(RecvTimeoutError::Disconnected) => Err(self.interrupted()),
            Err(RecvTimeoutError::Timeout) => {
                self.peek(|live| live.settlers.remove(&id));
                // The answer may have arrived just now. A refusal by one seed is not final, because another seed may
                // let the node in; but it is the best explanation so far.
                told.try_receive().unwrap_or_else(|| {
                    Err(match self.refusal() {
                        Some(text) => Error::new(Code::Refused, text),
                        None => Error::new(
                            Code::Timeout,
                            "the first view is not complete yet; the node keeps trying to join",
                        ),
                    })
                })
            }
        }
    }

    fn refusal(self: &Arc<Self>) -> Option<String> {
        self.peek(|live| live.engine.refusal().map(String::from)).flatten()
    }
}
