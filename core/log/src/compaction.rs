//! Compaction keeps the newest events of each topic or of each member, wherever they are in the log.
//!
//! All replicas agree on which are the newest: the last in total order, or else those with the highest
//! [stamps](Event::stamp).
//!
//! A base event, which carries its writer's full version vector, stays in the store while a later event refers to it
//! ([`Event::back`]), because causal comparison needs it. New readers skip it.
//!
//! The same applies to an event that exceeds only one of the two limits. It still displaces older events under the
//! other limit, even on a member that receives it later.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use super::index::Index;
use super::loss_detection::RepairNotes;
use super::mutants::{Mutant, Rules};
use super::pins::Pins;
use super::record::{Event, Record};
use super::removals::Removals;
use super::replica::Settings;
use super::store::{Found, Store, Stored};
use super::total_order::{CUT_TOPIC, Cut, Note};
use bruit_data::replication::version_vector::{Dot, Writer};

/// Sort key: the position in total order (or 0), the stamp, the event ID, and the position in the store.
type Rank = (u64, u64, Dot, u64);

/// The compaction index: the positions of each topic's and each member's events. Empty if neither is limited.
#[derive(Debug, Default)]
pub struct LastOnes {
    is_used: bool,
    rules: Rules,
    /// In an ordered log, the positions of the events that wait for their cut.
    unranked: Option<BTreeMap<Dot, u64>>,
    overdue: Overdue,
    /// The positions of the events whose cut is lost. Their estimated rank is too high.
    guessed: BTreeMap<Dot, u64>,
    highest_guess: u64,
    /// The highest stamp.
    pub clock: u64,
    /// Positions that were damaged when the log was opened, and whose events are still unknown.
    pub unread: BTreeSet<u64>,
    topics: Group,
    members: Group,
    events: BTreeMap<u64, Noted>,
    /// Events that exceed only one of the two limits.
    hidden: BTreeMap<u64, Noted>,
    /// The base events.
    whole: BTreeMap<Dot, Whole>,
    /// Each member's latest base event. Its next event may refer to it.
    latest: BTreeMap<String, Dot>,
    /// Base events with no known reference. They become surplus unless a repair restores one.
    unneeded: Vec<Dot>,
    surplus: Vec<Surplus>,
    pub(super) removals: Removals,
    pub(super) pins: Pins,
}

/// The most recent runs of cuts whose last events had not arrived. A page omits what its sender has compacted, but a
/// delayed broadcast can still deliver those events before the fetch ends.
#[derive(Debug, Default)]
struct Overdue {
    /// The length of each run and its first position in total order, keyed by its first event.
    runs: BTreeMap<Dot, (u64, u64)>,
    by_age: VecDeque<Dot>,
}

impl Overdue {
    /// Not derived.
    const RUNS_MAX: usize = 4096;

    fn add(&mut self, first: Dot, count: u64, number: u64) {
        if self.runs.insert(first, (count, number)).is_none() {
            self.by_age.push_back(first);
        }
        if self.by_age.len() > Self::RUNS_MAX {
            self.by_age.pop_front().map(|oldest| self.runs.remove(&oldest));
        }
    }

    fn number_of(&self, dot: Dot) -> Option<u64> {
        let (first, &(count, number)) = self.runs.range(Dot { seq: 0, ..dot }..=dot).next_back()?;
        Some(dot.seq - first.seq).filter(|&offset| offset < count).map(|offset| number + offset)
    }
}

/// A record that can be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Surplus {
    pub position: u64,
    pub bytes: u64,
    /// `None` if a guessed rank may have displaced it wrongly.
    dot: Option<Dot>,
}

/// Events grouped by topic or by member, with at most `max` per key.
#[derive(Debug)]
struct Group {
    max: u64,
    positions: BTreeMap<Arc<str>, BTreeSet<Rank>>,
}

#[derive(Debug)]
struct Noted {
    topic: Option<Arc<str>>,
    member: Option<Arc<str>>,
    rank: Rank,
    /// The event's base, which may be the event itself.
    whole: Dot,
    bytes: u64,
}

#[derive(Debug)]
struct Whole {
    at: Surplus,
    /// Reference count, including the event itself.
    needed: u64,
}

impl Default for Group {
    fn default() -> Group {
        Group { max: u64::MAX, positions: BTreeMap::new() }
    }
}

impl Group {
    fn new(max: u64) -> Group {
        Group { max, ..Group::default() }
    }

    /// Interns a key. `None` if this grouping has no limit.
    fn key(&self, key: &str) -> Option<Arc<str>> {
        let shared = || self.positions.get_key_value(key).map_or_else(|| key.into(), |(key, _)| key.clone());
        (self.max < u64::MAX).then(shared)
    }

