//! Where a log keeps its records.
//!
//! A store does not know what is in a record. It keeps records in the order of their positions, and a few small values by
//! name. An application can bring a store of its own; `runtime/store` has one in memory, one for `data_dir`, and a function that
//! tries whether a store keeps the promises below.
//!
//! One thread at a time changes a store. Others read meanwhile.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::ops::Range;

/// Why a store could not do its work, in words for the user: what was tried, and what the system said.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreError(pub String);

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

pub type Stored<T> = Result<T, StoreError>;

/// What [`Store::read`] finds at a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found<'a> {
    Record(&'a [u8]),
    /// There was a record here, and it cannot be read. [`Store::mend`] writes it again.
    Damaged,
}

pub trait Store: Send + Sync {
    /// From the first record's position to the one after the last record's. Empty if there are no records; `end` is then the
    /// position after the last record that there was, or 0.
    fn range(&self) -> Range<u64>;

    /// Adds records. The first gets the position `at`, which is not below the end of [`Store::range`], and may be above it.
    /// The others follow it. All of them are on disk when this returns. After an error none of them may be read, and the log
    /// adds nothing more until it is opened again. Then, as after a crash, all of them may be there, or some of the first:
    /// the log then removes the unfinished batch, so a store needs no transactions.
    fn append(&self, at: u64, records: &[&[u8]]) -> Stored<()>;

    /// Calls `f` with the records from a position on, in order, until it returns false or there are no more.
    fn read(&self, from: u64, f: &mut dyn FnMut(u64, Found<'_>) -> bool) -> Stored<()>;

    /// Writes a damaged record again, with bytes that other members have. The log may offer the record of another position:
    /// then nothing changes, and it returns false. After a crash the record may be damaged again. A store that never finds damage
    /// needs no such function.
    fn mend(&self, _position: u64, _record: &[u8]) -> Stored<bool> {
        Ok(false)
    }

    /// Forgets all records before a position. A store may keep some of the last ones.
    fn cut(&self, before: u64) -> Stored<()>;

    /// Forgets single records. They are not read any more; their room is free when the store sees fit.
    fn remove(&self, positions: &[u64]) -> Stored<()>;

    /// Keeps a value under a name, instead of the one before. It is on disk when this returns. Empty: forgets the name.
    fn set(&self, name: &str, value: &[u8]) -> Stored<()>;

    fn get(&self, name: &str) -> Stored<Option<Vec<u8>>>;
}
