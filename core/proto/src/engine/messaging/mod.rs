//! Point-to-point traffic: `direct` messages and requests, `query` and `stream`. They share lanes and flow control.

pub(super) mod direct;
pub(super) mod query;
pub(super) mod stream;

use alloc::vec::Vec;

use super::membership::ping_and_sync::Check;
use bruit_base::id::RunId;
use bruit_base::sorted::SortedSet;
use bruit_base::time::{Earliest, Instant};
use bruit_gossip::messaging::flow_control::Unread;
use bruit_gossip::messaging::lanes::{ArrivedMessage, Lanes};
use bruit_gossip::messaging::query::Queries;
use bruit_gossip::messaging::request::Requests;
use bruit_gossip::messaging::stream::Streams;

#[derive(Default)]
pub(super) struct Messaging {
    pub lanes: Lanes,
    pub requests: Requests,
    /// The application's outstanding pings and syncs.
    pub checks: Vec<Check>,
    pub queries: Queries,
    pub streams: Streams,
    /// Messages awaiting a receipt, by receiver.
    pub receipts: SortedSet<(RunId, u64)>,
    /// Members whose `send_queue` was full. Each is owed a [`Completion::Writable`](bruit_base::outbox::Completion).
    pub refused: SortedSet<RunId>,
    /// What the application has received but not yet consumed.
    pub unread: Unread,
    /// A reusable buffer for the messages that one item completes.
    pub arrived: Vec<ArrivedMessage>,
}

impl Messaging {
    #[inline]
    pub(super) fn deadline(&self) -> Option<Instant> {
        let first = Earliest::NONE.or(self.lanes.deadline()).or(self.requests.deadline());
        first.or(self.queries.deadline()).or(self.streams.deadline()).get()
    }
}
