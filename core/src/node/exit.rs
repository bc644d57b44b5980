//! Saves a node's writes when the program ends without `leave`: by calling `exit`, by returning from `main`, or by stopping
//! or dropping the node.

use std::mem::ManuallyDrop;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant as Clock};

use crossbeam_channel::bounded;

use super::Shared;
use super::replicas::{ExitMark, Member};
use crate::delivery::logging::level;
use crate::delivery::receive::receive;
use crate::net::handoff;
use crate::net::threads::Threads;
use crate::types::NodeState;
use bruit_os::allocator::Leaking;
use bruit_os::event_count::EventCount;
use bruit_os::fork::PerProcess;
use bruit_os::lock::Mutex;
use bruit_os::{process_exit, progress, spawn, standby};
use bruit_proto::engine::Engine;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::executor::exiting::{self, Unconfirmed};
use bruit_proto::executor::{self, Host, Open, OpenAt, SessionLock};
use bruit_proto::session::{Home, Replicated, Session};

/// The longest waits of a flush for other members, and of the exit for all flushes with their joins. Neither is derived.
const FOR_PEERS: Duration = Duration::from_secs(2);
const IN_ALL: Duration = Duration::from_secs(15);

/// How long queued idempotent appends and purges may wait for their log's catch-up. Chosen: it leaves time for a join and for peers.
const FOR_CATCH_UP: Duration = Duration::from_secs(3);

/// After an `exit` in a signal handler, a flush that waits this long for neither the disk nor other members is stuck. Chosen.
const STALL_MAX: Duration = Duration::from_secs(1);

/// Such an exit warns if a running replica has not confirmed the in-memory writes by then. Chosen: several round trips.
const WARN_AFTER: Duration = Duration::from_millis(600);

/// Nothing signals a failed join or a stall, so the exit checks this often.
const POLL: Duration = Duration::from_millis(20);

/// How long `stop` waits for other members, and at least for the log sink after a loss. Chosen: several round trips.
const AT_STOP: Duration = Duration::from_millis(200);

static REGISTRY: PerProcess<Registry> = PerProcess::new();

/// The nodes that one process has started, until their stop is complete.
#[derive(Default)]
struct Registry {
    nodes: Mutex<Vec<Weak<Shared>>>,
    /// The threads that the exit waits for.
    flushes: AtomicUsize,
    /// The same in [`before_exit_handlers`].
    early_flushes: AtomicUsize,
    finished: EventCount,
    /// A flush has found its node's data unlocked, and may wait for other members.
    awaits_peers: AtomicBool,
}

/// The collections and logs of a stopping node. Once it has stopped, they tell which writes no other member has confirmed.
#[derive(Default)]
pub struct LastReplicas {
    open: Vec<OpenAt<Member<'static>>>,
    expects_others: bool,
}

impl LastReplicas {
    pub fn add(&mut self, node: &Arc<Shared>) {
        if node.is_replicating() || node.state() == NodeState::Left {
            self.open.extend(executor::all(&Member(node)));
            self.expects_others |= node.expects_others();
        }
    }

    pub fn check_copied(self) -> Result<()> {
        let lost = exiting::unconfirmed(&self.open).into_iter().find(|it| it.has_met_others || self.expects_others);
        lost.map_or(Ok(()), |writes| Err(Error::new(Code::Timeout, format!("the node has stopped; {}", writes.text))))
    }
}

impl Shared {
    pub(super) fn register_for_exit(self: &Arc<Self>) {
        let mut nodes = REGISTRY.find_or_create().nodes.lock();
        nodes.retain(|node| node.strong_count() > 0);
        nodes.push(Arc::downgrade(self));
        process_exit::set_hook(at_exit);
    }

    pub(super) fn unregister_for_exit(&self) {
        if let Some(registry) = REGISTRY.find() {
            registry.nodes.lock().retain(|node| !std::ptr::eq(node.as_ptr(), self));
        }
    }

    /// Waits until another replica has this node's writes, and warns of those that a stop may still lose. A node that is local to
    /// `main` needs this, because it stops before the process exits.
    pub fn await_copies(self: &Arc<Self>) {
        self.flush_and_warn(None, |member| {
            await_join(member);
            exiting::before_free(member, FOR_PEERS)
        });
    }

    /// The same for in-memory writes alone, in at most half of the time until the deadline.
    pub fn await_copies_briefly(self: &Arc<Self>, deadline: Option<Clock>) {
        let timeout = deadline.map_or(AT_STOP, |at| AT_STOP.min(at.saturating_duration_since(Clock::now()) / 2));
        self.flush_and_warn(deadline, |member| exiting::before_stop(member, timeout));
    }

