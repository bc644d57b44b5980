//! Repairs damaged records from the copies of other members.
//!
//! A damaged record does not say which event it held. But the index lists the events of its span, so the missing ones follow from
//! those that are readable. The log requests them from one member after another, and offers each record that arrives to the store,
//! which recognizes the right one by its checksum. If all members have answered and none has it, readers and other members get a gap.
//! An unreachable member may have it, so the log waits until that member returns or is forgotten.

use alloc::vec::Vec;
use core::ops::Range;

use super::index::Index;
use super::messages;
use super::pages::Job;
use super::record::Record;
use super::replica::{Log, Outcome};
use super::store::{Found, Store, Stored};
use crate::crdt::replica::Outgoing;
use crate::id::RunId;
use crate::replication::version_vector::{Dot, VersionVector, Writer};
use crate::sorted::{SortedMap, SortedSet, sort};
use crate::time::{Instant, Now};

/// How often all members are asked. An event that was just written may still be on its way to them.
const ROUNDS: u32 = 3;

#[derive(Debug, Default)]
pub struct Scrub {
    /// The positions that were reported and not examined yet.
    reported: SortedSet<u64>,
    /// Damaged positions whose events are sought.
    sought: SortedSet<u64>,
    /// Their events, as ranges: a damaged note about missing events may have had any number of them.
    missing: Vec<(Dot, u64)>,
    asked: Vec<RunId>,
    answered: Vec<RunId>,
    /// Of the last question. An answer to an earlier one does not say that a member lacks what is missing since.
    number: u64,
    /// How often all of them have said that they do not have it.
    rounds: u32,
    until: Option<Instant>,
    /// Nobody has the events of these positions. Which event was at which is unknown, so the first one has them all.
    lost: SortedMap<u64, Vec<(Dot, u64)>>,
}

/// A stretch of records with a damaged one.
#[derive(Debug)]
pub struct Examined {
    reported: u64,
    place: Range<u64>,
    before: VersionVector,
    last: Vec<Dot>,
}

/// The damaged positions of a span, and the events that it lacks.
#[derive(Debug, Default)]
pub struct Damage {
    positions: Vec<u64>,
    missing: Vec<(Dot, u64)>,
}

impl Scrub {
    pub fn new(writer: Writer) -> Scrub {
        Scrub { number: writer.request_base(), ..Scrub::default() }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.until
    }

    /// The events of damaged records that nobody has, by position.
    pub fn lost(&self) -> &SortedMap<u64, Vec<(Dot, u64)>> {
        &self.lost
    }
}

impl Examined {
    pub fn new(index: &Index, position: u64) -> Option<Examined> {
        let (place, before, last) = index.around(position)?;
        Some(Examined { reported: position, place, before, last })
    }

    pub fn run(self, store: &dyn Store) -> Stored<Damage> {
        let (mut damage, mut there) = (Damage::default(), Vec::new());
        store.read(self.place.start, &mut |position, found| {
            if position >= self.place.end {
                return false;
            }
            match found {
                Found::Damaged => damage.positions.push(position),
                Found::Record(bytes) => match Record::read(bytes) {
                    Ok(Record::Event(event) | Record::Withheld(event)) => there.push((event.dot, event.dot.seq)),
                    Ok(Record::Gap(gap) | Record::Removed(gap)) => there.extend(gap),
                    _ => {}
                },
            }
            true
        })?;
        if !damage.positions.contains(&self.reported) {
            // After wide damage, the positions that a store guesses depend on where the read begins.
            store.read(self.reported, &mut |position, found| {
                damage.positions.extend((position == self.reported && found == Found::Damaged).then_some(position));
                false
            })?;
        }
        sort(&mut there);
        for last in self.last {
            let mut next = self.before.get(last.writer) + 1;
            let of_writer = there.partition_point(|(first, _)| first.writer < last.writer);
            let of_writer = there[of_writer..].iter().take_while(|(first, _)| first.writer == last.writer);
            for &(first, end) in of_writer.chain([&(Dot { seq: last.seq + 1, ..last }, last.seq)]) {
                let upto = last.seq.min(first.seq - 1);
                if next <= upto {
                    damage.missing.push((Dot { seq: next, ..last }, upto));
                }
                next = next.max(end + 1);
            }
        }
        Ok(damage)
    }
}

/// Sorts ranges, and merges adjacent and overlapping ones.
fn unite(ranges: &mut Vec<(Dot, u64)>) {
    sort(ranges);
    ranges.dedup_by(|(first, last), before| {
        let is_one = first.writer == before.0.writer && first.seq <= before.1 + 1;
        if is_one {
            before.1 = before.1.max(*last);
        }
        is_one
    });
}

/// Takes an event out of ranges.
fn remove(ranges: &mut Vec<(Dot, u64)>, dot: Dot) {
    let has = |(first, last): &(Dot, u64)| first.writer == dot.writer && (first.seq..=*last).contains(&dot.seq);
    while let Some(at) = ranges.iter().position(has) {
        let (first, last) = ranges[at];
        let rest = [(first, dot.seq - 1), (Dot { seq: dot.seq + 1, ..dot }, last)];
        ranges.splice(at..=at, rest.into_iter().filter(|(first, last)| first.seq <= *last));
    }
}

