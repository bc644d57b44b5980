//! Puts entries of the member table into frames.

use alloc::vec::Vec;

use crate::config::Config;
use crate::id::{NAME_MAX, RunId, Version};
use crate::membership::table::Entry;
use crate::time::{Duration, Instant};
use crate::view::MemberState;
use crate::wire::envelope::OVERHEAD;
use crate::wire::frame::{EXTENSION_MAX, Entries, Frame, Record, Runs};

/// How many bytes the fields of a record take at most, besides name and metadata: run, epoch, incarnation, address,
/// versions, traits, age, lengths.
const RECORD_FIELDS: usize = 120 + EXTENSION_MAX;

/// Memory for the variable parts of a frame, kept between calls, and the age of this node's own knowledge.
#[derive(Debug)]
pub struct EntryFrames {
    scratch: Vec<u8>,
    /// When a member last answered this node. Until then the others kept this node's table up to date. Since then the
    /// table ages.
    contact: Instant,
    /// The last time in which this node was out of touch for longer than a death takes: from, to.
    lapse: (Instant, Instant),
}

impl EntryFrames {
    pub fn new(now: Instant) -> EntryFrames {
        EntryFrames { scratch: Vec::new(), contact: now, lapse: (now, now) }
    }

    /// For how long no member has answered.
    pub fn quiet(&self, now: Instant) -> Duration {
        now.since(self.contact)
    }

    /// A member has answered. `long`: this node was out of touch before.
    pub fn touch(&mut self, now: Instant, long: bool) {
        if long {
            self.lapse = (self.contact, now);
        }
        self.contact = now;
    }

    /// How old the knowledge is that a member is alive. While in touch, this node would have learned of its death.
    fn age(&self, now: Instant, entry: &Entry) -> u64 {
        let known = if entry.is_silent_since(self.lapse.1) { self.lapse.0 } else { self.contact };
        now.since(known).as_secs()
    }

    /// A member, with all that this node knows of it: see [`record`].
    pub fn record<'a>(&'a mut self, now: Instant, config: &Config, entry: &'a Entry) -> Record<'a> {
        let age = self.age(now, entry);
        record(&mut self.scratch, config, entry, age)
    }

    /// The status of a member.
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

    /// The part of a member's metadata that a replica at version `have` lacks.
    pub fn metadata<'a>(&'a mut self, entry: &Entry, have: Version) -> Frame<'a> {
        let reset = entry.metadata.delta(have, &mut self.scratch);
        let (run, to) = (entry.run, entry.metadata.version());
        Frame::State { run, base: have, to, reset, entries: Entries(&self.scratch) }
    }

    /// The last change of a member's metadata. If it is large, only the new version.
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
        // Despite many tiny keys, or tiny datagrams, the record must fit into a datagram with its other fields.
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
        traits: entry.metadata.traits(),
        app_version: entry.app_version,
        version: entry.metadata.version(),
        age,
        state: Entries(scratch),
    }
}
