//! Writes fetched events back into a span.
//!
//! After minor damage, the store recognizes each record by its checksum. Otherwise their order is lost, and they are
//! scheduled into the vacant positions in causal order, earliest deadline first: the deadline is the first intact
//! record that depends on the event. An event whose position compaction still knows returns to it.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::ops::Range;

use super::Damage;
use super::shuffles::SHUFFLES;
use crate::record::{Event, Record};
use crate::store::{Found, Store, Stored, short_sum};
use crate::total_order::{CUT_TOPIC, Note};
use bruit_base::sorted::sort_by_key;
use bruit_data::replication::version_vector::{Dot, VersionVector, Writer};

/// Up to this many records are offered to a store that could also be refilled. Each offer costs a read.
const MENDED_MAX: usize = 32;

/// How many consecutive offers a store may reject.
const REJECTIONS_MAX: usize = 4096;

#[derive(Debug)]
pub struct Placement {
    pub damage: Damage,
    pub found: BTreeMap<Dot, Vec<u8>>,
    /// No further event will be found.
    pub is_final: bool,
    /// Compaction may have to rank the repaired events.
    pub needs_numbers: bool,
    /// A restoration follows if this writes nothing.
    pub can_restore: bool,
    /// An earlier repair may have reordered these events, so their original positions no longer fit.
    pub is_shuffled: bool,
}

#[derive(Debug)]
pub enum Placed {
    Written(u64),
    /// The records that the store has recognized, and their [numbers](Refill::numbers).
    Mended(Vec<(u64, Vec<u8>)>, BTreeMap<Dot, u64>),
    Planned(Refill),
}

#[derive(Debug)]
pub struct Refill {
    pub records: Vec<(u64, Vec<u8>)>,
    /// In a restoration, the positions of their events in total order.
    pub numbers: BTreeMap<Dot, u64>,
    pub index: Option<Vec<u8>>,
    /// The positions within which the order may have changed.
    pub shuffled: Option<Range<u64>>,
    /// The encoded `shuffles` value that records this range.
    pub shuffles: Option<Vec<u8>>,
}

/// A fetched event. Its position must be after `release` and before `deadline`.
struct Waiting<'a> {
    event: Event<'a>,
    release: u64,
    deadline: u64,
}

type Queues<'a> = BTreeMap<Writer, VecDeque<Waiting<'a>>>;

impl Placement {
    pub fn run(&self, store: &dyn Store) -> Stored<Placed> {
        let Damage { positions, vacant, .. } = &self.damage;
        // A store that has guessed the wrong positions would recognize a record at the wrong one.
        let is_slight = !self.is_shuffled && positions.len() <= MENDED_MAX && *vacant == self.damage.damaged;
        // A compacted log has holes, so the guess is certain only for a single record.
        let is_safe = if self.can_restore { positions.len() == 1 } else { is_slight || vacant.is_empty() };
        let may_mend = !self.damage.is_whole && is_safe;
        let mended = if may_mend { self.mend(store)? } else { Vec::new() };
        if !mended.is_empty() {
            return Ok(Placed::Mended(mended, if self.needs_numbers { self.numbers(store)? } else { BTreeMap::new() }));
        }
        if !self.is_final {
            return Ok(Placed::Written(0));
        }
        let mut refill = self.schedule(self.constrain(store)?);
        if self.damage.is_whole {
            refill.numbers = self.numbers(store)?;
            refill.records.extend(self.returning().into_iter().map(|(position, record)| (position, record.to_vec())));
            sort_by_key(&mut refill.records, |&(position, _)| position);
        }
        Ok(if refill.records.is_empty() { Placed::Written(0) } else { Placed::Planned(refill) })
    }

    /// The fetched events whose positions are known.
    fn returning(&self) -> BTreeMap<u64, &[u8]> {
        self.damage.homes.iter().filter_map(|(dot, &position)| Some((position, &**self.found.get(dot)?))).collect()
    }

    /// Looks up the fetched events in all cuts, stored or fetched.
    fn numbers(&self, store: &dyn Store) -> Stored<BTreeMap<Dot, u64>> {
        let mut numbers = BTreeMap::new();
        let mut look_up = |record: &[u8]| {
            let note =
                event(record).filter(|event| event.topic == CUT_TOPIC).and_then(|event| Note::read(event.payload));
            let Some(Note::Announcement(cut)) = note else { return };
            let mut number = cut.start() + 1;
            for &(first, count) in cut.runs() {
                let listed = self.found.range(first..Dot { seq: first.seq.saturating_add(count), ..first });
                numbers.extend(listed.map(|(&dot, _)| (dot, number + dot.seq - first.seq)));
                number += count;
            }
        };
        self.found.values().for_each(|record| look_up(record));
        store.read(self.damage.span.start, &mut |_, found| {
            if let Found::Record(record) = found {
                look_up(record);
            }
            true
        })?;
        Ok(numbers)
    }

