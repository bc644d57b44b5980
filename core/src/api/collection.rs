//! The public handle of a collection: a CRDT map, set or counter that members share by name.

mod keys;
mod nested;
mod scalars;
mod text;
mod watch;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::*};

use super::completion::{Completion, Done};
use super::first_sync::FirstSync;
use crate::delivery::task::block_on;
use crate::node::replicas::{Caller, HandleId, OpenCollection, OpenHandle, check_running};
use crate::node::services::{Opening, What};
use crate::node::{Node, Shared};
use crate::types::Wait;
use bruit_os::clock;
use bruit_proto::config::{Behaviour, Config};
use bruit_proto::crdt::batch::{Operation, Write};
use bruit_proto::crdt::exchange::Exchange;
use bruit_proto::crdt::replica::{Kind, Replica};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::executor::collections::CollectionLock;
use bruit_proto::rate_limit::{self, RateVerdict};
use bruit_proto::replication::partners::Choice;
use bruit_proto::replication::peers::{Copies, Demand};
use bruit_proto::time::Duration;

pub use self::nested::Nested;
pub use self::scalars::{Flag, Register};
pub use self::text::SharedText;
pub use self::watch::{Change, Watch};
pub use bruit_proto::crdt::entry_view::{DataEntry, EntryView};

/// A replicated map, set or counter (a CRDT). It closes when its last handle is closed or dropped.
///
/// Reads and writes are local and eventually consistent. A write updates this node's replica before it returns, and is
/// sent to the other members immediately. [`Collection::wait`] waits for their acknowledgements.
#[derive(Clone)]
pub struct Collection(Arc<Handle>);

struct Handle {
    node: Arc<Shared>,
    opened: Arc<OpenCollection>,
    is_closed: AtomicBool,
    behaviour: Behaviour,
    first_sync: FirstSync,
}

impl Drop for Handle {
    fn drop(&mut self) {
        if !self.node.is_forked() {
            self.close().unwrap_or_else(|error| self.node.services.data_dir.report_at_stop(error));
        }
    }
}

impl OpenHandle for Handle {
    fn id(&self) -> HandleId {
        HandleId(&raw const *self as usize)
    }

    #[inline]
    fn check(&self) -> Result<()> {
        check_running(&self.node)?;
        if self.is_closed.load(SeqCst) {
            Err(Error::new(Code::State, "the collection is closed; nothing changed"))
        } else {
            Ok(())
        }
    }

    fn interrupted(&self) -> Error {
        match self.check() {
            Err(e) if e.code != Code::State => e,
            _ if self.is_closed.load(SeqCst) => Error::new(Code::Canceled, "the collection was closed during the call"),
            _ => self.node.interrupted(),
        }
    }
}

impl Handle {
    fn caller(&self) -> Caller<'_> {
        Caller::of_collection(&self.node, &self.opened, self)
    }

    fn demand(&self, copies: Copies, is_durable: bool) -> Demand {
        Demand::new(copies, is_durable, self.behaviour)
    }

    /// Runs a local write, and counts it if a limit refuses it.
    fn write<T>(&self, f: impl FnOnce(&OpenCollection, &Arc<Shared>) -> Result<T>) -> Result<T> {
        self.check()?;
        f(&self.opened, &self.node).inspect_err(|error| {
            if error.code == Code::Limit {
                self.node.tally.collection_writes_refused.fetch_add(1, Relaxed);
            }
        })
    }

    fn close(&self) -> Result<()> {
        if self.is_closed.swap(true, SeqCst) {
            return Ok(());
        }
        self.caller().stop_all();
        self.node.delivery.callbacks.remove_watches(self.id().0);
        self.node.services.replicas.collections.close(&self.node, &self.opened)
    }
}

