//! An in-memory store. Its records are lost when the process exits.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::Peekable;
use std::ops::Range;
use std::sync::Arc;

use bruit_os::lock::Mutex;
use bruit_proto::log::store::{Found, Store, StoreError, Stored};

/// How many bytes of records are kept together, unless a single one is larger. Full blocks have the same size, so a new one takes the
/// place of one that was cut off.
const BLOCK: usize = 64 << 10;

#[derive(Default)]
pub struct Memory(Mutex<Content>);

#[derive(Default)]
struct Content {
    /// Keyed by the position of the first record. A reader takes one block at a time and reads it without the lock.
    blocks: BTreeMap<u64, Arc<Block>>,
    end: u64,
    values: BTreeMap<String, Vec<u8>>,
}

/// Some records, one after the other.
#[derive(Default)]
struct Block {
    bytes: Vec<u8>,
    /// The position and end offset of each record.
    records: Vec<(u64, usize)>,
}

impl Block {
    fn push(&mut self, position: u64, record: &[u8]) {
        self.bytes.extend_from_slice(record);
        self.records.push((position, self.bytes.len()));
    }

    /// Takes records as long as there is room.
    fn fill<'a>(&mut self, records: &mut Peekable<impl Iterator<Item = (u64, &'a [u8])>>) {
        let has_room =
            |block: &Block, record: &[u8]| block.bytes.is_empty() || block.bytes.len() + record.len() <= BLOCK;
        while let Some((position, record)) = records.next_if(|&(_, record)| has_room(self, record)) {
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

impl Content {
    /// The block with the first record that is not before a position.
    fn block(&self, from: u64) -> Option<&Arc<Block>> {
        let around = self.blocks.range(..=from).next_back().map(|(_, block)| block);
        let has_it = |block: &&Arc<Block>| block.records.last().is_some_and(|&(last, _)| last >= from);
        around.filter(has_it).or_else(|| self.blocks.range(from..).next().map(|(_, block)| block))
    }

    /// Puts a block in the place of another one.
    fn replace(&mut self, first: u64, new: Block) {
        self.blocks.remove(&first);
        if let Some(&(first, _)) = new.records.first() {
            self.blocks.insert(first, Arc::new(new));
        }
    }
}

impl Store for Memory {
    fn range(&self) -> Range<u64> {
        let content = self.0.lock();
        content.blocks.first_key_value().map_or(content.end, |(&first, _)| first)..content.end
    }

    fn append(&self, at: u64, records: &[&[u8]]) -> Stored<()> {
        let mut content = self.0.lock();
        if at < content.end {
            return Err(StoreError(format!("position {at} is taken: the next free one is {}", content.end)));
        }
        if records.is_empty() {
            return Ok(());
        }
        content.end = at + records.len() as u64;
        let mut more = (at..).zip(records.iter().copied()).peekable();
        // A block has about as many records as the one before.
        let usual = content.blocks.last_key_value().map_or(0, |(_, block)| block.records.len());
        let mut is_small = true;
        if let Some(mut last) = content.blocks.last_entry()
            // Nobody reads it.
            && let Some(block) = Arc::get_mut(last.get_mut())
        {
            block.fill(&mut more);
            is_small = false;
        }
        while let Some(&(first, record)) = more.peek() {
            let mut block = Block::default();
            // The first block of a log, and one behind a block that is being read, may stay small.
            if !is_small || first > at {
                block.bytes.reserve_exact(BLOCK.max(record.len()));
                block.records.reserve(usual + usual / 8);
            }
            block.fill(&mut more);
            content.blocks.insert(first, Arc::new(block));
        }
        Ok(())
    }

    fn read(&self, from: u64, f: &mut dyn FnMut(u64, Found<'_>) -> bool) -> Stored<()> {
        let mut next = from;
        loop {
            let Some(block) = self.0.lock().block(next).cloned() else { return Ok(()) };
            for (position, record) in block.iter(next) {
                if !f(position, Found::Record(record)) {
                    return Ok(());
                }
                next = position + 1;
            }
        }
    }

    fn cut(&self, before: u64) -> Stored<()> {
        let mut content = self.0.lock();
        let kept = content.blocks.split_off(&before);
        let gone = std::mem::replace(&mut content.blocks, kept);
        if let Some((&first, last)) = gone.last_key_value() {
            let mut rest = Block::default();
            last.iter(before).for_each(|(position, record)| rest.push(position, record));
            content.replace(first, rest);
        }
        Ok(())
    }

    fn remove(&self, positions: &[u64]) -> Stored<()> {
        let mut content = self.0.lock();
        let mut positions: BTreeSet<u64> = positions.iter().copied().collect();
        while let Some(&position) = positions.first() {
            let Some(block) = content.block(position).cloned() else { break };
            let (first, last) = (block.records[0].0, block.records[block.records.len() - 1].0);
            let later = positions.split_off(&(last + 1));
            if positions.range(first..).next().is_some() {
                let mut rest = Block::default();
                let kept = block.iter(0).filter(|(position, _)| !positions.contains(position));
                kept.for_each(|(position, record)| rest.push(position, record));
                content.replace(first, rest);
            }
            positions = later;
        }
        Ok(())
    }

    fn set(&self, name: &str, value: &[u8]) -> Stored<()> {
        let mut content = self.0.lock();
        match value {
            [] => drop(content.values.remove(name)),
            _ => drop(content.values.insert(name.into(), value.into())),
        }
        Ok(())
    }

    fn get(&self, name: &str) -> Stored<Option<Vec<u8>>> {
        Ok(self.0.lock().values.get(name).cloned())
    }
}
