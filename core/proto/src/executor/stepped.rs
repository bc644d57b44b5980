//! The stepped driver: the [`Host`] of a member without threads. The endpoint and the simulator both run it.
//!
//! [`Replicas`] owns the sessions. The executor uses them through a [`Turn`], in which no time passes and nothing
//! waits. [`Replicas::serve`] does what a node does on its threads, and an [`Observer`] gets the results.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cell::{Cell, RefCell, RefMut};
use core::ops::Deref;

use super::closing::{self, HandOvers};
use super::collections::{self, CollectionLock};
use super::logs::{self, LogLock, Section, Storage};
use super::opening::Opening;
use super::{Counter, Host, Open, OpenAt, SessionLock, Wake, parking, stores};
use crate::engine::Engine;
use crate::session::batching::Dispatch;
use crate::session::log::{LogSession, Ticket};
use crate::session::{News, Replicated, Report, Session};
use bruit_base::error::Result;
use bruit_base::message::Delivery;
use bruit_base::outbox::Outbox;
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant, Now, earliest};
use bruit_data::crdt::journal::JournalFile;
use bruit_data::crdt::messages::{self, CollectionId};
use bruit_data::crdt::replica::Replica;
use bruit_data::replication::catalog::Item;

/// Receives what the sessions have to tell their application. The optional items are for the simulator's faults.
pub trait Observer {
    /// How long after its deadline a flush starts.
    const FLUSH_LATENCY: Duration = Duration::ZERO;

    fn on_news(&mut self, id: CollectionId, news: News, session: &Session<dyn Replicated>);
    fn on_warning(&mut self, text: String);
    fn on_report(&mut self, report: Report);
    /// A log accepts appends.
    fn on_credit(&mut self, _id: CollectionId) {}
    /// The hand-over of a closed session has ended.
    fn on_closed(&mut self, _id: CollectionId) {}

    /// Fails if the member has crashed during this turn.
    fn check_alive(&self) -> Result<()> {
        Ok(())
    }
    /// Runs before each step of a flush, and may write as another thread could.
    fn during_flush(&mut self, _session: &mut Session<Replica>, _now: Now) {}
    fn before_step(&mut self, _replica: &Replica) {}
    fn after_step(&mut self, _replica: &Replica) {}
}

/// The sessions of one run of a member, lingering ones included.
#[derive(Default)]
pub struct Replicas<O> {
    pub observer: O,
    collections: SortedMap<CollectionId, Collection>,
    logs: SortedMap<CollectionId, (LogSession, Arc<Storage>)>,
    hand_overs: HandOvers,
    is_leaving: bool,
    deadline: Option<Instant>,
    awaits_credit: bool,
    has_chores: bool,
}

struct Collection {
    session: Session<Replica>,
    journal: Option<JournalFile>,
    flush_at: Option<Instant>,
}

impl<O: Observer> Replicas<O> {
    /// Lists a collection that a turn has opened. Call [`Replicas::serve`] next.
    pub fn add_collection(&mut self, session: Session<Replica>, journal: Option<JournalFile>) {
        self.collections.insert(session.replica.settings().id, Collection { session, journal, flush_at: None });
    }

    /// Like [`Replicas::add_collection`].
    pub fn add_log(&mut self, log: LogSession, storage: Storage) {
        self.logs.insert(log.log().id(), (log, Arc::new(storage)));
    }

    pub fn is_any_open(&self) -> bool {
        !self.collections.is_empty() || !self.logs.is_empty()
    }

    /// Whether the hand-overs of a leave have begun.
    pub fn is_leaving(&self) -> bool {
        self.is_leaving
    }

    pub fn replica(&self, id: CollectionId) -> Option<&Replica> {
        self.collections.get(&id).map(|open| &open.session.replica)
    }

    pub fn log(&self, id: CollectionId) -> Option<(&LogSession, &Storage)> {
        self.logs.get(&id).map(|(log, storage)| (log, &**storage))
    }

    /// The observer learns of a change only in the next turn.
    pub fn log_mut(&mut self, id: CollectionId) -> Option<&mut LogSession> {
        self.logs.get_mut(&id).map(|(log, _)| log)
    }

