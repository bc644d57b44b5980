//! Queries: sending them, answering them, and relaying answers.

mod receipt;

use alloc::format;
use alloc::vec::Vec;

use super::Messaging;
use crate::engine::faults::mutants::Mutant;
use crate::engine::{Engine, cx};
use bruit_base::config::{Authorship, Membership};
use bruit_base::cx::Cx;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::{NAME_MAX, NodeName, RunId};
use bruit_base::message::{Answer, Body, Delivery, Gathered, Manner, Query, ToAll};
use bruit_base::outbox::{Completion, Destination, Outbox};
use bruit_base::sorted::SortedSet;
use bruit_base::time::{Duration, Now};
use bruit_base::view::filter::Tag;
use bruit_base::wire::frame::ItemKind;
use bruit_base::wire::query_terms::{COPIES_MAX, RELAY_OVERHEAD, Relayed, TERMS_MAX, Terms, Texts, is_tag};
use bruit_gossip::membership::table::Entry;
use bruit_gossip::messaging::lanes::LaneItem;
use bruit_gossip::messaging::query::{AnswerStatus, Awaited};

/// A query and its recipients. [`Question::default`] addresses all other members and uses the default timeout.
#[derive(Clone, Copy, Debug, Default)]
pub struct Question<'a> {
    pub topic: &'a str,
    pub data: &'a [u8],
    /// Ask only these members. Empty means all.
    pub names: &'a [&'a str],
    /// Ask only members whose metadata matches all of these filters: `key`, `key=value` or `key*=substring`.
    pub tags: &'a [&'a str],
    /// How long to collect answers. `None` uses [`Engine::query_timeout`].
    pub timeout: Option<Duration>,
    /// How many other members relay a copy of each answer, in case a link works in one direction only: 0 to 8.
    pub relay: usize,
    /// Whether each member acknowledges the query, even if it does not answer.
    pub acks: bool,
    /// Whether this node also receives the query, if it matches.
    pub loopback: bool,
}

