//! The ranges of positions in which a repair may have reordered concurrent events.
//!
//! A reader's earlier place inside such a range could skip events, so it stands for the start of the range. Later places there are
//! *aliases*: numbers that no position has. The same holds for the place at which another member continues a fetch.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;
use core::sync::atomic::{AtomicBool, Ordering::SeqCst};

use serde::{Deserialize, Serialize};

use crate::recovery;
use crate::store::Store;

pub const SHUFFLES: &str = "shuffles";

/// Above the positions in total order, and below those of a store.
const ALIASES: u64 = 1 << 60;

/// The ranges do not overlap. A clone is cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shuffles(Arc<Vec<Shuffle>>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Shuffle {
    range: Range<u64>,
    /// That of its start.
    alias: u64,
}

impl Shuffles {
    pub fn load(store: &dyn Store) -> Shuffles {
        recovery::load(store, SHUFFLES).unwrap_or_default()
    }

    /// Returns the value for the store. `start`: that of the log.
    pub fn add(&mut self, mut range: Range<u64>, start: u64, random: u64) -> Vec<u8> {
        let all = Arc::make_mut(&mut self.0);
        all.retain(|Shuffle { range: other, .. }| {
            let overlaps = other.start < range.end && range.start < other.end;
            if overlaps {
                range = range.start.min(other.start)..range.end.max(other.end);
            }
            !overlaps && other.end > start
        });
        all.push(Shuffle { range, alias: ALIASES + random % ALIASES });
        recovery::encode(self)
    }

    /// The place of a reader that continues at this position.
    #[inline]
    pub fn place(&self, position: u64) -> u64 {
        self.around(position).map_or(position, |one| one.alias + (position - one.range.start))
    }

    /// Where a reader with this place continues. An outdated alias is no position, like a place from another copy.
    pub fn position(&self, place: u64) -> u64 {
        let position =
            |one: &Shuffle| place.checked_sub(one.alias)?.checked_add(one.range.start).filter(|&at| at < one.range.end);
        self.0.iter().find_map(position).unwrap_or_else(|| self.around(place).map_or(place, |one| one.range.start))
    }

    /// Where an open reader has to go back to, if it has got to this position under `earlier` ones.
    pub fn rewind(&self, position: u64, earlier: &Shuffles) -> Option<u64> {
        self.around(position).filter(|one| !earlier.0.contains(one)).map(|one| one.range.start)
    }

    pub fn covers(&self, position: u64) -> bool {
        self.0.iter().any(|one| one.range.contains(&position))
    }

    fn around(&self, position: u64) -> Option<&Shuffle> {
        self.0.iter().find(|one| one.range.start < position && position < one.range.end)
    }
}

/// Tells a reader that is in the store, and so holds no lock, that its [`Shuffles`] are out of date.
#[derive(Clone, Debug, Default)]
pub struct Layout(Arc<AtomicBool>);

impl Layout {
    /// Outdates all clones.
    pub fn replace(&mut self) {
        core::mem::take(self).0.store(true, SeqCst);
    }

    #[inline]
    pub fn is_outdated(&self) -> bool {
        self.0.load(SeqCst)
    }
}
