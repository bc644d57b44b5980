//! All lanes between this node and one member, in both directions.

use alloc::vec::Vec;

use super::inbound::{EarlyItem, In};
use super::out::Out;
use super::waiting::{CLASSES, Class, Waiting};
use super::{ArrivedMessage, Full, LaneItem, Room, SMALL_MAX};
use crate::config::Config;
use crate::cx::Cx;
use crate::message::WEIGHT;
use crate::outbox::{Destination, Via};
use crate::time::Instant;
use crate::view::about::BothWays;
use crate::wire::frame::{Frame, Hold, Item, ItemKind, Lane};

pub(super) const LANES: usize = Lane::ALL.len();
pub(super) const SMALL: usize = Lane::Small as usize;
pub(super) const BULK: usize = Lane::Bulk as usize;
pub(super) const ANSWER: usize = Lane::Answer as usize;
const LARGE_ANSWER: usize = Lane::LargeAnswer as usize;
pub(super) const STREAM: usize = Lane::Stream as usize;

/// After how many `probe_interval` this node asks whether a topic is still to be paused. The frame that frees it may
/// have been lost.
const ASK_AFTER: u32 = 8;

/// How many topics are asked about at once.
const ASKS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Pair {
    /// The number of the series in which the outgoing lanes began.
    pub series: u64,
    /// The same for the incoming lanes.
    pub their_series: u64,
    pub out: [Option<Out>; LANES],
    pub inbound: [In; LANES],
    pub waiting: Waiting,
    /// How much was exchanged with the member.
    pub both_ways: BothWays,
    /// Where a message was refused: small, large, and paused messages, and both lanes of answers.
    refused: [bool; CLASSES + 2],
    /// When to ask about paused topics, and how many were asked about in this round.
    asks: Option<(Instant, usize)>,
    pub due: Option<Instant>,
    /// The member was granted little room.
    pub is_starved: bool,
    /// Its part of [`Lanes::streaming`](super::Lanes::streaming).
    pub streaming: usize,
}

/// How much may arrive in that lane.
pub(super) fn room_in(which: usize, room: Room, config: &Config) -> u64 {
    match which {
        SMALL | BULK => room.messages,
        ANSWER | LARGE_ANSWER => room.answers,
        _ => config.lane_window as u64,
    }
}

fn is_answer(kind: ItemKind) -> bool {
    matches!(kind, ItemKind::REPLY | ItemKind::ANSWER | ItemKind::HEARD | ItemKind::RELAY)
}

/// Whether the lane has a message with the same topic.
fn has_topic(lane: &Option<Out>, letter: &LaneItem) -> bool {
    lane.as_ref().is_some_and(|out| out.has_topic(&letter.body))
}

impl Pair {
    /// The lanes of a member that is listed again, and how far they had come.
    pub(super) fn known(their_series: u64, next: [u64; LANES]) -> Pair {
        Pair { their_series, inbound: next.map(In::from), ..Pair::default() }
    }

    /// How many bytes of messages wait for an acknowledgement.
    pub(super) fn waiting(&self) -> usize {
        self.out[..STREAM].iter().flatten().map(|out| out.bytes).sum::<usize>() + self.waiting.all_bytes()
    }

    /// All messages that wait, each once.
    pub(super) fn letters(&self) -> impl Iterator<Item = &LaneItem> {
        let queued = self.out.iter().flatten().flat_map(|out| &out.queue);
        queued.filter(|q| q.is_last()).map(|q| &q.letter).chain(self.waiting.letters())
    }

    /// Begins a series if nothing is queued.
    pub(super) fn begin(&mut self, latest: &mut u64) {
        if self.out.iter().all(Option::is_none) && self.waiting.all_bytes() == 0 {
            *latest += 1;
            self.series = *latest;
        }
    }

    pub(super) fn out(&mut self, which: usize) -> &mut Out {
        self.out[which].get_or_insert_with(Out::new)
    }

