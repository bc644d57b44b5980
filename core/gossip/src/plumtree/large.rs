//! Fragmentation and reassembly of large broadcasts.
//!
//! A large broadcast travels as [fragments](bruit_base::wire::fragments): an announcement, followed by parts of
//! [`PART`] bytes. Small broadcasts interleave with the parts, which avoids head-of-line blocking. To the tree, each
//! fragment is an ordinary broadcast that is sequenced, retained and repaired.
//!
//! | step | what happens |
//! |---|---|
//! | [`Plumtree::broadcast`] | sends the announcement, whose sequence number identifies the whole; queues the parts |
//! | [`Plumtree::send_parts`] | sends the next parts, unless a neighbour has too many unacknowledged |
//! | a fragment arrives | it is forwarded immediately, and buffered until the others arrive |
//! | all fragments have arrived | the whole replaces the announcement, and is validated, ordered and delivered |
//! | a part is lost, or the buffer is full | the whole is abandoned, and reported as one [`Lost`] |
//!
//! On a validated topic only the announcement waits for the verdict, since no member can reassemble the parts without
//! it.
//!
//! Incomplete broadcasts are limited to half of `broadcast_window` per origin, and to four times `broadcast_window` in
//! total. Parts share their memory with the window for as long as they are in it.

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;

use super::flow::limit;
use super::seen::SeenSequences;
use super::window::KeptBroadcast;
use super::{Cx, Lost, Plumtree};
use crate::membership::table::Members;
use bruit_base::config::Config;
use bruit_base::id::RunId;
use bruit_base::message::{Body, DATA_TOPIC, Delivery, Manner};
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant};
use bruit_base::wire::authorship::broadcast_author;
use bruit_base::wire::cursor::Writer;
use bruit_base::wire::fragments::{Fragment, Part};
use bruit_base::wire::frame::Way;
use bruit_base::wire::query_terms::{Except, Terms};

/// The topic of all fragments.
pub(super) const TOPIC: &str = "bruit/large";

/// Broadcasts up to this size are not fragmented, because older versions cannot reassemble them.
pub const WHOLE_MAX: usize = 512 << 10;

/// The size of a part, which is also the unit of acknowledgement. At 100 Mbit/s, one part delays a small broadcast by 3
/// ms.
const PART: usize = 32 << 10;

/// The maximum number of parts per turn. They fit in the outbox even with many neighbours.
const PARTS_AT_ONCE: usize = 4;

/// The maximum number of incomplete broadcasts, in total and per origin. An origin sends them one at a time, so several
/// are incomplete only under heavy loss. The total also bounds the list of ignored broadcasts.
pub const INCOMPLETE_MAX: usize = 256;
const INCOMPLETE_OF_ONE: usize = 16;

/// More parts are expected while the latest is younger than this. Parts queue up on a slow link. Not derived.
const ARRIVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct LargeBroadcasts {
    outgoing: VecDeque<Outgoing>,
    /// When to send the next parts, if no acknowledgement arrives first.
    next: Option<Instant>,
    incoming: SortedMap<(RunId, u64), Incoming>,
    bytes: usize,
    /// Recent broadcasts that this node will not reassemble. The loss of their remaining parts is not reported.
    ignored: VecDeque<Ignored>,
    /// Losses to report.
    given_up: VecDeque<Lost>,
}

/// A local broadcast with unsent parts.
#[derive(Debug)]
struct Outgoing {
    seq: u64,
    body: Body,
    sent: usize,
}

/// A partially received broadcast.
#[derive(Debug)]
struct Incoming {
    len: usize,
    /// Keyed by offset.
    parts: SortedMap<usize, Body>,
    bytes: usize,
    announced: Option<Announced>,
    /// When the last fragment arrived, and when to check this broadcast again.
    heard: Instant,
    check: Instant,
}

#[derive(Debug)]
struct Announced {
    /// Its body is the announcement.
    delivery: Delivery,
    sent: Instant,
    topic: String,
    after: u64,
    /// The announcement, withheld from forwarding until the application has validated the whole.
    withheld: Option<(KeptBroadcast, Way)>,
}

