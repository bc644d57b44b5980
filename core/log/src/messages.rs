//! The messages between a log's replicas, apart from those that all collections share.
//!
//! | number | message | delivery | contents |
//! |---:|---|---|---|
//! | 7 | EVENTS | broadcast | the sender's latest events, contiguous |
//! | 8 | FETCH | to one member | asks for the events after a version vector |
//! | 9 | EVENTS_PAGE | answers FETCH | those events, in the sender's log order |
//! | 10 | SEEK | to one member | asks for single events, because their records are damaged |
//! | 11 | FOUND | answers SEEK | those of them that the sender has, up to a page |
//! | 37 | GROUP | to one member | the progress and the jobs of a [consumer group](super::groups) |
//! | 42 | COMMITTED | to each replica | the [sequencer](super::sequencer) has committed a proposal |
//! | 52 | CALL | to one store | a [client's](super::client) request |
//! | 53 | REPLY | answers CALL | |
//!
//! Records are length-prefixed. Fields that a later version appends to a part are skipped.

use alloc::vec::Vec;

use super::record::{read_vector, vector_bytes};
use super::total_order::CommitNotice;
use bruit_base::wire::cursor::{Read, Reader, Writer as Bytes, with_value};
use bruit_data::crdt::messages::{CollectionId, Message as Common, list, read_dot, start, write_dot};
use bruit_data::replication::version_vector::{Dot, VersionVector};

pub const EVENTS: u8 = 7;
pub const FETCH: u8 = 8;
const EVENTS_PAGE: u8 = 9;
pub const SEEK: u8 = 10;
const FOUND: u8 = 11;
pub(super) const GROUP: u8 = 37;
const COMMITTED: u8 = 42;
pub const CALL: u8 = 52;
pub(super) const REPLY: u8 = 53;

/// Ends a FOUND whose sender has lost none of the requested events. It is encoded as an empty `Removed` record.
pub(super) const VOUCHER: &[u8] = &[3, 0];

