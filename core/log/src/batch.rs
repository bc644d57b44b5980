//! Atomic batches of records, and reassembly of the batches that other members send.
//!
//! The events of one `append_all` always share a [`Batch`], and each records how many more follow
//! ([`Event::more`](super::record::Event)). No part of a batch is read, acknowledged or sent before all of it is
//! stored. After a crash, [`recovery`](super::recovery) discards events whose successors are absent.
//!
//! A batch can span many messages. The receiver buffers them ([`Unfinished`]) until the last one arrives, so a writer
//! that crashes while sending leaves no partial batch.

use alloc::vec::Vec;
use core::ops::Range;

use super::recovery::{self, Rollback};
use super::store::{Store, Stored};
use bruit_base::id::NodeName;
use bruit_base::sorted::SortedMap;
use bruit_base::time::Instant;
use bruit_base::wire::cursor::Writer as Bytes;
use bruit_data::replication::version_vector::{Dot, VersionVector, Writer};

/// Target size of one store append. Small batches are coalesced up to this size, and large ones are split.
pub(super) const WRITE_BYTES: usize = 512 << 10;

/// Memory limit for the unfinished batches of all writers. Beyond it, a batch is committed in parts.
const UNFINISHED_MAX: usize = 64 << 20;

/// Records that become visible atomically.
#[derive(Debug, Default)]
pub struct Batch {
    /// The position of the first record.
    pub at: u64,
    bytes: Vec<u8>,
    items: Vec<Item>,
    /// Positions that a failed batch has left in the store. They are rolled back before this one is written.
    pub(super) leftover: Range<u64>,
}

#[derive(Debug)]
struct Item {
    end: usize,
    what: What,
}

#[derive(Debug)]
pub(super) enum What {
    /// An event, and the member that sent it (`None` for a local append).
    Event(Dot, Arrival, Option<NodeName>),
    /// A note, and the ranges of events that it marks as known.
    Note(Vec<(Dot, u64)>),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Arrival {
    /// The creation time of a fetched event. `None` for a live one.
    pub created: Option<u64>,
    /// The event is a note of the total order.
    pub is_note: bool,
}

impl Batch {
    /// Returns once all records are durable. On failure, marks the batch as aborted so that recovery discards it.
    pub fn write(&self, store: &dyn Store) -> Stored<()> {
        if !self.leftover.is_empty() {
            Rollback::of_aborted(self.leftover.clone()).run(store)?;
        }
        let records: Vec<&[u8]> = self.iter().map(|(record, _)| record).collect();
        let (mut first, mut bytes) = (0, 0);
        for (last, record) in records.iter().enumerate() {
            bytes += record.len();
            if bytes >= WRITE_BYTES || last + 1 == records.len() {
                let written = store.append(self.at + first as u64, &records[first..=last]);
                let is_untouched = || first == 0 && store.is_intact();
                written
                    .map_err(|e| if is_untouched() { e } else { recovery::abort(store, self.at, &self.dots(), e) })?;
                (first, bytes) = (last + 1, 0);
            }
        }
        Ok(())
    }

    /// The event records, each with the member that sent it (`None` for a local append).
    pub fn events(&self) -> impl Iterator<Item = (&[u8], Option<&NodeName>)> {
        self.iter().filter_map(|(record, what)| match what {
            What::Event(_, _, from) => Some((record, from.as_ref())),
            What::Note(_) => None,
        })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], &What)> {
        let mut start = 0;
        self.items.iter().map(move |item| (&self.bytes[core::mem::replace(&mut start, item.end)..item.end], &item.what))
    }

    /// Counts the sequence numbers that the batch skips without a note. `stored` covers the events before the batch.
    pub(super) fn skipped(&self, stored: &VersionVector) -> u64 {
        let (mut passed, mut count) = (SortedMap::new(), 0u64);
        let mut pass = |first: Dot, last: u64| {
            let known = passed.entry(first.writer).or_insert_with(|| stored.get(first.writer));
            count = count.saturating_add(first.seq.saturating_sub(*known).saturating_sub(1));
            *known = last.max(*known);
        };
        for item in &self.items {
            match &item.what {
                What::Event(dot, ..) => pass(*dot, dot.seq),
                What::Note(ranges) => ranges.iter().for_each(|&(first, last)| pass(first, last)),
            }
        }
        count
    }

