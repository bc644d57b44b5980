//! One open log: the lock around its session, its readers and observers, and the appends that block on it.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use super::log_worker::LogWorker;
use super::waiters::Waiters;
use super::{Member, check_running};
use crate::delivery::log_activity::{Observer, report_events, report_exchanges};
use crate::delivery::watch::WatchQueue;
use crate::node::Shared;
use bruit_os::clock;
use bruit_os::lock::{Condvar, Mutex, MutexGuard};
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::error::Result;
use bruit_proto::executor::SessionLock;
use bruit_proto::executor::logs::{self, LogLock, Section, Storage};
use bruit_proto::log::idempotency::Key;
use bruit_proto::log::replica::Log;
use bruit_proto::session::log::LogSession;
use bruit_proto::session::{Replicated, Session};

/// All handles of a node share it.
pub(crate) struct OpenLog {
    id: CollectionId,
    pub storage: Storage,
    pub is_ordered: bool,
    pub(super) worker: Arc<LogWorker>,
    pub(super) handles: AtomicUsize,
    inner: Mutex<Inner>,
    /// A batch is stored, events have left, or the log is closed.
    progressed: Condvar,
    pub(super) waiters: Waiters,
    checkpointing: Mutex<()>,
    storing_set: Mutex<()>,
}

struct Inner {
    log: LogSession,
    readers: Vec<Arc<WatchQueue>>,
    observers: Vec<Arc<Observer>>,
}

impl OpenLog {
    pub(super) fn new(log: LogSession, storage: Storage, worker: Arc<LogWorker>) -> OpenLog {
        OpenLog {
            id: log.log().id(),
            storage,
            worker,
            is_ordered: log.is_ordered(),
            handles: AtomicUsize::new(1),
            inner: Mutex::new(Inner { log, readers: Vec::new(), observers: Vec::new() }),
            progressed: Condvar::new(),
            waiters: Waiters::default(),
            checkpointing: Mutex::default(),
            storing_set: Mutex::default(),
        }
    }

    pub fn name(&self) -> &str {
        &self.storage.name
    }

    pub fn read<T>(&self, f: impl FnOnce(&Log) -> T) -> T {
        f(self.inner.lock().log.log())
    }

    /// Appends a batch, and returns the number of its last event once the store has all of it, and whether it was a duplicate.
    pub fn append(&self, node: &Arc<Shared>, events: &[(&str, &[u8])], key: Option<Key>) -> Result<(u64, bool)> {
        let (host, now) = (Member(node), clock::precise());
        let mut inner = self.inner.lock();
        while !inner.log.has_credit() {
            check_running(node)?;
            inner.log.session.check_open()?;
            inner.log.log().check(events)?;
            self.progressed.wait(&mut inner);
        }
        let ticket = inner.log.append_keyed(now, events, key)?;
        loop {
            if let Some(result) = inner.log.appended(&ticket) {
                drop(inner);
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

    pub fn wake_worker(&self) {
        self.worker.wake(true);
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

    /// Queues the changes under the lock, so that observers get events in order. Then releases it, and wakes their readers.
    fn deliver(&self, mut inner: MutexGuard<'_, Inner>) {
        let Some(news) = inner.log.session.take_news() else { return };
        let mut ready = report_exchanges(&inner.observers, &news.exchanged);
        if news.is_readable || news.is_complete {
            ready.extend(inner.readers.iter().filter(|reader| reader.note_news()).cloned());
        }
        ready.extend(news.written.iter().flat_map(|batch| report_events(&inner.observers, batch)));
        drop(inner);
        if news.has_progressed {
            self.progressed.notify_all();
        }
        ready.iter().for_each(|queue| queue.announce());
        self.waiters.complete(&news.confirmed, &news.exchanged);
        self.waiters.fail(&news.failed);
        if news.is_closed {
            self.disconnect();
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
