//! A file of records that only grows at its end.
//!
//! A record is `magic · length · checksum · data`: three numbers of four bytes, little-endian, then the data. The checksum
//! (CRC-32) covers the length and the data. A crash may leave half a record at the end, which is cut off at the next
//! opening. A damaged record elsewhere is skipped, and those after it are found by their magic number.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

const MAGIC: [u8; 4] = [0xb5, b'r', b'u', b'\n'];
const HEAD: usize = 12;

/// The longest record, in bytes.
pub const RECORD_MAX: usize = 16 << 20;

/// How much is read at once.
const CHUNK: usize = 1 << 20;

pub struct RecordFile {
    file: File,
    len: u64,
}

/// The parts of a file that could not be read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Damage {
    /// Bytes at the end, of a record that was not finished.
    pub cut: u64,
    /// Bytes in front of intact records.
    pub skipped: u64,
}

/// Appends a record to a buffer that is to be written.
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
    /// Creates an empty file. An existing file is replaced.
    pub fn create(path: &Path) -> io::Result<RecordFile> {
        Ok(RecordFile { file: File::create(path)?, len: 0 })
    }

    /// Reads all records without changing the file. [`RecordFile::cut`] has to follow. The memory used does not grow
    /// with the file.
    pub fn open(path: &Path, mut each: impl FnMut(&[u8])) -> io::Result<(RecordFile, Damage)> {
        let mut file = OpenOptions::new().read(true).write(true).open(path)?;
        // `buf` begins at `start` in the file, and its first `at` bytes are processed. The last intact record ends at
        // `end`.
        let (mut buf, mut start, mut at, mut end) = (Vec::new(), 0u64, 0, 0u64);
        let (mut skipped, mut is_over) = (0, false);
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
                    buf.resize(before + CHUNK, 0);
                    let read = file.read(&mut buf[before..])?;
                    buf.truncate(before + read);
                    is_over = read == 0;
                }
                _ if at < buf.len() => {
                    // Skips to the next place where a record may begin.
                    let next = buf[at + 1..].windows(MAGIC.len()).position(|bytes| bytes == MAGIC);
                    at = next.map_or((at + 1).max((buf.len() + 1).saturating_sub(MAGIC.len())), |next| at + 1 + next);
                }
                _ => break,
            }
        }
        let cut = start + buf.len() as u64 - end;
        Ok((RecordFile { file, len: end }, Damage { cut, skipped }))
    }

    /// Removes everything after the last intact record. Only after that may records be appended.
    pub fn cut(&mut self) -> io::Result<()> {
        self.file.set_len(self.len)?;
        self.file.seek(SeekFrom::Start(self.len)).map(drop)
    }

    pub fn append(&mut self, records: &[u8]) -> io::Result<()> {
        self.file.write_all(records)?;
        self.len += records.len() as u64;
        Ok(())
    }

    /// Returns when the whole file is on the disk.
    pub fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    /// False if the file was removed or replaced.
    pub fn is_at(&self, path: &Path) -> bool {
        let identity = |of: std::fs::Metadata| (of.dev(), of.ino());
        match std::fs::metadata(path) {
            Ok(there) => self.file.metadata().map_or(true, |own| identity(own) == identity(there)),
            Err(e) => e.kind() != io::ErrorKind::NotFound,
        }
    }

    pub fn len(&self) -> u64 {
        self.len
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
    use std::path::PathBuf;
    use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

    /// A file that is deleted at the end of its test.
    struct Scratch(PathBuf);

    impl Scratch {
        fn new(bytes: &[u8]) -> Scratch {
            static NEXT: AtomicU32 = AtomicU32::new(0);
            let name = format!("bruit-records-{}-{}", std::process::id(), NEXT.fetch_add(1, Relaxed));
            let path = std::env::temp_dir().join(name);
            std::fs::write(&path, bytes).unwrap();
            Scratch(path)
        }

        fn read(&self) -> (Vec<Vec<u8>>, Damage, RecordFile) {
            let mut all = Vec::new();
            let (mut file, damage) = RecordFile::open(&self.0, |record| all.push(record.to_vec())).unwrap();
            file.cut().unwrap();
            (all, damage, file)
        }
    }

    impl Drop for Scratch {
        fn drop(&mut self) {
            let _ = std::fs::remove_file(&self.0);
        }
    }

    fn records(all: &[&[u8]]) -> Vec<u8> {
        let mut buf = Vec::new();
        all.iter().for_each(|record| push(&mut buf, &[record]));
        buf
    }

    #[test]
    fn what_was_appended_is_read_again() {
        let long = vec![7; 3 * CHUNK];
        let scratch = Scratch::new(&records(&[b"one", b"", &long]));
        let (all, damage, mut file) = scratch.read();
        assert_eq!((all.len(), all[2] == long, damage), (3, true, Damage::default()));
        file.append(&records(&[b"more"])).unwrap();
        file.sync().unwrap();
        let (all, _, file) = scratch.read();
        assert_eq!((all.len(), &all[3][..]), (4, &b"more"[..]));
        assert_eq!(file.len(), std::fs::metadata(&scratch.0).unwrap().len());
    }

    #[test]
    fn half_a_record_at_the_end_is_cut_off_wherever_the_write_stopped() {
        let (whole, last) = (records(&[b"one", b"two"]), records(&[b"three"]));
        for at in 1..last.len() {
            let scratch = Scratch::new(&[&whole[..], &last[..at]].concat());
            let (all, damage, mut file) = scratch.read();
            assert_eq!((all.len(), damage), (2, Damage { cut: at as u64, skipped: 0 }));
            file.append(&last).unwrap();
            assert_eq!(scratch.read().0.len(), 3, "what follows is read");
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
                let (all, damage, _) = Scratch::new(&bytes).read();
                assert_eq!(all, [&b"one"[..], b"three"], "byte {at}");
                assert_eq!(damage, Damage { cut: 0, skipped: (end - begin) as u64 });
            }
        }
    }
}
