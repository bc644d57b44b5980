//! History replay: a late listener receives the retained broadcasts, followed by the new ones.
//!
//! ```text
//! listener ──▶ wait until this node knows its cluster
//!          ──▶ fetch from the oldest members (KEPT), unless this node is old enough itself
//!          ──▶ the cut: deliver everything retained, in order, then live broadcasts
//! ```
//!
//! Each broadcast falls on exactly one side of the cut. It is history if it was already delivered here or was never
//! meant for this node. If it is still queued here or in flight, the listener receives it live, like all other
//! listeners.
//!
//! Fetched broadcasts are cached for `broadcast_keep`, for further listeners and for members that ask.
//! `broadcast_window` bounds their size. None of this state exists without late listeners.

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Bound::{Excluded, Included, Unbounded};

use super::links::stream;
use super::origins::OriginLookup;
use super::window::KeptBroadcast;
use super::{Cx, Plumtree, large};
use crate::membership::table::Members;
use bruit_base::footprint::footprint;
use bruit_base::id::{Epoch, NodeName, RunId};
use bruit_base::message::{ALL_TOPICS, Body, Delivery, Listener, Manner, Passage, WEIGHT, topic_matches};
use bruit_base::outbox::{Destination, Via};
use bruit_base::sorted::{SortedMap, SortedSet, sort, sort_by_key};
use bruit_base::time::{Duration, Instant, Now, Wall};
use bruit_base::wire::cursor::Writer;
use bruit_base::wire::frame::{Frame, Gossip, Way};
use bruit_base::wire::history::{Kept, Place, broadcasts};
use bruit_base::wire::query_terms::{Except, Terms};

/// The number of members to fetch from. A single one may have gaps, or a smaller window.
const SOURCES: usize = 2;

/// The maximum number of members to try. Older versions never answer.
const ASKED_MAX: usize = 6;

/// The timeout for a page, in gossip intervals. Not derived.
const PATIENCE: u32 = 5;

/// The maximum size of a page with more than one broadcast.
const PAGE_MAX: usize = 96 << 10;

/// The maximum number of window slots scanned per page, so that a request for a rare topic costs no more than others.
const LOOKS_MAX: usize = 4096;

/// The allowed error in a broadcast's estimated send time. It equals the margin in a GRAFT.
pub(super) const MARGIN: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct History {
    listeners: VecDeque<(Listener, String)>,
    search: Option<Search>,
    /// The number of requests sent.
    asked: u64,
    /// Broadcasts from before this node's start.
    earlier: SortedMap<(RunId, u64), EarlierBroadcast>,
    bytes: usize,
    /// When to take the next step.
    next: Option<Instant>,
}

/// The fetch for the first listener.
#[derive(Debug)]
struct Search {
    /// The members to ask, best last.
    candidates: Vec<RunId>,
    open: Option<PageRequest>,
    /// The number of members that have sent their last page.
    complete: usize,
}

/// An outstanding request for one page.
#[derive(Clone, Copy, Debug)]
struct PageRequest {
    to: RunId,
    id: u64,
    after: Place,
    until: Instant,
}

#[derive(Debug)]
struct EarlierBroadcast {
    who: (NodeName, Epoch),
    body: Body,
    after: u64,
    hops: u32,
    sent: Instant,
    received: Instant,
    through: Option<RunId>,
    /// A live broadcast that a validator accepted for this node only, while a listener was waiting.
    is_for_here: bool,
}

impl Plumtree {
    /// The retained broadcasts of a topic, or of all topics (`"*"`). They are in time order, except that each sender's
    /// are in send order.
    pub fn kept(&mut self, now: Now, members: &Members, topic: &str) -> Vec<Delivery> {
        let kept = self.find(now, &members.local().name, topic, |_, is_for_here| !is_for_here);
        kept.iter().for_each(|delivery| self.ready.hand_over(delivery));
        kept
    }

    pub fn add_late_listener(&mut self, now: Now, listener: Listener, topic: &str) {
        let history = self.history.get_or_insert_default();
        history.listeners.push_back((listener, topic.into()));
        history.next = Some(now.mono);
    }

    pub fn history_deadline(&self) -> Option<Instant> {
        self.history.as_ref().and_then(|history| history.next)
    }

