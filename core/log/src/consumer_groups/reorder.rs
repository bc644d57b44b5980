//! Puts an ordered group's events into the order in which they were written.
//!
//! A replica stores events in causal order, but an append that precedes its member's catch-up names no predecessors. A
//! replica can therefore store it before events that were confirmed long ago. The coordinator passes a
//! [barrier](super::barrier), so that it has those events, and sorts what it has not handed out by hybrid logical
//! timestamp. An event never overtakes a predecessor that it names.
//!
//! An event leaves this buffer once the scan has reached the barrier's horizon, or the index shows that nothing older
//! is unread. A coordinator that has caught up with known writers buffers nothing.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::Cx;
use super::backlog::Backlog;
use super::barrier::Barrier;
use super::confirmation::majority;
use super::election::SILENCE;
use super::link::Links;
use super::progress::Ledger;
use crate::mutants::Mutant;
use crate::record::{Event, Record, stamp_of};
use crate::replica::Log;
use bruit_base::time::Instant;
use bruit_data::replication::version_vector::Dot;

/// When the buffer is full, its earliest event leaves.
const EVENTS_MAX: usize = 65_536;
const BYTES_MAX: usize = 32 << 20;

/// A replica that is in touch with a majority gets a confirmed event within this many milliseconds. One that seems
/// later comes from a wrong clock. Not derived: it exceeds the time to declare a member dead.
const LATE_MAX: u64 = 30_000;

/// What this opening has seen of how events arrived. It tells late events from wrong clocks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Arrivals {
    /// The events from this position on have arrived while the replica was in touch.
    pub live_from: u64,
    seen_at: Instant,
    /// The replica was out of touch, and may get late events until then.
    lags_until: Instant,
    /// The catch-up has shown that this member's clock is behind. Its own events up to this sequence number follow this
    /// stamp.
    correction: (u64, u64),
}

#[derive(Debug, Default)]
pub struct Reorder {
    pub barrier: Barrier,
    /// By stamp and arrival.
    events: BTreeMap<(u64, u64), Buffered>,
    stamps: BTreeMap<Dot, u64>,
    bytes: usize,
    arrived: u64,
    latest: u64,
    /// A position, and a stamp that no event from there on precedes.
    watermark: Option<(u64, u64)>,
}

#[derive(Debug)]
struct Buffered {
    dot: Dot,
    /// It is stored before this position.
    end: u64,
    record: Vec<u8>,
}

impl Arrivals {
    pub fn after(end: u64) -> Arrivals {
        Arrivals { live_from: end, ..Arrivals::default() }
    }

    /// The first catch-up has brought an event from the future. `stamp` is above its stamp.
    pub fn on_slow_clock(&mut self, last_own: u64, stamp: u64) {
        self.correction = (last_own, stamp);
    }
}

impl Log {
    /// Call it after each stored batch, and at each checkpoint.
    pub(crate) fn review_arrivals(&mut self, now: Instant, is_in_touch: bool) {
        let (end, arrivals) = (self.positions.end(), &mut self.groups.arrivals);
        let was_suspended = now.since(core::mem::replace(&mut arrivals.seen_at, now)) > SILENCE;
        if !is_in_touch || was_suspended || now < arrivals.lags_until && self.repair.is_fetching() {
            arrivals.lags_until = now + SILENCE;
        }
        if now < arrivals.lags_until {
            arrivals.live_from = end;
        }
    }

    pub(crate) fn is_in_touch(&self) -> bool {
        self.is_complete() && self.peers.live().count() >= majority(self)
    }
}

impl Reorder {
    /// Like [`Backlog::next`], which it reads ahead.
    pub fn next(
        &mut self,
        cx: &mut Cx<'_>,
        links: &Links,
        backlog: &mut Backlog,
        ledger: &mut Ledger,
    ) -> Option<Vec<u8>> {
        loop {
            if let Some(record) = self.pop(cx, backlog.consumed) {
                return Some(record);
            }
            if self.is_full() {
                return None;
            }
            let Some(record) = backlog.next(cx, links, ledger) else { return self.pop(cx, backlog.consumed) };
            let is_settled = self.barrier.horizon <= backlog.consumed && backlog.position <= self.barrier.cleared;
            let is_off = cx.log.rules.lack(Mutant::OrdersByArrival) || cx.log.rules.lack(Mutant::SeeksNoPredecessors);
            if self.events.is_empty() && (is_settled || is_off) {
                return Some(record);
            }
            let Ok(Record::Event(event) | Record::Withheld(event)) = Record::read(&record) else { return Some(record) };
            let (dot, stamp) = (event.dot, self.stamp(cx, &event, backlog.consumed));
            (self.arrived, self.bytes, self.latest) =
                (self.arrived + 1, self.bytes + record.len(), self.latest.max(stamp));
            self.stamps.insert(dot, stamp);
            self.events.insert((stamp, self.arrived), Buffered { dot, end: backlog.position, record });
        }
    }

    /// Advances the barrier.
    pub fn step(&mut self, cx: &mut Cx<'_>, links: &Links) {
        let horizon = self.barrier.horizon;
        self.barrier.step(cx, links);
        self.watermark.take_if(|_| horizon != self.barrier.horizon);
    }

    fn is_full(&self) -> bool {
        self.events.len() >= EVENTS_MAX || self.bytes >= BYTES_MAX
    }

    /// The event's place in the order. It is stored at `position` or later.
    fn stamp(&self, cx: &Cx<'_>, event: &Event<'_>, position: u64) -> u64 {
        let (Arrivals { live_from, correction: (last, least), .. }, stamp) = (cx.arrivals, event.stamp());
        let stamp = if event.dot.writer == cx.log.writer() && event.dot.seq <= last {
            stamp.max(least)
        } else if position >= live_from && stamp.saturating_add(stamp_of(LATE_MAX)) < self.latest {
            self.latest
        } else {
            stamp
        };
        let buffered =
            |dot: &Dot| self.stamps.range(Dot { seq: 0, ..*dot }..=*dot).next_back().map(|(_, &stamp)| stamp);
        event.seen.iter().chain([&event.dot]).filter_map(buffered).fold(stamp, u64::max)
    }

    /// `consumed`: the buffer has had every event before this position.
    fn pop(&mut self, cx: &Cx<'_>, consumed: u64) -> Option<Vec<u8>> {
        let (&(stamp, _), first) = self.events.first_key_value()?;
        if first.end > self.barrier.cleared {
            return None;
        }
        if consumed < self.barrier.horizon && !self.is_full() {
            self.watermark.take_if(|(position, _)| *position != consumed);
            let oldest = || stamp_of(cx.log.index.oldest_from(consumed).saturating_sub(LATE_MAX));
            if stamp >= self.watermark.get_or_insert_with(|| (consumed, oldest())).1 {
                return None;
            }
        }
        let (_, Buffered { dot, record, .. }) = self.events.pop_first()?;
        self.stamps.remove(&dot);
        self.bytes -= record.len();
        Some(record)
    }
}
