//! An on-disk store: segment files in a dedicated directory.
//!
//! Records are appended to the last segment until it is full. Meanwhile the next segment is preallocated and
//! zero-filled, so that an fsync writes only data. Each append costs one write and one fsync.
//!
//! | file | |
//! |---|---|
//! | `blocks` | I/O around unreadable disk blocks |
//! | `format` | the file format |
//! | `walk` | iterates over a file's records and resynchronizes after damage |
//! | `open` | scans the directory |
//! | `appender` | appends records and repairs the tail after a crash |
//! | `index` | a sparse index of a file's records |
//! | `segment` | reads a file and rewrites individual records |
//! | `patches` | records that replace lost ones |
//! | `reading` | merges segments and patches for a reader |
//! | `values`, `backup` | small values by name, and their second copy |
//! | `frozen`, `listing` | read-only access to a store that is in use |
//! | `audit` | verifies such a store |
//! | `copy` | copies it |
//!
//! Opening reads every segment's header and the whole last segment. Older segments are read on demand.

mod appender;
#[doc(hidden)]
pub mod audit;
mod backup;
mod blocks;
#[doc(hidden)]
pub mod copy;
mod format;
#[doc(hidden)]
pub mod frozen;
mod index;
#[doc(hidden)]
pub mod listing;
mod open;
mod patches;
mod preallocation;
mod reading;
mod segment;
mod values;
mod walk;

use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use self::appender::Tail;
use self::format::{FILE_HEAD, FileHead, Link};
use self::patches::Patches;
use self::preallocation::{Preallocation, STEP};
use self::segment::{Extent, Segment};
use self::values::Values;
use crate::directory::Directory;
use bruit_base::storage::files::Files;
use bruit_log::retention::PARTS;
use bruit_log::store::{Found, Store, StoreError, Stored};
use bruit_os::lock::{Mutex, MutexGuard};

/// The default range of segment sizes. Each segment is twice as large as the previous one.
const SIZES: RangeInclusive<u64> = 256 << 10..=16 << 20;

pub struct Segments {
    files: Arc<dyn Files>,
    salt: u32,
    sizes: RangeInclusive<u64>,
    /// Locked by the thread that changes records.
    writing: Mutex<Writing>,
    /// Held only briefly, so that a read never waits for an append's disk I/O.
    content: Mutex<Content>,
    values: Values,
    patches: Patches,
    /// How many times patches have gained records.
    refills: AtomicUsize,
}

struct Writing {
    tail: Option<Tail>,
    /// After a failed write or fsync the disk's contents are unknown, so appends fail until the store is reopened.
    failure: Option<StoreError>,
    next: Option<Preallocation>,
    number: u64,
    /// The intended length of the last segment. It is shorter if an append could not wait.
    len: u64,
}

struct Content {
    segments: Vec<Arc<Segment>>,
    first: Option<u64>,
    /// The position after the last record, and how much of the last segment is used.
    end: Link,
    used: u64,
}

impl Segments {
    /// Opens or creates the store in a directory. Unrelated files in it are left alone.
    ///
    /// Fails without changing anything if this or another process has the store open, or if a later version of bruit
    /// wrote it.
    pub fn open(directory: impl AsRef<Path>) -> Stored<Segments> {
        Segments::open_sized(directory, SIZES)
    }

    /// Like [`Segments::open`], with a custom minimum and maximum segment size in bytes. A store occupies at least one
    /// segment, and usually a second, preallocated one.
    pub fn open_sized(directory: impl AsRef<Path>, sizes: RangeInclusive<u64>) -> Stored<Segments> {
        Segments::open_on(Arc::new(Directory::open(directory.as_ref())?), sizes)
    }

    /// Like [`Segments::open_sized`], on another implementation of `Files`.
    pub fn open_on(files: Arc<dyn Files>, sizes: RangeInclusive<u64>) -> Stored<Segments> {
        let found = open::open(&files)?;
        let mut writing = Writing {
            tail: None,
            failure: None,
            next: None,
            number: found.segments.last().map_or(0, |last| last.number),
            len: 0,
        };
        let mut content = Content { segments: found.segments, first: None, end: Link::START, used: 0 };
        if let Some((tail, len)) = found.tail {
            (content.end, content.used) = (tail.end, tail.at);
            (writing.tail, writing.len) = (Some(tail), len);
        }
        let store = Segments {
            files,
            salt: found.salt,
            sizes,
            writing: Mutex::new(writing),
            content: Mutex::new(content),
            values: found.values,
            patches: found.patches,
            refills: AtomicUsize::new(0),
        };
        // If the end of the store is lost, its events are appended again.
        let end = store.range().end;
        store.patches.rewrite(end..u64::MAX, |records| _ = records.split_off(&end))?;
        store.find_first()?;
        Ok(store)
    }

