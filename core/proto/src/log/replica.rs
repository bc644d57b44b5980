//! One member's part in a log: it adds events, takes in those of others, and sends its own.
//!
//! All members have the events in causal order: an event comes after everything that its writer had when it wrote. The order of
//! events that did not know of each other may differ between members.
//!
//! ```text
//! append ─┐
//!         ├▶ queue ──next_batch──▶ Batch::write ──batch_stored──▶ readers, and own events to the others
//! others ─┘
//! ```
//!
//! So whatever is read or sent is on this member's disk. The queue belongs to the lock around this struct; the store is called
//! without it. Nothing here sends, waits, reads a clock or touches a disk.

use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use super::access::{Access, Recipient};
use super::batch::{Arrival, Batch, Unfinished, WRITE_BYTES, What};
use super::census::{self, Census, Uncounted};
use super::compaction::LastOnes;
use super::fetch::Repair;
use super::index::Index;
use super::messages::{self, Message};
use super::mutants::{Mutant, Rules};
use super::pages::{Done, Job, Served};
use super::positions::{POSITIONS, Positions};
use super::record::{Event, Record, stamp_of, write_gap, write_removed, write_skipped};
use super::recovery::{self, CHECKPOINT, Mark, Rollback};
use super::retention::{Cutoff, Keep, Times};
use super::scrub::Scrub;
use super::store::{Store, StoreError, Stored};
use super::total_order::{CUT_TOPIC, ORDER, Progress};
use crate::crdt::exchange::Ended;
use crate::crdt::messages::{CollectionId, Message as Common};
use crate::crdt::replica::{Outgoing, ReplicaPeer};
use crate::error::{Code, Error, Result};
use crate::id::{NodeName, RunId};
use crate::message::{TOPIC_MAX, is_topic};
use crate::replication::peers::Peers;
use crate::replication::version_vector::{Dot, VersionVector, Writer};
use crate::rng::Rng;
use crate::sorted::{SortedMap, sort};
use crate::time::{Duration, Instant, Now, Wall};
use crate::wire::cursor::Writer as Bytes;

/// The largest payload, in bytes. All members have the same limit.
pub const EVENT_MAX: usize = 256 << 10;

/// Events of others may wait for the disk up to this many bytes. Further ones are dropped, and fetched later.
const QUEUE_MAX: usize = 8 << 20;

/// The same for events that wait for others.
const WAITING_MAX: usize = 4 << 20;

/// How many writers a log remembers. Events of further ones are dropped.
const WRITERS_MAX: usize = 1 << 20;

/// An event says everything that its writer had, if it would have to name more writers than this, or if the last one that did
/// was this many events ago.
const SEEN_MAX: usize = 32;
const BACK_MAX: u64 = 256;

/// Readers fail once the store has refused the events of other members this often in a row.
const REFUSALS_MAX: u32 = 3;

#[derive(Clone, Debug)]
pub struct Settings {
    pub id: CollectionId,
    /// This opening of the log. A restart is a new writer, so no event's number comes twice, whatever the store has lost.
    pub writer: Writer,
    pub name: NodeName,
    /// How long broadcasts may be on their way before this member asks for what it misses.
    pub patience: Duration,
    /// How soon after an event members compare, and how often without one.
    pub compare_soon: Duration,
    pub compare_every: Duration,
    /// How many bytes of events a message has, about.
    pub page: usize,
    /// How many pages a member gets at once at most. They wait for its acknowledgements in `send_queue`.
    pub pages: u64,
    /// How many records the index describes at once. Old ones are cut off in such spans.
    pub span: u64,
    pub keep: Keep,
    pub is_ordered: bool,
}

/// The output of one call.
#[derive(Debug, Default)]
pub struct Outcome {
    pub outgoing: Vec<Outgoing>,
    /// Waits that are over: enough members have the event.
    pub confirmed: Vec<u64>,
    /// To be done with the store, without the log's lock.
    pub jobs: Vec<Job>,
    /// Readers that stopped before a damaged record may be able to resume.
    pub has_news: bool,
    /// What members have fetched from each other.
    pub exchanged: Vec<Ended>,
    /// What is in the store now, for those who observe the log.
    pub written: Option<Batch>,
}

/// Counters for metrics and tests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub events_in: u64,
    pub events_known: u64,
    pub events_waited: u64,
    pub events_dropped: u64,
    pub malformed: u64,
    pub compared: u64,
    pub pages: u64,
    pub gaps: u64,
    /// Damaged records that were repaired.
    pub mended: u64,
    /// Uncommitted records that the opening discarded.
    pub rolled_back: u64,
}

