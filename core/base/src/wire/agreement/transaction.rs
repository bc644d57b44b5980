//! The writes and conditions of a transaction. The Raft log stores them, so only append variants.

use core::cmp::Ordering;

use serde::{Deserialize, Serialize};

use super::Bytes;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    pub key: Bytes,
    /// Compare-and-swap: the version that the key must have. 0 requires that it has neither a value nor claims.
    pub expected: Option<u64>,
    /// `None` deletes.
    pub value: Option<Bytes>,
    pub expiry: Option<Expiry>,
}

/// When the voters delete a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expiry {
    /// With the writer's session.
    Session,
    AfterMs(u64),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    pub key: Bytes,
    pub test: Test,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Test {
    Version(Compare, u64),
    Value(Compare, Option<Bytes>),
    /// The grant with this fencing token still holds the key.
    Granted(u64),
}

/// How a key's version or value must compare to the one in a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Compare {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// The bytes of all keys and values in a transaction.
pub fn size_of_write(conditions: &[Condition], writes: &[Write]) -> usize {
    conditions.iter().map(Condition::size).chain(writes.iter().map(Write::size)).sum()
}

/// Whether a transaction has anything that protocol 2 cannot encode.
pub(super) fn is_extended(conditions: &[Condition], writes: &[Write]) -> bool {
    !conditions.is_empty() || writes.iter().any(|write| write.expiry.is_some())
}

impl Write {
    /// The bytes of its key and value.
    pub fn size(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, |value| value.len())
    }
}

impl Condition {
    /// The bytes of its key and value.
    pub fn size(&self) -> usize {
        self.key.len() + if let Test::Value(_, Some(value)) = &self.test { value.len() } else { 0 }
    }
}

impl Compare {
    pub fn accepts(self, order: Ordering) -> bool {
        match self {
            Compare::Equal => order.is_eq(),
            Compare::NotEqual => order.is_ne(),
            Compare::Less => order.is_lt(),
            Compare::LessOrEqual => order.is_le(),
            Compare::Greater => order.is_gt(),
            Compare::GreaterOrEqual => order.is_ge(),
        }
    }
}
