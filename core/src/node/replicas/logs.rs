//! The list of open logs, and their workers: a bounded pool for the built-in stores, so that fsyncs overlap, and one
//! for each store of the application, which may be slow.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::*};
use std::time::{Duration, Instant as Clock};

use super::collections::has_new_members;
use super::log_worker::LogWorker;
use super::{DISK_THREADS_MAX, Member, OpenLog, check_opening, check_running, opening};
use crate::delivery::task::Finally;
use crate::files::data_dir::warn_if_ignored;
use crate::node::Shared;
use crate::node::simulated::not_simulated;
use crate::stats::RuntimeCounters;
use bruit_os::clock;
use bruit_os::lock::Mutex;
use bruit_os::standby::Standby;
use bruit_proto::config::Config;
use bruit_proto::crdt::messages::{self, CollectionId};
use bruit_proto::engine::Engine;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::executor::logs::{self, LogLock};
use bruit_proto::executor::opening::{LogHome, check_order, log_id, open_log};
use bruit_proto::executor::{Open, SessionLock, closing, stores};
use bruit_proto::log::access::Access;
use bruit_proto::log::consumer_groups::GroupMetrics;
use bruit_proto::log::replica::Log;
use bruit_proto::log::store::Store;
use bruit_proto::message::Delivery;
use bruit_proto::outbox::Outbox;
use bruit_proto::replication::store_names::log_directory;
use bruit_proto::session::{Home, Phase};
use bruit_proto::sorted::SortedMap;
use bruit_store::memory::Memory;

#[derive(Default)]
pub(crate) struct Logs {
    open: Mutex<SortedMap<CollectionId, Arc<OpenLog>>>,
    /// Held while a log is opened or closed, because the engine is called in between.
    pub(super) opening: Mutex<()>,
    /// The messages for the log that is being opened. Its peers learn of it before it is listed.
    pub(super) early: Mutex<Option<(CollectionId, LogWorker)>>,
    is_any: AtomicBool,
    /// Each with whether logs share it.
    workers: Mutex<Vec<(Arc<LogWorker>, bool)>>,
    /// The last [`Engine::replicas_version`] for which the workers were woken.
    version: AtomicU64,
}

impl Logs {
    pub(super) fn all(&self) -> Vec<Arc<OpenLog>> {
        let mut all = self.listed();
        all.retain(|log| !log.is_stuck());
        all
    }

    pub(super) fn has_stuck_in_memory(&self) -> bool {
        self.listed().iter().any(|log| log.storage.files.is_none() && log.is_stuck())
    }

    fn listed(&self) -> Vec<Arc<OpenLog>> {
        self.open.lock().values().cloned().collect()
    }

    /// `options`: overrides the node's retention and `one_order`. `store`: the application's own.
    pub fn open(
        &self,
        node: &Arc<Shared>,
        name: &str,
        access: Access,
        options: Option<&Config>,
        store: Option<Arc<dyn Store>>,
    ) -> Result<Arc<OpenLog>> {
        check_opening(node, "log", name)?;
        let host = Member(node);
        let _opening = self.opening.lock();
        let config = node.config.lock().clone();
        closing::make_way(&host, log_id(name), &self.all().into_iter().map(Open::Log).collect::<Vec<_>>());
        if let Some(log) = self.all().into_iter().find(|log| log.name() == name) {
            if !access.is_empty() && log.read(|log| log.access() != Some(&access)) {
                let text = format!(
                    "log {name:?} is already open with other rules for its topics: pass the same rules; nothing changed"
                );
                return Err(Error::new(Code::State, text));
            }
            // A store opens its logs by itself, usually before its program does.
            let current = stores::log_options(&host, name, options, log.options.as_ref().clone())?;
            let own = options.filter(|_| config.behaviour_with(options).checks_log_options);
            if let Some((key, value)) = own.and_then(|own| own.conflict_with_log(&current)) {
                let text = format!(
                    "log {name:?} is already open with {key} = {value}: leave the option out, or close it first"
                );
                return Err(Error::new(Code::State, text));
            }
            log.handles.fetch_add(1, AcqRel);
            return Ok(log);
        }
        let merged = stores::log_options(&host, name, options, config.for_log(options)?)?;
        let is_client =
            stores::stays_in_memory(&host, log_id(name), &log_directory(name), node.services.replicas.prefers_disk());
        let opening = opening(node, name, &config, Some(&merged))?;
        check_order(&host, opening.options)?;
        let ownership = node.services.data_dir.share()?;
        let is_shared = store.is_none();
        let simulated = node.process().and_then(|process| process.directory(&format!("{}/", log_directory(name))));
        let home = match store {
            Some(_) if node.process().is_some() => return Err(not_simulated("a log with a custom store")),
            Some(store) => LogHome::Application(store),
            None if is_client || config.data_dir.is_empty() && simulated.is_none() => {
                LogHome::Memory(Arc::new(Memory::default()))
            }
            None => {
                let segments = ownership.open_log(&config.data_dir, name, merged.keep_bytes as u64, simulated)?;
                LogHome::Directory(segments.clone(), segments.files())
            }
        };
        let is_durable = matches!(home, LogHome::Directory(..));
        warn_if_ignored(node, name, options);
        *self.early.lock() = Some((log_id(name), LogWorker::default()));
        let _failed = Finally(|| *self.early.lock() = None);
        self.is_any.store(true, Release);
        let (session, storage) = open_log(&host, &opening, access, home)?;
        let log = Arc::new(OpenLog::new(session, storage, &merged, self.worker(node, is_shared, is_durable)?));
        self.list(node, &log);
        if let Some(own) = options {
            stores::expect_options(&host, &*log, own);
        }
        self.wake();
        Ok(log)
    }

