//! The runtime's side of collections and logs: the locks, threads and wake-ups around the [`executor`], which makes all
//! decisions.
//!
//! | file | |
//! |---|---|
//! | `collections`, `open_collection` | the list of collections and their worker; one collection's lock and watches |
//! | `agenda`, `gate` | which collections the worker must visit, and which it must not |
//! | `changes`, `edits` | the history from which watches resume |
//! | `flusher`, `exit_mark` | the threads that write their journals; the trace of a last flush that has not ended |
//! | `keeper` | a store's catalog, and its handles of everything in it |
//! | `last_writes` | the flush of a node that ends without a leave |
//! | `logs`, `open_log` | the list of logs and their thread; one log's lock, readers and blocked appends |
//! | `waiters` | the callers that wait for acknowledgements and exchanges |
//!
//! Order of locks: the engine's lock and a session's lock are never held together, and storage runs without either.

mod agenda;
mod changes;
mod collections;
mod edits;
mod exit_mark;
mod flusher;
mod gate;
mod keeper;
pub(crate) mod last_writes;
mod log_worker;
mod logs;
mod open_collection;
mod open_log;
mod waiters;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::*};
use std::time::Instant as Clock;

use self::collections::Collections;
use self::exit_mark::ExitMark;
use self::logs::Logs;
use super::{Live, Shared};
use crate::delivery::logging::level;
use crate::stats::RuntimeCounters;
use crate::types::NodeState;
use bruit_os::event_count::EventCount;
use bruit_os::lock::Mutex;
use bruit_os::standby::{self, Standby};
use bruit_os::{clock, spawn};
use bruit_proto::Config;
use bruit_proto::config::open_list::{self, Opened};
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::engine::Engine;
use bruit_proto::error::Result;
use bruit_proto::executor::closing::{self, HandOvers};
use bruit_proto::executor::opening::{Opening, Tuning, check_name};
use bruit_proto::executor::{self, Counter, Host, Open, SessionLock, Wake};
use bruit_proto::outbox::Outbox;
use bruit_proto::session::{Home, Phase, Report, Severity};
use bruit_proto::time::{Duration, Now};
use bruit_proto::view::{Event, EventKind};

/// The most threads that store a node's logs, and the most for its collections. They start as data is opened. Not
/// derived: a disk overlaps about this many fsyncs.
const DISK_THREADS_MAX: usize = 8;

pub(crate) use self::edits::{Reading, Step};
pub(crate) use self::keeper::Keeper;
pub use self::open_collection::Position;
pub(crate) use self::open_collection::{BEGINNING, OpenCollection};
pub(crate) use self::open_log::OpenLog;
pub use self::open_log::StoredFn;
pub(crate) use self::waiters::{Caller, Handle as OpenHandle, HandleId};

/// An open collection or log.
type Replicated = Open<Arc<OpenCollection>, Arc<OpenLog>>;

#[derive(Default)]
pub(crate) struct Replicas {
    pub collections: Collections,
    pub logs: Logs,
    pub hand_overs: HandOvers,
    pub keeper: Keeper,
    /// The first loss that makes `leave` fail.
    loss: Mutex<Option<String>>,
    /// Advances when sessions have worked, when one is removed, and when the node's state changes.
    progress: EventCount,
    has_reaper: AtomicBool,
    prefers_disk: AtomicBool,
    /// Held from the first opening until the stop.
    standby: Mutex<Option<Standby>>,
}

/// A node as the executor sees it.
#[derive(Clone, Copy)]
pub(crate) struct Member<'a>(pub &'a Arc<Shared>);

impl Replicas {
    /// Runs under the engine's lock in each turn, and takes the messages for collections and logs. Returns whether the
    /// caller must run [`Collections::work`] after the lock.
    #[inline]
    pub fn note_turn(&self, node: &Shared, live: &Live, out: &mut Outbox) -> bool {
        self.logs.note_turn(node, &live.engine, out);
        self.collections.note_turn(&live.engine, out) | self.keeper.note_turn(&live.engine)
    }

    /// Returns whether this node has written to a collection or log that it keeps only in memory, or has parked one.
    pub fn has_volatile_writes(&self, node: &Arc<Shared>) -> bool {
        let is_volatile = |open: &Replicated| {
            open.session(|session| session.home() == Home::Memory && session.has_written() || session.is_parked())
        };
        let has_progress = |log: &Arc<OpenLog>| {
            log.read(|log| log.groups.has_contributed) && log.session(|session| session.home() == Home::Memory)
        };
        executor::all(&Member(node)).iter().any(is_volatile) || self.logs.all().iter().any(has_progress)
    }

    /// Whether it has written or consumed anything, or has a copy in memory. Other members would wait even for an empty
    /// one.
    pub fn has_data_to_hand_over(&self, node: &Arc<Shared>) -> bool {
        let has_company = node.peek(|live| live.engine.live() > 1) == Some(true);
        let has_data = |open: &Replicated| {
            open.session(|it| it.has_written() || it.home() == Home::Memory && (has_company || it.replica.has_data()))
        };
        executor::all(&Member(node)).iter().any(has_data)
            || self.logs.all().iter().any(|log| log.read(|log| log.groups.has_contributed))
    }

