//! The public handle of a collaboratively edited text.

use std::ops::Range;

use super::Collection;
use super::watch::{ChangeFn, Watch};
use crate::node::Node;
use crate::node::replicas::Position;
use crate::types::Wait;
use bruit_os::clock;
use bruit_proto::config::Config;
use bruit_proto::crdt::replica::{Kind, Replica};
use bruit_proto::crdt::text::order::Text;
use bruit_proto::crdt::text::span::Anchor;
use bruit_proto::error::Result;
use bruit_proto::replication::peers::Copies;

/// A text that members edit collaboratively (a sequence CRDT). Positions count Unicode code points.
///
/// Members can edit concurrently, even during a partition. Concurrent insertions at one position are not interleaved. A
/// deletion removes only the characters that the deleting member had seen.
///
/// ```no_run
/// # fn main() -> bruit_proto::error::Result<()> {
/// # let node = bruit_core::runtime::Node::new(&Default::default(), None)?;
/// let notes = node.text("notes")?;
/// notes.insert(0, "hello")?;
/// notes.delete(0..1)?;
/// assert_eq!(notes.read(..)?, "ello");
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct SharedText(Collection);

impl Node {
    /// Opens a text, with the rules and errors of [`Node::collection`].
    pub fn text(&self, name: &str) -> Result<SharedText> {
        self.text_with(name, None)
    }

    /// Like [`Node::text`], with the options of [`Node::collection_with`].
    pub fn text_with(&self, name: &str, options: Option<&Config>) -> Result<SharedText> {
        self.collection_with(Kind::Text, name, options).map(SharedText)
    }
}

impl TryFrom<Collection> for SharedText {
    type Error = bruit_proto::error::Error;

    /// Returns `E_UNSUPPORTED` if the collection is not a text.
    fn try_from(collection: Collection) -> Result<SharedText> {
        collection.0.opened.read(|replica| replica.text().map(drop))?;
        Ok(SharedText(collection))
    }
}

impl SharedText {
    /// Returns the underlying collection, for the operations that all kinds share.
    pub fn collection(&self) -> &Collection {
        &self.0
    }

    /// Inserts `text` at position `at`. Returns the write's sequence number, for [`SharedText::wait`].
    ///
    /// # Errors
    ///
    /// A failed call changes nothing.
    ///
    /// - `E_INVALID`: `at` is past the end.
    /// - `E_LIMIT`: the write would exceed `collection_bytes` or `collection_own_bytes`.
    /// - `E_STATE`: the node is not running.
    pub fn insert(&self, at: usize, text: &str) -> Result<u64> {
        self.edit(text, |replica| Ok((replica.insert_text(clock::now(), at, text)?, at..at)))
    }

    /// Deletes a range. Concurrent insertions within it survive. Fails like [`SharedText::insert`].
    pub fn delete(&self, range: Range<usize>) -> Result<u64> {
        self.edit("", |replica| Ok((replica.delete_text(clock::now(), range.clone())?, range)))
    }

    /// Inserts `text` at an anchor, so that a remote edit cannot move the target. Returns the write's sequence number,
    /// and the anchor at the end of the insertion. Fails like [`SharedText::insert`], or with `E_NOT_FOUND` if the
    /// anchored character has not reached this replica.
    pub fn insert_at(&self, anchor: Anchor, text: &str) -> Result<(u64, Anchor)> {
        self.edit(text, |replica| {
            let at = replica.resolve(anchor)?;
            let write = replica.insert_text(clock::now(), at, text)?;
            let end = if text.is_empty() { anchor } else { replica.anchor(at + text.chars().count())? };
            Ok(((write, end), at..at))
        })
    }

    /// Deletes the `count` characters before an anchor, like the backspace key. If the anchored character is already
    /// deleted, nothing changes, and a `count` above 1 gives `E_CHANGED`. Otherwise fails like
    /// [`SharedText::insert_at`].
    pub fn delete_at(&self, anchor: Anchor, count: usize) -> Result<u64> {
        self.edit("", |replica| {
            let range = replica.range_before(anchor, count)?;
            Ok((replica.delete_text(clock::now(), range.clone())?, range))
        })
    }

    fn edit<T>(&self, inserted: &str, f: impl FnOnce(&mut Replica) -> Result<(T, Range<usize>)>) -> Result<T> {
        let Collection(handle) = &self.0;
        handle.write(|opened, node| opened.edit(node, inserted, f))
    }

    /// See [`Collection::wait`].
    pub fn wait(&self, write: u64, copies: Copies, wait: Wait) -> Result<()> {
        self.0.wait(write, copies, wait)
    }

    /// See [`Collection::close`].
    pub fn close(&self) -> Result<()> {
        self.0.close()
    }

    fn look<T>(&self, f: impl FnOnce(&Text) -> T) -> Result<T> {
        let Collection(handle) = &self.0;
        handle.node.check()?;
        handle.opened.read(|replica| replica.text().map(f))
    }

    /// Returns the length in code points.
    pub fn len(&self) -> Result<usize> {
        self.look(Text::len)
    }

    pub fn is_empty(&self) -> Result<bool> {
        self.look(Text::is_empty)
    }

    /// Returns a range of the text, clamped to its end. `read(..)` returns all of it.
    pub fn read(&self, range: impl std::ops::RangeBounds<usize>) -> Result<String> {
        use std::ops::Bound::*;
        let start = match range.start_bound() {
            Included(&at) => at,
            Excluded(&at) => at.saturating_add(1),
            Unbounded => 0,
        };
        let end = match range.end_bound() {
            Included(&at) => at.saturating_add(1),
            Excluded(&at) => at,
            Unbounded => usize::MAX,
        };
        self.look(|text| text.read(start..end))
    }

    /// Returns a stable reference to position `at`, such as a cursor. The anchor follows the preceding character
    /// through later edits, and is valid on every member.
    pub fn anchor(&self, at: usize) -> Result<Anchor> {
        let Collection(handle) = &self.0;
        handle.node.check()?;
        handle.opened.read(|replica| replica.anchor(at))
    }

    /// Returns an anchor's current position, or `None` if its character has not reached this replica yet.
    pub fn position(&self, anchor: Anchor) -> Result<Option<usize>> {
        self.look(|text| text.position(anchor))
    }

    /// Watches local and remote edits. The watch reports the current text as one insertion, then
    /// [`Change::Ready`](super::Change::Ready), then a [`Change::Edit`](super::Change::Edit) for each edit.
    ///
    /// To resume an earlier watch, pass its [`Watch::position`] as `from`. If the edits since then are no longer
    /// available, or the reader falls too far behind, the watch reports [`Change::Gap`](super::Change::Gap): clear your
    /// copy, and the whole text follows as one insertion.
    pub fn watch(&self, from: Option<Position>) -> Result<Watch> {
        self.0.watch(b"", from)
    }

    /// Like [`SharedText::watch`], but calls a handler. See [`Collection::on_change`].
    pub fn on_edit(&self, from: Option<Position>, f: ChangeFn) -> Result<u64> {
        self.0.on_change(b"", from, f)
    }
}