    /// The segment sizes that keep a log within twice its `keep_bytes` plus 1 MiB. A `keep_bytes` of 0 means no limit.
    #[doc(hidden)]
    pub fn sizes_for(keep_bytes: u64) -> RangeInclusive<u64> {
        let most = (keep_bytes / PARTS).clamp(64 << 10, *SIZES.end());
        if keep_bytes == 0 { SIZES } else { most.min(*SIZES.start())..=most }
    }

    /// The store's directory.
    #[doc(hidden)]
    pub fn files(&self) -> Arc<dyn Files> {
        self.files.clone()
    }

    /// Unlocks the directory, after a write in progress has finished. Afterwards the store can be read, but not
    /// changed.
    #[doc(hidden)]
    pub fn close(&self) {
        let mut writing = self.writing.lock();
        drop(writing.next.take().map(|next| next.finish(0)));
        let has_failed = writing.failure.is_some();
        if let Some(mut tail) = writing.tail.take().filter(|_| !has_failed) {
            // Without the mark the next opening takes a little longer.
            let _ = tail.close();
        }
        // Windows cannot move a directory that has open files. Later reads open theirs briefly.
        self.values.close();
        self.content().segments.iter().for_each(|segment| *segment.file.lock() = None);
        self.files.close();
    }

    fn content(&self) -> MutexGuard<'_, Content> {
        self.content.lock()
    }

    /// Finds the first record again after a removal.
    fn find_first(&self) -> Stored<()> {
        let (mut first, known) = (None, self.content().first);
        self.read(known.unwrap_or(0), &mut |position, _| {
            first = Some(position);
            false
        })?;
        self.content().first = first;
        Ok(())
    }

    /// Starts a new segment, with space for `footprint` bytes of records. On error, no record has changed.
    fn turn_over(&self, writing: &mut Writing, at: u64, footprint: u64) -> Stored<()> {
        let needed = FILE_HEAD + footprint + appender::MARKS;
        let number = writing.number + 1;
        // Always wait: the background thread must not write to a file whose name is being reused.
        let (intended, prepared) = writing.next.take().map(|next| (next.len, next.finish(needed))).unzip();
        let (len, file) = match prepared.flatten().filter(|(len, _)| *len >= needed) {
            Some(prepared) => prepared,
            None => {
                let len = self.next_len(writing).min(STEP).max(needed.next_multiple_of(4096));
                (len, self.files.create(&segment::name(number, 0), len)?)
            }
        };
        let intended = intended.unwrap_or(self.next_len(writing)).max(len);
        writing.tail.iter().try_for_each(Tail::release_space).inspect_err(|e| writing.failure = Some(e.clone()))?;
        let mut content = self.content();
        let head = FileHead { salt: self.salt, first: at, before: content.end };
        if let Some(full) = content.segments.last() {
            let _ = full.end.set(content.end);
            *full.file.lock() = None;
        }
        let segment = Segment::new(number, 0, head);
        (*segment.file.lock(), *segment.index.lock()) = (Some(file.clone()), Some(index::Index::default()));
        content.segments.push(Arc::new(segment));
        content.used = 0;
        (writing.number, writing.len) = (number, intended);
        writing.tail = Some(Tail::new(file, len, head));
        Ok(())
    }

    /// Starts an empty segment, so that the last one can be removed before it is full.
    fn roll(&self, writing: &mut Writing) -> Stored<()> {
        let end = self.content().end.position;
        writing.len = self.content().used / 2;
        self.turn_over(writing, end, 0)?;
        let tail = writing.tail.as_mut().expect("it was just made");
        tail.append(end, &[]).and_then(|_| tail.close()).inspect_err(|e| writing.failure = Some(e.clone()))?;
        self.content().used = tail.at;
        Ok(())
    }

    fn next_len(&self, writing: &Writing) -> u64 {
        (writing.len * 2).clamp(*self.sizes.start(), *self.sizes.end()).next_multiple_of(4096)
    }

    /// Removes the segments that end before a position.
    fn remove_segments(&self, before: u64) -> Stored<()> {
        let mut content = self.content();
        let is_needed = |pair: &[Arc<Segment>]| {
            let end = pair[0].end.get().map_or(pair[1].head.first, |end| end.position);
            end > before
        };
        let count = content.segments.windows(2).take_while(|pair| !is_needed(pair)).count();
        let gone: Vec<Arc<Segment>> = content.segments.drain(..count).collect();
        drop(content);
        for segment in gone {
            segment.leave();
            self.files.remove(&segment.name())?;
        }
        self.patches.cut(before)
    }

    fn remove_from_segments(&self, mut positions: BTreeSet<u64>, writing: &mut Writing) -> Stored<()> {
        while let Some(&first) = positions.first() {
            let part = self.content().part(first);
            let Some((segment, extent, then)) = part else { break };
            let later = positions.split_off(&then);
            segment.remove(&*self.files, extent, &positions, &mut writing.failure)?;
            if extent.limit.is_none() && segment.is_mostly_removed() {
                self.shrink(&segment, extent)?;
            }
            positions = later;
        }
        Ok(())
    }

    /// Reclaims the space of a segment's removed records.
    fn shrink(&self, segment: &Arc<Segment>, extent: Extent) -> Stored<()> {
        let new = Arc::new(segment.shrink(&*self.files, extent)?);
        for old in self.content().segments.iter_mut().filter(|old| Arc::ptr_eq(old, segment)) {
            *old = new.clone();
        }
        segment.leave();
        self.files.remove(&segment.name())
    }
}

