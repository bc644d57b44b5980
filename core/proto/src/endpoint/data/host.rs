//! The executor's [`Host`] for an endpoint: one turn, in which no time passes and nothing waits.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cell::RefCell;

use try_lock::{Locked, TryLock};

use super::ReplicaId;
use super::events::Notifications;
use crate::engine::Engine;
use crate::executor::closing::HandOvers;
use crate::executor::collections::{self, CollectionLock};
use crate::executor::logs::{LogLock, Section, Storage};
use crate::executor::{Counter, Host, Open, SessionLock, Wake};
use crate::session::log::LogSession;
use crate::session::{Phase, Replicated, Report, Session};
use bruit_base::error::Result;
use bruit_base::outbox::Outbox;
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant, Now, earliest};
use bruit_data::crdt::journal::JournalFile;
use bruit_data::crdt::messages::CollectionId;
use bruit_data::crdt::replica::Replica;

/// Like a `RefCell`, but `Send` inside an `Arc`. It is never contended, because only calls with `&mut Endpoint` lock
/// it.
#[derive(Default)]
pub(super) struct Exclusive<T>(TryLock<T>);

impl<T> Exclusive<T> {
    pub fn new(value: T) -> Exclusive<T> {
        Exclusive(TryLock::new(value))
    }

    pub fn lock(&self) -> Locked<'_, T> {
        self.0.try_lock().expect("one thread uses an endpoint, and takes no lock twice")
    }
}

pub(super) type OpenReplica = Open<Arc<OpenCollection>, Arc<OpenLog>>;

/// The sessions of an endpoint, lingering ones included.
pub(super) struct Replicas {
    listed: Exclusive<SortedMap<CollectionId, OpenReplica>>,
    hand_overs: HandOvers,
    pub pending: Arc<Exclusive<Pending>>,
}

/// Work and results that the sessions and the executor have queued for the endpoint.
#[derive(Default)]
pub(super) struct Pending {
    pub work_at: Option<Instant>,
    pub flush_at: Option<Instant>,
    /// Writes are unsent, and any packet may bring credit for them.
    pub awaits_credit: bool,
    pub notifications: Notifications,
    confirmed: Vec<(ReplicaId, u64)>,
    warnings: Vec<String>,
}

pub(super) struct OpenCollection {
    pub replica: ReplicaId,
    id: CollectionId,
    session: Exclusive<Session<Replica>>,
    journal: Exclusive<Option<JournalFile>>,
    pending: Arc<Exclusive<Pending>>,
}

pub(super) struct OpenLog {
    pub replica: ReplicaId,
    id: CollectionId,
    log: Exclusive<LogSession>,
    storage: Storage,
    pending: Arc<Exclusive<Pending>>,
}

pub(super) struct Turn<'a> {
    replicas: &'a Replicas,
    engine: RefCell<(&'a mut Engine, &'a mut Outbox)>,
    now: Now,
}

impl Replicas {
    /// `unread_max` limits each collection's unread changes, in bytes.
    pub fn new(unread_max: usize) -> Replicas {
        let pending = Pending { notifications: Notifications::new(unread_max), ..Pending::default() };
        Replicas {
            listed: Exclusive::default(),
            hand_overs: HandOvers::default(),
            pending: Arc::new(Exclusive::new(pending)),
        }
    }
}

impl Pending {
    /// Clears the work deadline before the workers run. They set it again.
    pub fn begin_work(&mut self) {
        (self.work_at, self.awaits_credit) = (None, false);
    }

    pub fn work_by(&mut self, at: Option<Instant>) {
        self.work_at = earliest([self.work_at, at]);
    }

    pub fn flush_by(&mut self, at: Option<Instant>) {
        self.flush_at = earliest([self.flush_at, at]);
    }

    /// Takes the confirmed waits, identified by the sessions' wait numbers, and the warnings.
    pub fn take_results(&mut self) -> (Vec<(ReplicaId, u64)>, Vec<String>) {
        (core::mem::take(&mut self.confirmed), core::mem::take(&mut self.warnings))
    }

    fn take_news(&mut self, replica: ReplicaId, session: &mut Session<dyn Replicated>) {
        let Some(news) = session.take_news() else { return };
        self.flush_by(news.flush_at);
        self.confirmed.extend(news.confirmed.iter().map(|&wait| (replica, wait)));
        if session.phase() == Phase::Open {
            self.notifications.on_news(replica, news, session.is_log());
        }
    }
}

impl SessionLock for OpenCollection {
    fn id(&self) -> CollectionId {
        self.id
    }

    fn session<T>(&self, step: impl FnOnce(&mut Session<dyn Replicated>) -> T) -> T {
        self.lock(|session| step(session))
    }
}

impl CollectionLock for OpenCollection {
    fn lock<T>(&self, step: impl FnOnce(&mut Session<Replica>) -> T) -> T {
        let session = &mut *self.session.lock();
        let value = step(session);
        self.pending.lock().take_news(self.replica, session);
        value
    }

