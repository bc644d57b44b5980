//! The collections that a node has open, and the work for them outside the engine's lock.
//!
//! Each collection has a lock of its own, so the engine never waits for a collection, and a read never waits for the
//! engine. Messages for collections are queued under the engine's lock. One thread at a time passes them to the
//! collections: usually the driver, after the turn in which they arrived. The same thread sends the answers of the
//! replicas, and sets the engine's timer to the replicas' next deadline.
//!
//! A write is sent by the thread that wrote. If another write was sent just before, the driver sends the new one,
//! together with all writes that follow until then. So many small writes share few deltas.
//!
//! Order of locks: the engine's lock and a collection's lock are never held together.

mod edits;
mod exchanging;

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::hash::Hasher;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::*};
use std::time::Instant as Clock;

use edits::Edits;
pub(super) use edits::{Reading, Step};
pub(super) use exchanging::{ExchangedFn, Exchanging, await_exchange, too_many};
use siphasher::sip::SipHasher13;

use super::saving::{Disk, Failure, Saved};
use super::stored_sets::collection_key;
use super::{Live, Shared};
use crate::delivery::watch::{Note, WatchQueue};
use crate::net::burst::TOGETHER;
use crate::stats::RuntimeCounters;
use crate::types::NodeState;
use bruit_os::clock;
use bruit_os::lock::Mutex;
use bruit_os::random::random;
use bruit_proto::config::Config;
use bruit_proto::crdt::blob::Blob;
use bruit_proto::crdt::messages::{self, CollectionId};
use bruit_proto::crdt::replica::{Kind, Outcome, Outgoing, Replica, Settings};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;
use bruit_proto::message::Delivery;
use bruit_proto::outbox::Outbox;
use bruit_proto::replication::partners::Choice;
use bruit_proto::replication::version_vector::Writer;
use bruit_proto::time::{Duration, Instant, Now, nanos};

/// How long the first write of a burst waits for the others. Writing a hundred keys takes less. If the burst goes on, each delta
/// waits four times as long as the one before, because every delta costs each member some microseconds.
const BURST: Duration = Duration::from_micros(100);
const BURST_MAX: Duration = Duration::from_millis(5);

/// After this time without a delta a burst is over, and the next write leaves at once.
const BURST_OVER: Duration = Duration::from_millis(10);

/// Additions to a counter with a window are sent together for a hundredth of the window, and at most for this time. So a busy
/// rate limiter sends a hundred deltas a second, and an addition to it takes less time than a system call.
const RATE_TOGETHER: Duration = Duration::from_millis(10);

/// How many deltas a thread sends before it leaves the rest to the driver.
const DELTAS_AT_ONCE: u32 = 8;

/// How long the writes of a collection that is closed may wait for room. The queues to the neighbours are rarely full for so long.
pub(super) const LAST_WRITES: Duration = Duration::from_secs(5);

/// When to look again whether the neighbours have taken something.
pub(super) const LOOK_AGAIN: Duration = Duration::from_micros(200);

/// How many of the last changes are kept for watches that resume.
const CHANGES_MAX: usize = 4096;

/// The position of entries that existed when a watch began. A watch that resumes from it starts from the beginning,
/// because the reader has not seen all of them.
pub(super) const BEGINNING: u64 = 0;

/// Entries of a page, in bytes, and how many entries are compared at once, at least.
const PAGE: usize = 48 << 10;
const RANGE: usize = 64;

/// Values of [`Opened::due`] besides a time. `AT_ONCE`: writes are left that whoever works on the collection next has to send.
const NOTHING_DUE: u64 = u64::MAX;
const AT_ONCE: u64 = 0;

thread_local! {
    /// When this thread last wrote to any collection. Its burst may go to many collections in turn, and then none of them sees one.
    static WROTE: Cell<Instant> = const { Cell::new(Instant::ZERO) };
}

#[derive(Default)]
pub(super) struct Collections {
    open: Mutex<BTreeMap<CollectionId, Arc<Opened>>>,
    /// Held while a collection is opened or closed, because the engine is called in between.
    pub opening: Mutex<()>,
    is_any: AtomicBool,
    arrived: Mutex<Vec<Delivery>>,
    /// There is work to do. `working`: a thread is doing it.
    wanted: AtomicBool,
    working: AtomicBool,
    /// The driver has to continue sending after it has served its sockets.
    later: AtomicBool,
    /// The last [`replicas_version`](bruit_proto::engine::Engine::replicas_version) of the engine that the replicas were
    /// told.
    version: AtomicU64,
    armed: Mutex<Option<Instant>>,
    /// Set when the first collection is opened, if there is a `data_dir`.
    disk: Mutex<Option<Arc<Disk>>>,
}

