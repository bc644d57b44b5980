//! The packet envelope: encrypts frames, and proves that a packet belongs to this cluster, is meant for this run, and
//! is not a replay.
//!
//! ```text
//! offset  size  field      content (integers are little-endian)
//!      0     1  version    2; a packet with another one is refused unread
//!      1     1  flags      bit 0 TO_STRANGER, bit 1 PLAIN, bit 2 HANDSHAKE, bit 3 MORE; bits 4 to 7: generation
//!      2     2  key id     HKDF-Expand(prk, "key id" ‖ suite, 8), its first two bytes; 0 with PLAIN
//!      4     8  run id     of the sender, never 0
//!     12     6  counter    from 1, one up for each packet of the sender's lane (datagrams; stream records)
//!     18     n  frames     ChaCha20 ciphertext; in clear with PLAIN. With HANDSHAKE a `handshake` follows them
//!   18+n    16  tag        Poly1305; with PLAIN the CRC-32 in 4 bytes, then 12 zero bytes
//!   34+n    48  introduces only if `more` says so: the sender's public key, and a tag. See `pairs`
//!    end     1  more       with MORE only: bit 0 PAIR, bit 1 INTRODUCES, bit 2 AES; others are refused
//!
//! suite            1: ChaCha20-Poly1305 with HKDF-SHA256
//! prk              HKDF-Extract(salt = "bruit" ‖ label, ikm = key)                                    RFC 5869 §2.2
//! session key      HKDF-Expand(prk, "session" ‖ suite ‖ generation (1 byte each) ‖ run id, 32)        RFC 5869 §2.3
//! nonce            lane (0 datagram, 1 record) ‖ 3 zero bytes ‖ counter (8 bytes)                     RFC 8439 §2.3
//! associated data  header (18 bytes, `more` in the upper half of the first one) ‖ run id of the receiver
//!                  (8 bytes; 0 with TO_STRANGER)                                                      RFC 8439 §2.8
//! with AES         AES-256-GCM under HMAC-SHA256(session key, "aes" ‖ lane ‖ counter / 2^16 (8 bytes));
//!                  the rest is the same
//! CRC-32           over label ‖ run id of the receiver ‖ lane ‖ header ‖ frames (IEEE 802.3, as in zlib)
//! ```
//!
//! Rationale:
//!
//! - **Each run has its own key.** Nonces must never repeat under one ChaCha20 key (RFC 8439 §4), and members that
//!   share a key cannot agree on a counter. A run id is random, so a key derived from it has a single sender, which can
//!   simply count. A restart is a new run: it starts at 1 under a new key, and needs nothing on disk.
//! - **The receiver's run id is authenticated but not sent.** A recorded packet therefore fails authentication at every
//!   other node, and at the same node after a restart. Within the same run, the replay window rejects it. The lane is
//!   authenticated too, so a datagram replayed over TCP fails. The label is part of the salt, where it costs no bytes.
//!   It also changes the key id, so most packets from another cluster are rejected before any key is derived.
//! - **TO_STRANGER.** A sender that does not know the receiver's run id cannot authenticate it, so such a packet can be
//!   replayed at will. It may therefore carry only HELLO (the engine enforces that), and it opens no session.
//! - **Two lanes.** Datagrams overtake streams that are waiting for a connection or a retransmission. With a single
//!   counter, a busy sender's records would fall out of the replay window, so each lane has its own counter and window.
//! - **A replay window** (`replay_window`) ensures that no packet is processed twice, while tolerating reordering.
//! - **An unknown run must answer a fresh challenge** before its frames are accepted (`sessions`). Otherwise recorded
//!   packets would look new once their sender's session was evicted. HELLO, COOKIE and JOIN carry the challenge and its
//!   answer. The first packets of any other unknown run are held until the answer arrives (`waiting_packets`).
//! - **Generation and suite** are inputs to the derivation. This version seals with generation 0 and opens every
//!   generation, so a later version may rekey at run time.
//! - **AES** is used between runs that exchange many packets, if both processors accelerate it (`aes`). Every node can
//!   open both ciphers, and the option `cipher` makes one seal with only one of them.
//! - **PAIR** marks a packet sealed with a key that only two runs have (`pairs`). A node with an identity accepts
//!   nothing else from a run that has one. Otherwise any holder of the cluster key could impersonate any member.
//! - **PLAIN** keeps the same length and code path, because saving bytes matters little without a key. The checksum
//!   guards against corruption, the label and run id against misdirected packets, and the window against duplicates.
//!   Nothing guards against an attacker.
//!
//! An unauthenticated packet costs this node at most a header parse, one key derivation out of its network's
//! `derive_rate` per second, and one Poly1305. If keys are configured and the key id is foreign, it costs only the
//! parse. Until its tag verifies, it takes no memory except one of the 32 slots for derived keys.
//!
//! This file seals and opens packets. `header` defines the header and the associated data, `keyring` the keys,
//! `key_changes` their rotation, `counters` the packet numbers, `sessions` the per-sender state, and `cookie` address
//! validation.

