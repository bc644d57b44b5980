//! The simulator's [`Host`]: one turn of one node. Locks are `RefCell`s, and nothing waits.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::cell::{Cell, RefCell};

use crate::disk::Disk;
use bruit_proto::blob::Blob;
use bruit_proto::crdt::entries::Sibling;
use bruit_proto::crdt::journal::JournalFile;
use bruit_proto::crdt::messages::{self, CollectionId};
use bruit_proto::crdt::replica::Replica;
use bruit_proto::crdt::tenure::Tenure;
use bruit_proto::crdt::text::order::Edit;
use bruit_proto::engine::Engine;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::executor::closing::{self, HandOvers};
use bruit_proto::executor::collections::{self, CollectionLock};
use bruit_proto::executor::logs::{self, LogLock, Section, Storage};
use bruit_proto::executor::{Counter, Host, Open, OpenAt, SessionLock, Wake};
use bruit_proto::log::batch::Batch;
use bruit_proto::message::Delivery;
use bruit_proto::outbox::Outbox;
use bruit_proto::replication::exchange::Ended;
use bruit_proto::replication::version_vector::{Dot, VersionVector};
use bruit_proto::session::batching::Dispatch;
use bruit_proto::session::log::LogSession;
use bruit_proto::session::{Replicated, Report, Session};
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::{Duration, Instant, Now, earliest};

/// How late the flusher starts. Without a delay nothing could happen between a request and its flush.
const FLUSH_LATENCY: Duration = Duration::from_millis(5);

/// Runs under a collection's lock before each step of a flush, as another thread of the application could. The flag says
/// whether the collection still takes writes.
pub type FlushHook = Box<dyn FnMut(&mut Replica, Now, bool) + Send>;

/// The collections and logs of one run of a node.
#[derive(Default)]
pub(in crate::world) struct Replicas {
    pub(super) collections: SortedMap<CollectionId, Collection>,
    pub(super) logs: SortedMap<CollectionId, (LogSession, Storage)>,
    /// Its `data_dir`, and the [life](Disk::life) in which the run began.
    pub(super) disk: Option<(Disk, u64)>,
    pub(super) lockers: Option<super::Lockers>,
    pub(super) told: Told,
    pub(super) flush_hook: Option<FlushHook>,
    hand_overs: HandOvers,
    pub(super) is_leaving: bool,
    /// `None` unless the node [hosts](crate::World::host) an application.
    pub unread: Option<Unread>,
}

/// What a hosted application has yet to look at.
#[derive(Default)]
pub(in crate::world) struct Unread {
    pub is_any: bool,
    pub changed: Vec<(CollectionId, Blob)>,
}

impl Unread {
    pub fn add(&mut self, id: CollectionId, keys: Vec<Blob>) {
        self.is_any = true;
        self.changed.extend(keys.into_iter().map(|key| (id, key)));
    }
}

pub(super) struct Collection {
    pub session: Session<Replica>,
    pub journal: Option<JournalFile>,
    pub flush_at: Option<Instant>,
}

/// What a node has told its application.
#[derive(Debug, Default)]
pub struct Told {
    /// The waits that have ended.
    pub confirmed: Vec<(CollectionId, u64)>,
    pub exchanged: Vec<Ended>,
    /// The edits of other members to texts.
    pub edits: Vec<Edit>,
    /// What observed logs have stored.
    pub written: Vec<Batch>,
    pub warnings: Vec<String>,
    pub reports: Vec<Report>,
    /// Only the simulator learns these.
    pub inheritances: Vec<Inheritance>,
}

/// An opening has inherited a writer id, or has begun to fold, or both.
#[derive(Debug)]
pub struct Inheritance {
    pub id: CollectionId,
    pub provisional: Tenure,
    pub tenure: Tenure,
    /// The last write of its predecessors that it had.
    pub last: Dot,
    pub known: VersionVector,
    /// Its own values afterwards.
    pub values: Vec<(Blob, Sibling)>,
}