/// A broadcast whose parts are no longer collected.
#[derive(Debug)]
struct Ignored {
    id: (RunId, u64),
    /// The number of parts that may still arrive.
    parts: u64,
}

/// Whether a broadcast is fragmented. Replicas split their own messages.
pub fn is_large(body: &Body) -> bool {
    body.len() - body.terms().len() > WHOLE_MAX && !body.is_under(DATA_TOPIC)
}

/// The largest fragmented broadcast that a member with these options can send or reassemble.
pub fn most(config: &Config) -> usize {
    config.broadcast_window / 2
}

/// The maximum total size of buffered parts. All members may send a large broadcast at once, and most of those then
/// stay incomplete until the end.
pub fn incomplete_bytes_max(config: &Config) -> usize {
    config.broadcast_window.saturating_mul(4)
}

/// The topic that applications see. A part has none of its own.
pub(super) fn topic_of(body: &Body) -> &str {
    match body.is_under(TOPIC).then(|| Fragment::read(body.data())) {
        Some(Ok(Fragment::Announcement { topic, .. })) => topic,
        _ => body.topic(),
    }
}

fn part_of(body: &Body) -> Option<Part<'_>> {
    match body.is_under(TOPIC).then(|| Fragment::read(body.data())) {
        Some(Ok(Fragment::Part(part))) => Some(part),
        _ => None,
    }
}

fn parts(len: usize) -> u64 {
    len.div_ceil(PART) as u64
}

/// The number of missing sequence numbers after `seq`, up to `upto`.
fn missing(seen: &SeenSequences, seq: u64, upto: u64) -> u64 {
    let behind = seen.missing(upto).filter(|&(_, last)| last > seq);
    behind.map(|(first, last)| last - first.max(seq + 1) + 1).sum()
}

/// The contents of parts sorted by offset, or `None` unless they cover exactly `len` contiguous bytes.
fn in_order<'a>(parts: impl Iterator<Item = (usize, &'a [u8])>, len: usize) -> Option<Vec<&'a [u8]>> {
    let (mut end, mut all) = (0, Vec::new());
    for (at, bytes) in parts {
        if at != end {
            return None;
        }
        end += bytes.len();
        all.push(bytes);
    }
    (end == len).then_some(all)
}

fn piece(terms: &[u8], piece: Fragment<'_>) -> Body {
    let mut data = Vec::new();
    piece.write(&mut Writer(&mut data));
    Body::asking(TOPIC, terms, &data)
}

impl LargeBroadcasts {
    #[inline]
    pub fn deadline(&self) -> Option<Instant> {
        if self.incoming.is_empty() {
            return self.next;
        }
        let checks = self.incoming.values().map(|incoming| incoming.check);
        checks.chain(self.next).min()
    }

    pub fn has_given_up(&self) -> bool {
        !self.given_up.is_empty()
    }

    pub fn is_incomplete(&self, id: (RunId, u64)) -> bool {
        self.incoming.contains_key(&id)
    }

    /// The origin's first broadcast whose announcement is still withheld.
    pub fn first_withheld(&self, origin: RunId) -> Option<u64> {
        let mut all = self.incoming.range((origin, 0)..=(origin, u64::MAX));
        all.find(|(_, of_it)| of_it.announced.as_ref().is_some_and(|a| a.withheld.is_some())).map(|(&(_, seq), _)| seq)
    }

    /// Finds or creates the reassembly state for an announcement. Returns `None` at the limit.
    fn entry(&mut self, id: (RunId, u64), len: usize, now: Instant) -> Option<&mut Incoming> {
        if !self.incoming.contains_key(&id) {
            let of_one = self.incoming.range((id.0, 0)..=(id.0, u64::MAX)).count();
            if self.incoming.len() == INCOMPLETE_MAX || of_one == INCOMPLETE_OF_ONE {
                return None;
            }
        }
        let new = || Incoming { len, parts: SortedMap::new(), bytes: 0, announced: None, heard: now, check: now };
        Some(self.incoming.entry(id).or_insert_with(new))
    }

