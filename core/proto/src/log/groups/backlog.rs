//! Feeds a coordinator with the group's unfinished events, in the order of its replica.
//!
//! A jump in a writer's numbers reveals events that this replica lacks. They are sought at each live replica, because retention can
//! differ. If none has them, and no replica or holder is down, they are finished, and counted as missing.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::format;
use alloc::vec::Vec;

use super::Cx;
use super::link::{Link, Links};
use super::messages::Subject;
use super::progress::Ledger;
use super::scan::{Purpose, Scan, Scanned};
use crate::log::dot_set::DotSet;
use crate::log::mutants::Mutant;
use crate::log::pages::Job;
use crate::log::record::Record;
use crate::log::replica::Log;
use crate::replication::version_vector::{Dot, VersionVector, Writer};
use crate::time::{Duration, Instant};

/// How long a read or a replica's answer may take, and the pause before a fruitless search is repeated. Chosen.
const PATIENCE: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub struct Backlog {
    position: u64,
    reading_until: Option<Instant>,
    read: VecDeque<Vec<u8>>,
    found: VecDeque<Vec<u8>>,
    /// These events are finished, handed on, sought or deferred.
    passed: VersionVector,
    /// The fingerprint of the log's floor when it was last compared with `passed`.
    floor: u64,
    has_damage: bool,
    search: Option<Search>,
    /// A replica that may have these has not answered.
    deferred: DotSet,
    retry_at: Instant,
    pub missing: u64,
    /// The same with the events that were removed before the group existed.
    pub skipped: u64,
}

#[derive(Debug, Default)]
struct Search {
    wanted: DotSet,
    exhausted: Vec<Writer>,
    /// Whom it has asked, under which number, and until when it waits.
    question: Option<(Writer, u64, Instant)>,
    has_silence: bool,
}

impl Backlog {
    pub fn new(log: &Log, purged: &VersionVector, ledger: &mut Ledger) -> Backlog {
        let mut backlog = Backlog::default();
        backlog.give_up(&DotSet::up_to(purged), ledger);
        backlog.passed = ledger.all.done.prefixes();
        backlog.position = log.index.first_unknown(&backlog.passed, 0).unwrap_or(log.range().end);
        // No jump reveals a lost tail. Its events stay unfinished, because a member may yet return with them.
        let lost = DotSet::up_to(&log.positions.lost_since(backlog.position)).without(&DotSet::up_to(log.known()));
        if !log.rules.lack(Mutant::OverlooksLostTail) {
            backlog.count_missing(&lost, ledger);
        }
        ledger.unowed.join(&lost);
        backlog
    }

    /// The next record of an unfinished event. `None` at the end, or while it waits for the store or a replica.
    pub fn next(&mut self, cx: &mut Cx<'_>, links: &Links, ledger: &mut Ledger) -> Option<Vec<u8>> {
        loop {
            if let Some(record) = self.found.pop_front() {
                return Some(record);
            }
            if self.search.is_some() && !self.finish_search(cx, links, ledger) {
                return None;
            }
            let Some(dot) = self.read.front().and_then(|record| Record::dot(record)) else {
                self.refill(cx, ledger);
                self.search.as_ref()?;
                continue;
            };
            let last = self.passed.get(dot.writer);
            if dot.seq > last + 1 {
                self.pass(cx.log, [Dot { seq: dot.seq - 1, ..dot }].into_iter(), ledger);
                continue;
            }
            let record = self.read.pop_front();
            self.passed.raise(dot);
            if dot.seq > last && !ledger.is_done(dot) {
                return record;
            }
        }
    }

    fn refill(&mut self, cx: &mut Cx<'_>, ledger: &mut Ledger) {
        let (log, now) = (&*cx.log, cx.now.mono);
        if core::mem::replace(&mut self.floor, log.floor().fingerprint()) != self.floor {
            self.pass(log, log.floor().iter(), ledger);
        }
        if self.search.is_some() || self.reading_until.is_some_and(|until| now < until) {
            return;
        }
        if !self.deferred.is_empty() && self.retry_at <= now {
            let deferred = core::mem::take(&mut self.deferred);
            self.seek(deferred.without(&ledger.all.done));
        } else if self.position < log.range().end {
            self.reading_until = Some(now + PATIENCE);
            // A restoration can put events behind this scan.
            self.has_damage |= log.loss.is_some() || log.is_restoring();
            let scan = Scan { range: self.position..log.range().end, purpose: Purpose::Backlog(cx.key.clone()) };
            cx.out.jobs.push(Job::Scan(Box::new(scan)));
        } else if !self.passed.covers_all(log.known()) {
            self.pass(log, log.known().iter(), ledger);
        }
    }

