//! The public handle of an event log.
//!
//! `reader` drives readers, `consumer` serves consumer groups, `inspection` has statistics, and `activity` reports to
//! observers.

mod activity;
mod consumer;
mod inspection;
mod projection;
mod reader;

use std::cmp::Ordering;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Instant as Clock;

use self::reader::Cursor;
use super::completion::{Completion, Done};
use super::first_sync::FirstSync;
use super::handlers::WatchHandler;
use crate::delivery::cancel_check;
use crate::delivery::task::{block_on, sleep};
use crate::delivery::watch::WatchQueue;
use crate::node::replicas::{Caller, HandleId, Member, OpenHandle, OpenLog, StoredFn, check_running};
use crate::node::services::{Opening, What};
use crate::node::{Node, Shared};
use crate::types::Wait;
use bruit_os::clock;
use bruit_proto::config::{Behaviour, Config};
use bruit_proto::crdt::exchange::Exchange;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::executor::logs::{self, LogLock};
use bruit_proto::executor::{Host, serving};
use bruit_proto::id::NodeName;
use bruit_proto::log::access::Access;
use bruit_proto::log::client::messages::{Reply, Request};
use bruit_proto::log::idempotency::Key;
use bruit_proto::log::replica::Log;
use bruit_proto::log::selection::Selection;
use bruit_proto::log::store::{Store, StoreError};
use bruit_proto::replication::partners::Choice;
use bruit_proto::replication::peers::Copies;
use bruit_proto::replication::version_vector::Dot;
use bruit_proto::session::appends::{CATCH_UP, Change};

pub use activity::ActivityReader;
pub use consumer::{Consumer, JobHandler};
pub use projection::Projection;
pub use reader::LogReader;

pub use bruit_proto::log::reader::{LogEvent, LogNews, Place};

/// How often a task checks that, because only threads are notified. Not derived.
const CATCH_UP_POLL: std::time::Duration = std::time::Duration::from_millis(20);

/// A replicated, append-only event log that members share by name. It closes when its last handle is closed or dropped.
///
/// An event is stored before [`EventLog::append`] returns and before it is sent. Every member that has the log open
/// gets each event once, in causal order: never before an event that its writer had read.
#[derive(Clone)]
pub struct EventLog(Arc<Handle>);

struct Handle {
    node: Arc<Shared>,
    log: Arc<OpenLog>,
    is_closed: AtomicBool,
    first_sync: FirstSync,
    appends_at_majority: bool,
}

impl Drop for Handle {
    fn drop(&mut self) {
        if !self.node.is_forked() {
            // There is no caller to return the error to.
            self.close().unwrap_or_else(|error| self.node.warn(error.text));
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
            Err(Error::new(Code::State, "the log is closed; nothing changed"))
        } else {
            Ok(())
        }
    }

    fn interrupted(&self) -> Error {
        match self.check() {
            Err(e) if e.code != Code::State => e,
            _ if self.is_closed.load(SeqCst) => Error::new(Code::Canceled, "the log was closed during the call"),
            _ => self.node.interrupted(),
        }
    }
}

