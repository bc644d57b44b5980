//! Handles of event logs, and their readers.
//!
//! `reader` drives readers, `order` puts events into one order for all members, and `activity` tells observers what happens.

mod activity;
mod order;
mod reader;

pub use activity::ActivityReader;
pub use reader::LogReader;

use std::cmp::Ordering;
use std::hash::Hasher;
use std::sync::atomic::{AtomicBool, Ordering::*};
use std::sync::{Arc, OnceLock};

use crossbeam_channel::{RecvTimeoutError, bounded};
use siphasher::sip::SipHasher13;

use self::reader::Cursor;
use super::collections::{HandleId, await_exchange};
use super::logs::OpenLog;
use super::stored_sets::Home;
use super::{Node, Shared, receive};
use crate::types::{NodeState, Wait};
use bruit_os::clock;
use bruit_os::random::random;
use bruit_proto::config::Config;
use bruit_proto::crdt::exchange::Exchange;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::Outgoing;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;
use bruit_proto::log::access::Access;
use bruit_proto::log::causality::compare;
pub use bruit_proto::log::reader::{LogEvent, LogNews};
use bruit_proto::log::replica::{Log, Settings};
use bruit_proto::log::retention::Keep;
use bruit_proto::log::store::{Store, StoreError};
use bruit_proto::replication::acks::Goal;
use bruit_proto::replication::partners::Choice;
use bruit_proto::replication::peers::Copies;
use bruit_proto::replication::version_vector::{Dot, Writer};
use bruit_proto::time::Duration;
use bruit_store::memory::Memory;

/// How many bytes of events a broadcast has, about, and how many an answer to a member that misses some.
const MESSAGE: usize = 48 << 10;
const PAGE: usize = 256 << 10;

/// How many records the index of a log describes at once.
const SPAN: u64 = 4096;

/// How much a log in memory keeps if no option says anything.
const MEMORY_BYTES: u64 = 256 << 20;

/// An event log that members share by name. It is closed when its last handle is closed or dropped.
///
/// An event is in the store before [`EventLog::append`] returns, and before others get it. Every member that has the log open
/// gets every event once, and never before an event that its writer had read.
#[derive(Clone)]
pub struct EventLog(Arc<Handle>);

struct Handle {
    node: Arc<Shared>,
    log: Arc<OpenLog>,
    is_closed: AtomicBool,
}

impl Drop for Handle {
    fn drop(&mut self) {
        if !self.node.is_elsewhere() {
            // Nobody is left to return the error to.
            self.close().unwrap_or_else(|error| self.node.warn(error.text));
        }
    }
}

impl Handle {
    fn id(&self) -> HandleId {
        HandleId(&raw const *self as usize)
    }

    fn check(&self) -> Result<()> {
        self.node.check_log(&self.log)?;
        if self.is_closed.load(SeqCst) { Err(Error::new(Code::State, "the log is closed")) } else { Ok(()) }
    }

    /// The error of a wait that was interrupted.
    fn interrupted(&self) -> Error {
        match self.check() {
            Err(e) if e.code != Code::State => e,
            _ if self.is_closed.load(SeqCst) => Error::new(Code::Canceled, "the log was closed meanwhile"),
            _ => self.node.interrupted(),
        }
    }

    fn close(&self) -> Result<()> {
        if self.is_closed.swap(true, SeqCst) {
            return Ok(());
        }
        self.log.stop_waiting_through(self.id());
        self.node.callbacks.remove_watches(self.id().0);
        self.node.close_log(&self.log)
    }
}

/// Where a reader goes on. It is a number of this member's copy of the log; with `one_order` the number of an event, the same at all
/// members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place(pub(super) u64);

impl From<Place> for u64 {
    fn from(place: Place) -> u64 {
        place.0
    }
}

impl From<u64> for Place {
    fn from(number: u64) -> Place {
        Place(number)
    }
}

pub(super) fn io(error: &StoreError) -> Error {
    Error::new(Code::Io, error.0.as_str())
}

