//! The contract between a log and its storage.
//!
//! A store keeps opaque records in position order, and a few small named values. `bruit-store` provides an in-memory
//! store, the one for `data_dir`, and a function that checks your own store against this contract.
//!
//! One thread at a time changes a store, while others read it.

use alloc::vec::Vec;
use core::ops::Range;

pub use bruit_base::storage::{StoreError, Stored};

/// What [`Store::read`] finds at a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found<'a> {
    Record(&'a [u8]),
    /// The record at this position is unreadable. [`Store::mend`] rewrites it.
    Damaged,
}

/// Durable storage for one event log.
pub trait Store: Send + Sync {
    /// The positions from the first record to just after the last. If there are no records, the range is empty, and its
    /// `end` follows the last record that the store ever had, or is 0.
    fn range(&self) -> Range<u64>;

    /// Appends records at consecutive positions from `at`, which is at or above the end of [`Store::range`]. They must
    /// be durable when the call returns.
    ///
    /// After an error none of them may be readable, and the log appends nothing until it is reopened. The reopened
    /// store may have any prefix of them, as after a crash. The log removes the unfinished batch, so a store needs no
    /// transactions.
    fn append(&self, at: u64, records: &[&[u8]]) -> Stored<()>;

    /// Whether the last failed call changed nothing, as when no file descriptor was available. The log then remains
    /// writable.
    fn is_intact(&self) -> bool {
        false
    }

    /// Calls `f` with each record from position `from`, in order, until `f` returns false or the records end.
    fn read(&self, from: u64, f: &mut dyn FnMut(u64, Found<'_>) -> bool) -> Stored<()>;

    /// Rewrites a damaged record with a copy from another member. If the copy belongs to another position, it changes
    /// nothing and returns false. The repair need not survive a crash. A store that never reports damage can keep this
    /// default.
    fn mend(&self, _position: u64, _record: &[u8]) -> Stored<bool> {
        Ok(false)
    }

    /// The first position of the last file, in a store that can lose whole files.
    #[doc(hidden)]
    fn last_segment_start(&self) -> Option<u64> {
        None
    }

    /// Whether [`Store::refill`] is supported. Otherwise records that [`Store::mend`] does not recognize become a gap.
    #[doc(hidden)]
    fn can_refill(&self) -> bool {
        false
    }

    /// Writes replacements for damaged or lost records, in ascending order of position.
    #[doc(hidden)]
    fn refill(&self, _records: Vec<(u64, Vec<u8>)>) -> Stored<()> {
        Err(StoreError("this store cannot replace lost records".into()))
    }

    /// Drops the damage at these positions, but not the records that [`Store::refill`] has written there.
    #[doc(hidden)]
    fn clear_damage(&self, _positions: &[u64]) -> Stored<()> {
        Ok(())
    }

    /// Drops the records before a position. A store may keep some of the most recent of them.
    fn cut(&self, before: u64) -> Stored<()>;

    /// Drops individual records. They become unreadable at once; the store may reclaim their space later.
    fn remove(&self, positions: &[u64]) -> Stored<()>;

    /// Replaces the value of a name. It must be durable when the call returns. An empty value deletes the name.
    fn set(&self, name: &str, value: &[u8]) -> Stored<()>;

    /// Calls [`Store::set`] for each value. A store can override it to share one fsync.
    #[doc(hidden)]
    fn set_all(&self, values: &[(&str, &[u8])]) -> Stored<()> {
        values.iter().try_for_each(|(name, value)| self.set(name, value))
    }

    /// Returns the value of a name, or `None` if it has none.
    fn get(&self, name: &str) -> Stored<Option<Vec<u8>>>;

    /// After damage, resets the values to a consistent earlier state, except those whose name has this prefix. Returns
    /// whether there was damage.
    #[doc(hidden)]
    fn salvage_values(&self, _prefix: &str) -> Stored<bool> {
        Ok(false)
    }
}

/// Folds a record's CRC-32 into the checksum by which segments recognize it after its header is lost. Never 0.
#[doc(hidden)]
#[inline]
pub fn short_sum(crc: u32) -> u16 {
    ((crc >> 16 ^ crc) as u16).max(1)
}
