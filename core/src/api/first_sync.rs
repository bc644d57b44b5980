//! The wait with which edition 2 opens a collection or a log, so that its first read is not a false "missing".

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use crate::delivery::task::sleep;
use crate::node::Shared;
use crate::types::Wait;
use bruit_os::clock;
use bruit_proto::config::Behaviour;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::session::SyncState;

/// The bounds of the pause between two checks. Only threads are notified of a session's progress. Not derived.
const POLL_MIN: Duration = Duration::from_micros(250);
const POLL_MAX: Duration = Duration::from_millis(20);

/// Whether a handle may be read.
pub(super) struct FirstSync {
    is_done: AtomicBool,
}

impl FirstSync {
    pub fn new(behaviour: Behaviour) -> FirstSync {
        FirstSync { is_done: AtomicBool::new(!behaviour.syncs_on_open) }
    }

    #[inline]
    pub fn is_done(&self, state: impl FnOnce() -> SyncState) -> bool {
        if !self.is_done.load(Relaxed) && state() == SyncState::Done {
            self.is_done.store(true, Relaxed);
        }
        self.is_done.load(Relaxed)
    }

    /// `check` returns the session's state, and a number that changes as data arrives. Without `wait`, the call fails
    /// after `store_timeout` without progress, so a large download is no error.
    pub async fn wait(
        &self,
        node: &Arc<Shared>,
        label: impl Fn() -> String,
        wait: Option<Wait>,
        check: impl Fn() -> Result<(SyncState, u64)>,
    ) -> Result<()> {
        let patience = Wait::For(node.config.lock().store_timeout);
        let (mut deadline, mut pause, mut before) = (wait.unwrap_or(patience).deadline(), POLL_MIN, 0);
        loop {
            let (state, received) = check()?;
            let (is_running, obstacle) = match state {
                SyncState::Done => break,
                SyncState::Running(obstacle) => (true, obstacle),
                SyncState::Stalled(cause, remedy) => (false, Some((cause, remedy))),
            };
            if std::mem::replace(&mut before, received) != received && wait.is_none() && is_running {
                deadline = patience.deadline();
            }
            if deadline.is_some_and(|at| at <= clock::instant()) {
                return Err(not_synchronized(node, &label(), obstacle));
            }
            sleep(pause).await;
            pause = POLL_MAX.min(pause + pause / 4);
        }
        self.is_done.store(true, Relaxed);
        Ok(())
    }
}

fn not_synchronized(node: &Arc<Shared>, label: &str, obstacle: Option<(String, &'static str)>) -> Error {
    let (cause, remedy) = node.peek(|live| live.engine.sync_obstacle()).flatten().or(obstacle).unwrap_or_else(|| {
        ("the other replicas have not sent it".into(), "run `bruit doctor`, or allow a longer store_timeout")
    });
    let cause =
        cause.strip_prefix(label).map_or(&*cause, |rest| rest.trim_start_matches(" cannot synchronize:").trim());
    Error::new(Code::Timeout, format!("{label} has not synchronized, so it may lack data: {cause}; {remedy}"))
}
