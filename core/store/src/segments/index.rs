//! A sparse index from positions to file offsets. A read starts at the nearest entry.

/// The minimum distance between two entries, in bytes.
const STEP: u64 = 32 << 10;

#[derive(Clone, Debug, Default)]
pub(super) struct Index {
    /// Positions and their file offsets, in ascending order.
    places: Vec<(u64, u64)>,
    pub live: u64,
    pub removed: u64,
}

impl Index {
    pub fn add(&mut self, at: u64, position: u64, footprint: u64, is_removed: bool) {
        if self.places.last().is_none_or(|&(_, last)| at - last >= STEP) {
            self.places.push((position, at));
        }
        *(if is_removed { &mut self.removed } else { &mut self.live }) += footprint;
    }

    /// The last entry at or before a position.
    pub fn find(&self, position: u64) -> Option<(u64, u64)> {
        let after = self.places.partition_point(|&(known, _)| known <= position);
        after.checked_sub(1).map(|last| self.places[last])
    }

    /// Drops the entry for an offset at which no record begins any longer.
    pub fn forget(&mut self, offset: u64) {
        self.places.retain(|&(_, at)| at != offset);
    }

    /// Accounts for removed records.
    pub fn remove(&mut self, footprint: u64) {
        self.live = self.live.saturating_sub(footprint);
        self.removed += footprint;
    }
}
