//! The sending end of one lane: queued items, items in flight, and retransmission.

use alloc::collections::VecDeque;

use super::window::Window;
use super::{DOUBLINGS, LaneItem, Queued};
use crate::messaging::lanes::barrier::Barrier;
use bruit_base::config::Config;
use bruit_base::cx::Cx;
use bruit_base::message::{Body, WEIGHT};
use bruit_base::outbox::{Destination, Via};
use bruit_base::time::{Duration, Instant};
use bruit_base::wire::frame::{Frame, Item, Lane};

/// The initial credit, before the receiver has granted any.
const INITIAL_CREDIT: u64 = 64 << 10;

/// The most that a grown window sends in one turn. The next acknowledgement releases more.
const BURST_MAX: usize = 1 << 20;

/// The earliest repetition of a datagram, as in QUIC's tail loss probe.
const REPEAT_MIN: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(super) struct Outbound {
    /// The number of `queue[0]`, which is the first part of a message.
    pub base: u64,
    /// All items before this one are acknowledged, by the latest ITEM_ACK.
    pub acked: u64,
    /// The next item to send.
    sent: u64,
    pub queue: VecDeque<QueuedItem>,
    pub bytes: Queued,
    /// The bytes from `acked` to `sent`.
    pub in_flight: usize,
    /// The bytes from `sent` on.
    unsent: usize,
    pub room: u64,
    pub window: Window,
    /// Set if the single item in flight went by datagram.
    datagram: Option<Datagram>,
    /// The first unanswered barrier, and the item that it precedes.
    barrier: Option<(Barrier, u64)>,
    /// The items before this one have left the link, so those without an acknowledgement are lost.
    passed: u64,
    pub tries: u32,
    /// The number of links that closed since the last acknowledgement.
    pub severed: u32,
    pub again: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Datagram {
    sent_at: Instant,
    is_repeat: bool,
}

/// What a lane needs after its timer has fired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Remedy {
    None,
    Flush,
    Barrier,
}

#[derive(Debug)]
pub(super) struct QueuedItem {
    pub message: LaneItem,
    from: usize,
    to: usize,
    after: u64,
}

impl Outbound {
    pub(super) fn new() -> Outbound {
        Outbound {
            base: 0,
            acked: 0,
            sent: 0,
            queue: VecDeque::new(),
            bytes: [0; 2],
            in_flight: 0,
            unsent: 0,
            room: INITIAL_CREDIT,
            window: Window::default(),
            datagram: None,
            barrier: None,
            passed: 0,
            tries: 0,
            severed: 0,
            again: None,
        }
    }

    /// Queues a message in parts of at most `part` bytes.
    pub(super) fn push(&mut self, message: LaneItem, after: u64, part: usize) {
        let len = message.body.data().len();
        let mut from = 0;
        while len - from > part {
            self.add(QueuedItem { message: message.clone(), from, to: from + part, after });
            from += part;
        }
        self.add(QueuedItem { message, from, to: len, after });
    }

    fn add(&mut self, part: QueuedItem) {
        self.bytes[part.message.account() as usize] += part.len();
        self.unsent += part.len();
        self.queue.push_back(part);
    }

    /// Whether another message could be sent immediately, or the queue is empty. An empty queue needs a message with
    /// which to probe for credit.
    pub(super) fn wants_more(&self) -> bool {
        self.queue.is_empty() || ((self.in_flight + self.unsent) as u64) < self.room
    }

    pub(super) fn has_topic(&self, body: &Body) -> bool {
        let mut first = 0;
        while let Some(part) = self.queue.get(first) {
            if part.message.body.is_under_topic_of(body) {
                return true;
            }
            first += part.parts();
        }
        false
    }

    /// `small_acked`: see `Pair::small_acked`.
    pub(super) fn flush(
        &mut self,
        cx: &mut Cx<'_>,
        to: Destination,
        lane: Lane,
        series: u64,
        small_acked: u64,
    ) -> Option<Via> {
        let unsent = self.queue.len() - (self.sent - self.base) as usize;
        if unsent == 0 {
            return None;
        }
        let is_small = matches!(lane, Lane::Small | Lane::Answer);
        let alone = self.in_flight == 0 && unsent == 1 && is_small && self.tries == 0;
        let is_repeat = alone && self.datagram.is_some();
        if self.datagram.is_some() {
            self.rewind();
        }
        let (before, most) = (self.sent, self.room.min((self.in_flight + BURST_MAX.max(cx.config.lane_window)) as u64));
        let via = if alone { Via::Datagram } else { Via::Stream };
        while let Some(item) = self.queue.get((self.sent - self.base) as usize) {
            let len = item.len();
            if (self.in_flight + len) as u64 > most {
                break;
            }
            let mut frame = item.item(lane, series, self.sent, self.sent - self.base);
            if lane == Lane::Bulk && frame.after <= small_acked {
                frame.after = 0;
            }
            cx.out.send(Destination { via, ..to }, &Frame::Item(frame));
            self.in_flight += len;
            self.unsent -= len;
            self.sent += 1;
        }
        let now = cx.now.mono;
        self.datagram = (alone && self.sent > before).then_some(Datagram { sent_at: now, is_repeat });
        if self.sent > before {
            self.window.on_sent(now, self.sent, self.in_flight);
        }
        if self.again.is_none() {
            let Config { gossip_flush, gossip_interval, probe_interval, .. } = *cx.config;
            let first = if is_repeat { gossip_interval } else { (gossip_flush + REPEAT_MIN).min(gossip_interval) };
            self.arm(now, if self.datagram.is_some() { first } else { probe_interval });
        }
        Some(via)
    }

