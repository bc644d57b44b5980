//! Retention removes the oldest events of a log, by count, size or age.
//!
//! The store drops whole spans, once all their events exceed a limit. A new reader finds the exact boundary in the
//! first remaining span ([`Cutoff`]). A reader that is already open gets whatever is still stored.
//!
//! Events expire in order of arrival, and the newest stays even if it exceeds `keep_bytes`. In total order,
//! `keep_events` keeps the last positions, but an event that arrived more than twice that many events ago can be gone.

use alloc::collections::BTreeSet;
use core::ops::Range;

use serde::{Deserialize, Serialize};

use super::positions::Positions;
use super::record::Record;
use super::store::{Found, Store, Stored};
use super::total_order::CUT_TOPIC;
use bruit_base::time::Duration;
use bruit_data::replication::holdings::Retention;

/// The default size limit of an in-memory log.
pub const MEMORY_BYTES: u64 = 256 << 20;

/// A span or a segment file covers at most 1/`PARTS` of `keep_bytes` or `keep_time`.
pub const PARTS: u64 = 16;

/// A record's size for `keep_bytes`. The minimum bounds the relative overhead of its header on disk.
pub fn weight(bytes: u64) -> u64 {
    bytes.max(64)
}

/// The retention limits. The tightest one applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keep {
    pub events: u64,
    pub bytes: u64,
    pub time: Duration,
    /// The maximum number of events per topic.
    pub of_topic: u64,
    /// The maximum number of events per member name.
    pub of_member: u64,
    /// Retention waits for the consumer groups, and a full log refuses appends.
    pub unacked: bool,
}

impl Keep {
    pub const ALL: Keep = Keep {
        events: u64::MAX,
        bytes: u64::MAX,
        time: Duration::MAX,
        of_topic: u64::MAX,
        of_member: u64::MAX,
        unacked: false,
    };

    pub fn millis(&self) -> u64 {
        self.time.as_millis().try_into().unwrap_or(u64::MAX)
    }

    pub fn published(&self, is_durable: bool) -> Retention {
        Retention::new(is_durable, [self.events, self.bytes, self.millis(), self.of_topic, self.of_member])
    }

    /// Whether a catch-up can bring noticeably more than the limits allow.
    pub fn is_tight(&self) -> bool {
        self.bytes < MEMORY_BYTES || Keep { bytes: u64::MAX, unacked: false, ..*self } != Keep::ALL
    }

    /// Whether the log is compacted, rather than only truncated at its oldest end.
    pub fn removes_single(&self) -> bool {
        self.of_topic < u64::MAX || self.of_member < u64::MAX
    }
}

/// The range of times from which some events' ages count, in Unix milliseconds by this member's clock. A broadcast
/// event ages from its arrival, whatever its writer's clock says. A fetched one ages from its creation, but no later
/// than its arrival.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Times {
    pub oldest: u64,
    pub newest: u64,
}

impl Times {
    pub fn clamp(self, time: u64) -> u64 {
        time.max(self.oldest).min(self.newest)
    }
}

/// What exceeds the retention limits: everything before `span`, and the given amounts within it.
#[derive(Clone, Debug, Default)]
pub struct Cutoff {
    pub span: Range<u64>,
    pub times: Times,
    pub events: u64,
    pub bytes: u64,
    pub older_than: u64,
    /// How many events precede the last one, which stays even if it exceeds `keep_bytes`.
    pub others: u64,
    /// The positions of compacted events that are still in the store. They do not count as events.
    pub superseded: BTreeSet<u64>,
}

impl Cutoff {
    /// Returns the position from which records are within the limits.
    pub fn find(mut self, store: &dyn Store, positions: &Positions) -> Stored<u64> {
        let (mut start, mut next) = (self.span.start, self.span.start);
        if self.events == 0 && self.bytes == 0 && self.older_than <= self.times.oldest {
            return Ok(start);
        }
        store.read(start, &mut |position, found| {
            let Found::Record(bytes) = found else { return !positions.is_compacted && position < self.span.end };
            let hole = core::mem::replace(&mut next, position + 1)..position.min(self.span.end);
            if !hole.is_empty() && !positions.is_compacted {
                for lost in positions.slots(hole) {
                    start = if self.events > 0 { lost.end.min(lost.start.saturating_add(self.events)) } else { start };
                    self.pass_unreadable(lost.end - lost.start);
                }
            }
            if position >= self.span.end {
                return false;
            }
            if let Ok(Record::Event(event) | Record::Withheld(event)) = Record::read(bytes)
                && event.topic != CUT_TOPIC
                && !self.superseded.contains(&position)
            {
                let is_surplus = self.events > 0 || self.bytes > 0 && self.others > 0;
                if !is_surplus && self.older_than <= self.times.clamp(event.created) {
                    return false;
                }
                (start, self.events, self.others) =
                    (position + 1, self.events.saturating_sub(1), self.others.saturating_sub(1));
            }
            self.bytes = self.bytes.saturating_sub(weight(bytes.len() as u64));
            true
        })?;
        Ok(start)
    }

    /// Accounts for unreadable records, whose kinds and sizes are unknown. A reader gets some expired events rather
    /// than skip a retained one.
    pub(super) fn pass_unreadable(&mut self, records: u64) {
        if records > 0 {
            (self.events, self.bytes) = (self.events.saturating_sub(records), 0);
        }
    }
}
