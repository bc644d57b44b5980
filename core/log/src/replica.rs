//! One member's replica of a log: appends local events, receives remote ones, and broadcasts its own.
//!
//! Every member stores events in causal order: an event follows every event that its writer had seen. The order of
//! concurrent events may differ between members.
//!
//! ```text
//! append ─┐
//!         ├▶ queue ──next_batch──▶ Batch::write ──batch_stored──▶ readers, and own events to the others
//! others ─┘
//! ```
//!
//! An event is therefore on this member's disk before it is read or sent. The lock around this struct guards the queue,
//! and is not held during store calls. This module does no I/O, never blocks and reads no clock.

mod appending;
mod checkpoint;
mod incoming;
mod opening;

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use super::access::{Access, Recipient};
use super::batch::{Arrival, Batch, Unfinished, WRITE_BYTES, What};
use super::client::Client;
use super::client::serving::Serving;
use super::compaction::LastOnes;
use super::consumer_groups::Groups;
use super::fetch::Fetches;
use super::index::Index;
use super::messages::{self, Message};
use super::mutants::{Mutant, Rules};
use super::pages::{Done, Job, Served};
use super::positions::Positions;
use super::record::{Record, write_skipped};
use super::recovery::Mark;
use super::retention::{Cutoff, Keep};
use super::scrub::Scrub;
use super::store::StoreError;
use super::total_order::Progress;
use bruit_base::id::NodeName;
use bruit_base::rng::Rng;
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant, Now, Wall};
use bruit_base::wire::cursor::Writer as Bytes;
use bruit_data::crdt::exchange::Ended;
use bruit_data::crdt::messages::CollectionId;
use bruit_data::crdt::replica::{Outgoing, ReplicaPeer};
use bruit_data::replication::anti_entropy::AntiEntropy;
use bruit_data::replication::holdings::Retention;
use bruit_data::replication::peers::Peers;
use bruit_data::replication::version_vector::{Dot, VersionVector, Writer};

/// The largest payload, in bytes. All members have the same limit.
pub const EVENT_MAX: usize = 256 << 10;

/// Readers fail once the store has rejected remote events this many times in a row.
const REFUSALS_MAX: u32 = 3;

#[derive(Clone, Debug)]
pub struct Settings {
    pub id: CollectionId,
    /// Identifies this opening. Each restart is a new writer, so no event id is reused, even after data loss.
    pub writer: Writer,
    pub name: NodeName,
    /// How long to wait for broadcasts in flight before fetching missing events.
    pub patience: Duration,
    /// The delay of the anti-entropy round after an event, and the interval between rounds otherwise.
    pub compare_soon: Duration,
    pub compare_every: Duration,
    /// Target message size in bytes.
    pub page: usize,
    /// The number of pages that this member requests and serves at once. They await acknowledgement in `send_queue`.
    pub pages: u64,
    /// The number of records per index span. Retention removes whole spans.
    pub span: u64,
    pub keep: Keep,
    pub is_ordered: bool,
}

/// The output of one call.
#[derive(Debug, Default)]
pub struct Outcome {
    pub outgoing: Vec<Outgoing>,
    /// Completed waits: enough members have acknowledged the event.
    pub confirmed: Vec<u64>,
    /// Store operations to run outside the log's lock.
    pub jobs: Vec<Job>,
    /// Readers that stopped before a damaged record may be able to resume.
    pub has_news: bool,
    /// Completed fetches between members.
    pub exchanged: Vec<Ended>,
    /// The batch that was just stored, for the log's observers.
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
    /// Uncommitted records discarded on open.
    pub rolled_back: u64,
    /// Committed events newly found missing from the store's tail on open.
    pub lost_at_end: u64,
}

