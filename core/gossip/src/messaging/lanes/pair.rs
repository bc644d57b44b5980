//! All lanes between this node and one member, in both directions.

use alloc::vec::Vec;

use super::inbound::{EarlyItem, Inbound};
use super::outbound::{Outbound, Remedy};
use super::waiting::{CLASSES, Class, Waiting};
use super::{Account, ArrivedMessage, Credit, Full, LaneItem, SMALL_MAX};
use crate::messaging::lanes::barrier::Barrier;
use bruit_base::config::Config;
use bruit_base::cx::Cx;
use bruit_base::message::WEIGHT;
use bruit_base::outbox::{Destination, Via};
use bruit_base::time::{Duration, Instant};
use bruit_base::view::member_stats::BothWays;
use bruit_base::wire::frame::{Frame, Hold, Item, ItemKind, Lane};

pub(super) const LANES: usize = Lane::ALL.len();
pub(super) const SMALL: usize = Lane::Small as usize;
pub(super) const BULK: usize = Lane::Bulk as usize;
pub(super) const ANSWER: usize = Lane::Answer as usize;
const LARGE_ANSWER: usize = Lane::LargeAnswer as usize;
pub(super) const STREAM: usize = Lane::Stream as usize;

/// The number of `probe_interval`s after which this node asks whether a topic is still paused, in case the resume frame
/// was lost.
const ASK_AFTER: u32 = 8;

/// The maximum number of topics per such request.
const ASKS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Pair {
    /// The number of the series in which the outgoing lanes began.
    pub series: u64,
    /// The same for the incoming lanes.
    pub their_series: u64,
    pub out: [Option<Outbound>; LANES],
    pub inbound: [Inbound; LANES],
    pub waiting: Waiting,
    /// The traffic exchanged with the member.
    pub both_ways: BothWays,
    /// Which queues refused a message: small, large and paused messages, and both answer lanes.
    refused: [bool; CLASSES + 2],
    /// When to ask about paused topics, and how many were asked about in this round.
    asks: Option<(Instant, usize)>,
    pub due: Option<Instant>,
    /// The member was granted little credit.
    pub is_starved: bool,
    /// Its part of [`Lanes::streaming`](super::Lanes::streaming).
    pub streaming: usize,
}

/// The receive credit for that lane.
pub(super) fn credit_in(which: usize, room: Credit, config: &Config) -> u64 {
    match which {
        SMALL | BULK => room.messages,
        ANSWER | LARGE_ANSWER => room.answers,
        _ => config.lane_window_max() as u64,
    }
}

fn is_answer(kind: ItemKind) -> bool {
    matches!(kind, ItemKind::REPLY | ItemKind::ANSWER | ItemKind::HEARD | ItemKind::RELAY)
}

/// Whether the lane has a message with the same topic.
fn has_topic(lane: &Option<Outbound>, message: &LaneItem) -> bool {
    lane.as_ref().is_some_and(|out| out.has_topic(&message.body))
}

impl Pair {
    /// The lanes of a member that is listed again, at its remembered receive positions.
    pub(super) fn known(their_series: u64, next: [u64; LANES]) -> Pair {
        Pair { their_series, inbound: next.map(Inbound::from), ..Pair::default() }
    }

    /// The unacknowledged bytes of messages.
    pub(super) fn waiting(&self) -> usize {
        self.out[..STREAM].iter().flatten().flat_map(|out| out.bytes).sum::<usize>() + self.waiting.all_bytes()
    }

    /// All pending messages, each once.
    pub(super) fn messages(&self) -> impl Iterator<Item = &LaneItem> {
        let queued = self.out.iter().flatten().flat_map(|out| &out.queue);
        queued.filter(|q| q.is_last()).map(|q| &q.message).chain(self.waiting.messages())
    }

    /// Begins a series if nothing is queued.
    #[inline]
    pub(super) fn begin(&mut self, latest: &mut u64) {
        if self.out.iter().all(Option::is_none) && self.waiting.all_bytes() == 0 {
            *latest += 1;
            self.series = *latest;
        }
    }

    pub(super) fn out(&mut self, which: usize) -> &mut Outbound {
        self.out[which].get_or_insert_with(Outbound::new)
    }

    /// Queues a message, unless that would take its class and account beyond `most` bytes. An empty queue accepts any
    /// message. Returns whether its lane can send now.
    pub(super) fn push(&mut self, message: LaneItem, most: usize) -> Result<bool, Full> {
        let (size, account) = (message.body.len() + WEIGHT, message.account());
        if is_answer(message.kind) {
            let which = if message.body.len() > SMALL_MAX { LARGE_ANSWER } else { ANSWER };
            let bytes = self.lane_bytes(which, account);
            // Receipts are small, and the application could not resend them.
            let most = if message.kind == ItemKind::HEARD { 2 * most } else { most };
            if bytes > 0 && bytes + size > most {
                self.refused[CLASSES + which - ANSWER] = true;
                return Err(Full::Queue);
            }
            self.out(which).push(message, 0, SMALL_MAX);
            return Ok(true);
        }
        let is_held = self.waiting.holds_any() && self.waiting.is_held(message.body.topic());
        let class = if is_held { Class::Held } else { Class::of(&message) };
        let bytes = self.bytes(class, account);
        // The request for a page can overtake the acknowledgement of the previous one, and a dropped page costs
        // seconds.
        let needed = if account == Account::Replicas { bytes } else { bytes + size };
        if bytes > 0 && needed > most {
            self.refused[class as usize] |= account == Account::Application;
            return Err(if is_held { Full::Held } else { Full::Queue });
        }
        let which = if class == Class::Large || has_topic(&self.out[BULK], &message) { BULK } else { SMALL };
        let has_room = !is_held && self.takes(which);
        if has_room && self.waiting.is_clear() {
            self.enter(which, message);
        } else {
            self.waiting.push(message);
        }
        Ok(has_room)
    }

