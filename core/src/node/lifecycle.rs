//! Starting, stopping and failing a node.

use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering::*;
use std::time::{Duration, Instant as Clock};

use super::open::{self, Opened};
use super::runtime::Threads;
use super::services::Work;
use super::{Last, Live, Shared, Started};
use crate::delivery::logging::level;
use crate::pending::Pending;
use crate::types::{NodeState, Wait};
use bruit_os::random::random;
use bruit_os::{clock, interfaces};
use bruit_proto::config::exposure;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;
use bruit_proto::view::{Event, EventKind};

/// How long a stop waits for the log sink. A handler that blocks until the node stops delays the stop by this much. Not
/// derived.
const LOG_FLUSH_MAX: Duration = Duration::from_secs(2);

/// The progress of a start or a stop, and the threads that the node runs on.
#[derive(Default)]
pub(super) struct Control {
    pub phase: Phase,
    pub threads: Option<Arc<Threads>>,
    /// The driver was told to release the node.
    removed: bool,
    /// The driver has released the node.
    driver_done: bool,
    /// The runtime's threads, if they end with this node.
    ending: Option<Arc<Threads>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Phase {
    #[default]
    New,
    /// The sockets are being opened, outside the lock. A concurrent stop takes effect at the end of the start.
    Starting {
        stop: bool,
    },
    Live,
    Stopping,
    Stopped,
}

impl Shared {
    pub fn start(self: &Arc<Self>) -> Result<()> {
        self.check()?;
        {
            let mut control = self.control.lock();
            if control.phase != Phase::New {
                return Err(match control.phase {
                    Phase::Starting { .. } => Error::new(Code::State, "another thread is starting the node"),
                    Phase::Live => Error::new(Code::State, "the node is already started"),
                    _ => Error::new(Code::State, "a stopped node cannot be restarted; make a new one"),
                });
            }
            control.phase = Phase::Starting { stop: false };
        }
        bruit_os::descriptors::fill_standard();
        self.anchor_paths();
        self.services.remembered.recall(&**self, &self.config);
        let config = self.config.lock().clone();
        let (mut listen, mut storage_warning, mut warnings) = (None, None, Vec::new());
        let name = match config.name.as_str() {
            // Children of a fork must not use the random name that their parent generated.
            "" if std::process::id() != self.creator => automatic_name(),
            "" => Ok(self.first_name.clone()),
            name => NodeName::new(name),
        };
        let opened = name.and_then(|mut name| {
            storage_warning = self.services.data_dir.lock_at_start(&config)?;
            if config.name.is_empty() && !config.data_dir.is_empty() && config.behaviour().keeps_name {
                name = crate::files::name::keep(&self.services.data_dir.share()?.directory(&config.data_dir)?, name)?;
            }
            let keys = self.keys.lock().clone();
            let mut opened = open::open(self, &config, keys, self.adopt, &name)?;
            warnings = std::mem::take(&mut opened.warnings);
            let has_directory = !config.data_dir.is_empty() && storage_warning.is_none();
            warnings
                .extend(self.optional.data.and_then(|data| data.load_store(self, has_directory, &mut opened.engine)));
            if let Some(data) = self.optional.data.filter(|_| has_directory) {
                storage_warning = data.load_voter(self, &config.data_dir, &name, &mut opened.engine)?;
            } else if storage_warning.is_some() {
                opened.engine.lack_voter_store();
            }
            if let Some(websockets) = &self.optional.websockets {
                listen = websockets.bind(self, &config)?;
            }
            Ok((name, opened))
        });
        let begun = self.begin(opened)?;
        self.register_for_exit();
        if let Some(listen) = listen {
            listen();
        }
        // Lines from before the start have woken nobody.
        if self.delivery.log.len() > 0 {
            self.post_log();
        }
        storage_warning.into_iter().chain(warnings).for_each(|text| self.warn(text));
        if let Some(why) = begun.open_to_all {
            let text =
                format!("{why}: anybody who can reach this node can join the cluster, read messages and forge them");
            self.emit(&Event::new(EventKind::Warning, 0).text(text.as_str()));
            let is_routine = self.delivery.logs_to_stderr && !config.insecure_plaintext;
            self.log(if is_routine { level::INFO } else { level::WARNING }, "bruit::node", || text);
        }
        let tls_key = Some(&config.websocket_key).filter(|path| !path.is_empty()).and_then(exposure);
        for text in config.exposed_key().map(String::from).into_iter().chain(tls_key) {
            self.log(level::WARNING, "bruit::node", || text);
        }
        self.services.remembered.start(self);
        self.log(level::INFO, "bruit::node", || format!("{} started at {}", self.name(), begun.address));
        self.update_validation();
        // An error means that another thread has already stopped the node.
        let _ = self.call(|live, out, now| live.engine.start(now, out));
        if self.delivery.late_listeners.any() {
            self.begin_replays();
        }
        Ok(())
    }

