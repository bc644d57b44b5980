//! The handshake that two runs exchange before one accepts the other's frames.
//!
//! ```text
//! size  field      content (integers are little-endian), after the frames and sealed with them
//!    8  challenge  a number that the receiver must repeat, or 0
//!    8  answer     the number that the receiver asked for, or 0
//!    6  since      with an answer: packets of this lane with a lower counter were sealed more than a short while ago;
//!                  0 if the sender has just started
//!    8  changed    when the sender's keys were last changed for the whole cluster, in ms since 1970; or 0
//!    1  keys       how many keys follow, 0 to 6
//! 32 each          the sender's keys, for a receiver with older ones. Never in clear
//!    1  abilities  1 if the sender offers AES (`aes`). Only if there are any
//!    n  …          fields of later versions; a reader skips them
//!    1  length     of all fields before it
//! ```
//! Missing fields are 0. A packet with a handshake has the flag HANDSHAKE.

use alloc::vec::Vec;
use core::net::SocketAddr;

use super::le64;
use crate::id::RunId;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Handshake {
    pub challenge: u64,
    pub answer: u64,
    /// Include our keys, because the receiver's are older.
    pub(super) sends_keys: bool,
    /// Our keys are older, which the receiver sees from `changed`.
    pub(super) requests_keys: bool,
    /// The receiver's sealing key if it differs from ours, since it may have no other. Encoded as in
    /// [`SessionKey`](super::sessions::SessionKey).
    pub(super) under: u64,
    /// The receiver does not know this run's public key, so a packet must be sent to introduce it.
    pub(super) introduces: bool,
    /// The receiver sends many packets, and should seal them with AES.
    pub(super) offers_aes: bool,
}

/// The fields of a received handshake.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct HandshakeFields<'a> {
    pub challenge: u64,
    pub answer: u64,
    pub since: u64,
    pub changed: u64,
    pub keys: &'a [[u8; 32]],
    pub offers_aes: bool,
}

/// The `since` of a run that got its first packet in this period or the previous one. No counter is 0.
pub(super) const YOUNG: u64 = 0;

/// The size of the fields without keys and abilities.
const FULL: usize = 31;
/// The maximum size of a handshake.
const HANDSHAKE_MAX: usize = FULL + 32 * KEYS_MAX + 2;
/// The maximum number of keys in a handshake.
pub const KEYS_MAX: usize = 6;

const _: () = assert!(HANDSHAKE_MAX <= 255, "the length is a byte");

impl Handshake {
    /// A handshake with a challenge and an answer. 0 means none.
    pub fn new(challenge: u64, answer: u64) -> Handshake {
        Handshake { challenge, answer, ..Handshake::default() }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        *self == Handshake::default()
    }

    pub fn with_challenge(self, challenge: u64) -> Handshake {
        Handshake { challenge, ..self }
    }

    /// Whether it must be sent even if no other packet goes to the receiver.
    pub fn matters(&self) -> bool {
        self.challenge != 0
            || self.answer != 0
            || self.sends_keys
            || self.requests_keys
            || self.introduces
            || self.offers_aes
    }

    fn most(&self) -> usize {
        if self.sends_keys { HANDSHAKE_MAX } else { FULL + 2 }
    }

    /// `full` writes all fields, so that the reply to a stranger's packet is never larger than that packet.
    pub(super) fn write(
        &self,
        since: u64,
        changed: u64,
        keys: &[[u8; 32]],
        offers_aes: bool,
        full: bool,
        buf: &mut Vec<u8>,
    ) {
        let keys = if self.sends_keys { &keys[..keys.len().min(KEYS_MAX)] } else { &[] };
        let is_full = full || self.answer != 0 || changed != 0 || offers_aes;
        let start = buf.len();
        buf.extend_from_slice(&self.challenge.to_le_bytes());
        if is_full {
            buf.extend_from_slice(&self.answer.to_le_bytes());
            buf.extend_from_slice(&since.to_le_bytes()[..6]);
            buf.extend_from_slice(&changed.to_le_bytes());
            buf.push(keys.len() as u8);
            keys.iter().for_each(|key| buf.extend_from_slice(key));
            if offers_aes {
                buf.push(1);
            }
        }
        buf.push((buf.len() - start) as u8);
    }

