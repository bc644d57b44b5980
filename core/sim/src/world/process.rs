//! The operating system of a [guest](super::guests): its clock, its threads, its disk and its unsent packets.
//!
//! The threads are real, but each runs only while the thread that has resumed it waits. So one thread runs at a time,
//! in an order that depends only on the seed, and no virtual time passes while it does.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Wake, Waker};

use super::{Clock, NodeIndex, World};
use crate::disk::Disk;
use bruit_os::fork::Born;
use bruit_os::simulated::{self, Body};
use bruit_proto::id::RunId;
use bruit_proto::message::{Delivery, Manner};
use bruit_proto::outbox::{Outbox, Packet};
use bruit_proto::rng::Rng;
use bruit_proto::storage::files::Files;
use bruit_proto::time::{Duration, Instant, Now, earliest, nanos};
use bruit_proto::view::Event;

/// How long a thread's fsync takes, so that a crash can strike in the middle of one. Chosen: a fast SSD.
const SYNC_TIME: Duration = Duration::from_micros(500);

thread_local! {
    /// Set on the threads of processes.
    static THREAD: RefCell<Option<Arc<Thread>>> = const { RefCell::new(None) };
}

/// What the processes of a world share.
pub(super) struct Scheduler {
    pub world: Weak<Mutex<World>>,
    /// The world's time in nanoseconds.
    pub now: AtomicU64,
    /// The processes that the world must serve before time passes.
    pub ready: Mutex<VecDeque<Weak<Process>>>,
}

pub(super) struct Process {
    pub node: NodeIndex,
    pub is_paused: AtomicBool,
    /// It was killed, so nothing that it does has an effect.
    pub is_dead: AtomicBool,
    pub is_ready: AtomicBool,
    pub is_poked: AtomicBool,
    pub output: Mutex<Output>,
    own: Weak<Process>,
    scheduler: Arc<Scheduler>,
    clock: Clock,
    /// The nanoseconds that it has waited while the world could not run.
    lead: AtomicU64,
    rng: Mutex<Rng>,
    disk: Option<(Disk, u64)>,
    threads: Mutex<Vec<Arc<Thread>>>,
    born: Born,
}

/// What the node has produced since the world last served it.
#[derive(Default)]
pub(super) struct Output {
    pub packets: Vec<Packet>,
    pub events: Vec<Event>,
    pub broadcasts: Vec<(RunId, u64)>,
    pub hang_up: Vec<RunId>,
    pub has_voter_flush: bool,
}

struct Thread {
    state: Mutex<State>,
    changed: Condvar,
}

enum State {
    Suspended(Arc<Wait>),
    Running,
    Ended,
}

struct Wait {
    until: Option<Instant>,
    is_woken: AtomicBool,
    process: Weak<Process>,
}

/// Ends a thread when it is dropped, even if the thread panics or never starts.
struct Ending(Arc<Thread>);

impl Process {
    pub fn new(
        scheduler: Arc<Scheduler>,
        node: NodeIndex,
        clock: Clock,
        seed: u64,
        disk: Option<Disk>,
    ) -> Arc<Process> {
        let born = Born::default();
        born.here();
        Arc::new_cyclic(|own| Process {
            node,
            is_paused: AtomicBool::new(false),
            is_dead: AtomicBool::new(false),
            is_ready: AtomicBool::new(false),
            is_poked: AtomicBool::new(false),
            output: Mutex::default(),
            own: own.clone(),
            scheduler,
            clock,
            lead: AtomicU64::new(0),
            rng: Mutex::new(Rng::new(seed)),
            disk: disk.map(|disk| (disk.clone(), disk.life())),
            threads: Mutex::default(),
            born,
        })
    }

    pub fn enter(self: &Arc<Self>) -> simulated::Entered {
        simulated::enter(Some(&(self.clone() as _)))
    }

    /// Asks the world to serve this process.
    pub fn set_ready(&self) {
        if !self.is_ready.swap(true, SeqCst) {
            lock(&self.scheduler.ready).push_back(self.own.clone());
        }
    }

    /// Runs threads until all of them wait. Returns when the first wait times out.
    pub fn run_threads(&self) -> Option<Instant> {
        // A forked child has none of them.
        if self.born.elsewhere() {
            return None;
        }
        loop {
            let (threads, now) = (lock(&self.threads).clone(), self.mono());
            if threads.iter().filter(|thread| thread.resume_if_due(now)).count() == 0 {
                lock(&self.threads).retain(|thread| !matches!(*lock(&thread.state), State::Ended));
                return threads.iter().filter_map(|thread| thread.timeout()).min();
            }
        }
    }

    /// The world's time at which this process's clock shows `mono`.
    pub fn world_time(&self, mono: Instant) -> Instant {
        self.clock.world(mono) - Duration::from_nanos(self.lead.load(SeqCst))
    }

    fn mono(&self) -> Instant {
        simulated::Process::now(self).mono
    }

