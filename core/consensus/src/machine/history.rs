//! The latest transactions, for watches that start at a revision.
//!
//! The history is part of the replicated state, so it survives elections and restarts. It is bounded by size.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use bruit_base::sorted::CowMap;
use bruit_base::wire::agreement::{Change, Commit, Found};

/// The number of remembered jumps of the counter. Each election after a restart causes one. Not derived.
pub const JUMPS_MAX: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// Keyed by the version of each commit's last change.
    commits: CowMap<u64, Commit>,
    weight: usize,
    pub extent: Extent,
}

/// The revisions from which a watch can resume. This is a stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    /// The history has all changes after this revision.
    pub horizon: u64,
    /// No value existed at the horizon, so the history is also complete from revision 0.
    pub is_whole: bool,
    /// Ranges that the counter skipped. A revision inside one comes from another group or from lost state.
    pub jumps: Vec<(u64, u64)>,
}

impl History {
    pub fn new(horizon: u64, is_whole: bool) -> History {
        History { extent: Extent { horizon, is_whole, jumps: Vec::new() }, ..History::default() }
    }

    pub fn push(&mut self, commit: Commit) {
        let Some(&Change { version, .. }) = commit.changes.last() else { return };
        self.weight += commit.weight();
        self.weight -= self.commits.insert(version, commit).map_or(0, |old| old.weight());
    }

    /// Removes the oldest commit.
    pub fn pop(&mut self) -> Option<Commit> {
        let (version, commit) = self.commits.pop_first()?;
        self.weight -= commit.weight();
        (self.extent.horizon, self.extent.is_whole) = (version, false);
        Some(commit)
    }

    /// Trims the history to `most` bytes. Always keeps the latest commit, for watches that are up to date.
    pub fn compact(&mut self, most: u64) {
        while self.weight as u64 > most && self.commits.len() > 1 {
            self.pop();
        }
    }

    pub fn on_jump(&mut self, from: u64, to: u64) {
        let jumps = &mut self.extent.jumps;
        jumps.drain(..(jumps.len() + 1).saturating_sub(JUMPS_MAX));
        jumps.push((from, to));
    }

    pub fn has_jumped_over(&self, revision: u64) -> bool {
        self.extent.jumps.iter().any(|&(from, to)| from < revision && revision < to)
    }

    pub fn reaches(&self, revision: u64) -> bool {
        revision >= self.extent.horizon || revision == 0 && self.extent.is_whole
    }

    /// The changes under a prefix in `after + 1..=last`. The page ends between two commits once `budget` is exhausted.
    pub fn page(&self, prefix: &[u8], after: u64, last: u64, budget: &mut usize) -> Found {
        let is_wanted = |change: &&Change| change.version > after && change.key.starts_with(prefix);
        let mut commits = Vec::new();
        for (version, Commit { writer, changes }) in self.commits.iter_from(&(after + 1)) {
            if changes.iter().any(|change| is_wanted(&change)) {
                let commit =
                    Commit { writer: writer.clone(), changes: changes.iter().filter(is_wanted).cloned().collect() };
                *budget = budget.saturating_sub(commit.weight());
                commits.push(commit);
                if *budget == 0 {
                    return Found::Changes { commits, upto: *version };
                }
            }
        }
        Found::Changes { commits, upto: last }
    }

    pub fn weight(&self) -> usize {
        self.weight
    }
}