impl Writing {
    fn check(&self) -> Stored<()> {
        let Some(failure) = &self.failure else { return Ok(()) };
        Err(StoreError(format!("an earlier write has failed ({failure}); appends fail until you reopen the store")))
    }
}

impl Content {
    /// The segment in which a read from this position starts, its readable extent, and the next segment's first
    /// position.
    fn part(&self, from: u64) -> Option<(Arc<Segment>, Extent, u64)> {
        if from >= self.end.position {
            return None;
        }
        let mut at = self.segments.partition_point(|segment| segment.head.first <= from).saturating_sub(1);
        if self.segments.get(at)?.end.get().is_some_and(|end| end.position <= from) {
            at += 1;
        }
        let segment = self.segments.get(at)?.clone();
        Some(match self.segments.get(at + 1) {
            Some(next) => {
                let extent = Extent { limit: None, end: segment.end.get().copied() };
                (segment, extent, next.head.first)
            }
            None => (segment, Extent { limit: Some(self.used), end: Some(self.end) }, self.end.position),
        })
    }
}

impl Store for Segments {
    fn range(&self) -> Range<u64> {
        let content = self.content();
        content.first.unwrap_or(content.end.position)..content.end.position
    }

    fn append(&self, at: u64, records: &[&[u8]]) -> Stored<()> {
        if records.is_empty() {
            return Ok(());
        }
        let mut writing = self.writing.lock();
        writing.check()?;
        let end = self.content().end.position;
        if at.checked_add(records.len() as u64).is_none() {
            return Err(StoreError(format!(
                "{} records starting at position {at} exceed the range of positions",
                records.len()
            )));
        }
        if at < end {
            return Err(StoreError(format!("position {at} is taken: the next free one is {end}")));
        }
        let footprint = records.iter().map(|record| format::footprint(record.len())).sum::<u64>();
        if footprint > u64::from(u32::MAX) {
            return Err(StoreError(format!("an append of {footprint} bytes is too large: expected at most 4 GiB")));
        }
        if writing.tail.as_ref().is_none_or(|tail| !tail.fits(footprint)) {
            self.turn_over(&mut writing, at, footprint)?;
        }
        let tail = writing.tail.as_mut().expect("there is one, or a new one was made");
        let mut place = match tail.append(at, records) {
            Ok(place) => place,
            Err(e) => {
                writing.failure = Some(e.clone());
                return Err(e);
            }
        };
        let (end, used, left) = (tail.end, tail.at, tail.left());
        let mut content = self.content();
        if let Some(segment) = content.segments.last() {
            let mut index = segment.index.lock();
            let index = index.get_or_insert_default();
            for (position, record) in (at..).zip(records) {
                index.add(place, position, format::footprint(record.len()), false);
                place += format::footprint(record.len());
            }
        }
        (content.end, content.used) = (end, used);
        content.first.get_or_insert(at);
        drop(content);
        if writing.next.is_none() && left < writing.len / 2 {
            let name = segment::name(writing.number + 1, 0);
            writing.next = Some(Preallocation::start(&self.files, name, self.next_len(&writing)));
        }
        Ok(())
    }

