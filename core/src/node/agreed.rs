//! The public handles of Raft-backed keys: locks, semaphores, elections and small values.

mod delegation;
mod set_aside;
mod watch;
mod work;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::*};
use std::sync::{Arc, OnceLock};
use std::time::Instant as Clock;

use crossbeam_channel::RecvTimeoutError;

pub(super) use self::delegation::Delegation;
pub use self::watch::AgreedWatch;
pub(super) use self::watch::KeyChanges;
pub use self::work::Work;
use super::{Live, Node, Shared, Wake};
use crate::delivery::notifier::Notifier;
use crate::delivery::oneshot::{self, Receiver, Sender};
use crate::delivery::task::{Finally, block_on};
use crate::delivery::watch::{Note, WatchQueue};
use crate::net::threads::Command;
use crate::types::Wait;
use bruit_os::clock;
use bruit_os::process::{ExitHandle, Marker};
use bruit_proto::crdt::blob::Blob;
use bruit_proto::engine::{Claim, Engine};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::{NodeName, RunId};
use bruit_proto::outbox::{Agreed, Outbox};
use bruit_proto::time::{Instant, Now};
use bruit_proto::wire::agreement::{Answer, Bytes, Entry, Refusal, Write};
use bruit_proto::wire::announcement::Process;

/// A namespace in the Raft-backed key-value store, with locks and elections. Members share it by name.
///
/// A majority of the voters (option `quorum`) commits every change. Without a quorum nothing changes, and calls return
/// `E_NO_QUORUM`. To start, and after losing their majority, the voters must all be up.
///
/// Reads are local and may be stale. The first read starts the replication, so it may find nothing. Call
/// [`AgreedKeys::refresh`] first for a linearizable read.
#[derive(Clone)]
pub struct AgreedKeys(Arc<Keys>);

struct Keys {
    node: Arc<Shared>,
    prefix: Bytes,
    /// This node keeps a copy from the first read on.
    is_copied: OnceLock<()>,
}

impl Drop for Keys {
    fn drop(&mut self) {
        if self.is_copied.get().is_some() && !self.node.is_elsewhere() {
            self.node.peek(|live| live.agreements.end_copy(&mut live.engine, &self.prefix));
        }
    }
}

/// A snapshot of an agreed key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AgreedEntry {
    pub key: Vec<u8>,
    /// `None` if the key is held but has no value.
    pub value: Option<Vec<u8>>,
    /// Increases with every change to the key. If the last change was a grant, this is its fencing token.
    pub version: u64,
    /// The member that wrote the value.
    pub writer: Option<NodeName>,
    /// The key's holders and their fencing tokens.
    pub holders: Vec<(NodeName, u64)>,
    /// The value predates the loss of a majority of the voters, so newer writes may have been lost.
    pub is_old: bool,
}

/// One operation in an [`AgreedKeys::write`] transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AgreedWrite<'a> {
    pub key: &'a [u8],
    /// `None` deletes the key.
    pub value: Option<&'a [u8]>,
    /// The expected version, for compare-and-set. 0 requires a key that has neither a value nor a holder.
    pub if_version: Option<u64>,
}

impl<'a> AgreedWrite<'a> {
    /// Creates an unconditional write, or a deletion if `value` is `None`.
    pub fn new(key: &'a [u8], value: Option<&'a [u8]>) -> AgreedWrite<'a> {
        AgreedWrite { key, value, if_version: None }
    }

    /// Makes the write conditional on the key's version (compare-and-set).
    pub fn if_version(mut self, version: Option<u64>) -> AgreedWrite<'a> {
        self.if_version = version;
        self
    }
}

/// A held or pending lock, semaphore permit or leadership, backed by a lease. Dropping it releases it.
pub struct Claimed {
    node: Arc<Shared>,
    claim: u64,
    state: Arc<Standing>,
    valid_until: Arc<AtomicU64>,
}

/// The state of one claim, which its handle reads without a lock.
#[derive(Default)]
struct Standing {
    /// The fencing token, or 0 before the grant.
    fence: AtomicU64,
    /// It is being handed over, and the voters have not answered yet.
    is_moving: AtomicBool,
    /// Why the claim has ended.
    end: OnceLock<Error>,
    /// The node has left or stopped, so no grant will come.
    is_withdrawn: AtomicBool,
    notifier: Arc<Notifier>,
}