    /// Queues a message. Refuses it if `most` bytes of its class wait already. An empty queue accepts any message. Returns
    /// whether its lane has room, so that something can be sent now.
    pub(super) fn push(&mut self, letter: LaneItem, most: usize) -> Result<bool, Full> {
        let size = letter.body.len() + WEIGHT;
        if is_answer(letter.kind) {
            let which = if letter.body.len() > SMALL_MAX { LARGE_ANSWER } else { ANSWER };
            let bytes = self.lane_bytes(which);
            // A receipt is short, and the application could not send it again.
            let most = if letter.kind == ItemKind::HEARD { 2 * most } else { most };
            if bytes > 0 && bytes + size > most {
                self.refused[CLASSES + which - ANSWER] = true;
                return Err(Full::Queue);
            }
            self.out(which).push(letter, 0, SMALL_MAX);
            return Ok(true);
        }
        let is_held = self.waiting.holds_any() && self.waiting.is_held(letter.body.topic());
        let class = if is_held { Class::Held } else { Class::of(&letter) };
        let bytes = self.bytes(class);
        if bytes > 0 && bytes + size > most {
            self.refused[class as usize] = true;
            return Err(if is_held { Full::Held } else { Full::Queue });
        }
        let which = if class == Class::Large || has_topic(&self.out[BULK], &letter) { BULK } else { SMALL };
        let has_room = !is_held && self.takes(which);
        if has_room && self.waiting.is_clear() {
            self.enter(which, letter);
        } else {
            self.waiting.push(letter);
        }
        Ok(has_room)
    }

    /// Nothing more is sent to the member.
    pub(super) fn stop(&mut self) {
        (self.out, self.waiting, self.refused, self.asks) = Default::default();
    }

    fn lane_bytes(&self, which: usize) -> usize {
        self.out[which].as_ref().map_or(0, |out| out.bytes)
    }

    fn bytes(&self, class: Class) -> usize {
        let lane = match class {
            Class::Small => self.lane_bytes(SMALL),
            Class::Large => self.lane_bytes(BULK),
            Class::Held => 0,
        };
        lane + self.waiting.bytes(class)
    }

    /// Whether there is room again after a refusal.
    pub(super) fn has_room_again(&mut self, most: usize) -> bool {
        let classes = [Class::Small, Class::Large, Class::Held].map(|class| self.bytes(class));
        let answers = [ANSWER, LARGE_ANSWER].map(|which| self.lane_bytes(which));
        let mut has_room = false;
        for (refused, bytes) in self.refused.iter_mut().zip(classes.into_iter().chain(answers)) {
            if *refused && bytes <= most / 2 {
                (*refused, has_room) = (false, true);
            }
        }
        has_room
    }

    /// Whether one more message could be sent at once.
    fn takes(&self, which: usize) -> bool {
        self.out[which].as_ref().is_none_or(Out::wants_more)
    }

    fn enter(&mut self, which: usize, letter: LaneItem) {
        let after = match (which, &self.out[SMALL]) {
            (BULK, Some(small)) => small.base + small.queue.len() as u64,
            _ => 0,
        };
        self.out(which).push(letter, after, SMALL_MAX);
    }

    /// Moves waiting messages into the lanes, as far as there is room.
    fn refill(&mut self) {
        while !self.waiting.is_clear() && self.takes(SMALL) {
            let bulk = &self.out[BULK];
            let Some(letter) = self.waiting.pop_small(|letter| has_topic(bulk, letter)) else { break };
            self.enter(SMALL, letter);
        }
        while !self.waiting.is_clear() && self.takes(BULK) {
            let Some(letter) = self.waiting.pop_large() else { break };
            self.enter(BULK, letter);
        }
    }

    /// The items of the small lane for which no bulk message has to wait any more. A receiver that has lost its state
    /// would wait for them in vain.
    fn small_acked(&self) -> u64 {
        self.out[SMALL].as_ref().map_or(0, |small| small.base)
    }

    /// Sends what there is room for. Returns the way by which it went.
    pub(super) fn flush(&mut self, cx: &mut Cx<'_>, to: Destination) -> Via {
        self.refill();
        let (mut via, series, small_acked) = (to.via, self.series, self.small_acked());
        for (which, out) in self.out.iter_mut().enumerate() {
            let went = out.as_mut().and_then(|out| out.flush(cx, to, Lane::ALL[which], series, small_acked));
            via = went.unwrap_or(via);
        }
        via
    }