    /// Whether a thread that has called `exit` holds the lock of a collection or log that has no files.
    pub fn has_stuck_in_memory(&self) -> bool {
        self.collections.has_stuck_in_memory() || self.logs.has_stuck_in_memory()
    }

    /// Opens what the option `open` names. Nothing closes these handles.
    pub fn open_configured(&self, node: &Arc<Shared>) -> Result<()> {
        let config = node.config.lock().clone();
        open_list::items(&config).try_for_each(|(kind, name)| {
            let mut options = Config::new();
            (options.collection_bytes, options.collection_own_bytes) =
                (config.collection_bytes, config.collection_own_bytes);
            let kind = match kind {
                Opened::Log => return self.logs.open(node, name, Default::default(), None, None).map(drop),
                Opened::Map => Kind::Map,
                Opened::Set => Kind::Set,
                Opened::Text => Kind::Text,
                Opened::Counter(window) => {
                    options.window = window;
                    Kind::Counter
                }
            };
            self.collections.open(node, kind, name, Some(&options)).map(drop)
        })
    }

    pub fn prefer_disk(&self) {
        self.prefers_disk.store(true, SeqCst);
    }

    fn prefers_disk(&self) -> bool {
        self.prefers_disk.load(SeqCst)
    }

    pub fn on_state_change(&self) {
        self.progress.advance();
    }

    pub fn is_open(&self, id: CollectionId) -> bool {
        self.collections.is_open(id) || self.logs.all().iter().any(|log| log.id() == id)
    }

    pub fn count(&self, node: &Arc<Shared>, runtime: &mut RuntimeCounters) {
        self.collections.count(runtime);
        self.logs.count(runtime);
        for open in executor::all(&Member(node)) {
            open.session(|session| {
                let replicas = &session.acks().replicas;
                if session.phase() != Phase::Lingering {
                    runtime.replica_sets_unknown += u64::from(replicas.others().is_none());
                    runtime.replicas_missing += replicas.missing().len() as u64;
                }
            });
        }
    }

    // --- leaving and stopping ---

    /// See [`HandOvers::hold_leave`].
    pub fn hold_leave(&self, engine: &mut Engine) {
        self.hand_overs.hold_leave(engine);
    }

    /// No acknowledgement reaches a node that has left.
    pub fn cancel_waits(&self) {
        self.collections.all().iter().for_each(|collection| collection.waiters.clear());
        self.logs.all().iter().for_each(|log| log.waiters.clear());
    }

    /// Why a leave has failed, if writes are the reason.
    pub fn lost_writes(&self, node: &Arc<Shared>) -> Option<String> {
        node.peek(|live| live.engine.has_lost_writes()).filter(|&has| has)?;
        let loss = self.loss.lock().clone();
        let loss = loss.as_deref().unwrap_or("no replica confirmed its last writes in time; allow a longer timeout");
        Some(format!("the node has left, but {loss}"))
    }

    /// Ends all watches and waits. The last flushes run in the background.
    pub fn stop(&self, node: &Arc<Shared>) {
        self.collections.stop(node);
        self.logs.stop();
        self.standby.lock().take();
    }

    /// Waits for the last flushes. Returns whether they have ended by the deadline.
    pub fn join(&self, deadline: Option<Clock>) -> bool {
        self.collections.join(deadline) && self.logs.join(deadline)
    }

    /// Like [`Replicas::join`], for a process that exits. It skips the application's own stores, which may never
    /// return.
    pub fn await_last_flushes(&self, deadline: Clock) {
        self.collections.join(Some(deadline));
        self.logs.join_shared(deadline);
    }

    /// The thread that parks collections, removes lingering sessions and runs the keeper. It ends when nothing is left, or when the node
    /// leaves or stops.
    fn run_reaper(&self, node: &Arc<Shared>) {
        let host = Member(node);
        self.progress.wait(None, || {
            if node.state() != NodeState::Running {
                return true;
            }
            self.collections.park_requested(node);
            self.keeper.work(node);
            let Some(finished) = closing::finished(&host) else {
                let has_chores = || self.keeper.has_chores.load(SeqCst);
                if has_chores() {
                    return false;
                }
                self.has_reaper.store(false, SeqCst);
                // A close may have counted on this thread just now.
                if closing::finished(&host).is_none() && !self.collections.has_requests() && !has_chores() {
                    return true;
                }
                self.progress.advance();
                return self.has_reaper.swap(true, SeqCst);
            };
            for closed in &finished {
                let _opening = match closed {
                    Open::Collection(_) => self.collections.opening.lock(),
                    Open::Log(_) => self.logs.opening.lock(),
                };
                if node.state() == NodeState::Running {
                    closing::reap(&host, closed);
                }
            }
            false
        });
    }
}