impl Node {
    /// Opens an event log under a name of 1 to 255 bytes without control characters. All members that open it under the same
    /// name share it. With `data_dir` the events are on disk.
    ///
    /// `E_STATE` if the node is not running; `E_INVALID` for an invalid name or if `max_message` is below 1 MiB;
    /// `E_UNSUPPORTED` with `membership = partial`; `E_LIMIT` for more than 1024 logs and collections; `E_IO` if the store
    /// cannot be opened; `E_BUSY` if another node owns the `data_dir`.
    pub fn log(&self, name: &str) -> Result<EventLog> {
        self.log_with(name, None, None)
    }

    /// The same with a store of the application.
    pub fn log_in(&self, name: &str, store: Arc<dyn Store>) -> Result<EventLog> {
        self.log_with(name, None, Some(store))
    }

    /// The same with `keep_time`, `keep_bytes`, `keep_events`, `keep_of_topic`, `keep_of_member` and `one_order` of a configuration of its own. If the
    /// log is open already, it stays as it is.
    pub fn log_with(&self, name: &str, options: Option<&Config>, store: Option<Arc<dyn Store>>) -> Result<EventLog> {
        self.log_for(name, Access::default(), options, store)
    }

    /// The same with rules that say which members may read and write which topics. They have to be the same at all members.
    ///
    /// A member gets events that it may not read without their data, and its readers pass over them. docs/guides/event-log.md says what the rules do
    /// not protect from. `E_STATE`: this node has the log open with other rules.
    pub fn log_for(
        &self,
        name: &str,
        access: Access,
        options: Option<&Config>,
        store: Option<Arc<dyn Store>>,
    ) -> Result<EventLog> {
        self.shared().open_log(name, access, options, store).map(EventLog::new)
    }
}

fn keep(config: &Config, is_in_memory: bool) -> Keep {
    let limit = |option: usize| if option == 0 { u64::MAX } else { option as u64 };
    Keep {
        events: limit(config.keep_events),
        bytes: if is_in_memory && config.keep_bytes == 0 { MEMORY_BYTES } else { limit(config.keep_bytes) },
        time: if config.keep_time.is_zero() { Duration::MAX } else { config.keep_time },
        of_topic: limit(config.keep_of_topic),
        of_member: limit(config.keep_of_member),
    }
}

impl Shared {
    fn open_log(
        self: &Arc<Self>,
        name: &str,
        access: Access,
        options: Option<&Config>,
        store: Option<Arc<dyn Store>>,
    ) -> Result<(Arc<Self>, Arc<OpenLog>)> {
        self.check()?;
        if !NodeName::is_valid(name) {
            let text = format!("log name {name:?}: expected 1 to 255 bytes without control characters");
            return Err(Error::new(Code::Invalid, text));
        }
        if self.state() != NodeState::Running {
            return Err(self.why_not());
        }
        let _opening = self.logs.opening.lock();
        self.make_way(id_of(name), self.open_logs().iter().map(Into::into));
        if let Some(log) = self.open_logs().into_iter().find(|log| log.name == name) {
            if !access.is_empty() && log.read(|log| log.access() != Some(&access)) {
                let text = format!("log {name:?} is open here with other rules for its topics; nothing changed");
                return Err(Error::new(Code::State, text));
            }
            log.handles.fetch_add(1, AcqRel);
            return Ok((self.clone(), log));
        }
        let [writer, seed, at] = [random::<8>()?, random::<8>()?, random::<8>()?].map(u64::from_le_bytes);
        let config = self.config.lock().clone();
        let is_in_memory = store.is_none() && config.data_dir.is_empty();
        // A page that finds no room in the queue to its member is lost, and asked for again only after a while.
        let page = PAGE.min(config.send_queue / 4);
        let settings = Settings {
            id: id_of(name),
            writer: Writer::new(writer.max(1)).expect("it is not zero"),
            name: self.name(),
            patience: config.gossip_interval * 2,
            compare_soon: config.gossip_interval * 10,
            compare_every: config.sync_interval,
            page: MESSAGE,
            pages: (config.send_queue / 2 / page) as u64,
            span: SPAN,
            keep: keep(options.unwrap_or(&config), is_in_memory),
        };
        if options.unwrap_or(&config).one_order {
            self.can_order()?;
        }
        let ownership = self.data_dir.share()?;
        let home = match store {
            Some(_) => Home::Application,
            None if is_in_memory => Home::Memory,
            None => Home::Directory(ownership.log_directory(&config.data_dir, name)?),
        };
        let store: Arc<dyn Store> = match store {
            Some(store) => store,
            None if is_in_memory => Arc::new(Memory::default()),
            None => ownership.open_log(&config.data_dir, name)?,
        };
        self.warn_of_ignored_data_dir(name, options);
        let unopened = |error: StoreError| {
            let Home::Directory(directory) = &home else { return io(&error) };
            let remedy = "if it is damaged, move it out of data_dir, and the node fetches the log from other members";
            Error::new(Code::Io, format!("log {name:?} in {}: {error}; {remedy}", directory.display()))
        };
        // Far above the numbers of a total order, and with room for the jumps of later openings.
        let mut log = Log::open(settings, &*store, at >> 2 | 1 << 62, seed).map_err(unopened)?;
        self.warn_of_recovery(name, &log);
        self.resume_log_set(name, &mut log, &*store, &home).map_err(unopened)?;
        log.limit_access(access);
        let is_ordered = options.unwrap_or(&config).one_order;
        let log = self.add_log(OpenLog::new(log, name, store, page, is_ordered, home))?;
        if is_ordered {
            self.order(&log)?;
        }
        Ok((self.clone(), log))
    }

