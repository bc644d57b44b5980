//! Keeps the causal metadata of a compacted log linear in the number of writers.
//!
//! An event may omit the predecessors that another of its predecessors names, but compaction could remove that link.
//! Compaction therefore *pins* a writer's first event if it names many writers, which every replica can tell from the
//! record alone. The pin lasts while the log retains an earlier event.

use alloc::collections::{BTreeMap, BTreeSet};

use super::record::Event;
use bruit_data::replication::version_vector::{Dot, VersionVector, Writer};

/// An event is pinned only if its payload is no larger than its list of predecessors.
const BYTES_PER_NAME: usize = 8;

#[derive(Debug, Default)]
pub struct Pins {
    /// A pinned event names more writers than this.
    threshold: usize,
    writers: BTreeSet<Writer>,
    named: VersionVector,
    by_position: BTreeMap<u64, Dot>,
}

impl Pins {
    pub fn new(threshold: usize) -> Pins {
        Pins { threshold, ..Pins::default() }
    }

    /// Returns whether the event is pinned. Nothing relies on a placeholder, because its payload may be too large where
    /// it exists.
    pub fn add(&mut self, position: u64, event: &Event<'_>, has_data: bool) -> bool {
        let is_pinned =
            event.dot.seq == 1 && event.seen.len() > self.threshold.max(event.payload.len() / BYTES_PER_NAME);
        if is_pinned && has_data {
            self.writers.insert(event.dot.writer);
            event.seen.iter().for_each(|&dot| self.named.raise(dot));
        }
        self.by_position.extend(is_pinned.then_some((position, event.dot)));
        is_pinned
    }

    /// Unpins an event at or before this position. Its predecessors stay implied, because a replica that retains them
    /// keeps the pin.
    pub fn pop_up_to(&mut self, position: u64) -> Option<Dot> {
        self.by_position.first_entry().filter(|pin| *pin.key() <= position).map(|pin| pin.remove())
    }

    pub fn has_writer(&self, writer: Writer) -> bool {
        self.writers.contains(&writer)
    }

    /// Whether a pinned event names this one.
    pub fn imply(&self, dot: Dot) -> bool {
        self.named.covers(dot)
    }
}