/// An open collection. All handles of this node share it.
pub(super) struct Opened {
    pub id: CollectionId,
    pub kind: Kind,
    pub name: String,
    /// Of a counter that forgets; otherwise zero.
    pub window: Duration,
    handles: AtomicUsize,
    is_closed: AtomicBool,
    /// Closed for the application and on disk, but it still answers other replicas.
    is_lingering: AtomicBool,
    /// Not yet seen by the thread that tells replicas about members.
    is_new: AtomicBool,
    inner: Mutex<Inner>,
    /// True while a thread sends deltas. Only one thread may, because deltas must leave in order.
    is_sending: AtomicBool,
    /// When the last delta was sent.
    sent_at: AtomicU64,
    /// The last delta had several writes, so more will follow the next one soon: for so long it waits for them. Otherwise 0.
    burst: AtomicU64,
    /// When the driver sends the writes that wait for others, or [`NOTHING_DUE`].
    due: AtomicU64,
    saved: Option<Saved>,
}

struct Inner {
    replica: Replica,
    changes: Changes,
    /// Of a text.
    edits: Edits,
    watches: Vec<Arc<WatchQueue>>,
    waits: BTreeMap<u64, Waiting>,
    exchanges: Exchanging,
}

/// Called when enough members have a write, and dropped without a call if the node or the collection is closed first. It must not
/// wait, and is called under no lock.
pub(super) type ConfirmedFn = Box<dyn FnOnce() + Send>;

/// Somebody waits until other members have a write.
struct Waiting {
    through: HandleId,
    confirmed: ConfirmedFn,
}

/// Distinguishes the handles of one collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HandleId(pub usize);

/// Why some writes are not sent yet.
#[derive(PartialEq)]
enum Rest {
    /// Another thread is sending. It looks for further writes at the end.
    OfOther,
    /// Other threads may write faster than this one can send, so it pauses.
    Later,
    /// The queues to the neighbours are full. Packets bring room, and after each the driver tries again.
    NoRoom,
}

struct NextDelta {
    bytes: Vec<u8>,
    /// The number of its last write.
    last: u64,
    /// No write is left for another delta.
    has_all: bool,
    /// They leave with it.
    outgoing: Vec<Outgoing>,
}

/// The right to send deltas.
struct Sending<'a>(&'a AtomicBool);

impl Drop for Sending<'_> {
    fn drop(&mut self) {
        self.0.store(false, SeqCst);
    }
}

/// A position in the changes of this node's copy, from which a watch can resume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position(pub(super) u64);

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
    fn note(&mut self, key: &Blob, ready: &mut Vec<Arc<WatchQueue>>) {
        self.changes.push(key);
        let position = self.changes.next();
        for watch in self.watches.iter().filter(|watch| key.starts_with(watch.prefix())) {
            if watch.push(position, Note::Key(key.clone())) {
                ready.push(watch.clone());
            }
        }
    }
}

impl Opened {
    pub fn read<T>(&self, f: impl FnOnce(&Replica) -> T) -> T {
        f(&self.inner.lock().replica)
    }

