//! Paces the datagrams of collections and logs that exceed one turn's outbox.
//!
//! A replica queries all its peers at once, always in the same order. If the outbox dropped the excess, every retry
//! could miss the same peers. Pacing the requests also spreads out their replies.

use alloc::collections::VecDeque;

use bruit_base::message::WEIGHT;
use bruit_base::time::{Duration, Instant};
use bruit_data::replication::peers::Outgoing;

/// The backlog's capacity. Further datagrams go to the outbox, which may drop them. Not derived: a few requests to each
/// replica of the largest stored set.
const BYTES_MAX: usize = 1 << 20;

/// The interval between sends from the backlog. Not derived.
const PAUSE: Duration = Duration::from_millis(1);

#[derive(Debug, Default)]
pub(in crate::engine) struct Backlog {
    queue: VecDeque<Outgoing>,
    bytes: usize,
    send_at: Option<Instant>,
}

impl Backlog {
    /// Returns `false` if the backlog is full.
    pub fn push(&mut self, now: Instant, message: &Outgoing) -> bool {
        let bytes = self.bytes + message.bytes.len() + WEIGHT;
        if bytes > BYTES_MAX {
            return false;
        }
        self.bytes = bytes;
        self.queue.push_back(message.clone());
        self.send_at.get_or_insert(now + PAUSE);
        true
    }

    /// Removes the oldest datagram, and schedules the next turn if others remain.
    pub fn pop(&mut self, now: Instant) -> Option<Outgoing> {
        let message = self.queue.pop_front()?;
        self.bytes -= message.bytes.len() + WEIGHT;
        self.send_at = (!self.queue.is_empty()).then_some(now + PAUSE);
        Some(message)
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.send_at
    }
}
