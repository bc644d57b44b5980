//! A log's records in memory. A driver puts them behind its own lock to get a [`Store`](super::store::Store).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::iter::Peekable;
use core::ops::Range;

use super::store::{Found, StoreError, Stored};

/// The block size, unless a single record is larger. Full blocks have equal capacity, so a new one can reuse the
/// allocation of one that retention has freed.
const BLOCK: usize = 64 << 10;

/// The methods are those of [`Store`](super::store::Store).
#[derive(Default)]
pub struct Records {
    /// Keyed by the position of the first record. A reader takes one block at a time and reads it without the lock.
    blocks: BTreeMap<u64, Arc<Block>>,
    end: u64,
    values: BTreeMap<String, Vec<u8>>,
}

/// Consecutive records.
#[derive(Default)]
pub struct Block {
    bytes: Vec<u8>,
    /// The position and end offset of each record.
    records: Vec<(u64, usize)>,
}

impl Block {
    fn push(&mut self, position: u64, record: &[u8]) {
        self.bytes.extend_from_slice(record);
        self.records.push((position, self.bytes.len()));
    }

    /// Appends records while they fit.
    fn fill<'a>(&mut self, records: &mut Peekable<impl Iterator<Item = (u64, &'a [u8])>>) {
        let fits = |block: &Block, record: &[u8]| block.bytes.is_empty() || block.bytes.len() + record.len() <= BLOCK;
        while let Some((position, record)) = records.next_if(|&(_, record)| fits(self, record)) {
            self.push(position, record);
        }
    }

    /// The records from a position on.
    fn iter(&self, from: u64) -> impl Iterator<Item = (u64, &[u8])> {
        let first = self.records.partition_point(|&(position, _)| position < from);
        (first..self.records.len()).map(|n| {
            let start = n.checked_sub(1).map_or(0, |before| self.records[before].1);
            let (position, end) = self.records[n];
            (position, &self.bytes[start..end])
        })
    }
}

impl Records {
    pub fn range(&self) -> Range<u64> {
        self.blocks.first_key_value().map_or(self.end, |(&first, _)| first)..self.end
    }

    pub fn append(&mut self, at: u64, records: &[&[u8]]) -> Stored<()> {
        if at < self.end {
            return Err(StoreError(format!("position {at} is taken: the next free one is {}", self.end)));
        }
        if records.is_empty() {
            return Ok(());
        }
        self.end = at + records.len() as u64;
        let mut more = (at..).zip(records.iter().copied()).peekable();
        // Size the next block's record list like that of the previous block.
        let usual = self.blocks.last_key_value().map_or(0, |(_, block)| block.records.len());
        let mut is_small = true;
        if let Some(mut last) = self.blocks.last_entry()
            // No reader holds it.
            && let Some(block) = Arc::get_mut(last.get_mut())
        {
            block.fill(&mut more);
            is_small = false;
        }
        while let Some(&(first, record)) = more.peek() {
            let mut block = Block::default();
            // The first block of a log, and one that follows a block being read, may stay small.
            if !is_small || first > at {
                block.bytes.reserve_exact(BLOCK.max(record.len()));
                block.records.reserve(usual + usual / 8);
            }
            block.fill(&mut more);
            self.blocks.insert(first, Arc::new(block));
        }
        Ok(())
    }

    pub fn cut(&mut self, before: u64) {
        let kept = self.blocks.split_off(&before);
        let gone = core::mem::replace(&mut self.blocks, kept);
        if let Some((&first, last)) = gone.last_key_value() {
            let mut rest = Block::default();
            last.iter(before).for_each(|(position, record)| rest.push(position, record));
            self.replace(first, rest);
        }
    }

    pub fn remove(&mut self, positions: &[u64]) {
        let mut positions: BTreeSet<u64> = positions.iter().copied().collect();
        while let Some(&position) = positions.first() {
            let Some(block) = self.block(position).cloned() else { break };
            let (first, last) = (block.records[0].0, block.records[block.records.len() - 1].0);
            let later = positions.split_off(&(last + 1));
            if positions.range(first..).next().is_some() {
                let mut rest = Block::default();
                let kept = block.iter(0).filter(|(position, _)| !positions.contains(position));
                kept.for_each(|(position, record)| rest.push(position, record));
                self.replace(first, rest);
            }
            positions = later;
        }
    }

    pub fn set(&mut self, name: &str, value: &[u8]) {
        match value {
            [] => drop(self.values.remove(name)),
            _ => drop(self.values.insert(name.into(), value.into())),
        }
    }

    pub fn get(&self, name: &str) -> Option<Vec<u8>> {
        self.values.get(name).cloned()
    }

    /// The block with the first record at or after a position.
    pub fn block(&self, from: u64) -> Option<&Arc<Block>> {
        let around = self.blocks.range(..=from).next_back().map(|(_, block)| block);
        let has_it = |block: &&Arc<Block>| block.records.last().is_some_and(|&(last, _)| last >= from);
        around.filter(has_it).or_else(|| self.blocks.range(from..).next().map(|(_, block)| block))
    }

    /// Replaces the block that starts at `first`. An empty block is dropped.
    fn replace(&mut self, first: u64, new: Block) {
        self.blocks.remove(&first);
        if let Some(&(first, _)) = new.records.first() {
            self.blocks.insert(first, Arc::new(new));
        }
    }
}

/// [`Store::read`](super::store::Store::read). `block` calls [`Records::block`] under the lock, so `f` runs without it.
pub fn read(block: &dyn Fn(u64) -> Option<Arc<Block>>, from: u64, f: &mut dyn FnMut(u64, Found<'_>) -> bool) {
    let mut next = from;
    while let Some(block) = block(next) {
        for (position, record) in block.iter(next) {
            if !f(position, Found::Record(record)) {
                return;
            }
            next = position + 1;
        }
    }
}