/// The content of an answer: its bytes, or an error instead.
pub type AnswerContent<'a> = core::result::Result<&'a [u8], (Code, &'a str)>;

impl Engine {
    /// Sends a query. Returns the ID of the [`Completion::Answered`] and [`Completion::Heard`] that follow, and of the
    /// final [`Completion::Gathered`]. The query ends when all matching members in this node's table have answered or
    /// are gone, or at the timeout.
    ///
    /// Fails like `broadcast`, and with `E_STATE` for `membership = partial`, `E_INVALID` for an invalid name or tag or
    /// too many relays, `E_TOO_BIG` if the names and tags exceed 16 KiB, and `E_LIMIT` if `max_queries` are
    /// outstanding. On error, nothing is sent.
    pub fn query(&mut self, now: Now, question: &Question<'_>, out: &mut Outbox) -> Result<u64> {
        self.must_be_member()?;
        if self.config.membership == Membership::Partial {
            let text = "queries require membership = full; nothing was sent";
            return Err(Error::new(Code::State, text));
        }
        if self.messaging.queries.len() >= self.config.max_queries {
            let text = format!(
                "{} queries are already outstanding (max_queries); nothing was sent",
                self.messaging.queries.len()
            );
            return Err(Error::new(Code::Limit, text));
        }
        let timeout = question.timeout.unwrap_or_else(|| self.query_timeout());
        let id = self.messaging.requests.number();
        let mut body = self.sign_key_change(put(question, id, timeout)?);
        let me = self.members.local().run;
        let terms = terms_of(&body);
        let asked: SortedSet<RunId> = self
            .members
            .iter()
            .map(|(_, entry)| entry)
            .filter(|e| e.is_live() && (e.run != me || question.loopback) && is_meant(&terms, e))
            .map(|e| e.run)
            .collect();
        if question.tags.iter().any(|tag| Tag::new(tag).is_substring()) {
            // Earlier releases cannot match substrings, so the query names the members that match here.
            let names = self.members.iter().filter(|(_, e)| asked.contains(&e.run)).map(|(_, e)| &*e.name);
            let tags = question.tags.iter().copied().filter(|tag| !Tag::new(tag).is_substring());
            let (names, tags) = (Vec::from_iter(names), Vec::from_iter(tags));
            body = self.sign_key_change(put(&Question { names: &names, tags: &tags, ..*question }, id, timeout)?);
        }
        let includes_us = asked.contains(&me);
        if asked.len() > usize::from(includes_us) {
            self.broadcast(now, body.clone(), ToAll::default(), out)?;
        }
        self.counters.queries += 1;
        let until = now.mono + timeout;
        self.messaging.queries.ask(id, body.clone(), until, asked, Awaited::Answers);
        if includes_us {
            let (from, epoch) = (self.members.local().name.clone(), self.members.local().epoch);
            let manner = Manner::Query(terms_of(&body).query(now.mono));
            self.on_query(now, Delivery::new(from, epoch, me, manner, body), out);
        }
        self.messaging.end_if_complete(id, out);
        Ok(id)
    }

    /// The default query timeout, as in Serf: gossip interval × multiplier × ⌈log10(n + 1)⌉.
    pub fn query_timeout(&self) -> Duration {
        let digits = self.members.live_len().max(1).ilog10() + 1;
        self.config.gossip_interval * (self.config.query_timeout_mult as u32) * digits
    }

    /// Answers a query from `run`. Returns `E_TIMEOUT` if it has expired, `E_TOO_BIG` beyond `query_answer_max`,
    /// `E_UNREACHABLE` if that run is gone, and `E_BUSY` like `send`.
    pub fn answer_query(
        &mut self,
        now: Now,
        run: RunId,
        query: Query,
        answer: AnswerContent<'_>,
        out: &mut Outbox,
    ) -> Result<()> {
        self.must_be_there()?;
        let given = self.give_answer(now, run, query, answer, out);
        self.leave.note_answer(run, query.id, answer.is_err(), &given);
        given?;
        self.finish(now, out);
        Ok(())
    }

    fn give_answer(
        &mut self,
        now: Now,
        run: RunId,
        query: Query,
        answer: AnswerContent<'_>,
        out: &mut Outbox,
    ) -> Result<()> {
        if query.until <= now.mono {
            return Err(Error::new(Code::Timeout, "the query has timed out; nothing was sent"));
        }
        let (status, data) = match answer {
            Ok(data) => (0, data),
            Err((code, text)) => ((code as i32).unsigned_abs(), text.as_bytes()),
        };
        if data.len() > self.config.query_answer_max {
            let text = format!(
                "an answer of {} bytes exceeds query_answer_max = {}; nothing was sent",
                data.len(),
                self.config.query_answer_max
            );
            return Err(Error::new(Code::TooBig, text));
        }
        let body = Body::read("", data);
        if run == self.members.local().run {
            self.on_answer(run, query.id, status, body, out);
            return Ok(());
        }
        let gone = || Error::new(Code::Unreachable, "the requester is dead or has left");
        let to = self.members.find(run).and_then(|peer| self.members.get(peer)).filter(|e| e.is_live());
        let to = to.ok_or_else(gone)?.to();
        let lane_item = LaneItem { kind: ItemKind::ANSWER, id: query.id, status, body };
        self.queue_message(now, to, lane_item.clone(), out)?;
        self.send_copies(now, run, query.relay, &lane_item, out);
        Ok(())
    }

    /// Sends copies through random other members. They may reach the receiver although this node cannot.
    fn send_copies(&mut self, now: Now, to: RunId, copies: u32, lane_item: &LaneItem, out: &mut Outbox) {
        if copies == 0 {
            return;
        }
        let mut data = Vec::with_capacity(RELAY_OVERHEAD + lane_item.body.len());
        Relayed { to, by: self.members.local().run, kind: lane_item.kind, data: lane_item.body.data() }
            .write(&mut data);
        let copy = LaneItem { kind: ItemKind::RELAY, body: Body::read("", &data), ..lane_item.clone() };
        let mut relays = [None; COPIES_MAX as usize];
        let mut n = 0;
        self.members.draw(
            &mut self.rng,
            copies as usize,
            |e| e.run == to,
            |_, e| {
                relays[n] = Some(e.to());
                n += 1;
            },
        );
        for relay in relays.into_iter().flatten() {
            self.try_send_item(now, relay, copy.clone(), out);
        }
    }

    /// Queues an item that no local caller waits for. If the queue is full, the item is counted and dropped.
    pub(in crate::engine) fn try_send_item(
        &mut self,
        now: Now,
        to: Destination,
        lane_item: LaneItem,
        out: &mut Outbox,
    ) -> bool {
        let credit = self.messaging.credit(&self.config);
        let is_queued = self.messaging.lanes.push(cx!(self, now, out), to, lane_item, credit).is_ok();
        self.counters.answers_unsent += u64::from(!is_queued);
        is_queued
    }

    // --- input ---

    /// Delivers a query if it matches this node and has not expired.
    pub(in crate::engine) fn on_query(&mut self, now: Now, delivery: Delivery, out: &mut Outbox) {
        let (Ok(terms), Manner::Query(query)) = (Terms::read(delivery.body.terms()), delivery.manner) else {
            out.messages.push(delivery);
            return;
        };
        if query.until <= now.mono {
            self.counters.queries_late += 1;
            return;
        }
        if !is_meant(&terms, self.members.local()) {
            self.counters.queries_unmatched += 1;
            return;
        }
        if self.must_stay().is_err() {
            let _ = self.give_answer(now, delivery.run, query, Err((Code::Unreachable, "the member is leaving")), out);
            return;
        }
        if self.messaging.unread.weight().queries >= self.config.inbox_bytes {
            // Shed load, so that a flood of queries cannot exhaust this node's memory.
            self.counters.queries_refused += 1;
            let no = Err((Code::Busy, "its application is behind (inbox_bytes)"));
            let _ = self.give_answer(now, delivery.run, query, no, out);
            return;
        }
        if terms.acks {
            self.acknowledge(now, delivery.run, query, out);
        }
        self.counters.queries_in += 1;
        self.leave.note_request(delivery.run, query.id, Some(query.until));
        self.messaging.unread.add_other(delivery.weight());
        out.messages.push(delivery);
    }

    fn acknowledge(&mut self, now: Now, run: RunId, query: Query, out: &mut Outbox) {
        if run == self.members.local().run {
            self.on_receipt(run, query.id, 0, out);
            return;
        }
        let entry = self.members.find(run).and_then(|peer| self.members.get(peer)).filter(|e| e.is_live());
        let Some(to) = entry.map(Entry::to) else { return };
        let lane_item = LaneItem { kind: ItemKind::HEARD, id: query.id, status: 0, body: Body::read("", &[]) };
        self.try_send_item(now, to, lane_item.clone(), out);
        self.send_copies(now, run, query.relay, &lane_item, out);
    }

    pub(in crate::engine) fn on_answer(&mut self, by: RunId, id: u64, status: u32, body: Body, out: &mut Outbox) {
        let Some((from, epoch)) = self.is_asked(by, id) else {
            self.counters.answers_unasked += 1;
            return;
        };
        if body.data().len() > self.config.query_answer_max {
            self.counters.answers_refused += 1;
            return;
        }
        if status == (Code::Unreachable as i32).unsigned_abs() {
            // The member is leaving, or is being stopped.
            if self.messaging.queries.give_up(id, by) {
                self.messaging.end_if_complete(id, out);
            }
            return;
        }
        match self.messaging.queries.on_answer(id, by) {
            AnswerStatus::First => {}
            AnswerStatus::Copy if self.is(Mutant::Credulous) => {}
            AnswerStatus::Copy => {
                self.counters.answer_copies += 1;
                return;
            }
            AnswerStatus::Unasked => unreachable!("it is open: its question was just looked up"),
        }
        self.counters.answers_in += 1;
        let answer = Answer { from, epoch, run: by, said: super::direct::reply_content(status, body) };
        self.messaging.unread.add_other(answer.weight());
        out.completions.push(Completion::Answered { id, answer });
        self.messaging.end_if_complete(id, out);
    }

    /// Handles a receipt for a message, a broadcast or a query of this node. `status` is always 0 for a query.
    pub(in crate::engine) fn on_receipt(&mut self, by: RunId, id: u64, status: u32, out: &mut Outbox) {
        if self.on_message_receipt(by, id, status, out) {
            return;
        }
        if self.messaging.queries.awaits_receipts(id) {
            return self.on_broadcast_receipt(by, id, status, out);
        }
        let Some((from, _)) = self.is_asked(by, id) else {
            self.counters.answers_unasked += 1;
            return;
        };
        match self.messaging.queries.on_received(id, by) {
            AnswerStatus::First => out.completions.push(Completion::Heard { id, by: from }),
            AnswerStatus::Copy | AnswerStatus::Unasked => self.counters.answer_copies += 1,
        }
    }

    /// Handles a relayed answer: forwards it if it comes directly from its author, or accepts it if it is for this
    /// node. It is forwarded at most once and does not grow, so there is no amplification.
    pub(in crate::engine) fn on_relay(
        &mut self,
        now: Now,
        from: RunId,
        id: u64,
        status: u32,
        body: Body,
        out: &mut Outbox,
    ) {
        let refused = &mut self.counters.relays_refused;
        let Ok(Relayed { to, by, kind, data }) = Relayed::read(body.data()) else {
            *refused += 1;
            return;
        };
        if to == self.members.local().run {
            match kind {
                // Copies are not signed.
                _ if self.config.authorship == Authorship::Require => *refused += 1,
                ItemKind::ANSWER => self.on_answer(by, id, status, Body::read("", data), out),
                ItemKind::HEARD => self.on_receipt(by, id, status, out),
                _ => *refused += 1,
            }
            return;
        }
        let entry = self.members.find(to).and_then(|peer| self.members.get(peer)).filter(|e| e.is_live());
        let entry = entry.filter(|_| by == from && data.len() <= self.config.query_answer_max);
        let Some(to) = entry.map(Entry::to) else {
            *refused += 1;
            return;
        };
        let lane_item = LaneItem { kind: ItemKind::RELAY, id, status, body };
        if self.try_send_item(now, to, lane_item, out) {
            self.counters.answers_relayed += 1;
        }
    }

    /// Returns the member's name and epoch if the query is open and its name filter includes the member. Tags are not
    /// checked, because they may have changed.
    fn is_asked(&self, by: RunId, id: u64) -> Option<(NodeName, bruit_base::id::Epoch)> {
        let entry = self.members.find(by).and_then(|peer| self.members.get(peer))?;
        // A broadcast that wants receipts has no terms, and wants no answers.
        let terms = Terms::read(self.messaging.queries.question(id)?.terms()).ok()?;
        is_named(&terms, entry).then(|| (entry.name.clone(), entry.epoch))
    }

    // --- completion ---

    pub(in crate::engine) fn query_tick(&mut self, now: Now, out: &mut Outbox) {
        self.receipt_tick(now, out);
        while let Some((id, gathered)) = self.messaging.queries.on_deadline(now.mono) {
            self.counters.queries_timed_out += 1;
            out.completions.push(Completion::Gathered { id, gathered });
        }
    }
}

impl Messaging {
    pub(in crate::engine) fn end_if_complete(&mut self, id: u64, out: &mut Outbox) {
        if let Some(gathered) = self.queries.end_if_complete(id) {
            out.completions.push(Completion::Gathered { id, gathered });
        }
    }

    pub(in crate::engine) fn cancel_query(&mut self, id: u64, out: &mut Outbox) -> bool {
        let ended: Option<Gathered> = self.queries.end(id, Some(Code::Canceled));
        out.completions.extend(ended.map(|gathered| Completion::Gathered { id, gathered }));
        ended.is_some()
    }

    pub(in crate::engine) fn cancel_queries(&mut self, out: &mut Outbox) {
        self.queries.ids().into_iter().for_each(|id| _ = self.cancel_query(id, out));
    }

    /// Stops waiting for answers from a run that is dead or has left.
    pub(in crate::engine) fn stop_waiting_for(&mut self, run: RunId, out: &mut Outbox) {
        self.queries.fail(run).into_iter().for_each(|id| self.end_if_complete(id, out));
    }
}

/// The terms of a query of this node.
fn terms_of(body: &Body) -> Terms<'_> {
    Terms::read(body.terms()).expect("we wrote it")
}