    fn warn_of_recovery(self: &Arc<Self>, name: &str, log: &Log) {
        match (log.failure(), log.counts().rolled_back) {
            (Some(failure), _) => {
                self.warn(format!("log {name:?}: {failure}; nothing is added until it is opened again"))
            }
            (None, 0) => {}
            (None, count) => {
                self.tally.event_log_rolled_back.fetch_add(count, Relaxed);
                self.warn(format!(
                    "log {name:?}: discarded {count} records of a batch that a crash or an error had interrupted"
                ));
            }
        }
    }
}

/// Identifies a log in messages.
pub(super) fn id_of(name: &str) -> CollectionId {
    let mut hasher = SipHasher13::new_with_keys(0x6272_7569_7400_0001, 4);
    hasher.write(name.as_bytes());
    CollectionId(hasher.finish())
}

impl EventLog {
    fn new((node, log): (Arc<Shared>, Arc<OpenLog>)) -> EventLog {
        EventLog(Arc::new(Handle { node, log, is_closed: AtomicBool::new(false) }))
    }

    pub fn name(&self) -> &str {
        &self.0.log.name
    }

    /// Closes this handle and its clones, and ends their handlers. The last handle closes the log; its events are handed over to
    /// another replica in the background. Closing twice does nothing.
    ///
    /// `E_IO`: the log is closed, but the store did not take the places of its named readers. They get some events again.
    pub fn close(&self) -> Result<()> {
        self.0.node.check()?;
        self.0.close()
    }

    /// Adds an event, and returns its number when it is in the store. [`EventLog::wait`] tells when others have it.
    ///
    /// Errors, after which nothing was added: `E_INVALID` for a topic of more than 64 bytes or with control characters;
    /// `E_TOO_BIG` for more than 256 KiB; `E_REFUSED` if this member may not write the topic ([`Node::log_for`]); `E_STATE` if the log is closed. `E_IO`: the store has failed. The text says
    /// what became of the event, and nothing is added any more until the log is opened again.
    pub fn append(&self, topic: &str, data: &[u8]) -> Result<u64> {
        self.append_all(&[(topic, data)])
    }

    /// Adds several events in this order, each with its topic, and returns the number of the last one. It is much faster than
    /// one after another. The batch is atomic: after an error or a crash the log has all of its events or none. Other members show
    /// it only when they have all of it, within the limits in docs/guides/event-log.md.
    pub fn append_all(&self, events: &[(&str, &[u8])]) -> Result<u64> {
        self.0.check()?;
        self.0.node.append(&self.0.log, events)
    }

