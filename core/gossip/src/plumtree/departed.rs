//! Deduplication state for departed members, so that no broadcast is delivered twice if one of them returns.
//!
//! A copy of a broadcast can survive indefinitely in a network queue, on a stuck link, or in a suspended member.
//! Entries therefore never expire, and are evicted, oldest first, only when space runs out.

use alloc::collections::VecDeque;

use super::seen::SeenSequences;
use bruit_base::id::RunId;
use bruit_base::sorted::SortedMap;

#[derive(Debug, Default)]
pub(super) struct DepartedOrigins {
    seen: SortedMap<RunId, SeenSequences>,
    /// In order of departure.
    order: VecDeque<RunId>,
}

impl DepartedOrigins {
    pub fn len(&self) -> usize {
        self.seen.len()
    }

    pub fn contains(&self, origin: RunId, seq: u64) -> bool {
        self.seen.get(&origin).is_some_and(|seen| seen.contains(seq))
    }

    pub fn put(&mut self, origin: RunId, seen: SeenSequences) {
        if self.seen.insert(origin, seen).is_none() {
            self.order.push_back(origin);
        }
    }

    /// Removes and returns the state of a member that has returned.
    pub fn take(&mut self, origin: RunId) -> Option<SeenSequences> {
        let seen = self.seen.remove(&origin)?;
        self.order.retain(|&run| run != origin);
        Some(seen)
    }

    /// Evicts members until `most` remain. Returns the number evicted.
    pub fn trim(&mut self, most: usize) -> usize {
        let over = self.seen.len().saturating_sub(most);
        for origin in self.order.drain(..over) {
            self.seen.remove(&origin);
        }
        over
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_member_that_left_first_is_forgotten_first_and_one_that_is_back_is_removed() {
        let (mut departed, run) = (DepartedOrigins::default(), |id| RunId::new(id).unwrap());
        for id in 1..=5 {
            let mut seen = SeenSequences::default();
            seen.skip(id);
            departed.put(run(id), seen);
        }
        assert_eq!(departed.take(run(2)).map(|seen| seen.next()), Some(3));
        assert_eq!((departed.trim(3), departed.len()), (1, 3));
        let known: alloc::vec::Vec<bool> = (1..=5).map(|id| departed.contains(run(id), 1)).collect();
        assert_eq!(known, [false, false, true, true, true]);
        departed.put(run(2), SeenSequences::default());
        assert_eq!((departed.trim(2), departed.contains(run(3), 1), departed.contains(run(5), 5)), (2, false, true));
    }
}