    fn has_room(&self, origin: RunId, len: usize, config: &Config) -> bool {
        let of_it = self.incoming.range((origin, 0)..=(origin, u64::MAX)).map(|(_, incoming)| incoming.bytes);
        self.bytes + len <= incomplete_bytes_max(config) && of_it.sum::<usize>() + len <= most(config)
    }

    fn ignore(&mut self, id: (RunId, u64), parts: u64) {
        if self.ignored.len() == INCOMPLETE_MAX {
            self.ignored.pop_front();
        }
        self.ignored.push_back(Ignored { id, parts });
    }

    fn ignored(&mut self, id: (RunId, u64)) -> Option<&mut Ignored> {
        self.ignored.iter_mut().find(|ignored| ignored.id == id)
    }

    fn take(&mut self, id: (RunId, u64)) -> Option<Incoming> {
        let incoming = self.incoming.remove(&id)?;
        self.bytes -= incoming.bytes;
        Some(incoming)
    }
}

impl Incoming {
    /// The number of parts still to arrive.
    fn missing(&self) -> u64 {
        parts(self.len.saturating_sub(self.bytes))
    }

    fn note(&mut self, now: Instant, config: &Config) {
        (self.heard, self.check) = (now, now + config.broadcast_keep);
    }

    /// Reassembles the broadcast under its own topic. Returns `None` if parts overlap or allocation fails.
    fn join(&self, topic: &str, terms: &[u8]) -> Option<Body> {
        let parts = self.parts.values().filter_map(part_of).map(|part| (part.at, part.bytes));
        Body::joining(topic, terms, &in_order(parts, self.len)?)
    }
}

impl Plumtree {
    /// The number of incomplete broadcasts, the size of their parts, and the number of ignored broadcasts.
    pub fn incomplete(&self) -> (usize, usize, usize) {
        (self.large.incoming.len(), self.large.bytes, self.large.ignored.len())
    }

    /// Whether local broadcasts have unsent parts.
    pub fn has_parts_to_send(&self) -> bool {
        !self.large.outgoing.is_empty()
    }

    // --- sending ---

    pub(super) fn announce_large(
        &mut self,
        cx: &mut Cx<'_>,
        members: &Members,
        whole: Body,
        ordered: bool,
    ) -> Delivery {
        let announcement = Fragment::Announcement { len: whole.data().len(), topic: whole.topic() };
        let after = ordered.then_some(whole.topic());
        let mut delivery = self.send_own(cx, members, piece(whole.terms(), announcement), after);
        if let Manner::Broadcast { seq } = delivery.manner {
            self.large.outgoing.push_back(Outgoing { seq, body: whole.clone(), sent: 0 });
        }
        delivery.body = whole;
        delivery
    }

    /// Sends the next parts of local broadcasts. Parts may use only a quarter of the flow control window, so a small
    /// broadcast never queues behind much of a large one.
    pub fn send_parts(&mut self, cx: &mut Cx<'_>, members: &Members) {
        for _ in 0..PARTS_AT_ONCE {
            let is_busy = members.live_len() > 1 && self.is_busy(cx.now.mono, cx.config, members, limit(cx.config) / 4);
            let Some(next) = self.large.outgoing.front_mut().filter(|_| !is_busy && !cx.out.is_half_full()) else {
                break;
            };
            let (data, at) = (next.body.data(), next.sent);
            let end = data.len().min(at + PART);
            let part = Part { of: next.seq, len: data.len(), at, bytes: &data[at..end] };
            let (part, is_last) = (piece(&[], Fragment::Part(part)), end == data.len());
            next.sent = end;
            if is_last {
                self.large.outgoing.pop_front();
            }
            self.send_own(cx, members, part, None);
        }
        // An acknowledgement usually arrives sooner.
        let pause = cx.config.gossip_flush.max(Duration::from_millis(1));
        self.large.next = self.has_parts_to_send().then(|| cx.now.mono + pause);
    }

    // --- receiving ---

