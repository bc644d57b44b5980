//! One open collection: the lock around its session, and its watches.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use super::agenda::{Agenda, EVERY_RUN, Entries};
use super::changes::Changes;
use super::edits::Edits;
use super::flusher::Flusher;
use super::gate::Gate;
use super::waiters::Waiters;
use super::{ExitMark, Member};
use crate::delivery::task::Finally;
use crate::delivery::watch::{Note, WatchQueue};
use crate::node::Shared;
use bruit_os::interruptible::{Guard, Interruptible};
use bruit_os::lock::Mutex;
use bruit_os::{clock, heap, recent_writes, simulated, standby};
use bruit_proto::blob::Blob;
use bruit_proto::broadcast::window::BULK_KEEP;
use bruit_proto::crdt::batch::{Operation, Write};
use bruit_proto::crdt::entry_view::DataEntry;
use bruit_proto::crdt::journal::JournalFile;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::{self, Kind, Replica};
use bruit_proto::error::Result;
use bruit_proto::executor::SessionLock;
use bruit_proto::executor::collections::{self, CollectionLock};
use bruit_proto::session::batching::{BURST_GAP, Dispatch};
use bruit_proto::session::{News, Phase, Replicated, Session, Wrote};
use bruit_proto::time::{Duration, Instant, earliest};

/// An operation on at least this many keys goes through the [`Gate`]. Not derived.
const BULK_MIN: usize = 2048;

/// The heap is trimmed when a collection has shrunk by this many bytes, and by an eighth. Not derived.
const TRIM_MIN: usize = 2 << 20;

/// The position of entries that existed when a watch began. A watch that resumes from it starts over, because its
/// reader has not seen all of them.
pub(crate) const BEGINNING: u64 = 0;

thread_local! {
    /// When this thread last wrote to any collection. A burst can go to many collections in turn, so that none of them
    /// sees it.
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
    pub(super) inner: Interruptible<Inner>,
    /// It was found stuck, and has an [`ExitMark`].
    is_marked: AtomicBool,
    pub(super) waiters: Waiters,
    pub(super) gate: Gate,
    agenda: Arc<Agenda>,
    /// Locked before `inner`.
    journal: Option<(Mutex<Option<JournalFile>>, Arc<Flusher>)>,
}

pub(super) struct Inner {
    pub session: Session<Replica>,
    scheduled: Entries,
    /// The most memory that the entries have taken since the heap was trimmed.
    peak_bytes: usize,
    /// When to trim again, because the broadcast cache has dropped the deletions.
    trim_at: Option<Instant>,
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

impl Inner {
    fn add_watch(&mut self, queue: &Arc<WatchQueue>, from: Option<Position>) -> bool {
        let mut is_ready = false;
        let mut push = |position, note| is_ready |= queue.push(position, note);
        match from.map(|from| self.changes.since(from.0)) {
            Some(Some(keys)) => {
                let keys = keys.filter(|(_, key)| key.starts_with(queue.prefix()));
                keys.for_each(|(position, key)| push(*position, Note::Key(key.clone())));
            }
            gap_or_new => {
                if gap_or_new.is_some() {
                    push(BEGINNING, Note::Gap);
                }
                let all = self.session.replica.entries().with_prefix(queue.prefix());
                all.for_each(|entry| push(BEGINNING, Note::Key(entry.key.clone())));
            }
        }
        if self.session.replica.is_ready() {
            push(self.changes.next(), Note::Ready);
        }
        self.watches.push(queue.clone());
        is_ready
    }

    fn note_own(&mut self, key: &[u8], ready: &mut Vec<Arc<WatchQueue>>) {
        let key = self.session.replica.entries().get(key).map_or_else(|| Blob::new(key), |entry| entry.key.clone());
        self.note(&key, ready);
    }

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
        agenda: Arc<Agenda>,
        random: u64,
    ) -> OpenCollection {
        let &replica::Settings { id, kind, window, .. } = session.replica.settings();
        let changes = Changes::new(random >> 1);
        OpenCollection {
            id,
            kind,
            name: name.into(),
            window,
            handles: AtomicUsize::new(1),
            inner: Interruptible::new(Inner {
                session,
                scheduled: Entries::default(),
                peak_bytes: 0,
                trim_at: None,
                changes,
                edits: Edits::new(random >> 1),
                watches: Vec::new(),
            }),
            is_marked: AtomicBool::new(false),
            waiters: Waiters::default(),
            gate: Gate::default(),
            agenda,
            journal: journal.map(|(journal, flusher)| (Mutex::new(Some(journal)), flusher)),
        }
    }

