//! Edits of a replica's text: own ones become writes, and the writes of others become edits.
//!
//! The text is kept beside the entries, and follows from them. Until a delta is made, own edits change only the text: the entries
//! have a dot for each span that changes, and get the spans' values when the delta is made. So typing costs little.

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
    /// The text of a collection of that kind. `E_UNSUPPORTED` for others.
    pub fn text(&self) -> Result<&Text> {
        self.must_be(Kind::Text, "characters").map(|()| &self.text)
    }

    /// Inserts characters after the first `at` ones. Returns the number of the last write, for [`Replica::wait`].
    ///
    /// `E_INVALID`: the text is shorter; `E_LIMIT`; `E_UNSUPPORTED`. Nothing changed then.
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

    /// Deletes characters. What others insert between them at the same time stays.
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

    /// Names a place in the text, as [`Text::anchor`]. `E_INVALID`: the text is shorter.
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

    /// The `count` characters that end with the anchored one. If that is deleted, the range is empty for one character, and
    /// `E_CHANGED` for more. `E_INVALID` if there are too few.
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

    /// Each span that has changed gets a write, unless it has one that nobody else has seen.
    fn write_spans(&mut self, now: Now, known: usize) {
        for n in known..self.text.touched().len() {
            let number = self.text.touched()[n];
            let span = self.text.span(number);
            if span.written < self.sealed {
                let key = span.key.clone();
                // Its value follows with the delta.
                let value = Value::Bytes(self.text.span(0).key.clone());
                let written = self.write(now, &key, Replaced::All, Some((FOREVER, value)));
                self.text.span_mut(number).written = written;
            }
        }
    }

    /// Brings the entries up to date. Called before a delta is made, and before others' writes are applied.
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

    /// Makes the text from all entries.
    pub(in crate::crdt) fn load_text(&mut self) {
        for entry in self.entries.after(None) {
            self.counts.malformed +=
                u64::from(!take_in(&mut self.text, Some(self.settings.writer), entry, &mut Vec::new()));
        }
    }
}

/// Returns false if the entry is damaged. It is no part of the text then.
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
