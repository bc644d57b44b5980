//! Checks and queues this member's own events, with their causal metadata.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{EVENT_MAX, Log, Settings};
use crate::batch::{Arrival, Batch, What};
use crate::record::{Event, Tag, stamp_of};
use crate::total_order::CUT_TOPIC;
use bruit_base::error::{Code, Error, Result};
use bruit_base::message::{TOPIC_MAX, is_topic};
use bruit_base::time::Wall;
use bruit_data::replication::version_vector::{Dot, Writer};

/// An event becomes a base event if it would otherwise list more than `SEEN_MAX` writers, or if the last base event is
/// `BACK_MAX` events back.
const SEEN_MAX: usize = 32;
const BACK_MAX: u64 = 256;

impl Settings {
    /// Up to this many writers, a base event lists them all.
    pub(crate) fn few_writers(&self) -> usize {
        SEEN_MAX.min(self.span as usize / 2)
    }
}

impl Log {
    /// Validates events before an append. Returns `E_INVALID` for a topic that is too long or has control characters,
    /// `E_TOO_BIG` for a payload above [`EVENT_MAX`], `E_REFUSED` if this member may not write the topic, and `E_IO` if
    /// the store has failed.
    pub fn check(&self, events: &[(&str, &[u8])]) -> Result<()> {
        self.check_for(self.member(), events)
    }

    /// Like [`Log::check`], with the rights of that member.
    pub(crate) fn check_for(&self, member: &str, events: &[(&str, &[u8])]) -> Result<()> {
        if let Some(failure) = &self.failure {
            let text = format!("{failure}; nothing is added until the log is opened again");
            return Err(Error::new(Code::Io, text));
        }
        if self.client.as_ref().is_some_and(|client| client.has_bequeathed) {
            return Err(Error::new(Code::State, "the node is leaving; nothing was added"));
        }
        for (n, (topic, payload)) in events.iter().enumerate() {
            let which = if events.len() == 1 { String::new() } else { format!("events[{n}]: ") };
            if !is_topic(topic) {
                let text = format!(
                    "{which}topic {topic:?}: expected at most {TOPIC_MAX} bytes without control characters; nothing was added"
                );
                return Err(Error::new(Code::Invalid, text));
            }
            if self.access.as_ref().is_some_and(|access| !access.may_write(member, topic)) {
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

    /// Queues an event and returns its sequence number. Call [`Log::check`] first.
    pub fn append(&mut self, wall: Wall, topic: &str, payload: &[u8]) -> u64 {
        self.append_all(wall, &[(topic, payload)])
    }

    /// Queues an atomic batch. Returns the sequence number of its last event, or 0 if it is empty.
    pub fn append_all(&mut self, wall: Wall, events: &[(&str, &[u8])]) -> u64 {
        self.append_tagged(wall, events, Tag::None)
    }

    /// Like `append_all`, with a tag on the last event.
    pub fn append_tagged(&mut self, wall: Wall, events: &[(&str, &[u8])], tag: Tag<'_>) -> u64 {
        self.append_after(wall, events, &[], tag)
    }

    /// Like `append_tagged`, but the events also list the predecessors `after`, even if retention has removed them.
    pub(crate) fn append_after(&mut self, wall: Wall, events: &[(&str, &[u8])], after: &[Dot], tag: Tag<'_>) -> u64 {
        if events.is_empty() {
            return 0;
        }
        let mut batch = self.open_batch();
        for (more, (topic, payload)) in (0..events.len() as u64).rev().zip(events) {
            self.add_own(&mut batch, wall, (topic, payload), more, after, if more == 0 { tag } else { Tag::None });
        }
        self.queue.push_back(batch);
        self.peers.acks.note_batch(self.own.last, events.len() as u64);
        self.taken.raise(Dot { writer: self.writer(), seq: self.own.last });
        self.own.last
    }

    fn add_own(
        &mut self,
        batch: &mut Batch,
        wall: Wall,
        (topic, payload): (&str, &[u8]),
        more: u64,
        after: &[Dot],
        tag: Tag<'_>,
    ) {
        let dot = Dot { writer: self.writer(), seq: self.own.last + 1 };
        let own = &mut self.own;
        let says_all = own.whole == 0 || own.seen.len() > SEEN_MAX || dot.seq - own.whole >= BACK_MAX;
        let mut seen: Vec<Dot> = if says_all {
            own.whole = dot.seq;
            let seen = core::mem::take(&mut own.seen);
            if self.client.is_some() {
                // A client's earlier events imply the rest.
                seen.iter().map(|(&writer, &seq)| Dot { writer, seq }).collect()
            } else {
                self.predecessors()
            }
        } else {
            own.seen.iter().map(|(&writer, &seq)| Dot { writer, seq }).collect()
        };
        seen.extend(after.iter().filter(|before| before.writer != dot.writer));
        let own = &mut self.own;
        own.last = dot.seq;
        let back = dot.seq - own.whole;
        own.stamp = own.stamp.max(stamp_of(wall.0));
        let (lead, arrival) = (own.stamp - stamp_of(wall.0), Arrival { created: None, is_note: topic == CUT_TOPIC });
        let event =
            Event { dot, created: wall.0, author: &self.settings.name, topic, back, seen, payload, more, lead, tag };
        self.queued_bytes +=
            batch.push(What::Event(dot, arrival, None), |w| event.write_before(self.peers.signer().is_some(), w));
    }

    /// Whether events may omit predecessors that another predecessor implies.
    pub fn has_many_writers(&self) -> bool {
        self.stored.len() > self.settings.few_writers()
    }

    /// The last retained event of each other writer. With many writers, implied ones are omitted, because listing all
    /// would make restarts cost quadratic space.
    fn predecessors(&self) -> Vec<Dot> {
        self.frontier(Some(self.writer()))
    }

    /// What the first event of a client follows.
    pub(crate) fn client_predecessors(&self) -> Vec<Dot> {
        self.frontier(None)
    }

    fn frontier(&self, except: Option<Writer>) -> Vec<Dot> {
        // Compaction can remove the event that implies another, unless it is pinned.
        let is_named = |dot: Dot| {
            self.last_ones.pins.imply(dot) || self.index.implied.covers(dot) && !self.last_ones.has_writer(dot.writer)
        };
        let is_implied = |dot| self.has_many_writers() && is_named(dot);
        self.stored
            .iter()
            .filter(|&dot| Some(dot.writer) != except && !self.floor().covers(dot) && !is_implied(dot))
            .collect()
    }
}
