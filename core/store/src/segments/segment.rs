//! One segment file: reading, repairing and removing its records.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};

use super::blocks;
use super::format::{self, FAR, FILE_HEAD, FileHead, HEAD, Link, Sums};
use super::index::Index;
use super::walk::{Item, Walk};
use bruit_base::storage::files::{File, Files};
use bruit_log::store::{Found, StoreError, Stored};
use bruit_os::lock::Mutex;

pub(super) struct Segment {
    pub number: u64,
    /// How many times the segment has been rewritten without its removed records.
    pub generation: u32,
    pub head: FileHead,
    /// The position after the last record. Unset in the active segment, and if the next file is missing.
    pub end: OnceLock<Link>,
    /// Open while this is the active segment.
    pub file: Mutex<Option<Arc<dyn File>>>,
    /// Built lazily.
    pub index: Mutex<Option<Index>>,
    /// Pending changes to records in holes. Their offsets are known once the later records are written, or the earlier
    /// ones removed.
    waiting: Mutex<BTreeMap<u64, Change>>,
    /// The segment has been replaced, or removed by retention.
    is_gone: AtomicBool,
}

#[derive(Clone)]
enum Change {
    Repaired(Vec<u8>),
    Removed,
}

/// How far a segment can be read at this moment.
#[derive(Clone, Copy)]
pub(super) struct Extent {
    /// The end offset, or `None` for the whole file.
    pub limit: Option<u64>,
    pub end: Option<Link>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Went {
    ToTheEnd,
    Stopped,
    /// The segment is gone. Nothing was read.
    Nowhere,
}

impl Segment {
    pub fn new(number: u64, generation: u32, head: FileHead) -> Segment {
        Segment {
            number,
            generation,
            head,
            end: OnceLock::new(),
            file: Mutex::new(None),
            index: Mutex::new(None),
            waiting: Mutex::default(),
            is_gone: AtomicBool::new(false),
        }
    }

    pub fn name(&self) -> String {
        name(self.number, self.generation)
    }

    /// Marks the segment as gone, so that later reads look it up again.
    pub fn leave(&self) {
        self.is_gone.store(true, SeqCst);
    }

    fn open(&self, files: &dyn Files) -> Stored<Option<Arc<dyn File>>> {
        let open = self.file.lock().clone();
        let opened = match open {
            Some(file) => Ok(Some(file)),
            None => files.open(&self.name()),
        };
        if self.is_gone.load(SeqCst) {
            return Ok(None);
        }
        opened?.map(Some).ok_or_else(|| StoreError(format!("{} is missing", self.name())))
    }

