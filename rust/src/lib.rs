//! bruit is an embeddable gossip library. It gives your processes SWIM membership and failure detection, messaging,
//! CRDT maps, sets, counters and texts, a replicated event log, and Raft-backed locks and leader election with fencing
//! tokens. There is no server to run.
//!
//! ```
//! use bruit::{Config, Profile, Result, ToAll, Wait};
//!
//! fn main() -> Result<()> {
//!     let config = Config::builder(Profile::Lan)
//!         .bind("127.0.0.1:0") // any other address also requires a key
//!         .seeds(std::env::args().skip(1)) // any one member is enough
//!         .build()?;
//!     let node = bruit::join(&config, Wait::Forever)?;
//!     node.on_message("news", Box::new(|message| println!("{}: {:?}", message.sender(), message.data())))?;
//!     println!("{} is at {}", node.name(), node.address()?);
//!     for member in node.members()?.live() {
//!         println!("{} is {}", member.name, member.state.name());
//!     }
//!     node.broadcast("news", b"hello", ToAll::default(), Wait::Forever)?;
//!     node.leave(Wait::Forever) // the others see LEFT, not DEAD
//! }
//! ```
//!
//! | To | Start with |
//! |---|---|
//! | configure a node and join a cluster | [`Config::builder`], [`join`] |
//! | list members and watch membership events | [`Node::members`], [`View`], [`Node::wait_for`], [`Node::on_event`], [`Event`] |
//! | send messages, requests, broadcasts and scatter-gather queries | [`Node::send`], [`Node::request`], [`Node::broadcast`], [`Node::query`], [`Message`] |
//! | stream bytes with flow control | [`Node::open_stream`], [`Stream`] |
//! | share CRDT maps, sets, counters and texts | [`Node::collection`], [`Collection`], [`SharedText`] |
//! | take locks, elect a leader, or store linearizable values | [`Node::agreed`], [`AgreedKeys`], [`Claimed`], [`Leader`] |
//! | replicate an event log | [`Node::log`], [`EventLog`], [`LogReader`] |
//! | shard keys across members | [`Group`], [`Ring`] |
//! | run several nodes on two threads | [`Runtime`] |
//! | use async/await on any executor | [`Node::request_async`], [`MessageQueue::next`], [`EventQueue::next`], [`Watch::next_async`], [`LogReader::next_async`], [`AgreedKeys::lock_async`], [`AgreedKeys::write_async`], and [`Stream`] with the `futures-io` feature |
//! | integrate with your own event loop | [`MixedQueue`], and every `as_fd` and `on_ready` |
//! | do all I/O and timing yourself | [`sans_io`] |
//! | test without a network | `sim` (an optional feature); [`testing`] partitions real nodes |
//! | run the same code on real nodes and in the simulator | [`App`], [`Node::run_app`], `sim::Apps` |
//!
//! Any member can open a map, a lock or a log by name:
//!
//! ```
//! # use bruit::{CollectionKind, Config, LogNews, Profile, Result, Wait};
//! # use std::time::Duration;
//! # fn main() -> Result<()> {
//! # let config = Config::builder(Profile::Local).name("a").bind("127.0.0.1:0").quorum("a");
//! # let node = bruit::join(&config.quorum_lease(Duration::from_millis(100)).build()?, Wait::Forever)?;
//! // Map reads and writes are local. Changes replicate in the background.
//! let prices = node.collection(CollectionKind::Map, "prices")?;
//! prices.put(b"apple", b"3", None)?;
//! assert_eq!(prices.get(b"apple")?.unwrap().value.as_deref(), Some(&b"3"[..]));
//!
//! // A majority of the Raft voters (option `quorum`) grants each lock.
//! let lock = node.agreed("jobs")?.lock(b"nightly", Wait::Forever)?;
//! println!("this node runs the job, with fencing token {}", lock.check()?);
//! lock.release(Wait::Forever)?;
//!
//! // A log retains its events for later readers.
//! let orders = node.log("orders")?;
//! orders.append("fruit", b"7 apples")?;
//! let Some(LogNews::Event(order)) = orders.read("fruit", None)?.next(Wait::Forever)? else { panic!("no event") };
//! assert_eq!(*order.data, *b"7 apples");
//! # node.free()
//! # }
//! ```
//!
//! # Conventions
//!
//! - **Blocking calls** take a [`Wait`].
//! - **Handlers** run one at a time, on one thread. A call that would wait for its own handler returns `E_DEADLOCK`
//!   instead. Capture a [`WeakNode`] in handlers to avoid a reference cycle.
//! - **Errors** have a [`Code`] and a message. These pages use the codes' symbolic names: `E_TIMEOUT` is
//!   [`Code::Timeout`]. A failed call changes nothing, unless its documentation says otherwise.
//!
//! # Features
//!
//! | Feature | Adds |
//! |---|---|
//! | `futures-io` | `AsyncRead` and `AsyncWrite` for [`Stream`] |
//! | `json` | `objects`: typed JSON messages |
//! | `sim` | `sim`: deterministic simulation of whole clusters in virtual time |
//! | `websocket` | the WebSocket transport: `wss://` and `https://` seeds, and the `websocket` option |
//!
//! `bruit-core` and the crates that it depends on are implementation details, and can change in any release.

