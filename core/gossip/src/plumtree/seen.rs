//! The set of received sequence numbers for one origin: a contiguous prefix, plus ranges above it.

use alloc::vec::Vec;

/// The maximum number of ranges above the first gap. A broadcast that would start another is treated as lost in
/// transit, and requested again.
pub const STRETCHES_MAX: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeenSequences {
    /// All lower sequences have arrived. The first one is 1.
    next: u64,
    /// Sorted, inclusive ranges, with at least one missing broadcast between any two.
    above: Vec<(u64, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InsertResult {
    New,
    Known,
    /// The range limit is reached, so the broadcast counts as not received.
    Full,
}

impl Default for SeenSequences {
    fn default() -> SeenSequences {
        SeenSequences { next: 1, above: Vec::new() }
    }
}

impl SeenSequences {
    /// The first sequence that has not arrived.
    pub fn next(&self) -> u64 {
        self.next
    }

    /// The highest sequence that has arrived. 0: none has.
    pub fn top(&self) -> u64 {
        self.above.last().map_or(self.next - 1, |&(_, last)| last)
    }

    /// The first sequence of the range that ends with [`SeenSequences::top`].
    pub fn start_of_top(&self) -> u64 {
        self.above.last().map_or(1, |&(first, _)| first)
    }

    pub fn stretches(&self) -> usize {
        self.above.len()
    }

    #[inline]
    pub fn contains(&self, seq: u64) -> bool {
        let at = self.above.partition_point(|&(_, last)| last < seq);
        seq < self.next || self.above.get(at).is_some_and(|&(first, _)| first <= seq)
    }

    /// Whether all sequences of this range have arrived.
    pub fn covers(&self, first: u64, last: u64) -> bool {
        let at = self.above.partition_point(|&(_, end)| end < last);
        last < self.next || self.above.get(at).is_some_and(|&(from, _)| from <= first)
    }

    pub fn insert(&mut self, seq: u64) -> InsertResult {
        if self.contains(seq) {
            return InsertResult::Known;
        }
        if seq == self.next {
            self.next += 1;
            self.join();
            return InsertResult::New;
        }
        let at = self.above.partition_point(|&(_, last)| last < seq);
        let (below, above) =
            (at > 0 && self.above[at - 1].1 + 1 == seq, self.above.get(at).is_some_and(|a| a.0 == seq + 1));
        match (below, above) {
            (true, true) => {
                self.above[at - 1].1 = self.above[at].1;
                self.above.remove(at);
            }
            (true, false) => self.above[at - 1].1 = seq,
            (false, true) => self.above[at].0 = seq,
            (false, false) if self.above.len() == STRETCHES_MAX => return InsertResult::Full,
            (false, false) => self.above.insert(at, (seq, seq)),
        }
        InsertResult::New
    }

    /// Marks all sequence numbers up to `seq` as received.
    pub fn skip(&mut self, seq: u64) {
        self.next = self.next.max(seq + 1);
        self.join();
    }

    /// The missing sequences up to `top`, as ranges.
    pub fn missing(&self, top: u64) -> impl Iterator<Item = (u64, u64)> {
        let ends = self.above.iter().map(|&(first, _)| first - 1).chain([u64::MAX]);
        let begins = [self.next].into_iter().chain(self.above.iter().map(|&(_, last)| last + 1));
        begins.zip(ends).map(move |(first, last)| (first, last.min(top))).take_while(|(first, last)| first <= last)
    }

    #[inline]
    fn join(&mut self) {
        while let Some(&(first, last)) = self.above.first().filter(|&&(first, _)| first <= self.next) {
            debug_assert!(first > 0);
            self.next = self.next.max(last + 1);
            self.above.remove(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use super::*;
    use bruit_base::rng::Rng;

    #[test]
    fn it_agrees_with_a_set() {
        let rng = &mut Rng::new(7);
        for _ in 0..200 {
            let (mut seen, mut model) = (SeenSequences::default(), BTreeSet::new());
            for _ in 0..rng.below(120) {
                let seq = 1 + rng.below(60);
                if rng.chance(1, 30) {
                    seen.skip(seq);
                    model.extend(1..=seq);
                } else {
                    let mark = if model.insert(seq) { InsertResult::New } else { InsertResult::Known };
                    assert_eq!(seen.insert(seq), mark);
                }
                assert!((1..70).all(|seq| seen.contains(seq) == model.contains(&seq)));
                let (first, last) = (1 + rng.below(60), 1 + rng.below(60));
                let covered = (first..=last).all(|seq| model.contains(&seq));
                assert!(first > last || seen.covers(first, last) == covered);
                assert_eq!(seen.top(), model.last().copied().unwrap_or(0));
                let missing: Vec<u64> = seen.missing(64).flat_map(|(first, last)| first..=last).collect();
                assert!(missing.into_iter().eq((1..=64).filter(|seq| !model.contains(seq))));
            }
        }
    }

    #[test]
    fn a_sequence_without_room_counts_as_not_received() {
        let mut seen = SeenSequences::default();
        for i in 1..=STRETCHES_MAX as u64 {
            assert_eq!(seen.insert(2 * i), InsertResult::New);
        }
        assert_eq!((seen.insert(9_999), seen.contains(9_999)), (InsertResult::Full, false));
        assert_eq!((seen.insert(1), seen.next(), seen.stretches()), (InsertResult::New, 3, STRETCHES_MAX - 1));
        assert_eq!(seen.insert(9_999), InsertResult::New);
    }
}
