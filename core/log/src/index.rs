//! A sparse index of the log, which locates events without reading them.
//!
//! The log is divided into spans of a few thousand records. Each span records the last event of each writer in it. This
//! lets a member find the first event that a peer lacks. The index is stored, so opening a log of millions of events
//! reads only its last records.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::ops::Range;

use super::positions::{JUMP_MIN, Positions};
use super::record::{Record, read_vector, vector_bytes};
use super::recovery::Mark;
use super::replica::Settings;
use super::retention::{Cutoff, Keep, PARTS, Times, weight};
use super::store::{Found, Store, Stored};
use super::total_order::CUT_TOPIC;
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Instant, Wall};
use bruit_base::wire::cursor::{Read, Reader, Writer as Bytes};
use bruit_data::crdt::messages::{list, read_dot, write_dot};
use bruit_data::replication::version_vector::{Dot, VersionVector, Writer};

/// A span is closed once it reaches this size, if not earlier.
const SPAN_BYTES: u64 = 512 << 10;

/// The index is saved after `UNTOLD_MAX` new spans, or after 1/`UNTOLD_PART` of all spans if that is more. This bounds
/// both the write amplification and the scan at opening.
const UNTOLD_MAX: usize = 8;
const UNTOLD_PART: usize = 64;

/// The name of the stored value.
const INDEX: &str = "index";

#[derive(Debug, Default)]
pub struct Index {
    spans: VecDeque<Span>,
    /// The records after the last closed span.
    open: Span,
    writers: SortedMap<Writer, u64>,
    /// How many spans have been closed since the index was last saved.
    untold: usize,
    /// The stored index covers the spans up to this position.
    pub(super) saved_until: u64,
    /// Retention has removed the events up to these.
    floor: VersionVector,
    /// Events that a stored event is known to name as its predecessors.
    pub(super) implied: VersionVector,
    /// The last events of the stored spans that reach beyond the end of the store.
    stale: Option<VersionVector>,
    /// When [`Index::close_if_old`] first saw the open span.
    open_since: Option<Wall>,
    /// The closed spans reached this position at that time.
    sighting: Option<(Instant, u64)>,
}

/// A range of consecutive records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Span {
    first: u64,
    /// The position after its last record.
    end: u64,
    count: u64,
    bytes: u64,
    /// How many of its records are not application events.
    notes: u64,
    times: Times,
    /// An upper bound on its events' positions in total order, or 0 if unknown.
    ordered_until: u64,
    /// The last event of each writer in it.
    dots: Vec<Dot>,
}

/// The spans from the first one with an unfinished event to the end of the log.
#[derive(Debug, Default)]
pub struct Suffix {
    /// The positions of the first span, and its number of events and bytes.
    pub first: (Range<u64>, u64, u64),
    pub events: u64,
    pub bytes: u64,
    /// The earliest time from which the age of one of its events counts.
    pub oldest: u64,
    /// The last event of each writer in it.
    pub last: VersionVector,
}

impl Span {
    fn write(&self, w: &mut Bytes<'_>) {
        w.prefixed(|w| {
            [self.first, self.end, self.count, self.bytes, self.times.newest]
                .iter()
                .for_each(|&number| w.varint(number));
            w.varint(self.dots.len() as u64);
            self.dots.iter().for_each(|&dot| write_dot(w, dot));
            w.value(&(self.notes, self.times.oldest, self.ordered_until));
        });
    }

    fn read(r: &mut Reader<'_>) -> Read<Span> {
        r.part(|r| {
            let [first, end, count, bytes, newest] = [r.varint()?, r.varint()?, r.varint()?, r.varint()?, r.varint()?];
            let (dots, (notes, oldest, ordered_until)) = (list(r, read_dot)?, r.value()?);
            Ok(Span { first, end, count, bytes, notes, times: Times { oldest, newest }, ordered_until, dots })
        })
    }

    fn events(&self) -> u64 {
        self.count.saturating_sub(self.notes)
    }
}

impl Index {
    /// Loads the stored index. [`Index::complete`] adds the records after it.
    pub fn load(store: &dyn Store) -> Stored<Index> {
        let mut index = store.get(INDEX)?.and_then(|bytes| Index::read(&bytes).ok()).unwrap_or_default();
        let end = store.range().end;
        for span in index.spans.drain(index.spans.partition_point(|span| span.end <= end)..) {
            let stale = index.stale.get_or_insert_default();
            span.dots.into_iter().for_each(|dot| stale.raise(dot));
        }
        Ok(Index { saved_until: index.end().unwrap_or(0), ..index })
    }

