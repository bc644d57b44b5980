//! Reads a log, and delivers each event, or a gap with the number of missed events.
//!
//! | the reader finds | it |
//! |---|---|
//! | a damaged or lost record | waits while the record is fetched again, and reports a gap if no member has it |
//! | no record because of retention or compaction | reports a gap. [`Positions`] knows the count |
//! | a note about events that this member never got | reports a gap |
//! | a compacted log that has lost records | first reports a gap of unknown size, unless it resumes and can count |
//! | the end, while a failed store drops the events of other members | fails |
//! | the end, once the log is complete | reports [`LogNews::Ready`], once |
//!
//! A reader without a position starts at the oldest retained event, so events that retention removed earlier are no gap
//! for it. The topics of missing events are unknown: a gap counts the events of all topics, whatever the reader's
//! filter.
//!
//! A reader accesses the store without the log's lock, using a snapshot of the log's state ([`Extent`]).

mod remote;

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

pub use self::remote::{PlaceScan, VectorScan};
use self::remote::{Relay, Remote};
use super::access::Recipient;
use super::mutants::{Mutant, Rules};
use super::positions::Positions;
use super::record::{Event, Record};
use super::replica::Log;
use super::retention::Cutoff;
use super::scrub::{Layout, Shuffles};
use super::selection::Selection;
use super::store::{Found, Store, StoreError, Stored};
use super::total_order::{Announced, CUT_TOPIC, Item, Known, Note, Numbering, Tail};
use bruit_base::blob::Blob;
use bruit_base::id::NodeName;
use bruit_data::replication::version_vector::{Dot, VersionVector, Writer};

/// The limits of one read from the store, in events and in bytes.
const READ_EVENTS: usize = 512;
const READ_BYTES: usize = 256 << 10;

/// No log has this many events, so a higher offset is a store position from before total order was enabled.
pub(super) const NUMBER_MAX: u64 = 1 << 48;

/// One event of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogEvent {
    pub topic: Blob,
    pub data: Blob,
    /// The member that wrote it.
    pub member: NodeName,
    pub is_own: bool,
    /// The creation time in Unix milliseconds, by the writer's clock.
    pub created: u64,
    /// The event's ID: the same on all members, and never reused.
    pub dot: Dot,
}

impl LogEvent {
    #[doc(hidden)]
    pub fn new(event: &super::record::Event<'_>, member: NodeName, is_own: bool) -> LogEvent {
        let (topic, data) = (Blob::new(event.topic.as_bytes()), Blob::new(event.payload));
        LogEvent { topic, data, member, is_own, created: event.created, dot: event.dot }
    }
}

/// An item that a log reader returns.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LogNews {
    Event(LogEvent),
    /// The reader has caught up: it has returned every event that the members retained when it started, or a gap in its
    /// place.
    Ready,
    /// Events are missing here, because retention has removed them or no member has an intact copy. The count covers
    /// all topics. It is `None` if the reader's position is not from this replica or is too old to count from, or if
    /// the disk has lost an unknown number of events. The reader continues with the first retained event.
    Gap(Option<u64>),
}

/// A reader's offset. It is specific to this member's replica, except with `one_order` (total order), where it is the
/// event's sequence number on all members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place(u64);

impl From<Place> for u64 {
    fn from(place: Place) -> u64 {
        place.0
    }
}

impl From<u64> for Place {
    fn from(number: u64) -> Place {
        Place(number)
    }
}

/// A snapshot of the committed part of a log.
#[derive(Clone, Debug)]
pub struct Extent {
    positions: Positions,
    is_complete: bool,
    /// The records before this position came from the first catch-up.
    caught_up_at: u64,
    /// See [`Log::joined_at`].
    joined_at: u64,
    announced: Announced,
    /// See [`Log::refills`].
    refills: bool,
    /// If a compacted log can be repaired: a range of positions, and those in it that must have a record.
    expected: Option<(Range<u64>, Vec<u64>)>,
    shuffles: Shuffles,
    layout: Layout,
    purged: Arc<VersionVector>,
    /// A hole before this position may be a loss rather than compaction.
    doubted_until: u64,
    /// See [`Log::obstacle`].
    obstacle: Option<String>,
    /// The reader stops at this position.
    limit: u64,
}