#[derive(Debug)]
pub struct Log {
    pub(super) settings: Settings,
    pub(super) rng: Rng,
    pub peers: Peers,
    /// Accepted events: on disk, queued, being written, or part of an unfinished batch.
    pub(super) taken: VersionVector,
    /// The events on disk.
    pub(super) stored: VersionVector,
    queue: VecDeque<Batch>,
    /// The last written batch, emptied, so that the next one can reuse its allocation.
    spare: Option<Batch>,
    pub(super) queued_bytes: usize,
    unfinished: Unfinished,
    pub(super) positions: Positions,
    /// Records before this mark are lost, and their holes look like those of compaction
    /// ([`loss_detection`](super::loss_detection)).
    pub(super) loss: Option<Mark>,
    /// The position of the next record.
    next: u64,
    /// The log's end after the last batch that was stored during catch-up.
    pub(super) caught_up_at: u64,
    is_caught_up: bool,
    /// `caught_up_at` of the opening that found the store empty, or `None` if this one did.
    joined_at: Option<u64>,
    /// The end at the last checkpoint.
    pub(super) checkpoint: u64,
    /// The store has not confirmed the latest positions, or the latest summary of the total order.
    are_positions_unsaved: bool,
    is_order_unsaved: bool,
    pub(super) order: Progress,
    pub order_stall: Option<String>,
    pub groups: Groups,
    /// The time of the last input, against which a new reader evaluates `keep_time`.
    pub wall: Wall,
    /// The first record of this opening that was not fetched.
    pub(super) first_live: u64,
    /// Compacted records whose removal the store has not confirmed, in ascending order. Each checkpoint retries.
    pub(super) unremoved: Vec<u64>,
    /// The log's end at the last call of [`Log::has_too_many`].
    looked_at: u64,
    pub(super) index: Index,
    pub(super) last_ones: LastOnes,
    own: Own,
    /// Unsent messages that carry own events.
    outgoing: VecDeque<Vec<u8>>,
    outgoing_bytes: usize,
    /// The next event begins a message.
    is_outgoing_closed: bool,
    /// Events that await a causal predecessor, keyed by that predecessor, with their sender.
    waiting: SortedMap<(Dot, u64), (NodeName, Vec<u8>)>,
    waiting_bytes: usize,
    pub(super) repair: AntiEntropy,
    pub(super) fetches: Fetches,
    pub(super) scrub: Scrub,
    pub(super) counts: Counts,
    failure: Option<String>,
    refused: Refused,
    /// Remote events have been dropped since the store failed.
    is_stuck: bool,
    /// Whether to fill in [`Outcome::written`].
    pub is_observed: bool,
    /// `None`: all members may read and write everything.
    pub(super) access: Option<Arc<Access>>,
    /// This is the copy of a declared store, which has the payloads of all topics.
    pub holds_all: bool,
    /// The last queued outgoing message contains access-restricted events.
    is_limited: bool,
    /// Set if it holds no events, and relies on the declared stores.
    pub(super) client: Option<Box<Client>>,
    pub serving: Serving,
    pub rules: Rules,
}

/// The batches that an intact store has refused.
#[derive(Debug, Default)]
struct Refused {
    total: u64,
    /// The number of consecutive refused batches that held remote events, and the last error.
    streak: Option<(u32, String)>,
    leftover: Range<u64>,
}

/// Causal metadata for the next own event.
#[derive(Debug, Default)]
struct Own {
    /// The last event of the opening whose writer ID this one has taken over.
    inherited: Option<Dot>,
    last: u64,
    /// The sequence number of the last base event.
    whole: u64,
    /// The remote events stored since that base event.
    seen: SortedMap<Writer, u64>,
    /// The lower bound for the next event's stamp.
    stamp: u64,
}

impl Log {
    /// Sets the access rules, which must be the same on all members. Call this first.
    pub fn limit_access(&mut self, access: Access) {
        self.access = Some(Arc::new(access)).filter(|access| !access.is_empty());
    }

    pub fn access(&self) -> Option<&Access> {
        self.access.as_deref()
    }

