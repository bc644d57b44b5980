//! What a log keeps at each position: an event, or a note about events that are missing.
//!
//! An event has the same bytes at all members, so a damaged one can be fetched from another. It says what its writer had when it
//! wrote: either everything, or what was new since an earlier event of the same writer that says everything. So two
//! events tell which of them came first, or that neither knew of the other, and most events say little.

use alloc::vec::Vec;

use bruit_base::message::TOPIC_MAX;
use bruit_base::wire::cursor::{Malformed, Read, Reader, Writer as Bytes};
use bruit_data::crdt::messages::{list, read_dot, read_writer, write_dot, write_writer};
use bruit_data::replication::version_vector::{Dot, VersionVector, Writer};

const EVENT: u8 = 1;
const GAP: u8 = 2;
const REMOVED: u8 = 3;
const WITHHELD: u8 = 4;
const SKIPPED: u8 = 5;

/// The version of what may follow an event's data. Members that do not know it store and forward it unread.
const TRAILER: u8 = 1;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record<'a> {
    Event(Event<'a>),
    /// Events that no member had any more when this one asked: of each writer, the first and the last.
    Gap(Vec<(Dot, u64)>),
    /// Events that gave way to later ones of their topic or member.
    Removed(Vec<(Dot, u64)>),
    /// An event without its data, which this member may not have (`access`).
    Withheld(Event<'a>),
    /// How many events among the following ones another member had compacted away when this one fetched them. With 0 it only ends a
    /// batch that was committed in part, or a lost tail. It is never sent.
    Skipped(u64),
    /// A later version's.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event<'a> {
    pub dot: Dot,
    /// In milliseconds since 1970, by its writer's clock.
    pub created: u64,
    /// The name of the member that wrote it.
    pub author: &'a str,
    pub topic: &'a str,
    /// How many events of the same writer lie between this one and the one that says everything; 0: this one does.
    pub back: u64,
    /// What the writer had of others: the last event of each writer.
    pub seen: Vec<Dot>,
    pub payload: &'a [u8],
    /// How many events of the same atomic batch follow it.
    pub more: u64,
    /// How far its [stamp](Event::stamp) is ahead of `created`.
    pub lead: u64,
    pub tag: Tag<'a>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Tag<'a> {
    #[default]
    None,
    /// The hash of its batch's idempotency key. In the note that stands for a duplicate, it [names the original](Tag::original).
    Key(&'a [u8]),
    /// It is a copy of an event at which this group has failed.
    DeadLetter(&'a str),
}

impl Tag<'_> {
    /// One byte longer than a hash, so that release 0.1.2 ignores it.
    pub fn name_original(dot: Dot) -> Vec<u8> {
        [&[0][..], &dot.writer.get().to_le_bytes(), &dot.seq.to_le_bytes()].concat()
    }

    pub fn original(self) -> Option<Dot> {
        let Tag::Key([0, dot @ ..]) = self else { return None };
        let (&[writer, seq], []) = dot.as_chunks() else { return None };
        Some(Dot { writer: Writer::new(u64::from_le_bytes(writer))?, seq: u64::from_le_bytes(seq) })
    }
}

/// The least stamp of an event that is created at that time.
pub fn stamp_of(created: u64) -> u64 {
    created.saturating_mul(1 << 10)
}

impl<'a> Event<'a> {
    /// A hybrid logical timestamp: above those of the other writers' events that its writer had, and at least that of its last one.
    pub fn stamp(&self) -> u64 {
        stamp_of(self.created).saturating_add(self.lead)
    }

    pub fn write(&self, w: &mut Bytes<'_>) {
        self.write_before(false, w);
    }

    /// If a proof follows, the trailer has all its fields.
    pub(super) fn write_before(&self, has_proof: bool, w: &mut Bytes<'_>) {
        w.byte(EVENT);
        self.write_parts(w);
        w.bytes(self.payload);
        self.write_trailer(has_proof, w);
    }

    pub fn write_withheld(&self, w: &mut Bytes<'_>) {
        w.byte(WITHHELD);
        self.write_parts(w);
        w.bytes(&[]);
        self.write_trailer(false, w);
    }

    fn write_trailer(&self, is_whole: bool, w: &mut Bytes<'_>) {
        let has_tag = is_whole || !matches!(self.tag, Tag::None);
        if self.more > 0 || self.lead > 0 || has_tag {
            w.byte(TRAILER);
            w.varint(self.more);
        }
        if self.lead > 0 || has_tag {
            w.varint(self.lead);
        }
        if has_tag {
            w.value(&self.tag);
        }
    }

    fn write_parts(&self, w: &mut Bytes<'_>) {
        write_dot(w, self.dot);
        w.varint(self.created);
        w.text(self.author);
        w.text(self.topic);
        w.varint(self.back);
        w.varint(self.seen.len() as u64);
        self.seen.iter().for_each(|&dot| write_dot(w, dot));
    }

    fn read(r: &mut Reader<'a>) -> Read<Event<'a>> {
        let (dot, created, author, topic) = (read_dot(r)?, r.varint()?, r.text()?, r.text()?);
        let (back, seen, payload) = (r.varint()?, list(r, read_dot)?, r.bytes()?);
        if dot.seq == 0 || back >= dot.seq || topic.len() > TOPIC_MAX {
            return Err(Malformed);
        }
        let has_trailer = r.byte() == Ok(TRAILER);
        let (more, lead) = if has_trailer { (r.varint()?, r.varint().unwrap_or(0)) } else { (0, 0) };
        let tag =
            if has_trailer && !r.is_empty() { postcard::from_bytes(r.rest()).unwrap_or_default() } else { Tag::None };
        Ok(Event { dot, created, author, topic, back, seen, payload, more, lead, tag })
    }
}

pub fn write_gap(w: &mut Bytes<'_>, gap: &[(Dot, u64)]) {
    w.byte(GAP);
    write_ranges(w, gap);
}

pub fn write_removed(w: &mut Bytes<'_>, removed: &[(Dot, u64)]) {
    w.byte(REMOVED);
    write_ranges(w, removed);
}

pub fn write_skipped(w: &mut Bytes<'_>, count: u64) {
    w.byte(SKIPPED);
    w.varint(count);
}

fn write_ranges(w: &mut Bytes<'_>, ranges: &[(Dot, u64)]) {
    w.varint(ranges.len() as u64);
    for &(first, last) in ranges {
        write_writer(w, first.writer);
        w.varint(first.seq);
        w.varint(last);
    }
}

fn read_ranges(r: &mut Reader<'_>) -> Read<Vec<(Dot, u64)>> {
    list(r, |r| {
        let (first, last) = (Dot { writer: read_writer(r)?, seq: r.counter()? }, r.counter()?);
        if first.seq == 0 || last < first.seq { Err(Malformed) } else { Ok((first, last)) }
    })
}

impl<'a> Record<'a> {
    pub fn read(bytes: &'a [u8]) -> Read<Record<'a>> {
        let r = &mut Reader::new(bytes);
        Ok(match r.byte()? {
            EVENT => Record::Event(Event::read(r)?),
            GAP => Record::Gap(read_ranges(r)?),
            REMOVED => Record::Removed(read_ranges(r)?),
            WITHHELD => Record::Withheld(Event::read(r)?),
            SKIPPED => Record::Skipped(r.varint()?),
            _ => Record::Unknown,
        })
    }

    /// How many events it stands for.
    pub fn events(&self) -> u64 {
        match self {
            Record::Gap(ranges) | Record::Removed(ranges) => {
                ranges.iter().map(|(first, last)| last - first.seq + 1).fold(0, u64::saturating_add)
            }
            Record::Skipped(count) => *count,
            Record::Event(_) | Record::Withheld(_) | Record::Unknown => 1,
        }
    }

    /// Whether it is an event with its data.
    pub fn has_data(bytes: &[u8]) -> bool {
        bytes.first() == Some(&EVENT)
    }

    /// Only who wrote an event, and which of its own it is. That takes a fraction of the time.
    pub fn dot(bytes: &[u8]) -> Option<Dot> {
        let r = &mut Reader::new(bytes);
        matches!(r.byte(), Ok(EVENT | WITHHELD)).then(|| read_dot(r).ok()).flatten()
    }
}

/// A version vector as a store keeps it.
pub fn vector_bytes(vector: &VersionVector) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut w = Bytes(&mut bytes);
    w.varint(vector.len() as u64);
    vector.iter().for_each(|dot| write_dot(&mut w, dot));
    bytes
}

pub fn read_vector(r: &mut Reader<'_>) -> Read<VersionVector> {
    let mut vector = VersionVector::default();
    list(r, read_dot)?.into_iter().for_each(|dot| vector.raise(dot));
    Ok(vector)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bruit_data::replication::version_vector::Writer;

    #[test]
    fn every_record_is_read_as_it_was_written() {
        let dot = |writer, seq| Dot { writer: Writer::new(writer).unwrap(), seq };
        let event = Event {
            dot: dot(7, 300),
            created: 1_700_000_000_000,
            author: "a",
            topic: "paid",
            back: 12,
            seen: vec![dot(8, 5), dot(9, 1)],
            payload: b"data",
            more: 0,
            lead: 0,
            tag: Tag::None,
        };
        let gap = vec![(dot(7, 3), 9)];
        let mut all = [Vec::new(), Vec::new(), Vec::new()];
        event.write(&mut Bytes(&mut all[0]));
        write_gap(&mut Bytes(&mut all[1]), &gap);
        event.write_withheld(&mut Bytes(&mut all[2]));

        let dots: Vec<_> = all.iter().map(|bytes| Record::dot(bytes)).collect();
        assert_eq!(dots, [Some(dot(7, 300)), None, Some(dot(7, 300))]);
        let read: Vec<_> = all.iter().map(|bytes| Record::read(bytes).unwrap()).collect();
        let withheld = Event { payload: b"", ..event.clone() };
        let (batched, mut longer) = (Event { more: 300, ..event.clone() }, Vec::new());
        batched.write(&mut Bytes(&mut longer));
        assert_eq!(Record::read(&longer), Ok(Record::Event(batched)));
        assert_eq!(longer, [&all[0][..], &[1, 172, 2]].concat(), "an earlier version reads up to the trailer");
        assert_eq!(read, [Record::Event(event), Record::Gap(gap), Record::Withheld(withheld)]);
        // Stores have these bytes, and every later version reads them.
        assert_eq!(all[2][..9], [4, 7, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(all[2].last(), Some(&0), "no data");
        for bytes in &all {
            (0..bytes.len()).for_each(|len| drop(Record::read(&bytes[..len])));
        }
        assert_eq!(Record::read(&[200]), Ok(Record::Unknown));
    }
}