impl Handle {
    fn caller(&self) -> Caller<'_> {
        Caller::of_log(&self.node, &self.log, self)
    }

    /// Also waits for the queued changes, which an idempotent append or a purge must see.
    fn catch_up(&self) -> Result<()> {
        self.check()?;
        block_on(async { Ok(self.log.barrier(&self.node, None).await) })?;
        let is_over = || self.check().is_err() || self.may_change();
        let wait = |until: Option<Clock>| Member(&self.node).wait(clock::until(until?), is_over).then_some(());
        if is_over() || cancel_check::sleep(Some(clock::instant() + CATCH_UP), wait)?.is_some() {
            self.check()
        } else {
            self.not_caught_up()
        }
    }

    /// A client's changes wait in its queue instead.
    fn may_change(&self) -> bool {
        self.log.read(|log| log.has_history() || log.is_client())
    }

    fn is_client(&self) -> bool {
        self.log.read(Log::is_client)
    }

    /// Asks a store. `None` unless this member is a client.
    fn call_store(&self, request: Request) -> Result<Option<(Reply, Vec<u8>)>> {
        let reply = logs::call_store(&Member(&self.node), &*self.log, request).transpose();
        reply.map_err(|error| if self.check().is_err() { self.interrupted() } else { error })
    }

    /// Prefers the node's failure to the error of a change that it has ended.
    fn explain_failure(&self, error: Error) -> Error {
        let failure = self.check().err().filter(|it| it.code == Code::Failed);
        failure.unwrap_or(error)
    }

    fn not_caught_up(&self) -> Result<()> {
        let stall = bruit_proto::executor::SessionLock::session(&*self.log, |session| session.catch_up_stall());
        let stores = self.log.read(|log| Vec::from_iter(log.awaited_stores().map(|name| name.as_str())).join(", "));
        let advice = match stall {
            Some((cause, remedy)) => format!("Cause: {cause}; {remedy}"),
            None if stores.is_empty() => "Check that it reaches its seeds, and try again".into(),
            None => {
                format!("The log is stored in the data_dir of {stores}; open it there, or forget those that are gone")
            }
        };
        let text = format!("this member has not caught up; nothing changed. {advice}");
        Err(Error::new(Code::Timeout, format!("log {:?}: {text}", self.log.name())))
    }

    fn close(&self) -> Result<()> {
        if self.is_closed.swap(true, SeqCst) {
            return Ok(());
        }
        self.caller().stop_all();
        self.node.delivery.callbacks.remove_watches(self.id().0);
        self.log.await_appends(&self.node, None, clock::mono() + CATCH_UP);
        self.node.services.replicas.logs.close(&self.node, &self.log)
    }
}

pub(super) fn io(error: &StoreError) -> Error {
    Error::new(Code::Io, error.0.as_str())
}

impl Node {
    /// Opens an event log. Members that open the same name share it. With `data_dir`, events are stored on disk.
    ///
    /// The name has 1 to 255 bytes and no control characters. In edition 2 the call returns once the log has synchronized.
    ///
    /// # Errors
    ///
    /// - `E_TIMEOUT`: the synchronization has made no progress for `store_timeout`. The message names the cause.
    /// - `E_STATE`: the node is not running.
    /// - `E_INVALID`: the name is invalid, or `max_message` is below 1 MiB.
    /// - `E_UNSUPPORTED`: `membership` is `partial`.
    /// - `E_LIMIT`: 1024 logs and collections are already open.
    /// - `E_IO`: the store cannot be opened.
    /// - `E_BUSY`: another node owns the `data_dir`.
    pub fn log(&self, name: &str) -> Result<EventLog> {
        self.log_with(name, None, None)
    }

    /// Like [`Node::log`], with a custom store.
    pub fn log_in(&self, name: &str, store: Arc<dyn Store>) -> Result<EventLog> {
        self.log_with(name, None, Some(store))
    }

    /// Like [`Node::log`], with per-log options: retention (`keep_time`, `keep_bytes`, `keep_events`, `keep_unacked`),
    /// compaction (`keep_of_topic`, `keep_of_member`) and total order (`one_order`). Those that `options` does not set
    /// are the node's. If the log is already open, other values fail with `E_STATE`; edition 1 ignores them.
    pub fn log_with(&self, name: &str, options: Option<&Config>, store: Option<Arc<dyn Store>>) -> Result<EventLog> {
        self.log_for(name, Access::default(), options, store)
    }

