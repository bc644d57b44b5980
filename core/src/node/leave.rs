//! The graceful leave: hands over data, tells the cluster, and waits for its acknowledgement.

use std::sync::Arc;

use crossbeam_channel::RecvTimeoutError;

use super::services::Work;
use super::{FOREVER, Shared};
use crate::delivery::inbox::Item;
use crate::delivery::oneshot;
use crate::types::{NodeState, Wait};
use bruit_os::clock;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::time::Duration;

/// How long `leave(Wait::Now)` tries to notify peers.
const LEAVE_TIME: Duration = Duration::from_secs(5);

/// How long `leave(Wait::Now)` waits for queue space for unsent writes and events.
const DRAIN_TIME: Duration = Duration::from_secs(1);

/// How much longer than the engine `leave` waits, in case the driver thread is late for the engine's timer.
const GRACE: Duration = Duration::from_secs(1);

impl Shared {
    pub fn leave(self: &Arc<Self>, wait: Wait) -> Result<()> {
        self.check()?;
        if self.state() == NodeState::Running {
            self.delivery.jobs.close();
        }
        let may_block = self.state() == NodeState::Running && self.services.replicas.has_data_to_hand_over(self);
        if wait == Wait::Now && may_block && self.config.lock().behaviour().never_blocks_at_zero {
            let node = self.clone();
            // It fails only if the node has stopped meanwhile.
            let begun = self.delivery.offloaded.run(move || _ = node.drain_and_leave(wait));
            return begun.map_err(|e| Error::io("cannot start a thread", &e));
        }
        self.drain_and_leave(wait)
    }

    fn drain_and_leave(self: &Arc<Self>, wait: Wait) -> Result<()> {
        let deadline = wait.deadline();
        let timeout = match wait {
            Wait::Now => LEAVE_TIME,
            Wait::For(d) => d.min(FOREVER),
            Wait::Forever => FOREVER,
        };
        let (began, for_disk) = (clock::instant(), if wait == Wait::Now { DRAIN_TIME } else { timeout - timeout / 10 });
        let is_stored = self.optional.data.is_none_or(|data| data.await_appends(self, began + for_disk));
        let timeout = timeout
            .saturating_sub(Duration::from_millis((clock::instant() - began).as_millis() as u64))
            .max(timeout / 10);
        // Sends the unsent writes. The other half of the timeout is for their acknowledgement.
        let for_writes = if wait == Wait::Now { DRAIN_TIME } else { timeout / 2 };
        let is_all = self.optional.data.is_none_or(|data| data.drain(self, for_writes));
        self.work_while_callbacks_run();
        let (tx, rx) = oneshot::channel();
        let begun = self.call(|live, out, now| match self.state() {
            NodeState::Left => Ok(false),
            NodeState::Leaving => {
                live.pending.membership.add_leaver(tx);
                Ok(true)
            }
            _ => {
                if wait != Wait::Now && self.delivery.callbacks.inside() {
                    // Such requests wait for this callback or for later ones, so waiting for their answers would be a
                    // deadlock.
                    live.engine.forgo_requests();
                    live.engine.abandon_claims(now, out);
                } else if wait != Wait::Now && self.delivery.jobs.is_own_thread() {
                    live.engine.abandon_claims(now, out);
                }
                self.services.replicas.hold_leave(&mut live.engine);
                live.engine.leave(now, timeout, out)?;
                self.set_state(NodeState::Leaving);
                live.pending.membership.add_leaver(tx);
                Ok(true)
            }
        })?;
        let begun = begun?;
        self.run(Work::BeginHandOvers);
        self.refuse_unread_requests();
        if !begun || wait == Wait::Now {
            return Ok(());
        }
        // The engine measures the timeout, so that the node is LEFT already when the caller gets E_TIMEOUT.
        let left = rx.block(deadline.and_then(|at| at.checked_add(GRACE)));
        if matches!(left, Ok(false) | Err(RecvTimeoutError::Timeout)) {
            self.run(Work::EndHandOvers);
        }
        match left {
            Ok(_) if !is_stored => Err(Error::new(
                Code::Timeout,
                "the node has left before a log had stored its non-blocking appends, so other members lack them; allow a longer timeout",
            )),
            Ok(true) if is_all => Ok(()),
            Ok(true) => Err(Error::new(
                Code::Timeout,
                "the node has left, but timed out handing over its collections and logs: other members lack the last writes and events",
            )),
            Ok(false) | Err(RecvTimeoutError::Timeout) => Err(Error::new(Code::Timeout, self.describe_leave_timeout())),
            Err(RecvTimeoutError::Disconnected) => Err(self.interrupted()),
        }
    }

    /// Fails the requests in queues that the application polls itself, since it may have stopped reading in order to
    /// leave. Requests that a reader has taken are still answered, and so are those for the dispatcher's handlers.
    fn refuse_unread_requests(self: &Arc<Self>) {
        let unread = self.delivery.take_unread_requests();
        let text = format!("{} is leaving; ask another member", self.name());
        for item in &unread {
            if let Item::Message(request) = item {
                // An error means that the requesting member is gone; nothing is left to do.
                let _ = request.fail(Code::Unreachable, &text);
            }
        }
    }

    fn describe_leave_timeout(self: &Arc<Self>) -> String {
        if let Some(text) = self.services.replicas.lost_writes(self) {
            return text;
        }
        match self.peek(|live| live.engine.counters().leave_messages_lost) {
            None | Some(0) => {
                "the node has left, but not enough peers acknowledged it: others may consider it dead".into()
            }
            Some(lost) => {
                format!("the node has left, but {lost} messages were not acknowledged in time: they may be lost")
            }
        }
    }
}
