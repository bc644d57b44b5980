//! A program that embeds bruit is a member of a cluster: it lists the other members, learns which of them fail, sends them messages,
//! and shares maps, locks and logs with them. There is no server.
//!
//! ```
//! use bruit::{Config, Node, Profile, Result, ToAll, Wait};
//!
//! fn main() -> Result<()> {
//!     let config = Config::builder(Profile::Lan)
//!         .bind("127.0.0.1:0") // beyond this machine, a node needs a key as well
//!         .seeds(std::env::args().skip(1)) // any one member is enough
//!         .build()?;
//!     let node = Node::new(&config, None)?;
//!     node.on_message("news", Box::new(|message| println!("{}: {:?}", message.sender(), message.data())))?;
//!     node.start()?;
//!     node.settled(Wait::Forever)?; // the list of members is complete
//!     println!("{} is at {}", node.name(), node.address()?);
//!     for member in node.members()?.live() {
//!         println!("{} is {}", member.name, member.state.name());
//!     }
//!     node.broadcast("news", b"hello", ToAll::default(), Wait::Forever)?;
//!     node.leave(Wait::Forever) // the others see LEFT, not DEAD
//! }
//! ```
//!
//! | to | begin with |
//! |---|---|
//! | configure a node | [`Config::builder`] |
//! | know the other members, and what happens to them | [`Node::members`], [`View`], [`Node::wait_for`], [`Node::on_event`], [`Event`] |
//! | send messages, requests, broadcasts, and queries to many | [`Node::send`], [`Node::request`], [`Node::broadcast`], [`Node::query`], [`Message`] |
//! | send bytes without end | [`Node::open_stream`], [`Stream`] |
//! | share maps, sets, counters and texts | [`Node::collection`], [`Collection`], [`SharedText`] |
//! | have one holder, one leader, or values that a majority decides about | [`Node::agreed`], [`AgreedKeys`], [`Claimed`], [`Leader`] |
//! | share a log of events | [`Node::log`], [`EventLog`], [`LogReader`] |
//! | spread keys over members | [`Group`], [`Ring`] |
//! | run several nodes on two threads | [`Runtime`] |
//! | use it in async tasks, with any executor | [`Node::request_async`], [`MessageQueue::next`], [`EventQueue::next`], and with the feature `futures-io` [`Stream`] |
//! | read from an event loop of your own | [`MixedQueue`], and every `as_fd` and `on_ready` |
//! | do all I/O and timing yourself | [`sans_io`] |
//! | test without a network | `sim`, with the feature of that name; [`testing`] breaks the network between real nodes |
//! | run the same code on real nodes and in the simulator | [`App`], [`Node::run_app`], `sim::Apps` |
//!
//! Members share maps, locks and logs by their names. Any member can open them:
//!
//! ```
//! # use bruit::{CollectionKind, Config, LogNews, Node, Profile, Result, Wait};
//! # use std::time::Duration;
//! # fn main() -> Result<()> {
//! # let config = Config::builder(Profile::Local).name("a").bind("127.0.0.1:0").quorum("a");
//! # let node = Node::new(&config.quorum_lease(Duration::from_millis(100)).build()?, None)?;
//! # node.start()?;
//! // Reading and writing a map needs no network. The others get the change at once.
//! let prices = node.collection(CollectionKind::Map, "prices")?;
//! prices.put(b"apple", b"3", None)?;
//! assert_eq!(prices.get(b"apple")?.unwrap().value.as_deref(), Some(&b"3"[..]));
//!
//! // A majority of some members, the option `quorum`, decides who has a lock.
//! let lock = node.agreed("jobs")?.lock(b"nightly", Wait::Forever)?;
//! println!("this node runs the job, with fence {}", lock.check()?);
//! lock.release(Wait::Forever)?;
//!
//! // A log keeps its events for readers that come later.
//! let orders = node.log("orders")?;
//! orders.append("fruit", b"7 apples")?;
//! let Some(LogNews::Event(order)) = orders.read("fruit", None)?.next(Wait::Forever)? else { panic!("no event") };
//! assert_eq!(*order.data, *b"7 apples");
//! # node.free()
//! # }
//! ```
//!
//! **Calls that wait** take a [`Wait`]. **Handlers** run on one thread of the node, one at a time. A call that would wait for its own
//! handler returns `E_DEADLOCK` instead. A handler that uses its node has a [`WeakNode`], so that the node can end. **Errors** have a [`Code`] for programs and a text for people. After an error nothing has
//! changed, unless the function says otherwise.
//!
//! # Features
//!
//! | feature | adds |
//! |---|---|
//! | `futures-io` | `AsyncRead` and `AsyncWrite` for [`Stream`] |
//! | `json` | `objects`: messages that are values of your types |
//! | `sim` | `sim`: whole clusters in virtual time, the same for the same seed |
//! | `websocket` | members that are reached by HTTPS: seeds that begin with `wss://`, and the option `websocket` |
//!
//! The crate `bruit-core` has the engine behind this. Its modules are no interface, and change without notice.

