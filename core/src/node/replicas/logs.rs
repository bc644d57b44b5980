//! The list of open logs, and the thread that runs their worker.
//!
//! That thread may wait for the disk, which the I/O driver and the dispatcher never do.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::*};
use std::thread::JoinHandle;
use std::time::Instant as Clock;

use super::collections::has_new_members;
use super::{Member, OpenLog, check_opening, opening};
use crate::files::data_dir::{Ownership, warn_if_ignored};
use crate::node::Shared;
use crate::stats::RuntimeCounters;
use bruit_os::lock::{Condvar, Mutex};
use bruit_os::{clock, spawn};
use bruit_proto::config::Config;
use bruit_proto::crdt::messages::{self, CollectionId};
use bruit_proto::engine::Engine;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::executor::logs::{self, LogLock};
use bruit_proto::executor::opening::{LogHome, check_order, log_id, open_log};
use bruit_proto::executor::{Open, SessionLock, closing};
use bruit_proto::log::access::Access;
use bruit_proto::log::replica::Log;
use bruit_proto::log::store::Store;
use bruit_proto::message::Delivery;
use bruit_proto::outbox::Outbox;
use bruit_proto::session::Phase;
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::Instant;
use bruit_store::memory::Memory;

/// How many bytes of messages may wait for the thread. Further ones are dropped, and the log fetches their events later.
const ARRIVED_MAX: usize = 32 << 20;

#[derive(Default)]
pub(crate) struct Logs {
    open: Mutex<SortedMap<CollectionId, Arc<OpenLog>>>,
    /// Held while a log is opened or closed, because the engine is called in between.
    pub(super) opening: Mutex<()>,
    is_any: AtomicBool,
    work: Mutex<Work>,
    changed: Condvar,
    /// The last [`Engine::replicas_version`] for which the thread was woken.
    version: AtomicU64,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Default)]
struct Work {
    arrived: Vec<Delivery>,
    arrived_bytes: usize,
    is_wanted: bool,
    /// The node is stopping: the thread does the rest, and ends.
    is_last: bool,
    has_ended: bool,
}

impl Logs {
    pub(super) fn all(&self) -> Vec<Arc<OpenLog>> {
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
        closing::make_way(&host, log_id(name), &self.all().into_iter().map(Open::Log).collect::<Vec<_>>());
        if let Some(log) = self.all().into_iter().find(|log| log.name() == name) {
            if !access.is_empty() && log.read(|log| log.access() != Some(&access)) {
                let text = format!(
                    "log {name:?} is already open with other rules for its topics: pass the same rules; nothing changed"
                );
                return Err(Error::new(Code::State, text));
            }
            log.handles.fetch_add(1, AcqRel);
            return Ok(log);
        }
        let config = node.config.lock().clone();
        let merged = config.for_log(options)?;
        let opening = opening(node, name, &config, Some(&merged))?;
        check_order(&host, opening.options)?;
        let ownership = node.services.data_dir.share()?;
        let home = match store {
            Some(store) => LogHome::Application(store),
            None if config.data_dir.is_empty() => LogHome::Memory(Arc::new(Memory::default())),
            None => {
                let segments = ownership.open_log(&config.data_dir, name, merged.keep_bytes as u64)?;
                LogHome::Directory(segments.clone(), segments.files())
            }
        };
        warn_if_ignored(node, name, options);
        let (session, storage) = open_log(&host, &opening, access, home)?;
        let log = Arc::new(OpenLog::new(session, storage));
        self.open.lock().insert(log.id(), log.clone());
        self.is_any.store(true, Release);
        self.start_thread(node)?;
        self.wake();
        Ok(log)
    }

    fn start_thread(&self, node: &Arc<Shared>) -> Result<()> {
        let mut thread = self.thread.lock();
        if thread.is_none() {
            // A node stops when its last handle is dropped, and then the thread ends.
            let (node, ownership) = (node.clone(), node.services.data_dir.share()?);
            let started = spawn::spawn("bruit-log", move || node.services.replicas.logs.run(&node, ownership));
            *thread = Some(started.map_err(|e| Error::io("cannot start a thread", &e))?);
        }
        Ok(())
    }