impl Inheritance {
    fn of(heir: &Replica, provisional: Tenure) -> Inheritance {
        let (tenure, last) = (heir.tenure(), heir.inherited());
        let values = heir
            .entries()
            .after(None)
            .flat_map(|entry| entry.siblings().map(|value| (entry.key.clone(), value.clone())));
        let last = Dot { seq: last.seq.min(heir.known().get(last.writer)), ..last };
        Inheritance {
            id: heir.settings().id,
            provisional,
            known: heir.known().common().clone(),
            tenure,
            last,
            values: values.filter(|(_, value)| tenure.has(value.dot)).collect(),
        }
    }
}

impl Replicas {
    pub fn is_any_open(&self) -> bool {
        !self.collections.is_empty() || !self.logs.is_empty()
    }

    /// The power has failed in the middle of a turn.
    pub fn has_lost_power(&self) -> bool {
        has_lost_power(&self.disk)
    }

    /// Runs the workers, the flusher and the reaper, and tells the engine when they must run again.
    pub fn serve(&mut self, engine: &mut Engine, now: Now, out: &mut Outbox) {
        let is_for_log = |delivery: &Delivery| {
            messages::collection(delivery.body.data()).is_some_and(|id| self.logs.contains_key(&id))
        };
        let (for_logs, for_collections): (Vec<_>, Vec<_>) = out.data.drain(..).partition(is_for_log);
        let begins_leave = !self.is_leaving && engine.hand_over_deadline(now.mono).is_some();
        self.is_leaving |= begins_leave;
        let next = self.run(engine, now, out, |host| {
            collections::work(host, &for_collections);
            if begins_leave {
                host.hand_overs.begin(host);
            }
            let is_due = |open: &&LockedCollection<'_>| open.flush_at.get().is_some_and(|at| at <= now.mono);
            // Only a last flush fails.
            host.collections().into_iter().filter(is_due).for_each(|open| _ = host.flush(open, false));
            let logs_at = if host.logs.is_empty() { None } else { logs::work(host, for_logs) };
            closing::finished(host).iter().flatten().for_each(|closed| closing::reap(host, closed));
            let flush_at = host.collections().iter().filter_map(|open| open.flush_at.get()).min();
            earliest([collections::deadline(host), logs_at, flush_at, host.is_woken.get().then_some(now.mono)])
        });
        engine.wake_at(next.filter(|_| self.is_any_open()));
    }

    pub(super) fn run<T>(
        &mut self,
        engine: &mut Engine,
        now: Now,
        out: &mut Outbox,
        work: impl FnOnce(&Member<'_>) -> T,
    ) -> T {
        let Replicas { collections, logs, disk, told, flush_hook, hand_overs, unread, .. } = self;
        let app = Application {
            now,
            disk,
            told: RefCell::new(told),
            unread: RefCell::new(unread),
            flush_hook: RefCell::new(flush_hook),
        };
        let locked_collections: Vec<_> =
            collections.iter_mut().map(|(&id, open)| LockedCollection::new(id, open, &app)).collect();
        let locked_logs: Vec<_> = logs
            .iter_mut()
            .map(|(&id, (log, storage))| LockedLog { id, log: RefCell::new(log), storage, app: &app })
            .collect();
        let host = Member {
            turn: RefCell::new((engine, out)),
            collections: &locked_collections,
            logs: &locked_logs,
            unlisted: RefCell::default(),
            hand_overs,
            is_woken: Cell::new(false),
            app: &app,
        };
        let value = work(&host);
        for id in host.unlisted.take() {
            self.collections.remove(&id);
            self.logs.remove(&id);
        }
        if !self.is_any_open() {
            engine.wake_at(None);
        }
        value
    }
}

fn has_lost_power(disk: &Option<(Disk, u64)>) -> bool {
    disk.as_ref().is_some_and(|(disk, life)| disk.life() != *life)
}

struct Application<'a> {
    now: Now,
    disk: &'a Option<(Disk, u64)>,
    told: RefCell<&'a mut Told>,
    unread: RefCell<&'a mut Option<Unread>>,
    flush_hook: RefCell<&'a mut Option<FlushHook>>,
}

