//! The replicated state of a group, as a delta-state CRDT: the finished events, the delivery attempts of the others,
//! and the dead letters. Deleting a group begins a new generation of it, which replaces all earlier state.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::dot_set::{DotSet, Run};
use bruit_base::rng::mix;
use bruit_base::time::Wall;
use bruit_data::replication::version_vector::Dot;

/// Beyond this many entries, a replica rejects progress from the network. Those events may then be redelivered.
const ENTRIES_MAX: usize = 1 << 20;

/// Beyond this many runs of waiting dead letters, further ones are not counted.
const LETTERS_MAX: usize = 16_384;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Progress {
    pub done: DotSet,
    attempts: BTreeMap<Dot, Attempts>,
    /// Encoded separately, because release 0.1.2 lacks it.
    #[serde(skip)]
    pub letters: Letters,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Letters {
    /// The dead letters that are not redriven. They are only counted: a redrive reads the log.
    pub waiting: DotSet,
    /// No dead letter among these events is left to redrive.
    pub redriven: DotSet,
}

/// Whether a group exists, and how it began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Life {
    /// How often the group was deleted.
    pub generation: u64,
    /// This generation has had a consumer.
    pub exists: bool,
    /// See [`ConsumerOptions::since`](super::ConsumerOptions::since).
    pub since: u64,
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
    pub life: Life,
    pub all: Progress,
    pub unsent: Progress,
    pub unsaved: Unsaved,
    /// Events that are no gap for the group: they were removed before it existed, or it has already counted them.
    pub unowed: DotSet,
}

#[derive(Debug, Default)]
pub enum Unsaved {
    #[default]
    Nothing,
    /// With the number of changes in it.
    Delta(Progress, usize),
    /// So much has changed that a delta would be no cheaper.
    All,
    /// The life has changed too.
    Life,
}

impl Progress {
    pub fn is_empty(&self) -> bool {
        self.entries() == 0
    }

    pub fn attempts(&self, dot: Dot) -> Attempts {
        self.attempts.get(&dot).copied().unwrap_or_default()
    }

    /// How many events were delivered and are not finished.
    pub fn unacked(&self) -> u64 {
        self.attempts.values().filter(|attempts| attempts.count > 0).count() as u64
    }

    pub fn entries(&self) -> usize {
        self.sets().iter().map(|set| set.runs().len()).sum::<usize>() + self.attempts.len()
    }

    /// Equal for replicas with the same progress, and almost never otherwise.
    pub fn digest(&self) -> u64 {
        let sets = self.sets().into_iter().zip(0..);
        let runs = sets.flat_map(|(set, n)| set.runs().map(move |(first, last)| mix(mix(first.mark() ^ last) ^ n)));
        let attempts = self.attempts.iter().map(|(dot, it)| mix(!dot.mark() ^ it.version << 32 ^ u64::from(it.count)));
        runs.chain(attempts).fold(0, u64::wrapping_add)
    }

    /// The part that `known` lacks.
    pub fn without(&self, known: &Progress) -> Progress {
        let is_new = |dot, it: Attempts| it.replaces(known.attempts(dot)) && !known.done.contains(dot);
        let attempts = self.attempts.iter().map(|(&dot, &it)| (dot, it)).filter(|&(dot, it)| is_new(dot, it)).collect();
        let letters = Letters {
            waiting: self.letters.waiting.without(&known.letters.waiting).without(&known.letters.redriven),
            redriven: self.letters.redriven.without(&known.letters.redriven),
        };
        Progress { done: self.done.without(&known.done), attempts, letters }
    }

    pub fn only_attempts(&self) -> Progress {
        Progress { attempts: self.attempts.clone(), ..Progress::default() }
    }

    /// Drops what `known` has, except for the attempts of the `held` jobs.
    pub fn forget(&mut self, mut known: Progress, held: &DotSet) {
        known.attempts.retain(|&dot, _| !held.contains(dot));
        *self = self.without(&known);
    }

    pub fn join(&mut self, other: &Progress) {
        self.join_sets(other);
        self.join_attempts(other);
    }

