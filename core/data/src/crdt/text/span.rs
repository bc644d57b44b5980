//! Spans: runs of characters that one member typed consecutively. Each span is one entry of the collection.
//!
//! The key holds the span's id and attachment point, so both are immutable. The value holds its length and the
//! characters that are not deleted. Only its creator adds characters, and only at the end, but any member may delete
//! them. Two values of a span can therefore always be joined: the result is the longer one, with the deletions of both.

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use crate::replication::version_vector::Writer;
use bruit_base::wire::cursor::{Malformed, Read, Reader, Writer as Bytes};

/// The maximum size of a span's text, in bytes. Spans are short because each edit resends its span. All replicas have
/// the same limit.
pub const SPAN_MAX: usize = 256;

/// The maximum number of characters in a span, including deleted ones.
const LEN_MAX: u32 = 1 << 30;

/// Identifies a span by its creator, and by the number of spans that this writer had created before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct SpanId {
    /// 0 for the root span, which marks the start of the text on every replica.
    pub writer: u64,
    pub number: u32,
}

impl SpanId {
    pub const BEGINNING: SpanId = SpanId { writer: 0, number: 0 };

    pub fn new(writer: Writer, number: u32) -> SpanId {
        SpanId { writer: writer.get(), number }
    }
}

/// A stable reference to a character. It stays valid after the character is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct Anchor {
    pub span: SpanId,
    /// The character's offset within its span.
    pub offset: u32,
}

impl Anchor {
    pub fn new(span: SpanId, offset: u32) -> Anchor {
        Anchor { span, offset }
    }

    /// Rebuilds an anchor from the result of [`Anchor::numbers`] on any member.
    pub fn from_numbers((writer, number, offset): (u64, u32, u32)) -> Anchor {
        Anchor { span: SpanId { writer, number }, offset }
    }

    pub fn numbers(self) -> (u64, u32, u32) {
        (self.span.writer, self.span.number, self.offset)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Before,
    After,
}

/// The decoded key of a span's entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    pub id: SpanId,
    /// The character to which the span is attached.
    pub beside: Anchor,
    pub side: Side,
}

impl Head {
    const BEGINNING: u8 = 0;
    const SAME_WRITER: u8 = 1;
    const OTHER_WRITER: u8 = 2;

    pub fn to_key(self) -> Vec<u8> {
        let Head { id, beside: Anchor { span, offset }, side } = self;
        let mut key = Vec::with_capacity(32);
        key.extend_from_slice(&id.writer.to_le_bytes());
        let mut w = Bytes(&mut key);
        w.varint(id.number.into());
        w.varint(u64::from(offset) << 1 | u64::from(side == Side::After));
        if span == SpanId::BEGINNING {
            w.byte(Self::BEGINNING);
        } else if span.writer == id.writer {
            w.byte(Self::SAME_WRITER);
            w.varint(span.number.into());
        } else {
            w.byte(Self::OTHER_WRITER);
            w.varint(span.number.into());
            w.0.extend_from_slice(&span.writer.to_le_bytes());
        }
        key
    }

    pub fn read(key: &[u8]) -> Read<Head> {
        let r = &mut Reader::new(key);
        let writer = read_writer(r)?;
        let (id, at) = (SpanId { writer, number: r.short()? }, r.varint()?);
        let span = match r.byte()? {
            Self::BEGINNING => SpanId::BEGINNING,
            Self::SAME_WRITER => SpanId { writer, number: r.short()? },
            Self::OTHER_WRITER => {
                let number = r.short()?;
                SpanId { writer: read_writer(r)?, number }
            }
            _ => return Err(Malformed),
        };
        let offset = u32::try_from(at >> 1).map_err(|_| Malformed)?;
        let side = if at & 1 == 0 { Side::Before } else { Side::After };
        let head = Head { id, beside: Anchor { span, offset }, side };
        // Accept only the canonical encoding.
        if *head.to_key() == *key { Ok(head) } else { Err(Malformed) }
    }
}

fn read_writer(r: &mut Reader<'_>) -> Read<u64> {
    let writer = u64::from_le_bytes(r.take(8)?.try_into().map_err(|_| Malformed)?);
    if writer == 0 { Err(Malformed) } else { Ok(writer) }
}

/// The decoded value of a span's entry.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Content {
    /// The visible characters.
    text: String,
    /// The number of characters, including deleted ones.
    len: u32,
    left: u32,
    /// The deleted ranges: sorted, disjoint and not adjacent.
    gone: Vec<Range<u32>>,
}