    /// Like [`Node::log_with`], with access rules that restrict which members can read and write each topic. All
    /// members must use the same rules.
    ///
    /// A member receives events that it may not read without their data, and its readers skip them. See
    /// `docs/guides/event-log.md` for what the rules do not protect against. Returns `E_STATE` if this node has the log
    /// open with different rules.
    pub fn log_for(
        &self,
        name: &str,
        access: Access,
        options: Option<&Config>,
        store: Option<Arc<dyn Store>>,
    ) -> Result<EventLog> {
        let log = self.begin_log(name, access, options, store)?;
        if !log.is_readable() {
            block_on(log.first_sync_task(None))?;
        }
        Ok(log)
    }

    /// Like [`Node::log_for`], but leaves [`EventLog::first_sync_task`] to the caller.
    #[doc(hidden)]
    pub fn begin_log(
        &self,
        name: &str,
        access: Access,
        options: Option<&Config>,
        store: Option<Arc<dyn Store>>,
    ) -> Result<EventLog> {
        let node = self.shared().clone();
        let opening = Opening { name, what: What::Log(store.is_none().then_some(&access)), options };
        let logs = &node.services.replicas.logs;
        let log = self.open(opening, |options| logs.open(&node, name, access.clone(), options, store))?;
        let behaviour @ Behaviour { appends_at_majority, .. } = self.behaviour(options);
        let (is_closed, first_sync) = (AtomicBool::new(false), FirstSync::new(behaviour));
        let handle = Arc::new(Handle { node, log, is_closed, first_sync, appends_at_majority });
        // A client reads through the stores, which synchronize for it.
        if !handle.is_client() {
            handle.first_sync.begin(&handle.caller());
        }
        Ok(EventLog(handle))
    }
}

impl EventLog {
    /// Whether the first synchronization has ended, or the edition does not wait for it.
    #[doc(hidden)]
    pub fn is_readable(&self) -> bool {
        self.0.first_sync.is_done(|| self.0.caller())
    }

    /// Waits for the first synchronization. Without `wait`, for as long as an opening does.
    #[doc(hidden)]
    pub async fn first_sync_task(&self, wait: Option<Wait>) -> Result<()> {
        let Handle { node, log, first_sync, .. } = &*self.0;
        let check = || {
            self.0.check().map_err(|_| self.0.interrupted())?;
            // Retention may remove events as fast as they arrive.
            log.lock(|log| log.check_catalog().map(|()| log.log().range().end))
        };
        first_sync.wait((node, self.0.caller()), || format!("log {:?}", log.name()), wait, check).await
    }

    pub fn name(&self) -> &str {
        self.0.log.name()
    }

    /// Closes this handle and its clones, and removes their handlers. Closing twice has no effect. Closing the last
    /// handle closes the log, and hands its events over to another replica in the background.
    ///
    /// `E_IO` means that the log is closed, but the offsets of its named readers were not saved, so they will get some
    /// events again.
    pub fn close(&self) -> Result<()> {
        self.0.node.check()?;
        self.0.close()
    }

    /// Appends an event, and returns its sequence number once it is stored. [`EventLog::wait`] waits for replication.
    /// In a cluster with stores, it returns once a majority of them has fsynced the event. In edition 1 that is true
    /// only at a client.
    ///
    /// # Errors
    ///
    /// Nothing is appended after any error but `E_IO` and `E_TIMEOUT`.
    ///
    /// - `E_TIMEOUT`: no majority of the stores has confirmed it. The message says what happened to the event.
    /// - `E_INVALID`: the topic exceeds 64 bytes or contains control characters.
    /// - `E_TOO_BIG`: the data exceeds 256 KiB.
    /// - `E_REFUSED`: this member may not write the topic (see [`Node::log_for`]).
    /// - `E_LIMIT`: the log has `keep_unacked`, and unfinished jobs fill it.
    /// - `E_STATE`: the log is closed.
    /// - `E_IO`: the store failed. The message says what happened to the event. After a failed write or
    ///   fsync, appends fail until you reopen the log.
    pub fn append(&self, topic: &str, data: &[u8]) -> Result<u64> {
        self.append_all(&[(topic, data)])
    }