    pub fn session(&self, id: CollectionId) -> Option<&Session<dyn Replicated>> {
        match self.collections.get(&id) {
            Some(open) => Some(&open.session),
            None => Some(&self.logs.get(&id)?.0.session),
        }
    }

    /// See [`Replicas::log_mut`].
    pub fn session_mut(&mut self, id: CollectionId) -> Option<&mut Session<dyn Replicated>> {
        match self.collections.get_mut(&id) {
            Some(open) => Some(&mut open.session),
            None => Some(&mut self.logs.get_mut(&id)?.0.session),
        }
    }

    /// When [`Replicas::serve`] must run next.
    pub fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Whether writes are unsent, so that it must also run after each packet, which may bring credit.
    pub fn awaits_credit(&self) -> bool {
        self.awaits_credit
    }

    /// Opens the collection that a [parking request](parking::is_request) names, if there is space.
    pub fn park(&mut self, engine: &mut Engine, now: Now, out: &mut Outbox, request: &Delivery, opening: Opening<'_>) {
        if let Some(session) = self.run(engine, now, out, |host| parking::accept(host, request, opening)) {
            self.add_collection(session, None);
            self.run(engine, now, out, |host| parking::announce(host));
        }
    }

    /// Runs the [chores](stores) of declared stores, if any are due. The caller opens the returned items, reports that
    /// with `Engine::set_held`, and calls it again.
    pub fn keep_stores(
        &mut self,
        engine: &mut Engine,
        now: Now,
        out: &mut Outbox,
        directory: Option<&dyn stores::Directory>,
    ) -> Vec<Item> {
        while engine.take_store_wake() || core::mem::take(&mut self.has_chores) {
            let work = self.run(engine, now, out, |host| stores::work(host, directory));
            for &id in &work.release {
                let closed = self.run(engine, now, out, |host| host.open(id).map(|open| closing::close(host, &open)));
                closed.into_iter().filter_map(Result::err).for_each(|error| self.observer.on_warning(error.text));
                engine.set_held(id, false);
            }
            self.has_chores = work.is_waiting || !work.open.is_empty() || !work.release.is_empty();
            if work.release.is_empty() {
                return work.open;
            }
        }
        Vec::new()
    }

    /// Whether [`Replicas::keep_stores`] must run after the workers.
    pub fn has_chores(&self) -> bool {
        self.has_chores
    }

    /// Takes the messages in `out.data`, and runs the workers, the flusher and the reaper.
    pub fn serve(&mut self, engine: &mut Engine, now: Now, out: &mut Outbox) {
        self.serve_once(engine, now, out);
        // The engine answers some messages itself.
        while !out.data.is_empty() {
            self.serve_once(engine, now, out);
        }
    }

    fn serve_once(&mut self, engine: &mut Engine, now: Now, out: &mut Outbox) {
        let is_for_log = |delivery: &Delivery| {
            messages::collection(delivery.body.data()).is_some_and(|id| self.logs.contains_key(&id))
        };
        let (for_logs, for_collections): (Vec<_>, Vec<_>) = out.data.drain(..).partition(is_for_log);
        let begins_leave = !self.is_leaving && engine.hand_over_deadline(now.mono).is_some();
        let has_logs = !self.logs.is_empty();
        (self.is_leaving, self.deadline, self.awaits_credit) = (self.is_leaving || begins_leave, None, false);
        let logs_at = self.run(engine, now, out, |host| {
            collections::work(host, &for_collections);
            if begins_leave {
                host.hand_overs.begin(host);
            }
            let is_due =
                |open: &&Handle<LockedCollection<'_, O>>| open.entry().flush_at.is_some_and(|at| at <= now.mono);
            // Only a last flush fails.
            host.collections().iter().filter(is_due).for_each(|open| _ = host.flush(open, false));
            let logs_at = if has_logs { logs::work(host, for_logs) } else { None };
            closing::finished(host).iter().flatten().for_each(|closed| closing::reap(host, closed));
            logs_at
        });
        self.deadline = earliest([self.deadline, logs_at]);
    }

