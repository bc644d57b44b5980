//! Text edits: local edits become writes, and remote writes become edits.
//!
//! The text is derived from the entries and kept beside them. Until a delta is built, local edits change only the text:
//! each changed span gets a dot in the entries, and its value is filled in with the delta. This keeps typing cheap.

use alloc::format;
use alloc::vec::Vec;
use core::ops::Range;

use super::order::{Edit, Text};
use super::span::{Anchor, Content, Head, SPAN_MAX};
use crate::crdt::entries::{ENTRY_WEIGHT, Entry, FOREVER, Replaced, Value};
use crate::crdt::replica::{Kind, Outcome, Replica};
use crate::replication::version_vector::Writer;
use bruit_base::blob::Blob;
use bruit_base::error::{Code, Error, Result};
use bruit_base::time::Now;

impl Replica {
    /// The collection's text, or `E_UNSUPPORTED` for another kind of collection.
    pub fn text(&self) -> Result<&Text> {
        self.must_be(Kind::Text, "characters").map(|()| &self.text)
    }

    /// Inserts characters at index `at`. Returns the number of the last write, for [`Replica::wait`].
    ///
    /// Returns `E_INVALID` if `at` is out of range, `E_LIMIT` or `E_UNSUPPORTED`. On error, nothing changes.
    pub fn insert_text(&mut self, now: Now, at: usize, text: &str) -> Result<u64> {
        self.must_be(Kind::Text, "characters")?;
        self.must_reach(at, "at")?;
        let needed = text.len() + text.len() / SPAN_MAX * ENTRY_WEIGHT;
        self.check_quota(needed)?;
        let (writer, known) = (self.typist(), self.text.touched().len());
        self.text.insert(writer, at, text);
        self.write_spans(now, known);
        Ok(self.last_write())
    }

    /// Deletes characters. Concurrent insertions within the range survive.
    pub fn delete_text(&mut self, now: Now, range: Range<usize>) -> Result<u64> {
        self.must_be(Kind::Text, "characters")?;
        if range.start > range.end {
            let text = format!("the range {range:?} ends before it begins; nothing changed");
            return Err(Error::new(Code::Invalid, text));
        }
        self.must_reach(range.end, "at + count")?;
        let known = self.text.touched().len();
        self.text.delete(range.start, range.len());
        self.write_spans(now, known);
        Ok(self.last_write())
    }

    /// Returns a stable reference to a position; see [`Text::anchor`]. `E_INVALID` if `at` is out of range.
    pub fn anchor(&self, at: usize) -> Result<Anchor> {
        self.must_be(Kind::Text, "characters")?;
        self.must_reach(at, "at")?;
        Ok(self.text.anchor(at))
    }

    /// The position of an anchor. `E_NOT_FOUND` if its character has not arrived.
    pub fn resolve(&self, anchor: Anchor) -> Result<usize> {
        let text = "the anchor refers to an edit that has not reached this replica yet; nothing changed";
        self.text()?.position(anchor).ok_or_else(|| Error::new(Code::NotFound, text))
    }

    /// The `count` characters that end with the anchored one. If that is deleted, the range is empty for one character,
    /// and `E_CHANGED` for more. `E_INVALID` if there are too few.
    pub fn range_before(&self, anchor: Anchor, count: usize) -> Result<Range<usize>> {
        let end = self.resolve(anchor)?;
        match (self.text.anchor(end) == anchor, end.checked_sub(count)) {
            (true, Some(start)) => Ok(start..end),
            (true, None) => {
                let text = format!(
                    "count is {count}: expected at most {end}, the characters before the anchor; nothing changed"
                );
                Err(Error::new(Code::Invalid, text))
            }
            (false, _) if count <= 1 => Ok(end..end),
            (false, _) => Err(Error::new(Code::Changed, "the anchored character was deleted; nothing changed")),
        }
    }

    fn must_reach(&self, end: usize, what: &str) -> Result<()> {
        let len = self.text.len();
        if end <= len {
            return Ok(());
        }
        let text = format!("{what} is {end}: expected at most {len}, the number of characters; nothing changed");
        Err(Error::new(Code::Invalid, text))
    }

    /// Allocates a write for each changed span, unless it already has an unsealed one.
    fn write_spans(&mut self, now: Now, known: usize) {
        for n in known..self.text.touched().len() {
            let number = self.text.touched()[n];
            let span = self.text.span(number);
            if span.written < self.sealed {
                let key = span.key.clone();
                // A placeholder. The value is filled in when the delta is built.
                let value = Value::Bytes(self.text.span(0).key.clone());
                let written = self.write(now, &key, Replaced::All, Some((FOREVER, value)));
                self.text.span_mut(number).written = written;
            }
        }
    }

    /// Copies the edited spans into the entries. Called before a delta is built, and before remote writes are applied.
    pub(in crate::crdt) fn write_text(&mut self) {
        for number in self.text.take_touched() {
            let span = self.text.span(number);
            let mut value = Vec::with_capacity(span.content.bytes() + 8);
            span.content.write(&mut value);
            self.entries.change_first(&span.key, |first| {
                debug_assert!(first.dot == self.tenure.dot(span.written), "the last own write stands first");
                first.value = Value::Bytes(Blob::new(&value));
            });
        }
    }

    /// Turns changed entries into edits of the text.
    pub(in crate::crdt) fn edit_text(&mut self, out: &mut Outcome) {
        let own = (!self.is_retired()).then(|| self.tenure.writer());
        for key in out.changed.drain(..) {
            if let Some(entry) = self.entries.get(&key) {
                self.counts.malformed += u64::from(!take_in(&mut self.text, own, entry, &mut out.edits));
            }
        }
    }

    /// Rebuilds the text from all entries.
    pub(in crate::crdt) fn load_text(&mut self) {
        for entry in self.entries.after(None) {
            self.counts.malformed +=
                u64::from(!take_in(&mut self.text, Some(self.settings.writer), entry, &mut Vec::new()));
        }
    }
}

/// Merges an entry into the text. Returns `false`, and ignores the entry, if it is malformed.
fn take_in(text: &mut Text, own: Option<Writer>, entry: &Entry, edits: &mut Vec<Edit>) -> bool {
    let contents = entry.siblings().filter_map(|sibling| match &sibling.value {
        Value::Bytes(bytes) => Content::read(bytes).ok(),
        Value::Number(_) => None,
    });
    let joined = contents.reduce(|mut joined, other| {
        joined.join(other);
        joined
    });
    match (Head::read(&entry.key), joined) {
        (Ok(head), Some(content)) => text.take_in(own, &entry.key, head, content, edits),
        _ => false,
    }
}
