//! Cluster-wide key rotation. The latest change wins.
//!
//! A change is sent as a query with the whole keyring and a timestamp. A member that was offline gets it from the first
//! member that it talks to; see `compare_keys` in the envelope.

use alloc::vec;
use alloc::vec::Vec;

use super::{Envelope, KEYS_MAX, Keyring};
use crate::config::Plaintext;
use crate::key_memory::KeyMemory;

/// Queries under this topic are answered by the nodes themselves. Applications never see them.
pub const KEYS_TOPIC: &str = "bruit/keys";

impl Keyring {
    /// The keyring in another member's query, or `None` if the query only lists keys.
    pub fn in_query(data: &[u8]) -> Option<Keyring> {
        let (changed, keys) = data.split_first_chunk()?;
        let keys = keys.as_chunks().0;
        let keys = KeyMemory::copied(&keys[..keys.len().min(KEYS_MAX)]);
        let changed = u64::from_le_bytes(*changed);
        Some(Keyring { keys, changed, plaintext: Plaintext::Refused, is_private: false })
    }
}

impl Envelope {
    /// Applies a cluster-wide key change. Returns `false` if this node has the same keys or newer ones.
    pub fn adopt_keys(&mut self, mut ring: Keyring) -> bool {
        let own = self.keyring();
        if ring.changed < own.changed || ring.keys.is_empty() || ring == *own {
            return false;
        }
        ring.plaintext = own.plaintext;
        self.set_keyring(ring);
        true
    }

    /// Applies a key change that this node missed. If the node has restarted since, its configuration may be newer, so
    /// the configured keys are kept until the next change.
    pub fn catch_up_keys(&mut self, mut ring: Keyring) -> bool {
        let own = self.keyring();
        if ring.changed <= own.changed {
            return false;
        }
        if own.changed == 0 {
            for key in &own.keys {
                if !ring.keys.contains(key) {
                    ring.keys.push(*key);
                }
            }
        }
        self.adopt_keys(ring)
    }

    /// The answer to a key query: 1 if the first key seals and otherwise 0, followed by the key ids.
    pub fn answer_about_keys(&self) -> Vec<u8> {
        let mut answer = vec![self.keyring().seals().into()];
        self.key_ids().for_each(|id| answer.extend_from_slice(&id.to_le_bytes()));
        answer
    }
}
