//! Holds the packets of runs that have not yet answered a challenge, and releases them after the answer. The handshake
//! thus delays a sender but loses none of its packets.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::net::SocketAddr;

use super::header::Lane;
use crate::id::RunId;

/// The limits on held bytes and packets, across all runs. The oldest are dropped. Not derived: a stranger's largest
/// record fits twice.
const BYTES_MAX: usize = 256 << 10;
const PACKETS_MAX: usize = 256;

/// A packet whose sender has to answer a challenge.
#[derive(Debug, PartialEq, Eq)]
pub struct WaitingPacket {
    pub run: RunId,
    pub from: SocketAddr,
    pub frames: Vec<u8>,
    pub(super) lane: Lane,
    pub(super) counter: u64,
}

#[derive(Default)]
pub(super) struct WaitingPackets {
    waiting: VecDeque<WaitingPacket>,
    bytes: usize,
    pub ready: VecDeque<WaitingPacket>,
    /// The last run whose records were dropped as possible replays.
    pub refused: Option<RunId>,
}

impl WaitingPackets {
    pub(super) fn hold(&mut self, held: WaitingPacket) {
        let is_copy =
            |other: &WaitingPacket| (other.run, other.lane, other.counter) == (held.run, held.lane, held.counter);
        if held.frames.is_empty() || self.waiting.iter().any(is_copy) {
            return;
        }
        self.bytes += held.frames.len();
        self.waiting.push_back(held);
        while self.bytes > BYTES_MAX || self.waiting.len() > PACKETS_MAX {
            self.bytes -= self.waiting.pop_front().map_or(0, |oldest| oldest.frames.len());
        }
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn has(&self, run: RunId, lane: Lane) -> bool {
        self.waiting.iter().any(|held| held.run == run && held.lane == lane)
    }

    /// Drops the packets of a run.
    pub(super) fn forget(&mut self, run: RunId) {
        self.waiting.retain(|held| held.run != run);
        self.bytes = self.waiting.iter().map(|held| held.frames.len()).sum();
    }

    /// Releases the packets of a run that has answered, dropping those with a counter below `since`. `seen` is called
    /// with each remaining counter, and returns whether that packet was already received.
    pub(super) fn release(&mut self, run: RunId, lane: Lane, since: u64, mut seen: impl FnMut(u64) -> bool) {
        if !self.has(run, lane) {
            return;
        }
        for held in core::mem::take(&mut self.waiting) {
            if held.run != run || held.lane != lane {
                self.waiting.push_back(held);
                continue;
            }
            self.bytes -= held.frames.len();
            if held.counter >= since && !seen(held.counter) {
                self.ready.push_back(held);
            } else if lane == Lane::Record {
                self.refused = Some(run);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    fn held(run: u64, counter: u64, len: usize) -> WaitingPacket {
        let from = "192.0.2.1:7".parse().unwrap();
        WaitingPacket { run: RunId::new(run).unwrap(), from, frames: vec![7; len], lane: Lane::Datagram, counter }
    }

    #[test]
    fn the_oldest_go_where_there_is_no_room() {
        let mut packets = WaitingPackets::default();
        for i in 0..2 * PACKETS_MAX as u64 {
            packets.hold(held(i + 1, 1, 10));
        }
        assert_eq!((packets.waiting.len(), packets.waiting[0].run.get()), (PACKETS_MAX, 1 + PACKETS_MAX as u64));
        packets.hold(held(1, 1, BYTES_MAX));
        assert_eq!((packets.waiting.len(), packets.bytes), (1, BYTES_MAX));
    }

    #[test]
    fn only_recent_packets_of_that_run_are_released_and_each_once() {
        let mut packets = WaitingPackets::default();
        for (run, counter) in [(1, 3), (1, 5), (2, 5), (1, 6), (1, 6)] {
            packets.hold(held(run, counter, 1));
        }
        packets.release(RunId::new(1).unwrap(), Lane::Datagram, 5, |_| false);
        let counters: Vec<u64> = packets.ready.iter().map(|held| held.counter).collect();
        assert_eq!((counters, packets.waiting.len(), packets.bytes), (vec![5, 6], 1, 1));
    }
}
