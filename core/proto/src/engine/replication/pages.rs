//! Paces the pages of catch-ups by the state of their lane.
//!
//! A requester cannot tell a slow link from a lost page, so it repeats its request after a timeout. The source can: it
//! answers with BUSY for as long as the lane still carries that page.
//!
//! A request for more pages than the lane has room for is served in parts. The engine keeps the rest as a request of its
//! own, and delivers it when the lane has drained, so that the link does not idle for the requester's round trip.

use alloc::vec::Vec;

use crate::engine::Engine;
use bruit_base::id::RunId;
use bruit_base::message::{Account, Body, DATA_TOPIC, Delivery, Manner, Passage};
use bruit_base::outbox::Outbox;
use bruit_base::sorted::SortedMap;
use bruit_base::time::Now;
use bruit_base::wire::SLOW_LINKS;
use bruit_base::wire::frame::Frame;
use bruit_data::crdt::messages::{self, BUSY, CollectionId};
use bruit_data::replication::enrollment::Mutant;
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

    /// Whether pages or large writes of a collection are on their way to that member.
    pub fn carries_bulk(&self, run: RunId, id: CollectionId) -> bool {
        let is_bulk = |item: &LaneItem| {
            item.body.len() >= BULK_MIN
                && item.body.is_under(DATA_TOPIC)
                && messages::collection(item.body.data()) == Some(id)
        };
        self.open.continuations.contains_key(&(run, id)) || self.messaging.lanes.carries(run, is_bulk)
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
            let Some(member) = self.members.find(run).and_then(|peer| self.members.get(peer)) else { return false };
            let load = self.messaging.lanes.replication_load(run, &self.config);
            let is_full = load.backlog > load.limit / 2;
            if !is_full {
                out.data.push(Delivery {
                    from: member.name.clone(),
                    epoch: member.epoch,
                    run,
                    manner: Manner::Reliable,
                    body: Body::read(DATA_TOPIC, request),
                    receipt: 0,
                    account: Account::NONE,
                    passage: Passage::default(),
                });
            }
            is_full
        });
    }

    /// Answers a request for a page that is still on its way, or that must wait for room. Returns `false` for any
    /// other message.
    pub(super) fn absorb_repeated_request(&mut self, request: &Delivery, out: &mut Outbox) -> bool {
        let bytes = request.body.data();
        let number = messages::requested_page(bytes).or_else(|| bruit_log::messages::requested_page(bytes));
        let (Some(id), Some(_)) = (messages::collection(bytes), number) else { return false };
        let is_answer = |item: &LaneItem| {
            let bytes = item.body.data();
            item.body.is_under(DATA_TOPIC)
                && messages::collection(bytes) == Some(id)
                && messages::page_number(bytes).or_else(|| bruit_log::messages::page_number(bytes)) == number
        };
        if !self.messaging.lanes.carries(request.run, is_answer) || self.open.holders.rules.lack(Mutant::ResendsPages) {
            if self.messaging.lanes.replication_load(request.run, &self.config).backlog <= self.config.send_queue {
                self.open.continuations.remove(&(request.run, id));
                return false;
            }
            // The lane would drop the page.
            self.open.continuations.insert((request.run, id), bytes.to_vec());
        }
        let requester = self.members.find(request.run).and_then(|peer| self.members.get(peer));
        if let Some(requester) = requester.filter(|entry| u32::from(entry.protocol) >= SLOW_LINKS) {
            out.send(requester.to(), &Frame::Message { topic: DATA_TOPIC, data: &messages::start(id, BUSY) });
        }
        true
    }
}
