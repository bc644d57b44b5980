//! What a node knows of its dealings with one member, and what its gossip does.

use alloc::vec::Vec;
use core::ops::AddAssign;

use crate::error::Error;
use crate::id::NodeName;
use crate::time::Duration;

/// The dealings with one member, from this node's side. The counts begin anew when the member restarts, or when it was
/// no longer listed.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct About {
    pub member: NodeName,
    /// How long ago the last packet of the member arrived, within a quarter of a second. `None`: none has arrived since
    /// the member is listed.
    pub heard: Option<Duration>,
    /// The smoothed round-trip time; zero if unknown.
    pub rtt: Duration,
    /// φ of the member's silence. `None` unless `detector = phi`.
    pub phi: Option<f64>,
    /// From 100 down to 0. A ping that gets no direct answer in time takes 5, and each answer adds 1. With
    /// `detector = phi`, silences and heartbeats count instead.
    pub reliability: u32,
    /// Messages to the member: also requests, replies and answers, and those of shared collections and event logs. Byte
    /// streams count with their bytes only.
    pub sent: Traffic,
    /// The same from the member.
    pub received: Traffic,
    /// Those of `sent` that the member has not acknowledged. What goes by datagram never waits.
    pub queued: Traffic,
    /// The members that suspect it, while it is suspected: up to eight of them.
    pub accusers: Vec<NodeName>,
    /// The member has another list of members than this node, or had one when the two compared theirs lately.
    pub lists_differ: bool,
}

impl About {
    #[doc(hidden)]
    pub fn new(member: NodeName) -> About {
        About {
            member,
            heard: None,
            rtt: Duration::ZERO,
            phi: None,
            reliability: 100,
            sent: Traffic::default(),
            received: Traffic::default(),
            queued: Traffic::default(),
            accusers: Vec::new(),
            lists_differ: false,
        }
    }
}

/// What the gossip of a node does, for programs that ask for it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GossipEvent {
    /// A round: this node has sent news of members to some others. (News also travels in other packets, without a round.)
    Round {
        to: Vec<NodeName>,
        /// How many pieces of news there were, over all packets.
        news: u64,
        bytes: u64,
    },
    /// This node has compared its members and their metadata with another member, and the two have exchanged what
    /// differed: because it was time, because their tables differed, or because the application called `sync`.
    Exchanged {
        member: NodeName,
        /// How many changes of members and their metadata this node has learned, also from others in that time.
        learned: u64,
        /// How many members this node knew better than the other one.
        told: u64,
        /// How many broadcasts arrived that this node had missed.
        broadcasts: u64,
        took: Duration,
        /// Why it has ended early. `E_TIMEOUT`: there was no answer, or a datagram was lost.
        error: Option<Error>,
    },
    /// The application was too slow, and has missed that many of these.
    Missed(u64),
}

/// An amount of messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Traffic {
    pub messages: u64,
    /// The size of topics and data.
    pub bytes: u64,
}

impl Traffic {
    pub(crate) fn of(messages: u64, bytes: usize) -> Traffic {
        Traffic { messages, bytes: bytes as u64 }
    }
}

impl AddAssign for Traffic {
    fn add_assign(&mut self, more: Traffic) {
        self.messages += more.messages;
        self.bytes += more.bytes;
    }
}

/// Messages in both directions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BothWays {
    pub sent: Traffic,
    pub received: Traffic,
}
