//! Remembers which broadcasts arrived from members that are gone, so that none is delivered twice if such a member
//! comes back.
//!
//! A copy of a broadcast can survive in a network queue, on a link that is stuck, or in a member that was stopped. No
//! time limits that. So this memory is only dropped if there is no room, and the member that left first is dropped
//! first.

use alloc::collections::{BTreeMap, VecDeque};

use super::seen::SeenSequences;
use crate::id::RunId;

#[derive(Debug, Default)]
pub(super) struct GoneOrigins {
    seen: BTreeMap<RunId, SeenSequences>,
    /// In the order in which they left.
    order: VecDeque<RunId>,
}

impl GoneOrigins {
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

    /// The member is back.
    pub fn take(&mut self, origin: RunId) -> Option<SeenSequences> {
        let seen = self.seen.remove(&origin)?;
        self.order.retain(|&run| run != origin);
        Some(seen)
    }

    /// Forgets members until `most` are left. Returns how many were forgotten.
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
        let (mut past, run) = (GoneOrigins::default(), |id| RunId::new(id).unwrap());
        for id in 1..=5 {
            let mut seen = SeenSequences::default();
            seen.skip(id);
            past.put(run(id), seen);
        }
        assert_eq!(past.take(run(2)).map(|seen| seen.next()), Some(3));
        assert_eq!((past.trim(3), past.len()), (1, 3));
        let known: alloc::vec::Vec<bool> = (1..=5).map(|id| past.contains(run(id), 1)).collect();
        assert_eq!(known, [false, false, true, true, true]);
        past.put(run(2), SeenSequences::default());
        assert_eq!((past.trim(2), past.contains(run(3), 1), past.contains(run(5), 5)), (2, false, true));
    }
}