fn is_named(terms: &Terms<'_>, entry: &Entry) -> bool {
    terms.names.is_empty() || terms.names.iter().any(|name| *name == *entry.name)
}

fn is_meant(terms: &Terms<'_>, entry: &Entry) -> bool {
    is_named(terms, entry) && terms.tags.iter().all(|tag| entry.metadata.has(tag))
}

/// Validates and encodes a query.
fn put(question: &Question<'_>, id: u64, timeout: Duration) -> Result<Body> {
    let invalid = |text| Err(Error::new(Code::Invalid, text));
    // Validate the topic.
    let _ = Body::new(question.topic, &[])?;
    if let Some(name) = question.names.iter().find(|name| !NodeName::is_valid(name)) {
        return invalid(format!(
            "node name {name:?}: expected 1 to {NAME_MAX} bytes without control characters; nothing was sent"
        ));
    }
    if let Some(tag) = question.tags.iter().find(|tag| !is_tag(tag) || Tag::new(tag).key.is_empty()) {
        return invalid(format!("tag {tag:?}: expected key or key=value, or key*=substring; nothing was sent"));
    }
    let relay = u32::try_from(question.relay).ok().filter(|&relay| relay <= COPIES_MAX);
    let Some(relay) = relay else {
        return invalid(format!("relay is {}: expected 0 to {COPIES_MAX}; nothing was sent", question.relay));
    };
    let (mut names, mut tags, mut bytes) = (Vec::new(), Vec::new(), Vec::new());
    question.names.iter().for_each(|name| Texts::push(&mut names, name));
    question.tags.iter().for_each(|tag| Texts::push(&mut tags, tag));
    let patience = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
    let terms = Terms { id, patience, acks: question.acks, relay, names: Texts(&names), tags: Texts(&tags) };
    terms.write(&mut bytes);
    if bytes.len() > TERMS_MAX {
        let text = format!("names and tags of {} bytes: expected at most {TERMS_MAX}; nothing was sent", bytes.len());
        return Err(Error::new(Code::TooBig, text));
    }
    Ok(Body::asking(question.topic, &bytes, question.data))
}
