//! A cut: one step of the total order.
//!
//! A cut lists its events, so their positions do not depend on what a replica retains. Release 0.1.1 knows only the
//! version vector, sorts the events itself, and numbers notes too. While such a member has the log open, cuts have no
//! list.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::record::{read_vector, vector_bytes};
use bruit_base::id::COUNTER_MAX;
use bruit_base::wire::cursor::{Malformed, Read, Reader, Writer as Bytes, with_value};
use bruit_data::replication::version_vector::{Dot, VersionVector};

/// The topic of notes. Applications cannot use it.
pub const CUT_TOPIC: &str = "\u{1}cut";

/// The version of the trailer that follows the version vector.
const TRAILER: u8 = 1;

/// Release 0.1.1 reads this as cut number 0, and ignores it.
const PROPOSAL: [u8; 4] = [0; 4];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cut {
    pub number: u64,
    /// How many events and notes the earlier cuts cover, and how many this one adds.
    pub before: u64,
    pub size: u64,
    /// The events up to the end of this cut. With a list, it may omit the writers that have nothing in this cut.
    pub covered: VersionVector,
    /// Increases with each sequencer. 0 for a sequencer of release 0.1.1.
    pub term: u64,
    pub list: Option<List>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct List {
    /// The position before its first event.
    pub start: u64,
    /// Runs of one writer's consecutive events: the first event, and the count.
    pub runs: Vec<(Dot, u64)>,
}

/// The payload of an event with [`CUT_TOPIC`].
#[derive(Debug)]
pub enum Note {
    Proposal(Cut),
    Announcement(Cut),
}

impl Note {
    pub fn bytes(&self) -> Vec<u8> {
        match self {
            Note::Proposal(cut) => [&PROPOSAL[..], &cut.bytes()].concat(),
            Note::Announcement(cut) => cut.bytes(),
        }
    }

    /// `None` for a note without a cut.
    pub fn read(bytes: &[u8]) -> Option<Note> {
        match bytes.strip_prefix(&PROPOSAL) {
            Some(rest) => Cut::read(rest).ok().map(Note::Proposal),
            None => Cut::read(bytes).ok().map(Note::Announcement),
        }
    }
}

impl Cut {
    pub fn bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        [self.number, self.before, self.size].into_iter().for_each(|number| Bytes(&mut bytes).varint(number));
        bytes.extend(vector_bytes(&self.covered));
        with_value(bytes, &(TRAILER, self.term, &self.list))
    }

    pub fn read(bytes: &[u8]) -> Read<Cut> {
        let r = &mut Reader::new(bytes);
        let (number, before, size, covered) = (r.counter()?, r.counter()?, r.counter()?, read_vector(r)?);
        let (term, list) = match r.byte() {
            Ok(TRAILER) => postcard::from_bytes(r.rest()).map_err(|_| Malformed)?,
            _ => (0, None),
        };
        let cut = Cut { number, before, size, covered, term, list };
        let is_covered = |&(first, count): &(Dot, u64)| {
            first.seq > 0 && count > 0 && first.seq.saturating_add(count - 1) <= cut.covered.get(first.writer)
        };
        if cut.runs().iter().all(is_covered) && cut.end() < COUNTER_MAX { Ok(cut) } else { Err(Malformed) }
    }

    pub fn runs(&self) -> &[(Dot, u64)] {
        self.list.as_ref().map_or(&[], |list| &list.runs)
    }

    /// The position before its first event.
    pub fn start(&self) -> u64 {
        self.list.as_ref().map_or(self.before, |list| list.start)
    }

    /// The position of its last event.
    pub fn end(&self) -> u64 {
        match &self.list {
            Some(list) => list.runs.iter().fold(list.start, |end, &(_, count)| end.saturating_add(count)),
            None => self.before.saturating_add(self.size),
        }
    }

    pub fn follows(&self, last: &Cut) -> bool {
        (self.number, self.before) == (last.number + 1, last.before.saturating_add(last.size))
    }

    /// The next cut, without a list. `ordered` is what all cuts so far cover.
    pub fn next(&self, covered: VersionVector, ordered: &VersionVector) -> Cut {
        let (before, size) = (self.before.saturating_add(self.size), ordered.lacks(&covered));
        Cut { number: self.number + 1, before, size, covered, term: self.term, list: None }
    }
}
