//! The Raft voters behind locks, elections and agreed keys, and their reconfiguration.

use std::time::Instant as Clock;

use super::operation::{await_decision, submit};
use crate::delivery::oneshot;
use crate::delivery::task::block_on;
use crate::node::{Live, Node};
use crate::types::{NodeState, Wait};
use bruit_os::clock;
use bruit_proto::consensus::calls::errors::{operation_timed_out, refused};
use bruit_proto::engine::Engine;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;
use bruit_proto::view::MemberState;
use bruit_proto::wire::agreement::Answer;
use bruit_proto::wire::quorum::Roster;

impl Node {
    /// Returns whether this node is an active Raft voter. A restarted voter becomes active once the others have
    /// readmitted it and sent it their state. In a rolling restart, wait for this before restarting the next voter.
    pub fn is_ready_voter(&self) -> Result<bool> {
        let shared = self.shared();
        shared.check()?;
        shared.peek(|live| live.engine.is_ready_voter()).ok_or_else(|| shared.state_error())
    }

    /// Returns the Raft voters known to this node: those in the `quorum` option, or those last set with
    /// [`Node::set_voters`].
    pub fn voters(&self) -> Result<Vec<NodeName>> {
        let shared = self.shared();
        shared.check()?;
        shared.optional.require(bruit_proto::engine::CONSENSUS)?;
        shared.peek(|live| live.engine.roster().seats.clone()).ok_or_else(|| shared.state_error())
    }

    /// Fails with `E_NO_QUORUM` if no majority has answered lately, and too many voters are listed as dead or departed.
    ///
    /// Neither is enough alone: a node that has just started has had no answer, and a verdict can be wrong.
    #[doc(hidden)]
    pub fn check_quorum(&self) -> Result<()> {
        let (shared, now) = (self.shared(), clock::now());
        shared.check()?;
        let is_lost = |Live { engine, .. }: &mut Live| {
            if engine.reaches_quorum(now.mono) {
                return false;
            }
            let (view, voters) = (engine.view(now), &engine.roster().seats);
            let down = voters
                .iter()
                .filter(|name| view.find(name).is_some_and(|voter| voter.state > MemberState::Suspect))
                .count();
            down > 0 && 2 * down >= voters.len() && engine.lacks_quorum(now.mono)
        };
        if shared.state() == NodeState::Running && shared.peek(is_lost) == Some(true) {
            let text =
                "no majority of the voters (quorum) is reachable: too many are dead or have left; nothing changed";
            return Err(Error::new(Code::NoQuorum, text));
        }
        Ok(())
    }

    /// Replaces the Raft voters, preserving locks and keys. Returns once the new voters have caught up and commit
    /// without the old ones.
    ///
    /// Restarted members learn the voters from their peers. Update the `quorum` option anyway, in case all members
    /// restart at once.
    ///
    /// # Errors
    ///
    /// - `E_INVALID`: there are not 1 to 9 distinct names. Nothing changed.
    /// - `E_NOT_FOUND`: a new voter is not a live member. Nothing changed.
    /// - `E_STATE`: there are no voters yet. Nothing changed.
    /// - `E_NO_QUORUM`, `E_TIMEOUT`: the change may still commit.
    /// - `E_CHANGED`: the voters lost their majority during the call, and the change was lost with it.
    pub fn set_voters(&self, names: &[&str], wait: Wait) -> Result<()> {
        block_on(self.set_voters_task(names, wait))
    }

    #[doc(hidden)]
    pub async fn set_voters_task(&self, names: &[&str], wait: Wait) -> Result<()> {
        let until = wait.deadline();
        let answer =
            submit(self.shared(), wait, |engine, now, out| engine.set_voters(now, names, out).map(Some)).await?;
        let change = match answer {
            None => return Ok(()),
            Some(Answer::Written(change)) => change,
            Some(answer) => return Err(refused(answer)),
        };
        let before = change >> 32;
        self.await_roster(until, |engine| match engine.roster().change >= change {
            true => Some(Ok(())),
            false if u64::from(engine.roster().group.number) > before => {
                let text = "the voters lost their majority during the call, and the change was lost; retry it";
                Some(Err(Error::new(Code::Changed, text)))
            }
            false => None,
        })
        .await
        .map_err(|error| match error.code {
            Code::Timeout | Code::NoQuorum => {
                let text = "the change of the voters is pending: it completes once all new voters have caught up and a majority is \
                            reachable. Run `bruit doctor`, or cancel it by setting the present voters again";
                Error::new(error.code, text)
            }
            _ => error,
        })
    }

    /// Disaster recovery: forms a new Raft group from these voters, which must include this node, after a majority of
    /// the old ones is permanently lost. It also bootstraps the first group if no option names voters.
    ///
    /// Keys that a new voter still has are kept and marked as old. All locks are lost, and none is granted for one
    /// lease.
    ///
    /// **Make sure that the old voters are down.** If they are only partitioned from this node, both groups grant locks
    /// until they meet (split brain). Only fencing tokens protect you then: the new group's are higher.
    ///
    /// The call first polls the old voters for about two seconds. With `Wait::Now`, a later rejection is reported as a
    /// WARNING.
    ///
    /// # Errors
    ///
    /// - `E_STATE`: a majority of the voters responded, so use [`Node::set_voters`]. Nothing changed.
    /// - `E_INVALID`, `E_NOT_FOUND`: as for `set_voters`; also `E_INVALID` if this node is not named. Nothing changed.
    /// - `E_TIMEOUT`, `E_NO_QUORUM`: not all new voters have agreed. They may still do so within a minute, unless a
    ///   working majority appears first.
    pub fn reset_voters(&self, names: &[&str], wait: Wait) -> Result<()> {
        block_on(self.reset_voters_task(names, wait))
    }

    #[doc(hidden)]
    pub async fn reset_voters_task(&self, names: &[&str], wait: Wait) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        let until = wait.deadline();
        let before = shared.call(|live, out, now| {
            let before = live.engine.roster().group;
            live.engine.reset_voters(now, names, out).map(|()| before)
        })??;
        if wait == Wait::Now {
            return Ok(());
        }
        let done = self
            .await_roster(until, |engine| {
                let Roster { group, seats, .. } = engine.roster();
                let is_done =
                    *group != before && seats.len() == names.len() && seats.iter().all(|s| names.contains(&&**s));
                engine.reset_refusal().map(Err).or(is_done.then_some(Ok(())))
            })
            .await;
        let refusal = |live: &mut Live| {
            live.engine.end_reset_wait();
            live.engine.reset_refusal()
        };
        done.map_err(|late| shared.peek(refusal).flatten().unwrap_or(late))
    }

    /// Waits until `result` returns a value. It runs again after each change of the voters.
    async fn await_roster(&self, until: Option<Clock>, result: impl Fn(&Engine) -> Option<Result<()>>) -> Result<()> {
        let shared = self.shared();
        loop {
            let (tx, rx) = oneshot::channel();
            let look = |live: &mut Live| {
                let done = result(&live.engine);
                if done.is_none() {
                    live.pending.agreements.add_voter_waiter(tx);
                }
                done
            };
            if let Some(done) = shared.peek(look).ok_or_else(|| shared.state_error())? {
                return done;
            }
            let changed = await_decision(shared, rx, until, operation_timed_out).await;
            shared.peek(|live| live.pending.agreements.prune_voter_waiters());
            changed?;
        }
    }
}
