//! An append-only file of records.
//!
//! A record is `magic · length · checksum · data`: three little-endian 4-byte integers, then the data. The checksum
//! (CRC-32) covers the length and the data. A crash may leave a torn record at the end, which is truncated at the next
//! opening. A damaged record elsewhere is skipped, and the reader resynchronizes on the next magic number.

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::storage::Stored;
use crate::storage::files::{File, Files};

const MAGIC: [u8; 4] = [0xb5, b'r', b'u', b'\n'];
const HEAD: usize = 12;

/// The longest record, in bytes.
pub const RECORD_MAX: usize = 16 << 20;

/// The initial read size, and the read size for a file that is longer than that.
const FIRST_CHUNK: usize = 16 << 10;
const CHUNK: usize = 1 << 20;

pub struct RecordFile {
    file: Arc<dyn File>,
    /// The end of the last intact record.
    len: u64,
    /// The size of the last record, if an earlier process wrote it.
    inherited: usize,
}

/// The parts of a file that could not be read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Damage {
    /// The bytes of a torn record at the end.
    pub cut: u64,
    /// The unreadable bytes that were skipped before intact records.
    pub skipped: u64,
}

pub type ReadFn<'a> = dyn FnMut(&dyn File, u64, &mut [u8]) -> Stored<usize> + 'a;

/// Reads a file with bad sectors, which appear as zeros.
#[derive(Debug, Default)]
pub struct Salvage {
    pub bad_sectors: u64,
}

impl Salvage {
    const SECTOR: usize = 4096;
    /// More bad sectors than this, or than half of the file, suggest a device or mount fault, which may be transient.
    /// Not derived.
    const BAD_MAX: u64 = 256;

    pub fn read(&mut self, file: &dyn File, at: u64, buf: &mut [u8]) -> Stored<usize> {
        file.read_at(at, buf).or_else(|error| {
            let size = file.size()?;
            let len = size.saturating_sub(at).min(buf.len() as u64) as usize;
            for (sector, at) in buf[..len].chunks_mut(Self::SECTOR).zip((at..).step_by(Self::SECTOR)) {
                if file.read_at(at, sector).is_err() {
                    sector.fill(0);
                    self.bad_sectors += 1;
                }
                if self.bad_sectors > Self::BAD_MAX.min(size.div_ceil(Self::SECTOR as u64) / 2) {
                    return Err(error);
                }
            }
            Ok(len)
        })
    }
}

/// Encodes a record into a write buffer.
pub fn push(buf: &mut Vec<u8>, parts: &[&[u8]]) {
    let len = parts.iter().map(|part| part.len()).sum::<usize>();
    debug_assert!(len <= RECORD_MAX, "records are bounded");
    let len = (len as u32).to_le_bytes();
    let mut sum = crc32fast::Hasher::new();
    sum.update(&len);
    parts.iter().for_each(|part| sum.update(part));
    buf.extend_from_slice(&MAGIC);
    buf.extend_from_slice(&len);
    buf.extend_from_slice(&sum.finalize().to_le_bytes());
    parts.iter().for_each(|part| buf.extend_from_slice(part));
}

impl RecordFile {
    /// Creates an empty file, replacing any existing one.
    pub fn create(files: &dyn Files, name: &str) -> Stored<RecordFile> {
        Ok(RecordFile { file: files.create_empty(name)?, len: 0, inherited: 0 })
    }

    /// Reads all records without changing the file. Returns `None` if it does not exist.
    pub fn open(files: &dyn Files, name: &str, each: impl FnMut(&[u8])) -> Stored<Option<(RecordFile, Damage)>> {
        RecordFile::open_with(files, name, &mut |file, at, buf| file.read_at(at, buf), each)
    }

    /// Like `open`, with a custom read function such as [`Salvage::read`].
    pub fn open_with(
        files: &dyn Files,
        name: &str,
        read: &mut ReadFn<'_>,
        mut each: impl FnMut(&[u8]),
    ) -> Stored<Option<(RecordFile, Damage)>> {
        let Some(file) = files.open(name)? else { return Ok(None) };
        let mut inherited = 0;
        let on_record = |record: &[u8]| {
            inherited = HEAD + record.len();
            each(record);
        };
        let (len, damage) = scan(|at, buf| read(&*file, at, buf), on_record)?;
        Ok(Some((RecordFile { file, len, inherited }, damage)))
    }

    /// Removes everything after the last intact record. Call it before you append to an existing file.
    pub fn cut(&mut self) -> Stored<()> {
        self.file.truncate(self.len)
    }

    pub fn append(&mut self, records: &[Vec<u8>]) -> Stored<()> {
        self.sync_inherited()?;
        let mut buf = Vec::new();
        records.iter().for_each(|record| push(&mut buf, &[record]));
        self.file.write_at(self.len, &buf)?;
        self.len += buf.len() as u64;
        Ok(())
    }

    /// The last record may be only in the page cache, and a power failure would turn it into a hole before later ones.
    /// It is rewritten before the fsync, because Linux marks pages clean when their fsync fails.
    fn sync_inherited(&mut self) -> Stored<()> {
        if self.inherited > 0 {
            let (at, mut record) = (self.len - self.inherited as u64, alloc::vec![0; self.inherited]);
            let read = self.file.read_at(at, &mut record)?;
            self.file.write_at(at, &record[..read])?;
            self.file.sync()?;
            self.inherited = 0;
        }
        Ok(())
    }

