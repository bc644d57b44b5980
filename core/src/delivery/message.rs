//! Received messages, and replies to requests.

use std::sync::atomic::{AtomicBool, AtomicI32, AtomicUsize, Ordering::*};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::host::Host;
use bruit_proto::engine;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::{Epoch, NodeName, RunId};
use bruit_proto::message::{Body, Delivery, Listener, Manner, Passage, Query, ValidationResult, Verdict, Weight};

pub(crate) type MessageFn = Box<dyn FnMut(&Message) + Send>;
pub(crate) type VerdictFn = Box<dyn FnMut(&Message) -> Verdict + Send>;
pub(crate) type AnswerFn = Box<dyn FnOnce(Result<Body>) + Send>;

/// A received message. Clones share its data, and it can outlive the node.
///
/// The data counts towards `inbox_bytes` until the last clone is dropped. Dropping the last clone of a request without
/// [`Message::reply`] or [`Message::fail`] sends `E_NO_REPLY` to the requester.
#[derive(Clone)]
pub struct Message(Arc<Inner>);

struct Inner {
    delivery: Delivery,
    node: Weak<dyn Host>,
    /// It needs no reply, or has one.
    settled: AtomicBool,
    /// The error of the last reply that could not be sent, if another reply may be tried.
    unsent: AtomicI32,
    /// How many verdicts are still missing.
    validators: AtomicUsize,
    /// If it is accepted, it is not passed on.
    stays: AtomicBool,
}

/// The requester can distinguish a failed handler from a reply that could not be sent.
fn why_unanswered(code: i32) -> (Code, &'static str) {
    match Code::from_number(code.into()) {
        Some(Code::Busy) => (Code::Busy, "there was no room for the reply: send the request again"),
        Some(Code::TooBig) => (Code::TooBig, "the reply exceeds the maximum message size"),
        _ => (Code::NoReply, "the handler did not reply"),
    }
}

impl Message {
    pub(crate) fn new(delivery: Delivery, node: Weak<dyn Host>) -> Message {
        let settled = !wants_answer(delivery.manner);
        Message::make(delivery, node, settled, 0)
    }

    /// A broadcast that is forwarded when this many validators have accepted it.
    pub(crate) fn to_be_validated(delivery: Delivery, node: Weak<dyn Host>, validators: usize) -> Message {
        Message::make(delivery, node, true, validators)
    }

    fn make(delivery: Delivery, node: Weak<dyn Host>, settled: bool, validators: usize) -> Message {
        Message(Arc::new(Inner {
            delivery,
            node,
            settled: AtomicBool::new(settled),
            unsent: AtomicI32::new(0),
            validators: AtomicUsize::new(validators),
            stays: AtomicBool::new(false),
        }))
    }

    pub fn topic(&self) -> &str {
        self.0.delivery.body.topic()
    }

    pub fn data(&self) -> &[u8] {
        self.0.delivery.body.data()
    }

    /// Returns the topic and data as one shared buffer.
    pub fn body(&self) -> &Body {
        &self.0.delivery.body
    }

    /// Returns the sender. For a broadcast this is the origin, not the last hop.
    pub fn sender(&self) -> &NodeName {
        &self.0.delivery.from
    }

    /// Returns the epoch of the sender's run.
    pub fn epoch(&self) -> Epoch {
        self.0.delivery.epoch
    }

    /// Returns the ID of the sender's run.
    pub fn run(&self) -> RunId {
        self.0.delivery.run
    }

    /// Returns how the message was sent.
    pub fn manner(&self) -> Manner {
        self.0.delivery.manner
    }

    /// The only listener that gets it, if there is one.
    pub(crate) fn listener(&self) -> Option<Listener> {
        self.0.delivery.passage.listener
    }

    /// Returns the ID of the listener for which this broadcast is replayed, or 0 if it is live. Only relevant with
    /// [`MixedQueue::listen_with_history`](crate::runtime::MixedQueue::listen_with_history).
    pub fn history_of(&self) -> u64 {
        self.listener().map_or(0, |listener| listener.0.get())
    }

    /// Returns whether this is the empty marker that ends a listener's replay.
    pub fn is_end_of_history(&self) -> bool {
        self.0.delivery.is_end_of_history()
    }

    pub(crate) fn is_broadcast(&self) -> bool {
        matches!(self.manner(), Manner::Broadcast { .. })
    }

    /// Returns the number that the sending call returned: a broadcast's sequence number, a request ID or a receipt ID.
    /// It is 0 if there was none.
    pub fn number(&self) -> u64 {
        match self.manner() {
            Manner::Broadcast { seq } => seq,
            Manner::Request { id } | Manner::Query(Query { id, .. }) => id,
            Manner::Reliable | Manner::BestEffort => self.0.delivery.receipt,
        }
    }

