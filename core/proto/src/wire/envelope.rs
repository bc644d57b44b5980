//! The envelope: it shows that bytes from a socket are a packet of this cluster, meant for this run, and not received
//! before.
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
//! associated data  header (18 bytes, `more` in the upper half of the first one) ‖ run id of the receiver (8 bytes; 0 with
//!                  TO_STRANGER)                                                                       RFC 8439 §2.8
//! with AES         AES-256-GCM under HMAC-SHA256(session key, "aes" ‖ lane ‖ counter / 2^16 (8 bytes)); the rest is the same
//! CRC-32           over label ‖ run id of the receiver ‖ lane ‖ header ‖ frames (IEEE 802.3, as in zlib)
//! ```
//!
//! The reasons:
//!
//! - **Each run has a key of its own.** Nonces of one ChaCha20 key must never repeat (RFC 8439 §4), and members that
//!   share a key cannot agree on a counter. A run id is random, so a key derived from it has a single user, which can
//!   simply count. A restart is another run: it begins again at 1 under another key, and needs nothing on disk.
//! - **The receiver's run id is authenticated, and not sent.** So a recorded packet fails its tag at every other node,
//!   and at the same node after a restart. At the same run the replay window refuses it. The lane is authenticated as
//!   well: a datagram that somebody delivers by TCP fails its tag. The label is part of the salt, where it costs no
//!   byte. It also changes the key id, so most packets of another cluster are refused before any key is derived.
//! - **TO_STRANGER.** A sender that does not know the receiver's run id yet cannot authenticate it. Such a packet can
//!   be replayed at will. So it may carry only HELLO (the engine enforces that), and it opens no session here.
//! - **Two lanes.** Streams wait for connections and retransmissions, and datagrams pass them meanwhile. With a single
//!   counter the records of a busy sender would fall out of the window. So each lane has its own counter and its own
//!   window.
//! - **A replay window** (`replay_window`) remembers what was received. So no packet is acted on twice, and a changed
//!   order does no harm.
//! - **An unknown run must answer a fresh challenge** before its frames count (`sessions`). Otherwise recorded packets
//!   would count as new once their sender's session was dropped. HELLO, COOKIE and JOIN carry the challenge and its
//!   answer. The first packet of any other unknown run waits for the answer (`waiting_packets`).
//! - **Generation and suite** are part of the derivation. This version seals with generation 0 and opens every
//!   generation, so a later version may change its key while it runs.
//! - **AES** is for runs that exchange many packets, if both processors have instructions for it (`aes`). Every node opens
//!   both ciphers.
//! - **PAIR** says that the packet is sealed with a key that only two runs have (`pairs`). A node with an identity
//!   accepts nothing else from a run that has one. Otherwise everybody with the cluster's key could speak as any member.
//! - **PLAIN** has the same length and the same code path, because without a key nobody counts bytes. A checksum
//!   protects against accidents, the label and the run id against packets that reach the wrong node, and the window
//!   against duplicates. Nothing protects against an attacker.
//!
//! What a stranger can cost this node: reading a header (and no more if keys are configured and the key id is foreign),
//! one key derivation out of the `derive_rate` per second that its network has, and one Poly1305. Before its
//! tag is valid it costs no memory but one of 32 places for derived keys.
//!
//! This file seals and opens packets. `header` has the header and the tag's input, `keyring` the keys, `key_changes`
//! how they change, `counters` the numbers of packets, `sessions` the known senders, and `cookie` the cookies.

mod aes;
mod cookie;
mod counters;
#[cfg(feature = "testing")]
mod fuzzing;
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
use self::header::{AES, Bound, Header, INTRODUCES, Lane, PAIR};
pub use self::key_changes::KEYS_TOPIC;
pub use self::keyring::Keyring;
use self::keyring::Ring;
use self::pairs::{INTRODUCTION, Pairs};
pub use self::pairs::{Met, run_key, run_of};
use self::sessions::{Challenges, Responder, SessionKey, period};
pub use self::sessions::{Sessions, network};
pub use self::waiting_packets::WaitingPacket;
use crate::config::Plaintext;
use crate::id::RunId;
use crate::key_memory::{KeyBox, KeyMemory};
use crate::time::{Instant, Now};

