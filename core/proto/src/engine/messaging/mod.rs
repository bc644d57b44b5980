//! Point-to-point traffic: `direct` messages and requests, `query` and `stream`. They share lanes and flow control.

pub(super) mod direct;
pub(super) mod query;
pub(super) mod stream;

use alloc::vec::Vec;

use super::membership::ping_and_sync::Check;
use crate::id::RunId;
use crate::messaging::flow_control::Unread;
use crate::messaging::lanes::{ArrivedMessage, Lanes};
use crate::messaging::query::Queries;
use crate::messaging::request::Requests;
use crate::messaging::stream::Streams;
use crate::sorted::SortedSet;
use crate::time::{Instant, earliest};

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
    /// Members whose `send_queue` was full. Each is owed a [`Completion::Writable`](crate::outbox::Completion).
    pub refused: SortedSet<RunId>,
    /// What the application has received but not yet consumed.
    pub unread: Unread,
    /// A reusable buffer for the messages that one item completes.
    pub arrived: Vec<ArrivedMessage>,
}

impl Messaging {
    #[inline]
    pub(super) fn deadline(&self) -> Option<Instant> {
        earliest([self.lanes.deadline(), self.requests.deadline(), self.queries.deadline(), self.streams.deadline()])
    }
}
