//! The public handle of Raft-backed keys: small values, and the base of locks, semaphores and elections.

pub(crate) mod candidacy;
pub(crate) mod delegation;
pub(crate) mod election;
mod futures;
pub(crate) mod history;
mod history_handler;
pub(crate) mod locks;
pub(crate) mod lookups;
mod operation;
mod outages;
mod run_once;
pub(crate) mod transaction;
mod voters;
pub(crate) mod watch;

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use self::operation::await_decision;
pub use self::transaction::AgreedWrite;
use crate::delivery::oneshot;
use crate::delivery::watch::WatchQueue;
use crate::node::{Live, Node, Shared};
use crate::types::Wait;
use bruit_os::clock;
use bruit_os::lock::Mutex;
use bruit_proto::consensus::calls::errors::read_timed_out;
use bruit_proto::consensus::calls::prefix;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;
use bruit_proto::wire::agreement::{Bytes, Entry, WATCHED_PREFIX_MAX};

/// A namespace in the Raft-backed key-value store, with locks and elections. Members share it by name.
///
/// A majority of the voters (option `quorum`) commits every change. Without a quorum nothing changes, and calls return
/// `E_NO_QUORUM`. For their first start the voters must all be up. They are durable if they have a `data_dir`.
///
/// In edition 2 reads are linearizable. In edition 1, [`AgreedKeys::get`] and [`AgreedKeys::list`] read a local copy.
#[derive(Clone)]
pub struct AgreedKeys(Arc<Keys>, LockDelay);

#[derive(Clone, Copy, Default)]
struct LockDelay {
    ms: u64,
}

struct Keys {
    node: Arc<Shared>,
    prefix: Bytes,
    /// `false` if `prefix` continues beyond the name.
    is_namespace: bool,
    /// This node keeps a copy from the first read on.
    is_copied: OnceLock<()>,
    is_closed: AtomicBool,
    /// Each watch has a handle of its own, which holds its queue.
    queue: Option<Arc<WatchQueue>>,
    /// The handles of the watches that close with this one.
    watches: Mutex<Vec<Weak<Keys>>>,
}

impl Keys {
    fn new(node: Arc<Shared>, prefix: Bytes, is_namespace: bool, queue: Option<Arc<WatchQueue>>) -> Arc<Keys> {
        let (is_copied, is_closed, watches) = Default::default();
        Arc::new(Keys { node, prefix, is_namespace, is_copied, is_closed, queue, watches })
    }

    fn close(&self) {
        if self.node.is_forked() {
            return;
        }
        self.release();
        self.queue.iter().for_each(|queue| queue.close());
        let watches = std::mem::take(&mut *self.watches.lock());
        watches.iter().filter_map(Weak::upgrade).for_each(|watch| watch.close());
    }

    /// Gives up what counts against the node's limits.
    fn release(&self) {
        self.node.peek(|Live { engine, pending, .. }| {
            if let Some(queue) = &self.queue {
                pending.agreements.remove_watch(&self.prefix, queue);
                pending.agreements.forget_feed(engine, queue);
            }
            if !self.is_closed.swap(true, Relaxed) && self.is_copied.get().is_some() {
                pending.agreements.end_copy(engine, &self.prefix);
            }
        });
    }

    fn check_open(&self) -> Result<()> {
        if !self.is_closed.load(Relaxed) {
            return Ok(());
        }
        let name = String::from_utf8_lossy(&self.prefix[1..]);
        Err(Error::new(Code::State, format!("the agreed keys {name:?} are closed; open them again")))
    }
}