    /// What another replica may hold. `None` without access rules.
    pub(super) fn recipient(&self, name: &NodeName) -> Option<Recipient> {
        let is_store = self.peers.acks.replicas.stores().is_some_and(|stores| stores.catalog.has_name(name));
        Some(Recipient { is_store, ..self.rights(name)? })
    }

    /// What a member's application may read. `None` without access rules.
    pub fn rights(&self, name: &NodeName) -> Option<Recipient> {
        Some(Recipient { access: self.access.clone()?, name: name.clone(), is_store: false })
    }

    /// Whether the access rules withhold no payload from this copy.
    pub fn has_all_topics(&self) -> bool {
        let reads_all = |access: &Access| access.samples("").all(|topic| access.may_read(self.member(), topic));
        self.holds_all || self.access().is_none_or(reads_all)
    }

    pub fn member(&self) -> &NodeName {
        &self.settings.name
    }

    /// Identifies this opening.
    pub fn opening(&self) -> Writer {
        self.settings.writer
    }

    /// The writer ID of its events. It is that of the opening, unless a client has inherited another.
    pub fn writer(&self) -> Writer {
        self.origin().writer
    }

    /// The own events follow this one.
    pub fn origin(&self) -> Dot {
        self.own.inherited.unwrap_or(Dot { writer: self.settings.writer, seq: 0 })
    }

    pub fn is_own(&self, event: Dot) -> bool {
        event.writer == self.writer() && event.seq > self.origin().seq
    }

    /// The sequence number of the last stored own event, or 0.
    pub fn last_own(&self) -> u64 {
        Some(self.stored.get(self.writer())).filter(|&seq| seq > self.origin().seq).unwrap_or(0)
    }

    /// Continues another opening's writer ID after this event. Returns false if there are own events already.
    pub(super) fn inherit(&mut self, last: Dot) -> bool {
        if self.own.last > 0 {
            return false;
        }
        (self.own.inherited, self.own.last) = (Some(last), last.seq);
        self.stored.raise(last);
        self.taken.raise(last);
        self.peers.acks.continue_after(last);
        true
    }

    pub fn id(&self) -> CollectionId {
        self.settings.id
    }

    pub fn counts(&self) -> Counts {
        Counts { compared: self.repair.compared, ..self.counts }
    }

    /// The number of retained records, and their size in bytes.
    pub fn size(&self) -> (u64, u64) {
        self.index.size()
    }

    /// The number of retained events. With `keep_bytes` or `keep_time`, it includes the rest of their first span.
    pub fn events(&self) -> u64 {
        if let Some(client) = &self.client {
            return client.events;
        }
        self.current_events().min(self.limits().events).min(self.groups.purged.lacks(&self.stored))
    }

    /// The smallest retention that keeps this whole replica, or `None` if it is empty.
    fn needed_retention(&self, now: Now) -> Option<Retention> {
        let (keep, events) = (self.limits(), Some(self.events()).filter(|&events| events > 0)?);
        let age = now.wall.0.saturating_sub(self.cutoff(&keep, u64::MAX).times.oldest).min(keep.millis());
        let bytes = self.size().1.min(keep.bytes);
        Some(Retention::new(false, [events, bytes, age, events.min(keep.of_topic), events.min(keep.of_member)]))
    }

    pub(super) fn current_events(&self) -> u64 {
        self.index.events().saturating_sub(self.superseded())
    }

    pub(super) fn superseded(&self) -> u64 {
        // Opening also finds records that retention has removed, which the index does not count.
        let first = self.index.first().unwrap_or(0);
        self.last_ones.superseded().filter(|&position| position >= first).count() as u64
    }

