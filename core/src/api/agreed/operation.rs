//! Submits operations to the Raft voters, and awaits their decisions.

use std::sync::Arc;
use std::time::Instant as Clock;

use crossbeam_channel::RecvTimeoutError;

use crate::delivery::oneshot::{self, Receiver};
use crate::delivery::task::Finally;
use crate::node::Shared;
use crate::types::Wait;
use bruit_os::clock;
use bruit_proto::engine::Engine;
use bruit_proto::error::{Code, Error, Result};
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
    let answer = await_decision(node, rx, wait.deadline()).await;
    let unknown =
        || Error::new(Code::Timeout, "this node was cut off from the voters during the call; the outcome is unknown");
    answer?.ok_or_else(unknown).map(Some)
}

pub(super) async fn await_decision<T>(node: &Arc<Shared>, rx: Receiver<T>, until: Option<Clock>) -> Result<T> {
    match rx.receive(until).await {
        Ok(answer) => Ok(answer),
        Err(RecvTimeoutError::Disconnected) => Err(node.interrupted()),
        Err(RecvTimeoutError::Timeout) => Err(timeout_error(node)),
    }
}

/// The same for a read, which has no effect that could follow a timeout.
pub(super) async fn await_read<T>(node: &Arc<Shared>, rx: Receiver<T>, until: Option<Clock>) -> Result<T> {
    await_decision(node, rx, until).await.map_err(|error| match error.code {
        Code::NoQuorum => Error::new(error.code, "no majority of the voters (quorum) has answered the read; try again"),
        Code::Timeout => Error::new(error.code, "the voters did not answer the read in time; try again"),
        _ => error,
    })
}

/// Builds the error for an operation that timed out.
pub(super) fn timeout_error(node: &Arc<Shared>) -> Error {
    if node.peek(|live| live.engine.lacks_quorum(clock::mono())) == Some(false) {
        return Error::new(Code::Timeout, "the voters did not commit the operation in time; it may still commit");
    }
    Error::new(Code::NoQuorum, "no majority of the voters (quorum) has answered; the operation may still commit")
}
