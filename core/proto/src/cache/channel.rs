//! An ordered stream of messages to one member, whose acknowledgements mean "applied".
//!
//! Lanes carry it, but they drop their queue when a member is wrongly declared dead, so the channel retransmits too (go-back-N). Values are
//! queued by reference, and copied one segment at a time.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::wire::cache::{Message, VALUE_MAX, Value};
use crate::wire::cursor::Writer;

/// Chosen: copying one takes microseconds.
const SEGMENT: usize = 60 << 10;
const WINDOW: u64 = 512 << 10;

/// With more than this queued, further operations wait at their callers. Chosen.
const BACKLOG_MAX: u64 = 32 << 20;

const PREFIX: usize = 6;

#[derive(Default)]
pub struct Sender {
    /// The unacknowledged messages, each with the offset of its start.
    queue: VecDeque<(u64, Vec<u8>, Value)>,
    sent: u64,
    pub acked: u64,
    pub end: u64,
}

#[derive(Default)]
pub struct Receiver {
    head: Vec<u8>,
    value: Vec<u8>,
    pub received: u64,
    /// What the last acknowledgement said.
    pub reported: u64,
}

impl Sender {
    /// Returns the offset that acknowledges it.
    pub fn push(&mut self, mut message: Message) -> u64 {
        let (value, mut head) = (message.value().map(core::mem::take).unwrap_or_default(), Vec::with_capacity(96));
        head.extend([0; 2].into_iter().chain((value.len() as u32).to_le_bytes()));
        Writer(&mut head).value(&message);
        let (len, start) = ((head.len() - PREFIX) as u16, self.end);
        head[..2].copy_from_slice(&len.to_le_bytes());
        self.end += (head.len() + value.len()) as u64;
        self.queue.push_back((start, head, value));
        self.end
    }

    pub fn is_congested(&self) -> bool {
        self.end - self.acked > BACKLOG_MAX
    }

    /// The offset of the next segment, if one may be sent.
    pub fn next(&self) -> Option<u64> {
        Some(self.sent).filter(|&sent| sent < self.end.min(self.acked + WINDOW))
    }

    /// Appends that segment.
    pub fn fill(&mut self, packet: &mut Vec<u8>) {
        let first = self.queue.partition_point(|(start, ..)| *start <= self.sent) - 1;
        let (mut skipped, mut space) = ((self.sent - self.queue[first].0) as usize, SEGMENT);
        for part in self.queue.range(first..).flat_map(|(_, head, value)| [&head[..], value]) {
            let rest = part.get(skipped..).unwrap_or_default();
            packet.extend_from_slice(&rest[..rest.len().min(space)]);
            (skipped, space) = (skipped.saturating_sub(part.len()), space.saturating_sub(rest.len()));
            if space == 0 {
                break;
            }
        }
        self.sent += (SEGMENT - space) as u64;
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
        self.sent = self.acked;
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
            let mut message: Message = postcard::from_bytes(&self.head[PREFIX..]).ok()?;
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
