//! Encodes member table entries as frames.

use alloc::vec::Vec;

use crate::membership::table::Entry;
use bruit_base::config::Config;
use bruit_base::id::{NAME_MAX, RunId, Version};
use bruit_base::time::{Duration, Instant};
use bruit_base::view::MemberState;
use bruit_base::wire::encryption::OVERHEAD;
use bruit_base::wire::frame::{EXTENSION_MAX, Entries, Frame, Record, Runs};

/// The maximum size of a record's fields other than name and metadata: run, epoch, incarnation, address, versions,
/// traits, age and lengths.
const RECORD_FIELDS: usize = 120 + EXTENSION_MAX;

/// A reusable buffer for the variable-length parts of a frame, and the staleness of the local table.
#[derive(Debug)]
pub struct EntryFrames {
    scratch: Vec<u8>,
    /// When a member last answered this node. Gossip kept the table current until then, and it has been aging since.
    contact: Instant,
    /// The start and end of the last period in which this node was isolated for longer than failure detection takes.
    lapse: (Instant, Instant),
}

impl EntryFrames {
    pub fn new(now: Instant) -> EntryFrames {
        EntryFrames { scratch: Vec::new(), contact: now, lapse: (now, now) }
    }

    /// The time since any member last answered.
    pub fn quiet(&self, now: Instant) -> Duration {
        now.since(self.contact)
    }

    /// Records an answer from a member. `long` means that it ends a period of isolation.
    pub fn touch(&mut self, now: Instant, long: bool) {
        if long {
            self.lapse = (self.contact, now);
        }
        self.contact = now;
    }

    /// The age of the evidence that a member is alive. While connected, this node would have heard of its death.
    fn age(&self, now: Instant, entry: &Entry) -> u64 {
        let known = if entry.is_silent_since(self.lapse.1) { self.lapse.0 } else { self.contact };
        now.since(known).as_secs()
    }

    /// The member's full record; see [`record`].
    pub fn record<'a>(&'a mut self, now: Instant, config: &Config, entry: &'a Entry) -> Record<'a> {
        let age = self.age(now, entry);
        record(&mut self.scratch, config, entry, age)
    }

    /// The frame that reports a member's state.
    pub fn status<'a>(&'a mut self, now: Instant, entry: &Entry, accusers: impl Iterator<Item = RunId>) -> Frame<'a> {
        let (run, incarnation, age) = (entry.run, entry.incarnation, now.since(entry.since).as_secs());
        match entry.status {
            MemberState::Alive => Frame::Alive { run, incarnation },
            MemberState::Dead => Frame::Dead { run, incarnation, age },
            MemberState::Left => {
                self.scratch().extend_from_slice(entry.metadata.farewell());
                Frame::Left { run, incarnation, age, signature: &self.scratch }
            }
            MemberState::Suspect => {
                self.scratch.clear();
                accusers.for_each(|accuser| Runs::push(&mut self.scratch, accuser));
                Frame::Suspect { run, incarnation, accusers: Runs(&self.scratch) }
            }
        }
    }

    /// The metadata delta for a replica at version `have`.
    pub fn metadata<'a>(&'a mut self, entry: &Entry, have: Version) -> Frame<'a> {
        let reset = entry.metadata.delta(have, &mut self.scratch);
        let (run, to) = (entry.run, entry.metadata.version());
        Frame::State { run, base: have, to, reset, entries: Entries(&self.scratch) }
    }

    /// The latest change to a member's metadata, or only the new version if the change is large.
    pub fn metadata_news<'a>(&'a mut self, config: &Config, entry: &Entry) -> Frame<'a> {
        let (run, base, to) = (entry.run, entry.metadata.base(), entry.metadata.version());
        let reset = entry.metadata.delta(base, &mut self.scratch);
        if self.scratch.len() > config.meta_inline || entry.metadata.is_declined() {
            return Frame::StateNews { run, version: to };
        }
        Frame::State { run, base, to, reset, entries: Entries(&self.scratch) }
    }

    pub fn runs<'a>(&'a mut self, runs: impl Iterator<Item = RunId>) -> Runs<'a> {
        self.scratch.clear();
        runs.for_each(|run| Runs::push(&mut self.scratch, run));
        Runs(&self.scratch)
    }

    pub fn scratch(&mut self) -> &mut Vec<u8> {
        self.scratch.clear();
        &mut self.scratch
    }
}

/// The record of a member whose state was last confirmed `age` seconds ago. Metadata is included if it is small enough.
pub fn record<'a>(scratch: &'a mut Vec<u8>, config: &Config, entry: &'a Entry, age: u64) -> Record<'a> {
    scratch.clear();
    if entry.metadata.size() <= config.meta_inline {
        entry.metadata.delta(Version(0), scratch);
        // The whole record must fit in a datagram, even with many tiny keys or a tiny `max_datagram`.
        let room = config.max_datagram.saturating_sub(OVERHEAD + NAME_MAX + RECORD_FIELDS);
        if scratch.len() > room.min(2 * config.meta_inline) {
            scratch.clear();
        }
    }
    Record {
        name: &entry.name,
        run: entry.run,
        epoch: entry.epoch,
        incarnation: entry.incarnation,
        addr: entry.addr(),
        protocol: entry.protocol.into(),
        traits: entry.traits(),
        app_version: entry.app_version,
        version: entry.metadata.version(),
        age,
        state: Entries(scratch),
    }
}