    /// Applies writes of the application, and records the changes of their keys. `f` adds further keys that it has changed.
    pub fn write<'a, T>(
        &self,
        keys: impl IntoIterator<Item = &'a [u8]>,
        f: impl FnOnce(&mut Replica, &mut Vec<Blob>) -> Result<T>,
    ) -> Result<T> {
        let (mut ready, mut further) = (Vec::new(), Vec::new());
        let written = {
            let mut inner = self.inner.lock();
            self.check_open()?;
            let written = f(&mut inner.replica, &mut further)?;
            let inner = &mut *inner;
            for key in keys {
                let key = inner.replica.entries().get(key).map_or_else(|| Blob::new(key), |entry| entry.key.clone());
                inner.note(&key, &mut ready);
            }
            further.iter().for_each(|key| inner.note(key, &mut ready));
            written
        };
        self.flush_soon();
        ready.iter().for_each(|watch| watch.announce());
        Ok(written)
    }

    /// Checked under the collection's lock before each change, so that none follows the last flush.
    fn check_open(&self) -> Result<()> {
        if self.is_closed.load(Acquire) {
            return Err(Error::new(Code::State, "the collection is closed; nothing changed"));
        }
        Ok(())
    }

    pub fn is_lingering(&self) -> bool {
        self.is_lingering.load(Acquire)
    }

    pub fn is_stored(&self) -> bool {
        self.saved.is_some()
    }

    fn flush_soon(&self) {
        self.saved.iter().for_each(Saved::flush_soon);
    }

    /// Passes input to the replica, and tells watches and waiting threads the result. Returns the messages to be sent.
    fn work<T: Default>(&self, f: impl FnOnce(&mut Replica, &mut Outcome) -> T) -> (T, Vec<Outgoing>) {
        let (mut ready, mut out) = (Vec::new(), Outcome::default());
        let (value, over, exchanged, awaits_disk) = {
            let mut inner = self.inner.lock();
            if self.check_open().is_err() && !self.is_lingering() {
                return Default::default();
            }
            let was_complete = inner.replica.is_complete();
            let value = f(&mut inner.replica, &mut out);
            out.changed.iter().for_each(|key| inner.note(key, &mut ready));
            if !out.edits.is_empty() {
                inner.note_edits(std::mem::take(&mut out.edits), &mut ready);
            }
            if !was_complete && inner.replica.is_complete() {
                let position = inner.changes.next();
                ready.extend(inner.watches.iter().filter(|watch| watch.push(position, Note::Ready)).cloned());
            }
            let over: Vec<_> = out.confirmed.iter().filter_map(|id| inner.waits.remove(id)).collect();
            let awaits_disk = inner.replica.acks().replicas.unstored_growth().is_some();
            (value, over, inner.exchanges.over(&out.exchanged), awaits_disk)
        };
        self.saved.iter().for_each(if awaits_disk { Saved::flush_now } else { Saved::flush_soon });
        ready.iter().for_each(|watch| watch.announce());
        over.into_iter().for_each(|waiting| (waiting.confirmed)());
        exchanged.into_iter().for_each(|(f, result)| f(result));
        (value, out.outgoing)
    }

    fn next_delta(&self, now: Now) -> Option<NextDelta> {
        let replica = &mut self.inner.lock().replica;
        let (bytes, last) = replica.next_delta(now.mono)?;
        Some(NextDelta { bytes, last, has_all: last == replica.last_write(), outgoing: replica.with_delta(now, last) })
    }

    /// When a write of this moment is sent. `follows`: its thread has written just before.
    fn next_send(&self, now: Instant, follows: bool) -> Instant {
        let last = Instant::from_nanos(self.sent_at.load(Relaxed));
        let burst = Duration::from_nanos(self.burst.load(Relaxed));
        if !self.window.is_zero() {
            last + (self.window / 100).clamp(BURST, RATE_TOGETHER)
        } else if follows || now < last + if burst.is_zero() { TOGETHER } else { BURST_OVER } {
            now + burst.max(BURST)
        } else {
            now
        }
    }

    fn has_sent(&self, writes: u64) {
        self.sent_at.store(clock::mono().as_nanos(), Relaxed);
        let burst = Duration::from_nanos(self.burst.load(Relaxed));
        let next = match writes {
            2.. => (burst * 4).clamp(BURST, BURST_MAX),
            _ if burst > BURST => burst / 4,
            _ => Duration::ZERO,
        };
        self.burst.store(nanos(next), Relaxed);
    }

    fn is_in_burst(&self) -> bool {
        self.burst.load(Relaxed) != 0
    }

    /// Whether writes are left that need not wait for others any longer.
    fn has_due_writes(&self, now: Instant) -> bool {
        Instant::from_nanos(self.due.load(SeqCst)) <= now
    }

    fn deadline(&self) -> Option<Instant> {
        let due =
            Some(self.due.load(SeqCst)).filter(|&due| due != NOTHING_DUE && due != AT_ONCE).map(Instant::from_nanos);
        self.read(Replica::deadline).into_iter().chain(due).min()
    }

    pub fn stop_waiting(&self, id: u64) {
        let mut inner = self.inner.lock();
        inner.replica.stop_waiting(id);
        let waiting = inner.waits.remove(&id);
        drop(inner);
        drop(waiting);
    }

    /// Ends the waits that began through this handle.
    pub fn stop_waiting_through(&self, handle: HandleId) {
        let of_handle = |(&id, waiting): (&u64, &Waiting)| (waiting.through == handle).then_some(id);
        let ids: Vec<u64> = self.inner.lock().waits.iter().filter_map(of_handle).collect();
        ids.into_iter().for_each(|id| self.stop_waiting(id));
        let ids = self.inner.lock().exchanges.through(handle);
        ids.into_iter().for_each(|id| self.stop_exchange(id));
    }

    /// Drops the function that waits for an exchange.
    pub fn stop_exchange(&self, id: u64) {
        let mut inner = self.inner.lock();
        inner.replica.stop_exchange(id);
        let waiting = inner.exchanges.remove(id);
        drop(inner);
        drop(waiting);
    }

    pub fn choose_by(&self, choice: Choice, me: NodeName) {
        self.inner.lock().replica.choose_by(choice, me);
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
                let all = inner.replica.entries().with_prefix(queue.prefix());
                all.for_each(|entry| push(BEGINNING, Note::Key(entry.key.clone())));
            }
        }
        if inner.replica.is_complete() {
            push(inner.changes.next(), Note::Ready);
        }
        inner.watches.push(queue.clone());
        is_ready
    }

    pub fn remove_watch(&self, queue: &Arc<WatchQueue>) {
        self.inner.lock().watches.retain(|watch| !Arc::ptr_eq(watch, queue));
    }

    /// Ends all watches and waits of the collection.
    fn close(&self) {
        self.is_closed.store(true, Release);
        let (watches, waits, exchanges) = {
            let mut inner = self.inner.lock();
            let waits = std::mem::take(&mut inner.waits);
            (std::mem::take(&mut inner.watches), waits, std::mem::take(&mut inner.exchanges))
        };
        watches.iter().for_each(|watch| watch.close());
        drop((waits, exchanges));
    }
}

