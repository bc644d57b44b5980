//! The public surface of the runtime: [`Node`], and the types that its calls take and return.

pub use crate::applications;
pub use crate::delivery::answer::{Progress, Reply};
pub use crate::delivery::callbacks::LogSink;
pub use crate::delivery::hybrid_clock::HybridClock;
pub use crate::delivery::log_activity::{Activity, ActivityFilter};
pub use crate::delivery::message::Message;
pub use crate::delivery::stream::{FAIL_TEXT_MAX, Stream};
#[doc(hidden)]
pub use crate::delivery::task;
#[cfg(feature = "testing")]
pub use crate::fuzzing;
pub use crate::net::packing::unpack;
pub use crate::node::testing;
pub use crate::node::tools;
pub use crate::node::{
    ActivityReader, AgreedChange, AgreedEntry, AgreedKeys, AgreedWatch, AgreedWrite, Change, Claimed, Collection,
    DataEntry, Each, EntryView, EventLog, EventQueue, GossipWatch, Heard, KeyId, KeyReport, KeyScope, Leader, LogEvent,
    LogNews, LogReader, MemberKeys, MessageQueue, MetaChange, MetaWatch, MixedQueue, Node, Parcel, PendingRequest,
    Place, Position, Query, Reader, Runtime, Sent, SharedText, To, Watch, WeakNode, Work, certify, check_connection,
    identity,
};
#[cfg(feature = "json")]
pub use crate::objects;
pub use crate::stats::{RuntimeCounters, StatDesc, Stats};
pub use crate::types::{Adopt, NodeState, Reach, Synced, Wait};
pub use bruit_os::fork::Born;
pub use bruit_proto::crdt::batch::{Operation, Write};
pub use bruit_proto::crdt::blob::Blob;
pub use bruit_proto::crdt::exchange::Exchange;
pub use bruit_proto::crdt::replica::Kind as CollectionKind;
pub use bruit_proto::crdt::text::order::Edit;
pub use bruit_proto::crdt::text::span::Anchor;
pub use bruit_proto::engine::Claim;
pub use bruit_proto::log::access::Access as LogAccess;
pub use bruit_proto::replication::partners::Choice;
pub use bruit_proto::replication::peers::Copies;
pub use bruit_proto::view::about::GossipEvent;
pub use bruit_store as store;
