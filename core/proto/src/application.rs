//! Applications that run unchanged on a real node and in the simulator.
//!
//! An [`App`] receives callbacks, and acts through its [`AppNode`]. It must not read clocks, start threads or use its
//! own randomness, so that a simulation is reproducible from its seed.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::error::{Code, Result};
use crate::id::NodeName;
use crate::time::{Duration, Now};
use crate::view::{Event, View};

/// An event-driven application. Callbacks run one at a time, in event order, and must not block. Every method has a
/// default implementation.
pub trait App: Send + 'static {
    /// Called when the application starts. A restarted machine gets a new instance, without the old one's state.
    fn on_start(&mut self, _node: &mut dyn AppNode) {}

    /// Called for each membership change or other node event.
    fn on_event(&mut self, _node: &mut dyn AppNode, _event: &Event) {}

    /// Called for each direct message or broadcast.
    fn on_message(&mut self, _node: &mut dyn AppNode, _letter: &Letter<'_>) {}

    /// Called for each request. The reply, or the error and its code, is sent immediately.
    fn on_request(&mut self, _node: &mut dyn AppNode, letter: &Letter<'_>) -> core::result::Result<Vec<u8>, Refusal> {
        Err((Code::NoHandler, alloc::format!("the application has no handler for topic {:?}", letter.topic)))
    }

    /// Called with the reply to a request. `number` is the ID that [`AppNode::request`] returned.
    fn on_reply(&mut self, _node: &mut dyn AppNode, _number: u64, _reply: Result<&[u8]>) {}

    /// Called when a timer fires.
    fn on_timer(&mut self, _node: &mut dyn AppNode, _timer: u64) {}
}

/// The error code and message with which an application fails a request.
pub type Refusal = (Code, String);

/// A message received by an [`App`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Letter<'a> {
    pub from: &'a NodeName,
    pub topic: &'a str,
    pub data: &'a [u8],
    /// Whether it was sent to all members.
    pub is_broadcast: bool,
}

impl<'a> Letter<'a> {
    #[doc(hidden)]
    pub fn new(from: &'a NodeName, topic: &'a str, data: &'a [u8], is_broadcast: bool) -> Letter<'a> {
        Letter { from, topic, data, is_broadcast }
    }
}

/// The node that an application runs on. No call blocks: if a queue is full, it returns `E_BUSY` and sends nothing.
pub trait AppNode {
    fn name(&self) -> &NodeName;

    /// Returns the current time. `mono` is monotonic; `wall` is the time of day, and may jump.
    fn now(&self) -> Now;

    /// Returns this node's view of the cluster.
    fn members(&mut self) -> Arc<View>;

    /// Returns an unpredictable number. In the simulator it is derived from the seed.
    fn random(&mut self) -> u64;

    /// Sends a message to one member. It arrives once, in order per topic, as long as both members are alive.
    fn send(&mut self, to: &str, topic: &str, data: &[u8]) -> Result<()>;

    /// Broadcasts to all other members. Returns the broadcast's sequence number within this run.
    fn broadcast(&mut self, topic: &str, data: &[u8]) -> Result<u64>;

    /// Sends a request and returns its ID. [`App::on_reply`] gets the reply, or `E_TIMEOUT` after `timeout`.
    fn request(&mut self, to: &str, topic: &str, data: &[u8], timeout: Duration) -> Result<u64>;

    /// Schedules [`App::on_timer`] to run after a delay, replacing any timer with the same ID.
    fn set_timer(&mut self, timer: u64, after: Duration);

    fn stop_timer(&mut self, timer: u64);
}
