//! Checks every checksum of a store, one file at a time, without locking or changing it. The store may be in use.
//!
//! As in crash recovery, a torn last append is not damage. Neither are lost records that a patch replaces.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::appender::Tail;
use super::format::{FILE_HEAD, FileHead, Opened, VERSION};
use super::frozen::{Frozen, View};
use super::listing::Listing;
use super::patches::{self, Patches};
use super::walk::{Item, Walk};
use super::{SIZES, Segments, blocks, segment, values};
use bruit_log::store::Stored;

/// What is wrong with a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Defect {
    Header,
    Records,
    Truncated,
    Line(usize),
    Missing,
    LaterFormat(u32),
    Unreadable(String),
}

pub struct Audit<'a> {
    pub format: Option<u32>,
    /// Each defect with the name of its file.
    pub defects: Vec<(String, Defect)>,
    path: &'a Path,
    listing: Listing,
    values: Option<Arc<Frozen>>,
    salt: u32,
    patches: Patches,
    /// The number and header of the oldest segment.
    oldest: Option<(u64, Option<FileHead>)>,
    /// The position of the last damaged record in each segment that has one.
    damaged: Vec<(String, u64)>,
}

/// A segment that has been checked.
struct Checked {
    number: u64,
    name: String,
    /// The position after its last readable record.
    end: u64,
    /// Compaction has rewritten it, so it may end before the next one begins.
    is_shrunk: bool,
}

