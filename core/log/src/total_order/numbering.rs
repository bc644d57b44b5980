//! Turns each cut into a reader's items in total order: events with their positions, and gaps for the vacant positions.
//!
//! A reader reports every vacant position after its offset. The exceptions are a new reader before its first event, and
//! in the backlog of a compacted log: there it expects only what this replica had, so its gaps count at most the holes
//! that it has passed in the store.

use alloc::vec::Vec;

use super::{Announced, Cut, Known, Slot, Sorter};
use crate::reader::LogEvent;
use bruit_data::replication::version_vector::{Dot, VersionVector};

#[derive(Debug)]
pub struct Numbering {
    sorter: Sorter<Option<Held>>,
    last: Cut,
    /// Everything up to this position has been processed.
    position: u64,
    /// How many missing records a new reader has passed but not yet reported. `None` once every vacant position counts.
    unreported: Option<u64>,
    /// The positions after this one were assigned after the reader started.
    pub backlog_until: Option<u64>,
    /// The last position that exceeded `keep_events` when the reader started.
    pub expired_until: u64,
    pub is_ready: bool,
    /// The reader has returned an event.
    has_begun: bool,
    /// The log is compacted, or the reader has skipped part of the store.
    pub is_sparse: bool,
    /// What retention had removed when the reader started.
    pub floor: VersionVector,
    /// Records are missing that compaction does not explain.
    has_hole: bool,
    /// The last event of each writer that a gap has named.
    lost: VersionVector,
    /// The events that must be ordered before the reader is ready: this member's own, and those in doubt.
    awaited: VersionVector,
}

#[derive(Debug)]
struct Held {
    event: LogEvent,
    is_expired: bool,
    /// The event arrived after the reader had caught up, so the reader cannot start after it.
    is_live: bool,
}

/// Each item is paired with the offset after it.
#[derive(Debug)]
pub enum Item {
    Event(LogEvent),
    Gap { count: u64, may_be_lost: bool },
}

impl Numbering {
    pub fn new(resumed: Option<u64>, is_sparse: bool) -> Numbering {
        Numbering {
            sorter: Sorter::default(),
            last: Cut::default(),
            position: resumed.unwrap_or(0),
            unreported: resumed.is_none().then_some(0),
            backlog_until: None,
            expired_until: 0,
            is_ready: false,
            has_begun: false,
            is_sparse,
            floor: VersionVector::default(),
            has_hole: false,
            lost: VersionVector::default(),
            awaited: VersionVector::default(),
        }
    }

    pub fn position(&self) -> u64 {
        self.position
    }

    /// A tail reader gets no gaps from before its tail.
    pub fn skip_expired(&mut self, announced: &Announced) {
        self.position = self.expired_until.min(announced.until);
    }

    /// Adds the store's next event or note. `event` is `None` if the reader does not select it.
    pub fn push(&mut self, known: Known, event: Option<LogEvent>, is_expired: bool) {
        self.sorter.push(known, event.map(|event| Held { event, is_expired, is_live: self.is_ready }));
    }

    pub fn wait_for(&mut self, own: Dot) {
        self.awaited.raise(own);
    }

    pub fn is_waiting(&self, announced: &Announced) -> bool {
        let is_ordered = |dot| announced.events.as_ref().is_some_and(|events| events.covers(dot));
        self.awaited.iter().any(|dot| self.sorter.has_up_to(dot) && !is_ordered(dot))
    }

    pub fn on_missing(&mut self, count: u64, may_be_lost: bool) {
        self.unreported = self.unreported.map(|sum| sum.saturating_add(count));
        self.has_hole |= may_be_lost && count > 0;
    }

    pub fn on_gap(&mut self, last: Dot) {
        self.lost.raise(last);
    }