impl Extent {
    /// Whether the catch-up may still bring events that these positions have lost.
    fn awaits(&self, hole: &Range<u64>) -> bool {
        !self.is_complete && self.positions.awaits(hole) && hole.end > self.positions.start()
    }
}

impl Log {
    pub fn extent(&self) -> Extent {
        Extent {
            positions: self.positions.clone(),
            is_complete: self.is_complete(),
            caught_up_at: self.caught_up_at,
            joined_at: self.joined_at(),
            announced: self.order.announced(),
            refills: self.refills(),
            expected: None,
            purged: self.groups.purged.clone(),
            shuffles: self.scrub.shuffles.clone(),
            layout: self.scrub.layout.clone(),
            doubted_until: self.loss.as_ref().map_or(0, |loss| loss.position),
            obstacle: self.obstacle(),
            limit: u64::MAX,
        }
    }
}

#[derive(Debug)]
pub struct Reader {
    me: Writer,
    name: NodeName,
    selection: Selection,
    /// A store holds topics that its readers may not read.
    rights: Option<Recipient>,
    /// The reader's creation time, if it wants only new events.
    new_since: Option<u64>,
    /// Everything before this position is queued or delivered.
    next: u64,
    /// Each item with the offset after it: a store position, or a position in total order.
    queue: VecDeque<(LogNews, u64)>,
    /// The offset after the last delivered item.
    place: u64,
    is_ready: bool,
    is_stalled: bool,
    has_lost: bool,
    backlog: Option<Backlog>,
    /// Compaction removes an event only in favour of a later one of its topic.
    is_by_topic: bool,
    /// How many events compacted by topic were skipped. They matter only if a selected event follows, so they are
    /// reported just before it.
    superseded: u64,
    /// How many events were missed for other reasons since [`Reader::take_missed`].
    missed: u64,
    order: Option<Numbering>,
    start: Start,
    /// As of the last [`Reader::fill`].
    shuffles: Shuffles,
    /// The end of the log when the reader was created.
    created_at: u64,
    /// The reader's offset from before the log had a total order. Cleared by the first ordered item.
    unordered_place: Option<u64>,
    /// The last event's topic and member, cached because consecutive events usually share them.
    topic: Blob,
    member: Option<NodeName>,
    /// The offset at which it was asked to start.
    origin: Option<u64>,
    /// It was created on a replica, which may have become a client since.
    is_local: bool,
    /// It was created on a store.
    is_at_store: bool,
    remote: Option<Box<Remote>>,
    relay: Option<Box<Relay>>,
    rules: Rules,
}

/// The state of the log when a reader without a position started.
#[derive(Debug, Default)]
struct Backlog {
    end: u64,
    /// In a compacted log, the positions that still had an event.
    kept: Option<Vec<u64>>,
    /// The positions of compacted events that were awaiting removal.
    superseded: BTreeSet<u64>,
}

/// Where retention lets a reader begin.
#[derive(Debug)]
enum Start {
    /// The log was empty, so the start depends on the first catch-up.
    Undecided,
    /// The reader waits until lost records are restored or given up.
    Restoring,
    Within(Cutoff, Option<Tail>),
    At(u64),
}

impl Reader {
    /// Reads the events whose topic starts with `prefix`, from the offset `from`, or else from the oldest retained
    /// event.
    pub fn new(log: &Log, prefix: &str, from: Option<u64>, is_ordered: bool) -> Reader {
        Reader::select(log, Selection::of_topic(prefix), from, is_ordered)
    }