#![forbid(unsafe_code)]

// Nodes and their configuration.
pub use bruit_core::config::{self, Config, ConfigBuilder, Profile, Resources};
pub use bruit_core::runtime::{
    Adopt, Compressor, LogSink, Node, NodeState, PeerStore, Runtime, Wait, WeakNode, join, worker,
};
pub use bruit_core::{Code, Error, Result};

// Applications that run on real nodes and in the simulator.
pub use bruit_core::application::{App, AppNode, Letter, Refusal};
pub use bruit_core::runtime::applications::RunningApp;

// Members.
pub use bruit_core::id::{Epoch, Incarnation, NodeName, RunId};
pub use bruit_core::runtime::{
    GossipEvent, GossipWatch, KeyId, KeyReport, KeyScope, MemberKeys, MetaChange, MetaWatch, Role, RuntimeCounters,
    StatDesc, Stats, Synced, certify, identity, install_certificate, issue_certificate, issue_revocation, testing,
};
pub use bruit_core::view::{
    About, Event, EventKind, Filter, Group, GroupChange, Listed, Member, MemberState, Meta, MetaValue, Ring, Traffic,
    View, changed,
};

// Messages.
pub use bruit_core::engine::{Question, Sending};
pub use bruit_core::message::{ALL_TOPICS, Body, Gathered, Manner, ToAll, Verdict};
pub use bruit_core::rate_limit::RateVerdict;
pub use bruit_core::runtime::{
    Each, EventQueue, Heard, Message, MessageQueue, MixedQueue, Parcel, PendingRequest, Progress, Query, Reach, Reader,
    Reply, Sent, Stream, To,
};

// CRDT collections.
pub use bruit_core::runtime::{
    Anchor, Blob, Change, Choice, Collection, CollectionKind, Copies, DataEntry, Edit, EntryView, Exchange, Flag,
    Nested, Operation, Position, Register, SharedText, Watch, Write,
};

// Raft-backed locks, elections and keys.
pub use bruit_core::runtime::{
    AgreedChange, AgreedEntry, AgreedHistory, AgreedKeys, AgreedWatch, AgreedWrite, Claim, Claimed, ClaimedKey,
    Compare, HistoryEvent, Leader, Lifetime, Transaction, Work, fence_text,
};

// Periodic jobs.
pub use bruit_core::runtime::{Schedule, ScheduledRun};

// The partitioned cache.
pub use bruit_core::runtime::{Cache, CacheAction, CacheCall, CacheOperation, CacheOutcome, CacheStats, CacheValue};

