//! Direct messages, requests and replies.

mod flow_control;
mod links;
pub(in crate::engine) mod receipts;

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use crate::engine::faults::mutants::Mutant;
use crate::engine::frames::Sender;
use crate::engine::{AnswerContent, Engine, cx};
use bruit_base::cx::Cx;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::{Peer, RunId};
use bruit_base::message::{Body, DATA_TOPIC, Delivery, Manner, Passage};
use bruit_base::outbox::{Completion, Destination, Outbox};
use bruit_base::time::{Duration, Now};
use bruit_base::view::{Event, EventKind, Traffic};
use bruit_base::wire::certificate::Role;
use bruit_base::wire::frame::{Frame, Item, ItemKind, Lane};
use bruit_gossip::membership::table::Entry;
use bruit_gossip::messaging::lanes::{ArrivedMessage, Fate, Full, LaneItem};
use bruit_gossip::messaging::query::receipt::Receipt;

/// The overhead of a message in a datagram, in bytes: envelope, frame header and lengths.
const AROUND: usize = 64;

/// The delivery guarantee of a direct message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sending {
    /// Sent as a datagram, which may be lost. A message too large for a datagram is sent as with `Reliable`.
    BestEffort,
    /// Delivered once and in order per topic, even if links break, as long as both runs are alive and list each other.
    Reliable,
    /// Like `Reliable`, and [`Completion::Received`] reports that the member's application has the message.
    Receipt,
}

impl Engine {
    /// Sends a message to a member, or to this node itself. With [`Sending::Receipt`], returns the receipt's ID.
    ///
    /// Returns `E_NOT_FOUND` for an unknown name, `E_UNREACHABLE` if the member is dead or has left, and `E_TOO_BIG`
    /// above `max_message`. Returns `E_BUSY` if `send_queue` is full, or `inbox_bytes` for a message to this node;
    /// [`Completion::Writable`] signals when to retry. On error, nothing is sent.
    pub fn send(&mut self, now: Now, to: &str, body: Body, how: Sending, out: &mut Outbox) -> Result<Option<u64>> {
        let (peer, to) = self.listed_receiver(to, &body)?;
        let receipt = if how == Sending::Receipt { Some(self.messaging.new_receipt()?) } else { None };
        let id = receipt.unwrap_or(0);
        let run = to.run.ok_or_else(|| Error::new(Code::NotFound, "no such member; nothing was sent"))?;
        if run == self.members.local().run {
            self.check_local_credit(now, run, body.topic())?;
            self.deliver(now, run, (Manner::Reliable, id), body, out);
        } else if how == Sending::BestEffort && body.len() + AROUND <= self.config.max_datagram {
            out.send(to, &Frame::Message { topic: body.topic(), data: body.data() });
            if let Some(entry) = self.members.note(peer) {
                entry.metadata.count_by_datagram().sent += Traffic::of(1, body.len());
            }
        } else {
            self.queue_message(now, to, LaneItem { kind: ItemKind::MESSAGE, id, status: 0, body }, out)?;
        }
        self.messaging.receipts.extend(receipt.map(|id| (run, id)));
        self.counters.messages_sent += 1;
        self.finish(now, out);
        Ok(receipt)
    }

    /// Sends a request to a member, or to this node itself. Returns the ID of the [`Completion::Replied`] that follows,
    /// which carries the reply, `E_TIMEOUT` after `timeout`, or `E_UNREACHABLE` as soon as the member is dead or has
    /// left. Fails like `send`, and with `E_LIMIT` if `max_requests` are outstanding.
    pub fn request(
        &mut self,
        now: Now,
        to: &str,
        body: Body,
        timeout: Option<Duration>,
        out: &mut Outbox,
    ) -> Result<u64> {
        let to = self.receiver(to, &body)?;
        let Some(run) = to.run else {
            return Err(Error::new(Code::NotFound, "no such member; nothing was sent"));
        };
        if self.messaging.requests.len() >= self.config.max_requests {
            let text = format!(
                "{} requests are already outstanding (max_requests); nothing was sent",
                self.messaging.requests.len()
            );
            return Err(Error::new(Code::Limit, text));
        }
        let is_to_us = run == self.members.local().run;
        if is_to_us {
            self.must_stay()?;
            self.check_local_credit(now, run, body.topic())?;
        }
        let id = self.messaging.requests.ask(run, timeout.map(|timeout| now.mono + timeout));
        if is_to_us {
            self.counters.requests += 1;
            self.deliver(now, run, (Manner::Request { id }, 0), body, out);
            return Ok(id);
        }
        let lane_item = LaneItem { kind: ItemKind::REQUEST, id, status: 0, body };
        if let Err(e) = self.queue_message(now, to, lane_item, out) {
            self.messaging.requests.end(id, None);
            return Err(e);
        }
        self.counters.requests += 1;
        self.finish(now, out);
        Ok(id)
    }

