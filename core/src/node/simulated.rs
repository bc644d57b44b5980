//! A node inside the simulator. It has no sockets and no I/O driver, and its [`Process`] supplies the time, the threads
//! and the disk. Everything else is the code of a real node.
//!
//! Each call on such a node must first [enter](bruit_os::simulated::enter) its process.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::*};

use super::Shared;
use bruit_os::simulated::Process;
use bruit_os::worker::Worker;
use bruit_proto::error::{Code, Error};
use bruit_proto::time::Instant;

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
    pub fn process(&self) -> Option<&dyn Process> {
        self.optional.simulation.as_ref().map(|simulation| &*simulation.process)
    }
}

/// The error for something that simulated nodes lack.
pub(crate) fn not_simulated(what: &str) -> Error {
    Error::new(Code::Unsupported, format!("{what} is not simulated; test it on real nodes"))
}
