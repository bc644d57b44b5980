//! Repairs damaged and lost records from the copies of other members.
//!
//! A damaged record does not identify its event. But the index lists the events of its span, so the missing ones follow
//! from the readable ones (`damage`). The log requests them from each member in turn, and writes them back
//! (`placement`). If all members have answered and none has an event, readers and other members get a gap. An
//! unreachable member may have it, so the log waits until that member returns or is forgotten.
//!
//! Readers and pages report the damage that they encounter, and each opening scrubs the whole store once, slowly.
//!
//! ```text
//! reported ─▶ examined ─▶ seeking ─▶ placing ─▶ repaired, or given up
//!                            ▲──────────┘ a member that has not answered may have the rest
//! ```

mod damage;
mod placement;
mod restoration;
mod shuffles;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

pub use self::damage::{Damage, Examination};
pub use self::placement::{Placed, Placement, Refill};
use self::restoration::Restoration;
pub use self::shuffles::{Layout, Shuffles};
use super::compaction::LastOnes;
use super::loss_detection::RepairNotes;
use super::messages;
use super::mutants::Mutant;
use super::pages::Job;
use super::record::Record;
use super::replica::{Log, Outcome};
use super::store::Store;
use bruit_base::id::RunId;
use bruit_base::time::{Instant, Now};
use bruit_data::crdt::replica::{Outgoing, ReplicaPeer};
use bruit_data::replication::version_vector::{Dot, Writer};

/// How many times all members are asked, because a new event may still be in flight to them.
const ROUNDS: u32 = 3;

#[derive(Debug, Default)]
pub struct Scrub {
    /// Keyed by the end of their span.
    repairs: BTreeMap<u64, Repair>,
    /// The positions that are being examined.
    reported: BTreeSet<u64>,
    /// The runs of `lost` that a new member has not been asked for. Readers do not wait for these retries.
    retries: BTreeSet<u64>,
    /// The end of the span that is being examined for a retry.
    retried: u64,
    /// The number of the last request.
    number: u64,
    /// Consecutive rounds in which no member had all missing events.
    rounds: u32,
    /// What this opening has not verified yet.
    unverified: Range<u64>,
    can_refill: bool,
    restoration: Restoration,
    /// How many restorations this opening has started.
    restorations: u32,
    /// The opening has found damage, so compaction does not know all events that this replica had.
    has_unknown_events: bool,
    /// The only sign of a loss is damaged records. If they stay, readers get their gaps there.
    is_loss_assumed: bool,
    /// See [`RepairNotes::is_repaired`].
    pub(super) is_repaired: bool,
    pub lost: Lost,
    pub shuffles: Shuffles,
    pub layout: Layout,
}

#[derive(Debug)]
struct Repair {
    damage: Damage,
    found: BTreeMap<Dot, Vec<u8>>,
    /// How many of the found events the last placement had to write.
    needed: usize,
    asked: Vec<RunId>,
    answered: Vec<RunId>,
    question: Option<Question>,
    until: Instant,
    is_final: bool,
    /// Whether the current member has vouched for its replies so far, and whether some member has vouched for all.
    may_be_vouched: bool,
    is_vouched: bool,
}

impl Repair {
    /// Whether a restoration has found every record that compaction still counts.
    fn has_retained(&self, last_ones: &LastOnes) -> bool {
        let unlisted = || self.found.values().filter(|record| !last_ones.applies_to(record)).count() as u64;
        self.damage.is_whole
            && self.damage.homes.keys().all(|dot| self.found.contains_key(dot))
            && unlisted() >= self.damage.unlisted
    }

    fn has_all(&self) -> bool {
        self.found.len() == self.damage.missing.len() || self.is_vouched
    }
}

#[derive(Debug)]
struct Question {
    to: RunId,
    number: u64,
    /// The part of [`Damage::missing`] that it covers.
    part: Range<usize>,
    /// How many events had been found when it was sent.
    had: usize,
}

/// The runs of positions whose events no member has, keyed by their first position. A clone is cheap.
#[derive(Clone, Debug, Default)]
pub struct Lost(Arc<BTreeMap<u64, LostRun>>);

#[derive(Clone, Debug)]
struct LostRun {
    end: u64,
    events: Vec<(Dot, u64)>,
}

