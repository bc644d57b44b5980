//! What a member publishes about the data that it keeps: its stored copies, and the retention of its logs.
//!
//! Both travel as extra entries in its list of open collections, where an earlier release treats them as unknown
//! collections.
//!
//! | entry | in the place of the id | in the place of the writer |
//! |---|---|---|
//! | a log's [`Retention`] | the opening's writer | the retention |
//! | three stored copies | the tag of their [`CopyState`], and the first key | the other two keys |

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::ack_messages::StoreKey;
use super::version_vector::Writer;

const TAGS: [(CopyState, [u8; 4]); 3] =
    [(CopyState::Plain, *b"stor"), (CopyState::Idle, *b"idle"), (CopyState::Provisional, *b"prov")];

/// The maximum number of published stored copies. A member still reports further ones when asked.
pub const STORES_MAX: usize = 1024;

/// A member's list of open collections, for its extra entries.
#[derive(Clone, Debug, Default)]
pub struct Holdings(pub Option<Arc<[u8]>>);

/// What other members may conclude from a stored copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyState {
    /// The copy is open, or was closed while no member of its replica set was missing.
    Plain,
    /// It is not open, and its replica set may have members that nobody lists.
    Idle,
    /// It began empty and has not learned the replica set or reached its replicas, so it replaces no other copy.
    Provisional,
}

/// Whether a replica of a log is durable, and its five `keep_…` limits, each as a 12-bit floating-point number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention(u64);

impl Holdings {
    pub fn encode(
        logs: impl Iterator<Item = (Writer, Retention)>,
        stores: impl Iterator<Item = (StoreKey, CopyState)>,
    ) -> Vec<u8> {
        let logs = logs.flat_map(|(writer, retention)| [writer.get(), retention.0]).flat_map(u64::to_le_bytes);
        let (mut bytes, stores) = (Vec::from_iter(logs), Vec::from_iter(stores.take(STORES_MAX)));
        for (state, tag) in TAGS {
            let keys = Vec::from_iter(stores.iter().filter(|(_, of)| *of == state).map(|(key, _)| key.0.to_le_bytes()));
            for three in keys.chunks(3) {
                bytes.extend([&tag].into_iter().chain(three.iter().cycle().take(3)).flatten());
            }
        }
        bytes
    }

    pub fn retention(&self, opening: Writer) -> Option<Retention> {
        let bits = self.entries().find_map(|entry| entry.strip_prefix(&opening.get().to_le_bytes()))?;
        Retention::from_bits(u64::from_le_bytes(*bits.first_chunk()?))
    }

    pub fn copies(&self) -> impl Iterator<Item = (StoreKey, CopyState)> {
        let tagged = |entry| TAGS.iter().find_map(|(state, tag)| Some((<[u8]>::strip_prefix(entry, tag)?, *state)));
        self.entries().filter_map(tagged).flat_map(|(keys, state)| {
            keys.as_chunks().0.iter().map(move |&key| (StoreKey(u32::from_le_bytes(key)), state))
        })
    }

    pub fn stores(&self) -> impl Iterator<Item = StoreKey> {
        self.copies().map(|(key, _)| key)
    }

    pub fn state_of(&self, key: StoreKey) -> Option<CopyState> {
        self.copies().find(|&(stored, _)| stored == key).map(|(_, state)| state)
    }

    fn entries(&self) -> impl Iterator<Item = &[u8]> {
        self.0.as_deref().unwrap_or_default().as_chunks::<16>().0.iter().map(|entry| &entry[..])
    }
}

impl Retention {
    const VALID: u64 = 1 << 63;
    const DURABLE: u64 = 1 << 62;

    /// `limits`: events, bytes, milliseconds, events per topic, events per member. `u64::MAX` means unlimited.
    pub fn new(is_durable: bool, limits: [u64; 5]) -> Retention {
        let round = |limit: u64| {
            let shift = limit.max(1).leading_zeros();
            u64::from(63 - shift) << 6 | limit << shift >> 57 & 63
        };
        let limits = limits.into_iter().fold(0, |bits, limit| bits << 12 | round(limit));
        Retention(Self::VALID | if is_durable { Self::DURABLE } else { 0 } | limits)
    }

    pub fn from_bits(bits: u64) -> Option<Retention> {
        (bits & Self::VALID != 0).then_some(Retention(bits))
    }

    pub fn bits(self) -> u64 {
        self.0
    }

    pub fn is_durable(self) -> bool {
        self.0 & Self::DURABLE != 0
    }

    pub fn is_limited(self) -> bool {
        Retention::new(true, [u64::MAX; 5]).exceeds(self)
    }

    /// Whether this retention may keep an event that `other` removes.
    pub fn exceeds(self, other: Retention) -> bool {
        self.exceeds_in_last(5, other)
    }

    /// Like `exceeds`, for compaction only.
    pub fn compacts_less(self, other: Retention) -> bool {
        self.exceeds_in_last(2, other)
    }

    fn exceeds_in_last(self, limits: u32, other: Retention) -> bool {
        (0..limits).map(|n| 0xfff << (12 * n)).any(|mask| self.0 & mask > other.0 & mask)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holdings_round_trip_and_keep_the_order_of_limits() {
        let keeping = |events| Retention::new(true, [events, u64::MAX, u64::MAX, u64::MAX, u64::MAX]);
        for pair in [1, 2, 3, 100, 101, 1000, 1020, 1 << 40, u64::MAX].map(keeping).windows(2) {
            assert!(pair[1].exceeds(pair[0]) && !pair[0].exceeds(pair[1]) && !pair[1].compacts_less(pair[0]));
        }
        let writer = Writer::new(7).unwrap();
        let stores = (1..6).map(|key| (StoreKey(key), if key == 2 { CopyState::Idle } else { CopyState::Plain }));
        let holdings = Holdings(Some(Holdings::encode([(writer, keeping(5))].into_iter(), stores).into()));
        assert_eq!(holdings.retention(writer), Some(keeping(5)));
        assert!(holdings.stores().map(|key| key.0).eq([1, 3, 4, 5, 5, 5, 2, 2, 2]));
        assert_eq!(
            [2, 5, 6].map(|key| holdings.state_of(StoreKey(key))),
            [Some(CopyState::Idle), Some(CopyState::Plain), None]
        );
    }
}