impl Application<'_> {
    /// The code runs on until the end of the turn in which the power fails, but nothing that it does has an effect.
    fn tell(&self, tell: impl FnOnce(&mut Told)) {
        if !has_lost_power(self.disk) {
            tell(&mut self.told.borrow_mut());
        }
    }

    /// Returns the deadline of a flush, if it has moved.
    fn take_news(&self, id: CollectionId, session: &mut Session<dyn Replicated>) -> Option<Instant> {
        let news = session.take_news()?;
        if let Some(unread) = &mut **self.unread.borrow_mut()
            && (news.is_readable || news.is_complete || !news.changed.is_empty() || !news.confirmed.is_empty())
        {
            unread.add(id, news.changed);
        }
        self.tell(|told| {
            told.confirmed.extend(news.confirmed.iter().map(|&wait| (id, wait)));
            told.exchanged.extend(news.exchanged);
            told.edits.extend(news.edits);
            told.written.extend(news.written);
        });
        news.flush_at
    }
}

pub(super) struct LockedCollection<'a> {
    id: CollectionId,
    session: RefCell<&'a mut Session<Replica>>,
    journal: RefCell<&'a mut Option<JournalFile>>,
    flush_at: &'a Cell<Option<Instant>>,
    is_flushing: Cell<bool>,
    /// The flush hook has written.
    has_raced: Cell<bool>,
    app: &'a Application<'a>,
}

impl<'a> LockedCollection<'a> {
    fn new(id: CollectionId, open: &'a mut Collection, app: &'a Application<'a>) -> LockedCollection<'a> {
        LockedCollection {
            id,
            session: RefCell::new(&mut open.session),
            journal: RefCell::new(&mut open.journal),
            flush_at: Cell::from_mut(&mut open.flush_at),
            is_flushing: Cell::new(false),
            has_raced: Cell::new(false),
            app,
        }
    }

    /// Runs a call of the application, which may write.
    pub fn write<T>(&self, session: &mut Session<Replica>, call: impl FnOnce(&mut Replica, Now) -> T) -> (T, Dispatch) {
        let before = session.replica.last_write();
        let value = call(&mut session.replica, self.app.now);
        if session.replica.last_write() == before {
            return (value, Dispatch::Joined);
        }
        let wrote = session.on_write(self.app.now.mono, false);
        self.plan_flush(wrote.flush_at);
        (value, wrote.dispatch)
    }

    fn plan_flush(&self, at: Option<Instant>) {
        self.flush_at.set(earliest([self.flush_at.get(), at.map(|at| at + FLUSH_LATENCY)]));
    }
}

impl SessionLock for LockedCollection<'_> {
    fn id(&self) -> CollectionId {
        self.id
    }

    fn session<T>(&self, step: impl FnOnce(&mut Session<dyn Replicated>) -> T) -> T {
        self.lock(|session| step(session))
    }
}

impl CollectionLock for LockedCollection<'_> {
    fn lock<T>(&self, step: impl FnOnce(&mut Session<Replica>) -> T) -> T {
        let session = &mut **self.session.borrow_mut();
        if self.is_flushing.get()
            && let Some(hook) = &mut **self.app.flush_hook.borrow_mut()
            && let is_open = session.check_open().is_ok()
            && self.write(session, |replica, now| hook(replica, now, is_open)).1 == Dispatch::Now
        {
            self.has_raced.set(true);
        }
        let (tenure, was_folding) = (session.replica.tenure(), session.replica.is_folding());
        let value = step(session);
        if (session.replica.tenure(), session.replica.is_folding()) != (tenure, was_folding)
            && session.replica.tenure().is_inherited()
        {
            self.app.told.borrow_mut().inheritances.push(Inheritance::of(&session.replica, tenure));
        }
        self.plan_flush(self.app.take_news(self.id, session));
        value
    }

    fn journal<T>(&self, flush: impl FnOnce(&mut Option<JournalFile>) -> T) -> Option<T> {
        self.flush_at.set(None);
        self.is_flushing.set(true);
        let value = flush(&mut self.journal.borrow_mut());
        self.is_flushing.set(false);
        Some(value)
    }
}

pub(super) struct LockedLog<'a> {
    id: CollectionId,
    log: RefCell<&'a mut LogSession>,
    storage: &'a Storage,
    app: &'a Application<'a>,
}

