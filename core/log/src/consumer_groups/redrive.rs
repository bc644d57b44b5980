//! Appends a group's dead letters again, under their jobs' topics and for that group only.
//!
//! A dead letter counts as redriven once its copy is stored, so a crash can repeat one, but not lose it.

use alloc::boxed::Box;
use alloc::format;
use alloc::vec::Vec;

use super::Cx;
use super::progress::Ledger;
use super::scan::{Purpose, Scan, Scanned, Use};
use super::search::PATIENCE;
use crate::dot_set::DotSet;
use crate::mutants::Mutant;
use crate::pages::Job;
use crate::record::{Record, Tag};
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::NodeName;
use bruit_base::time::{Duration, Instant};
use bruit_data::replication::version_vector::Dot;

/// The next page waits while this many bytes of own events are unsent. Not derived.
const UNSENT_MAX: usize = 1 << 20;

#[derive(Debug)]
pub struct Redrive {
    /// Identifies the call.
    pub number: u64,
    /// The caller.
    member: NodeName,
    position: u64,
    end: u64,
    count: u64,
    /// An unreadable record may be a dead letter, so the events between those that were found stay unmarked.
    has_holes: bool,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// The next page is requested at this time, unless it has arrived.
    Reading(Instant),
    Read(Vec<Vec<u8>>),
    /// The copies are stored once the own events up to `seq` are, unless the store has refused a batch since.
    Storing {
        seq: u64,
        refusals: u64,
        letters: Vec<Dot>,
    },
    Ended(Instant, Result<u64>),
}

impl Redrive {
    pub fn new(number: u64, member: NodeName, range: core::ops::Range<u64>) -> Redrive {
        let (position, end, stage) = (range.start, range.end, Stage::Reading(Instant::ZERO));
        Redrive { number, member, position, end, count: 0, has_holes: false, stage }
    }

    /// When it ended, and how many dead letters it has repeated.
    pub fn outcome(&self) -> Option<(Instant, &Result<u64>)> {
        if let Stage::Ended(at, result) = &self.stage { Some((*at, result)) } else { None }
    }

    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        self.outcome().is_none().then_some(now + Duration::from_millis(1))
    }

    pub fn on_scanned(&mut self, scanned: Scanned) {
        if scanned.range.start == self.position && matches!(self.stage, Stage::Reading(_)) {
            (self.position, self.stage) = (scanned.range.end, Stage::Read(scanned.records));
            self.has_holes |= scanned.has_damage;
        }
    }

    pub fn step(&mut self, cx: &mut Cx<'_>, ledger: &mut Ledger) {
        if let Err(error) = self.advance(cx, ledger) {
            let text = format!("{}; {} dead letters were redriven before that", error.text, self.count);
            self.stage = Stage::Ended(cx.now.mono, Err(Error { text, ..error }));
        }
    }

    fn advance(&mut self, cx: &mut Cx<'_>, ledger: &mut Ledger) -> Result<()> {
        let now = cx.now.mono;
        if let Stage::Read(records) = &mut self.stage {
            let records = core::mem::take(records);
            self.stage = self.append(cx, &records, ledger)?;
        }
        if let Stage::Storing { seq, refusals, letters } = &self.stage {
            if cx.log.refusals() != *refusals || cx.log.failure().is_some() {
                return Err(Error::new(Code::Io, "the store has failed; repair it, and redrive again"));
            } else if cx.log.last_safe() < *seq {
                return Ok(());
            }
            // Another replica may have dead letters that this one lacks.
            let run = |&dot: &Dot| {
                let first = cx.log.floor().get(dot.writer).saturating_add(1).min(dot.seq);
                let has_gap =
                    cx.log.peers.acks.holes.of(dot.writer).is_some_and(|it| it.includes(first, dot.seq, || true));
                (Dot { seq: if self.has_holes || has_gap { dot.seq } else { first }, ..dot }, dot.seq)
            };
            if !letters.is_empty() && !cx.log.rules.lack(Mutant::RedrivesTwice) {
                ledger.mark_redriven(DotSet::from_iter(letters.iter().map(run)));
            }
            (self.count, self.stage) = (self.count + letters.len() as u64, Stage::Reading(now));
        }
        match self.stage {
            Stage::Reading(_) if self.position >= self.end => self.stage = Stage::Ended(now, Ok(self.count)),
            Stage::Reading(_) if cx.is_leaving => return Err(Error::new(Code::Canceled, "the log was closed")),
            Stage::Reading(at) if at <= now && cx.log.outgoing_bytes() < UNSENT_MAX => {
                let scan =
                    Scan { range: self.position..self.end, purpose: Purpose::Local(cx.key.clone(), Use::Redrive) };
                cx.out.jobs.push(Job::Scan(Box::new(scan)));
                self.stage = Stage::Reading(now + PATIENCE);
            }
            _ => {}
        }
        Ok(())
    }

    fn append(&mut self, cx: &mut Cx<'_>, records: &[Vec<u8>], ledger: &Ledger) -> Result<Stage> {
        let (key, mut letters, mut copies) = (cx.key, Vec::new(), Vec::new());
        self.has_holes |= cx.log.loss.is_some() || cx.log.is_restoring();
        for record in records {
            let Ok(Record::Event(event) | Record::Withheld(event)) = Record::read(record) else { continue };
            let is_gone = ledger.all.letters.redriven.contains(event.dot) || cx.purged.covers(event.dot);
            let Some(topic) = key.failed_topic(&event).filter(|_| !is_gone) else { continue };
            if !Record::has_data(record) || cx.log.rights(&self.member).is_some_and(|it| !it.may_read(event.topic)) {
                return Err(Error::new(Code::Refused, format!("this member may not read {:?}", event.topic)));
            }
            letters.push(event.dot);
            copies.push((topic, event.payload));
        }
        cx.log.check_for(&self.member, &copies)?;
        let append = |copy| cx.log.append_tagged(cx.now.wall, &[copy], Tag::Redriven(&key.name));
        let seq = copies.into_iter().map(append).fold(0, u64::max);
        Ok(Stage::Storing { seq, refusals: cx.log.refusals(), letters })
    }
}
