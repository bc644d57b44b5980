//! Finds the positions of a span that lack their records, and the events that were there.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;

use crate::dot_set::Run;
use crate::record::Record;
use crate::recovery::Mark;
use crate::replica::Log;
use crate::store::{Found, Store, Stored};
use bruit_base::sorted::sort;
use bruit_data::replication::version_vector::{Dot, VersionVector};

/// How many more events than positions are requested. A damaged gap record, or compaction, can account for any number.
const SURPLUS_MAX: usize = 1 << 16;

#[derive(Debug, Default)]
pub struct Examination {
    reported: u64,
    is_whole: bool,
    span: Range<u64>,
    /// The positions that must have a record.
    expected: Vec<Range<u64>>,
    /// The last event of each writer before the span, and in it.
    before: VersionVector,
    last: Vec<Dot>,
    /// See [`LastOnes::inventory`](crate::compaction::LastOnes::inventory).
    inventory: BTreeMap<u64, Option<Dot>>,
    can_restore: bool,
    /// For a whole log: how many records the index counts, and the positions of those that it no longer counts.
    counted: u64,
    uncounted: Vec<u64>,
    /// Events that compaction is known to have removed.
    removed: Vec<Run>,
    /// The end of the log when a loss was found.
    loss: Option<Mark>,
}

/// All lists are sorted.
#[derive(Clone, Debug, Default)]
pub struct Damage {
    pub span: Range<u64>,
    /// The span is an entire compacted log, so most vacant positions are not losses.
    pub is_whole: bool,
    pub positions: Vec<u64>,
    /// The positions that the store reports as damaged. It may recognize their records by checksum.
    pub damaged: Vec<u64>,
    /// The positions that can take any event.
    pub vacant: Vec<u64>,
    pub missing: Vec<Dot>,
    /// The positions of missing events, as far as compaction knows them.
    pub homes: BTreeMap<Dot, u64>,
    /// In a whole log, how many lost records the index counts although compaction does not list them, such as cuts.
    pub unlisted: u64,
}

impl Damage {
    /// The first run of vacant positions, if the index knows of no event that is missing.
    pub fn unexplained(&self) -> Option<Range<u64>> {
        let run = self.vacant.chunk_by(|a, b| a + 1 == *b).next().filter(|_| self.missing.is_empty())?;
        Some(run[0]..run[0] + run.len() as u64)
    }
}

impl Examination {
    /// Examines the span that contains this position, or else the next one.
    pub fn new(log: &Log, reported: u64) -> Option<Examination> {
        let (mut span, before, last) = log.index.around(reported)?;
        span.start = span.start.max(log.positions.start());
        let expected = if log.refills() { log.positions.slots(span.clone()) } else { Vec::new() };
        let inventory = log.last_ones.inventory(span.start.min(span.end)..span.end);
        let can_restore = log.can_restore();
        Some(Examination { reported, span, expected, before, last, inventory, can_restore, ..Examination::default() })
    }

    pub fn of_whole(log: &Log) -> Examination {
        let span = log.positions.start()..log.positions.end();
        let (expected, before, last) =
            (log.positions.slots(span.clone()), log.floor().clone(), log.known().iter().collect());
        Examination {
            reported: span.start,
            is_whole: true,
            inventory: log.last_ones.inventory(span.start.min(span.end)..span.end),
            can_restore: true,
            counted: log.size().0,
            uncounted: log.unremoved.clone(),
            removed: log.last_ones.removals.events().runs().collect(),
            loss: log.loss.clone(),
            span,
            expected,
            before,
            last,
        }
    }

    pub fn end(&self) -> u64 {
        self.span.end
    }

    pub fn run(mut self, store: &dyn Store) -> Stored<Damage> {
        let mut damage = Damage { span: self.span.clone(), is_whole: self.is_whole, ..Damage::default() };
        let mut there = core::mem::take(&mut self.removed);
        let mut expected = self.expected.iter().cloned().flatten().peekable();
        store.read(self.span.start, &mut |position, found| {
            match found {
                _ if position >= self.span.end => return false,
                Found::Damaged => damage.damaged.push(position),
                Found::Record(bytes) => {
                    damage.vacant.extend(core::iter::from_fn(|| expected.next_if(|&at| at < position)));
                    expected.next_if_eq(&position);
                    self.inventory.remove(&position);
                    self.counted = self.counted.saturating_sub(self.uncounted.binary_search(&position).is_err().into());
                    match Record::dot(bytes).ok_or_else(|| Record::read(bytes)) {
                        Ok(dot) => there.push((dot, dot.seq)),
                        Err(Ok(Record::Gap(gap) | Record::Removed(gap))) => there.extend(gap),
                        Err(_) => {}
                    }
                }
            }
            true
        })?;
        damage.vacant.extend(expected);
        if let Err(at) = damage.damaged.binary_search(&self.reported) {
            // After wide damage, the positions that a store guesses depend on where the read begins.
            store.read(self.reported, &mut |position, found| {
                if (position, found) == (self.reported, Found::Damaged) {
                    damage.damaged.insert(at, position);
                }
                false
            })?;
        }
        damage.positions = [&damage.damaged[..], &damage.vacant].concat();
        damage.homes = self.inventory.iter().filter_map(|(&at, &dot)| Some((dot?, at))).collect();
        damage.unlisted = self.counted.saturating_sub(self.inventory.len() as u64);
        damage.positions.extend(damage.homes.values().filter(|_| self.can_restore));
        sort(&mut damage.positions);
        damage.positions.dedup();
        let is_intact_from = |end| damage.damaged.iter().chain(damage.homes.values()).all(|&at| at < end);
        if let Some(loss) = self.loss.take().filter(|loss| damage.unlisted == 0 && is_intact_from(loss.position)) {
            // Later holes are compaction, for which a replica that was down could not vouch.
            self.last = loss.dots().collect();
        }
        if !damage.positions.is_empty() {
            sort(&mut there);
            damage.missing = self
                .missing(&there)
                .take(if self.is_whole { usize::MAX } else { damage.positions.len() + SURPLUS_MAX })
                .collect();
            sort(&mut damage.missing);
        }
        Ok(damage)
    }

    /// The span's events that are not in these sorted ranges.
    fn missing(&self, there: &[(Dot, u64)]) -> impl Iterator<Item = Dot> {
        self.last.iter().flat_map(move |&last| {
            let own = there[there.partition_point(|(first, _)| first.writer < last.writer)..].iter();
            let own =
                own.take_while(move |(first, _)| first.writer == last.writer).map(|&(first, end)| (first.seq, end));
            let mut next = self.before.get(last.writer) + 1;
            let holes = own.chain([(last.seq + 1, 0)]).flat_map(move |(first, end)| {
                let hole = next..first.min(last.seq + 1);
                next = next.max(end + 1);
                hole
            });
            holes.map(move |seq| Dot { seq, ..last })
        })
    }
}
