//! The event logs that a node has open, and the thread that works for them.
//!
//! The thread takes in what other members send, writes it, answers them, and looks for what is missing. It may wait for the disk;
//! the threads of the engine and of the callbacks never do. A thread that appends writes its event itself if nobody else is
//! writing; otherwise it waits, and whoever writes next takes all events that have come in the meantime. So one sync of the disk
//! serves many threads, and a single one loses no time.
//!
//! Order of locks: the engine's lock and a log's lock are never held together, and the store is called without either.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::*};
use std::thread::JoinHandle;
use std::time::Instant as Clock;

use super::collections::{ConfirmedFn, ExchangedFn, Exchanging, HandleId, LAST_WRITES, LOOK_AGAIN, too_many};
use super::data_dir::Ownership;
use super::stored_sets::{Home, REPLICA_SET, back_up_set};
use super::{Live, Shared};
use crate::delivery::log_activity::{Observer, report_events, report_exchanges};
use crate::delivery::watch::WatchQueue;
use crate::stats::RuntimeCounters;
use crate::types::NodeState;
use bruit_os::lock::{Condvar, Mutex, MutexGuard};
use bruit_os::{clock, spawn};
use bruit_proto::crdt::messages::{self, CollectionId};
use bruit_proto::crdt::replica::Outgoing;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;
use bruit_proto::log::replica::{Log, Outcome};
use bruit_proto::log::store::{Store, StoreError};
use bruit_proto::message::Delivery;
use bruit_proto::outbox::Outbox;
use bruit_proto::replication::partners::Choice;
use bruit_proto::time::{Duration, Instant, nanos};

/// Messages of others may wait for the thread up to this many bytes. Further ones are dropped; the log fetches the events later.
const ARRIVED_MAX: usize = 32 << 20;

/// Own events that have not left yet may take this much memory. Then appending waits.
const OUTGOING_MAX: usize = 4 << 20;

/// Two events within this time are sent together, by the thread.
const TOGETHER: Duration = Duration::from_micros(50);

/// How often readers' places are written, and old events are looked for.
const TIDY_EVERY: Duration = Duration::from_millis(500);

/// How long the thread waits before it tries again to send what the neighbours had no room for.
const AGAIN: Duration = Duration::from_millis(1);

/// The name under which a store keeps the place of a reader.
pub(super) fn place_name(reader: &str) -> String {
    format!("reader/{reader}")
}

#[derive(Default)]
pub(super) struct Logs {
    open: Mutex<BTreeMap<CollectionId, Arc<OpenLog>>>,
    /// Held while a log is opened or closed, because the engine is called in between.
    pub opening: Mutex<()>,
    is_any: AtomicBool,
    work: Mutex<Work>,
    wanted: Condvar,
    /// The last version of the member list that the logs were told.
    version: AtomicU64,
    thread: Mutex<Option<JoinHandle<()>>>,
    /// The threads that put events into the common order.
    pub orderers: Mutex<Vec<JoinHandle<()>>>,
}

#[derive(Default)]
struct Work {
    arrived: Vec<Delivery>,
    arrived_bytes: usize,
    is_wanted: bool,
    /// The node is closing: the thread does the rest, and ends.
    is_last: bool,
    has_ended: bool,
}

/// An open log. All handles of this node share it.
pub(super) struct OpenLog {
    pub id: CollectionId,
    pub name: String,
    pub store: Arc<dyn Store>,
    pub page: usize,
    pub handles: AtomicUsize,
    pub is_closed: AtomicBool,
    /// Readers get the events in one order, which is the same at all members.
    pub is_ordered: bool,
    pub home: Home,
    /// Held while the replica set is written, so that the latest one wins. True after a failure that was reported.
    saving_replicas: Mutex<bool>,
    /// It was told which members have it open. A log may be opened while the thread tells the others.
    knows_members: AtomicBool,
    inner: Mutex<Inner>,
    /// Held while places and checkpoints are written, so that an older one never replaces a newer one.
    flushing: Mutex<Flushing>,
    /// A batch is on disk, events have left, or the log has ended.
    moved: Condvar,
    sent_at: AtomicU64,
    tidy_at: AtomicU64,
}

#[derive(Default)]
struct Flushing {
    /// The store refused the last places, and a warning has said so.
    is_failing: bool,
    is_over: bool,
}

