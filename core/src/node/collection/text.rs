//! Texts that members edit together.

use std::ops::Range;

use super::{ChangeFn, Collection, Node, Watch};
use crate::node::Position;
use crate::types::Wait;
use bruit_os::clock;
use bruit_proto::config::Config;
use bruit_proto::crdt::replica::{Kind, Replica};
use bruit_proto::crdt::text::order::{Edit, Text};
use bruit_proto::crdt::text::span::Anchor;
use bruit_proto::error::Result;
use bruit_proto::replication::peers::Copies;

/// A text that members edit together. All positions count Unicode characters (code points).
///
/// Members may edit at the same time, also while they cannot reach each other. What they type at the same place stands one after
/// the other, and is not mixed. A deletion deletes the characters that its member saw.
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
    /// Opens a text. The rules and errors are those of [`Node::collection`].
    pub fn text(&self, name: &str) -> Result<SharedText> {
        self.text_with(name, None)
    }

    /// The same with options, as [`Node::collection_with`].
    pub fn text_with(&self, name: &str, options: Option<&Config>) -> Result<SharedText> {
        self.collection_with(Kind::Text, name, options).map(SharedText)
    }
}

impl TryFrom<Collection> for SharedText {
    type Error = bruit_proto::error::Error;

    /// `E_UNSUPPORTED` for a collection of another kind.
    fn try_from(collection: Collection) -> Result<SharedText> {
        collection.0.opened.read(|replica| replica.text().map(drop))?;
        Ok(SharedText(collection))
    }
}

impl SharedText {
    /// What all collections have in common: name, wait, close.
    pub fn collection(&self) -> &Collection {
        &self.0
    }

    /// Inserts characters after the first `at` ones. Returns the number of the write, for [`SharedText::wait`].
    ///
    /// Errors, after which nothing has changed: `E_INVALID` if the text is shorter; `E_LIMIT` if the collection would
    /// need more than `collection_bytes` or `collection_own_bytes`; `E_STATE` if the node is not running.
    pub fn insert(&self, at: usize, text: &str) -> Result<u64> {
        let insert = |replica: &mut Replica| replica.insert_text(clock::now(), at, text);
        self.edit(insert, || Edit::new(at, 0, text.into()))
    }

    /// Deletes characters. What others insert between them at the same time stays. Errors as for [`SharedText::insert`].
    pub fn delete(&self, range: Range<usize>) -> Result<u64> {
        let edit = Edit::new(range.start, range.len(), String::new());
        self.edit(|replica| replica.delete_text(clock::now(), range), || edit)
    }

    fn edit(&self, f: impl FnOnce(&mut Replica) -> Result<u64>, edit: impl FnOnce() -> Edit) -> Result<u64> {
        let Collection(handle) = &self.0;
        handle.write(|opened| opened.edit(f, edit))
    }

    /// As [`Collection::wait`].
    pub fn wait(&self, write: u64, copies: Copies, wait: Wait) -> Result<()> {
        self.0.wait(write, copies, wait)
    }

    /// As [`Collection::close`].
    pub fn close(&self) -> Result<()> {
        self.0.close()
    }

    fn look<T>(&self, f: impl FnOnce(&Text) -> T) -> Result<T> {
        let Collection(handle) = &self.0;
        handle.node.check()?;
        handle.opened.read(|replica| replica.text().map(f))
    }

    /// How many characters the text has.
    pub fn len(&self) -> Result<usize> {
        self.look(Text::len)
    }

    pub fn is_empty(&self) -> Result<bool> {
        self.look(Text::is_empty)
    }

    /// Some of the text, or all of it: `read(..)`. What is beyond its end is left out.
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

    /// Names the place after the first `at` characters, so that it can be found again when the text has changed. It stays behind
    /// the character before it. All members understand it.
    pub fn anchor(&self, at: usize) -> Result<Anchor> {
        let Collection(handle) = &self.0;
        handle.node.check()?;
        handle.opened.read(|replica| replica.anchor(at))
    }

    /// How many characters stand before the place now. `None`: what was written there has not arrived yet.
    pub fn position(&self, anchor: Anchor) -> Result<Option<usize>> {
        self.look(|text| text.position(anchor))
    }

    /// Reports all edits to one reader, as [`Change::Edit`](super::Change::Edit), this node's own included. The text as it is comes
    /// first, as one insertion, then [`Change::Ready`](super::Change::Ready). `from`: the [`Watch::position`] of an earlier watch, to
    /// get only later edits. If they are not known any more, or if the reader is too far behind,
    /// [`Change::Gap`](super::Change::Gap) says that the whole text follows as one insertion into an empty one.
    pub fn watch(&self, from: Option<Position>) -> Result<Watch> {
        self.0.watch(b"", from)
    }

    /// Reports the same to a handler, as [`Collection::on_change`].
    pub fn on_edit(&self, from: Option<Position>, f: ChangeFn) -> Result<u64> {
        self.0.on_change(b"", from, f)
    }
}