    pub fn select(log: &Log, mut selection: Selection, from: Option<u64>, is_ordered: bool) -> Reader {
        selection.last.take_if(|_| from.is_some());
        let is_tail = selection.tail().is_some();
        let is_from_end = selection.last == Some(0);
        let (positions, keep) = (&log.positions, &log.settings.keep);
        let origin = from;
        let from = from.filter(|_| !log.is_client()).map(|place| log.scrub.shuffles.position(place));
        let number = from.filter(|&place| is_ordered && place < NUMBER_MAX);
        let position = from.filter(|&place| number.is_none() && positions.contains(place));
        let resumed = number.or(position);
        let next = position.unwrap_or(positions.start().max(number.map_or(0, |number| log.index.seek_ordered(number))));
        let mut reader = Reader {
            me: log.writer(),
            name: log.settings.name.clone(),
            new_since: is_from_end.then_some(log.wall.0),
            has_lost: resumed.is_none() && selection.reaches_loss(log) && !log.is_restoring(),
            selection,
            rights: log.rights(log.member()).filter(|_| log.holds_all),
            next,
            queue: VecDeque::new(),
            place: resumed.unwrap_or(if is_ordered { 0 } else { next }),
            is_ready: false,
            is_stalled: false,
            backlog: resumed.is_none().then(Backlog::default),
            is_by_topic: keep.of_topic < u64::MAX && keep.of_member == u64::MAX,
            superseded: 0,
            missed: 0,
            order: is_ordered.then(|| Numbering::new(number, positions.is_compacted)),
            start: Start::Undecided,
            shuffles: log.scrub.shuffles.clone(),
            created_at: positions.end(),
            unordered_place: position.filter(|_| is_ordered),
            topic: Blob::new(b""),
            member: None,
            origin,
            is_local: !log.is_client(),
            is_at_store: log.peers.acks.replicas.stores().is_some_and(|stores| stores.is_store()),
            remote: None,
            relay: None,
            rules: log.rules,
        };
        if log.is_client() {
            reader.place = origin.unwrap_or(0);
            return reader;
        }
        if from != resumed || reader.has_lost {
            reader.missed = reader.has_lost.into();
            reader.queue.push_back((LogNews::Gap(None), reader.place));
        }
        if log.is_restoring() {
            reader.start = Start::Restoring;
        } else if positions.end() > 0 && !is_tail || log.is_complete() {
            reader.begin(log, positions.end());
        }
        reader
    }

    /// What [`Reader::fill`] may read now. `None` while the reader waits for the first catch-up.
    pub fn extent(&mut self, log: &Log) -> Option<Extent> {
        if log.is_restoring() {
            self.is_stalled = true;
            return None;
        }
        if matches!(self.start, Start::Restoring) {
            if self.backlog.is_some() {
                self.shuffles = log.scrub.shuffles.clone();
            }
            self.has_lost = self.backlog.is_some() && self.selection.reaches_loss(log);
            self.missed += u64::from(self.has_lost);
            self.queue.extend(self.has_lost.then_some((LogNews::Gap(None), self.place)));
            self.start = Start::Undecided;
            if self.selection.tail().is_none() {
                self.begin(log, log.positions.end());
            }
        }
        if matches!(self.start, Start::Undecided) && self.selection.tail().is_some() {
            log.is_complete().then(|| self.begin(log, log.positions.end()))?;
        }
        if matches!(self.start, Start::Undecided) && log.positions.end() > 0 {
            if log.is_catching_up() && log.settings.keep.is_tight() {
                return None;
            }
            self.begin(log, log.caught_up_at.min(log.first_live));
        }
        let expected = log.can_restore().then(|| {
            let current = Vec::from_iter(log.last_ones.current(self.next.max(log.positions.start())).take(READ_EVENTS));
            (self.next..current.get(READ_EVENTS - 1).map_or(u64::MAX, |last| last + 1), current)
        });
        // A position in total order is visible only once a majority of the anchors has its event.
        let limit = if self.relay.is_some() && self.order.is_none() { log.commit_position() } else { u64::MAX };
        Some(Extent { expected, limit, ..log.extent() })
    }

    /// Whether [`Reader::fill`] needs a new extent: a repair has begun to move events, or the reader has passed the end
    /// of this one.
    #[inline]
    pub fn has_outrun(&self, extent: &Extent) -> bool {
        extent.layout.is_outdated() || extent.expected.as_ref().is_some_and(|(range, _)| !range.contains(&self.next))
    }

