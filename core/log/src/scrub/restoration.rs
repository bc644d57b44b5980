//! Repairs wide damage in a compacted log, which cannot tell lost events from compacted ones.
//!
//! A restoration requests all absent events, as one repair whose span is the whole log. Nothing is lost if a replica
//! *vouches* for its replies: it has had all those events and is intact, so the ones that it lacks were compacted.
//!
//! If the damage occurred after the log was opened, compaction still lists each event with its position. Only those
//! events are restored, each to its own position, so readers notice nothing.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::{Examination, Placed, Refill};
use crate::mutants::Mutant;
use crate::pages::Job;
use crate::record::Record;
use crate::recovery::Mark;
use crate::replica::{Log, Outcome};
use crate::store::{Found, Store, Stored};
use bruit_data::replication::version_vector::Dot;

/// The maximum number of events examined, including compacted ones. Each temporarily takes about 64 bytes.
const HISTORY_MAX: u64 = 1 << 22;

/// The maximum number of restorations per opening, in case the damage recurs. Not derived.
const RESTORATIONS_MAX: u32 = 16;

#[derive(Debug, Default)]
pub enum Restoration {
    #[default]
    Unneeded,
    Due,
    /// Holds the records that are being written, and their [numbers](Refill::numbers).
    Running(Vec<(u64, Vec<u8>)>, BTreeMap<Dot, u64>),
    /// The store is clearing the damage, which a reader would otherwise report again.
    Clearing {
        is_complete: bool,
    },
    /// A restoration has failed, so this opening makes no further attempt.
    Over,
}

impl Log {
    /// Readers wait during a restoration.
    pub(crate) fn is_restoring(&self) -> bool {
        matches!(self.scrub.restoration, Restoration::Due | Restoration::Running(..) | Restoration::Clearing { .. })
    }

    pub(crate) fn can_restore(&self) -> bool {
        self.scrub.can_refill
            && self.positions.is_compacted
            && matches!(self.scrub.restoration, Restoration::Unneeded)
            && self.scrub.restorations < RESTORATIONS_MAX
            && self.floor().lacks(&self.stored) <= HISTORY_MAX
            && !self.rules.lack(Mutant::NeverRestores)
    }

    /// Returns false if a restoration is not possible.
    pub(crate) fn begin_restoration(&mut self) -> bool {
        if self.can_restore() {
            self.scrub.restoration = Restoration::Due;
            self.scrub.restorations += 1;
        }
        self.is_restoring()
    }

    /// The compacted positions of a lost tail, or those that a damaged store guesses, can hide losses from the census.
    /// The next checkpoint counts only what is left, so it must record that the holes so far are in doubt. Later ones
    /// are not.
    pub(crate) fn restore_after_opening(&mut self, store: &dyn Store, has_lost: bool) -> Stored<()> {
        let doubted_until = self.loss.as_ref().map_or(0, |loss| loss.position);
        let is_new = has_lost || self.last_ones.unread.iter().any(|&position| position >= doubted_until);
        self.scrub.has_unknown_events = is_new || self.loss.is_some();
        let has_begun = self.scrub.has_unknown_events && self.begin_restoration();
        if has_begun
            && is_new
            && let Some(hole) = Examination::of_whole(self).run(store)?.positions.pop()
        {
            let (end, mut doubted) = (self.checkpoint.max(hole + 1), self.stored.clone());
            store.read(end, &mut |_, found| {
                if let Found::Record(record) = found
                    && let Some(dot) = Record::dot(record).filter(|&dot| doubted.covers(dot))
                {
                    doubted.set(Dot { seq: dot.seq - 1, ..dot });
                }
                true
            })?;
            self.scrub.is_loss_assumed = self.loss.is_none() && !has_lost;
            self.loss = Some(Mark::new(end, &doubted));
        }
        Ok(())
    }