    /// The checkpoint, extended by the last events that only the lost spans had recorded.
    pub(super) fn with_stale(&self, checkpoint: &Mark) -> Mark {
        let mut dots = self.stale.clone().unwrap_or_default();
        checkpoint.dots().for_each(|dot| dots.raise(dot));
        Mark::new(checkpoint.position, &dots)
    }

    /// Nothing may be appended before this has succeeded: once the store has grown, a stale index looks valid again.
    pub(super) fn erase_stale(&self, store: &dyn Store) -> Stored<()> {
        if self.stale.is_some() { store.set(INDEX, &self.bytes()) } else { Ok(()) }
    }

    /// Indexes the remaining records before `until`, and returns the log's version vector. `lacks_names` means that
    /// events are gone that neither the index nor the checkpoint names.
    pub(super) fn complete(
        &mut self,
        store: &dyn Store,
        until: u64,
        checkpoint: &Mark,
        positions: Option<&Positions>,
        lacks_names: bool,
        settings: &Settings,
    ) -> Stored<VersionVector> {
        let (index, range) = (self, store.range());
        let mut next = index.end().map_or_else(|| index.end_of_expired(store, positions), Ok)?;
        let from = if next > 0 { next } else { range.start };
        let mut known = index.floor.clone();
        index.spans.iter().flat_map(|span| &span.dots).for_each(|&dot| known.raise(dot));
        let (indexed, counted, mut in_gaps) = (known.clone(), index.events(), 0u64);
        // Later events identify the event of a damaged record, so they must be in the same span.
        let mut is_damaged = false;
        let is_compacted = settings.keep.removes_single() || positions.is_some_and(|positions| positions.is_compacted);
        // A lost segment looks like compaction. Its events must return to their own positions, not with the lost tail.
        let may_hide_damage = is_compacted && range.end < checkpoint.position && store.can_refill();
        let lacks_metadata = checkpoint.position == 0 || positions.is_none() || lacks_names;
        // Many records of an ordered log are notes. Counted as events, unreadable ones would make others expire.
        let is_note = settings.is_ordered && settings.keep.events < u64::MAX;
        let lost = |hole: Range<u64>| match positions {
            _ if hole.is_empty() || settings.keep.removes_single() || !store.can_refill() => Vec::new(),
            Some(positions) if !positions.is_compacted => positions.slots(hole),
            None if hole.start > 0 && hole.end - hole.start < JUMP_MIN => Vec::from([hole]),
            _ => Vec::new(),
        };
        store.read(from, &mut |position, found| {
            if position >= until {
                return false;
            }
            is_damaged |= index.add_lost(is_note, lost(core::mem::replace(&mut next, position + 1)..position));
            let (bytes, record) = match found {
                Found::Record(bytes) => (bytes.len(), Record::read(bytes).unwrap_or(Record::Unknown)),
                Found::Damaged => {
                    is_damaged = true;
                    (0, Record::Unknown)
                }
            };
            if matches!(record, Record::Gap(_)) {
                in_gaps = in_gaps.saturating_add(record.events());
            }
            match record {
                Record::Event(event) | Record::Withheld(event) => {
                    // An event's predecessors precede it, even if they are damaged now. The checkpoint is more
                    // accurate: some events that another member has compacted may not have been counted here yet.
                    let is_named = position < checkpoint.position && checkpoint.position <= range.end;
                    let is_inferred = lacks_metadata || is_damaged && !is_named || may_hide_damage;
                    let before = Dot { seq: event.dot.seq - 1, ..event.dot };
                    event.seen.iter().for_each(|&dot| index.implied.raise(dot));
                    for dot in event.seen.into_iter().chain([before]) {
                        if is_inferred && !known.covers(dot) {
                            known.raise(dot);
                            index.has(dot);
                        }
                    }
                    known.raise(event.dot);
                    index.has(event.dot);
                    index.add(position, event.topic == CUT_TOPIC, Some(event.created), bytes);
                }
                Record::Gap(gap) | Record::Removed(gap) => {
                    gap.iter().for_each(|&(first, last)| known.raise(Dot { seq: last, ..first }));
                    index.cover(&gap);
                    index.add(position, true, None, bytes);
                }
                Record::Skipped(_) => index.add(position, true, None, bytes),
                Record::Unknown => index.add(position, is_note, None, bytes),
            }
            if !is_damaged {
                index.close_if_full(settings);
            }
            true
        })?;
        is_damaged |= index.add_lost(is_note, lost(next..until.min(checkpoint.position)));
        // A writer's last records may be damaged or compacted away, and then no later event names them.
        if (is_damaged || is_compacted) && checkpoint.position <= range.end {
            for dot in checkpoint.dots() {
                if !known.covers(dot) {
                    known.raise(dot);
                    index.has(dot);
                }
            }
        }
        // An event that nothing names any more returns at a new position, with the lost tail. It must not count twice.
        if is_damaged && !is_compacted {
            let named = indexed.lacks(&known).saturating_sub(in_gaps);
            index.open.notes += (index.events() - counted).saturating_sub(named).min(index.open.events());
        }
        Ok(known)
    }