    fn journal<T>(&self, flush: impl FnOnce(&mut Option<JournalFile>) -> T) -> Option<T> {
        Some(flush(&mut self.journal.lock()))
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
        let log = &mut *self.log.lock();
        let value = step(log);
        let mut pending = self.pending.lock();
        pending.take_news(self.replica, &mut log.session);
        if log.has_credit() {
            pending.notifications.on_credit(self.replica);
        }
        value
    }

    fn storage(&self) -> &Storage {
        &self.storage
    }

    fn serialize<T>(&self, _: Section, write: impl FnOnce() -> T) -> T {
        write()
    }
}

impl<'a> Turn<'a> {
    pub fn new(replicas: &'a Replicas, engine: &'a mut Engine, now: Now, out: &'a mut Outbox) -> Turn<'a> {
        Turn { replicas, engine: RefCell::new((engine, out)), now }
    }

    /// Release the guard before calling the executor or a session.
    pub fn pending(&self) -> Locked<'_, Pending> {
        self.replicas.pending.lock()
    }

    pub fn find(&self, id: CollectionId) -> Option<OpenReplica> {
        self.replicas.listed.lock().get(&id).cloned()
    }

    pub fn is_log(&self, id: CollectionId) -> bool {
        matches!(self.replicas.listed.lock().get(&id), Some(Open::Log(_)))
    }

    pub fn list_collection(
        &self,
        replica: ReplicaId,
        session: Session<Replica>,
        journal: Option<JournalFile>,
    ) -> OpenReplica {
        let (id, pending) = (session.replica.settings().id, self.replicas.pending.clone());
        let (session, journal) = (Exclusive::new(session), Exclusive::new(journal));
        self.list(Open::Collection(Arc::new(OpenCollection { replica, id, session, journal, pending })))
    }

    pub fn list_log(&self, replica: ReplicaId, log: LogSession, storage: Storage) -> OpenReplica {
        let (id, pending) = (log.log().id(), self.replicas.pending.clone());
        self.list(Open::Log(Arc::new(OpenLog { replica, id, log: Exclusive::new(log), storage, pending })))
    }

    fn list(&self, open: OpenReplica) -> OpenReplica {
        self.replicas.listed.lock().insert(open.id(), open.clone());
        open
    }
}

impl Host for Turn<'_> {
    type Collection = Arc<OpenCollection>;
    type Log = Arc<OpenLog>;

    fn collections(&self) -> Vec<Arc<OpenCollection>> {
        let collection = |open: &OpenReplica| if let Open::Collection(one) = open { Some(one.clone()) } else { None };
        self.replicas.listed.lock().values().filter_map(collection).collect()
    }

    fn logs(&self) -> Vec<Arc<OpenLog>> {
        let log = |open: &OpenReplica| if let Open::Log(one) = open { Some(one.clone()) } else { None };
        self.replicas.listed.lock().values().filter_map(log).collect()
    }

    fn unlist(&self, open: &OpenReplica) {
        self.replicas.listed.lock().remove(&open.id());
        let is_parked = open.session(|session| session.parked.is_some());
        self.pending().notifications.on_closed(match open {
            _ if is_parked => return,
            Open::Collection(collection) => collection.replica,
            Open::Log(log) => log.replica,
        });
    }

    fn on_parked(&self, closed: &Self::Collection) {
        self.pending().notifications.on_closed(closed.replica);
    }

    fn hand_overs(&self) -> &HandOvers {
        &self.replicas.hand_overs
    }

    fn now(&self) -> Now {
        self.now
    }

    fn is_in_cluster(&self) -> bool {
        !self.engine.borrow().0.has_left()
    }

    fn call<T>(&self, turn: impl FnOnce(&mut Engine, Now, &mut Outbox) -> T) -> Result<T> {
        let (engine, out) = &mut *self.engine.borrow_mut();
        Ok(turn(engine, self.now, out))
    }

    fn peek<T>(&self, look: impl FnOnce(&mut Engine) -> T) -> Option<T> {
        Some(look(self.engine.borrow_mut().0))
    }

    fn wake(&self, wake: Wake) {
        let at = match wake {
            Wake::CollectionTimer => collections::deadline(self),
            Wake::Collections | Wake::Logs => Some(self.now.mono),
            Wake::CollectionsAfterInput => return self.pending().awaits_credit = true,
            Wake::Waiters => return,
        };
        self.pending().work_by(at);
    }

    fn wait(&self, _: Duration, mut is_done: impl FnMut() -> bool) -> bool {
        is_done()
    }

    /// The reaper runs with the workers.
    fn start_reaper(&self) -> bool {
        true
    }

    fn warn(&self, text: String) {
        self.pending().warnings.push(text);
    }

    fn report(&self, report: Report) {
        self.warn(report.text);
    }

    /// An endpoint has no storage metrics. Each of these faults also causes a warning.
    fn count(&self, _: Counter, _: u64) {}
}
