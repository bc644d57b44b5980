//! An ordered message stream to one member. An acknowledgement means that the messages have been applied.
//!
//! The stream runs over lanes, but they drop their queue when a member is wrongly declared dead, so the channel also
//! retransmits (go-back-N). Values are queued by reference, and copied one segment at a time.
//!
//! While all unacknowledged data fits in one datagram, it bypasses the lanes. Each such datagram repeats all of that
//! data, so reordering is harmless.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bruit_base::blob::Blob;
use bruit_base::outbox::Via;
use bruit_base::wire::cache::{Message, VALUE_MAX, Value};

/// The maximum segment size. Not derived: copying one takes microseconds.
const SEGMENT: u64 = 60 << 10;
/// With its headers, this fits the default `max_datagram`.
const DATAGRAM: u64 = 1200;
pub const WINDOW: u64 = 512 << 10;

/// Backpressure threshold: with more than this queued, further operations wait at their callers. Not derived.
const BACKLOG_MAX: u64 = 32 << 20;

const PREFIX: usize = 6;

#[derive(Default)]
pub struct Sender {
    /// The unacknowledged messages, each with its start offset.
    queue: VecDeque<(u64, Vec<u8>, Value)>,
    /// The offsets up to which data has been sent by lane, and by datagram.
    sent: u64,
    offered: u64,
    pub acked: u64,
    pub end: u64,
}

#[derive(Default)]
pub struct Receiver {
    head: Vec<u8>,
    value: Vec<u8>,
    pub received: u64,
    /// The offset in the last acknowledgement sent.
    pub reported: u64,
}

impl Sender {
    /// Queues a message. Returns the offset that acknowledges it.
    pub fn push(&mut self, mut message: Message) -> u64 {
        let (value, mut head) = (message.value().map(core::mem::take).unwrap_or_default(), Vec::with_capacity(96));
        head.extend([0; 2].into_iter().chain((value.len() as u32).to_le_bytes()));
        message.write(&mut head);
        let (len, start) = ((head.len() - PREFIX) as u16, self.end);
        head[..2].copy_from_slice(&len.to_le_bytes());
        self.end += (head.len() + value.len()) as u64;
        self.queue.push_back((start, head, value));
        self.end
    }

    /// The keys of the writes that the peer, as their backup, has not acknowledged.
    pub fn unacked_writes(&self) -> impl Iterator<Item = Blob> {
        self.queue.iter().filter_map(|(_, head, _)| match Message::read(&head[PREFIX..])? {
            Message::Copy { key, round: None, .. } | Message::Remove { key } => Some(key),
            _ => None,
        })
    }

    pub fn is_congested(&self) -> bool {
        self.end - self.acked > BACKLOG_MAX
    }

    pub fn bytes_in_lanes(&self) -> u64 {
        self.sent - self.acked
    }

    /// The offset and transport of the next segment, if one may be sent.
    pub fn next(&self, may_use_datagram: bool, window: u64) -> Option<(u64, Via)> {
        if may_use_datagram && self.end - self.acked <= DATAGRAM {
            return (self.sent.max(self.offered) < self.end).then_some((self.acked, Via::Datagram));
        }
        (self.sent < self.end.min(self.acked + window.clamp(1, WINDOW))).then_some((self.sent, Via::Stream))
    }

    /// The end offset of the unacknowledged bytes that were sent only by datagram, if any.
    pub fn at_risk(&self) -> Option<u64> {
        Some(self.offered).filter(|&offered| self.sent < offered)
    }

    /// Appends the next segment.
    pub fn fill(&mut self, (offset, via): (u64, Via), window: u64, packet: &mut Vec<u8>) {
        let size = window.saturating_sub(offset - self.acked).clamp(DATAGRAM, SEGMENT) as usize;
        let first = self.queue.partition_point(|(start, ..)| *start <= offset) - 1;
        let (mut skipped, mut space) = ((offset - self.queue[first].0) as usize, size);
        for part in self.queue.range(first..).flat_map(|(_, head, value)| [&head[..], value]) {
            let rest = part.get(skipped..).unwrap_or_default();
            packet.extend_from_slice(&rest[..rest.len().min(space)]);
            (skipped, space) = (skipped.saturating_sub(part.len()), space.saturating_sub(rest.len()));
            if space == 0 {
                break;
            }
        }
        *if via == Via::Datagram { &mut self.offered } else { &mut self.sent } = offset + (size - space) as u64;
    }

    pub fn on_ack(&mut self, offset: u64) {
        self.acked = self.acked.max(offset.min(self.end));
        self.sent = self.sent.max(self.acked);
        while self
            .queue
            .front()
            .is_some_and(|(start, head, value)| start + (head.len() + value.len()) as u64 <= self.acked)
        {
            self.queue.pop_front();
        }
    }

    pub fn rewind(&mut self) {
        (self.sent, self.offered) = (self.acked, self.acked);
    }
}

impl Receiver {
    /// Returns the messages that a segment completes, or `None` if the stream is malformed.
    pub fn receive(&mut self, offset: u64, segment: &[u8]) -> Option<Vec<Message>> {
        let new = self.received.checked_sub(offset).and_then(|known| segment.get(usize::try_from(known).ok()?..));
        let (mut bytes, mut messages) = (new.unwrap_or_default(), Vec::new());
        let end = self.received + bytes.len() as u64;
        while fill(&mut self.head, PREFIX, &mut bytes) {
            let &[low, high, ref value @ ..] = self.head.first_chunk::<PREFIX>()?;
            let value = Some(u32::from_le_bytes(*value) as usize).filter(|&len| len <= VALUE_MAX)?;
            if !fill(&mut self.head, PREFIX + usize::from(u16::from_le_bytes([low, high])), &mut bytes)
                || !fill(&mut self.value, value, &mut bytes)
            {
                break;
            }
            let mut message = Message::read(&self.head[PREFIX..])?;
            *message.value().unwrap_or(&mut Value::default()) = core::mem::take(&mut self.value).into();
            self.head.clear();
            messages.push(message);
        }
        self.received = end;
        Some(messages)
    }

    /// Whether the sender's window would close without an acknowledgement.
    pub fn owes_credit(&self) -> bool {
        self.received - self.reported >= WINDOW / 4
    }
}

/// Moves bytes into a buffer. Returns whether it has reached that length.
fn fill(buffer: &mut Vec<u8>, len: usize, bytes: &mut &[u8]) -> bool {
    let lacking = len.saturating_sub(buffer.len());
    let (taken, rest) = bytes.split_at(lacking.min(bytes.len()));
    buffer.reserve_exact(lacking);
    buffer.extend_from_slice(taken);
    *bytes = rest;
    taken.len() == lacking
}
