//! Handles of collections: the maps, sets and counters that all members share by name.

mod text;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::*};
use std::sync::{Arc, OnceLock};

use crossbeam_channel::{RecvTimeoutError, bounded};

use super::bell::Bell;
use super::collections::{BEGINNING, HandleId, Opened, Position, Reading, Step, await_exchange};
use super::{Node, Shared, receive};
use crate::delivery::watch::{Note, WatchQueue};
use crate::types::Wait;
use bruit_os::clock;
use bruit_os::lock::Mutex;
use bruit_proto::config::Config;
use bruit_proto::crdt::batch::{Operation, Write};
use bruit_proto::crdt::blob::Blob;
use bruit_proto::crdt::entries::{Entry, Value};
use bruit_proto::crdt::exchange::Exchange;
use bruit_proto::crdt::replica::{Item, Kind, Outcome, Replica};
use bruit_proto::crdt::text::order::Edit;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;
use bruit_proto::replication::acks::Goal;
use bruit_proto::replication::partners::Choice;
use bruit_proto::replication::peers::Copies;
use bruit_proto::time::{Duration, Instant};
pub use text::SharedText;

/// A map, a set or a counter that members share. It is closed when its last handle is closed or dropped.
///
/// Reading and writing need no network. When a write returns, it is in this node's copy, and it is sent to the other
/// members at once. [`Collection::wait`] returns when they have it.
#[derive(Clone)]
pub struct Collection(Arc<Handle>);

struct Handle {
    node: Arc<Shared>,
    opened: Arc<Opened>,
    is_closed: AtomicBool,
}

impl Drop for Handle {
    fn drop(&mut self) {
        if !self.node.is_elsewhere() {
            self.close().unwrap_or_else(|error| self.node.data_dir.report_at_stop(error));
        }
    }
}

impl Handle {
    fn id(&self) -> HandleId {
        HandleId(&raw const *self as usize)
    }

    /// Called before a write, a wait or a watch.
    fn check(&self) -> Result<()> {
        self.node.check_collection(&self.opened)?;
        if self.is_closed.load(SeqCst) { Err(Error::new(Code::State, "the collection is closed")) } else { Ok(()) }
    }

    /// Has `f` write to the collection, and sends that.
    fn write<T>(&self, f: impl FnOnce(&Opened) -> Result<T>) -> Result<T> {
        self.check()?;
        let written = f(&self.opened);
        match &written {
            Ok(_) => self.node.send_writes_soon(&self.opened),
            Err(e) if e.code == Code::Limit => _ = self.node.tally.collection_writes_refused.fetch_add(1, Relaxed),
            Err(_) => {}
        }
        written
    }

    fn close(&self) -> Result<()> {
        if self.is_closed.swap(true, SeqCst) {
            return Ok(());
        }
        self.opened.stop_waiting_through(self.id());
        self.node.callbacks.remove_watches(self.id().0);
        self.node.close_collection(&self.opened)
    }

    /// The error of a wait that was interrupted.
    fn interrupted(&self) -> Error {
        match self.check() {
            Err(e) if e.code != Code::State => e,
            _ if self.is_closed.load(SeqCst) => Error::new(Code::Canceled, "the collection was closed meanwhile"),
            _ => self.node.interrupted(),
        }
    }
}

/// A copy of one entry of a collection.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DataEntry {
    pub key: Blob,
    /// `None` for counters and elements of sets.
    pub value: Option<Blob>,
    /// The value of a counter.
    pub number: i64,
    /// The version of the value. A later write has a higher version, and the version is the same at all members.
    pub version: u64,
    /// The member that wrote the value, if it is known; for a counter, a member that has added to it.
    pub member: Option<NodeName>,
    pub is_own: bool,
}

/// One entry in place, without a copy, for [`Collection::read`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct EntryView<'a> {
    pub key: &'a Blob,
    /// The fields are those of [`DataEntry`].
    pub value: Option<&'a Blob>,
    pub number: i64,
    pub version: u64,
    pub member: Option<&'a NodeName>,
    pub is_own: bool,
}