    /// Replies to request `id` of `run`. Returns `E_UNREACHABLE` if that run is gone, and `E_BUSY` or `E_TOO_BIG` like
    /// `send`.
    pub fn reply(&mut self, now: Now, run: RunId, id: u64, answer: AnswerContent<'_>, out: &mut Outbox) -> Result<()> {
        self.must_be_there()?;
        let given = self.give_reply(now, run, id, answer, out);
        self.leave.note_answer(run, id, answer.is_err(), &given);
        given?;
        self.finish(now, out);
        Ok(())
    }

    fn give_reply(&mut self, now: Now, run: RunId, id: u64, answer: AnswerContent<'_>, out: &mut Outbox) -> Result<()> {
        let (status, data) = match answer {
            Ok(data) => (0, data),
            Err((code, text)) => ((code as i32).unsigned_abs(), text.as_bytes()),
        };
        let body = Body::read("", data);
        if run == self.members.local().run {
            self.on_reply(run, id, status, body, out);
            return Ok(());
        }
        let gone = || Error::new(Code::Unreachable, "the requester is dead or has left");
        let entry = self.members.find(run).and_then(|peer| self.members.get(peer)).filter(|e| e.is_live());
        let entry = entry.ok_or_else(gone)?;
        must_fit(entry, &body)?;
        let to = entry.to();
        self.check_size(&body)?;
        self.queue_message(now, to, LaneItem { kind: ItemKind::REPLY, id, status, body }, out)
    }

    /// Cancels a request or a query. A [`Completion::Replied`] or [`Completion::Gathered`] with `E_CANCELED` follows.
    /// Returns `false` if it has already ended.
    pub fn cancel(&mut self, id: u64, out: &mut Outbox) -> bool {
        let ended = self.messaging.requests.end(id, None);
        if ended {
            self.end_request(id, Code::Canceled, "canceled by the caller", out);
        }
        ended || self.messaging.cancel_query(id, out)
    }

    // --- input ---

    pub(in crate::engine) fn on_message(&mut self, now: Now, by: &Sender, topic: &str, data: &[u8], out: &mut Outbox) {
        self.deliver(now, by.run, (Manner::BestEffort, 0), Body::read(topic, data), out);
    }

    pub(in crate::engine) fn on_item(&mut self, now: Now, by: &Sender, item: Item<'_>, out: &mut Outbox) {
        self.detection.on_sign_of_link(by);
        let lane = item.lane;
        if self.messaging.is_overdrawn(&self.config, lane) {
            self.counters.items_refused += 1;
            return;
        }
        let (credit, mut arrived) = (self.messaging.credit(&self.config), core::mem::take(&mut self.messaging.arrived));
        match self.messaging.lanes.on_item(cx!(self, now, out), by.run, by.back.via, item, credit, &mut arrived) {
            Fate::Taken => {}
            Fate::Copy => self.counters.items_seen += 1,
            Fate::Refused => self.counters.items_refused += 1,
        }
        self.detection.probe.dead_links.on_lane_traffic(by.run, || self.messaging.lanes.is_stuck(by.run));
        for message in arrived.drain(..) {
            if lane == Lane::Stream {
                self.on_stream_item(now, by.run, message, out);
                continue;
            }
            if message.is_dropped {
                self.on_dropped(now, by.run, &message, out);
                continue;
            }
            let ArrivedMessage { kind, id, status, body, .. } = message;
            match kind {
                ItemKind::MESSAGE => self.deliver(now, by.run, (Manner::Reliable, id), body, out),
                ItemKind::REQUEST if self.refuse_if_leaving(now, by.run, id, out) => {}
                ItemKind::REQUEST => self.deliver(now, by.run, (Manner::Request { id }, 0), body, out),
                ItemKind::REPLY => self.on_reply(by.run, id, status, body, out),
                ItemKind::ANSWER => self.on_answer(by.run, id, status, body, out),
                ItemKind::HEARD => self.on_receipt(by.run, id, status, out),
                ItemKind::RELAY => self.on_relay(now, by.run, id, status, body, out),
                _ => self.counters.unexpected += 1,
            }
        }
        self.messaging.arrived = arrived;
    }