    fn is_intact(&self) -> bool {
        self.writing.lock().failure.is_none() && self.values.is_intact()
    }

    fn read(&self, from: u64, f: &mut dyn FnMut(u64, Found<'_>) -> bool) -> Stored<()> {
        self.read_current(from, f)
    }

    fn last_segment_start(&self) -> Option<u64> {
        self.content().segments.last().map(|last| last.head.first)
    }

    fn can_refill(&self) -> bool {
        true
    }

    fn refill(&self, records: Vec<(u64, Vec<u8>)>) -> Stored<()> {
        let (_writing, Some(&(first, _)), Some(&(last, _))) = (self.writing.lock(), records.first(), records.last())
        else {
            return Ok(());
        };
        self.patches.rewrite(first..last + 1, |patch| {
            // Incremented under the patches' lock, so that a restarted read waits for the new files.
            self.refills.fetch_add(1, SeqCst);
            patch.extend(records);
        })?;
        let mut content = self.content();
        content.first = Some(content.first.map_or(first, |known| known.min(first)));
        Ok(())
    }

    fn clear_damage(&self, positions: &[u64]) -> Stored<()> {
        let mut writing = self.writing.lock();
        self.remove_from_segments(positions.iter().copied().collect(), &mut writing)?;
        self.find_first()
    }

    fn mend(&self, position: u64, record: &[u8]) -> Stored<bool> {
        let mut writing = self.writing.lock();
        let part = self.content().part(position);
        let Some((segment, extent, _)) = part else { return Ok(false) };
        let is_mended = segment.repair(&*self.files, extent, position, record, &mut writing.failure)?;
        drop(writing);
        if is_mended && segment.is_waiting(position) {
            // Its offset stays unknown unless all records after it are repaired too.
            self.refill(vec![(position, record.to_vec())])?;
        }
        Ok(is_mended)
    }

    fn cut(&self, before: u64) -> Stored<()> {
        let mut writing = self.writing.lock();
        if self.content().used == 0 {
            // The first write to the last segment may have failed. Then only the previous segment records where the
            // store ends.
            writing.check()?;
        }
        self.values.back_up();
        self.remove_segments(before)?;
        self.find_first()?;
        let range = self.range();
        let is_in_last = range.start < before.min(range.end) && self.content().segments.len() == 1;
        if is_in_last && writing.failure.is_none() {
            self.roll(&mut writing)?;
            self.remove_segments(before)?;
            self.find_first()?;
        }
        Ok(())
    }

    fn remove(&self, positions: &[u64]) -> Stored<()> {
        let mut writing = self.writing.lock();
        self.values.back_up();
        let positions: BTreeSet<u64> = positions.iter().copied().collect();
        let patches = std::iter::successors(self.patches.next(0), |patch| self.patches.next(patch.end));
        let patches = Vec::from_iter(patches.filter(|patch| positions.range(patch.clone()).next().is_some()));
        // A segment cannot store a removal between two damaged records, so it drops all that these patches override.
        let mut obsolete = positions.clone();
        for patch in &patches {
            obsolete.extend(self.patches.load(patch.start)?.iter().flat_map(|(_, records)| records.keys()));
        }
        // Remove from the segments first; otherwise a reader would see the damage that a patch has covered.
        self.remove_from_segments(obsolete, &mut writing)?;
        for patch in patches {
            self.patches.rewrite(patch, |records| records.retain(|position, _| !positions.contains(position)))?;
        }
        self.find_first()?;
        let first = self.range().start;
        self.remove_segments(first)
    }

    fn set(&self, name: &str, value: &[u8]) -> Stored<()> {
        self.values.set(&[(name, value)])
    }

    fn set_all(&self, values: &[(&str, &[u8])]) -> Stored<()> {
        self.values.set(values)
    }

    fn get(&self, name: &str) -> Stored<Option<Vec<u8>>> {
        self.values.get(name)
    }

    fn salvage_values(&self, prefix: &str) -> Stored<bool> {
        self.values.salvage(prefix)
    }
}

impl Drop for Segments {
    fn drop(&mut self) {
        self.close();
    }
}
