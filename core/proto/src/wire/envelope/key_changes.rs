//! Changes of the cluster's keys, as members send them to each other. The latest change wins.
//!
//! A change for all members goes out as a query, with the whole keyring and the time of the change. A member that was
//! away at that time gets the change from the first member that it communicates with: see `compare_keys` in the
//! envelope.

use alloc::vec;
use alloc::vec::Vec;

use super::{Envelope, KEYS_MAX, Keyring};
use crate::config::Plaintext;
use crate::key_memory::KeyMemory;

/// Queries under this topic are answered by the nodes themselves. Applications never see them.
pub const KEYS_TOPIC: &str = "bruit/keys";

impl Keyring {
    /// The change in a query of another member. `None`: the member only asks for keys.
    pub fn in_query(data: &[u8]) -> Option<Keyring> {
        let (changed, keys) = data.split_first_chunk()?;
        let keys = keys.as_chunks().0;
        let keys = KeyMemory::copied(&keys[..keys.len().min(KEYS_MAX)]);
        let changed = u64::from_le_bytes(*changed);
        Some(Keyring { keys, changed, plaintext: Plaintext::Refused, is_private: false })
    }
}

impl Envelope {
    /// Applies a change of the cluster's keys. False: this node has the same keys, or newer ones.
    pub fn adopt_keys(&mut self, mut ring: Keyring) -> bool {
        let own = self.keyring();
        if ring.changed < own.changed || ring.keys.is_empty() || ring == *own {
            return false;
        }
        ring.plaintext = own.plaintext;
        self.set_keyring(ring);
        true
    }

    /// This node was away while the cluster changed its keys. If the node has started since then, its configuration may
    /// be the newer one. So the keys of the configuration stay until the next change.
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

    /// The answer to a query about keys: 1 if the first key seals, otherwise 0; then the keys' numbers.
    pub fn answer_about_keys(&self) -> Vec<u8> {
        let mut answer = vec![self.keyring().seals().into()];
        self.key_ids().for_each(|id| answer.extend_from_slice(&id.to_le_bytes()));
        answer
    }
}
