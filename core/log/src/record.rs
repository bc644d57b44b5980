//! The record format: an event, or a note about missing events.
//!
//! An event has identical bytes on all members, so a damaged one can be refetched. It carries its causal predecessors:
//! either its writer's full version vector, which makes it a *base event*, or the delta from an earlier base event of
//! the same writer. Any two events can therefore be compared causally, and most carry little metadata.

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

/// The version of the optional trailer after the payload. Members that do not know it store and forward it unparsed.
const TRAILER: u8 = 1;

/// Precedes a dead letter's topic after its tag, where a record of release 0.1.2 may have a proof instead.
const TOPIC_MARK: [u8; 4] = *b"\0top";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record<'a> {
    Event(Event<'a>),
    /// Ranges of events that no member retained when this one requested them: the first event and the last sequence
    /// number.
    Gap(Vec<(Dot, u64)>),
    /// Events that compaction has removed.
    Removed(Vec<(Dot, u64)>),
    /// A placeholder: an event without the payload, which this member may not read (see `access`).
    Withheld(Event<'a>),
    /// How many events among the following ones the source had compacted when this member fetched them. A count of 0
    /// only terminates a partially committed batch or a lost tail. Never sent.
    Skipped(u64),
    /// A record type of a later version.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event<'a> {
    pub dot: Dot,
    /// Unix milliseconds, by the writer's clock.
    pub created: u64,
    /// The name of the member that wrote it.
    pub author: &'a str,
    pub topic: &'a str,
    /// The distance in sequence numbers back to this event's base, or 0 if it is a base event itself.
    pub back: u64,
    /// Causal predecessors: the last event that the writer had seen from each other writer.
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
    /// The hash of the batch's idempotency key. In the note that replaces a duplicate, it [names the
    /// original](Tag::original).
    Key(&'a [u8]),
    /// The event is a dead letter of this group, with the job's topic. Release 0.1.2 wrote no topic.
    DeadLetter(&'a str, #[serde(skip)] Option<&'a str>),
    /// The event repeats a dead letter, for this group only.
    Redriven(&'a str),
}

impl<'a> Tag<'a> {
    fn read(bytes: &'a [u8]) -> Tag<'a> {
        match postcard::take_from_bytes(bytes).unwrap_or_default() {
            (Tag::DeadLetter(group, _), rest) => {
                Tag::DeadLetter(group, rest.strip_prefix(&TOPIC_MARK).and_then(|rest| Reader::new(rest).text().ok()))
            }
            (tag, _) => tag,
        }
    }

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

/// The lowest stamp of an event created at this time.
pub fn stamp_of(created: u64) -> u64 {
    created.saturating_mul(1 << 10)
}

impl<'a> Event<'a> {
    /// A hybrid logical timestamp: above those of its predecessors from other writers, and at least that of its
    /// writer's previous event.
    pub fn stamp(&self) -> u64 {
        stamp_of(self.created).saturating_add(self.lead)
    }

    pub fn write(&self, w: &mut Bytes<'_>) {
        self.write_before(false, w);
    }

    /// If a proof follows, the trailer is written with all its fields.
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
            if let Tag::DeadLetter(_, Some(topic)) = self.tag {
                w.0.extend_from_slice(&TOPIC_MARK);
                w.text(topic);
            }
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
        let tag = if has_trailer && !r.is_empty() { Tag::read(r.rest()) } else { Tag::None };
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

    /// How many events the record represents.
    pub fn events(&self) -> u64 {
        match self {
            Record::Gap(ranges) | Record::Removed(ranges) => {
                ranges.iter().map(|(first, last)| last - first.seq + 1).fold(0, u64::saturating_add)
            }
            Record::Skipped(count) => *count,
            Record::Event(_) | Record::Withheld(_) | Record::Unknown => 1,
        }
    }

    /// Whether the record is an event with its payload.
    pub fn has_data(bytes: &[u8]) -> bool {
        bytes.first() == Some(&EVENT)
    }

    /// Decodes only the event ID, which is much faster than decoding the whole record.
    pub fn dot(bytes: &[u8]) -> Option<Dot> {
        let r = &mut Reader::new(bytes);
        matches!(r.byte(), Ok(EVENT | WITHHELD)).then(|| read_dot(r).ok()).flatten()
    }
}

/// Encodes a version vector.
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
    fn a_dead_letter_has_its_topic_after_the_tag_that_release_0_1_2_reads() {
        let [released, current] = [None, Some("paid")].map(|topic| {
            let (dot, tag, mut bytes) = (Dot { writer: Writer::MIN, seq: 1 }, Tag::DeadLetter("g", topic), Vec::new());
            let (author, topic, seen, payload) = ("a", "dead", Vec::new(), &[][..]);
            let event = Event { dot, created: 1, author, topic, back: 0, seen, payload, more: 0, lead: 0, tag };
            event.write(&mut Bytes(&mut bytes));
            assert_eq!(Record::read(&bytes), Ok(Record::Event(event)));
            bytes
        });
        assert!(released.ends_with(&[TRAILER, 0, 0, 2, 1, b'g']) && current.starts_with(&released));
    }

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
        // These bytes are on disk, so every later version must read them.
        assert_eq!(all[2][..9], [4, 7, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(all[2].last(), Some(&0), "no data");
        for bytes in &all {
            (0..bytes.len()).for_each(|len| drop(Record::read(&bytes[..len])));
        }
        assert_eq!(Record::read(&[200]), Ok(Record::Unknown));
    }
}
