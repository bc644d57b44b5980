//! Feeds a coordinator with the group's unfinished events, in the order of its replica.
//!
//! A jump in a writer's sequence numbers reveals events that this replica lacks. They are requested from each live
//! replica, because retention can differ. If none has them, and no replica or holder is down, they are marked as
//! finished and counted as missing.
//!
//! An ordered group cannot wait for that jump: it requests an absent event as soon as another names it as a
//! predecessor.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::format;
use alloc::vec::Vec;

use super::Cx;
use super::link::Links;
use super::progress::Ledger;
use super::scan::{Purpose, Scan, Scanned, Use};
use super::search::{PATIENCE, Search, Step, Tracer, dots_of};
use crate::dot_set::DotSet;
use crate::mutants::Mutant;
use crate::pages::Job;
use crate::record::Record;
use crate::replica::Log;
use crate::selection::Selection;
use bruit_base::time::Instant;
use bruit_data::replication::version_vector::{Dot, VersionVector};

#[derive(Debug, Default)]
pub struct Backlog {
    /// The end of the last page that was read.
    pub position: u64,
    /// Every unfinished event before this position has been returned.
    pub consumed: u64,
    reading_until: Option<Instant>,
    read: VecDeque<Vec<u8>>,
    found: VecDeque<Vec<u8>>,
    /// These events are finished, passed to the coordinator, being searched for, or deferred.
    passed: VersionVector,
    /// Present only in an ordered group.
    tracer: Option<Tracer>,
    /// The events beyond `passed` that a search for predecessors has found.
    early: DotSet,
    /// The fingerprint of the log's floor when it was last compared with `passed`.
    floor: u64,
    has_damage: bool,
    search: Option<Search>,
    /// Events to retry later: a replica that may have them has not answered, or a repair is in progress.
    deferred: DotSet,
    retry_at: Instant,
    pub missing: u64,
    /// Like `missing`, but including the events that were removed before the group existed.
    pub skipped: u64,
}

impl Backlog {
    pub fn new(log: &Log, purged: &VersionVector, is_ordered: bool, ledger: &mut Ledger) -> Backlog {
        let mut backlog = Backlog::default();
        let start = Selection { since: ledger.life.since, ..Selection::default() }.seek(log);
        if ledger.life.since > 0 && start > 0 && ledger.all.is_empty() {
            let older = log.index.around(start).map_or_else(|| log.known().clone(), |(_, before, _)| before);
            DotSet::up_to(&older).runs().for_each(|run| ledger.finish(run));
        }
        backlog.give_up(&DotSet::up_to(purged), ledger);
        backlog.passed = ledger.all.done.prefixes();
        backlog.position = log.index.first_unknown(&backlog.passed, 0).unwrap_or(log.range().end);
        backlog.consumed = backlog.position;
        let traces = is_ordered && !log.rules.lack(Mutant::SeeksNoPredecessors);
        backlog.tracer = traces.then(|| Tracer::new(log, backlog.position));
        // No jump reveals a lost tail. Its events stay unfinished, because a member may still return with them. A tail
        // just before the first unfinished span counts as missing until the group has made progress in that span.
        let has_begun = log.index.knows_part_of_span(&backlog.passed, backlog.position);
        let since = if has_begun { backlog.position } else { log.index.end_before(backlog.position) };
        let lost = DotSet::up_to(&log.positions.lost_since(since)).without(&DotSet::up_to(log.known()));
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
            let is_compacted = self.is_only_compacted(cx.log);
            if let Some(search) = &mut self.search {
                let unsought = self
                    .tracer
                    .as_mut()
                    .map(|tracer| |past: &VersionVector| tracer.trace(past.iter(), ledger, is_compacted));
                match search.step(cx, links, unsought) {
                    Step::Waiting => return None,
                    Step::Found(mut records) => {
                        records.retain(|record| Record::dot(record).is_some_and(|dot| !ledger.is_done(dot)));
                        self.early.join(&dots_of(&records));
                        self.early = self.early.without(&self.early.within(&self.passed));
                        self.found = records.into();
                    }
                    Step::Ended => self.end_search(cx, ledger),
                }
                continue;
            }
            let Some(dot) = self.read.front().and_then(|record| Record::dot(record)) else {
                self.refill(cx, ledger);
                if self.search.is_none() {
                    self.consumed = self.position;
                    return None;
                }
                continue;
            };
            if let Some(tracer) = &mut self.tracer {
                let absent = tracer.visit(&self.read[0], ledger, is_compacted);
                if !absent.is_empty() && (!is_compacted || cx.log.peers.acks.replicas.compacts_more()) {
                    self.search = Search::new(absent);
                    continue;
                }
            }
            let last = self.passed.get(dot.writer);
            if dot.seq > last + 1 {
                self.pass(cx.log, [Dot { seq: dot.seq - 1, ..dot }].into_iter(), ledger);
                continue;
            }
            let record = self.read.pop_front();
            self.passed.raise(dot);
            if dot.seq > last && !ledger.is_done(dot) && !self.early.contains(dot) {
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
            self.search = Search::new(deferred.without(&ledger.all.done));
        } else if self.position < log.commit_position() {
            self.reading_until = Some(now + PATIENCE);
            // A restoration can insert events at positions that this scan has already passed.
            self.has_damage |= log.loss.is_some() || log.is_restoring();
            // A page has either events that may be late, or none.
            let live_from = Some(cx.arrivals.live_from).filter(|&at| self.position < at && self.tracer.is_some());
            let end = log.commit_position().min(live_from.unwrap_or(u64::MAX));
            let scan = Scan { range: self.position..end, purpose: Purpose::Local(cx.key.clone(), Use::Backlog) };
            cx.out.jobs.push(Job::Scan(Box::new(scan)));
        } else if self.position >= log.range().end && !self.passed.covers_all(log.known()) {
            self.pass(log, log.known().iter(), ledger);
        }
    }