/// Counters with different windows count for themselves, also if they have the same name. No name has a line break.
fn full_name(name: &str, window: Duration) -> String {
    if window.is_zero() { name.into() } else { format!("{name}\n{} ns", nanos(window)) }
}

/// Identifies a kind and name in messages.
pub(super) fn id_of(kind: Kind, name: &str) -> CollectionId {
    let mut hasher = SipHasher13::new_with_keys(0x6272_7569_7400_0001, kind as u64);
    hasher.write(name.as_bytes());
    CollectionId(hasher.finish())
}

impl Shared {
    pub(super) fn check_collection(&self, opened: &Opened) -> Result<()> {
        self.check()?;
        match self.state() {
            NodeState::Running => opened.check_open(),
            _ => Err(self.why_not()),
        }
    }

    /// `options`: the configuration from which the limits are taken, if not from the node's.
    pub(super) fn open_collection(
        self: &Arc<Self>,
        kind: Kind,
        name: &str,
        options: Option<&Config>,
    ) -> Result<Arc<Opened>> {
        if !NodeName::is_valid(name) {
            let text = format!("collection name {name:?}: expected 1 to 255 bytes without control characters");
            return Err(Error::new(Code::Invalid, text));
        }
        if self.state() != NodeState::Running {
            return Err(self.why_not());
        }
        let window = options.map_or(Duration::ZERO, |options| options.window);
        if !window.is_zero() && kind != Kind::Counter {
            let text = format!("window = {window:?}: expected 0, because a {} has no window", kind.name());
            return Err(Error::new(Code::Invalid, text));
        }
        let full_name = full_name(name, window);
        let id = id_of(kind, &full_name);
        let _opening = self.collections.opening.lock();
        self.make_way(id, self.opened().iter().map(Into::into));
        let open = self.opened();
        if let Some(opened) = open.iter().find(|opened| opened.id == id) {
            opened.handles.fetch_add(1, AcqRel);
            return Ok(opened.clone());
        }
        if let Some(other) =
            open.iter().find(|opened| opened.name == name && opened.window == window && !opened.is_lingering())
        {
            let text = format!("{name:?} is open here as a {}, not as a {}", other.kind.name(), kind.name());
            return Err(Error::new(Code::State, text));
        }
        let [writer, seed] = [random::<8>()?, random::<8>()?].map(u64::from_le_bytes);
        let writer = Writer::new(writer.max(1)).expect("it is not zero");
        let mut all: Vec<_> = open.iter().map(|opened| (opened.id, opened.read(Replica::writer))).collect();
        all.push((id, writer));
        let config = self.config.lock().clone();
        let settings = Settings {
            id,
            kind,
            writer,
            name: self.name(),
            window,
            bytes_max: options.unwrap_or(&config).collection_bytes,
            own_bytes_max: options.unwrap_or(&config).collection_own_bytes,
            patience: config.gossip_interval * 2,
            compare_soon: config.gossip_interval * 10,
            compare_every: config.sync_interval,
            page: PAGE,
            range: RANGE,
        };
        self.warn_of_ignored_data_dir(name, options);
        let mut replica = Replica::new(settings, seed);
        let saved = self.load_collection(&config.data_dir, kind, &full_name, &mut replica)?;
        replica.acks_mut().store_key = collection_key(kind, &full_name);
        self.resume_collection_set(&format!("{} {name:?}", kind.name()), &mut replica);
        if saved.is_some() {
            replica.acks_mut().replicas.store_in_background();
        }
        self.call(|live, out, now| live.engine.open_collections(now, &all, out))??;
        let inner = Inner {
            replica,
            // Random, so that a position of another opening is below or above all positions of this one.
            changes: Changes { first: seed >> 1, keys: VecDeque::new() },
            edits: Edits::new(seed >> 1),
            watches: Vec::new(),
            waits: BTreeMap::new(),
            exchanges: Exchanging::default(),
        };
        let opened = Arc::new(Opened {
            id,
            kind,
            name: name.into(),
            window,
            handles: AtomicUsize::new(1),
            is_closed: AtomicBool::new(false),
            is_lingering: AtomicBool::new(false),
            is_new: AtomicBool::new(true),
            inner: Mutex::new(inner),
            is_sending: AtomicBool::new(false),
            sent_at: AtomicU64::new(0),
            burst: AtomicU64::new(0),
            due: AtomicU64::new(NOTHING_DUE),
            saved,
        });
        self.collections.open.lock().insert(id, opened.clone());
        opened.flush_soon();
        self.collections.is_any.store(true, Release);
        self.collections.wanted.store(true, Release);
        self.work_on_collections();
        Ok(opened)
    }