/// The version of the envelope's layout. Frames have versions of their own.
pub const VERSION: u8 = 2;
/// Bytes before the frames.
pub const HEADER: usize = 18;
/// Bytes after the frames.
pub const TAG: usize = 16;
/// How many bytes an envelope adds to its frames. With AES it is one more, and between identities up to [`PAIR_MORE`].
pub const OVERHEAD: usize = HEADER + TAG;
/// How many more bytes a packet between two identities may have.
pub const PAIR_MORE: usize = INTRODUCTION + 1;
/// Largest sealed envelope. Only a stream carries one of this size.
pub const ENVELOPE_MAX: usize = 1 << 20;

const _: () = assert!(OVERHEAD <= 48, "the design allows an envelope 48 bytes");

/// The counter has 48 bits on the wire: 8.9 years at a million packets a second.
const COUNTER_END: u64 = 1 << 48;

/// What strangers may cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// How many sessions runs may have that are not members. If there is no room, the least recently used one is
    /// dropped. At least 1.
    pub max_sessions: usize,
    /// How many session keys are derived per second for runs without a session, for each network that they call from.
    /// Further packets are refused.
    pub derive_rate: usize,
}

/// A packet of this cluster that is for this run and was not received before.
#[derive(Debug, PartialEq, Eq)]
pub struct Opened<'a> {
    /// The sender. With keys this is as certain as the key is secret.
    pub from: RunId,
    /// The packet is addressed to no run, and may be a replay: only a HELLO in it may be acted on.
    pub stranger: bool,
    /// Empty while the sender has yet to answer a challenge. [`Sessions::next_held`] gives the frames when it has.
    pub frames: &'a [u8],
    /// The handshake for the sender: it goes with the next packet to it, or in one of its own. Most often it is empty.
    pub reply: Handshake,
    /// The packet answers the challenge of the link on which it arrived.
    pub proves_link: bool,
    /// The cluster's keys, if they are newer than this node's.
    pub keyring: Option<Box<Keyring>>,
}