    /// The size of the fetched broadcasts that predate this node.
    pub fn earlier_bytes(&self) -> usize {
        self.history.as_ref().map_or(0, |history| history.bytes)
    }

    /// Advances the fetch for the first late listener, if it is due. `is_settled` means that this node knows its
    /// cluster. Returns `true` when the fetch is complete; [`Plumtree::history`] returns the result once the delivery
    /// queue is empty.
    pub fn on_history_deadline(&mut self, cx: &mut Cx<'_>, members: &Members, is_settled: bool) -> bool {
        let (now, born) = (cx.now.mono, self.born);
        let Some(history) = self.history.as_mut().filter(|history| history.next.is_some_and(|at| at <= now)) else {
            return false;
        };
        history.forget_old(now, cx.config.broadcast_keep);
        if history.listeners.is_empty() {
            // Keep the fetched broadcasts for a while.
            history.next = Some(now + cx.config.broadcast_keep / 4);
            self.history.take_if(|history| history.earlier.is_empty());
            return false;
        }
        history.next = Some(now + cx.config.gossip_interval);
        if !is_settled {
            return false;
        }
        let begin = || Search { candidates: candidates(cx, members, born), open: None, complete: 0 };
        let search = history.search.get_or_insert_with(begin);
        if let Some(question) = search.open.filter(|question| question.until > now) {
            history.next = Some(question.until);
            return false;
        }
        // Abandon a member that timed out.
        search.open = None;
        while search.complete < SOURCES
            && let Some(run) = search.candidates.pop()
        {
            if let Some(to) = stream(members, run) {
                history.ask(cx, to, run, None);
                return false;
            }
        }
        self.adopt_fetched(cx, members);
        true
    }

    /// The first late listener's history, followed by an end marker. Returns `None` while broadcasts are queued for the
    /// application or fragments of earlier ones are arriving, because each broadcast must fall on one side of the cut.
    pub fn history(&mut self, now: Now, members: &Members) -> Option<Vec<Delivery>> {
        let earlier = self.history.iter().flat_map(|history| &history.earlier);
        let are_complete = earlier.into_iter().all(|(&id, earlier)| !self.is_arriving(now.mono, id, &earlier.body));
        let history = self.history.as_mut().filter(|_| self.ready.bytes() == 0 && are_complete)?;
        let (listener, topic) = history.listeners.pop_front()?;
        (history.search, history.next) = (None, Some(now.mono));
        // These are delivered after the history.
        let waiting: SortedSet<(RunId, u64)> = self.order.waiting().collect();
        let me = members.local();
        let mut found = self.find(now, &me.name, &topic, |id, _| id.0 != me.run && !waiting.contains(&id));
        found.push(Delivery::end_of_history(me.name.clone(), me.epoch, me.run, &topic));
        for delivery in &mut found {
            delivery.passage.listener = Some(listener);
            self.ready.hand_over(delivery);
        }
        Some(found)
    }

    /// Marks the fetched broadcasts that predate this node as received, and drops the others, which are still in
    /// flight.
    fn adopt_fetched(&mut self, cx: &mut Cx<'_>, members: &Members) {
        let Some(history) = &mut self.history else { return };
        // Send times are estimates, but anything sequenced before an early broadcast is early too.
        let mut last: SortedMap<RunId, u64> = SortedMap::new();
        for (&(run, seq), earlier) in history.earlier.iter().rev() {
            let skipped = match self.origins.get(&run) {
                Some(origin) => origin.before,
                // A departed member sends nothing new.
                None => members.find(run).map_or(u64::MAX, |_| 0),
            };
            if !earlier.is_for_here && (earlier.sent < self.born || seq <= skipped) {
                last.entry(run).or_insert(seq);
            }
        }
        let bytes = &mut history.bytes;
        history.earlier.retain(|(run, seq), earlier| {
            let is_earlier = earlier.is_for_here || last.get(run).is_some_and(|last| seq <= last);
            *bytes -= if is_earlier { 0 } else { weight(&earlier.body) };
            is_earlier
        });
        for (run, seq) in last {
            if matches!(self.find_or_add_origin(cx, members, run), OriginLookup::Found) {
                let origin = self.origins.get_mut(&run).expect("we know it");
                (origin.has_history, origin.before) = (true, origin.before.max(seq));
                if !origin.seen.covers(1, seq) {
                    origin.top = origin.top.max(seq);
                    self.skip(cx, run, seq);
                }
            } else {
                let mut seen = self.departed.take(run).unwrap_or_default();
                seen.skip(seq);
                self.departed.put(run, seen);
                self.trim_departed(cx);
            }
        }
    }

