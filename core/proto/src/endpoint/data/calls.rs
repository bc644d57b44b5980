//! The application's operations on collections and logs. None blocks, except in the storage that the application
//! supplies.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use super::memory::Memory;
use super::waits::Wait;
use super::{Data, ReplicaId, State, Turn, io};
use crate::endpoint::Endpoint;
use crate::executor::logs::{self, LogLock};
use crate::executor::opening::{self, LogHome, Opening, Tuning};
use crate::executor::{SessionLock, closing};
use crate::session::log::LogSession;
use crate::session::{Home, Phase};
use bruit_base::blob::Blob;
use bruit_base::config::Config;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::NodeName;
use bruit_base::time::{Duration, Now};
use bruit_data::crdt::batch::{Operation, Write};
use bruit_data::crdt::entry_view::DataEntry;
use bruit_data::crdt::messages::CollectionId;
use bruit_data::crdt::replica::{Kind, Replica};
use bruit_data::crdt::text::order::Edit;
use bruit_data::replication::peers::{Copies, Demand};
use bruit_log::access::Access;
use bruit_log::reader::{LogNews, Place, Reader};
use bruit_log::store::Store;

/// A reader's position in a log. Created by [`Endpoint::cursor`], and advanced by [`Endpoint::read`] of the same
/// endpoint.
#[derive(Debug)]
pub struct LogCursor {
    log: ReplicaId,
    reader: Reader,
}

impl LogCursor {
    /// Returns the offset after everything read so far, from which a later cursor can resume.
    pub fn place(&self) -> Place {
        self.reader.place().into()
    }
}

/// Collections and logs. These calls return `E_STATE` unless the endpoint comes from [`Endpoint::with_data`], and for
/// an ID that is closed. After [`Endpoint::leave`] you can still read and close. A call for another kind of replica
/// returns `E_UNSUPPORTED`.
impl Endpoint {
    /// Opens a CRDT map, set, counter or text. Members that open the same kind under the same name share it.
    /// [`DataEvent::Ready`](super::DataEvent::Ready) follows once their data has arrived.
    ///
    /// `options` supplies `collection_bytes`, `collection_own_bytes` and `window`, if not the endpoint's configuration.
    ///
    /// # Errors
    ///
    /// - `E_INVALID`: the name is not 1 to 255 bytes without control characters, or `max_message` is below 1 MiB.
    /// - `E_STATE`: the name is already open here.
    /// - `E_BUSY`: you have closed it, and it is still handing its data over. Retry after
    ///   [`DataEvent::Closed`](super::DataEvent::Closed).
    /// - `E_LIMIT`: 1024 collections and logs are open. `E_UNSUPPORTED`: `membership` is `partial`.
    /// - `E_IO`, `E_CORRUPT`: its journal cannot be loaded.
    #[inline]
    pub fn open_collection(&mut self, now: Now, kind: Kind, name: &str, options: Option<&Config>) -> Result<ReplicaId> {
        let opened = self.begin_call(now, |state, host| {
            opening::check_name("collection", name)?;
            let window = opening::window(kind, options)?;
            state.prepare_opening(host, opening::collection_id(kind, name, window))?;
            opening::check_kind(host, (kind, window), name)?;
            let (config, files) = (state.config.clone(), state.files.clone());
            let opening = state.opening(name, &config, options)?;
            opening::open_collection(host, (kind, window), &opening, files)
        })?;
        self.end_call(now, |data| {
            let (session, journal) = opened?;
            let replica = data.name(session.replica.settings().id);
            data.replicas.add_collection(session, journal);
            Ok(replica)
        })
    }

    /// Opens a replicated event log. `store` keeps its events; with `None` they live in memory.
    ///
    /// `options` supplies retention and `one_order` (total order), if not the endpoint's configuration. Fails like
    /// [`Endpoint::open_collection`], and with `E_STATE` if `one_order` is set and no members vote.
    #[inline]
    pub fn open_log(
        &mut self,
        now: Now,
        name: &str,
        options: Option<&Config>,
        store: Option<Arc<dyn Store>>,
    ) -> Result<ReplicaId> {
        let opened = self.begin_call(now, |state, host| {
            opening::check_name("log", name)?;
            state.prepare_opening(host, opening::log_id(name))?;
            let config = state.config.clone();
            let options = config.for_log(options)?;
            let opening = state.opening(name, &config, Some(&options))?;
            opening::check_order(host, opening.options)?;
            let home = store.map_or_else(|| LogHome::Memory(Arc::new(Memory::default())), LogHome::Application);
            opening::open_log(host, &opening, Access::default(), home)
        })?;
        self.end_call(now, |data| {
            let (log, storage) = opened?;
            let replica = data.name(log.log().id());
            data.replicas.add_log(log, storage);
            Ok(replica)
        })
    }

