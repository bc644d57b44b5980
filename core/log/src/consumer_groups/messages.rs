//! The body of GROUP: a [`Notice`] in postcard, and then records. The first record of a status may be a
//! [`Supplement`].

use alloc::vec::Vec;

use bruit_base::wire::cursor::{Reader, with_value};
use serde::{Deserialize, Serialize};

use super::options::GroupKey;
use super::progress::{Letters, Life, Progress};
use crate::dot_set::DotSet;
use crate::messages::GROUP;
use bruit_data::crdt::messages::{CollectionId, start};
use bruit_data::replication::version_vector::Writer;

/// The first byte of a supplement. Release 0.1.2 ignores it as a record of an unknown type.
const SUPPLEMENT: u8 = 0x80;

/// Addressed between openings of the log, so that a late message cannot affect a later opening.
#[derive(Debug, Serialize, Deserialize)]
pub struct Notice {
    pub group: GroupKey,
    pub from: Writer,
    pub to: Writer,
    pub subject: Subject,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Subject {
    /// The records that follow are grants.
    Status(Sequence, Stance, Progress),
    /// Asks for events that the coordinator's replica lacks.
    Seek(u64, DotSet),
    /// Answers the `Seek` with that number, with up to a page of records.
    Found(u64),
    /// Precedes the pages of a fetch, so that a replica that has caught up knows of all purges. Any opening accepts it.
    Purged(DotSet),
    /// Asks which events a replica has, for a [barrier](super::barrier). `rest` is the fingerprint of the sender's
    /// version vector without the active writers. Only for members that send a [`Supplement`].
    Compare { number: u64, active: Vec<Writer>, rest: u64 },
    /// Answers the `Compare` with that number.
    Holds(u64, DotSet),
}

/// A term number and the coordinator's opening. `None` precedes all terms.
pub type Term = Option<(u64, Writer)>;

/// Lets both ends of a link detect a lost status.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Sequence {
    pub serial: u64,
    /// The serial of the status that this delta follows. 0 if the status carries the full progress.
    pub previous: u64,
    /// The last serial that the sender has received.
    pub echo: u64,
    /// The sender has missed no status since the last full one.
    pub is_synced: bool,
    pub wants_reply: bool,
    pub wall: u64,
}

/// The part of a status that release 0.1.2 lacks. Later releases may append fields.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Supplement {
    /// The sender holds jobs back until the receiver has stored a status with a higher serial than this.
    pub awaited: u64,
    /// The sender has stored the receiver's progress up to the status with this serial.
    pub stored: u64,
    /// The digest of a candidate's progress. A replica with the same progress need not send it.
    pub digest: Option<u64>,
    /// The progress belongs to this generation.
    pub life: Life,
    pub letters: Letters,
    /// The sender's [seal](bruit_data::replication::stores::Stores::seal), or 0 without declared stores.
    pub seal: u64,
    pub is_client: bool,
    /// Where the sender's consumers want a new group to start.
    pub since: u64,
    /// For the receiver's next [`Job::missing`](super::Job::missing).
    pub missing: u64,
}

/// A member's role in a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stance {
    /// The member accepts grants only in this term.
    pub term: Term,
    pub is_coordinator: bool,
    /// The member has recently heard from that term's coordinator.
    pub is_following: bool,
    pub demand: Option<Demand>,
    /// The other openings that it knows to have consumers.
    pub consumers: Vec<Writer>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Demand {
    pub held: DotSet,
    /// How many more jobs the member accepts.
    pub credit: u32,
    /// The member's jobs are revoked once it has been silent for this long.
    pub timeout_ms: u32,
    pub max_unacked: u32,
    pub ordered: bool,
}

impl Notice {
    pub fn bytes(&self, id: CollectionId) -> Vec<u8> {
        with_value(start(id, GROUP), self)
    }

    pub fn read(body: &[u8]) -> Option<(Notice, &[u8])> {
        postcard::take_from_bytes::<Notice>(body).ok().filter(|(notice, _)| notice.group.is_valid())
    }
}

impl Supplement {
    pub fn before(&self, grants: &[u8]) -> Vec<u8> {
        let mut records = Vec::new();
        crate::messages::add(&mut records, &with_value(Vec::from([SUPPLEMENT]), self));
        records.extend_from_slice(grants);
        records
    }

    /// Splits the records of a status into its supplement and its grants.
    pub fn split(records: &[u8]) -> (Option<Supplement>, &[u8]) {
        let mut r = Reader::new(records);
        match r.bytes() {
            Ok([SUPPLEMENT, fields @ ..]) => (postcard::from_bytes(fields).ok(), r.rest()),
            _ => (None, records),
        }
    }
}