    /// Handles the first copy of a fragment from another member.
    pub(super) fn on_piece(
        &mut self,
        cx: &mut Cx<'_>,
        members: &Members,
        (run, seq): (RunId, u64),
        delivery: Delivery,
        (kept, way): (KeptBroadcast, Way),
    ) {
        let body = kept.body.clone();
        match Fragment::read(body.data()) {
            Ok(Fragment::Announcement { len, topic }) => {
                self.on_announcement(cx, members, (run, seq), (len, topic), delivery, (kept, way));
            }
            Ok(Fragment::Part(part)) => {
                self.forward(cx, run, seq, way, kept);
                self.on_part(cx, (run, seq), part, &body);
            }
            Err(_) => {
                // It may come from a later version, which downstream members may understand.
                self.counts.refused += 1;
                self.forward(cx, run, seq, way, kept);
            }
        }
    }

    fn on_announcement(
        &mut self,
        cx: &mut Cx<'_>,
        members: &Members,
        id: (RunId, u64),
        (len, topic): (usize, &str),
        delivery: Delivery,
        (kept, way): (KeptBroadcast, Way),
    ) {
        let (after, sent) = (kept.after, kept.sent);
        let is_for_us = !Except::has(kept.body.terms(), &members.local().name);
        let is_query = Terms::read(kept.body.terms()).is_ok();
        let needs_verdict = is_for_us && !is_query && self.validations.concerns(topic);
        let withheld = if needs_verdict {
            Some((kept, way))
        } else {
            self.forward(cx, id.0, id.1, way, kept);
            None
        };
        if !is_for_us {
            let missing = self.large.take(id).map_or(parts(len), |incoming| incoming.missing());
            self.large.ignore(id, missing);
            return self.discard(id.0, id.1, after);
        }
        // A broadcast that is too large to validate here is not forwarded either.
        let most = if needs_verdict { most(cx.config).min(cx.config.validation_bytes) } else { most(cx.config) };
        // Parts that contradict the announcement were forged.
        if self.large.incoming.get(&id).is_some_and(|incoming| incoming.len != len) {
            self.counts.refused += 1;
            self.large.take(id);
        }
        self.order.block(id.0, id.1);
        let announced = Announced { delivery, sent, topic: topic.into(), after, withheld };
        let has_room = topic.len() + len <= most && self.large.ignored(id).is_none();
        match self.large.entry(id, len, cx.now.mono).filter(|_| has_room) {
            Some(incoming) => {
                incoming.announced = Some(announced);
                incoming.note(cx.now.mono, cx.config);
                self.reassemble(cx, id);
            }
            None => {
                let missing = self.large.take(id).map_or(parts(len), |incoming| incoming.missing());
                if self.large.ignored(id).is_none() {
                    self.large.ignore(id, missing);
                }
                self.report_abandoned(id, Some(announced));
            }
        }
    }

    fn on_part(&mut self, cx: &mut Cx<'_>, (run, seq): (RunId, u64), part: Part<'_>, body: &Body) {
        let (id, now) = ((run, part.of), cx.now.mono);
        if let Some(ignored) = self.large.ignored(id) {
            ignored.parts = ignored.parts.saturating_sub(1);
            return;
        }
        let is_announced = self.large.incoming.get(&id).is_some_and(|incoming| incoming.announced.is_some());
        if !is_announced && self.origins.get(&run).is_some_and(|origin| origin.seen.contains(part.of)) {
            // The broadcast predates this node.
            self.large.take(id);
            return self.large.ignore(id, parts(part.len - part.at - part.bytes.len()));
        }
        let has_room = self.large.has_room(run, part.bytes.len(), cx.config);
        let incoming = if part.of < seq { self.large.entry(id, part.len, now) } else { None };
        let is_new = |incoming: &&mut Incoming| incoming.len == part.len && !incoming.parts.contains_key(&part.at);
        let Some(incoming) = incoming.filter(is_new) else {
            self.counts.refused += 1;
            return;
        };
        if !has_room {
            return self.give_up(id);
        }
        incoming.parts.insert(part.at, body.clone());
        incoming.bytes += part.bytes.len();
        incoming.note(now, cx.config);
        self.large.bytes += part.bytes.len();
        self.reassemble(cx, id);
    }