#[derive(Debug)]
pub struct Log {
    pub(super) settings: Settings,
    pub(super) rng: Rng,
    pub peers: Peers,
    /// What came in: it is on disk, in the queue, being written, or part of an unfinished batch.
    pub(super) taken: VersionVector,
    /// What is on disk.
    pub(super) stored: VersionVector,
    queue: VecDeque<Batch>,
    /// The last batch that was written, without its records: the next one takes its memory.
    spare: Option<Batch>,
    pub(super) queued_bytes: usize,
    unfinished: Unfinished,
    pub(super) positions: Positions,
    /// Records before this mark are lost, and their holes look like those of compaction ([`census`]).
    pub(super) loss: Option<Mark>,
    /// The position of the next record.
    next: u64,
    /// The end when the log last got records before it was complete.
    pub(super) caught_up_at: u64,
    is_caught_up: bool,
    /// `caught_up_at` of the opening that found the store empty. `None`: that is this one.
    joined_at: Option<u64>,
    /// The end at the last checkpoint.
    checkpoint: u64,
    /// The store has not confirmed the last list of positions, or the last summary of the order.
    are_positions_unsaved: bool,
    is_order_unsaved: bool,
    pub(super) order: Progress,
    pub is_order_stalled: bool,
    /// The time of the last input, by which a new reader judges `keep_time`.
    pub wall: Wall,
    /// The first record of this opening that was not fetched.
    pub(super) first_live: u64,
    /// The compacted records whose removal the store has not confirmed, in ascending order. Each checkpoint tries again.
    unremoved: Vec<u64>,
    /// The end when [`Log::has_too_many`] last looked.
    looked_at: u64,
    pub(super) index: Index,
    pub(super) last_ones: LastOnes,
    own: Own,
    /// Messages with own events that did not leave yet.
    outgoing: VecDeque<Vec<u8>>,
    outgoing_bytes: usize,
    /// Events by the one that they wait for, with the member that they came from.
    waiting: SortedMap<(Dot, u64), (NodeName, Vec<u8>)>,
    waiting_bytes: usize,
    pub(super) repair: Repair,
    pub(super) scrub: Scrub,
    pub(super) counts: Counts,
    failure: Option<String>,
    refused: Refused,
    /// Since the failure, events of other members could not be stored.
    is_stuck: bool,
    /// [`Outcome::written`] is wanted.
    pub is_observed: bool,
    /// `None`: all members may read and write everything.
    pub(super) access: Option<Arc<Access>>,
    /// The last message that waits to leave has events that not all members may read.
    is_limited: bool,
    pub(super) rules: Rules,
}

/// The batches that an intact store has refused.
#[derive(Debug, Default)]
struct Refused {
    total: u64,
    /// How many in a row had events of other members, and the last error.
    streak: Option<(u32, String)>,
    leftover: Range<u64>,
}

/// What the next own event has to say.
#[derive(Debug, Default)]
struct Own {
    last: u64,
    /// The last own event that says everything its writer had.
    whole: u64,
    /// What came from others since.
    seen: SortedMap<Writer, u64>,
    /// Its least stamp.
    stamp: u64,
}

impl Log {
    /// Opens a store, and rolls back what was not committed. If the store refuses that, the log can only be read ([`Log::failure`]).
    ///
    /// `at` is random: the first position of an empty store, and the source of the jump in any other. So a reader's place from
    /// another store, or from one that was restored from a backup, is recognized.
    pub fn open(settings: Settings, store: &dyn Store, at: u64, seed: u64) -> Stored<Log> {
        Log::open_under(Rules::default(), settings, store, at, seed)
    }

    /// The same for tests that break a rule.
    pub fn open_under(rules: Rules, settings: Settings, store: &dyn Store, at: u64, seed: u64) -> Stored<Log> {
        let mut index = Index::load(store)?;
        let checkpoint: Mark = recovery::load(store, CHECKPOINT).unwrap_or_default();
        let rollback = Rollback::find(store, checkpoint.position.max(index.end().unwrap_or(0)), rules)?;
        let end = store.range().end;
        let until = rollback.first().unwrap_or(end);
        let saved = Positions::load(store, &checkpoint, until)?;
        let known = index.complete(store, until, &checkpoint, saved.as_ref(), &settings)?;
        let mut positions = saved.map_or_else(|| Positions::rebuild(store, &index), Ok)?;
        positions.follow(&index);
        let census =
            recovery::load::<(Mark, Census)>(store, CHECKPOINT).map_or(Census::absent(end), |(_, census)| census);
        // A lost tail is fetched again, and `positions` accounts for it.
        let is_short = census.shortfall(store, &index, checkpoint.position)?
            > positions.count_beside_lost_tails(end..checkpoint.position);
        let shows_lost_head = !settings.keep.removes_single() && positions.start() < store.range().start;
        let lacks_head =
            checkpoint.position == 0 && !shows_lost_head && census::lacks_head(store, index.floor(), until)?;
        let has_lost = (is_short || lacks_head) && !rules.lack(Mutant::TakesNoCensus);
        let loss = if has_lost { Some(Mark::new(positions.end(), &known)) } else { census.loss };
        positions.is_changed |= has_lost;
        if end < checkpoint.position {
            positions.lose_tail(end, &index.with_stale(&checkpoint), &known);
        }
        positions.recount(&known);
        let failure = rollback.run(store).err().map(|error| format!("cannot discard an unfinished batch: {error}"));
        let failure = failure
            .or_else(|| index.erase_stale(store).err().map(|error| format!("cannot discard a stale index: {error}")));
        if settings.keep.removes_single() {
            positions.compact();
        }
        let last_ones = LastOnes::load(store, (&settings, rules), positions.is_compacted, &mut index, until)?;
        let mut order = Progress::load(store, &mut index, checkpoint.position, until, settings.is_ordered)?;
        order.check_against(&known);
        let stamp = stamp_of(index.unsaved_times().map_or(0, |times| times.newest.saturating_add(1)));
        let own = Own { stamp: stamp.max(last_ones.clock.saturating_add(1)), ..Own::default() };
        Ok(Log {
            rng: Rng::new(seed),
            peers: Peers::new(settings.id, settings.writer, settings.patience),
            taken: known.clone(),
            stored: known,
            queue: VecDeque::new(),
            spare: None,
            queued_bytes: 0,
            unfinished: Unfinished::default(),
            next: positions.jump(end, at),
            positions,
            loss,
            caught_up_at: 0,
            is_caught_up: false,
            joined_at: (end > 0).then_some(census.joined_at),
            checkpoint: checkpoint.position,
            are_positions_unsaved: false,
            is_order_unsaved: false,
            order,
            is_order_stalled: false,
            wall: Wall(0),
            first_live: u64::MAX,
            refused: Refused::default(),
            unremoved: Vec::new(),
            looked_at: 0,
            index,
            last_ones,
            own,
            outgoing: VecDeque::new(),
            outgoing_bytes: 0,
            waiting: SortedMap::new(),
            waiting_bytes: 0,
            repair: Repair::new(settings.writer),
            scrub: Scrub::new(settings.writer, store),
            counts: Counts { rolled_back: rollback.records(), gaps: has_lost.into(), ..Counts::default() },
            failure,
            is_stuck: false,
            is_observed: false,
            access: None,
            is_limited: false,
            rules,
            settings,
        })
    }