impl From<EntryView<'_>> for DataEntry {
    fn from(view: EntryView<'_>) -> DataEntry {
        let EntryView { key, value, number, version, member, is_own } = view;
        let (key, value, member) = (key.clone(), value.cloned(), member.cloned());
        DataEntry { key, value, number, version, member, is_own }
    }
}

impl DataEntry {
    pub fn view(&self) -> EntryView<'_> {
        let DataEntry { key, value, number, version, member, is_own } = self;
        let (value, member) = (value.as_ref(), member.as_ref());
        EntryView { key, value, number: *number, version: *version, member, is_own: *is_own }
    }
}

/// News from a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    Put(DataEntry),
    /// The key was deleted, or has expired.
    Gone(Blob),
    /// A text has changed.
    Edit(Edit),
    /// The watch has reported all entries that existed when it began.
    Ready,
    /// Changes after the position from which the watch was to start were missed. All present entries follow.
    Gap,
}

impl Node {
    /// Opens a collection under a name of 1 to 255 bytes without control characters. All members that open the same
    /// kind under the same name share it. The data of the other members arrives in the background;
    /// [`Collection::watch`] reports when it is complete.
    ///
    /// `E_STATE` if the node is not running, or has the name open as another kind; `E_INVALID` for an invalid name or
    /// if `max_message` is below 1 MiB; `E_UNSUPPORTED` with `membership = partial`; `E_LIMIT` for more than 1024
    /// collections.
    pub fn collection(&self, kind: Kind, name: &str) -> Result<Collection> {
        self.collection_with(kind, name, None)
    }

    /// The same with options for this collection. `collection_bytes` and `collection_own_bytes`: if this node has the collection open
    /// already, those of the first opening stay. `window`: a counter sums up only what was added in this time, as rate limits
    /// need it. An addition counts for at least the window, and for at most a tenth of it longer. Counters with different windows
    /// count for themselves, also if they have the same name. `E_INVALID` for a window of another kind.
    pub fn collection_with(&self, kind: Kind, name: &str, options: Option<&Config>) -> Result<Collection> {
        let node = self.shared().clone();
        node.check()?;
        let opened = node.open_collection(kind, name, options)?;
        Ok(Collection(Arc::new(Handle { node, opened, is_closed: AtomicBool::new(false) })))
    }
}

impl Collection {
    pub fn kind(&self) -> Kind {
        self.0.opened.kind
    }

    pub fn name(&self) -> &str {
        &self.0.opened.name
    }

    /// How long an addition to this counter counts; zero: for ever.
    pub fn window(&self) -> Duration {
        self.0.opened.window
    }

    /// Closes this handle and its clones. Threads that wait through them get `E_CANCELED`, and their handlers are
    /// dropped as by [`Node::unsubscribe`]. The entries can still be read. The last handle closes the collection;
    /// its writes are handed over to another replica in the background. Closing twice does nothing.
    ///
    /// `E_IO`: the collection is closed, but its file in `data_dir` lacks the latest changes. If the last handle is dropped instead,
    /// [`Node::stop`] returns this error.
    pub fn close(&self) -> Result<()> {
        self.0.node.check()?;
        self.0.close()
    }

    // --- writing ---

    /// Writes a value into a map. It replaces every value of the key that this node knows, and expires after `life`.
    /// Returns the number of the write, for [`Collection::wait`].
    ///
    /// Errors, after which nothing has changed: `E_UNSUPPORTED` for another kind; `E_TOO_BIG` for a key of more than 4
    /// KiB or a value of more than 256 KiB; `E_LIMIT` if the collection would need more than `collection_bytes` or
    /// `collection_own_bytes`; `E_STATE` if the node is not running.
    pub fn put(&self, key: &[u8], value: &[u8], life: Option<Duration>) -> Result<u64> {
        self.write([key], |replica, _| replica.put(clock::now(), key, value, life))
    }