/// What threads wait for, under the engine's lock. When the node ends, it goes, and they wake up.
#[derive(Default)]
pub(super) struct Agreements {
    claims: BTreeMap<u64, Claimant>,
    acts: BTreeMap<u64, Sender<Option<Answer>>>,
    /// Copies of keys by their prefixes: how many handles use them, and up to when they are complete.
    copies: BTreeMap<Bytes, Copied>,
    /// Those that wait until other members vote.
    pub changers: Vec<Sender<()>>,
    /// Those that wait until a [`Work`] has ended.
    stoppers: Vec<crossbeam_channel::Sender<()>>,
    /// Nanoseconds of the monotonic clock. Handles read it without a lock.
    valid_until: Arc<AtomicU64>,
}

#[derive(Default)]
struct Copied {
    handles: usize,
    refreshers: Vec<(Instant, Sender<()>)>,
    watches: Vec<Arc<WatchQueue>>,
    /// Watches that have not reported yet that they are complete.
    beginners: Vec<(Instant, Arc<WatchQueue>)>,
}

/// What a claim's state is reported to.
struct Claimant {
    state: Arc<Standing>,
    /// Of a candidate in an election.
    queue: Option<Arc<WatchQueue>>,
}

impl Claimant {
    fn wake(&self, wakes: &mut Vec<Wake>) {
        wakes.push(Wake::Claim(self.state.notifier.clone()));
        let called = self.queue.iter().filter(|queue| queue.push(0, Note::Key(Blob::new(queue.prefix()))));
        wakes.extend(called.map(|queue| Wake::Watch(queue.clone())));
    }
}

impl Drop for Agreements {
    fn drop(&mut self) {
        self.valid_until.store(0, Release);
        for Claimant { state, .. } in self.claims.values() {
            state.is_withdrawn.store(true, Release);
            state.notifier.notify();
        }
        self.copies.values().flat_map(|copied| &copied.watches).for_each(|queue| queue.close());
    }
}

impl Node {
    /// Opens a namespace of agreed keys. The name has 1 to 255 bytes and no control characters (`E_INVALID` otherwise).
    ///
    /// Calls on the result return `E_STATE` unless the node is running and `quorum` names the voters.
    pub fn agreed(&self, name: &str) -> Result<AgreedKeys> {
        self.shared().agreed(name)
    }
}

impl Shared {
    pub(super) fn agreed(self: &Arc<Self>, name: &str) -> Result<AgreedKeys> {
        self.check()?;
        let invalid =
            |_| Error::new(Code::Invalid, format!("name {name:?}: expected 1 to 255 bytes without control characters"));
        let (node, name) = (self.clone(), NodeName::new(name).map_err(invalid)?);
        let prefix: Vec<u8> = [&[name.len() as u8], name.as_bytes()].concat();
        Ok(AgreedKeys(Arc::new(Keys { node, prefix: prefix.into(), is_copied: OnceLock::new() })))
    }

    fn claim(self: &Arc<Self>, key: Bytes, how: Claim, queue: Option<Arc<WatchQueue>>) -> Result<Claimed> {
        self.check()?;
        let state = Arc::<Standing>::default();
        let (claim, valid_until, is_marked) = self.call(|live, out, now| {
            let claim = live.engine.claim(now, &key, how, out)?;
            live.agreements.claims.insert(claim, Claimant { state: state.clone(), queue });
            Ok((claim, live.agreements.valid_until.clone(), live.sockets.marker.get().is_some()))
        })??;
        if !is_marked {
            self.mark_process();
        }
        Ok(Claimed { node: self.clone(), claim, state, valid_until })
    }

    /// Lets voters on this machine prove that this process has exited. A node without the option `quorum` does not know at its start
    /// that it will hold locks.
    pub(super) fn mark_process(self: &Arc<Self>) {
        if let Some((sockets, run)) = self.peek(|live| (live.sockets.clone(), live.engine.local().run))
            && let Some(marker) = sockets.marker.get_or_init(|| Marker::new(run))
        {
            let process = marker.process();
            self.peek(|live| live.engine.set_process(process));
        }
    }

