//! The list of open collections, and the scheduling of their worker.
//!
//! Messages for collections are queued under the engine's lock. One thread at a time then runs the worker: usually the
//! I/O driver, after the turn in which they arrived. The engine's timer wakes it for the sessions' deadlines.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::*};
use std::time::Instant as Clock;

use super::agenda::Agenda;
use super::flusher::Flusher;
use super::{DISK_THREADS_MAX, ExitMark, Member, OpenCollection, check_opening, check_running, opening};
use crate::files::data_dir::warn_if_ignored;
use crate::node::Shared;
use crate::stats::RuntimeCounters;
use bruit_os::file_lock::FileLock;
use bruit_os::interruptible::unless_stuck;
use bruit_os::lock::Mutex;
use bruit_os::standby::without_signals;
use bruit_os::{clock, locker};
use bruit_proto::config::Config;
use bruit_proto::crdt::messages::{self, CollectionId};
use bruit_proto::crdt::replica::{Kind, Replica};
use bruit_proto::engine::Engine;
use bruit_proto::error::Result;
use bruit_proto::executor::collections::{self, CollectionLock};
use bruit_proto::executor::opening::{check_kind, collection_id, open_collection, window};
use bruit_proto::executor::stores::stays_in_memory;
use bruit_proto::executor::{Host, Open, SessionLock, closing, parking};
use bruit_proto::membership::metadata::COLLECTIONS_MAX;
use bruit_proto::message::Delivery;
use bruit_proto::outbox::Outbox;
use bruit_proto::replication::store_names::{full_name, journal_stem};
use bruit_proto::session::Phase;
use bruit_proto::sorted::{SortedMap, SortedSet};
use bruit_proto::time::Instant;

#[derive(Default)]
pub(crate) struct Collections {
    open: Mutex<SortedMap<CollectionId, Arc<OpenCollection>>>,
    /// Held while a collection is opened or closed, because the engine is called in between.
    pub(super) opening: Mutex<()>,
    is_any: AtomicBool,
    arrived: Mutex<Vec<Delivery>>,
    /// Requests to park a collection. An opening takes locks for which the worker must not wait.
    requests: Mutex<SortedMap<CollectionId, Delivery>>,
    agenda: Arc<Agenda>,
    /// Collections that the worker must visit even without a message or a deadline.
    pending: Mutex<SortedSet<CollectionId>>,
    has_new_members: AtomicBool,
    is_wanted: AtomicBool,
    pub(super) is_working: AtomicBool,
    /// The I/O driver runs the worker after it has served its sockets.
    is_deferred: AtomicBool,
    /// The last [`Engine::replicas_version`] for which the worker was scheduled.
    version: AtomicU64,
    /// The time to which the engine's timer is set.
    armed: Mutex<Option<Instant>>,
    /// With a `data_dir`, the first collections get one each, so that their fsyncs overlap.
    flushers: Mutex<Vec<Arc<Flusher>>>,
}

impl Collections {
    pub(super) fn all(&self) -> Vec<Arc<OpenCollection>> {
        let mut all: Vec<_> = without_signals(|| self.open.lock().values().cloned().collect());
        all.retain(|collection| !collection.is_stuck());
        all
    }

    pub(super) fn has_stuck_in_memory(&self) -> bool {
        let listed: Vec<_> = self.open.lock().values().cloned().collect();
        listed.iter().any(|collection| collection.flusher().is_none() && collection.is_stuck())
    }

    pub(super) fn is_open(&self, id: CollectionId) -> bool {
        let listed = self.open.lock().get(&id).cloned();
        listed.is_some_and(|collection| !collection.is_lingering())
    }

    /// `options`: the source of the limits, if not the node's configuration.
    pub fn open(
        &self,
        node: &Arc<Shared>,
        kind: Kind,
        name: &str,
        options: Option<&Config>,
    ) -> Result<Arc<OpenCollection>> {
        self.open_as(node, kind, name, options, false)
    }

