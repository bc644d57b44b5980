//! Checkpoints, and the removal of expired and compacted records.

use alloc::vec::Vec;

use super::{Log, Outcome};
use crate::loss_detection::{Census, RepairNotes, Uncounted};
use crate::pages::Job;
use crate::positions::POSITIONS;
use crate::recovery::{self, Mark};
use crate::retention::{Keep, MEMORY_BYTES};
use crate::total_order::ORDER;
use bruit_base::sorted::sort;
use bruit_base::time::Now;
use bruit_data::replication::version_vector::VersionVector;

impl Log {
    /// Whether the log has grown by a span since the last call and exceeds its limits by an eighth. If so, retention
    /// must run immediately.
    pub fn has_too_many(&mut self) -> bool {
        let (end, keep) = (self.index.end().unwrap_or(0), &self.settings.keep);
        let has_grown = end > self.looked_at;
        self.looked_at = self.looked_at.max(end);
        has_grown && (self.index.events() / 9 * 8 > keep.events || self.size().1 / 9 * 8 > keep.bytes)
    }

    /// Takes a checkpoint, and applies retention and compaction.
    pub fn tidy(&mut self, now: Now, out: &mut Outcome) {
        self.spare = None;
        self.serving.expire(now.mono);
        if self.is_client() {
            return;
        }
        if !self.repair.is_fetching() {
            // Either the writer is gone, or anti-entropy will fetch the whole batch.
            let limit = self.settings.compare_every * 2;
            let expired = self.unfinished.expire(now.mono, |since| since + limit <= now.mono);
            expired.into_iter().for_each(|before| self.taken.set(before));
        }
        let loss = self.loss.as_ref().filter(|_| self.is_restoring());
        let surplus = self.last_ones.surplus(loss.map_or(0, |loss| loss.position));
        surplus.iter().for_each(|gone| self.index.remove(gone.position, gone.bytes));
        let recent = self.index.recent();
        self.wall = now.wall;
        self.index.close_if_old(&self.settings.keep, now.wall);
        self.index.expire_by_uptime(&self.settings.keep, now.mono);
        // The sequencer needs the events to order them causally.
        let is_ordering = self.order.has_unordered() && self.order_stall.is_none();
        let until = is_ordering.then(|| self.index.first_unknown(self.order.ordered(), 0)).flatten();
        let until = [until, self.first_awaited(), self.first_unacked()].into_iter().flatten().min();
        let before = self.expired_before(until.unwrap_or(u64::MAX));
        let cut = self.index.has_span_before(before).then(|| {
            self.positions.cut(before);
            self.last_ones.cut(before);
            self.loss.take_if(|loss| loss.position <= before);
            Job::Cut { before, index: self.index.cut(before) }
        });
        if cut.is_some() {
            self.peers.acks.holes.expired = self.floor().clone();
        }
        // Checkpoint before the cut, so that the store knows the positions of all records that it removes.
        self.checkpoint_and_remove(&recent, surplus.iter().map(|gone| gone.position).collect(), out);
        out.jobs.extend(cut.or_else(|| self.index.untold().map(Job::KeepIndex)));
        self.verify_next(out);
        self.measure_groups(out);
        self.review_arrivals(now.mono, self.is_in_touch());
    }

    /// The position from which a pending wait still needs own events. They are retained unless the log exceeds
    /// `keep_bytes` by [`MEMORY_BYTES`].
    fn first_awaited(&self) -> Option<u64> {
        let has_room = self.size().1 < self.settings.keep.bytes.saturating_add(MEMORY_BYTES);
        let settled = self.peers.acks.without_awaited(&self.stored).filter(|_| has_room)?;
        self.index.first_unknown(&settled, 0)
    }

    /// The position before which the store may remove records.
    ///
    /// `keep_events` retains the last events in total order, some of which may have arrived before expired ones. Their
    /// span is retained unless it exceeds another limit, or twice this one, because the index knows only the end of its
    /// last cut.
    fn expired_before(&self, until: u64) -> u64 {
        let keep = self.settings.keep;
        let last =
            self.order.last_position(self.known()).filter(|&last| self.settings.is_ordered && last > keep.events);
        let Some(needed) = last.and_then(|last| self.index.first_ordered_after(last - keep.events)) else {
            return self.cutoff(&keep, until).span.start;
        };
        let wider = Keep { events: keep.events.saturating_mul(2), ..keep };
        self.cutoff(&keep, until.min(needed)).span.start.max(self.cutoff(&wider, until).span.start)
    }

    /// Records the commit position in the store, if it has changed. Only one checkpoint may be in flight: run its job
    /// before the next call.
    pub fn checkpoint(&mut self, out: &mut Outcome) {
        self.checkpoint_and_remove(&self.index.recent(), Vec::new(), out);
    }

    fn checkpoint_and_remove(&mut self, recent: &VersionVector, surplus: Vec<u64>, out: &mut Outcome) {
        let (end, is_changed) = (self.positions.end(), core::mem::take(&mut self.positions.is_changed));
        let is_reordered = core::mem::take(&mut self.order.is_changed);
        if core::mem::replace(&mut self.checkpoint, end) == end && !is_changed && !is_reordered && surplus.is_empty() {
            return;
        }
        self.are_positions_unsaved |= is_changed;
        self.is_order_unsaved |= is_reordered;
        let positions = self.are_positions_unsaved.then(|| (POSITIONS, recovery::encode(&self.positions)));
        let values =
            positions.into_iter().chain(self.is_order_unsaved.then(|| (ORDER, self.order.summary()))).collect();
        let census = Census::new(&self.index, &self.positions, self.loss.clone(), self.joined_at());
        self.unremoved.extend(surplus);
        sort(&mut self.unremoved);
        let checkpoint = recovery::encode(&(
            Mark::new(end, recent),
            census,
            Uncounted::new(&self.unremoved),
            (self.index.unsaved_times(), self.own.stamp),
            RepairNotes { is_repaired: self.scrub.is_repaired, removals: self.last_ones.removals.pack() },
        ));
        out.jobs.push(Job::Checkpoint { values, checkpoint, surplus: self.unremoved.clone() });
    }
}