    /// Runs one turn.
    pub fn run<T>(
        &mut self,
        engine: &mut Engine,
        now: Now,
        out: &mut Outbox,
        work: impl FnOnce(&Turn<'_, O>) -> T,
    ) -> T {
        let sessions = Sessions {
            now,
            collections: RefCell::new(&mut self.collections),
            logs: RefCell::new(&mut self.logs),
            observer: RefCell::new(&mut self.observer),
            flags: Flags::default(),
        };
        let engine = RefCell::new((engine, out));
        let turn = Turn { sessions: &sessions, engine, hand_overs: &self.hand_overs, unlisted: RefCell::default() };
        let value = work(&turn);
        let (unlisted, flags) = (turn.unlisted.take(), sessions.flags.clone());
        self.end_turn(now.mono, &unlisted, &flags);
        value
    }

    fn end_turn(&mut self, now: Instant, unlisted: &[CollectionId], flags: &Flags) {
        for id in unlisted {
            self.collections.remove(id);
            self.logs.remove(id);
        }
        self.awaits_credit |= flags.awaits_credit.get();
        self.deadline = earliest([self.deadline, flags.is_woken.get().then_some(now)]);
        if flags.has_new_timer.get() {
            let timers = self.collections.values().map(|open| earliest([open.session.deadline(), open.flush_at]));
            self.deadline = earliest([self.deadline, timers.flatten().min()]);
        }
    }
}

/// The executor's view of the member during one turn.
pub struct Turn<'a, O> {
    sessions: &'a Sessions<'a, O>,
    engine: RefCell<(&'a mut Engine, &'a mut Outbox)>,
    hand_overs: &'a HandOvers,
    /// They are removed when the turn ends, because the executor may still have their handles.
    unlisted: RefCell<Vec<CollectionId>>,
}

/// What a turn shares with its handles. The cells take the place of locks.
struct Sessions<'a, O> {
    now: Now,
    collections: RefCell<&'a mut SortedMap<CollectionId, Collection>>,
    logs: RefCell<&'a mut SortedMap<CollectionId, (LogSession, Arc<Storage>)>>,
    observer: RefCell<&'a mut O>,
    flags: Flags,
}

#[derive(Clone, Default)]
struct Flags {
    /// A worker must run again.
    is_woken: Cell<bool>,
    has_new_timer: Cell<bool>,
    awaits_credit: Cell<bool>,
    is_flushing: Cell<bool>,
    /// [`Observer::during_flush`] has made a write that must be sent.
    has_raced: Cell<bool>,
}

impl<'a, O: Observer> Turn<'a, O> {
    /// Release it before you call the executor or a session.
    pub fn observer(&self) -> RefMut<'a, O> {
        self.sessions.observer()
    }

    pub fn collection(&self, id: CollectionId) -> Option<Handle<LockedCollection<'a, O>>> {
        let is_listed = self.sessions.collections.borrow().contains_key(&id) && !self.unlisted.borrow().contains(&id);
        is_listed.then_some(Handle(LockedCollection { id, sessions: self.sessions }))
    }

    pub fn log(&self, id: CollectionId) -> Option<Handle<LockedLog<'a, O>>> {
        let storage = self.sessions.logs.borrow().get(&id)?.1.clone();
        (!self.unlisted.borrow().contains(&id)).then_some(Handle(LockedLog { id, storage, sessions: self.sessions }))
    }

    pub fn open(&self, id: CollectionId) -> Option<OpenAt<Self>> {
        self.collection(id).map(Open::Collection).or_else(|| self.log(id).map(Open::Log))
    }

    /// Runs a call of the application, and sends what it writes.
    pub fn write<T>(&self, collection: &LockedCollection<'_, O>, call: impl FnOnce(&mut Replica) -> T) -> T {
        let (before, value) = collection.lock(|session| (session.replica.last_write(), call(&mut session.replica)));
        let dispatch = self.sessions.after_write(&mut collection.entry(), before);
        collections::dispatch(self, collection, dispatch);
        value
    }

    /// Stores and sends the events of an append. Returns the sequence number of the last one.
    pub fn finish_append(&self, log: &LockedLog<'_, O>, ticket: &Ticket) -> Result<u64> {
        loop {
            if let Some(result) = log.lock(|log| log.appended(ticket)) {
                return result.inspect(|_| logs::dispatch(self, log));
            }
            // The session has the result.
            let _ = logs::write(self, log, log.lock(LogSession::begin_write).expect("its events are queued"));
        }
    }

    /// Flushes and stops all sessions. An error means that changes are lost.
    pub fn stop(&self) -> Result<()> {
        collections::stop(self);
        let mut errors: Vec<_> = self.collections().iter().filter_map(|open| self.flush(open, true).err()).collect();
        logs::work(self, Vec::new());
        errors.extend(logs::stop(self, &self.logs()));
        errors.pop().map_or(Ok(()), Err)
    }

    fn flush(&self, collection: &LockedCollection<'_, O>, is_last: bool) -> Result<()> {
        let flushed = collections::flush(self, collection, is_last);
        if self.sessions.flags.has_raced.take() {
            collections::dispatch(self, collection, Dispatch::Now);
        }
        flushed
    }
}