    /// Called when a handle is closed. The last handle closes the collection. `E_IO` if its last flush fails.
    pub(super) fn close_collection(self: &Arc<Self>, opened: &Arc<Opened>) -> Result<()> {
        let _opening = self.collections.opening.lock();
        if opened.handles.fetch_sub(1, AcqRel) > 1 {
            return Ok(());
        }
        self.send_last_writes(opened, Clock::now() + LAST_WRITES);
        self.begin_closing(&opened.into());
        opened.is_lingering.store(true, Release);
        opened.close();
        // While it is still listed, so that a concurrent stop waits for this flush.
        let flushed = self.save_collection(opened, true);
        self.continue_closing(&opened.into());
        flushed
    }

    /// Removes a closed collection whose hand-over is over. Called with [`Collections::opening`] held.
    pub(super) fn remove_collection(self: &Arc<Self>, opened: &Opened) {
        self.collections.open.lock().remove(&opened.id);
        opened.is_lingering.store(false, Release);
        self.keep_counts(opened);
        let rest: Vec<_> = self.opened().iter().map(|opened| (opened.id, opened.read(Replica::writer))).collect();
        // A node that has stopped need not tell other members; then this call fails.
        let _ = self.call(|live, out, now| live.engine.open_collections(now, &rest, out));
    }

    /// Called when the node ends.
    pub(super) fn close_collections(self: &Arc<Self>) {
        self.send_all_writes(Clock::now());
        self.opened().iter().for_each(|opened| opened.close());
        self.collections.disk.lock().iter().for_each(|disk| disk.close(self.clone()));
    }

    /// Waits until all collections are on disk. Returns whether they are at the deadline.
    pub(super) fn collections_are_saved(&self, deadline: Option<Clock>) -> bool {
        let disk = self.collections.disk.lock().clone();
        disk.is_none_or(|disk| disk.join(deadline))
    }

    fn load_collection(
        self: &Arc<Self>,
        dir: &str,
        kind: Kind,
        name: &str,
        replica: &mut Replica,
    ) -> Result<Option<Saved>> {
        if dir.is_empty() {
            return Ok(None);
        }
        let disk = {
            let mut disk = self.collections.disk.lock();
            match &*disk {
                Some(disk) => disk.clone(),
                None => disk.insert(Disk::open(dir, self.data_dir.share()?, Arc::downgrade(self))?).clone(),
            }
        };
        let (saved, problem) = Saved::open(&disk, kind, name, replica)?;
        if let Some(problem) = problem {
            self.tally.collection_files_damaged.fetch_add(1, Relaxed);
            self.warn(problem);
        }
        Ok(Some(saved))
    }