    /// Inserts an event. If that exceeds the limit, evicts the lowest-ranked one and returns its position.
    fn add(&mut self, key: Option<Arc<str>>, rank: Rank) -> Option<u64> {
        let ranks = self.positions.entry(key?).or_default();
        ranks.insert(rank);
        (ranks.len() as u64 > self.max).then(|| ranks.pop_first())?.map(|(.., position)| position)
    }

    fn remove(&mut self, key: Option<Arc<str>>, rank: Rank) {
        if let Some(key) = key
            && let Some(positions) = self.positions.get_mut(&key)
        {
            positions.remove(&rank);
            if positions.is_empty() {
                self.positions.remove(&key);
            }
        }
    }
}

impl LastOnes {
    /// If the log is compacted, scans it up to `until`, and recounts the index from the records that are present.
    pub fn load(
        store: &dyn Store,
        (settings, rules): (&Settings, Rules),
        is_compacted: bool,
        index: &mut Index,
        until: u64,
    ) -> Stored<LastOnes> {
        let (keep, unranked) = (&settings.keep, settings.is_ordered.then(BTreeMap::new));
        let (topics, members) = (Group::new(keep.of_topic), Group::new(keep.of_member));
        let (is_used, pins) = (keep.removes_single(), Pins::new(settings.few_writers()));
        let mut last = LastOnes { is_used, rules, unranked, topics, members, pins, ..LastOnes::default() };
        if is_compacted {
            index.count_anew();
            store.read(0, &mut |position, found| {
                if position >= until {
                    return false;
                }
                let record = if let Found::Record(record) = found { record } else { &[] };
                last.unread.extend((found == Found::Damaged).then_some(position));
                index.count(position, record.len() as u64);
                last.note(position, record);
                true
            })?;
        }
        if last.is_used && !rules.lack(Mutant::ForgetsRemovals) {
            last.removals = Removals::unpack(RepairNotes::load(store).removals);
            // A removal may have been interrupted, and the limits raised since.
            let noted = last.events.values().chain(last.hidden.values()).map(|noted| noted.rank.2);
            noted.chain(last.whole.keys().copied()).for_each(|dot| last.removals.revoke(dot));
        }
        Ok(last)
    }

    pub fn note(&mut self, position: u64, record: &[u8]) {
        self.add(position, record, true);
    }

    /// Adds records that a repair has restored. `numbers` holds their positions in total order. A restored base event
    /// is kept until the log is reopened.
    pub fn restore(&mut self, records: &[(u64, Vec<u8>)], numbers: &BTreeMap<Dot, u64>) {
        records.iter().for_each(|(position, record)| self.add(*position, record, false));
        // An older event with a guessed rank could displace them.
        if self.unranked.is_some() && self.guessed.is_empty() {
            let numbered =
                records.iter().filter_map(|(position, record)| Some((*position, *numbers.get(&Record::dot(record)?)?)));
            numbered.for_each(|(position, number)| self.rank(position, number));
        }
    }

    /// Forgets the positions that have lost their records. Returns those that were tracked.
    pub fn forget(&mut self, is_void: impl Fn(&u64) -> bool) -> BTreeSet<u64> {
        let void: BTreeSet<u64> = self.inventory(0..u64::MAX).into_keys().filter(&is_void).collect();
        void.iter().for_each(|&position| self.give_up(position));
        self.unread.retain(|position| !is_void(position));
        self.whole.retain(|_, whole| !is_void(&whole.at.position));
        self.surplus.retain(|surplus| !is_void(&surplus.position));
        void
    }

    fn add(&mut self, position: u64, record: &[u8], is_last: bool) {
        if !self.is_used {
            return;
        }
        let Ok(Record::Event(event) | Record::Withheld(event)) = Record::read(record) else { return };
        let Event { dot, author, topic, back, .. } = event;
        self.clock = self.clock.max(event.stamp());
        let is_pinned = self.pins.add(position, &event, Record::has_data(record));
        if topic == CUT_TOPIC {
            if let Some(Note::Announcement(cut)) = Note::read(event.payload) {
                self.on_cut(&cut);
            }
            return;
        }
        self.removals.revoke(dot);
        let bytes = record.len() as u64;
        let whole = Dot { seq: dot.seq - back, ..dot };
        if back == 0 {
            // One reference each for the event itself, for the events that may follow, and for its pin.
            self.whole.insert(
                dot,
                Whole {
                    at: Surplus { position, bytes, dot: Some(dot) },
                    needed: if is_last { 2 + u64::from(is_pinned) } else { u64::MAX / 2 },
                },
            );
            let before = is_last.then(|| self.latest.insert(author.into(), dot)).flatten();
            before.into_iter().for_each(|dot| self.release(dot));
        } else if let Some(whole) = self.whole.get_mut(&whole) {
            whole.needed += 1;
        }
        let (topic, member) = (self.topics.key(topic), self.members.key(author));
        let stamp = if self.rules.lack(Mutant::CompactsByArrival) { position } else { event.stamp() };
        self.events.insert(position, Noted { topic, member, rank: (0, stamp, dot, position), whole, bytes });
        match (&mut self.unranked, self.overdue.number_of(dot).filter(|_| is_last)) {
            (Some(unranked), None) => unranked.extend(is_last.then_some((dot, position))),
            (_, number) => self.rank(position, number.unwrap_or(0)),
        }
    }

