//! Carries large frames in datagrams, for members between which streams do not work.
//!
//! One frame is in flight at a time, with cumulative acknowledgements and go-back-N.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant};
use bruit_base::wire::part::Part;

/// The parts in flight. They fit a default receive buffer.
const WINDOW: usize = 32;

/// Further frames are dropped, and their protocols repeat them. Not derived.
const QUEUED_MAX: usize = 8;

/// A frame is dropped after this many timeouts in a row.
const TRIES_MAX: u32 = 8;

#[derive(Debug, Default)]
pub struct Splitter {
    /// Each frame with the keys of its payload.
    queue: VecDeque<(Vec<u8>, Vec<u64>)>,
    /// The id of the first frame, or 0 until it is sent.
    id: u64,
    acknowledged: usize,
    sent: usize,
    progress_at: Instant,
    tries: u32,
}

#[derive(Debug, Default)]
pub struct Assembler {
    id: u64,
    received: usize,
    frame: Vec<u8>,
    /// The parts that have overtaken a missing one, by offset.
    early: SortedMap<usize, Vec<u8>>,
}

impl Splitter {
    pub fn push(&mut self, frame: Vec<u8>, keys: Vec<u64>) {
        if self.queue.len() < QUEUED_MAX {
            self.queue.push_back((frame, keys));
        }
    }

    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub fn carries(&self, key: u64) -> bool {
        self.queue.iter().any(|(_, keys)| keys.contains(&key))
    }

    /// Sends the parts that are due, each with at most `size` bytes.
    pub fn flush(&mut self, now: Instant, timeout: Duration, size: usize, mut send: impl FnMut(Part<'_>)) {
        if self.id != 0 && self.progress_at + timeout <= now {
            (self.sent, self.progress_at, self.tries) = (self.acknowledged, now, self.tries + 1);
        }
        if self.tries > TRIES_MAX {
            *self = Splitter::default();
        }
        let Some((frame, _)) = self.queue.front() else { return };
        if self.id == 0 {
            // The time keeps the ids growing when this state is dropped and created again.
            (self.id, self.progress_at) = (now.as_nanos().max(1), now);
        }
        while self.sent < frame.len().min(self.acknowledged + WINDOW * size) {
            let data = &frame[self.sent..frame.len().min(self.sent + size)];
            send(Part { id: self.id, len: frame.len(), offset: self.sent, data });
            self.sent += data.len();
        }
    }

    pub fn on_acknowledgement(&mut self, now: Instant, Part { id, offset, .. }: Part<'_>) {
        let Some((frame, _)) = self.queue.front().filter(|_| id == self.id && offset > self.acknowledged) else {
            return;
        };
        if offset < frame.len() {
            (self.acknowledged, self.sent, self.progress_at, self.tries) = (offset, self.sent.max(offset), now, 0);
        } else {
            self.queue.pop_front();
            *self = Splitter { queue: core::mem::take(&mut self.queue), ..Splitter::default() };
        }
    }
}

impl Assembler {
    /// Returns the acknowledgement, and the frame if the part completes it.
    pub fn add(&mut self, part: Part<'_>) -> (Part<'static>, Option<Vec<u8>>) {
        if part.id > self.id {
            *self = Assembler { id: part.id, ..Assembler::default() };
        }
        let is_next = (part.id, part.offset) == (self.id, self.received);
        if is_next {
            self.frame.extend_from_slice(part.data);
            while let Some(data) = self.early.remove(&self.frame.len()) {
                self.frame.extend(data);
            }
            self.received = self.frame.len();
        } else if part.id == self.id && part.offset > self.received && self.early.len() < WINDOW {
            self.early.insert(part.offset, part.data.into());
        }
        let acknowledgement = Part { id: self.id, len: self.received, offset: self.received, data: &[] };
        (acknowledgement, (is_next && self.received == part.len).then(|| core::mem::take(&mut self.frame)))
    }
}

#[cfg(test)]
mod tests {
    use bruit_base::rng::Rng;

    use super::*;

    #[test]
    fn frames_arrive_whole_and_in_order_despite_loss_and_duplicates() {
        let (mut splitter, mut assembler, mut rng) = (Splitter::default(), Assembler::default(), Rng::new(1));
        let frames = [1, 999, 1000, 70_000].map(|len| Vec::from_iter((0..len).map(|_| rng.next_u64() as u8)));
        frames.iter().for_each(|frame| splitter.push(frame.clone(), Vec::new()));
        let (mut now, mut arrived) = (Instant::ZERO, Vec::new());
        while !splitter.is_empty() {
            now = now + Duration::from_millis(40);
            let mut acknowledgements = Vec::new();
            splitter.flush(now, Duration::from_millis(100), 1000, |part| {
                for _ in 0..[0, 1, 1, 1, 1, 1, 1, 2][rng.index(8)] {
                    let (acknowledgement, frame) = assembler.add(part);
                    arrived.extend(frame);
                    acknowledgements.extend(rng.chance(7, 8).then_some(acknowledgement));
                }
            });
            acknowledgements.into_iter().for_each(|part| splitter.on_acknowledgement(now, part));
        }
        assert_eq!(arrived, frames);
    }
}