    /// Appends a batch of `(topic, data)` events in order, and returns the last sequence number. This is much faster
    /// than appending them one by one.
    ///
    /// The batch is atomic: after an error or a crash, the log has all of it or none. Other members deliver it only
    /// once they have all of it, within the limits given in `docs/reference/replication.md`.
    pub fn append_all(&self, events: &[(&str, &[u8])]) -> Result<u64> {
        self.0.check()?;
        self.append_confirmed(events, None).map(|(last, _)| last)
    }

    fn append_confirmed(&self, events: &[(&str, &[u8])], key: Option<Key>) -> Result<(u64, bool)> {
        let (last, is_duplicate) =
            self.0.log.append(&self.0.node, events, key).map_err(|error| self.0.explain_failure(error))?;
        if self.appends_await_stores() {
            self.0.node.block_on(self.stores_task(last))?;
        }
        Ok((last, is_duplicate))
    }

    /// Whether its calls wait for the stores.
    #[doc(hidden)]
    pub fn is_client(&self) -> bool {
        self.0.is_client()
    }

    /// Whether [`EventLog::stores_task`] must follow an append. A client's own appends include it.
    #[doc(hidden)]
    pub fn appends_await_stores(&self) -> bool {
        self.0.appends_at_majority
            && self.0.log.lock(|log| !log.log().is_client() && log.session.acks().replicas.stores().is_some())
    }

    #[doc(hidden)]
    pub async fn stores_task(&self, event: u64) -> Result<()> {
        let wait = Wait::For(self.0.node.config.lock().store_timeout);
        self.confirm_task(event, Copies::Majority, wait).await.map_err(|error| match error.code {
            Code::Timeout => Error { text: format!("the event is stored here, but {}", error.text), ..error },
            _ => error,
        })
    }

    /// Like [`EventLog::append_all`], or with a key like [`EventLog::append_once`], but waits for nothing and passes
    /// the result to `f`. Such calls take effect in call order. The caller limits how many are pending.
    #[doc(hidden)]
    pub fn append_start(&self, key: Option<&[u8]>, events: &[(&str, &[u8])], f: StoredFn) {
        match self.0.check().and_then(|()| key.map(Key::new).transpose()) {
            Ok(key) => self.0.log.append_start(&self.0.node, events, key, self.explain_timeout(f)),
            Err(error) => f(Err(error)),
        }
    }

    /// The same for [`EventLog::purge`].
    #[doc(hidden)]
    pub fn purge_start(&self, f: StoredFn) {
        match self.0.check() {
            Ok(()) => self.0.log.queue(&self.0.node, Change::Purge, self.explain_timeout(f)),
            Err(error) => f(Err(error)),
        }
    }

    fn explain_timeout(&self, f: StoredFn) -> StoredFn {
        let handle = self.0.clone();
        Box::new(move |result| {
            f(result.map_err(|e| {
                if e.code == Code::Timeout && !handle.is_client() {
                    handle.not_caught_up().err().unwrap_or(e)
                } else {
                    handle.explain_failure(e)
                }
            }))
        })
    }

    /// [`EventLog::wait_task`] for an append that has just been stored: a close in between cancels the wait.
    #[doc(hidden)]
    pub async fn confirm_task(&self, event: u64, copies: Copies, wait: Wait) -> Result<()> {
        if copies == Copies::Others(0) {
            return Ok(());
        }
        self.wait_task(event, copies, wait)
            .await
            .map_err(|e| if e.code == Code::State { self.0.interrupted() } else { e })
    }

    /// Like [`EventLog::append_all`], but adds nothing if this replica has a recent batch with the same idempotency
    /// key, of 1 to 1,024 bytes. Returns a number for [`EventLog::wait`], and whether the call was such a duplicate.
    ///
    /// It first waits until this member has caught up, and fails with `E_TIMEOUT` after 30 seconds.
    pub fn append_once(&self, key: &[u8], events: &[(&str, &[u8])]) -> Result<(u64, bool)> {
        let key = Key::new(key)?;
        self.0.catch_up()?;
        if !self.0.is_client() {
            logs::read_keys(&*self.0.log).map_err(|e| io(&e))?;
        }
        self.append_confirmed(events, Some(key))
    }