    fn find(&self, now: Now, me: &str, topic: &str, is_wanted: impl Fn((RunId, u64), bool) -> bool) -> Vec<Delivery> {
        let is_wanted = |id, is_for_here, body: &Body| {
            is_under(topic, body) && is_wanted(id, is_for_here) && !Except::has(body.terms(), me)
        };
        let wall = |at: Instant| Wall(now.wall.0.saturating_sub(now.mono.since(at).as_millis() as u64));
        let delivery =
            |who: &(NodeName, Epoch), (run, seq), body: Body, (received, sent): (Instant, Instant), through| {
                let mut delivery = Delivery::new(who.0.clone(), who.1, run, Manner::Broadcast { seq }, body);
                let age = received.since(sent).as_millis() as u32;
                delivery.passage = Passage::new(wall(received), age, through);
                delivery
            };
        let mut found: Vec<(Instant, (RunId, u64), Delivery)> = Vec::new();
        for (received, run, seq) in self.window.in_order_of_arrival() {
            let (Some(kept), Some(origin)) = (self.window.get(run, seq), self.origins.get(&run)) else { continue };
            let Some(who) = origin.who.as_ref().filter(|_| is_wanted((run, seq), false, &kept.body)) else {
                continue;
            };
            let Some(body) = self.whole((run, seq), &kept.body) else { continue };
            let through = kept.by.and_then(|slot| self.links[slot as usize].as_ref()).map(|link| link.run);
            found.push((received, (run, seq), delivery(who, (run, seq), body, (received, kept.sent), through)));
        }
        for (&id, earlier) in self.history.iter().flat_map(|history| &history.earlier) {
            if is_wanted(id, earlier.is_for_here, &earlier.body)
                && self.window.get(id.0, id.1).is_none()
                && let Some(body) = self.whole(id, &earlier.body)
            {
                let times = (earlier.received, earlier.sent);
                found.push((earlier.sent, id, delivery(&earlier.who, id, body, times, earlier.through)));
            }
        }
        sort_by_key(&mut found, |&(at, ..)| at);
        // Keep the interleaving of senders, but fill each sender's positions in sequence order.
        let turns: Vec<RunId> = found.iter().map(|&(_, (run, _), _)| run).collect();
        sort_by_key(&mut found, |&(_, id, _)| id);
        let mut by_origin: SortedMap<RunId, VecDeque<Delivery>> = SortedMap::new();
        for (_, (run, _), delivery) in found {
            by_origin.entry(run).or_default().push_back(delivery);
        }
        turns.iter().filter_map(|run| by_origin.get_mut(run)?.pop_front()).collect()
    }

    /// Adds a broadcast that is delivered but not retained to the history of waiting listeners.
    pub(super) fn keep_for_listeners(&mut self, cx: &Cx<'_>, delivery: &Delivery) {
        let Some(history) = self.history.as_mut().filter(|history| !history.listeners.is_empty()) else { return };
        let Manner::Broadcast { seq } = delivery.manner else { return };
        if history.bytes + weight(&delivery.body) > cx.config.broadcast_window {
            return;
        }
        let received = cx.now.mono;
        let earlier = EarlierBroadcast {
            who: (delivery.from.clone(), delivery.epoch),
            body: delivery.body.clone(),
            after: 0,
            hops: 0,
            sent: received - Duration::from_millis(delivery.passage.age.into()),
            received,
            through: delivery.passage.through,
            is_for_here: true,
        };
        history.bytes += weight(&earlier.body);
        if let Some(old) = history.earlier.insert((delivery.run, seq), earlier) {
            history.bytes -= weight(&old.body);
        }
    }

    // --- between members ---