    /// Lets the driver report the exit of that run's process, if it is on this machine.
    pub(super) fn witness(self: &Arc<Self>, run: RunId, process: Process) {
        if let Some(handle) = ExitHandle::open(run, process) {
            self.with_threads(|threads| _ = threads.command(Command::Witness { node: self.clone(), run, handle }));
        }
    }
}

impl AgreedKeys {
    fn key(&self, key: &[u8]) -> Bytes {
        [&self.0.prefix, key].concat().into()
    }

    // --- claims ---

    /// Claims a key without blocking. [`Claimed::wait`] waits for the grant.
    ///
    /// Can fail with `E_STATE`, `E_TOO_BIG`, `E_LIMIT` or `E_UNSUPPORTED`.
    pub fn claim(&self, key: &[u8], how: Claim) -> Result<Claimed> {
        self.claim_for(key, how, None)
    }

    /// The same, and the queue learns when the claim is granted, and when it is over.
    pub(super) fn claim_for(&self, key: &[u8], how: Claim, queue: Option<Arc<WatchQueue>>) -> Result<Claimed> {
        self.0.node.claim(self.key(key), how, queue)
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
        let wait = if waits { wait } else { Wait::For(ASKING) };
        let claimed = self.claim(key, Claim { waits, ..Claim::default() })?;
        claimed.wait(wait)?;
        Ok(claimed)
    }

    /// Async form of [`AgreedKeys::lock`], for any executor. The claim is submitted immediately, and errors surface when
    /// you await the future.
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

    // --- values ---

    /// Writes keys in one atomic transaction. Returns the new version of the last key.
    ///
    /// # Errors
    ///
    /// - `E_CHANGED`: a key does not have the expected version. Nothing was written.
    /// - `E_LIMIT`: the store is full. Nothing was written.
    /// - `E_TOO_BIG`: keys and values exceed 16 KiB. Nothing was written.
    /// - `E_NO_QUORUM`, `E_TIMEOUT`: the outcome is unknown, and the write may still commit.
    pub fn write(&self, writes: &[AgreedWrite<'_>], wait: Wait) -> Result<u64> {
        block_on(self.write_task(writes, wait))
    }

    #[doc(hidden)]
    pub async fn write_task(&self, writes: &[AgreedWrite<'_>], wait: Wait) -> Result<u64> {
        let write = |w: &AgreedWrite<'_>| Write {
            key: self.key(w.key),
            expected: w.if_version,
            value: w.value.map(Bytes::from),
        };
        let writes: Vec<Write> = writes.iter().map(write).collect();
        let answer = self.0.node.act(wait, |engine, now, out| engine.write_agreed(now, writes, out).map(Some)).await?;
        match answer {
            Some(Answer::Written(version)) => Ok(version),
            Some(answer) => Err(refused(answer)),
            None => Ok(0),
        }
    }

    pub fn put(&self, key: &[u8], value: &[u8], wait: Wait) -> Result<u64> {
        self.write(&[AgreedWrite::new(key, Some(value))], wait)
    }

    pub fn delete(&self, key: &[u8], wait: Wait) -> Result<u64> {
        self.write(&[AgreedWrite::new(key, None)], wait)
    }

    /// Returns a key's entry from the local copy, which may be stale.
    pub fn get(&self, key: &[u8]) -> Result<Option<AgreedEntry>> {
        let wanted = self.key(key);
        Ok(self.read(|entry| entry.key == wanted)?.pop())
    }

    /// Returns the entries whose keys start with `prefix` from the local copy, which may be stale.
    pub fn list(&self, prefix: &[u8]) -> Result<Vec<AgreedEntry>> {
        let prefix = self.key(prefix);
        self.read(|entry| entry.key.starts_with(&prefix))
    }

    fn read(&self, is_wanted: impl Fn(&Entry) -> bool) -> Result<Vec<AgreedEntry>> {
        let Keys { node, prefix, .. } = &*self.0;
        self.copy()?;
        let skip = prefix.len();
        let read =
            |live: &mut Live| live.engine.agreed(prefix).filter(|e| is_wanted(e)).map(|e| entry(e, skip)).collect();
        node.peek(read).ok_or_else(|| node.why_not())
    }

    /// A read barrier: waits until the local copy has every change committed before the call, so the next read is
    /// linearizable. Can fail with `E_NO_QUORUM` or `E_TIMEOUT`.
    pub fn refresh(&self, wait: Wait) -> Result<()> {
        block_on(self.refresh_task(wait))
    }

    #[doc(hidden)]
    pub async fn refresh_task(&self, wait: Wait) -> Result<()> {
        let Keys { node, prefix, .. } = &*self.0;
        self.copy()?;
        let (tell, told) = oneshot::channel();
        node.call(|live, out, now| {
            let copied = live.agreements.copies.entry(prefix.clone()).or_default();
            copied.refreshers.push((now.mono, tell));
            live.engine.refresh_agreed(now, out);
        })?;
        node.await_agreement(told, wait.deadline()).await
    }

    pub(super) fn node(&self) -> &Arc<Shared> {
        &self.0.node
    }

    /// From now on this node has a copy.
    fn copy(&self) -> Result<()> {
        let Keys { node, prefix, is_copied } = &*self.0;
        node.check()?;
        if is_copied.get().is_none() {
            node.call(|live, out, now| {
                if !live.agreements.copies.contains_key(prefix) {
                    live.engine.watch_agreed(now, prefix, out)?;
                }
                if is_copied.set(()).is_ok() {
                    live.agreements.copies.entry(prefix.clone()).or_default().handles += 1;
                }
                Ok(())
            })??;
        }
        Ok(())
    }
}

/// How long a try-lock waits for the voters to respond.
const ASKING: bruit_proto::time::Duration = bruit_proto::time::Duration::from_secs(5);

impl Claimed {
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
        if let Some(end) = self.state.end.get() {
            return Err(end.clone());
        }
        match self.state.fence.load(Acquire) {
            0 => Err(Error::new(Code::Busy, "the claim is pending: it has not been granted yet")),
            _ if self.valid_until.load(Acquire) <= clock::mono().as_nanos() => Err(Error::new(
                Code::Lost,
                "the lease has expired: this node was cut off from the voters, or paused, for longer than a lease",
            )),
            _ if self.state.is_moving.load(Acquire) => {
                Err(Error::new(Code::Busy, "the claim is being handed over, and the voters have not answered yet"))
            }
            fence => Ok(fence),
        }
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
        self.state.notifier.block(wait, || self.grant())?.ok_or_else(|| self.node.late())
    }

