//! The replicated log (Raft §5.3). Entries that were applied long ago are compacted.
//!
//! ```text
//! index:      1 … base │ base+1 … commit … last
//!  covered by a snapshot │ entries
//! ```
//! Configurations are also indexed separately, because a server uses the latest one in its log, committed or not (§6).

use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;

use bruit_base::wire::quorum::{Configuration, Entry, Index, Payload, Position, Term};

#[derive(Debug)]
pub struct Log {
    base: Position,
    /// Each entry with the cumulative weight of all entries before it, including compacted ones.
    entries: VecDeque<(u64, Entry)>,
    /// The cumulative weight for the next entry.
    end: u64,
    /// Each configuration and its index. The first was in force at `base`.
    configurations: Vec<(Index, Configuration)>,
}

impl Default for Log {
    /// The log of a run that has not been in any group.
    fn default() -> Log {
        Log::new(Position::default(), Configuration::default())
    }
}

impl Log {
    /// An empty log that follows a snapshot.
    pub fn new(base: Position, configuration: Configuration) -> Log {
        Log { base, entries: VecDeque::new(), end: 0, configurations: vec![(base.index, configuration)] }
    }

    /// The last compacted entry.
    pub fn base(&self) -> Position {
        self.base
    }

    pub fn last(&self) -> Position {
        let index = Index(self.base.index.0 + self.entries.len() as u64);
        Position { term: self.entries.back().map_or(self.base.term, |(_, entry)| entry.term), index }
    }

    /// The memory used by the entries.
    pub fn weight(&self) -> usize {
        self.weight_after(self.base.index)
    }

    /// The memory used by the entries after `index`.
    pub fn weight_after(&self, index: Index) -> usize {
        let at = usize::try_from(index.0.saturating_sub(self.base.index.0)).unwrap_or(usize::MAX);
        self.entries.get(at).map_or(0, |(start, _)| (self.end - start) as usize)
    }

    /// The entries after `index`, or none if the first of them is compacted.
    pub fn after(&self, index: Index) -> impl Iterator<Item = &Entry> {
        (index.0 + 1..).map_while(|index| self.get(Index(index)))
    }

    pub fn get(&self, index: Index) -> Option<&Entry> {
        let at = index.0.checked_sub(self.base.index.0 + 1)?;
        self.entries.get(usize::try_from(at).ok()?).map(|(_, entry)| entry)
    }

    /// The entry's term and index, or `None` if it is compacted or beyond the end.
    pub fn position(&self, index: Index) -> Option<Position> {
        if index == self.base.index {
            return Some(self.base);
        }
        self.get(index).map(|entry| Position { term: entry.term, index })
    }

    pub fn push(&mut self, entry: Entry) -> Index {
        let start = self.end;
        self.end += entry.weight() as u64;
        let index = Index(self.last().index.0 + 1);
        if let Payload::Configuration(configuration) = &entry.payload {
            self.configurations.push((index, configuration.clone()));
        }
        self.entries.push_back((start, entry));
        index
    }

    /// Drops the entries after `index`.
    pub fn truncate(&mut self, index: Index) {
        while self.last().index > index {
            let Some((start, _)) = self.entries.pop_back() else { return };
            self.end = start;
        }
        self.configurations.retain(|&(at, _)| at <= index);
    }

    /// Drops the oldest applied entries until at most `most` bytes remain.
    pub fn compact(&mut self, applied: Index, most: usize) {
        while self.weight() > most && self.base.index < applied {
            let Some((_, entry)) = self.entries.pop_front() else { return };
            self.base = self.base.next(entry.term);
        }
        let base = self.base.index;
        let in_force = self.configurations.iter().rposition(|&(at, _)| at <= base).unwrap_or(0);
        self.configurations.drain(..in_force);
    }

    /// The latest configuration and its index.
    pub fn configuration(&self) -> (Index, &Configuration) {
        let (at, configuration) = self.configurations.last().expect("the first one is never dropped");
        (*at, configuration)
    }

    /// The configuration in force at `index`.
    pub fn configuration_at(&self, index: Index) -> &Configuration {
        let in_force = self.configurations.iter().rfind(|&&(at, _)| at <= index);
        &in_force.unwrap_or(&self.configurations[0]).1
    }

    /// Whether the latest configuration is joint or uncommitted.
    pub fn is_changing(&self, commit: Index) -> bool {
        let (at, configuration) = self.configuration();
        at > commit || configuration.is_joint()
    }

    /// The entries from `next` on that fit into `most` bytes, but at least one.
    pub fn batch(&self, next: Index, most: usize) -> Vec<Entry> {
        let (mut batch, mut weight) = (Vec::new(), 0);
        let mut index = next;
        while let Some(entry) = self.get(index) {
            weight += entry.weight();
            if weight > most && !batch.is_empty() {
                break;
            }
            batch.push(entry.clone());
            index.0 += 1;
        }
        batch
    }

    /// Raft §5.3: "find the latest log entry where the two logs agree". Skips a whole term at a time.
    pub fn before_term(&self, index: Index, least: Index) -> Index {
        let term = self.position(index).map_or(Term(0), |position| position.term);
        let mut index = index;
        while index > least && self.position(index).is_some_and(|position| position.term == term) {
            index.0 -= 1;
        }
        index
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bruit_base::id::{Epoch, NodeName, RunId};
    use bruit_base::wire::quorum::Voter;

    fn entry(term: u64) -> Entry {
        Entry { term: Term(term), payload: Payload::Nothing }
    }

    fn of(run: u64) -> Configuration {
        let seat = NodeName::new("a").unwrap();
        Configuration::of(vec![Voter { seat, run: RunId::new(run).unwrap(), epoch: Epoch(run), version: 1 }])
    }

    #[test]
    fn a_log_uses_its_latest_configuration_and_returns_to_the_one_before() {
        let mut log = Log::new(Position { term: Term(1), index: Index(5) }, of(1));
        log.push(entry(1));
        log.push(Entry { term: Term(2), payload: Payload::Configuration(of(2)) });
        assert_eq!(log.configuration(), (Index(7), &of(2)));
        assert_eq!(log.configuration_at(Index(6)), &of(1));
        log.truncate(Index(6));
        assert_eq!((log.configuration(), log.last().index), ((Index(5), &of(1)), Index(6)));
    }

    #[test]
    fn compaction_keeps_what_was_not_applied_and_the_configuration() {
        let mut log = Log::new(Position::default(), of(1));
        log.push(entry(1));
        log.push(Entry { term: Term(2), payload: Payload::Configuration(of(2)) });
        (0..3).for_each(|_| _ = log.push(entry(3)));
        log.compact(Index(4), 0);
        assert_eq!(log.base(), Position { term: Term(3), index: Index(4) });
        assert_eq!((log.last().index, log.configuration().1, log.weight()), (Index(5), &of(2), entry(3).weight()));
        assert_eq!((log.position(Index(3)), log.batch(Index(5), 0).len()), (None, 1));
    }

    #[test]
    fn a_conflict_skips_its_whole_term() {
        let mut log = Log::default();
        [1, 1, 2, 2, 2].iter().for_each(|&term| _ = log.push(entry(term)));
        assert_eq!(log.before_term(Index(5), Index(0)), Index(2));
        assert_eq!(log.before_term(Index(5), Index(3)), Index(3), "what is committed never conflicts");
    }
}