    /// Call it after opening, so that no writer's clock decides when the last events expire.
    pub fn restore_times(&mut self, now: Wall, store: &dyn Store) {
        let saved = recovery::load::<(Mark, Census, Uncounted, (Option<Times>, u64))>(store, CHECKPOINT);
        let (times, stamp) = saved.map(|(.., clocks)| clocks).unwrap_or_default();
        self.index.correct_times(times, self.checkpoint, now);
        (self.wall, self.own.stamp) = (now, self.own.stamp.max(stamp.saturating_add(1)));
    }

    /// Sets the rules, which have to be the same at all members. Call this before anything else.
    pub fn limit_access(&mut self, access: Access) {
        self.access = Some(Arc::new(access)).filter(|access| !access.is_empty());
    }

    pub fn access(&self) -> Option<&Access> {
        self.access.as_deref()
    }

    pub(super) fn recipient(&self, name: &NodeName) -> Option<Recipient> {
        Some(Recipient { access: self.access.clone()?, name: name.clone() })
    }

    pub fn writer(&self) -> Writer {
        self.settings.writer
    }

    pub fn id(&self) -> CollectionId {
        self.settings.id
    }

    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// How many records are kept, and their bytes.
    pub fn size(&self) -> (u64, u64) {
        self.index.size()
    }

    /// How many events are within the limits. With `keep_bytes` and `keep_time` it includes the rest of their first span.
    pub fn events(&self) -> u64 {
        self.current_events().min(self.settings.keep.events)
    }

    fn current_events(&self) -> u64 {
        self.index.events().saturating_sub(self.last_ones.superseded().count() as u64)
    }

    /// What retention does not keep of the records before `until`.
    pub(super) fn cutoff(&self, keep: &Keep, until: u64) -> Cutoff {
        let mut cutoff = self.index.cutoff(keep, self.current_events(), self.wall, until);
        cutoff.span.start = cutoff.span.start.max(self.positions.start());
        cutoff
    }

    /// The last position in total order that readers can reach.
    pub fn ordered_until(&self) -> u64 {
        self.order.announced().until
    }

    /// What readers can see: the last event of each writer.
    pub fn known(&self) -> &VersionVector {
        &self.stored
    }

    /// Up to these, events are not kept any more.
    pub fn floor(&self) -> &VersionVector {
        self.index.floor()
    }

    /// The position of the first record that is kept, and the one after the last that is committed.
    pub fn range(&self) -> Range<u64> {
        let end = self.positions.end();
        self.index.first().unwrap_or(end)..end
    }

    /// The notes before this position stand for events that were gone before this member first had the log.
    pub(super) fn joined_at(&self) -> u64 {
        self.joined_at.unwrap_or(self.caught_up_at)
    }

    // --- own events ---

    /// Whether events can be added. `E_INVALID` for a topic that is too long or has control characters; `E_TOO_BIG` for a
    /// payload above [`EVENT_MAX`]; `E_REFUSED` if this member may not write the topic; `E_IO` if the store has failed.
    pub fn check(&self, events: &[(&str, &[u8])]) -> Result<()> {
        if let Some(failure) = &self.failure {
            let text = format!("{failure}; nothing is added until the log is opened again");
            return Err(Error::new(Code::Io, text));
        }
        for (n, (topic, payload)) in events.iter().enumerate() {
            let which = if events.len() == 1 { String::new() } else { format!("events[{n}]: ") };
            if !is_topic(topic) {
                let text = format!(
                    "{which}topic {topic:?}: expected at most {TOPIC_MAX} bytes without control characters; nothing was added"
                );
                return Err(Error::new(Code::Invalid, text));
            }
            if self.access.as_ref().is_some_and(|access| !access.may_write(&self.settings.name, topic)) {
                let text =
                    format!("{which}the log's access rules do not let this member write {topic:?}; nothing was added");
                return Err(Error::new(Code::Refused, text));
            }
            if payload.len() > EVENT_MAX {
                let text = format!("{which}{} bytes: expected at most {EVENT_MAX}; nothing was added", payload.len());
                return Err(Error::new(Code::TooBig, text));
            }
        }
        Ok(())
    }

    /// Adds an event to the queue, and returns its number among those of this writer. Call [`Log::check`] before.
    pub fn append(&mut self, wall: Wall, topic: &str, payload: &[u8]) -> u64 {
        self.append_all(wall, &[(topic, payload)])
    }

    /// The same for an atomic batch. Returns the number of its last event, or 0 if it is empty.
    pub fn append_all(&mut self, wall: Wall, events: &[(&str, &[u8])]) -> u64 {
        self.append_after(wall, events, &[])
    }

