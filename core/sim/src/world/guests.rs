//! Machines that run the real runtime, for the Python package.
//!
//! A [`Guest`] takes over a machine's engine. The world then feeds it like an I/O driver, and runs the threads of its
//! [`Process`]. The application calls the guest directly, and the world finds the results when it next
//! [serves](World::serve_guests) the process.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use super::machine::Node;
use super::process::{Process, Scheduler, lock};
use super::{Entry, NodeIndex, World};
use bruit_os::simulated;
use bruit_proto::config::Config;
use bruit_proto::engine::{Engine, Identity};
use bruit_proto::error::Result;
use bruit_proto::guest::Guest;
use bruit_proto::id::Epoch;
use bruit_proto::outbox::Outbox;
use bruit_proto::time::{Duration, Instant, Now};

/// The longest step of a blocked call that has no timeout.
const STEP_MAX: Duration = Duration::from_secs(1);

/// Dropping it kills the guest.
pub(super) struct Hosted {
    pub process: Arc<Process>,
    guest: Box<dyn Guest>,
    /// When the queue next reminds the world of the process's threads.
    timer: Option<Instant>,
}

impl Hosted {
    pub fn call<T>(&self, call: impl FnOnce(&dyn Guest) -> T) -> T {
        let _entered = self.process.enter();
        call(&*self.guest)
    }

    pub fn kill(&self) {
        if !self.process.is_dead.swap(true, SeqCst) {
            self.process.is_paused.store(false, SeqCst);
            self.call(|guest| guest.kill());
            self.process.run_threads();
        }
    }
}

impl Drop for Hosted {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Node {
    /// Reads the engine, which a guest may have.
    pub fn inspect<T>(&self, look: impl FnOnce(&Engine) -> T) -> T {
        let (mut look, mut seen) = (Some(look), None);
        if let Some(hosted) = &self.hosted {
            hosted.call(|guest| guest.peek(&mut |engine| seen = look.take().map(|look| look(engine))));
        }
        seen.or_else(|| look.map(|look| look(&self.engine))).expect("one of the two has looked")
    }
}

#[doc(hidden)]
impl World {
    /// Hands the engine of node `i` to the guest that `make` creates. From then on, [`World::engine`] is a placeholder.
    pub fn host_guest<G: Guest + Clone + 'static>(
        shared: &Arc<Mutex<World>>,
        i: NodeIndex,
        make: impl FnOnce(&Config, Box<Engine>, Arc<dyn simulated::Process>) -> Result<G>,
    ) -> Result<G> {
        let world = &mut *lock(shared);
        world.host(i);
        let (now, seed, disk) = (world.now_at(i), world.rng.next_u64(), world.disks.get(&i).cloned());
        let scheduler = world.scheduler.get_or_insert_with(|| {
            let now = AtomicU64::new(world.now.as_nanos());
            Arc::new(Scheduler { world: Arc::downgrade(shared), now, ready: Mutex::default() })
        });
        let node = &mut world.nodes[i];
        let process = Process::new(scheduler.clone(), i, node.clock, seed, disk);
        let me = Identity { name: node.name.clone(), epoch: Epoch::at(now.wall.0), run: node.run, address: node.addr };
        let engine = std::mem::replace(&mut node.engine, Engine::new(node.config.clone(), me, now, [0; 32]));
        let _entered = process.enter();
        let guest = make(&node.config, Box::new(engine), process.clone())?;
        let hosted = node.hosted.insert(Box::new(Hosted { process, guest: Box::new(guest.clone()), timer: None }));
        if !node.up {
            hosted.kill();
        }
        world.review_pause(i);
        Ok(guest)
    }

    /// Runs the guests' threads and sends their packets, until all of them wait.
    #[inline]
    pub fn serve_guests(&mut self) {
        while let Some(next) = self.scheduler.as_ref().and_then(|scheduler| lock(&scheduler.ready).pop_front()) {
            next.upgrade().into_iter().for_each(|process| self.serve_process(&process));
        }
    }

    fn serve_process(&mut self, process: &Process) {
        process.is_ready.store(false, SeqCst);
        if process.is_paused.load(SeqCst) {
            return;
        }
        let (i, timeout) = (process.node, process.run_threads());
        let Some(hosted) = self.nodes[i].hosted.as_mut().filter(|_| !process.is_dead.load(SeqCst)) else { return };
        if let Some(at) = timeout.map(|at| process.world_time(at)).filter(|&at| hosted.timer.is_none_or(|set| at < set))
        {
            hosted.timer = Some(at);
            self.post(at, Entry::Threads(i as u32));
        }
        self.take_output(i, process);
        if process.is_poked.swap(false, SeqCst) {
            self.set_deadline(i);
        }
        if self.nodes[i].up && self.nodes[i].hosted.as_ref().is_some_and(|it| it.call(|guest| guest.has_ended())) {
            self.close_sockets(i);
        }
    }

    pub(super) fn on_thread_timer(&mut self, i: NodeIndex, at: Instant) {
        if let Some(hosted) = self.nodes[i].hosted.as_mut().filter(|hosted| hosted.timer == Some(at)) {
            hosted.timer = None;
            hosted.process.set_ready();
        }
    }

    /// Does not call `call` if the guest has ended.
    pub(super) fn turn_of_guest(&mut self, i: NodeIndex, call: &mut dyn FnMut(&mut Engine, Now, &mut Outbox)) {
        let Some(hosted) = &self.nodes[i].hosted else { return };
        hosted.call(|guest| guest.turn(call));
        let process = hosted.process.clone();
        self.take_output(i, &process);
        self.set_deadline(i);
    }

    fn take_output(&mut self, i: NodeIndex, process: &Process) {
        let output = std::mem::take(&mut *lock(&process.output));
        output.events.into_iter().for_each(|event| self.record_event(i, event));
        output.broadcasts.into_iter().for_each(|(run, seq)| self.on_broadcast(i, run, seq));
        output.hang_up.into_iter().for_each(|run| self.hang_up(i, run));
        output.packets.iter().for_each(|packet| self.send(i, packet.to, &packet.buf));
        if output.has_voter_flush {
            self.wake_voter_writer(i);
        }
    }

    /// Makes a guest's threads follow the state of their machine.
    pub(super) fn review_pause(&self, i: NodeIndex) {
        if let Some(hosted) = &self.nodes[i].hosted {
            hosted.process.is_paused.store(self.is_paused(i), SeqCst);
            hosted.process.set_ready();
        }
    }

    /// Takes one step for a blocked call, unless serving the guests ends its wait.
    pub(super) fn step_for(&mut self, is_woken: impl Fn() -> bool, until: Option<Instant>) {
        self.serve_guests();
        if !is_woken() {
            self.step(until.unwrap_or(self.now + STEP_MAX));
        }
    }
}
