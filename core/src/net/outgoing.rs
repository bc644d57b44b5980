//! The queue of link packets between the engines and the driver.
//!
//! Each turn appends its packets under the engine's lock, which preserves their order, and the driver drains them all
//! at once. Small messages to one destination are coalesced into one packet and sealed once. The driver returns written
//! buffers here for the outboxes to reuse.

use bruit_proto::id::RunId;
use bruit_proto::outbox::{Destination, Packet, TOGETHER_MAX};

/// How many bytes may wait for the driver. Protocols repeat packets that do not fit, and lanes send theirs again.
const OUTGOING_MAX: usize = 16 << 20;

/// How many of the last packets are searched for one with the same destination. If a node sends to more destinations
/// than this at once, its packets are smaller, and nothing else changes.
const LOOK_BACK: usize = 16;

/// How many buffers are kept for later packets.
const SPARE_MAX: usize = 8;

/// A thread of the application writes at most this many bytes itself. Chosen: more take longer than waking the driver.
const LITTLE: usize = 8 << 10;

#[derive(Default)]
pub(crate) struct Outgoing {
    packets: Vec<Packet>,
    bytes: usize,
    /// Runs that have become members, or are not members any more.
    pub marks: Vec<(RunId, bool)>,
    /// Runs to which relays pass packets on, and the relay of each.
    pub relays: Vec<(RunId, Destination)>,
    spare: Vec<Vec<u8>>,
}

impl Outgoing {
    /// Takes the packet, or appends its frames to the last packet for the same destination. `packet` has a buffer
    /// afterwards. Returns false if there is no space.
    pub(crate) fn add(&mut self, packet: &mut Packet) -> bool {
        let len = packet.frames().len();
        if self.bytes + len > OUTGOING_MAX {
            return false;
        }
        self.bytes += len;
        let last = self.packets.iter_mut().rev().take(LOOK_BACK).find(|last| last.to == packet.to);
        match last.filter(|last| last.buf.len() + len <= TOGETHER_MAX) {
            Some(last) => last.buf.extend_from_slice(packet.frames()),
            None => {
                let buf = std::mem::replace(&mut packet.buf, self.spare.pop().unwrap_or_default());
                self.packets.push(Packet { to: packet.to, buf });
            }
        }
        true
    }

    /// Whether the packets are few and small, and all are for such runs.
    pub(crate) fn is_little_for(&self, is_such: impl Fn(RunId) -> bool) -> bool {
        self.bytes <= LITTLE && self.packets.iter().all(|packet| packet.to.run.is_some_and(&is_such))
    }

    /// Takes all packets in the engine's order. They are gone even if the iterator is dropped early.
    pub(crate) fn packets(&mut self) -> impl Iterator<Item = Packet> {
        self.bytes = 0;
        self.packets.drain(..)
    }

    /// Keeps a buffer that is no longer needed.
    pub(crate) fn keep(&mut self, buf: Vec<u8>) {
        if self.spare.len() < SPARE_MAX && buf.capacity() <= 2 * TOGETHER_MAX {
            self.spare.push(buf);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bruit_proto::outbox::Via;
    use bruit_proto::wire::encryption::HEADER;

    fn packet(to: u64, frames: &[u8]) -> Packet {
        let addr = "127.0.0.1:1".parse().unwrap();
        let to = Destination { addr, run: RunId::new(to), via: Via::Stream };
        Packet { to, buf: [&[0; HEADER], frames].concat() }
    }

    #[test]
    fn frames_for_one_destination_share_a_packet_and_stay_in_order() {
        let mut outgoing = Outgoing::default();
        for (to, frames) in [(1, b"a"), (2, b"b"), (1, b"c"), (3, b"d"), (2, b"e")] {
            assert!(outgoing.add(&mut packet(to, frames)));
        }
        let large = vec![7; TOGETHER_MAX - HEADER];
        assert!(outgoing.add(&mut packet(1, &large)) && outgoing.add(&mut packet(1, b"f")));
        let all: Vec<(u64, Vec<u8>)> =
            outgoing.packets().map(|p| (p.to.run.unwrap().get(), p.frames().to_vec())).collect();
        let expected: [(u64, &[u8]); 5] = [(1, b"ac"), (2, b"be"), (3, b"d"), (1, &large), (1, b"f")];
        assert_eq!(all, expected.map(|(to, frames)| (to, frames.to_vec())));
    }

    #[test]
    fn packets_beyond_the_limit_are_refused_until_the_others_are_taken() {
        let (mut outgoing, half) = (Outgoing::default(), vec![7; OUTGOING_MAX / 2]);
        assert!(outgoing.add(&mut packet(1, &half)) && outgoing.add(&mut packet(2, &half)));
        assert!(!outgoing.add(&mut packet(3, b"x")));
        assert_eq!(outgoing.packets().count(), 2);
        assert!(outgoing.add(&mut packet(3, b"x")));
    }

    #[test]
    fn buffers_are_used_again() {
        let mut outgoing = Outgoing::default();
        for _ in 0..2 * SPARE_MAX {
            outgoing.keep(Vec::with_capacity(100));
        }
        assert_eq!(outgoing.spare.len(), SPARE_MAX);
        let mut taken = packet(1, b"x");
        assert!(outgoing.add(&mut taken));
        assert_eq!((taken.buf.capacity(), outgoing.spare.len()), (100, SPARE_MAX - 1));
    }
}
