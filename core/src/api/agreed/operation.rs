//! Submits operations to the Raft voters, and awaits their decisions.

use std::sync::Arc;
use std::time::Instant as Clock;

use crossbeam_channel::RecvTimeoutError;

use crate::delivery::oneshot::{self, Receiver};
use crate::delivery::task::Finally;
use crate::node::Shared;
use crate::types::Wait;
use bruit_os::clock;
use bruit_proto::consensus::calls::errors::{operation_timed_out, outcome_unknown};
use bruit_proto::engine::Engine;
use bruit_proto::error::{Error, Result};
use bruit_proto::outbox::Outbox;
use bruit_proto::time::Now;
use bruit_proto::wire::agreement::Answer;

/// Submits an operation to the voters and waits for the result. Returns `None` if there is nothing to submit, or
/// the caller does not wait.
pub(super) async fn submit(
    node: &Arc<Shared>,
    wait: Wait,
    begin: impl FnOnce(&mut Engine, Now, &mut Outbox) -> Result<Option<u64>>,
) -> Result<Option<Answer>> {
    node.check()?;
    let (tx, rx) = oneshot::channel();
    let begun = node.call(|live, out, now| {
        let number = begin(&mut live.engine, now, out)?;
        if let Some(number) = number.filter(|_| wait != Wait::Now) {
            live.pending.agreements.add_operation(number, tx);
        }
        Ok::<_, Error>(number)
    })??;
    let Some(number) = begun else { return Ok(None) };
    if wait == Wait::Now {
        return Ok(None);
    }
    let _forget = Finally(|| {
        node.peek(|live| live.pending.agreements.forget_operation(&mut live.engine, number));
    });
    await_decision(node, rx, wait.deadline(), operation_timed_out).await?.ok_or_else(outcome_unknown).map(Some)
}

/// `timed_out` builds the error for a timeout, given whether this node reaches a quorum.
pub(super) async fn await_decision<T>(
    node: &Arc<Shared>,
    rx: Receiver<T>,
    until: Option<Clock>,
    timed_out: fn(bool) -> Error,
) -> Result<T> {
    rx.receive(until).await.map_err(|error| match error {
        RecvTimeoutError::Disconnected => node.interrupted(),
        RecvTimeoutError::Timeout => {
            timed_out(node.peek(|live| live.engine.lacks_quorum(clock::mono())) == Some(false))
        }
    })
}