    /// Handles the timer. `timeout` is the member's retransmission timeout, if it is known.
    pub(super) fn on_timer(
        &mut self,
        now: Instant,
        config: &Config,
        timeout: Option<Duration>,
        barrier: Barrier,
    ) -> Remedy {
        self.again = None;
        if let Some(datagram @ Datagram { sent_at, is_repeat }) = self.datagram {
            // The receiver delays its acknowledgement.
            let measured = timeout.map(|timeout| (timeout + config.gossip_flush).min(config.probe_interval));
            let due = sent_at + measured.unwrap_or(config.gossip_interval);
            if now < due {
                self.again = Some(due);
                return Remedy::None;
            }
            if !is_repeat && measured.is_some_and(|measured| measured < config.gossip_interval) {
                self.rewind();
                self.datagram = Some(datagram);
                return Remedy::Flush;
            }
        } else if self.in_flight > 0 && self.passed <= self.acked {
            self.tries += 1;
            self.barrier.get_or_insert((barrier, self.sent));
            self.arm(now, config.probe_interval);
            return Remedy::Barrier;
        }
        self.tries += u32::from(self.passed <= self.acked);
        self.rewind();
        // Without credit, send a single item as a window probe.
        self.room = self.room.max(self.queue.get((self.acked - self.base) as usize).map_or(0, |q| q.len() as u64));
        Remedy::Flush
    }

    /// A barrier has returned. Acknowledgements of the items before it may follow until `until`.
    pub(super) fn on_barrier(&mut self, barrier: Barrier, until: Instant) {
        if let Some((_, end)) =
            self.barrier.take_if(|(first, _)| *first <= barrier).filter(|&(_, end)| self.acked < end)
        {
            (self.passed, self.again) = (end, Some(until));
        }
    }

    /// Handles an acknowledgement. Returns whether it proves that the link delivers.
    pub(super) fn on_ack(&mut self, now: Instant, config: &Config, upto: u64, room: u64) -> bool {
        let was_streamed = self.datagram.is_none();
        let has_advanced = self.forget(upto);
        if has_advanced {
            (self.tries, self.severed) = (0, 0);
            self.window.on_acknowledged(now, config, self.acked);
            self.barrier.take_if(|(_, end)| *end <= self.acked);
            self.arm(now, if self.acked < self.passed { config.gossip_interval } else { config.probe_interval });
        }
        // The local window caps the bytes in flight, whatever the member grants.
        self.room = room.min(self.window.size(config) as u64);
        has_advanced && was_streamed
    }

    /// Arms the retransmission timer.
    pub(super) fn arm(&mut self, now: Instant, pause: Duration) {
        self.again = (!self.queue.is_empty()).then(|| now + pause * (1 << self.tries.min(DOUBLINGS)));
    }

    /// Marks everything in flight for retransmission.
    pub(super) fn rewind(&mut self) {
        self.unsent += self.in_flight;
        (self.sent, self.in_flight, self.datagram, self.barrier, self.passed) = (self.acked, 0, None, None, 0);
        self.window.on_retransmission();
    }

    /// Removes acknowledged messages. Returns whether the acknowledgement advanced.
    fn forget(&mut self, upto: u64) -> bool {
        let before = self.acked;
        let upto = upto.min(self.base + self.queue.len() as u64);
        let len = |seq: u64| self.queue[(seq - self.base) as usize].len();
        if upto < before {
            // This acknowledgement is outdated, or the receiver has lost the beginning of a message.
            self.in_flight += (upto..before).map(len).sum::<usize>();
        } else {
            self.in_flight -= (before..upto.min(self.sent)).map(len).sum::<usize>();
            self.unsent -= (self.sent.max(before)..upto).map(len).sum::<usize>();
            self.sent = self.sent.max(upto);
        }
        self.acked = upto;
        while let Some(parts) = self.queue.front().map(QueuedItem::parts) {
            if self.base + parts as u64 > upto {
                break;
            }
            let account = self.queue[0].message.account();
            self.bytes[account as usize] -= self.queue.drain(..parts).map(|part| part.len()).sum::<usize>();
            self.base += parts as u64;
        }
        self.datagram.take_if(|_| self.in_flight == 0);
        if self.queue.is_empty() {
            self.again = None;
        }
        upto > before
    }
}

impl QueuedItem {
    pub(super) fn len(&self) -> usize {
        self.to - self.from + WEIGHT
    }

    pub(super) fn is_last(&self) -> bool {
        self.to == self.message.body.data().len()
    }

    /// The number of parts in the message that this item starts.
    fn parts(&self) -> usize {
        if self.is_last() { 1 } else { self.message.body.data().len().div_ceil(self.to) }
    }

    fn item(&self, lane: Lane, series: u64, seq: u64, behind: u64) -> Item<'_> {
        let LaneItem { kind, id, status, body } = &self.message;
        Item {
            lane,
            series,
            seq,
            behind,
            kind: *kind,
            id: *id,
            status: *status,
            rest: (body.data().len() - self.to) as u64,
            after: self.after,
            topic: if self.from == 0 { body.topic() } else { "" },
            data: &body.data()[self.from..self.to],
        }
    }
}