    /// Closes one handle. The last one closes the log: `E_IO` if the positions of its readers are not stored.
    pub fn close(&self, node: &Arc<Shared>, log: &Arc<OpenLog>) -> Result<()> {
        let _opening = self.opening.lock();
        if log.handles.fetch_sub(1, AcqRel) > 1 {
            return Ok(());
        }
        closing::close(&Member(node), &Open::Log(log.clone()))
    }

    pub(super) fn unlist(&self, node: &Shared, log: &OpenLog) {
        self.open.lock().remove(&log.id());
        let (tally, counts) = (&node.tally, log.read(Log::counts));
        tally.event_log_in.fetch_add(counts.events_in, Relaxed);
        tally.event_log_dropped.fetch_add(counts.events_dropped, Relaxed);
        tally.event_log_messages_bad.fetch_add(counts.malformed, Relaxed);
        tally.event_log_pages.fetch_add(counts.pages, Relaxed);
        tally.event_log_gaps.fetch_add(counts.gaps, Relaxed);
        tally.event_log_mended.fetch_add(counts.mended, Relaxed);
        node.services.data_dir.close_log(log.name());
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
                    runtime.event_logs_stalled += u64::from(log.is_order_stalled);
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

    /// The thread writes what is left.
    pub(super) fn stop(&self) {
        self.all().iter().for_each(|log| log.disconnect());
        let mut work = self.work.lock();
        if !work.has_ended && self.thread.lock().is_some() {
            work.is_last = true;
            self.changed.notify_all();
        }
    }

    /// Waits for the thread. Returns whether it has ended before the deadline.
    pub(super) fn join(&self, deadline: Option<Clock>) -> bool {
        let has_thread = self.thread.lock().is_some();
        let mut work = self.work.lock();
        while has_thread && !work.has_ended {
            match deadline {
                None => self.changed.wait(&mut work),
                Some(at) if self.changed.wait_until(&mut work, at).timed_out() => return work.has_ended,
                Some(_) => {}
            }
        }
        drop(work);
        let thread = self.thread.lock().take();
        thread.is_none_or(|thread| thread.join().is_ok())
    }

    // --- the thread ---

    /// Runs under the engine's lock, and takes the messages for logs.
    #[inline]
    pub(super) fn note_turn(&self, node: &Shared, engine: &Engine, out: &mut Outbox) {
        if !self.is_any.load(Acquire) {
            return;
        }
        let mut work = self.work.lock();
        if !out.data.is_empty() {
            let open = self.open.lock();
            let is_ours = |delivery: &mut Delivery| {
                messages::collection(delivery.body.data()).is_some_and(|id| open.contains_key(&id))
            };
            for delivery in out.data.extract_if(.., is_ours) {
                if work.arrived_bytes < ARRIVED_MAX {
                    work.arrived_bytes += delivery.body.len();
                    work.arrived.push(delivery);
                } else {
                    node.tally.event_log_dropped.fetch_add(1, Relaxed);
                }
            }
        }
        if !work.is_wanted && (has_new_members(engine, &self.version) || !work.arrived.is_empty() || out.wake) {
            work.is_wanted = true;
            self.changed.notify_all();
        }
    }

    pub(super) fn wake(&self) {
        let mut work = self.work.lock();
        if !std::mem::replace(&mut work.is_wanted, true) {
            self.changed.notify_all();
        }
    }

    fn run(&self, node: &Arc<Shared>, ownership: Arc<Ownership>) {
        let (host, mut next, mut is_last) = (Member(node), None, false);
        while !is_last {
            let arrived;
            (arrived, is_last) = self.await_work(next);
            next = logs::work(&host, arrived);
        }
        // A program may end without closing its logs.
        logs::stop(&host).into_iter().for_each(|error| node.services.data_dir.report_at_stop(error));
        drop(ownership);
        self.work.lock().has_ended = true;
        self.changed.notify_all();
    }

    fn await_work(&self, until: Option<Instant>) -> (Vec<Delivery>, bool) {
        let mut work = self.work.lock();
        while !work.is_wanted && !work.is_last {
            match until.map(|at| at.since(clock::mono())) {
                None => self.changed.wait(&mut work),
                Some(left) if left.is_zero() || self.changed.wait_until(&mut work, Clock::now() + left).timed_out() => {
                    break;
                }
                Some(_) => {}
            }
        }
        (work.is_wanted, work.arrived_bytes) = (false, 0);
        (std::mem::take(&mut work.arrived), work.is_last)
    }
}