    /// The records before `until` that retention expires.
    pub(super) fn cutoff(&self, keep: &Keep, until: u64) -> Cutoff {
        let mut cutoff = self.index.cutoff(keep, self.last_ones.superseded().collect(), self.wall, until);
        cutoff.superseded.extend(&self.unremoved);
        if !self.floor().covers_all(&self.groups.purged) {
            let kept = self.index.first_unknown(&self.groups.purged, 0).unwrap_or(u64::MAX);
            let purged = self.index.closed_before(kept.min(until));
            if purged > cutoff.span.start {
                cutoff = Cutoff { span: purged..purged, superseded: cutoff.superseded, ..Cutoff::default() };
            }
        }
        // After a crash during a cut, the index may count records that are gone.
        cutoff
            .pass_unreadable(self.positions.missed(cutoff.span.start.max(self.range().start)..self.positions.start()));
        cutoff.span.start = cutoff.span.start.max(self.positions.start());
        cutoff
    }

    /// The last position in total order that readers can reach.
    pub fn ordered_until(&self) -> u64 {
        let announced = self.order.announced();
        announced.next.map_or(announced.until, |cut| cut.end())
    }

    /// The version vector of the events that readers can see.
    pub fn known(&self) -> &VersionVector {
        &self.stored
    }

    /// The retention floor: events up to this version vector have been removed.
    pub fn floor(&self) -> &VersionVector {
        self.index.floor()
    }

    /// The positions from the first retained record to the end of the committed ones.
    pub fn range(&self) -> Range<u64> {
        let end = self.positions.end();
        self.index.first().unwrap_or(end)..end
    }

    /// Notes before this position refer to events that were removed before this member joined the log.
    pub(super) fn joined_at(&self) -> u64 {
        self.joined_at.unwrap_or(self.caught_up_at)
    }

    /// Pops the last queued batch if it has room for more records, or else starts a new one.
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

    /// Returns the next batch to store. Call [`Batch::write`], then [`Log::batch_stored`] or [`Log::fail`], before you
    /// take another.
    pub fn next_batch(&mut self) -> Option<Batch> {
        if self.failure.is_some() {
            return None;
        }
        let mut batch = self.queue.pop_front()?;
        self.sign_own_events(&mut batch);
        // Counted here, because an unfinished batch can be dropped and fetched again until it is written.
        let is_sparse = self.fetches.is_sparse && !self.rules.lack(Mutant::ForgetsSkipped);
        let skipped = if is_sparse { batch.skipped(&self.stored) } else { 0 };
        if skipped > 0 {
            let records = core::mem::take(&mut batch);
            self.queued_bytes += batch.push(What::Note(Vec::new()), |w| write_skipped(w, skipped));
            batch.extend(records);
        }
        (batch.at, batch.leftover) = (self.next, self.refused.leftover.clone());
        Some(batch)
    }

