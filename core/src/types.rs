//! Small parameter and result types of the API.

use std::time::Instant as Clock;

use bruit_os::clock;
use bruit_os::descriptors::RawDescriptor;
use bruit_proto::id::NodeName;
use bruit_proto::time::Duration;

/// How long a call may block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// Do not block: start the operation and return.
    Now,
    For(Duration),
    Forever,
}

impl Wait {
    /// `None`: there is no deadline.
    pub(crate) fn deadline(self) -> Option<Clock> {
        match self {
            Wait::Now => Some(clock::instant()),
            Wait::For(d) => clock::instant().checked_add(d),
            Wait::Forever => None,
        }
    }
}

/// A node's lifecycle state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i32)]
pub enum NodeState {
    New = 0,
    Running = 1,
    Leaving = 2,
    Left = 3,
    Stopped = 4,
    Failed = 5,
}

/// Pre-bound sockets for the node to use, as with socket activation. `bind` does not affect them, and defaults to their
/// address.
///
/// `start` duplicates the descriptors, so you can close yours at any time. While the node runs, the TCP socket is
/// non-blocking, which also affects your descriptor. On Windows both sockets become non-blocking, and stay so.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Adopt {
    pub udp: Option<RawDescriptor>,
    /// A TCP socket that is bound, and optionally listening.
    pub tcp: Option<RawDescriptor>,
}

/// The result of [`Node::sync`](crate::runtime::Node::sync).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Synced {
    pub member: NodeName,
    /// The membership and metadata changes that this node learned during the sync, from any peer.
    pub learned: u64,
    /// The members for which this node had newer information than the peer.
    pub told: u64,
    /// The missed broadcasts that this node recovered.
    pub broadcasts: u64,
    pub took: Duration,
}

/// How many members a broadcast reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Reach {
    /// The other members that were alive or suspect when it was sent.
    pub listed: usize,
    /// How many of them had delivered it to their applications when the wait ended.
    pub reached: usize,
}
