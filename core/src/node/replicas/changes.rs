//! The latest changes of a collection, for watches that resume.

use std::collections::VecDeque;

use bruit_proto::blob::Blob;

/// The number of changes that are kept.
pub(super) const CHANGES_MAX: usize = 4096;

/// Positions start at a random number for each opening, so a position of another opening or node is recognized.
pub(super) struct Changes {
    /// All changes after this position are known.
    first: u64,
    /// Each with the position after it. Consecutive changes of a key share an entry.
    keys: VecDeque<(u64, Blob)>,
}

impl Changes {
    pub fn new(first: u64) -> Changes {
        Changes { first, keys: VecDeque::new() }
    }

    pub fn push(&mut self, key: &Blob) {
        let position = self.next() + 1;
        match self.keys.back_mut() {
            Some(last) if last.1 == *key => last.0 = position,
            _ => {
                if self.keys.len() == CHANGES_MAX {
                    self.first = self.keys.pop_front().expect("it is full").0;
                }
                self.keys.push_back((position, key.clone()));
            }
        }
    }

    /// The position after the last change.
    pub fn next(&self) -> u64 {
        self.keys.back().map_or(self.first, |&(position, _)| position)
    }

    /// The changes after `position`, or `None` if they are not known.
    pub fn since(&self, position: u64) -> Option<impl Iterator<Item = &(u64, Blob)>> {
        let later = || self.keys.range(self.keys.partition_point(|&(at, _)| at <= position)..);
        (self.first..=self.next()).contains(&position).then(later)
    }
}
