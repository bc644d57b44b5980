//! The order of all characters, including deleted ones (tombstones). The text consists of the visible ones.
//!
//! Fugue: Weidner and Kleppmann, *The Art of the Fugue: Minimizing Interleaving in Collaborative Text Editing* (2023).
//! The characters form a tree. A new character is attached after its left neighbour, or before its right neighbour if
//! that one already descends from the left one. Concurrent insertions at the same position form separate branches, so
//! they never interleave.
//!
//! A span is a branch without forks: each character is attached after the previous one. Other spans are attached before
//! or after one of its characters, in this order:
//!
//! ```text
//! [before 0] 0 [before 1] 1 … [before n] n [after n] … [after 1] [after 0]
//! ```
//!
//! Spans at the same position are ordered by id. The order therefore depends only on the entries' keys, not on when
//! they arrive. A span whose parent character has not arrived yet waits for it.
//!
//! Spans are never removed, so a writer refills its emptied ones. A long insertion is a *chain* of spans, each attached
//! after the previous one. A later insertion follows one chain, and never starts inside another writer's, so two of
//! them do not interleave.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem::take;
use core::ops::Bound::{Excluded, Unbounded};
use core::ops::Range;

use super::sequence::{Part, Piece, Sequence};
use super::span::{Anchor, Content, Head, SPAN_MAX, Side, SpanId};
use crate::replication::version_vector::Writer;
use bruit_base::blob::Blob;

/// How many fully deleted pieces are scanned for the end of a local span. A long insertion scans one more per byte.
const DEAD_MAX: usize = 8;

/// A change to a text: replaces `deleted` characters, starting at index `at`.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Edit {
    pub at: usize,
    pub deleted: usize,
    pub inserted: String,
}

impl Edit {
    #[doc(hidden)]
    pub fn new(at: usize, deleted: usize, inserted: String) -> Edit {
        Edit { at, deleted, inserted }
    }
}

#[derive(Debug)]
pub struct Span {
    pub key: Blob,
    pub content: Content,
    /// The number of the local write in its entry, or 0 if another member has written it since.
    pub written: u64,
    is_touched: bool,
    id: SpanId,
    /// In text order.
    pieces: Vec<Piece>,
}

/// An attachment point beside a span's character. `After` slots sort behind all `Before` slots, by descending offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Slot(u64);

impl Slot {
    const FIRST_AFTER: u64 = 1 << 32;

    fn new(offset: u32, side: Side) -> Slot {
        match side {
            Side::Before => Slot(offset.into()),
            Side::After => Slot(Self::FIRST_AFTER + u64::from(u32::MAX - offset)),
        }
    }

    fn is_after(self) -> bool {
        self.0 >= Self::FIRST_AFTER
    }
}

#[derive(Debug)]
pub struct Text {
    /// The first span is the root, which marks the start of the text.
    spans: Vec<Span>,
    numbers: BTreeMap<SpanId, u32>,
    /// The child spans attached to each span's characters.
    beside: BTreeMap<(u32, Slot, SpanId), u32>,
    sequence: Sequence,
    /// Spans whose parent character has not arrived yet, keyed by that character.
    waiting: BTreeMap<(Anchor, Blob), Content>,
    /// Spans changed by local edits since the last `take_touched`.
    touched: Vec<u32>,
    /// The number of spans that this writer has created.
    begun: u32,
}

impl Default for Text {
    fn default() -> Text {
        let beginning = Span {
            key: Blob::new(&[]),
            content: Content::beginning(),
            written: 0,
            is_touched: false,
            id: SpanId::BEGINNING,
            pieces: Vec::new(),
        };
        let mut text = Text {
            spans: Vec::from([beginning]),
            numbers: BTreeMap::from([(SpanId::BEGINNING, 0)]),
            beside: BTreeMap::new(),
            sequence: Sequence::new(Part { span: 0, from: 0, to: 1 }),
            waiting: BTreeMap::new(),
            touched: Vec::new(),
            begun: 0,
        };
        text.spans[0].pieces.push(text.sequence.first());
        text
    }
}