    /// Returns when that many members have the event in their stores, and all earlier events of this node. Number 0 stands for
    /// all of them, including those of earlier openings. Errors as for [`Collection::wait`](super::Collection::wait).
    pub fn wait(&self, event: u64, copies: Copies, wait: Wait) -> Result<()> {
        let deadline = wait.deadline();
        let (tell, told) = bounded(1);
        let Some(id) = self.wait_start(event, copies, move || _ = tell.try_send(()))? else { return Ok(()) };
        match receive(&told, deadline) {
            Ok(()) => Ok(()),
            Err(RecvTimeoutError::Disconnected) => Err(self.0.interrupted()),
            Err(RecvTimeoutError::Timeout) => {
                self.stop_waiting(id);
                // The confirmation may have arrived just now.
                told.try_recv().map_err(|_| {
                    let why = self
                        .0
                        .log
                        .read(|log| log.peers.acks.shortfall(Goal::new(event, log.known().get(log.writer()), copies)));
                    let text = "not enough members have confirmed the event yet; it is on its way";
                    Error::new(Code::Timeout, format!("{text}. log {:?}: {why}", self.name()))
                })
            }
        }
    }

    /// The same without a waiting thread: calls `f` when that many members have the event. `f` must not wait. If the node or the
    /// log is closed first, `f` is dropped without a call. Returns a number for [`EventLog::stop_waiting`]; `None` if the members
    /// have the event already, and then `f` is not called.
    pub fn wait_start(&self, event: u64, copies: Copies, f: impl FnOnce() + Send + 'static) -> Result<Option<u64>> {
        let Handle { node, log, .. } = &*self.0;
        self.0.check()?;
        let last = log.read(|log| log.known().get(log.writer()));
        if event > last {
            let text = format!(
                "there is no event {event} of this node: expected 0 or the number of one, and the last is {last}"
            );
            return Err(Error::new(Code::Invalid, text));
        }
        let goal = Goal::new(event, last, copies);
        let begin = |log: &mut Log, outgoing: &mut Vec<Outgoing>| log.peers.acks.wait_for(clock::now(), goal, outgoing);
        let id = node.begin_log_wait(log, begin, self.0.id(), Box::new(f));
        if let Some(id) = id.filter(|_| self.0.check().is_err()) {
            // A thread that closed the log in the meantime may have looked for waits before this one was registered.
            log.stop_waiting(id);
        }
        Ok(id)
    }

    /// Drops the function of [`EventLog::wait_start`], if it was not called yet.
    pub fn stop_waiting(&self, id: u64) {
        self.0.log.stop_waiting(id);
    }

    /// Compares with another member now, and returns what came of it: afterwards each of the two has what the other one had. `None`: with
    /// one that is chosen. Members compare by themselves as well, soon after each event and in each `sync_interval`.
    ///
    /// `E_NOT_FOUND`: the member has not opened the log, as far as this node knows; `E_UNREACHABLE`: it is gone; `E_TIMEOUT`: it does
    /// not answer, or `wait` was too short. Then what is missing comes in the background.
    pub fn exchange(&self, with: Option<&str>, wait: Wait) -> Result<Exchange> {
        let begin = |f| self.exchange_start(with, f);
        await_exchange(wait, begin, |id| self.stop_exchange(id), || self.0.interrupted())
    }

    /// The same without a waiting thread: calls `f` with the result. `f` must not wait. If the node or the log is closed first, `f` is
    /// dropped without a call. Returns a number for [`EventLog::stop_exchange`].
    pub fn exchange_start(&self, with: Option<&str>, f: Box<dyn FnOnce(Result<Exchange>) + Send>) -> Result<u64> {
        let Handle { node, log, .. } = &*self.0;
        self.0.check()?;
        let with = with.map(NodeName::new).transpose()?;
        let id = node.begin_log_exchange(log, with, self.0.id(), f)?;
        if self.0.check().is_err() {
            // A thread that closed the log in the meantime may have looked for exchanges before this one was registered.
            log.stop_exchange(id);
        }
        Ok(id)
    }

    /// Drops the function of [`EventLog::exchange_start`], if it was not called yet.
    pub fn stop_exchange(&self, id: u64) {
        self.0.log.stop_exchange(id);
    }

    /// How this member chooses the ones that it compares with, from now on: by itself, and in exchanges for which no member is named.
    /// At first it is [`Choice::Random`]. Other members have a choice of their own.
    pub fn choose_by(&self, choice: Choice) -> Result<()> {
        self.0.check()?;
        self.0.log.choose_by(choice, self.0.node.name());
        Ok(())
    }