    pub(in crate::engine) fn on_item_ack(
        &mut self,
        now: Now,
        route: Destination,
        ack: (Lane, u64, u64, u64),
        out: &mut Outbox,
    ) {
        let (lane, series, upto, credit) = ack;
        route.run.into_iter().for_each(|run| self.detection.probe.dead_links.on_frame(run));
        let is_writable = self.messaging.lanes.on_ack(cx!(self, now, out), route, lane, series, upto, credit);
        let Some(run) = route.run else { return };
        self.detection.probe.dead_links.on_lane_traffic(run, || self.messaging.lanes.is_stuck(run));
        if is_writable && self.messaging.refused.remove(&run) {
            self.report_writable(run, out);
        }
    }

    /// Handles a message that exceeded `max_message`: fails the receipt, request or query that depends on it.
    fn on_dropped(&mut self, now: Now, by: RunId, message: &ArrivedMessage, out: &mut Outbox) {
        let status = (Code::TooBig as i32).unsigned_abs();
        let text = format!("it is larger than {} takes (max_message)", self.members.local().name);
        match message.kind {
            ItemKind::MESSAGE if message.id > 0 => self.plan_receipt(now, by, message.id, Some(Code::TooBig), out),
            ItemKind::REQUEST => self.refuse(now, by, message.id, ItemKind::REPLY, (Code::TooBig, &text), out),
            ItemKind::REPLY => self.on_reply(by, message.id, status, Body::read("", text.as_bytes()), out),
            ItemKind::ANSWER => self.on_answer(by, message.id, status, Body::read("", text.as_bytes()), out),
            _ => {}
        }
    }

    fn on_reply(&mut self, by: RunId, id: u64, status: u32, body: Body, out: &mut Outbox) {
        if !self.messaging.requests.end(id, Some(by)) {
            self.counters.replies_late += 1;
            return;
        }
        out.completions.push(Completion::Replied { id, answer: reply_content(status, body) });
    }

    // --- timers and departed members ---

    pub(in crate::engine) fn direct_tick(&mut self, now: Now, out: &mut Outbox) {
        while let Some(id) = self.messaging.requests.on_deadline(now.mono) {
            self.counters.requests_timed_out += 1;
            self.end_request(id, Code::Timeout, "no answer in time", out);
        }
    }

    /// Sends the acknowledgements and retransmissions that are due.
    pub(in crate::engine) fn lane_tick(&mut self, now: Now, out: &mut Outbox) {
        if self.messaging.lanes.deadline().is_some_and(|at| at <= now.mono) {
            let credit = self.messaging.credit(&self.config);
            self.messaging.lanes.on_deadline(cx!(self, now, out), &self.members, credit);
        }
    }

    pub(in crate::engine) fn on_severed(&mut self, now: Now, run: RunId, out: &mut Outbox) {
        self.messaging.lanes.on_severed(cx!(self, now, out), run);
    }

    /// Fails all calls that wait for a run that has ended or was declared dead.
    pub(in crate::engine) fn on_run_gone(&mut self, run: RunId, out: &mut Outbox) {
        self.fail_messages(run, out);
        self.leave.forget_requests_of(run);
        for id in self.messaging.requests.fail(run) {
            self.end_request(id, Code::Unreachable, "the member is dead or has left", out);
        }
        self.messaging.stop_waiting_for(run, out);
        self.end_streams(run, out);
        if self.messaging.refused.remove(&run) {
            // A caller that waits for queue capacity then learns that the member is gone.
            self.report_writable(run, out);
        }
    }

    /// Discards the messages queued for a run, and fails their receipts.
    pub(in crate::engine) fn fail_messages(&mut self, run: RunId, out: &mut Outbox) {
        for (id, status) in self.messaging.lanes.fail(run) {
            self.messaging.queries.receipts.take_back(Receipt { to: run, id, status, tries: 0 });
        }
        self.fail_receipts(run, out);
    }

    /// Fails all pending calls once this node has left.
    pub(in crate::engine) fn on_left(&mut self, out: &mut Outbox) {
        self.messaging.cancel_queries(out);
        let runs: Vec<RunId> = self.members.iter().map(|(_, e)| e.run).collect();
        runs.into_iter().for_each(|run| self.on_run_gone(run, out));
    }

    // --- helpers ---

    /// Checks that this message may be sent to the named member, and returns its destination.
    pub(in crate::engine) fn receiver(&self, name: &str, body: &Body) -> Result<Destination> {
        self.listed_receiver(name, body).map(|(_, to)| to)
    }

