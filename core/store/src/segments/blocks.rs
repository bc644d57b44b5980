//! I/O that tolerates unreadable disk blocks.
//!
//! A bad block reads as zeros, so its records count as damaged. A disk remaps a bad block when the whole block is
//! written, which happens when its records are repaired.

use bruit_base::storage::files::File;
use bruit_log::store::Stored;

/// The unit of disk I/O.
const BLOCK: u64 = 4096;

/// Like [`File::read_at`], but zero-fills bad blocks. Fails only if the read spans several blocks and all are bad.
pub(super) fn read(file: &dyn File, at: u64, buf: &mut [u8]) -> Stored<usize> {
    let error = match file.read_at(at, buf) {
        Ok(read) => return Ok(read),
        Err(error) => error,
    };
    let (mut done, mut blocks, mut bad) = (0, 0, 0);
    while done < buf.len() {
        let left = BLOCK - (at + done as u64) % BLOCK;
        let end = buf.len().min(done + left as usize);
        let part = &mut buf[done..end];
        blocks += 1;
        match file.read_at(at + done as u64, part) {
            Ok(read) if read < part.len() => return Ok(done + read),
            Ok(_) => {}
            Err(_) => {
                bad += 1;
                part.fill(0);
            }
        }
        done = end;
    }
    if blocks > 1 && bad == blocks { Err(error) } else { Ok(done) }
}

/// Like [`File::write_at`]. A partial write to a bad block fails, so the whole block is rewritten.
pub(super) fn write(file: &dyn File, at: u64, bytes: &[u8]) -> Stored<()> {
    let Err(error) = file.write_at(at, bytes) else { return Ok(()) };
    let start = at / BLOCK * BLOCK;
    let end = (at + bytes.len() as u64).next_multiple_of(BLOCK).min(file.size()?);
    if end < at + bytes.len() as u64 {
        return Err(error);
    }
    let mut blocks = vec![0; (end - start) as usize];
    let has_bad_ones = file.read_at(start, &mut blocks).is_err();
    if !has_bad_ones {
        return Err(error);
    }
    for (n, block) in blocks.chunks_mut(BLOCK as usize).enumerate() {
        if file.read_at(start + n as u64 * BLOCK, block).is_err() {
            block.fill(0);
        }
    }
    let from = (at - start) as usize;
    blocks[from..from + bytes.len()].copy_from_slice(bytes);
    file.write_at(start, &blocks)
}
