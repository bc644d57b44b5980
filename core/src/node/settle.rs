//! Waiting until a node knows its cluster, and the reason if other members refuse the node.

use std::sync::Arc;

use crossbeam_channel::{RecvTimeoutError, bounded};

use super::{Live, Node, Shared, Wake, receive};
use crate::types::{NodeState, Wait};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;

impl Node {
    /// Returns when this node's first view of the cluster is complete, which is also the moment of the SETTLED event;
    /// at once if it is complete already. A node whose seeds do not answer settles alone, after `join_timeout`: check
    /// [`Node::members`], and the WARNING event that names the seeds.
    ///
    /// - `E_REFUSED`: other members refused this node, and the text gives the reason ([`Node::refusal`]). The node goes
    ///   on trying.
    /// - `E_TIMEOUT`: the view is not complete yet.
    /// - `E_CANCELED`: the node left or was stopped in the meantime. `E_STATE`: it had not started, or had left
    ///   already.
    pub fn settled(&self, wait: Wait) -> Result<()> {
        self.shared().settled(wait)
    }

    /// The reason that the last refusing member gave: the name of this node is in use, its `app_version` is too low,
    /// its `membership` differs, or the application there refused it (`on_join`). `None` if no member refused this
    /// node, or if a member has let it in since. If a wait for members times out, report this reason instead of the
    /// timeout, because more time would not help.
    pub fn refusal(&self) -> Result<Option<String>> {
        let shared = self.shared();
        shared.check()?;
        Ok(shared.refusal())
    }

    /// Removes a member that is dead or has left from the list of the whole cluster now, instead of after `forget_dead`
    /// or `forget_left`. Every member gets a FORGOTTEN event. The name can join again: a new run of it is listed as
    /// usual, and so is the old run if it was alive after all. With `membership = partial` only this node's list
    /// changes, since each member has its own.
    ///
    /// The member also leaves all replica sets. If it is not listed, as after a restart of this node, it leaves those of the
    /// collections and logs that this node has open.
    ///
    /// `E_NOT_FOUND` if the name is neither listed nor in such a set; `E_STATE` if the member is alive or suspect.
    pub fn forget(&self, member: &str) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        let is_replica = || NodeName::new(member).is_ok_and(|name| shared.forget_replica(&name));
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

    fn settled(self: &Arc<Self>, wait: Wait) -> Result<()> {
        self.check()?;
        if self.state() != NodeState::Running {
            return Err(self.why_not());
        }
        let deadline = wait.deadline();
        let (tell, told) = bounded(1);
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
        match receive(&told, deadline) {
            Ok(answer) => answer,
            Err(RecvTimeoutError::Disconnected) => Err(self.interrupted()),
            Err(RecvTimeoutError::Timeout) => {
                self.peek(|live| live.settlers.remove(&id));
                // The answer may have arrived just now. A refusal by one seed is not final, because another seed may
                // let the node in; but it is the best explanation so far.
                told.try_recv().unwrap_or_else(|_| {
                    Err(match self.refusal() {
                        Some(text) => Error::new(Code::Refused, text),
                        None => {
                            Error::new(Code::Timeout, "the first view is not complete yet; the node goes on joining")
                        }
                    })
                })
            }
        }
    }

    fn refusal(self: &Arc<Self>) -> Option<String> {
        self.peek(|live| live.engine.refusal().map(String::from)).flatten()
    }
}