impl Node {
    /// Opens a collection. Members that open the same kind under the same name share it.
    ///
    /// The name has 1 to 255 bytes and no control characters. In edition 2 the call returns once the collection has
    /// synchronized. In edition 1 the data arrives in the background, and [`Collection::watch`] reports when it is complete.
    ///
    /// # Errors
    ///
    /// - `E_TIMEOUT`: the synchronization has made no progress for `store_timeout`. The message names the cause.
    /// - `E_STATE`: the node is not running, or has the name open as another kind.
    /// - `E_INVALID`: the name is invalid, or `max_message` is below 1 MiB.
    /// - `E_UNSUPPORTED`: `membership` is `partial`.
    /// - `E_LIMIT`: 1024 collections are already open.
    pub fn collection(&self, kind: Kind, name: &str) -> Result<Collection> {
        self.collection_with(kind, name, None)
    }

    /// Like [`Node::collection`], with per-collection options.
    ///
    /// - `collection_bytes` and `collection_own_bytes` are ignored if this node already has the collection open.
    /// - `window` turns a counter into a sliding-window counter, for rate limits. An addition counts for at least the
    ///   window and at most a tenth longer. Counters with different windows are independent, even under the same name.
    ///   Setting it for another kind returns `E_INVALID`.
    /// - `edition` overrides the node's for this handle. With 1, the call does not wait for other members.
    pub fn collection_with(&self, kind: Kind, name: &str, options: Option<&Config>) -> Result<Collection> {
        let collection = self.begin_collection(kind, name, options)?;
        if !collection.is_readable() {
            block_on(collection.first_sync_task(None))?;
        }
        Ok(collection)
    }

    /// Like [`Node::collection_with`], but leaves [`Collection::first_sync_task`] to the caller.
    #[doc(hidden)]
    pub fn begin_collection(&self, kind: Kind, name: &str, options: Option<&Config>) -> Result<Collection> {
        let node = self.shared().clone();
        let opening = Opening { name, what: What::Collection(kind), options };
        let opened =
            self.open(opening, |options| node.services.replicas.collections.open(&node, kind, name, options))?;
        let behaviour = self.behaviour(options);
        let (is_closed, first_sync) = (AtomicBool::new(false), FirstSync::new(behaviour));
        let handle = Arc::new(Handle { node, opened, is_closed, behaviour, first_sync });
        handle.first_sync.begin(&handle.caller());
        Ok(Collection(handle))
    }
}

impl Collection {
    /// Whether the first synchronization has ended, or the edition does not wait for it.
    #[doc(hidden)]
    #[inline]
    pub fn is_readable(&self) -> bool {
        self.0.first_sync.is_done(|| self.0.caller())
    }

    /// Waits for the first synchronization. Without `wait`, for as long as an opening does.
    #[doc(hidden)]
    pub async fn first_sync_task(&self, wait: Option<Wait>) -> Result<()> {
        let Handle { node, opened, first_sync, .. } = &*self.0;
        let check = || {
            self.0.check().map_err(|_| self.0.interrupted())?;
            Ok(opened.lock(|session| session.replica.entries().len() as u64))
        };
        first_sync.wait((node, self.0.caller()), || opened.lock(|session| session.label().into()), wait, check).await
    }

    pub fn kind(&self) -> Kind {
        self.0.opened.kind
    }

    pub fn name(&self) -> &str {
        &self.0.opened.name
    }

    /// Returns this counter's sliding window, or zero if additions never expire.
    pub fn window(&self) -> Duration {
        self.0.opened.window
    }

    /// Closes this handle and its clones. Closing twice has no effect.
    ///
    /// Calls blocked on them return `E_CANCELED`, and their handlers are dropped as by [`Node::unsubscribe`]. You can
    /// still read the entries. Closing the last handle closes the collection, and hands its writes over to another
    /// replica in the background.
    ///
    /// `E_IO` means that the collection is closed, but its file in `data_dir` lacks the latest changes. If you drop the
    /// last handle instead, [`Node::stop`] returns this error.
    pub fn close(&self) -> Result<()> {
        self.0.node.check()?;
        self.0.close()
    }

    // --- writing ---