    pub fn sync(&self) -> Stored<()> {
        self.file.sync()
    }

    /// Whether the file begins like a record or with a zeroed sector. Otherwise a file without intact records is not
    /// bruit's.
    pub fn has_remains(&self) -> bool {
        let mut first = [0; MAGIC.len()];
        self.file.read_at(0, &mut first).is_ok_and(|read| read == first.len()) && (first == MAGIC || first == [0; 4])
    }

    /// False if the file was removed or replaced.
    pub fn has_name(&self, name: &str) -> bool {
        self.file.has_name(name)
    }

    pub fn size(&self) -> u64 {
        self.len
    }

    pub fn file(&self) -> &dyn File {
        &*self.file
    }
}

/// Calls `each` with every intact record, in bounded memory. Returns where the last one ends. `read` fills a buffer
/// from consecutive offsets, and returns 0 at the end of the file.
pub fn scan<E>(
    mut read: impl FnMut(u64, &mut [u8]) -> Result<usize, E>,
    mut each: impl FnMut(&[u8]),
) -> Result<(u64, Damage), E> {
    // `buf` begins at `start` in the file, and its first `at` bytes are processed. The last intact record ends at
    // `end`.
    let (mut buf, mut start, mut at, mut end) = (Vec::new(), 0u64, 0, 0u64);
    let (mut skipped, mut is_over, mut chunk) = (0, false, FIRST_CHUNK);
    loop {
        match record(&buf[at..]) {
            Found::Record(data) => {
                each(data);
                skipped += start + at as u64 - end;
                at += HEAD + data.len();
                end = start + at as u64;
            }
            Found::Part if !is_over => {
                buf.drain(..at);
                (start, at) = (start + at as u64, 0);
                let before = buf.len();
                buf.resize(before + chunk, 0);
                let count = read(start + before as u64, &mut buf[before..])?;
                buf.truncate(before + count);
                (is_over, chunk) = (count == 0, if count == chunk { CHUNK } else { chunk });
            }
            _ if at < buf.len() => {
                // Skips to the next place where a record may begin.
                let next = buf[at + 1..].windows(MAGIC.len()).position(|bytes| bytes == MAGIC);
                at = next.map_or((at + 1).max((buf.len() + 1).saturating_sub(MAGIC.len())), |next| at + 1 + next);
            }
            _ => return Ok((end, Damage { cut: start + buf.len() as u64 - end, skipped })),
        }
    }
}

enum Found<'a> {
    Record(&'a [u8]),
    /// The record may continue after the end of the buffer.
    Part,
    Damage,
}

fn record(bytes: &[u8]) -> Found<'_> {
    let begins = bytes.iter().zip(MAGIC).all(|(&byte, magic)| byte == magic);
    if !begins {
        return Found::Damage;
    }
    let Some(head) = bytes.get(..HEAD) else { return Found::Part };
    let number = |at: usize| u32::from_le_bytes(head[at..at + 4].try_into().expect("four bytes"));
    let len = number(4) as usize;
    if len > RECORD_MAX {
        return Found::Damage;
    }
    let Some(data) = bytes[HEAD..].get(..len) else { return Found::Part };
    let mut sum = crc32fast::Hasher::new();
    sum.update(&head[4..8]);
    sum.update(data);
    if sum.finalize() == number(8) { Found::Record(data) } else { Found::Damage }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The intact records, where they end, and the damage.
    fn read(bytes: &[u8]) -> (Vec<Vec<u8>>, usize, Damage) {
        let mut all = Vec::new();
        let read = |at: u64, buf: &mut [u8]| std::io::Read::read(&mut &bytes[at as usize..], buf);
        let (end, damage) = scan(read, |record| all.push(record.to_vec())).unwrap();
        (all, end as usize, damage)
    }

    fn records(all: &[&[u8]]) -> Vec<u8> {
        let mut buf = Vec::new();
        all.iter().for_each(|record| push(&mut buf, &[record]));
        buf
    }

    #[test]
    fn what_was_appended_is_read_again() {
        let long = vec![7; 3 * CHUNK];
        let bytes = records(&[b"one", b"", &long, b"more"]);
        let (all, end, damage) = read(&bytes);
        assert!(all == [&b"one"[..], b"", &long, b"more"]);
        assert_eq!((end, damage), (bytes.len(), Damage::default()));
    }

    #[test]
    fn half_a_record_at_the_end_is_cut_off_wherever_the_write_stopped() {
        let (whole, last) = (records(&[b"one", b"two"]), records(&[b"three"]));
        for at in 1..last.len() {
            let (all, end, damage) = read(&[&whole[..], &last[..at]].concat());
            assert_eq!((all.len(), end, damage), (2, whole.len(), Damage { cut: at as u64, skipped: 0 }));
        }
    }

    #[test]
    fn a_damaged_record_in_the_middle_costs_no_other() {
        let good = records(&[b"one", b"a record in the middle", b"three"]);
        let (begin, end) = (records(&[b"one"]).len(), good.len() - records(&[b"three"]).len());
        for at in begin..end {
            for bit in [0, 7] {
                let mut bytes = good.clone();
                bytes[at] ^= 1 << bit;
                let (all, _, damage) = read(&bytes);
                assert_eq!(all, [&b"one"[..], b"three"], "byte {at}");
                assert_eq!(damage, Damage { cut: 0, skipped: (end - begin) as u64 });
            }
        }
    }
}