    /// Writes a value if the key still has this version; version 0 means that the key has no value. `E_CHANGED`
    /// otherwise. Only this node's copy is compared: another member may write at the same time, and then the later
    /// write wins.
    pub fn put_if_local(&self, key: &[u8], version: u64, value: &[u8], life: Option<Duration>) -> Result<u64> {
        let mut write = Write::new(key, Operation::Put(value));
        (write.life, write.if_version) = (life, Some(version));
        self.write_all(&[write])
    }

    /// Adds an element to a set. Errors as for [`Collection::put`].
    pub fn insert(&self, element: &[u8], life: Option<Duration>) -> Result<u64> {
        self.write([element], |replica, _| replica.insert(clock::now(), element, life))
    }

    /// Adds to a counter. `E_LIMIT` if the sum of this member's additions would exceed 64 bits.
    pub fn add(&self, key: &[u8], number: i64) -> Result<u64> {
        self.write([key], |replica, _| replica.add(clock::now(), key, number))
    }

    /// Deletes a key of a map, or an element of a set. A value that another member writes at the same time stays.
    /// `None` if there was nothing to delete. `E_UNSUPPORTED` for counters.
    pub fn delete(&self, key: &[u8]) -> Result<Option<u64>> {
        self.write([key], |replica, _| replica.delete(clock::now(), key))
    }

    /// Makes several writes at once: all of them, or none. No reader at this node sees only a part of them; readers at
    /// other members may, for a moment. Returns the number of the last write, for [`Collection::wait`]: a member that
    /// has this write has all of them.
    ///
    /// Errors, after which nothing has changed: `E_CHANGED` if a key does not have the version that its write expects,
    /// and the errors of the calls above.
    pub fn write_all(&self, writes: &[Write<'_>]) -> Result<u64> {
        // The replica finds the keys that begin with a prefix.
        let keys = writes.iter().filter(|write| write.operation != Operation::DeleteAll).map(|write| write.key);
        self.write(keys, |replica, gone| replica.write_all(clock::now(), writes, gone))
    }

    /// `f` adds keys that it has changed besides `keys`.
    fn write<'a, T>(
        &self,
        keys: impl IntoIterator<Item = &'a [u8]>,
        f: impl FnOnce(&mut Replica, &mut Vec<Blob>) -> Result<T>,
    ) -> Result<T> {
        self.0.write(|opened| opened.write(keys, f))
    }

    /// Returns when that many members have the write, and all earlier writes of this opening. Write 0 stands for all writes of
    /// this node, including those that it has loaded from `data_dir`.
    ///
    /// `E_TIMEOUT`: fewer members have confirmed it so far, but more may have it. `E_CANCELED`: the node or the
    /// collection was closed in the meantime. `E_INVALID`: there is no such write.
    pub fn wait(&self, write: u64, copies: Copies, wait: Wait) -> Result<()> {
        let deadline = wait.deadline();
        let (tell, told) = bounded(1);
        let Some(id) = self.wait_start(write, copies, move || _ = tell.try_send(()))? else { return Ok(()) };
        match receive(&told, deadline) {
            Ok(()) => Ok(()),
            Err(RecvTimeoutError::Disconnected) => Err(self.0.interrupted()),
            Err(RecvTimeoutError::Timeout) => {
                self.stop_waiting(id);
                // The confirmation may have arrived just now.
                told.try_recv().map_err(|_| {
                    let Opened { kind, name, .. } = &*self.0.opened;
                    let why = self
                        .0
                        .opened
                        .read(|replica| replica.acks().shortfall(Goal::new(write, replica.last_write(), copies)));
                    let text = "not enough members have confirmed the write yet; it is on its way";
                    Error::new(Code::Timeout, format!("{text}. {} {name:?}: {why}", kind.name()))
                })
            }
        }
    }

