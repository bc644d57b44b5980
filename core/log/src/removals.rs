//! The events that compaction has removed most recently. They are stored with each checkpoint.
//!
//! A restoration requests every absent event, and needs a replica that has had them all. There is none for events that
//! were appended and compacted while the other replicas were down. This list proves that those are not lost.
//!
//! If more events than the list covers have reached no other replica, the earlier compactions among them can appear as
//! gaps after damage.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::dot_set::DotSet;
use bruit_base::sorted::sort;
use bruit_data::replication::version_vector::{Dot, Writer};

/// Keeps a checkpoint within a few KiB. Runs are separated by retained events, so this covers about as many of those.
const RUNS_MAX: usize = 1024;

#[derive(Debug, Default)]
pub struct Removals {
    events: DotSet,
    /// The position of each writer's last removed event.
    positions: BTreeMap<Writer, u64>,
}

/// The stored form of one writer's removals.
#[derive(Debug, Serialize, Deserialize)]
pub struct Packed {
    writer: Writer,
    position: u64,
    /// The first and last sequence number of each run, delta-encoded.
    runs: Vec<(u64, u64)>,
}

impl Removals {
    pub fn events(&self) -> &DotSet {
        &self.events
    }

    /// Adds removed events, each with its position.
    pub fn extend(&mut self, removed: impl Iterator<Item = (Dot, u64)>) {
        for (dot, position) in removed {
            self.events.insert(dot);
            self.positions.entry(dot.writer).and_modify(|last| *last = position.max(*last)).or_insert(position);
        }
        if self.events.runs().len().max(self.positions.len()) > RUNS_MAX {
            self.drop_oldest();
        }
    }

    /// Withdraws a removal: the log retains this event after all, so its absence would be a loss.
    pub fn revoke(&mut self, dot: Dot) {
        self.events.remove(dot);
    }

    /// Keeps the newest runs. A run's position is estimated from its writer's last removal.
    fn drop_oldest(&mut self) {
        let (runs, mut by_age) = (Vec::from_iter(self.events.runs()), Vec::new());
        for own in runs.chunk_by(|a, b| a.0.writer == b.0.writer) {
            let (position, newest) = (self.positions[&own[0].0.writer], own[own.len() - 1].1);
            by_age.extend(own.iter().map(|&run| (position.saturating_sub(newest - run.1), run)));
        }
        sort(&mut by_age);
        self.events = by_age.iter().rev().take(RUNS_MAX).map(|&(_, run)| run).collect();
        self.positions = self.events.runs().map(|(first, _)| (first.writer, self.positions[&first.writer])).collect();
    }

    pub fn pack(&self) -> Vec<Packed> {
        let runs = Vec::from_iter(self.events.runs());
        let parts = runs.chunk_by(|a, b| a.0.writer == b.0.writer).map(|own| {
            let (writer, mut before) = (own[0].0.writer, 0);
            let mut distance = |seq: u64| seq - core::mem::replace(&mut before, seq);
            let runs = own.iter().map(|&(first, last)| (distance(first.seq), distance(last))).collect();
            Packed { writer, position: self.positions[&writer], runs }
        });
        parts.collect()
    }

    pub fn unpack(parts: Vec<Packed>) -> Removals {
        let mut removals = Removals::default();
        for Packed { writer, position, runs } in parts {
            let mut last = 0u64;
            for (to_first, to_last) in runs {
                let seq = last.saturating_add(to_first);
                last = seq.saturating_add(to_last);
                removals.events.add((Dot { writer, seq }, last));
            }
            removals.positions.insert(writer, position);
        }
        removals
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dot(writer: u64, seq: u64) -> Dot {
        Dot { writer: Writer::new(writer).unwrap(), seq }
    }

    #[test]
    fn the_newest_runs_of_all_writers_stay() {
        let mut removals = Removals::default();
        removals.extend((3..3000).map(|writer| (dot(writer, 1), writer)));
        removals.extend((1..=2000).flat_map(|n| [1, 2].map(|writer| (dot(writer, 2 * n), 3000 + 4 * n + writer))));
        let newest = (1..=2000).rev().take(RUNS_MAX / 2).flat_map(|n| [1, 2].map(|writer| (dot(writer, 2 * n), 2 * n)));
        assert_eq!(Removals::unpack(removals.pack()).events, newest.collect());
        assert_eq!(removals.positions.len(), 2);
    }

    /// Never change these bytes.
    #[test]
    fn the_stored_format_loads() {
        let removals = Removals::unpack(postcard::from_bytes(&[1, 7, 90, 2, 3, 1, 5, 0]).unwrap());
        assert_eq!(Vec::from_iter(removals.events.runs()), [(dot(7, 3), 4), (dot(7, 9), 9)]);
    }
}