    /// Flushes and closes a collection or a log, and cancels its waits. The endpoint then hands the data over to
    /// another replica in the background, and reports [`DataEvent::Closed`](super::DataEvent::Closed).
    ///
    /// A log in your own store has no such hand-over, because the endpoint does not use the store after this call:
    /// [wait](Endpoint::wait) for its events first. `E_IO` means that the replica is closed, but its last flush has
    /// failed.
    #[inline]
    pub fn close(&mut self, now: Now, replica: ReplicaId) -> Result<()> {
        let Data { replicas, state, .. } = self.data_mut()?;
        let id = state.open.remove(&replica).ok_or_else(not_open)?;
        state.waits.cancel(replicas, Some(replica), "the collection or log was closed during the wait");
        replicas.observer.discard(replica);
        state.is_due = true;
        self.call_data(now, |_, host| closing::close(host, &host.open(id).ok_or_else(not_open)?))
    }

    /// Asks for an acknowledgement that `copies` other members have a write or an event, and all earlier ones of this
    /// opening. Pass 0 for all of this member's. Returns the ID of the
    /// [`Confirmed`](crate::endpoint::EndpointEvent::Confirmed) event that follows within `timeout`, or `E_INVALID` if
    /// there is no such write.
    #[inline]
    pub fn wait(&mut self, now: Now, replica: ReplicaId, write: u64, copies: Copies, timeout: Duration) -> Result<u64> {
        self.wait_for(now, replica, write, copies.into(), timeout)
    }

    /// Like [`Endpoint::wait`] for a collection, but counts only fsynced copies, and includes this member's own
    /// journal.
    #[inline]
    pub fn wait_durable(
        &mut self,
        now: Now,
        collection: ReplicaId,
        write: u64,
        copies: Copies,
        timeout: Duration,
    ) -> Result<u64> {
        self.look(collection, |_| Ok(()))?;
        self.wait_for(now, collection, write, Demand { is_durable: true, ..copies.into() }, timeout)
    }

    #[inline]
    fn wait_for(&mut self, now: Now, replica: ReplicaId, write: u64, demand: Demand, timeout: Duration) -> Result<u64> {
        self.call_data(now, |state, host| {
            state.check_running()?;
            let session = state.find(replica)?;
            let open = host.open(session).ok_or_else(not_open)?;
            let key = open.begin_wait(host, write, demand, |_| {})?.map(|number| (replica, number));
            Ok(state.waits.add(key, Wait { session, write, demand, until: now.mono + timeout }))
        })
    }

    // --- maps, sets and counters ---