    /// Determines where the reader starts. The records before `end` predate it.
    fn begin(&mut self, log: &Log, end: u64) {
        let mut keep = log.limits();
        keep.events = keep.events.min(self.selection.tail().unwrap_or(u64::MAX));
        // Total order decides which events are the last, unless some are newer than the reader.
        let is_by_order = self.unordered_place.is_none() && !(end..log.positions.end()).contains(&log.first_live);
        let has_vacancies = log.positions.is_compacted || self.selection.tail().is_some() && !log.positions.is_dense;
        let mut tail = None;
        if let Some((order, last)) =
            self.order.as_mut().zip(log.order.last_position(log.known()).filter(|_| is_by_order))
        {
            if !has_vacancies {
                order.expired_until = last.saturating_sub(core::mem::replace(&mut keep.events, u64::MAX));
            } else if self.backlog.is_some() && keep.events < log.current_events() {
                tail = Some(Tail { count: core::mem::replace(&mut keep.events, u64::MAX), end });
            }
        }
        let mut cutoff = log.cutoff(&keep, if self.rules.lack(Mutant::ShowsExpired) { 0 } else { end });
        cutoff.span.start = cutoff.span.start.min(end);
        if let Some(backlog) = &mut self.backlog {
            let kept = log
                .settings
                .keep
                .removes_single()
                .then(|| log.last_ones.current(0).take_while(|&at| at < end).collect());
            *backlog = Backlog { end, kept, superseded: cutoff.superseded.range(..end).copied().collect() };
            self.next = self.next.max(log.positions.start().min(end));
            let sought = self.selection.seek(log).min(if self.new_since.is_some() { self.created_at } else { end });
            if sought > self.next {
                self.next = sought;
                self.order.iter_mut().for_each(|order| order.is_sparse = true);
            }
        }
        self.order.iter_mut().for_each(|order| order.floor = log.floor().clone());
        self.start = Start::Within(cutoff, tail);
    }

    /// Skips the events that exceed the retention limits. In total order they are dropped when their cut is read.
    fn skip_expired(&mut self, extent: &Extent, store: &dyn Store) -> Stored<()> {
        let Start::Within(cutoff, tail) = &self.start else { return Ok(()) };
        // If that span has been removed since, the reader gets a gap for it.
        let start = if cutoff.span.start < extent.positions.start() {
            cutoff.span.start
        } else {
            cutoff.clone().find(store, &extent.positions)?
        };
        if let Some(order) = &mut self.order {
            if let Some(tail) = tail {
                order.expired_until = tail.find(store, self.next, &cutoff.superseded)?;
            }
            if self.selection.tail().is_some() {
                order.skip_expired(&extent.announced);
            }
        }
        self.start = Start::At(start);
        if self.backlog.is_some() && self.order.is_none() {
            self.next = self.next.max(start);
        } else if self.backlog.is_none()
            && (self.order.is_none() || self.unordered_place.is_some())
            && self.next < start
        {
            let count = extent.positions.missed(self.next..start);
            self.next = start;
            self.lose(count * u64::from(!self.rules.lack(Mutant::SkipsHoles)));
        }
        Ok(())
    }

    /// The next item, with the offset after it. If it returns `None`, call [`Reader::fill`].
    pub fn pop(&mut self) -> Option<(LogNews, u64)> {
        let next = self.queue.pop_front();
        self.place = next.as_ref().map_or_else(|| self.idle_place(), |&(_, place)| place);
        next.map(|(news, _)| (news, self.place()))
    }

    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// The offset after the last delivered item.
    pub fn place(&self) -> u64 {
        self.shuffles.place(self.place)
    }

    /// Whether the reader has drained its queue and waits for a repair.
    pub fn is_stalled(&self) -> bool {
        self.is_stalled && self.queue.is_empty()
    }

    /// Whether it began with a gap of unknown size because the disk has lost records.
    pub fn has_lost(&self) -> bool {
        self.has_lost
    }

    /// The number of events found missing since the last call, excluding those compacted by topic.
    pub fn take_missed(&mut self) -> u64 {
        core::mem::take(&mut self.missed)
    }