    fn on_cut(&mut self, cut: &Cut) {
        let mut number = cut.start();
        for &(first, count) in cut.runs() {
            let present = self.take_unranked(first, first.seq + count - 1);
            if self.unranked.is_some() && present.last().is_none_or(|(dot, _)| dot.seq < first.seq + count - 1) {
                self.overdue.add(first, count, number + 1);
            }
            for (dot, position) in present {
                self.rank(position, number + 1 + dot.seq - first.seq);
            }
            while let Some((&dot, &position)) =
                self.guessed.range(first..Dot { seq: first.seq.saturating_add(count), ..first }).next()
            {
                self.guessed.remove(&dot);
                self.correct_rank(position, number + 1 + dot.seq - first.seq);
            }
            number += count;
        }
        // Rank the remaining covered events: their cut has no list, or is lost.
        let number = if cut.list.is_none() { cut.end() } else { cut.start() };
        for last in cut.covered.iter() {
            for (dot, position) in self.take_unranked(Dot { seq: 0, ..last }, last.seq) {
                self.guessed.extend(cut.list.is_some().then_some((dot, position)));
                self.highest_guess = self.highest_guess.max(number);
                self.rank(position, number);
            }
        }
    }

    fn take_unranked(&mut self, first: Dot, seq: u64) -> Vec<(Dot, u64)> {
        let Some(unranked) = &mut self.unranked else { return Vec::new() };
        let dots: Vec<Dot> = unranked.range(first..=Dot { seq, ..first }).map(|(&dot, _)| dot).collect();
        dots.iter().filter_map(|dot| unranked.remove_entry(dot)).collect()
    }

    /// Ranks an event within its topic and its member. `number` is its position in total order.
    fn rank(&mut self, position: u64, number: u64) {
        let Some(Noted { topic, member, rank, .. }) = self.events.get_mut(&position) else { return };
        rank.0 = number;
        let (of_topic, of_member) = (self.topics.add(topic.clone(), *rank), self.members.add(member.clone(), *rank));
        of_topic.into_iter().for_each(|position| self.displace(position, |noted| noted.topic = None));
        of_member.into_iter().for_each(|position| self.displace(position, |noted| noted.member = None));
    }

    fn correct_rank(&mut self, position: u64, number: u64) {
        let Some(noted) = self.events.get_mut(&position).or(self.hidden.get_mut(&position)) else { return };
        let guess = noted.rank;
        noted.rank.0 = number;
        for (group, key) in [(&mut self.topics, &noted.topic), (&mut self.members, &noted.member)] {
            group.remove(key.clone(), guess);
            group.add(key.clone(), noted.rank);
        }
    }

    /// Handles an event's eviction from one grouping. `clear` removes that grouping's key.
    fn displace(&mut self, position: u64, clear: fn(&mut Noted)) {
        let Some(mut noted) = self.take(position) else { return };
        clear(&mut noted);
        match (&noted.topic, &noted.member) {
            (None, None) => self.discard(noted),
            _ => _ = self.hidden.insert(position, noted),
        }
    }

    fn take(&mut self, position: u64) -> Option<Noted> {
        self.events.remove(&position).or_else(|| self.hidden.remove(&position))
    }

    fn give_up(&mut self, position: u64) {
        self.take(position).into_iter().for_each(|noted| self.discard(noted));
    }

    fn discard(&mut self, Noted { topic, member, rank: rank @ (_, _, dot, position), whole, bytes }: Noted) {
        self.topics.remove(topic, rank);
        self.members.remove(member, rank);
        self.unranked.iter_mut().for_each(|unranked| _ = unranked.remove(&dot));
        let is_certain = self.guessed.is_empty() || rank.0 > self.highest_guess;
        let gone = Surplus { position, bytes, dot: is_certain.then_some(dot) };
        self.guessed.remove(&dot);
        if dot != whole {
            self.surplus.push(gone);
        } else if let Some(whole) = self.whole.get_mut(&dot) {
            whole.at.dot = gone.dot;
        }
        self.release(whole);
    }

    /// Drops one reference to a base event.
    fn release(&mut self, dot: Dot) {
        let Some(whole) = self.whole.get_mut(&dot).filter(|whole| whole.needed > 0) else { return };
        whole.needed -= 1;
        if whole.needed == 0 {
            self.unneeded.push(dot);
        }
    }

