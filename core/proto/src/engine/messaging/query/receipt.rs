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
    /// Sends a broadcast, and counts the members whose applications receive it. Returns the ID of the
    /// [`Completion::Gathered`](bruit_base::outbox::Completion) that follows once each currently listed member has
    /// received it, rejected it or is gone, or after `timeout`. Its `asked` counts those members, and its `heard` the
    /// ones that received the broadcast.
    ///
    /// Fails like [`Engine::broadcast`], and with `E_STATE` for `membership = partial` and `E_LIMIT` if `max_queries`
    /// are outstanding. On error, nothing is sent.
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

    /// Reports that the application has no handler for a delivered message's topic. Call it in the turn of the
    /// delivery.
    pub fn unheard(&mut self, message: &Delivery) {
        let no = (Code::NoHandler as i32).unsigned_abs();
        if message.receipt > 0 {
            self.messaging.queries.receipts.refuse(message.run, message.receipt, no);
        } else if let Ok(Confirm { id, .. }) = Confirm::read(message.body.terms()) {
            self.messaging.queries.receipts.refuse(message.run, id, no);
        }
    }

    // --- at the receivers ---

    /// Schedules a broadcast's receipt, if its sender wants one. `why_not` is the error if the broadcast is not
    /// delivered to the application.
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

    /// Handles a receipt for this node's broadcast. `status` is 0 if it was delivered.
    pub(in crate::engine) fn on_broadcast_receipt(&mut self, by: RunId, id: u64, status: u32, out: &mut Outbox) {
        match self.messaging.queries.on_receipt(id, by, status == 0) {
            AnswerStatus::First => self.messaging.end_if_complete(id, out),
            AnswerStatus::Copy | AnswerStatus::Unasked => self.counters.answer_copies += 1,
        }
    }
}