    /// The same for events that also name these predecessors, even if retention has removed them.
    pub(super) fn append_after(&mut self, wall: Wall, events: &[(&str, &[u8])], after: &[Dot]) -> u64 {
        if events.is_empty() {
            return 0;
        }
        let mut batch = self.open_batch();
        for (more, (topic, payload)) in (0..events.len() as u64).rev().zip(events) {
            self.add_own(&mut batch, wall, (topic, payload), more, after);
        }
        self.queue.push_back(batch);
        self.taken.raise(Dot { writer: self.settings.writer, seq: self.own.last });
        self.own.last
    }

    fn add_own(&mut self, batch: &mut Batch, wall: Wall, (topic, payload): (&str, &[u8]), more: u64, after: &[Dot]) {
        let dot = Dot { writer: self.settings.writer, seq: self.own.last + 1 };
        let own = &mut self.own;
        let says_all = own.whole == 0 || own.seen.len() > SEEN_MAX || dot.seq - own.whole >= BACK_MAX;
        let mut seen: Vec<Dot> = if says_all {
            own.whole = dot.seq;
            own.seen.clear();
            let floor = self.index.floor();
            let others = self.stored.iter().filter(|seen| seen.writer != dot.writer && !floor.covers(*seen));
            others.collect()
        } else {
            own.seen.iter().map(|(&writer, &seq)| Dot { writer, seq }).collect()
        };
        seen.extend(after.iter().filter(|before| before.writer != dot.writer));
        own.last = dot.seq;
        let back = dot.seq - own.whole;
        own.stamp = own.stamp.max(stamp_of(wall.0));
        let (lead, arrival) = (own.stamp - stamp_of(wall.0), Arrival { created: None, is_note: topic == CUT_TOPIC });
        let event = Event { dot, created: wall.0, author: &self.settings.name, topic, back, seen, payload, more, lead };
        self.queued_bytes += batch.push(What::Event(dot, arrival, None), |w| event.write(w));
    }

    /// Takes the batch that the next records join out of the queue.
    fn open_batch(&mut self) -> Batch {
        let fits = self.queue.back().is_some_and(|batch| batch.size() < WRITE_BYTES);
        if fits { self.queue.pop_back() } else { self.spare.take() }.unwrap_or_default()
    }