    /// Delivers a large broadcast if it is complete and the queues have space for it.
    fn reassemble(&mut self, cx: &mut Cx<'_>, id: (RunId, u64)) {
        let (run, seq) = id;
        let Some(incoming) = self.large.incoming.get_mut(&id).filter(|incoming| incoming.bytes >= incoming.len) else {
            return;
        };
        let (Some(announced), Some(origin)) = (&incoming.announced, self.origins.get(&run)) else { return };
        let len = announced.topic.len() + incoming.len;
        let waits = announced.after > 0 && !self.order.is_open(run, &origin.seen, announced.after);
        let needs_verdict = announced.withheld.is_some() && self.validations.concerns(&announced.topic);
        let is_full = waits && self.order.bytes() + len > cx.config.broadcast_window
            || needs_verdict && self.validations.bytes() + len > cx.config.validation_bytes;
        if is_full {
            incoming.check = cx.now.mono + cx.config.gossip_interval;
            return;
        }
        let Some(body) = incoming.join(&announced.topic, announced.delivery.body.terms()) else {
            return self.give_up(id);
        };
        let Some(Announced { mut delivery, sent, after, withheld, .. }) =
            self.large.take(id).and_then(|incoming| incoming.announced)
        else {
            return;
        };
        delivery.body = body;
        delivery.passage.received = cx.now.wall;
        delivery.passage.age = cx.now.mono.since(sent).as_millis() as u32;
        match withheld {
            Some((kept, way)) if needs_verdict => {
                self.counts.validated += 1;
                self.validations.ask(id, delivery, kept, way, cx.now.mono + cx.config.validation_timeout);
            }
            withheld => {
                // The topic is no longer validated.
                withheld.into_iter().for_each(|(kept, way)| self.forward(cx, run, seq, way, kept));
                self.deliver(run, seq, after, delivery);
            }
        }
    }

    // --- losses ---

    /// Checks the incomplete broadcasts that are due.
    pub(super) fn check_large(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.mono;
        self.large.next = self.large.next.filter(|&at| at > now);
        let due = self.large.incoming.iter().filter(|(_, incoming)| incoming.check <= now).map(|(&id, _)| id);
        for id in due.collect::<Vec<_>>() {
            let Some(incoming) = self.large.incoming.get_mut(&id) else { continue };
            incoming.check = now + cx.config.gossip_interval;
            match now.since(incoming.heard) < cx.config.broadcast_keep {
                true => self.reassemble(cx, id),
                // No member retains the missing parts any more.
                false => self.give_up(id),
            }
        }
    }

    /// The next abandoned broadcast. Report it before delivering anything that was waiting for it.
    #[inline]
    pub fn given_up(&mut self) -> Option<Lost> {
        let lost = self.large.given_up.pop_front()?;
        self.counts.lost += lost.count;
        Some(lost)
    }

    fn give_up(&mut self, id: (RunId, u64)) {
        if let Some(incoming) = self.large.take(id) {
            self.large.ignore(id, incoming.missing());
            self.report_abandoned(id, incoming.announced);
        }
    }

    /// Unblocks the successors of an abandoned broadcast and reports its loss, unless it is a query, whose sender times
    /// out. Without an announcement, the loss is reported once the announcement arrives or is lost.
    fn report_abandoned(&mut self, (origin, seq): (RunId, u64), announced: Option<Announced>) {
        let Some(announced) = announced else { return };
        if matches!(announced.delivery.manner, Manner::Broadcast { .. }) {
            self.large.given_up.push_back(Lost { origin, first: seq, last: seq, count: 1 });
        }
        self.discard(origin, seq, announced.after);
    }

