//! The application's operations on collections and logs. None blocks, except in the storage that the application
//! supplies.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use super::host::{OpenCollection, OpenLog, OpenReplica, Turn};
use super::memory::Memory;
use super::waits::Wait;
use super::{Data, ReplicaId, State, io};
use crate::endpoint::Endpoint;
use crate::executor::collections::{self, CollectionLock};
use crate::executor::logs::{self, LogLock};
use crate::executor::opening::{self, LogHome, Opening, Tuning};
use crate::executor::{Open, SessionLock, closing, parking};
use crate::session::log::LogSession;
use crate::session::{Home, Phase};
use bruit_base::blob::Blob;
use bruit_base::config::Config;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::NodeName;
use bruit_base::message::Delivery;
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
        self.call_data(now, |state, host| {
            opening::check_name("collection", name)?;
            let window = opening::window(kind, options)?;
            state.prepare_opening(host, opening::collection_id(kind, name, window))?;
            opening::check_kind(host, (kind, window), name)?;
            let (config, files) = (state.config.clone(), state.files.clone());
            let opening = state.opening(name, &config, options)?;
            let (session, journal) = opening::open_collection(host, (kind, window), &opening, files)?;
            Ok(state.add(|replica| host.list_collection(replica, session, journal)))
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
        self.call_data(now, |state, host| {
            opening::check_name("log", name)?;
            state.prepare_opening(host, opening::log_id(name))?;
            let config = state.config.clone();
            let options = config.for_log(options)?;
            let opening = state.opening(name, &config, Some(&options))?;
            opening::check_order(host, opening.options)?;
            let home = store.map_or_else(|| LogHome::Memory(Arc::new(Memory::default())), LogHome::Application);
            let (log, storage) = opening::open_log(host, &opening, Access::default(), home)?;
            Ok(state.add(|replica| host.list_log(replica, log, storage)))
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
        self.call_data(now, |state, host| {
            let open = state.open.remove(&replica).ok_or_else(not_open)?;
            state.waits.cancel(Some(replica), "the collection or log was closed during the wait");
            host.pending().notifications.discard(replica);
            state.is_due = true;
            closing::close(host, &open)
        })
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
        self.wait_for(now, collection, write, Demand { copies, is_durable: true }, timeout)
    }

    #[inline]
    fn wait_for(&mut self, now: Now, replica: ReplicaId, write: u64, demand: Demand, timeout: Duration) -> Result<u64> {
        self.call_data(now, |state, host| {
            state.check_running()?;
            let open = state.find(replica)?.clone();
            let key = open.begin_wait(host, write, demand, |_| {})?.map(|number| (replica, number));
            Ok(state.waits.add(key, Wait { open, write, demand, until: now.mono + timeout }))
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
            let open = state.log(log)?;
            if !open.lock(|log| log.log().check(events).map(|()| log.has_credit()))? {
                host.pending().notifications.on_blocked(log);
                let text =
                    format!("log {:?}: too many events are unsent; retry when it is writable", open.storage().name);
                return Err(Error::new(Code::Busy, text));
            }
            let ticket = open.lock(|log| log.append(now, events))?;
            loop {
                if let Some(result) = open.lock(|log| log.appended(&ticket)) {
                    return result.inspect(|_| logs::dispatch(host, open));
                }
                // `appended` has the result.
                let _ = logs::write(host, open, open.lock(LogSession::begin_write).expect("its events are queued"));
            }
        })
    }

    /// Creates a cursor over a log's events whose topic starts with `prefix`. It begins at the offset `from`, or else
    /// with the oldest retained event.
    #[inline]
    pub fn cursor(&mut self, log: ReplicaId, prefix: &str, from: Option<Place>) -> Result<LogCursor> {
        let open = self.data.as_ref().ok_or_else(no_data)?.state.log(log)?;
        let reader = open.lock(|log| Reader::new(log.log(), prefix, from.map(u64::from), log.is_ordered()));
        Ok(LogCursor { log, reader })
    }

    /// Returns the cursor's next item: an event, a gap in place of missing events, or [`LogNews::Ready`] once it has
    /// caught up. After `None`, wait for [`DataEvent::Readable`](super::DataEvent::Readable). `E_IO` if the store
    /// fails.
    #[inline]
    pub fn read(&mut self, now: Now, cursor: &mut LogCursor) -> Result<Option<LogNews>> {
        let LogCursor { log, reader } = cursor;
        self.data.as_ref().ok_or_else(no_data)?.state.log(*log)?;
        if reader.is_empty() {
            self.call_data(now, |state, host| logs::fill(host, state.log(*log)?, reader).map_err(io))?;
        }
        Ok(reader.pop().map(|(news, _)| news))
    }

    // --- turns ---

    fn look<T>(&mut self, collection: ReplicaId, read: impl FnOnce(&Replica) -> Result<T>) -> Result<T> {
        self.data.as_ref().ok_or_else(no_data)?.state.collection(collection)?.lock(|session| read(&session.replica))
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
            let open = state.collection(collection)?;
            let (last, wrote) = open.lock(|session| {
                write(&mut session.replica, &mut keys).map(|last| (last, session.on_write(now.mono, false)))
            })?;
            host.pending().flush_by(wrote.flush_at);
            host.pending().notifications.on_changes(collection, keys, edit.into_iter().collect());
            collections::dispatch(host, open, wrote.dispatch);
            Ok(last)
        })
    }

    /// Like [`Endpoint::call`], with the executor's host.
    fn call_data<T>(&mut self, now: Now, call: impl FnOnce(&mut State, &Turn<'_>) -> Result<T>) -> Result<T> {
        let Data { replicas, state, .. } = &mut **self.data.as_mut().ok_or_else(no_data)?;
        self.out.clear();
        let result = call(state, &Turn::new(replicas, &mut self.engine, now, &mut self.out));
        self.end_turn(now);
        self.finish(now);
        result
    }
}

type WriteFn<'a> = dyn Fn(&mut Replica, &mut Vec<Blob>) -> Result<u64> + 'a;

impl State {
    /// Removes a closed session with the same ID. If an in-memory one is still handing over, a node would wait; an
    /// endpoint returns `E_BUSY`.
    #[inline]
    fn prepare_opening(&self, host: &Turn<'_>, id: CollectionId) -> Result<()> {
        self.check_running()?;
        let Some(same) = host.find(id) else { return Ok(()) };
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

    #[inline]
    pub(super) fn park(&mut self, host: &Turn<'_>, request: &Delivery) {
        let config = self.config.clone();
        let opening = self.check_running().and_then(|()| self.opening("", &config, None));
        if let Some(session) = opening.ok().and_then(|opening| parking::accept(host, request, opening)) {
            host.list_collection(ReplicaId::PARKED, session, None);
            parking::announce(host);
        }
    }

    fn opening<'a>(&mut self, name: &'a str, config: &'a Config, options: Option<&'a Config>) -> Result<Opening<'a>> {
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

    fn add(&mut self, list: impl FnOnce(ReplicaId) -> OpenReplica) -> ReplicaId {
        (self.last_id, self.is_due) = (self.last_id + 1, true);
        let replica = ReplicaId(self.last_id);
        self.open.insert(replica, list(replica));
        replica
    }

    fn find(&self, replica: ReplicaId) -> Result<&OpenReplica> {
        self.open.get(&replica).ok_or_else(not_open)
    }

    fn collection(&self, replica: ReplicaId) -> Result<&OpenCollection> {
        match self.find(replica)? {
            Open::Collection(collection) => Ok(collection),
            Open::Log(_) => Err(Error::new(Code::Unsupported, "this ID belongs to a log: expected a collection")),
        }
    }

    fn log(&self, replica: ReplicaId) -> Result<&OpenLog> {
        match self.find(replica)? {
            Open::Log(log) => Ok(log),
            Open::Collection(_) => {
                Err(Error::new(Code::Unsupported, "this ID belongs to a collection: expected a log"))
            }
        }
    }
}

fn no_data() -> Error {
    Error::new(Code::State, "this endpoint has no collections or logs: create it with Endpoint::with_data")
}

fn not_open() -> Error {
    Error::new(Code::State, "the collection or log is closed; nothing changed")
}