    /// Handles KEPT from a live member. Returns `false` if it is malformed or an unsolicited reply.
    pub fn on_kept(&mut self, cx: &mut Cx<'_>, from: Destination, body: &[u8]) -> bool {
        match Kept::read(body) {
            Ok(Kept::Ask { id, topic, after }) => {
                self.send_page(cx, from, id, topic, after);
                true
            }
            Ok(Kept::Page { id, next, broadcasts }) => self.on_page(cx, from, id, next, broadcasts),
            Err(_) => false,
        }
    }

    fn send_page(&mut self, cx: &mut Cx<'_>, to: Destination, id: u64, topic: &str, after: Place) {
        let (mut page, mut next, mut looks) = (Vec::new(), None, 0);
        let earlier = self.history.iter().flat_map(|history| match after {
            Some(after) => history.earlier.range((Excluded(after), Unbounded)),
            None => history.earlier.range(..),
        });
        let mut earlier = earlier.peekable();
        let mut window = self.window.behind(after).peekable();
        let mut last = after;
        loop {
            let from_window = match (window.peek(), earlier.peek()) {
                (Some((id, _)), Some((other, _))) => id <= *other,
                (Some(_), None) => true,
                (None, Some(_)) => false,
                (None, None) => break,
            };
            if looks == LOOKS_MAX || page.len() >= PAGE_MAX {
                next = last;
                break;
            }
            looks += 1;
            let ((run, seq), who, body, after, hops, sent, is_for_here) = if from_window {
                let Some((id, kept)) = window.next() else { break };
                last = Some(id);
                let Some(KeptBroadcast { body, after, hops, sent, .. }) = kept else { continue };
                let who = self.origins.get(&id.0).and_then(|origin| origin.who.as_ref());
                // A large broadcast's announcement has been forwarded even if parts are still missing here.
                let is_open = !self.order.is_blocked(id) || self.large.is_incomplete(id);
                let Some(who) = who.filter(|_| is_open) else { continue };
                (id, who, body, *after, *hops, *sent, false)
            } else {
                let Some((&id, earlier)) = earlier.next() else { break };
                last = Some(id);
                let EarlierBroadcast { who, body, after, hops, sent, is_for_here, .. } = earlier;
                (id, who, body, *after, *hops, *sent, *is_for_here)
            };
            if !is_under(topic, self.announcement(run, body)) || is_for_here {
                continue;
            }
            let gossip = Gossip {
                origin: run,
                seq,
                hops: hops + 1,
                age: cx.now.mono.since(sent).as_millis() as u64,
                way: Way { repair: true, ..Way::default() },
                topic: body.topic(),
                data: body.data(),
                after,
                terms: body.terms(),
                by: Some((&who.0, who.1)),
            };
            Frame::Gossip(gossip).write(&mut page);
        }
        self.counts.answered += 1;
        send(cx, to, &Kept::Page { id, next, broadcasts: &page });
    }

    fn on_page(&mut self, cx: &mut Cx<'_>, from: Destination, id: u64, next: Place, page: &[u8]) -> bool {
        let Some(history) = &mut self.history else { return false };
        let Some(search) = &mut history.search else { return false };
        let is_it = |question: &mut PageRequest| (Some(question.to), question.id) == (from.run, id);
        let Some(question) = search.open.take_if(is_it) else { return false };
        let is_last = next <= question.after;
        search.complete += usize::from(is_last);
        for gossip in broadcasts(page) {
            history.add(cx, question.to, &gossip);
        }
        match is_last {
            true => history.next = Some(cx.now.mono),
            false => history.ask(cx, from, question.to, next),
        }
        true
    }
}

impl History {
    pub fn get(&self, id: (RunId, u64)) -> Option<&Body> {
        self.earlier.get(&id).map(|earlier| &earlier.body)
    }

    /// The same origin's later broadcasts, with their send times.
    pub fn behind(&self, (run, seq): (RunId, u64)) -> impl Iterator<Item = (&Body, Instant)> {
        let later = self.earlier.range((Excluded((run, seq)), Included((run, u64::MAX))));
        later.map(|(_, earlier)| (&earlier.body, earlier.sent))
    }

