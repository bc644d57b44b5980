//! The replicated state of a group, as a delta-state CRDT: the finished events, and the delivery attempts of the
//! others.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::dot_set::{DotSet, Run};
use bruit_base::time::Wall;
use bruit_data::replication::version_vector::Dot;

/// Beyond this many entries, a replica rejects progress from the network. Those events may then be redelivered.
const ENTRIES_MAX: usize = 1 << 20;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Progress {
    pub done: DotSet,
    attempts: BTreeMap<Dot, Attempts>,
}

/// The higher version wins.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Attempts {
    version: u64,
    pub count: u32,
    /// The earliest time of the next attempt, in Unix milliseconds by this member's clock, or 0.
    pub due: u64,
}

/// A replica's progress, with the changes that it has yet to send and store.
#[derive(Debug, Default)]
pub struct Ledger {
    pub all: Progress,
    pub unsent: Progress,
    pub is_unsaved: bool,
    /// Events that are no gap for the group: they were removed before it existed, or it has already counted them.
    pub unowed: DotSet,
}

impl Progress {
    pub fn is_empty(&self) -> bool {
        self.done.is_empty() && self.attempts.is_empty()
    }

    pub fn attempts(&self, dot: Dot) -> Attempts {
        self.attempts.get(&dot).copied().unwrap_or_default()
    }

    /// How many events were delivered and are not finished.
    pub fn unacked(&self) -> u64 {
        self.attempts.values().filter(|attempts| attempts.count > 0).count() as u64
    }

    pub fn join(&mut self, other: &Progress) {
        other.done.runs().for_each(|run| self.finish(run));
        other.attempts.iter().for_each(|(&dot, &attempts)| self.note(dot, attempts));
    }

    pub fn note(&mut self, dot: Dot, attempts: Attempts) {
        if attempts.version > 0 && !self.done.contains(dot) {
            let known = self.attempts.entry(dot).or_default();
            if (attempts.version, attempts.count) > (known.version, known.count) {
                *known = attempts;
            }
        }
    }

    fn finish(&mut self, run @ (first, seq): Run) {
        self.done.add(run);
        if first.seq == seq {
            self.attempts.remove(&first);
        } else {
            let dots: Vec<Dot> = self.attempts.range(first..=Dot { seq, ..first }).map(|(&dot, _)| dot).collect();
            dots.iter().for_each(|dot| _ = self.attempts.remove(dot));
        }
    }
}

impl From<DotSet> for Progress {
    fn from(done: DotSet) -> Progress {
        Progress { done, ..Progress::default() }
    }
}

impl Ledger {
    pub fn is_done(&self, dot: Dot) -> bool {
        self.all.done.contains(dot)
    }

    pub fn finish(&mut self, run: Run) {
        self.all.finish(run);
        self.unsent.finish(run);
        self.is_unsaved = true;
    }

    pub fn set_attempts(&mut self, dot: Dot, count: u32, due: u64) {
        let attempts = Attempts { version: self.all.attempts(dot).version.saturating_add(1), count, due };
        self.all.note(dot, attempts);
        self.unsent.note(dot, attempts);
        self.is_unsaved = true;
    }

    /// Merges another member's progress, and converts its due times from that member's clock, which read `theirs`.
    /// Returns false, without merging, if the local progress exceeds the entry limit.
    pub fn merge(&mut self, mut progress: Progress, theirs: Wall, now: Wall) -> bool {
        if self.all.done.runs().len() + self.all.attempts.len() > ENTRIES_MAX {
            return false;
        }
        for Attempts { due, .. } in progress.attempts.values_mut() {
            *due = due.checked_sub(theirs.0).map_or(0, |left| left.saturating_add(now.0));
        }
        // With earlier progress, the group is not new.
        let was_empty = self.all.is_empty();
        self.all.join(&progress);
        if self.all.is_empty() != was_empty {
            self.unowed = DotSet::default();
        }
        self.is_unsaved |= !progress.is_empty();
        true
    }
}
