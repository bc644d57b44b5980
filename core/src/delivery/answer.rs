//! The results of a query: answers, acknowledgements, and its end.

use std::sync::Weak;

use super::host::Host;
use bruit_os::lock::Mutex;
use bruit_proto::error::{Code, Error};
use bruit_proto::id::{Epoch, NodeName, RunId};
use bruit_proto::message::{Account, Answer, Body, Gathered};

/// The callback of one query.
pub(crate) type QueryFn = Box<dyn FnMut(Progress) + Send>;

/// The callback of a query. The thread that ends the query takes it out.
pub(crate) type QueryHandler = Mutex<Option<QueryFn>>;

/// An answer, an acknowledgement or the end of a query.
#[derive(Debug)]
pub enum Progress {
    Answer(Reply),
    /// A member acknowledged the query. Reported only with [`Question::acks`](bruit_proto::engine::Question::acks).
    Heard(NodeName),
    /// The query has ended, and no more results follow.
    End(Gathered),
}

/// A member's answer to a query. It counts towards `inbox_bytes` until it is dropped.
#[derive(Debug)]
pub struct Reply {
    answer: Answer,
    node: Weak<dyn Host>,
}

impl Reply {
    pub(crate) fn new(answer: Answer, node: Weak<dyn Host>) -> Reply {
        Reply { answer, node }
    }

    /// Returns the member that answered.
    pub fn sender(&self) -> &NodeName {
        &self.answer.from
    }

    /// Returns the epoch of that member's run.
    pub fn epoch(&self) -> Epoch {
        self.answer.epoch
    }

    /// Returns the ID of that member's run.
    pub fn run(&self) -> RunId {
        self.answer.run
    }

    /// Returns the answer, or the error: `E_NO_HANDLER`, `E_NO_REPLY`, or the one from the member's handler.
    pub fn result(&self) -> std::result::Result<&Body, &Error> {
        self.answer.said.as_ref()
    }

    /// Returns the answer's data, which is empty for an error.
    pub fn data(&self) -> &[u8] {
        self.answer.said.as_ref().map_or(&[], Body::data)
    }

    /// Returns the error code, or `None` for a successful answer.
    pub fn code(&self) -> Option<Code> {
        self.answer.said.as_ref().err().map(|e| e.code)
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        if let Some(node) = self.node.upgrade() {
            node.free(self.answer.weight(), Account::NONE);
        }
    }
}