    /// Reads until an item is queued or the log ends. If it stops at a damaged record, returns that position, which the
    /// caller reports to [`Log::on_damage`]. If the record is lost, call [`Reader::pass_lost`]; otherwise the log wakes
    /// its readers after the repair.
    pub fn fill(&mut self, extent: &Extent, store: &dyn Store) -> Stored<Option<u64>> {
        let end = extent.positions.end().min(extent.limit);
        let mut damaged = None;
        self.is_stalled = false;
        self.skip_expired(extent, store)?;
        if self.shuffles != extent.shuffles {
            let back = extent.shuffles.rewind(self.next, &self.shuffles);
            (self.next, self.shuffles) = (back.unwrap_or(self.next), extent.shuffles.clone());
            // Those positions may hold different events now.
            self.backlog.iter_mut().for_each(|backlog| backlog.superseded.retain(|&at| !self.shuffles.covers(at)));
        }
        if let Some(order) = self.order.as_mut().filter(|_| extent.is_complete && self.backlog.is_some()) {
            order.backlog_until.get_or_insert(extent.announced.until);
        }
        while self.next < end && !self.is_stalled {
            let (mut bytes, mut is_full) = (0, false);
            store.read(self.next, &mut |position, found| {
                is_full = position < end && (self.queue.len() >= READ_EVENTS || bytes >= READ_BYTES);
                if is_full
                    || self.has_outrun(extent)
                    || position >= end
                    || position > self.next && !self.cross_hole(position, extent, &mut damaged)
                {
                    return false;
                }
                match found {
                    Found::Record(record) => {
                        bytes += record.len();
                        self.take(position, record, extent);
                    }
                    // After wide damage a store guesses which positions it had.
                    Found::Damaged if extent.positions.missed(position..position + 1) == 0 => self.next = position + 1,
                    Found::Damaged if extent.awaits(&(position..position + 1)) => self.is_stalled = true,
                    Found::Damaged => (damaged, self.is_stalled) = (Some(position), true),
                }
                !self.is_stalled
            })?;
            if self.has_outrun(extent) {
                return Ok(None);
            }
            if !is_full && !self.is_stalled && self.next < end {
                self.cross_hole(end, extent, &mut damaged);
            }
            if !self.queue.is_empty() {
                break;
            }
        }
        let is_at_end = !self.is_stalled || self.rules.lack(Mutant::EndsAtDamage);
        if let Some(order) = self.order.as_mut().filter(|_| self.next >= end) {
            let items = order.on_end(&extent.announced);
            self.push_ordered(items, extent);
        }
        if let Some(failure) = extent.obstacle.as_ref().filter(|_| self.queue.is_empty() && is_at_end) {
            return Err(StoreError(failure.clone()));
        }
        // Until lost announcements return or are given up, their events have neither positions nor a gap.
        let lacks_cuts = || {
            extent.announced.events.is_none()
                && extent.positions.awaits(&(0..u64::MAX))
                && !self.rules.lack(Mutant::AwaitsNoCuts)
        };
        let has_order =
            || self.order.as_ref().is_none_or(|order| !order.is_waiting(&extent.announced) && !lacks_cuts());
        if self.queue.is_empty() && is_at_end && extent.is_complete && !self.is_ready && has_order() {
            self.is_ready = true;
            self.order.iter_mut().for_each(|order| order.is_ready = true);
            self.queue.push_back((LogNews::Ready, self.idle_place()));
        }
        Ok(damaged)
    }

    /// Skips from where [`Reader::fill`] stopped to `end`, because no member has those records.
    pub fn pass_lost(&mut self, end: u64, extent: &Extent) {
        let end = end.min(extent.positions.end());
        let count = extent.positions.missed(self.next..end);
        (self.next, self.is_stalled) = (end, false);
        self.lose(count);
    }

    /// As [`Reader::pass_hole`], but stops at the first position that a repair can fill.
    fn cross_hole(&mut self, end: u64, extent: &Extent, damaged: &mut Option<u64>) -> bool {
        if let Some((_, expected)) = &extent.expected
            && let Some(&lost) = expected.get(expected.partition_point(|&at| at < self.next)).filter(|&&at| at < end)
        {
            (*damaged, self.is_stalled) = (Some(lost), true);
            return false;
        }
        let slots = if extent.refills { extent.positions.slots(self.next..end) } else { Vec::new() };
        let Some(vacant) = slots.first().map(|slot| slot.start) else { return self.pass_hole(end, extent) };
        if vacant == self.next || self.pass_hole(vacant, extent) {
            (*damaged, self.is_stalled) = (Some(vacant), true);
        }
        false
    }