    fn flush_and_warn(self: &Arc<Self>, deadline: Option<Clock>, flush: impl FnOnce(&Member<'_>) -> Vec<Unconfirmed>) {
        if self.is_forked() || !self.is_replicating() || self.delivery.callbacks.inside() {
            return;
        }
        self.services.replicas.logs.await_appends(self, deadline, FOR_CATCH_UP, |_| true);
        let unconfirmed = flush(&Member(self));
        for writes in &unconfirmed {
            let is_single = !writes.has_met_others && !self.expects_others();
            self.log(if is_single { level::INFO } else { level::WARNING }, "bruit::node", || writes.text.clone());
        }
        if !unconfirmed.is_empty() {
            // The wait takes half of the time that is left. A short timeout must not discard the only report of a loss.
            self.await_warnings(deadline.map(|at| at.max(Clock::now() + AT_STOP * 2)));
        }
    }

    pub fn is_replicating(&self) -> bool {
        matches!(self.state(), NodeState::Running | NodeState::Leaving)
    }

    /// A node without seeds and without other members is alone by intent, and expects no copy of its writes.
    fn expects_others(self: &Arc<Self>) -> bool {
        Member(self).peek(|engine| engine.alone_since().is_none()) == Some(true)
    }

    /// Sends the in-memory writes, and warns if that stalls or misses some. Any lock may be stuck, so the flush gets a thread of its own.
    fn flush_early(self: &Arc<Self>) {
        let (node, (tx, rx)) = (ManuallyDrop::new(self.clone()), bounded(1));
        let flush = move || {
            exiting::before_stop(&Member(&node), WARN_AFTER * 5 / 4);
            let _ = tx.send(());
        };
        let deadline = Clock::now() + WARN_AFTER;
        let has_ended = spawn::spawn("bruit-exit", flush).is_ok() && receive(&rx, Some(deadline)).is_ok();
        if !has_ended || self.services.replicas.has_stuck_in_memory() {
            let text = "exit in a signal handler keeps this node from sending its last writes, and unconfirmed ones may be lost; \
                        set a flag in the handler, and exit from the main loop";
            self.log(level::WARNING, "bruit::node", || text.into());
            self.await_warnings(None);
        }
    }

    fn flush_at_exit(self: &Arc<Self>, catch_up: Duration, awaits_peers: &AtomicBool) {
        let for_peers = match self.state() {
            NodeState::Running | NodeState::Leaving => FOR_PEERS,
            NodeState::Left => Duration::ZERO,
            // A released node flushes in the background.
            NodeState::Stopped => return self.services.replicas.await_last_flushes(Clock::now() + IN_ALL),
            NodeState::New | NodeState::Failed => return,
        };
        self.delivery.callbacks.close();
        self.services.replicas.logs.await_appends(self, None, catch_up, |home| home != Home::Application);
        await_join(&Member(self));
        executor::all(&Member(self)).iter().for_each(|one| one.session(|_| ()));
        Member(self).peek(|_| awaits_peers.store(true, SeqCst));
        exiting::flush(&Member(self), for_peers);
    }
}

/// Waits for the first join, if in-memory writes depend on it. It takes seconds after a predecessor has ended without `leave`,
/// because the seed first probes the name's holder.
fn await_join(member: &Member<'_>) {
    let until = Clock::now() + member.0.config.lock().joiner_patience();
    let is_at_stake = |session: &mut Session<dyn Replicated>| session.home() == Home::Memory && session.has_written();
    if executor::all(member).iter().any(|open| open.session(is_at_stake)) {
        let is_joining = |engine: &mut Engine| engine.is_staying() && engine.live() == 1 && !engine.has_first_view();
        while !member.wait(POLL, || member.peek(is_joining) != Some(true)) && Clock::now() < until {
            progress::during(|| ());
        }
    }
}

/// Prepares a teardown in a signal handler, which needs the event loop and the [`standby`] thread. It does not allocate.
#[doc(hidden)]
pub fn summon_standby() {
    let Some(registry) = REGISTRY.find() else { return };
    registry.release_event_loop();
    if !standby::is_held() {
        let deadline = Clock::now() + STALL_MAX / 2;
        standby::summon(deadline, || registry.for_each_runtime(deadline, |threads| threads.wake_driver()));
    }
}

/// Begins an `exit` in a signal handler, before the program's exit handlers can destroy its log sink. It does not allocate.
#[doc(hidden)]
pub fn before_exit_handlers() {
    let Some(registry) = REGISTRY.find().filter(|_| standby::is_held()) else { return };
    let _leaking = Leaking::begin();
    registry.release_event_loop();
    registry.early_flushes.fetch_add(1, SeqCst);
    if standby::spawn((start_early_flushes, 0), Clock::now() + STALL_MAX) {
        registry.finished.wait(Some(WARN_AFTER + STALL_MAX * 2), || registry.early_flushes.load(SeqCst) == 0);
    }
}

fn start_early_flushes(_: usize) {
    let registry = REGISTRY.find_or_create();
    for node in registry.nodes().filter(|node| node.state() == NodeState::Running) {
        registry.start(&registry.early_flushes, move || node.flush_early());
    }
    registry.finish(&registry.early_flushes);
}

/// The hook at `exit`, which may have been called in a callback, or in a signal handler whose thread holds one of bruit's locks or the
/// allocator's. So other threads flush, and this one only waits for them.
fn at_exit() {
    let is_in_handler = standby::may_be_in_signal_handler();
    let Some(registry) = REGISTRY.find().filter(|_| !is_in_handler || standby::is_held()) else { return };
    std::mem::forget(is_in_handler.then(Leaking::begin));
    registry.release_event_loop();
    let until = Clock::now() + IN_ALL;
    registry.flushes.fetch_add(1, SeqCst);
    if !standby::spawn((start_flushes, is_in_handler.into()), until) {
        return;
    }
    // Counted in polls, so that a pause of the whole process is no stall.
    let (mut disk, mut stalled) = (progress::Observer::default(), Duration::ZERO);
    while !registry.finished.wait(Some(POLL), || registry.flushes.load(SeqCst) == 0) && Clock::now() < until {
        stalled = if disk.has_seen_any() { Duration::ZERO } else { stalled + POLL };
        if is_in_handler && stalled >= STALL_MAX + FOR_PEERS * registry.awaits_peers.load(SeqCst).into() {
            return;
        }
    }
}

fn start_flushes(is_in_handler: usize) {
    let registry = REGISTRY.find_or_create();
    let catch_up = if is_in_handler == 0 { FOR_CATCH_UP } else { STALL_MAX * 3 / 4 };
    for node in registry.nodes() {
        if is_in_handler != 0 {
            let node = node.clone();
            registry.start(&registry.flushes, move || store_separately(&node, registry));
        }
        registry.start(&registry.flushes, move || node.flush_at_exit(catch_up, &registry.awaits_peers));
    }
    registry.finish(&registry.flushes);
}

/// A collection that the exiting thread has locked must not keep the others from being stored.
fn store_separately(node: &ManuallyDrop<Arc<Shared>>, registry: &'static Registry) {
    node.delivery.callbacks.close();
    for one in executor::all(&Member(node)) {
        let node = node.clone();
        registry.start(&registry.flushes, move || {
            let mark = if let Open::Collection(collection) = &one { ExitMark::set(collection) } else { None };
            exiting::store_at_once(&Member(&node), &one, || drop(mark));
        });
    }
}

impl Registry {
    /// A signal may have interrupted this thread while it ran an event loop.
    fn release_event_loop(&self) {
        if handoff::is_guest() {
            let deadline = Clock::now() + STALL_MAX / 4;
            self.for_each_runtime(deadline, |threads| threads.handoff.evict_this_thread(deadline));
        }
    }

