//! Watches of a collection's changes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::*};

use super::{Collection, DataEntry, Handle};
use crate::api::handlers::WatchHandler;
use crate::delivery::subscription::{Source, Subscription};
use crate::delivery::watch::{Note, WatchQueue};
use crate::node::Shared;
use crate::node::replicas::{BEGINNING, OpenCollection, OpenHandle, Position, Reading, Step};
use crate::types::Wait;
use bruit_os::lock::Mutex;
use bruit_proto::blob::Blob;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::crdt::text::order::Edit;
use bruit_proto::error::Result;

/// A notification from a [`Watch`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    Put(DataEntry),
    /// The key was deleted, or has expired.
    Gone(Blob),
    /// A text has changed.
    Edit(Edit),
    /// The initial snapshot is complete: the watch has reported every entry that existed when it started.
    Ready,
    /// The changes since the requested position are no longer available. All current entries follow.
    Gap,
}

/// A handler of changes. It gets each change with the position after it.
pub(super) type ChangeFn = Box<dyn FnMut(Change, Position) + Send>;

impl Collection {
    /// Watches the keys that start with `prefix`. The watch reports the existing entries, then [`Change::Ready`], then
    /// local and remote changes, in order per key. A slow reader gets only the latest value of each key.
    ///
    /// To resume an earlier watch, pass its [`Watch::position`] as `from`. If the changes since then are no longer
    /// available, the watch reports [`Change::Gap`] followed by all entries.
    pub fn watch(&self, prefix: &[u8], from: Option<Position>) -> Result<Watch> {
        self.0.check()?;
        Ok(Watch(Subscription::new(self.0.node.clone(), |ready| {
            let reader = WatchReader::new(&self.0.opened, Arc::new(WatchQueue::new(prefix, ready)), from);
            reader.begin(&self.0.node, from);
            let position = AtomicU64::new(from.map_or(BEGINNING, |from| from.0));
            Changes { _collection: self.clone(), reader, position }
        })))
    }

    /// Like [`Collection::watch`], but calls a handler with each change and the position to resume from. A resumed
    /// handler gets the last change again, unless `exact_resume` is set.
    /// [`Node::unsubscribe`](crate::Node::unsubscribe) and [`Collection::close`] end the watch.
    pub fn on_change(&self, prefix: &[u8], from: Option<Position>, mut f: ChangeFn) -> Result<u64> {
        let Handle { node, opened, .. } = &*self.0;
        self.0.check()?;
        node.start_dispatcher()?;
        let is_exact = node.config.lock().exact_resume;
        let from = from.map(|from| if is_exact { from } else { opened.rewind(from) });
        let (handler, ready) = WatchHandler::new(node);
        let queue = Arc::new(WatchQueue::new(prefix, ready));
        let reader = Arc::new(WatchReader::new(opened, queue.clone(), from));
        let own = reader.clone();
        let next = move || own.next().into_iter().for_each(|(change, position)| f(change, position));
        let id = handler.register(self.0.id().0, &queue, Box::new(next))?;
        reader.begin(node, from);
        if let Err(e) = self.0.check() {
            // A thread that closed the handle in the meantime may have looked for watches before this one was
            // registered.
            node.delivery.callbacks.remove(id);
            return Err(e);
        }
        Ok(id)
    }
}

/// A queue of a collection's changes, for one reader. Created by [`Collection::watch`].
pub struct Watch(Subscription<Changes>);

impl Watch {
    /// Returns the next change without blocking, or `None` if there is none.
    pub fn try_next(&self) -> Option<Change> {
        self.0.source.pop()
    }

    /// Sets a readiness callback, which must not block. It is called immediately, whenever a change arrives after
    /// [`Watch::try_next`] found none, and when the watch ends.
    pub fn on_ready(&self, f: impl Fn() + Send + Sync + 'static) {
        self.0.on_ready(f);
    }

    /// Closes the watch and wakes its reader.
    pub fn close(&self) {
        self.0.close();
    }