    /// Skips a hole up to `end`, and reports its gap. Returns false if the reader must wait for the records.
    fn pass_hole(&mut self, end: u64, extent: &Extent) -> bool {
        let (positions, hole) = (&extent.positions, self.next..end);
        if extent.awaits(&hole) {
            self.is_stalled = true;
            return false;
        }
        if self.rules.lack(Mutant::SkipsHoles) {
            self.next = end;
            return true;
        }
        // Compaction explains only the part that retention has not cut off.
        let split = if positions.is_compacted { positions.start().clamp(hole.start, end) } else { end };
        let has_snapshot = self.backlog.as_ref().is_some_and(|backlog| backlog.kept.is_some());
        let cut =
            if has_snapshot { self.count(hole.start..split, positions) } else { positions.missed(hole.start..split) };
        let in_tails = positions.missed_in_tails(split..end);
        let compacted = self.count(split..end, positions).max(in_tails);
        self.next = end;
        if positions.has_forgotten(hole.start) {
            self.order.iter_mut().for_each(|order| order.on_missing(1, true));
            self.queue.push_back((LogNews::Gap(None), self.queued_place()));
        } else {
            self.lose(cut);
        }
        self.miss(compacted, in_tails > 0 || split < extent.doubted_until);
        true
    }

    /// How many events of a hole in a compacted log were still retained when this reader started.
    fn count(&self, hole: Range<u64>, positions: &Positions) -> u64 {
        let Some(Backlog { end, kept, .. }) = &self.backlog else { return positions.missed(hole) };
        let kept = kept.as_deref().unwrap_or_default();
        let before = |position: u64| kept.partition_point(|&kept| kept < position) as u64;
        (before(hole.end) - before(hole.start)).saturating_add(positions.missed(hole.start.max(*end)..hole.end))
    }

    fn take(&mut self, position: u64, record: &[u8], extent: &Extent) {
        self.next = position + 1;
        if let Some((relay, dot)) = self.relay.as_mut().and_then(|relay| Some((relay, Record::dot(record)?))) {
            relay.passed.iter_mut().for_each(|passed| passed.raise(dot));
            if relay.skipped.covers(dot) {
                return;
            }
        }
        let is_current = self.backlog.as_ref().is_none_or(|backlog| !backlog.superseded.contains(&position));
        match Record::read(record) {
            Ok(Record::Event(event)) if event.topic == CUT_TOPIC => self.take_note(event, extent),
            Ok(Record::Event(event)) if is_current && self.wants(position, &event, extent) => {
                let is_purged = extent.purged.covers(event.dot);
                if is_purged && self.order.is_none() {
                    let is_owed =
                        self.backlog.as_ref().is_none_or(|backlog| position >= backlog.end.max(extent.caught_up_at));
                    return self.lose(is_owed.into());
                }
                let Some(made) = self.make(&event) else { return self.lose(1) };
                let Some(order) = &mut self.order else { return self.push_event(made, position, self.next) };
                let is_in_doubt = extent.announced.in_doubt.as_ref().is_some_and(|events| events.covers(made.dot));
                // With stores, a reader must see every confirmed event, which may have no position yet.
                let is_awaited = made.member == self.name || self.is_at_store || self.relay.is_some();
                if position < self.created_at && is_awaited || is_in_doubt {
                    order.wait_for(made.dot);
                }
                order.push(
                    known(event),
                    Some(made),
                    is_purged || matches!(self.start, Start::At(start) if position < start),
                );
            }
            // An event that is not delivered still occupies a position in the total order.
            Ok(Record::Event(event) | Record::Withheld(event)) => {
                if let Some(order) = &mut self.order {
                    order.push(known(event), None, false);
                }
            }
            Ok(ref gap @ Record::Gap(ref ranges)) => {
                if let Some(order) = &mut self.order {
                    ranges.iter().for_each(|&(first, seq)| order.on_gap(Dot { seq, ..first }));
                }
                self.lose(gap.events());
            }
            Ok(note @ (Record::Removed(_) | Record::Skipped(_))) => {
                let is_new = |backlog: &Backlog| match backlog.kept {
                    Some(_) => position >= backlog.end.max(extent.caught_up_at),
                    // This member does not compact, so it would have kept what it missed.
                    None => position >= extent.joined_at,
                };
                if self.backlog.as_ref().is_none_or(is_new) {
                    self.miss(note.events(), false);
                }
            }
            Ok(Record::Unknown) => {}
            Err(_) => self.lose(1),
        }
    }

