//! Registers and flags: the key "" of a map or set, as in the other languages.

use super::{Collection, DataEntry};
use crate::node::Node;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::error::Result;
use bruit_proto::time::Duration;

/// A replicated value (a multi-value register CRDT). Created by [`Node::register`].
#[derive(Clone)]
pub struct Register(Collection);

/// A replicated boolean in which an enable wins over a concurrent disable. Created by [`Node::flag`].
#[derive(Clone)]
pub struct Flag(Collection);

impl Node {
    /// Opens a register, which is the key "" of the map with this name. Fails like [`Node::collection`].
    pub fn register(&self, name: &str) -> Result<Register> {
        self.collection(Kind::Map, name).map(Register)
    }

    /// Opens a flag, which is the element "" of the set with this name. Fails like [`Node::collection`].
    pub fn flag(&self, name: &str) -> Result<Flag> {
        self.collection(Kind::Set, name).map(Flag)
    }
}

impl Register {
    /// Returns the last writer's value.
    pub fn get(&self) -> Result<Option<DataEntry>> {
        self.0.get(b"")
    }

    /// Returns all concurrently written values, newest first.
    pub fn values(&self) -> Result<Vec<DataEntry>> {
        self.0.siblings(b"")
    }

    /// Replaces all values that this node has seen. See [`Collection::put`].
    pub fn put(&self, value: &[u8], ttl: Option<Duration>) -> Result<u64> {
        self.0.put(b"", value, ttl)
    }

    /// See [`Collection::delete`].
    pub fn delete(&self) -> Result<Option<u64>> {
        self.0.delete(b"")
    }

    /// The underlying map, to wait for writes, watch and close.
    pub fn collection(&self) -> &Collection {
        &self.0
    }
}

impl Flag {
    pub fn is_enabled(&self) -> Result<bool> {
        Ok(self.0.read(b"", |_| ())?.is_some())
    }

    /// See [`Collection::insert`].
    pub fn enable(&self, ttl: Option<Duration>) -> Result<u64> {
        self.0.insert(b"", ttl)
    }

    /// See [`Collection::delete`].
    pub fn disable(&self) -> Result<Option<u64>> {
        self.0.delete(b"")
    }

    /// The underlying set, to wait for writes, watch and close.
    pub fn collection(&self) -> &Collection {
        &self.0
    }
}