impl Host for Member<'_> {
    type Collection = Arc<OpenCollection>;
    type Log = Arc<OpenLog>;

    fn collections(&self) -> Vec<Arc<OpenCollection>> {
        self.0.services.replicas.collections.all()
    }

    fn logs(&self) -> Vec<Arc<OpenLog>> {
        self.0.services.replicas.logs.all()
    }

    fn unlist(&self, open: &Replicated) {
        match open {
            Open::Collection(collection) => self.0.services.replicas.collections.unlist(self.0, collection),
            Open::Log(log) => self.0.services.replicas.logs.unlist(self.0, log),
        }
    }

    fn hand_overs(&self) -> &HandOvers {
        &self.0.services.replicas.hand_overs
    }

    fn now(&self) -> Now {
        clock::now()
    }

    fn precise_now(&self) -> Now {
        clock::precise()
    }

    fn is_in_cluster(&self) -> bool {
        matches!(self.0.state(), NodeState::Running | NodeState::Leaving)
    }

    fn call<T>(&self, turn: impl FnOnce(&mut Engine, Now, &mut Outbox) -> T) -> Result<T> {
        self.0.call(|live, out, now| turn(&mut live.engine, now, out))
    }

    fn peek<T>(&self, look: impl FnOnce(&mut Engine) -> T) -> Option<T> {
        self.0.peek(|live| look(&mut live.engine))
    }

    fn without_signals<T>(&self, step: impl FnOnce() -> T) -> T {
        standby::without_signals(step)
    }

    fn wake(&self, wake: Wake) {
        let Replicas { collections, logs, progress, .. } = &self.0.services.replicas;
        match wake {
            Wake::CollectionTimer => collections.rearm(self.0),
            Wake::Collections => {
                collections.defer();
                self.0.poke_driver();
            }
            Wake::CollectionsAfterInput => collections.defer(),
            Wake::Logs => logs.wake(),
            Wake::Waiters => progress.advance(),
        }
    }

    fn wait(&self, timeout: Duration, is_done: impl FnMut() -> bool) -> bool {
        self.0.services.replicas.progress.wait(Some(timeout), is_done)
    }

    fn start_reaper(&self) -> bool {
        let Replicas { has_reaper, progress, .. } = &self.0.services.replicas;
        if has_reaper.swap(true, SeqCst) {
            progress.advance();
            return true;
        }
        let node = self.0.clone();
        let is_started = spawn::spawn("bruit-close", move || node.services.replicas.run_reaper(&node)).is_ok();
        if !is_started {
            has_reaper.store(false, SeqCst);
        }
        is_started
    }

    fn warn(&self, text: String) {
        self.0.warn(text);
    }

    fn report(&self, Report { text, severity, is_loss }: Report) {
        let node = self.0;
        if is_loss {
            node.services.replicas.loss.lock().get_or_insert_with(|| text.clone());
        }
        let level = match severity {
            // Every program that runs a single node ends this way, and its standard error should stay empty.
            Severity::Alone if node.config.lock().seeds.is_empty() => level::INFO,
            Severity::Alone | Severity::Warning => level::WARNING,

            Severity::Error => level::ERROR,
        };
        node.emit(&Event::new(EventKind::Warning, node.version.load(Acquire)).text(text.as_str()));
        node.log(level, "bruit::node", || text);
    }

    fn count(&self, counter: Counter, by: u64) {
        let tally = &self.0.tally;
        let counter = match counter {
            Counter::DamagedJournals => &tally.collection_files_damaged,
            Counter::FailedHandOvers => &tally.hand_overs_failed,
            Counter::IncompleteCatchUps => &tally.catch_ups_incomplete,
            Counter::JournalErrors => &tally.collection_disk_errors,
            Counter::MissedEvents => &tally.event_log_missed,
            Counter::RolledBackRecords => &tally.event_log_rolled_back,
        };
        counter.fetch_add(by, Relaxed);
    }
}

/// Fails unless the node is running.
#[inline]
pub(crate) fn check_running(node: &Shared) -> Result<()> {
    node.check()?;
    if node.state() == NodeState::Running { Ok(()) } else { Err(node.state_error()) }
}

/// `what`: "collection" or "log".
fn check_opening(node: &Arc<Shared>, what: &str, name: &str) -> Result<()> {
    node.check()?;
    node.optional.require(&format!("{what}s"))?;
    check_name(what, name)?;
    let mut standby = node.services.replicas.standby.lock();
    check_running(node)?;
    standby.get_or_insert_with(Standby::hold);
    drop(standby);
    node.mark_process();
    Ok(())
}

fn opening<'a>(node: &Shared, name: &'a str, config: &'a Config, options: Option<&'a Config>) -> Result<Opening<'a>> {
    let random = || bruit_os::random::random().map(u64::from_le_bytes);
    let (options, random) = (options.unwrap_or(config), [random()?, random()?, random()?]);
    Ok(Opening {
        name,
        member: node.name(),
        config,
        options,
        random,
        clock_offset: clock::wall_offset(),
        tuning: Tuning::default(),
    })
}

#[cfg(test)]
mod tests;