    /// Asks a member for its next page.
    fn ask(&mut self, cx: &mut Cx<'_>, to: Destination, run: RunId, after: Place) {
        let (Some((_, topic)), Some(search)) = (self.listeners.front(), &mut self.search) else { return };
        self.asked += 1;
        let until = cx.now.mono + cx.config.gossip_interval * PATIENCE;
        search.open = Some(PageRequest { to: run, id: self.asked, after, until });
        self.next = Some(until);
        // Earlier releases take a prefix literally, so this node filters the pages itself.
        let topic: &str = if topic.ends_with('*') { ALL_TOPICS } else { topic };
        send(cx, to, &Kept::Ask { id: self.asked, topic, after });
    }

    fn add(&mut self, cx: &Cx<'_>, through: RunId, gossip: &Gossip<'_>) {
        let &Gossip { origin, seq, hops, age, topic, data, after, terms, by, .. } = gossip;
        let Some((Ok(name), epoch)) = by.map(|(name, epoch)| (NodeName::new(name), epoch)) else { return };
        let (len, age) = (topic.len() + terms.len() + data.len() + OVERHEAD, Duration::from_millis(age));
        // Parts of large broadcasts are sent only if their topic matches.
        let is_wanted = self.listeners.front().is_some_and(|(_, wanted)| is_topic_of(wanted, topic));
        let is_wanted = is_wanted || topic == large::TOPIC;
        if !is_wanted
            || age > cx.config.broadcast_keep
            || self.bytes + len > cx.config.broadcast_window
            || self.earlier.contains_key(&(origin, seq))
        {
            return;
        }
        let (received, body) = (cx.now.mono, Body::asking(topic, terms, data));
        self.bytes += weight(&body);
        let sent = received - age;
        let earlier = EarlierBroadcast {
            who: (name, epoch),
            body,
            after,
            hops,
            sent,
            received,
            through: Some(through),
            is_for_here: false,
        };
        self.earlier.insert((origin, seq), earlier);
    }

    fn forget_old(&mut self, now: Instant, keep: Duration) {
        let (bytes, is_over) = (&mut self.bytes, self.listeners.is_empty());
        self.earlier.retain(|_, earlier| {
            let is_kept = now.since(earlier.sent) <= keep && !(earlier.is_for_here && is_over);
            *bytes -= if is_kept { 0 } else { weight(&earlier.body) };
            is_kept
        });
    }
}

/// The members to ask, best last: random ones that have been up for `broadcast_keep`, or else the oldest. Empty if this
/// node has been up that long itself.
fn candidates(cx: &mut Cx<'_>, members: &Members, born: Instant) -> Vec<RunId> {
    let keep = cx.config.broadcast_keep;
    if cx.now.mono.since(born) > keep {
        return Vec::new();
    }
    let me = members.local().run;
    let mut all: Vec<(Epoch, RunId)> =
        members.live().filter(|(_, e)| e.run != me).map(|(_, e)| (e.epoch, e.run)).collect();
    sort(&mut all);
    let since = Epoch(cx.now.wall.0.saturating_sub(keep.as_millis() as u64));
    let old = all.partition_point(|&(epoch, _)| epoch < since);
    cx.rng.shuffle(&mut all[..old]);
    all.truncate(ASKED_MAX);
    all.into_iter().rev().map(|(_, run)| run).collect()
}

/// Whether a listener for `wanted` receives this broadcast. Queries are never replayed.
fn is_under(wanted: &str, body: &Body) -> bool {
    is_topic_of(wanted, large::topic_of(body)) && (body.terms().is_empty() || Terms::read(body.terms()).is_err())
}

/// Internal topics match no listener.
fn is_topic_of(wanted: &str, topic: &str) -> bool {
    !topic.starts_with("bruit/") && topic_matches(wanted, topic)
}

/// The memory overhead of a fetched broadcast, in bytes.
const OVERHEAD: usize = footprint::<(RunId, u64, EarlierBroadcast)>(104) + WEIGHT;

fn weight(body: &Body) -> usize {
    body.len() + OVERHEAD
}

fn send(cx: &mut Cx<'_>, to: Destination, kept: &Kept<'_>) {
    let mut body = Vec::new();
    kept.write(&mut Writer(&mut body));
    cx.out.send(Destination { via: Via::Stream, ..to }, &Frame::Kept { body: &body });
}