    /// The store has no further events up to these.
    fn pass(&mut self, log: &Log, dots: impl Iterator<Item = Dot>, ledger: &mut Ledger) {
        let absent: DotSet = dots.map(|dot| (Dot { seq: self.passed.get(dot.writer) + 1, ..dot }, dot.seq)).collect();
        absent.runs().for_each(|(first, seq)| self.passed.raise(Dot { seq, ..first }));
        let is_compacted =
            log.settings.keep.removes_single() && log.loss.is_none() && !log.is_restoring() && !self.has_damage;
        let replicas = &log.peers.acks.replicas;
        if is_compacted && !replicas.compacts_more() && absent.runs().all(|(first, _)| !log.floor().covers(first))
            || log.rules.lack(Mutant::SeeksNoJobs)
        {
            self.give_up(&absent, ledger);
        } else {
            self.seek(absent.without(&ledger.all.done));
        }
    }

    fn seek(&mut self, wanted: DotSet) {
        self.search = (!wanted.is_empty()).then(|| Search { wanted, ..Search::default() });
    }

    /// Returns false while it waits for an answer.
    fn finish_search(&mut self, cx: &mut Cx<'_>, links: &Links, ledger: &mut Ledger) -> bool {
        let Some(search) = &mut self.search else { return true };
        if let Some((asked, _, until)) = search.question {
            if cx.now.mono < until && links.get(&asked).is_some_and(Link::is_live) {
                return false;
            }
            search.exhausted.push(asked);
            search.has_silence = true;
        }
        let next = links.iter().find(|(opening, link)| link.is_live() && !search.exhausted.contains(opening));
        if let Some((&opening, link)) = next.filter(|_| !search.wanted.is_empty()) {
            let number = cx.next_serial();
            search.question = Some((opening, number, cx.now.mono + PATIENCE));
            cx.send((opening, link.run), Subject::Seek(number, search.wanted.clone()), &[]);
            return false;
        }
        let Search { wanted, has_silence, .. } = self.search.take().expect("it was found above");
        let replicas = &cx.log.peers.acks.replicas;
        let absent = replicas.absent().next();
        if !has_silence && absent.is_none() && replicas.knows_absent() {
            let unfinished = wanted.without(&ledger.all.done).without(&DotSet::up_to(cx.purged));
            if !cx.log.settings.keep.removes_single() {
                self.skipped =
                    self.skipped.saturating_add(unfinished.count() - unfinished.without(&ledger.unowed).count());
            }
            self.give_up(&wanted, ledger);
        } else if !wanted.is_empty() {
            self.deferred.join(&wanted);
            self.retry_at = cx.now.mono + PATIENCE;
            let count = self.deferred.count();
            let member = absent.map_or("that member".into(), |name| format!("{:?}", name.as_str()));
            let remedy = format!("start {member}, or forget it if it is gone for good");
            cx.warning = replicas
                .knows_absent()
                .then(|| format!("only a replica that is down may have {count} of its events; {remedy}"));
        }
        true
    }

    fn give_up(&mut self, events: &DotSet, ledger: &mut Ledger) {
        self.count_missing(events, ledger);
        events.without(&ledger.all.done).runs().for_each(|run| ledger.finish(run));
    }

    fn count_missing(&mut self, events: &DotSet, ledger: &Ledger) {
        let count = events.without(&ledger.all.done).without(&ledger.unowed).count();
        (self.missing, self.skipped) = (self.missing.saturating_add(count), self.skipped.saturating_add(count));
    }

    pub fn on_scanned(&mut self, scanned: Scanned) {
        if scanned.range.start == self.position {
            (self.position, self.reading_until) = (scanned.range.end, None);
            self.has_damage |= scanned.has_damage;
            self.read.extend(scanned.records);
        }
    }

    pub fn on_found<'a>(&mut self, number: u64, records: impl Iterator<Item = &'a [u8]>) {
        let Some(search) = &mut self.search else { return };
        let Some((from, ..)) = search.question.take_if(|(_, asked, _)| *asked == number) else { return };
        let wanted = records.filter(|record| Record::dot(record).is_some_and(|dot| search.wanted.remove(dot)));
        self.found.extend(wanted.map(Vec::from));
        search.exhausted.extend(self.found.is_empty().then_some(from));
    }
}