    fn wants(&self, position: u64, event: &Event<'_>, extent: &Extent) -> bool {
        let is_old = |since| position < self.created_at || position < extent.caught_up_at && event.created < since;
        let may_read = || self.rights.as_ref().is_none_or(|rights| rights.may_read(event.topic));
        self.selection.matches(event) && may_read() && !self.new_since.is_some_and(is_old)
    }

    fn take_note(&mut self, event: Event<'_>, extent: &Extent) {
        let Some(order) = &mut self.order else { return };
        let items = match Note::read(event.payload) {
            Some(Note::Announcement(cut)) => order.on_cut(cut),
            _ => Vec::new(),
        };
        order.push(known(event), None, false);
        self.push_ordered(items, extent);
    }

    fn push_ordered(&mut self, items: Vec<(Item, u64)>, extent: &Extent) {
        for (item, place) in items {
            self.unordered_place = None;
            match item {
                Item::Event(event) => self.push_event(event, place - 1, place),
                Item::Gap { .. } if self.rules.lack(Mutant::SkipsNumbers) => {}
                Item::Gap { count, may_be_lost } => {
                    self.report(count, may_be_lost || self.next <= extent.doubted_until, place)
                }
            }
        }
    }

    fn make(&mut self, event: &Event<'_>) -> Option<LogEvent> {
        if *self.topic != *event.topic.as_bytes() {
            self.topic = Blob::new(event.topic.as_bytes());
        }
        if self.member.as_ref().is_none_or(|name| **name != *event.author) {
            self.member = NodeName::new(event.author).ok();
        }
        Some(LogEvent {
            topic: self.topic.clone(),
            data: Blob::new(event.payload),
            member: self.member.clone()?,
            is_own: event.dot.writer == self.me,
            created: event.created,
            dot: event.dot,
        })
    }

    /// `before` and `after` are the offsets on either side of the event.
    fn push_event(&mut self, event: LogEvent, before: u64, after: u64) {
        let superseded = core::mem::take(&mut self.superseded);
        self.push_gap(superseded, before);
        self.queue.push_back((LogNews::Event(event), after));
    }

    fn lose(&mut self, count: u64) {
        self.miss(count, true);
    }

    /// Accounts for missing records. In total order, the gap is reported at their events' positions.
    fn miss(&mut self, count: u64, may_be_lost: bool) {
        match &mut self.order {
            Some(order) => order.on_missing(count, may_be_lost),
            None => self.report(count, may_be_lost, self.next),
        }
    }

    /// If the events `may_be_lost`, no later event need supersede them, so the gap is reported at once.
    fn report(&mut self, count: u64, may_be_lost: bool, place: u64) {
        // A reader that starts at the end scans some older records, but reports no gaps among them.
        if self.new_since.is_some() && !self.is_ready && self.next <= self.created_at {
            return;
        }
        if self.is_by_topic && !may_be_lost {
            self.superseded = self.superseded.saturating_add(count);
        } else {
            self.missed = self.missed.saturating_add(count);
            self.push_gap(count, place);
        }
    }

    /// The gap includes the superseded events, because its offset is past them.
    fn push_gap(&mut self, count: u64, place: u64) {
        if count == 0 {
            return;
        }
        let count = count.saturating_add(core::mem::take(&mut self.superseded));
        match self.queue.back_mut() {
            Some((LogNews::Gap(Some(earlier)), after)) => (*earlier, *after) = (earlier.saturating_add(count), place),
            _ => self.queue.push_back((LogNews::Gap(Some(count)), place)),
        }
    }

    /// The offset once the queue is empty. If no selected event follows a compacted one, the offset stays before it, so
    /// that a reader that resumes there still gets the gap.
    fn idle_place(&self) -> u64 {
        if let Some(place) = self.remote_place() {
            place
        } else if self.superseded > 0 && (self.order.is_some() || self.selection == Selection::default()) {
            self.place
        } else {
            self.queued_place()
        }
    }

    /// The offset after the last queued item.
    fn queued_place(&self) -> u64 {
        self.unordered_place.or(self.order.as_ref().map(Numbering::position)).unwrap_or(self.next)
    }
}

fn known(event: Event<'_>) -> Known {
    Known { dot: event.dot, created: event.created, seen: event.seen }
}