#![forbid(unsafe_code)]

// A node, and how it is set up.
pub use bruit_core::config::{self, Config, ConfigBuilder, Profile, Resources};
pub use bruit_core::runtime::{Adopt, LogSink, Node, NodeState, Runtime, Wait, WeakNode};
pub use bruit_core::{Code, Error, Result};

// Applications that run on real nodes and in the simulator.
pub use bruit_core::application::{App, AppNode, Letter, Refusal};
pub use bruit_core::runtime::applications::RunningApp;

// Members.
pub use bruit_core::id::{Epoch, Incarnation, NodeName, RunId};
pub use bruit_core::runtime::{
    GossipEvent, GossipWatch, KeyId, KeyReport, KeyScope, MemberKeys, MetaChange, MetaWatch, RuntimeCounters, StatDesc,
    Stats, Synced, certify, identity, testing,
};
pub use bruit_core::view::{
    About, Event, EventKind, Filter, Group, GroupChange, Listed, Member, MemberState, Meta, MetaValue, Ring, Traffic,
    View, changed,
};

// Messages.
pub use bruit_core::engine::{Question, Sending};
pub use bruit_core::message::{ALL_TOPICS, Body, Gathered, Manner, ToAll, Verdict};
pub use bruit_core::runtime::{
    Each, EventQueue, Heard, Message, MessageQueue, MixedQueue, Parcel, PendingRequest, Progress, Query, Reach, Reader,
    Reply, Sent, Stream, To,
};

// Data that members share.
pub use bruit_core::runtime::{
    Anchor, Blob, Change, Choice, Collection, CollectionKind, Copies, DataEntry, Edit, EntryView, Exchange, Operation,
    Position, SharedText, Watch, Write,
};

// Locks, elections and values that a majority decides about.
pub use bruit_core::runtime::{
    AgreedChange, AgreedEntry, AgreedKeys, AgreedWatch, AgreedWrite, Claim, Claimed, Leader, Work,
};

// Event logs, and clocks that order what happened at different members.
pub use bruit_core::replication::version_vector::Dot;
pub use bruit_core::runtime::{
    Activity, ActivityFilter, ActivityReader, EventLog, HybridClock, LogAccess, LogEvent, LogNews, LogReader, Place,
};
pub use bruit_core::vector_clock::{Causality, VectorClock};

/// Moments of a node's monotonic clock, such as [`Member::since`] and [`View::taken`].
pub mod time {
    pub use bruit_core::time::{Duration, Instant};
}

/// A member that does no I/O, reads no clock and starts no thread: the program drives it. `docs/guides/sans-io.md` has its duties.
///
/// Here an array stands for the network, and time passes when the program says so:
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
///     Endpoint::new(&config, addresses[i], now, [i as u8; 32]) // outside tests: 32 random bytes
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
    pub use bruit_core::endpoint::{Endpoint, EndpointEvent, IncomingMessage, LinkId, Transmit};
    pub use bruit_core::time::{Now, Wall};
}

/// Where event logs keep their records: in memory, on disk, or in a [`Store`](store::Store) of yours.
pub mod store {
    pub use bruit_core::log::store::{Found, Store, StoreError, Stored};
    pub use bruit_core::runtime::store::{check, memory, segments};
}

#[cfg(feature = "json")]
pub use bruit_core::runtime::objects;
#[cfg(feature = "sim")]
pub use bruit_core::sim;

/// The Rust examples of the pages for users are tests.
#[cfg(doctest)]
mod pages {
    #[doc = include_str!("../../README.md")]
    mod readme {}
    #[doc = include_str!("../../docs/guides/languages.md")]
    mod languages {}
    #[doc = include_str!("../../docs/guides/membership.md")]
    mod membership {}
    #[cfg(feature = "futures-io")]
    #[doc = include_str!("../../docs/guides/streams.md")]
    mod streams {}
    #[cfg(feature = "sim")]
    #[doc = include_str!("../../docs/guides/simulator.md")]
    mod simulator {}
}