mod aes;
mod cookie;
mod counters;
mod evictions;
#[cfg(feature = "testing")]
mod fuzzing;
mod guard;
mod handshake;
mod header;
mod key_changes;
mod keyring;
mod pairs;
mod replay_window;
mod sessions;
mod waiting_packets;

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use ::ring::hmac;

use self::aes::{AES_MIN, Offers};
pub use self::cookie::{COOKIE, CookieJar};
use self::counters::Counters;
use self::handshake::HandshakeFields;
pub use self::handshake::{Handshake, KEYS_MAX, Replies};
use self::header::{AES, AssociatedData, Header, INTRODUCES, Lane, PAIR};
pub use self::key_changes::KEYS_TOPIC;
pub use self::keyring::Keyring;
use self::keyring::Ring;
use self::pairs::{INTRODUCTION, Pairs};
pub use self::pairs::{Met, run_key, run_of};
use self::sessions::{Challenges, Responder, SessionKey, period};
pub use self::sessions::{Sessions, network};
pub use self::waiting_packets::WaitingPacket;
use crate::config::{Cipher, Config, Plaintext};
use crate::id::RunId;
use crate::key_memory::{KeyBox, KeyMemory};
use crate::time::{Instant, Now};

/// The version of the envelope's layout. Frames have versions of their own.
pub const VERSION: u8 = 2;
/// Bytes before the frames.
pub const HEADER: usize = 18;
/// Bytes after the frames.
pub const TAG: usize = 16;
/// The number of bytes that an envelope adds to its frames. AES adds one more, and identities up to [`PAIR_MORE`].
pub const OVERHEAD: usize = HEADER + TAG;
/// The maximum extra overhead of a packet between two identities.
pub const PAIR_MORE: usize = INTRODUCTION + 1;
/// Largest sealed envelope. Only a stream carries one of this size.
pub const ENVELOPE_MAX: usize = 1 << 20;

const _: () = assert!(OVERHEAD <= 48, "the design allows an envelope 48 bytes");

/// The counter has 48 bits on the wire: 8.9 years at a million packets a second.
const COUNTER_END: u64 = 1 << 48;

/// `max_datagram`, less what this node's envelopes may need beyond [`OVERHEAD`].
pub fn datagram_max(config: &Config) -> usize {
    config.max_datagram
        - if config.identity.is_empty() { usize::from(config.cipher == Cipher::Aes256Gcm) } else { PAIR_MORE }
}

/// Limits on the resources that non-members can consume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of sessions for non-members, at least 1. The least recently used one is evicted.
    pub max_sessions: usize,
    /// The key derivations per second, per source network, for runs without a session. Further packets are rejected.
    pub derive_rate: usize,
}

/// An authenticated packet for this run that is not a replay.
#[derive(Debug, PartialEq, Eq)]
pub struct Opened<'a> {
    /// The sender. With keys, this is authentic as long as the key is secret.
    pub from: RunId,
    /// The packet is addressed to no run and may be a replay, so only a HELLO in it may be processed.
    pub stranger: bool,
    /// Empty while the sender has not answered its challenge. [`Sessions::next_held`] returns the frames once it has.
    pub frames: &'a [u8],
    /// The handshake to send back, on the next packet to the sender or in its own. Usually empty.
    pub reply: Handshake,
    /// The packet answers the challenge of the link on which it arrived.
    pub proves_link: bool,
    /// The cluster's keys, if they are newer than this node's.
    pub keyring: Option<Box<Keyring>>,
}