    /// Whether a thread that has called `exit` seems to hold the lock. Nothing else may wait for it then.
    #[inline]
    pub(super) fn is_stuck(&self) -> bool {
        let is_stuck = self.inner.is_stuck();
        if is_stuck && !self.is_marked.swap(true, Relaxed) {
            std::mem::forget(ExitMark::set(self));
        }
        is_stuck
    }

    pub(super) fn flusher(&self) -> Option<&Flusher> {
        self.journal.as_ref().map(|(_, flusher)| &**flusher)
    }

    pub fn read<T>(&self, f: impl FnOnce(&Replica) -> T) -> T {
        f(&self.inner.lock().session.replica)
    }

    /// Runs `f` under the lock, on up to `limit` keys with that prefix. If they are many, the network thread does not
    /// wait for it.
    pub fn read_range<T>(&self, node: &Arc<Shared>, prefix: &[u8], limit: usize, f: impl FnOnce(&Replica) -> T) -> T {
        self.locked(node, |replica| limit >= BULK_MIN && has_many(replica, prefix), |inner| f(&inner.session.replica))
    }

    /// `f` gets the lock, and must run no callback of the application.
    fn locked<T>(
        &self,
        node: &Arc<Shared>,
        is_bulk: impl FnOnce(&Replica) -> bool,
        f: impl FnOnce(&mut Inner) -> T,
    ) -> T {
        let mut inner = self.inner.lock();
        if !is_bulk(&inner.session.replica) {
            return f(&mut inner);
        }
        drop(inner);
        standby::without_signals(|| self.gate.begin_bulk());
        let _end = Finally(|| standby::without_signals(|| self.end_bulk(node)));
        let mut inner = self.inner.lock();
        // An expired timer would keep waking the worker.
        self.agenda.update(self.id, &mut inner.scheduled, Entries::default());
        f(&mut inner)
    }

    fn end_bulk(&self, node: &Arc<Shared>) {
        self.review(&mut self.inner.lock());
        let collections = &node.services.replicas.collections;
        if self.gate.end_bulk() { collections.visit_soon(node, self.id) } else { collections.rearm(node) }
    }

    /// Publishes the session's deadline, and returns freed memory. Call it before releasing the lock.
    fn review(&self, inner: &mut Inner) {
        let Inner { session, scheduled, peak_bytes, trim_at, .. } = inner;
        let (bytes, is_live) = (session.replica.bytes(), session.phase() != Phase::Ended);
        *peak_bytes = bytes.max(*peak_bytes);
        // Unsent deletions still take memory.
        if *peak_bytes - bytes >= TRIM_MIN.max(bytes / 8) && !session.replica.has_unsent() {
            (*peak_bytes, *trim_at) = (bytes, Some(clock::mono() + BULK_KEEP + Duration::from_secs(1)));
            heap::trim_soon();
        } else if trim_at.take_if(|at| *at <= clock::mono()).is_some() {
            heap::trim_soon();
        }
        let timer = earliest([session.deadline(), trim_at.filter(|_| is_live)])
            .map(|at| at.max(EVERY_RUN + Duration::from_nanos(1)));
        self.agenda.update(
            self.id,
            scheduled,
            [timer, (is_live && session.has_due_writes(EVERY_RUN)).then_some(EVERY_RUN)],
        );
    }

    pub(super) fn is_lingering(&self) -> bool {
        self.inner.lock().session.phase() == Phase::Lingering
    }

    /// Applies the application's write to one key.
    pub fn write<T>(&self, node: &Arc<Shared>, key: &[u8], f: impl FnOnce(&mut Replica) -> Result<T>) -> Result<T> {
        self.mutate(
            node,
            |_| false,
            |inner, ready| f(&mut inner.session.replica).inspect(|_| inner.note_own(key, ready)),
        )
    }

