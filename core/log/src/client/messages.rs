//! The bodies of CALL and REPLY: a number, and a [`Request`] or a [`Reply`] in postcard. A page's records follow it.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::consumer_groups::{GroupKey, Room};
use crate::selection::Selection;
use crate::stats::{LogStats, ReaderStats};
use bruit_base::error::{Code, Error};
use bruit_data::replication::ack_messages::Frontier;
use bruit_data::replication::version_vector::Dot;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Asks for the predecessors of the client's first event.
    Open,
    /// Creates a reader, and asks for its first page. With `takes_gap`, a place that the store does not know is a gap.
    Read {
        selection: Selection,
        from: Option<Cursor>,
        takes_gap: bool,
    },
    /// Asks for the page after the one that answered that call. A repeated call may have had two different answers, so
    /// the place must match too.
    Continue {
        call: u64,
        place: u64,
    },
    /// Asks whether an event has this idempotency key.
    Key([u8; 16]),
    Place(String),
    Commit(Vec<(String, u64)>),
    Purge,
    Stats,
    Readers,
    Get(Dot),
    Compare(Dot, Dot),
    /// From one store to another, without a reply.
    Bookmarks(Vec<(String, Bookmark)>),
    /// Asks for at least this much room in a log with `keep_unacked`.
    Reserve(Room),
    DeleteGroup(GroupKey),
    Redrive(GroupKey),
    /// The client appends nothing after this event, so another may continue its writer ID. It has no reply.
    Bequeath(Dot),
    /// The client's events follow these, which a majority once had. A store that lacks them after a sync records a gap,
    /// because a reset of the stores has lost them.
    Require(Vec<Dot>),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Reply {
    /// The store works on the call, or waits for an event.
    Pending,
    /// The store does not have that reader or place.
    Unknown,
    Failed(i32, String),
    Done,
    /// The client may continue the writer ID of `bequest` after that event.
    Opened {
        predecessors: Vec<Dot>,
        events: u64,
        bequest: Option<Dot>,
    },
    /// `passed` extends the reader's cursor. `events` is the size of the log.
    Page {
        items: Vec<(Item, u64)>,
        passed: Frontier,
        place: u64,
        events: u64,
    },
    Key(Option<Dot>),
    Place(Option<Cursor>),
    Stats(LogStats),
    Readers(Vec<ReaderStats>),
    Event(Option<Event>),
    /// As an `Ordering`, or the event that is missing.
    Order(Result<Option<i8>, Dot>),
    Room(Room),
    Count(u64),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Item {
    /// Its payload has this length, and follows the reply.
    Event(Event, u32),
    Ready,
    Gap(Option<u64>),
}

/// An event without its payload.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Event {
    pub topic: String,
    pub member: String,
    pub created: u64,
    pub dot: Dot,
}

/// Where a reader resumes. The place is valid at the store that issued it, and at all with `one_order`. The version
/// vector is valid everywhere.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Cursor {
    pub place: u64,
    pub passed: Option<Frontier>,
}

/// A named reader's cursor. The higher version wins.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Bookmark {
    pub version: u64,
    pub cursor: Cursor,
}

impl Request {
    pub fn changes_log(&self) -> bool {
        use Request::{Bequeath, Bookmarks, Commit, DeleteGroup, Purge, Redrive, Require};
        matches!(self, Commit(_) | Purge | Bookmarks(_) | DeleteGroup(_) | Redrive(_) | Bequeath(_) | Require(_))
    }
}

impl From<Error> for Reply {
    fn from(error: Error) -> Reply {
        Reply::Failed(error.code as i32, error.text)
    }
}

impl Reply {
    /// The error of a reply that is not the expected one.
    pub fn into_error(self) -> Error {
        match self {
            Reply::Failed(code, text) => {
                use Code::{Busy, Canceled, Invalid, Io, Limit, NotFound, Refused, Unsupported};
                let mut known = [Refused, Limit, NotFound, Busy, Canceled, Invalid, Unsupported].into_iter();
                Error::new(known.find(|&known| known as i32 == code).unwrap_or(Io), text)
            }
            _ => Error::new(Code::Io, "a store has sent an unexpected reply; check that all members run one release"),
        }
    }
}