impl<'a> Opened<'a> {
    /// A packet without a handshake, of a run that is known.
    fn usual(from: RunId, frames: &'a [u8]) -> Opened<'a> {
        let reply = Handshake::default();
        Opened { from, stranger: false, frames, reply, proves_link: false, keyring: None }
    }
}

macro_rules! rejects {
    ($($variant:ident, $name:literal, $doc:literal;)*) => {
        /// Why a packet was refused. The fault is the peer's or the network's: the packet is counted by reason, and
        /// never answered.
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

/// Seals the packets of one node, for all of its threads, and has the keys that open the packets of others.
pub struct Envelope {
    run: RunId,
    label: String,
    ring: KeyBox<Ring>,
    limits: Limits,
    counters: Counters,
    /// The counters at the beginning of the last period, and of the present one.
    past: [[AtomicU64; 2]; 2],
    period: AtomicU32,
    /// How many links were given a challenge.
    links: AtomicU64,
    challenges: Challenges,
    /// By lane: packets with fewer bytes of frames may be sealed with AES. 0: this processor has no instructions for it.
    aes_below: [usize; 2],
    aes_offers: Offers,
    /// The keys of pairs, if this node has an identity.
    pairs: Option<KeyBox<Pairs>>,
}

impl Envelope {
    /// `keys`: the first one seals, and all open. Without any, packets are sent in clear with a checksum. `run` must be
    /// random and new, because it keeps nonces from repeating. `secret`: 32 random bytes, for this run alone.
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
            links: one(),
            challenges: Challenges { key: [le64(&hash[..8]), le64(&hash[8..16])] },
            aes_below: [0; 2],
            aes_offers: Offers::default(),
            pairs: None,
        }
    }

    /// This node has an identity. The run id must be that of [`run_key`] for this secret.
    pub fn begin_pairs(&mut self, secret: [u8; 32]) {
        let pairs = Pairs::new(secret);
        assert_eq!(run_of(&pairs.public), self.run, "the run id belongs to the secret");
        self.pairs = Some(KeyMemory::boxed(pairs));
    }

    /// What this run shares with another one whose public key is known. It takes some 50 us, so call it without locks.
    /// `None` if nothing is to be done: the pair is known, the key is not that of the run, or this node has no identity.
    pub fn agree(&self, run: RunId, public: &[u8; 32]) -> Option<Met> {
        self.pairs.as_ref().filter(|pairs| pairs.of(run).is_none())?.agree(run, public)
    }

    /// From now on packets to that run are sealed for the pair.
    pub fn meet(&mut self, met: &Met, is_listed: bool) {
        if let (Some(pairs), Some((_, session))) = (&mut self.pairs, &self.ring.own) {
            pairs.add(met, session, is_listed);
        }
    }

    /// Pairs with listed members stay. Of the others the last ones stay.
    pub fn set_listed(&mut self, run: RunId, is_listed: bool) {
        self.pairs.iter_mut().for_each(|pairs| pairs.list(run, is_listed));
    }

    /// This machine's processor has instructions for AES, so this node offers it, and follows the offers of others. The
    /// further byte of such a packet never makes a datagram larger than `datagram_max`.
    pub fn use_aes(&mut self, datagram_max: usize) {
        self.aes_below = [datagram_max - OVERHEAD, ENVELOPE_MAX - OVERHEAD];
    }

    pub fn keyring(&self) -> &Keyring {
        &self.ring.from
    }

    /// Numbers by which members can refer to the keys, in the order of the keyring.
    pub fn key_ids(&self) -> impl Iterator<Item = u64> {
        self.ring.keys.iter().map(|key| key.id)
    }

    /// Uses other keys from now on. The replay windows stay.
    pub fn set_keyring(&mut self, ring: Keyring) {
        *self.ring = Ring::new(&self.label, ring, self.run);
        if let (Some(pairs), Some((_, session))) = (&mut self.pairs, &self.ring.own) {
            pairs.rekey(session);
        }
    }

    /// The table that [`open`](Envelope::open) works on. There is one for each envelope, and the thread that reads the
    /// socket owns it.
    pub fn sessions(&self) -> Sessions {
        Sessions::new(self.limits, self.challenges)
    }

    /// To be called before packets are sealed, in each turn. After a jump of the wall clock, which a restored copy of a machine
    /// sees, packets get numbers that no copy has used. `random`: a number from the system.
    #[inline]
    pub fn follow_clock(&self, now: Now, random: impl FnOnce() -> u64) {
        self.counters.follow_clock(now, random);
    }

    /// Seals a datagram in place. `buf` holds [`HEADER`] bytes of room, then the frames; it grows by [`TAG`]. `to` is
    /// the receiver's run, or `None` if it is not known yet.
    ///
    /// After 2^48 packets `buf` comes back empty: the run sends nothing more, so that it never uses a nonce twice.
    ///
    /// # Panics
    /// Where `buf` is shorter than [`HEADER`].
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
    pub fn seal_record_with(&self, handshake: Handshake, to: Option<RunId>, buf: &mut Vec<u8>) {
        self.add(Lane::Record, handshake, to, buf);
    }

    /// The handshake that goes with a HELLO. The answer repeats its challenge, so the answer's frames count at once.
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
        let since = self.past[0][lane as usize].load(Ordering::Relaxed);
        let Keyring { keys, changed, .. } = &self.ring.from;
        let offers_aes = handshake.offers_aes || lane == Lane::Record && self.suits_aes(lane, AES_MIN);
        handshake.write(since, *changed, keys, offers_aes, to.is_none(), buf);
        self.seal_in(lane, to, Some(handshake), buf);
    }

