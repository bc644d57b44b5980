//! Applications that run on a real node and in the simulator, without a change.
//!
//! An [`App`] is told what happens, and acts through its [`AppNode`]. It reads no clock, starts no thread and draws no
//! randomness of its own, so a run in the simulator can be repeated from its seed.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::error::{Code, Result};
use crate::id::NodeName;
use crate::time::{Duration, Now};
use crate::view::{Event, View};

/// An application: its functions are called when something happens, one at a time and in that order. None may wait, because
/// everything else waits for it. Each has a default that does nothing.
pub trait App: Send + 'static {
    /// The application begins. On a restarted machine this is a new application, and the memory of the old one is gone.
    fn on_start(&mut self, _node: &mut dyn AppNode) {}

    /// The list of members has changed, or something else is worth knowing.
    fn on_event(&mut self, _node: &mut dyn AppNode, _event: &Event) {}

    /// A message for this node, or a broadcast.
    fn on_message(&mut self, _node: &mut dyn AppNode, _letter: &Letter<'_>) {}

    /// A request. The reply leaves at once; an error has a code that the other side gets, too.
    fn on_request(&mut self, _node: &mut dyn AppNode, letter: &Letter<'_>) -> core::result::Result<Vec<u8>, Refusal> {
        Err((Code::NoHandler, alloc::format!("the application has no answer for topic {:?}", letter.topic)))
    }

    /// The reply to a request of this application; `number`: as [`AppNode::request`] returned it.
    fn on_reply(&mut self, _node: &mut dyn AppNode, _number: u64, _reply: Result<&[u8]>) {}

    /// A timer has ended.
    fn on_timer(&mut self, _node: &mut dyn AppNode, _timer: u64) {}
}

/// Why a request is not answered, for the member that asked.
pub type Refusal = (Code, String);

/// A message, as an application gets it.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Letter<'a> {
    pub from: &'a NodeName,
    pub topic: &'a str,
    pub data: &'a [u8],
    /// It was sent to all members.
    pub is_broadcast: bool,
}

impl<'a> Letter<'a> {
    #[doc(hidden)]
    pub fn new(from: &'a NodeName, topic: &'a str, data: &'a [u8], is_broadcast: bool) -> Letter<'a> {
        Letter { from, topic, data, is_broadcast }
    }
}

/// The node that an application runs on. No call waits: a full queue is `E_BUSY`, and nothing was sent then.
pub trait AppNode {
    fn name(&self) -> &NodeName;

    /// `mono` measures time; `wall` is the time of day, which may jump.
    fn now(&self) -> Now;

    /// All members, as this node sees them.
    fn members(&mut self) -> Arc<View>;

    /// A number that nobody can predict. In the simulator it follows from the seed.
    fn random(&mut self) -> u64;

    /// Sends a message to one member. It arrives in the order of its topic, and once, as long as both live.
    fn send(&mut self, to: &str, topic: &str, data: &[u8]) -> Result<()>;

    /// Sends a message to all other members. Returns its number among the broadcasts of this run.
    fn broadcast(&mut self, topic: &str, data: &[u8]) -> Result<u64>;

    /// Asks a member. [`App::on_reply`] follows, with `E_TIMEOUT` after that time. Returns the number of the request.
    fn request(&mut self, to: &str, topic: &str, data: &[u8], timeout: Duration) -> Result<u64>;

    /// [`App::on_timer`] follows after that time. A timer with the same number is moved.
    fn set_timer(&mut self, timer: u64, after: Duration);

    fn stop_timer(&mut self, timer: u64);
}
