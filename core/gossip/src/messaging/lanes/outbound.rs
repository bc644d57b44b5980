//! The sending end of one lane: queued items, items in flight, and retransmission.

use alloc::collections::VecDeque;

use super::{DOUBLINGS, LaneItem, Queued};
use bruit_base::cx::Cx;
use bruit_base::message::{Body, WEIGHT};
use bruit_base::outbox::{Destination, Via};
use bruit_base::time::{Duration, Instant};
use bruit_base::wire::frame::{Frame, Item, Lane};

/// The initial credit, before the receiver has granted any.
const INITIAL_CREDIT: u64 = 64 << 10;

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
    /// The single item in flight went by datagram.
    by_datagram: bool,
    pub tries: u32,
    /// The number of links that closed since the last acknowledgement.
    pub severed: u32,
    pub again: Option<Instant>,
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
            by_datagram: false,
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
        if self.by_datagram {
            self.rewind();
        }
        let before = self.sent;
        let via = if alone { Via::Datagram } else { Via::Stream };
        while let Some(item) = self.queue.get((self.sent - self.base) as usize) {
            let len = item.len();
            if (self.in_flight + len) as u64 > self.room {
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
        self.by_datagram = alone && self.sent > before;
        if self.again.is_none() {
            self.arm(cx.now.mono, if self.by_datagram { cx.config.gossip_interval } else { cx.config.probe_interval });
        }
        Some(via)
    }

    /// Arms the retransmission timer.
    pub(super) fn arm(&mut self, now: Instant, pause: Duration) {
        self.again = (!self.queue.is_empty()).then(|| now + pause * (1 << self.tries.min(DOUBLINGS)));
    }

    /// Marks everything in flight for retransmission.
    pub(super) fn rewind(&mut self) {
        self.unsent += self.in_flight;
        (self.sent, self.in_flight, self.by_datagram) = (self.acked, 0, false);
    }

    /// Removes acknowledged messages. Returns whether the acknowledgement advanced.
    pub(super) fn forget(&mut self, upto: u64) -> bool {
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
        self.by_datagram &= self.in_flight > 0;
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
