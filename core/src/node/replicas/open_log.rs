//! One open log: the lock around its session, its readers and observers, and the appends that block on it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Instant as Clock;

use crossbeam_channel::RecvTimeoutError;

use super::log_worker::LogWorker;
use super::waiters::Waiters;
use super::{Member, check_running};
use crate::delivery::log_activity::{Observer, report_events, report_exchanges};
use crate::delivery::task::block_on;
use crate::delivery::watch::WatchQueue;
use crate::delivery::{cancel_check, oneshot};
use crate::node::Shared;
use crate::types::NodeState;
use bruit_os::interruptible::StuckCheck;
use bruit_os::lock::{Condvar, Mutex, MutexGuard};
use bruit_os::{clock, recent_writes};
use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::error::Result;
use bruit_proto::executor::logs::{self, LogLock, Section, Storage};
use bruit_proto::executor::{Host, SessionLock};
use bruit_proto::log::idempotency::Key;
use bruit_proto::log::replica::Log;
use bruit_proto::session::appends::{Appended, Change};
use bruit_proto::session::log::LogSession;
use bruit_proto::session::{Actions, Home, Replicated, Session};
use bruit_proto::time::Instant;

/// `E_TIMEOUT` means that the replica has not caught up.
pub type StoredFn = Box<dyn FnOnce(Result<Appended>) + Send>;

/// All handles of a node share it.
pub(crate) struct OpenLog {
    id: CollectionId,
    pub storage: Storage,
    pub is_ordered: bool,
    /// As at the opening.
    pub(super) options: Box<Config>,
    pub(super) worker: Arc<LogWorker>,
    pub(super) handles: AtomicUsize,
    inner: Mutex<Inner>,
    stuck_check: StuckCheck,
    /// A batch is stored, events have left, or the log is closed.
    progressed: Condvar,
    pub(super) waiters: Waiters,
    checkpointing: Mutex<()>,
    storing_set: Mutex<()>,
}

struct Inner {
    log: LogSession,
    /// One for each change in the session's queue. They run without any lock.
    callbacks: VecDeque<StoredFn>,
    /// Also counts the callbacks that are running.
    unreported: usize,
    /// Actions that may wait for the disk, left to the worker.
    deferred: Vec<Actions>,
    readers: Vec<Arc<WatchQueue>>,
    observers: Vec<Arc<Observer>>,
}

impl OpenLog {
    pub(super) fn new(log: LogSession, storage: Storage, options: &Config, worker: Arc<LogWorker>) -> OpenLog {
        OpenLog {
            id: log.log().id(),
            storage,
            worker,
            is_ordered: log.is_ordered(),
            options: Box::new(options.clone()),
            handles: AtomicUsize::new(1),
            inner: Mutex::new(Inner {
                log,
                callbacks: VecDeque::new(),
                unreported: 0,
                deferred: Vec::new(),
                readers: Vec::new(),
                observers: Vec::new(),
            }),
            stuck_check: StuckCheck::default(),
            progressed: Condvar::new(),
            waiters: Waiters::default(),
            checkpointing: Mutex::default(),
            storing_set: Mutex::default(),
        }
    }

    pub fn name(&self) -> &str {
        &self.storage.name
    }

    /// Whether a thread that has called `exit` seems to hold the lock.
    pub(super) fn is_stuck(&self) -> bool {
        self.stuck_check.is_stuck(&self.inner)
    }

    pub fn read<T>(&self, f: impl FnOnce(&Log) -> T) -> T {
        f(self.inner.lock().log.log())
    }