pub(super) struct Inner {
    pub log: Log,
    /// A thread is writing a batch, without this lock.
    is_writing: bool,
    is_sending: bool,
    readers: Vec<Arc<WatchQueue>>,
    /// Readers know that the log is complete.
    is_complete: bool,
    /// Each with the handle through which it began.
    waits: BTreeMap<u64, (HandleId, ConfirmedFn)>,
    /// Where readers go on, by name. True: the store does not have it yet.
    places: BTreeMap<String, (u64, bool)>,
    /// The last flush has begun.
    are_places_final: bool,
    exchanges: Exchanging,
    observers: Vec<Arc<Observer>>,
}

impl OpenLog {
    pub fn new(log: Log, name: &str, store: Arc<dyn Store>, page: usize, is_ordered: bool, home: Home) -> OpenLog {
        OpenLog {
            id: log.id(),
            name: name.into(),
            store,
            page,
            handles: AtomicUsize::new(1),
            is_closed: AtomicBool::new(false),
            is_ordered,
            home,
            saving_replicas: Mutex::new(false),
            knows_members: AtomicBool::new(false),
            inner: Mutex::new(Inner {
                log,
                is_writing: false,
                is_sending: false,
                readers: Vec::new(),
                is_complete: false,
                waits: BTreeMap::new(),
                places: BTreeMap::new(),
                are_places_final: false,
                exchanges: Exchanging::default(),
                observers: Vec::new(),
            }),
            flushing: Mutex::default(),
            moved: Condvar::new(),
            sent_at: AtomicU64::new(0),
            tidy_at: AtomicU64::new(0),
        }
    }

    pub fn read<T>(&self, f: impl FnOnce(&Log) -> T) -> T {
        f(&self.inner.lock().log)
    }

    pub fn add_reader(&self, queue: &Arc<WatchQueue>) {
        self.inner.lock().readers.push(queue.clone());
        if queue.note_news() {
            queue.announce();
        }
    }

    /// Wakes readers when the log becomes complete, which may happen without an event.
    fn note_complete(&self) {
        let mut inner = self.inner.lock();
        if inner.is_complete || !inner.log.is_complete() {
            return;
        }
        inner.is_complete = true;
        let readers: Vec<_> = inner.readers.iter().filter(|reader| reader.note_news()).cloned().collect();
        drop(inner);
        readers.iter().for_each(|reader| reader.announce());
    }

    pub fn remove_reader(&self, queue: &Arc<WatchQueue>) {
        self.inner.lock().readers.retain(|reader| !Arc::ptr_eq(reader, queue));
    }

    pub fn stop_waiting(&self, id: u64) {
        let mut inner = self.inner.lock();
        inner.log.peers.acks.stop_waiting(id);
        let waiting = inner.waits.remove(&id);
        drop(inner);
        drop(waiting);
    }

    /// Ends the waits that began through this handle.
    pub fn stop_waiting_through(&self, handle: HandleId) {
        let of_handle = |(&id, (through, _)): (&u64, &(HandleId, ConfirmedFn))| (*through == handle).then_some(id);
        let ids: Vec<u64> = self.inner.lock().waits.iter().filter_map(of_handle).collect();
        ids.into_iter().for_each(|id| self.stop_waiting(id));
        let ids = self.inner.lock().exchanges.through(handle);
        ids.into_iter().for_each(|id| self.stop_exchange(id));
    }

    /// Drops the function that waits for an exchange.
    pub fn stop_exchange(&self, id: u64) {
        let mut inner = self.inner.lock();
        inner.log.peers.stop_exchange(id);
        let waiting = inner.exchanges.remove(id);
        drop(inner);
        drop(waiting);
    }

    pub fn choose_by(&self, choice: Choice, me: NodeName) {
        self.inner.lock().log.peers.choose_by(choice, me);
    }

    pub fn add_observer(&self, observer: &Arc<Observer>) {
        let mut inner = self.inner.lock();
        inner.observers.push(observer.clone());
        inner.log.is_observed = true;
    }

    pub fn remove_observer(&self, observer: &Arc<Observer>) {
        let mut inner = self.inner.lock();
        inner.observers.retain(|other| !Arc::ptr_eq(other, observer));
        inner.log.is_observed = !inner.observers.is_empty();
    }

