//! Checks the records of a journal without building a replica, in constant memory.

use alloc::string::String;

use super::file::HEAD;
use super::record::Record;
use super::{FORMAT, Loader};
use crate::crdt::replica::Kind;

/// Consumes the intact records of one file, in order.
#[derive(Debug, Default)]
pub struct Audit {
    pub format: Option<u8>,
    /// The kind and the name in the header.
    pub collection: Option<(Kind, String)>,
    next: u64,
    has_commit: bool,
    has_bad_record: bool,
}

impl Audit {
    pub fn read(&mut self, bytes: &[u8]) {
        match (self.format, bytes) {
            (None, &[HEAD, format, kind, ref name @ ..]) => {
                let kind = [Kind::Map, Kind::Set, Kind::Counter, Kind::Text].into_iter().find(|&k| k as u8 == kind);
                self.collection = kind.map(|kind| (kind, String::from_utf8_lossy(name).into()));
                self.format = Some(format);
            }
            (Some(1), _) => self.has_bad_record |= Loader::format_of(bytes) != Some(1),
            _ => match Record::read(bytes) {
                Some((record, _)) if record.number == self.next => {
                    self.next += 1;
                    self.has_commit |= record.is_commit;
                }
                _ => self.has_bad_record = true,
            },
        }
    }

    /// Whether records are missing or malformed. A file gets its name only after its first commit.
    pub fn is_damaged(&self) -> bool {
        self.has_bad_record || self.collection.is_none() || self.format == Some(FORMAT) && !self.has_commit
    }
}