    /// Reports positions at which the store had no record. That is a loss unless compaction has removed them since.
    pub(crate) fn note_absent(&mut self, absent: &[u64]) {
        if absent.iter().any(|&position| self.last_ones.current(position).next() == Some(position)) {
            self.loss = Some(Mark::new(self.positions.end(), &self.stored));
            (self.positions.is_changed, self.scrub.is_loss_assumed) = (true, false);
            self.counts.gaps += 1;
            self.begin_restoration();
        }
    }

    /// Also restarts the restoration if the examination failed in the store, or retention ended the repair.
    pub(super) fn continue_restoration(&mut self, out: &mut Outcome) {
        if self.is_clearing() {
            // The removal has failed. Readers must not wait for it.
            return self.end_restoration(out);
        }
        self.scrub.repairs.retain(|_, repair| repair.damage.is_whole);
        if self.scrub.repairs.is_empty() {
            out.jobs.push(Job::Examine(Box::new(Examination::of_whole(self))));
        }
    }

    /// Whether this replica has lost none of these events, as far as it knows without reading the store.
    pub(crate) fn may_vouch_for(&self, dots: &[Dot]) -> bool {
        let is_intact = self.loss.is_none()
            && !self.is_restoring()
            && self.scrub.repairs.is_empty()
            && self.scrub.lost.0.is_empty();
        is_intact
            && self.positions.is_compacted
            && dots.iter().all(|&dot| self.stored.covers(dot) && !self.floor().covers(dot))
    }

    /// Restored events can land in different spans, so the index is first merged into a single span and saved.
    pub(super) fn prepare_restoration(&mut self, refill: &mut Refill) {
        refill.records.retain(|&(position, _)| position >= self.positions.start());
        let ends = refill.records.first().zip(refill.records.last());
        refill.index = ends.map(|(first, last)| self.index.merge_all(first.0..last.0 + 1, &self.stored));
        self.scrub.restoration = Restoration::Running(refill.records.clone(), core::mem::take(&mut refill.numbers));
    }

    pub(super) fn on_restored(&mut self, key: u64, placed: &Placed, out: &mut Outcome) {
        let Some(repair) = self.scrub.repairs.remove(&key) else { return };
        let (records, numbers) = match core::mem::take(&mut self.scrub.restoration) {
            Restoration::Running(records, numbers) if matches!(placed, Placed::Written(1..)) => (records, numbers),
            _ => Default::default(),
        };
        let is_whole = repair.has_all() && records.len() == repair.needed;
        let is_filled = |position: &u64| records.binary_search_by_key(position, |&(at, _)| at).is_ok();
        let is_void = |position: &u64| {
            if is_whole { repair.damage.positions.binary_search(position).is_ok() } else { is_filled(position) }
        };
        let void = self.last_ones.forget(is_void);
        records.iter().for_each(|(position, record)| self.index.count(*position, record.len() as u64));
        self.last_ones.restore(&records, &numbers);
        void.iter().for_each(|&position| self.index.remove(position, 0));
        self.unremoved.retain(|position| !is_filled(position));
        if is_whole {
            let lost = repair.damage.damaged.iter().chain(&repair.damage.vacant).take(repair.damage.unlisted as usize);
            lost.for_each(|&position| self.index.remove(position, 0));
            (self.scrub.has_unknown_events, self.scrub.is_repaired) = (false, true);
        }
        self.scrub.restoration = Restoration::Clearing { is_complete: is_whole };
        out.jobs.push(Job::Clear(if is_whole { repair.damage.positions } else { Vec::new() }));
        self.loss.take_if(|loss| is_whole && loss.position <= key);
        self.positions.is_changed = true;
        self.counts.mended += records.len() as u64;
    }

    pub(crate) fn is_clearing(&self) -> bool {
        matches!(self.scrub.restoration, Restoration::Clearing { .. })
    }

    pub(crate) fn end_restoration(&mut self, out: &mut Outcome) {
        let is_complete = matches!(self.scrub.restoration, Restoration::Clearing { is_complete: true });
        self.scrub.restoration = if is_complete { Restoration::Unneeded } else { Restoration::Over };
        if core::mem::take(&mut self.scrub.is_loss_assumed) {
            (self.loss, self.positions.is_changed) = (None, true);
        }
        out.has_news = true;
    }
}