    /// The size in bytes.
    pub(super) fn size(&self) -> usize {
        self.bytes.len()
    }

    /// The position after its last record.
    pub(super) fn end(&self) -> u64 {
        self.at + self.items.len() as u64
    }

    pub(super) fn emptied(mut self) -> Batch {
        self.bytes.clear();
        self.items.clear();
        self
    }

    /// Returns the size of the record.
    pub(super) fn push(&mut self, what: What, write: impl FnOnce(&mut Bytes<'_>)) -> usize {
        let before = self.bytes.len();
        write(&mut Bytes(&mut self.bytes));
        self.items.push(Item { end: self.bytes.len(), what });
        self.bytes.len() - before
    }

    pub(super) fn extend(&mut self, other: Batch) {
        let offset = self.bytes.len();
        if self.items.is_empty() && self.bytes.capacity() < other.size() {
            self.bytes = other.bytes;
        } else {
            self.bytes.extend_from_slice(&other.bytes);
        }
        self.items.extend(other.items.into_iter().map(|item| Item { end: item.end + offset, ..item }));
    }

    /// Appends one suffix to each local event. Returns the total size of the suffixes.
    pub(super) fn extend_own_events(&mut self, suffixes: &[Vec<u8>]) -> usize {
        let added = suffixes.iter().map(Vec::len).sum();
        if added > 0 {
            let (mut bytes, mut suffixes, mut start) = (Vec::with_capacity(self.size() + added), suffixes.iter(), 0);
            for item in &mut self.items {
                bytes.extend_from_slice(&self.bytes[start..item.end]);
                if let What::Event(_, _, None) = item.what {
                    bytes.extend_from_slice(suffixes.next().expect("each own event has one"));
                }
                start = core::mem::replace(&mut item.end, bytes.len());
            }
            self.bytes = bytes;
        }
        added
    }

    /// The last event of each writer.
    fn dots(&self) -> VersionVector {
        let mut dots = VersionVector::default();
        for item in &self.items {
            if let What::Event(dot, ..) = item.what {
                dots.raise(dot);
            }
        }
        dots
    }
}

/// Each writer's partially received batch.
#[derive(Debug, Default)]
pub(super) struct Unfinished {
    parts: SortedMap<Writer, Part>,
    bytes: usize,
}

#[derive(Debug)]
struct Part {
    /// The sequence number of the writer's last event before this batch.
    after: u64,
    events: Batch,
    /// When [`Unfinished::expire`] first saw the part at its current length.
    idle_since: Option<Instant>,
}

impl Unfinished {
    pub fn has(&self, writer: Writer) -> bool {
        self.parts.contains_key(&writer)
    }

    /// Whether an event is buffered here, or follows one that is.
    pub fn precedes(&self, dot: Dot) -> bool {
        self.parts.get(&dot.writer).is_some_and(|part| part.after < dot.seq)
    }

    /// Each writer's last event before its buffered ones.
    pub fn starts(&self) -> impl Iterator<Item = Dot> {
        self.parts.iter().map(|(&writer, part)| Dot { writer, seq: part.after })
    }

    pub fn is_full(&self) -> bool {
        self.bytes > UNFINISHED_MAX
    }

    /// Buffers the event that follows `before`.
    pub fn push(&mut self, before: Dot, what: What, write: impl FnOnce(&mut Bytes<'_>)) {
        let new = || Part { after: before.seq, events: Batch::default(), idle_since: None };
        let part = self.parts.entry(before.writer).or_insert_with(new);
        part.idle_since = None;
        self.bytes += part.events.push(what, write);
    }

    pub fn take(&mut self, writer: Writer) -> Option<Batch> {
        let part = self.parts.remove(&writer)?;
        self.bytes -= part.events.size();
        Some(part.events)
    }

    /// Drops the parts that have not grown for too long. Returns the last event before each.
    pub fn expire(&mut self, now: Instant, is_expired: impl Fn(Instant) -> bool) -> Vec<Dot> {
        let expired = |(&writer, part): (&Writer, &mut Part)| {
            is_expired(*part.idle_since.get_or_insert(now)).then_some(Dot { writer, seq: part.after })
        };
        let dots: Vec<Dot> = self.parts.iter_mut().filter_map(expired).collect();
        dots.iter().for_each(|dot| drop(self.take(dot.writer)));
        dots
    }
}
