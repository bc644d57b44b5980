//! The operations of a cache (`bruit-cache`), and the messages between its members.
//!
//! ```text
//! packet   cache id (8 B) · 40 · `Packet` in postcard · for `Segment`, bytes of the stream
//! stream   (length of the message (2 B) · length of its value (4 B) · `Message` in postcard · value)*
//! ```
//!
//! Within its length, a `Propose` is followed by its [`Details`]. Release 0.1.2 ignores them, and sends none.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Deref;

use serde::{Deserialize, Serialize};

use super::cursor::Writer;
use crate::blob::Blob;
use crate::id::RunId;
use crate::time::Duration;

/// The message kind of caches, among those of shared data. A new format would use a new number.
const KIND: u8 = 40;

pub const KEY_MAX: usize = 4096;
pub const VALUE_MAX: usize = 16 << 20;

/// The bytes of a cached value. Clones share them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Value(Option<Arc<Vec<u8>>>);

/// One operation on one key of a cache.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Operation {
    pub key: Blob,
    pub action: Action,
    /// What [`Action::Set`] stores.
    #[serde(skip)]
    pub value: Value,
}

/// What a cache operation does. A `ttl` of `None` means that the entry does not expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Action {
    Get,
    /// Stores the value. With `if_version`, only if the entry has that version; 0 means that there is no entry.
    Set {
        ttl: Option<Duration>,
        if_version: Option<u64>,
    },
    Delete {
        if_version: Option<u64>,
    },
    /// Deletes the entry, and returns its value.
    Pop,
    /// Adds to a decimal integer, and keeps its TTL. With `create`, a missing entry starts at 0 and gets `ttl`.
    Incr {
        by: i64,
        ttl: Option<Duration>,
        create: bool,
    },
    /// Replaces the TTL.
    Touch {
        ttl: Option<Duration>,
    },
    /// Admits `cost` requests unless that would exceed `limit` in any `window`. A cost of 0 only reads.
    Acquire {
        cost: u32,
        limit: u32,
        window: Duration,
    },
}

/// The result of a cache operation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Outcome {
    /// False for a miss, an unmet condition, or a request beyond the rate limit.
    pub ok: bool,
    /// The value, for `Get` and `Pop`.
    #[serde(skip)]
    pub value: Value,
    /// The entry's version, which changes with its value, or 0 if there is no entry.
    pub version: u64,
    /// After `Incr` the new value, and after `Acquire` the remaining quota.
    pub number: i64,
    /// The entry's remaining TTL. After `Acquire`, the time until a refused request fits, or else until the quota next
    /// grows.
    pub ttl: Option<Duration>,
}

impl Outcome {
    #[doc(hidden)]
    #[inline]
    pub fn new(ok: bool, version: u64, number: i64, ttl: Option<Duration>) -> Outcome {
        Outcome { ok, value: Value::default(), version, number, ttl }
    }
}

/// Why an owner has not executed an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The member is not serving the key at present.
    Retry,
    TooBig {
        max: u64,
    },
    NotANumber,
    Overflow,
    NotALimit,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Packet {
    /// A segment of the message stream, or a heartbeat if it has no bytes.
    Segment(Header),
    /// This opening has permanently stopped serving.
    Goodbye {
        opening: u64,
    },
    /// Asks a member which members have the cache open.
    RollCall {
        nonce: u64,
    },
    Roster {
        nonce: u64,
        openings: Vec<(RunId, u64)>,
    },
    /// Asks any member to open the cache, because its last member is leaving.
    Park {
        max_bytes: u64,
    },
    /// The sender has proof that the processes of these members have exited. Only a member that has sent [`Details`]
    /// gets it.
    Exited {
        runs: Vec<RunId>,
    },
}

/// Timestamps are nanoseconds on the monotonic clock of the member that took them.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Header {
    pub link: LinkId,
    /// The receiver's end of the link, as far as the sender knows it.
    pub your_link: Option<LinkId>,
    /// The sender may have had entries when it created its end of the link.
    pub was_established: bool,
    pub era: u64,
    pub sent: u64,
    /// The latest `sent` that the sender has received. It renews the receiver's lease.
    pub echo: u64,
    pub offset: u64,
    pub acked: u64,
}