    /// Whether AES is faster here for a packet with that many bytes of frames.
    #[inline]
    fn suits_aes(&self, lane: Lane, len: usize) -> bool {
        (AES_MIN..self.aes_below[lane as usize]).contains(&len)
    }

    /// Whether the sender of a valid packet gets an offer of AES.
    #[inline]
    fn offers_aes(&self, head: &Header, len: usize) -> bool {
        self.suits_aes(head.lane, len) && head.more & AES == 0 && !head.plain && self.aes_offers.is_due()
    }

    // Inlined, so that the usual packet without a handshake has code of its own.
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
        let by_aes = self.suits_aes(lane, buf.len() - HEADER) && !plain && to.is_some_and(|to| self.aes_offers.has(to));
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
        let bound = Bound::new(header, more, to);
        let tag = match own {
            None => bound.checksum(&self.ring.checksum, &head, frames),
            Some((_, own)) => bound.encrypt(&self.ring.sealing, pair_key.as_ref().unwrap_or(own), &head, frames),
        };
        buf.extend_from_slice(&tag);
        if let (Some(pairs), Some((_, session)), true) = (&self.pairs, own, more & INTRODUCES != 0) {
            buf.extend_from_slice(&pairs.public);
            buf.extend_from_slice(&pairs::tag(session, &bound, &pairs.public));
        }
        if more != 0 {
            buf.push(more);
        }
    }

    /// Verifies and decrypts a datagram in place. After `Err` the content of `bytes` is useless, and `sessions` is
    /// unchanged, except for the derivation that was spent.
    pub fn open<'a>(
        &self,
        sessions: &mut Sessions,
        now: Instant,
        from: SocketAddr,
        bytes: &'a mut [u8],
    ) -> Result<Opened<'a>, Reject> {
        self.open_in(Lane::Datagram, sessions, now, (from, 0), bytes)
    }

    /// Opens a stream record. `link_challenge`: the challenge of the link on which it arrived, or 0.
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
        let bound = Bound::new(header, head.more, (!head.stranger).then_some(self.run));
        let known = sessions.find(head.run);
        if self.pairs.is_some() || head.more & PAIR != 0 {
            return self.open_between_identities(
                sessions,
                (now, from, link_challenge),
                known,
                head,
                &bound,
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
            if !bound.decrypt(&self.ring.opening, session_key, &head, frames, tag) {
                return Err(Reject::Tag);
            }
            if sessions.accept_usual(slot, &head, of) {
                let mut opened = Opened::usual(head.run, frames);
                opened.reply.offers_aes = self.offers_aes(&head, frames.len());
                return Ok(opened);
            }
            let key = SessionKey { of, key: *sessions.usual_key(slot, of).expect("it was there a moment ago") };
            return Ok(self.weigh(sessions, now, (from, link_challenge), known, head, key, frames));
        }
        let key = match head.plain {
            true => self.ring.check(&head, &bound, frames, tag)?,
            false => self.ring.decrypt((sessions, known), (now, from), &head, &bound, frames, tag, None)?,
        };
        let is_usual = !head.handshake && !head.stranger && self.ring.is_own(&key);
        if is_usual && known.is_some_and(|slot| sessions.accept_usual(slot, &head, key.of)) {
            return Ok(Opened::usual(head.run, frames));
        }
        if !head.handshake {
            return Ok(self.weigh(sessions, now, (from, link_challenge), known, head, key, frames));
        }
        Handshake::split(frames).ok_or(Reject::Tag)?;
        Ok(self.weigh(sessions, now, (from, link_challenge), known, head, key, frames))
    }

    /// This node has an identity. From a run that has one, too, only packets count that are sealed for the pair.
    #[inline(never)]
    #[allow(clippy::too_many_arguments)] // What is known of one packet.
    fn open_between_identities<'a>(
        &self,
        sessions: &mut Sessions,
        (now, from, link_challenge): (Instant, SocketAddr, u64),
        known: Option<u32>,
        head: Header,
        bound: &Bound,
        frames: &'a mut [u8],
        tag: &[u8; TAG],
        rest: &[u8],
    ) -> Result<Opened<'a>, Reject> {
        let is_pair = head.more & PAIR != 0;
        // Whoever has the cluster's key can seal packets in the name of a run. They must not move its windows.
        let is_of_pair = known.is_some_and(|slot| sessions.is_of_pair(slot));
        if is_of_pair == is_pair && known.is_some_and(|slot| sessions.has_seen(slot, &head)) {
            return Err(Reject::Replay);
        }
        if head.plain {
            let key = self.ring.check(&head, bound, frames, tag)?;
            if head.handshake {
                Handshake::split(frames).ok_or(Reject::Tag)?;
            }
            return Ok(self.weigh(sessions, now, (from, link_challenge), known, head, key, frames));
        }
        let mut met = None;
        let mut pair_key = |session: &[u8; 32]| self.pair_key(&head, bound, rest, session, &mut met);
        let pair: Option<keyring::PairKey<'_>> = if is_pair { Some(&mut pair_key) } else { None };
        let key = self.ring.decrypt((sessions, known), (now, from), &head, bound, frames, tag, pair)?;
        let pair = self.pairs.as_ref().and_then(|pairs| pairs.of(head.run));
        if is_pair {
            // The packet's own tag does not cover an introduction, and a key that was known did not need it.
            if head.more & INTRODUCES != 0 && met.is_none() {
                let is_right = |session| pairs::introduced(&session, bound, rest).is_some();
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
            // An honest sender does not know our public key yet. The answer introduces this run.
            sessions.unproven += 1;
            let reply = Handshake { introduces: true, ..Handshake::default() };
            return Ok(Opened { reply, ..Opened::usual(head.run, &[]) });
        }
        if head.handshake {
            Handshake::split(frames).ok_or(Reject::Tag)?;
        }
        Ok(self.weigh(sessions, now, (from, link_challenge), known, head, key, frames))
    }

    /// The key of a packet from a pair. `session`: the session key of the sender. `rest`: the bytes behind the tag.
    fn pair_key(
        &self,
        head: &Header,
        bound: &Bound,
        rest: &[u8],
        session: &[u8; 32],
        found: &mut Option<Met>,
    ) -> Result<[u8; 32], Reject> {
        let pairs = self.pairs.as_ref().ok_or(Reject::Key)?;
        if let Some(pair) = pairs.of(head.run) {
            return Ok(pair.key(session));
        }
        let public = pairs::introduced(session, bound, rest).filter(|_| head.more & INTRODUCES != 0);
        let met = public.and_then(|public| pairs.agree(head.run, public)).ok_or(Reject::Key)?;
        let key = met.key(session);
        *found = Some(met);
        Ok(key)
    }

    /// Decides whether a packet with a valid tag counts, and what its sender has to be answered.
    #[inline(never)]
    #[allow(clippy::too_many_arguments)] // What is known of one packet.
    fn weigh<'a>(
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

    /// A member that was away while the cluster changed its keys seals with an old one, and may have no other. The
    /// answer is sealed with that key, and carries the new ones. Returns the keys that the packet carries, if they are
    /// newer than ours.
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

    /// Remembers the counters of a short while ago.
    fn note_period(&self, now: Instant) {
        let now = period(now);
        if self.period.load(Ordering::Relaxed) == now {
            return;
        }
        self.period.store(now, Ordering::Relaxed);
        for lane in [Lane::Datagram as usize, Lane::Record as usize] {
            self.past[0][lane].store(self.past[1][lane].load(Ordering::Relaxed), Ordering::Relaxed);
            self.past[1][lane].store(self.counters.next(lane), Ordering::Relaxed);
        }
    }
}

/// The sender's run id in a packet that is not opened yet. Anybody may have written it.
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