    /// Appends a batch, and returns the number of its last event once the store has all of it, and whether it was a
    /// duplicate.
    pub fn append(&self, node: &Arc<Shared>, events: &[(&str, &[u8])], key: Option<Key>) -> Result<Appended> {
        let (host, now) = (Member(node), clock::precise());
        let mut inner = self.inner.lock();
        if inner.log.log().is_client() {
            inner.log.log().check(events)?;
            drop(inner);
            return self.run(node, Change::append(events, key));
        }
        if inner.unreported > 0 {
            drop(inner);
            block_on(async { Ok(self.barrier(node, None).await) })?;
            inner = self.inner.lock();
        }
        while !inner.log.has_credit() {
            check_running(node)?;
            inner.log.session.check_open()?;
            inner.log.log().check(events)?;
            drop(inner);
            let until = cancel_check::next_check(None)?;
            inner = self.inner.lock();
            match until {
                _ if inner.log.has_credit() || check_running(node).and(inner.log.session.check_open()).is_err() => {}
                Some(at) => _ = self.progressed.wait_until(&mut inner, at),
                None => self.progressed.wait(&mut inner),
            }
        }
        let ticket = inner.log.append_keyed(now, events, key)?;
        loop {
            if let Some(result) = inner.log.appended(&ticket) {
                drop(inner);
                recent_writes::note(now.mono);
                return result.inspect(|_| logs::dispatch(&host, self)).map(|last| (last, ticket.is_duplicate));
            }
            match inner.log.begin_write() {
                None => self.progressed.wait(&mut inner),
                Some(batch) => {
                    drop(inner);
                    // The session has the result.
                    let _ = logs::write(&host, self, batch);
                    inner = self.inner.lock();
                }
            }
        }
    }

    /// Like [`OpenLog::append`], but waits neither for the disk nor for credit. `f` runs in this call or on the worker.
    pub fn append_start(&self, node: &Arc<Shared>, events: &[(&str, &[u8])], key: Option<Key>, f: StoredFn) {
        let inner = self.inner.lock();
        let is_local = inner.log.session.home() == Home::Memory && !inner.log.log().is_client();
        let is_instant = is_local && inner.log.has_credit() && inner.unreported == 0;
        drop(inner);
        if is_instant && key.is_none() {
            return f(self.append(node, events, None));
        }
        self.queue(node, Change::append(events, key), f);
    }

    /// Queues a change, and waits for its result.
    pub fn run(&self, node: &Shared, change: Change) -> Result<Appended> {
        let (tx, rx) = oneshot::channel();
        self.queue(node, change, Box::new(move |result| tx.send(result)));
        block_on(async { rx.receive(None).await.unwrap_or_else(|_| Err(node.interrupted())) })
    }

    /// `f` runs in this call or on the worker.
    pub fn queue(&self, node: &Shared, change: Change, f: StoredFn) {
        let mut inner = self.inner.lock();
        // Checked under the lock, so that the worker's last turn finds the change.
        let has_worker = if node.state() == NodeState::Stopped { Err(node.interrupted()) } else { Ok(()) };
        if let Err(error) = has_worker.and_then(|()| inner.log.session.check_open()) {
            drop(inner);
            return f(Err(error));
        }
        inner.log.queue(clock::mono(), change);
        inner.callbacks.push_back(f);
        inner.unreported += 1;
        drop(inner);
        self.wake_worker();
    }

    /// Awaits the results of the changes that are queued now. Returns false if the deadline passes first.
    pub async fn barrier(&self, node: &Shared, deadline: Option<Clock>) -> bool {
        if self.inner.lock().unreported == 0 {
            return true;
        }
        let (tx, rx) = oneshot::channel();
        self.queue(node, Change::Barrier, Box::new(move |_| tx.send(())));
        rx.receive(deadline).await != Err(RecvTimeoutError::Timeout)
    }

    /// [`OpenLog::barrier`] before the log closes. It ignores slow peers and the thread's cancel check. A change that
    /// still lacks the log's history at `catch_up_by` fails, so that those behind it are stored.
    pub fn await_appends(&self, node: &Shared, deadline: Option<Clock>, catch_up_by: Instant) -> bool {
        if self.inner.lock().unreported == 0 {
            return true;
        }
        let (tx, rx) = oneshot::channel();
        self.queue(node, Change::Barrier, Box::new(move |_| tx.send(())));
        self.inner.lock().log.hurry_changes(catch_up_by);
        self.wake_worker();
        rx.block(deadline) != Err(RecvTimeoutError::Timeout)
    }

    /// The worker takes over what callers have left to it.
    pub(super) fn begin_turn(&self, node: &Arc<Shared>) {
        let deferred = std::mem::take(&mut self.inner.lock().deferred);
        deferred.into_iter().for_each(|actions| logs::execute(&Member(node), self, actions));
    }