    /// Which of two events came first: `Less` if the writer of the second one had the first one when it wrote. `None`: neither had the
    /// other's event. `E_NOT_FOUND` for an event that is not kept here.
    pub fn compare(&self, a: Dot, b: Dot) -> Result<Option<Ordering>> {
        self.0.node.check()?;
        let log = &self.0.log;
        let place = |dot| log.read(|log| log.place_of(dot));
        compare(&*log.store, &place, (a, b)).map_err(|e| io(&e))?.map_err(|missing| {
            Error::new(Code::NotFound, format!("the log has no event {missing:?}, or does not keep it any more"))
        })
    }

    /// True if this member has all events that the others kept when it opened the log, or if no other member has it open.
    pub fn is_complete(&self) -> bool {
        self.0.log.read(Log::is_complete)
    }

    /// The number of events that are kept here, about.
    pub fn len(&self) -> u64 {
        self.0.log.read(|log| log.size().0)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Reads the events whose topic begins with `prefix`, from a place on; `None`: from the first that is kept.
    pub fn read(&self, prefix: &str, from: Option<Place>) -> Result<LogReader> {
        self.0.check()?;
        Ok(LogReader::new(&self.0, prefix, from))
    }

    /// The same for a named reader, which goes on where [`EventLog::done`] said.
    pub fn follow(&self, reader: &str, prefix: &str) -> Result<LogReader> {
        self.read(prefix, self.place(reader)?)
    }

    /// Where a named reader goes on; `None`: it has not said [`EventLog::done`] yet.
    pub fn place(&self, reader: &str) -> Result<Option<Place>> {
        self.0.check()?;
        check_reader(reader)?;
        let place = self.0.log.place(reader).map_err(|e| io(&e))?;
        // 0 is the place in a log that was still empty.
        Ok(place.filter(|&place| place > 0).map(Place))
    }

    /// Keeps the place after the last event that a named reader has handled. It is stored beside the events within a second, and
    /// when the log is closed. After a crash the reader may get the events of that second again.
    pub fn done(&self, reader: &str, place: Place) -> Result<()> {
        // The handle may be closing, and wait for the handler that calls this.
        self.0.node.check_log(&self.0.log)?;
        check_reader(reader)?;
        self.0.log.set_place(reader, place.0)
    }

    /// Reports events to a handler, each with the place after it. [`Node::unsubscribe`] and [`EventLog::close`] end it.
    pub fn on_event(&self, prefix: &str, from: Option<Place>, mut f: NewsFn) -> Result<u64> {
        let node = &self.0.node;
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
        let mut cursor = Cursor::new(&self.0, prefix, from, Box::new(ready));
        let (queue, log, weak) = (cursor.queue.clone(), self.0.log.clone(), Arc::downgrade(node));
        let (own, mut last_error) = (queue.clone(), None);
        let next = move || {
            own.pop();
            match cursor.next() {
                Ok(Some((news, place))) => {
                    // There may be more. The queue has this note until there is not.
                    own.note_news();
                    f(news, place);
                }
                Ok(None) => {}
                // A failed store gives the same error at every wake-up.
                Err(e) if last_error.replace(e.text.clone()).is_some_and(|last| last == e.text) => {}
                Err(e) => {
                    weak.upgrade().into_iter().for_each(|node| node.warn(format!("log {:?}: {e}", cursor.log.name)))
                }
            }
        };
        let id = node.callbacks.watch(self.0.id().0, queue.clone(), Box::new(next)).ok_or_else(|| node.why_not())?;
        number.set(id).expect("nobody else sets it");
        log.add_reader(&queue);
        if let Err(e) = self.0.check() {
            // A thread that closed the handle in the meantime may have looked for handlers before this one was registered.
            node.callbacks.remove(id);
            return Err(e);
        }
        Ok(id)
    }
}

fn check_reader(reader: &str) -> Result<()> {
    if NodeName::is_valid(reader) {
        return Ok(());
    }
    Err(Error::new(Code::Invalid, format!("reader {reader:?}: expected 1 to 255 bytes without control characters")))
}

/// A handler of events. It gets each with the place after it.
type NewsFn = Box<dyn FnMut(LogNews, Place) + Send>;