    /// Called on the thread that writes to the disk. `is_last`: the node is stopping.
    pub(super) fn save_collections(self: &Arc<Self>, is_last: bool) {
        for opened in self.opened() {
            self.save_collection(&opened, is_last).unwrap_or_else(|error| self.data_dir.report_at_stop(error));
        }
    }

    /// Fails only if changes are lost, which is not known before the last flush.
    fn save_collection(self: &Arc<Self>, opened: &Opened, is_last: bool) -> Result<()> {
        let Some(saved) = &opened.saved else { return Ok(()) };
        let growth = opened.read(|replica| replica.acks().replicas.unstored_growth());
        let failure = saved.flush(&|f| f(&mut opened.inner.lock().replica), is_last);
        // Also after a failure: the collection then works in memory, with a WARNING.
        if let Some(growth) = growth.filter(|_| !is_last) {
            self.drive_collection(opened, |replica, out| replica.on_set_stored(growth, out));
        }
        let Some(Failure { error, is_repeated, has_lost_changes }) = failure else { return Ok(()) };
        self.tally.collection_disk_errors.fetch_add(1, Relaxed);
        if has_lost_changes || !is_repeated {
            self.warn(error.text.clone());
        }
        if has_lost_changes { Err(error) } else { Ok(()) }
    }

    /// The names of the collections that cannot be written to disk at present.
    pub(super) fn unsaved_collections(&self) -> Vec<String> {
        let open = self.opened().into_iter().filter(|opened| !opened.is_lingering());
        let unsaved = open.filter(|opened| opened.saved.as_ref().is_some_and(Saved::is_failing));
        unsaved.map(|opened| opened.name.clone()).collect()
    }

    /// Adds the counters of open and closed collections.
    pub(super) fn count_collections(&self, runtime: &mut RuntimeCounters) {
        let open = self.opened();
        runtime.collections = open.iter().filter(|opened| !opened.is_lingering()).count() as u64;
        runtime.collections_unsaved = self.unsaved_collections().len() as u64;
        self.count_replica_sets(runtime);
        for opened in &open {
            let (size, behind, counts) =
                opened.read(|replica| ((replica.len(), replica.bytes()), replica.behind(), replica.counts()));
            let (keys, bytes) = size;
            if !opened.is_lingering() {
                runtime.collections_behind += behind;
                runtime.collection_keys += keys as u64;
                runtime.collection_bytes += bytes as u64;
            }
            runtime.collection_deltas += counts.deltas_in;
            runtime.collection_deltas_dropped += counts.deltas_dropped;
            runtime.collection_messages_bad += counts.malformed;
            runtime.collection_pages += counts.pages;
        }
    }

    fn keep_counts(&self, opened: &Opened) {
        let (tally, counts) = (&self.tally, opened.read(Replica::counts));
        tally.collection_deltas.fetch_add(counts.deltas_in, Relaxed);
        tally.collection_deltas_dropped.fetch_add(counts.deltas_dropped, Relaxed);
        tally.collection_messages_bad.fetch_add(counts.malformed, Relaxed);
        tally.collection_pages.fetch_add(counts.pages, Relaxed);
    }

    pub(super) fn has_collection(&self, id: CollectionId) -> bool {
        self.collections.open.lock().get(&id).is_some_and(|opened| !opened.is_lingering())
    }

    pub(super) fn opened(&self) -> Vec<Arc<Opened>> {
        self.collections.open.lock().values().cloned().collect()
    }

    /// Called before the node leaves: sends all writes. Returns whether they have left by then.
    pub(super) fn send_all_writes(self: &Arc<Self>, until: Clock) -> bool {
        self.opened().iter().filter(|opened| !self.send_last_writes(opened, until)).count() == 0
    }

    /// Called after a write: sends it now, or lets the driver send it together with others.
    pub(super) fn send_writes_soon(self: &Arc<Self>, opened: &Arc<Opened>) {
        let now = clock::mono();
        let next = opened.next_send(now, now < WROTE.replace(now) + TOGETHER);
        if now >= next {
            self.send_writes(opened);
            WROTE.set(clock::mono());
        } else if opened.due.compare_exchange(NOTHING_DUE, next.as_nanos(), SeqCst, SeqCst).is_ok() {
            self.rearm();
            WROTE.set(clock::mono());
        }
    }

    /// Broadcasts writes that were not sent yet. If the queues to the neighbours are full, the rest is sent later.
    pub(super) fn send_writes(self: &Arc<Self>, opened: &Opened) {
        if self.send_some_writes(opened) == Some(Rest::Later) {
            self.collections.later.store(true, Release);
            self.poke_driver();
        }
    }

