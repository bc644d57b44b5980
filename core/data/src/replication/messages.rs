//! The messages that collections and logs share: the common header, COMPARE, CANCEL, and the four that acknowledge writes.
//!
//! The table of all messages is in [`crdt::messages`](crate::crdt::messages).

use alloc::vec::Vec;

use super::version_vector::{Dot, VersionVector, Writer};
pub use bruit_base::id::CollectionId;
use bruit_base::wire::cursor::{Malformed, Read, Reader, Writer as Bytes};

/// How many recent writers a COMPARE or a PAGE lists. They usually suffice to reconstruct the whole vector.
pub const RECENT_MAX: usize = 64;

pub const COMPARE: u8 = 2;
pub const ASK: u8 = 5;
pub(crate) const HAVE: u8 = 6;
pub const LIST: u8 = 32;
pub const LISTED: u8 = 33;
pub const CANCEL: u8 = 43;
pub const CATALOG: u8 = 54;
/// Wraps the writes to an item that was deleted before. It has the catalog's version at that deletion.
pub const GENERATION: u8 = 55;

/// A message for [`Acks`](super::acks::Acks). The bytes are its part of [`ack_messages`](super::ack_messages).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckMessage<'a> {
    Ask(Dot, &'a [u8]),
    Have(Dot, &'a [u8]),
    Listed(&'a [u8]),
}

/// A version vector, possibly abbreviated for a receiver whose own vector is nearly equal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outline {
    pub fingerprint: u64,
    pub is_whole: bool,
    /// The entries of all writers, or of the most recent ones.
    pub dots: Vec<Dot>,
}

/// How much of the receiver's vector a COMPARE requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wants {
    Nothing,
    Recent,
    Whole,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    pub known: Outline,
    pub entries: u64,
    pub wants: Wants,
}

impl Outline {
    /// Only the fingerprint.
    pub fn short(vector: &VersionVector) -> Outline {
        Outline { fingerprint: vector.fingerprint(), is_whole: vector.is_empty(), dots: Vec::new() }
    }

    pub fn recent(vector: &VersionVector, recent: impl Iterator<Item = Writer>) -> Outline {
        if vector.len() <= RECENT_MAX {
            return Outline::whole(vector);
        }
        let dots = recent.take(RECENT_MAX).map(|writer| Dot { writer, seq: vector.get(writer) }).collect();
        Outline { fingerprint: vector.fingerprint(), is_whole: false, dots }
    }

    pub fn whole(vector: &VersionVector) -> Outline {
        Outline { fingerprint: vector.fingerprint(), is_whole: true, dots: vector.iter().collect() }
    }

    /// A delta encoding, for a receiver that knows exactly `before`.
    pub fn between(before: &VersionVector, now: &VersionVector) -> Outline {
        let dots = now.iter().filter(|dot| before.get(dot.writer) != dot.seq).collect();
        Outline { fingerprint: now.fingerprint(), is_whole: false, dots }
    }

    /// Reconstructs the vector. `None` if it differs from `near` in writers that are not listed.
    pub fn restore(&self, near: &VersionVector) -> Option<VersionVector> {
        let mut vector = if self.is_whole { VersionVector::default() } else { near.clone() };
        self.dots.iter().for_each(|&dot| vector.set(dot));
        (vector.fingerprint() == self.fingerprint).then_some(vector)
    }

    pub(crate) fn write(&self, w: &mut Bytes<'_>) {
        w.0.extend_from_slice(&self.fingerprint.to_le_bytes());
        w.byte(self.is_whole.into());
        w.varint(self.dots.len() as u64);
        self.dots.iter().for_each(|&dot| write_dot(w, dot));
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Read<Outline> {
        let (fingerprint, is_whole) = (fixed(r)?, r.byte()? & 1 != 0);
        Ok(Outline { fingerprint, is_whole, dots: list(r, read_dot)? })
    }
}

pub fn start(id: CollectionId, kind: u8) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(64);
    bytes.extend_from_slice(&id.0.to_le_bytes());
    bytes.push(kind);
    bytes
}

pub fn write_writer(w: &mut Bytes<'_>, writer: Writer) {
    w.0.extend_from_slice(&writer.get().to_le_bytes());
}

pub fn write_dot(w: &mut Bytes<'_>, dot: Dot) {
    write_writer(w, dot.writer);
    w.varint(dot.seq);
}

pub(crate) fn fixed(r: &mut Reader<'_>) -> Read<u64> {
    Ok(u64::from_le_bytes(r.take(8)?.try_into().map_err(|_| Malformed)?))
}

pub fn read_writer(r: &mut Reader<'_>) -> Read<Writer> {
    Writer::new(fixed(r)?).ok_or(Malformed)
}

pub fn read_dot(r: &mut Reader<'_>) -> Read<Dot> {
    Ok(Dot { writer: read_writer(r)?, seq: r.counter()? })
}

/// Reads a length-prefixed list. A forged length allocates no memory.
pub fn list<'a, T>(r: &mut Reader<'a>, read: impl Fn(&mut Reader<'a>) -> Read<T>) -> Read<Vec<T>> {
    let count = r.varint()?;
    if count > r.len() as u64 {
        return Err(Malformed);
    }
    (0..count).map(|_| read(r)).collect()
}

pub fn compare(id: CollectionId, compare: &Compare) -> Vec<u8> {
    let mut bytes = start(id, COMPARE);
    let mut w = Bytes(&mut bytes);
    compare.known.write(&mut w);
    w.0.extend_from_slice(&compare.entries.to_le_bytes());
    w.byte(compare.wants as u8);
    bytes
}

pub fn ask(id: CollectionId, dot: Dot) -> Vec<u8> {
    let mut bytes = start(id, ASK);
    write_dot(&mut Bytes(&mut bytes), dot);
    bytes
}

pub fn have(id: CollectionId, dot: Dot) -> Vec<u8> {
    let mut bytes = start(id, HAVE);
    write_dot(&mut Bytes(&mut bytes), dot);
    bytes
}

pub fn list_replicas(id: CollectionId) -> Vec<u8> {
    start(id, LIST)
}

pub fn listed(id: CollectionId) -> Vec<u8> {
    start(id, LISTED)
}
