//! What a voter appends to a Raft message: `format (u8) · trailer (postcard)`, or nothing. Protocol 2 ignores it.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::agreement::{LIST_MAX, Session};
use super::cursor::{Malformed, Read, Reader, Writer};
use crate::id::RunId;

const FORMAT: u8 = 1;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trailer {
    /// Present in a leader's RPCs and in votes.
    pub overdue: Option<OverdueList>,
    /// Present in every message of a durable voter.
    pub store: Option<StoreMark>,
}

/// The sessions whose renewals are overdue, as a leader knew them in one round.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverdueList {
    /// That leader's term and round.
    pub stamp: (u64, u64),
    /// Each has not been renewed for at least this many milliseconds.
    pub sessions: Vec<(Session, u32)>,
}

/// Identifies a voter's store, and its write progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreMark {
    /// The voter's id in Raft: the run that created the store.
    pub id: RunId,
    /// The store's count of writes when this run opened it, and the count that is durable now.
    pub opened: u64,
    pub writes: u64,
}

impl Trailer {
    pub fn write(&self, w: &mut Writer<'_>) {
        if *self != Trailer::default() {
            w.byte(FORMAT);
            w.value(self);
        }
    }

    /// A later version may add fields.
    pub fn read(r: &mut Reader<'_>) -> Read<Trailer> {
        if r.is_empty() || r.byte()? != FORMAT {
            return Ok(Trailer::default());
        }
        let trailer: Trailer = r.value()?;
        if trailer.overdue.as_ref().is_none_or(|list| list.sessions.len() <= LIST_MAX) {
            Ok(trailer)
        } else {
            Err(Malformed)
        }
    }
}