    /// Calls `f` with each item, starting at or slightly before a position.
    fn walk(&self, file: &dyn File, extent: Extent, from: u64, f: &mut dyn FnMut(Item<'_>) -> bool) -> Stored<bool> {
        let Extent { limit, end } = extent;
        let limit = limit.map_or_else(|| file.size(), Ok)?;
        let walk_from = |(next, at)| Walk { file, salt: self.head.salt, at, next, limit, end, zeros: limit };
        if from > self.head.first {
            self.ensure_index(file, extent)?;
            let find = || self.index.lock().as_ref().and_then(|index| index.find(from));
            while let Some(place @ (_, offset)) = find() {
                // The index can predate a hole. Only a walk that starts before the hole can determine its positions.
                let mut is_in_hole = false;
                let is_over = walk_from(place).run(&mut |item| {
                    is_in_hole = matches!(item, Item::Hole { at, .. } if at == offset);
                    !is_in_hole && f(item)
                })?;
                if !is_in_hole {
                    return Ok(is_over);
                }
                self.index.lock().iter_mut().for_each(|index| index.forget(offset));
            }
        }
        walk_from((self.head.first, FILE_HEAD)).run(f)
    }

    fn ensure_index(&self, file: &dyn File, extent: Extent) -> Stored<()> {
        if self.index.lock().is_some() {
            return Ok(());
        }
        let mut made = Index::default();
        self.walk(file, extent, 0, &mut |item| {
            if let Item::Record { at, head, .. } = item {
                made.add(at, head.link.position, head.footprint(), head.is_removed);
            }
            true
        })?;
        self.index.lock().get_or_insert(made);
        Ok(())
    }

    /// Whether a file without the removed records would be at most half as long.
    pub fn is_mostly_removed(&self) -> bool {
        self.index.lock().as_ref().is_some_and(|index| index.removed > index.live)
    }

    /// Calls `f` with the records from a position on, until it returns false.
    pub fn read(
        &self,
        files: &dyn Files,
        extent: Extent,
        from: u64,
        f: &mut dyn FnMut(u64, Found<'_>) -> bool,
    ) -> Stored<Went> {
        let Some(file) = self.open(files)? else { return Ok(Went::Nowhere) };
        let is_over = self.walk(&*file, extent, from, &mut |item| match item {
            Item::Record { head, .. } if head.is_removed || head.link.position < from => true,
            Item::Record { head, data, .. } => f(head.link.position, data.map_or(Found::Damaged, Found::Record)),
            Item::Hole { lost, .. } => lost.into_iter().filter(|&position| position >= from).all(|position| {
                let change = self.waiting.lock().get(&position).cloned();
                match change {
                    None => f(position, Found::Damaged),
                    Some(Change::Repaired(data)) => f(position, Found::Record(&data)),
                    Some(Change::Removed) => true,
                }
            }),
        })?;
        Ok(if is_over { Went::ToTheEnd } else { Went::Stopped })
    }

    /// Rewrites a damaged record. Returns false if `data` does not match its checksum, or cannot be verified. Sets
    /// `failure` if the write fails.
    pub fn repair(
        &self,
        files: &dyn Files,
        extent: Extent,
        position: u64,
        data: &[u8],
        failure: &mut Option<StoreError>,
    ) -> Stored<bool> {
        let Some(file) = self.open(files)? else { return Ok(false) };
        let sum = format::short_sum(crc32fast::hash(data));
        // The write to make; the hole that held the record; the distance to the record that carries its checksum.
        let (mut place, mut hole, mut steps) = (None, None, 0);
        self.walk(&*file, extent, position, &mut |item| match item {
            Item::Record { head, .. } if head.is_mark => true,
            Item::Record { head, .. } if hole.is_some() => {
                steps -= 1;
                if steps == 0 && head.far != sum {
                    hole = None;
                }
                steps > 0
            }
            Item::Record { at, head, data: old } => {
                let is_it = head.link.position == position && old.is_none() && !head.is_removed;
                if is_it && head.len as usize == data.len() && head.data_sum == crc32fast::hash(data) {
                    place = Some((at + HEAD as u64, data.to_vec()));
                }
                head.link.position < position
            }
            Item::Hole { .. } if hole.is_some() => {
                hole = None;
                false
            }
            Item::Hole { at, end, lost, after } => {
                let Some(behind) = lost.iter().rev().position(|&lost| lost == position) else {
                    return lost.last().is_none_or(|&last| last < position);
                };
                if let Some(after) = after.filter(|_| behind < FAR) {
                    let is_known = behind == 0 && after.sum == sum;
                    steps = if is_known { 0 } else { FAR - behind };
                    hole = Some((at, aligned(end), lost, after));
                }
                steps > 0
            }
        })?;
        if let Some(place) = place {
            return write(&*file, &[place], failure).map(|()| true);
        }
        let Some((at, end, lost, after)) = hole.filter(|_| steps == 0) else { return Ok(false) };
        let mut waiting = self.waiting.lock();
        if matches!(waiting.get(&position), Some(Change::Removed)) || format::footprint(data.len()) > end - at {
            return Ok(false);
        }
        waiting.insert(position, Change::Repaired(data.to_vec()));
        let (writes, placed) = self.place(at..end, &lost, after, &waiting);
        drop(waiting);
        if !writes.is_empty() {
            write(&*file, &writes, failure)?;
        }
        self.forget(&placed);
        Ok(true)
    }

    /// Places changed records in a hole, backwards from its end, where their offsets are known.
    fn place(
        &self,
        hole: Range<u64>,
        lost: &[u64],
        mut after: Link,
        waiting: &BTreeMap<u64, Change>,
    ) -> (Vec<(u64, Vec<u8>)>, Vec<u64>) {
        let (mut end, mut writes, mut placed) = (hole.end, Vec::new(), Vec::new());
        for (earlier, &position) in lost.iter().enumerate().rev() {
            let Some(change) = waiting.get(&position) else { break };
            after = after.before(position, &lost[..earlier]);
            let mut buf = Vec::new();
            match change {
                Change::Repaired(data) => {
                    format::push(&mut buf, self.head.salt, after, 0, &mut Sums::default(), data);
                }
                Change::Removed => _ = format::push_removed(&mut buf, self.head.salt, after),
            }
            if buf.len() as u64 > end - hole.start {
                break;
            }
            end -= buf.len() as u64;
            writes.push((end, buf));
            placed.push(position);
        }
        (writes, placed)
    }

    /// Whether this record's change is still only in memory.
    pub fn is_waiting(&self, position: u64) -> bool {
        self.waiting.lock().contains_key(&position)
    }

    /// Drops the pending changes that are now on disk.
    fn forget(&self, placed: &[u64]) {
        let mut waiting = self.waiting.lock();
        placed.iter().for_each(|position| _ = waiting.remove(position));
    }

    /// Removes records. The removal is durable on return, except for records that lie between damaged ones in a hole.
    pub fn remove(
        &self,
        files: &dyn Files,
        extent: Extent,
        positions: &BTreeSet<u64>,
        failure: &mut Option<StoreError>,
    ) -> Stored<()> {
        let Some(file) = self.open(files)? else { return Ok(()) };
        let (Some(&first), Some(&last)) = (positions.first(), positions.last()) else { return Ok(()) };
        self.ensure_index(&*file, extent)?;
        let (mut writes, mut placed, mut footprint) = (Vec::new(), Vec::new(), 0);
        let mut link = if first <= self.head.first { self.head.before } else { Link::START };
        self.walk(&*file, extent, first, &mut |item| {
            match item {
                Item::Record { at, head, .. } => {
                    link = head.next();
                    if !head.is_removed && positions.contains(&head.link.position) {
                        writes.push((at, head.removed(self.head.salt)));
                        footprint += head.footprint();
                    }
                }
                Item::Hole { at, end, lost, after } => {
                    let end = aligned(end);
                    let mut waiting = self.waiting.lock();
                    let removed = lost.iter().filter(|position| positions.contains(position));
                    waiting.extend(removed.map(|&position| (position, Change::Removed)));
                    let is_removed = |position: &&u64| matches!(waiting.get(position), Some(Change::Removed));
                    let count = lost.iter().take_while(is_removed).count();
                    let mut start = at;
                    if count > 0 && end - at >= format::footprint(0) {
                        // If all records of the hole are removed, one header covers it.
                        let footprint = if count == lost.len() { end - at } else { format::footprint(0) };
                        let head = format::removed_head(self.head.salt, link.to(lost[count - 1]), footprint);
                        writes.push((at, head));
                        placed.extend(&lost[..count]);
                        start += footprint;
                    }
                    if let Some(after) = after {
                        let (more, positions) = self.place(start..end, &lost[count..], after, &waiting);
                        writes.extend(more);
                        placed.extend(positions);
                    }
                }
            }
            link.position <= last
        })?;
        if !writes.is_empty() {
            write(&*file, &writes, failure)?;
        }
        self.forget(&placed);
        if let Some(index) = &mut *self.index.lock() {
            index.remove(footprint);
        }
        Ok(())
    }

    /// Writes a new file without the removed records.
    pub fn shrink(&self, files: &dyn Files, extent: Extent) -> Stored<Segment> {
        let file = self.open(files)?.ok_or_else(|| StoreError(format!("{} is gone", self.name())))?;
        let (salt, mut index, mut first) = (self.head.salt, Index::default(), None);
        let mut buf = vec![0; FILE_HEAD as usize];
        // The neighbours of a hole identify its records, so removed neighbours are kept as tombstones.
        let (mut end, mut is_behind_hole, mut removed) = (self.head.before, false, None);
        let (mut copied, mut sums) = (Ok(()), Sums::default());
        self.walk(&*file, extent, 0, &mut |item| {
            match item {
                Item::Record { head, .. } if head.is_mark => {}
                Item::Record { head, .. } if head.is_removed && !is_behind_hole => removed = Some(head.link.position),
                Item::Record { head, data, at: old } => {
                    let link = if is_behind_hole { head.link } else { go_to(head.link.position, end, salt, &mut buf) };
                    let at = buf.len();
                    first.get_or_insert(head.link.position);
                    end = match data {
                        _ if head.is_removed => format::push_removed(&mut buf, salt, link),
                        Some(data) => format::push(&mut buf, salt, link, 0, &mut sums, data),
                        None => {
                            copied = copy(&*file, old, head.footprint(), &mut buf);
                            head.next()
                        }
                    };
                    (removed, is_behind_hole) = (None, false);
                    index.add(at as u64, head.link.position, (buf.len() - at) as u64, head.is_removed);
                }
                Item::Hole { lost, .. } if lost.is_empty() => {}
                Item::Hole { at: old, end: to, .. } => {
                    if let Some(position) = removed.take() {
                        let link = go_to(position, end, salt, &mut buf);
                        format::push_removed(&mut buf, salt, link);
                        first.get_or_insert(position);
                    }
                    first.get_or_insert(self.head.first);
                    copied = copy(&*file, old, to - old, &mut buf);
                    is_behind_hole = true;
                }
            }
            copied.is_ok()
        })?;
        copied?;
        if let Some(end) = if is_behind_hole { extent.end } else { Some(end) } {
            format::push_mark(&mut buf, salt, end);
        }
        let head = FileHead { first: first.unwrap_or(self.head.first), ..self.head };
        buf.splice(..FILE_HEAD as usize, head.bytes());
        let new = Segment::new(self.number, self.generation + 1, head);
        let half_made = format!("{}.new", self.name());
        let made = files.create(&half_made, buf.len() as u64)?;
        made.write_at(0, &buf)?;
        made.sync()?;
        files.rename(&half_made, &new.name())?;
        *new.waiting.lock() = self.waiting.lock().clone();
        *new.index.lock() = Some(index);
        self.end.get().map(|&end| new.end.set(end));
        Ok(new)
    }
}

/// Reconstructs a damaged file header from the first record. `None` if the file has no records.
pub(super) fn find_head(files: &dyn Files, segment: &Segment) -> Stored<Option<FileHead>> {
    let Some(file) = segment.open(files)? else { return Ok(None) };
    let mut found = None;
    segment.walk(&*file, Extent { limit: None, end: None }, 0, &mut |item| match item {
        Item::Record { head, .. } => {
            let (first, before) = (head.link.position, head.link.end_before());
            found = Some(FileHead { first, before, ..segment.head });
            false
        }
        Item::Hole { .. } => true,
    })?;
    Ok(found)
}

pub(super) fn name(number: u64, generation: u32) -> String {
    match generation {
        0 => format!("segment-{number:08}"),
        _ => format!("segment-{number:08}.{generation}"),
    }
}

/// Parses a file name into the segment's number and generation.
pub(super) fn parse_name(text: &str) -> Option<(u64, u32)> {
    let rest = text.strip_prefix("segment-")?;
    let (number, generation) = rest.split_once('.').unwrap_or((rest, "0"));
    let found = (number.parse().ok()?, generation.parse().ok()?);
    (name(found.0, found.1) == text).then_some(found)
}

/// The end of the usable part of a hole. A truncated file can end anywhere, but records are aligned to 8 bytes.
fn aligned(end: u64) -> u64 {
    end / 8 * 8
}

fn write(file: &dyn File, writes: &[(u64, Vec<u8>)], failure: &mut Option<StoreError>) -> Stored<()> {
    let written = writes.iter().try_for_each(|(at, bytes)| blocks::write(file, *at, bytes)).and_then(|()| file.sync());
    if let Err(e) = &written {
        *failure = Some(e.clone());
    }
    written
}

/// The link of the next record after `end`. Writes a mark first if the position jumps.
fn go_to(position: u64, end: Link, salt: u32, buf: &mut Vec<u8>) -> Link {
    if end.is_jump(position) {
        format::push_mark(buf, salt, end);
    }
    end.to(position)
}

fn copy(file: &dyn File, at: u64, len: u64, buf: &mut Vec<u8>) -> Stored<()> {
    let start = buf.len();
    buf.resize(start + len as usize, 0);
    blocks::read(file, at, &mut buf[start..]).map(drop)
}