    /// Removes the events that this member has from all replicas. Concurrent appends stay. It waits like
    /// [`EventLog::append_once`].
    pub fn purge(&self) -> Result<()> {
        self.0.catch_up()?;
        if self.0.is_client() {
            return self.0.log.run(&self.0.node, Change::Purge).map(drop);
        }
        logs::purge(&Member(&self.0.node), &*self.0.log)
    }

    /// The wait with which [`EventLog::append_once`] and [`EventLog::purge`] begin.
    #[doc(hidden)]
    pub async fn catch_up_task(&self) -> Result<()> {
        let began = clock::instant();
        while self.0.check().is_ok() && !self.0.may_change() {
            if (clock::instant() - began) >= CATCH_UP {
                return self.0.not_caught_up();
            }
            sleep(CATCH_UP_POLL).await;
        }
        self.0.check()
    }

    pub(crate) fn access(&self) -> Option<Access> {
        self.0.log.lock(|log| log.log().access().cloned())
    }

    /// Waits until `copies` members have stored `event` and all earlier events of this node. Pass 0 for all of its
    /// events, including those from before the log was reopened. Fails like
    /// [`Collection::wait`](crate::runtime::Collection::wait).
    pub fn wait(&self, event: u64, copies: Copies, wait: Wait) -> Result<()> {
        self.0.caller().wait(event, copies.into(), wait)
    }

    #[doc(hidden)]
    pub async fn wait_task(&self, event: u64, copies: Copies, wait: Wait) -> Result<()> {
        self.0.caller().wait_task(event, copies.into(), wait).await
    }

    #[doc(hidden)]
    pub fn completion(&self, done: impl Into<Done>) -> Result<Completion> {
        Completion::new(&self.0.node, done.into())
    }

    /// Non-blocking form of [`EventLog::wait`]: calls `f`, which must not block, once enough members have the event. If
    /// the node or the log closes first, `f` is dropped uncalled.
    ///
    /// Returns an ID for [`EventLog::stop_waiting`], or `None` without calling `f` if the members already have the
    /// event.
    pub fn wait_start(&self, event: u64, copies: Copies, f: impl FnOnce() + Send + 'static) -> Result<Option<u64>> {
        self.0.caller().wait_start(event, copies.into(), Box::new(f))
    }

    /// Cancels an [`EventLog::wait_start`], dropping its callback if it has not run yet.
    pub fn stop_waiting(&self, id: u64) {
        self.0.caller().stop_waiting(id);
    }

    /// Runs an anti-entropy exchange with a member now, after which each side has what the other had. With `None`, the
    /// node picks the member. Exchanges also run automatically, soon after each event and every `sync_interval`.
    ///
    /// # Errors
    ///
    /// - `E_NOT_FOUND`: the member is not known to have the log open.
    /// - `E_UNREACHABLE`: the member is gone.
    /// - `E_TIMEOUT`: the member does not respond, or `wait` expired. Missing events then arrive in the background.
    pub fn exchange(&self, with: Option<&str>, wait: Wait) -> Result<Exchange> {
        block_on(self.exchange_task(with, wait))
    }

    #[doc(hidden)]
    pub async fn exchange_task(&self, with: Option<&str>, wait: Wait) -> Result<Exchange> {
        self.0.caller().exchange_task(with, wait).await
    }

    /// Non-blocking form of [`EventLog::exchange`]: passes the result to `f`, which must not block. If the node or the
    /// log closes first, `f` is dropped uncalled. Returns an ID for [`EventLog::stop_exchange`].
    pub fn exchange_start(&self, with: Option<&str>, f: Box<dyn FnOnce(Result<Exchange>) + Send>) -> Result<u64> {
        self.0.caller().exchange_start(with, f)
    }