    pub(super) fn resend(&mut self, cx: &mut Cx<'_>, to: Destination) {
        let (series, small_acked) = (self.series, self.small_acked());
        for (which, out) in self.out.iter_mut().enumerate() {
            let Some(out) = out.as_mut().filter(|out| out.again.is_some_and(|at| at <= cx.now.mono)) else { continue };
            out.rewind();
            out.tries += 1;
            out.again = None;
            // Without any room a single item asks whether there is some.
            out.room = out.room.max(out.queue.get((out.acked - out.base) as usize).map_or(0, |q| q.len() as u64));
            out.flush(cx, to, Lane::ALL[which], series, small_acked);
        }
    }

    /// When something is due next.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let mut next = self.asks.map(|(at, _)| at);
        let mut note = |at: Option<Instant>| {
            if let Some(at) = at
                && next.is_none_or(|next| at < next)
            {
                next = Some(at);
            }
        };
        // A loop instead of a chain of iterators, because this runs several times for each message.
        for lane in 0..LANES {
            note(self.inbound[lane].ack);
            if let Some(out) = &self.out[lane] {
                note(out.again);
            }
        }
        next
    }

    // --- topics that the member has paused ---

    pub(super) fn hold(&mut self, cx: &Cx<'_>, topic: &str) {
        if self.waiting.hold(topic) && self.asks.is_none() {
            self.asks = Some((cx.now.mono + cx.config.probe_interval * ASK_AFTER, 0));
        }
    }

    pub(super) fn ask_later(&mut self, cx: &Cx<'_>) {
        self.asks = self.asks.map(|(_, asked)| (cx.now.mono + cx.config.probe_interval * ASK_AFTER, asked));
    }

    /// The link has ended, perhaps with a frame that frees a topic.
    pub(super) fn ask_soon(&mut self, at: Instant) {
        self.asks = self.asks.map(|(before, asked)| (before.min(at), asked));
    }

    pub(super) fn ask(&mut self, cx: &mut Cx<'_>, to: Destination) {
        let Some((_, asked)) = self.asks.filter(|&(at, _)| at <= cx.now.mono) else { return };
        let mut count = 0;
        for topic in self.waiting.held().skip(asked).take(ASKS_MAX) {
            cx.out.send(Destination { via: Via::Stream, ..to }, &Frame::Topic { hold: Hold::Ask, topic });
            count += 1;
        }
        let next = if count == ASKS_MAX { asked + count } else { 0 };
        let pause = cx.config.probe_interval * ASK_AFTER;
        self.asks = self.waiting.holds_any().then(|| (cx.now.mono + pause, next));
    }

    // --- incoming items ---

    /// Sends the acknowledgements that are due. With `via` it sends all of them, along with other frames that go that
    /// way.
    pub(super) fn acknowledge(&mut self, cx: &mut Cx<'_>, to: Destination, room: Room, via: Option<Via>) {
        for (which, inbound) in self.inbound.iter_mut().enumerate() {
            if inbound.ack.is_none_or(|at| via.is_none() && at > cx.now.mono) {
                continue;
            }
            let room = room_in(which, room, cx.config).saturating_sub(inbound.held_bytes as u64);
            (inbound.ack, inbound.owed, inbound.granted) = (None, 0, room);
            self.is_starved |= room < cx.config.lane_window as u64 / 2;
            let lane = Lane::ALL[which];
            let ack = Frame::ItemAck { lane, series: self.their_series, upto: inbound.next, room };
            let back = if inbound.by_stream { Via::Stream } else { to.via };
            cx.out.send(Destination { via: via.unwrap_or(back), ..to }, &ack);
        }
    }

    /// Delivers items that arrived early, as far as their turn has come.
    pub(super) fn take_held(&mut self, which: usize, max: usize, arrived: &mut Vec<ArrivedMessage>) {
        let small = self.inbound[SMALL].next;
        let inbound = &mut self.inbound[which];
        while let Some(first) = inbound.held.first_entry() {
            if *first.key() != inbound.next || (which == BULK && first.get().arrived.after > small) {
                return;
            }
            let EarlyItem { arrived: ArrivedMessage { kind, id, status, after, body, .. }, rest } = first.remove();
            inbound.held_bytes -= body.len() + WEIGHT;
            let (topic, data, seq) = (body.topic(), body.data(), inbound.next);
            let lane = Lane::ALL[which];
            let item = Item { lane, series: 0, seq, behind: 0, kind, id, status, rest, after, topic, data };
            inbound.take(&item, max, arrived);
        }
    }
}
