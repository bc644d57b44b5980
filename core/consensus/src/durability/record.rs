//! The format of a voter's store: the file `raft` in `data_dir`, a [record file](bruit_base::storage::record_file).
//!
//! ```text
//! header   format (u8) · salt (u32) · synced records (u64)      little-endian, rewritten in place
//! record   salt (u32) · number (u64) · Record (postcard)        numbered from 1
//! ```
//! The first record is a [`Record::Base`]. The parts of its snapshot follow, interleaved with the batches that arrived
//! meanwhile. Zeros follow the last record. The salt distinguishes the file's records from values that look like
//! records.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::super::raft::Saved;
use super::witness::Witness;
use bruit_base::id::NodeName;
use bruit_base::wire::cursor::{Malformed, Writer};
use bruit_base::wire::quorum::{Configuration, Entry, Index, Position};

pub const FORMAT: u8 = 1;

pub const FILE: &str = "raft";

/// The replacement file while it is being written.
pub const NEW_FILE: &str = "raft.new";

/// The complete replacement file while the old one is moved aside.
pub const NEXT_FILE: &str = "raft.next";

/// The first file that was set aside because it was damaged, or belonged to another member or group. Later ones are
/// numbered.
pub const OLD_FILE: &str = "raft.old";

#[derive(Clone, Copy, Debug)]
pub struct Header {
    pub format: u8,
    pub salt: u32,
    /// At least this many records were synced, so a file with fewer is damaged.
    pub synced: u64,
}

/// This is a stored format: only append variants, here and in all nested types.
#[derive(Serialize, Deserialize)]
pub enum Record<'a> {
    /// The voter's name, and the last entry in the snapshot.
    Base {
        seat: NodeName,
        last: Position,
        configuration: Configuration,
    },
    Part(#[serde(serialize_with = "bruit_base::wire::whole::serialize")] &'a [u8]),
    SnapshotEnd,
    Batch(Cow<'a, Batch>),
}

/// One group commit.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Batch {
    pub saved: Saved,
    /// The store's write count.
    pub writes: u64,
    pub witness: Witness,
    /// A digest of the option `quorum` at the last change of the seats.
    pub option: u64,
    /// `entries` replace all entries after this index.
    pub after: Index,
    pub entries: Vec<Entry>,
}

impl Header {
    pub fn write(self) -> Vec<u8> {
        [&[self.format][..], &self.salt.to_le_bytes(), &self.synced.to_le_bytes()].concat()
    }

    /// Reconstructs a torn header, if these bytes are the record that follows it.
    pub fn infer(bytes: &[u8]) -> Option<Header> {
        let salt = u32::from_le_bytes(*bytes.first_chunk()?);
        matches!(Record::read(bytes, salt), Some((1, Ok(Record::Base { .. })))).then_some(Header {
            format: FORMAT,
            salt,
            synced: 0,
        })
    }

    pub fn read(bytes: &[u8]) -> Option<Header> {
        // This record has a header's size, and can be the first one after a bad sector.
        if let Some((_, Ok(Record::SnapshotEnd))) = Record::read(bytes, u32::from_le_bytes(*bytes.first_chunk()?)) {
            return None;
        }
        let (&format, rest) = bytes.split_first()?;
        let (salt, synced) = rest.split_first_chunk()?;
        Some(Header { format, salt: u32::from_le_bytes(*salt), synced: u64::from_le_bytes(synced.try_into().ok()?) })
    }
}

impl<'a> Record<'a> {
    pub fn write(&self, salt: u32, number: u64) -> Vec<u8> {
        let mut bytes = [&salt.to_le_bytes()[..], &number.to_le_bytes()].concat();
        Writer(&mut bytes).value(self);
        bytes
    }

    /// Returns the record's number and its content, or `None` if it has another salt.
    pub fn read(bytes: &'a [u8], salt: u32) -> Option<(u64, Result<Record<'a>, Malformed>)> {
        let (number, rest) = bytes.strip_prefix(&salt.to_le_bytes())?.split_first_chunk()?;
        Some((u64::from_le_bytes(*number), postcard::from_bytes(rest).map_err(|_| Malformed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_snapshot_is_not_the_header_of_a_later_format() {
        assert!(Header::read(&Record::SnapshotEnd.write(123, 4)).is_none());
        assert!(Header::read(&Header { format: FORMAT + 1, salt: 123, synced: 4 }.write()).is_some());
    }
}
