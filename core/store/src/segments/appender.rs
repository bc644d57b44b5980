//! Appends records to a file, and recovers its tail after a crash.
//!
//! Each append is one write and one fsync, and appends never overlap. Everything before the last append is therefore
//! durable, and anything unreadable there is damage. An unreadable record in the last append is treated as a torn
//! write, and discarded with all that follows it. Closing the store writes a mark, which proves that the last append
//! was complete too.

use std::ops::Range;
use std::sync::Arc;

use super::blocks;
use super::format::{self, FILE_HEAD, FileHead, Link, RecordHead, Sums};
use super::index::Index;
use super::walk::{Item, Walk, find_zeros};
use bruit_base::storage::files::File;
use bruit_log::store::Stored;

/// The footprint of two marks.
pub(super) const MARKS: u64 = 64;

pub(super) struct Tail {
    pub file: Arc<dyn File>,
    head: FileHead,
    /// The offset of the next record. 0 until the file header is written.
    pub at: u64,
    len: u64,
    /// The link of the position after the last record.
    pub end: Link,
    sums: Sums,
    is_marked: bool,
    buf: Vec<u8>,
}

impl Tail {
    /// The file must contain only zeros.
    pub fn new(file: Arc<dyn File>, len: u64, head: FileHead) -> Tail {
        Tail { file, head, at: 0, len, end: head.before, sums: Sums::default(), is_marked: false, buf: Vec::new() }
    }

    /// Whether records with this footprint fit into the file, with a mark before and after them.
    pub fn fits(&self, footprint: u64) -> bool {
        self.at.max(FILE_HEAD) + footprint + MARKS <= self.len
    }

    /// The unused bytes of the file.
    pub fn left(&self) -> u64 {
        self.len.saturating_sub(self.at)
    }

    /// Appends records, and returns the offset of the first. They are durable on return.
    pub fn append(&mut self, position: u64, records: &[&[u8]]) -> Stored<u64> {
        self.buf.clear();
        let (salt, mut end, mut before) = (self.head.salt, self.end, 0);
        if self.at == 0 {
            self.buf.extend(self.head.bytes());
        } else if end.is_jump(position) {
            // The mark is part of this append, so it counts in the records' index.
            format::push_mark(&mut self.buf, salt, end);
            before = 1;
        }
        let first = self.at + self.buf.len() as u64;
        for (position, record) in (position..).zip(records) {
            end = format::push(&mut self.buf, salt, end.to(position), before, &mut self.sums, record);
            before += 1;
        }
        blocks::write(&*self.file, self.at, &self.buf)?;
        self.file.sync()?;
        self.at += self.buf.len() as u64;
        (self.end, self.is_marked) = (end, false);
        Ok(first)
    }

    /// Truncates the unused preallocated space. Nothing may be appended afterwards.
    pub fn release_space(&self) -> Stored<()> {
        let needed = (self.at + MARKS).next_multiple_of(4096);
        if needed + self.len / 8 < self.len { self.file.truncate(needed) } else { Ok(()) }
    }

    /// Writes a mark, which proves that the last append was complete.
    pub fn close(&mut self) -> Stored<()> {
        if self.is_marked || self.at == 0 {
            return Ok(());
        }
        let mut mark = Vec::new();
        format::push_mark(&mut mark, self.head.salt, self.end);
        blocks::write(&*self.file, self.at, &mark)?;
        self.file.sync()?;
        self.at += mark.len() as u64;
        self.is_marked = true;
        Ok(())
    }

