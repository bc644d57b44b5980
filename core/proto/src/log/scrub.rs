//! Damaged records: other members have the same bytes, so they are fetched and written again.
//!
//! A damaged record does not say which event it was. But the index knows which events its span has, and all but the missing ones can
//! be read. So the log asks for those, one member after another, and offers each record that comes to the store, which knows
//! the right one by its checksum. If all members have answered and nobody has it, readers and other members are told of a gap. A
//! member that cannot be reached may have it, so until it comes back or is forgotten, the log waits.

use alloc::collections::{BTreeMap, BTreeSet};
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
use crate::replication::version_vector::{Dot, VersionVector};
use crate::time::{Instant, Now};

/// How often all members are asked. An event that was just written may still be on its way to them.
const ROUNDS: u32 = 3;

#[derive(Debug, Default)]
pub struct Mending {
    /// The positions that were reported and not examined yet.
    reported: BTreeSet<u64>,
    /// Damaged positions whose events are sought.
    sought: BTreeSet<u64>,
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
    lost: BTreeMap<u64, Vec<(Dot, u64)>>,
}

/// A stretch of records with a damaged one.
#[derive(Debug)]
pub struct Examined {
    reported: u64,
    place: Range<u64>,
    before: VersionVector,
    last: Vec<Dot>,
}

/// What was found there.
#[derive(Debug, Default)]
pub struct Damage {
    positions: Vec<u64>,
    missing: Vec<(Dot, u64)>,
}

impl Mending {
    pub fn deadline(&self) -> Option<Instant> {
        self.until
    }

    /// The events of damaged records that nobody has, by position.
    pub fn lost(&self) -> &BTreeMap<u64, Vec<(Dot, u64)>> {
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
        there.sort_unstable();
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

/// Sorts ranges. Those that overlap or follow each other become one.
fn unite(ranges: &mut Vec<(Dot, u64)>) {
    ranges.sort_unstable();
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

/// Offers records to the store for damaged positions. Returns those that are well again.
pub fn mend(store: &dyn Store, records: &[Vec<u8>], positions: &[u64]) -> Stored<Vec<u64>> {
    let mut mended = Vec::new();
    for record in records {
        for &position in positions {
            if !mended.contains(&position) && store.mend(position, record)? {
                mended.push(position);
                break;
            }
        }
    }
    Ok(mended)
}

impl Log {
    /// Damaged records that were given up, each with the events that are lost with it.
    pub fn lost(&self) -> &BTreeMap<u64, Vec<(Dot, u64)>> {
        &self.mending.lost
    }

    /// A record cannot be read. True: nobody has it, and it can be left out.
    pub fn is_lost(&mut self, position: u64, out: &mut Outcome) -> bool {
        if self.mending.lost.contains_key(&position) {
            return true;
        }
        if !self.mending.sought.contains(&position) && self.mending.reported.insert(position) {
            match Examined::new(&self.index, position) {
                Some(examined) => out.jobs.push(Job::Examine(examined)),
                None => self.mending.lost.insert(position, Vec::new()).into_iter().for_each(drop),
            }
        }
        self.mending.lost.contains_key(&position)
    }

    pub fn examined(&mut self, now: Now, damage: Damage, out: &mut Outcome) {
        let mending = &mut self.mending;
        mending.reported.clear();
        let new: Vec<u64> =
            damage.positions.into_iter().filter(|position| !mending.lost.contains_key(position)).collect();
        if new.is_empty() {
            // The record was repaired or removed in the meantime.
            out.has_news = true;
            return;
        }
        mending.sought.extend(new);
        mending.missing.extend(damage.missing);
        unite(&mut mending.missing);
        (mending.asked, mending.answered, mending.rounds) = (Vec::new(), Vec::new(), 0);
        self.seek(now, out);
    }

    /// Asks the next member for the missing events.
    fn seek(&mut self, now: Now, out: &mut Outcome) {
        if self.mending.sought.is_empty() {
            self.mending.until = None;
            return;
        }
        if self.mending.missing.is_empty() {
            return self.give_up(out);
        }
        let next = self.peers.draw(&mut self.rng, &self.mending.asked);
        let mending = &mut self.mending;
        let Some(to) = next else {
            let have_all_answered = self.peers.are_all(&mending.answered);
            if have_all_answered {
                mending.rounds += 1;
                mending.answered.clear();
            }
            if mending.rounds == ROUNDS {
                return self.give_up(out);
            }
            mending.asked = mending.answered.clone();
            // Readers are waiting. If a member is unreachable, its return ends the pause.
            let pause = if have_all_answered { self.settings.compare_soon } else { self.settings.compare_every };
            mending.until = Some(now.mono + pause);
            return;
        };
        mending.asked.push(to);
        mending.number += 1;
        mending.until = Some(now.mono + self.settings.patience * 4);
        let missing = mending.missing.iter();
        let missing = missing.flat_map(|&(first, last)| (first.seq..=last).map(move |seq| Dot { seq, ..first }));
        let wanted: Vec<Dot> = missing.take(messages::SOUGHT_MAX).collect();
        let bytes = messages::seek(self.settings.id, mending.number, &wanted);
        out.outgoing.push(Outgoing { to, bytes, may_be_lost: false });
    }

    /// Nobody has the missing events.
    fn give_up(&mut self, out: &mut Outcome) {
        let mending = &mut self.mending;
        let mut gaps = core::mem::take(&mut mending.missing);
        for position in core::mem::take(&mut mending.sought) {
            self.counts.gaps += 1;
            mending.lost.insert(position, core::mem::take(&mut gaps));
        }
        mending.until = None;
        out.has_news = true;
    }

    /// The members have changed, so another one may have the missing events, or there is nobody left to wait for.
    pub(super) fn seek_again(&mut self, now: Now) {
        self.mending.until = self.mending.until.map(|until| until.min(now.mono + self.settings.patience));
    }

    /// If the store failed while a damaged record was examined, its readers report it again.
    pub(super) fn retry_reports(&mut self, out: &mut Outcome) {
        out.has_news |= !core::mem::take(&mut self.mending.reported).is_empty();
    }

    pub(super) fn mending_tick(&mut self, now: Now, out: &mut Outcome) {
        if self.mending.until.is_some_and(|until| until <= now.mono) {
            self.seek(now, out);
        }
    }

    pub(super) fn on_found(&mut self, (from, number): (RunId, u64), records: &[u8], out: &mut Outcome) {
        let mending = &mut self.mending;
        if mending.sought.is_empty() {
            return;
        }
        if number == mending.number {
            mending.answered.push(from);
        }
        let records: Vec<Vec<u8>> = messages::records(records).flatten().map(<[u8]>::to_vec).collect();
        // Each is offered for all positions.
        records.iter().filter_map(|record| Record::dot(record)).for_each(|dot| remove(&mut mending.missing, dot));
        out.jobs.push(Job::Mend(records, self.mending.sought.iter().copied().collect()));
    }

    pub fn mended(&mut self, now: Now, positions: &[u64], out: &mut Outcome) {
        self.counts.mended += positions.len() as u64;
        positions.iter().for_each(|position| _ = self.mending.sought.remove(position));
        out.has_news |= !positions.is_empty();
        if self.mending.sought.is_empty() {
            (self.mending.missing, self.mending.until) = (Vec::new(), None);
        } else {
            self.seek(now, out);
        }
    }
}