    /// The wait of the application's own thread, which nobody else could resume. It runs the world meanwhile, as a
    /// blocking call on an event loop lets the cluster go on. If the world is busy or gone, only this process's time
    /// passes.
    fn block(&self, wait: &Wait) {
        let world = self.scheduler.world.upgrade().filter(|_| !self.is_dead.load(SeqCst));
        let mut world = world.as_ref().and_then(|world| world.try_lock().ok());
        while !wait.is_over(self.mono()) {
            // Even during a pause, because they may hold what the caller waits for.
            let timeout = earliest([self.run_threads(), wait.until]);
            if wait.is_over(self.mono()) {
                break;
            }
            match (&mut world, timeout) {
                (Some(world), _) => world.step_for(wait.is_woken(), timeout.map(|at| self.world_time(at))),
                (None, Some(at)) => _ = self.lead.fetch_add(nanos(at.since(self.mono())), SeqCst),
                (None, None) => panic!("a call waits for a simulated world that cannot run"),
            }
        }
    }

    fn new_wait(&self, until: Option<Instant>) -> Arc<Wait> {
        Arc::new(Wait { until, is_woken: AtomicBool::new(false), process: self.own.clone() })
    }

    fn add_output(&self, add: impl FnOnce(&mut Output)) {
        if !self.is_dead.load(SeqCst) {
            add(&mut lock(&self.output));
            self.set_ready();
        }
    }
}

impl simulated::Process for Process {
    fn now(&self) -> Now {
        self.clock.now(Instant::from_nanos(self.scheduler.now.load(SeqCst) + self.lead.load(SeqCst)))
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        let mut rng = lock(&self.rng);
        bytes.iter_mut().for_each(|byte| *byte = rng.next_u64() as u8);
    }

    fn adopt(&self, body: Body) -> Body {
        let state = Mutex::new(State::Suspended(self.new_wait(Some(Instant::ZERO))));
        let ending = Ending(Arc::new(Thread { state, changed: Condvar::new() }));
        lock(&self.threads).push(ending.0.clone());
        self.set_ready();
        let process = self.own.upgrade().expect("the caller has entered it");
        Box::new(move || {
            let (ending, _entered) = (ending, process.enter());
            ending.0.await_resume(lock(&ending.0.state));
            THREAD.set(Some(ending.0.clone()));
            body();
        })
    }

    fn suspend(&self, until: Option<Instant>, register: &mut dyn FnMut(Waker)) {
        let wait = self.new_wait(until);
        register(wait.clone().into());
        let Some(thread) = THREAD.with_borrow(Clone::clone) else { return self.block(&wait) };
        let mut state = lock(&thread.state);
        *state = State::Suspended(wait);
        thread.changed.notify_all();
        thread.await_resume(state);
    }

    fn is_paused(&self) -> bool {
        self.is_paused.load(SeqCst)
    }

    fn on_messages(&self, messages: &[Delivery]) {
        for message in messages {
            if let Manner::Broadcast { seq } = message.manner {
                self.add_output(|output| output.broadcasts.push((message.run, seq)));
            }
        }
    }

    fn on_output(&self, out: &mut Outbox) {
        // The machine's address does not change.
        out.interfaces = false;
        if !(out.packets().is_empty() && out.events.is_empty() && out.hang_up.is_empty()) {
            self.add_output(|output| {
                let taken = |packet: &mut Packet| Packet { to: packet.to, buf: std::mem::take(&mut packet.buf) };
                output.packets.extend(out.packets().iter_mut().map(taken));
                output.events.extend(out.events.iter().cloned());
                output.hang_up.append(&mut out.hang_up);
            });
        }
    }

    fn poke(&self) {
        self.is_poked.store(true, SeqCst);
        self.set_ready();
    }

    fn flush_voter(&self) {
        self.add_output(|output| output.has_voter_flush = true);
    }

    fn directory(&self, prefix: &str) -> Option<Arc<dyn Files>> {
        self.disk.as_ref().map(|(disk, life)| disk.files_of(*life, prefix))
    }
}

impl Thread {
    /// Lets the thread run until it waits or ends, if its wait is over. Returns whether it has run.
    fn resume_if_due(&self, now: Instant) -> bool {
        let mut state = lock(&self.state);
        let is_due = matches!(&*state, State::Suspended(wait) if wait.is_over(now));
        if is_due {
            *state = State::Running;
            self.changed.notify_all();
            drop(self.changed.wait_while(state, |state| matches!(state, State::Running)));
        }
        is_due
    }

    fn await_resume(&self, state: MutexGuard<'_, State>) {
        drop(self.changed.wait_while(state, |state| !matches!(state, State::Running)));
    }

    fn timeout(&self) -> Option<Instant> {
        if let State::Suspended(wait) = &*lock(&self.state) { wait.until } else { None }
    }
}

impl Wait {
    fn is_woken(&self) -> impl Fn() -> bool {
        || self.is_woken.load(SeqCst)
    }

    fn is_over(&self, now: Instant) -> bool {
        self.is_woken.load(SeqCst) || self.until.is_some_and(|at| at <= now)
    }
}

impl Wake for Wait {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, SeqCst);
        if let Some(process) = self.process.upgrade() {
            process.set_ready();
        }
    }
}

impl Drop for Ending {
    fn drop(&mut self) {
        *lock(&self.0.state) = State::Ended;
        self.0.changed.notify_all();
    }
}

/// Lets the time of an fsync pass, if a process's thread calls it.
pub(crate) fn await_sync() {
    if THREAD.with_borrow(Option::is_some) {
        simulated::sleep(SYNC_TIME);
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