    /// Async form of [`Claimed::wait`], for any executor. It has no timeout. Dropping the future leaves the claim pending;
    /// drop the `Claimed` to withdraw it.
    pub fn wait_async(&self) -> impl Future<Output = Result<u64>> + Send {
        self.state.notifier.future(|| self.grant())
    }

    /// Returns the fencing token, or `None` while the voters may still grant the claim.
    fn grant(&self) -> Result<Option<u64>> {
        match self.check() {
            Err(e) if e.code == Code::Busy => {}
            checked => return checked.map(Some),
        }
        let is_interrupted = self.state.is_withdrawn.load(Acquire) || self.node.is_elsewhere();
        match self.state.end.get() {
            Some(end) => Err(end.clone()),
            None if is_interrupted => Err(self.node.interrupted()),
            None => Ok(None),
        }
    }

    /// Cancels the claim. A blocked [`Claimed::wait`] returns `E_CANCELED`.
    pub fn cancel(&self) -> Result<()> {
        self.node.check()?;
        let _ = self.state.end.set(Error::new(Code::Canceled, "the claim was canceled by another thread"));
        let end = |live: &mut Live, out: &mut Outbox, now| {
            live.engine.release(now, self.claim, out);
            live.agreements.claims.remove(&self.claim)
        };
        let ended = self.node.call(end).map(drop);
        self.state.notifier.notify();
        ended
    }

    /// Releases the key, and waits until others can acquire it. Returns `E_LOST` if the claim had already ended.
    pub fn release(self, wait: Wait) -> Result<()> {
        let answer = block_on(self.node.act(wait, |engine, now, out| Ok(engine.release(now, self.claim, out))))?;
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
        block_on(self.hand_over_task(to, wait))
    }

    #[doc(hidden)]
    pub async fn hand_over_task(&self, to: &str, wait: Wait) -> Result<()> {
        let answer = self
            .node
            .act(wait, |engine, now, out| {
                let number = engine.hand_over(now, self.claim, to, out)?;
                self.state.is_moving.store(true, Release);
                Ok(Some(number))
            })
            .await?;
        match answer {
            None | Some(Answer::Ended) => Ok(()),
            Some(answer) => Err(refused(answer)),
        }
    }
}

