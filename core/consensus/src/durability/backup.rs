//! Snapshot files, and restoring a store from one.
//!
//! ```text
//! "bruit snapshot\n" · format (u8) · the machine's snapshot · length (u64) · CRC-32 (u32)
//! ```
//! The last two fields are little-endian, and cover all bytes before the length.
//!
//! A restored store has keys, but no id, generation or voters. Its voter is therefore a new server that has promised
//! nothing, and the rules of [`bootstrap`](super::super::raft::bootstrap) need no exception. Its log ends at the
//! snapshot's revision, which is more up-to-date than no log or an earlier snapshot, and less so than the log of any
//! generation. So it founds the first generation among empty voters, and never replaces a surviving log.

use alloc::vec;
use alloc::vec::Vec;

use super::super::machine::Machine;
use super::super::machine::snapshot::{Decoder, Encoder};
use super::super::raft::Saved;
use super::super::raft::log::Log;
use super::record::Batch;
use super::recovery::Recovered;
use super::store::{Flush, Image};
use super::witness::Witness;
use bruit_base::wire::quorum::{Configuration, Index, PART_MAX, Position, Term};

const MAGIC: &[u8] = b"bruit snapshot\n";
const FORMAT: u8 = 1;
const HEADER: usize = MAGIC.len() + 1;
const TRAILER: usize = 12;

/// Why a file cannot be restored.
#[derive(Debug, PartialEq, Eq)]
pub enum Defect<E> {
    Unreadable(E),
    /// Not a snapshot file.
    Foreign,
    LaterFormat,
    /// The file does not end with its length.
    Truncated,
    Damaged,
}

/// Streams a snapshot file to `out` in chunks.
pub fn write<E>(machine: Machine, mut out: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
    let (mut length, mut sum) = (0, crc32fast::Hasher::new());
    for part in core::iter::once([MAGIC, &[FORMAT]].concat()).chain(Encoder::new(machine)) {
        length += part.len() as u64;
        sum.update(&part);
        out(&part)?;
    }
    out(&[&length.to_le_bytes()[..], &sum.finalize().to_le_bytes()].concat())
}

/// Loads a file of `size` bytes. `read_at` fills a buffer from an offset.
pub fn read<E>(size: u64, read_at: impl Fn(u64, &mut [u8]) -> Result<(), E>) -> Result<Machine, Defect<E>> {
    let mut decoder = Some(Decoder::default());
    scan(size, read_at, |part| _ = decoder.take_if(|decoder| decoder.push(part).is_err()))?;
    // The checksum is valid, so a later release wrote records that this one does not know.
    decoder.and_then(|decoder| decoder.finish().ok()).ok_or(Defect::LaterFormat)
}

/// Verifies a file's header, length and checksum, while streaming the machine's snapshot to `each`.
pub fn scan<E>(
    size: u64,
    read_at: impl Fn(u64, &mut [u8]) -> Result<(), E>,
    mut each: impl FnMut(&[u8]),
) -> Result<(), Defect<E>> {
    let bytes = |from: u64, to: u64| {
        let mut bytes = vec![0; (to - from) as usize];
        read_at(from, &mut bytes).map(|()| bytes).map_err(Defect::Unreadable)
    };
    let header = bytes(0, size.min(HEADER as u64))?;
    if header.iter().zip(MAGIC).any(|(found, expected)| found != expected) {
        return Err(Defect::Foreign);
    }
    if size < (HEADER + TRAILER) as u64 {
        return Err(Defect::Truncated);
    }
    if header[MAGIC.len()] > FORMAT {
        return Err(Defect::LaterFormat);
    }
    let length = size - TRAILER as u64;
    let trailer = bytes(length, size)?;
    let expected = trailer.strip_prefix(&length.to_le_bytes()).ok_or(Defect::Truncated)?;
    let mut sum = crc32fast::Hasher::new();
    sum.update(&header);
    for from in (HEADER as u64..length).step_by(PART_MAX) {
        let part = bytes(from, length.min(from + PART_MAX as u64))?;
        sum.update(&part);
        each(&part);
    }
    if sum.finalize().to_le_bytes() == expected { Ok(()) } else { Err(Defect::Damaged) }
}

/// The write that turns an empty store into a restored one.
pub fn restore(mut machine: Machine) -> Flush {
    let (last, saved) = detach(&mut machine);
    Flush {
        batch: Batch {
            saved,
            writes: 0,
            witness: Witness::default(),
            option: 0,
            after: last.index,
            entries: Vec::new(),
        },
        state_size: machine.usage().weight as u64,
        image: Some(Image { base: (last, Configuration::default()), machine }),
        starts_over: true,
        is_retry: false,
        replaced: None,
        is_idle: false,
    }
}

/// Treats the store of a renamed sole voter as restored. It has every acknowledged write, and no other voter can
/// continue its group.
pub(super) fn adopt(state: &mut Recovered) {
    state.machine.apply_tail(state.log.after(state.applied));
    let (last, saved) = detach(&mut state.machine);
    (state.log, state.applied, state.saved) = (Log::new(last, Configuration::default()), last.index, saved);
}

fn detach(machine: &mut Machine) -> (Position, Saved) {
    // A state without keys must not outrank one that has some.
    let revision = if machine.written().next().is_some() { machine.last() } else { 1 };
    let last = Position { term: Term(0), index: Index(revision) };
    // Until the founding, the voter would otherwise report the snapshot's locks as held.
    machine.begin(machine.generation(), machine.lease());
    (last, Saved::restored(last.index, machine.generation()))
}
