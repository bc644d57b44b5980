//! Nodes on real sockets and threads. A program that embeds bruit calls [`Node`], and needs little else.
//!
//! | part | |
//! |---|---|
//! | `types` | small types in the calls of applications: [`Wait`], [`NodeState`], [`Adopt`], [`Reach`] |
//! | `stats`, `metrics` | counters, and the text in which monitoring reads them |
//! | `os` | sockets, clocks, locks and threads of the operating system |
//! | [`store`] | where event logs keep their records: in memory, or on disk |
//! | `app` | what applications use besides the node: messages, streams, callbacks, and their queues |
//! | `websocket` | links through HTTP, with the feature `websocket` |
//! | `io` | the threads: event loop and callbacks |
//! | `http` | a small web server for monitoring, with the feature `http` |
//! | `node` | the handle of a node, and the engine behind its lock |
//! | `applications` | runs an [`App`](crate::application::App) on a node |
//! | `objects` | messages that are objects, with the feature `json` |
//! | `fuzzing` | private decoders, for the targets in `fuzz/`, with the feature `sim` |
//!
//! Each part uses only the parts above it in this table; `tests/floors.rs` fails on any other import. The first comment
//! of each part's `mod.rs` lists its files.

mod app;
pub mod applications;
#[cfg(feature = "sim")]
pub mod fuzzing;
#[cfg(feature = "http")]
mod http;
mod io;
mod metrics;
mod node;
#[cfg(feature = "json")]
pub mod objects;
mod os;
mod stats;
pub mod store;
mod types;
#[cfg(feature = "websocket")]
mod websocket;

pub use crate::collection::batch::{Operation, Write};
pub use crate::collection::blob::Blob;
pub use crate::collection::circle::Copies;
pub use crate::collection::exchange::Exchange;
pub use crate::collection::partners::Choice;
pub use crate::collection::replica::Kind as CollectionKind;
pub use crate::collection::text::order::Edit;
pub use crate::collection::text::span::Anchor;
pub use crate::engine::Claim;
pub use crate::event_log::access::Access as LogAccess;
pub use crate::view::about::GossipEvent;
pub use app::answer::{Progress, Reply};
pub use app::callbacks::LogSink;
pub use app::hybrid_clock::HybridClock;
pub use app::log_activity::{Activity, ActivityFilter};
pub use app::message::Message;
pub use app::stream::{FAIL_TEXT_MAX, Stream};
pub use io::packing::unpack;
pub use node::testing;
pub use node::tools;
pub use node::{
    ActivityReader, AgreedChange, AgreedEntry, AgreedKeys, AgreedWatch, AgreedWrite, Change, Claimed, Collection,
    DataEntry, Each, EntryView, EventLog, EventQueue, GossipWatch, Heard, KeyId, KeyReport, KeyScope, Leader, LogEvent,
    LogNews, LogReader, MemberKeys, MessageQueue, MetaChange, MetaWatch, MixedQueue, Node, Parcel, PendingRequest,
    Place, Position, Query, Reader, Runtime, Sent, SharedText, To, Watch, WeakNode, Work, certify, check_connection,
    identity,
};
pub use os::fork::Born;
pub use stats::{RuntimeCounters, StatDesc, Stats};
pub use types::{Adopt, NodeState, Reach, Synced, Wait};
