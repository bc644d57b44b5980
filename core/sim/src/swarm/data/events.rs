//! Appends to the log, and checks that its batches are durable and atomic.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Checked, LOG, NAME, Retention, Trial};
use crate::NodeIndex;
use bruit_proto::config::Config;
use bruit_proto::log::access::Access;
use bruit_proto::replication::version_vector::{Dot, VersionVector, Writer};
use bruit_proto::sorted::{SortedMap, SortedSet};
use bruit_proto::time::Duration;

/// Only this many members, the first ones, may read the secret topic.
pub(super) const SECRET_READERS: usize = 2;
pub(super) const SECRET: &str = "secret";

pub(super) const KEEP_EVENTS: usize = 30;
pub(super) const KEEP_BYTES: usize = 8_000;
pub(super) const KEEP_TIME: Duration = Duration::from_secs(5);

/// Three of these take more than one write to the store.
const LARGE_EVENT: usize = 190_000;

#[derive(Default)]
pub(super) struct Ledger {
    /// All events whose append has begun, in that order.
    pub all: Vec<Event>,
    /// The events that are not the last of their batch.
    unfinished: SortedSet<Dot>,
    /// The first event of each writer whose append has returned an error.
    failed: SortedMap<Writer, u64>,
    large_batches: usize,
}

pub(super) struct Event {
    pub dot: Dot,
    pub topic: String,
}

impl Event {
    pub fn is_for(&self, i: NodeIndex) -> bool {
        self.topic != SECRET || i < SECRET_READERS
    }
}