    pub fn on_cut(&mut self, cut: Cut) -> Vec<(Item, u64)> {
        let mut items = Vec::new();
        if cut.list.is_some() && (cut.number <= self.last.number || cut.start() < self.last.end()) {
            // Either a duplicate, or two groups of voters have each continued the order.
            let count = self.discard(cut.covered.iter());
            let is_news = count > 0 && self.position <= self.last.end();
            return is_news.then_some((Item::Gap { count, may_be_lost: true }, self.position)).into_iter().collect();
        } else if cut.number <= self.last.number {
            return items;
        }
        if !cut.follows(&self.last) {
            self.pass_lost_cuts(cut.start(), &mut items);
        }
        let slots = if cut.list.is_some() { self.sorter.listed(&cut) } else { self.sort(&cut, &mut items) };
        // Retention follows arrival order. A new reader starts after everything that it has removed.
        let is_removed = |slot: &Slot<_>| matches!(slot, Slot::Vacant(_, Some(dot)) if self.floor.covers(*dot));
        let removed = if self.has_begun { 0 } else { slots.iter().rposition(is_removed).unwrap_or(0) };
        let is_within = cut.list.is_none() && cut.start() < self.position;
        let mut position = cut.start();
        self.position = self.position.max(position);
        for (at, slot) in slots.into_iter().enumerate() {
            position += if let Slot::Vacant(count, _) = slot { count } else { 1 };
            match slot {
                _ if position <= self.position => {}
                Slot::Vacant(_, first) => {
                    let is_removed = first.is_some_and(|dot| self.floor.covers(dot));
                    if !is_removed && first.is_some() && self.backlog_until.is_some_and(|end| end <= self.position) {
                        self.unreported = self.unreported.map(|sum| sum.max(position - self.position));
                    }
                    self.pass(position, self.has_hole || is_within || is_removed, &mut items);
                }
                Slot::Filled(None) => self.position = position,
                Slot::Filled(Some(held))
                    if !self.has_begun
                        && (held.is_expired
                            || !held.is_live
                                && (position <= self.expired_until || at < removed && self.unreported == Some(0))) =>
                {
                    self.pass(position, true, &mut items);
                }
                Slot::Filled(Some(held)) => {
                    (self.position, self.has_begun) = (position, true);
                    self.unreported.take_if(|_| !self.is_sparse);
                    items.push((Item::Event(held.event), position));
                }
            }
        }
        self.discard(cut.covered.iter());
        self.last = cut;
        items
    }

    /// Call at the end of the store. Retention may have removed the last announcements.
    pub fn on_end(&mut self, announced: &Announced) -> Vec<(Item, u64)> {
        let mut items = Vec::new();
        self.pass_lost_cuts(announced.until, &mut items);
        // Its announcement will be a duplicate.
        if let Some(cut) = announced.next.as_deref().filter(|cut| cut.number > self.last.number) {
            items.extend(self.on_cut(cut.clone()));
        }
        items
    }

    fn pass_lost_cuts(&mut self, end: u64, items: &mut Vec<(Item, u64)>) {
        if end > self.position {
            // The events of the lost cuts may still be buffered here.
            let held = self.sorter.items().flatten().filter(|held| self.has_hole && !held.is_expired).count();
            let is_new = self.backlog_until.is_some_and(|until| until <= self.position);
            self.on_missing(if is_new { end - self.position } else { held as u64 }, false);
            self.pass(end, true, items);
        }
    }

    fn pass(&mut self, end: u64, may_be_lost: bool, items: &mut Vec<(Item, u64)>) {
        let count = (end - self.position).min(self.unreported.unwrap_or(u64::MAX));
        (self.position, self.unreported) = (end, self.unreported.map(|sum| sum - count));
        items.extend((count > 0).then_some((Item::Gap { count, may_be_lost }, end)));
    }

    /// Drops the events up to `dots`. Returns how many of them the reader had selected.
    fn discard(&mut self, dots: impl Iterator<Item = Dot>) -> u64 {
        let wanted =
            |dot| core::iter::from_fn(|| self.sorter.pop_up_to(dot)).filter(|(_, held)| held.is_some()).count();
        dots.map(wanted).sum::<usize>() as u64
    }

    /// Sorts a cut without a list. If events are missing, the cut is skipped, because the rest would get different
    /// positions than on other members.
    fn sort(&mut self, cut: &Cut, items: &mut Vec<(Item, u64)>) -> Vec<Slot<Option<Held>>> {
        // The cut's sequencer had removed all events of these writers, so they never get a position.
        let seen = self.sorter.covered_by(&cut.covered).flat_map(|known| known.seen.iter().copied());
        let omitted: Vec<Dot> = seen.filter(|dot| cut.covered.get(dot.writer) == 0).collect();
        let present = self.sorter.covered_by(&cut.covered).count() as u64;
        let count = self.discard(omitted.into_iter()) + present.saturating_sub(cut.size);
        if count > 0 && cut.end() > self.position {
            items.push((Item::Gap { count, may_be_lost: true }, self.position));
        }
        let may_cover = |lost: Dot| self.last.covered.get(lost.writer) < lost.seq.min(cut.covered.get(lost.writer));
        let has_gap = self.has_hole || self.lost.iter().chain(self.floor.iter()).any(may_cover);
        if present == cut.size || present < cut.size && !has_gap {
            self.has_hole = false;
            return self.sorter.sorted(cut, self.last.covered.clone());
        }
        let dropped = self.discard(cut.covered.iter());
        self.on_missing(dropped, false);
        if cut.end() > self.position {
            self.pass(cut.end(), true, items);
        }
        self.has_hole = false;
        Vec::new()
    }
}