/// Offers records to the store for damaged positions. Returns the positions that are repaired.
pub fn repair(store: &dyn Store, records: &[Vec<u8>], positions: &[u64]) -> Stored<Vec<u64>> {
    let mut repaired = Vec::new();
    for record in records {
        for &position in positions {
            if !repaired.contains(&position) && store.mend(position, record)? {
                repaired.push(position);
                break;
            }
        }
    }
    Ok(repaired)
}

impl Log {
    /// Damaged records that were given up, each with the events that are lost with it.
    pub fn lost(&self) -> &SortedMap<u64, Vec<(Dot, u64)>> {
        &self.scrub.lost
    }

    /// A record cannot be read. True: nobody has it, and it can be left out.
    pub fn is_lost(&mut self, position: u64, out: &mut Outcome) -> bool {
        if self.scrub.lost.contains_key(&position) {
            return true;
        }
        if !self.scrub.sought.contains(&position) && self.scrub.reported.insert(position) {
            match Examined::new(&self.index, position) {
                Some(examined) => out.jobs.push(Job::Examine(examined)),
                None => self.scrub.lost.insert(position, Vec::new()).into_iter().for_each(drop),
            }
        }
        self.scrub.lost.contains_key(&position)
    }

    pub fn examined(&mut self, now: Now, damage: Damage, out: &mut Outcome) {
        let scrub = &mut self.scrub;
        scrub.reported.clear();
        let new: Vec<u64> =
            damage.positions.into_iter().filter(|position| !scrub.lost.contains_key(position)).collect();
        if new.is_empty() {
            // The record was repaired or removed in the meantime.
            out.has_news = true;
            return;
        }
        scrub.sought.extend(new);
        scrub.missing.extend(damage.missing);
        unite(&mut scrub.missing);
        (scrub.asked, scrub.answered, scrub.rounds) = (Vec::new(), Vec::new(), 0);
        self.seek(now, out);
    }

    /// Asks the next member for the missing events.
    fn seek(&mut self, now: Now, out: &mut Outcome) {
        if self.scrub.sought.is_empty() {
            self.scrub.until = None;
            return;
        }
        if self.scrub.missing.is_empty() {
            return self.give_up(out);
        }
        let next = self.peers.draw(&mut self.rng, &self.scrub.asked);
        let scrub = &mut self.scrub;
        let Some(to) = next else {
            let have_all_answered = self.peers.are_all(&scrub.answered);
            if have_all_answered {
                scrub.rounds += 1;
                scrub.answered.clear();
            }
            if scrub.rounds == ROUNDS {
                return self.give_up(out);
            }
            scrub.asked = scrub.answered.clone();
            // Readers are waiting. If a member is unreachable, its return ends the pause.
            let pause = if have_all_answered { self.settings.compare_soon } else { self.settings.compare_every };
            scrub.until = Some(now.mono + pause);
            return;
        };
        scrub.asked.push(to);
        scrub.number += 1;
        scrub.until = Some(now.mono + self.settings.patience * 4);
        let missing = scrub.missing.iter();
        let missing = missing.flat_map(|&(first, last)| (first.seq..=last).map(move |seq| Dot { seq, ..first }));
        let wanted: Vec<Dot> = missing.take(messages::SOUGHT_MAX).collect();
        let bytes = messages::seek(self.settings.id, scrub.number, &wanted);
        out.outgoing.push(Outgoing { to, bytes, may_be_lost: false });
    }

    /// Nobody has the missing events.
    fn give_up(&mut self, out: &mut Outcome) {
        let scrub = &mut self.scrub;
        let mut gaps = core::mem::take(&mut scrub.missing);
        for position in core::mem::take(&mut scrub.sought) {
            self.counts.gaps += 1;
            scrub.lost.insert(position, core::mem::take(&mut gaps));
        }
        scrub.until = None;
        out.has_news = true;
    }

    /// The members have changed, so another one may have the missing events, or there is nobody left to wait for.
    pub(super) fn seek_again(&mut self, now: Now) {
        self.scrub.until = self.scrub.until.map(|until| until.min(now.mono + self.settings.patience));
    }

    /// If the store failed while a damaged record was examined, its readers report it again.
    pub(super) fn retry_reports(&mut self, out: &mut Outcome) {
        out.has_news |= !core::mem::take(&mut self.scrub.reported).is_empty();
    }

    pub(super) fn scrub_tick(&mut self, now: Now, out: &mut Outcome) {
        if self.scrub.until.is_some_and(|until| until <= now.mono) {
            self.seek(now, out);
        }
    }

    pub(super) fn on_found(&mut self, (from, number): (RunId, u64), records: &[u8], out: &mut Outcome) {
        let scrub = &mut self.scrub;
        if scrub.sought.is_empty() {
            return;
        }
        if number == scrub.number {
            scrub.answered.push(from);
        }
        let records: Vec<Vec<u8>> = messages::records(records).flatten().map(<[u8]>::to_vec).collect();
        // Each is offered for all positions.
        records.iter().filter_map(|record| Record::dot(record)).for_each(|dot| remove(&mut scrub.missing, dot));
        out.jobs.push(Job::Repair(records, self.scrub.sought.iter().copied().collect()));
    }

    pub fn on_repaired(&mut self, now: Now, positions: &[u64], out: &mut Outcome) {
        self.counts.mended += positions.len() as u64;
        positions.iter().for_each(|position| _ = self.scrub.sought.remove(position));
        out.has_news |= !positions.is_empty();
        if self.scrub.sought.is_empty() {
            (self.scrub.missing, self.scrub.until) = (Vec::new(), None);
        } else {
            self.seek(now, out);
        }
    }
}