    /// Recovers the most recently written file. Returns `None` if it has no records. `head` is `None` if the file
    /// header is damaged.
    pub fn recover(file: Arc<dyn File>, salt: u32, head: Option<FileHead>) -> Stored<Option<(Tail, FileHead, Index)>> {
        let len = file.size()?;
        let dirty = find_zeros(&*file, len)?;
        let mut survey = Survey::make(&*file, salt, head, len, dirty)?;
        if let Some(torn) = survey.torn() {
            survey = Survey::make(&*file, salt, head, torn, torn)?;
        }
        let Some(first) = survey.first else { return Ok(None) };
        let rebuilt = FileHead { salt, first: first.position, before: first.end_before() };
        let head_or_rebuilt = head.unwrap_or(rebuilt);
        if !survey.is_marked || dirty > survey.at || head.is_none() {
            // The process may have died between write and fsync, or after a failed fsync. Whatever is read from now on
            // must be durable, so it is rewritten.
            let from = if survey.last_append == FILE_HEAD || head.is_none() { 0 } else { survey.last_append };
            let mut bytes = vec![0; (dirty.max(survey.at) - from) as usize];
            let records = &mut bytes[..(survey.at - from) as usize];
            // The survey has just read these records, so an error now must not turn them into zeros.
            let is_intact = head.is_some() && survey.unreadable.iter().all(|part| part.end <= from);
            if is_intact { file.read_at(from, records) } else { blocks::read(&*file, from, records) }?;
            if from == 0 {
                bytes[..FILE_HEAD as usize].copy_from_slice(&head_or_rebuilt.bytes());
            }
            blocks::write(&*file, from, &bytes)?;
            file.sync()?;
        }
        let Survey { at, end, sums, is_marked, index, .. } = survey;
        let tail = Tail { file, head: head_or_rebuilt, at, len, end, sums, is_marked, buf: Vec::new() };
        Ok(Some((tail, head_or_rebuilt, index)))
    }
}

/// The result of scanning a file whose end is unknown.
struct Survey {
    first: Option<Link>,
    at: u64,
    end: Link,
    last_append: u64,
    /// A hole right before the next record, and the position that was expected there.
    hole: Option<(u64, u64)>,
    is_marked: bool,
    unreadable: Vec<Range<u64>>,
    sums: Sums,
    index: Index,
}

impl Survey {
    fn make(file: &dyn File, salt: u32, head: Option<FileHead>, limit: u64, zeros: u64) -> Stored<Survey> {
        let mut survey = Survey {
            first: None,
            at: FILE_HEAD,
            end: head.map_or(Link::START, |head| head.before),
            last_append: FILE_HEAD,
            hole: None,
            is_marked: false,
            unreadable: Vec::new(),
            sums: Sums::default(),
            index: Index::default(),
        };
        let next = head.map_or(0, |head| head.first);
        let walk = Walk { file, salt, at: FILE_HEAD, next, limit, end: None, zeros };
        walk.run(&mut |item| {
            match item {
                Item::Record { at, head, data } => survey.add(at, &head, data.is_some() || head.is_removed),
                Item::Hole { at, end, lost, .. } => {
                    lost.iter().for_each(|_| _ = survey.sums.add(0));
                    survey.hole = Some((at, survey.end.position));
                    survey.unreadable.push(at..end);
                }
            }
            true
        })?;
        Ok(survey)
    }

    fn add(&mut self, at: u64, head: &RecordHead, is_intact: bool) {
        self.first.get_or_insert(head.link);
        match self.hole.take() {
            _ if head.index == 0 || head.is_mark => self.last_append = at,
            // The append began somewhere in the hole.
            Some((hole, next)) if head.link.position.saturating_sub(head.index) >= next => self.last_append = hole,
            _ => {}
        }
        if !head.is_mark {
            self.sums.add(format::short_sum(head.data_sum));
        }
        self.at = at + head.footprint();
        self.end = head.next();
        self.is_marked = head.is_mark;
        self.index.add(at, head.link.position, head.footprint(), head.is_removed);
        if !is_intact {
            self.unreadable.push(at..self.at);
        }
    }

    /// The offset at which the last append becomes unreadable, if records from there on must be discarded.
    fn torn(&self) -> Option<u64> {
        let torn = self.unreadable.iter().find(|part| part.end > self.last_append)?.start;
        (torn < self.at).then_some(torn)
    }
}