/// Which partitions a member takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rank {
    /// An equal share.
    Owner,
    /// No partitions.
    Leaving,
    /// Only the partitions that would otherwise lack an owner or a backup.
    Standby,
}

/// Identifies one end of a link. A run's IDs increase monotonically.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LinkId {
    pub opening: u64,
    pub serial: u64,
}

/// Where a member runs. Both are hashes, which are only compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    /// Of `cache_machine`, or else of the kernel's identity, which containers share.
    pub machine: Option<u64>,
    /// Of the advertised IP address.
    pub address: u64,
}

/// What a proposal says about its sender. A later release may append fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Details {
    pub location: Location,
    /// The sender has met another side since its last agreement. The number grows with each member that it meets.
    pub merge: Option<u64>,
    /// The sender knows when it lost contact with the receiver, and has not started over since.
    pub remembers: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Message {
    Request {
        id: u64,
        operation: Operation,
    },
    Reply {
        id: u64,
        result: Result<Outcome, Refusal>,
    },
    /// The sender has installed the ring with this fingerprint.
    Propose {
        round: u64,
        ring: u64,
        rank: Rank,
        value_max: u32,
        #[serde(skip)]
        details: Option<Details>,
    },
    /// The sender has the same ring, and everything that it sent under earlier rings has arrived.
    Accept {
        round: u64,
    },
    /// Requests the number of entries in a partition, preceded by the entries themselves with `fetch`.
    Survey {
        round: u64,
        partition: u16,
        fetch: bool,
    },
    Holding {
        round: u64,
        partition: u16,
        count: u64,
    },
    /// An entry for the backup, or for the fetch of a round.
    Copy {
        era: u64,
        round: Option<u64>,
        key: Blob,
        version: u64,
        expires: Option<u64>,
        #[serde(skip)]
        value: Value,
    },
    Remove {
        key: Blob,
    },
    Discard {
        partition: u16,
    },
    /// The sender has changed this key while it served without the receiver. Only for members that send [`Details`].
    Changed {
        key: Blob,
    },
    /// Follows the last `Changed`. Any key may have changed in the partitions whose bits are set.
    Reported {
        partitions: [u64; 16],
    },
}

impl Operation {
    pub fn new(key: &[u8], action: Action, value: &[u8]) -> Operation {
        Operation { key: Blob::new(key), action, value: value.to_vec().into() }
    }
}

impl Packet {
    pub fn bytes(&self, cache: u64) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(256);
        bytes.extend(cache.to_le_bytes());
        bytes.push(KIND);
        Writer(&mut bytes).value(self);
        bytes
    }

    pub fn is_one(bytes: &[u8]) -> bool {
        bytes.get(8) == Some(&KIND)
    }

    /// Returns the cache's id, the packet, and the bytes after it.
    pub fn read(bytes: &[u8]) -> Option<(u64, Packet, &[u8])> {
        let (packet, rest) = postcard::take_from_bytes(bytes.get(9..)?).ok()?;
        Some((u64::from_le_bytes(*bytes.first_chunk()?), packet, rest))
    }
}

impl Message {
    /// Appends the message without its value.
    pub fn write(&self, bytes: &mut Vec<u8>) {
        Writer(bytes).value(self);
        if let Message::Propose { details: Some(details), .. } = self {
            Writer(bytes).value(details);
        }
    }

    pub fn read(bytes: &[u8]) -> Option<Message> {
        let (mut message, rest) = postcard::take_from_bytes(bytes).ok()?;
        if let (Message::Propose { details, .. }, [_, ..]) = (&mut message, rest) {
            *details = Some(postcard::from_bytes(rest).ok()?);
        }
        Some(message)
    }

    /// The value, which follows the encoded message in the stream.
    pub fn value(&mut self) -> Option<&mut Value> {
        match self {
            Message::Request { operation: Operation { value, .. }, .. }
            | Message::Reply { result: Ok(Outcome { value, .. }), .. }
            | Message::Copy { value, .. } => Some(value),
            _ => None,
        }
    }
}

impl From<Vec<u8>> for Value {
    fn from(bytes: Vec<u8>) -> Value {
        Value((!bytes.is_empty()).then(|| Arc::new(bytes)))
    }
}

impl Deref for Value {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.0.as_ref().map_or(&[], |bytes| bytes)
    }
}