impl<'a> Audit<'a> {
    pub fn open(path: &'a Path) -> Stored<Audit<'a>> {
        // Open the values first, so that the segments contain everything that their checkpoint covers.
        let values = Frozen::open(&path.join(values::NAME))?.map(Arc::new);
        let listing = Listing::read(path)?;
        let segments = listing.segments.values().filter_map(|name| listing.open(path, name).ok()?);
        let found = values.clone().into_iter().chain(segments).find_map(|file| match read_head(&file).ok()? {
            Opened::Head(head) => Some((VERSION, head.salt)),
            Opened::Later(format) => Some((format, 0)),
            Opened::Damaged => None,
        });
        let (format, salt) = (found.map(|(format, _)| format), found.map_or(0, |(_, salt)| salt));
        let view = View { path: path.into(), pinned: [].into(), others: Vec::new() };
        let patches = Patches::open(Arc::new(view), salt, &listing.names);
        Ok(Audit {
            format,
            defects: Vec::new(),
            path,
            listing,
            values,
            salt,
            patches,
            oldest: None,
            damaged: Vec::new(),
        })
    }

    /// A store with the values and the last segments, as an opening would recover them.
    pub fn recovered_tail(&self) -> Stored<Segments> {
        self.recover(Vec::new())
    }

    /// Like `recovered_tail`, but with all records. Reads can fail or miss records if the owner removes some
    /// concurrently.
    pub fn recovered(&self) -> Stored<Segments> {
        let sealed = self.listing.segments.values().filter(|&name| !self.listing.tail.contains_key(name));
        let patches = self.listing.names.iter().filter(|name| patches::parse_name(name).is_some());
        self.recover(sealed.chain(patches).cloned().collect())
    }

    fn recover(&self, others: Vec<String>) -> Stored<Segments> {
        let mut pinned = self.listing.tail.clone();
        pinned.extend(self.values.clone().map(|file| (values::NAME.into(), file)));
        Segments::open_on(Arc::new(View { path: self.path.into(), pinned, others }), SIZES)
    }

    /// Whether the values and the file names are unchanged since the audit was opened.
    pub fn is_unchanged(&self) -> Stored<bool> {
        let state = |audit: &Audit<'_>| audit.values.as_ref().map(|file| (file.written, file.metadata.modified().ok()));
        Audit::open(self.path).map(|now| state(&now) == state(self) && now.listing.names == self.listing.names)
    }

    /// Checks all files, and calls `each` with every intact record.
    pub fn run(&mut self, each: &mut dyn FnMut(&[u8])) {
        self.check(values::NAME, Audit::check_values);
        let mut previous = None;
        for (number, name) in self.listing.segments.clone() {
            previous = self.check(&name, |audit| audit.check_segment(number, previous.take(), each)).flatten();
        }
        for name in self.listing.names.clone() {
            if let Some((start, end)) = patches::parse_name(&name) {
                self.check(&name, |audit| audit.check_patch(&name, start..end, each));
            }
        }
    }

    /// After [`Audit::run`]: the log retains its records from `start` on, or all that it ever had.
    pub fn expect_start(&mut self, start: Option<u64>) {
        let Some((number @ 2.., Some(FileHead { before, .. }))) = self.oldest else { return };
        if !self.is_patched(start.unwrap_or(before.position.saturating_sub(1))..before.position) {
            self.report(&segment::name(number - 1, 0), Defect::Missing);
        }
    }

    /// After [`Audit::run`]: the records before `start` have expired, so nothing reads or repairs them.
    pub fn ignore_damage_before(&mut self, start: u64) {
        for (name, _) in self.damaged.iter().filter(|(_, last)| *last < start) {
            self.defects.retain(|(file, defect)| (file, defect) != (name, &Defect::Records));
        }
    }

    /// After [`Audit::run`]: a repair replaces records, but not the headers and files that were lost with them. Drops
    /// those defects if `is_repaired` confirms that nothing else is missing.
    pub fn ignore_repaired(&mut self, is_repaired: impl FnOnce() -> bool) {
        let is_trace = |(file, defect): &(String, Defect)| {
            file != values::NAME && matches!(defect, Defect::Header | Defect::Missing | Defect::Truncated)
        };
        if self.defects.iter().any(is_trace) && is_repaired() {
            self.defects.retain(|defect| !is_trace(defect));
        }
    }

    /// Reports that the log has committed records beyond the end of the store.
    pub fn report_lost_tail(&mut self) {
        match self.listing.segments.last_key_value() {
            Some((number, name)) => {
                self.report(&format!("{name} or {}", segment::name(number + 1, 0)), Defect::Truncated)
            }
            None => self.report("segment-*", Defect::Missing),
        }
    }

    fn check<T>(&mut self, name: &str, check: impl FnOnce(&mut Self) -> Stored<T>) -> Option<T> {
        check(self).map_err(|e| self.report(name, Defect::Unreadable(e.0))).ok()
    }

    fn check_values(&mut self) -> Stored<()> {
        let Some(file) = self.values.clone() else {
            if !self.listing.segments.is_empty() {
                self.report(values::NAME, Defect::Missing);
            }
            return Ok(());
        };
        let Some(head) = self.check_head(values::NAME, &file)? else { return Ok(()) };
        let limit = self.recovered_len(&file, head)?;
        let records = Walk { limit, ..walk(&file, self.salt, FILE_HEAD, head.first) };
        if limit == 0 || !records.run(&mut |item| matches!(item, Item::Record { data: Some(_), .. }))? {
            self.report(values::NAME, Defect::Records);
        }
        Ok(())
    }

    fn check_segment(
        &mut self,
        number: u64,
        previous: Option<Checked>,
        each: &mut dyn FnMut(&[u8]),
    ) -> Stored<Option<Checked>> {
        let Some((name, file)) = self.open_segment(number)? else { return Ok(None) };
        let is_last = self.listing.segments.keys().next_back() == Some(&number);
        if is_last && file.written < FILE_HEAD {
            return Ok(None);
        }
        let head = self.check_head(&name, &file)?;
        self.oldest.get_or_insert((number, head));
        let Some(head) = head else {
            walk(&file, self.salt, FILE_HEAD, 0).run(&mut |item| {
                if let Item::Record { head, data: Some(data), .. } = item
                    && !head.is_removed
                    && !self.has_patch(head.link.position)
                {
                    each(data);
                }
                true
            })?;
            return Ok(None);
        };
        previous.into_iter().for_each(|previous| self.check_link(previous, number, head));
        let limit = if is_last { self.recovered_len(&file, head)? } else { file.metadata.len() };
        let (mut end, mut is_marked, mut damaged) = (head.first, false, None);
        Walk { limit, ..walk(&file, self.salt, FILE_HEAD, head.first) }.run(&mut |item| {
            match item {
                Item::Record { head, data, .. } => {
                    (end, is_marked) = (head.next().position, head.is_mark);
                    if !head.is_removed && !self.has_patch(head.link.position) {
                        damaged = data.map(&mut *each).map_or(Some(head.link.position), |()| damaged);
                    }
                }
                Item::Hole { lost, .. } => {
                    damaged = lost.into_iter().rfind(|&position| !self.has_patch(position)).or(damaged)
                }
            }
            true
        })?;
        let is_shrunk = name != segment::name(number, 0);
        if let Some(last) = damaged {
            self.damaged.push((name.clone(), last));
            self.report(&name, Defect::Records);
        } else if is_shrunk && !is_marked && !is_last {
            self.report(&name, Defect::Truncated);
        }
        Ok(Some(Checked { number, name, end, is_shrunk }))
    }

    /// Follows a segment that compaction has rewritten since the listing. `None` if retention has removed it.
    fn open_segment(&self, number: u64) -> Stored<Option<(String, Arc<Frozen>)>> {
        let open = |listing: &Listing| match listing.segments.get(&number) {
            Some(name) => Ok(listing.open(self.path, name)?.map(|file| (name.clone(), file))),
            None => Ok(None),
        };
        match open(&self.listing) {
            Ok(None) => open(&Listing::read(self.path)?),
            found => found,
        }
    }

    /// Checks that the previous segment ends where this segment's header says.
    fn check_link(&mut self, previous: Checked, number: u64, head: FileHead) {
        if self.is_patched(previous.end..head.before.position) {
            return;
        }
        let (first, last) = (segment::name(previous.number + 1, 0), segment::name(number - 1, 0));
        match number - previous.number {
            1 if previous.is_shrunk || !head.before.is_known() => {}
            1 => self.report(&previous.name, Defect::Truncated),
            2 => self.report(&first, Defect::Missing),
            _ => self.report(&format!("{first} to {last}"), Defect::Missing),
        }
    }

    fn check_patch(&mut self, name: &str, range: Range<u64>, each: &mut dyn FnMut(&[u8])) -> Stored<()> {
        let Some(file) = self.listing.open(self.path, name)? else { return Ok(()) };
        let mut end = range.start;
        walk(&file, self.salt, 0, range.start).run(&mut |item| {
            let Item::Record { head, data: Some(data), .. } = item else { return false };
            end = head.next().position;
            each(data);
            true
        })?;
        if end < range.end {
            self.report(name, Defect::Records);
        }
        Ok(())
    }

    fn check_head(&mut self, name: &str, file: &Frozen) -> Stored<Option<FileHead>> {
        match read_head(file)? {
            Opened::Head(head) if head.salt == self.salt => return Ok(Some(head)),
            Opened::Later(format) => self.report(name, Defect::LaterFormat(format)),
            _ => self.report(name, Defect::Header),
        }
        Ok(None)
    }

    /// The length of a file without its torn append.
    fn recovered_len(&self, file: &Arc<Frozen>, head: FileHead) -> Stored<u64> {
        Ok(Tail::recover(file.clone(), self.salt, Some(head))?.map_or(0, |(tail, ..)| tail.at))
    }

    fn has_patch(&self, position: u64) -> bool {
        matches!(self.patches.load(position), Ok(Some((_, records))) if records.contains_key(&position))
    }

    /// Positions jump at each opening, so only the last position of a range is certain to have had a record.
    fn is_patched(&self, range: Range<u64>) -> bool {
        range.is_empty() || self.has_patch(range.end - 1)
    }

    fn report(&mut self, name: &str, defect: Defect) {
        self.defects.push((name.into(), defect));
    }
}

pub(super) fn read_head(file: &Frozen) -> Stored<Opened> {
    let mut bytes = [0; FILE_HEAD as usize];
    let read = blocks::read(file, 0, &mut bytes)?;
    Ok(FileHead::read(&bytes[..read]))
}

/// Walks from the offset `at`, where the position `next` is expected, to the end of the file.
pub(super) fn walk(file: &Frozen, salt: u32, at: u64, next: u64) -> Walk<'_> {
    Walk { file, salt, at, next, limit: file.metadata.len(), end: None, zeros: file.written }
}
