//! Claims on agreed keys: locks, semaphore permits and leaderships.

use std::borrow::Borrow;
use std::sync::Arc;
use std::time::Duration;

use super::operation::submit;
use super::{AgreedKeys, LockDelay, millis};
use crate::delivery::notifier::Notifier;
use crate::delivery::task::timeout;
use crate::delivery::watch::WatchQueue;
use crate::node::handle::InternalHandle;
use crate::node::work::Work;
use crate::node::{Live, Node, Shared};
use crate::pending::agreements::Claimant;
use crate::types::Wait;
use bruit_os::clock;
use bruit_proto::consensus::calls::claims::{ClaimState, OnExpiry};
use bruit_proto::consensus::calls::errors::refused;
use bruit_proto::engine::Claim;
use bruit_proto::error::Result;
use bruit_proto::outbox::{Agreed, Completion};
use bruit_proto::wire::agreement::{Answer, Bytes};

/// How long a try-lock waits for the voters to respond, in edition 1.
const TRY_LOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// The same in edition 2, in Raft heartbeats. It is the shortest election timeout, which a working leader stays within.
const TRY_LOCK_HEARTBEATS: u32 = 5;

/// A held or pending lock, semaphore permit or leadership, backed by a lease. Dropping it releases it.
pub struct Claimed {
    pub(super) node: Arc<Shared>,
    pub(super) state: Arc<ClaimState>,
    notifier: Arc<Notifier>,
}

/// Returns a fencing token as 20 decimal digits with leading zeros. These strings sort like the tokens, and parse back
/// to them.
///
/// Tokens exceed 2^53, so Lua, JavaScript and many JSON parsers round neighbours to the same number. Give those the text.
pub fn fence_text(fence: u64) -> String {
    format!("{fence:020}")
}

impl Node {
    /// Marks the start of work that depends on this node's locks. The work ends when you drop the guard.
    ///
    /// [`Node::leave`] waits for it, as for a running handler. If `leave` times out or the node is stopped, the claims
    /// are invalidated but not released: other members acquire them when the lease expires.
    pub fn begin_work(&self) -> Result<Work> {
        self.shared().begin_work()
    }
}

impl AgreedKeys {
    /// Returns a handle whose locks, semaphores and elections have a lock delay. If this node exits or loses its lease
    /// while it holds one, nobody gets it for that long, so that requests in flight to a resource without fencing can
    /// drain. A release has no delay.
    pub fn with_lock_delay(&self, delay: Duration) -> AgreedKeys {
        AgreedKeys(self.0.clone(), LockDelay { ms: millis(delay) })
    }

    /// Claims a key without blocking. [`Claimed::wait`] waits for the grant.
    ///
    /// Can fail with `E_STATE`, `E_TOO_BIG`, `E_LIMIT` or `E_UNSUPPORTED`.
    pub fn claim(&self, key: &[u8], how: Claim) -> Result<Claimed> {
        self.claim_for(key, how, None)
    }

    /// Like [`AgreedKeys::claim`], and notifies `queue` when the claim is granted or ends.
    pub(super) fn claim_for(&self, key: &[u8], how: Claim, queue: Option<Arc<WatchQueue>>) -> Result<Claimed> {
        Claimed::new(&self.0.node, self.key(key), how, self.1.ms, queue)
    }

    /// Acquires a lock. Waiters acquire it in FIFO order.
    ///
    /// # Errors
    ///
    /// A failed call leaves no claim behind.
    ///
    /// - `E_TIMEOUT`: the lock was still held when `wait` expired.
    /// - `E_BUSY`: with `Wait::Now`, the lock is held, or a new Raft group is waiting out one lease.
    /// - `E_NO_QUORUM`: too few voters are reachable.
    pub fn lock(&self, key: &[u8], wait: Wait) -> Result<Claimed> {
        let waits = wait != Wait::Now;
        // Even a try-lock needs a round trip to the voters.
        let wait = if waits { wait } else { Wait::For(self.try_lock_timeout()?) };
        let claimed = self.claim(key, Claim { waits, ..Claim::default() })?;
        claimed.wait(wait)?;
        Ok(claimed)
    }