    /// Returns whether the watch or the collection is closed, or the node has stopped. No more changes arrive then.
    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    /// Returns the next change, or `None` if `wait` expires. Returns `E_CANCELED` if the watch or the collection was
    /// closed.
    pub fn next(&self, wait: Wait) -> Result<Option<Change>> {
        self.0.next(wait)
    }

    /// Async form of [`Watch::next`], for any executor. It is cancel-safe: dropping the future loses no change.
    pub fn next_async(&self) -> impl Future<Output = Result<Change>> + Send {
        self.0.next_async()
    }

    /// Returns the position from which a later watch can resume. That watch repeats nothing if this one had caught up.
    /// It is 0, which restarts from the beginning, until you have read the whole initial snapshot.
    pub fn position(&self) -> Position {
        Position(self.0.source.position.load(Acquire))
    }
}

/// The source of a [`Watch`].
struct Changes {
    /// Keeps the collection open.
    _collection: Collection,
    reader: WatchReader,
    position: AtomicU64,
}

impl Source for Changes {
    type Item = Change;

    fn queue(&self) -> &WatchQueue {
        &self.reader.queue
    }

    fn try_next(&self) -> Result<Option<Change>> {
        Ok(self.pop())
    }
}

impl Changes {
    fn pop(&self) -> Option<Change> {
        // Changes after this position are reported by the next calls.
        let end = self.reader.end();
        let next = self.reader.next();
        match &next {
            Some((_, position)) => self.position.store(position.0, Release),
            // When a watch ends, unread changes are dropped.
            None if self.reader.queue.is_closed() => {}
            None => self.position.store(end.0, Release),
        }
        next.map(|(change, _)| change)
    }
}

/// One reader's end of a watch. It does not keep the collection open.
struct WatchReader {
    opened: Arc<OpenCollection>,
    queue: Arc<WatchQueue>,
    /// The reader's position in a text.
    reading: Mutex<Reading>,
}

impl Drop for WatchReader {
    fn drop(&mut self) {
        self.opened.remove_watch(&self.queue);
    }
}

impl WatchReader {
    fn new(opened: &Arc<OpenCollection>, queue: Arc<WatchQueue>, from: Option<Position>) -> WatchReader {
        let reading = Mutex::new(from.map_or(Reading::Whole, |from| Reading::After(from.0)));
        WatchReader { opened: opened.clone(), queue, reading }
    }

    fn begin(&self, node: &Arc<Shared>, from: Option<Position>) {
        let is_ready = match self.opened.kind {
            Kind::Text => self.opened.add_text_watch(&self.queue),
            _ => self.opened.add_watch(node, &self.queue, from),
        };
        if is_ready {
            self.queue.announce();
        }
    }

    /// The position after the last change.
    fn end(&self) -> Position {
        if self.opened.kind == Kind::Text { self.opened.last_edit() } else { self.opened.position() }
    }

    /// The next edit of a text. A note stays in the queue until all edits before it were read.
    fn next_edit(&self) -> Option<(Change, Position)> {
        let mut reading = self.reading.lock();
        loop {
            let (position, note) = self.queue.pop()?;
            let next = if self.queue.prefix().is_empty() { self.opened.next_edit(&mut reading) } else { None };
            if let Some((step, after)) = next {
                self.queue.push(position, note);
                let change = match step {
                    Step::Edit(edit) => Change::Edit(edit),
                    Step::Gap => Change::Gap,
                };
                return Some((change, after));
            }
            if note == Note::Ready {
                let read = if let Reading::After(position) = *reading { position } else { BEGINNING };
                return Some((Change::Ready, Position(read)));
            }
        }
    }

    /// The next change, with the newest value of its key.
    fn next(&self) -> Option<(Change, Position)> {
        if self.opened.kind == Kind::Text {
            return self.next_edit();
        }
        let (position, note) = self.queue.pop()?;
        let change = match note {
            Note::Ready => Change::Ready,
            Note::Gap => Change::Gap,
            Note::News => unreachable!("this queue gets keys"),
            Note::Key(key) => {
                let (entry, position) = self.opened.read_change(&self.queue, &key, position);
                return Some((entry.map_or(Change::Gone(key), Change::Put), position));
            }
        };
        Some((change, Position(position)))
    }
}
