//! Iterates over a file's records, and resynchronizes after damage.

use super::blocks;
use super::format::{HEAD, Link, RecordHead};
use bruit_base::storage::files::File;
use bruit_log::store::Stored;

/// The initial and maximum read size. The first suits a single record, and it doubles during a scan.
const FIRST: usize = 32 << 10;
const MOST: usize = 512 << 10;

pub(super) enum Item<'a> {
    Record {
        at: u64,
        head: RecordHead,
        /// `None` if the data is damaged.
        data: Option<&'a [u8]>,
    },
    /// Bytes that hold no recognizable record, the positions that were lost there, and the link that follows.
    Hole { at: u64, end: u64, lost: Vec<u64>, after: Option<Link> },
}

/// A scan over part of a file.
pub(super) struct Walk<'a> {
    pub file: &'a dyn File,
    pub salt: u32,
    /// The start offset, and the position expected there.
    pub at: u64,
    pub next: u64,
    /// The end offset, and the position after the last record, if known.
    pub limit: u64,
    pub end: Option<Link>,
    /// The offset from which the file contains only zeros.
    pub zeros: u64,
}

impl Walk<'_> {
    /// Calls `f` with each item until it returns false. Returns whether the scan reached the end.
    pub fn run(self, f: &mut dyn FnMut(Item<'_>) -> bool) -> Stored<bool> {
        let Walk { file, salt, mut at, mut next, limit, end, zeros } = self;
        let mut window = Window { file, limit, start: at, buf: Vec::new(), filled: 0, chunk: FIRST };
        while at < limit.min(zeros) && end.is_none_or(|end| next < end.position) {
            let head = RecordHead::read(window.get(at, HEAD)?, salt).filter(|head| head.footprint() <= limit - at);
            if let Some(head) = head {
                let data = window.get(at + HEAD as u64, head.len as usize)?;
                let is_intact = data.len() == head.len as usize && crc32fast::hash(data) == head.data_sum;
                if !f(Item::Record { at, head, data: is_intact.then_some(data) }) {
                    return Ok(false);
                }
                next = head.next().position;
                at += head.footprint();
                continue;
            }
            let (to, after) = match window.find(at + 8, zeros, salt)? {
                Some((to, head)) => (to, Some(head.link)),
                None => (limit, end),
            };
            let lost = after.map_or_else(Vec::new, |after| after.lost(next, to - at));
            if !f(Item::Hole { at, end: to, lost, after }) {
                return Ok(false);
            }
            (at, next) = (to, after.map_or(next, |after| after.position));
        }
        Ok(true)
    }
}

/// A read buffer over the file.
struct Window<'a> {
    file: &'a dyn File,
    limit: u64,
    start: u64,
    buf: Vec<u8>,
    filled: usize,
    chunk: usize,
}

impl Window<'_> {
    /// Returns `len` bytes at an offset, or fewer at the end of the file.
    fn get(&mut self, at: u64, len: usize) -> Stored<&[u8]> {
        if at < self.start || at + len as u64 > self.start + self.filled as u64 {
            let wanted = self.limit.saturating_sub(at).min(len.max(self.chunk) as u64) as usize;
            self.chunk = (self.chunk * 2).min(MOST);
            if self.buf.len() < wanted {
                self.buf = vec![0; wanted];
            }
            self.filled = blocks::read(self.file, at, &mut self.buf[..wanted])?;
            self.start = at;
        }
        let from = (at - self.start) as usize;
        Ok(&self.buf[from..(from + len).min(self.filled)])
    }

    /// Finds the next valid record header.
    fn find(&mut self, from: u64, zeros: u64, salt: u32) -> Stored<Option<(u64, RecordHead)>> {
        let mut at = from;
        while at < zeros && at + HEAD as u64 <= self.limit {
            let len = (self.limit - at).min(FIRST as u64) as usize;
            let limit = self.limit;
            let bytes = self.get(at, len)?;
            let places = (0..bytes.len().saturating_sub(HEAD - 1)).step_by(8);
            let mut heads = places.filter_map(|n| Some((at + n as u64, RecordHead::read(&bytes[n..], salt)?)));
            if let Some(found) = heads.find(|(at, head)| head.footprint() <= limit - at) {
                return Ok(Some(found));
            }
            let step = (bytes.len().saturating_sub(HEAD - 1)).next_multiple_of(8);
            if step == 0 {
                break;
            }
            at += step as u64;
        }
        Ok(None)
    }
}

/// The offset from which a file contains only zeros.
pub(super) fn find_zeros(file: &dyn File, len: u64) -> Stored<u64> {
    let most = len.min(MOST as u64) as usize;
    let (mut end, mut buf, zeros) = (len, vec![0; most], vec![0; most]);
    while end > 0 {
        let start = end.saturating_sub(MOST as u64);
        let read = blocks::read(file, start, &mut buf[..(end - start) as usize])?;
        // Comparing whole slices is much faster than scanning bytes.
        if buf[..read] != zeros[..read] {
            let last = buf[..read].iter().rposition(|&byte| byte != 0).expect("they differ");
            return Ok((start + last as u64 + 1).next_multiple_of(8));
        }
        end = start;
    }
    Ok(0)
}