    /// Cancels an [`EventLog::exchange_start`], dropping its callback if it has not run yet.
    pub fn stop_exchange(&self, id: u64) {
        self.0.caller().stop_exchange(id);
    }

    /// Sets how this node selects peers for automatic exchanges, and for those that name no member. The default is
    /// [`Choice::Random`]. Other members are not affected.
    pub fn choose_by(&self, choice: Choice) -> Result<()> {
        self.0.caller().choose_by(choice)
    }

    /// Compares two events by the happened-before relation: `Less` if the writer of `b` had `a` when it wrote, and
    /// `None` if they are concurrent. Returns `E_NOT_FOUND` if this replica lacks either event.
    pub fn compare(&self, a: Dot, b: Dot) -> Result<Option<Ordering>> {
        self.0.node.check()?;
        let order = match self.0.call_store(Request::Compare(a, b))? {
            None => serving::compare(&*self.0.log, a, b)?,
            Some((Reply::Order(order), _)) => order.map(|order| order.map(|sign| sign.cmp(&0))),
            Some((reply, _)) => return Err(reply.into_error()),
        };
        order.map_err(|missing| {
            Error::new(Code::NotFound, format!("the log has no event {missing:?}, or no longer retains it"))
        })
    }

    /// Returns whether the initial sync is complete: this member has every event that the others retained when it
    /// opened the log, or no other member has it open.
    pub fn is_complete(&self) -> bool {
        self.0.log.read(Log::is_complete)
    }

    /// Whether an operator has deleted the log from the stores. Opening it again creates a new one.
    pub fn is_deleted(&self) -> bool {
        self.0.log.lock(|log| log.session.is_deleted())
    }

    /// The cause and the remedy, if the first catch-up waits for a member that is down.
    #[doc(hidden)]
    pub fn catch_up_stall(&self) -> Option<(String, &'static str)> {
        self.0.log.lock(|log| {
            log.session.catch_up_stall().or_else(|| log.log().is_client().then(|| log.session.store_obstacle()))
        })
    }

    /// `E_STATE` if an operator has deleted the log, or if the stores keep it with other options or rules.
    #[doc(hidden)]
    pub fn check_catalog(&self) -> Result<()> {
        self.0.log.lock(|log| log.check_catalog())
    }

    /// Returns whether the log was opened with `one_order`.
    pub fn is_ordered(&self) -> bool {
        self.0.log.is_ordered
    }

    /// Returns the approximate number of retained events. At a client, the first call waits up to 0.5 s for a store.
    /// Later calls do not block, and return a count that is refreshed twice a second.
    pub fn len(&self) -> u64 {
        match self.0.check() {
            Ok(()) => logs::count(&Member(&self.0.node), &*self.0.log),
            Err(_) => self.0.log.read(Log::events),
        }
    }

