//! The receiving end of one lane: the next expected item, out-of-order items, and a partially reassembled message.

use alloc::vec::Vec;

use super::{ArrivedMessage, Fate};
use bruit_base::message::{Body, WEIGHT};
use bruit_base::sorted::SortedMap;
use bruit_base::time::Instant;
use bruit_base::wire::frame::Item;

#[derive(Debug, Default)]
pub(super) struct Inbound {
    /// Whether anything has arrived.
    pub begun: bool,
    pub next: u64,
    pub held: SortedMap<u64, EarlyItem>,
    pub held_bytes: usize,
    partial: Option<Partial>,
    /// The bytes received since the last acknowledgement.
    pub unacknowledged: usize,
    pub ack: Option<Instant>,
    /// The most recently granted credit.
    pub granted: u64,
    /// Whether the last item arrived by stream. The acknowledgement goes the same way.
    pub by_stream: bool,
    /// When the last item arrived by stream, if no link with the member has ended since.
    pub streamed: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct EarlyItem {
    pub arrived: ArrivedMessage,
    pub rest: u64,
}

/// A partially received message. `bytes` is `None` if it exceeds the size limit or the available memory, and its parts
/// are then discarded.
#[derive(Debug)]
pub(super) struct Partial {
    first: u64,
    /// The length of the topic, which precedes the data.
    topic: usize,
    bytes: Option<Vec<u8>>,
}

impl Inbound {
    /// An empty lane that expects item `next`.
    pub(super) fn from(next: u64) -> Inbound {
        Inbound { next, ..Inbound::default() }
    }

    /// Where the sender must resume if this lane is forgotten. Out-of-order items and a partial message must be resent.
    pub(super) fn mark(&self) -> u64 {
        self.partial.as_ref().map_or(self.next, |partial| partial.first)
    }

    /// All items before `base` have arrived, even if this node does not remember them.
    pub(super) fn begin_at(&mut self, base: u64) {
        if self.next < base {
            (self.next, self.partial) = (base, None);
            while let Some(first) = self.held.first_entry().filter(|first| *first.key() < base) {
                self.held_bytes -= first.remove().arrived.body.len() + WEIGHT;
            }
        }
    }

    pub(super) fn hold(&mut self, item: &Item<'_>, window: usize) -> Fate {
        let len = item.topic.len() + item.data.len() + WEIGHT;
        if item.seq < self.next || self.held.contains_key(&item.seq) {
            return Fate::Copy;
        }
        // Always accept the next item, or the lane would deadlock.
        if item.seq > self.next && self.held_bytes + len > window {
            return Fate::Refused;
        }
        let body = Body::read(item.topic, item.data);
        let Item { kind, id, status, after, .. } = *item;
        let arrived = ArrivedMessage { kind, id, status, after, body, is_dropped: false };
        self.held_bytes += len;
        self.held.insert(item.seq, EarlyItem { arrived, rest: item.rest });
        Fate::Taken
    }

    /// Returns `Refused` if the item ends a dropped message, whose sender may need to be notified.
    pub(super) fn take(&mut self, item: &Item<'_>, max: usize, arrived: &mut Vec<ArrivedMessage>) -> Fate {
        let first = self.next;
        self.next += 1;
        self.unacknowledged += item.topic.len() + item.data.len() + WEIGHT;
        let body = match self.partial.take() {
            None if item.rest == 0 => Some(Body::read(item.topic, item.data)),
            begun => {
                let topic = || Partial { first, topic: item.topic.len(), bytes: Some(item.topic.as_bytes().to_vec()) };
                let Partial { first, topic, bytes } = begun.unwrap_or_else(topic);
                let bytes = bytes.and_then(|bytes| append(bytes, topic, item, max));
                if item.rest > 0 {
                    self.partial = Some(Partial { first, topic, bytes });
                    return Fate::Taken;
                }
                bytes.map(|bytes| Body::joined(topic, bytes))
            }
        };
        let (Item { kind, id, status, after, .. }, is_dropped) = (*item, body.is_none());
        let body = body.unwrap_or_else(|| Body::read("", &[]));
        arrived.push(ArrivedMessage { kind, id, status, after, body, is_dropped });
        if is_dropped { Fate::Refused } else { Fate::Taken }
    }
}

/// Adds a part. `None`: the whole message would be larger than `max`, or there is no memory for it.
fn append(mut bytes: Vec<u8>, topic: usize, item: &Item<'_>, max: usize) -> Option<Vec<u8>> {
    let left = (item.data.len() as u64).saturating_add(item.rest);
    if (bytes.len() - topic) as u64 + left.min(u64::MAX / 2) > max as u64 {
        return None;
    }
    // The first part reserves memory for the whole message.
    bytes.try_reserve_exact(usize::try_from(left).ok()?).ok()?;
    bytes.extend_from_slice(item.data);
    Some(bytes)
}