    pub fn write_all(&self, node: &Arc<Shared>, writes: &[Write<'_>]) -> Result<u64> {
        let is_prefix = |write: &&Write<'_>| write.operation == Operation::DeleteAll;
        let is_bulk = |replica: &Replica| {
            writes.len() >= BULK_MIN || writes.iter().filter(is_prefix).any(|write| has_many(replica, write.key))
        };
        self.mutate(node, is_bulk, |inner, ready| {
            let mut gone = Vec::new();
            let last = inner.session.replica.write_all(clock::now(), writes, &mut gone)?;
            writes.iter().filter(|write| !is_prefix(write)).for_each(|write| inner.note_own(write.key, ready));
            gone.iter().for_each(|key| inner.note(key, ready));
            Ok(last)
        })
    }

    /// Runs a local write under the lock. `f` lists the watches to wake.
    pub(super) fn mutate<T>(
        &self,
        node: &Arc<Shared>,
        is_bulk: impl FnOnce(&Replica) -> bool,
        f: impl FnOnce(&mut Inner, &mut Vec<Arc<WatchQueue>>) -> Result<T>,
    ) -> Result<T> {
        let mut ready = Vec::new();
        let (written, wrote) = self.locked(node, is_bulk, |inner| {
            inner.session.check_open()?;
            f(inner, &mut ready).map(|written| (written, self.on_write(inner)))
        })?;
        self.end_write(node, wrote, &ready);
        Ok(written)
    }

    fn on_write(&self, inner: &mut Inner) -> Wrote {
        let now = clock::mono();
        recent_writes::note(now);
        // Simulated nodes share a thread, but no clock.
        let is_burst = now < WROTE.replace(now) + BURST_GAP && !simulated::is_active();
        let wrote = inner.session.on_write(now, is_burst);
        if wrote.dispatch == Dispatch::Scheduled {
            self.review(inner);
        }
        wrote
    }

    /// After the lock: wakes the `ready` watches, and sends the write now or soon.
    fn end_write(&self, node: &Arc<Shared>, wrote: Wrote, ready: &[Arc<WatchQueue>]) {
        self.schedule_flush(wrote.flush_at);
        ready.iter().for_each(|watch| watch.announce());
        if wrote.dispatch != Dispatch::Joined {
            // An exit in a signal handler needs the engine and the links for all other collections.
            standby::without_signals(|| collections::dispatch(&Member(node), self, wrote.dispatch));
        }
        // Sending and waking are no pause of the writer.
        if wrote.dispatch != Dispatch::Joined || !ready.is_empty() {
            WROTE.set(clock::mono());
        }
    }

    fn schedule_flush(&self, at: Option<Instant>) {
        if let (Some(at), Some((_, flusher))) = (at, &self.journal) {
            flusher.thread.wake_at(at);
        }
    }

    /// Queues the changes for the watches, releases the lock, and wakes their readers and the waiting callers.
    fn deliver(&self, mut inner: Guard<'_, Inner>) {
        self.review(&mut inner);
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

    /// The position from which a watch repeats the change at `position`, if that is still known.
    pub fn rewind(&self, position: Position) -> Position {
        let (changes, before) = (&self.inner.lock().changes, position.0.wrapping_sub(1));
        let is_known =
            self.kind != Kind::Text && [before, position.0].into_iter().all(|at| changes.since(at).is_some());
        if is_known { Position(before) } else { position }
    }

    /// Adds a watch. Returns whether there is something to read at once.
    pub fn add_watch(&self, node: &Arc<Shared>, queue: &Arc<WatchQueue>, from: Option<Position>) -> bool {
        self.locked(node, |replica| has_many(replica, queue.prefix()), |inner| inner.add_watch(queue, from))
    }

    /// Reads a key that a watch has taken from its queue at `position`. If no other change waits, the watch is up to
    /// date.
    pub fn read_change(&self, queue: &WatchQueue, key: &[u8], position: u64) -> (Option<DataEntry>, Position) {
        let Inner { session: Session { replica, .. }, changes, .. } = &*self.inner.lock();
        let entry = replica.entries().get(key).and_then(|entry| replica.view(entry, clock::mono)).map(DataEntry::from);
        (entry, Position(if position != BEGINNING && queue.is_drained() { changes.next() } else { position }))
    }

    pub fn remove_watch(&self, queue: &Arc<WatchQueue>) {
        self.inner.lock().watches.retain(|watch| !Arc::ptr_eq(watch, queue));
    }
}

fn has_many(replica: &Replica, prefix: &[u8]) -> bool {
    replica.len() > BULK_MIN && replica.entries().with_prefix(prefix).nth(BULK_MIN).is_some()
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