impl SessionLock for LockedLog<'_> {
    fn id(&self) -> CollectionId {
        self.id
    }

    fn session<T>(&self, step: impl FnOnce(&mut Session<dyn Replicated>) -> T) -> T {
        self.lock(|log| step(&mut log.session))
    }
}

impl LogLock for LockedLog<'_> {
    fn lock<T>(&self, step: impl FnOnce(&mut LogSession) -> T) -> T {
        let log = &mut **self.log.borrow_mut();
        let value = step(log);
        self.app.take_news(self.id, &mut log.session);
        value
    }

    fn storage(&self) -> &Storage {
        self.storage
    }

    fn serialize<T>(&self, _: Section, write: impl FnOnce() -> T) -> T {
        write()
    }
}

pub(super) struct Member<'a> {
    turn: RefCell<(&'a mut Engine, &'a mut Outbox)>,
    collections: &'a [LockedCollection<'a>],
    logs: &'a [LockedLog<'a>],
    unlisted: RefCell<Vec<CollectionId>>,
    hand_overs: &'a HandOvers,
    /// A worker must run again.
    is_woken: Cell<bool>,
    app: &'a Application<'a>,
}

impl<'a> Member<'a> {
    pub fn collection(&self, id: CollectionId) -> Option<&'a LockedCollection<'a>> {
        self.collections.iter().find(|open| open.id == id)
    }

    pub fn log(&self, id: CollectionId) -> Option<&'a LockedLog<'a>> {
        self.logs.iter().find(|open| open.id == id)
    }

    pub fn open(&self, id: CollectionId) -> Option<OpenAt<Self>> {
        self.collection(id).map(Open::Collection).or(self.log(id).map(Open::Log))
    }

    pub fn flush(&self, collection: &LockedCollection<'_>, is_last: bool) -> Result<()> {
        let flushed = collections::flush(self, collection, is_last);
        if collection.has_raced.take() {
            collections::dispatch(self, collection, Dispatch::Now);
        }
        flushed
    }
}

impl<'a> Host for Member<'a> {
    type Collection = &'a LockedCollection<'a>;
    type Log = &'a LockedLog<'a>;

    fn collections(&self) -> Vec<Self::Collection> {
        self.collections.iter().filter(|open| !self.unlisted.borrow().contains(&open.id)).collect()
    }

    fn logs(&self) -> Vec<Self::Log> {
        self.logs.iter().filter(|open| !self.unlisted.borrow().contains(&open.id)).collect()
    }

    fn unlist(&self, open: &OpenAt<Self>) {
        self.unlisted.borrow_mut().push(open.id());
    }

    fn hand_overs(&self) -> &HandOvers {
        self.hand_overs
    }

    fn now(&self) -> Now {
        self.app.now
    }

    fn is_in_cluster(&self) -> bool {
        !has_lost_power(self.app.disk)
    }

    fn call<T>(&self, turn: impl FnOnce(&mut Engine, Now, &mut Outbox) -> T) -> Result<T> {
        if has_lost_power(self.app.disk) {
            return Err(Error::new(Code::State, "the power has failed"));
        }
        let (engine, out) = &mut *self.turn.borrow_mut();
        Ok(turn(engine, self.app.now, out))
    }

    fn peek<T>(&self, look: impl FnOnce(&mut Engine) -> T) -> Option<T> {
        Some(look(self.turn.borrow_mut().0))
    }

    fn wake(&self, wake: Wake) {
        if let Wake::Collections | Wake::Logs = wake {
            self.is_woken.set(true);
        }
    }

    /// No time passes within a turn, so every wait times out at once.
    fn wait(&self, _: Duration, mut is_done: impl FnMut() -> bool) -> bool {
        is_done()
    }

    fn start_reaper(&self) -> bool {
        true
    }

    fn warn(&self, text: String) {
        self.app.tell(|told| told.warnings.push(text));
    }

    fn report(&self, report: Report) {
        self.app.tell(|told| told.reports.push(report));
    }

    fn count(&self, _: Counter, _: u64) {}
}