    fn list(&self, node: &Shared, log: &Arc<OpenLog>) {
        let mut open = self.open.lock();
        open.insert(log.id(), log.clone());
        for delivery in self.early.lock().take().into_iter().flat_map(|(_, held)| held.take()) {
            node.tally.event_log_dropped.fetch_add(u64::from(!log.worker.push(delivery)), Relaxed);
        }
    }

    fn worker(&self, node: &Arc<Shared>, is_shared: bool, is_durable: bool) -> Result<Arc<LogWorker>> {
        let (pool, open) = (self.shared_workers(), self.listed());
        let load = |worker: &Arc<LogWorker>| open.iter().filter(|log| Arc::ptr_eq(&log.worker, worker)).count();
        let may_grow = is_durable && pool.len() < DISK_THREADS_MAX;
        let idlest = pool.into_iter().min_by_key(load).filter(|worker| is_shared && (!may_grow || load(worker) == 0));
        if let Some(worker) = idlest {
            return Ok(worker);
        }
        // A node stops when its last handle is dropped, and then the thread ends.
        let (own, mut held) = (node.clone(), Some((node.services.data_dir.share()?, Standby::hold())));
        let worker = Arc::<LogWorker>::default();
        let same = worker.clone();
        let turn = move |is_last| {
            // The messages first, so that the list has all their logs.
            let (host, arrived, mut open) = (Member(&own), same.take(), own.services.replicas.logs.all());
            open.retain(|log| Arc::ptr_eq(&log.worker, &same));
            open.iter().for_each(|log| log.begin_turn(&own));
            let next = logs::work_for(&host, &open, arrived);
            if is_last {
                // A program may end without closing its logs.
                logs::stop(&host, &open).into_iter().for_each(|error| own.services.data_dir.report_at_stop(error));
            }
            open.iter().for_each(|log| log.end_turn(is_last));
            held.take_if(|_| is_last);
            next
        };
        worker.thread.start("bruit-log", Box::new(turn)).map_err(|e| Error::io("cannot start a thread", &e))?;
        self.workers.lock().push((worker.clone(), is_shared));
        // A concurrent stop may have missed it.
        check_running(node).inspect_err(|_| worker.thread.stop())?;
        Ok(worker)
    }

    /// Closes one handle. The last one closes the log: `E_IO` if the positions of its readers are not stored.
    pub fn close(&self, node: &Arc<Shared>, log: &Arc<OpenLog>) -> Result<()> {
        let _opening = self.opening.lock();
        if log.handles.fetch_sub(1, AcqRel) > 1 {
            return Ok(());
        }
        closing::close(&Member(node), &Open::Log(log.clone()))
    }

    /// Waits until the logs whose home is `wanted` have stored their queued appends. Returns false if the deadline
    /// passes first. They get `catch_up`, or half of the time that is left, to catch up.
    pub fn await_appends(
        &self,
        node: &Shared,
        deadline: Option<Clock>,
        catch_up: Duration,
        wanted: fn(Home) -> bool,
    ) -> bool {
        let half = deadline.map_or(catch_up, |at| clock::until(at) / 2);
        let catch_up_by = clock::mono() + catch_up.min(half);
        let is_wanted = |log: &&Arc<OpenLog>| wanted(log.session(|session| session.home()));
        self.all().iter().filter(is_wanted).all(|log| log.await_appends(node, deadline, catch_up_by))
    }