impl<'a> Opened<'a> {
    /// A packet from a known run, without a handshake.
    fn usual(from: RunId, frames: &'a [u8]) -> Opened<'a> {
        let reply = Handshake::default();
        Opened { from, stranger: false, frames, reply, proves_link: false, keyring: None }
    }
}

macro_rules! rejects {
    ($($variant:ident, $name:literal, $doc:literal;)*) => {
        /// Why a packet was rejected. The peer or the network is at fault, so the packet is counted by reason and never
        /// answered.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Reject { $(#[doc = $doc] $variant,)* }

        impl Reject {
            /// In the order of `self as usize`.
            pub const ALL: &'static [Reject] = &[$(Reject::$variant),*];

            pub const fn name(self) -> &'static str {
                match self { $(Reject::$variant => $name,)* }
            }

            pub const fn describe(self) -> &'static str {
                match self { $(Reject::$variant => $doc,)* }
            }
        }
    };
}

rejects! {
    Short, "short", "too short";
    Version, "version", "from another version of bruit, or another program";
    Flags, "flags", "unknown flag";
    Session, "session", "sender's run ID is 0";
    Loopback, "loopback", "sent by this node itself";
    Mode, "mode", "encrypted but this node has no key, or unencrypted but it has one";
    Key, "key", "encrypted with an unknown key, or for another cluster label";
    Replay, "replay", "replayed, or older than the replay window";
    DeriveLimit, "derive_limit", "from unknown senders on a network that exceeded derive_rate";
    Tag, "tag", "bad authentication tag: corrupt, forged, replayed from elsewhere, or for another run";
    Checksum, "checksum", "bad checksum: corrupt, or for another cluster or run";
}

/// Seals one node's packets, from any thread, and holds the keys that open its peers' packets.
pub struct Envelope {
    run: RunId,
    label: String,
    ring: KeyBox<Ring>,
    limits: Limits,
    counters: Counters,
    /// The counters at the start of the previous and the current period.
    past: [[AtomicU64; 2]; 2],
    period: AtomicU32,
    first_period: AtomicU32,
    /// The number of link challenges issued.
    links: AtomicU64,
    challenges: Challenges,
    /// By lane, the payload size below which AES may be used. 0 if this processor lacks AES instructions.
    aes_below: [usize; 2],
    aes_offers: Offers,
    is_aes_only: bool,
    /// The pairwise keys, if this node has an identity.
    pairs: Option<KeyBox<Pairs>>,
    /// Set under an authority.
    guard: Option<guard::Guard>,
}

