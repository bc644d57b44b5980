//! Applications that run unchanged on a real node and in the simulator.
//!
//! An [`App`] receives callbacks, and acts through its [`AppNode`]. It must not read clocks, start threads or use its
//! own randomness, so that a simulation is reproducible from its seed.

#[doc(hidden)]
pub mod opened;

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::engine::Claim;
use bruit_base::blob::Blob;
use bruit_base::config::Config;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::NodeName;
use bruit_base::time::{Duration, Now};
use bruit_base::view::{Event, View};
use bruit_data::crdt::batch::Write;
use bruit_data::crdt::entry_view::DataEntry;
use bruit_data::crdt::replica::Kind;
use bruit_data::replication::peers::Copies;
use bruit_log::reader::LogNews;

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

    /// Called when a key of an open collection is loaded, written, deleted or expires, here or on another member. One
    /// call can stand for several changes of the key.
    fn on_change(&mut self, _node: &mut dyn AppNode, _collection: &str, _key: &[u8]) {}

    /// Called when a collection has everything that the other members had when it was opened.
    fn on_ready(&mut self, _node: &mut dyn AppNode, _collection: &str) {}

    /// Called for each event or gap of an open log, in order. An error means that the store has failed, and is the last
    /// call.
    fn on_log(&mut self, _node: &mut dyn AppNode, _log: &str, _item: Result<LogNews>) {}

    /// Called with the result of [`AppNode::wait`]. After `E_TIMEOUT`, replication continues.
    fn on_confirmed(&mut self, _node: &mut dyn AppNode, _wait: u64, _result: Result<()>) {}

    /// Called once for each [`AppNode::lock`], with the fencing token or the refusal.
    fn on_lock(&mut self, _node: &mut dyn AppNode, _lock: u64, _fence: Result<u64>) {}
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

/// The node that an application runs on. Sending never blocks: if a queue is full, it returns `E_BUSY` and sends
/// nothing.
///
/// Real and simulated nodes implement every method. The defaults return `E_UNSUPPORTED`.
#[expect(unused_variables, reason = "the documentation shows the names")]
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

    /// Opens a CRDT map, set or counter until the application ends. [`App::on_change`] reports its keys. Returns
    /// `E_STATE` if the application has a collection or a log with this name open.
    fn open_collection(&mut self, kind: Kind, name: &str) -> Result<()> {
        Err(unsupported())
    }

    /// Applies writes to a collection, all or none. Returns the sequence number of the last one, for [`AppNode::wait`].
    fn write(&mut self, collection: &str, writes: &[Write<'_>]) -> Result<u64> {
        Err(unsupported())
    }

    /// Returns a key's entry from the local replica.
    fn get(&mut self, collection: &str, key: &[u8]) -> Result<Option<DataEntry>> {
        Err(unsupported())
    }

    /// Returns the entries whose keys start with `prefix`, in key order.
    fn list(&mut self, collection: &str, prefix: &[u8]) -> Result<Vec<DataEntry>> {
        Err(unsupported())
    }

    /// Opens an event log until the application ends. [`App::on_log`] gets its events, from the oldest retained one.
    /// `options` supplies retention and `one_order` (total order), if not the node's configuration.
    fn open_log(&mut self, name: &str, options: Option<&Config>) -> Result<()> {
        Err(unsupported())
    }

    /// Appends `(topic, data)` events, all or none. Returns the sequence number of the last one, for [`AppNode::wait`].
    /// On a real node this call blocks for the disk, and under backpressure.
    fn append(&mut self, log: &str, events: &[(&str, &[u8])]) -> Result<u64> {
        Err(unsupported())
    }

    /// Asks for an acknowledgement that `copies` other members have a write or an event, and all earlier ones. Returns
    /// the ID that [`App::on_confirmed`] gets within `timeout`.
    fn wait(&mut self, name: &str, write: u64, copies: Copies, timeout: Duration) -> Result<u64> {
        Err(unsupported())
    }

    /// Asks the voters for a lock, and returns the ID that [`App::on_lock`] gets. Pass every ID to [`AppNode::unlock`],
    /// even after a refusal or a loss. Returns `E_STATE` if no members vote.
    fn lock(&mut self, name: &str, how: Claim) -> Result<u64> {
        Err(unsupported())
    }

    /// Returns the lock's fencing token, `E_BUSY` before the grant, or `E_LOST` once its lease has expired. No callback
    /// reports a loss, so call this before each use, and pass the token to the resource that you protect.
    fn check_lock(&mut self, lock: u64) -> Result<u64> {
        Err(unsupported())
    }

    /// Releases a lock, or stops waiting for it. Returns `E_STATE` for an unknown ID.
    fn unlock(&mut self, lock: u64) -> Result<()> {
        Err(unsupported())
    }
}

fn unsupported() -> Error {
    Error::new(Code::Unsupported, "this AppNode has no collections, logs or locks: use Node::run_app or sim::Apps")
}

/// A pending callback about a collection, a log or a lock.
#[doc(hidden)]
pub enum Notice {
    Changed(String, Blob),
    Ready(String),
    Log(String, Result<LogNews>),
    Confirmed(u64, Result<()>),
    Locked(u64, Result<u64>),
}

impl Notice {
    pub fn deliver(self, app: &mut impl App, node: &mut dyn AppNode) {
        match self {
            Notice::Changed(name, key) => app.on_change(node, &name, &key),
            Notice::Ready(name) => app.on_ready(node, &name),
            Notice::Log(name, item) => app.on_log(node, &name, item),
            Notice::Confirmed(wait, result) => app.on_confirmed(node, wait, result),
            // An earlier callback has unlocked it.
            Notice::Locked(lock, _) if node.check_lock(lock).is_err_and(|error| error.code == Code::State) => {}
            Notice::Locked(lock, fence) => app.on_lock(node, lock, fence),
        }
    }
}