impl Drop for Claimed {
    fn drop(&mut self) {
        if !self.node.is_elsewhere() {
            let _ = self.node.call(|live, out, now| {
                live.agreements.claims.remove(&self.claim);
                live.engine.release(now, self.claim, out);
            });
            // A waker outlives its future, and Python's event loop relies on it to learn that another task released the claim.
            self.state.notifier.notify();
        }
    }
}

impl Shared {
    /// Submits an operation to the voters and waits for the result. Returns `None` if there is nothing to submit, or
    /// the caller does not wait.
    pub(super) async fn act(
        self: &Arc<Self>,
        wait: Wait,
        begin: impl FnOnce(&mut Engine, Now, &mut Outbox) -> Result<Option<u64>>,
    ) -> Result<Option<Answer>> {
        self.check()?;
        let (tell, told) = oneshot::channel();
        let begun = self.call(|live, out, now| {
            let number = begin(&mut live.engine, now, out)?;
            if wait != Wait::Now {
                live.agreements.acts.extend(number.map(|number| (number, tell)));
            }
            Ok::<_, Error>(number)
        })??;
        let Some(number) = begun else { return Ok(None) };
        if wait == Wait::Now {
            return Ok(None);
        }
        let _forget = Finally(|| {
            self.peek(|live| live.agreements.acts.remove(&number).map(|_| live.engine.forget_act(number)));
        });
        let answer = self.await_agreement(told, wait.deadline()).await;
        let unknown = || {
            Error::new(Code::Timeout, "this node was cut off from the voters during the call; the outcome is unknown")
        };
        answer?.ok_or_else(unknown).map(Some)
    }

    pub(super) async fn await_agreement<T>(self: &Arc<Self>, told: Receiver<T>, until: Option<Clock>) -> Result<T> {
        match told.receive(until).await {
            Ok(answer) => Ok(answer),
            Err(RecvTimeoutError::Disconnected) => Err(self.interrupted()),
            Err(RecvTimeoutError::Timeout) => Err(self.late()),
        }
    }

    /// Builds the error for an operation that timed out.
    fn late(self: &Arc<Self>) -> Error {
        if self.peek(|live| live.engine.lacks_quorum(clock::mono())) == Some(false) {
            return Error::new(Code::Timeout, "the voters did not commit the operation in time; it may still commit");
        }
        Error::new(Code::NoQuorum, "no majority of the voters (quorum) has answered; the operation may still commit")
    }

