//! Paces the pages of catch-ups by the state of their lane.
//!
//! A requester cannot tell a slow link from a lost page, so it repeats its request after a timeout. The source can: it
//! answers with BUSY for as long as the lane still carries that page.

use crate::engine::Engine;
use bruit_base::id::RunId;
use bruit_base::message::{DATA_TOPIC, Delivery};
use bruit_base::outbox::Outbox;
use bruit_base::wire::SLOW_LINKS;
use bruit_base::wire::frame::Frame;
use bruit_data::crdt::messages::{self, BUSY};
use bruit_data::replication::enrollment::Mutant;
use bruit_gossip::messaging::lanes::LaneItem;

impl Engine {
    /// How many more bytes of pages the link to that member needs to stay busy.
    pub fn room_for_pages(&self, run: RunId) -> usize {
        let load = self.messaging.lanes.replication_load(run, &self.config);
        load.limit.saturating_sub(load.backlog)
    }

    /// Answers a request for a page that is still on its way. Returns `false` for any other message.
    pub(super) fn absorb_repeated_request(&self, request: &Delivery, out: &mut Outbox) -> bool {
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
            return false;
        }
        let requester = self.members.find(request.run).and_then(|peer| self.members.get(peer));
        if let Some(requester) = requester.filter(|entry| u32::from(entry.protocol) >= SLOW_LINKS) {
            out.send(requester.to(), &Frame::Message { topic: DATA_TOPIC, data: &messages::start(id, BUSY) });
        }
        true
    }
}