    /// Returns when it arrived, by this machine's clock, to within a few milliseconds.
    pub fn received(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.0.delivery.passage.received.0)
    }

    /// Returns when a broadcast or query was sent, by this machine's clock. Each hop adds the time that it held the
    /// message, so the sender's clock does not matter. Returns `None` for a direct message.
    pub fn sent(&self) -> Option<SystemTime> {
        let (sent, _) = self.times();
        (sent > 0).then(|| UNIX_EPOCH + Duration::from_millis(sent))
    }

    /// Returns `(sent, received)` in Unix milliseconds, with 0 for unknown.
    pub fn times(&self) -> (u64, u64) {
        let Passage { received, age, .. } = self.0.delivery.passage;
        let has_age = matches!(self.manner(), Manner::Broadcast { .. } | Manner::Query(_));
        (if has_age { received.0.saturating_sub(age.into()) } else { 0 }, received.0)
    }

    /// Returns the last hop: the member that forwarded a broadcast, or the sender of any other message. Returns `None`
    /// if that is this node, or is no longer listed.
    pub fn through(&self) -> Option<NodeName> {
        let run = self.0.delivery.passage.through?;
        if run == self.run() { Some(self.sender().clone()) } else { self.0.node.upgrade()?.name_of(run) }
    }

    /// In a validator, accepts a broadcast for this node only: it is delivered here, but neither forwarded nor retained
    /// for other members.
    pub fn keep_here(&self) {
        self.0.stays.store(true, Release);
    }

    /// Returns whether the sender expects a reply, as for a request or a query.
    pub fn is_request(&self) -> bool {
        wants_answer(self.manner())
    }

    /// Returns whether it is a query to many members. Answers after its timeout are rejected.
    pub fn is_query(&self) -> bool {
        matches!(self.manner(), Manner::Query(_))
    }

    /// Returns whether the request has been answered, through any clone.
    pub fn is_answered(&self) -> bool {
        self.is_request() && self.0.settled.load(Acquire)
    }

    /// Replies to a request. You can call it later, and from any thread.
    ///
    /// Returns `E_STATE` if the message is not a request or is already answered, and otherwise fails like
    /// [`Node::send`](crate::runtime::Node::send).
    pub fn reply(&self, data: &[u8]) -> Result<()> {
        self.answer(Ok(data))
    }

    /// Replies with an error, usually [`Code::Remote`]. Codes that would describe the requester's own node or handles,
    /// such as `E_STATE` and `E_PANIC`, arrive as [`Code::Remote`].
    pub fn fail(&self, code: Code, text: &str) -> Result<()> {
        self.answer(Err((code, text)))
    }

    fn answer(&self, answer: engine::AnswerContent<'_>) -> Result<()> {
        if !self.is_request() {
            return Err(Error::new(Code::State, "the message is not a request, so it needs no reply"));
        }
        let Some(node) = self.0.node.upgrade() else {
            return Err(Error::new(Code::State, "the node that received the request is gone"));
        };
        if self.0.settled.swap(true, AcqRel) {
            return Err(Error::new(Code::State, "the request has already been answered"));
        }
        // After a reply that could not be sent (too large, queue full) another one may be tried.
        node.answer(self.run(), self.manner(), answer).inspect_err(|error| {
            self.0.unsent.store(error.code as i32, Release);
            self.0.settled.store(false, Release);
        })
    }

    /// Gives one validator's verdict on a broadcast. You can call it later, and from any thread. All validators must
    /// accept; dropping the last clone without a verdict accepts.
    ///
    /// Returns `E_STATE` if the message is not awaiting a verdict.
    pub fn judge(&self, verdict: Verdict) -> Result<()> {
        let left = match verdict {
            Verdict::Accept => self.0.validators.try_update(AcqRel, Acquire, |left| left.checked_sub(1)),
            Verdict::Reject => {
                Ok(self.0.validators.swap(0, AcqRel)).and_then(|left| if left > 0 { Ok(1) } else { Err(0) })
            }
        };
        let left = left.map_err(|_| {
            Error::new(
                Code::State,
                "the message needs no verdict: it is not a broadcast awaiting validation, or already has its verdict",
            )
        })?;
        match (left, self.0.node.upgrade()) {
            (1, Some(node)) => node.validated(&self.0.delivery, self.0.result(verdict)),
            _ => Ok(()),
        }
    }

    /// No queue and no other thread has a clone.
    pub(crate) fn is_the_last_copy(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }

    pub(crate) fn weight(&self) -> Weight {
        self.0.delivery.weight()
    }

    /// The node is stopping, so dropping the message must not send anything.
    pub(crate) fn silence(&self) {
        self.0.settled.store(true, Release);
        self.0.validators.store(0, Release);
    }
}

impl Inner {
    fn result(&self, verdict: Verdict) -> ValidationResult {
        match verdict {
            Verdict::Reject => ValidationResult::Reject,
            Verdict::Accept if self.stays.load(Acquire) => ValidationResult::KeepHere,
            Verdict::Accept => ValidationResult::PassOn,
        }
    }
}

fn wants_answer(manner: Manner) -> bool {
    matches!(manner, Manner::Request { .. } | Manner::Query(_))
}

impl std::fmt::Debug for Message {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.delivery.fmt(f)
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        let Some(node) = self.node.upgrade() else { return };
        node.free(self.delivery.weight(), self.delivery.account);
        if *self.validators.get_mut() > 0 {
            let _ = node.clone().validated(&self.delivery, self.result(Verdict::Accept));
        }
        if !*self.settled.get_mut() {
            let why = why_unanswered(*self.unsent.get_mut());
            let _ = node.answer(self.delivery.run, self.delivery.manner, Err(why));
        }
    }
}