    /// How long a try-lock gives the voters. In edition 2, `E_NO_QUORUM` if they are known to be down.
    #[doc(hidden)]
    pub fn try_lock_timeout(&self) -> Result<Duration> {
        self.node().check()?;
        let config = self.node().config.lock().clone();
        if !config.behaviour().never_blocks_at_zero {
            return Ok(TRY_LOCK_TIMEOUT);
        }
        InternalHandle::new(self.node()).check_quorum()?;
        Ok(config.quorum_heartbeat * TRY_LOCK_HEARTBEATS)
    }

    /// Async form of [`AgreedKeys::lock`], for any executor. The claim is submitted immediately, and errors surface
    /// when you await the future.
    ///
    /// The future waits indefinitely, also without a quorum, so use your executor's timeout. Dropping it withdraws the
    /// claim, or releases the lock if it has just been granted.
    ///
    /// ```no_run
    /// # async fn f(node: bruit_core::Node) -> bruit_proto::Result<()> {
    /// let lock = node.agreed("jobs")?.lock_async(b"nightly").await?;
    /// println!("fencing token {}", lock.check()?);
    /// # Ok(()) }
    /// ```
    pub fn lock_async(&self, key: &[u8]) -> impl Future<Output = Result<Claimed>> + Send + use<> {
        let claimed = self.claim(key, Claim { waits: true, ..Claim::default() });
        async move {
            let claimed = claimed?;
            claimed.wait_async().await?;
            Ok(claimed)
        }
    }
}

impl Claimed {
    pub(super) fn new(
        node: &Arc<Shared>,
        key: Bytes,
        how: Claim,
        delay_ms: u64,
        queue: Option<Arc<WatchQueue>>,
    ) -> Result<Claimed> {
        node.check()?;
        let notifier = Arc::new(node.notifier());
        let (state, is_marked) = node.call(|live, out, now| {
            let id = live.engine.claim_with_delay(now, &key, how, delay_ms, out)?;
            let state = live.pending.agreements.claims.add(id, key, Claimant { notifier: notifier.clone(), queue });
            Ok((state, live.sockets.marker.get().is_some()))
        })??;
        if !is_marked {
            node.mark_process();
        }
        Ok(Claimed { node: node.clone(), state, notifier })
    }

    /// Returns the fencing token if the claim is not known to be lost and its lease is valid by this node's clock. The
    /// check is local and cheap.
    ///
    /// A process can pause at any time, including right after this call. To be safe, the protected resource must reject
    /// tokens lower than the highest that it has seen.
    ///
    /// # Errors
    ///
    /// - `E_LOST`: the claim has ended.
    /// - `E_BUSY`: the claim is still pending, or a handover is undecided.
    pub fn check(&self) -> Result<u64> {
        self.check_with(OnExpiry::Recover)
    }

    #[doc(hidden)]
    pub fn check_with(&self, on_expiry: OnExpiry<'_>) -> Result<u64> {
        self.state.check(clock::mono(), on_expiry)
    }

    /// Like [`Claimed::check`], but releases the claim if its lease has expired.
    #[doc(hidden)]
    pub fn check_or_forfeit(&self) -> Result<u64> {
        self.node.check()?;
        self.check_with(OnExpiry::Forfeit(&|| {
            // An error means that the node has stopped.
            let _ = self.node.call(|live, out, now| {
                live.engine.release(now, self.state.id, out);
                out.completions.push(Completion::Agreed(Agreed::Lost { claim: self.state.id }));
            });
        }))
    }

    /// Returns whether a try-lock failed because the voters grant nothing yet. The key may well be free.
    #[doc(hidden)]
    pub fn is_premature(&self) -> bool {
        self.state.is_premature()
    }

    /// Awaits the end of the claim.
    pub(super) async fn ended(&self) {
        let _ = self.notifier.future(|| Ok(self.state.cause_of_end())).await;
    }

