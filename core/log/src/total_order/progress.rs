//! A replica's summary of all cuts: the last one, the events that they cover, and the highest proposal for the next.
//!
//! Retention removes notes like other events, so this summary is stored with each checkpoint, and sent with pages.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{CUT_TOPIC, Cut, Note};
use crate::index::Index;
use crate::record::{Event, Record, read_vector, vector_bytes};
use crate::recovery;
use crate::store::{Found, Store, Stored};
use bruit_base::wire::cursor::Reader;
use bruit_data::replication::version_vector::{Dot, VersionVector, Writer};

/// The name of the value in the store.
pub const ORDER: &str = "order";

/// Limit on tracked unordered notes. A further one gets a position if retention removes it, and then counts in a gap.
const NOTES_MAX: usize = 1024;

#[derive(Debug, Default)]
pub struct Progress {
    last: Cut,
    ordered: Arc<VersionVector>,
    proposal: Cut,
    /// The term and number of the last proposal whose note is stored here, so that a restart finds it.
    stored_proposal: (u64, u64),
    /// The events of the proposal that this opening has found. Readers may have got them before a crash.
    in_doubt: Option<Arc<VersionVector>>,
    /// The latest commit notice.
    notice: CommitNotice,
    /// The proposal after `last`, once it is known to be committed and its events are stored.
    committed: Option<Arc<Cut>>,
    /// The notes that no cut covers yet.
    notes: BTreeSet<Dot>,
    /// Up to this position, each announcement is in the store or will never come.
    passed: u64,
    /// Another replica's `passed`, which applies here once these events are stored.
    fetched: Option<(u64, VersionVector)>,
    /// The events covered by cuts that arrived after a page's summary had already included them.
    replayed: VersionVector,
    /// Each writer's last event that this opening has stored and no cut covers.
    unordered: BTreeMap<Writer, u64>,
    pub is_changed: bool,
}

/// The part of the progress that a reader needs.
#[derive(Clone, Debug)]
pub struct Announced {
    pub until: u64,
    /// The events up to `until`, unless later cuts are known.
    pub events: Option<Arc<VersionVector>>,
    /// The cut after `until`, if it is committed and only its announcement is outstanding.
    pub next: Option<Arc<Cut>>,
    /// Events that an earlier opening may have delivered without an announcement. No reader is ready without them.
    pub in_doubt: Option<Arc<VersionVector>>,
}

/// The sequencer of `term` has committed its proposals up to `number`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CommitNotice {
    pub term: u64,
    pub number: u64,
}

#[derive(Serialize, Deserialize)]
struct Summary {
    last: Vec<u8>,
    ordered: Vec<u8>,
    proposal: Vec<u8>,
    notes: Vec<Dot>,
    passed: u64,
}

impl Progress {
    /// Reads the summary, and the notes from the checkpoint up to `until`.
    pub fn load(
        store: &dyn Store,
        index: &mut Index,
        checkpoint: u64,
        until: u64,
        is_ordered: bool,
    ) -> Stored<Progress> {
        let mut progress = Progress::default();
        let saved = store.get(ORDER)?.and_then(|bytes| progress.merge(&bytes));
        (progress.passed, progress.is_changed) = (saved.unwrap_or(0), false);
        let from = match saved {
            None if is_ordered => 0,
            None if checkpoint == 0 => index.end().unwrap_or(0),
            _ => checkpoint,
        };
        store.read(from, &mut |position, found| {
            if let (Found::Record(bytes), true) = (found, position < until)
                && let Ok(Record::Event(event)) = Record::read(bytes)
                && event.topic == CUT_TOPIC
            {
                progress.on_note(&event, position, index);
            }
            position < until
        })?;
        let cut = &progress.proposal;
        progress.stored_proposal = (cut.term, cut.number);
        progress.in_doubt = (cut.list.is_some() && cut.follows(&progress.last)).then(|| Arc::new(cut.covered.clone()));
        Ok(progress)
    }

    /// Call after loading. The disk may have lost announcements, which are then refetched.
    pub fn check_against(&mut self, stored: &VersionVector) {
        let mut needed = VersionVector::clone(&self.ordered);
        self.notes.iter().for_each(|&note| needed.raise(note));
        if !stored.covers_all(&needed) {
            self.fetched = Some((core::mem::take(&mut self.passed), needed));
        }
        self.apply_notice(stored);
    }

    pub fn last(&self) -> &Cut {
        &self.last
    }

    pub fn ordered(&self) -> &VersionVector {
        &self.ordered
    }

    /// Cuts without a list omit the writers that retention has removed. Their events must not get positions again.
    pub fn omitted(&self, floor: &VersionVector) -> VersionVector {
        let mut omitted = VersionVector::default();
        if self.last.number > 0 && self.last.list.is_none() {
            floor.iter().filter(|dot| self.last.covered.get(dot.writer) == 0).for_each(|dot| omitted.raise(dot));
        }
        omitted
    }

    pub fn notes(&self) -> &BTreeSet<Dot> {
        &self.notes
    }

    /// The proposal with the highest number and term. It may have been announced since.
    pub fn proposal(&self) -> &Cut {
        &self.proposal
    }

    pub fn has_unordered(&self) -> bool {
        !self.unordered.is_empty()
    }

    pub fn awaits(&self, writer: Writer) -> bool {
        self.unordered.contains_key(&writer)
    }

