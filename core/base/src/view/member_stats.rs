//! Per-member statistics, and gossip events.

use alloc::vec::Vec;
use core::ops::AddAssign;

use crate::config::Cipher;
use crate::error::Error;
use crate::id::NodeName;
use crate::time::Duration;

/// This node's statistics for one member. They reset when the member restarts or is removed from the table.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct About {
    pub member: NodeName,
    /// The time since the member's last packet, accurate to 250 ms. `None` if none has arrived since it was listed.
    pub heard: Option<Duration>,
    /// The smoothed round-trip time; zero if unknown.
    pub rtt: Duration,
    /// The phi accrual suspicion level. `None` unless `detector = phi`.
    pub phi: Option<f64>,
    /// A score from 0 to 100. A ping without a timely direct response subtracts 5, and each response adds 1. With
    /// `detector = phi`, silences and heartbeats count instead.
    pub reliability: u32,
    /// Messages sent to the member, including requests, replies, query answers and replication of collections and logs.
    /// Streams count only as bytes.
    pub sent: Traffic,
    /// Messages received from the member, counted like `sent`.
    pub received: Traffic,
    /// The part of `sent` that is not yet acknowledged. Datagrams are never queued.
    pub queued: Traffic,
    /// Up to eight of the members that currently suspect it.
    pub accusers: Vec<NodeName>,
    /// Whether its member table differs from this node's, or did at a recent comparison.
    pub lists_differ: bool,
    /// The cipher of this node's packets to the member, or `None` for plaintext. With `cipher = auto`, small packets
    /// use ChaCha20-Poly1305 regardless.
    pub cipher: Option<Cipher>,
    /// Whether this node compresses large packets to the member, because both use the same `compressor`.
    pub is_compressed: bool,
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
            cipher: None,
            is_compressed: false,
        }
    }
}

/// A gossip round or anti-entropy exchange, reported to observers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GossipEvent {
    /// This node sent membership updates to some peers in a gossip round. Updates piggybacked on other packets are not
    /// reported.
    Round {
        to: Vec<NodeName>,
        /// The number of updates, summed over all packets.
        news: u64,
        bytes: u64,
    },
    /// This node ran anti-entropy on members and metadata with a peer: periodically, because their tables differed, or
    /// because the application called `sync`.
    Exchanged {
        member: NodeName,
        /// The membership and metadata changes that this node learned during the exchange, from any peer.
        learned: u64,
        /// The members for which this node had newer information than the peer.
        told: u64,
        /// The missed broadcasts that this node recovered.
        broadcasts: u64,
        took: Duration,
        /// Why it ended early. `E_TIMEOUT` means that the peer did not respond, or a datagram was lost.
        error: Option<Error>,
    },
    /// The observer fell behind and missed this many events.
    Missed(u64),
    /// A `gossip_interval` has passed, whether or not there was news. A slow observer skips ticks.
    Tick,
    /// A packet to or from `member` described its sender's member table, so that the receiver can find the differences.
    Digest { member: NodeName, is_sent: bool },
    /// A packet to or from `member` carried updates to the state or metadata of the members in `about`. They may be
    /// duplicates.
    Delta { member: NodeName, is_sent: bool, about: Vec<NodeName> },
}

impl GossipEvent {
    /// Selects [`GossipEvent::Round`] and [`GossipEvent::Exchanged`].
    pub const ROUNDS: u32 = 1;
    /// Selects [`GossipEvent::Tick`].
    pub const TICKS: u32 = 2;
    /// Selects [`GossipEvent::Digest`] and [`GossipEvent::Delta`].
    pub const DELTAS: u32 = 4;

    #[doc(hidden)]
    pub fn bit(&self) -> u32 {
        match self {
            GossipEvent::Tick => GossipEvent::TICKS,
            GossipEvent::Digest { .. } | GossipEvent::Delta { .. } => GossipEvent::DELTAS,
            _ => GossipEvent::ROUNDS,
        }
    }
}

/// A count of messages and their bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Traffic {
    pub messages: u64,
    /// The size of topics and data.
    pub bytes: u64,
}

impl Traffic {
    pub fn of(messages: u64, bytes: usize) -> Traffic {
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