    /// Reserves these positions for repair. Returns whether there are any.
    fn add_lost(&mut self, is_note: bool, slots: Vec<Range<u64>>) -> bool {
        slots.iter().cloned().flatten().for_each(|position| self.add(position, is_note, None, 0));
        !slots.is_empty()
    }

    /// A store may keep some records that retention has removed, including damaged ones. Returns the position after
    /// them, or 0.
    fn end_of_expired(&self, store: &dyn Store, positions: Option<&Positions>) -> Stored<u64> {
        let (start, mut end) = (positions.map_or(0, Positions::start), 0);
        if self.floor.is_empty() {
            return Ok(end);
        }
        store.read(0, &mut |position, found| {
            let is_expired = match if let Found::Record(bytes) = found { Record::read(bytes).ok() } else { None } {
                Some(Record::Event(event) | Record::Withheld(event)) => self.floor.covers(event.dot),
                Some(Record::Gap(events) | Record::Removed(events)) => {
                    events.iter().all(|&(first, last)| self.floor.covers(Dot { seq: last, ..first }))
                }
                _ if position < start => true,
                // A later record decides.
                _ => return true,
            };
            end = if is_expired { position + 1 } else { end };
            is_expired
        })?;
        Ok(end)
    }

    /// The position after the last closed span.
    pub fn end(&self) -> Option<u64> {
        self.spans.back().map(|last| last.end)
    }

    /// The positions of each span, and whether all of them have a record.
    pub fn extents(&self) -> impl Iterator<Item = (Range<u64>, bool)> {
        let spans = self.spans.iter().chain([&self.open]).filter(|span| span.first < span.end);
        spans.map(|span| (span.first..span.end, span.count == span.end - span.first))
    }

    /// The last event of each writer in the unsaved spans, and at least in the last two.
    pub fn recent(&self) -> VersionVector {
        let mut recent = VersionVector::default();
        let unsaved = self.spans.len() - self.spans.partition_point(|span| span.end <= self.saved_until);
        let spans = self.spans.iter().rev().take(unsaved.max(1));
        spans.flat_map(|span| &span.dots).for_each(|&dot| recent.raise(dot));
        self.writers.iter().for_each(|(&writer, &seq)| recent.raise(Dot { writer, seq }));
        recent
    }

    fn read(bytes: &[u8]) -> Read<Index> {
        let r = &mut Reader::new(bytes);
        let (floor, spans) = (r.part(|r| read_vector(r))?, list(r, Span::read)?.into());
        Ok(Index { spans, floor, ..Index::default() })
    }

