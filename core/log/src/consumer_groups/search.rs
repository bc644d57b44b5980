//! Requests the events that a coordinator's replica lacks from each live replica in turn, starting with those that
//! retain the most.
//!
//! A replica replies in causal order, but only with the requested events that it has. An ordered group therefore also
//! requests the predecessors that a reply names, and accepts a reply that omits some only if no replica has a better
//! one.

use alloc::vec::Vec;

use super::Cx;
use super::link::{Link, Links};
use super::messages::Subject;
use super::progress::Ledger;
use crate::dot_set::DotSet;
use crate::record::Record;
use crate::replica::Log;
use bruit_base::time::{Duration, Instant};
use bruit_data::replication::version_vector::{Dot, VersionVector, Writer};

/// The timeout of a read or of a replica's reply, and the delay before a failed search is retried. Not derived.
pub const PATIENCE: Duration = Duration::from_secs(2);

/// Up to this many consecutive finished events are fetched only for the predecessors that they name. Not derived.
const TRACED_MAX: u64 = 4096;

type Records = Vec<Vec<u8>>;

#[derive(Debug, Default)]
pub struct Search {
    pub wanted: DotSet,
    pub has_silence: bool,
    exhausted: Vec<Writer>,
    /// The outstanding request: its target, its number and its deadline.
    question: Option<(Writer, u64, Instant)>,
    answer: Option<(Writer, Records)>,
    /// The replicas whose answers omit predecessors, and the answer that omits fewest.
    postponed: Vec<Writer>,
    best: Option<(u64, Records)>,
    /// The predecessors of accepted events. Those that are still missing no longer block delivery.
    overtaken: VersionVector,
}

pub enum Step {
    Waiting,
    Found(Records),
    Ended,
}

impl Search {
    pub fn new(wanted: DotSet) -> Option<Search> {
        (!wanted.is_empty()).then(|| Search { wanted, ..Search::default() })
    }

    /// In an ordered group, `unsought` selects which of the given predecessors must be requested too.
    pub fn step(
        &mut self,
        cx: &mut Cx<'_>,
        links: &Links,
        unsought: Option<impl FnOnce(&VersionVector) -> DotSet>,
    ) -> Step {
        if let Some((from, records)) = self.answer.take() {
            let Some(unsought) = unsought else { return self.accept(records) };
            let past = past_of(&records);
            let more = unsought(&past);
            let pending = self.wanted.without(&DotSet::up_to(&self.overtaken)).without(&dots_of(&records));
            let omitted = pending.within(&past).count();
            if !more.is_empty() {
                self.wanted.join(&more);
                (self.exhausted, self.postponed, self.best) = Default::default();
            } else if omitted == 0 {
                return self.accept(records);
            } else {
                self.postponed.push(from);
                self.best = self.best.take().filter(|(fewest, _)| *fewest <= omitted).or(Some((omitted, records)));
            }
        }
        if let Some((asked, _, until)) = self.question {
            if cx.now.mono < until && links.get(&asked).is_some_and(Link::is_live) {
                return Step::Waiting;
            }
            self.exhausted.push(asked);
            (self.question, self.has_silence) = (None, true);
        }
        let is_due = |opening| !self.exhausted.contains(opening) && !self.postponed.contains(opening);
        let replicas = &cx.log.peers.acks.replicas;
        let retains_less = |run| replicas.live().any(|peer| peer.run == run && replicas.is_exceeded(&peer.name));
        let mut due = links.iter().filter(|(opening, link)| link.is_live_replica() && is_due(opening));
        let next = due.clone().find(|(_, link)| !retains_less(link.run)).or_else(|| due.next());
        if let Some((&opening, link)) = next.filter(|_| !self.wanted.is_empty()) {
            let number = cx.next_serial();
            self.question = Some((opening, number, cx.now.mono + PATIENCE));
            cx.send((opening, link.run), Subject::Seek(number, self.wanted.clone()), &[]);
            return Step::Waiting;
        }
        let Some((_, records)) = self.best.take() else { return Step::Ended };
        self.overtaken.join(&past_of(&records));
        self.accept(records)
    }

    pub fn on_found<'a>(&mut self, number: u64, records: impl Iterator<Item = &'a [u8]>) {
        let Some((from, ..)) = self.question.take_if(|(_, asked, _)| *asked == number) else { return };
        let wanted = records.filter(|record| Record::dot(record).is_some_and(|dot| self.wanted.contains(dot)));
        match Records::from_iter(wanted.map(Vec::from)) {
            records if records.is_empty() => self.exhausted.push(from),
            records => self.answer = Some((from, records)),
        }
    }

    fn accept(&mut self, mut records: Records) -> Step {
        records.retain(|record| Record::dot(record).is_some_and(|dot| self.wanted.remove(dot)));
        (self.postponed, self.best) = Default::default();
        Step::Found(records)
    }
}

/// Finds the predecessors that an ordered group has neither read nor requested.
#[derive(Debug)]
pub struct Tracer {
    pub traced: VersionVector,
}

impl Tracer {
    /// For a scan that begins at this position.
    pub fn new(log: &Log, position: u64) -> Tracer {
        Tracer { traced: log.index.around(position).map_or_else(|| log.known().clone(), |(_, before, _)| before) }
    }

    /// Returns the absent predecessors of the store's next record.
    pub fn visit(&mut self, record: &[u8], ledger: &Ledger, is_compacted: bool) -> DotSet {
        let Ok(Record::Event(event) | Record::Withheld(event)) = Record::read(record) else { return DotSet::default() };
        let previous = Dot { seq: event.dot.seq - 1, ..event.dot };
        let absent = self.trace(event.seen.into_iter().chain([previous]), ledger, is_compacted);
        self.traced.raise(event.dot);
        absent
    }

    /// Returns the absent events up to `dots`. A lost event may be the only one that names another, so it is included
    /// even if it is finished. Compaction keeps such events.
    pub fn trace(&mut self, dots: impl Iterator<Item = Dot>, ledger: &Ledger, is_compacted: bool) -> DotSet {
        let mut absent = DotSet::default();
        for last in dots {
            let first = Dot { seq: self.traced.get(last.writer).saturating_add(1), ..last };
            if first <= last {
                self.traced.raise(last);
                absent.join(&DotSet::from_iter([(first, last.seq)]).without(&ledger.all.done));
                if !is_compacted {
                    absent.add((first.max(Dot { seq: last.seq.saturating_sub(TRACED_MAX), ..last }), last.seq));
                }
            }
        }
        absent
    }
}

pub fn dots_of(records: &[Vec<u8>]) -> DotSet {
    records.iter().filter_map(|record| Record::dot(record)).map(|dot| (dot, dot.seq)).collect()
}

/// These events and the predecessors that they name.
fn past_of(records: &[Vec<u8>]) -> VersionVector {
    let mut past = VersionVector::default();
    for record in records {
        if let Ok(Record::Event(event)) = Record::read(record) {
            event.seen.iter().chain([&event.dot]).for_each(|&dot| past.raise(dot));
        }
    }
    past
}