    /// Waits for the grant and returns its fencing token.
    ///
    /// # Errors
    ///
    /// - `E_TIMEOUT`: the key is held, and the claim is still pending.
    /// - `E_NO_QUORUM`: too few voters are reachable, and the claim is still pending.
    /// - `E_BUSY`: the key is held, and this claim does not queue.
    /// - `E_LOST`: the claim has ended.
    pub fn wait(&self, wait: Wait) -> Result<u64> {
        let timed_out = |live: &mut Live| {
            let (has_quorum, rest) = (!live.engine.lacks_quorum(clock::mono()), live.engine.grant_delay(clock::now()));
            live.pending.agreements.claims.timed_out(&self.state, has_quorum, rest)
        };
        let granted = self.notifier.block(wait, || self.grant())?;
        granted.ok_or_else(|| self.node.peek(timed_out).unwrap_or_else(|| self.node.interrupted()))
    }

    /// Async form of [`Claimed::wait`], for any executor. It has no timeout. Dropping the future leaves the claim
    /// pending; drop the `Claimed` to withdraw it.
    pub fn wait_async(&self) -> impl Future<Output = Result<u64>> + Send {
        self.notifier.future(|| self.grant())
    }

    #[doc(hidden)]
    pub async fn wait_task(&self, wait: Wait) -> Result<u64> {
        timeout(wait.deadline(), self.wait_async()).await.unwrap_or_else(|| self.wait(Wait::Now))
    }

    /// Returns the fencing token, or `None` while the voters may still grant the claim.
    fn grant(&self) -> Result<Option<u64>> {
        match self.state.outcome(clock::mono()) {
            None if self.node.is_forked() => Err(self.node.interrupted()),
            Some(Err(_)) if self.state.is_withdrawn() => Err(self.node.interrupted()),
            outcome => outcome.transpose(),
        }
    }

    /// Cancels the claim. A blocked [`Claimed::wait`] returns `E_CANCELED`.
    pub fn cancel(&self) -> Result<()> {
        self.node.check()?;
        self.state.cancel();
        self.end()
    }

    /// Releases or withdraws the claim without waiting for the voters.
    fn end(&self) -> Result<()> {
        let ended = self.node.call(|live, out, now| {
            // An error means that the claim was canceled before.
            let _ = live.pending.agreements.claims.remove(self.state.id);
            live.engine.release(now, self.state.id, out);
        });
        // A waker outlives its future, and Python's event loop relies on it to learn that another task released the
        // claim.
        self.notifier.notify();
        ended
    }

    /// Releases the key, and waits until others can acquire it. Returns `E_LOST` if the claim had already ended.
    pub fn release(self, wait: Wait) -> Result<()> {
        self.node.clone().block_on(self.release_task(wait))
    }

    #[doc(hidden)]
    pub async fn release_task(self, wait: Wait) -> Result<()> {
        let answer = submit(&self.node, wait, |engine, now, out| Ok(engine.release(now, self.state.id, out))).await?;
        match answer {
            None | Some(Answer::Ended) => Ok(()),
            Some(answer) => Err(refused(answer)),
        }
    }

    /// Transfers the key to a waiting member, ahead of all other waiters.
    ///
    /// [`Claimed::check`] returns `E_BUSY` until the voters respond. It then returns `E_LOST`, or the fencing token if
    /// they rejected the transfer.
    ///
    /// # Errors
    ///
    /// - `E_NOT_FOUND`: the member is not waiting for the key.
    /// - `E_LOST`: this claim does not hold the key.
    /// - `E_TIMEOUT`, `E_NO_QUORUM`: the transfer is undecided. [`Claimed::wait`] waits for the outcome.
    pub fn hand_over(&self, to: &str, wait: Wait) -> Result<()> {
        self.node.block_on(self.hand_over_task(to, wait))
    }

    #[doc(hidden)]
    pub async fn hand_over_task(&self, to: &str, wait: Wait) -> Result<()> {
        let answer = submit(&self.node, wait, |engine, now, out| {
            let number = engine.hand_over(now, self.state.id, to, out)?;
            self.state.on_hand_over();
            Ok(Some(number))
        })
        .await?;
        match answer {
            None | Some(Answer::Ended) => Ok(()),
            Some(answer) => Err(refused(answer)),
        }
    }
}

#[doc(hidden)]
impl Borrow<ClaimState> for Claimed {
    fn borrow(&self) -> &ClaimState {
        &self.state
    }
}

impl Drop for Claimed {
    fn drop(&mut self) {
        if !self.node.is_forked() {
            let _ = self.end();
        }
    }
}
