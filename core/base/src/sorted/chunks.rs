//! A sequence that is stored in short vectors, so that an insertion or a removal moves few items.

use alloc::vec::Vec;
use core::cmp::Ordering;
use core::{mem, slice};

/// A longer chunk is split, and a shorter one is merged with a neighbour. Neither bound is derived.
const CHUNK_MAX: usize = 64;
const CHUNK_MIN: usize = 16;

/// Only a sole chunk can be empty. It keeps its allocation, because many tables alternate between no entry and one.
#[derive(Clone)]
pub(super) struct Chunks<T> {
    chunks: Vec<Vec<T>>,
    len: usize,
}

/// The position of an item, or the end of the last chunk. Any change of the sequence invalidates it.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    chunk: usize,
    index: usize,
}

impl<T> Chunks<T> {
    pub const fn new() -> Self {
        Chunks { chunks: Vec::new(), len: 0 }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn get(&self, at: Position) -> Option<&T> {
        self.chunks.get(at.chunk)?.get(at.index)
    }

    pub fn item_mut(&mut self, at: Position) -> &mut T {
        &mut self.chunks[at.chunk][at.index]
    }

    pub fn first(&self) -> Option<Position> {
        (self.len > 0).then_some(Position::default())
    }

    pub fn last(&self) -> Option<Position> {
        let end = self.end();
        Some(Position { index: end.index.checked_sub(1)?, ..end })
    }

    pub fn end(&self) -> Position {
        match self.chunks.last() {
            Some(last) => Position { chunk: self.chunks.len() - 1, index: last.len() },
            None => Position::default(),
        }
    }

    /// Like `slice::binary_search_by`: the position of an equal item, or where one belongs.
    #[inline]
    pub fn search(&self, compare: impl Fn(&T) -> Ordering) -> Result<Position, Position> {
        let [earlier @ .., last] = &self.chunks[..] else { return Err(Position::default()) };
        let (Ok(chunk) | Err(chunk)) = bisect(earlier, |items| items.last().map_or(Ordering::Less, &compare));
        match bisect(earlier.get(chunk).unwrap_or(last), &compare) {
            Ok(index) => Ok(Position { chunk, index }),
            Err(index) => Err(Position { chunk, index }),
        }
    }

    #[inline(never)]
    pub fn insert(&mut self, mut at: Position, item: T) -> &mut T {
        if !matches!(self.chunks.get(at.chunk), Some(chunk) if chunk.len() < CHUNK_MAX) {
            at = self.make_room(at);
        }
        self.len += 1;
        let chunk = &mut self.chunks[at.chunk];
        chunk.insert(at.index, item);
        &mut chunk[at.index]
    }

    /// Creates the first chunk, or splits a full one. Returns where `at` is now.
    #[cold]
    fn make_room(&mut self, at: Position) -> Position {
        const HALF: usize = CHUNK_MAX / 2;
        let (next, items) = match self.chunks.get_mut(at.chunk) {
            Some(full) => (at.chunk + 1, full.split_off(HALF)),
            None => {
                // Many of a node's maps never get a second item.
                self.chunks.reserve_exact(1);
                (0, Vec::with_capacity(1))
            }
        };
        self.chunks.insert(next, items);
        if at.index < HALF {
            return at;
        }
        // With ascending keys, the lower half never grows again.
        self.chunks[at.chunk].shrink_to_fit();
        Position { chunk: next, index: at.index - HALF }
    }

    #[inline(never)]
    pub fn remove(&mut self, at: Position) -> T {
        self.len -= 1;
        let item = self.chunks[at.chunk].remove(at.index);
        if self.chunks.len() > 1 {
            self.merge_if_short(at.chunk);
        }
        item
    }

    /// A short chunk stays only beside a long one, so memory follows the number of items.
    #[inline(never)]
    fn merge_if_short(&mut self, chunk: usize) {
        let left = chunk.saturating_sub(1);
        let is_short = self.chunks[chunk].len() < CHUNK_MIN;
        if let [first, second, ..] = &mut self.chunks[left..]
            && is_short
            && first.len() + second.len() <= CHUNK_MAX
        {
            first.append(second);
            self.chunks.remove(left + 1);
        }
    }

    /// Visits the items in order. It is not generic, so that all callers share one copy.
    #[inline(never)]
    pub fn retain(&mut self, keep: &mut dyn FnMut(&mut T) -> bool) {
        let mut kept: usize = 0;
        self.len = 0;
        for at in 0..self.chunks.len() {
            let mut items = mem::take(&mut self.chunks[at]);
            items.retain_mut(&mut *keep);
            self.len += items.len();
            if kept > 0 && self.chunks[kept - 1].len() + items.len() <= CHUNK_MAX {
                self.chunks[kept - 1].append(&mut items);
            } else {
                self.chunks[kept] = items;
                kept += 1;
            }
        }
        self.chunks.truncate(kept);
    }

    pub fn iter(&self) -> Iter<'_, T> {
        Iter { front: &[], middle: &self.chunks, back: &[] }
    }

