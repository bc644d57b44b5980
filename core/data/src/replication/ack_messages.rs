//! The message parts and the stored record that carry replica sets: a version byte, then postcard.
//!
//! [`Question`] and [`Answer`] are appended to ASK and HAVE. An earlier release skips them and appends nothing, which
//! is how a replica recognizes it. A part of an unknown version counts as absent.

use alloc::vec::Vec;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::census::Standing;
use super::holes::Missing;
use super::replica_set::Record;
use super::version_vector::{Dot, VersionVector, Writer};
use bruit_base::rng::mix;
use bruit_base::wire::cursor::{Malformed, Read, with_value};

/// docs/reference/abi.md names the commit that introduced each version.
const VERSION: u8 = 1;

/// Ends the HAVE of a newcomer that may be cut off from the cluster. No part has this version, so earlier releases skip
/// it.
pub const UNANCHORED: u8 = 0;

/// The maximum number of writers in a question, so that it fits in one message. The asker's own writes are always
/// covered.
const WRITERS_MAX: usize = 32 << 10;

/// Follows an ASK.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Question {
    /// The digest of the sender's replica set.
    pub digest: u64,
    pub set: Option<Vec<Record>>,
    /// Asks whether the receiver covers this version vector: for a hand-over, or for the writes of earlier openings.
    pub vector: Option<Frontier>,
    /// Broadcasts should have arrived by now, so the receiver should fetch what it lacks.
    pub is_urgent: bool,
    /// Only fsynced writes count.
    pub is_durable: bool,
}

/// A version vector as writers and sequence numbers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Frontier(Vec<(u64, u64)>);

impl FromIterator<Dot> for Frontier {
    fn from_iter<I: IntoIterator<Item = Dot>>(dots: I) -> Frontier {
        Frontier(dots.into_iter().map(|dot| (dot.writer.get(), dot.seq)).collect())
    }
}

impl Frontier {
    pub fn of(known: &VersionVector) -> Frontier {
        known.iter().take(WRITERS_MAX).collect()
    }

    pub fn dots(&self) -> impl Iterator<Item = Dot> {
        self.0.iter().filter_map(|&(writer, seq)| Some(Dot { writer: Writer::new(writer)?, seq }))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn is_covered_by(&self, known: &VersionVector) -> bool {
        self.0.iter().all(|&(writer, seq)| Writer::new(writer).is_some_and(|writer| known.get(writer) >= seq))
    }

    /// Matches an answer to its question.
    pub fn digest(&self) -> u64 {
        self.0.iter().fold(0, |digest, &(writer, seq)| mix(digest ^ mix(writer) ^ seq))
    }
}

/// Follows a HAVE. A log's [`Missing`] events may follow it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Answer {
    /// The opening that has the writes.
    pub writer: u64,
    pub digest: u64,
    /// Present if the digests differ, so that no copy is counted without knowing its holder's replica set.
    pub set: Option<Vec<Record>>,
    /// The sender has learned the replica set.
    pub is_settled: bool,
    pub is_leaving: bool,
    /// The [digest](Frontier::digest) of [`Question::vector`], if the sender covers it.
    pub covers: Option<u64>,
    /// The sender started with data from its store.
    pub is_resumed: bool,
    /// The confirmed writes are fsynced.
    pub is_durable: bool,
}

/// Follows a LIST.
#[derive(Debug, Serialize, Deserialize)]
pub struct Inquiry {
    pub store: StoreKey,
}

/// Identifies the file of a collection or a log. A member can compute it from a directory listing, unlike a
/// collection's id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StoreKey(pub u32);

/// The body of LISTED: the replicas in a member's table, dead ones included. The names of holders may follow it,
/// and then [`Dead`](super::absentees::Dead).
#[derive(Debug, Serialize, Deserialize)]
pub struct Testimony {
    pub standing: Standing,
    /// The member has a stored copy that it has not opened, so a replica set exists that it cannot list.
    pub has_closed_store: bool,
    pub set: Vec<Record>,
    /// The size of the largest collection that the member would park, in bytes.
    pub parking_space: u64,
}

/// What a replica stores with its data. The backlog of a [catch-up](super::catch_up) may follow.
#[derive(Debug, Serialize, Deserialize)]
pub struct Remembered {
    pub is_settled: bool,
    pub set: Vec<Record>,
}

pub fn append(mut bytes: Vec<u8>, part: &impl Serialize) -> Vec<u8> {
    bytes.push(VERSION);
    with_value(bytes, part)
}

pub fn read<T: DeserializeOwned>(bytes: &[u8]) -> Read<Option<T>> {
    Ok(split(bytes)?.map(|(part, _)| part))
}

/// Decodes a part, and a second one that a later release may have appended.
pub fn read_both<T: DeserializeOwned, U: DeserializeOwned>(bytes: &[u8]) -> Read<(Option<T>, Option<U>)> {
    let Some((first, rest)) = split(bytes)? else { return Ok((None, None)) };
    Ok((Some(first), read(rest)?))
}

/// The parts of a HAVE, and whether it ends with [`UNANCHORED`].
pub fn read_have(bytes: &[u8]) -> Read<(Option<Answer>, Option<Missing>, bool)> {
    let Some((answer, rest)) = split(bytes)? else { return Ok((None, None, false)) };
    let (missing, after) = split(rest)?.unzip();
    Ok((Some(answer), missing, after.unwrap_or(rest).first() == Some(&UNANCHORED)))
}

/// Decodes a part, and returns it with the remaining bytes.
pub fn split<T: DeserializeOwned>(bytes: &[u8]) -> Read<Option<(T, &[u8])>> {
    match bytes {
        [VERSION, rest @ ..] => postcard::take_from_bytes(rest).map(Some).map_err(|_| Malformed),
        _ => Ok(None),
    }
}