    /// Discards everything queued for the member.
    pub(super) fn stop(&mut self) {
        (self.out, self.waiting, self.refused, self.asks) = Default::default();
    }

    fn lane_bytes(&self, which: usize, account: Account) -> usize {
        self.out[which].as_ref().map_or(0, |out| out.bytes[account as usize])
    }

    fn bytes(&self, class: Class, account: Account) -> usize {
        let lane = match class {
            Class::Small => self.lane_bytes(SMALL, account),
            Class::Large => self.lane_bytes(BULK, account),
            Class::Held => 0,
        };
        lane + self.waiting.bytes(class, account)
    }

    /// Whether a queue that refused a message has space again.
    #[inline]
    pub(super) fn has_room_again(&mut self, most: usize) -> bool {
        let classes = [Class::Small, Class::Large, Class::Held].map(|class| self.bytes(class, Account::Application));
        let answers = [ANSWER, LARGE_ANSWER].map(|which| self.lane_bytes(which, Account::Application));
        let mut has_room = false;
        for (refused, bytes) in self.refused.iter_mut().zip(classes.into_iter().chain(answers)) {
            if *refused && bytes <= most / 2 {
                (*refused, has_room) = (false, true);
            }
        }
        has_room
    }

    /// Whether another message could be sent immediately.
    fn takes(&self, which: usize) -> bool {
        self.out[which].as_ref().is_none_or(Outbound::wants_more)
    }

    #[inline]
    fn enter(&mut self, which: usize, message: LaneItem) {
        let after = match (which, &self.out[SMALL]) {
            (BULK, Some(small)) => small.base + small.queue.len() as u64,
            _ => 0,
        };
        self.out(which).push(message, after, SMALL_MAX);
    }

    /// Moves waiting messages into the lanes while the credit allows.
    fn refill(&mut self) {
        while !self.waiting.is_clear() {
            // Only `pop_small` finds the small messages that must follow their topic into the bulk lane.
            let bulk = &self.out[BULK];
            if self.takes(SMALL)
                && let Some(message) = self.waiting.pop_small(|message| has_topic(bulk, message))
            {
                self.enter(SMALL, message);
            } else if self.takes(BULK)
                && let Some(message) = self.waiting.pop_large()
            {
                self.enter(BULK, message);
            } else {
                break;
            }
        }
    }

    /// The small-lane position that bulk messages need no longer wait for. A receiver that lost its state would wait
    /// for those items forever.
    fn small_acked(&self) -> u64 {
        self.out[SMALL].as_ref().map_or(0, |small| small.base)
    }

    /// Sends what the credit allows. Returns the transport used.
    pub(super) fn flush(&mut self, cx: &mut Cx<'_>, to: Destination) -> Via {
        self.refill();
        let (mut via, series, small_acked) = (to.via, self.series, self.small_acked());
        for (which, out) in self.out.iter_mut().enumerate() {
            let went = out.as_mut().and_then(|out| out.flush(cx, to, Lane::ALL[which], series, small_acked));
            via = went.unwrap_or(via);
        }
        via
    }

    /// Runs the lanes' retransmission timers. `timeout` is the member's retransmission timeout, if it is known.
    pub(super) fn resend(&mut self, cx: &mut Cx<'_>, to: Destination, timeout: Option<Duration>, barrier: Barrier) {
        let (series, small_acked, mut needs_barrier) = (self.series, self.small_acked(), false);
        for (which, out) in self.out.iter_mut().enumerate() {
            let Some(out) = out.as_mut().filter(|out| out.again.is_some_and(|at| at <= cx.now.mono)) else { continue };
            match out.on_timer(cx.now.mono, cx.config, timeout, barrier) {
                Remedy::None => {}
                Remedy::Flush => _ = out.flush(cx, to, Lane::ALL[which], series, small_acked),
                Remedy::Barrier => needs_barrier = true,
            }
        }
        if needs_barrier {
            barrier.send(to, cx.out);
        }
    }

    /// The link delivers, so the lanes that have timed out are merely queued behind other data.
    pub(super) fn on_sign_of_link(&mut self) {
        self.out.iter_mut().flatten().for_each(|out| out.tries = 0);
    }

    /// The queued bytes of replication messages.
    pub(super) fn replication_backlog(&self) -> usize {
        self.bytes(Class::Small, Account::Replicas) + self.bytes(Class::Large, Account::Replicas)
    }

    /// The next deadline.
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

    /// Brings the next check forward, because a closed link may have lost a resume frame.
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

    /// Sends the acknowledgements that are due. With `via`, piggybacks all pending ones on that transport.
    pub(super) fn acknowledge(&mut self, cx: &mut Cx<'_>, to: Destination, room: Credit, via: Option<Via>) {
        for (which, inbound) in self.inbound.iter_mut().enumerate() {
            if inbound.ack.is_none_or(|at| via.is_none() && at > cx.now.mono) {
                continue;
            }
            let room = credit_in(which, room, cx.config).saturating_sub(inbound.held_bytes as u64);
            (inbound.ack, inbound.unacknowledged, inbound.granted) = (None, 0, room);
            self.is_starved |= room < cx.config.lane_window as u64 / 2;
            let lane = Lane::ALL[which];
            let ack = Frame::ItemAck { lane, series: self.their_series, upto: inbound.next, room };
            let back = if inbound.by_stream { Via::Stream } else { to.via };
            cx.out.send(Destination { via: via.unwrap_or(back), ..to }, &ack);
        }
    }

    /// Delivers the buffered items that are now in order.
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