    /// The same, and waits until then for room and for other threads.
    fn send_last_writes(self: &Arc<Self>, opened: &Opened, until: Clock) -> bool {
        loop {
            match self.send_some_writes(opened) {
                None => return true,
                Some(_) if Clock::now() >= until => return false,
                Some(Rest::Later) => {}
                Some(Rest::OfOther | Rest::NoRoom) => std::thread::sleep(LOOK_AGAIN),
            }
        }
    }

    /// Sends the writes that are there. In a burst, those that come meanwhile wait for others.
    fn send_some_writes(self: &Arc<Self>, opened: &Opened) -> Option<Rest> {
        let mut count = 0;
        loop {
            // A thread that writes from here on sets it again.
            opened.due.store(NOTHING_DUE, SeqCst);
            if !opened.read(Replica::has_unsent) {
                return None;
            }
            if opened.is_sending.swap(true, SeqCst) {
                // The thread that is sending looks at this when it has finished. Perhaps it has looked just now.
                opened.due.store(AT_ONCE, SeqCst);
                if opened.is_sending.swap(true, SeqCst) {
                    return Some(Rest::OfOther);
                }
            }
            let sending = Sending(&opened.is_sending);
            while let Some(NextDelta { bytes: delta, last, has_all, outgoing }) = opened.next_delta(clock::now()) {
                let sent = self.call(|live, out, now| {
                    let sent = live.engine.broadcast_writes(now, &delta, out);
                    if sent.is_ok() {
                        live.engine.send_data(now, &outgoing, out);
                    }
                    sent
                });
                if !matches!(sent, Ok(Ok(()))) {
                    opened.due.store(AT_ONCE, SeqCst);
                    self.collections.later.store(true, Release);
                    let is_full = matches!(sent, Ok(Err(Error { code: Code::Busy, .. })));
                    return is_full.then_some(Rest::NoRoom);
                }
                let writes = opened.inner.lock().replica.sent(last);
                opened.has_sent(writes);
                count += 1;
                if count == DELTAS_AT_ONCE {
                    opened.due.store(AT_ONCE, SeqCst);
                    return Some(Rest::Later);
                }
                if has_all && opened.is_in_burst() {
                    break;
                }
            }
            drop(sending);
            if opened.is_in_burst() && opened.due.load(SeqCst) != AT_ONCE {
                return None;
            }
        }
    }

    pub(super) fn begin_wait(
        self: &Arc<Self>,
        opened: &Opened,
        begin: impl FnOnce(&mut Replica, &mut Outcome) -> Option<u64>,
        through: HandleId,
        confirmed: ConfirmedFn,
    ) -> Option<u64> {
        let mut out = Outcome::default();
        let id = {
            let mut inner = opened.inner.lock();
            let id = begin(&mut inner.replica, &mut out)?;
            inner.waits.insert(id, Waiting { through, confirmed });
            id
        };
        self.send_outgoing(&out.outgoing);
        self.rearm();
        Some(id)
    }

    /// Begins to compare with another member.
    pub(super) fn begin_exchange(
        self: &Arc<Self>,
        opened: &Opened,
        with: Option<NodeName>,
        through: HandleId,
        f: ExchangedFn,
    ) -> Result<u64> {
        self.send_writes(opened);
        let mut out = Outcome::default();
        let id = {
            let mut inner = opened.inner.lock();
            let id = inner.replica.exchange(clock::now(), with, &mut out).ok_or_else(too_many)?;
            inner.exchanges.add(id, through, f);
            id
        };
        self.send_outgoing(&out.outgoing);
        self.rearm();
        Ok(id)
    }

    /// Passes input to a replica from any thread, and carries out the result.
    pub(super) fn drive_collection<T: Default>(
        self: &Arc<Self>,
        opened: &Opened,
        f: impl FnOnce(&mut Replica, &mut Outcome) -> T,
    ) -> T {
        let (value, outgoing) = opened.work(f);
        self.send_outgoing(&outgoing);
        self.rearm();
        value
    }

    fn send_outgoing(self: &Arc<Self>, outgoing: &[Outgoing]) {
        if !outgoing.is_empty() {
            let _ = self.call(|live, out, now| live.engine.send_data(now, outgoing, out));
        }
    }

    // --- work that the engine's turns bring ---

