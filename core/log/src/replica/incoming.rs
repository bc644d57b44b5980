//! Receives other members' messages, and accepts their events in causal order.

use alloc::vec::Vec;

use super::{Log, Outcome};
use crate::access::Access;
use crate::batch::{Arrival, Batch, What};
use crate::messages::{self, Message};
use crate::mutants::Mutant;
use crate::record::{Event, Record, write_gap, write_removed, write_skipped};
use crate::total_order::CUT_TOPIC;
use bruit_base::id::{NodeName, RunId};
use bruit_base::time::Now;
use bruit_base::wire::cursor::Writer as Bytes;
use bruit_data::crdt::messages::Message as Common;
use bruit_data::replication::survey;
use bruit_data::replication::version_vector::{Dot, VersionVector, Writer};

/// The queue size in bytes beyond which remote events are dropped, to be fetched later.
const QUEUE_MAX: usize = 8 << 20;

/// The limit in bytes for events that await a causal predecessor.
const WAITING_MAX: usize = 4 << 20;

/// The maximum number of writers in a log. Events from further writers are dropped.
const WRITERS_MAX: usize = 1 << 20;

impl Log {
    /// Handles a broadcast or direct message from another member.
    pub fn receive(&mut self, now: Now, (from, name): (RunId, &NodeName), bytes: &[u8], out: &mut Outcome) {
        self.peers.acks.replicas.on_message();
        let is_for_client = |message: &Message<'_>| {
            matches!(message, Message::Group(_) | Message::Reply(_) | Message::Common(Common::Have(..)))
        };
        match Message::read(bytes) {
            _ if survey::is_message(bytes) && !self.is_client() => {
                self.counts.malformed +=
                    u64::from(self.peers.survey.receive((from, name), bytes, &self.stored).is_err());
            }
            Err(_) => self.counts.malformed += 1,
            Ok(Some(message)) if self.is_client() && !is_for_client(&message) => {}
            Ok(Some(Message::Call(body))) => self.on_call(now, (from, name), body, out),
            Ok(Some(Message::Reply(body))) => self.on_reply(now, from, body, out),
            Ok(Some(message)) if !self.accepts(from, &message) => self.abandon_fetch(now, from, out),
            Ok(Some(Message::Events(records))) => self.on_events(now, name, records),
            Ok(Some(Message::Fetch(fetch))) => self.on_fetch((from, name), fetch, out),
            Ok(Some(Message::Page(page))) => self.on_page(now, (from, name), &page, out),
            Ok(Some(Message::Group(body))) => self.on_group_message(now, (from, name), body, out),
            Ok(Some(Message::Committed(notice))) => out.has_news |= self.order.on_notice(notice, &self.stored),
            Ok(Some(Message::Seek(number, dots))) => self.on_seek((from, name), number, &dots, out),
            Ok(Some(Message::Found(number, records))) => self.on_found(now, (from, number), records, out),
            Ok(Some(Message::Common(Common::Compare(compare)))) => self.on_compare(now, from, &compare, out),
            Ok(Some(Message::Common(message @ (Common::Ask(..) | Common::Have(..) | Common::Listed(_))))) => {
                match self.peers.acks.receive(now, from, message.for_acks(), &self.stored, &mut out.outgoing) {
                    Ok(heard) => self.follow_acks(now, Some(from), heard, out),
                    Err(_) => self.counts.malformed += 1,
                }
                if self.peers.acks.copied.take() == Some(from) {
                    self.note_copied(name);
                }
            }
            Ok(Some(Message::Common(Common::Busy))) => self.repair.on_busy(now, (from, name), &mut self.peers),
            Ok(Some(Message::Common(_)) | None) => {}
        }
        out.has_news |= self.is_stuck;
        self.follow_stores(now, out);
    }

    fn on_events(&mut self, now: Now, from: &NodeName, records: &[u8]) {
        if let Some(writer) = self.take_events(now, from, records) {
            self.take_waiting(now, writer);
        }
    }

    /// Accepts the events of a broadcast. Returns the writer of the last accepted one.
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
                // A member with different access rules withheld the event. Another member may have it.
                Ok(Record::Withheld(_)) => {
                    self.repair.compare_by(now.mono + self.settings.patience);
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
                self.peers.follow_ups.on_blocked(from);
                self.repair.compare_by(now.mono + self.settings.patience);
                break;
            }
            if !self.take(&event, record, from, false) {
                self.repair.compare_by(now.mono + self.settings.patience);
                break;
            }
            new = Some(event.dot.writer);
            // `record` is a subslice of `all`, so the remaining records start at its end.
            records = &all[record.as_ptr() as usize + record.len() - all.as_ptr() as usize..];
        }
        new
    }

    /// The first missing causal predecessor of an event, if any.
    pub(crate) fn needed(&self, event: &Event<'_>) -> Option<Dot> {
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

    /// Queues an event unless it is a duplicate. Returns `false` if it was dropped.
    pub(crate) fn take(&mut self, event: &Event<'_>, record: &[u8], from: &NodeName, is_fetched: bool) -> bool {
        if event.dot.writer == self.writer() || self.taken.covers(event.dot) {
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
            // The event's writer has already exposed part of that batch.
            if seen.writer != event.dot.writer && self.unfinished.precedes(seen) {
                self.commit_part(seen.writer);
            }
        }
        // Its writer may not write this topic, or the sender has different access rules.
        let is_refused = Record::has_data(record) && !self.is_for_me(event);
        self.counts.malformed += u64::from(is_refused);
        self.counts.events_in += u64::from(Record::has_data(record) && !is_refused);
        self.own.stamp = self.own.stamp.max(event.stamp().saturating_add(1));
        let arrival = Arrival { created: is_fetched.then_some(event.created), is_note: event.topic == CUT_TOPIC };
        let what = What::Event(event.dot, arrival, Some(from.clone()));
        let write =
            |w: &mut Bytes<'_>| if is_refused { event.write_withheld(w) } else { w.0.extend_from_slice(record) };
        let writer = event.dot.writer;
        self.note_superseded(Dot { writer, seq: self.taken.get(writer) + 1 }, event.dot.seq - 1);
        if event.tag.original().is_some_and(|dot| self.lacks_copy(dot)) && !self.rules.lack(Mutant::AcksDuplicates) {
            self.peers.acks.holes.add_superseded(event.dot, event.dot.seq);
        }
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
            // Without this note, recovery would mistake the events for a torn batch.
            events.push(What::Note(Vec::new()), |w| write_skipped(w, 0));
            self.queue_all(events);
        }
    }

    /// Commits the unfinished batches of which a peer has only a prefix. Either the peer runs an earlier release or the
    /// batch was too large to buffer, and the two members would otherwise never converge.
    pub(crate) fn commit_parts_within(&mut self, theirs: &VersionVector) {
        let is_shown = |start: &Dot| (start.seq + 1..=self.taken.get(start.writer)).contains(&theirs.get(start.writer));
        let shown: Vec<Dot> = self.unfinished.starts().filter(is_shown).collect();
        shown.into_iter().for_each(|start| self.commit_part(start.writer));
    }

    /// The accepted events, excluding unfinished batches.
    pub(crate) fn taken_whole(&self) -> VersionVector {
        let mut whole = self.taken.clone();
        self.unfinished.starts().for_each(|start| whole.set(start));
        whole
    }

    /// Whether the access rules allow this member to hold the event's data.
    pub(crate) fn is_for_me(&self, event: &Event<'_>) -> bool {
        let may_hold = |access: &Access| self.holds_all || access.may_read(self.member(), event.topic);
        self.access().is_none_or(|access| may_hold(access) && access.is_permitted(event))
    }

    /// Records a gap for events that no member has, and continues after it.
    pub(crate) fn take_gap(&mut self, gap: Vec<(Dot, u64)>) {
        self.counts.gaps += 1;
        gap.iter().for_each(|&(first, last)| self.peers.acks.holes.add_gap(first, last));
        self.leave_out(gap, write_gap);
    }

    /// Skips events that compaction has removed. Only readers that started earlier are notified.
    pub(crate) fn take_removed(&mut self, removed: Vec<(Dot, u64)>) {
        removed.iter().for_each(|&(first, last)| self.note_superseded(first, last));
        self.leave_out(removed, write_removed);
    }

    fn lacks_copy(&self, dot: Dot) -> bool {
        let acks = &self.peers.acks;
        acks.holes
            .of(dot.writer)
            .is_some_and(|missing| missing.includes(dot.seq, dot.seq, || acks.replicas.has_wider_seat()))
    }

    /// A replica that compacts would have removed these events too.
    fn note_superseded(&mut self, first: Dot, last: u64) {
        if first.seq <= last && !self.settings.keep.removes_single() {
            self.peers.acks.holes.add_superseded(first, last);
        }
    }

    fn leave_out(&mut self, events: Vec<(Dot, u64)>, write: impl FnOnce(&mut Bytes<'_>, &[(Dot, u64)])) {
        events.iter().for_each(|(first, _)| self.commit_part(first.writer));
        events.iter().for_each(|&(first, last)| self.taken.raise(Dot { seq: last, ..first }));
        self.queue(What::Note(events.clone()), |w| write(w, &events));
    }

    /// Whether events are waiting for their predecessors.
    pub(crate) fn is_blocked(&self) -> bool {
        !self.waiting.is_empty()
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

    /// Accepts the waiting events that this writer's progress has unblocked, and transitively those that waited for
    /// them.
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

    pub(crate) fn take_all_waiting(&mut self, now: Now) {
        let writers: Vec<Writer> = self.waiting.keys().map(|(dot, _)| dot.writer).collect();
        writers.into_iter().for_each(|writer| self.take_waiting(now, writer));
    }
}