    /// Where a named reader goes on.
    pub fn place(&self, reader: &str) -> std::result::Result<Option<u64>, StoreError> {
        if let Some(&(place, _)) = self.inner.lock().places.get(reader) {
            return Ok(Some(place));
        }
        let bytes = self.store.get(&place_name(reader))?;
        Ok(bytes.and_then(|bytes| Some(u64::from_le_bytes(bytes.try_into().ok()?))))
    }

    pub fn set_place(&self, reader: &str, place: u64) -> Result<()> {
        let mut inner = self.inner.lock();
        if inner.are_places_final {
            return Err(Error::new(Code::State, "the log is closed; nothing changed"));
        }
        inner.places.insert(reader.into(), (place, true));
        Ok(())
    }

    /// Writes the places that the store lacks. One that fails is tried again by the next call.
    fn keep_places(&self) -> Result<()> {
        let new = |(reader, &(place, is_new)): (&String, &(u64, bool))| is_new.then(|| (reader.clone(), place));
        let places: Vec<_> = self.inner.lock().places.iter().filter_map(new).collect();
        let mut result = Ok(());
        for (reader, place) in places {
            match self.store.set(&place_name(&reader), &place.to_le_bytes()) {
                Ok(()) => _ = self.inner.lock().places.entry(reader).and_modify(|now| now.1 = now.0 != place),
                Err(error) => {
                    let text = format!(
                        "log {:?}: the position of reader {reader:?} is not saved ({error}); after a restart it gets events again",
                        self.name
                    );
                    result = result.and(Err(Error::new(Code::Io, text)));
                }
            }
        }
        result
    }

    /// Ends all readers and waits.
    fn close(&self) {
        self.is_closed.store(true, Release);
        let (readers, observers, waits, exchanges) = {
            let inner = &mut *self.inner.lock();
            let (readers, observers) = (std::mem::take(&mut inner.readers), std::mem::take(&mut inner.observers));
            (readers, observers, std::mem::take(&mut inner.waits), std::mem::take(&mut inner.exchanges))
        };
        readers.iter().for_each(|reader| reader.close());
        observers.iter().for_each(|observer| observer.queue.close());
        drop((waits, exchanges));
        self.moved.notify_all();
    }
}

/// What follows from a batch that was written.
struct Written {
    out: Outcome,
    readers: Vec<Arc<WatchQueue>>,
}

impl Shared {
    pub(super) fn check_log(&self, log: &OpenLog) -> Result<()> {
        self.check()?;
        match self.state() {
            NodeState::Running if log.is_closed.load(Acquire) => {
                Err(Error::new(Code::State, "the log is closed; nothing changed"))
            }
            NodeState::Running => Ok(()),
            _ => Err(self.why_not()),
        }
    }

    pub(super) fn open_logs(&self) -> Vec<Arc<OpenLog>> {
        self.logs.open.lock().values().cloned().collect()
    }

    /// Called with [`Logs::opening`] held.
    pub(super) fn add_log(self: &Arc<Self>, log: OpenLog) -> Result<Arc<OpenLog>> {
        let mut all = self.announced();
        all.push((log.id, log.read(Log::writer)));
        self.call(|live, out, now| live.engine.open_logs(now, &all, out))??;
        let log = Arc::new(log);
        let logs = &self.logs;
        logs.open.lock().insert(log.id, log.clone());
        logs.is_any.store(true, Release);
        logs.version.store(u64::MAX, Release);
        let mut thread = logs.thread.lock();
        if thread.is_none() {
            // A node is stopped when its last handle is dropped, and then the thread ends.
            let (node, ownership) = (self.clone(), self.data_dir.share()?);
            let started = spawn::spawn("bruit-log", move || run(&node, ownership));
            *thread = Some(started.map_err(|e| Error::io("cannot start a thread", &e))?);
        }
        drop(thread);
        self.want_log_work();
        Ok(log)
    }

    fn announced(&self) -> Vec<(CollectionId, bruit_proto::replication::version_vector::Writer)> {
        self.open_logs().iter().map(|log| (log.id, log.read(Log::writer))).collect()
    }