    /// Called under the engine's lock, in each turn. Returns whether there is work for [`Shared::work_on_collections`].
    pub(super) fn note_data(&self, live: &Live, out: &mut Outbox) -> bool {
        let work = &self.collections;
        if !work.is_any.load(Acquire) {
            out.data.clear();
            return false;
        }
        let is_new = !out.data.is_empty() || out.wake || self.new_members(live).is_some();
        if out.wake {
            *work.armed.lock() = None;
        }
        if is_new {
            work.arrived.lock().append(&mut out.data);
            work.wanted.store(true, Release);
        }
        is_new
    }

    /// Called by the driver: does the work that was left to it.
    pub(super) fn go_on_with_collections(self: &Arc<Self>) {
        if self.collections.later.swap(false, AcqRel) {
            self.collections.wanted.store(true, SeqCst);
        }
        self.work_on_collections();
    }

    /// Does the waiting work for collections, without the engine's lock. If another thread is doing it, that thread
    /// does this work as well.
    pub(super) fn work_on_collections(self: &Arc<Self>) {
        let work = &self.collections;
        while work.wanted.load(SeqCst) && !work.working.swap(true, SeqCst) {
            while work.wanted.swap(false, SeqCst) {
                self.work_once();
            }
            work.working.store(false, SeqCst);
        }
    }

    fn work_once(self: &Arc<Self>) {
        let work = &self.collections;
        let open = self.opened();
        let arrived = std::mem::take(&mut *work.arrived.lock());
        self.tell_members(&open);
        let mut outgoing = Vec::new();
        for delivery in &arrived {
            let id = messages::collection(delivery.body.data());
            let Some(opened) = open.iter().find(|opened| Some(opened.id) == id) else { continue };
            if messages::is_comparison(delivery.body.data()) {
                self.send_writes(opened);
            }
            let from = (delivery.run, &delivery.from);
            let receive = |replica: &mut Replica, out: &mut Outcome| {
                replica.receive(clock::now(), from, delivery.body.data(), out);
            };
            outgoing.extend(opened.work(receive).1);
        }
        for opened in &open {
            let now = clock::now();
            let is_due = opened.read(Replica::deadline).is_some_and(|at| at <= now.mono);
            if is_due || opened.has_due_writes(now.mono) {
                self.send_writes(opened);
            }
            if is_due {
                outgoing.extend(opened.work(|replica, out| replica.tick(now, out)).1);
                self.send_writes(opened);
            }
        }
        self.send_outgoing(&outgoing);
        self.rearm();
        self.continue_leaving();
    }

    /// The version of the member list, if the replicas do not know it yet. Before the first view is complete, they are
    /// told nothing, because a replica could not tell whether it is alone.
    fn new_members(&self, live: &Live) -> Option<u64> {
        live.engine.replicas_version().filter(|&version| version != self.collections.version.load(Acquire))
    }

    /// Tells the replicas which other members have the collection open.
    fn tell_members(self: &Arc<Self>, open: &[Arc<Opened>]) {
        // Only this thread resets the version. If the opening thread did, this one could overwrite that after it has told only
        // the collections that were open before.
        for _ in open.iter().filter(|opened| opened.is_new.swap(false, Relaxed)) {
            self.collections.version.store(u64::MAX, Release);
        }
        let look = |live: &mut Live| {
            let version = self.new_members(live)?;
            Some((
                version,
                live.engine.census(clock::now()),
                open.iter().map(|opened| live.engine.replicas(opened.id)).collect::<Vec<_>>(),
            ))
        };
        let Some(Some((version, census, peers))) = self.peek(look) else { return };
        self.collections.version.store(version, Release);
        let mut outgoing = Vec::new();
        for (opened, peers) in open.iter().zip(peers) {
            let tell = |replica: &mut Replica, out: &mut Outcome| {
                replica.acks_mut().replicas.set_census(census.clone());
                replica.set_peers(clock::now(), peers, out);
            };
            outgoing.extend(opened.work(tell).1);
        }
        self.send_outgoing(&outgoing);
    }

    /// Sets the engine's timer to the earliest deadline of a replica.
    ///
    /// Several threads may do this at the same time. One that looked at the replicas earlier must not have the last word,
    /// so each looks again after a change, and the engine takes what is wanted when it is called.
    fn rearm(self: &Arc<Self>) {
        loop {
            let next = self.opened().iter().filter_map(|opened| opened.deadline()).min();
            if std::mem::replace(&mut *self.collections.armed.lock(), next) == next {
                return;
            }
            if self.call(|live, _, _| live.engine.wake_at(*self.collections.armed.lock())).is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests;