    /// The items from `start` up to `end`; none if `end` comes first.
    pub fn between(&self, start: Position, end: Position) -> Iter<'_, T> {
        let chunks = if start < end { &self.chunks[start.chunk..=end.chunk] } else { &[] };
        match chunks {
            [] => Iter { front: &[], middle: &[], back: &[] },
            [only] => Iter { front: &only[start.index..end.index], middle: &[], back: &[] },
            [first, middle @ .., last] => Iter { front: &first[start.index..], middle, back: &last[..end.index] },
        }
    }

    pub fn iter_mut(&mut self) -> Flat<slice::IterMut<'_, Vec<T>>, slice::IterMut<'_, T>> {
        Flat { chunks: self.chunks.iter_mut(), items: Default::default() }
    }

    pub fn into_items(self) -> IntoIter<T> {
        Flat { chunks: self.chunks.into_iter(), items: Default::default() }
    }
}

/// A binary search that stops at the first match, which suits tables with few entries.
fn bisect<T>(items: &[T], compare: impl Fn(&T) -> Ordering) -> Result<usize, usize> {
    let (mut low, mut high) = (0, items.len());
    while low < high {
        let middle = (low + high) / 2;
        match compare(&items[middle]) {
            Ordering::Less => low = middle + 1,
            Ordering::Equal => return Ok(middle),
            Ordering::Greater => high = middle,
        }
    }
    Err(low)
}

pub struct Iter<'a, T> {
    front: &'a [T],
    middle: &'a [Vec<T>],
    back: &'a [T],
}

impl<T> Clone for Iter<'_, T> {
    fn clone(&self) -> Self {
        Iter { ..*self }
    }
}

impl<'a, T> Iterator for Iter<'a, T> {
    type Item = &'a T;

    fn next(&mut self) -> Option<&'a T> {
        if self.front.is_empty() {
            match self.middle {
                [first, rest @ ..] => (self.front, self.middle) = (first, rest),
                [] => (self.front, self.back) = (self.back, &[]),
            }
        }
        let [item, rest @ ..] = self.front else { return None };
        self.front = rest;
        Some(item)
    }
}

impl<'a, T> DoubleEndedIterator for Iter<'a, T> {
    fn next_back(&mut self) -> Option<&'a T> {
        if self.back.is_empty() {
            match self.middle {
                [rest @ .., last] => (self.middle, self.back) = (rest, last),
                [] => (self.front, self.back) = (&[], self.front),
            }
        }
        let [rest @ .., item] = self.back else { return None };
        self.back = rest;
        Some(item)
    }
}

/// `Iterator::flatten`, without its specialized folds.
pub struct Flat<C, I> {
    chunks: C,
    items: I,
}

pub type IntoIter<T> = Flat<alloc::vec::IntoIter<Vec<T>>, alloc::vec::IntoIter<T>>;

impl<C: Iterator<Item: IntoIterator<IntoIter = I>>, I: Iterator> Iterator for Flat<C, I> {
    type Item = I::Item;

    fn next(&mut self) -> Option<I::Item> {
        loop {
            if let item @ Some(_) = self.items.next() {
                return item;
            }
            self.items = self.chunks.next()?.into_iter();
        }
    }
}
