//! One node's copy of the cluster's keys, which can change at run time.
//!
//! Counters and replay windows belong to a run, not to a key, so they survive a key's removal and return. No nonce is
//! reused, and no recorded packet is accepted again.

use core::fmt;
use core::net::SocketAddr;

use ring::hkdf;
use zeroize::Zeroize;

use super::aes::PreparedKeys;
use super::header::{AssociatedData, Header};
use super::sessions::{SessionKey, Sessions};
use super::{Reject, TAG};
use crate::config::Plaintext;
use crate::id::RunId;
use crate::key_memory::{KeyMemory, KeyVec};
use crate::time::Instant;

/// ChaCha20-Poly1305 with HKDF-SHA256. There is no other suite.
const SUITE: u8 = 1;

/// Which keys open packets, and which one seals them.
#[derive(Clone, PartialEq, Eq)]
pub struct Keyring {
    /// All of them open packets. The first one seals, unless `plaintext` is [`Plaintext::Sent`].
    pub keys: KeyVec<[u8; 32]>,
    /// The policy for unencrypted packets. Without keys, all packets are unencrypted.
    pub plaintext: Plaintext,
    /// The time of the last cluster-wide key change, in milliseconds since 1970, or 0. The latest change wins.
    pub changed: u64,
    /// The local configuration has changed the keys since. The node then never sends its keys to peers, because an old
    /// key may have leaked.
    pub is_private: bool,
}

/// Zeroes the keys.
impl Drop for Keyring {
    fn drop(&mut self) {
        self.keys.iter_mut().for_each(Zeroize::zeroize);
    }
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keyring").field("keys", &self.keys.len()).field("plaintext", &self.plaintext).finish()
    }
}

impl Keyring {
    /// Whether packets are sealed with a key.
    pub fn seals(&self) -> bool {
        !self.keys.is_empty() && self.plaintext != Plaintext::Sent
    }

    fn opens_plaintext(&self) -> bool {
        self.keys.is_empty() || self.plaintext != Plaintext::Refused
    }
}

/// A reserved generation that marks a pairwise key. No packet uses it.
const OF_PAIR: u8 = 15;

/// Derives a pairwise key from the sender's session key.
pub(super) type PairKey<'a> = &'a mut dyn FnMut(&[u8; 32]) -> Result<[u8; 32], Reject>;

/// Whether a session key belongs to a pair.
pub(super) fn is_of_pair(key: &SessionKey) -> bool {
    key.of >> 60 == u64::from(OF_PAIR)
}

impl Drop for Ring {
    fn drop(&mut self) {
        self.own.iter_mut().for_each(|(_, key)| key.zeroize());
    }
}

/// A keyring with its derived keys.
pub(super) struct Ring {
    pub from: Keyring,
    /// The CRC state after hashing the label.
    pub checksum: crc32fast::Hasher,
    /// Our session key, and the id of the key that it is derived from. `None` if packets are sent in plaintext.
    pub own: Option<(u64, [u8; 32])>,
    /// The key id in the header of most packets, and the number of that key in [`SessionKey::of`]. `None` if packets
    /// are not sealed, or if two keys have that id.
    pub usual: Option<(u16, u64)>,
    pub keys: KeyVec<Key>,
    /// Expanded AES keys. There are two caches, because one thread seals while another opens.
    pub sealing: PreparedKeys,
    pub opening: PreparedKeys,
}

pub(super) struct Key {
    /// The first two bytes are sent in the header.
    pub id: u64,
    prk: hkdf::Prk,
}

impl Ring {
    pub(super) fn new(label: &str, from: Keyring, run: RunId) -> Ring {
        let mut checksum = crc32fast::Hasher::new();
        checksum.update(label.as_bytes());
        let mut keys = KeyVec::new_in(KeyMemory);
        keys.extend(from.keys.iter().map(|key| Key::new(label, key)));
        let own = keys.first().filter(|_| from.seals()).map(|key| (key.id, key.session(run, 0)));
        let alike = |id: u64| keys.iter().filter(|key| key.id as u16 == id as u16).count();
        let usual = own.as_ref().filter(|(id, _)| alike(*id) == 1).map(|(id, _)| (*id as u16, id >> 4));
        Ring { from, checksum, own, usual, keys, sealing: PreparedKeys::new(), opening: PreparedKeys::new() }
    }

