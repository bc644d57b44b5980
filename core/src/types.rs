//! Small types that applications give to a node and get from it.

use std::os::fd::RawFd;
use std::time::Instant as Clock;

use bruit_proto::id::NodeName;
use bruit_proto::time::Duration;

/// How long a call may wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// Begin and return at once.
    Now,
    For(Duration),
    Forever,
}

impl Wait {
    /// `None`: there is no deadline.
    pub(crate) fn deadline(self) -> Option<Clock> {
        match self {
            Wait::Now => Some(Clock::now()),
            Wait::For(d) => Clock::now().checked_add(d),
            Wait::Forever => None,
        }
    }
}

/// The state of a node.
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

/// Sockets that the application has opened and bound. The option `bind` has no effect on them, and takes their address unless it is set.
/// `start` duplicates them. The caller keeps its own, and may close
/// them at any time. While the node runs, the TCP socket does not block, which also affects the caller's descriptor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Adopt {
    pub udp: Option<RawFd>,
    /// It may listen already, or only be bound.
    pub tcp: Option<RawFd>,
}

/// What [`Node::sync`](crate::runtime::Node::sync) has exchanged with a member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Synced {
    pub member: NodeName,
    /// How many changes of members and their metadata this node has learned, also from others in that time.
    pub learned: u64,
    /// How many members this node knew better than the other one.
    pub told: u64,
    /// How many broadcasts arrived that this node had missed.
    pub broadcasts: u64,
    pub took: Duration,
}

/// How many members a broadcast has reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Reach {
    /// How many other members were alive or suspect when it was sent.
    pub listed: usize,
    /// How many of them had it in their applications when the wait ended.
    pub reached: usize,
}
