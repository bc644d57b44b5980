//! A node inside the simulator. It has no sockets and no I/O driver, and its [`Process`] supplies the time, the threads
//! and the disk. Everything else is the code of a real node.
//!
//! Each call on such a node must first [enter](bruit_os::simulated::enter) its process.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::*};

use super::lifecycle::Phase;
use super::turn::Origin;
use super::{Live, Node, Shared, Started};
use crate::net::sockets::Sockets;
use crate::pending::Pending;
use crate::types::{NodeState, Wait};
use bruit_os::simulated::Process;
use bruit_os::worker::Worker;
use bruit_proto::engine::Engine;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::guest::Guest;
use bruit_proto::outbox::Outbox;
use bruit_proto::time::{Duration, Instant, Now};
use bruit_proto::view::View;

/// How long the threads of a killed node get to end, on that node's own clock. Not derived.
const KILL_TIME: Duration = Duration::from_secs(60);

pub(crate) struct Simulation {
    pub process: Arc<dyn Process>,
    /// The thread that runs callbacks.
    pub(super) dispatcher: Arc<Worker>,
    has_dispatcher: AtomicBool,
}

impl Simulation {
    pub fn new(process: Arc<dyn Process>) -> Simulation {
        Simulation { process, dispatcher: Arc::default(), has_dispatcher: AtomicBool::new(false) }
    }

    pub(super) fn start_dispatcher(&self, node: &Arc<Shared>) -> std::io::Result<()> {
        if self.has_dispatcher.swap(true, SeqCst) {
            return Ok(());
        }
        let node = node.clone();
        let turn = move |_| node.run_callbacks(usize::MAX).then_some(Instant::ZERO);
        self.dispatcher.start("bruit-cb", Box::new(turn)).inspect_err(|_| self.has_dispatcher.store(false, SeqCst))
    }
}

impl Shared {
    /// Takes the place of [`Shared::start`], with an engine that is already running.
    pub(crate) fn take_over(self: &Arc<Self>, engine: Box<Engine>) -> Result<()> {
        let (config, me) = (self.config.lock().clone(), engine.local());
        let sockets = Arc::new(Sockets::simulated(&config, me.run)?);
        self.version.store(engine.view_version(), Release);
        *self.live.lock() = Some(Live { engine, sockets, pending: Pending::default(), armed: None });
        self.born.here();
        let _ = self.started.set(Started { name: me.name, address: me.address });
        self.control.lock().phase = Phase::Live;
        self.set_state(NodeState::Running);
        Ok(())
    }

    pub fn process(&self) -> Option<&dyn Process> {
        self.optional.simulation.as_ref().map(|simulation| &*simulation.process)
    }
}

/// The error for something that simulated nodes lack.
pub(crate) fn not_simulated(what: &str) -> Error {
    Error::new(Code::Unsupported, format!("{what} is not simulated; test it on real nodes"))
}

impl Guest for Node {
    fn turn(&self, call: &mut dyn FnMut(&mut Engine, Now, &mut Outbox)) {
        let node = self.shared();
        if node.call_as(Origin::Driver, |live, out, now| call(&mut live.engine, now, out)).is_ok() {
            node.services.throughput.measure(node);
        }
    }

    fn peek(&self, look: &mut dyn FnMut(&mut Engine)) {
        self.shared().peek(|live| look(&mut live.engine));
    }

    fn deadline(&self) -> Option<Instant> {
        self.shared().peek_deadline()
    }

    fn view(&self) -> Option<Arc<View>> {
        self.members().ok()
    }

    fn has_ended(&self) -> bool {
        matches!(self.state(), NodeState::Stopped | NodeState::Failed)
    }

    fn kill(&self) {
        self.release();
        // Its last flushes fail, as they should.
        let _ = self.stop(Wait::For(KILL_TIME));
    }
}