    /// The key from which a session key was derived, and our own session key under it.
    pub(super) fn other(&self, of: u64, run: RunId) -> Option<(u64, [u8; 32])> {
        let key = self.keys.iter().find(|key| key.id >> 4 == of & u64::MAX >> 4)?;
        Some((key.id, key.session(run, 0)))
    }

    /// Whether we seal with the same key.
    pub(super) fn is_own(&self, key: &SessionKey) -> bool {
        self.own.as_ref().map_or(0, |(id, _)| id >> 4) == key.of & u64::MAX >> 4
    }

    pub(super) fn check(
        &self,
        head: &Header,
        associated: &AssociatedData,
        frames: &[u8],
        tag: &[u8; TAG],
    ) -> Result<SessionKey, Reject> {
        match () {
            () if !self.from.opens_plaintext() => Err(Reject::Mode),
            () if head.key_id != 0 => Err(Reject::Key),
            () if associated.checksum(&self.checksum, head, frames) != *tag => Err(Reject::Checksum),
            () => Ok(SessionKey { of: 0, key: [0; 32] }),
        }
    }

    /// The candidate session keys of a packet's sender: nearly always one.
    pub(super) fn session_keys(&self, head: &Header) -> impl Iterator<Item = [u8; 32]> {
        self.keys.iter().filter(|key| key.id as u16 == head.key_id).map(|key| key.session(head.run, head.generation))
    }

    #[allow(clippy::too_many_arguments)] // What is known of one packet.
    pub(super) fn decrypt(
        &self,
        (sessions, known): (&mut Sessions, Option<u32>),
        (now, from): (Instant, SocketAddr),
        head: &Header,
        associated: &AssociatedData,
        frames: &mut [u8],
        tag: &[u8; TAG],
        mut pair: Option<PairKey<'_>>,
    ) -> Result<SessionKey, Reject> {
        if head.generation == OF_PAIR {
            return Err(Reject::Flags);
        }
        let mut verdict = if self.keys.is_empty() { Reject::Mode } else { Reject::Key };
        // In one keyring in 65,536, two keys share an id. Try both.
        let mut candidates = self.keys.iter().filter(|key| key.id as u16 == head.key_id).peekable();
        while let Some(key) = candidates.next() {
            let generation = if pair.is_some() { OF_PAIR } else { head.generation };
            let of = key.id >> 4 | u64::from(generation) << 60;
            let session_key = known.and_then(|slot| sessions.key(slot, of)).or_else(|| sessions.derived(head.run, of));
            let session_key = match session_key {
                Some(key) => key,
                None if sessions.may_derive(now, head.run, from.ip()) => {
                    let mut key = key.session(head.run, head.generation);
                    if let Some(pair) = &mut pair {
                        match pair(&key) {
                            Ok(of_pair) => key = of_pair,
                            Err(reject) => {
                                verdict = reject;
                                continue;
                            }
                        }
                    }
                    sessions.note_derived(head.run, SessionKey { of, key });
                    key
                }
                None => return Err(Reject::DeriveLimit),
            };
            // Decrypting with a wrong key destroys the frames, so the next key needs a copy.
            let kept = candidates.peek().map(|_| frames.to_vec());
            if associated.decrypt(&self.opening, &session_key, head, frames, tag) {
                return Ok(SessionKey { of, key: session_key });
            }
            kept.iter().for_each(|kept| frames.copy_from_slice(kept));
            verdict = Reject::Tag;
        }
        Err(verdict)
    }
}

impl Key {
    fn new(label: &str, key: &[u8; 32]) -> Key {
        let salt = [b"bruit", label.as_bytes()].concat();
        let prk = hkdf::Salt::new(hkdf::HKDF_SHA256, &salt).extract(key);
        let id = u64::from_le_bytes(expand(&prk, &[b"key id", &[SUITE]]));
        Key { id, prk }
    }

    fn session(&self, run: RunId, generation: u8) -> [u8; 32] {
        expand(&self.prk, &[b"session", &[SUITE, generation], &run.get().to_le_bytes()])
    }
}

/// HKDF-Expand.
fn expand<const N: usize>(prk: &hkdf::Prk, info: &[&[u8]]) -> [u8; N] {
    struct Length(usize);
    impl hkdf::KeyType for Length {
        fn len(&self) -> usize {
            self.0
        }
    }
    let mut key = [0; N];
    let made = prk.expand(info, Length(N)).expect("HKDF gives up to 8,160 bytes");
    made.fill(&mut key).expect("as long as was asked for");
    key
}
