//! The packet header, and the associated data that its tag authenticates.

use ring::aead::{self, LessSafeKey, UnboundKey};

use super::aes::PreparedKeys;
use super::pairs::INTRODUCTION;
use super::{HEADER, OVERHEAD, Reject, TAG, VERSION, le64};
use crate::id::RunId;

const TO_STRANGER: u8 = 1 << 0;
const PLAIN: u8 = 1 << 1;
const HANDSHAKE: u8 = 1 << 2;
/// The last byte of the packet holds extra flags.
const MORE: u8 = 1 << 3;
/// The bit offset of the generation in the flags byte.
const GENERATION: u32 = 4;

/// The extra flags: see `envelope`.
pub(super) const PAIR: u8 = 1 << 0;
pub(super) const INTRODUCES: u8 = 1 << 1;
pub(super) const AES: u8 = 1 << 2;
const KNOWN_MORE: u8 = PAIR | INTRODUCES | AES;

/// One of a sender's two counters. The discriminant is the first byte of the nonce. It is not sent: the receiver knows
/// the transport, and a packet sealed for the other one fails authentication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    Datagram = 0,
    Record = 1,
}

#[derive(Clone, Copy)]
pub(super) struct Header {
    pub lane: Lane,
    pub stranger: bool,
    pub plain: bool,
    /// A [`Handshake`](super::Handshake) follows the frames.
    pub handshake: bool,
    pub generation: u8,
    /// The flags in the last byte, or 0 if there is none.
    pub more: u8,
    pub key_id: u16,
    pub run: RunId,
    pub counter: u64,
}

impl Header {
    pub(super) fn bytes(&self) -> [u8; HEADER] {
        let mut flags = self.generation << GENERATION;
        flags |= if self.stranger { TO_STRANGER } else { 0 };
        flags |= if self.plain { PLAIN } else { 0 };
        flags |= if self.handshake { HANDSHAKE } else { 0 };
        flags |= if self.more != 0 { MORE } else { 0 };
        let mut bytes = [0; HEADER];
        bytes[0] = VERSION;
        bytes[1] = flags;
        bytes[2..4].copy_from_slice(&self.key_id.to_le_bytes());
        bytes[4..12].copy_from_slice(&self.run.get().to_le_bytes());
        bytes[12..18].copy_from_slice(&self.counter.to_le_bytes()[..6]);
        bytes
    }

    /// Parses the header of a complete envelope that arrived in that lane. Rejects an envelope shorter than an empty
    /// one.
    pub(super) fn read(lane: Lane, bytes: &[u8]) -> Result<Header, Reject> {
        if bytes.len() < OVERHEAD {
            return Err(Reject::Short);
        }
        if bytes[0] != VERSION {
            return Err(Reject::Version);
        }
        let flags = bytes[1];
        let more = if flags & MORE == 0 { 0 } else { bytes[bytes.len() - 1] };
        if flags & MORE != 0 && (more == 0 || more & !KNOWN_MORE != 0) {
            return Err(Reject::Flags);
        }
        if more & INTRODUCES != 0 && bytes.len() < OVERHEAD + INTRODUCTION + 1 {
            return Err(Reject::Short);
        }
        Ok(Header {
            lane,
            stranger: flags & TO_STRANGER != 0,
            plain: flags & PLAIN != 0,
            handshake: flags & HANDSHAKE != 0,
            generation: flags >> GENERATION,
            more,
            key_id: u16::from_le_bytes([bytes[2], bytes[3]]),
            run: RunId::new(le64(&bytes[4..12])).ok_or(Reject::Session)?,
            counter: le64(&bytes[12..18]),
        })
    }

    /// The number of bytes after the tag.
    pub(super) fn rest(&self) -> usize {
        match self.more {
            0 => 0,
            more if more & INTRODUCES == 0 => 1,
            _ => INTRODUCTION + 1,
        }
    }

    /// Most packets have no flag but AES, and generation 0.
    pub(super) fn is_usual(&self) -> bool {
        !(self.plain | self.stranger | self.handshake) && self.generation | (self.more & !AES) == 0
    }

    fn nonce(&self) -> aead::Nonce {
        let mut nonce = [0; 12];
        nonce[0] = self.lane as u8;
        nonce[4..].copy_from_slice(&self.counter.to_le_bytes());
        aead::Nonce::assume_unique_for_key(nonce)
    }
}

/// The AEAD's associated data: the header, followed by the receiver's run id.
pub(super) struct AssociatedData([u8; HEADER + 8]);

impl AssociatedData {
    /// `header` is in wire form. The extra flags are folded into the version byte.
    pub(super) fn new(header: &[u8; HEADER], more: u8, to: Option<RunId>) -> AssociatedData {
        let mut bytes = [0; HEADER + 8];
        bytes[..HEADER].copy_from_slice(header);
        bytes[0] |= more << 4;
        bytes[HEADER..].copy_from_slice(&to.map_or(0, RunId::get).to_le_bytes());
        AssociatedData(bytes)
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    #[inline(always)]
    pub(super) fn encrypt(&self, aes: &PreparedKeys, key: &[u8; 32], head: &Header, frames: &mut [u8]) -> [u8; TAG] {
        let aad = aead::Aad::from(&self.0);
        let tag =
            with_cipher(aes, key, head, |cipher| cipher.seal_in_place_separate_tag(head.nonce(), aad, frames).ok());
        let mut bytes = [0; TAG];
        bytes.copy_from_slice(tag.expect("frames are far below the 64 GiB that both ciphers take").as_ref());
        bytes
    }

    /// Returns `false`, and zeroes `frames`, if the tag is wrong.
    #[inline(always)]
    pub(super) fn decrypt(
        &self,
        aes: &PreparedKeys,
        key: &[u8; 32],
        head: &Header,
        frames: &mut [u8],
        tag: &[u8; TAG],
    ) -> bool {
        let aad = aead::Aad::from(&self.0);
        let opened = with_cipher(
            aes,
            key,
            head,
            #[inline(always)]
            |cipher| cipher.open_in_place_separate_tag(head.nonce(), aad, (*tag).into(), frames, 0..).ok().map(drop),
        );
        opened.is_some()
    }

    pub(super) fn checksum(&self, label: &crc32fast::Hasher, head: &Header, frames: &[u8]) -> [u8; TAG] {
        let mut crc = label.clone();
        crc.update(&self.0[HEADER..]);
        crc.update(&[head.lane as u8]);
        crc.update(&self.0[..HEADER]);
        crc.update(frames);
        let mut tag = [0; TAG];
        tag[..4].copy_from_slice(&crc.finalize().to_le_bytes());
        tag
    }
}

/// Calls `f` with a packet's cipher. ChaCha20 is set up per packet: that takes 25 ns, and a cached cipher would be 16
/// times the size of its key.
#[inline(always)]
fn with_cipher<T>(
    aes: &PreparedKeys,
    key: &[u8; 32],
    head: &Header,
    f: impl FnOnce(&LessSafeKey) -> Option<T>,
) -> Option<T> {
    if head.more & AES != 0 {
        return aes.with(key, (head.lane as u8, head.counter), f);
    }
    f(&LessSafeKey::new(UnboundKey::new(&aead::CHACHA20_POLY1305, key).expect("a key of 32 bytes")))
}