impl Drop for Keys {
    fn drop(&mut self) {
        if (self.is_copied.get().is_some() || self.queue.is_some()) && !self.node.is_forked() {
            self.release();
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

impl Node {
    /// Opens a namespace of agreed keys. The name has 1 to 255 bytes and no control characters (`E_INVALID` otherwise).
    ///
    /// Calls on the result return `E_STATE` unless the node is running and `quorum` names the voters.
    pub fn agreed(&self, name: &str) -> Result<AgreedKeys> {
        let shared = self.shared();
        shared.check()?;
        shared.optional.require(bruit_proto::engine::CONSENSUS)?;
        Ok(AgreedKeys(Keys::new(shared.clone(), prefix(name)?, true, None), LockDelay::default()))
    }
}

impl AgreedKeys {
    /// Writes keys in one atomic transaction. Returns the new version of the last key. A node's writes apply in call
    /// order.
    ///
    /// # Errors
    ///
    /// - `E_CHANGED`: a key does not have the expected version. Nothing was written.
    /// - `E_LIMIT`: the store is full. Nothing was written.
    /// - `E_TOO_BIG`: there are more than 1,024 keys, or they and their values exceed `quorum_max_write`. Nothing was
    ///   written.
    /// - `E_BUSY`: too many writes are unacknowledged. Nothing was written.
    /// - `E_NO_QUORUM`, `E_TIMEOUT`: the outcome is unknown, and the write may still commit.
    pub fn write(&self, writes: &[AgreedWrite<'_>], wait: Wait) -> Result<u64> {
        self.node().block_on(self.write_task(writes, wait))
    }

    #[doc(hidden)]
    pub async fn write_task(&self, writes: &[AgreedWrite<'_>], wait: Wait) -> Result<u64> {
        self.owned_write_task(writes, wait).await
    }

    pub fn put(&self, key: &[u8], value: &[u8], wait: Wait) -> Result<u64> {
        self.write(&[AgreedWrite::new(key, Some(value))], wait)
    }

    pub fn delete(&self, key: &[u8], wait: Wait) -> Result<u64> {
        self.write(&[AgreedWrite::new(key, None)], wait)
    }

    /// Returns a key's entry: in edition 2 by [`AgreedKeys::get_consistent`], which waits up to `quorum_lease`, and in
    /// edition 1 by [`AgreedKeys::get_local`].
    pub fn get(&self, key: &[u8]) -> Result<Option<AgreedEntry>> {
        self.read_timeout().map_or_else(|| self.get_local(key), |wait| self.get_consistent(key, wait))
    }

    /// Like [`AgreedKeys::get`], for the entries whose keys start with `prefix`.
    pub fn list(&self, prefix: &[u8]) -> Result<Vec<AgreedEntry>> {
        self.read_timeout().map_or_else(|| self.list_local(prefix), |wait| self.list_consistent(prefix, wait))
    }

    #[doc(hidden)]
    pub fn reads_consistently(&self) -> bool {
        self.read_timeout().is_some()
    }

    fn read_timeout(&self) -> Option<Wait> {
        // A forked child must take no lock, and the local read reports the fork.
        let config = self.node().check().ok().map(|()| self.node().config.lock())?;
        config.behaviour().reads_consistently.then_some(Wait::For(config.quorum_lease))
    }

    /// Returns a key's entry from the local copy, which may be stale. The first local read starts the replication, so
    /// it finds nothing unless you call [`AgreedKeys::refresh`] first.
    pub fn get_local(&self, key: &[u8]) -> Result<Option<AgreedEntry>> {
        Ok(self.read(key, |found, wanted| found == wanted)?.pop())
    }

    /// Like [`AgreedKeys::get_local`], for the entries whose keys start with `prefix`.
    pub fn list_local(&self, prefix: &[u8]) -> Result<Vec<AgreedEntry>> {
        self.read(prefix, <[u8]>::starts_with)
    }

    /// A linearizable read of the entries whose keys start with `prefix`, as of one revision. It transfers only those,
    /// and keeps no local copy. Can fail with `E_NO_QUORUM` or `E_TIMEOUT`.
    pub fn list_consistent(&self, prefix: &[u8], wait: Wait) -> Result<Vec<AgreedEntry>> {
        self.node().block_on(self.list_consistent_task(prefix, wait))
    }

    #[doc(hidden)]
    pub async fn list_consistent_task(&self, prefix: &[u8], wait: Wait) -> Result<Vec<AgreedEntry>> {
        // A copy of the whole namespace needs no transfer.
        let room =
            if self.0.is_copied.get().is_some() { 0 } else { WATCHED_PREFIX_MAX.saturating_sub(self.0.prefix.len()) };
        let (head, tail) = prefix.split_at(prefix.len().min(room));
        let (node, is_namespace) = (self.node().clone(), head.is_empty());
        let part = AgreedKeys(Keys::new(node, self.key(head), is_namespace, None), self.1);
        part.refresh_task(wait).await?;
        let mut entries = part.list_local(tail)?;
        entries.iter_mut().for_each(|entry| entry.key = [head, &entry.key].concat());
        Ok(entries)
    }

    /// A read barrier: waits until the local copy has every change committed before the call, so the next read is
    /// linearizable. Can fail with `E_NO_QUORUM` or `E_TIMEOUT`.
    pub fn refresh(&self, wait: Wait) -> Result<()> {
        self.node().block_on(self.refresh_task(wait))
    }

    #[doc(hidden)]
    pub async fn refresh_task(&self, wait: Wait) -> Result<()> {
        let Keys { node, prefix, .. } = &*self.0;
        self.copy()?;
        let (tx, rx) = oneshot::channel();
        node.call(|live, out, now| live.pending.agreements.refresh(&mut live.engine, now, prefix, tx, out))?;
        await_decision(node, rx, wait.deadline(), read_timed_out).await
    }

    /// Returns whether this node's local copy and watches may be out of date: no majority of the voters has answered
    /// for a lease, or the copy has not caught up yet. The call is local.
    pub fn is_stale(&self) -> Result<bool> {
        let Keys { node, prefix, is_copied, .. } = &*self.0;
        node.check()?;
        self.0.check_open()?;
        let is_stale = |live: &mut Live| live.engine.is_agreed_stale(clock::mono(), is_copied.get().map(|()| prefix));
        node.peek(is_stale).ok_or_else(|| node.state_error())
    }

    /// Drops the local copy of this handle and its clones, and closes their watches. Local reads and new watches then
    /// return `E_STATE`. Keys, claims and handlers are not affected.
    ///
    /// A node keeps at most 1,024 copies. Dropping the last clone frees one too.
    pub fn close(&self) {
        self.0.close();
    }

    /// Returns a handle of the same keys that closes independently.
    #[doc(hidden)]
    pub fn reopen(&self) -> AgreedKeys {
        self.with_queue(None)
    }

    fn with_queue(&self, queue: Option<Arc<WatchQueue>>) -> AgreedKeys {
        AgreedKeys(Keys::new(self.node().clone(), self.0.prefix.clone(), self.0.is_namespace, queue), self.1)
    }

    /// Makes [`AgreedKeys::close`] close the handle of a watch too.
    fn adopt(&self, watch: &AgreedKeys) -> Result<()> {
        let mut watches = self.0.watches.lock();
        if watches.len() == watches.capacity() {
            watches.retain(|watch| watch.strong_count() > 0);
        }
        watches.push(Arc::downgrade(&watch.0));
        self.0.check_open()
    }

    fn key(&self, key: &[u8]) -> Bytes {
        [&self.0.prefix, key].concat().into()
    }

    fn node(&self) -> &Arc<Shared> {
        &self.0.node
    }

    /// Returns the entries from `first` on, for as long as their keys match it.
    fn read(&self, first: &[u8], matches: fn(&[u8], &[u8]) -> bool) -> Result<Vec<AgreedEntry>> {
        let Keys { node, prefix, .. } = &*self.0;
        self.copy()?;
        let first = self.key(first);
        let read = |live: &mut Live| {
            live.engine.agreed_from(prefix, &first).take_while(|e| matches(&e.key, &first)).cloned().collect()
        };
        let found: Vec<Entry> = node.peek(read).ok_or_else(|| node.state_error())?;
        self.0.check_open()?;
        // The values are copied outside the engine's lock.
        Ok(found.iter().map(|found| entry(found, prefix.len())).collect())
    }

    /// Starts replicating the namespace to this node, unless this handle already has.
    fn copy(&self) -> Result<()> {
        let Keys { node, prefix, is_namespace, is_copied, .. } = &*self.0;
        node.check()?;
        self.0.check_open()?;
        if is_copied.get().is_none() {
            node.call(|live, out, now| {
                self.0.check_open()?;
                live.pending.agreements.begin_copy(&mut live.engine, now, (prefix, *is_namespace), is_copied, out)
            })??;
        }
        Ok(())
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

/// Rounds up, so that nothing expires early.
fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}