    /// Finishes the start with the opened sockets, or returns the node to NEW.
    fn begin(self: &Arc<Self>, opened: Result<(NodeName, Opened)>) -> Result<Begun> {
        let mut control = self.control.lock();
        if control.phase == (Phase::Starting { stop: true }) {
            self.services.data_dir.release();
            control.phase = Phase::Stopped;
            self.changed.notify_all();
            return Err(Error::new(Code::Canceled, "the node was stopped during startup"));
        }
        let begun = opened.and_then(|(name, opened)| {
            let threads = self.runtime.enter()?;
            let begun = self.begin_on(&threads, name, opened);
            match &begun {
                Ok(_) => control.threads = Some(threads),
                Err(_) => {
                    *self.live.lock() = None;
                    self.born.nowhere();
                    // The threads have nothing to do, and end by themselves.
                    self.runtime.leave();
                }
            }
            begun
        });
        if begun.is_err() {
            self.services.data_dir.unlock();
        }
        control.phase = if begun.is_ok() { Phase::Live } else { Phase::New };
        begun
    }

    fn begin_on(self: &Arc<Self>, threads: &Arc<Threads>, name: NodeName, opened: Opened) -> Result<Begun> {
        if !self.delivery.is_manual && (self.delivery.callbacks.any() || self.delivery.log.wants(level::CRITICAL)) {
            threads.start_dispatcher().map_err(|e| Error::io("cannot start a thread", &e))?;
        }
        let Opened { sockets, engine, address, open_to_all, .. } = opened;
        let sockets = Arc::new(sockets);
        let mut live = Live { engine, sockets: sockets.clone(), pending: Pending::default(), armed: None };
        self.version.store(live.engine.view_version(), Release);
        {
            // Options that were set while the sockets were being opened. Later changes go to the engine directly.
            let config = self.config.lock();
            let mut out = self.runtime.outbox(self.datagram_max);
            let taken = live.engine.configure(clock::now(), config.clone(), &mut out);
            self.runtime.put_back(out);
            taken?;
            *self.live.lock() = Some(live);
        }
        self.born.here();
        let slot = threads.add(self, sockets).map_err(|e| Error::io("cannot watch the sockets", &e))?;
        self.io.set_slot(slot);
        let _ = self.started.set(Started { name, address });
        // The driver may have failed in the meantime; then the state stays FAILED.
        let (new, running) = (NodeState::New as i32, NodeState::Running as i32);
        let _ = self.state.compare_exchange(new, running, AcqRel, Acquire);
        Ok(Begun { address, open_to_all })
    }

    pub fn stop(self: &Arc<Self>, wait: Wait) -> Result<()> {
        self.check()?;
        if self.delivery.callbacks.inside() {
            if wait != Wait::Now {
                return self.check_not_in_callback();
            }
            self.work_while_callbacks_run();
            self.begin_stop();
            return Err(Error::new(Code::Timeout, "the node will stop when this callback returns"));
        }
        let deadline = wait.deadline();
        self.work_while_callbacks_run();
        self.await_work(deadline);
        self.await_warnings(deadline);
        self.begin_stop();
        if self.finish_stop(deadline) {
            self.unregister_for_exit();
            Ok(())
        } else {
            Err(Error::new(Code::Timeout, "the node is still stopping; stop it again to wait for it"))
        }
    }

    /// A stop discards queued log lines, and the last ones may be the only report of lost writes.
    pub fn await_warnings(&self, deadline: Option<Clock>) {
        if !self.delivery.is_manual && self.delivery.callbacks.is_open() && self.control.lock().phase == Phase::Live {
            let half = deadline.map(|at| clock::until(at) / 2);
            self.delivery.log.await_warnings(half.map_or(LOG_FLUSH_MAX, |half| half.min(LOG_FLUSH_MAX)));
        }
    }

    pub fn release(self: &Arc<Self>) {
        self.work_while_callbacks_run();
        self.begin_stop();
        self.delivery.callbacks.clear_if_idle();
    }

    /// Ends the callbacks of a node that keeps running. Never blocks.
    pub fn end_callbacks(self: &Arc<Self>) {
        self.work_while_callbacks_run();
        self.delivery.callbacks.close();
        self.delivery.callbacks.clear_if_idle();
    }

    /// Makes the node refuse new calls. Never blocks.
    fn begin_stop(self: &Arc<Self>) {
        // Fails the requests that members have sent to this node. An error means that there is no engine.
        let _ = self.call(|live, out, now| live.engine.abort(now, out));
        let threads = {
            let mut control = self.control.lock();
            match control.phase {
                Phase::New => control.phase = Phase::Stopped,
                Phase::Starting { .. } => control.phase = Phase::Starting { stop: true },
                Phase::Live => {
                    control.phase = Phase::Stopping;
                    self.remove_from_driver(&mut control);
                    control.ending = control.threads.as_ref().and_then(|_| self.runtime.leave());
                }
                Phase::Stopping | Phase::Stopped => {}
            }
            self.set_state(NodeState::Stopped);
            control.threads.take()
        };
        if let Some(websockets) = &self.optional.websockets {
            websockets.close();
        }
        self.delivery.callbacks.close();
        // The threads that flush collections and logs keep the directory locked until they are done.
        self.services.data_dir.release();
        self.run(Work::Stop);
        self.companion.get().inspect(|companion| companion.close());
        self.delivery.view_watches.close();
        self.optional.admin.close();
        self.delivery.close(&self.tally);
        let mut live = {
            let mut live = self.live.lock();
            // Under the lock, so that a reader finds either the engine or its last view.
            self.keep_last(&mut live);
            live.take()
        };
        if let (Some(live), Some(data)) = (&mut live, self.optional.data) {
            data.end_voter(self, &mut live.engine);
        }
        self.end_engine(live);
        // A close or a leave may be waiting for credit.
        self.services.replicas.on_state_change();
        self.delivery.inbox.drop_answers();
        self.services.remembered.end(self.last.lock().view.as_deref());
        threads.iter().for_each(|threads| threads.call_all());
    }