impl Lost {
    /// The end of the run that contains this position.
    pub fn end(&self, position: u64) -> Option<u64> {
        self.0.range(..=position).next_back().map(|(_, run)| run.end).filter(|&end| position < end)
    }

    /// The lost events at a position. Their exact positions are unknown, so a span's first lost position reports them
    /// all.
    pub fn events(&self, position: u64) -> &[(Dot, u64)] {
        self.0.get(&position).map_or(&[], |run| &run.events)
    }

    /// The first of these positions that may still be repaired.
    pub fn first_other(&self, ranges: impl IntoIterator<Item = Range<u64>>) -> Option<u64> {
        let first = |range: Range<u64>| {
            core::iter::successors(Some(range.start), |&at| self.end(at)).last().filter(|&at| at < range.end)
        };
        ranges.into_iter().find_map(first)
    }

    fn covers(&self, positions: &[u64]) -> bool {
        positions.iter().all(|&position| self.end(position).is_some())
    }

    fn remove(&mut self, positions: &[u64]) {
        Arc::make_mut(&mut self.0).retain(|first, _| positions.binary_search(first).is_err());
    }

    fn add(&mut self, positions: &[u64], mut events: Vec<(Dot, u64)>) {
        for run in positions.chunk_by(|a, b| a + 1 == *b) {
            let (end, events) = (run[0] + run.len() as u64, core::mem::take(&mut events));
            Arc::make_mut(&mut self.0).insert(run[0], LostRun { end, events });
        }
    }
}

impl Scrub {
    pub fn new(writer: Writer, store: &dyn Store) -> Scrub {
        let (can_refill, shuffles) = (store.can_refill(), Shuffles::load(store));
        let unverified = 0..if can_refill { store.range().end } else { 0 };
        let is_repaired = RepairNotes::load(store).is_repaired;
        Scrub { number: writer.request_base(), is_repaired, unverified, can_refill, shuffles, ..Scrub::default() }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.repairs.values().map(|repair| repair.until).min()
    }
}

impl Log {
    /// Whether a position without a record gets repaired. In a compacted log, a hole is no sign of damage.
    pub(super) fn refills(&self) -> bool {
        self.scrub.can_refill && !self.positions.is_compacted && !self.rules.lack(Mutant::LeavesHoles)
    }

    /// Whether a repair lacks events, and has no live member left to ask.
    pub fn is_repair_stalled(&self) -> bool {
        let mut paused = self.scrub.repairs.values().filter(|repair| repair.question.is_none() && !repair.is_final);
        paused.any(|repair| !self.scrub.lost.covers(&repair.damage.positions))
    }

    /// Whether some records could not be repaired. `None` while that is undecided.
    pub(super) fn has_lost_records(&self) -> Option<bool> {
        let Scrub { lost, restoration, unverified, reported, .. } = &self.scrub;
        let has_lost = self.loss.is_some() || !lost.0.is_empty();
        // The scan finds the damage that a failed restoration has left.
        let awaits_scan =
            matches!(restoration, Restoration::Over) && unverified.start.max(self.positions.start()) < unverified.end;
        let is_busy = self.is_restoring() || self.is_repairing() || !reported.is_empty();
        (!is_busy && (has_lost || !awaits_scan)).then_some(has_lost)
    }

    pub(super) fn is_repairing(&self) -> bool {
        self.scrub.repairs.values().any(|repair| !self.scrub.lost.covers(&repair.damage.positions))
    }

    /// Reports a damaged or absent record. If no member has it, returns the position at which to continue.
    pub fn on_damage(&mut self, position: u64, out: &mut Outcome) -> Option<u64> {
        if position < self.positions.start() {
            return Some(self.positions.start());
        }
        let is_known = self.is_restoring()
            || self.scrub.lost.end(position).is_some()
            || self.scrub.repairs.values().any(|repair| repair.damage.span.contains(&position));
        if !is_known && self.scrub.reported.insert(position) {
            match Examination::new(self, position) {
                Some(examination) => out.jobs.push(Job::Examine(Box::new(examination))),
                None => self.scrub.lost.add(&[position], Vec::new()),
            }
        }
        self.scrub.lost.end(position)
    }

