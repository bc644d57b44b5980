//! The wait with which edition 2 opens a collection or a log, so that its first read is not a false "missing".

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use crate::delivery::task::sleep;
use crate::node::Shared;
use crate::node::replicas::Caller;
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
    /// A store has its data open all the time, but may have been cut off since it synchronized.
    resync: AtomicU64,
}

impl FirstSync {
    pub fn new(behaviour: Behaviour) -> FirstSync {
        FirstSync { is_done: AtomicBool::new(!behaviour.syncs_on_open), resync: AtomicU64::new(0) }
    }

    /// Call it before the handle is shared.
    pub fn begin(&self, caller: &Caller<'_>) {
        if !self.is_done.load(Relaxed) {
            self.resync.store(caller.resync(), Relaxed);
        }
    }

    #[inline]
    pub fn is_done<'a>(&self, caller: impl FnOnce() -> Caller<'a>) -> bool {
        self.is_done.load(Relaxed) || self.state(&caller()) == SyncState::Done
    }

    fn state(&self, caller: &Caller<'_>) -> SyncState {
        let state = caller.sync_state(self.resync.load(Relaxed));
        self.is_done.fetch_or(state == SyncState::Done, Relaxed);
        state
    }

    /// `check` returns a number that changes as data arrives. Without `wait`, the call fails
    /// after `store_timeout` without progress, so a large download is no error.
    pub async fn wait(
        &self,
        (node, caller): (&Arc<Shared>, Caller<'_>),
        label: impl Fn() -> String,
        wait: Option<Wait>,
        check: impl Fn() -> Result<u64>,
    ) -> Result<()> {
        let patience = Wait::For(node.config.lock().store_timeout);
        let (mut deadline, mut pause, mut before) = (wait.unwrap_or(patience).deadline(), POLL_MIN, 0);
        loop {
            let received = check()?;
            let (is_running, obstacle) = match self.state(&caller) {
                SyncState::Done => return Ok(()),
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