    /// Advances to `dots`. The store has no more events up to them, so the skipped ones are searched for or given up.
    fn pass(&mut self, log: &Log, dots: impl Iterator<Item = Dot>, ledger: &mut Ledger) {
        let absent: DotSet = dots.map(|dot| (Dot { seq: self.passed.get(dot.writer) + 1, ..dot }, dot.seq)).collect();
        for last in absent.runs().map(|(first, seq)| Dot { seq, ..first }) {
            self.passed.raise(last);
            self.tracer.iter_mut().for_each(|tracer| tracer.traced.raise(last));
        }
        let absent = absent.without(&self.early);
        let is_superseded = self.is_only_compacted(log) && !log.peers.acks.replicas.compacts_more();
        if is_superseded && absent.runs().all(|(first, _)| !log.floor().covers(first))
            || log.rules.lack(Mutant::SeeksNoJobs)
        {
            self.give_up(&absent, ledger);
        } else {
            self.search = Search::new(absent.without(&ledger.all.done));
        }
    }

    /// Whether compaction explains the holes in this replica.
    fn is_only_compacted(&self, log: &Log) -> bool {
        log.settings.keep.removes_single() && log.loss.is_none() && !log.is_restoring() && !self.has_damage
    }

    fn end_search(&mut self, cx: &mut Cx<'_>, ledger: &mut Ledger) {
        let Some(Search { wanted, has_silence, .. }) = self.search.take() else { return };
        // Other predecessors may yet turn up in the store.
        let wanted = wanted.within(&self.passed).without(&ledger.all.done);
        let replicas = &cx.log.peers.acks.replicas;
        let absent = replicas.absent().next();
        if !has_silence && absent.is_none() && replicas.knows_absent() {
            let unfinished = wanted.without(&DotSet::up_to(cx.purged));
            if !cx.log.settings.keep.removes_single() {
                self.skipped =
                    self.skipped.saturating_add(unfinished.count() - unfinished.without(&ledger.unowed).count());
            } else {
                // Compacted events are no gap for a new group, but after a loss they cannot be told from lost ones.
                match cx.log.has_lost_records() {
                    None => return self.defer(cx, &wanted),
                    Some(true) => {
                        ledger.unowed = ledger.unowed.without(&unfinished.without(&DotSet::up_to(cx.log.floor())));
                    }
                    Some(false) => {}
                }
            }
            self.give_up(&wanted, ledger);
        } else if !wanted.is_empty() {
            self.defer(cx, &wanted);
            let count = self.deferred.count();
            let member = absent.map_or("that member".into(), |name| format!("{:?}", name.as_str()));
            let remedy = format!("start {member}, or forget it if it is gone for good");
            cx.warning = replicas
                .knows_absent()
                .then(|| format!("only a replica that is down may have {count} of its events; {remedy}"));
        }
    }

    fn defer(&mut self, cx: &Cx<'_>, events: &DotSet) {
        self.deferred.join(events);
        self.retry_at = cx.now.mono + PATIENCE;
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
        if let Some(search) = &mut self.search {
            search.on_found(number, records);
        }
    }
}