    /// Like [`EventLog::len`], but a client waits for the store's answer, for up to `store_timeout`.
    pub fn try_len(&self) -> Result<u64> {
        if self.0.log.read(Log::is_client) { Ok(self.stats()?.events) } else { Ok(self.0.log.read(Log::events)) }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Creates a reader of the events whose topic starts with `prefix`. It starts at `from`, or at the oldest retained
    /// event.
    pub fn read(&self, prefix: &str, from: Option<Place>) -> Result<LogReader> {
        self.select(Selection::of_topic(prefix), from)
    }

    /// Like [`EventLog::read`], for events selected by time, writer or distance from the end.
    pub fn select(&self, selection: Selection, from: Option<Place>) -> Result<LogReader> {
        self.0.check()?;
        Ok(LogReader::new(&self.0, selection, from))
    }

    /// Like [`EventLog::read`], but resumes a named reader at the offset last committed with [`EventLog::done`].
    pub fn follow(&self, reader: &str, prefix: &str) -> Result<LogReader> {
        self.read(prefix, self.place(reader)?)
    }

    /// Returns a named reader's committed offset, or `None` if it has never called [`EventLog::done`].
    pub fn place(&self, reader: &str) -> Result<Option<Place>> {
        self.0.check()?;
        check_reader(reader)?;
        let own = logs::place(&*self.0.log, reader).map_err(|e| io(&e))?;
        // Another client may have continued the reader since this one's last commit.
        let is_pending = self.0.log.lock(|log| log.unstored_places().iter().any(|(name, _)| name == reader));
        let place = match if is_pending { None } else { self.0.call_store(Request::Place(reader.into()))? } {
            None => own,
            Some((Reply::Place(cursor), _)) => cursor.map(|cursor| cursor.place).filter(|&place| place > 0),
            Some((reply, _)) => return Err(reply.into_error()),
        };
        Ok(place.map(Place::from))
    }

    /// Commits a named reader's offset: the place after the last event that it has processed.
    ///
    /// The offset is saved within a second, and when the log closes. After a crash, the reader may get that second's
    /// events again.
    pub fn done(&self, reader: &str, place: Place) -> Result<()> {
        // The handle may be closing, and wait for the handler that calls this.
        check_running(&self.0.node)?;
        check_reader(reader)?;
        self.0.log.lock(|log| log.set_place(reader, place.into()))
    }

    /// Like [`EventLog::read`], but calls a handler with each event and the offset after it. [`Node::unsubscribe`] and
    /// [`EventLog::close`] remove the handler.
    pub fn on_event(&self, prefix: &str, from: Option<Place>, f: NewsFn) -> Result<u64> {
        self.on_selected(Selection::of_topic(prefix), from, f)
    }

    /// Like [`EventLog::on_event`], for the events of [`EventLog::select`].
    pub fn on_selected(&self, selection: Selection, from: Option<Place>, mut f: NewsFn) -> Result<u64> {
        let node = &self.0.node;
        self.0.check()?;
        node.start_dispatcher()?;
        let (handler, ready) = WatchHandler::new(node);
        let mut cursor = Cursor::new(&self.0, selection, from, ready);
        let (queue, weak) = (cursor.queue.clone(), Arc::downgrade(node));
        let (own, mut last_error) = (queue.clone(), None);
        let next = move || {
            own.pop();
            match cursor.next() {
                Ok(Some((news, place))) => {
                    // There may be more. The queue has this note until there is not.
                    own.note_news();
                    f(news, place);
                }
                Ok(None) => {}
                // A failed store gives the same error at every wake-up.
                Err(e) if last_error.replace(e.text.clone()).is_some_and(|last| last == e.text) => {}
                Err(e) => {
                    weak.upgrade().into_iter().for_each(|node| node.warn(format!("log {:?}: {e}", cursor.log.name())))
                }
            }
        };
        self.register(handler, &queue, next)
    }

    fn register(
        &self,
        handler: WatchHandler<'_>,
        queue: &Arc<WatchQueue>,
        next: impl FnMut() + Send + 'static,
    ) -> Result<u64> {
        let id = handler.register(self.0.id().0, queue, Box::new(next))?;
        self.0.log.add_reader(queue);
        if let Err(e) = self.0.check() {
            // A thread that closed the handle in the meantime may have looked for handlers before this one was
            // registered.
            self.0.node.delivery.callbacks.remove(id);
            return Err(e);
        }
        Ok(id)
    }
}

fn check_reader(reader: &str) -> Result<()> {
    if NodeName::is_valid(reader) {
        return Ok(());
    }
    Err(Error::new(Code::Invalid, format!("reader {reader:?}: expected 1 to 255 bytes without control characters")))
}

/// A handler of events. It gets each with the place after it.
type NewsFn = Box<dyn FnMut(LogNews, Place) + Send>;
