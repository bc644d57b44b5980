//! The cluster's keys, as one node has them. They can change while the node runs.
//!
//! Counters and replay windows belong to a run, and not to a key. If a key was removed and comes back, they are still
//! there. So no nonce is used twice, and no recorded packet counts as new.

use core::fmt;
use core::net::SocketAddr;

use ring::hkdf;
use zeroize::Zeroize;

use super::aes::PreparedKeys;
use super::header::{Bound, Header};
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
    /// What happens with packets that are not encrypted. If there are no keys, all packets are such.
    pub plaintext: Plaintext,
    /// When the keys were last changed for the whole cluster, in milliseconds since 1970; 0: never. The latest change
    /// holds for all members.
    pub changed: u64,
    /// This node's configuration has changed the keys since. Then the node does not send its keys to others, because an
    /// old key may have leaked.
    pub is_private: bool,
}

/// No key stays in memory that is not used any more.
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

/// In the place of a generation: the key belongs to a pair of runs. No packet has this generation.
const OF_PAIR: u8 = 15;

/// Makes the key of a pair from the session key of the sender.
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

/// A keyring, ready for use.
pub(super) struct Ring {
    pub from: Keyring,
    /// The checksum after the label.
    pub checksum: crc32fast::Hasher,
    /// Our session key, and the id of the key that it is derived from. `None`: packets are sent in clear.
    pub own: Option<(u64, [u8; 32])>,
    /// The key id in the header of most packets, and the number of that key in [`SessionKey::of`]. `None` if packets are
    /// not sealed, or if two keys have that id.
    pub usual: Option<(u16, u64)>,
    pub keys: KeyVec<Key>,
    /// Keys for AES. There are two sets, because one thread seals while another one opens.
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
        bound: &Bound,
        frames: &[u8],
        tag: &[u8; TAG],
    ) -> Result<SessionKey, Reject> {
        match () {
            () if !self.from.opens_plaintext() => Err(Reject::Mode),
            () if head.key_id != 0 => Err(Reject::Key),
            () if bound.checksum(&self.checksum, head, frames) != *tag => Err(Reject::Checksum),
            () => Ok(SessionKey { of: 0, key: [0; 32] }),
        }
    }

    /// The session keys that the sender of a packet can have: nearly always one.
    pub(super) fn session_keys(&self, head: &Header) -> impl Iterator<Item = [u8; 32]> {
        self.keys.iter().filter(|key| key.id as u16 == head.key_id).map(|key| key.session(head.run, head.generation))
    }

    #[allow(clippy::too_many_arguments)] // What is known of one packet.
    pub(super) fn decrypt(
        &self,
        (sessions, known): (&mut Sessions, Option<u32>),
        (now, from): (Instant, SocketAddr),
        head: &Header,
        bound: &Bound,
        frames: &mut [u8],
        tag: &[u8; TAG],
        mut pair: Option<PairKey<'_>>,
    ) -> Result<SessionKey, Reject> {
        if head.generation == OF_PAIR {
            return Err(Reject::Flags);
        }
        let mut verdict = if self.keys.is_empty() { Reject::Mode } else { Reject::Key };
        // Two keys of a ring have the same id in one of 65,536 rings. Then both are tried.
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
            if bound.decrypt(&self.opening, &session_key, head, frames, tag) {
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