    /// Writes a value to a map, replacing every value of the key that this node has seen. `life` is its TTL. Returns
    /// the write's sequence number, for [`Collection::wait`].
    ///
    /// # Errors
    ///
    /// A failed call changes nothing.
    ///
    /// - `E_UNSUPPORTED`: the collection is not a map.
    /// - `E_TOO_BIG`: the key exceeds 4 KiB, or the value 256 KiB.
    /// - `E_LIMIT`: the write would exceed `collection_bytes` or `collection_own_bytes`.
    /// - `E_STATE`: the node is not running.
    pub fn put(&self, key: &[u8], value: &[u8], life: Option<Duration>) -> Result<u64> {
        self.write(key, |replica| replica.put(clock::now(), key, value, life))
    }

    /// Writes a value if the key still has `version` (0 for an absent key), and returns `E_CHANGED` otherwise.
    ///
    /// This compare-and-set checks only the local replica. If another member writes concurrently, the last writer wins.
    pub fn put_if_local(&self, key: &[u8], version: u64, value: &[u8], life: Option<Duration>) -> Result<u64> {
        let mut write = Write::new(key, Operation::Put(value));
        (write.life, write.if_version) = (life, Some(version));
        self.write_all(&[write])
    }

    /// Adds an element to a set, with the TTL `life`. Fails like [`Collection::put`].
    pub fn insert(&self, element: &[u8], life: Option<Duration>) -> Result<u64> {
        self.write(element, |replica| replica.insert(clock::now(), element, life))
    }

    /// Adds to a counter. Returns `E_LIMIT` if the sum of this member's additions would overflow 64 bits.
    pub fn add(&self, key: &[u8], number: i64) -> Result<u64> {
        self.write(key, |replica| replica.add(clock::now(), key, number))
    }

    /// Adds `cost` to a key of a counter with a window, unless its count would exceed `limit`. The decision is local
    /// and atomic on this node, so members can together exceed the limit by the additions in flight.
    ///
    /// Returns `E_UNSUPPORTED` for any other collection, and otherwise fails like [`Collection::add`].
    pub fn acquire(&self, key: &[u8], cost: u32, limit: u64) -> Result<RateVerdict> {
        self.write(key, |replica| rate_limit::acquire(replica, clock::now(), key, cost, limit))
    }

    /// Deletes a map key or a set element. A concurrent write by another member survives. Returns `None` if there was
    /// nothing to delete, and `E_UNSUPPORTED` for a counter, which has [`Operation::Clear`].
    ///
    /// Before the first sync it also deletes the older values that have not arrived yet, even if it returns `None`.
    pub fn delete(&self, key: &[u8]) -> Result<Option<u64>> {
        self.write(key, |replica| replica.delete(clock::now(), key))
    }

