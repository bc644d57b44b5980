//! Remembers, in bounded memory, which runs may have had a session evicted. Their old packets must not be accepted as
//! new.
//!
//! A table indexed by hash covers all time, but fills up under churn. So recent evictions are also listed exactly,
//! which clears a run that has just started.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::id::RunId;

/// The size of the table: 32 KiB.
const BUCKETS: usize = 4096;

/// A young run is at most two periods old when it answers, and its answer is valid for two more. The rest is a margin.
const RECENT_PERIODS: u32 = 6;

/// Enough for 200 new runs a second: 256 KiB.
const RECENT_MAX: usize = 16_384;

#[derive(Default)]
pub(super) struct Evictions {
    /// Empty until the first eviction.
    buckets: Vec<Dropped>,
    recent: VecDeque<(u32, RunId)>,
    /// `recent` is incomplete before this period.
    complete_from: u32,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Dropped {
    /// The period of the last eviction, or 0.
    pub period: u32,
    pub count: u32,
}

impl Evictions {
    pub fn add(&mut self, period: u32, run: RunId, hash: u64) {
        self.buckets.resize(BUCKETS, Dropped::default());
        let bucket = &mut self.buckets[hash as usize % BUCKETS];
        *bucket = Dropped { period, count: bucket.count.wrapping_add(1) };
        while let Some(&(at, _)) = self.recent.front()
            && (at + RECENT_PERIODS < period || self.recent.len() == RECENT_MAX)
        {
            self.recent.pop_front();
            self.complete_from = at + RECENT_PERIODS + 1;
        }
        self.recent.push_back((period, run));
    }

    /// The evictions of all runs that share this hash's bucket.
    pub fn of(&self, hash: u64) -> Dropped {
        self.buckets.get(hash as usize % BUCKETS).copied().unwrap_or_default()
    }

    pub fn may_be_recent(&self, period: u32, run: RunId) -> bool {
        period < self.complete_from || self.recent.iter().any(|&(_, evicted)| evicted == run)
    }
}