    /// Applies writes to a map, set or counter, all or none. Returns the sequence number of the last one, for
    /// [`Endpoint::wait`].
    ///
    /// # Errors
    ///
    /// - `E_TOO_BIG`: a key exceeds 4 KiB, or a value 256 KiB.
    /// - `E_LIMIT`: the writes would exceed `collection_bytes` or `collection_own_bytes`.
    /// - `E_CHANGED`: a key does not have its expected version.
    #[inline]
    pub fn write(&mut self, now: Now, collection: ReplicaId, writes: &[Write<'_>]) -> Result<u64> {
        let named = writes.iter().filter(|write| write.operation != Operation::DeleteAll);
        let keys = named.map(|write| Blob::new(write.key)).collect();
        self.change(now, collection, (keys, None), &|replica, deleted| replica.write_all(now, writes, deleted))
    }

    /// Returns a key's entry from the local replica.
    #[inline]
    pub fn get(&mut self, now: Now, collection: ReplicaId, key: &[u8]) -> Result<Option<DataEntry>> {
        self.look(collection, |replica| {
            replica.settings().kind.check_keys()?;
            Ok(replica.entries().get(key).and_then(|entry| replica.view(entry, || now.mono)).map(DataEntry::from))
        })
    }

    /// Returns the entries whose keys start with `prefix`, in key order.
    #[inline]
    pub fn list(&mut self, now: Now, collection: ReplicaId, prefix: &[u8]) -> Result<Vec<DataEntry>> {
        self.look(collection, |replica| {
            replica.settings().kind.check_keys()?;
            let views = replica.entries().with_prefix(prefix).filter_map(|entry| replica.view(entry, || now.mono));
            Ok(views.map(DataEntry::from).collect())
        })
    }

    // --- texts ---

    /// Inserts into a text at position `at`, counted in Unicode code points. Returns the write's sequence number.
    /// `E_INVALID` if `at` is past the end, and `E_LIMIT` as for [`Endpoint::write`].
    #[inline]
    pub fn insert_text(&mut self, now: Now, text: ReplicaId, at: usize, inserted: &str) -> Result<u64> {
        let edit = (!inserted.is_empty()).then(|| Edit::new(at, 0, inserted.into()));
        self.change(now, text, (Vec::new(), edit), &|replica, _| replica.insert_text(now, at, inserted))
    }

    /// Deletes a range of a text. Concurrent insertions within it survive. Fails like [`Endpoint::insert_text`].
    #[inline]
    pub fn delete_text(&mut self, now: Now, text: ReplicaId, range: Range<usize>) -> Result<u64> {
        let edit = (!range.is_empty()).then(|| Edit::new(range.start, range.len(), String::new()));
        self.change(now, text, (Vec::new(), edit), &|replica, _| replica.delete_text(now, range.clone()))
    }

    /// Returns the whole text from the local replica.
    #[inline]
    pub fn text(&mut self, text: ReplicaId) -> Result<String> {
        self.look(text, |replica| replica.text().map(|text| text.read(0..text.len())))
    }

    // --- logs ---

    /// Appends `(topic, data)` events to a log, all or none. Returns the sequence number of the last one, for
    /// [`Endpoint::wait`], once the store has them.
    ///
    /// # Errors
    ///
    /// - `E_BUSY`: too many events are unsent. Retry after [`DataEvent::Writable`](super::DataEvent::Writable).
    /// - `E_INVALID`, `E_TOO_BIG`: a topic is invalid, or an event is too large.
    /// - `E_IO`: the store has failed. Appends fail until you reopen the log.
    #[inline]
    pub fn append(&mut self, now: Now, log: ReplicaId, events: &[(&str, &[u8])]) -> Result<u64> {
        self.call_data(now, |state, host| {
            state.check_running()?;
            let open = host.log(state.find(log)?).ok_or_else(not_a_log)?;
            if !open.lock(|log| log.log().check(events).map(|()| log.has_credit()))? {
                host.observer().on_blocked(log);
                let text =
                    format!("log {:?}: too many events are unsent; retry when it is writable", open.storage().name);
                return Err(Error::new(Code::Busy, text));
            }
            host.finish_append(&open, &open.lock(|log| log.append(now, events))?)
        })
    }

    /// Creates a cursor over a log's events whose topic starts with `prefix`. It begins at the offset `from`, or else
    /// with the oldest retained event.
    #[inline]
    pub fn cursor(&mut self, log: ReplicaId, prefix: &str, from: Option<Place>) -> Result<LogCursor> {
        let open = self.data_mut()?.log(log)?;
        Ok(LogCursor { log, reader: Reader::new(open.log(), prefix, from.map(u64::from), open.is_ordered()) })
    }

    /// Returns the cursor's next item: an event, a gap in place of missing events, or [`LogNews::Ready`] once it has
    /// caught up. After `None`, wait for [`DataEvent::Readable`](super::DataEvent::Readable). `E_IO` if the store
    /// fails.
    #[inline]
    pub fn read(&mut self, now: Now, cursor: &mut LogCursor) -> Result<Option<LogNews>> {
        let LogCursor { log, reader } = cursor;
        let id = self.data_mut()?.log(*log)?.log().id();
        if reader.is_empty() {
            self.call_data(now, |_, host| logs::fill(host, &*host.log(id).ok_or_else(not_open)?, reader).map_err(io))?;
        }
        Ok(reader.pop().map(|(news, _)| news))
    }

    // --- turns ---

    fn look<T>(&mut self, collection: ReplicaId, read: impl FnOnce(&Replica) -> Result<T>) -> Result<T> {
        let data = self.data_mut()?;
        read(data.replicas.replica(data.state.find(collection)?).ok_or_else(not_a_collection)?)
    }

    /// Runs a local write, and reports its `keys` or its `edit`. `write` adds any other keys that it changes.
    #[inline]
    fn change(
        &mut self,
        now: Now,
        collection: ReplicaId,
        (mut keys, edit): (Vec<Blob>, Option<Edit>),
        write: &WriteFn<'_>,
    ) -> Result<u64> {
        self.call_data(now, |state, host| {
            state.check_running()?;
            let open = host.collection(state.find(collection)?).ok_or_else(not_a_collection)?;
            let last = host.write(&open, |replica| write(replica, &mut keys))?;
            host.observer().on_changes(collection, keys, edit.into_iter().collect());
            Ok(last)
        })
    }

    /// Like [`Endpoint::call`], with the executor's host.
    fn call_data<T>(&mut self, now: Now, call: impl FnOnce(&mut State, &Turn<'_>) -> Result<T>) -> Result<T> {
        let result = self.begin_call(now, call)?;
        self.end_call(now, |_| result)
    }

    /// [`Endpoint::end_call`] must follow, unless this fails.
    fn begin_call<T>(&mut self, now: Now, call: impl FnOnce(&mut State, &Turn<'_>) -> T) -> Result<T> {
        let Data { replicas, state, .. } = &mut **self.data.as_mut().ok_or_else(no_data)?;
        self.out.clear();
        Ok(replicas.run(&mut self.engine, now, &mut self.out, |host| call(state, host)))
    }

    fn end_call<T>(&mut self, now: Now, last_step: impl FnOnce(&mut Data) -> Result<T>) -> Result<T> {
        let result = self.data_mut().and_then(last_step);
        self.end_turn(now);
        self.finish(now);
        result
    }

    fn data_mut(&mut self) -> Result<&mut Data> {
        self.data.as_deref_mut().ok_or_else(no_data)
    }
}

impl Data {
    /// Gives a session that has just opened its ID for the application.
    fn name(&mut self, id: CollectionId) -> ReplicaId {
        (self.state.last_id, self.state.is_due) = (self.state.last_id + 1, true);
        let replica = ReplicaId(self.state.last_id);
        self.state.open.insert(replica, id);
        self.replicas.observer.replicas.insert(id, replica);
        replica
    }

    fn log(&self, replica: ReplicaId) -> Result<&LogSession> {
        Ok(self.replicas.log(self.state.find(replica)?).ok_or_else(not_a_log)?.0)
    }
}

type WriteFn<'a> = dyn Fn(&mut Replica, &mut Vec<Blob>) -> Result<u64> + 'a;

impl State {
    /// Removes a closed session with the same ID. If an in-memory one is still handing over, a node would wait; an
    /// endpoint returns `E_BUSY`.
    #[inline]
    fn prepare_opening(&self, host: &Turn<'_>, id: CollectionId) -> Result<()> {
        self.check_running()?;
        let Some(same) = host.open(id) else { return Ok(()) };
        same.session(|session| {
            let (code, why) = match (session.phase(), session.home()) {
                (Phase::Open, _) => (Code::State, "is already open here; use its ID"),
                (_, Home::Memory) if session.parked.is_none() => {
                    (Code::Busy, "is still handing its data over; retry when it is closed")
                }
                _ => return Ok(()),
            };
            Err(Error::new(code, format!("{} {why}", session.label())))
        })?;
        closing::make_way(host, id, &[same]);
        Ok(())
    }

    pub(super) fn opening<'a>(
        &mut self,
        name: &'a str,
        config: &'a Config,
        options: Option<&'a Config>,
    ) -> Result<Opening<'a>> {
        let (member, random) = (NodeName::new(&config.name)?, core::array::from_fn(|_| self.rng.next_u64()));
        Ok(Opening {
            name,
            member,
            config,
            options: options.unwrap_or(config),
            random,
            clock_offset: None,
            tuning: Tuning::default(),
        })
    }

    fn find(&self, replica: ReplicaId) -> Result<CollectionId> {
        self.open.get(&replica).copied().ok_or_else(not_open)
    }
}

fn not_a_collection() -> Error {
    Error::new(Code::Unsupported, "this ID belongs to a log: expected a collection")
}

fn not_a_log() -> Error {
    Error::new(Code::Unsupported, "this ID belongs to a collection: expected a log")
}

fn no_data() -> Error {
    Error::new(Code::State, "this endpoint has no collections or logs: create it with Endpoint::with_data")
}

fn not_open() -> Error {
    Error::new(Code::State, "the collection or log is closed; nothing changed")
}
