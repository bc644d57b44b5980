//! The ranges of positions in which a repair may have reordered concurrent events.
//!
//! An earlier reader offset inside such a range could skip events, so it maps to the start of the range. Offsets issued
//! after the repair are *aliases*: numbers that are not positions. The same applies to the cursor of another member's
//! fetch.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;
use core::sync::atomic::{AtomicBool, Ordering::SeqCst};

use serde::{Deserialize, Serialize};

use crate::recovery;
use crate::store::Store;

pub const SHUFFLES: &str = "shuffles";

/// Aliases lie above the positions in total order, and below those of a store.
const ALIASES: u64 = 1 << 60;

/// The ranges do not overlap. A clone is cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shuffles(Arc<Vec<Shuffle>>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Shuffle {
    range: Range<u64>,
    /// The alias of `range.start`.
    alias: u64,
}

impl Shuffles {
    pub fn load(store: &dyn Store) -> Shuffles {
        recovery::load(store, SHUFFLES).unwrap_or_default()
    }

    /// Adds a range, and returns the encoded value to store. `start` is the start of the log.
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

    /// The offset of a reader that continues at this position.
    #[inline]
    pub fn place(&self, position: u64) -> u64 {
        self.around(position).map_or(position, |one| one.alias + (position - one.range.start))
    }

    /// The position at which a reader with this offset continues. A stale alias is invalid, like an offset from another
    /// replica.
    pub fn position(&self, place: u64) -> u64 {
        let position =
            |one: &Shuffle| place.checked_sub(one.alias)?.checked_add(one.range.start).filter(|&at| at < one.range.end);
        self.0.iter().find_map(position).unwrap_or_else(|| self.around(place).map_or(place, |one| one.range.start))
    }

    /// The position to which an open reader must rewind, if it reached `position` under the `earlier` shuffles.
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

/// Signals to a reader that is reading the store, and so holds no lock, that its [`Shuffles`] are stale.
#[derive(Clone, Debug, Default)]
pub struct Layout(Arc<AtomicBool>);

impl Layout {
    /// Invalidates all clones.
    pub fn replace(&mut self) {
        core::mem::take(self).0.store(true, SeqCst);
    }

    #[inline]
    pub fn is_outdated(&self) -> bool {
        self.0.load(SeqCst)
    }
}
