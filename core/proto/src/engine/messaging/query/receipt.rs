//! Broadcasts with a receipt: the sender learns how many applications have received one.

use alloc::format;

use crate::engine::{Engine, cx};
use bruit_base::config::Membership;
use bruit_base::cx::Cx;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::RunId;
use bruit_base::message::{Body, Delivery, Manner, ToAll};
use bruit_base::outbox::{Destination, Outbox};
use bruit_base::sorted::SortedSet;
use bruit_base::time::{Duration, Now};
use bruit_base::wire::frame::ItemKind;
use bruit_base::wire::query_terms::{Confirm, Except};
use bruit_gossip::messaging::lanes::LaneItem;
use bruit_gossip::messaging::query::receipt::Receipt;
use bruit_gossip::messaging::query::{AnswerStatus, Awaited};

impl Engine {
    /// Sends a broadcast, and counts the members whose applications have received it. Returns the number of the
    /// [`Completion::Gathered`](bruit_base::outbox::Completion) that follows: when each member that is listed now has the
    /// broadcast, will not take it or is gone; or after `timeout`. Its `asked` counts the listed members, and its
    /// `heard` those that have the broadcast.
    ///
    /// The errors are those of [`Engine::broadcast`], and: `E_STATE` with `membership = partial`; `E_LIMIT` if
    /// `max_queries` wait. After an error nothing was sent.
    pub fn broadcast_wait(
        &mut self,
        now: Now,
        body: &Body,
        how: ToAll,
        timeout: Duration,
        out: &mut Outbox,
    ) -> Result<u64> {
        self.must_be_member()?;
        if self.config.membership == Membership::Partial {
            let text = "receipts from all members require membership = full; nothing was sent";
            return Err(Error::new(Code::State, text));
        }
        if self.messaging.queries.len() >= self.config.max_queries {
            let text = format!(
                "{} queries and broadcast receipts are already outstanding (max_queries); nothing was sent",
                self.messaging.queries.len()
            );
            return Err(Error::new(Code::Limit, text));
        }
        let id = self.messaging.requests.number();
        let mut terms = body.terms().to_vec();
        let patience = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        Confirm { id, patience }.write(&mut terms);
        let body = Body::asking(body.topic(), &terms, body.data());
        let me = self.members.local().run;
        let listed: SortedSet<RunId> = self
            .members
            .live()
            .filter(|(_, e)| e.run != me && !Except::has(&terms, &e.name))
            .map(|(_, e)| e.run)
            .collect();
        self.broadcast(now, body.clone(), how, out)?;
        self.messaging.queries.ask(id, body, now.mono + timeout, listed, Awaited::Receipts);
        self.messaging.end_if_complete(id, out);
        Ok(id)
    }

    /// The application has no handler for the topic of a message that it was given. Called in the same turn.
    pub fn unheard(&mut self, message: &Delivery) {
        let no = (Code::NoHandler as i32).unsigned_abs();
        if message.receipt > 0 {
            self.messaging.queries.receipts.refuse(message.run, message.receipt, no);
        } else if let Ok(Confirm { id, .. }) = Confirm::read(message.body.terms()) {
            self.messaging.queries.receipts.refuse(message.run, id, no);
        }
    }

    // --- at the receivers ---

    /// The application has this broadcast, or (`why_not`) will never get it. The sender is told, if it wants a receipt.
    pub(in crate::engine) fn confirm(&mut self, now: Now, message: &Delivery, why_not: Option<Code>, out: &mut Outbox) {
        let Ok(Confirm { id, patience }) = Confirm::read(message.body.terms()) else { return };
        if !matches!(message.manner, Manner::Broadcast { .. }) || message.run == self.members.local().run {
            return;
        }
        let status = why_not.map_or(0, |code| (code as i32).unsigned_abs());
        let (live, receipt) = (self.members.live_len(), Receipt { to: message.run, id, status, tries: 0 });
        let patience = Duration::from_millis(patience.into());
        if !self.messaging.queries.receipts.plan(cx!(self, now, out), live, receipt, patience) {
            self.counters.answers_unsent += 1;
        }
    }

    pub(in crate::engine) fn receipt_tick(&mut self, now: Now, out: &mut Outbox) {
        while let Some(receipt) = self.messaging.queries.receipts.on_deadline(now.mono) {
            self.send_receipt(now, receipt, out);
        }
    }

    pub(in crate::engine) fn send_receipt(&mut self, now: Now, receipt: Receipt, out: &mut Outbox) {
        let Receipt { to, id, status, .. } = receipt;
        if to == self.members.local().run {
            return self.on_receipt(to, id, status, out);
        }
        let sender = self.members.find(to).and_then(|peer| self.members.get(peer)).filter(|e| e.is_live());
        let Some(to): Option<Destination> = sender.map(|e| e.to()) else {
            return self.messaging.queries.receipts.try_again(now.mono, self.config.probe_interval, receipt);
        };
        let lane_item = LaneItem { kind: ItemKind::HEARD, id, status, body: Body::read("", &[]) };
        self.try_send_item(now, to, lane_item, out);
    }

    // --- at the sender ---

    /// A member has a broadcast of this node (`status` 0), or will not take it.
    pub(in crate::engine) fn on_broadcast_receipt(&mut self, by: RunId, id: u64, status: u32, out: &mut Outbox) {
        match self.messaging.queries.on_receipt(id, by, status == 0) {
            AnswerStatus::First => self.messaging.end_if_complete(id, out),
            AnswerStatus::Copy | AnswerStatus::Unasked => self.counters.answer_copies += 1,
        }
    }
}
