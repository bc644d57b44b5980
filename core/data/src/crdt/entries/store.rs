//! The arena that holds the entries, densely packed and unordered.
//!
//! A new entry is appended, and a removal swaps the last entry into the gap. Little memory is wasted, and no entry
//! moves when its block changes.

use alloc::vec::Vec;
use core::hint::black_box;
use core::ops::{Index, IndexMut};

use super::Entry;

/// The number of entries per allocation.
const CHUNK: usize = 256;

/// Each time the entries grow by `STEP` bytes, the heap is pre-extended by `RESERVE`. That stays below 128 KiB, at
/// which glibc maps an allocation separately and returns free heap space to the system.
const STEP: usize = 64 << 10;
const RESERVE: usize = 120 << 10;

/// The index of an entry in the store.
pub type Place = u32;

#[derive(Debug, Default)]
pub struct Store {
    /// No chunk is empty, and all but the last are full.
    chunks: Vec<Vec<Entry>>,
    /// The high-water mark of the entries' memory, in units of `STEP`.
    steps: usize,
}

impl Store {
    pub fn len(&self) -> usize {
        self.chunks.last().map_or(0, |last| (self.chunks.len() - 1) * CHUNK + last.len())
    }

    pub fn push(&mut self, entry: Entry) -> Place {
        let place = Place::try_from(self.len()).expect("so many entries would take 400 GB");
        match self.chunks.last_mut() {
            Some(last) if last.len() < CHUNK => last.push(entry),
            before => {
                // Most collections are small.
                let mut chunk = Vec::with_capacity(if before.is_some() { CHUNK } else { 1 });
                chunk.push(entry);
                self.chunks.push(chunk);
            }
        }
        place
    }

    /// The entry that moves when another one is removed.
    pub fn last(&self) -> Option<&Entry> {
        self.chunks.last()?.last()
    }

    /// Removes an entry. The last one takes its place.
    pub fn remove(&mut self, place: Place) {
        let Some(last) = self.chunks.last_mut().and_then(Vec::pop) else { return };
        if self.chunks.pop_if(|chunk| chunk.is_empty()).is_some() {
            self.chunks.shrink_to(2 * self.chunks.len());
        }
        if (place as usize) < self.len() {
            self[place] = last;
        }
    }

    /// Pre-extends the heap, given that the entries now use `bytes`.
    ///
    /// glibc grows a thread's heap only by what one allocation needs, with a system call each time. For small values
    /// that is one call per page, which takes longer than filling the page. One large allocation makes room for many
    /// values.
    pub fn reserve_heap(&mut self, bytes: usize) {
        if bytes / STEP > self.steps {
            self.steps = bytes / STEP;
            drop(black_box(Vec::<u8>::with_capacity(RESERVE)));
        }
    }
}

impl Index<Place> for Store {
    type Output = Entry;

    #[inline]
    fn index(&self, place: Place) -> &Entry {
        &self.chunks[place as usize / CHUNK][place as usize % CHUNK]
    }
}

impl IndexMut<Place> for Store {
    #[inline]
    fn index_mut(&mut self, place: Place) -> &mut Entry {
        &mut self.chunks[place as usize / CHUNK][place as usize % CHUNK]
    }
}