    /// The log is closed even after an error, which is that of [`Shared::flush_log`].
    pub(super) fn close_log(self: &Arc<Self>, log: &Arc<OpenLog>) -> Result<()> {
        let _opening = self.logs.opening.lock();
        if log.handles.fetch_sub(1, AcqRel) > 1 {
            return Ok(());
        }
        self.write_events(log);
        self.send_last_events(log, Clock::now() + LAST_WRITES);
        self.begin_closing(&log.into());
        self.save_replica_set(log);
        let flushed = self.flush_log(log);
        log.close();
        self.continue_closing(&log.into());
        flushed
    }

    /// Removes a closed log whose hand-over is over. Called with [`Logs::opening`] held.
    pub(super) fn remove_log(self: &Arc<Self>, log: &OpenLog) {
        self.logs.open.lock().remove(&log.id);
        self.keep_log_counts(log);
        self.data_dir.close_log(&log.name);
        let rest = self.announced();
        // A node that has stopped need not tell other members; then this call fails.
        let _ = self.call(|live, out, now| live.engine.open_logs(now, &rest, out));
    }

    /// Writes the last checkpoint and the places of readers. Only these can be lost: `E_IO`. A second call does nothing.
    fn flush_log(self: &Arc<Self>, log: &OpenLog) -> Result<()> {
        let mut flushing = log.flushing.lock();
        if std::mem::replace(&mut flushing.is_over, true) {
            return Ok(());
        }
        let mut out = Outcome::default();
        {
            let mut inner = log.inner.lock();
            inner.are_places_final = true;
            inner.log.checkpoint(&mut out);
        }
        self.follow(log, out);
        log.keep_places()
    }

    fn save_replica_set(self: &Arc<Self>, log: &OpenLog) {
        let mut has_failed = log.saving_replicas.lock();
        let Some(record) = log.inner.lock().log.peers.acks.replicas.take_unsaved() else { return };
        let saved = log.store.set(REPLICA_SET, &record).and_then(|()| back_up_set(&log.home, &record));
        let Err(error) = saved else { return *has_failed = false };
        log.inner.lock().log.peers.acks.replicas.save_failed();
        if !std::mem::replace(&mut *has_failed, true) {
            drop(has_failed);
            self.warn(format!("log {:?}: cannot store the replica set: {error}; the node tries again", log.name));
        }
    }

    /// Passes input to a log from any thread, and carries out the result.
    pub(super) fn drive_log<T>(self: &Arc<Self>, log: &OpenLog, f: impl FnOnce(&mut Log, &mut Outcome) -> T) -> T {
        let mut out = Outcome::default();
        let value = f(&mut log.inner.lock().log, &mut out);
        self.follow(log, out);
        self.want_log_work();
        value
    }

    /// Adds the counters of open and closed logs.
    pub(super) fn count_logs(&self, runtime: &mut RuntimeCounters) {
        runtime.event_logs = 0;
        for log in &self.open_logs() {
            let ((records, bytes), behind, counts) = log.read(|log| (log.size(), log.behind(), log.counts()));
            if !log.is_closed.load(Acquire) || self.state() == NodeState::Stopped {
                runtime.event_logs += 1;
                runtime.event_log_records += records;
                runtime.event_logs_behind += behind;
                runtime.event_log_bytes += bytes;
            }
            runtime.event_log_in += counts.events_in;
            runtime.event_log_dropped += counts.events_dropped;
            runtime.event_log_messages_bad += counts.malformed;
            runtime.event_log_pages += counts.pages;
            runtime.event_log_gaps += counts.gaps;
            runtime.event_log_mended += counts.mended;
        }
    }

    fn keep_log_counts(&self, log: &OpenLog) {
        let (tally, counts) = (&self.tally, log.read(Log::counts));
        tally.event_log_in.fetch_add(counts.events_in, Relaxed);
        tally.event_log_dropped.fetch_add(counts.events_dropped, Relaxed);
        tally.event_log_messages_bad.fetch_add(counts.malformed, Relaxed);
        tally.event_log_pages.fetch_add(counts.pages, Relaxed);
        tally.event_log_gaps.fetch_add(counts.gaps, Relaxed);
        tally.event_log_mended.fetch_add(counts.mended, Relaxed);
    }

    /// Called before the node leaves: others get the events that did not leave yet. Returns whether they have left by then.
    pub(super) fn send_all_events(self: &Arc<Self>, until: Clock) -> bool {
        self.open_logs().iter().filter(|log| !self.send_last_events(log, until)).count() == 0
    }