    /// `is_for_catalog`: a store opens it, so one name may have several kinds.
    pub(super) fn open_as(
        &self,
        node: &Arc<Shared>,
        kind: Kind,
        name: &str,
        options: Option<&Config>,
        is_for_catalog: bool,
    ) -> Result<Arc<OpenCollection>> {
        check_opening(node, "collection", name)?;
        let window = window(kind, options)?;
        let (host, id) = (Member(node), collection_id(kind, name, window));
        let _opening = self.opening.lock();
        closing::make_way(&host, id, &self.all().into_iter().map(Open::Collection).collect::<Vec<_>>());
        let open = self.all();
        if let Some(collection) = open.iter().find(|collection| collection.id() == id && !collection.is_lingering()) {
            collection.handles.fetch_add(1, AcqRel);
            return Ok(collection.clone());
        }
        if !is_for_catalog {
            check_kind(&host, (kind, window), name)?;
        }
        let config = node.config.lock().clone();
        let opening = opening(node, name, &config, options)?;
        warn_if_ignored(node, name, options);
        let id = collection_id(kind, name, window);
        let stem = journal_stem(kind.name(), &full_name(name, window));
        let is_client = stays_in_memory(&host, id, &stem, node.services.replicas.prefers_disk());
        let flusher = if is_client { None } else { self.flusher(node, &config.data_dir)? };
        let ownership =
            flusher.as_ref().map(|flusher| flusher.ownership().ok_or_else(|| node.state_error())).transpose()?;
        let (mut session, journal) =
            open_collection(&host, (kind, window), &opening, flusher.as_ref().map(|one| one.files()))?;
        let ownership = ownership.filter(|_| node.process().is_none());
        let directory = ownership.and_then(|ownership| ownership.directory(&config.data_dir).ok());
        if let Some(directory) = directory.filter(|_| journal.is_some()) {
            let key = BuildHasherDefault::<DefaultHasher>::new().hash_one((id, directory.canonicalize().ok()));
            let locker = locker::claim(key, FileLock::created(&directory));
            session.replica.set_locker(locker, config.keep_writer_ids);
        }
        let opened = OpenCollection::new(name, session, journal.zip(flusher), self.agenda.clone(), opening.random[2]);
        ExitMark::report(node, &opened);
        Ok(self.list(node, opened))
    }

    pub(super) fn has_requests(&self) -> bool {
        !self.requests.lock().is_empty()
    }

    pub(super) fn park_requested(&self, node: &Arc<Shared>) {
        let requests = std::mem::take(&mut *self.requests.lock());
        if requests.is_empty() {
            return;
        }
        let (_opening, config) = (self.opening.lock(), node.config.lock().clone());
        node.mark_process();
        for (id, request) in requests {
            let opening = opening(node, "", &config, None).ok();
            if let Some(session) = opening.and_then(|opening| parking::accept(&Member(node), &request, opening)) {
                self.open.lock().insert(id, Arc::new(OpenCollection::new("", session, None, self.agenda.clone(), 0)));
                self.is_any.store(true, Release);
            }
        }
        // This changes the member table, so the worker visits them.
        parking::announce(&Member(node));
    }

    fn list(&self, node: &Arc<Shared>, collection: OpenCollection) -> Arc<OpenCollection> {
        let (id, collection) = (collection.id(), Arc::new(collection));
        without_signals(|| {
            self.open.lock().insert(id, collection.clone());
            // Delivers the request for the first flush, now that the flusher finds the collection.
            collection.lock(|_| ());
        });
        self.is_any.store(true, Release);
        self.visit_soon(node, id);
        collection
    }