impl Trial<'_> {
    /// An intact disk has every event that the member has shown, acknowledged or sent.
    pub(super) fn open_log(&mut self, i: NodeIndex) -> Checked {
        let (mut options, mut access) = (Config::new(), Access::default());
        options.one_order = self.plan.is_ordered;
        match self.plan.retention {
            Retention::All => {}
            Retention::ByCount => options.keep_events = KEEP_EVENTS,
            Retention::BySize => options.keep_bytes = KEEP_BYTES,
            Retention::ByAge => options.keep_time = KEEP_TIME,
            Retention::ByMember => options.keep_of_member = 10,
            Retention::ByTopic => options.keep_of_topic = 1,
        }
        if self.plan.has_secrets {
            access.limit(SECRET, "n0,n1", "*").map_err(|error| error.text)?;
        }
        let mut known = VersionVector::default();
        let tuning = self.plan.tuning();
        if let Err(error) =
            self.world.open_log(i, (NAME, &options, access), tuning, |log, _| known = log.known().clone())
        {
            return self.on_refused_opening(i, &error.text);
        }
        let machine = &mut self.machines[i];
        let mut accounted = core::mem::take(&mut machine.removed);
        accounted.join(&known);
        if !machine.is_damaged && !accounted.covers_all(&machine.knows[LOG]) {
            return Err(format!("n{i} has lost {} events that it had stored", accounted.lacks(&machine.knows[LOG])));
        }
        machine.has_had[LOG].join(&known);
        machine.knows[LOG] = known.clone();
        self.check_batches(i, &known)?;
        self.open_readers(i, known)
    }

    /// Only a disk that fails or is damaged may refuse an opening. The operator then replaces a damaged one.
    pub(super) fn on_refused_opening(&mut self, i: NodeIndex, error: &str) -> Checked {
        self.note(i, error);
        if !self.world.is_up(i) || self.machines[i].is_failing {
            return Ok(());
        }
        if !self.machines[i].is_damaged {
            return Err(format!("n{i} cannot open its data: {error}"));
        }
        self.replace_disk(i)
    }

    fn replace_disk(&mut self, i: NodeIndex) -> Checked {
        self.count("damaged disk replaced");
        self.kill(i);
        let disk = crate::disk::Disk::new(self.rng.next_u64());
        self.swap_disk(i, disk);
        self.restart(i);
        self.open_all(i)
    }

    /// One or two random batches. Returns the last event if it is stored, and whether that is secret.
    pub(super) fn append(&mut self, i: NodeIndex) -> Option<(Dot, bool)> {
        let writer = self.world.event_log(i, self.ids[LOG])?.writer().get();
        if self.plan.has_secrets && i < SECRET_READERS && self.rng.chance(1, 4) {
            return self.append_batches(i, &[Vec::from([(SECRET.into(), 8)])]).map(|dot| (dot, true));
        }
        // The ledger knows the newest event of a topic that has one writer.
        let event = |len, topic: usize| {
            (if len % 8 == 1 { format!("shared {topic}") } else { format!("{writer:x}/{topic}") }, len)
        };
        let mut batches: Vec<Vec<_>> = Vec::new();
        for _ in 0..1 + self.rng.index(2) {
            let count = if self.rng.chance(1, 3) { 2 + self.rng.index(5) } else { 1 };
            batches.push((0..count).map(|_| event(self.rng.index(400), self.rng.index(3))).collect());
        }
        if self.plan.has_large_writes && self.machines[i].is_failing && self.events.large_batches < 2 {
            self.events.large_batches += 1;
            batches.push((0..4).map(|topic| event(LARGE_EVENT, topic)).collect());
        }
        self.append_batches(i, &batches).map(|dot| (dot, false))
    }

    /// A batch of many sectors, which a power cut can tear.
    pub(super) fn append_long_batch(&mut self, i: NodeIndex) {
        let Some(writer) = self.world.event_log(i, self.ids[LOG]).map(|log| log.writer().get()) else { return };
        self.append_batches(i, &[(0..12).map(|n| (format!("{writer:x}/{}", n % 3), 300)).collect()]);
    }

    pub(super) fn append_marker(&mut self, i: NodeIndex) {
        self.append_batches(i, &[Vec::from([(format!("marker/{}", self.events.all.len()), 0)])]);
    }

    /// Each event is a topic and a length.
    fn append_batches(&mut self, i: NodeIndex, batches: &[Vec<(String, usize)>]) -> Option<Dot> {
        let (id, zeros) = (self.ids[LOG], alloc::vec![0; batches.iter().flatten().map(|event| event.1).max()?]);
        let log = self.world.event_log(i, id).filter(|log| log.failure().is_none())?;
        let mut dot = Dot { writer: log.writer(), seq: log.known().get(log.writer()) };
        let events: Vec<Vec<_>> = batches
            .iter()
            .map(|batch| batch.iter().map(|(topic, len)| (topic.as_str(), &zeros[..*len])).collect())
            .collect();
        let results = self.world.append(i, id, &events.iter().map(Vec::as_slice).collect::<Vec<_>>());
        let goes_on = self.world.is_up(i) && self.world.event_log(i, id).is_some_and(|log| log.failure().is_none());
        for (batch, result) in batches.iter().zip(&results) {
            if result.is_err() && goes_on {
                // Its numbers are used again.
                self.count("append refused");
                continue;
            }
            // After a loss of power the application never sees the result. An error says if the batch may still appear.
            if result.as_ref().is_err_and(|error| !error.text.contains("may find")) && self.world.is_up(i) {
                self.count("append failed");
                self.events.failed.entry(dot.writer).or_insert(dot.seq + 1);
            }
            for (topic, _) in batch {
                dot.seq += 1;
                self.events.all.push(Event { dot, topic: topic.clone() });
                self.events.unfinished.insert(dot);
            }
            self.events.unfinished.remove(&dot);
        }
        results.iter().all(Result::is_ok).then_some(dot)
    }

    /// No member has a part of a batch, or an event whose append has failed.
    pub(super) fn check_batches(&self, i: NodeIndex, known: &VersionVector) -> Checked {
        if self.has_damage() {
            return Ok(());
        }
        for dot in known.iter() {
            // Retention counts events, not batches.
            if self.plan.retention == Retention::All && self.events.unfinished.contains(&dot) {
                return Err(format!("n{i} has a batch only up to {dot:?}"));
            }
            if self.events.failed.get(&dot.writer).is_some_and(|&first| first <= dot.seq) {
                return Err(format!("n{i} has {dot:?}, whose append has failed"));
            }
        }
        Ok(())
    }
}