    /// The positions of the events that exceed the limits but are still in the store.
    pub fn superseded(&self) -> impl Iterator<Item = u64> {
        let stored = self.whole.values().map(|whole| &whole.at).chain(&self.surplus).map(|at| at.position);
        stored
            .filter(|at| !self.events.contains_key(at) && !self.hidden.contains_key(at))
            .chain(self.hidden.keys().copied())
    }

    /// The positions of the events that are within the limits, starting at `from`.
    pub fn current(&self, from: u64) -> impl Iterator<Item = u64> {
        self.events.range(from..).map(|(&position, _)| position)
    }

    /// The tracked records in a range, by position, each with its event ID if that is known and still needed.
    pub fn inventory(&self, range: Range<u64>) -> BTreeMap<u64, Option<Dot>> {
        let others = self.surplus.iter().map(|at| at.position).chain(self.unread.iter().copied()).map(|at| (at, None));
        let whole = self.whole.iter().map(|(&dot, whole)| (whole.at.position, (whole.needed > 0).then_some(dot)));
        let noted = self.events.range(range.clone()).chain(self.hidden.range(range.clone()));
        let noted = noted.map(|(&at, noted)| (at, Some(noted.rank.2)));
        others.chain(whole).filter(|(at, _)| range.contains(at)).chain(noted).collect()
    }

    /// Whether the inventory lists records of this kind.
    pub fn applies_to(&self, record: &[u8]) -> bool {
        let Ok(Record::Event(event) | Record::Withheld(event)) = Record::read(record) else { return false };
        self.is_used && event.topic != CUT_TOPIC
    }

    /// Whether the log is compacted, and has events of this writer.
    pub fn has_writer(&self, writer: Writer) -> bool {
        self.pins.has_writer(writer)
            || self.whole.range(Dot { writer, seq: 0 }..).next().is_some_and(|(dot, _)| dot.writer == writer)
    }

    /// Takes the records that can be removed. Base events before `doubted_until` stay, because a repair may still
    /// restore events that refer to them.
    pub fn surplus(&mut self, doubted_until: u64) -> Vec<Surplus> {
        let oldest = match doubted_until {
            _ if self.rules.lack(Mutant::CompactsPinned) => u64::MAX,
            0 => self.current(0).take(1).chain(self.unread.first().copied()).min().unwrap_or(u64::MAX),
            _ => 0,
        };
        while let Some(dot) = self.pins.pop_up_to(oldest) {
            self.release(dot);
        }
        for dot in core::mem::take(&mut self.unneeded) {
            match self.whole.get(&dot).filter(|whole| whole.needed == 0) {
                Some(whole) if whole.at.position < doubted_until => self.unneeded.push(dot),
                Some(_) => self.surplus.extend(self.whole.remove(&dot).map(|whole| whole.at)),
                None => {}
            }
        }
        self.removals.extend(self.surplus.iter().filter_map(|gone| Some((gone.dot?, gone.position))));
        core::mem::take(&mut self.surplus)
    }

    /// Forgets the records that retention has removed before a position.
    pub fn cut(&mut self, before: u64) {
        while let Some((&position, _)) = self.events.range(..before).chain(self.hidden.range(..before)).next() {
            self.give_up(position);
        }
        self.unread.retain(|&position| position >= before);
        self.whole.retain(|_, whole| whole.at.position >= before);
        self.surplus.retain(|surplus| surplus.position >= before);
        let whole = &self.whole;
        self.latest.retain(|_, dot| whole.contains_key(dot));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Tag;
    use crate::total_order::List;
    use bruit_base::wire::cursor::Writer as Bytes;

    #[test]
    fn an_event_that_follows_its_cut_competes_with_its_own_position() {
        let [early, late] = [1, 2].map(|writer| Dot { writer: Writer::new(writer).unwrap(), seq: 1 });
        let record = |dot| {
            let (mut bytes, seen) = (Vec::new(), Vec::new());
            let event = Event {
                dot,
                created: 0,
                author: "a",
                topic: "t",
                back: 0,
                seen,
                payload: b"",
                more: 0,
                lead: 0,
                tag: Tag::None,
            };
            event.write(&mut Bytes(&mut bytes));
            bytes
        };
        for (order, kept) in [([late, early], 10), ([early, late], 11)] {
            let mut last = LastOnes {
                is_used: true,
                unranked: Some(BTreeMap::new()),
                topics: Group::new(1),
                ..LastOnes::default()
            };
            last.note(10, &record(early));
            last.on_cut(&Cut {
                list: Some(List { start: 0, runs: order.map(|dot| (dot, 1)).into() }),
                ..Cut::default()
            });
            last.note(11, &record(late));
            assert_eq!(Vec::from_iter(last.current(0)), [kept]);
        }
    }
}
