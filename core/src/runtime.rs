//! The public surface of the runtime: [`Node`], and the types that its calls take and return.

pub use crate::admin::tools;
#[doc(hidden)]
pub use crate::api::agreed::candidacy::Candidacy;
pub use crate::api::agreed::election::{AgreedChange, Leader};
pub use crate::api::agreed::history::{AgreedHistory, HistoryEvent};
pub use crate::api::agreed::locks::{Claimed, fence_text};
pub use crate::api::agreed::lookups::ClaimedKey;
pub use crate::api::agreed::transaction::{Lifetime, Transaction};
pub use crate::api::agreed::watch::AgreedWatch;
pub use crate::api::agreed::{AgreedEntry, AgreedKeys, AgreedWrite};
pub use crate::api::cache::{Cache, CacheCall};
pub use crate::api::collection::{Change, Collection, DataEntry, EntryView, Flag, Nested, Register, SharedText, Watch};
#[doc(hidden)]
pub use crate::api::completion::{Completion, Done, DoneFn, Offloader};
pub use crate::api::gossip::GossipWatch;
pub use crate::api::keys::{KeyId, KeyReport, KeyScope, MemberKeys};
#[doc(hidden)]
pub use crate::api::lifecycle::FinishStop;
pub use crate::api::log::{
    ActivityReader, Consumer, EventLog, JobHandler, LogEvent, LogNews, LogReader, Place, Projection,
};
pub use crate::api::messages::{Each, Parcel, Sent, To};
pub use crate::api::metadata::{MetaChange, MetaWatch};
#[doc(hidden)]
pub use crate::api::periodic::{PeriodicJob, UtcOffset};
pub use crate::api::periodic::{Schedule, ScheduledRun};
pub use crate::api::queries::Query;
pub use crate::api::queues::{EventQueue, Heard, MessageQueue, MixedQueue, Reader};
pub use crate::api::requests::PendingRequest;
pub use crate::api::testing;
pub use crate::applications;
pub use crate::assembly::join;
pub use crate::delivery::answer::{Progress, Reply};
pub use crate::delivery::callbacks::LogSink;
#[doc(hidden)]
pub use crate::delivery::cancel::{CancelGuard, cancelable};
#[doc(hidden)]
pub use crate::delivery::cancel_check::set_cancel_check;
pub use crate::delivery::finders::{Compressor, PeerStore};
pub use crate::delivery::hybrid_clock::HybridClock;
pub use crate::delivery::log_activity::{Activity, ActivityFilter};
pub use crate::delivery::message::Message;
pub use crate::delivery::stream::{FAIL_TEXT_MAX, Stream};
#[doc(hidden)]
pub use crate::delivery::task;
pub use crate::files::certificates::{install_certificate, issue_certificate, issue_revocation};
pub use crate::files::identity::{certify, identity};
#[cfg(feature = "testing")]
pub use crate::fuzzing;
pub use crate::net::compression::unpack;
pub use crate::net::dialer::check_connection;
#[doc(hidden)]
pub use crate::node::exit::{before_exit_handlers, summon_standby};
pub use crate::node::handle::WeakNode;
pub use crate::node::replicas::Position;
#[doc(hidden)]
pub use crate::node::replicas::StoredFn;
pub use crate::node::work::Work;
pub use crate::node::{Node, Runtime};
#[cfg(feature = "json")]
pub use crate::objects;
pub use crate::stats::{RuntimeCounters, StatDesc, Stats};
pub use crate::types::{Adopt, NodeState, Reach, Synced, Wait};
pub use crate::workers::worker;
#[doc(hidden)]
pub use crate::workers::{AddressBook, AddressEntry, Succession, WorkerOptions};
pub use bruit_os::fork::Born;
pub use bruit_proto::blob::Blob;
pub use bruit_proto::cache::Stats as CacheStats;
pub use bruit_proto::crdt::batch::{Operation, Write};
pub use bruit_proto::crdt::exchange::Exchange;
pub use bruit_proto::crdt::replica::Kind as CollectionKind;
pub use bruit_proto::crdt::text::order::Edit;
pub use bruit_proto::crdt::text::span::Anchor;
pub use bruit_proto::engine::Claim;
pub use bruit_proto::log::access::Access as LogAccess;
pub use bruit_proto::log::consumer_groups::{ConsumerId, ConsumerOptions, Job, JobId, JobVerdict};
pub use bruit_proto::log::selection::Selection;
pub use bruit_proto::log::stats::{LogStats, ReaderStats};
pub use bruit_proto::replication::partners::Choice;
pub use bruit_proto::replication::peers::Copies;
pub use bruit_proto::view::member_stats::GossipEvent;
pub use bruit_proto::wire::agreement::Compare;
pub use bruit_proto::wire::cache::{
    Action as CacheAction, Operation as CacheOperation, Outcome as CacheOutcome, Value as CacheValue,
};
pub use bruit_proto::wire::certificate::Role;
pub use bruit_store as store;
