//! The header of all messages between replicas, and the four messages with which writes are acknowledged.
//!
//! The table of all messages is in [`crdt::messages`](crate::crdt::messages).

use alloc::vec::Vec;

use super::version_vector::{Dot, Writer};
pub use bruit_base::id::CollectionId;
use bruit_base::wire::cursor::Writer as Bytes;

pub(crate) const ASK: u8 = 5;
pub(crate) const HAVE: u8 = 6;
pub const LIST: u8 = 32;
pub const LISTED: u8 = 33;

/// A message for [`Acks`](super::acks::Acks). The bytes are its part of [`ack_messages`](super::ack_messages).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckMessage<'a> {
    Ask(Dot, &'a [u8]),
    Have(Dot, &'a [u8]),
    Listed(&'a [u8]),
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
