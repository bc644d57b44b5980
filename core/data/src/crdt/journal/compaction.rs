//! When a collection's file is rewritten: to keep its size proportional to the data, and to remove deleted values from
//! the disk.

use crate::crdt::replica::Replica;
use bruit_base::time::{Duration, Instant};

/// A deleted value stays in the file for at most this long while the collection is open. Not derived.
const PURGE_AFTER: Duration = Duration::from_secs(60 * 60);

/// Roughly the bytes in a snapshot for the dot and stamp of a value, and for the name and sequence number of a writer.
const PER_VALUE: usize = 28;
const PER_WRITER: usize = 48;

/// This much garbage is not worth a rewrite.
const BLOCK: u64 = 4096;

#[derive(Debug)]
pub(super) struct Compaction {
    /// The bytes by which a file may exceed 1.5 times the size of a snapshot.
    slack: u64,
    /// By how much the last snapshot exceeded its estimate, for example with tombstones.
    excess: u64,
    pub purge_at: Option<Instant>,
}

/// Estimates the size of a snapshot.
pub(super) fn live_size(replica: &Replica) -> u64 {
    let overhead = replica.entries.values() * PER_VALUE + replica.known.common().len() * PER_WRITER;
    (replica.entries.payload() + replica.entries.proofs.bytes() + overhead + replica.attachment.len()) as u64
}

impl Compaction {
    pub fn new(slack: u64) -> Compaction {
        Compaction { slack, excess: 0, purge_at: None }
    }

    /// Records that the file contains a value that was deleted `age` ago.
    pub fn on_deletion(&mut self, now: Instant, age: Duration) {
        self.purge_at.get_or_insert(now + PURGE_AFTER.saturating_sub(age));
    }

    /// The slack only saves a busy collection from frequent rewrites. A file that is mostly garbage when it is loaded
    /// gets none.
    pub fn on_loaded(&mut self, size: u64, live: u64) {
        if size > live * 3 / 2 + BLOCK {
            self.purge_at = Some(Instant::ZERO);
        }
    }

    /// A small collection is also purged when it closes, because that is quick.
    pub fn is_due(&self, now: Instant, size: u64, live: u64, is_closing: bool) -> bool {
        size > (live + self.excess) * 3 / 2 + self.slack
            || self.purge_at.is_some_and(|at| at <= now || is_closing && live <= self.slack)
    }

    /// `live` is the estimate from before the rewrite.
    pub fn on_rewritten(&mut self, size: u64, live: u64) {
        (self.excess, self.purge_at) = (size.saturating_sub(live), None);
    }

    /// The excess may be due to concurrent writes, so cap it as the data shrinks.
    pub fn on_live_size(&mut self, live: u64, has_tombstones: bool) {
        if !has_tombstones {
            self.excess = self.excess.min(live + self.slack / 8);
        }
    }
}