    /// Reports the changes that have a result, or with `is_over` all of them.
    pub(super) fn end_turn(&self, is_over: bool) {
        let mut inner = self.inner.lock();
        let results = inner.log.take_results(is_over);
        let callbacks = Vec::from_iter(inner.callbacks.drain(..results.len()));
        drop(inner);
        for (f, result) in callbacks.into_iter().zip(results) {
            f(result);
            self.inner.lock().unreported -= 1;
        }
    }

    pub fn wake_worker(&self) {
        self.worker.thread.wake();
    }

    pub fn add_reader(&self, queue: &Arc<WatchQueue>) {
        self.inner.lock().readers.push(queue.clone());
        if queue.note_news() {
            queue.announce();
        }
    }

    pub fn remove_reader(&self, queue: &Arc<WatchQueue>) {
        self.inner.lock().readers.retain(|reader| !Arc::ptr_eq(reader, queue));
    }

    pub fn add_observer(&self, observer: &Arc<Observer>) {
        let mut inner = self.inner.lock();
        inner.observers.push(observer.clone());
        inner.log.session.replica.is_observed = true;
    }

    pub fn remove_observer(&self, observer: &Arc<Observer>) {
        let inner = &mut *self.inner.lock();
        inner.observers.retain(|other| !Arc::ptr_eq(other, observer));
        inner.log.session.replica.is_observed = !inner.observers.is_empty();
    }

    /// Ends all readers and waits, and wakes the blocked appends.
    pub(super) fn disconnect(&self) {
        let (readers, observers) = {
            let inner = &mut *self.inner.lock();
            (std::mem::take(&mut inner.readers), std::mem::take(&mut inner.observers))
        };
        readers.iter().for_each(|reader| reader.close());
        observers.iter().for_each(|observer| observer.backlog.queue.close());
        self.waiters.clear();
        self.progressed.notify_all();
    }

    /// Queues the changes under the lock, so that observers get events in order. Then releases it, and wakes their
    /// readers.
    fn deliver(&self, mut inner: MutexGuard<'_, Inner>) {
        let Some(news) = inner.log.session.take_news() else { return };
        let mut ready = report_exchanges(&inner.observers, &news.exchanged);
        if news.is_readable || news.is_complete {
            ready.extend(inner.readers.iter().filter(|reader| reader.note_news()).cloned());
        }
        ready.extend(news.written.iter().flat_map(|batch| report_events(&inner.observers, batch)));
        let wakes_appends = inner.unreported > 0 && (news.has_progressed || news.is_complete);
        drop(inner);
        if news.has_progressed {
            self.progressed.notify_all();
        }
        if wakes_appends {
            self.wake_worker();
        }
        ready.iter().for_each(|queue| queue.announce());
        self.waiters.complete(&news.confirmed, &news.exchanged);
        self.waiters.fail(&news.failed);
        if news.is_closed {
            self.disconnect();
            self.end_turn(true);
        }
    }
}

impl SessionLock for OpenLog {
    fn id(&self) -> CollectionId {
        self.id
    }

    fn session<T>(&self, step: impl FnOnce(&mut Session<dyn Replicated>) -> T) -> T {
        self.lock(|log| step(&mut log.session))
    }
}

impl LogLock for OpenLog {
    fn lock<T>(&self, step: impl FnOnce(&mut LogSession) -> T) -> T {
        let mut inner = self.inner.lock();
        let value = step(&mut inner.log);
        self.deliver(inner);
        value
    }

    fn defer(&self, actions: Actions) -> Option<Actions> {
        let mut inner = self.inner.lock();
        if actions.is_empty() || inner.log.session.home() == Home::Memory {
            return Some(actions);
        }
        inner.deferred.push(actions);
        None
    }

    fn wake_own_worker(&self, _: &impl Host) {
        self.wake_worker();
    }

    fn storage(&self) -> &Storage {
        &self.storage
    }

    fn serialize<T>(&self, section: Section, write: impl FnOnce() -> T) -> T {
        let _held = match section {
            Section::Checkpoint => self.checkpointing.lock(),
            Section::ReplicaSet => self.storing_set.lock(),
        };
        write()
    }
}