    /// Verifies the next span, unless one is being repaired.
    pub(super) fn verify_next(&mut self, out: &mut Outcome) {
        // If the store failed during an examination, the readers report their record again.
        out.has_news |= !core::mem::take(&mut self.scrub.reported).is_empty();
        self.scrub.retried = 0;
        if self.is_restoring() {
            return self.continue_restoration(out);
        }
        let from = self.scrub.unverified.start.max(self.positions.start());
        if from < self.scrub.unverified.end && self.scrub.repairs.is_empty() {
            let examination = Examination::new(self, from);
            self.scrub.unverified.start = examination.as_ref().map_or(u64::MAX, Examination::end);
            out.jobs.extend(examination.map(|examination| Job::Examine(Box::new(examination))));
        } else if self.scrub.repairs.is_empty() {
            let examination = self.scrub.retries.first().and_then(|&position| Examination::new(self, position));
            self.scrub.retried = examination.as_ref().map_or(u64::MAX, Examination::end);
            self.scrub.retries = self.scrub.retries.split_off(&self.scrub.retried);
            out.jobs.extend(examination.map(|examination| Job::Examine(Box::new(examination))));
        }
    }

    /// A member that was not in the replica set may have the events that were given up.
    pub(super) fn retry_lost(&mut self, peers: &[ReplicaPeer]) {
        let is_new = |peer: &ReplicaPeer| peer.is_live && !self.peers.is_live(peer.run);
        if self.refills() && !self.scrub.lost.0.is_empty() && peers.iter().any(is_new) {
            self.scrub.retries = self.scrub.lost.0.keys().copied().collect();
        }
    }

    pub(super) fn on_examined(&mut self, now: Now, mut damage: Damage, out: &mut Outcome) {
        if damage.is_whole != self.is_restoring() || self.is_clearing() {
            return;
        }
        if !damage.is_whole && !damage.homes.is_empty() {
            // Compaction may have removed them during the examination.
            let listed = self.last_ones.inventory(damage.span.clone());
            damage.positions.retain(|at| listed.contains_key(at) || damage.damaged.binary_search(at).is_ok());
        }
        let (scrub, key) = (&mut self.scrub, damage.span.end);
        out.has_news |= !core::mem::take(&mut scrub.reported).is_empty();
        let overlaps = |other: &Repair| other.damage.span.start < key && damage.span.start < other.damage.span.end;
        let is_cut_off = key <= self.positions.start();
        if key != scrub.retried {
            damage.positions.retain(|&at| scrub.lost.end(at).is_none());
        }
        if is_cut_off || scrub.repairs.values().any(overlaps) || damage.positions.is_empty() {
            if damage.is_whole && scrub.repairs.is_empty() {
                self.end_restoration(out);
            }
            return;
        }
        let (found, asked, answered) = Default::default();
        let repair = Repair {
            damage,
            found,
            needed: 0,
            asked,
            answered,
            question: None,
            until: now.mono,
            is_final: false,
            may_be_vouched: false,
            is_vouched: false,
        };
        scrub.repairs.insert(key, repair);
        self.ask_next_member(now, key, out);
    }