    fn send_last_events(self: &Arc<Self>, log: &OpenLog, until: Clock) -> bool {
        while !self.send_events(log) || log.inner.lock().is_sending {
            if Clock::now() >= until {
                return false;
            }
            if self.state() != NodeState::Running {
                break;
            }
            std::thread::sleep(LOOK_AGAIN);
        }
        true
    }

    /// Called when the node ends. The thread writes what is left.
    pub(super) fn close_logs(self: &Arc<Self>) {
        self.open_logs().iter().for_each(|log| log.close());
        let mut work = self.logs.work.lock();
        if !work.has_ended && self.logs.thread.lock().is_some() {
            work.is_last = true;
            self.logs.wanted.notify_all();
        }
    }

    /// Waits for the thread. Returns whether it has ended before the deadline.
    pub(super) fn logs_are_written(&self, deadline: Option<Clock>) -> bool {
        let thread = self.logs.thread.lock().is_some();
        let mut work = self.logs.work.lock();
        while thread && !work.has_ended {
            match deadline {
                None => self.logs.wanted.wait(&mut work),
                Some(at) if self.logs.wanted.wait_until(&mut work, at).timed_out() => return work.has_ended,
                Some(_) => {}
            }
        }
        drop(work);
        let orderers = std::mem::take(&mut *self.logs.orderers.lock());
        let threads = self.logs.thread.lock().take().into_iter().chain(orderers);
        threads.filter_map(|thread| thread.join().err()).count() == 0
    }

    /// Called under the engine's lock, in each turn: takes out what is for logs.
    pub(super) fn note_events(&self, live: &Live, out: &mut Outbox) {
        let logs = &self.logs;
        if !logs.is_any.load(Acquire) {
            return;
        }
        let mut work = logs.work.lock();
        if !out.data.is_empty() {
            let open = logs.open.lock();
            let is_ours = |delivery: &mut Delivery| {
                messages::collection(delivery.body.data()).is_some_and(|id| open.contains_key(&id))
            };
            for delivery in out.data.extract_if(.., is_ours) {
                if work.arrived_bytes < ARRIVED_MAX {
                    work.arrived_bytes += delivery.body.len();
                    work.arrived.push(delivery);
                } else {
                    self.tally.event_log_dropped.fetch_add(1, Relaxed);
                }
            }
        }
        if !work.is_wanted && (!work.arrived.is_empty() || out.wake || self.has_new_members(live)) {
            work.is_wanted = true;
            logs.wanted.notify_all();
        }
    }

    /// Before the first view is complete, logs are told nothing, because they could not tell whether they are alone.
    fn has_new_members(&self, live: &Live) -> bool {
        live.engine.replicas_version().is_some_and(|version| version != self.logs.version.load(Acquire))
    }

    pub(super) fn want_log_work(&self) {
        let mut work = self.logs.work.lock();
        if !std::mem::replace(&mut work.is_wanted, true) {
            self.logs.wanted.notify_all();
        }
    }

    // --- writing ---

    /// Adds events, and returns the number of the last one when all of them are in the store.
    pub(super) fn append(self: &Arc<Self>, log: &Arc<OpenLog>, events: &[(&str, &[u8])]) -> Result<u64> {
        log.inner.lock().log.check(events)?;
        self.append_checked(log, events)
    }

    /// The same for events with topics that applications cannot use.
    pub(super) fn append_checked(self: &Arc<Self>, log: &Arc<OpenLog>, events: &[(&str, &[u8])]) -> Result<u64> {
        let wall = clock::now().wall;
        let mut inner = log.inner.lock();
        while inner.log.outgoing_bytes() > OUTGOING_MAX {
            self.check_log(log)?;
            log.moved.wait(&mut inner);
        }
        inner.log.check(&[])?;
        let last = inner.log.append_all(wall, events);
        let writer = inner.log.writer();
        let mut written = Vec::new();
        while inner.log.known().get(writer) < last {
            if let Some(failure) = inner.log.failure() {
                let text = format!("{failure}; no reader and no other member gets the events");
                drop(inner);
                self.follow_all(log, written);
                return Err(Error::new(Code::Io, text));
            }
            inner = self.write_next(log, inner, &mut written).unwrap_or_else(|mut inner| {
                log.moved.wait(&mut inner);
                inner
            });
        }
        drop(inner);
        self.follow_all(log, written);
        self.send_events_soon(log);
        Ok(last)
    }

