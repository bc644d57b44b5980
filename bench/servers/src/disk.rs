//! The disk alone: the same bytes, written and synced without anything else.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::workloads::{Figures, Result};

/// An event of 100 bytes with room for a header.
const RECORD: [u8; 160] = [1; 160];

/// The file has its room already, so a sync writes no more than the data.
const ROOM: usize = 16 << 20;

/// A file that is overwritten in a circle.
pub struct Journal {
    file: File,
    end: usize,
}

impl Journal {
    pub fn create(path: &Path) -> Result<Journal> {
        let file = File::create(path)?;
        file.write_all_at(&vec![0; ROOM], 0)?;
        file.sync_all()?;
        Ok(Journal { file, end: 0 })
    }

    pub fn append(&mut self, bytes: &[u8]) -> Result<()> {
        let at = if self.end + bytes.len() > ROOM { 0 } else { self.end };
        self.end = at + bytes.len();
        self.file.write_all_at(bytes, at as u64)?;
        Ok(self.file.sync_data()?)
    }
}

pub fn run(dir: &Path, time: Duration) -> Result<Figures> {
    let mut journal = Journal::create(&dir.join("raw"))?;
    let (began, mut count) = (Instant::now(), 0);
    while began.elapsed() < time {
        journal.append(&RECORD)?;
        count += 1;
    }
    Ok(vec![("per_second", f64::from(count) / began.elapsed().as_secs_f64())])
}