    fn ask_next_member(&mut self, now: Now, key: u64, out: &mut Outcome) {
        let can_restore = self.can_restore();
        let Some(repair) = self.scrub.repairs.get_mut(&key) else { return };
        if let Some(to) = self.peers.draw(&mut self.rng, &repair.asked).filter(|_| !repair.has_all()) {
            repair.asked.push(to);
            repair.may_be_vouched = true;
            return self.ask_member(now, key, to, 0, out);
        }
        // No other member can vouch for events that were written and compacted while it was offline.
        let knows_retained = !self.scrub.has_unknown_events && self.settings.keep.removes_single();
        repair.is_vouched |= knows_retained && repair.has_retained(&self.last_ones);
        let has_all = repair.has_all();
        let have_all_answered = self.peers.are_all(&repair.answered) && self.peers.acks.replicas.holders().is_empty();
        let have_live_answered = self.peers.live().all(|peer| repair.answered.contains(&peer.run));
        self.scrub.rounds = if has_all { 0 } else { self.scrub.rounds + u32::from(have_all_answered) };
        if have_all_answered {
            repair.answered.clear();
        }
        let is_retry = self.scrub.lost.covers(&repair.damage.positions);
        repair.is_final = has_all || is_retry && have_live_answered || have_all_answered && self.scrub.rounds >= ROUNDS;
        // Readers are waiting. If a member is unreachable, its return ends the pause.
        let pause = if has_all || have_all_answered { self.settings.compare_soon } else { self.settings.compare_every };
        (repair.asked, repair.question, repair.until) = (repair.answered.clone(), None, now.mono + pause);
        if repair.is_final || !repair.found.is_empty() && !repair.damage.is_whole {
            let (damage, mut found, is_final) = (repair.damage.clone(), repair.found.clone(), repair.is_final);
            if (damage.is_whole || can_restore) && !self.scrub.has_unknown_events {
                // Drop the events that this replica has already compacted.
                found.retain(|dot, record| damage.homes.contains_key(dot) || !self.last_ones.applies_to(record));
            }
            repair.needed = found.len();
            let is_shuffled = damage.damaged.iter().any(|&at| self.scrub.shuffles.covers(at));
            let needs_numbers = self.settings.is_ordered && self.positions.is_compacted;
            out.jobs.push(Job::Place(Box::new(Placement {
                damage,
                found,
                is_final,
                needs_numbers,
                can_restore,
                is_shuffled,
            })));
        }
    }

    /// Requests the missing events, starting at index `from`.
    fn ask_member(&mut self, now: Now, key: u64, to: RunId, from: usize, out: &mut Outcome) {
        let (Some(repair), replicas) = (self.scrub.repairs.get_mut(&key), &self.peers.acks.replicas) else { return };
        let is_upgraded = replicas.live().any(|peer| peer.run == to && replicas.is_upgraded(peer));
        let most = if is_upgraded { messages::SOUGHT_MAX } else { messages::SOUGHT_MAX_RELEASED };
        let missing =
            repair.damage.missing.iter().enumerate().skip(from).filter(|(_, dot)| !repair.found.contains_key(dot));
        let (indexes, wanted): (Vec<usize>, Vec<Dot>) = missing.take(most).unzip();
        let Some(&last) = indexes.last() else {
            repair.answered.push(to);
            repair.is_vouched = repair.may_be_vouched;
            return self.ask_next_member(now, key, out);
        };
        self.scrub.number += 1;
        repair.question =
            Some(Question { to, number: self.scrub.number, part: indexes[0]..last + 1, had: repair.found.len() });
        repair.until = now.mono + self.settings.patience * 4;
        out.outgoing.push(Outgoing {
            to,
            bytes: messages::seek(self.settings.id, self.scrub.number, &wanted),
            may_be_lost: false,
        });
    }

    pub(super) fn on_found(&mut self, now: Now, (from, number): (RunId, u64), records: &[u8], out: &mut Outcome) {
        let usable = messages::records(records).flatten().filter_map(|bytes| match Record::read(bytes) {
            Ok(Record::Event(event)) if self.is_for_me(&event) => Some((event.dot, bytes)),
            Ok(Record::Withheld(event)) if !self.is_for_me(&event) => Some((event.dot, bytes)),
            _ => None,
        });
        let (usable, mut next): (Vec<_>, _) = (usable.collect(), None);
        let vouches = messages::records(records).last() == Some(Ok(messages::VOUCHER))
            && messages::records(records).count() == usable.len() + 1;
        // A late reply is still useful.
        for (&key, Repair { damage, found, question, may_be_vouched, .. }) in &mut self.scrub.repairs {
            let wanted = usable.iter().filter(|(dot, _)| damage.missing.binary_search(dot).is_ok());
            found.extend(wanted.map(|&(dot, bytes)| (dot, bytes.to_vec())));
            if let Some(Question { part, had, .. }) =
                question.take_if(|asked| (asked.to, asked.number) == (from, number))
            {
                // A full reply is truncated, so only one without new events proves that the member lacks the rest. A
                // late reply may have delivered those events first.
                *may_be_vouched &= vouches;
                next = Some((key, if found.len() > had { part.start } else { part.end }));
            }
        }
        next.into_iter().for_each(|(key, index)| self.ask_member(now, key, from, index, out));
    }

