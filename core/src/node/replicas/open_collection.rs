//! One open collection: the lock around its session, and its watches.

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use super::Member;
use super::edits::Edits;
use super::flusher::Flusher;
use super::waiters::Waiters;
use crate::delivery::watch::{Note, WatchQueue};
use crate::node::Shared;
use bruit_os::clock;
use bruit_os::lock::{Mutex, MutexGuard};
use bruit_proto::blob::Blob;
use bruit_proto::crdt::journal::JournalFile;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::{self, Kind, Replica};
use bruit_proto::error::Result;
use bruit_proto::executor::SessionLock;
use bruit_proto::executor::collections::{self, CollectionLock};
use bruit_proto::session::batching::{BURST_GAP, Dispatch};
use bruit_proto::session::{News, Phase, Replicated, Session};
use bruit_proto::time::{Duration, Instant};

/// How many of the latest changes are kept for watches that resume.
pub(super) const CHANGES_MAX: usize = 4096;

/// The position of entries that existed when a watch began. A watch that resumes from it starts over, because its reader has not
/// seen all of them.
pub(crate) const BEGINNING: u64 = 0;

thread_local! {
    /// When this thread last wrote to any collection. A burst can go to many collections in turn, so that none of them sees it.
    static WROTE: Cell<Instant> = const { Cell::new(Instant::ZERO) };
}

/// All handles of a node share it.
pub(crate) struct OpenCollection {
    id: CollectionId,
    pub kind: Kind,
    pub name: String,
    /// Zero unless it is a windowed counter.
    pub window: Duration,
    pub(super) handles: AtomicUsize,
    pub(super) inner: Mutex<Inner>,
    pub(super) waiters: Waiters,
    /// Locked before `inner`.
    journal: Option<(Mutex<Option<JournalFile>>, Arc<Flusher>)>,
}

pub(super) struct Inner {
    pub session: Session<Replica>,
    changes: Changes,
    /// Used only by a text.
    pub edits: Edits,
    pub watches: Vec<Arc<WatchQueue>>,
}

/// A position in the changes of this node's replica, from which a watch can resume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position(pub(crate) u64);

impl From<Position> for u64 {
    fn from(position: Position) -> u64 {
        position.0
    }
}

impl From<u64> for Position {
    fn from(number: u64) -> Position {
        Position(number)
    }
}

/// The last changes, in order. Positions start at a random number for each opening, so a position of another opening or
/// another node is recognized.
struct Changes {
    first: u64,
    keys: VecDeque<Blob>,
}

impl Changes {
    fn push(&mut self, key: &Blob) {
        if self.keys.back() != Some(key) {
            if self.keys.len() == CHANGES_MAX {
                self.keys.pop_front();
                self.first += 1;
            }
            self.keys.push_back(key.clone());
        }
    }

    fn next(&self) -> u64 {
        self.first + self.keys.len() as u64
    }

    /// The keys that changed after `position`, each with the position that follows it; `None` if that is not known any
    /// more. The last key is included again, because it may have changed once more.
    fn since(&self, position: Position) -> Option<impl Iterator<Item = (u64, &Blob)>> {
        let at = position.0.checked_sub(self.first).filter(|&at| at <= self.keys.len() as u64)?;
        Some((self.first + 1..).zip(&self.keys).skip((at as usize).saturating_sub(1)))
    }
}

impl Inner {
    /// Records the change of a key. Adds the watches whose readers have to be called.
    pub fn note(&mut self, key: &Blob, ready: &mut Vec<Arc<WatchQueue>>) {
        self.changes.push(key);
        let position = self.changes.next();
        for watch in self.watches.iter().filter(|watch| key.starts_with(watch.prefix())) {
            if watch.push(position, Note::Key(key.clone())) {
                ready.push(watch.clone());
            }
        }
    }
}

impl OpenCollection {
    /// `random` makes the positions of this opening distinct from those of any other.
    pub(super) fn new(
        name: &str,
        session: Session<Replica>,
        journal: Option<(JournalFile, Arc<Flusher>)>,
        random: u64,
    ) -> OpenCollection {
        let &replica::Settings { id, kind, window, .. } = session.replica.settings();
        let changes = Changes { first: random >> 1, keys: VecDeque::new() };
        OpenCollection {
            id,
            kind,
            name: name.into(),
            window,
            handles: AtomicUsize::new(1),
            inner: Mutex::new(Inner { session, changes, edits: Edits::new(random >> 1), watches: Vec::new() }),
            waiters: Waiters::default(),
            journal: journal.map(|(journal, flusher)| (Mutex::new(Some(journal)), flusher)),
        }
    }

    pub fn read<T>(&self, f: impl FnOnce(&Replica) -> T) -> T {
        f(&self.inner.lock().session.replica)
    }

    pub(super) fn is_lingering(&self) -> bool {
        self.inner.lock().session.phase() == Phase::Lingering
    }