impl<'a, O: Observer> Host for Turn<'a, O> {
    type Collection = Handle<LockedCollection<'a, O>>;
    type Log = Handle<LockedLog<'a, O>>;

    fn collections(&self) -> Vec<Self::Collection> {
        let (all, unlisted) = (self.sessions.collections.borrow(), self.unlisted.borrow());
        let listed = all.keys().filter(|id| !unlisted.contains(id));
        listed.map(|&id| Handle(LockedCollection { id, sessions: self.sessions })).collect()
    }

    fn logs(&self) -> Vec<Self::Log> {
        self.sessions.logs.borrow().keys().filter_map(|&id| self.log(id)).collect()
    }

    fn unlist(&self, open: &OpenAt<Self>) {
        self.unlisted.borrow_mut().push(open.id());
        self.observer().on_closed(open.id());
    }

    fn on_parked(&self, closed: &Self::Collection) {
        self.observer().on_closed(closed.id);
    }

    fn hand_overs(&self) -> &HandOvers {
        self.hand_overs
    }

    fn now(&self) -> Now {
        self.sessions.now
    }

    fn is_in_cluster(&self) -> bool {
        self.observer().check_alive().is_ok() && !self.engine.borrow().0.has_left()
    }

    fn call<T>(&self, turn: impl FnOnce(&mut Engine, Now, &mut Outbox) -> T) -> Result<T> {
        self.observer().check_alive()?;
        let (engine, out) = &mut *self.engine.borrow_mut();
        Ok(turn(engine, self.now(), out))
    }

    fn peek<T>(&self, look: impl FnOnce(&mut Engine) -> T) -> Option<T> {
        Some(look(self.engine.borrow_mut().0))
    }

    fn wake(&self, wake: Wake) {
        let flags = &self.sessions.flags;
        match wake {
            Wake::CollectionTimer => flags.has_new_timer.set(true),
            Wake::Collections | Wake::Logs => flags.is_woken.set(true),
            Wake::CollectionsAfterInput => flags.awaits_credit.set(true),
            Wake::Waiters => {}
        }
    }

    /// No time passes within a turn, so every wait times out at once.
    fn wait(&self, _: Duration, mut is_done: impl FnMut() -> bool) -> bool {
        is_done()
    }

    /// The reaper runs with the workers.
    fn start_reaper(&self) -> bool {
        true
    }

    fn warn(&self, text: String) {
        self.observer().on_warning(text);
    }

    fn report(&self, report: Report) {
        self.observer().on_report(report);
    }

    /// There are no storage metrics. Each of these faults also causes a warning.
    fn count(&self, _: Counter, _: u64) {}
}

impl<'a, O: Observer> Sessions<'a, O> {
    fn observer(&'a self) -> RefMut<'a, O> {
        RefMut::map(self.observer.borrow_mut(), |observer| &mut **observer)
    }

    /// Schedules the sending and the flush of any writes after `before`.
    fn after_write(&self, open: &mut Collection, before: u64) -> Dispatch {
        if open.session.replica.last_write() == before {
            return Dispatch::Joined;
        }
        let wrote = open.session.on_write(self.now.mono, false);
        self.plan_flush(open, wrote.flush_at);
        wrote.dispatch
    }

    fn plan_flush(&self, open: &mut Collection, at: Option<Instant>) {
        if let Some(at) = at {
            open.flush_at = earliest([open.flush_at, Some(at + O::FLUSH_LATENCY)]);
            self.flags.has_new_timer.set(true);
        }
    }
}

pub struct LockedCollection<'a, O> {
    id: CollectionId,
    sessions: &'a Sessions<'a, O>,
}