    fn queue(&mut self, what: What, write: impl FnOnce(&mut Bytes<'_>)) {
        let mut batch = self.open_batch();
        self.queued_bytes += batch.push(what, write);
        self.queue.push_back(batch);
    }

    // --- the store ---

    /// The next records that the store has to write. One batch at a time: [`Batch::write`], then [`Log::batch_stored`] or [`Log::fail`].
    pub fn next_batch(&mut self) -> Option<Batch> {
        if self.failure.is_some() {
            return None;
        }
        let mut batch = self.queue.pop_front()?;
        // Counted here, because an unfinished batch can be dropped and fetched again until it is written.
        let is_sparse = self.repair.is_sparse && !self.rules.lack(Mutant::ForgetsSkipped);
        let skipped = if is_sparse { batch.skipped(&self.stored) } else { 0 };
        if skipped > 0 {
            let records = core::mem::take(&mut batch);
            self.queued_bytes += batch.push(What::Note(Vec::new()), |w| write_skipped(w, skipped));
            batch.extend(records);
        }
        (batch.at, batch.leftover) = (self.next, self.refused.leftover.clone());
        Some(batch)
    }

    /// A batch is on disk: readers can see it, and own events can leave.
    pub fn batch_stored(&mut self, now: Now, batch: Batch, out: &mut Outcome) {
        (self.next, self.wall, self.refused.leftover, self.refused.streak) = (batch.end(), now.wall, 0..0, None);
        self.queued_bytes -= batch.size();
        if !self.is_caught_up {
            self.is_caught_up = self.is_complete();
            self.caught_up_at = if self.is_caught_up { self.caught_up_at } else { batch.end() };
        }
        let me = self.settings.writer;
        let mut last: Option<Dot> = None;
        for (position, (record, what)) in (batch.at..).zip(batch.iter()) {
            match what {
                What::Note(gap) => {
                    self.index.cover(gap);
                    self.index.add(position, true, Some(now.wall.0), record.len());
                    self.positions.note(position, &Record::read(record).unwrap_or(Record::Unknown));
                    for dot in gap.iter().map(|&(first, seq)| Dot { seq, ..first }) {
                        self.stored.raise(dot);
                        if self.settings.is_ordered {
                            self.order.on_event(dot);
                        }
                    }
                }
                &What::Event(dot, Arrival { created, is_note }, _) => {
                    self.index.has(dot);
                    self.index.add(position, is_note, Some(created.unwrap_or(u64::MAX).min(now.wall.0)), record.len());
                    if is_note && let Ok(Record::Event(note)) = Record::read(record) {
                        self.order.on_note(&note, position, &mut self.index);
                    } else if self.settings.is_ordered {
                        self.order.on_event(dot);
                    }
                    if created.is_none() && !is_note {
                        self.first_live = self.first_live.min(position);
                    }
                    self.positions.event(position);
                    self.last_ones.note(position, record);
                    if let Some(access) = &self.access
                        && let Ok(Record::Event(event)) = Record::read(record)
                        && let Some(audience) = access.audience(event.topic)
                        && !self.rules.lack(Mutant::CountsPlaceholders)
                    {
                        self.peers.acks.restrict(dot, audience);
                    }
                    if dot.writer == me {
                        self.send_later(record);
                    }
                    // Events of one writer often come together, and only the last one counts.
                    if let Some(before) = last.replace(dot).filter(|before| before.writer != dot.writer) {
                        self.is_stored(before, out);
                    }
                }
            }
            self.index.close_if_full(&self.settings);
        }
        last.into_iter().for_each(|dot| self.is_stored(dot, out));
        self.order.on_stored(&self.stored);
        self.positions.recount(&self.stored);
        out.jobs.extend(self.index.untold().map(Job::KeepIndex));
        self.repair.expect_news(now.mono + self.settings.compare_soon);
        self.after_batch(now, out);
        match self.is_observed {
            true => out.written = Some(batch),
            false => self.spare = Some(batch.emptied()),
        }
    }

    fn is_stored(&mut self, dot: Dot, out: &mut Outcome) {
        self.stored.raise(dot);
        self.repair.note_recent(dot.writer);
        self.peers.acks.answer(dot, &mut out.outgoing);
        if dot.writer != self.settings.writer {
            self.own.seen.insert(dot.writer, dot.seq);
        }
    }

    /// The store did not write a batch. What is on disk stays readable, and goes on to be sent; nothing is added any more.
    pub fn fail(&mut self, error: &StoreError) {
        self.failure = Some(error.0.clone());
        self.is_stuck |= self.drop_queue();
    }

    /// The same for a store that [is intact](Store::is_intact), and now ends at `end`. Only the queued appends fail, and their numbers
    /// are used again.
    pub fn refuse(&mut self, now: Now, end: u64, error: &StoreError) {
        if end > self.next {
            self.refused.leftover = self.next..end;
            self.next = self.positions.jump(end, self.rng.next_u64());
        }
        self.refused.total += 1;
        if self.drop_queue() {
            let streak = self.refused.streak.take().map_or(1, |(count, _)| count.saturating_add(1));
            self.refused.streak = Some((streak, error.0.clone()));
        }
        (self.own.last, self.own.whole) = (self.stored.get(self.writer()), 0);
        self.repair.start_over(now.mono + self.settings.compare_soon);
    }

    pub fn refusals(&self) -> u64 {
        self.refused.total
    }

    /// Returns whether it had events of other members.
    fn drop_queue(&mut self) -> bool {
        let has_others = self.taken.iter().any(|dot| dot.writer != self.settings.writer && !self.stored.covers(dot));
        (self.queue, self.queued_bytes) = (VecDeque::new(), 0);
        (self.taken, self.unfinished) = (self.stored.clone(), Unfinished::default());
        (self.waiting, self.waiting_bytes) = (SortedMap::new(), 0);
        has_others
    }

    /// Whether so much waits for the store that it should be written before more is taken in.
    pub fn has_much(&self) -> bool {
        self.queued_bytes >= WRITE_BYTES
    }

    pub fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    /// The failure of the store, once it keeps events of other members from this member's readers.
    pub(super) fn obstacle(&self) -> Option<String> {
        let failed = self.failure.as_ref().filter(|_| self.is_stuck).map(|error| (error, "the log is opened again"));
        let streak = self.refused.streak.as_ref().filter(|(count, _)| *count >= REFUSALS_MAX);
        let (error, end) = failed.or(streak.map(|(_, error)| (error, "that is fixed")))?;
        Some(format!("{error}; later events of other members cannot be stored or read until {end}"))
    }

    /// Between which positions an event is.
    pub fn place_of(&self, dot: Dot) -> Option<Range<u64>> {
        self.index.find(dot)
    }

    /// Whether the log has grown by a span since the last look, and is an eighth beyond its limits. Old events must go at once then.
    pub fn has_too_many(&mut self) -> bool {
        let (end, keep) = (self.index.end().unwrap_or(0), &self.settings.keep);
        let has_grown = end > self.looked_at;
        self.looked_at = self.looked_at.max(end);
        has_grown && (self.index.events() / 9 * 8 > keep.events || self.size().1 / 9 * 8 > keep.bytes)
    }

    /// Takes a checkpoint, and looks for events that are not kept any longer.
    pub fn tidy(&mut self, now: Now, out: &mut Outcome) {
        self.spare = None;
        if !self.repair.is_fetching() {
            // The writer is gone, or repair brings the whole batch.
            let limit = self.settings.compare_every * 2;
            let expired = self.unfinished.expire(now.mono, |since| since + limit <= now.mono);
            expired.into_iter().for_each(|before| self.taken.set(before));
        }
        let surplus = self.last_ones.surplus();
        surplus.iter().for_each(|gone| self.index.remove(gone.position, gone.bytes));
        let recent = self.index.recent();
        self.wall = now.wall;
        self.index.close_if_old(&self.settings.keep, now.wall);
        // The sequencer needs the events to order them causally.
        let is_ordering = self.order.has_unordered() && !self.is_order_stalled;
        let until = is_ordering.then(|| self.index.first_unknown(self.order.ordered(), 0)).flatten();
        let before = self.cutoff(&self.settings.keep, until.unwrap_or(u64::MAX)).span.start;
        let cut = self.index.has_span_before(before).then(|| {
            self.positions.cut(before);
            self.last_ones.cut(before);
            self.loss.take_if(|loss| loss.position <= before);
            Job::Cut { before, index: self.index.cut(before) }
        });
        // First, so that the store knows the positions of all records that it forgets.
        self.checkpoint_and_remove(&recent, surplus.iter().map(|gone| gone.position).collect(), out);
        out.jobs.extend(cut.or_else(|| self.index.untold().map(Job::KeepIndex)));
        self.verify_next(out);
    }

    /// Tells the store how far the log is committed, if that has changed. One checkpoint at a time: its job runs before the next call.
    pub fn checkpoint(&mut self, out: &mut Outcome) {
        self.checkpoint_and_remove(&self.index.recent(), Vec::new(), out);
    }

    fn checkpoint_and_remove(&mut self, recent: &VersionVector, surplus: Vec<u64>, out: &mut Outcome) {
        let (end, is_changed) = (self.positions.end(), core::mem::take(&mut self.positions.is_changed));
        let is_reordered = core::mem::take(&mut self.order.is_changed);
        if core::mem::replace(&mut self.checkpoint, end) == end && !is_changed && !is_reordered && surplus.is_empty() {
            return;
        }
        self.are_positions_unsaved |= is_changed;
        self.is_order_unsaved |= is_reordered;
        let positions = self.are_positions_unsaved.then(|| (POSITIONS, recovery::encode(&self.positions)));
        let values =
            positions.into_iter().chain(self.is_order_unsaved.then(|| (ORDER, self.order.summary()))).collect();
        let census = Census::new(&self.index, &self.positions, self.loss.clone(), self.joined_at());
        self.unremoved.extend(surplus);
        sort(&mut self.unremoved);
        let checkpoint = recovery::encode(&(
            Mark::new(end, recent),
            census,
            Uncounted::new(&self.unremoved),
            (self.index.unsaved_times(), self.own.stamp),
        ));
        out.jobs.push(Job::Checkpoint { values, checkpoint, surplus: self.unremoved.clone() });
    }

    /// The store had no record at these positions. That is a loss unless compaction has removed them in the meantime.
    fn note_absent(&mut self, absent: &[u64]) {
        if absent.iter().any(|&position| self.last_ones.current(position).next() == Some(position)) {
            self.loss = Some(Mark::new(self.positions.end(), &self.stored));
            self.positions.is_changed = true;
            self.counts.gaps += 1;
        }
    }

    // --- sending own events ---

    fn send_later(&mut self, record: &[u8]) {
        let before = self.is_limited;
        if let Some(access) = &self.access {
            self.is_limited =
                matches!(Record::read(record), Ok(Record::Event(event)) if access.is_limited(event.topic));
        }
        let is_full = |message: &Vec<u8>| message.len() + record.len() > self.settings.page;
        if self.is_limited != before || self.outgoing.back().is_none_or(is_full) {
            self.outgoing.push_back(messages::events(self.settings.id));
        }
        let message = self.outgoing.back_mut().expect("there is one now");
        let before = message.len();
        messages::add(message, record);
        self.outgoing_bytes += message.len() - before;
    }

    /// The next events to broadcast. After it has left: [`Log::sent`]; otherwise [`Log::not_sent`].
    pub fn next_message(&mut self) -> Option<Vec<u8>> {
        self.outgoing.pop_front()
    }

    /// Events that not all members may read are not broadcast. Returns a message for each member, with the events that it may read. `None`: the
    /// message is for all.
    pub fn addressed(&self, message: &[u8]) -> Option<Vec<Outgoing>> {
        let access = self.access.as_ref()?;
        let records: Vec<&[u8]> = match Message::read(message) {
            Ok(Some(Message::Events(records))) => messages::records(records).flatten().collect(),
            _ => return None,
        };
        let is_limited =
            |record: &&[u8]| matches!(Record::read(record), Ok(Record::Event(event)) if access.is_limited(event.topic));
        if !records.iter().any(is_limited) {
            return None;
        }
        let addressed = |peer: &ReplicaPeer| {
            let recipient = Recipient { access: access.clone(), name: peer.name.clone() };
            let mut bytes = messages::events(self.settings.id);
            records.iter().for_each(|record| messages::add(&mut bytes, &recipient.see(record)));
            Outgoing { to: peer.run, bytes, may_be_lost: false }
        };
        Some(self.peers.live().map(addressed).collect())
    }

    pub fn sent(&mut self, message: &[u8]) {
        self.outgoing_bytes = self.outgoing_bytes.saturating_sub(message.len());
    }

    pub fn not_sent(&mut self, message: Vec<u8>) {
        self.outgoing.push_front(message);
    }

    /// How many bytes of own events did not leave yet.
    pub fn outgoing_bytes(&self) -> usize {
        self.outgoing_bytes
    }

    pub fn has_outgoing(&self) -> bool {
        !self.outgoing.is_empty()
    }

    // --- incoming messages ---

    /// A message from another member, by broadcast or directly.
    pub fn receive(&mut self, now: Now, (from, name): (RunId, &NodeName), bytes: &[u8], out: &mut Outcome) {
        self.peers.acks.replicas.on_message();
        match Message::read(bytes) {
            Err(_) => self.counts.malformed += 1,
            Ok(Some(Message::Events(records))) => self.on_events(now, name, records),
            Ok(Some(Message::Fetch(fetch))) => self.on_fetch((from, name), fetch, out),
            Ok(Some(Message::Page(page))) => self.on_page(now, (from, name), &page, out),
            Ok(Some(Message::Seek(number, dots))) => self.on_seek((from, name), number, &dots, out),
            Ok(Some(Message::Found(number, records))) => self.on_found(now, (from, number), records, out),
            Ok(Some(Message::Common(Common::Compare(compare)))) => self.on_compare(now, from, &compare, out),
            Ok(Some(Message::Common(message @ (Common::Ask(..) | Common::Have(..) | Common::Listed(_))))) => {
                match self.peers.acks.receive(now, from, message.for_acks(), &self.stored, &mut out.outgoing) {
                    Ok(heard) => self.follow_acks(now, Some(from), heard, out),
                    Err(_) => self.counts.malformed += 1,
                }
            }
            Ok(Some(Message::Common(_)) | None) => {}
        }
        out.has_news |= self.is_stuck;
    }

    fn on_events(&mut self, now: Now, from: &NodeName, records: &[u8]) {
        if let Some(writer) = self.take_events(now, from, records) {
            self.take_waiting(now, writer);
        }
    }

    /// Takes in events of a broadcast. Returns the writer of the last one that was new.
    fn take_events(&mut self, now: Now, from: &NodeName, mut records: &[u8]) -> Option<Writer> {
        let mut new = None;
        let all = records;
        for record in messages::records(all) {
            let Ok(record) = record else {
                self.counts.malformed += 1;
                break;
            };
            let event = match Record::read(record) {
                Ok(Record::Event(event)) => event,
                Ok(Record::Withheld(event)) if !self.is_for_me(&event) => event,
                // A member without the same rules has withheld it. Another one may have it.
                Ok(Record::Withheld(_)) => {
                    self.repair.expect_news(now.mono + self.settings.patience);
                    break;
                }
                Ok(Record::Unknown) => continue,
                _ => {
                    self.counts.malformed += 1;
                    continue;
                }
            };
            if let Some(needed) = self.needed(&event) {
                self.keep_waiting(needed, from, records);
                self.repair.expect_news(now.mono + self.settings.patience);
                break;
            }
            if !self.take(&event, record, from, false) {
                self.repair.expect_news(now.mono + self.settings.patience);
                break;
            }
            new = Some(event.dot.writer);
            // `record` lies in `all`, so what follows it begins where it ends.
            records = &all[record.as_ptr() as usize + record.len() - all.as_ptr() as usize..];
        }
        new
    }

    /// What has to come before an event.
    pub(super) fn needed(&self, event: &Event<'_>) -> Option<Dot> {
        let Dot { writer, seq } = event.dot;
        let known = self.taken.get(writer);
        if seq <= known {
            return None;
        }
        if seq > known + 1 {
            return Some(Dot { writer, seq: seq - 1 });
        }
        event.seen.iter().copied().find(|&dot| dot.writer != writer && !self.taken.covers(dot))
    }

    /// Puts an event into the queue, unless it is known. Returns false if it was dropped.
    pub(super) fn take(&mut self, event: &Event<'_>, record: &[u8], from: &NodeName, is_fetched: bool) -> bool {
        if event.dot.writer == self.settings.writer || self.taken.covers(event.dot) {
            self.counts.events_known += 1;
            return true;
        }
        let is_one_too_many = self.taken.get(event.dot.writer) == 0 && self.taken.len() >= WRITERS_MAX;
        if self.queued_bytes > QUEUE_MAX || self.failure.is_some() || is_one_too_many {
            self.counts.events_dropped += 1;
            self.is_stuck = self.failure.is_some();
            return false;
        }
        for &seen in &event.seen {
            // Its writer has shown a part of that batch.
            if seen.writer != event.dot.writer && self.unfinished.precedes(seen) {
                self.commit_part(seen.writer);
            }
        }
        // Its writer may not write this, or a member without the same rules has sent it.
        let is_refused = Record::has_data(record) && !self.is_for_me(event);
        self.counts.malformed += u64::from(is_refused);
        self.counts.events_in += u64::from(Record::has_data(record) && !is_refused);
        self.own.stamp = self.own.stamp.max(event.stamp().saturating_add(1));
        let arrival = Arrival { created: is_fetched.then_some(event.created), is_note: event.topic == CUT_TOPIC };
        let what = What::Event(event.dot, arrival, Some(from.clone()));
        let write =
            |w: &mut Bytes<'_>| if is_refused { event.write_withheld(w) } else { w.0.extend_from_slice(record) };
        let writer = event.dot.writer;
        let is_last = event.more == 0 || self.rules.lack(Mutant::StoresPartOfBatch);
        if is_last && !self.unfinished.has(writer) {
            self.queue(what, write);
        } else {
            self.unfinished.push(Dot { writer, seq: self.taken.get(writer) }, what, write);
            if is_last {
                let events = self.unfinished.take(writer).expect("an event was just added");
                self.queue_all(events);
            } else if self.unfinished.is_full() {
                self.commit_part(writer);
            }
        }
        self.taken.raise(event.dot);
        true
    }

    fn queue_all(&mut self, events: Batch) {
        self.queued_bytes += events.size();
        let mut batch = self.open_batch();
        batch.extend(events);
        self.queue.push_back(batch);
    }

    /// Stops waiting for the rest of a writer's batch.
    fn commit_part(&mut self, writer: Writer) {
        if let Some(mut events) = self.unfinished.take(writer) {
            // Without this note, recovery would take the events for a torn batch.
            events.push(What::Note(Vec::new()), |w| write_skipped(w, 0));
            self.queue_all(events);
        }
    }

    /// Commits the unfinished batches of which another member shows a part and no more. It is of an earlier version, or the batch was
    /// too large to hold, and the two members could never agree otherwise.
    pub(super) fn commit_parts_within(&mut self, theirs: &VersionVector) {
        let is_shown = |start: &Dot| (start.seq + 1..=self.taken.get(start.writer)).contains(&theirs.get(start.writer));
        let shown: Vec<Dot> = self.unfinished.starts().filter(is_shown).collect();
        shown.into_iter().for_each(|start| self.commit_part(start.writer));
    }

    /// What came in, without unfinished batches.
    pub(super) fn taken_whole(&self) -> VersionVector {
        let mut whole = self.taken.clone();
        self.unfinished.starts().for_each(|start| whole.set(start));
        whole
    }

    /// Whether this member should have the data of an event.
    pub(super) fn is_for_me(&self, event: &Event<'_>) -> bool {
        self.access.as_ref().is_none_or(|access| access.is_for(&self.settings.name, event))
    }

    /// Notes that events are nowhere any more, and goes on behind them.
    pub(super) fn take_gap(&mut self, gap: Vec<(Dot, u64)>) {
        self.counts.gaps += 1;
        self.leave_out(gap, write_gap);
    }

    /// The same for events that gave way to later ones. Only readers that began before are told.
    pub(super) fn take_removed(&mut self, removed: Vec<(Dot, u64)>) {
        self.leave_out(removed, write_removed);
    }

    fn leave_out(&mut self, events: Vec<(Dot, u64)>, write: impl FnOnce(&mut Bytes<'_>, &[(Dot, u64)])) {
        events.iter().for_each(|(first, _)| self.commit_part(first.writer));
        events.iter().for_each(|&(first, last)| self.taken.raise(Dot { seq: last, ..first }));
        self.queue(What::Note(events.clone()), |w| write(w, &events));
    }

    fn keep_waiting(&mut self, needed: Dot, from: &NodeName, records: &[u8]) {
        if self.waiting_bytes + records.len() > WAITING_MAX {
            self.counts.events_dropped += 1;
            return;
        }
        self.counts.events_waited += 1;
        self.waiting_bytes += records.len();
        self.waiting.insert((needed, self.counts.events_waited), (from.clone(), records.to_vec()));
    }

    /// Events whose time has come now that more of that writer is known, and those that waited for them.
    fn take_waiting(&mut self, now: Now, writer: Writer) {
        let mut writers = Vec::from([writer]);
        while let Some(writer) = writers.pop() {
            loop {
                let known = Dot { writer, seq: self.taken.get(writer) };
                let next = self.waiting.range((Dot { writer, seq: 0 }, 0)..=(known, u64::MAX)).next();
                let Some(key) = next.map(|(&key, _)| key) else { break };
                let (from, records) = self.waiting.remove(&key).expect("it was found above");
                self.waiting_bytes -= records.len();
                writers.extend(self.take_events(now, &from, &records).filter(|&of| of != writer));
            }
        }
    }

    pub(super) fn take_all_waiting(&mut self, now: Now) {
        let writers: Vec<Writer> = self.waiting.keys().map(|(dot, _)| dot.writer).collect();
        writers.into_iter().for_each(|writer| self.take_waiting(now, writer));
    }

    /// Takes the result of a job.
    pub fn done(&mut self, now: Now, done: Done, out: &mut Outcome) {
        out.outgoing.extend(done.reply);
        if done.is_checkpointed {
            (self.are_positions_unsaved, self.is_order_unsaved, self.unremoved) = (false, false, Vec::new());
        }
        self.index.saved_until = done.indexed_until.unwrap_or(self.index.saved_until);
        if let Some(Served { to, count, is_last }) = done.served {
            self.peers.has_served(now, to, count, is_last, &mut out.exchanged);
        }
        if let Some(((run, name), fetch)) = done.next {
            self.on_fetch((run, &name), fetch, out);
        }
        self.note_absent(&done.absent);
        if let Some(position) = done.damaged {
            self.on_damage(position, out);
        }
        if let Some(damage) = done.examined {
            self.on_examined(now, damage, out);
        }
        if let Some((span, placed)) = done.placed {
            self.on_placed(span, placed, out);
        }
    }

    // --- time and members ---

    /// The other members that have the log open, in the order of their names. The first call says that they are known.
    pub fn set_peers(&mut self, now: Now, peers: Vec<ReplicaPeer>, out: &mut Outcome) {
        let had_live = self.peers.live().next().is_some();
        out.confirmed.extend(self.peers.set_peers(now, peers));
        // A question that has overtaken its sender's metadata is still pending.
        self.peers.acks.answer_all(|writer| self.stored.get(writer), &mut out.outgoing);
        self.seek_again(now);
        if !had_live || self.peers.live().next().is_none() {
            self.meet_others(now, out);
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        [self.repair.deadline(), self.peers.deadline(), self.scrub.deadline()].into_iter().flatten().min()
    }

    pub fn tick(&mut self, now: Now, out: &mut Outcome) {
        self.repair_tick(now, out);
        self.scrub_tick(now, out);
        self.exchange_tick(now, out);
        let heard = self.peers.acks.tick(now, &mut out.outgoing);
        self.follow_acks(now, None, heard, out);
    }

    /// Call it after opening, to restore the stored replica set. False: that record is unreadable.
    pub fn resume_replica_set(&mut self, stored: &[u8]) -> bool {
        self.peers.acks.inherit(&self.stored);
        self.peers.acks.replicas.resume(stored, !self.stored.is_empty(), &self.settings.name).is_ok()
    }

    /// See [`Acks::forget`](crate::replication::acks::Acks::forget). Returns whether the member was in the replica set.
    pub fn forget(&mut self, now: Now, name: &NodeName, out: &mut Outcome) -> bool {
        let confirmed = self.peers.acks.forget(now, name, &mut out.outgoing);
        self.seek_again(now);
        confirmed.map(|confirmed| out.confirmed.extend(confirmed)).is_some()
    }

    /// See [`Acks::hand_over`](crate::replication::acks::Acks::hand_over).
    pub fn hand_over(&mut self, now: Now, until: Instant) {
        self.peers.acks.hand_over(now, until, self.stored.get(self.settings.writer), &self.stored);
    }
}