    /// The same without a waiting thread: calls `f` when that many members have the write. `f` must not wait. If the
    /// node or the collection is closed first, `f` is dropped without a call. Returns a number for
    /// [`Collection::stop_waiting`]; `None` if the members have the write already, and then `f` is not called.
    pub fn wait_start(&self, write: u64, copies: Copies, f: impl FnOnce() + Send + 'static) -> Result<Option<u64>> {
        let Handle { node, opened, .. } = &*self.0;
        self.0.check()?;
        let last = opened.read(Replica::last_write);
        if write > last {
            let text = format!("there is no write {write}: expected 0 or the number of one, and the last has {last}");
            return Err(Error::new(Code::Invalid, text));
        }
        node.send_writes(opened);
        let goal = Goal::new(write, last, copies);
        let begin = |replica: &mut Replica, out: &mut Outcome| {
            replica.acks_mut().wait_for(clock::now(), goal, &mut out.outgoing)
        };
        let id = node.begin_wait(opened, begin, self.0.id(), Box::new(f));
        if let Some(id) = id.filter(|_| self.0.check().is_err()) {
            // A thread that closed the handle in the meantime may have looked for waits before this one was registered.
            opened.stop_waiting(id);
        }
        Ok(id)
    }

    /// Drops the function of [`Collection::wait_start`], if it was not called yet.
    pub fn stop_waiting(&self, id: u64) {
        self.0.opened.stop_waiting(id);
    }

    /// Compares with another member now, and returns what came of it: afterwards each of the two has what the other one had. `None`: with
    /// one that is chosen. Members compare by themselves as well, in each `sync_interval`.
    ///
    /// `E_NOT_FOUND`: the member has not opened the collection, as far as this node knows; `E_UNREACHABLE`: it is gone; `E_TIMEOUT`: it
    /// does not answer, or `wait` was too short. Then what is missing comes in the background.
    pub fn exchange(&self, with: Option<&str>, wait: Wait) -> Result<Exchange> {
        let begin = |f| self.exchange_start(with, f);
        await_exchange(wait, begin, |id| self.stop_exchange(id), || self.0.interrupted())
    }

    /// The same without a waiting thread: calls `f` with the result. `f` must not wait. If the node or the collection is closed first, `f`
    /// is dropped without a call. Returns a number for [`Collection::stop_exchange`].
    pub fn exchange_start(&self, with: Option<&str>, f: Box<dyn FnOnce(Result<Exchange>) + Send>) -> Result<u64> {
        let Handle { node, opened, .. } = &*self.0;
        self.0.check()?;
        let with = with.map(NodeName::new).transpose()?;
        let id = node.begin_exchange(opened, with, self.0.id(), f)?;
        if self.0.check().is_err() {
            // A thread that closed the handle in the meantime may have looked for exchanges before this one was registered.
            opened.stop_exchange(id);
        }
        Ok(id)
    }

    /// Drops the function of [`Collection::exchange_start`], if it was not called yet.
    pub fn stop_exchange(&self, id: u64) {
        self.0.opened.stop_exchange(id);
    }

    /// How this member chooses the ones that it compares with, from now on: by itself, and in exchanges for which no member is named.
    /// At first it is [`Choice::Random`]. Other members have a choice of their own.
    pub fn choose_by(&self, choice: Choice) -> Result<()> {
        self.0.check()?;
        self.0.opened.choose_by(choice, self.0.node.name());
        Ok(())
    }

    // --- reading ---

    /// Returns the entry of a key in this node's copy.
    pub fn get(&self, key: &[u8]) -> Result<Option<DataEntry>> {
        self.read(key, |view| view.into())
    }

