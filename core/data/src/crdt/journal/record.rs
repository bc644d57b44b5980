//! The encoding of a journal record: the version byte, then a [`Record`] in postcard. The file adds a length and a
//! checksum.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize, Serializer};

use crate::crdt::clock::Stamp;
use crate::crdt::early::Scope;
use crate::crdt::entries::Owner;
use crate::crdt::messages::{KEY_MAX, Raw, Stored, VALUE_MAX};
use crate::crdt::tenure::Tenure;
use crate::replication::version_vector::{Dot, Writer};
use bruit_base::id::COUNTER_MAX;
use bruit_base::time::{Duration, Wall};
use bruit_base::wire::authorship::PROOF_MAX;
use bruit_base::wire::cursor::with_value;

/// The format that this version writes. docs/reference/abi.md names the commit that introduced each one.
pub const FORMAT: u8 = 2;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Record<'a> {
    /// Counts from 0 in each file, so the loader notices a lost record.
    pub number: u64,
    /// When it was written, in milliseconds since 1970. TTLs count from then.
    pub wall: u64,
    /// Whether this is the last record of its transaction.
    pub is_commit: bool,
    /// [`Item`]s, one after another.
    #[serde(borrow)]
    items: Bytes<'a>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Item<'a> {
    /// Sets the key to exactly the `values` values that follow. Zero means that it was deleted.
    Entry {
        key: Bytes<'a>,
        values: u64,
    },
    Value {
        dot: Dot,
        stamp: u64,
        ttl_ms: Option<u64>,
        content: Content<'a>,
    },
    /// The member behind a writer.
    Name(Writer, &'a str),
    /// See [`orphans`](crate::crdt::orphans).
    Tombstone(Bytes<'a>, Dot),
    /// Raises the version vector of all keys.
    Known(Dot),
    /// Begins the next key range that has its own vector, and gives its last key. Each transaction lists all such
    /// ranges.
    Range(Option<Bytes<'a>>),
    /// That range's vector is ahead of the common one by this dot.
    KnownInRange(Dot),
    Attachment(Bytes<'a>),
    HeirName(Tenure, &'a str),
    /// An intent with its key and stamp. See [`early`](crate::crdt::early).
    Intent(Scope, Bytes<'a>, u64),
    IntentsEnd,
    /// The proof of authorship of the next value. It comes first, so that damage never leaves a value without it.
    Proof(Dot, Bytes<'a>),
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Content<'a> {
    Bytes(#[serde(borrow)] Bytes<'a>),
    Number(i64),
    EphemeralBytes(#[serde(borrow)] Bytes<'a>, Owner),
    EphemeralNumber(i64, Owner),
}

/// serde would write a plain slice byte by byte.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(super) struct Bytes<'a>(pub &'a [u8]);

impl Serialize for Bytes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

impl<'a> Record<'a> {
    /// Decodes a record, or returns `None` if any part of it is invalid.
    pub fn read(bytes: &'a [u8]) -> Option<(Record<'a>, Vec<Item<'a>>)> {
        let record: Record<'a> = postcard::from_bytes(bytes.strip_prefix(&[FORMAT])?).ok()?;
        let (mut items, mut rest) = (Vec::new(), record.items.0);
        while !rest.is_empty() {
            let item: Item<'a>;
            (item, rest) = postcard::take_from_bytes(rest).ok()?;
            items.push(Some(item).filter(Item::is_valid)?);
        }
        Some((record, items))
    }
}

impl<'a> Item<'a> {
    pub fn value(dot: Dot, stored: &Stored<'a>) -> Item<'a> {
        let ttl_ms = stored.left.map(|left| u64::try_from(left.as_millis()).unwrap_or(u64::MAX));
        let content = match (stored.value, stored.owner) {
            (Raw::Bytes(bytes), None) => Content::Bytes(Bytes(bytes)),
            (Raw::Number(number), None) => Content::Number(number),
            (Raw::Bytes(bytes), Some(owner)) => Content::EphemeralBytes(Bytes(bytes), owner),
            (Raw::Number(number), Some(owner)) => Content::EphemeralNumber(number, owner),
        };
        Item::Value { dot, stamp: stored.stamp.0, ttl_ms, content }
    }

    /// Whether the item is within the message limits. Other replicas would reject anything else.
    fn is_valid(&self) -> bool {
        match *self {
            Item::Entry { key, .. } | Item::Range(Some(key)) | Item::Intent(_, key, _) => key.0.len() <= KEY_MAX,
            Item::Value { content: Content::Bytes(bytes) | Content::EphemeralBytes(bytes, _), .. }
                if bytes.0.len() > VALUE_MAX =>
            {
                false
            }
            Item::Value { dot, stamp, .. } => dot.seq <= COUNTER_MAX && stamp <= COUNTER_MAX,
            Item::Tombstone(_, dot) | Item::Known(dot) | Item::KnownInRange(dot) => dot.seq <= COUNTER_MAX,
            Item::Proof(_, proof) => proof.0.len() <= PROOF_MAX,
            Item::Name(..) | Item::HeirName(..) | Item::IntentsEnd | Item::Range(None) | Item::Attachment(_) => true,
        }
    }
}

impl<'a> Content<'a> {
    /// The value, with its TTL reduced by `age`.
    pub fn stored(self, stamp: u64, ttl_ms: Option<u64>, age: Duration) -> Stored<'a> {
        let (value, owner) = match self {
            Content::Bytes(bytes) => (Raw::Bytes(bytes.0), None),
            Content::Number(number) => (Raw::Number(number), None),
            Content::EphemeralBytes(bytes, owner) => (Raw::Bytes(bytes.0), Some(owner)),
            Content::EphemeralNumber(number, owner) => (Raw::Number(number), Some(owner)),
        };
        Stored {
            stamp: Stamp(stamp),
            left: ttl_ms.map(|ms| Duration::from_millis(ms).saturating_sub(age)),
            value,
            owner,
        }
    }
}

/// Packs items into records of about a page.
pub(super) struct RecordWriter<'a> {
    number: u64,
    wall: Wall,
    page: usize,
    items: Vec<u8>,
    /// The bytes of the items in finished records.
    finished: usize,
    out: &'a mut Vec<Vec<u8>>,
}

impl<'a> RecordWriter<'a> {
    pub fn new(number: u64, wall: Wall, page: usize, out: &'a mut Vec<Vec<u8>>) -> RecordWriter<'a> {
        RecordWriter { number, wall, page, items: Vec::new(), finished: 0, out }
    }

    pub fn push(&mut self, item: &Item<'_>) {
        if self.items.len() >= self.page {
            self.end_record(false);
        }
        self.items = with_value(core::mem::take(&mut self.items), item);
    }

    /// The size of all items so far.
    pub fn bytes(&self) -> usize {
        self.finished + self.items.len()
    }

    /// Returns the number of the next record.
    pub fn finish(mut self, is_commit: bool) -> u64 {
        if is_commit || !self.items.is_empty() {
            self.end_record(is_commit);
        }
        self.number
    }

    fn end_record(&mut self, is_commit: bool) {
        let record = Record { number: self.number, wall: self.wall.0, is_commit, items: Bytes(&self.items) };
        self.out.push(with_value(Vec::from([FORMAT]), &record));
        self.number += 1;
        self.finished += self.items.len();
        self.items.clear();
    }
}