    /// Called under the lock: the voters have decided something.
    pub(super) fn on_agreed(live: &mut Live, agreed: Agreed, wakes: &mut Vec<Wake>) {
        let agreements = &mut live.agreements;
        match agreed {
            Agreed::Granted { claim, fence } => {
                if let Some(claimant) = agreements.claims.get(&claim) {
                    claimant.state.fence.store(fence, Release);
                    claimant.wake(wakes);
                }
            }
            Agreed::Kept { claim } => {
                if let Some(claimant) = agreements.claims.get(&claim) {
                    claimant.state.is_moving.store(false, Release);
                    claimant.wake(wakes);
                }
            }
            Agreed::Refused { claim, answer } => agreements.end(claim, refused(answer), wakes),
            Agreed::Lost { claim } => {
                let text = "the claim has ended: it was handed over, this node was cut off from the voters for longer than a \
                            lease, or another quorum group has taken over";
                agreements.end(claim, Error::new(Code::Lost, text), wakes);
            }
            Agreed::Withdrawn { claim } => {
                let is_granted = |claimant: &Claimant| claimant.state.fence.load(Acquire) > 0;
                if agreements.claims.get(&claim).is_some_and(is_granted) {
                    agreements.end(
                        claim,
                        Error::new(Code::Lost, "the claim has ended: this node has left or stopped"),
                        wakes,
                    );
                }
                if let Some(Claimant { state, .. }) = agreements.claims.remove(&claim) {
                    state.is_withdrawn.store(true, Release);
                    wakes.push(Wake::Claim(state.notifier.clone()));
                }
            }
            Agreed::Witness { run, process } => wakes.push(Wake::Witness(run, process)),
            Agreed::SetAside { generation, entries } => wakes.push(Wake::SetAside(generation, entries)),
            Agreed::Voters => wakes.extend(agreements.changers.drain(..).map(Wake::Agreed)),
            Agreed::Done { number, answer } => {
                agreements.acts.remove(&number).into_iter().for_each(|tell| tell.send(answer));
            }
            Agreed::Current { prefix, since } => {
                let Some(copied) = agreements.copies.get_mut(&prefix) else { return };
                let (ready, wait) = copied.refreshers.drain(..).partition(|(began, _)| *began <= since);
                copied.refreshers = wait;
                wakes.extend(Vec::from_iter::<Vec<_>>(ready).into_iter().map(|(_, tell)| Wake::Agreed(tell)));
                let (ready, wait) = copied.beginners.drain(..).partition(|(began, _)| *began <= since);
                copied.beginners = wait;
                let ready = Vec::from_iter::<Vec<_>>(ready).into_iter().map(|(_, queue)| queue);
                wakes.extend(ready.filter(|queue| queue.push(0, Note::Ready)).map(Wake::Watch));
            }
            Agreed::Changed(entry) => {
                for (prefix, copied) in agreements.copies.iter().filter(|(prefix, _)| entry.key.starts_with(prefix)) {
                    let key = &entry.key[prefix.len()..];
                    let note = Note::Key(Blob::new(key));
                    let watches = copied.watches.iter().filter(|queue| key.starts_with(queue.prefix()));
                    let called = watches.filter(|queue| queue.push(entry.version, note.clone()));
                    wakes.extend(called.map(|queue| Wake::Watch(queue.clone())));
                }
            }
        }
    }
}

impl Agreements {
    /// Called in each turn.
    pub fn note_lease(&self, until: Option<Instant>) {
        self.valid_until.store(until.map_or(0, Instant::as_nanos), Release);
    }

    fn end(&mut self, claim: u64, why: Error, wakes: &mut Vec<Wake>) {
        if let Some(claimant) = self.claims.remove(&claim) {
            let _ = claimant.state.end.set(why);
            claimant.wake(wakes);
        }
    }

    fn end_copy(&mut self, engine: &mut Engine, prefix: &Bytes) {
        let Some(copied) = self.copies.get_mut(prefix) else { return };
        copied.handles -= 1;
        if copied.handles == 0 {
            self.copies.remove(prefix);
            engine.unwatch_agreed(prefix);
        }
    }
}

fn entry(entry: &Entry, skip: usize) -> AgreedEntry {
    AgreedEntry {
        key: entry.key[skip..].to_vec(),
        value: entry.value.as_ref().map(|(_, value)| value.to_vec()),
        version: entry.version,
        writer: entry.value.as_ref().map(|(name, _)| name.clone()),
        holders: entry.holders.clone(),
        is_old: entry.is_old,
    }
}

/// Converts a rejection by the voters into an error.
pub(super) fn refused(answer: Answer) -> Error {
    let (code, text) = match answer {
        Answer::Taken => (Code::Busy, "others hold the key".to_owned()),
        Answer::Lost => (Code::Lost, "the claim had already ended; nothing changed".to_owned()),
        Answer::Changed { at, version } => (
            Code::Changed,
            format!("write {at}: the key has version {version}, not the expected one; nothing was written"),
        ),
        Answer::Refused(Refusal::Full) => {
            (Code::Limit, "the voters' store is full: delete keys or release claims; nothing changed".to_owned())
        }
        Answer::Refused(Refusal::Permits) => (
            Code::Invalid,
            "other claims of the key have a different number of permits; nothing was claimed".to_owned(),
        ),
        Answer::Refused(Refusal::NoCandidate) => {
            (Code::NotFound, "that member is not waiting for the key; nothing changed".to_owned())
        }
        Answer::Refused(Refusal::Resting) => (
            Code::Busy,
            "the voters grant nothing until the leases of an earlier Raft group have expired; try again".to_owned(),
        ),
        Answer::Granted(_) | Answer::Waits | Answer::Ended | Answer::Written(_) => {
            (Code::Remote, format!("unexpected response from the voters: {answer:?}"))
        }
    };
    Error::new(code, text)
}