    /// Encodes the index for the store.
    fn bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut w = Bytes(&mut bytes);
        w.bytes(&vector_bytes(&self.floor));
        w.varint(self.spans.len() as u64);
        self.spans.iter().for_each(|span| span.write(&mut w));
        bytes
    }

    /// The encoded index, if it is due to be saved.
    pub fn untold(&mut self) -> Option<Vec<u8>> {
        let is_time = self.untold >= UNTOLD_MAX.max(self.spans.len() / UNTOLD_PART);
        is_time.then(|| {
            self.untold = 0;
            self.bytes()
        })
    }

    pub fn floor(&self) -> &VersionVector {
        &self.floor
    }

    /// The number of records, and their size in bytes.
    pub fn size(&self) -> (u64, u64) {
        let all = self.spans.iter().chain([&self.open]);
        all.fold((0, 0), |(count, bytes), span| (count + span.count, bytes + span.bytes))
    }

    /// Resets the record counts. Call [`Index::count`] for each record afterwards.
    pub fn count_anew(&mut self) {
        self.spans.iter_mut().chain([&mut self.open]).for_each(|span| (span.count, span.bytes) = (0, 0));
    }

    pub fn count(&mut self, position: u64, bytes: u64) {
        if let Some(span) = self.span_of(position) {
            (span.count, span.bytes) = (span.count + 1, span.bytes + weight(bytes));
        }
    }

    /// Compaction has removed a record, so it no longer counts towards the limits.
    pub fn remove(&mut self, position: u64, bytes: u64) {
        let Some(span) = self.span_of(position) else { return };
        (span.count, span.bytes) = (span.count.saturating_sub(1), span.bytes.saturating_sub(weight(bytes)));
        if span.count == 0 {
            self.join_empty(position);
        }
    }

    /// Merges an empty span into its predecessor, or else its successor, so that there are never more spans than
    /// records.
    fn join_empty(&mut self, position: u64) {
        let at = self.spans.partition_point(|span| span.end <= position);
        if at == self.spans.len() || self.spans.len() == 1 {
            return;
        }
        let gone = self.spans.remove(at).expect("it is one of them");
        let other = &mut self.spans[at.saturating_sub(1)];
        (other.first, other.end) = (other.first.min(gone.first), other.end.max(gone.end));
        if other.ordered_until > 0 {
            other.ordered_until = other.ordered_until.max(gone.ordered_until);
        }
        for dot in gone.dots {
            match other.dots.iter_mut().find(|known| known.writer == dot.writer) {
                Some(known) => known.seq = known.seq.max(dot.seq),
                None => other.dots.push(dot),
            }
        }
    }

    /// Merges all spans into one, which also covers these positions and events. Returns the encoded index to store.
    pub fn merge_all(&mut self, positions: Range<u64>, known: &VersionVector) -> Vec<u8> {
        self.close();
        let (first, dots) = (positions.start.min(self.first().unwrap_or(u64::MAX)), known.iter().collect());
        let mut all = Span { first, end: positions.end, dots, ..Span::default() };
        all.times.oldest = u64::MAX;
        for span in self.spans.drain(..) {
            (all.end, all.count, all.bytes, all.notes) =
                (span.end.max(all.end), all.count + span.count, all.bytes + span.bytes, all.notes + span.notes);
            all.times = Times {
                oldest: all.times.oldest.min(span.times.oldest),
                newest: all.times.newest.max(span.times.newest),
            };
        }
        self.spans.push_back(all);
        self.bytes()
    }

    fn span_of(&mut self, position: u64) -> Option<&mut Span> {
        let at = self.spans.partition_point(|span| span.end <= position);
        let span = self.spans.get_mut(at).unwrap_or(&mut self.open);
        (span.first..span.end).contains(&position).then_some(span)
    }

    /// Adds a stored record, with the time from which its age counts. Call [`Index::has`] or [`Index::cover`] first.
    pub fn add(&mut self, position: u64, is_note: bool, time: Option<u64>, bytes: usize) {
        let open = &mut self.open;
        if open.end == 0 {
            (open.first, open.times.oldest) = (position, u64::MAX);
        }
        open.end = position + 1;
        open.count += 1;
        open.notes += u64::from(is_note);
        open.bytes += weight(bytes as u64);
        if let Some(time) = time {
            open.times = Times { oldest: open.times.oldest.min(time), newest: open.times.newest.max(time) };
        }
    }

    pub fn close_if_full(&mut self, settings: &Settings) {
        let bytes_max = (settings.keep.bytes / PARTS).clamp(SPAN_BYTES / PARTS, SPAN_BYTES);
        if self.open.count >= settings.span || self.open.bytes >= bytes_max {
            self.close();
        }
    }

    /// Closes an old open span, so that an idle log can expire.
    pub fn close_if_old(&mut self, keep: &Keep, now: Wall) {
        let is_expired = now.0.saturating_sub(self.open.times.newest) > keep.millis();
        if self.open.end > 0
            && (is_expired || now.0.abs_diff(self.open_since.get_or_insert(now).0) > keep.millis() / PARTS)
        {
            self.close();
            self.untold = usize::MAX / 2;
        }
    }

    /// Expires the spans that this opening has had for `keep_time`, even if its wall clock was ahead when they arrived.
    pub fn expire_by_uptime(&mut self, keep: &Keep, now: Instant) {
        if let Some((_, end)) = self.sighting.take_if(|(since, _)| now.since(*since) > keep.time) {
            self.spans.iter_mut().take_while(|span| span.end <= end).for_each(|span| span.times = Times::default());
        }
        self.sighting = self.sighting.or(self.end().map(|end| (now, end)));
    }

    pub fn close(&mut self) {
        if self.open.end == 0 {
            return;
        }
        let dots = core::mem::take(&mut self.writers).into_iter().map(|(writer, seq)| Dot { writer, seq }).collect();
        self.spans.push_back(Span { dots, ..core::mem::take(&mut self.open) });
        (self.untold, self.open_since) = (self.untold + 1, None);
    }

    fn unsaved(&mut self) -> impl Iterator<Item = &mut Span> {
        [&mut self.open].into_iter().chain(self.spans.iter_mut().rev()).filter(|span| span.end > self.saved_until)
    }

    /// The times of the spans that the next opening has to rebuild.
    pub fn unsaved_times(&mut self) -> Option<Times> {
        let times = self.unsaved().map(|span| span.times);
        times.reduce(|a, b| Times { oldest: a.oldest.min(b.oldest), newest: a.newest.max(b.newest) })
    }

    /// Corrects rebuilt spans, which carry their writers' timestamps. `saved` is the result of [`Index::unsaved_times`]
    /// at the checkpoint.
    pub fn correct_times(&mut self, saved: Option<Times>, checkpoint: u64, now: Wall) {
        let saved = saved.unwrap_or(Times { oldest: 0, newest: now.0 });
        for Span { times, end, .. } in self.unsaved() {
            let bounds =
                Times { newest: if *end <= checkpoint { saved.newest } else { saved.newest.max(now.0) }, ..saved };
            let newest = if times.newest < bounds.oldest { bounds.newest } else { bounds.clamp(times.newest) };
            *times = Times { oldest: bounds.clamp(times.oldest), newest };
        }
        // Release 0.1.1 stored the writers' times.
        let released = self.spans.iter_mut().filter(|span| span.times.oldest == 0);
        released.for_each(|span| span.times.newest = span.times.newest.min(saved.newest.max(now.0)));
    }

    /// Records that the cuts up to position `until` in total order cover `ordered`. The last cut's note is at position
    /// `note`.
    pub fn on_ordered(&mut self, ordered: &VersionVector, note: u64, until: u64) {
        let spans = self.spans.range_mut(self.spans.partition_point(|span| span.ordered_until > 0)..);
        let is_ordered = |span: &&mut Span| span.end <= note && span.dots.iter().all(|&dot| ordered.covers(dot));
        spans.take_while(is_ordered).for_each(|span| span.ordered_until = until);
    }

    /// Where to start reading for the events after a position in total order.
    pub fn seek_ordered(&self, position: u64) -> u64 {
        let passed = self.spans.partition_point(|span| (1..=position).contains(&span.ordered_until));
        passed.checked_sub(1).map_or(0, |last| self.spans[last].end)
    }

    /// The start of the first span that may have an event beyond a position in total order.
    pub fn first_ordered_after(&self, position: u64) -> Option<u64> {
        self.spans.iter().find(|span| !(1..=position).contains(&span.ordered_until)).map(|span| span.first)
    }

    /// Adds the events of the next record, a note, to the open span.
    pub fn cover(&mut self, events: &[(Dot, u64)]) {
        events.iter().for_each(|&(first, last)| self.has(Dot { seq: last, ..first }));
    }

    /// Adds an event ID to the open span.
    pub fn has(&mut self, dot: Dot) {
        let seq = self.writers.entry(dot.writer).or_default();
        *seq = dot.seq.max(*seq);
    }

    /// The start of the first span with an event that `known` does not cover, but at least `from`. The events before
    /// `from` are known.
    pub fn first_unknown(&self, known: &VersionVector, from: u64) -> Option<u64> {
        let mut spans = self.spans.iter().skip(self.spans.partition_point(|span| span.end <= from));
        let first = spans.find(|span| span.dots.iter().any(|&dot| !known.covers(dot))).map(|span| span.first);
        let is_in_open = || self.writers.iter().any(|(&writer, &seq)| !known.covers(Dot { writer, seq }));
        first.or_else(|| is_in_open().then_some(self.open.first)).map(|first| first.max(from))
    }

    /// `is_finished` tells whether an event and all earlier ones of its writer are. `None` if that holds for all.
    pub fn unfinished_suffix(&self, is_finished: impl Fn(Dot) -> bool) -> Option<Suffix> {
        let open = Vec::from_iter(self.writers.iter().map(|(&writer, &seq)| Dot { writer, seq }));
        let spans = self.spans.iter().map(|span| (span, &span.dots)).chain([(&self.open, &open)]);
        let mut spans = spans.skip_while(|(_, dots)| dots.iter().all(|&dot| is_finished(dot))).peekable();
        let first = spans.peek().map(|(span, _)| (span.first..span.end, span.events(), span.bytes))?;
        let mut suffix = Suffix { first, oldest: u64::MAX, ..Suffix::default() };
        for (span, dots) in spans.filter(|(span, _)| span.end > 0) {
            (suffix.events, suffix.bytes) = (suffix.events + span.events(), suffix.bytes + span.bytes);
            suffix.oldest = suffix.oldest.min(span.times.oldest);
            dots.iter().for_each(|&dot| suffix.last.raise(dot));
        }
        Some(suffix)
    }

    /// Whether `known` covers the last event of some writer in the span at this position.
    pub fn knows_part_of_span(&self, known: &VersionVector, position: u64) -> bool {
        match self.spans.get(self.spans.partition_point(|span| span.end <= position)) {
            Some(span) => span.dots.iter().any(|&dot| known.covers(dot)),
            None => self.writers.iter().any(|(&writer, &seq)| known.covers(Dot { writer, seq })),
        }
    }

    /// If a span begins at this position, returns the end of the previous span, or 0. Lost records can lie between the
    /// two.
    pub fn end_before(&self, position: u64) -> u64 {
        let at = self.spans.partition_point(|span| span.end <= position);
        if self.spans.get(at).unwrap_or(&self.open).first != position {
            return position;
        }
        at.checked_sub(1).map_or(0, |before| self.spans[before].end)
    }

    /// The range of positions that contains an event.
    pub fn find(&self, dot: Dot) -> Option<Range<u64>> {
        if self.floor.covers(dot) {
            return None;
        }
        let has = |span: &&Span| span.dots.iter().any(|last| last.writer == dot.writer && last.seq >= dot.seq);
        let is_open = self.writers.get(&dot.writer).is_some_and(|&seq| seq >= dot.seq);
        let span = self.spans.iter().find(has).or(is_open.then_some(&self.open))?;
        Some(span.first..span.end)
    }

    /// The span that contains a position: its range from the end of the previous span, the version vector before it,
    /// and its last events.
    pub fn around(&self, position: u64) -> Option<(Range<u64>, VersionVector, Vec<Dot>)> {
        let (mut before, mut start) = (self.floor.clone(), 0);
        for span in &self.spans {
            if position < span.end {
                return Some((start..span.end, before, span.dots.clone()));
            }
            span.dots.iter().for_each(|&dot| before.raise(dot));
            start = span.end;
        }
        let dots = self.writers.iter().map(|(&writer, &seq)| Dot { writer, seq }).collect();
        (position < self.open.end).then_some((start..self.open.end, before, dots))
    }

    /// The number of application events.
    pub fn events(&self) -> u64 {
        self.spans.iter().chain([&self.open]).map(Span::events).sum()
    }

    /// Computes what exceeds the retention limits before `until`. If nothing does, the cutoff's span starts at 0.
    pub fn cutoff(&self, keep: &Keep, superseded: BTreeSet<u64>, now: Wall, until: u64) -> Cutoff {
        let events = self.events().saturating_sub(superseded.range(self.first().unwrap_or(0)..).count() as u64);
        let mut cutoff = Cutoff {
            events: events.saturating_sub(keep.events),
            bytes: self.size().1.saturating_sub(keep.bytes),
            older_than: now.0.saturating_sub(keep.millis()),
            others: events.saturating_sub(1),
            ..Cutoff::default()
        };
        for (span, is_closed) in self.spans.iter().map(|span| (span, true)).chain([(&self.open, false)]) {
            (cutoff.span.end, cutoff.times) = (span.end.min(until), span.times);
            let current = span
                .events()
                .saturating_sub(superseded.range(span.first..).take_while(|&&at| at < span.end).count() as u64);
            let is_surplus = events >= keep.events && cutoff.events >= current
                || cutoff.bytes >= span.bytes.max(1) && cutoff.others >= current;
            if !is_closed || span.end > until || !is_surplus && cutoff.older_than <= span.times.newest {
                break;
            }
            cutoff.span.start = span.end;
            cutoff.events = cutoff.events.saturating_sub(current);
            cutoff.others = cutoff.others.saturating_sub(current);
            cutoff.bytes = cutoff.bytes.saturating_sub(span.bytes);
        }
        Cutoff { superseded, ..cutoff }
    }

    /// The end of the last closed span that does not reach beyond a position, or 0.
    pub fn closed_before(&self, position: u64) -> u64 {
        self.spans.partition_point(|span| span.end <= position).checked_sub(1).map_or(0, |last| self.spans[last].end)
    }

    /// A position before which all events are older than this time.
    pub fn seek_time(&self, time: u64) -> u64 {
        self.spans.iter().take_while(|span| span.times.newest < time).last().map_or(0, |span| span.end)
    }

    /// The earliest time from which the age of an event at or after this position may count.
    pub fn oldest_from(&self, position: u64) -> u64 {
        let spans = self.spans.iter().chain([&self.open]).filter(|span| span.end > position);
        spans.map(|span| span.times.oldest).min().unwrap_or(u64::MAX)
    }

    /// A position that at least this many events follow, or 0 if the log has fewer.
    pub fn seek_last(&self, count: u64) -> u64 {
        let mut found = 0;
        let mut spans = self.spans.iter().chain([&self.open]).rev().filter(|span| span.end > 0);
        let first = spans.find(|span| {
            found += span.events();
            found >= count
        });
        first.map_or(0, |span| span.first)
    }

    pub fn has_span_before(&self, position: u64) -> bool {
        self.spans.front().is_some_and(|span| span.end <= position)
    }

    /// Drops the spans before a position. Returns the encoded index, which must be stored before the records are
    /// removed.
    pub fn cut(&mut self, before: u64) -> Vec<u8> {
        while self.has_span_before(before) {
            let span = self.spans.pop_front().expect("it was looked at");
            span.dots.into_iter().for_each(|dot| self.floor.raise(dot));
        }
        self.untold = 0;
        self.bytes()
    }

    /// Starts an empty log at the floor of other members. Returns the encoded index to store.
    pub fn start_at(&mut self, floor: &VersionVector) -> Vec<u8> {
        self.floor.join(floor);
        self.bytes()
    }

    /// The position of the first retained record.
    pub fn first(&self) -> Option<u64> {
        let first = self.spans.front().map(|span| span.first);
        first.or_else(|| (self.open.end > 0).then_some(self.open.first))
    }
}

