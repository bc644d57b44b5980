//! The last edits of a text, from which each watch reads at its own pace.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use super::changes::CHANGES_MAX;
use super::open_collection::{BEGINNING, Inner, OpenCollection, Position};
use crate::delivery::watch::{Note, WatchQueue};
use crate::node::Shared;
use bruit_proto::blob::Blob;
use bruit_proto::crdt::replica::Replica;
use bruit_proto::crdt::text::order::Edit;
use bruit_proto::error::Result;

/// How many bytes of inserted text are kept, at most.
const BYTES_MAX: usize = 1 << 20;

/// Positions start at a random number, as those of other changes.
pub(super) struct Edits {
    first: u64,
    last: VecDeque<Edit>,
    bytes: usize,
    /// A watch has existed. Until then no reader can have a position, so no edits are kept.
    is_read: bool,
}

/// The state of a text's reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reading {
    /// The whole text.
    Whole,
    /// The edits after this position.
    After(u64),
}

/// One step of a reader.
pub(crate) enum Step {
    Edit(Edit),
    /// The edits after its position are no longer kept.
    Gap,
}

impl Edits {
    pub fn new(first: u64) -> Edits {
        Edits { first, last: VecDeque::new(), bytes: 0, is_read: false }
    }

    fn next(&self) -> u64 {
        self.first + self.last.len() as u64
    }

    fn push(&mut self, edit: Edit) {
        self.bytes += edit.inserted.len();
        self.last.push_back(edit);
        while self.last.len() > CHANGES_MAX || self.bytes > BYTES_MAX {
            self.bytes -= self.last.pop_front().map_or(0, |edit| edit.inserted.len());
            self.first += 1;
        }
    }
}

impl Inner {
    /// Records edits. Adds the watches whose readers have to be called.
    pub(super) fn note_edits(&mut self, edits: impl IntoIterator<Item = Edit>, ready: &mut Vec<Arc<WatchQueue>>) {
        if self.edits.is_read {
            edits.into_iter().for_each(|edit| self.edits.push(edit));
            self.note(&Blob::new(&[]), ready);
        }
    }
}

impl OpenCollection {
    /// Applies an edit of the application. `f` returns its result, and the range that it has replaced with `inserted`.
    pub fn edit<T>(
        &self,
        node: &Arc<Shared>,
        inserted: &str,
        f: impl FnOnce(&mut Replica) -> Result<(T, Range<usize>)>,
    ) -> Result<T> {
        let edit = |inner: &mut Inner, ready: &mut _| {
            let (written, deleted) = f(&mut inner.session.replica)?;
            if inner.edits.is_read && !(deleted.is_empty() && inserted.is_empty()) {
                inner.note_edits([Edit::new(deleted.start, deleted.len(), inserted.into())], ready);
            }
            Ok(written)
        };
        self.mutate(node, |_| false, edit)
    }

    /// The position after the last edit.
    pub fn last_edit(&self) -> Position {
        Position(self.inner.lock().edits.next())
    }

    /// Adds the watch of a text. Returns whether there is something to read at once.
    pub fn add_text_watch(&self, queue: &Arc<WatchQueue>) -> bool {
        let mut inner = self.inner.lock();
        inner.edits.is_read = true;
        let mut is_ready = queue.prefix().is_empty() && queue.push(BEGINNING, Note::Key(Blob::new(&[])));
        if inner.session.replica.is_ready() {
            is_ready |= queue.push(BEGINNING, Note::Ready);
        }
        inner.watches.push(queue.clone());
        is_ready
    }

    /// Returns a reader's next step and the position after it, or `None` if it has caught up.
    pub fn next_edit(&self, reading: &mut Reading) -> Option<(Step, Position)> {
        let inner = self.inner.lock();
        let (edits, next) = (&inner.edits, inner.edits.next());
        let step = match *reading {
            Reading::After(position) if position == next => return None,
            Reading::After(position) if (edits.first..next).contains(&position) => {
                *reading = Reading::After(position + 1);
                return Some((
                    Step::Edit(edits.last[(position - edits.first) as usize].clone()),
                    Position(position + 1),
                ));
            }
            Reading::After(_) => {
                *reading = Reading::Whole;
                return Some((Step::Gap, Position(BEGINNING)));
            }
            Reading::Whole => {
                *reading = Reading::After(next);
                let text = inner.session.replica.text().map(|text| text.read(0..text.len())).unwrap_or_default();
                Edit::new(0, 0, text)
            }
        };
        inner.session.replica.text().is_ok_and(|text| !text.is_empty()).then_some((Step::Edit(step), Position(next)))
    }
}