    /// Offers the last records first, because a store recognizes a record by the checksums in its successors.
    fn mend(&self, store: &dyn Store) -> Stored<Vec<(u64, Vec<u8>)>> {
        let mut records: Vec<_> = self.found.values().filter_map(|bytes| Some((event(bytes)?, bytes))).collect();
        if store.can_refill() {
            // The store could confuse records with the same checksum, so those are left to the refill.
            let (sum, mut counts) = (|bytes: &[u8]| short_sum(crc32fast::hash(bytes)), BTreeMap::<u16, usize>::new());
            records.iter().for_each(|(_, bytes)| *counts.entry(sum(bytes)).or_default() += 1);
            records.retain(|(_, bytes)| counts[&sum(bytes)] == 1);
        }
        sort_by_key(&mut records, |(event, _)| (event.stamp(), event.dot));
        let (mut mended, mut rejections, homes) = (Vec::new(), 0, BTreeSet::from_iter(self.damage.homes.values()));
        // Each offer scans the hole, and a refill needs none.
        let rejections_max = if self.damage.vacant.is_empty() { REJECTIONS_MAX } else { 2 * MENDED_MAX };
        for &position in self.damage.damaged.iter().rev() {
            for at in (0..records.len()).rev().take(rejections_max - rejections) {
                rejections += 1;
                let is_its_place = self.damage.homes.get(&records[at].0.dot) == homes.get(&position).copied();
                if is_its_place && store.mend(position, records[at].1)? {
                    mended.push((position, records.remove(at).1.clone()));
                    rejections = 0;
                    break;
                }
            }
        }
        mended.reverse();
        Ok(mended)
    }

    /// Derives the releases and deadlines from the intact records.
    fn constrain(&self, store: &dyn Store) -> Stored<Queues<'_>> {
        let (mut queues, mut intact, mut needed) = (Queues::new(), BTreeMap::new(), VersionVector::default());
        let events = self.found.values().filter_map(|bytes| event(bytes));
        for event in events.filter(|event| !self.damage.homes.contains_key(&event.dot)) {
            queues.entry(event.dot.writer).or_default().push_back(Waiting { event, release: 0, deadline: u64::MAX });
        }
        let mut pass = |position: u64, bytes: &[u8]| {
            if let Some(Event { dot, seen: mut stack, .. }) = event(bytes) {
                intact.insert(dot, position);
                stack.push(dot);
                while let Some(dot) = stack.pop() {
                    let Some(queue) = queues.get_mut(&dot.writer).filter(|_| !needed.covers(dot)) else { continue };
                    let new = queue.range_mut(queue.partition_point(|one| needed.covers(one.event.dot))..);
                    for one in new.take_while(|one| one.event.dot <= dot) {
                        one.deadline = position;
                        stack.extend(&one.event.seen);
                    }
                    needed.raise(dot);
                }
            }
        };
        let mut returning = self.returning().into_iter().peekable();
        store.read(self.damage.span.start, &mut |position, found| {
            core::iter::from_fn(|| returning.next_if(|&(at, _)| at < position)).for_each(|(at, bytes)| pass(at, bytes));
            if let (Found::Record(bytes), true) = (found, position < self.damage.span.end) {
                pass(position, bytes);
            }
            position < self.damage.span.end
        })?;
        returning.for_each(|(at, bytes)| pass(at, bytes));
        for one in queues.values_mut().flatten() {
            let position = |&dot: &Dot| intact.range(Dot { seq: 0, ..dot }..=dot).next_back().map(|(_, &at)| at);
            one.release = one.event.seen.iter().chain([&one.event.dot]).filter_map(position).max().unwrap_or(0);
        }
        Ok(queues)
    }

    fn schedule(&self, mut queues: Queues<'_>) -> Refill {
        let (mut records, mut is_forced) = (Vec::new(), self.found.len() == self.damage.vacant.len());
        let latest = queues.values().flatten().map(|one| one.deadline).max().unwrap_or(0);
        let homes = BTreeSet::from_iter(self.damage.homes.values());
        for &position in self.damage.vacant.iter().filter(|position| !homes.contains(position)) {
            queues.retain(|_, queue| {
                queue.drain(..queue.partition_point(|one| one.deadline < position));
                !queue.is_empty()
            });
            let is_placed = |dot: &Dot| queues.get(&dot.writer).is_none_or(|queue| queue[0].event.dot > *dot);
            let ready = queues
                .values()
                .map(|queue| &queue[0])
                .filter(|one| one.release < position && one.event.seen.iter().all(is_placed));
            is_forced &= ready.clone().count() == 1;
            if let Some(dot) = ready.min_by_key(|one| (one.deadline, one.event.stamp())).map(|one| one.event.dot) {
                queues.get_mut(&dot.writer).and_then(VecDeque::pop_front);
                records.push((position, self.found[&dot].clone()));
            }
        }
        let ends =
            self.damage.vacant.first().zip(self.damage.vacant.last()).filter(|_| !is_forced && !records.is_empty());
        let shuffled = ends.map(|(&first, &last)| match records.first().filter(|_| self.damage.is_whole) {
            Some(&(first, _)) => first..latest.min(last + 1),
            None => first..last + 1,
        });
        Refill { records, numbers: BTreeMap::new(), index: None, shuffled, shuffles: None }
    }
}

impl Refill {
    pub fn run(self, store: &dyn Store) -> Stored<Placed> {
        self.shuffles.iter().try_for_each(|value| store.set(SHUFFLES, value))?;
        self.index.iter().try_for_each(|index| crate::index::keep(store, index).map(drop))?;
        let count = self.records.len() as u64;
        store.refill(self.records).map(|()| Placed::Written(count))
    }
}

fn event(record: &[u8]) -> Option<Event<'_>> {
    match Record::read(record) {
        Ok(Record::Event(event) | Record::Withheld(event)) => Some(event),
        _ => None,
    }
}
