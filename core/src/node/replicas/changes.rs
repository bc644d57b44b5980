//! The latest changes of a collection, for watches that resume.

use std::collections::VecDeque;

use bruit_proto::blob::Blob;

/// The number of changes that are kept.
pub(super) const CHANGES_MAX: usize = 4096;

/// Positions start at a random number for each opening, so a position of another opening or node is recognized.
pub(super) struct Changes {
    first: u64,
    keys: VecDeque<Blob>,
}

impl Changes {
    pub fn new(first: u64) -> Changes {
        Changes { first, keys: VecDeque::new() }
    }

    pub fn push(&mut self, key: &Blob) {
        if self.keys.back() != Some(key) {
            if self.keys.len() == CHANGES_MAX {
                self.keys.pop_front();
                self.first += 1;
            }
            self.keys.push_back(key.clone());
        }
    }

    /// The position after the last change.
    pub fn next(&self) -> u64 {
        self.first + self.keys.len() as u64
    }

    /// The keys that changed after `position`, each with the position that follows it, or `None` if they are not known. The key
    /// before them is included, because it may have changed again. Released programs rely on that.
    pub fn since(&self, position: u64) -> Option<impl Iterator<Item = (u64, &Blob)>> {
        let at = position.checked_sub(self.first).filter(|&at| at <= self.keys.len() as u64)?;
        Some((self.first + 1..).zip(&self.keys).skip((at as usize).saturating_sub(1)))
    }
}