impl Text {
    /// The number of visible characters.
    pub fn len(&self) -> usize {
        self.sequence.left_in_all()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The visible characters in a range.
    pub fn read(&self, range: Range<usize>) -> String {
        let mut text = String::new();
        let Some((mut piece, mut from)) = self.sequence.find(range.start) else { return text };
        let mut wanted = range.len();
        while wanted > 0 {
            let left = self.sequence.left(piece);
            let to = usize::min(left as usize, from as usize + wanted) as u32;
            let part = self.sequence.part(piece);
            let content = &self.spans[part.span as usize].content;
            let before = content.left_before(part.from);
            text.push_str(content.nth(before + from..before + to));
            wanted -= (to - from) as usize;
            let Some(next) = self.sequence.next(piece) else { break };
            (piece, from) = (next, 0);
        }
        text
    }

    // --- anchors ---

    /// An anchor to the character before position `at`. It stays valid after that character is deleted.
    pub fn anchor(&self, at: usize) -> Anchor {
        let (span, offset) = self.character_before(at);
        Anchor { span: self.spans[span as usize].id, offset }
    }

    /// An anchor's current position, or `None` if its character has not arrived.
    pub fn position(&self, anchor: Anchor) -> Option<usize> {
        let span = &self.spans[*self.numbers.get(&anchor.span)? as usize];
        if anchor.offset >= span.content.had() {
            return None;
        }
        let piece = span.pieces[self.piece_at(span, anchor.offset)];
        let from = self.sequence.part(piece).from;
        let left = span.content.left_before(anchor.offset + 1) - span.content.left_before(from);
        Some(self.sequence.before(piece) + left as usize)
    }

    fn character_before(&self, at: usize) -> (u32, u32) {
        let Some(last) = at.checked_sub(1) else { return (0, 0) };
        let (piece, nth) = self.sequence.find(last).expect("callers check the position");
        let part = self.sequence.part(piece);
        let content = &self.spans[part.span as usize].content;
        (part.span, content.offset(content.left_before(part.from) + nth))
    }

    /// The index of the span's piece that contains the character.
    fn piece_at(&self, span: &Span, offset: u32) -> usize {
        span.pieces.partition_point(|&piece| self.sequence.part(piece).from <= offset) - 1
    }

    // --- local edits ---

    /// Inserts characters. `at` must not exceed the length.
    pub fn insert(&mut self, writer: Writer, at: usize, text: &str) {
        let (mut span, mut offset) = self.character_before(at);
        let mut rest = text;
        let mut next = self.own_end(writer, (span, offset), text.len());
        // Other members insert directly after the last visible character, which would be inside the chain.
        let may_refill = next != Some(span) || offset + 1 < self.spans[span as usize].content.had();
        while let Some(own) = next {
            rest = self.extend(own, rest);
            (span, offset) = (own, self.spans[own as usize].content.had() - 1);
            next = if may_refill && !rest.is_empty() { self.empty_successor(own) } else { None };
        }
        while !rest.is_empty() {
            span = self.begin(writer, span, offset);
            rest = self.extend(span, rest);
            offset = self.spans[span as usize].content.had() - 1;
        }
    }

    /// Adopts an inherited writer id, and with it that writer's spans.
    pub fn continue_as(&mut self, writer: Writer) {
        let placed = self.numbers.range(..=SpanId::new(writer, u32::MAX)).next_back().map(|(&id, _)| id);
        let waiting = self.waiting.keys().filter_map(|(_, key)| Some(Head::read(key).ok()?.id));
        let own = placed.into_iter().chain(waiting).filter(|id| id.writer == writer.get());
        self.begun = own.map(|id| id.number.saturating_add(1)).max().unwrap_or(0);
    }

    /// Finds a local span that ends between a character and the next visible one, and that an insertion of `len` bytes
    /// can extend.
    fn own_end(&self, writer: Writer, (span, offset): (u32, u32), len: usize) -> Option<u32> {
        let of = &self.spans[span as usize];
        let (mut piece, mut from) = (of.pieces[self.piece_at(of, offset)], offset + 1);
        // The next span of the other writer's chain that the search is in.
        let mut foreign = None;
        // The insertion may continue a run of typing, which must not skip a place where others insert.
        let may_continue = of.id.writer == writer.get();
        for _ in 0..DEAD_MAX + len {
            let &Part { span, to, .. } = self.sequence.part(piece);
            let of = &self.spans[span as usize];
            if of.content.left_before(to) > of.content.left_before(from) || may_continue && of.id.writer != writer.get()
            {
                return None;
            }
            if to == of.content.had() && foreign.is_none_or(|next| next == span) {
                if of.id.writer != writer.get() {
                    foreign = self.successor(span).filter(|_| from < to);
                } else if of.content.spare_bytes() > 0 {
                    return Some(span);
                } else if len < SPAN_MAX {
                    return None;
                }
            }
            piece = self.sequence.next(piece)?;
            from = self.sequence.part(piece).from;
        }
        None
    }

    /// The next span of a chain.
    fn successor(&self, number: u32) -> Option<u32> {
        let after = (number, Slot(Slot::FIRST_AFTER), SpanId::BEGINNING)..(number + 1, Slot(0), SpanId::BEGINNING);
        let writer = self.spans[number as usize].id.writer;
        self.beside.range(after).find(|((.., id), _)| id.writer == writer).map(|(_, &next)| next)
    }

    /// The next span of a chain, if no visible character lies between the two spans' ends.
    fn empty_successor(&self, number: u32) -> Option<u32> {
        let end = |number: u32| {
            let &last = self.spans[number as usize].pieces.last().expect("each span has a piece");
            self.sequence.before(last) + self.sequence.left(last) as usize
        };
        self.successor(number).filter(|&next| end(next) == end(number))
    }

    /// Appends as much of the text as fits in the span, and returns the rest.
    fn extend<'a>(&mut self, number: u32, text: &'a str) -> &'a str {
        let span = &mut self.spans[number as usize];
        let (now, rest) = text.split_at(boundary(text, span.content.spare_bytes()));
        if !now.is_empty() {
            let chars = if now.len() == 1 { 1 } else { now.chars().count() as u32 };
            span.content.push(now, chars);
            let piece = *span.pieces.last().expect("each span has a piece");
            let (from, left) = (self.sequence.part(piece).from, self.sequence.left(piece));
            self.sequence.set(piece, from..span.content.had(), left + chars);
            self.touch(number);
        }
        rest
    }

    /// Creates an empty local span after a character.
    fn begin(&mut self, writer: Writer, span: u32, offset: u32) -> u32 {
        let of = &self.spans[span as usize];
        let piece = of.pieces[self.piece_at(of, offset)];
        let after = (span, Slot::new(offset, Side::After), SpanId::BEGINNING);
        let beside_after =
            self.beside.range(after..).next().is_some_and(|(key, _)| (key.0, key.1) == (after.0, after.1));
        let (beside, side) = if offset + 1 == of.content.had() && !beside_after {
            (Anchor { span: of.id, offset }, Side::After)
        } else if offset + 1 < self.sequence.part(piece).to {
            (Anchor { span: of.id, offset: offset + 1 }, Side::Before)
        } else {
            let next = self.sequence.next(piece).expect("something is written after the character");
            let &Part { span, from, .. } = self.sequence.part(next);
            (Anchor { span: self.spans[span as usize].id, offset: from }, Side::Before)
        };
        let id = SpanId::new(writer, self.begun);
        self.begun += 1;
        let key = Blob::new(&Head { id, beside, side }.to_key());
        self.place(key, id, self.numbers[&beside.span], Slot::new(beside.offset, side))
    }

    /// Deletes characters. The range must be within the text.
    pub fn delete(&mut self, at: usize, count: usize) {
        let mut rest = count;
        while rest > 0 {
            let (piece, nth) = self.sequence.find(at).expect("callers check the position");
            let (part, left) = (self.sequence.part(piece).clone(), self.sequence.left(piece));
            let now = usize::min(rest, (left - nth) as usize) as u32;
            let content = &mut self.spans[part.span as usize].content;
            let first = content.left_before(part.from) + nth;
            // The range may include characters that are already deleted.
            content.delete(content.offset(first)..content.offset(first + now - 1) + 1);
            self.sequence.set(piece, part.from..part.to, left - now);
            self.touch(part.span);
            rest -= now as usize;
        }
    }

    fn touch(&mut self, number: u32) {
        let span = &mut self.spans[number as usize];
        if !core::mem::replace(&mut span.is_touched, true) {
            self.touched.push(number);
        }
    }

    /// The spans that local edits have changed since the last call of [`Text::take_touched`].
    pub fn touched(&self) -> &[u32] {
        &self.touched
    }

    pub fn take_touched(&mut self) -> Vec<u32> {
        let touched = take(&mut self.touched);
        touched.iter().for_each(|&number| self.spans[number as usize].is_touched = false);
        touched
    }

    pub fn span(&self, number: u32) -> &Span {
        &self.spans[number as usize]
    }

    pub fn span_mut(&mut self, number: u32) -> &mut Span {
        &mut self.spans[number as usize]
    }

    // --- remote edits ---

    /// Merges an entry. Returns `false`, and ignores it as forged, if its span exists under another key, or if it
    /// claims to be a span of this member (`own`) that was never created.
    pub fn take_in(
        &mut self,
        own: Option<Writer>,
        key: &Blob,
        head: Head,
        content: Content,
        edits: &mut Vec<Edit>,
    ) -> bool {
        let has_other_key = |number: &u32| self.spans[*number as usize].key != *key;
        let is_made_up = Some(head.id.writer) == own.map(Writer::get) && head.id.number >= self.begun;
        if is_made_up || self.numbers.get(&head.id).is_some_and(has_other_key) {
            return false;
        }
        let mut todo = Vec::from([(key.clone(), head, content)]);
        while let Some((key, Head { id, beside, side }, content)) = todo.pop() {
            let number = match (self.numbers.get(&id), self.numbers.get(&beside.span)) {
                (Some(&number), _) => number,
                (None, Some(&span)) if beside.offset < self.spans[span as usize].content.had() => {
                    self.place(key, id, span, Slot::new(beside.offset, side))
                }
                _ => {
                    self.waiting.insert((beside, key), content);
                    continue;
                }
            };
            let before = self.spans[number as usize].content.had();
            self.join(number, content, edits);
            let (none, now) = (Blob::new(&[]), self.spans[number as usize].content.had());
            while now > before && !self.waiting.is_empty() {
                let [first, end] = [before, now].map(|offset| (Anchor { span: id, offset }, none.clone()));
                let Some((next, _)) = self.waiting.range(first..end).next() else { break };
                let next = next.clone();
                let content = self.waiting.remove(&next).expect("it was found above");
                todo.extend(Head::read(&next.1).ok().map(|head| (next.1, head, content)));
            }
        }
        true
    }

    fn join(&mut self, number: u32, other: Content, edits: &mut Vec<Edit>) {
        let span = &mut self.spans[number as usize];
        span.written = 0;
        if span.content == other {
            return;
        }
        let mut content = span.content.clone();
        content.join(other);
        let before = core::mem::replace(&mut span.content, content);
        let (content, last) = (&span.content, span.pieces.len() - 1);
        for (n, &piece) in span.pieces.iter().enumerate() {
            let &Part { from, to, .. } = self.sequence.part(piece);
            let (old, to) = (before.text(from..to), if n == last { content.had() } else { to });
            let new = content.text(from..to);
            if let Some(edit) = difference(old, new) {
                edits.push(Edit { at: self.sequence.before(piece) + edit.at, ..edit });
            }
            self.sequence.set(piece, from..to, content.left_before(to) - content.left_before(from));
        }
    }

    /// Inserts a new, empty span into the tree.
    fn place(&mut self, key: Blob, id: SpanId, beside: u32, slot: Slot) -> u32 {
        let number = self.spans.len() as u32;
        let next = self.beside.range((Excluded((beside, slot, id)), Unbounded)).next();
        let next = next.filter(|((span, at, _), _)| *span == beside && (slot.is_after() || *at == slot));
        let part = Part { span: number, from: 0, to: 0 };
        let piece = match next {
            Some((_, &next)) => self.sequence.insert_before(self.first_piece(next), part, 0),
            None if slot.is_after() => self.sequence.insert_after(self.last_piece(beside), part, 0),
            None => {
                let piece = self.split(beside, slot.0 as u32);
                self.sequence.insert_before(piece, part, 0)
            }
        };
        self.beside.insert((beside, slot, id), number);
        self.numbers.insert(id, number);
        let pieces = Vec::from([piece]);
        self.spans.push(Span { key, content: Content::default(), written: 0, is_touched: false, id, pieces });
        number
    }

    /// Returns the piece that starts at a character, splitting one if necessary.
    fn split(&mut self, number: u32, offset: u32) -> Piece {
        let span = &self.spans[number as usize];
        let at = self.piece_at(span, offset);
        let (piece, content) = (span.pieces[at], &span.content);
        let &Part { from, to, .. } = self.sequence.part(piece);
        if from == offset {
            return piece;
        }
        let first = content.left_before(offset) - content.left_before(from);
        let rest = self.sequence.left(piece) - first;
        self.sequence.set(piece, from..offset, first);
        let new = self.sequence.insert_after(piece, Part { span: number, from: offset, to }, rest);
        self.spans[number as usize].pieces.insert(at + 1, new);
        new
    }

    /// The first piece of a span's subtree.
    fn first_piece(&self, number: u32) -> Piece {
        let mut number = number;
        loop {
            let first = self.beside.range((number, Slot::new(0, Side::Before), SpanId::BEGINNING)..).next();
            match first {
                Some((&(span, slot, _), &first)) if span == number && slot == Slot::new(0, Side::Before) => {
                    number = first
                }
                _ => return self.spans[number as usize].pieces[0],
            }
        }
    }

    /// The last piece of a span's subtree.
    fn last_piece(&self, number: u32) -> Piece {
        let mut number = number;
        loop {
            let last = self.beside.range(..(number + 1, Slot(0), SpanId::BEGINNING)).next_back();
            match last {
                Some((&(span, slot, _), &last)) if span == number && slot.is_after() => number = last,
                _ => return *self.spans[number as usize].pieces.last().expect("each span has a piece"),
            }
        }
    }
}

/// The last character boundary at or below `bytes`.
fn boundary(text: &str, bytes: usize) -> usize {
    (0..=bytes.min(text.len())).rev().find(|&at| text.is_char_boundary(at)).unwrap_or(0)
}

/// The edit that turns `old` into `new`, if they differ.
fn difference(old: &str, new: &str) -> Option<Edit> {
    if old == new {
        return None;
    }
    let same = old.chars().zip(new.chars()).take_while(|(a, b)| a == b);
    let (at, bytes) = same.fold((0, 0), |(at, bytes), (c, _)| (at + 1, bytes + c.len_utf8()));
    let (old, new) = (&old[bytes..], &new[bytes..]);
    let same: usize =
        old.chars().rev().zip(new.chars().rev()).take_while(|(a, b)| a == b).map(|(c, _)| c.len_utf8()).sum();
    let deleted = old[..old.len() - same].chars().count();
    Some(Edit { at, deleted, inserted: new[..new.len() - same].into() })
}