// Event logs, and logical clocks.
pub use bruit_core::replication::version_vector::Dot;
pub use bruit_core::runtime::{
    Activity, ActivityFilter, ActivityReader, Consumer, ConsumerId, ConsumerOptions, EventLog, HybridClock, Job,
    JobHandler, JobId, JobVerdict, LogAccess, LogEvent, LogNews, LogReader, LogStats, Place, Projection, ReaderStats,
    Selection,
};
pub use bruit_core::vector_clock::{Causality, VectorClock};

/// Instants on a node's monotonic clock, such as [`Member::since`] and [`View::taken`].
pub mod time {
    pub use bruit_core::time::{Duration, Instant};
}

/// A sans-I/O member, which you drive with your own sockets and clock. `docs/guides/sans-io.md` describes the event loop.
///
/// This example passes datagrams in memory and advances time manually:
///
/// ```
/// use bruit::sans_io::{Endpoint, Now, Transmit, Wall};
/// use bruit::time::{Duration, Instant};
/// use bruit::{Config, Profile};
///
/// let mut now = Now { mono: Instant::ZERO, wall: Wall(1_700_000_000_000) };
/// let addresses = ["127.0.0.1:7001", "127.0.0.1:7002"].map(|address| address.parse().unwrap());
/// let member = |name: &str, i: usize| {
///     let config = Config::builder(Profile::Local).name(name).bind("127.0.0.1:0").seed("127.0.0.1:7001").build()?;
///     Endpoint::new(&config, addresses[i], now, [i as u8; 32]) // use 32 random bytes in production
/// };
/// let mut members = [member("a", 0)?, member("b", 1)?];
///
/// while members[0].members(now).live().count() < 2 {
///     now.mono = now.mono + Duration::from_millis(1);
///     for i in [0, 1] {
///         members[i].handle_timeout(now);
///         while let Some(transmit) = members[i].poll_transmit() {
///             if let Transmit::Datagram { mut bytes, .. } = transmit {
///                 members[1 - i].handle_datagram(now, addresses[i], &mut bytes);
///             }
///         }
///     }
/// }
/// # Ok::<(), bruit::Error>(())
/// ```
pub mod sans_io {
    pub use bruit_core::endpoint::{
        DataEvent, Endpoint, EndpointEvent, IncomingMessage, LinkId, LogCursor, ReplicaId, Transmit,
    };
    pub use bruit_core::time::{Now, Wall};
}

/// Storage backends for event logs: in memory, on disk, or your own [`Store`](store::Store). A sans-I/O endpoint keeps its
/// collections in a [`Directory`](store::Directory), or in your own [`Files`](store::Files).
pub mod store {
    pub use bruit_core::log::store::{Found, Store, StoreError, Stored};
    pub use bruit_core::runtime::store::directory::Directory;
    pub use bruit_core::runtime::store::{check, memory, segments};
    pub use bruit_core::storage::files::{File, Files};
}

#[cfg(feature = "json")]
pub use bruit_core::runtime::objects;

/// The deterministic simulator: whole clusters in one thread, in virtual time. Equal seeds give equal runs.
///
/// A [`World`](sim::World) lets your program act between steps. A [`Scenario`](sim::Scenario) describes a run in advance, and its
/// [`Report`](sim::Report) covers many seeds.
#[cfg(feature = "sim")]
pub mod sim {
    pub use bruit_core::sim::*;
}

/// Runs the manual's Rust examples as doctests.
#[cfg(doctest)]
mod pages {
    #[doc = include_str!("../../README.md")]
    mod readme {}
    #[doc = include_str!("../../docs/guides/languages.md")]
    mod languages {}
    #[doc = include_str!("../../docs/guides/membership.md")]
    mod membership {}
    #[doc = include_str!("../../docs/guides/sans-io.md")]
    mod sans_io {}
    #[cfg(feature = "futures-io")]
    #[doc = include_str!("../../docs/guides/streams.md")]
    mod streams {}
    #[cfg(feature = "sim")]
    #[doc = include_str!("../../docs/guides/simulator.md")]
    mod simulator {}
}
