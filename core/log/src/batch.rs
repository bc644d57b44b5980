//! Records that are committed together, and batches of other members that have arrived only in part.
//!
//! The events of one `append_all` always share a [`Batch`], and each says how many more follow
//! ([`Event::more`](super::record::Event)). Nothing in a batch is read, acknowledged or sent before the store has all of it. After a
//! crash, [`recovery`](super::recovery) discards events whose successors are absent.
//!
//! On the network a batch takes many messages. The receiver holds them in memory ([`Unfinished`]) until the last one arrives, so a
//! writer that dies while sending leaves nothing behind.

use alloc::vec::Vec;
use core::ops::Range;

use super::recovery::{self, Rollback};
use super::store::{Store, Stored};
use bruit_base::id::NodeName;
use bruit_base::sorted::SortedMap;
use bruit_base::time::Instant;
use bruit_base::wire::cursor::Writer as Bytes;
use bruit_data::replication::version_vector::{Dot, VersionVector, Writer};

/// The store gets about this many bytes in one call. Small batches are grouped up to this size, and large ones take several calls.
pub(super) const WRITE_BYTES: usize = 512 << 10;

/// Unfinished batches of all writers may take this much memory. Beyond it, a batch is committed in parts.
const UNFINISHED_MAX: usize = 64 << 20;

/// Records that become visible at once.
#[derive(Debug, Default)]
pub struct Batch {
    /// The position of the first.
    pub at: u64,
    bytes: Vec<u8>,
    items: Vec<Item>,
    /// What a refused batch has left in the store.
    pub(super) leftover: Range<u64>,
}

#[derive(Debug)]
struct Item {
    end: usize,
    what: What,
}

#[derive(Debug)]
pub(super) enum What {
    /// With the member that it came from; `None`: it is an own event.
    Event(Dot, Arrival, Option<NodeName>),
    /// A note, and the events that count as known because of it.
    Note(Vec<(Dot, u64)>),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Arrival {
    /// When it was created, if it was fetched. Otherwise it is new.
    pub created: Option<u64>,
    /// It belongs to the total order.
    pub is_note: bool,
}

impl Batch {
    /// Returns when all records are durable. After an error, the store is asked to remember that they must be discarded.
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

    /// The records of events, each with the member that it came from; `None`: it is an own event.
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

    /// How many events it passes over without a note. `stored`: the events before it.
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

    /// Its bytes.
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

    /// Appends one suffix to each own event. Returns their total size.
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

/// For each writer, the events of a batch whose last event has not arrived.
#[derive(Debug, Default)]
pub(super) struct Unfinished {
    parts: SortedMap<Writer, Part>,
    bytes: usize,
}

#[derive(Debug)]
struct Part {
    /// The writer's last event before it.
    after: u64,
    events: Batch,
    /// When [`Unfinished::expire`] first saw it with its present length.
    idle_since: Option<Instant>,
}

impl Unfinished {
    pub fn has(&self, writer: Writer) -> bool {
        self.parts.contains_key(&writer)
    }

    /// Whether an event is held here, or follows one that is.
    pub fn precedes(&self, dot: Dot) -> bool {
        self.parts.get(&dot.writer).is_some_and(|part| part.after < dot.seq)
    }

    /// For each writer, its last event that is not held here.
    pub fn starts(&self) -> impl Iterator<Item = Dot> {
        self.parts.iter().map(|(&writer, part)| Dot { writer, seq: part.after })
    }

    pub fn is_full(&self) -> bool {
        self.bytes > UNFINISHED_MAX
    }

    /// Holds the event that follows `before`.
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