    /// Applies the application's writes to `keys`. `f` adds any other keys that it has changed.
    pub fn write<'a, T>(
        &self,
        node: &Arc<Shared>,
        keys: impl IntoIterator<Item = &'a [u8]>,
        f: impl FnOnce(&mut Replica, &mut Vec<Blob>) -> Result<T>,
    ) -> Result<T> {
        let (mut ready, mut further) = (Vec::new(), Vec::new());
        let mut inner = self.inner.lock();
        inner.session.check_open()?;
        let written = f(&mut inner.session.replica, &mut further)?;
        for key in keys {
            let key =
                inner.session.replica.entries().get(key).map_or_else(|| Blob::new(key), |entry| entry.key.clone());
            inner.note(&key, &mut ready);
        }
        further.iter().for_each(|key| inner.note(key, &mut ready));
        self.end_write(node, inner, &ready);
        Ok(written)
    }

    /// Releases the lock after a local write, wakes the `ready` watches, and sends the write now or soon.
    pub(super) fn end_write(&self, node: &Arc<Shared>, mut inner: MutexGuard<'_, Inner>, ready: &[Arc<WatchQueue>]) {
        let now = clock::mono();
        let wrote = inner.session.on_write(now, now < WROTE.replace(now) + BURST_GAP);
        drop(inner);
        self.schedule_flush(wrote.flush_at);
        ready.iter().for_each(|watch| watch.announce());
        if wrote.dispatch != Dispatch::Joined {
            collections::dispatch(&Member(node), self, wrote.dispatch);
        }
        // Sending and waking are no pause of the writer.
        if wrote.dispatch != Dispatch::Joined || !ready.is_empty() {
            WROTE.set(clock::mono());
        }
    }

    fn schedule_flush(&self, at: Option<Instant>) {
        if let (Some(at), Some((_, flusher))) = (at, &self.journal) {
            flusher.schedule(at);
        }
    }

    /// Queues the changes for the watches, releases the lock, and wakes their readers and the waiting callers.
    fn deliver(&self, mut inner: MutexGuard<'_, Inner>) {
        let Some(News { changed, edits, confirmed, exchanged, flush_at, is_complete, is_closed, .. }) =
            inner.session.take_news()
        else {
            return;
        };
        let mut ready = Vec::new();
        changed.iter().for_each(|key| inner.note(key, &mut ready));
        if !edits.is_empty() {
            inner.note_edits(edits, &mut ready);
        }
        if is_complete {
            let position = inner.changes.next();
            ready.extend(inner.watches.iter().filter(|watch| watch.push(position, Note::Ready)).cloned());
        }
        let closed = if is_closed { std::mem::take(&mut inner.watches) } else { Vec::new() };
        drop(inner);
        self.schedule_flush(flush_at);
        ready.iter().for_each(|watch| watch.announce());
        self.waiters.complete(&confirmed, &exchanged);
        if is_closed {
            closed.iter().for_each(|watch| watch.close());
            self.waiters.clear();
        }
    }

    pub fn position(&self) -> Position {
        Position(self.inner.lock().changes.next())
    }

    /// Adds a watch. Returns whether there is something to read at once.
    pub fn add_watch(&self, queue: &Arc<WatchQueue>, from: Option<Position>) -> bool {
        let mut inner = self.inner.lock();
        let mut is_ready = false;
        let mut push = |position, note| is_ready |= queue.push(position, note);
        match from.map(|from| inner.changes.since(from)) {
            Some(Some(keys)) => {
                let keys = keys.filter(|(_, key)| key.starts_with(queue.prefix()));
                keys.for_each(|(position, key)| push(position, Note::Key(key.clone())));
            }
            gap_or_new => {
                if gap_or_new.is_some() {
                    push(BEGINNING, Note::Gap);
                }
                let all = inner.session.replica.entries().with_prefix(queue.prefix());
                all.for_each(|entry| push(BEGINNING, Note::Key(entry.key.clone())));
            }
        }
        if inner.session.replica.is_complete() {
            push(inner.changes.next(), Note::Ready);
        }
        inner.watches.push(queue.clone());
        is_ready
    }

    pub fn remove_watch(&self, queue: &Arc<WatchQueue>) {
        self.inner.lock().watches.retain(|watch| !Arc::ptr_eq(watch, queue));
    }
}

impl SessionLock for OpenCollection {
    fn id(&self) -> CollectionId {
        self.id
    }

    fn session<T>(&self, step: impl FnOnce(&mut Session<dyn Replicated>) -> T) -> T {
        self.lock(|session| step(session))
    }
}

impl CollectionLock for OpenCollection {
    fn lock<T>(&self, step: impl FnOnce(&mut Session<Replica>) -> T) -> T {
        let mut inner = self.inner.lock();
        let value = step(&mut inner.session);
        self.deliver(inner);
        value
    }

    fn journal<T>(&self, flush: impl FnOnce(&mut Option<JournalFile>) -> T) -> Option<T> {
        let (journal, flusher) = self.journal.as_ref()?;
        let _ownership = flusher.ownership()?;
        Some(flush(&mut journal.lock()))
    }
}