    /// The length of the frames before the handshake, and its fields. `None` if the length field exceeds the packet.
    pub(super) fn split(bytes: &[u8]) -> Option<(usize, HandshakeFields<'_>)> {
        let (&len, before) = bytes.split_last()?;
        let frames = before.len().checked_sub(usize::from(len))?;
        let fields = &before[frames..];
        let field = |at: usize, len: usize| le64(fields.get(at..at + len).unwrap_or_default());
        let count = usize::from(fields.get(FULL - 1).copied().unwrap_or(0));
        let keys = fields.get(FULL..FULL + 32 * count).unwrap_or_default().as_chunks().0;
        let (challenge, answer, since, changed) = (field(0, 8), field(8, 8), field(16, 6), field(22, 8));
        let offers_aes = fields.get(FULL + 32 * count).is_some_and(|abilities| abilities & 1 != 0);
        Some((frames, HandshakeFields { challenge, answer, since, changed, keys, offers_aes }))
    }
}

/// The pending handshakes for the senders of a turn's packets. They are piggybacked on the turn's outgoing packets.
#[derive(Debug, Default)]
pub struct Replies(Vec<Reply>);

#[derive(Debug)]
struct Reply {
    to: RunId,
    at: SocketAddr,
    handshake: Handshake,
    /// It must be sent even if no other packet goes there.
    matters: bool,
}

impl Replies {
    /// Queues a handshake. `stranger` means that the packet was a HELLO, whose handshake is needed only if it gets a
    /// reply.
    pub fn note(&mut self, to: RunId, at: SocketAddr, handshake: Handshake, stranger: bool) {
        if handshake.is_empty() {
            return;
        }
        self.0.retain(|reply| reply.to != to);
        self.0.push(Reply { to, at, handshake, matters: !stranger && handshake.matters() });
    }

    /// The handshake for the next packet to that run, if it fits into `room` bytes.
    #[inline]
    pub fn take(&mut self, to: RunId, room: usize) -> Handshake {
        if self.0.is_empty() {
            return Handshake::default();
        }
        let place = self.0.iter().position(|reply| reply.to == to && reply.handshake.most() <= room);
        place.map_or(Handshake::default(), |place| self.0.swap_remove(place).handshake)
    }

    /// The handshakes that need their own packet, because the turn had none for their receivers.
    pub fn rest(&mut self) -> impl Iterator<Item = (RunId, SocketAddr, Handshake)> {
        self.0.drain(..).filter(|reply| reply.matters).map(|reply| (reply.to, reply.at, reply.handshake))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handshake_is_read_back_and_later_fields_are_skipped() {
        let keys = [[1; 32], [2; 32]];
        for (handshake, full, changed, len) in [
            (Handshake::new(7, 0), false, 0, 9),
            (Handshake::new(7, 0), true, 0, 32),
            (Handshake::new(0, u64::MAX), false, 0, 32),
            (Handshake { sends_keys: true, ..Handshake::new(0, 9) }, false, 4, 96),
        ] {
            let mut bytes = b"frames".to_vec();
            handshake.write(5, changed, &keys, false, full, &mut bytes);
            assert_eq!(bytes.len(), 6 + len);
            let Handshake { challenge, answer, .. } = handshake;
            let since = if len == 9 { 0 } else { 5 };
            let keys = if len == 96 { &keys[..] } else { &[] };
            let fields = HandshakeFields { challenge, answer, since, changed, keys, offers_aes: false };
            assert_eq!(Handshake::split(&bytes), Some((6, fields)));
            if len == 32 {
                // The abilities, and a field of a later version.
                bytes.pop();
                bytes.extend_from_slice(&[1; 32]);
                bytes.push(31 + 32);
                assert_eq!(Handshake::split(&bytes), Some((6, HandshakeFields { offers_aes: true, ..fields })));
            }
        }
    }

    #[test]
    fn a_reply_rides_once_or_goes_alone() {
        let (at, run) = ("192.0.2.1:7".parse().unwrap(), |id| RunId::new(id).unwrap());
        let handshake = Handshake::new(1, 0);
        let mut replies = Replies::default();
        replies.note(run(1), at, Handshake::default(), false);
        [1, 1, 2].into_iter().for_each(|id| replies.note(run(id), at, handshake, false));
        replies.note(run(3), at, handshake, true);
        assert_eq!([replies.take(run(1), 99), replies.take(run(1), 99)], [handshake, Handshake::default()]);
        assert_eq!(replies.take(run(2), 9), Handshake::default(), "no room");
        assert_eq!(replies.rest().collect::<Vec<_>>(), [(run(2), at, handshake)]);
        assert_eq!(replies.rest().count(), 0);
    }

    #[test]
    fn a_length_beyond_the_packet_is_none() {
        assert_eq!(Handshake::split(&[]), None);
        assert_eq!(Handshake::split(&[1, 2, 3]), None);
        assert_eq!(Handshake::split(&[0]), Some((0, HandshakeFields::default())));
    }
}