    fn listed_receiver(&self, name: &str, body: &Body) -> Result<(Peer, Destination)> {
        self.must_be_member()?;
        self.require(Role::Member, "send")?;
        self.check_size(body)?;
        let listed = self.members.find_name(name).and_then(|peer| Some((peer, self.members.get(peer)?)));
        let Some((peer, entry)) = listed else {
            return Err(Error::new(Code::NotFound, format!("no member is called {name:?}; nothing was sent")));
        };
        if !entry.is_live() {
            return Err(Error::new(Code::Unreachable, format!("{name} is dead or has left; nothing was sent")));
        }
        must_fit(entry, body)?;
        Ok((peer, entry.to()))
    }

    fn check_size(&self, body: &Body) -> Result<()> {
        let (len, max) = (body.data().len(), self.config.max_message);
        if len > max {
            let text = format!("a message of {len} bytes: expected at most max_message = {max}; nothing was sent");
            return Err(Error::new(Code::TooBig, text));
        }
        Ok(())
    }

    pub(in crate::engine) fn queue_message(
        &mut self,
        now: Now,
        to: Destination,
        lane_item: LaneItem,
        out: &mut Outbox,
    ) -> Result<()> {
        let credit = self.messaging.credit(&self.config);
        let Err(full) = self.messaging.lanes.push(cx!(self, now, out), to, lane_item, credit) else { return Ok(()) };
        self.messaging.refused.extend(to.run);
        self.counters.messages_refused += 1;
        let most = self.config.send_queue;
        let text = match full {
            Full::Queue => format!("{most} bytes are already queued for this member (send_queue); nothing was sent"),
            Full::Held => {
                format!(
                    "this member's application is behind on this topic, and {most} bytes are queued (send_queue); nothing was sent"
                )
            }
        };
        Err(Error::new(Code::Busy, text))
    }

    /// Delivers a message to the application. `receipt` is the ID of the requested receipt, or 0.
    fn deliver(&mut self, now: Now, run: RunId, (manner, receipt): (Manner, u64), mut body: Body, out: &mut Outbox) {
        if !self.authorities().is_empty() {
            let Some(permitted) = self.permitted_message(run, body) else { return };
            body = permitted;
        }
        let Some(entry) = self.members.find(run).and_then(|peer| self.members.note(peer)) else { return };
        if manner == Manner::BestEffort {
            entry.metadata.count_by_datagram().received += Traffic::of(1, body.len());
        }
        let (from, epoch) = (entry.name.clone(), entry.epoch);
        self.counters.messages_received += 1;
        let mut delivery = Delivery::new(from, epoch, run, manner, body);
        if delivery.body.is_under(DATA_TOPIC) {
            return self.on_data(now, delivery, out);
        }
        delivery.receipt = receipt;
        delivery.passage = Passage::new(now.wall, 0, Some(run));
        delivery.account = self.messaging.unread.add(&delivery.body, delivery.weight(), self.config.inbox_bytes);
        self.pause_if_behind(now, &delivery, out);
        if receipt > 0 {
            self.plan_receipt(now, run, receipt, None, out);
        }
        if let Manner::Request { id } = manner {
            self.leave.note_request(run, id, None);
        }
        if self.is(Mutant::Stammerer) {
            out.messages.push(delivery.clone());
        }
        out.messages.push(delivery);
    }

    pub(in crate::engine) fn report_writable(&mut self, run: RunId, out: &mut Outbox) {
        let Some(peer) = self.members.find(run) else { return };
        let Some(to) = self.members.get(peer).map(|e| e.name.clone()) else { return };
        out.completions.push(Completion::Writable { to });
        let mut event = Event::new(EventKind::Writable, self.views.version);
        event.member = self.snapshot(peer);
        out.events.push(event);
    }

    fn end_request(&self, id: u64, code: Code, text: &str, out: &mut Outbox) {
        out.completions.push(Completion::Replied { id, answer: Err(Error::new(code, text)) });
    }
}

/// Returns `E_TOO_BIG` if the message exceeds the member's `max_message`.
fn must_fit(member: &Entry, body: &Body) -> Result<()> {
    let (len, max) = (body.data().len() as u64, member.max_message());
    if len > max {
        let text = format!(
            "a message of {len} bytes: {} accepts at most {max} (its max_message); nothing was sent",
            member.name
        );
        return Err(Error::new(Code::TooBig, text));
    }
    Ok(())
}

/// The content of a reply: its bytes, or the error that it reports.
pub(in crate::engine) fn reply_content(status: u32, body: Body) -> Result<Body> {
    if status == 0 {
        return Ok(body);
    }
    Err(Error::new(Code::of_answer(-i64::from(status)), String::from_utf8_lossy(body.data())))
}