    /// Returns false if there is none. It neither allocates nor waits for a lock beyond the deadline.
    fn for_each_runtime(&self, deadline: Clock, f: impl Fn(&Threads<Shared>)) -> bool {
        let visit = |node: &Weak<Shared>| {
            let node = ManuallyDrop::new(node.upgrade()?);
            node.control.lock_until(deadline)?.threads.as_deref().map(&f)
        };
        self.nodes.lock_until(deadline).is_some_and(|nodes| nodes.iter().filter_map(visit).count() > 0)
    }

    /// Dropping the last reference would run the application's destructors, whose data may be gone by now.
    fn nodes(&self) -> impl Iterator<Item = ManuallyDrop<Arc<Shared>>> {
        let nodes = self.nodes.lock().clone();
        nodes.into_iter().filter_map(|node| node.upgrade().map(ManuallyDrop::new))
    }

    /// Without a thread, the exit is like a crash.
    fn start(&'static self, running: &'static AtomicUsize, flush: impl FnOnce() + Send + 'static) {
        running.fetch_add(1, SeqCst);
        let run = move || {
            flush();
            self.finish(running);
        };
        spawn::spawn("bruit-exit", run).map_or_else(|_| self.finish(running), drop);
    }

    fn finish(&self, running: &AtomicUsize) {
        running.fetch_sub(1, SeqCst);
        self.finished.advance();
    }
}
