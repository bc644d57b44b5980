//! The interface through which messages, answers, streams and subscriptions reach their node.
//!
//! They outlive the calls that created them, and report back what the application does with them. A trait keeps them
//! independent of the node's internals.

use std::sync::{Arc, Weak};

use crate::stats::Tally;
use bruit_proto::engine::AnswerContent;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::{NodeName, RunId};
use bruit_proto::message::{Account, Chunk, Delivery, Manner, StreamId, ValidationResult, Weight};

pub(crate) trait Host: Send + Sync + 'static {
    fn tally(&self) -> &Tally;

    /// Returns `E_FORKED` in a forked child. Call it before taking any lock.
    fn check_process(&self) -> Result<()>;

    /// The error for a wait that a close or a stop has interrupted.
    fn interruption(&self) -> Error;

    /// The application has dropped something of this weight, so its sender may send more.
    fn free(&self, weight: Weight, account: Account);

    /// Answers the request `manner` of that run.
    fn answer(self: Arc<Self>, run: RunId, manner: Manner, said: AnswerContent<'_>) -> Result<()>;

    /// The application has validated a broadcast.
    fn validated(self: Arc<Self>, broadcast: &Delivery, result: ValidationResult) -> Result<()>;

    /// The name of a member that is listed.
    fn name_of(self: Arc<Self>, run: RunId) -> Option<NodeName>;

    fn use_stream(self: Arc<Self>, id: StreamId, call: StreamCall<'_>) -> Result<()>;
}

/// Returns the reference to its node that a message or a stream holds.
pub(crate) fn downgrade<N: Host>(node: &Arc<N>) -> Weak<dyn Host> {
    let weak: Weak<N> = Arc::downgrade(node);
    weak
}

/// The calls of an application on its end of a stream.
pub(crate) enum StreamCall<'a> {
    Write(&'a [Chunk]),
    /// Chunks of this weight were read.
    Consumed(usize),
    /// This end writes no more.
    Finish,
    Close,
    Reset(Code, &'a str),
}
