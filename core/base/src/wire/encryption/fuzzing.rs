//! For `fuzz/`: packets from a sender that has the key but violates the protocol.

use alloc::vec::Vec;

use super::header::{AES, AssociatedData, Header, INTRODUCES, Lane, PAIR};
use super::pairs::INTRODUCTION;
use super::{COUNTER_END, Envelope};
use crate::id::RunId;

impl Envelope {
    /// A packet with a valid tag and an arbitrary body. `choice` holds the extra flags in its low three bits, then 8
    /// for a packet to a stranger, 16 for a handshake, and 128 for the next generation.
    pub fn seal_anything(&self, is_record: bool, to: RunId, choice: u8, counter: u64, body: &[u8]) -> Vec<u8> {
        let own = self.ring.own.as_ref();
        let head = Header {
            lane: if is_record { Lane::Record } else { Lane::Datagram },
            stranger: choice & 8 != 0,
            plain: own.is_none(),
            handshake: choice & 16 != 0,
            generation: choice >> 7,
            more: choice & (PAIR | INTRODUCES | AES),
            key_id: own.map_or(0, |(id, _)| *id as u16),
            run: self.run,
            counter: counter % COUNTER_END,
        };
        let (header, mut body) = (head.bytes(), body.to_vec());
        let associated = AssociatedData::new(&header, head.more, (!head.stranger).then_some(to));
        let tag = match own {
            None => associated.checksum(&self.ring.checksum, &head, &body),
            Some((_, key)) => associated.encrypt(&self.ring.sealing, key, &head, &mut body),
        };
        let rest = [head.more; INTRODUCTION + 1];
        [&header[..], &body, &tag, &rest[..head.rest()]].concat()
    }
}
