//! The disk alone: the same bytes, written and synced without anything else.

use std::fs::{self, File};
use std::io::{Seek, SeekFrom, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use crate::workloads::{Figures, Result};

/// An event of 100 bytes with room for a header.
const RECORD: [u8; 160] = [1; 160];

/// The file has its room already, so a sync writes no more than the data.
const ROOM: usize = 16 << 20;

pub fn run(dir: &Path, time: Duration) -> Result<Figures> {
    fs::create_dir_all(dir)?;
    let mut file = File::create(dir.join("raw"))?;
    file.write_all(&vec![0; ROOM])?;
    file.sync_all()?;
    file.seek(SeekFrom::Start(0))?;
    let (began, mut count) = (Instant::now(), 0);
    while began.elapsed() < time {
        if count % (ROOM / RECORD.len()) == 0 {
            file.seek(SeekFrom::Start(0))?;
        }
        file.write_all(&RECORD)?;
        file.sync_data()?;
        count += 1;
    }
    Ok(vec![("per_second", count as f64 / began.elapsed().as_secs_f64())])
}