/// The maximum number of events in a SEEK, and how many of them release 0.1.1 looks up.
pub const SOUGHT_MAX: usize = 1024;
pub const SOUGHT_MAX_RELEASED: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message<'a> {
    /// Length-prefixed records.
    Events(&'a [u8]),
    Fetch(Fetch),
    Page(Page<'a>),
    /// The request number, and the requested events.
    Seek(u64, Vec<Dot>),
    /// The number of the SEEK, and the records.
    Found(u64, &'a [u8]),
    Group(&'a [u8]),
    Committed(CommitNotice),
    Call(&'a [u8]),
    Reply(&'a [u8]),
    Common(Common<'a>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetch {
    pub number: u64,
    pub known: VersionVector,
    /// The cursor into the receiver's log from its last page, or 0 in the first FETCH.
    pub place: u64,
    /// The sender accepts a gap if no member retains the earlier events.
    pub takes_gap: bool,
    /// The sender is a store that holds every topic, which the receiver's catalog may not show yet.
    pub holds_all: bool,
    /// The maximum number of pages to return. They are numbered consecutively.
    pub pages: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<'a> {
    /// The number of the FETCH, incremented for each further page.
    pub number: u64,
    /// The cursor at which the page begins: that of the FETCH, or the end of the previous page.
    pub start: u64,
    /// The cursor of the next page, or 0 if this is the last.
    pub place: u64,
    /// The next page follows without another FETCH.
    pub goes_on: bool,
    /// The sender no longer retains the events up to these.
    pub floor: VersionVector,
    /// In the first and the last page: the sender's version vector, including compacted events.
    pub known: VersionVector,
    pub records: &'a [u8],
    /// The sender's [`Access::fingerprint`](super::access::Access::fingerprint), or 0 if it has no rules.
    pub rules: u64,
    /// The sender has not caught up yet: see [`newcomers`](bruit_data::replication::newcomers).
    pub is_of_newcomer: bool,
    /// The sender opened the log while its only durable replica was offline, and has not fetched those events since.
    pub lacks_history: bool,
    /// The sender has never compacted events or fetched compacted ones. If an event is left out, its disk has lost it.
    pub is_dense: bool,
    /// The sender's disk has lost records. An event up to these that is left out may be lost rather than compacted.
    pub doubted: VersionVector,
    /// The sender's summary of the total order, with the first and the last page.
    pub order: &'a [u8],
    /// What a newcomer still lacks, with its first and last page: see [`catch_up`](bruit_data::replication::catch_up).
    pub backlog: &'a [u8],
}

/// Starts an EVENTS message. Append records with [`add`].
pub fn events(id: CollectionId) -> Vec<u8> {
    start(id, EVENTS)
}

pub fn found(id: CollectionId, number: u64) -> Vec<u8> {
    let mut bytes = start(id, FOUND);
    Bytes(&mut bytes).varint(number);
    bytes
}

pub fn committed(id: CollectionId, notice: CommitNotice) -> Vec<u8> {
    with_value(start(id, COMMITTED), &notice)
}

pub fn add(message: &mut Vec<u8>, record: &[u8]) {
    Bytes(message).bytes(record);
}

pub fn fetch(id: CollectionId, fetch: &Fetch) -> Vec<u8> {
    let mut bytes = start(id, FETCH);
    let mut w = Bytes(&mut bytes);
    w.varint(fetch.number);
    w.bytes(&vector_bytes(&fetch.known));
    w.varint(fetch.place);
    w.byte(u8::from(fetch.takes_gap) | u8::from(fetch.holds_all) << 1);
    w.varint(fetch.pages);
    bytes
}

/// The number of the first page that a FETCH requests.
pub fn requested_page(bytes: &[u8]) -> Option<u64> {
    let [FETCH, rest @ ..] = bytes.get(8..)? else { return None };
    Reader::new(rest).varint().ok()
}

pub fn page_number(bytes: &[u8]) -> Option<u64> {
    let [EVENTS_PAGE, rest @ ..] = bytes.get(8..)? else { return None };
    Reader::new(rest).varint().ok()
}

pub fn page(id: CollectionId, page: &Page<'_>) -> Vec<u8> {
    let mut bytes = start(id, EVENTS_PAGE);
    bytes.reserve(page.records.len() + 64);
    let mut w = Bytes(&mut bytes);
    w.varint(page.number);
    w.varint(page.start);
    w.varint(page.place);
    w.byte(page.goes_on.into());
    w.bytes(&vector_bytes(&page.floor));
    w.bytes(&vector_bytes(&page.known));
    w.bytes(page.records);
    let has_tail = !page.order.is_empty() || !page.backlog.is_empty();
    let has_more = !page.doubted.is_empty() || has_tail;
    if page.rules != 0 || page.is_of_newcomer || page.is_dense || page.lacks_history || has_more {
        w.varint(page.rules);
        w.byte(u8::from(page.is_of_newcomer) | u8::from(page.is_dense) << 1 | u8::from(page.lacks_history) << 2);
    }
    if has_more {
        w.bytes(&vector_bytes(&page.doubted));
    }
    if has_tail {
        w.bytes(page.order);
        w.0.extend_from_slice(page.backlog);
    }
    bytes
}

pub fn seek(id: CollectionId, number: u64, dots: &[Dot]) -> Vec<u8> {
    let mut bytes = start(id, SEEK);
    Bytes(&mut bytes).varint(number);
    let mut w = Bytes(&mut bytes);
    w.varint(dots.len() as u64);
    dots.iter().for_each(|&dot| write_dot(&mut w, dot));
    bytes
}

/// Iterates over a message's records.
pub fn records(bytes: &[u8]) -> impl Iterator<Item = Read<&[u8]>> {
    let mut r = Reader::new(bytes);
    core::iter::from_fn(move || {
        let record = (!r.is_empty()).then(|| r.bytes())?;
        if record.is_err() {
            r = Reader::new(&[]);
        }
        Some(record)
    })
}

impl<'a> Message<'a> {
    /// `None` for a message type of a later version.
    pub fn read(bytes: &'a [u8]) -> Read<Option<Message<'a>>> {
        let vector = |r: &mut Reader<'a>| r.part(|r| read_vector(r));
        let Some((head, rest)) = bytes.split_at_checked(9) else { return Common::read(bytes).map(|_| None) };
        let r = &mut Reader::new(rest);
        Ok(Some(match head[8] {
            EVENTS => Message::Events(rest),
            FETCH => {
                let (number, known, place, flags) = (r.varint()?, vector(r)?, r.varint()?, r.byte()?);
                let (takes_gap, holds_all) = (flags & 1 != 0, flags & 2 != 0);
                Message::Fetch(Fetch { number, known, place, takes_gap, holds_all, pages: r.varint()? })
            }
            EVENTS_PAGE => {
                let (number, start, place, goes_on) = (r.varint()?, r.varint()?, r.varint()?, r.byte()? & 1 != 0);
                let (floor, known) = (vector(r)?, vector(r)?);
                let records = r.bytes()?;
                let rules = if r.is_empty() { 0 } else { r.varint()? };
                let flags = if r.is_empty() { 0 } else { r.byte()? };
                let (is_of_newcomer, is_dense) = (flags & 1 != 0, flags & 2 != 0);
                let doubted = if r.is_empty() { VersionVector::default() } else { vector(r)? };
                Message::Page(Page {
                    number,
                    start,
                    place,
                    goes_on,
                    floor,
                    known,
                    records,
                    rules,
                    is_of_newcomer,
                    lacks_history: flags & 4 != 0,
                    is_dense,
                    doubted,
                    order: if r.is_empty() { &[] } else { r.bytes()? },
                    backlog: r.rest(),
                })
            }
            GROUP => Message::Group(rest),
            CALL => Message::Call(rest),
            REPLY => Message::Reply(rest),
            COMMITTED => Message::Committed(r.value()?),
            SEEK => Message::Seek(r.varint()?, list(r, read_dot)?),
            FOUND => Message::Found(r.varint()?, r.rest()),
            _ => return Ok(Common::read(bytes)?.map(Message::Common)),
        }))
    }
}