/// Stores an encoded index. Returns the position up to which it describes the log.
pub fn keep(store: &dyn Store, index: &[u8]) -> Stored<Option<u64>> {
    store.set(INDEX, index)?;
    Ok(Index::read(index).ok().and_then(|index| index.end()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_from_a_clock_that_was_ahead_expires_by_uptime() {
        let (mut index, keep) =
            (Index::default(), Keep { time: bruit_base::time::Duration::from_secs(1), ..Keep::ALL });
        index.add(7, false, Some(1 << 50), 100);
        index.close();
        let starts = [0, 1, 2].map(|seconds| {
            index.expire_by_uptime(&keep, Instant::ZERO + keep.time * seconds);
            index.cutoff(&keep, BTreeSet::new(), Wall(1 << 40), u64::MAX).span.start
        });
        assert_eq!(starts, [0, 0, 8]);
    }

    #[test]
    fn a_description_is_read_as_it_was_written() {
        let dot = |writer, seq| Dot { writer: Writer::new(writer).unwrap(), seq };
        let mut index = Index::default();
        for n in 0..100 {
            index.has(dot(n % 3 + 1, n));
            index.add(1000 + n, n % 7 == 0, Some(n), 100);
            if n % 10 == 9 {
                index.close();
            }
        }
        index.cut(1010);
        let again = Index::read(&index.bytes()).unwrap();
        assert_eq!((again.spans, again.floor), (index.spans.clone(), index.floor.clone()));
        assert_eq!((index.first(), index.size()), (Some(1010), (90, 9000)));
        assert_eq!(index.find(dot(2, 40)), Some(1040..1050));
        assert_eq!(index.find(dot(2, 1)), None);
        assert_eq!(index.first_unknown(&index.floor, 0), Some(1010));
        assert_eq!(index.first_unknown(&index.floor, 1055), Some(1055));
    }
}