impl Content {
    /// The content of the root span: one deleted character.
    pub fn beginning() -> Content {
        Content { text: String::new(), len: 1, left: 0, gone: Vec::from_iter(Some(0..1)) }
    }

    /// The number of characters, including deleted ones.
    pub fn had(&self) -> u32 {
        self.len
    }

    /// The number of visible characters.
    pub fn left(&self) -> u32 {
        self.left
    }

    /// The size of the visible characters, in bytes.
    pub fn bytes(&self) -> usize {
        self.text.len()
    }

    /// The number of visible characters before `offset`.
    pub fn left_before(&self, offset: u32) -> u32 {
        let gone = self.gone.iter().take_while(|gone| gone.start < offset);
        offset - gone.map(|gone| gone.end.min(offset) - gone.start).sum::<u32>()
    }

    /// The offset of the `nth` visible character, counting from 0.
    pub fn offset(&self, nth: u32) -> u32 {
        let skip =
            |offset, gone: &Range<u32>| if gone.start <= offset { offset + gone.end - gone.start } else { offset };
        self.gone.iter().fold(nth, skip)
    }

    /// The visible characters in a range of offsets.
    pub fn text(&self, range: Range<u32>) -> &str {
        self.nth(self.left_before(range.start)..self.left_before(range.end))
    }

    /// A range of the visible characters, by visible index.
    pub fn nth(&self, range: Range<u32>) -> &str {
        &self.text[self.byte(range.start)..self.byte(range.end)]
    }

    fn byte(&self, nth: u32) -> usize {
        if self.text.len() == self.left as usize {
            return nth as usize;
        }
        self.text.char_indices().nth(nth as usize).map_or(self.text.len(), |(at, _)| at)
    }

    /// Appends characters.
    pub fn push(&mut self, text: &str, chars: u32) {
        self.text.push_str(text);
        (self.len, self.left) = (self.len + chars, self.left + chars);
    }

    /// The remaining capacity, in bytes.
    pub fn spare_bytes(&self) -> usize {
        if self.len < LEN_MAX - SPAN_MAX as u32 { SPAN_MAX - self.text.len() } else { 0 }
    }

    pub fn delete(&mut self, range: Range<u32>) {
        let range = range.start..range.end.min(self.len);
        if range.is_empty() {
            return;
        }
        let (first, end) = (self.left_before(range.start), self.left_before(range.end));
        self.text.replace_range(self.byte(first)..self.byte(end), "");
        self.left -= end - first;
        // Merge adjacent and overlapping ranges.
        let at = self.gone.partition_point(|gone| gone.end < range.start);
        let past = self.gone.partition_point(|gone| gone.start <= range.end);
        let start = self.gone[at..past].first().map_or(range.start, |gone| gone.start.min(range.start));
        let end = self.gone[at..past].last().map_or(range.end, |gone| gone.end.max(range.end));
        self.gone.splice(at..past, Some(start..end));
    }

    /// Merges another replica's value of the same span.
    pub fn join(&mut self, mut other: Content) {
        if other.len > self.len {
            core::mem::swap(self, &mut other);
        }
        other.gone.into_iter().for_each(|gone| self.delete(gone));
    }

    /// Encodes the content as pairs of a deleted count and a run of visible text.
    pub fn write(&self, value: &mut Vec<u8>) {
        let mut w = Bytes(value);
        let (mut from, mut gone_here) = (0, 0);
        for gone in self.gone.iter().cloned().chain(Some(self.len..self.len)) {
            if gone.start > from {
                w.varint(gone_here);
                w.text(self.text(from..gone.start));
                gone_here = 0;
            }
            gone_here += u64::from(gone.end - gone.start);
            from = gone.end;
        }
        if gone_here > 0 {
            w.varint(gone_here);
            w.text("");
        }
    }

    pub fn read(value: &[u8]) -> Read<Content> {
        let (r, mut content) = (&mut Reader::new(value), Content::default());
        while !r.is_empty() {
            let (gone, text) = (r.short()?, r.text()?);
            let chars = u32::try_from(text.chars().count()).map_err(|_| Malformed)?;
            let end = content.len.checked_add(gone).ok_or(Malformed)?;
            if end.checked_add(chars).is_none_or(|len| len > LEN_MAX) {
                return Err(Malformed);
            }
            if gone > 0 {
                // Merge adjacent ranges.
                match content.gone.last_mut().filter(|last| last.end == content.len) {
                    Some(last) => last.end = end,
                    None => content.gone.push(content.len..end),
                }
            }
            content.len = end;
            content.push(text, chars);
        }
        if content.len == 0 || content.text.len() > SPAN_MAX { Err(Malformed) } else { Ok(content) }
    }
}
