//! Saves a node's writes when the program ends without `leave`: by calling `exit`, by returning from `main`, or by stopping
//! or dropping the node.

use std::iter::successors;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant as Clock};

use super::Shared;
use super::replicas::Member;
use crate::delivery::logging::level;
use crate::types::NodeState;
use bruit_os::event_count::EventCount;
use bruit_os::fork::Born;
use bruit_os::lock::Mutex;
use bruit_os::{process_exit, spawn};
use bruit_proto::engine::Engine;
use bruit_proto::executor::exiting::{self, Unconfirmed};
use bruit_proto::executor::{self, Host, SessionLock};
use bruit_proto::session::{Home, Replicated, Session};

/// The longest waits of a flush for other members, and of the exit for all flushes with their joins. Neither is derived.
const FOR_PEERS: Duration = Duration::from_secs(2);
const IN_ALL: Duration = Duration::from_secs(15);

/// Nothing signals that a join has failed, so a flush checks this often.
const JOIN_POLL: Duration = Duration::from_millis(20);

/// How long `stop` waits for other members, and at least for the log sink after a loss. Chosen: several round trips.
const AT_STOP: Duration = Duration::from_millis(200);

static REGISTRY: OnceLock<Box<Registry>> = OnceLock::new();

/// The nodes that one process has started, until their stop is complete.
#[derive(Default)]
struct Registry {
    born: Born,
    nodes: Mutex<Vec<Weak<Shared>>>,
    /// A forked child gets its own registry, because it may have inherited this one locked.
    of_child: OnceLock<Box<Registry>>,
}

impl Shared {
    pub(super) fn register_for_exit(self: &Arc<Self>) {
        let mut nodes = Registry::find_or_create().nodes.lock();
        nodes.retain(|node| node.strong_count() > 0);
        nodes.push(Arc::downgrade(self));
        process_exit::set_hook(flush_all);
    }

    pub(super) fn unregister_for_exit(&self) {
        if let Some(registry) = Registry::find() {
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
        if self.is_forked() || self.state() != NodeState::Running || self.delivery.callbacks.inside() {
            return;
        }
        self.services.replicas.logs.await_appends(self, deadline, |_| true);
        let unconfirmed = flush(&Member(self));
        for writes in &unconfirmed {
            let is_single = !writes.has_met_others && self.config.lock().seeds.is_empty();
            self.log(if is_single { level::INFO } else { level::WARNING }, "bruit::node", || writes.text.clone());
        }
        if !unconfirmed.is_empty() {
            // The wait takes half of the time that is left. A short timeout must not discard the only report of a loss.
            self.await_warnings(deadline.map(|at| at.max(Clock::now() + AT_STOP * 2)));
        }
    }

    fn flush_at_exit(self: &Arc<Self>) {
        let for_peers = match self.state() {
            NodeState::Running | NodeState::Leaving => FOR_PEERS,
            NodeState::Left => Duration::ZERO,
            // A released node flushes in the background.
            NodeState::Stopped => return self.services.replicas.await_last_flushes(Clock::now() + IN_ALL),
            NodeState::New | NodeState::Failed => return,
        };
        self.delivery.callbacks.close();
        self.services.replicas.logs.await_appends(self, None, |home| home != Home::Application);
        await_join(&Member(self));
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
        while !member.wait(JOIN_POLL, || member.peek(is_joining) != Some(true)) && Clock::now() < until {}
    }
}

impl Registry {
    fn find() -> Option<&'static Registry> {
        successors(REGISTRY.get(), |it| it.of_child.get()).find(|it| !it.born.elsewhere()).map(|it| &**it)
    }

    fn find_or_create() -> &'static Registry {
        let mut slot = &REGISTRY;
        loop {
            let registry = slot.get_or_init(|| {
                let new = Box::<Registry>::default();
                new.born.here();
                new
            });
            if !registry.born.elsewhere() {
                return registry;
            }
            slot = &registry.of_child;
        }
    }
}

/// The flushes run on other threads, because `exit` may have been called in a callback, or in a signal handler with a lock held.
fn flush_all() {
    let Some(registry) = Registry::find() else { return };
    let until = Clock::now() + IN_ALL;
    let nodes = loop {
        match registry.nodes.try_lock() {
            Some(nodes) => break nodes.clone(),
            None if Clock::now() < until => std::thread::yield_now(),
            None => return,
        }
    };
    let (progress, pending) = (Arc::new(EventCount::default()), Arc::new(()));
    for node in nodes.iter().filter_map(Weak::upgrade) {
        // Dropping the last reference would run the application's destructors, whose data may be gone by now.
        let node = std::mem::ManuallyDrop::new(node);
        let (progress, pending) = (progress.clone(), pending.clone());
        // Without a thread, the exit is like a crash.
        let _ = spawn::spawn("bruit-exit", move || {
            node.flush_at_exit();
            drop(pending);
            progress.advance();
        });
    }
    progress.wait(Some(until.saturating_duration_since(Clock::now())), || Arc::strong_count(&pending) == 1);
}