    /// The last position once these events are ordered. `None` while notes take positions too.
    pub fn last_position(&self, stored: &VersionVector) -> Option<u64> {
        let unordered = self.ordered.lacks(stored).saturating_sub(self.notes.len() as u64);
        self.last.list.as_ref().map(|_| self.last.end().saturating_add(unordered))
    }

    pub fn announced(&self) -> Announced {
        let events = (self.passed >= self.last.end()).then(|| self.ordered.clone());
        let next = self.committed.clone().filter(|cut| cut.follows(&self.last));
        Announced { until: self.passed, events, next, in_doubt: self.in_doubt.clone() }
    }

    /// Returns whether readers may continue.
    pub fn on_notice(&mut self, notice: CommitNotice, stored: &VersionVector) -> bool {
        self.notice = self.notice.max(notice);
        self.apply_notice(stored)
    }

    fn apply_notice(&mut self, stored: &VersionVector) -> bool {
        let cut = &self.proposal;
        self.committed.take_if(|committed| committed.number <= self.last.number);
        let applies = self.committed.is_none()
            && (cut.term, cut.number) == self.stored_proposal
            && (cut.term == self.notice.term && cut.number <= self.notice.number)
            && (cut.list.is_some() && cut.follows(&self.last) && self.passed >= self.last.end())
            && stored.covers_all(&cut.covered);
        if applies {
            (self.committed, self.is_changed) = (Some(Arc::new(cut.clone())), true);
        }
        applies
    }

    /// Call when an application event is stored, or a gap that ends with it.
    pub fn on_event(&mut self, dot: Dot) {
        if !self.ordered.covers(dot) {
            self.unordered.insert(dot.writer, dot.seq);
        }
    }

    pub fn on_note(&mut self, event: &Event<'_>, position: u64, index: &mut Index) {
        self.add_note(event.dot);
        match Note::read(event.payload) {
            Some(Note::Proposal(cut)) => {
                self.stored_proposal = (cut.term, cut.number);
                self.propose(cut);
            }
            Some(Note::Announcement(cut)) => {
                if cut.number > self.last.number {
                    self.replayed = VersionVector::default();
                    if cut.list.is_some() {
                        self.cover(&self.omitted(index.floor()));
                    }
                    self.cover(&cut.covered);
                    self.last = cut.clone();
                }
                if cut.number == self.last.number {
                    index.on_ordered(&self.ordered, position, self.last.end());
                } else if cut.end() > self.passed {
                    self.replayed.join(&cut.covered);
                    index.on_ordered(&self.replayed, position, cut.end());
                }
                self.passed = self.passed.max(cut.end().min(self.last.end()));
            }
            None => {}
        }
        self.is_changed = true;
    }

    /// Empty if the log has never had a note.
    pub fn summary(&self) -> Vec<u8> {
        if self.last.number == 0 && self.proposal.number == 0 {
            return Vec::new();
        }
        let proposal = Some(&self.proposal).filter(|cut| cut.number > self.last.number).map(Cut::bytes);
        let summary = Summary {
            last: self.last.bytes(),
            ordered: vector_bytes(&self.ordered),
            proposal: proposal.unwrap_or_default(),
            notes: self.notes.iter().copied().collect(),
            passed: self.passed,
        };
        // Earlier releases ignore what follows the summary.
        if self.committed.is_some() { recovery::encode(&(summary, self.notice)) } else { recovery::encode(&summary) }
    }

    /// Merges a page's summary. `known` is the sender's version vector, given with the last page of a fetch.
    pub fn on_page(&mut self, summary: &[u8], known: Option<&VersionVector>) {
        if let Some((passed, known)) = self.merge(summary).zip(known) {
            self.fetched = Some((passed, known.clone()));
        }
    }

    /// Returns whether readers may continue.
    pub fn on_stored(&mut self, stored: &VersionVector) -> bool {
        let fetched = self.fetched.take_if(|(_, known)| stored.covers_all(known));
        if let Some((passed, _)) = fetched {
            (self.passed, self.is_changed) = (self.passed.max(passed), true);
        }
        self.apply_notice(stored) || fetched.is_some()
    }

    fn merge(&mut self, bytes: &[u8]) -> Option<u64> {
        let without_notice = || Some((recovery::decode(bytes)?, CommitNotice::default()));
        let (summary, notice): (Summary, CommitNotice) = recovery::decode(bytes).or_else(without_notice)?;
        self.notice = self.notice.max(notice);
        let last = Cut::read(&summary.last).ok()?;
        self.cover(&read_vector(&mut Reader::new(&summary.ordered)).ok()?);
        if last.number > self.last.number {
            self.last = last;
        }
        Cut::read(&summary.proposal).into_iter().for_each(|cut| self.propose(cut));
        summary.notes.into_iter().for_each(|dot| self.add_note(dot));
        self.is_changed = true;
        Some(summary.passed.min(self.last.end()))
    }

    fn propose(&mut self, cut: Cut) {
        if (cut.number, cut.term) > (self.proposal.number, self.proposal.term) {
            self.proposal = cut;
        }
    }

    fn add_note(&mut self, dot: Dot) {
        self.notes.extend(Some(dot).filter(|&dot| !self.ordered.covers(dot) && self.notes.len() < NOTES_MAX));
    }

    fn cover(&mut self, covered: &VersionVector) {
        let ordered = Arc::make_mut(&mut self.ordered);
        covered.iter().for_each(|dot| ordered.raise(dot));
        self.notes.retain(|&dot| !ordered.covers(dot));
        self.unordered.retain(|&writer, &mut seq| !ordered.covers(Dot { writer, seq }));
    }
}