    /// Applies a batch of writes, all or none. Local readers see the batch atomically; readers on other members may
    /// briefly see part of it.
    ///
    /// Returns the sequence number of the last write, for [`Collection::wait`]: a member that has this write has the
    /// whole batch.
    ///
    /// Returns `E_CHANGED` if a key does not have its expected version, and otherwise fails like the individual writes.
    /// A failed call changes nothing.
    pub fn write_all(&self, writes: &[Write<'_>]) -> Result<u64> {
        self.0.write(|opened, node| opened.write_all(node, writes))
    }

    /// Replaces the TTL of a map value or set element; `None` removes it. This writes the current value again, so it
    /// competes with concurrent writes like any other. Fails like [`Collection::ttl`] and [`Collection::put`].
    pub fn touch(&self, key: &[u8], life: Option<Duration>) -> Result<u64> {
        self.write(key, |replica| replica.touch(clock::now(), key, life))
    }

    fn write<T>(&self, key: &[u8], f: impl FnOnce(&mut Replica) -> Result<T>) -> Result<T> {
        self.0.write(|opened, node| opened.write(node, key, f))
    }

    /// Waits until `copies` members have `write`, and every earlier write since the collection was opened. Pass 0 for
    /// all of this node's writes, including those loaded from `data_dir`. In edition 2, a member with a `data_dir`
    /// counts only after its fsync.
    ///
    /// # Errors
    ///
    /// - `E_TIMEOUT`: too few members have acknowledged the write so far, though more may have it.
    /// - `E_CANCELED`: the node or the collection was closed during the call.
    /// - `E_INVALID`: there is no such write.
    pub fn wait(&self, write: u64, copies: Copies, wait: Wait) -> Result<()> {
        self.0.caller().wait(write, self.0.demand(copies, false), wait)
    }

    /// Like [`Collection::wait`], but counts only members that have fsynced the write, and also waits for this node's
    /// own fsync if it has a `data_dir`. `Copies::Others(0)` waits for that alone, and returns `E_STATE` without a
    /// `data_dir`.
    pub fn wait_durable(&self, write: u64, copies: Copies, wait: Wait) -> Result<()> {
        self.0.caller().wait(write, self.0.demand(copies, true), wait)
    }

    /// Non-blocking form of [`Collection::wait_durable`]. See [`Collection::wait_start`].
    pub fn wait_durable_start(
        &self,
        write: u64,
        copies: Copies,
        f: impl FnOnce() + Send + 'static,
    ) -> Result<Option<u64>> {
        self.0.caller().wait_start(write, self.0.demand(copies, true), Box::new(f))
    }

    #[doc(hidden)]
    pub async fn wait_task(&self, write: u64, copies: Copies, is_durable: bool, wait: Wait) -> Result<()> {
        self.0.caller().wait_task(write, self.0.demand(copies, is_durable), wait).await
    }

    #[doc(hidden)]
    pub fn completion(&self, done: impl Into<Done>) -> Result<Completion> {
        Completion::new(&self.0.node, done.into())
    }

    /// Non-blocking form of [`Collection::wait`]: calls `f`, which must not block, once enough members have the write.
    /// If the node or the collection closes first, `f` is dropped uncalled.
    ///
    /// Returns an ID for [`Collection::stop_waiting`], or `None` without calling `f` if the members already have the
    /// write.
    pub fn wait_start(&self, write: u64, copies: Copies, f: impl FnOnce() + Send + 'static) -> Result<Option<u64>> {
        self.0.caller().wait_start(write, self.0.demand(copies, false), Box::new(f))
    }

    /// Cancels a [`Collection::wait_start`], dropping its callback if it has not run yet.
    pub fn stop_waiting(&self, id: u64) {
        self.0.caller().stop_waiting(id);
    }

    /// Runs an anti-entropy exchange with a member now, after which each side has what the other had. With `None`, the
    /// node picks the member. Exchanges also run automatically every `sync_interval`.
    ///
    /// # Errors
    ///
    /// - `E_NOT_FOUND`: the member is not known to have the collection open.
    /// - `E_UNREACHABLE`: the member is gone.
    /// - `E_TIMEOUT`: the member does not respond, or `wait` expired. Missing data then arrives in the background.
    pub fn exchange(&self, with: Option<&str>, wait: Wait) -> Result<Exchange> {
        block_on(self.exchange_task(with, wait))
    }

    #[doc(hidden)]
    pub async fn exchange_task(&self, with: Option<&str>, wait: Wait) -> Result<Exchange> {
        self.0.caller().exchange_task(with, wait).await
    }

    /// Non-blocking form of [`Collection::exchange`]: passes the result to `f`, which must not block. If the node or
    /// the collection closes first, `f` is dropped uncalled. Returns an ID for [`Collection::stop_exchange`].
    pub fn exchange_start(&self, with: Option<&str>, f: Box<dyn FnOnce(Result<Exchange>) + Send>) -> Result<u64> {
        self.0.caller().exchange_start(with, f)
    }

    /// Cancels a [`Collection::exchange_start`], dropping its callback if it has not run yet.
    pub fn stop_exchange(&self, id: u64) {
        self.0.caller().stop_exchange(id);
    }

    /// Sets how this node selects peers for automatic exchanges, and for those that name no member. The default is
    /// [`Choice::Random`]. Other members are not affected.
    pub fn choose_by(&self, choice: Choice) -> Result<()> {
        self.0.caller().choose_by(choice)
    }

    // --- reading ---

    /// Returns a key's entry from the local replica.
    pub fn get(&self, key: &[u8]) -> Result<Option<DataEntry>> {
        self.read(key, |view| view.into())
    }

    /// Like [`Collection::get`], without copying. `f` runs under the collection's lock, so it must be short and must
    /// not use the collection.
    pub fn read<T>(&self, key: &[u8], f: impl FnOnce(EntryView<'_>) -> T) -> Result<Option<T>> {
        let Handle { node, opened, .. } = &*self.0;
        node.check()?;
        self.kind().check_keys()?;
        Ok(opened.read(|replica| replica.view(replica.entries().get(key)?, clock::mono).map(f)))
    }

    /// Returns a snapshot of the entries whose keys start with `prefix`, in key order.
    pub fn list(&self, prefix: &[u8]) -> Result<Vec<DataEntry>> {
        self.read_all(prefix, |view| view.into())
    }

    /// Like [`Collection::list`], without copying. `f` runs under the collection's lock, so it must be short and must
    /// not use the collection.
    pub fn read_all<T>(&self, prefix: &[u8], f: impl FnMut(EntryView<'_>) -> T) -> Result<Vec<T>> {
        self.read_page(prefix, None, usize::MAX, f)
    }

    /// Returns up to `limit` of the entries whose keys start with `prefix` and follow `after`, in key order. Pass a
    /// page's last key to get the next. Pages are not one snapshot, but a key that exists throughout appears exactly
    /// once.
    pub fn scan(&self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<Vec<DataEntry>> {
        self.read_page(prefix, after, limit, |view| view.into())
    }

    fn read_page<T>(
        &self,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
        f: impl FnMut(EntryView<'_>) -> T,
    ) -> Result<Vec<T>> {
        let Handle { node, opened, .. } = &*self.0;
        node.check()?;
        self.kind().check_keys()?;
        let now = clock::mono();
        Ok(opened.read_range(node, prefix, limit, |replica| {
            let entries = replica.entries().scan(prefix, after);
            entries.filter_map(|entry| replica.view(entry, || now)).take(limit).map(f).collect()
        }))
    }

    /// Returns the time until a map value or set element expires, or `None` if it never does. Fails with `E_NOT_FOUND`
    /// if there is no such key, and with `E_UNSUPPORTED` for other kinds.
    pub fn ttl(&self, key: &[u8]) -> Result<Option<Duration>> {
        self.0.node.check()?;
        self.0.opened.read(|replica| replica.ttl(clock::mono(), key))
    }

    /// Returns all concurrently written values of a key, newest first. [`Collection::get`] returns the first of them.
    pub fn siblings(&self, key: &[u8]) -> Result<Vec<DataEntry>> {
        let Handle { node, opened, .. } = &*self.0;
        node.check()?;
        self.kind().check_keys()?;
        let now = clock::mono();
        Ok(opened.read(|replica| replica.siblings(now, key).into_iter().map(|item| replica.data_entry(item)).collect()))
    }

    /// Returns the number of keys.
    pub fn len(&self) -> usize {
        self.0.opened.read(|replica| replica.visible_len(clock::mono))
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns whether the initial sync is complete: this node has everything that the other members had when it opened
    /// the collection, or no other live member has it open. It stays false on a node that starts without data and
    /// cannot reach its seeds.
    pub fn is_complete(&self) -> bool {
        self.0.opened.read(Replica::is_ready)
    }

    /// Whether an operator has deleted the collection from the stores. Opening it again creates a new one.
    pub fn is_deleted(&self) -> bool {
        bruit_proto::executor::SessionLock::session(&*self.0.opened, |session| session.is_deleted())
    }

    /// The error for a wait on [`Collection::is_complete`] that has timed out or was interrupted.
    #[doc(hidden)]
    pub fn not_caught_up(&self, is_interrupted: bool) -> Error {
        if is_interrupted {
            return self.0.interrupted();
        }
        let why = match self.0.opened.lock(|session| session.catch_up_stall()) {
            Some((cause, remedy)) => format!(": {cause}; {remedy}"),
            None => "; replication continues".into(),
        };
        Error::new(Code::Timeout, format!("the local replica has not caught up yet{why}"))
    }
}