    pub(super) fn unlist(&self, node: &Shared, log: &OpenLog) {
        self.open.lock().remove(&log.id());
        if log.lock(|log| log.session.is_deleted()) {
            log.worker.discard(log.id());
        }
        self.workers.lock().retain(|(worker, is_shared)| {
            if !is_shared && Arc::ptr_eq(worker, &log.worker) {
                worker.thread.stop();
            }
            *is_shared || !worker.thread.has_ended()
        });
        let (tally, counts) = (&node.tally, log.read(Log::counts));
        tally.event_log_in.fetch_add(counts.events_in, Relaxed);
        tally.event_log_dropped.fetch_add(counts.events_dropped, Relaxed);
        tally.event_log_messages_bad.fetch_add(counts.malformed, Relaxed);
        tally.event_log_pages.fetch_add(counts.pages, Relaxed);
        tally.event_log_gaps.fetch_add(counts.gaps, Relaxed);
        tally.event_log_mended.fetch_add(counts.mended, Relaxed);
        node.services.data_dir.close_log(log.name());
    }

    /// The consumer groups of the open logs, each with its log's name.
    pub fn group_metrics(&self) -> Vec<(String, GroupMetrics)> {
        let mut all = Vec::new();
        for log in self.all().iter().filter(|log| log.lock(|open| open.session.phase() == Phase::Open)) {
            let groups = log.read(|log| log.group_metrics(bruit_os::clock::wall()));
            all.extend(groups.into_iter().map(|group| (log.name().into(), group)));
        }
        all
    }

    /// Adds the counters of the listed logs.
    pub(super) fn count(&self, runtime: &mut RuntimeCounters) {
        (runtime.event_logs, runtime.event_logs_stalled) = (0, 0);
        for log in self.all() {
            log.lock(|open| {
                let (log, counts) = (open.log(), open.log().counts());
                if open.session.phase() != Phase::Lingering {
                    let (records, bytes) = log.size();
                    runtime.event_logs += 1;
                    runtime.event_logs_stalled += u64::from(log.order_stall.is_some());
                    runtime.event_log_records += records;
                    runtime.event_logs_behind += log.behind();
                    runtime.event_log_bytes += bytes;
                }
                runtime.event_log_in += counts.events_in;
                runtime.event_log_dropped += counts.events_dropped;
                runtime.event_log_messages_bad += counts.malformed;
                runtime.event_log_pages += counts.pages;
                runtime.event_log_gaps += counts.gaps;
                runtime.event_log_mended += counts.mended;
            });
        }
    }

    /// The workers write what is left.
    pub(super) fn stop(&self) {
        self.all().iter().for_each(|log| log.disconnect());
        self.workers.lock().iter().for_each(|(worker, _)| worker.thread.stop());
    }

    /// Waits for the workers. Returns whether they have ended before the deadline.
    pub(super) fn join(&self, deadline: Option<Clock>) -> bool {
        let workers = self.workers.lock().clone();
        workers.iter().all(|(worker, _)| worker.thread.join(deadline))
    }

    /// Waits only for the workers that serve bruit's own stores.
    pub(super) fn join_shared(&self, deadline: Clock) {
        self.shared_workers().iter().for_each(|worker| _ = worker.thread.join(Some(deadline)));
    }

    fn shared_workers(&self) -> Vec<Arc<LogWorker>> {
        self.workers.lock().iter().filter(|(_, is_shared)| *is_shared).map(|(worker, _)| worker.clone()).collect()
    }

    /// Runs under the engine's lock, and takes the messages for logs.
    #[inline]
    pub(super) fn note_turn(&self, node: &Shared, engine: &Engine, out: &mut Outbox) {
        if !self.is_any.load(Acquire) {
            return;
        }
        let (has_data, has_news) = (!out.data.is_empty(), has_new_members(engine, &self.version) || out.wake);
        if has_data {
            let (open, early) = (self.open.lock(), self.early.lock());
            let worker_of = |delivery: &Delivery| {
                let id = messages::collection(delivery.body.data())?;
                let early = early.as_ref().filter(|(opening, _)| *opening == id).map(|(_, held)| held);
                open.get(&id).map(|log| &*log.worker).or(early)
            };
            for delivery in out.data.extract_if(.., |delivery| worker_of(delivery).is_some()) {
                if !worker_of(&delivery).is_some_and(|worker| worker.push(delivery)) {
                    node.tally.event_log_dropped.fetch_add(1, Relaxed);
                }
            }
        }
        if has_data || has_news {
            let workers = self.workers.lock();
            workers.iter().filter(|(it, _)| has_news || it.has_messages()).for_each(|(it, _)| it.thread.wake());
        }
    }

    pub(super) fn wake(&self) {
        self.workers.lock().iter().for_each(|(worker, _)| worker.thread.wake());
    }
}