    pub(super) fn on_placed(&mut self, key: u64, placed: Placed, out: &mut Outcome) {
        let is_refused = |repair: &Repair| {
            repair.is_final && !repair.damage.is_whole && (repair.is_vouched || !repair.found.is_empty())
        };
        if matches!(placed, Placed::Written(0))
            && self.scrub.repairs.get(&key).is_some_and(is_refused)
            && self.begin_restoration()
        {
            return self.continue_restoration(out);
        }
        let Some(repair) = self.scrub.repairs.get(&key) else { return };
        match placed {
            Placed::Planned(mut refill) => {
                if repair.damage.is_whole {
                    self.prepare_restoration(&mut refill);
                }
                // Readers must learn of the reordering before they can see the records.
                let shuffled = refill.shuffled.clone().filter(|_| !self.rules.lack(Mutant::TrustsShuffledPlaces));
                if shuffled.is_some() {
                    self.scrub.layout.replace();
                }
                refill.shuffles =
                    shuffled.map(|range| self.scrub.shuffles.add(range, self.positions.start(), self.rng.next_u64()));
                return out.jobs.push(Job::Refill(key, refill));
            }
            Placed::Mended(mut records, numbers) => {
                let count = records.len() as u64;
                // Compaction has not seen these, and would keep them even if they are superseded.
                // Either the opening could not read them, or the damage has erased the mark of their removal.
                let listed = self.last_ones.inventory(repair.damage.span.clone());
                let is_gone = |at: &u64| !listed.contains_key(at) && !self.unremoved.contains(at);
                records.retain(|(at, record)| {
                    self.last_ones.unread.contains(at)
                        || *at >= self.positions.start() && is_gone(at) && self.last_ones.applies_to(record)
                });
                for (position, record) in &records {
                    self.index.count(*position, record.len() as u64);
                    if self.last_ones.unread.remove(position) {
                        self.index.remove(*position, 0);
                    }
                }
                self.last_ones.restore(&records, &numbers);
                return self.on_placed(key, Placed::Written(count), out);
            }
            Placed::Written(_) if repair.damage.is_whole => return self.on_restored(key, &placed, out),
            Placed::Written(0) if !repair.is_final => return,
            Placed::Written(0) if repair.damage.unexplained().is_some_and(|run| self.positions.lose_with_tail(run)) => {
            }
            Placed::Written(0) if self.scrub.lost.covers(&repair.damage.positions) => {}
            Placed::Written(0) => {
                self.scrub.lost.remove(&repair.damage.positions);
                let runs = repair.damage.missing.chunk_by(|a, b| (a.writer, a.seq + 1) == (b.writer, b.seq));
                self.scrub
                    .lost
                    .add(&repair.damage.positions, runs.map(|run| (run[0], run[run.len() - 1].seq)).collect());
                self.counts.gaps += repair.damage.positions.len() as u64;
            }
            Placed::Written(count) => {
                self.counts.mended += count;
                self.positions.is_changed |= !core::mem::replace(&mut self.scrub.is_repaired, true);
                self.scrub.lost.remove(&repair.damage.positions);
                // The span may have more damage, and so may the next one.
                let rest = [repair.damage.span.start, key].into_iter().filter_map(|at| Examination::new(self, at));
                out.jobs.extend(rest.map(|examination| Job::Examine(Box::new(examination))));
            }
        }
        self.scrub.repairs.remove(&key);
        out.has_news = true;
    }

    /// Retries paused repairs after a membership change: a new member may have the events, or nobody may be left to
    /// wait for.
    pub(super) fn seek_again(&mut self, now: Now) {
        let paused = self.scrub.repairs.values_mut().filter(|repair| repair.question.is_none());
        paused.for_each(|repair| repair.until = repair.until.min(now.mono + self.settings.patience));
    }

    pub(super) fn scrub_tick(&mut self, now: Now, out: &mut Outcome) {
        let count = self.scrub.repairs.len();
        self.scrub.repairs.retain(|&end, _| end > self.positions.start());
        out.has_news |= self.scrub.repairs.len() < count;
        let due = self.scrub.repairs.iter().filter(|(_, repair)| repair.until <= now.mono).map(|(&key, _)| key);
        due.collect::<Vec<_>>().into_iter().for_each(|key| self.ask_next_member(now, key, out));
    }
}