    /// The same without a copy. The collection is locked during `f`, which must be short and must not use it.
    pub fn read<T>(&self, key: &[u8], f: impl FnOnce(EntryView<'_>) -> T) -> Result<Option<T>> {
        let Handle { node, opened, .. } = &*self.0;
        node.check()?;
        self.must_have_keys()?;
        Ok(opened.read(|replica| look(replica, replica.entries().get(key)?, clock::mono).map(f)))
    }

    /// All entries whose keys begin with a prefix, in the order of their keys: a snapshot.
    pub fn list(&self, prefix: &[u8]) -> Result<Vec<DataEntry>> {
        self.read_all(prefix, |view| view.into())
    }

    /// The same without copies. The collection is locked during `f`, which must be short and must not use it.
    pub fn read_all<T>(&self, prefix: &[u8], mut f: impl FnMut(EntryView<'_>) -> T) -> Result<Vec<T>> {
        let Handle { node, opened, .. } = &*self.0;
        node.check()?;
        self.must_have_keys()?;
        let now = clock::mono();
        Ok(opened.read(|replica| {
            let entries = replica.entries().with_prefix(prefix);
            entries.filter_map(|entry| look(replica, entry, || now).map(&mut f)).collect()
        }))
    }

    /// Returns all values that members wrote to a key at the same time, the newest first. [`Collection::get`] returns
    /// the first of them.
    pub fn siblings(&self, key: &[u8]) -> Result<Vec<DataEntry>> {
        let Handle { node, opened, .. } = &*self.0;
        node.check()?;
        self.must_have_keys()?;
        let now = clock::mono();
        Ok(opened.read(|replica| replica.siblings(now, key).into_iter().map(|item| entry(replica, item)).collect()))
    }

    fn must_have_keys(&self) -> Result<()> {
        if self.kind() != Kind::Text {
            return Ok(());
        }
        let text = "a text has characters, and no keys: expected another kind of collection";
        Err(Error::new(Code::Unsupported, text))
    }

    /// The number of keys. A key that has just expired may still be counted.
    pub fn len(&self) -> usize {
        self.0.opened.read(Replica::len)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// True if this node has received everything that the other members had when it opened the collection, or if no
    /// other live member has it open. A node that starts without data and gets no answer from its seeds is not complete.
    pub fn is_complete(&self) -> bool {
        self.0.opened.read(Replica::is_complete)
    }

    /// Reports all changes under a prefix to one reader, including this node's own writes, in order for each key. The
    /// existing entries come first, then [`Change::Ready`]. A reader that is behind gets only the newest value of each
    /// key.
    ///
    /// `from`: the [`Watch::position`] of an earlier watch, to get only later changes. If those changes are not known
    /// any more, a [`Change::Gap`] comes first, and then all entries.
    pub fn watch(&self, prefix: &[u8], from: Option<Position>) -> Result<Watch> {
        self.0.check()?;
        let (bell, ready) = Bell::new();
        let queue = Arc::new(WatchQueue::new(prefix, ready));
        let reader = WatchReader::new(&self.0.opened, queue, from);
        reader.begin(from);
        let position = AtomicU64::new(from.map_or(BEGINNING, |from| from.0));
        Ok(Watch { collection: self.clone(), reader, bell, position })
    }

    /// Reports the same to a handler, and with each change the position from which a later watch resumes. That watch
    /// may report the last change again. [`Node::unsubscribe`] and [`Collection::close`] end the watch.
    pub fn on_change(&self, prefix: &[u8], from: Option<Position>, mut f: ChangeFn) -> Result<u64> {
        let Handle { node, opened, .. } = &*self.0;
        self.0.check()?;
        node.ready_to_call()?;
        // The handler needs its own number, which it gets when it is registered. Before that, nothing is in the queue.
        let (number, of) = (Arc::new(OnceLock::new()), Arc::downgrade(node));
        let own = number.clone();
        let ready = move || {
            if let (Some(node), Some(&number)) = (of.upgrade(), own.get()) {
                node.queue_watch(number);
            }
        };
        let queue = Arc::new(WatchQueue::new(prefix, Box::new(ready)));
        let reader = Arc::new(WatchReader::new(opened, queue.clone(), from));
        let own = reader.clone();
        let next = move || own.next().into_iter().for_each(|(change, position)| f(change, position));
        let id = node.callbacks.watch(self.0.id().0, queue, Box::new(next)).ok_or_else(|| node.why_not())?;
        number.set(id).expect("nobody else sets it");
        reader.begin(from);
        if let Err(e) = self.0.check() {
            // A thread that closed the handle in the meantime may have looked for watches before this one was
            // registered.
            node.callbacks.remove(id);
            return Err(e);
        }
        Ok(id)
    }
}

/// A handler of changes. It gets each change with the position after it.
type ChangeFn = Box<dyn FnMut(Change, Position) + Send>;

/// One reader's end of a watch. It does not keep the collection open.
struct WatchReader {
    opened: Arc<Opened>,
    queue: Arc<WatchQueue>,
    /// Where the reader of a text is.
    reading: Mutex<Reading>,
}

impl Drop for WatchReader {
    fn drop(&mut self) {
        self.opened.remove_watch(&self.queue);
    }
}

impl WatchReader {
    fn new(opened: &Arc<Opened>, queue: Arc<WatchQueue>, from: Option<Position>) -> WatchReader {
        let reading = Mutex::new(from.map_or(Reading::Whole, |from| Reading::After(from.0)));
        WatchReader { opened: opened.clone(), queue, reading }
    }

    fn begin(&self, from: Option<Position>) {
        let is_ready = match self.opened.kind {
            Kind::Text => self.opened.add_text_watch(&self.queue),
            _ => self.opened.add_watch(&self.queue, from),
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
                let read = |replica: &Replica| {
                    let entry = replica.entries().get(&key)?;
                    look(replica, entry, clock::mono).map(DataEntry::from)
                };
                self.opened.read(read).map_or(Change::Gone(key.clone()), Change::Put)
            }
        };
        Some((change, Position(position)))
    }
}

/// Changes of a collection for one reader, which waits for them on its own thread.
pub struct Watch {
    collection: Collection,
    reader: WatchReader,
    bell: Bell,
    position: AtomicU64,
}

impl Watch {
    pub fn try_next(&self) -> Option<Change> {
        // Changes after this position are reported by the next calls.
        let end = self.reader.end();
        let next = self.reader.next();
        match &next {
            Some((_, position)) => self.position.store(position.0, Release),
            // When a watch ends, unread changes are dropped.
            None if self.is_closed() => {}
            None => self.position.store(end.0, Release),
        }
        next.map(|(change, _)| change)
    }

    /// Calls `f` now, whenever a change arrives after [`Watch::try_next`] has found none, and when the watch has ended.
    /// `f` must not wait.
    pub fn on_ready(&self, f: impl Fn() + Send + Sync + 'static) {
        self.bell.on_ring(&self.reader.queue, f);
    }

    /// Ends the watch, and wakes the thread that reads it.
    pub fn close(&self) {
        self.reader.queue.close();
    }

    /// True if the watch or the collection was closed, or the node has stopped. Then no more changes arrive.
    pub fn is_closed(&self) -> bool {
        self.reader.queue.is_closed()
    }

    /// The next change; `None` at the end of `wait`. `E_CANCELED`: the watch or the collection was closed.
    pub fn next(&self, wait: Wait) -> Result<Option<Change>> {
        self.bell.wait(&self.collection.0.node, &self.reader.queue, wait, || Ok(self.try_next()))
    }

    /// The position from which a later watch resumes after all that was read. That watch may report the last change
    /// again. 0: the reader has not read all of the entries that existed at the beginning, so a later watch has to
    /// start anew.
    pub fn position(&self) -> Position {
        Position(self.position.load(Acquire))
    }
}

/// The entry as readers see it; `None` if it has expired. The clock is read only if the value has a lifetime, because
/// reading it takes longer than finding the entry, and few values have one.
fn look<'a>(replica: &'a Replica, entry: &'a Entry, now: impl FnOnce() -> Instant) -> Option<EntryView<'a>> {
    let now = if entry.expires() { now() } else { Instant::ZERO };
    let newest = entry.newest(now)?;
    let value = if let Value::Bytes(bytes) = &newest.value { Some(bytes) } else { None };
    let writer = newest.dot.writer;
    let (member, is_own) = (replica.name(writer), writer == replica.writer());
    let number = if now > Instant::ZERO { entry.number_at(now) } else { entry.number() };
    Some(EntryView { key: &entry.key, value, number, version: newest.stamp.0, member, is_own })
}

fn entry(replica: &Replica, item: Item) -> DataEntry {
    let Item { key, value, stamp, writer } = item;
    let (value, number) = match value {
        Value::Bytes(bytes) => (Some(bytes), 0),
        Value::Number(number) => (None, number),
    };
    let member = replica.name(writer).cloned();
    DataEntry { key, value, number, version: stamp.0, member, is_own: writer == replica.writer() }
}