    /// Writes the next batch, if no other thread is writing. `Err`: there was nothing to do.
    fn write_next<'a>(
        &self,
        log: &'a OpenLog,
        mut inner: MutexGuard<'a, Inner>,
        written: &mut Vec<Written>,
    ) -> std::result::Result<MutexGuard<'a, Inner>, MutexGuard<'a, Inner>> {
        if inner.is_writing {
            return Err(inner);
        }
        let Some(batch) = inner.log.next_batch() else { return Err(inner) };
        inner.is_writing = true;
        drop(inner);
        let result = log.home.check().and_then(|()| batch.write(&*log.store));
        let mut inner = log.inner.lock();
        inner.is_writing = false;
        match result {
            Ok(()) => {
                let mut out = Outcome::default();
                inner.log.batch_stored(clock::now(), batch, &mut out);
                let mut readers: Vec<_> = inner.readers.iter().filter(|reader| reader.note_news()).cloned().collect();
                if let Some(batch) = out.written.take() {
                    // Under the lock, so that observers get the events in their order.
                    readers.extend(report_events(&inner.observers, &batch));
                }
                written.push(Written { out, readers });
            }
            Err(error) => {
                inner.log.fail(&error);
                let readers = inner.readers.iter().filter(|reader| reader.note_news()).cloned().collect();
                written.push(Written { out: Outcome::default(), readers });
            }
        }
        log.moved.notify_all();
        Ok(inner)
    }

    /// Writes all batches that wait.
    fn write_events(self: &Arc<Self>, log: &OpenLog) {
        let mut written = Vec::new();
        let mut inner = log.inner.lock();
        let was_well = inner.log.failure().is_none();
        loop {
            match self.write_next(log, inner, &mut written) {
                Ok(next) => inner = next,
                Err(last) => {
                    inner = last;
                    break;
                }
            }
        }
        let failure = inner.log.failure().filter(|_| was_well && !log.is_closed.load(Acquire)).map(str::to_owned);
        drop(inner);
        failure.into_iter().for_each(|failure| {
            self.warn(format!("log {:?}: {failure}; nothing is added until it is opened again", log.name));
        });
        self.follow_all(log, written);
    }

    fn follow_all(self: &Arc<Self>, log: &OpenLog, written: Vec<Written>) {
        for Written { out, readers } in written {
            readers.iter().for_each(|reader| reader.announce());
            self.follow(log, out);
        }
    }

    /// Does what a call of the log concluded.
    pub(super) fn follow(self: &Arc<Self>, log: &OpenLog, out: Outcome) {
        let Outcome { mut outgoing, confirmed, jobs, mut has_news, mut exchanged, .. } = out;
        if !confirmed.is_empty() || !outgoing.is_empty() {
            // A restart must remember the replicas that this one has acknowledged, or counted as copies.
            self.save_replica_set(log);
        }
        if !confirmed.is_empty() {
            let mut inner = log.inner.lock();
            let over: Vec<_> = confirmed.iter().filter_map(|id| inner.waits.remove(id)).collect();
            drop(inner);
            over.into_iter().for_each(|(_, confirmed)| confirmed());
        }
        let mut jobs = VecDeque::from(jobs);
        while let Some(job) = jobs.pop_front() {
            match job.run(log.id, log.page, &*log.store) {
                Ok(done) => {
                    let mut out = Outcome::default();
                    log.inner.lock().log.done(clock::now(), done, &mut out);
                    outgoing.append(&mut out.outgoing);
                    if !out.jobs.is_empty() {
                        // While the next page is read, this one is on its way.
                        self.send_log_outgoing(&std::mem::take(&mut outgoing));
                    }
                    jobs.extend(out.jobs);
                    has_news |= out.has_news;
                    exchanged.append(&mut out.exchanged);
                }
                // The store of a closed log refuses changes.
                Err(_) if log.is_closed.load(Acquire) => {}
                Err(error) => self.warn(format!("log {:?}: {error}", log.name)),
            }
        }
        self.send_log_outgoing(&outgoing);
        if !exchanged.is_empty() {
            let mut inner = log.inner.lock();
            let over = inner.exchanges.over(&exchanged);
            let ready = report_exchanges(&inner.observers, &exchanged);
            drop(inner);
            ready.iter().for_each(|queue| queue.announce());
            over.into_iter().for_each(|(f, result)| f(result));
        }
        if has_news {
            let readers: Vec<_> =
                log.inner.lock().readers.iter().filter(|reader| reader.note_news()).cloned().collect();
            readers.iter().for_each(|reader| reader.announce());
        }
    }

    /// A record cannot be read. True: no member has it, and readers can go on behind it.
    pub(super) fn is_lost(self: &Arc<Self>, log: &OpenLog, position: u64) -> bool {
        let mut out = Outcome::default();
        let is_lost = log.inner.lock().log.is_lost(position, &mut out);
        self.follow(log, out);
        is_lost
    }

    fn send_log_outgoing(self: &Arc<Self>, outgoing: &[Outgoing]) {
        if !outgoing.is_empty() {
            let _ = self.call(|live, out, now| live.engine.send_data(now, outgoing, out));
        }
    }

    // --- sending ---

    fn send_events_soon(self: &Arc<Self>, log: &OpenLog) {
        let now = clock::mono().as_nanos();
        if now.saturating_sub(log.sent_at.load(Relaxed)) >= nanos(TOGETHER) {
            self.send_events(log);
        } else {
            self.want_log_work();
        }
    }

    /// Broadcasts own events that have not left yet. Returns whether all of them have left.
    fn send_events(self: &Arc<Self>, log: &OpenLog) -> bool {
        let mut inner = log.inner.lock();
        if inner.is_sending {
            // The other thread looks again before it ends.
            return true;
        }
        inner.is_sending = true;
        let mut is_all = true;
        while let Some(message) = inner.log.next_message() {
            let outgoing = inner.log.addressed(&message);
            drop(inner);
            let sent = self.call(|live, out, now| match &outgoing {
                None => live.engine.broadcast_writes(now, &message, out),
                Some(outgoing) => {
                    live.engine.send_data(now, outgoing, out);
                    Ok(())
                }
            });
            log.sent_at.store(clock::mono().as_nanos(), Relaxed);
            inner = log.inner.lock();
            if matches!(sent, Ok(Ok(()))) {
                inner.log.sent(&message);
                continue;
            }
            inner.log.not_sent(message);
            is_all = false;
            break;
        }
        inner.is_sending = false;
        drop(inner);
        log.moved.notify_all();
        is_all
    }

    pub(super) fn begin_log_wait(
        self: &Arc<Self>,
        log: &OpenLog,
        begin: impl FnOnce(&mut Log, &mut Vec<Outgoing>) -> Option<u64>,
        through: HandleId,
        confirmed: ConfirmedFn,
    ) -> Option<u64> {
        let mut outgoing = Vec::new();
        let id = {
            let mut inner = log.inner.lock();
            let id = begin(&mut inner.log, &mut outgoing)?;
            inner.waits.insert(id, (through, confirmed));
            id
        };
        self.send_log_outgoing(&outgoing);
        self.want_log_work();
        Some(id)
    }

    /// Begins to compare with another member.
    pub(super) fn begin_log_exchange(
        self: &Arc<Self>,
        log: &OpenLog,
        with: Option<NodeName>,
        through: HandleId,
        f: ExchangedFn,
    ) -> Result<u64> {
        let mut out = Outcome::default();
        let id = {
            let mut inner = log.inner.lock();
            let id = inner.log.exchange(clock::now(), with, &mut out).ok_or_else(too_many)?;
            inner.exchanges.add(id, through, f);
            id
        };
        self.follow(log, out);
        self.want_log_work();
        Ok(id)
    }

    // --- the thread ---

    /// Returns when there is more to do.
    fn work_on_logs(self: &Arc<Self>, arrived: Vec<Delivery>) -> Option<Instant> {
        let open = self.open_logs();
        self.tell_logs_members(&open);
        let log_of = |delivery: &Delivery| {
            let id = messages::collection(delivery.body.data());
            open.iter().find(|log| Some(log.id) == id)
        };
        let mut ahead = Outcome::default();
        for delivery in &arrived {
            let Some(log) = log_of(delivery) else { continue };
            log.inner.lock().log.ask_ahead(delivery.run, delivery.body.data(), &mut ahead);
        }
        self.send_log_outgoing(&ahead.outgoing);
        for delivery in arrived {
            let Some(log) = log_of(&delivery) else { continue };
            let mut out = Outcome::default();
            let has_much = {
                let mut inner = log.inner.lock();
                let from = (delivery.run, &delivery.from);
                inner.log.receive(clock::now(), from, delivery.body.data(), &mut out);
                inner.log.has_much()
            };
            self.follow(log, out);
            if has_much {
                self.write_events(log);
            }
        }
        let never = Instant::from_nanos(u64::MAX);
        let mut next = never;
        let mut wake_at = |at: Instant| next = next.min(at);
        for log in &open {
            self.write_events(log);
            let now = clock::now();
            let mut out = Outcome::default();
            {
                let mut inner = log.inner.lock();
                if inner.log.deadline().is_some_and(|at| at <= now.mono) {
                    inner.log.tick(now, &mut out);
                }
            }
            self.follow(log, out);
            self.save_replica_set(log);
            log.note_complete();
            if !self.send_events(log) {
                wake_at(now.mono + AGAIN);
            }
            let is_due = Instant::from_nanos(log.tidy_at.load(Relaxed)) <= now.mono;
            if is_due || log.inner.lock().log.has_too_many() {
                log.tidy_at.store((now.mono + TIDY_EVERY).as_nanos(), Relaxed);
                self.tidy(log);
            }
            wake_at(Instant::from_nanos(log.tidy_at.load(Relaxed)));
            log.read(Log::deadline).into_iter().for_each(&mut wake_at);
        }
        self.continue_leaving();
        (next < never).then_some(next)
    }

    /// Writes the places of readers and a checkpoint, and gives up old events.
    fn tidy(self: &Arc<Self>, log: &OpenLog) {
        let mut flushing = log.flushing.lock();
        if flushing.is_over {
            return;
        }
        let error = log.keep_places().err();
        if !std::mem::replace(&mut flushing.is_failing, error.is_some()) {
            error.into_iter().for_each(|error| self.warn(error.text));
        }
        let mut out = Outcome::default();
        log.inner.lock().log.tidy(clock::now(), &mut out);
        self.follow(log, out);
    }

    fn tell_logs_members(self: &Arc<Self>, open: &[Arc<OpenLog>]) {
        let is_new = open.iter().any(|log| !log.knows_members.load(Acquire));
        let look = |live: &mut Live| {
            let version = live.engine.replicas_version().filter(|_| is_new || self.has_new_members(live))?;
            Some((
                version,
                live.engine.census(clock::now()),
                open.iter().map(|log| live.engine.replicas(log.id)).collect::<Vec<_>>(),
            ))
        };
        let Some(Some((version, census, peers))) = self.peek(look) else { return };
        self.logs.version.store(version, Release);
        for (log, peers) in open.iter().zip(peers) {
            let mut out = Outcome::default();
            let mut inner = log.inner.lock();
            inner.log.peers.acks.replicas.set_census(census.clone());
            inner.log.set_peers(clock::now(), peers, &mut out);
            drop(inner);
            log.knows_members.store(true, Release);
            self.follow(log, out);
        }
    }
}

/// The thread of a node's logs.
fn run(node: &Arc<Shared>, ownership: Arc<Ownership>) {
    let mut next = None;
    loop {
        let (arrived, is_last) = node.logs.next_work(next);
        next = node.work_on_logs(arrived);
        if is_last {
            // A program may end without closing its logs.
            for error in node.open_logs().iter().filter_map(|log| node.flush_log(log).err()) {
                node.warn(error.text.to_string());
                node.data_dir.report_at_stop(error);
            }
            drop(ownership);
            node.logs.work.lock().has_ended = true;
            node.logs.wanted.notify_all();
            return;
        }
    }
}

impl Logs {
    fn next_work(&self, until: Option<Instant>) -> (Vec<Delivery>, bool) {
        let mut work = self.work.lock();
        while !work.is_wanted && !work.is_last {
            match until {
                None => self.wanted.wait(&mut work),
                Some(at) => {
                    let left = at.since(clock::mono());
                    if left.is_zero() || self.wanted.wait_until(&mut work, Clock::now() + left).timed_out() {
                        break;
                    }
                }
            }
        }
        (work.is_wanted, work.arrived_bytes) = (false, 0);
        (std::mem::take(&mut work.arrived), work.is_last)
    }
}