impl Envelope {
    /// The first of `keys` seals, and all of them open. Without keys, packets are sent in plaintext with a checksum.
    /// `run` must be fresh and random, because it keeps nonces from repeating. `secret` is 32 random bytes, unique to
    /// this run.
    pub fn new(label: &str, keys: &[[u8; 32]], run: RunId, secret: [u8; 32], limits: Limits) -> Envelope {
        let hash = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &secret), b"bruit session table");
        let hash = hash.as_ref();
        let one = || AtomicU64::new(1);
        let ring =
            Keyring { keys: KeyMemory::copied(keys), plaintext: Plaintext::Refused, changed: 0, is_private: false };
        Envelope {
            run,
            label: label.into(),
            ring: KeyMemory::boxed(Ring::new(label, ring, run)),
            limits,
            counters: Counters::new(),
            past: [[one(), one()], [one(), one()]],
            period: AtomicU32::new(0),
            first_period: AtomicU32::new(u32::MAX),
            links: one(),
            challenges: Challenges { key: [le64(&hash[..8]), le64(&hash[8..16])] },
            aes_below: [0; 2],
            aes_offers: Offers::default(),
            is_aes_only: false,
            pairs: None,
            guard: None,
        }
    }

    /// Enables pairwise keys. The run id must be the one that [`run_key`] derives from this secret.
    pub fn begin_pairs(&mut self, secret: [u8; 32]) {
        let pairs = Pairs::new(secret);
        assert_eq!(run_of(&pairs.public), self.run, "the run id belongs to the secret");
        self.pairs = Some(KeyMemory::boxed(pairs));
    }

    /// Computes the shared secret with another run. This takes about 50 us, so call it without holding locks. Returns
    /// `None` if the pair is already known, the key does not match the run, or this node has no identity.
    pub fn agree(&self, run: RunId, public: &[u8; 32]) -> Option<Met> {
        self.pairs.as_ref().filter(|pairs| pairs.of(run).is_none())?.agree(run, public)
    }

    /// Starts sealing packets to that run with the pairwise key.
    pub fn meet(&mut self, met: &Met) {
        if let (Some(pairs), Some((_, session))) = (&mut self.pairs, &self.ring.own) {
            pairs.add(met, session);
        }
    }

    /// Offers and accepts AES, because this processor accelerates it. The extra byte never makes a datagram exceed
    /// `datagram_max`.
    pub fn use_aes(&mut self, datagram_max: usize) {
        self.aes_below = [datagram_max - OVERHEAD, ENVELOPE_MAX - OVERHEAD];
    }

    /// Applies the option `cipher`. Outboxes must then use [`datagram_max`].
    pub fn select_cipher(&mut self, config: &Config, is_aes_fast: bool) {
        self.is_aes_only = config.cipher == Cipher::Aes256Gcm;
        if is_aes_fast && config.cipher != Cipher::ChaCha20Poly1305 {
            self.use_aes(config.max_datagram);
        }
    }

    /// The cipher of large packets to that run, or `None` for plaintext.
    pub fn cipher_for(&self, run: RunId) -> Option<Cipher> {
        let is_aes = self.is_aes_only || self.suits_aes(Lane::Record, AES_MIN) && self.aes_offers.has(run);
        self.is_encrypting().then_some(if is_aes { Cipher::Aes256Gcm } else { Cipher::ChaCha20Poly1305 })
    }

    pub fn is_encrypting(&self) -> bool {
        self.ring.own.is_some()
    }

    pub fn keyring(&self) -> &Keyring {
        &self.ring.from
    }

    /// The ids by which members refer to the keys, in keyring order.
    pub fn key_ids(&self) -> impl Iterator<Item = u64> {
        self.ring.keys.iter().map(|key| key.id)
    }

    /// The index in the keyring of the key that an unopened packet names.
    pub fn key_of(&self, packet: &[u8]) -> Option<usize> {
        self.key_ids().position(|id| packet.get(2..4) == Some(&id.to_le_bytes()[..2]))
    }

    /// Replaces the keys. The replay windows are kept.
    pub fn set_keyring(&mut self, ring: Keyring) {
        *self.ring = Ring::new(&self.label, ring, self.run);
        if let (Some(pairs), Some((_, session))) = (&mut self.pairs, &self.ring.own) {
            pairs.rekey(session);
        }
    }

    /// Creates the table that [`open`](Envelope::open) works on. There is one per envelope, owned by the thread that
    /// reads the socket.
    pub fn sessions(&self) -> Sessions {
        Sessions::new(self.limits, self.challenges)
    }

    /// Call this in each turn before sealing. After a jump of the wall clock, as seen by a restored VM snapshot, it
    /// skips to packet numbers that no other copy has used. `random` must come from the OS.
    #[inline]
    pub fn follow_clock(&self, now: Now, random: impl FnOnce() -> u64) {
        self.counters.follow_clock(now, random);
    }

    /// Seals a datagram in place. `buf` holds [`HEADER`] reserved bytes followed by the frames, and grows by [`TAG`].
    /// `to` is the receiver's run, or `None` if it is not known yet.
    ///
    /// After 2^48 packets, `buf` comes back empty: the run stops sending rather than reuse a nonce.
    ///
    /// # Panics
    /// If `buf` is shorter than [`HEADER`].
    pub fn seal(&self, to: Option<RunId>, buf: &mut Vec<u8>) {
        self.seal_in(Lane::Datagram, to, None, buf);
    }

    /// Seals a stream record. Records to one receiver should leave in the order in which they were sealed.
    pub fn seal_record(&self, to: Option<RunId>, buf: &mut Vec<u8>) {
        self.seal_in(Lane::Record, to, None, buf);
    }

    /// [`Envelope::seal`] with a handshake after the frames.
    pub fn seal_with(&self, handshake: Handshake, to: Option<RunId>, buf: &mut Vec<u8>) {
        self.add(Lane::Datagram, handshake, to, buf);
    }

    /// [`Envelope::seal_record`] with a handshake after the frames.
    #[inline]
    pub fn seal_record_with(&self, handshake: Handshake, to: Option<RunId>, buf: &mut Vec<u8>) {
        self.add(Lane::Record, handshake, to, buf);
    }

    /// The handshake to send with a HELLO. The reply echoes its challenge, so the reply's frames are accepted
    /// immediately.
    pub fn hello(&self, now: Instant) -> Handshake {
        Handshake::new(self.challenges.number(&Responder::Anybody, period(now)), 0)
    }

    /// A challenge for the other end of a new link.
    pub fn link_challenge(&self) -> u64 {
        let number = self.links.fetch_add(1, Ordering::Relaxed);
        self.challenges.number(&Responder::Link(number), 0)
    }

    fn add(&self, lane: Lane, handshake: Handshake, to: Option<RunId>, buf: &mut Vec<u8>) {
        if handshake.is_empty() {
            return self.seal_in(lane, to, None, buf);
        }
        let age = self.period.load(Ordering::Relaxed).checked_sub(self.first_period.load(Ordering::Relaxed));
        let is_young = handshake.answer != 0 && age.is_some_and(|periods| periods <= 1);
        let since = if is_young { handshake::YOUNG } else { self.past[0][lane as usize].load(Ordering::Relaxed) };
        let Keyring { keys, changed, .. } = &self.ring.from;
        let keys = if handshake.sends_keys && to.and_then(|to| self.role_of(to)).is_some() { &keys[..] } else { &[] };
        let offers_aes = handshake.offers_aes || lane == Lane::Record && self.suits_aes(lane, AES_MIN);
        handshake.write(since, *changed, keys, offers_aes, to.is_none(), buf);
        self.seal_in(lane, to, Some(handshake), buf);
    }

    /// Whether AES is faster here for a packet with that many bytes of frames.
    #[inline]
    fn suits_aes(&self, lane: Lane, len: usize) -> bool {
        (AES_MIN..self.aes_below[lane as usize]).contains(&len)
    }

    /// Whether to offer AES to the sender of a valid packet.
    #[inline]
    fn offers_aes(&self, head: &Header, len: usize) -> bool {
        self.suits_aes(head.lane, len) && head.more & AES == 0 && !head.plain && self.aes_offers.is_due()
    }

    // Inlined, to specialize the common case of a packet without a handshake.
    #[inline(always)]
    fn seal_in(&self, lane: Lane, to: Option<RunId>, handshake: Option<Handshake>, buf: &mut Vec<u8>) {
        let counter = self.counters.take(lane);
        if counter >= COUNTER_END {
            buf.clear();
            return;
        }
        let other = handshake.filter(|h| h.under != 0).and_then(|h| self.ring.other(h.under, self.run));
        let own = other.as_ref().or(self.ring.own.as_ref());
        let (key_id, plain) = own.map_or((0, true), |(id, _)| (*id as u16, false));
        let (stranger, handshake, generation) = (to.is_none(), handshake.is_some(), 0);
        let is_offered = || self.suits_aes(lane, buf.len() - HEADER) && to.is_some_and(|to| self.aes_offers.has(to));
        let by_aes = !plain && (self.is_aes_only || is_offered());
        let (mut more, mut pair_key) = (if by_aes { AES } else { 0 }, None);
        if let (Some(pairs), Some(to), Some((_, session))) = (&self.pairs, to, own)
            && let Some(pair) = pairs.of(to)
        {
            more |= if pair.introduces() { PAIR | INTRODUCES } else { PAIR };
            pair_key = Some(if other.is_some() { pair.key(session) } else { pair.seal });
        }
        let head = Header { lane, stranger, plain, handshake, generation, more, key_id, run: self.run, counter };
        let (header, frames) = buf.split_first_chunk_mut().expect("room for the header");
        *header = head.bytes();
        let associated = AssociatedData::new(header, more, to);
        let tag = match own {
            None => associated.checksum(&self.ring.checksum, &head, frames),
            Some((_, own)) => associated.encrypt(&self.ring.sealing, pair_key.as_ref().unwrap_or(own), &head, frames),
        };
        buf.extend_from_slice(&tag);
        if let (Some(pairs), Some((_, session)), true) = (&self.pairs, own, more & INTRODUCES != 0) {
            buf.extend_from_slice(&pairs.public);
            buf.extend_from_slice(&pairs::tag(session, &associated, &pairs.public));
        }
        if more != 0 {
            buf.push(more);
        }
    }

    /// Verifies and decrypts a datagram in place. On error, the contents of `bytes` are unspecified, and `sessions` is
    /// unchanged except for the spent derivation.
    #[inline]
    pub fn open<'a>(
        &self,
        sessions: &mut Sessions,
        now: Instant,
        from: SocketAddr,
        bytes: &'a mut [u8],
    ) -> Result<Opened<'a>, Reject> {
        self.open_in(Lane::Datagram, sessions, now, (from, 0), bytes)
    }

    /// Opens a stream record. `link_challenge` is the challenge of the link on which it arrived, or 0.
    #[inline]
    pub fn open_record<'a>(
        &self,
        sessions: &mut Sessions,
        now: Instant,
        (from, link_challenge): (SocketAddr, u64),
        bytes: &'a mut [u8],
    ) -> Result<Opened<'a>, Reject> {
        self.open_in(Lane::Record, sessions, now, (from, link_challenge), bytes)
    }

    fn open_in<'a>(
        &self,
        lane: Lane,
        sessions: &mut Sessions,
        now: Instant,
        (from, link_challenge): (SocketAddr, u64),
        bytes: &'a mut [u8],
    ) -> Result<Opened<'a>, Reject> {
        self.note_period(now);
        let head = Header::read(lane, bytes)?;
        if head.run == self.run {
            return Err(Reject::Loopback);
        }
        let (bytes, rest) = bytes.split_at_mut(bytes.len() - head.rest());
        let (header, sealed) = bytes.split_first_chunk_mut().ok_or(Reject::Short)?;
        let (frames, tag) = sealed.split_last_chunk_mut().ok_or(Reject::Short)?;
        let associated = AssociatedData::new(header, head.more, (!head.stranger).then_some(self.run));
        let known = sessions.find(head.run);
        if self.pairs.is_some() || head.more & PAIR != 0 {
            return self.open_between_identities(
                sessions,
                (now, from, link_challenge),
                known,
                head,
                &associated,
                frames,
                tag,
                rest,
            );
        }
        if known.is_some_and(|slot| sessions.has_seen(slot, &head)) {
            return Err(Reject::Replay);
        }
        let usual = self.ring.usual.filter(|(id, _)| *id == head.key_id && head.is_usual());
        if let (Some(slot), Some((_, of))) = (known, usual)
            && let Some(session_key) = sessions.usual_key(slot, of)
        {
            if !associated.decrypt(&self.ring.opening, session_key, &head, frames, tag) {
                return Err(Reject::Tag);
            }
            if sessions.accept_usual(slot, &head, of) {
                let mut opened = Opened::usual(head.run, frames);
                opened.reply.offers_aes = self.offers_aes(&head, frames.len());
                return Ok(opened);
            }
            let key = SessionKey { of, key: *sessions.usual_key(slot, of).expect("it was there a moment ago") };
            return Ok(self.admit(sessions, now, (from, link_challenge), known, head, key, frames));
        }
        let key = match head.plain {
            true => self.ring.check(&head, &associated, frames, tag)?,
            false => self.ring.decrypt((sessions, known), (now, from), &head, &associated, frames, tag, None)?,
        };
        let is_usual = !head.handshake && !head.stranger && self.ring.is_own(&key);
        if is_usual && known.is_some_and(|slot| sessions.accept_usual(slot, &head, key.of)) {
            return Ok(Opened::usual(head.run, frames));
        }
        if !head.handshake {
            return Ok(self.admit(sessions, now, (from, link_challenge), known, head, key, frames));
        }
        Handshake::split(frames).ok_or(Reject::Tag)?;
        Ok(self.admit(sessions, now, (from, link_challenge), known, head, key, frames))
    }

    /// Opens a packet on a node with an identity. From a run that also has one, only packets under the pairwise key are
    /// accepted.
    #[inline(never)]
    #[allow(clippy::too_many_arguments)] // What is known of one packet.
    fn open_between_identities<'a>(
        &self,
        sessions: &mut Sessions,
        (now, from, link_challenge): (Instant, SocketAddr, u64),
        known: Option<u32>,
        head: Header,
        associated: &AssociatedData,
        frames: &'a mut [u8],
        tag: &[u8; TAG],
        rest: &[u8],
    ) -> Result<Opened<'a>, Reject> {
        let is_pair = head.more & PAIR != 0;
        // Any holder of the cluster key can seal packets in a run's name. Those must not advance its windows.
        let is_of_pair = known.is_some_and(|slot| sessions.is_of_pair(slot));
        if is_of_pair == is_pair && known.is_some_and(|slot| sessions.has_seen(slot, &head)) {
            return Err(Reject::Replay);
        }
        if head.plain {
            let key = self.ring.check(&head, associated, frames, tag)?;
            if head.handshake {
                Handshake::split(frames).ok_or(Reject::Tag)?;
            }
            return Ok(self.admit(sessions, now, (from, link_challenge), known, head, key, frames));
        }
        let mut met = None;
        let mut pair_key = |session: &[u8; 32]| self.pair_key(&head, associated, rest, session, &mut met);
        let pair: Option<keyring::PairKey<'_>> = if is_pair { Some(&mut pair_key) } else { None };
        let key = self.ring.decrypt((sessions, known), (now, from), &head, associated, frames, tag, pair)?;
        let pair = self.pairs.as_ref().and_then(|pairs| pairs.of(head.run));
        if is_pair {
            // The packet's own tag does not cover the introduction, and a cached key bypassed its check.
            if head.more & INTRODUCES != 0 && met.is_none() {
                let is_right = |session| pairs::introduced(&session, associated, rest).is_some();
                if !self.ring.session_keys(&head).any(is_right) {
                    return Err(Reject::Key);
                }
            }
            pair.into_iter().for_each(|pair| pair.note_heard());
            if let Some(met) = met {
                sessions.held.forget(met.run);
                sessions.met.push(met);
            }
        } else if !head.stranger && (is_of_pair || pair.is_some()) {
            // An honest sender does not know our public key yet, so the reply introduces this run.
            sessions.unproven += 1;
            let reply = Handshake { introduces: true, ..Handshake::default() };
            return Ok(Opened { reply, ..Opened::usual(head.run, &[]) });
        }
        if head.handshake {
            Handshake::split(frames).ok_or(Reject::Tag)?;
        }
        Ok(self.admit(sessions, now, (from, link_challenge), known, head, key, frames))
    }

    /// The pairwise key for a received packet. `session` is the sender's session key, and `rest` the bytes after the
    /// tag.
    fn pair_key(
        &self,
        head: &Header,
        associated: &AssociatedData,
        rest: &[u8],
        session: &[u8; 32],
        found: &mut Option<Met>,
    ) -> Result<[u8; 32], Reject> {
        let pairs = self.pairs.as_ref().ok_or(Reject::Key)?;
        if let Some(pair) = pairs.of(head.run) {
            return Ok(pair.key(session));
        }
        let public = pairs::introduced(session, associated, rest).filter(|_| head.more & INTRODUCES != 0);
        let met = public.and_then(|public| pairs.agree(head.run, public)).ok_or(Reject::Key)?;
        let key = met.key(session);
        *found = Some(met);
        Ok(key)
    }

    /// Decides whether to accept an authenticated packet, and which handshake to send back.
    #[inline(never)]
    #[allow(clippy::too_many_arguments)] // What is known of one packet.
    fn admit<'a>(
        &self,
        sessions: &mut Sessions,
        now: Instant,
        (from, link_challenge): (SocketAddr, u64),
        known: Option<u32>,
        head: Header,
        key: SessionKey,
        frames: &'a [u8],
    ) -> Opened<'a> {
        let lane = head.lane;
        let (mut frames, mut fields) = (frames, HandshakeFields::default());
        if head.handshake {
            let len;
            (len, fields) = Handshake::split(frames).expect("the caller has checked it");
            frames = &frames[..len];
        }
        let proves_link = !head.stranger && link_challenge != 0 && fields.answer == link_challenge;
        let counts = !head.stranger && sessions.accept(now, known, &head, key, &fields, proves_link);
        let mut reply = Handshake::new(0, fields.challenge);
        if !counts {
            reply.challenge = sessions.challenge(now, head.run);
        }
        reply.offers_aes = counts && self.offers_aes(&head, frames.len());
        if fields.offers_aes && !head.stranger {
            self.aes_offers.note(head.run);
        }
        let mut keyring = None;
        if !head.plain && (head.handshake || !self.ring.is_own(&key)) {
            keyring = self.compare_keys(&head, &key, &fields, counts, &mut reply);
        }
        if self.guard.is_some() && head.more & PAIR == 0 {
            (frames, keyring) = (guard::greeting(frames, !counts), None);
        }
        if frames.is_empty() && self.role_of(head.run).is_none() {
            // The peer would get no keys, and request them again forever.
            (reply.sends_keys, reply.requests_keys) = (false, false);
        }
        if !counts && !head.stranger {
            sessions.held.hold(WaitingPacket {
                run: head.run,
                from,
                frames: frames.into(),
                lane,
                counter: head.counter,
            });
            frames = &[];
        }
        Opened { from: head.run, stranger: head.stranger, frames, reply, proves_link, keyring }
    }

    /// Reconciles keyrings. A member that was offline during a key rotation seals with an old key and may have no
    /// other, so the reply uses that key and carries the new ones. Returns the packet's keys if they are newer than
    /// ours.
    fn compare_keys(
        &self,
        head: &Header,
        key: &SessionKey,
        fields: &HandshakeFields<'_>,
        counts: bool,
        reply: &mut Handshake,
    ) -> Option<Box<Keyring>> {
        let ours = &self.ring.from;
        let is_own = self.ring.is_own(key);
        let is_behind = if head.handshake { fields.changed < ours.changed } else { ours.changed > 0 };
        let is_behind = is_behind && !ours.is_private;
        reply.sends_keys = counts && is_behind;
        if !is_own && is_behind {
            reply.under = key.of;
        }
        let is_ahead = counts && fields.changed > ours.changed;
        reply.requests_keys = is_ahead && fields.keys.is_empty();
        let (keys, plaintext) = (fields.keys, ours.plaintext);
        let ring = || Keyring { keys: KeyMemory::copied(keys), plaintext, changed: fields.changed, is_private: false };
        (is_ahead && !keys.is_empty()).then(|| Box::new(ring()))
    }

    /// Snapshots the counters once per period.
    fn note_period(&self, now: Instant) {
        let now = period(now);
        if self.period.load(Ordering::Relaxed) == now {
            return;
        }
        self.period.store(now, Ordering::Relaxed);
        self.first_period.fetch_min(now, Ordering::Relaxed);
        for lane in [Lane::Datagram as usize, Lane::Record as usize] {
            self.past[0][lane].store(self.past[1][lane].load(Ordering::Relaxed), Ordering::Relaxed);
            self.past[1][lane].store(self.counters.next(lane), Ordering::Relaxed);
        }
    }
}

/// The claimed sender of an unopened packet. It is not authenticated.
pub fn sender_of(packet: &[u8]) -> Option<RunId> {
    packet.get(4..12).and_then(|run| RunId::new(le64(run)))
}

/// At most 8 bytes.
fn le64(bytes: &[u8]) -> u64 {
    let mut word = [0; 8];
    word[..bytes.len()].copy_from_slice(bytes);
    u64::from_le_bytes(word)
}

#[cfg(test)]
mod tests;
