//! Starting, stopping and pausing a node.

use std::net::SocketAddr;

use crate::node::Node;
use crate::node::replicas::last_writes::LastReplicas;
use crate::node::services::Flush;
use crate::types::{NodeState, Wait};
use bruit_os::clock;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;

/// The blocking half of a stop. See [`Node::begin_stop`].
#[doc(hidden)]
pub type FinishStop = Box<dyn FnOnce() -> Result<()> + Send>;

impl Node {
    /// Opens the sockets, starts the threads and begins joining the seeds, which it retries indefinitely.
    ///
    /// After an error the node is still NEW. Returns `E_STATE` for a stopped node, which cannot restart, and `E_BUSY`
    /// if another process is using the `data_dir`.
    pub fn start(&self) -> Result<()> {
        match self.shared().companion.get() {
            Some(worker) => worker.start(self.shared(), &|| self.start_node()),
            None => self.start_node(),
        }
    }

    fn start_node(&self) -> Result<()> {
        let shared = self.shared();
        shared.optional.admin.start(shared, &|| shared.start())?;
        shared.optional.data.map_or(Ok(()), |data| data.on_started(shared)).map_err(|mut error| {
            // The first error is the one to report.
            let _ = self.stop(Wait::Now);
            error.text = format!("option open: {}; the node has stopped", error.text);
            error
        })
    }

    /// Stops the node without notifying the cluster. You can call it more than once.
    ///
    /// Unless `wait` is `Wait::Now`, a running node first waits up to 200 ms until another replica has its in-memory
    /// writes, and logs a warning if they remain unconfirmed.
    ///
    /// After `Ok`, no callback is running, all callbacks are dropped and the threads have exited. `Wait::Now` only
    /// initiates the shutdown and is safe in any context; it returns `E_TIMEOUT` if the shutdown is still in progress.
    ///
    /// With `data_dir`, it flushes collections and logs and unlocks the directory. `E_IO`, returned once, means that
    /// the node has stopped but the file named in the message lacks the latest changes.
    pub fn stop(&self, wait: Wait) -> Result<()> {
        if wait == Wait::Now {
            return self.shut_down(wait);
        }
        let deadline = wait.deadline();
        self.shared().flush(Flush::Stop { deadline });
        self.shut_down(deadline.map_or(Wait::Forever, |at| Wait::For(clock::until(at))))
    }

    /// Begins a stop without blocking: no further callback starts, and pending completions end on this thread. Returns
    /// the rest of the stop, which blocks. The log sink is gone by then, so unconfirmed in-memory writes are an
    /// `E_TIMEOUT`.
    #[doc(hidden)]
    pub fn begin_stop(&self) -> Result<FinishStop> {
        let (node, shared) = (self.clone(), self.shared());
        shared.check()?;
        // Listed now, because another stop may overtake this one.
        let mut replicas = LastReplicas::default();
        replicas.add(shared);
        if shared.is_replicating() {
            shared.end_callbacks();
        } else {
            self.shut_down(Wait::Now).or_else(|error| if error.code == Code::Timeout { Ok(()) } else { Err(error) })?;
        }
        Ok(Box::new(move || {
            node.shared().flush(Flush::Stop { deadline: None });
            replicas.add(node.shared());
            node.shut_down(Wait::Forever).and_then(|()| replicas.check_copied())
        }))
    }

    fn shut_down(&self, wait: Wait) -> Result<()> {
        let (shared, deadline) = (self.shared(), wait.deadline());
        shared.stop(wait)?;
        if !shared.optional.admin.join_http(deadline) || !shared.services.keyring.join(deadline) {
            return Err(Error::new(Code::Timeout, "the node is still stopping; call stop again to wait for it"));
        }
        // Its failure has been reported.
        let _ = shared.services.revocations.store(&[]);
        shared.services.data_dir.take_report()
    }

    /// Like `stop(Wait::Forever)`, but a running node first waits up to 2 s until another replica has its writes, and
    /// logs a warning if in-memory writes remain unconfirmed. Returns `E_DEADLOCK` in one of this node's callbacks.
    pub fn free(&self) -> Result<()> {
        self.shared().flush(Flush::Free);
        self.shut_down(Wait::Forever)
    }

    /// Initiates shutdown without blocking. No further callback starts. Safe in any context.
    pub fn release(&self) {
        if !self.shared().is_forked() {
            self.shared().release();
        }
    }

    pub fn state(&self) -> NodeState {
        self.shared().state()
    }

    pub fn name(&self) -> NodeName {
        self.shared().name()
    }

    /// Returns the advertised address, which can change unless it is configured. Returns `E_STATE` before
    /// [`Node::start`].
    pub fn address(&self) -> Result<SocketAddr> {
        let shared = self.shared();
        shared.check()?;
        shared.address().ok_or_else(|| shared.state_error())
    }

    /// Suspends background traffic: the node stops probing, gossiping about members, contacting seeds and lost members,
    /// and declaring members dead. It still responds, so peers do not declare it dead. Application traffic, locks and
    /// elections continue.
    ///
    /// Use it during a measurement, on a metered link or under a debugger. The member table may go stale.
    /// [`Node::leave`] ends the pause.
    ///
    /// Returns `E_STATE` unless the node is running. Pausing twice has no effect.
    pub fn pause(&self) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        shared.call(|live, _, now| live.engine.pause(now))?
    }

    /// Ends a pause and immediately syncs the member table with a peer. The paused time does not count against any
    /// member. Returns `E_STATE` unless the node is running, and has no effect if it is not paused.
    pub fn resume(&self) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        shared.call(|live, _, now| live.engine.resume(now))?
    }

    pub fn is_paused(&self) -> bool {
        self.shared().peek(|live| live.engine.is_paused()).unwrap_or(false)
    }

    /// Whether other members could miss something if this node stopped without [`Node::leave`].
    #[doc(hidden)]
    pub fn needs_leave(&self) -> bool {
        let shared = self.shared();
        self.has_volatile_writes() || shared.check().is_ok() && shared.services.replicas.has_data_to_hand_over(shared)
    }

    /// Whether this node has written to a collection or a log that it keeps only in memory. [`Node::leave`] hands such
    /// writes over, and [`Node::stop`] may lose them.
    pub fn has_volatile_writes(&self) -> bool {
        let shared = self.shared();
        shared.check().is_ok()
            && (shared.services.replicas.has_volatile_writes(shared)
                || shared.peek(|live| live.engine.has_cached_entries()) == Some(true))
    }
}
