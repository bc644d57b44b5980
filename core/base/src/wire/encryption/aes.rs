//! AES-256-GCM, for packets between processors that accelerate it. With an expanded key it is about three times as fast
//! as ChaCha20-Poly1305.
//!
//! Expanding a key takes longer than sealing a small packet, and the result is 17 times the size of the key. Only runs
//! that exchange many packets therefore use AES, and a quiet node pays nothing. The receiver *offers* it in a
//! handshake: when a link opens, and after every [`OFFER_EVERY`] packets that AES would have opened faster. The sender
//! remembers the latest [`Offers`]. Versions without AES never offer it.

use core::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed};

use ring::aead::{AES_256_GCM, LessSafeKey, UnboundKey};
use ring::hmac;
use try_lock::TryLock;

use crate::id::RunId;
use crate::key_memory::{KeyMemory, KeyVec};

/// Smaller payloads, including probes, always use ChaCha20.
pub(super) const AES_MIN: usize = 128;

/// A prime, so that all of several alternating senders get an offer. The magnitude is not derived.
pub(super) const OFFER_EVERY: u32 = 251;

/// One key seals 2^16 packets of at most 2^20 bytes. TLS 1.3 allows 2^38.5 bytes (RFC 8446 §5.5).
pub(super) const PACKETS_PER_KEY: u64 = 1 << 16;

/// The number of cached offers and expanded keys. Not derived: twice the largest active view. A run whose offer was
/// evicted gets ChaCha20 until its next offer, and an evicted key is expanded again.
pub(super) const KEPT: usize = 32;

/// The runs that accept AES from this node, and the trigger for this node's own offers.
#[derive(Default)]
pub(super) struct Offers {
    runs: [AtomicU64; KEPT],
    next: AtomicUsize,
    /// The number of received packets that AES would have opened faster.
    slow: AtomicU32,
}

impl Offers {
    #[inline(never)]
    pub(super) fn has(&self, run: RunId) -> bool {
        self.runs.iter().any(|known| known.load(Relaxed) == run.get())
    }

    pub(super) fn note(&self, run: RunId) {
        if !self.has(run) {
            self.runs[self.next.fetch_add(1, Relaxed) % KEPT].store(run.get(), Relaxed);
        }
    }

    /// Counts a packet that AES would have opened faster. Returns whether to send an offer.
    pub(super) fn is_due(&self) -> bool {
        self.slow.fetch_add(1, Relaxed) % OFFER_EVERY == OFFER_EVERY - 1
    }
}

/// A cache of expanded keys.
pub(super) struct PreparedKeys(TryLock<KeyVec<Prepared>>);

struct Prepared {
    session_key: [u8; 32],
    lane: u8,
    /// The counter of its packets, divided by [`PACKETS_PER_KEY`].
    series: u64,
    cipher: LessSafeKey,
}

impl PreparedKeys {
    pub(super) fn new() -> PreparedKeys {
        PreparedKeys(TryLock::new(KeyVec::new_in(KeyMemory)))
    }

    /// Calls `f` with a packet's cipher. A new cipher is cached only if `f` succeeds, so forged packets evict nothing.
    /// Never blocks: if another thread holds the cache, this one expands its own key.
    #[inline(never)]
    pub(super) fn with<T>(
        &self,
        session_key: &[u8; 32],
        (lane, counter): (u8, u64),
        f: impl FnOnce(&LessSafeKey) -> Option<T>,
    ) -> Option<T> {
        let series = counter / PACKETS_PER_KEY;
        let Some(mut kept) = self.0.try_lock() else { return f(&prepare(session_key, lane, series)) };
        let place = kept.iter().position(|key| key.lane == lane && key.session_key == *session_key);
        if let Some(key) = place.map(|place| &kept[place]).filter(|key| key.series == series) {
            return f(&key.cipher);
        }
        let key = Prepared { session_key: *session_key, lane, series, cipher: prepare(session_key, lane, series) };
        let result = f(&key.cipher)?;
        match place {
            Some(place) => kept[place] = key,
            None if kept.len() < KEPT => kept.push(key),
            // Evict an arbitrary key. FIFO would always miss with 33 alternating senders.
            None => kept[counter as usize % KEPT] = key,
        }
        Some(result)
    }
}

fn prepare(session_key: &[u8; 32], lane: u8, series: u64) -> LessSafeKey {
    let mut purpose = *b"aes\0\0\0\0\0\0\0\0\0";
    purpose[3] = lane;
    purpose[4..].copy_from_slice(&series.to_le_bytes());
    let key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, session_key), &purpose);
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key.as_ref()).expect("a key of 32 bytes"))
}
