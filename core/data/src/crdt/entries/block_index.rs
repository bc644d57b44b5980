//! The index from keys to blocks. Each key maps to exactly one block, unless there are none.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Bound::{Included, Unbounded};
use core::ops::{Index, IndexMut};
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use super::block::Block;
use super::store::Store;
use bruit_base::blob::Blob;

/// The maximum number of entries in a block. A full block splits in half.
pub const BLOCK_MAX: usize = 128;

/// A block with fewer entries merges with the next one, if both fit in half a block.
const BLOCK_MIN: usize = 32;

#[derive(Debug, Default)]
pub struct Blocks {
    /// Unordered.
    all: Vec<Bounded>,
    /// Block numbers by start key.
    by_start: BTreeMap<Blob, usize>,
    /// Caches the last block found. A write looks up its key several times, and keys often arrive in order.
    last: AtomicUsize,
}

/// A block and its key range.
#[derive(Debug)]
struct Bounded {
    /// The first block starts at the empty key.
    start: Blob,
    /// The start of the next block.
    end: Option<Blob>,
    block: Block,
}

impl Blocks {
    /// The number of the block for a key. It is valid until a block splits or merges.
    #[inline]
    pub fn of(&self, key: &[u8]) -> Option<usize> {
        let last = self.last.load(Relaxed);
        let is_for_key = |one: &Bounded| *one.start <= *key && one.end.as_deref().is_none_or(|end| key < end);
        if self.all.len() == 1 {
            return Some(0);
        } else if self.all.get(last).is_some_and(is_for_key) {
            return Some(last);
        }
        let (_, &found) = self.by_start.range::<[u8], _>((Unbounded, Included(key))).next_back()?;
        self.last.store(found, Relaxed);
        Some(found)
    }

    /// Like `of`, but creates the first block if there is none.
    pub fn of_or_first(&mut self, key: &[u8]) -> usize {
        self.of(key).unwrap_or_else(|| self.add(Bounded { start: Blob::default(), end: None, block: Block::default() }))
    }

    /// The block for a key and those after it, in order, each with its start.
    pub fn onward(&self, key: &[u8]) -> impl Iterator<Item = (&Blob, &Block)> + use<'_> {
        let start = self.of(key).map_or(Unbounded, |first| Included(&*self.all[first].start));
        self.by_start.range::<[u8], _>((start, Unbounded)).map(|(start, &number)| (start, &self[number]))
    }

    /// Splits a block if an insertion has filled it.
    pub fn grew(&mut self, number: usize, store: &Store) {
        let lower = &mut self.all[number];
        if lower.block.len() == BLOCK_MAX {
            let block = lower.block.split_off(BLOCK_MAX / 2, store);
            let start = store[block.places()[0]].key.clone();
            let end = lower.end.replace(start.clone());
            self.add(Bounded { start, end, block });
        }
    }

    /// Rebalances after a removal: a small block merges with the next one, and an empty last block is dropped.
    pub fn shrank(&mut self, number: usize, store: &Store) {
        let Bounded { start, end, block } = &self.all[number];
        if block.len() >= BLOCK_MIN {
            return;
        }
        let start = start.clone();
        match end.as_deref().map(|end| self.by_start[end]) {
            Some(next) if block.len() == 0 || block.len() + self[next].len() <= BLOCK_MAX / 2 => {
                let next = self.take(next);
                let lower = &mut self.all[self.by_start[&start]];
                lower.end = next.end;
                lower.block.append(next.block, store);
            }
            None if block.len() == 0 => {
                self.take(number);
                self.by_start.last_key_value().into_iter().for_each(|(_, &last)| self.all[last].end = None);
            }
            _ => {}
        }
    }

    fn add(&mut self, new: Bounded) -> usize {
        self.by_start.insert(new.start.clone(), self.all.len());
        self.all.push(new);
        self.all.len() - 1
    }

    /// Removes a block. The last block in `all` takes over its number.
    fn take(&mut self, number: usize) -> Bounded {
        let taken = self.all.swap_remove(number);
        self.by_start.remove(&taken.start);
        if let Some(moved) = self.all.get(number) {
            self.by_start.insert(moved.start.clone(), number);
        }
        if 4 * self.all.len() <= self.all.capacity() {
            self.all.shrink_to(2 * self.all.len());
        }
        taken
    }
}

impl Index<usize> for Blocks {
    type Output = Block;

    fn index(&self, number: usize) -> &Block {
        &self.all[number].block
    }
}

impl IndexMut<usize> for Blocks {
    fn index_mut(&mut self, number: usize) -> &mut Block {
        &mut self.all[number].block
    }
}
