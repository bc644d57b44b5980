//! Merges the records of segments and patches, while another thread changes both.

use std::ops::Range;
use std::sync::atomic::Ordering::SeqCst;

use super::Segments;
use super::segment::Went;
use bruit_log::store::{Found, Stored};

impl Segments {
    /// Looks for patches again after each refill, because the segments may then drop the records that it has replaced.
    pub(super) fn read_current(&self, mut from: u64, f: &mut dyn FnMut(u64, Found<'_>) -> bool) -> Stored<()> {
        loop {
            let (refills, mut goes_on) = (self.refills.load(SeqCst), true);
            let is_current = || self.refills.load(SeqCst) == refills;
            self.read_patched(from, &mut |position, found| {
                if !is_current() {
                    return false;
                }
                (from, goes_on) = (position.saturating_add(1), f(position, found));
                goes_on
            })?;
            if !goes_on || is_current() {
                return Ok(());
            }
        }
    }

    fn read_patched(&self, mut from: u64, f: &mut impl FnMut(u64, Found<'_>) -> bool) -> Stored<()> {
        while let Some(patch) = self.patches.next(from) {
            if !self.read_segments(from..patch.start, f)? {
                return Ok(());
            }
            from = from.max(patch.start);
            // A removal may have shortened the patch in the meantime.
            let Some((end, records)) = self.patches.load(from)? else { continue };
            let mut records = records.range(from..end).peekable();
            let goes_on = self.read_segments(from..end, &mut |position, found| {
                let mut due = std::iter::from_fn(|| records.next_if(|(at, _)| **at < position));
                due.all(|(&at, record)| f(at, Found::Record(record)))
                    && f(
                        position,
                        records.next_if(|(at, _)| **at == position).map_or(found, |(_, record)| Found::Record(record)),
                    )
            })?;
            if !goes_on || !records.all(|(&at, record)| f(at, Found::Record(record))) {
                return Ok(());
            }
            from = end;
        }
        self.read_segments(from..u64::MAX, f).map(drop)
    }

    /// Reads the segments without the patches. Returns false if `f` did.
    fn read_segments(&self, mut range: Range<u64>, f: &mut impl FnMut(u64, Found<'_>) -> bool) -> Stored<bool> {
        let mut goes_on = true;
        while !range.is_empty() {
            let Some((segment, extent, then)) = self.content().part(range.start) else { break };
            let went = segment.read(&*self.files, extent, range.start, &mut |position, found| {
                goes_on = position >= range.end || f(position, found);
                goes_on && position < range.end
            })?;
            match went {
                Went::ToTheEnd => range.start = then,
                Went::Stopped => break,
                Went::Nowhere => {}
            }
        }
        Ok(goes_on)
    }
}
