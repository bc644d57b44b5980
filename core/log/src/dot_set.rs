//! A set of events, as ranges of each writer's sequence numbers.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use bruit_base::id::COUNTER_MAX;
use bruit_data::replication::version_vector::{Dot, VersionVector};

/// The first event, and the sequence number of the last.
pub type Run = (Dot, u64);

/// Runs never overlap and are never adjacent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Run>")]
pub struct DotSet(BTreeMap<Dot, u64>);

impl DotSet {
    pub fn up_to(vector: &VersionVector) -> DotSet {
        vector.iter().map(|last| (Dot { seq: 1, ..last }, last.seq)).collect()
    }

    /// Each writer's contiguous prefix.
    pub fn prefixes(&self) -> VersionVector {
        let mut vector = VersionVector::default();
        self.runs().filter(|(first, _)| first.seq == 1).for_each(|(first, seq)| vector.raise(Dot { seq, ..first }));
        vector
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn count(&self) -> u64 {
        self.runs().map(|(first, last)| last - first.seq + 1).fold(0, u64::saturating_add)
    }

    pub fn runs(&self) -> impl ExactSizeIterator<Item = Run> {
        self.0.iter().map(|(&first, &last)| (first, last))
    }

    pub fn contains(&self, dot: Dot) -> bool {
        self.run_before(dot).is_some_and(|(_, last)| dot.seq <= last)
    }

    /// How many events of the run the set lacks.
    pub fn lacks(&self, (first, mut last): Run) -> u64 {
        let mut count = 0;
        while let Some((start, end)) = self.run_before(Dot { seq: last, ..first })
            && end >= first.seq
        {
            (count, last) = (count + last.saturating_sub(end), start.seq - 1);
        }
        count + (last + 1).saturating_sub(first.seq)
    }

    pub fn insert(&mut self, dot: Dot) {
        self.add((dot, dot.seq));
    }

    /// Ignores a run that is empty or out of range.
    pub fn add(&mut self, (mut first, mut last): Run) {
        if first.seq == 0 || last < first.seq || last > COUNTER_MAX {
            return;
        }
        while let Some((start, end)) = self.run_before(Dot { seq: last + 1, ..first })
            && end + 1 >= first.seq
        {
            last = last.max(end);
            if start <= first {
                first = start;
                break;
            }
            self.0.remove(&start);
        }
        self.0.insert(first, last);
    }

    pub fn remove(&mut self, dot: Dot) -> bool {
        let Some((first, last)) = self.run_before(dot).filter(|&(_, last)| dot.seq <= last) else { return false };
        if first < dot {
            self.0.insert(first, dot.seq - 1)
        } else {
            self.0.remove(&first)
        };
        self.0.extend((dot.seq < last).then_some((Dot { seq: dot.seq + 1, ..dot }, last)));
        true
    }

    pub fn join(&mut self, other: &DotSet) {
        other.runs().for_each(|run| self.add(run));
    }

    pub fn within(&self, vector: &VersionVector) -> DotSet {
        self.runs().map(|(first, last)| (first, last.min(vector.get(first.writer)))).collect()
    }

    pub fn without(&self, other: &DotSet) -> DotSet {
        let mut rest = DotSet::default();
        for (first, mut last) in self.runs() {
            while let Some((start, end)) = other.run_before(Dot { seq: last, ..first })
                && end >= first.seq
            {
                rest.add((Dot { seq: end + 1, ..first }, last));
                last = start.seq - 1;
            }
            rest.add((first, last));
        }
        rest
    }

    /// The writer's last run that starts at or before this event.
    fn run_before(&self, dot: Dot) -> Option<Run> {
        let (&first, &last) = self.0.range(..=dot).next_back()?;
        (first.writer == dot.writer).then_some((first, last))
    }
}

impl FromIterator<Run> for DotSet {
    fn from_iter<I: IntoIterator<Item = Run>>(runs: I) -> DotSet {
        let mut set = DotSet::default();
        runs.into_iter().for_each(|run| set.add(run));
        set
    }
}

impl From<Vec<Run>> for DotSet {
    fn from(runs: Vec<Run>) -> DotSet {
        runs.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use super::*;
    use crate::recovery::{decode, encode};
    use bruit_base::rng::Rng;
    use bruit_data::replication::version_vector::Writer;

    #[test]
    fn it_agrees_with_a_plain_set() {
        let mut rng = Rng::new(1);
        let (mut sets, mut models) = <([DotSet; 2], [BTreeSet<Dot>; 2])>::default();
        for _ in 0..5000 {
            let dot = Dot { writer: Writer::new(1 + rng.below(2)).unwrap(), seq: 1 + rng.below(30) };
            let (which, last) = (rng.index(2), dot.seq + rng.below(5));
            if rng.chance(1, 4) {
                sets[which].add((dot, last));
                models[which].extend((dot.seq..=last).map(|seq| Dot { seq, ..dot }));
            } else {
                assert_eq!(sets[which].remove(dot), models[which].remove(&dot));
            }
            let expected: DotSet = models[0].difference(&models[1]).map(|&dot| (dot, dot.seq)).collect();
            assert_eq!(decode(&encode(&sets[0].without(&sets[1]))), Some(expected));
            let lacking = (dot.seq..=last).filter(|&seq| !models[which].contains(&Dot { seq, ..dot })).count();
            assert_eq!(sets[which].lacks((dot, last)), lacking as u64);
            assert_eq!(sets[which].count(), models[which].len() as u64);
        }
    }
}