    /// Abandons the broadcasts that lack a part up to `upto`, which will never arrive. Returns how many of the missing
    /// sequence numbers were parts.
    pub(super) fn abandon_truncated(&mut self, run: RunId, upto: u64) -> u64 {
        if self.large.incoming.is_empty() && self.large.ignored.is_empty() {
            return 0;
        }
        let Some(origin) = self.origins.get(&run) else { return 0 };
        let cut = self.large.incoming.range((run, 0)..=(run, upto));
        let cut = cut.filter(|((_, seq), it)| it.announced.is_none() || missing(&origin.seen, *seq, upto) > 0);
        let cut: Vec<(RunId, u64)> = cut.map(|(&id, _)| id).collect();
        cut.into_iter().for_each(|id| self.give_up(id));
        let (Some(origin), mut parts) = (self.origins.get(&run), 0) else { return 0 };
        for ignored in self.large.ignored.iter_mut().filter(|ignored| ignored.id.0 == run) {
            let of_it = ignored.parts.min(missing(&origin.seen, ignored.id.1, upto).saturating_sub(parts));
            ignored.parts -= of_it;
            parts += of_it;
        }
        parts
    }

    /// Merges the large broadcasts that a loss truncated into its report, each counting as one.
    pub(super) fn merge_truncated(&mut self, mut lost: Lost) -> Lost {
        self.large.given_up.retain(|given_up| {
            let is_other = given_up.origin != lost.origin || given_up.first > lost.last;
            if !is_other {
                (lost.first, lost.count) = (lost.first.min(given_up.first), lost.count + given_up.count);
            }
            is_other
        });
        lost
    }

    // --- retained broadcasts ---

    /// The broadcast as applications see it, or `None` if it is a part or some of its parts are not retained.
    pub(super) fn whole(&self, id: (RunId, u64), body: &Body) -> Option<Body> {
        if !body.is_under(TOPIC) {
            return Some(body.clone());
        }
        let Ok(Fragment::Announcement { len, topic }) = Fragment::read(body.data()) else { return None };
        let (parts, _) = self.kept_parts(id, body, len);
        Body::joining(topic, body.terms(), &in_order(parts.into_iter(), len)?)
    }

    /// Whether more parts of a broadcast are probably in flight, because one was sent recently.
    pub(super) fn is_arriving(&self, now: Instant, id: (RunId, u64), body: &Body) -> bool {
        let announcement = body.is_under(TOPIC).then(|| Fragment::read(body.data()));
        let Some(Ok(Fragment::Announcement { len, .. })) = announcement else { return false };
        let (parts, last) = self.kept_parts(id, body, len);
        last.is_some_and(|at| now.since(at) < ARRIVAL) && in_order(parts.into_iter(), len).is_none()
    }

    /// The retained parts of a broadcast by offset, and when the last was sent.
    fn kept_parts(
        &self,
        (run, seq): (RunId, u64),
        announcement: &Body,
        len: usize,
    ) -> (SortedMap<usize, &[u8]>, Option<Instant>) {
        let earlier = self.history.iter().flat_map(|history| history.behind((run, seq)));
        let kept = self.window.behind(Some((run, seq))).take_while(|((origin, _), _)| *origin == run);
        let kept = kept.filter_map(|(_, kept)| kept.map(|kept| (&kept.body, kept.sent)));
        let (mut parts, mut bytes, mut last) = (SortedMap::new(), 0, None);
        // In fetched history, any member can sign a part under this run's id.
        let of_author = earlier
            .chain(kept)
            .filter(|(body, _)| broadcast_author(body.terms()) == broadcast_author(announcement.terms()));
        for (part, sent) in of_author.filter_map(|(body, sent)| Some((part_of(body)?, sent))) {
            if part.of == seq && part.len == len && parts.insert(part.at, part.bytes).is_none() {
                (bytes, last) = (bytes + part.bytes.len(), last.max(Some(sent)));
                if bytes == len {
                    break;
                }
            }
        }
        (parts, last)
    }

    /// A part's announcement, if it is retained. Any other broadcast is returned unchanged.
    pub(super) fn announcement<'a>(&'a self, run: RunId, body: &'a Body) -> &'a Body {
        let Some(Part { of, .. }) = part_of(body) else { return body };
        let earlier = || self.history.iter().find_map(|history| history.get((run, of)));
        self.window.get(run, of).map(|kept| &kept.body).or_else(earlier).unwrap_or(body)
    }
}