    /// Handles a stored batch: readers can now see it, and the local events in it can be sent.
    pub fn batch_stored(&mut self, now: Now, batch: Batch, out: &mut Outcome) {
        (self.next, self.wall, self.refused.leftover, self.refused.streak) = (batch.end(), now.wall, 0..0, None);
        self.queued_bytes -= batch.size();
        if self.is_client() {
            self.send_batch(now, &batch, out);
            out.written = self.is_observed.then_some(batch);
            return self.follow_stores(now, out);
        }
        if !self.is_caught_up {
            self.is_caught_up = self.is_complete();
            self.caught_up_at = if self.is_caught_up { self.caught_up_at } else { batch.end() };
        }
        let me = self.writer();
        let mut last: Option<Dot> = None;
        for (position, (record, what)) in (batch.at..).zip(batch.iter()) {
            match what {
                What::Note(gap) => {
                    self.index.cover(gap);
                    self.index.add(position, true, Some(now.wall.0), record.len());
                    let note = Record::read(record).unwrap_or(Record::Unknown);
                    self.positions.note(position, &note);
                    if matches!(note, Record::Gap(_)) && self.settings.keep.events < u64::MAX {
                        // It expires with the events before it, so newcomers do not inherit it.
                        self.index.close();
                    }
                    for dot in gap.iter().map(|&(first, seq)| Dot { seq, ..first }) {
                        self.stored.raise(dot);
                        self.serving.on_stored(dot);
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
                        self.exclude_from_lag(dot);
                    } else if self.settings.is_ordered {
                        self.order.on_event(dot);
                    }
                    if (dot.seq == 1 || dot == Dot { writer: me, seq: self.own.whole })
                        && let Ok(Record::Event(event) | Record::Withheld(event)) = Record::read(record)
                    {
                        event.seen.into_iter().for_each(|seen| self.index.implied.raise(seen));
                    }
                    if created.is_none() && !is_note {
                        self.first_live = self.first_live.min(position);
                    }
                    if !self.is_caught_up && created > Some(now.wall.0) {
                        self.groups.arrivals.on_slow_clock(self.own.last, self.own.stamp);
                    }
                    self.positions.event(position);
                    self.last_ones.note(position, record);
                    if let Some(access) = &self.access
                        && let Ok(Record::Event(event)) = Record::read(record)
                        && let Some(audience) = access.audience(event.topic)
                        && self.peers.acks.replicas.stores().is_none()
                        && !self.rules.lack(Mutant::CountsPlaceholders)
                    {
                        self.peers.acks.restrict(dot, audience);
                    }
                    if dot.writer == me {
                        self.send_later(record);
                    }
                    // A writer's events often arrive consecutively, and only the last one matters.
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
        self.review_arrivals(now.mono, self.is_caught_up);
        out.jobs.extend(self.index.untold().map(Job::KeepIndex));
        self.repair.compare_by(now.mono + self.settings.compare_soon);
        self.after_batch(now, out);
        self.follow_stores(now, out);
        match self.is_observed {
            true => out.written = Some(batch),
            false => self.spare = Some(batch.emptied()),
        }
    }

    fn is_stored(&mut self, dot: Dot, out: &mut Outcome) {
        self.stored.raise(dot);
        self.serving.on_stored(dot);
        self.repair.note_recent(dot.writer);
        self.peers.acks.answer(dot, &mut out.outgoing);
        if dot.writer != self.writer() {
            self.own.seen.insert(dot.writer, dot.seq);
            self.groups.room = None;
        }
    }

    /// Handles a failed write. Stored events can still be read and sent, but no more are appended.
    pub fn fail(&mut self, error: &StoreError) {
        self.failure = Some(error.0.clone());
        self.is_stuck |= self.drop_queue();
    }

    /// Handles a failed write to a store that [is intact](super::store::Store::is_intact) and now ends at `end`. Only
    /// the queued appends fail, and their sequence numbers are reused.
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

    /// Drops all unstored events. Returns whether any of them were remote.
    fn drop_queue(&mut self) -> bool {
        let has_others = self.taken.iter().any(|dot| dot.writer != self.writer() && !self.stored.covers(dot));
        (self.queue, self.queued_bytes) = (VecDeque::new(), 0);
        (self.taken, self.unfinished) = (self.stored.clone(), Unfinished::default());
        (self.waiting, self.waiting_bytes) = (SortedMap::new(), 0);
        has_others
    }

    /// Whether the queue is large enough that it should be written before more events are accepted.
    pub fn has_much(&self) -> bool {
        self.queued_bytes >= WRITE_BYTES
    }

    pub fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    /// The store's error, once it prevents this member's readers from seeing remote events.
    pub(super) fn obstacle(&self) -> Option<String> {
        let failed = self.failure.as_ref().filter(|_| self.is_stuck).map(|error| (error, "the log is opened again"));
        let streak = self.refused.streak.as_ref().filter(|(count, _)| *count >= REFUSALS_MAX);
        let (error, end) = failed.or(streak.map(|(_, error)| (error, "that is fixed")))?;
        Some(format!("{error}; later events of other members cannot be stored or read until {end}"))
    }

    /// The range of positions that contains an event.
    pub fn place_of(&self, dot: Dot) -> Option<Range<u64>> {
        self.index.find(dot)
    }

    // --- sending own events ---

    pub(super) fn send_later(&mut self, record: &[u8]) {
        let before = self.is_limited;
        if let Some(access) = &self.access {
            self.is_limited =
                matches!(Record::read(record), Ok(Record::Event(event)) if access.is_limited(event.topic));
        }
        let is_full = |message: &Vec<u8>| message.len() + record.len() > self.settings.page;
        let is_closed = core::mem::take(&mut self.is_outgoing_closed);
        if self.is_limited != before || is_closed || self.outgoing.back().is_none_or(is_full) {
            self.outgoing.push_back(messages::events(self.settings.id));
        }
        let message = self.outgoing.back_mut().expect("there is one now");
        let before = message.len();
        messages::add(message, record);
        self.outgoing_bytes += message.len() - before;
    }

    /// Ends the last outgoing message. Returns how many there are.
    pub(super) fn close_outgoing(&mut self) -> usize {
        self.is_outgoing_closed = true;
        self.outgoing.len()
    }

    pub(super) fn outgoing_from(&self, first: usize) -> impl Iterator<Item = &Vec<u8>> {
        self.outgoing.range(first..)
    }

    pub(super) fn replace_outgoing(&mut self, messages: Vec<Vec<u8>>) {
        (self.outgoing_bytes, self.outgoing) = (messages.iter().map(Vec::len).sum(), messages.into());
    }

    /// Stops replicating, and forgets the events of other members. Some may have reached no store.
    pub(super) fn drop_copy(&mut self) {
        self.replace_outgoing(Vec::new());
        (self.own.seen, self.waiting, self.waiting_bytes) = Default::default();
        self.repair = AntiEntropy::new(self.settings.id, self.settings.patience, self.settings.compare_every);
    }

    pub(super) fn note_seen(&mut self, dot: Dot) {
        let seq = self.own.seen.entry(dot.writer).or_default();
        *seq = dot.seq.max(*seq);
    }

    /// Returns the next message to broadcast. Report the result with [`Log::sent`] or [`Log::not_sent`].
    pub fn next_message(&mut self) -> Option<Vec<u8>> {
        self.outgoing.pop_front()
    }

    /// Restricted events are not broadcast. Returns one message per member, with the events that it may read, or `None`
    /// if the message is unrestricted.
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
            let (recipient, mut bytes) = (self.recipient(&peer.name)?, messages::events(self.settings.id));
            records.iter().for_each(|record| messages::add(&mut bytes, &recipient.see(record)));
            Some(Outgoing { to: peer.run, bytes, may_be_lost: false })
        };
        self.peers.live().map(addressed).collect()
    }

    pub fn sent(&mut self, message: &[u8]) {
        self.outgoing_bytes = self.outgoing_bytes.saturating_sub(message.len());
    }

    pub fn not_sent(&mut self, message: Vec<u8>) {
        self.outgoing.push_front(message);
    }

    /// The size of the unsent own events, in bytes.
    pub fn outgoing_bytes(&self) -> usize {
        self.outgoing_bytes
    }

    pub fn has_outgoing(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Handles the result of a job.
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
        done.scanned.into_iter().for_each(|(key, scanned)| self.groups.on_scanned(&key, scanned));
        if let Some(position) = done.damaged {
            self.on_damage(position, out);
        }
        if let Some(damage) = done.examined {
            self.on_examined(now, damage, out);
        }
        if let Some((span, placed)) = done.placed {
            self.on_placed(span, placed, out);
        }
        if done.is_restored && self.is_clearing() {
            self.end_restoration(out);
        }
    }

    // --- time and members ---

    /// Sets the other members that have the log open, sorted by name. The first call marks the peer set as known.
    pub fn set_peers(&mut self, now: Now, mut peers: Vec<ReplicaPeer>, out: &mut Outcome) {
        if self.is_client() {
            let stores = self.peers.acks.replicas.stores();
            peers.retain(|peer| stores.is_some_and(|stores| stores.catalog.has_name(&peer.name)));
            out.confirmed.extend(self.peers.set_peers(now, peers).confirmed);
            self.groups.wake_all();
            return self.follow_stores(now, out);
        }
        let had_live = self.peers.live().next().is_some();
        self.retry_lost(&peers);
        let heard = self.peers.set_peers(now, peers);
        self.follow_acks(now, None, heard, out);
        // An acknowledgement request that overtook its sender's metadata is still pending.
        self.peers.acks.answer_all(|writer| self.stored.get(writer), &mut out.outgoing);
        self.seek_again(now);
        self.groups.wake_all();
        if !had_live || self.peers.live().next().is_none() {
            self.meet_others(now, out);
        } else if self.peers.unasked_source().is_some() {
            self.repair.compare_by(now.mono);
        }
        out.outgoing.extend(self.repair.take_cancel(&self.peers));
        self.review_holders(now, out);
        self.follow_members(out);
        self.follow_stores(now, out);
    }

    /// Runs after each input. It does nothing without declared stores.
    #[inline]
    pub fn follow_stores(&mut self, now: Now, out: &mut Outcome) {
        if self.is_client() {
            self.step_client(now, out);
        } else if self.peers.acks.replicas.stores().is_some() {
            self.follow_survey(now, out);
            while self.follow_commits(now, out) {
                self.follow_survey(now, out);
            }
        }
    }

    /// Applies the limits on events, bytes and time. Returns false if `keep` also compacts differently, which takes a
    /// new opening.
    pub fn set_retention(&mut self, keep: Keep, is_ordered: bool) -> bool {
        let Keep { of_topic, of_member, .. } = self.settings.keep;
        self.settings.keep = Keep { of_topic, of_member, ..keep };
        self.settings.keep == keep && self.settings.is_ordered == is_ordered
    }

    pub fn deadline(&self) -> Option<Instant> {
        [
            self.repair.deadline(),
            self.peers.deadline(),
            self.scrub.deadline(),
            self.groups.deadline(),
            self.client_deadline(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    pub fn tick(&mut self, now: Now, out: &mut Outcome) {
        if !self.is_client() {
            self.repair_tick(now, out);
            self.scrub_tick(now, out);
            self.exchange_tick(now, out);
        }
        let heard = self.peers.acks.tick(now, &mut out.outgoing);
        self.follow_acks(now, None, heard, out);
        self.follow_stores(now, out);
    }

    /// Restores the stored replica set. Call it after opening. Returns `false` if the record is unreadable.
    pub fn resume_replica_set(&mut self, stored: &[u8]) -> bool {
        self.peers.acks.inherit(&self.stored);
        self.peers.resume(stored, !self.stored.is_empty(), &self.settings.name)
    }

    /// See [`Acks::forget`](bruit_data::replication::acks::Acks::forget). Returns `false` if the member was not in the
    /// replica set.
    pub fn forget(&mut self, now: Now, name: &NodeName, out: &mut Outcome) -> bool {
        let confirmed = self.peers.acks.forget(now, name, &mut out.outgoing);
        self.seek_again(now);
        confirmed.map(|confirmed| out.confirmed.extend(confirmed)).is_some()
    }

    /// See [`Acks::hand_over`](bruit_data::replication::acks::Acks::hand_over).
    pub fn hand_over(&mut self, now: Now, until: Instant) {
        self.groups.leave(now.mono, until);
        self.peers.acks.replicas.needed =
            self.needed_retention(now).filter(|_| !self.rules.lack(Mutant::HandsOverToAny));
        let known = if self.is_client() { &VersionVector::default() } else { &self.stored };
        self.peers.acks.hand_over(now, until, self.last_own(), known);
    }
}