impl<'a, O: Observer> LockedCollection<'a, O> {
    fn entry(&self) -> RefMut<'a, Collection> {
        RefMut::map(self.sessions.collections.borrow_mut(), |all| all.get_mut(&self.id).expect("kept for the turn"))
    }

    fn begin_step(&self) -> RefMut<'a, Collection> {
        let (mut open, sessions) = (self.entry(), self.sessions);
        if sessions.flags.is_flushing.get() {
            let before = open.session.replica.last_write();
            sessions.observer().during_flush(&mut open.session, sessions.now);
            if sessions.after_write(&mut open, before) == Dispatch::Now {
                sessions.flags.has_raced.set(true);
            }
        }
        sessions.observer().before_step(&open.session.replica);
        open
    }

    fn end_step(&self, open: &mut Collection) {
        self.sessions.observer().after_step(&open.session.replica);
        if let Some(news) = open.session.take_news() {
            self.sessions.plan_flush(open, news.flush_at);
            self.sessions.observer().on_news(self.id, news, &open.session);
        }
    }
}

impl<O: Observer> SessionLock for LockedCollection<'_, O> {
    fn id(&self) -> CollectionId {
        self.id
    }

    fn session<T>(&self, step: impl FnOnce(&mut Session<dyn Replicated>) -> T) -> T {
        self.lock(|session| step(session))
    }
}

impl<O: Observer> CollectionLock for LockedCollection<'_, O> {
    fn lock<T>(&self, step: impl FnOnce(&mut Session<Replica>) -> T) -> T {
        let mut open = self.begin_step();
        let value = step(&mut open.session);
        self.end_step(&mut open);
        value
    }

    fn journal<T>(&self, flush: impl FnOnce(&mut Option<JournalFile>) -> T) -> Option<T> {
        self.entry().flush_at = None;
        let mut journal = self.entry().journal.take();
        self.sessions.flags.is_flushing.set(true);
        let value = flush(&mut journal);
        self.sessions.flags.is_flushing.set(false);
        self.entry().journal = journal;
        Some(value)
    }
}

pub struct LockedLog<'a, O> {
    id: CollectionId,
    storage: Arc<Storage>,
    sessions: &'a Sessions<'a, O>,
}

impl<'a, O: Observer> LockedLog<'a, O> {
    fn entry(&self) -> RefMut<'a, LogSession> {
        RefMut::map(self.sessions.logs.borrow_mut(), |all| &mut all.get_mut(&self.id).expect("kept for the turn").0)
    }

    fn end_step(&self, log: &mut LogSession) {
        let mut observer = self.sessions.observer();
        if let Some(news) = log.session.take_news() {
            observer.on_news(self.id, news, &log.session);
        }
        if log.has_credit() {
            observer.on_credit(self.id);
        }
    }
}

impl<O: Observer> SessionLock for LockedLog<'_, O> {
    fn id(&self) -> CollectionId {
        self.id
    }

    fn session<T>(&self, step: impl FnOnce(&mut Session<dyn Replicated>) -> T) -> T {
        self.lock(|log| step(&mut log.session))
    }
}

impl<O: Observer> LogLock for LockedLog<'_, O> {
    fn lock<T>(&self, step: impl FnOnce(&mut LogSession) -> T) -> T {
        let mut log = self.entry();
        let value = step(&mut log);
        self.end_step(&mut log);
        value
    }

    fn storage(&self) -> &Storage {
        &self.storage
    }

    fn serialize<T>(&self, _: Section, write: impl FnOnce() -> T) -> T {
        write()
    }
}

impl<O> Clone for LockedCollection<'_, O> {
    fn clone(&self) -> Self {
        LockedCollection { ..*self }
    }
}

impl<O> Clone for LockedLog<'_, O> {
    fn clone(&self) -> Self {
        LockedLog { storage: self.storage.clone(), ..*self }
    }
}

/// The executor expects a pointer to each session.
#[derive(Clone)]
pub struct Handle<T>(T);

impl<T> Deref for Handle<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}
