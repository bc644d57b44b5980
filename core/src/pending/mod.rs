//! Operations in flight, and the threads, tasks and handlers that wait for their results.
//!
//! All of this state is under the engine's lock, so a result cannot slip between a call and its wait. It is dropped
//! with the engine, which disconnects the channels and so ends every wait. Nothing here wakes a thread: that is
//! deferred as a [`Wake`].
//!
//! | file | waits for |
//! |---|---|
//! | `membership` | a join, a leave, the initial view |
//! | `requests` | the reply to a request |
//! | `queries` | the answers to a query |
//! | `senders` | space in a send queue |
//! | `streams` | data and credit on a byte stream |
//! | `agreements` | decisions of the Raft voters |
//! | `caches` | the owners of cached keys |

pub(crate) mod agreements;
pub(crate) mod caches;
pub(crate) mod membership;
pub(crate) mod queries;
pub(crate) mod requests;
pub(crate) mod senders;
pub(crate) mod streams;

use std::sync::Arc;

use self::agreements::Agreements;
use self::caches::{CacheCalls, Outcomes};
use self::membership::{JoinResult, Membership};
use self::queries::{Gatherer, Queries};
use self::requests::Requests;
use self::senders::Senders;
use self::streams::Streams;
use crate::delivery::inbox::Inbox;
use crate::delivery::notifier::Notifier;
use crate::delivery::oneshot;
use crate::delivery::stream::Pipe;
use crate::delivery::watch::WatchQueue;
use bruit_os::spawn;
use bruit_proto::error::Result;
use bruit_proto::id::RunId;
use bruit_proto::message::Body;
use bruit_proto::wire::agreement::Entry;
use bruit_proto::wire::announcement::Process;
use bruit_proto::wire::certificate::Revocation;

#[derive(Default)]
pub(crate) struct Pending {
    pub membership: Membership,
    pub requests: Requests,
    pub queries: Queries,
    pub senders: Senders,
    pub streams: Streams,
    pub agreements: Agreements,
    pub caches: CacheCalls,
}

/// Work that a turn defers until it has released the engine's lock.
pub(crate) enum Wake {
    Joined(oneshot::Sender<JoinResult>, JoinResult),
    Left(oneshot::Sender<bool>, bool),
    Settled(oneshot::Sender<Result<()>>, Result<()>),
    /// Run the admission handlers.
    Admission,
    /// The voter has something to store.
    VoterStore,
    Replied(spawn::Id, oneshot::Sender<Result<Body>>, Result<Body>),
    Cached(spawn::Id, oneshot::Sender<Outcomes>, Outcomes),
    /// The reply to a ping or a sync.
    Answered(oneshot::Sender<Result<Body>>, Result<Body>),
    Writable(oneshot::Sender<()>),
    /// Wake the reader of a query.
    Reader(Arc<Inbox>),
    /// Close the queue of a query that has ended.
    Gathered(Gatherer),
    Stream(Arc<Pipe>),
    /// The voters have decided what a thread waits for.
    Agreed(oneshot::Sender<()>),
    /// A claim was granted or has ended.
    Claim(Arc<Notifier>),
    /// Log that a claim waits about this long for a new group's first lease.
    FirstLease(std::time::Duration),
    /// Wake the reader of a watch.
    Watch(Arc<WatchQueue>),
    /// Open a handle on this process before the grant that it waits for is sent.
    Witness(RunId, Process),
    /// Save the keys of a Raft group that lost a merge.
    SetAside(u32, Vec<Entry>),
    /// Store all revocations, because there are new ones.
    Revocations(Vec<Revocation>),
    /// The keys may have changed.
    Keyring,
}