    fn remove_from_driver(self: &Arc<Self>, control: &mut Control) {
        if let Some(simulation) = &self.optional.simulation {
            control.driver_done = true;
            simulation.dispatcher.stop();
            simulation.process.poke();
        }
        if let Some(threads) = control.threads.as_ref().filter(|_| !control.removed) {
            control.removed = true;
            control.driver_done |= !threads.remove(self);
        }
    }

    /// Keeps the engine's view and counters, which the application may read after its end.
    fn keep_last(&self, live: &mut Option<Live>) {
        let Some(Live { engine, .. }) = live else { return };
        let _ = catch_unwind(AssertUnwindSafe(|| {
            let view = engine.view(clock::now());
            *self.last.lock() = Last { view: Some(view), counters: Some(Box::new(engine.counters())) };
        }));
    }

    /// Threads that wait for a completion wake up, because the sending ends are dropped with the engine.
    fn end_engine(&self, live: Option<Live>) {
        self.services.seeds.end();
        if let Some(dns) = &self.optional.dns {
            dns.end();
        }
        let Some(mut live) = live else { return };
        self.services.voter.end(None);
        live.pending.streams.end(|| self.interrupted());
        let _ = catch_unwind(AssertUnwindSafe(|| drop(live)));
    }

    fn finish_stop(&self, deadline: Option<Clock>) -> bool {
        if !self.optional.admin.join_tools(deadline)
            || !self.delivery.callbacks.clear(deadline)
            || !self.delivery.tasks.join(deadline)
            || !self.delivery.jobs.join(deadline)
            || !self.delivery.offloaded.wait(deadline)
            || !self.services.replicas.join(deadline)
            || !self.services.remembered.join(deadline)
            || !self.services.voter.join(deadline)
            || !self.companion.get().is_none_or(|companion| companion.join(deadline))
        {
            return false;
        }
        let mut control = self.control.lock();
        let is_done = |it: &Control| it.phase == Phase::Stopped || it.phase == Phase::Stopping && it.driver_done;
        if !self.changed.wait_for(&mut control, deadline, is_done) {
            return false;
        }
        let ending = control.ending.clone();
        drop(control);
        if !self.optional.websockets.as_ref().is_none_or(|websockets| websockets.join(deadline))
            || !ending.is_none_or(|threads| threads.join(deadline))
        {
            return false;
        }
        let mut control = self.control.lock();
        control.phase = Phase::Stopped;
        control.ending = None;
        true
    }

    /// The driver has closed the node's sockets on its side.
    pub(super) fn driver_is_done(&self) {
        self.control.lock().driver_done = true;
        self.changed.notify_all();
    }

    /// Fails this node, because its driver or its directory is gone.
    pub(crate) fn fail_with(self: &Arc<Self>, text: &str) {
        let mut guard = self.live.lock();
        let live = guard.take();
        if live.is_some() {
            self.failure.get_or_init(|| text.into());
            self.set_state(NodeState::Failed);
            drop(guard);
            self.end_as_failed(live, text.into());
            self.run(Work::Stop);
            self.services.replicas.on_state_change();
        }
    }

    /// Fails this node after a panic under the engine's lock. Other nodes continue.
    pub(super) fn fail(self: &Arc<Self>, live: Option<Live>, text: &str) {
        self.end_as_failed(live, format!("a bug in bruit: {text}"));
    }

    fn end_as_failed(self: &Arc<Self>, mut live: Option<Live>, text: String) {
        self.keep_last(&mut live);
        self.end_engine(live);
        self.emit(&Event::new(EventKind::Fatal, self.version.load(Acquire)).text(text.as_str()));
        self.log(level::CRITICAL, "bruit::node", || text);
        // The application can still read what is queued, but nothing is added.
        self.delivery.close(&self.tally);
        self.with_threads(|threads| threads.call_all());
        self.remove_from_driver(&mut self.control.lock());
    }
}

struct Begun {
    address: SocketAddr,
    open_to_all: Option<&'static str>,
}

/// Returns `HOST-PID-RANDOM`, so that workers forked from one parent never share a name.
pub(super) fn automatic_name() -> Result<NodeName> {
    let [a, b, c, d] = random::<4>()?;
    NodeName::new(&format!("{}-{}-{a:02x}{b:02x}{c:02x}{d:02x}", interfaces::hostname(), std::process::id()))
}
