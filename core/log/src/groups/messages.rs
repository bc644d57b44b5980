//! The body of GROUP: a [`Notice`] in postcard, and then records.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::options::GroupKey;
use super::progress::Progress;
use crate::dot_set::DotSet;
use crate::messages::GROUP;
use bruit_data::crdt::messages::{CollectionId, start};
use bruit_data::replication::version_vector::Writer;

/// It names openings, so that a late message has no effect on the next one.
#[derive(Debug, Serialize, Deserialize)]
pub struct Notice {
    pub group: GroupKey,
    pub from: Writer,
    pub to: Writer,
    pub subject: Subject,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Subject {
    /// Its records are grants.
    Status(Sequence, Stance, Progress),
    /// Asks for events that the coordinator's replica lacks.
    Seek(u64, DotSet),
    /// Answers the `Seek` with that number, with up to a page of records.
    Found(u64),
    /// Precedes the pages of a fetch, so that a replica that has caught up knows of all purges. It is for any opening.
    Purged(DotSet),
}

/// A number and the coordinator's opening. `None` precedes all.
pub type Term = Option<(u64, Writer)>;

/// Lets both ends of a link detect a lost status.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Sequence {
    pub serial: u64,
    /// The status on which the progress builds. 0: the progress is complete.
    pub previous: u64,
    /// The last serial that the sender has received.
    pub echo: u64,
    /// It has missed none since a complete one.
    pub is_synced: bool,
    pub wants_reply: bool,
    pub wall: u64,
}

/// A member's part in a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stance {
    /// It accepts grants only in this term.
    pub term: Term,
    pub is_coordinator: bool,
    /// It has heard from that term's coordinator lately.
    pub is_following: bool,
    pub demand: Option<Demand>,
    /// The other openings that it knows to have consumers.
    pub consumers: Vec<Writer>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Demand {
    pub held: DotSet,
    /// How many more jobs it takes.
    pub credit: u32,
    /// Its jobs are revoked once it has been silent for this long.
    pub timeout_ms: u32,
    pub max_unacked: u32,
    pub ordered: bool,
}

impl Notice {
    pub fn bytes(&self, id: CollectionId) -> Vec<u8> {
        postcard::to_extend(self, start(id, GROUP)).expect("a vector takes all bytes")
    }

    pub fn read(body: &[u8]) -> Option<(Notice, &[u8])> {
        postcard::take_from_bytes::<Notice>(body).ok().filter(|(notice, _)| notice.group.is_valid())
    }
}
