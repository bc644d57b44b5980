//! Paces the pages of catch-ups by the state of their lane.
//!
//! A requester cannot tell a slow link from a lost page, so it repeats its request after a timeout. The source can: it
//! answers with BUSY for as long as the lane still carries that page.
//!
//! A request for more pages than the lane has room for is served in parts. The engine keeps the rest as a request of its
//! own, and delivers it when the lane has drained, so that the link does not idle for the requester's round trip.
//!
//! A new request replaces the earlier one, and a CANCEL ends it. Pages that have not entered the lane are then dropped.

use alloc::vec::Vec;

use crate::engine::Engine;
use bruit_base::id::RunId;
use bruit_base::message::{Body, DATA_TOPIC, Delivery, Manner};
use bruit_base::outbox::Outbox;
use bruit_base::sorted::SortedMap;
use bruit_base::time::Now;
use bruit_base::wire::SLOW_LINKS;
use bruit_base::wire::frame::Frame;
use bruit_data::crdt::messages::{self, BUSY, CollectionId};
use bruit_data::replication::anti_entropy::cancel;
use bruit_data::replication::enrollment::Mutant;
use bruit_data::replication::messages::{ASK, CANCEL, COMPARE};
use bruit_gossip::membership::table::Entry;
use bruit_gossip::messaging::lanes::LaneItem;

/// Questions and acknowledgements are smaller. Not derived.
const BULK_MIN: usize = 4 << 10;

/// The unserved rest of each member's latest request.
pub(super) type Continuations = SortedMap<(RunId, CollectionId), Vec<u8>>;

impl Engine {
    /// How many more bytes of pages the link to that member needs to stay busy.
    pub fn room_for_pages(&self, run: RunId) -> usize {
        let load = self.messaging.lanes.replication_load(run, &self.config);
        load.limit.saturating_sub(load.backlog)
    }

    /// Whether pages or large writes are on their way to that member. Those of any collection delay all others.
    pub fn carries_bulk(&self, run: RunId) -> bool {
        let is_bulk = |item: &LaneItem| item.body.len() >= BULK_MIN && item.body.is_under(DATA_TOPIC);
        self.messaging.lanes.carries(run, is_bulk)
    }

    /// Delivers `request` as that member's, once its lane has room.
    pub fn continue_request(&mut self, now: Now, run: RunId, id: CollectionId, request: Vec<u8>, out: &mut Outbox) {
        self.open.continuations.insert((run, id), request);
        // The lane may have drained already.
        self.finish(now, out);
    }

    #[inline]
    pub(in crate::engine) fn release_continuations(&mut self, out: &mut Outbox) {
        if self.open.continuations.is_empty() {
            return;
        }
        self.open.continuations.retain(|&(run, _), request| {
            let member = self.members.find(run).and_then(|peer| self.members.get(peer));
            let Some(member) = member.filter(|member| member.is_live()) else { return false };
            let load = self.messaging.lanes.replication_load(run, &self.config);
            let is_full = load.backlog > load.limit / 2;
            if !is_full {
                out.data.push(as_from(member, request));
            }
            is_full
        });
    }

    /// Whether an outgoing message repeats one that is still queued behind this node's own pages or writes. If it is a
    /// request for pages, its source is not to blame for the delay, so the session gets a BUSY.
    pub(super) fn absorb_repetition(&self, to: RunId, bytes: &[u8], out: &mut Outbox) -> bool {
        let lanes = &self.messaging.lanes;
        let (Some(id), number @ Some(_)) = (messages::collection(bytes), requested_page(bytes)) else {
            // A hand-over repeats these on a timer.
            return matches!(bytes.get(8), Some(&(ASK | COMPARE))) && lanes.is_waiting(to, |queued| queued == bytes);
        };
        let is_queued = lanes.is_waiting(to, |queued| is_request(queued, id, number));
        let source =
            self.members.find(to).and_then(|peer| self.members.get(peer)).filter(|_| is_queued && !lanes.is_stuck(to));
        out.data.extend(source.map(|source| as_from(source, &messages::start(id, BUSY))));
        is_queued
    }

    /// Handles what concerns the pages in a lane. Returns whether the message is no longer needed.
    pub(super) fn pace_pages(&mut self, now: Now, delivery: &Delivery, out: &mut Outbox) -> bool {
        let (run, bytes) = (delivery.run, delivery.body.data());
        let Some(id) = messages::collection(bytes) else { return false };
        if let Some(number) = requested_page(bytes) {
            return self.absorb_request(run, id, number, bytes, out);
        }
        if bytes.get(8) == Some(&CANCEL) {
            self.withdraw_pages(run, id);
            return true;
        }
        let number @ Some(_) = page_number(bytes) else { return false };
        // A retry that arrived after its answer would be served again.
        self.messaging.lanes.withdraw(run, |queued| is_request(queued, id, number));
        if !self.open.collections.iter().chain(&self.open.logs).any(|open| open.0 == id) {
            self.queue_data(now, &[cancel(id, run)], out);
        }
        false
    }

    /// Answers a request for a page that is still on its way, or that must wait for room, and returns `true`.
    fn absorb_request(&mut self, run: RunId, id: CollectionId, number: u64, request: &[u8], out: &mut Outbox) -> bool {
        let is_answer =
            |item: &LaneItem| item.body.is_under(DATA_TOPIC) && page_in(item.body.data(), id) == Some(number);
        if !self.messaging.lanes.carries(run, is_answer) || self.open.holders.rules.lack(Mutant::ResendsPages) {
            self.withdraw_pages(run, id);
            if self.messaging.lanes.replication_load(run, &self.config).backlog <= self.config.send_queue {
                return false;
            }
            // The lane would drop the page.
            self.open.continuations.insert((run, id), request.to_vec());
        }
        let requester = self.members.find(run).and_then(|peer| self.members.get(peer));
        if let Some(requester) = requester.filter(|entry| u32::from(entry.protocol) >= SLOW_LINKS) {
            out.send(requester.to(), &Frame::Message { topic: DATA_TOPIC, data: &messages::start(id, BUSY) });
        }
        true
    }

    /// Stops serving that member's earlier requests.
    fn withdraw_pages(&mut self, run: RunId, id: CollectionId) {
        if !self.open.holders.rules.lack(Mutant::SendsUnwantedPages) {
            self.open.continuations.remove(&(run, id));
            self.messaging.lanes.withdraw(run, |queued| page_in(queued, id).is_some());
        }
    }
}

/// A message that this node delivers on that member's behalf.
fn as_from(member: &Entry, bytes: &[u8]) -> Delivery {
    Delivery::new(member.name.clone(), member.epoch, member.run, Manner::Reliable, Body::read(DATA_TOPIC, bytes))
}

fn requested_page(bytes: &[u8]) -> Option<u64> {
    messages::requested_page(bytes).or_else(|| bruit_log::messages::requested_page(bytes))
}

fn is_request(bytes: &[u8], id: CollectionId, number: Option<u64>) -> bool {
    (messages::collection(bytes), requested_page(bytes)) == (Some(id), number)
}

fn page_number(bytes: &[u8]) -> Option<u64> {
    messages::page_number(bytes).or_else(|| bruit_log::messages::page_number(bytes))
}

/// The number of the message, if it is a page of that collection or log.
fn page_in(bytes: &[u8], id: CollectionId) -> Option<u64> {
    page_number(bytes).filter(|_| messages::collection(bytes) == Some(id))
}
