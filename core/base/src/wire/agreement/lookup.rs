//! Reads that the leader answers from its state, without a log entry (Raft dissertation §6.4). Only append variants.

use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Bytes, Entry};
use crate::id::NodeName;

/// The maximum number of [`Lookup::Changes`] that a client has pending. Each request repeats them.
pub const FEEDS_MAX: usize = 128;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lookup {
    Revision,
    Key(#[serde(with = "crate::wire::whole")] Bytes),
    /// The next page of claimed keys. An empty page is the last.
    Claims {
        after: Bytes,
    },
    /// A *feed*: a long poll for the transactions after a revision.
    Changes {
        prefix: Bytes,
        after: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Found {
    Revision(u64),
    Key(Option<Entry>),
    Claims(Vec<Contention>),
    /// The transactions, which are complete up to the revision `upto`.
    Changes {
        commits: Vec<Commit>,
        upto: u64,
    },
    /// History is retained only after this revision.
    Gap(u64),
}

/// The claims on one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contention {
    pub key: Bytes,
    pub permits: u32,
    pub holders: Vec<(NodeName, u64)>,
    /// The first of the `waiting` claims.
    pub waiters: Vec<NodeName>,
    pub waiting: u32,
    /// The permits that a lock delay blocks.
    pub delayed: u32,
}

/// The values that one transaction or expiry has changed. Snapshots store it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commit {
    pub writer: NodeName,
    pub changes: Arc<[Change]>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    pub version: u64,
    pub key: Bytes,
    pub value: Option<Bytes>,
}

impl Lookup {
    /// Its key or prefix.
    pub fn key(&self) -> &[u8] {
        match self {
            Lookup::Revision => &[],
            Lookup::Key(key) | Lookup::Claims { after: key } | Lookup::Changes { prefix: key, .. } => key,
        }
    }

    pub fn is_feed(&self) -> bool {
        matches!(self, Lookup::Changes { .. })
    }

    /// Whether a correct leader could give this result.
    pub fn admits(&self, found: &Found) -> bool {
        match (self, found) {
            (Lookup::Revision, Found::Revision(_)) | (Lookup::Changes { .. }, Found::Gap(_)) => true,
            (Lookup::Key(key), Found::Key(entry)) => entry.iter().all(|entry| entry.key == *key),
            (Lookup::Claims { after }, Found::Claims(page)) => page.iter().all(|claims| claims.key > *after),
            (Lookup::Changes { prefix, .. }, Found::Changes { commits, .. }) => {
                commits.iter().flat_map(|commit| &*commit.changes).all(|change| change.key.starts_with(prefix))
            }
            _ => false,
        }
    }

    /// Moves a feed past a result that has no changes. Returns `false` for any other result.
    pub fn skip(&mut self, found: &Found) -> bool {
        match (self, found) {
            (Lookup::Changes { after, .. }, Found::Changes { commits, upto }) if commits.is_empty() => {
                *after = *upto.max(after);
                true
            }
            _ => false,
        }
    }
}

impl Commit {
    /// Its approximate memory use, which exceeds its encoded size.
    pub fn weight(&self) -> usize {
        let weight = |change: &Change| 64 + change.key.len() + change.value.as_ref().map_or(0, |value| value.len());
        64 + self.writer.len() + self.changes.iter().map(weight).sum::<usize>()
    }
}