    fn flusher(&self, node: &Arc<Shared>, data_dir: &str) -> Result<Option<Arc<Flusher>>> {
        let simulated = node.process().and_then(|process| process.directory(""));
        if data_dir.is_empty() && simulated.is_none() {
            return Ok(None);
        }
        let (open, mut pool) = (self.all(), self.flushers.lock());
        let load = |flusher: &&Arc<Flusher>| {
            open.iter()
                .filter(|collection| collection.flusher().is_some_and(|its| std::ptr::eq(its, &***flusher)))
                .count()
        };
        if let Some(idlest) = pool.iter().min_by_key(load).filter(|it| pool.len() == DISK_THREADS_MAX || load(it) == 0)
        {
            return Ok(Some(idlest.clone()));
        }
        // A stop that has begun would miss the new thread.
        check_running(node)?;
        pool.push(Flusher::start(node, data_dir, simulated)?);
        Ok(pool.last().cloned())
    }

    /// Closes one handle. The last one closes the collection: `E_IO` if its last flush fails.
    pub fn close(&self, node: &Arc<Shared>, collection: &Arc<OpenCollection>) -> Result<()> {
        let _opening = self.opening.lock();
        if collection.handles.fetch_sub(1, AcqRel) > 1 {
            return Ok(());
        }
        closing::close(&Member(node), &Open::Collection(collection.clone()))
    }

    pub(super) fn unlist(&self, node: &Shared, collection: &OpenCollection) {
        without_signals(|| self.open.lock().remove(&collection.id()));
        if collection.lock(|session| session.is_deleted()) {
            without_signals(|| self.arrived.lock().retain(|delivery| addressee(delivery) != Some(collection.id())));
        }
        let (tally, counts) = (&node.tally, collection.read(Replica::counts));
        tally.collection_deltas.fetch_add(counts.deltas_in, Relaxed);
        tally.collection_deltas_dropped.fetch_add(counts.deltas_dropped, Relaxed);
        tally.collection_messages_bad.fetch_add(counts.malformed, Relaxed);
        tally.collection_pages.fetch_add(counts.pages, Relaxed);
    }

    pub(super) fn stop(&self, node: &Arc<Shared>) {
        collections::stop(&Member(node));
        self.flushers.lock().iter().for_each(|flusher| flusher.thread.stop());
    }

    pub(super) fn join(&self, deadline: Option<Clock>) -> bool {
        let flushers = self.flushers.lock().clone();
        flushers.iter().all(|flusher| flusher.thread.join(deadline))
    }

    /// Adds the counters of the listed collections.
    pub(super) fn count(&self, runtime: &mut RuntimeCounters) {
        (runtime.collections, runtime.collections_unsaved, runtime.collections_parked) = (0, 0, 0);
        for collection in self.all() {
            collection.lock(|session| {
                let (replica, counts) = (&session.replica, session.replica.counts());
                if session.phase() != Phase::Lingering {
                    runtime.collections += 1;
                    runtime.collections_unsaved += u64::from(session.is_unsaved());
                    runtime.collections_behind += replica.behind();
                    runtime.collection_keys += replica.len() as u64;
                    runtime.collection_bytes += replica.bytes() as u64;
                }
                runtime.collections_parked += u64::from(session.is_parked());
                runtime.collection_deltas += counts.deltas_in;
                runtime.collection_deltas_dropped += counts.deltas_dropped;
                runtime.collection_messages_bad += counts.malformed;
                runtime.collection_pages += counts.pages;
            });
        }
    }

    // --- the worker ---

    /// Runs under the engine's lock. Returns whether there is work for [`Collections::work`].
    #[inline]
    pub(super) fn note_turn(&self, engine: &Engine, out: &mut Outbox) -> bool {
        if !self.is_any.load(Acquire) && !out.data.iter().any(parking::is_request) {
            out.data.clear();
            return false;
        }
        let is_stale = has_new_members(engine, &self.version);
        if is_stale {
            self.has_new_members.store(true, SeqCst);
        }
        let has_work = is_stale || !out.data.is_empty() || out.wake;
        if out.wake {
            *self.armed.lock() = None;
        }
        if has_work {
            self.arrived.lock().append(&mut out.data);
            self.is_wanted.store(true, Release);
        }
        has_work
    }