    pub fn join_sets(&mut self, other: &Progress) {
        other.done.runs().for_each(|run| self.finish(run));
        self.letters.join(&other.letters);
    }

    pub fn join_attempts(&mut self, other: &Progress) {
        other.attempts.iter().for_each(|(&dot, &attempts)| self.note(dot, attempts));
    }

    pub fn note(&mut self, dot: Dot, attempts: Attempts) {
        if attempts.version > 0 && !self.done.contains(dot) {
            let known = self.attempts.entry(dot).or_default();
            if attempts.replaces(*known) {
                *known = attempts;
            }
        }
    }

    fn sets(&self) -> [&DotSet; 3] {
        [&self.done, &self.letters.waiting, &self.letters.redriven]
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

impl Letters {
    fn join(&mut self, other: &Letters) {
        if !other.redriven.is_empty() {
            self.redriven.join(&other.redriven);
            self.waiting = self.waiting.without(&other.redriven);
        }
        let room = LETTERS_MAX.saturating_sub(self.waiting.runs().len());
        other.waiting.without(&self.redriven).runs().take(room).for_each(|run| self.waiting.add(run));
    }
}

impl Attempts {
    fn replaces(self, other: Attempts) -> bool {
        (self.version, self.count) > (other.version, other.count)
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
        self.change(|progress| progress.finish(run));
    }

    pub fn set_attempts(&mut self, dot: Dot, count: u32, due: u64) {
        let attempts = Attempts { version: self.all.attempts(dot).version.saturating_add(1), count, due };
        self.change(|progress| progress.note(dot, attempts));
    }

    pub fn add_dead_letter(&mut self, dot: Dot) {
        let letters = Letters { waiting: DotSet::from_iter([(dot, dot.seq)]), ..Letters::default() };
        self.change(|progress| progress.letters.join(&letters));
    }

    pub fn mark_redriven(&mut self, redriven: DotSet) {
        let letters = Letters { redriven, ..Letters::default() };
        self.change(|progress| progress.letters.join(&letters));
    }

    /// A later generation replaces everything. Within one, the earliest start wins.
    pub fn merge_life(&mut self, other: Life) {
        let before = self.life;
        if other.generation > before.generation {
            *self = Ledger { life: other, ..Ledger::default() };
        } else if other.generation == before.generation {
            let since = [before.since, other.since].into_iter().filter(|&since| since > 0).min().unwrap_or(0);
            self.life = Life { exists: before.exists || other.exists, since, ..before };
        }
        if self.life != before {
            self.unsaved = Unsaved::Life;
        }
    }

    fn change(&mut self, change: impl Fn(&mut Progress)) {
        change(&mut self.all);
        change(&mut self.unsent);
        self.note_unsaved(1, change);
    }

    fn note_unsaved(&mut self, count: usize, change: impl Fn(&mut Progress)) {
        if let Unsaved::Nothing = self.unsaved {
            self.unsaved = Unsaved::Delta(Progress::default(), 0);
        }
        if let Unsaved::Delta(delta, changes) = &mut self.unsaved {
            *changes += count;
            if *changes > self.all.entries() { self.unsaved = Unsaved::All } else { change(delta) }
        }
    }

    /// Merges another member's progress, and converts its due times from that member's clock, which read `theirs`.
    /// Returns false, without merging, if the local progress exceeds the entry limit.
    pub fn merge(&mut self, progress: &mut Progress, theirs: Wall, now: Wall) -> bool {
        if self.all.entries() > ENTRIES_MAX {
            return false;
        }
        for Attempts { due, .. } in progress.attempts.values_mut() {
            *due = due.checked_sub(theirs.0).map_or(0, |left| left.saturating_add(now.0));
        }
        if !progress.is_empty() {
            // With earlier progress, the group is not new.
            if self.all.is_empty() {
                self.unowed = DotSet::default();
            }
            self.all.join(progress);
            self.note_unsaved(progress.entries(), |unsaved| unsaved.join(progress));
        }
        true
    }
}
