//! The hook at `exit`, which flushes the running nodes of the process, also when it is called in a signal handler.

use std::mem::ManuallyDrop;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant as Clock};

use super::Shared;
use super::services::Flush;
use crate::net::handoff;
use crate::net::threads::Threads;
use crate::types::NodeState;
use bruit_os::allocator::Leaking;
use bruit_os::event_count::EventCount;
use bruit_os::fork::PerProcess;
use bruit_os::lock::Mutex;
use bruit_os::{process_exit, progress, spawn, standby};

/// The longest waits of a flush for other members, and of the exit for all flushes with their joins. Neither is
/// derived.
pub(super) const FOR_PEERS: Duration = Duration::from_secs(2);
pub(super) const IN_ALL: Duration = Duration::from_secs(15);

/// How long queued idempotent appends and purges may wait for their log's catch-up. Chosen: it leaves time for a join
/// and for peers.
pub(super) const FOR_CATCH_UP: Duration = Duration::from_secs(3);

/// After an `exit` in a signal handler, a flush that waits this long for neither the disk nor other members is stuck.
/// Chosen.
const STALL_MAX: Duration = Duration::from_secs(1);

/// Such an exit warns if a running replica has not confirmed the in-memory writes by then. Chosen: several round trips.
pub(super) const WARN_AFTER: Duration = Duration::from_millis(600);

/// Nothing signals a failed join or a stall, so the exit checks this often.
pub(super) const POLL: Duration = Duration::from_millis(20);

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

    pub fn is_replicating(&self) -> bool {
        matches!(self.state(), NodeState::Running | NodeState::Leaving)
    }
}

/// Prepares a teardown in a signal handler, which needs the event loop and the [`standby`] thread. It does not
/// allocate.
#[doc(hidden)]
pub fn summon_standby() {
    let Some(registry) = REGISTRY.find() else { return };
    registry.release_event_loop();
    if !standby::is_held() {
        let deadline = Clock::now() + STALL_MAX / 2;
        standby::summon(deadline, || registry.for_each_runtime(deadline, |threads| threads.wake_driver()));
    }
}

/// Begins an `exit` in a signal handler, before the program's exit handlers can destroy its log sink. It does not
/// allocate.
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
        registry.start(&registry.early_flushes, move || node.flush(Flush::BeforeExitHandlers));
    }
    registry.finish(&registry.early_flushes);
}

/// The hook at `exit`, which may have been called in a callback, or in a signal handler whose thread holds one of
/// bruit's locks or the allocator's. So other threads flush, and this one only waits for them.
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
            registry.start(&registry.flushes, move || {
                node.delivery.callbacks.close();
                node.flush(Flush::Separately(&|store| registry.start(&registry.flushes, store)));
            });
        }
        registry.start(&registry.flushes, move || {
            if node.is_replicating() || node.state() == NodeState::Left {
                node.delivery.callbacks.close();
            }
            node.flush(Flush::Exit { catch_up, on_unlocked: &|| registry.awaits_peers.store(true, SeqCst) });
        });
    }
    registry.finish(&registry.flushes);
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