    pub(super) fn defer(&self) {
        self.is_deferred.store(true, Release);
    }

    /// For the I/O driver: also does the work that was left to it.
    pub fn resume(&self, node: &Arc<Shared>) {
        if self.is_deferred.swap(false, AcqRel) {
            self.is_wanted.store(true, SeqCst);
        }
        self.work(node);
    }

    /// Runs the worker, without the engine's lock. If another thread is running it, that thread runs it once more.
    pub fn work(&self, node: &Arc<Shared>) {
        while self.is_wanted.load(SeqCst) && !self.is_working.swap(true, SeqCst) {
            while self.is_wanted.swap(false, SeqCst) {
                without_signals(|| self.work_once(node));
            }
            self.is_working.store(false, SeqCst);
        }
    }

    pub(super) fn visit_soon(&self, node: &Arc<Shared>, id: CollectionId) {
        self.pending.lock().insert(id);
        self.is_wanted.store(true, SeqCst);
        self.work(node);
    }

    fn work_once(&self, node: &Arc<Shared>) {
        let mut arrived = std::mem::take(&mut *self.arrived.lock());
        if arrived.iter().any(parking::is_request) {
            let mut requests = self.requests.lock();
            for request in arrived.extract_if(.., |delivery| parking::is_request(delivery)) {
                let id = addressee(&request).filter(|_| requests.len() < COLLECTIONS_MAX);
                requests.extend(id.map(|id| (id, request)));
            }
            drop(requests);
            Member(node).start_reaper();
        }
        let mut open = self.with_work(&arrived);
        open.retain(|collection| !collection.is_stuck());
        open.retain(|collection| {
            let Some(backlog) = collection.gate.enter() else {
                for delivery in arrived.extract_if(.., |delivery| addressee(delivery) == Some(collection.id())) {
                    node.tally.collection_deltas_dropped.fetch_add((!collection.gate.defer(delivery)).into(), Relaxed);
                }
                return false;
            };
            arrived.splice(..0, backlog);
            true
        });
        if !unless_stuck(|| collections::visit(&Member(node), &open, &arrived)) {
            // The messages are lost, as they may be on the network. The next run visits all other collections.
            self.has_new_members.store(true, SeqCst);
            self.is_wanted.store(true, SeqCst);
        }
        open.iter().for_each(|collection| collection.gate.leave());
    }

    /// The collections that have something to do, in the order of their ids.
    fn with_work(&self, arrived: &[Delivery]) -> Vec<Arc<OpenCollection>> {
        let mut ids = std::mem::take(&mut *self.pending.lock());
        if self.has_new_members.swap(false, SeqCst) {
            return self.all();
        }
        ids.extend(arrived.iter().filter_map(addressee).chain(self.agenda.due(clock::mono())));
        let open = self.open.lock();
        ids.iter().filter_map(|id| open.get(id).cloned()).collect()
    }

    /// Makes the engine's timer fire by the earliest deadline of a session.
    ///
    /// The timer is never postponed: firing early costs one idle visit, whereas advancing it again would wake the
    /// driver for each batch of writes. Several threads may do this at once, so the engine takes the value that is
    /// wanted when it is called.
    pub(super) fn rearm(&self, node: &Arc<Shared>) {
        let Some(next) = self.agenda.deadline() else { return };
        let mut armed = self.armed.lock();
        if armed.is_none_or(|at| next < at) {
            *armed = Some(next);
            drop(armed);
            let _ = node.call(|live, _, _| live.engine.wake_at(*self.armed.lock()));
        }
    }
}

fn addressee(delivery: &Delivery) -> Option<CollectionId> {
    messages::collection(delivery.body.data())
}

/// Whether the member table has changed since the last call. `seen` changes only under the engine's lock.
pub(super) fn has_new_members(engine: &Engine, seen: &AtomicU64) -> bool {
    let new = engine.replicas_version().filter(|&version| version != seen.load(Relaxed));
    new.inspect(|&version| seen.store(version, Relaxed)).is_some()
}
