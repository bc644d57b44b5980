//! Builds the session of a collection or a log from the configuration and from what is stored.
//!
//! After a successful call the engine has announced the opening, and the caller lists the session and runs its worker.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::hash::Hasher;

use siphasher::sip::SipHasher13;

use super::collections::CollectionLock;
use super::logs::{HOLES, LogLock, PLACES, Storage};
use super::{Counter, Host, SessionLock, parking, stores};
use crate::session::batching::Policy;
use crate::session::log::LogSession;
use crate::session::parked::Descriptor;
use crate::session::{Home, Phase, Session};
use bruit_base::config::Config;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::NodeName;
use bruit_base::sorted::SortedSet;
use bruit_base::storage::files::Files;
use bruit_base::time::{Duration, nanos};
use bruit_data::crdt::journal::{self, JournalFile};
use bruit_data::crdt::messages::CollectionId;
use bruit_data::crdt::replica::{self, Kind, Replica};
use bruit_data::replication::catalog::{Item, LOG};
use bruit_data::replication::enrollment::{self, Enrollment};
use bruit_data::replication::store_names;
pub use bruit_data::replication::store_names::full_name;
use bruit_data::replication::version_vector::Writer;
use bruit_log::REPLICA_SET;
use bruit_log::access::Access;
use bruit_log::record::Record;
use bruit_log::replica::Log;
use bruit_log::retention::{Keep, MEMORY_BYTES};
use bruit_log::store::{Found, Store, StoreError, Stored};

/// How much of each end of a log is searched for the names of writers. Not derived: keeps opening fast.
const SAMPLE_RECORDS: u64 = 1024;
const SAMPLE_BYTES: usize = 1 << 20;

/// The most pages of a log per request. They must fit its write queue.
const PAGES_MAX: usize = 24;

/// Hash keys that separate the IDs of logs and caches from those of every [`Kind`].
const LOG_KIND: u64 = 4;
const CACHE_KIND: u64 = 40;

pub struct Opening<'a> {
    pub name: &'a str,
    pub member: NodeName,
    pub config: &'a Config,
    /// The source of limits, retention, `window` and `one_order`.
    pub options: &'a Config,
    /// The writer's id, the replica's seed, and the first position of a log.
    pub random: [u64; 3],
    /// See [`HybridClock::offset`](bruit_data::crdt::clock::HybridClock::offset).
    pub clock_offset: Option<u64>,
    pub tuning: Tuning,
}

/// Sizes that no option controls. The simulator shrinks them, so that little data has many pages, spans and
/// compactions.
#[derive(Clone, Copy, Debug)]
pub struct Tuning {
    /// The size of a collection's page and of a log's broadcast, in bytes.
    pub message: usize,
    /// The minimum number of entries that replicas compare at once.
    pub range: usize,
    /// The minimum growth, in bytes, before a journal is compacted.
    pub journal_growth: u64,
    /// The size of a log's page, in bytes.
    pub log_page: usize,
    /// How many records a span of a log's index describes.
    pub span: u64,
    pub enrollment_rules: enrollment::Rules,
    pub replica_rules: bruit_data::crdt::mutants::Rules,
    pub journal_rules: journal::Rules,
    pub log_rules: bruit_log::mutants::Rules,
}

impl Default for Tuning {
    fn default() -> Tuning {
        Tuning {
            message: 48 << 10,
            range: 64,
            journal_growth: 4 << 20,
            log_page: 256 << 10,
            span: 4096,
            enrollment_rules: Default::default(),
            replica_rules: Default::default(),
            journal_rules: Default::default(),
            log_rules: Default::default(),
        }
    }
}

impl Opening<'_> {
    fn writer(&self) -> Writer {
        Writer::new(self.random[0].max(1)).expect("it is not zero")
    }

    fn item(&self, id: CollectionId, kind: u8) -> Item {
        Item { id: id.0, kind, name: self.name.into(), window: 0, options: Vec::new(), created: 0 }
    }

    fn note_store(&self, host: &impl Host, replicas: &mut Enrollment) {
        if host.peek(|engine| engine.alone_since()).flatten().is_none() {
            replicas.mark_if_new(&self.member);
        }
        replicas.is_blank = syncs_on_open(host) && !replicas.has_own_copy();
        replicas.take_state_change();
        host.peek(|engine| engine.note_store(replicas.store_key, replicas.copy_state()));
    }

    /// Infers the replica set from the writers of stored data, for a store that has no set.
    fn infer_set(&self, host: &impl Host, label: &str, replicas: &mut Enrollment, writers: SortedSet<NodeName>) {
        // An automatic name changes with each run, so the node cannot tell its own writes from those of others.
        let other = writers.iter().find(|&name| *name != self.member).filter(|_| !self.config.name.is_empty());
        let Some(other) = other.cloned().filter(|_| host.peek(|engine| engine.is_read_only()) != Some(true)) else {
            return;
        };
        let consequence = if replicas.infer_from_writers(writers, &self.member) {
            "no write is confirmed for a majority until another replica answers, or the other writers are forgotten"
        } else if replicas.is_partial || replicas.remembers_others() {
            // It had not learned the whole set, so it continues as a newcomer.
            return;
        } else {
            "unless another replica answers, this node counts as a majority by itself; start the others first"
        };
        if host.peek(|engine| engine.expects_stores()) != Some(true) {
            host.warn(format!("{label}: the stored data has writes of {other}, but no replica set: {consequence}"));
        }
    }
}

/// Returns `E_INVALID` unless `name` is valid for a collection or a log. `what` is "collection" or "log".
pub fn check_name(what: &str, name: &str) -> Result<()> {
    if NodeName::is_valid(name) {
        return Ok(());
    }
    Err(Error::new(Code::Invalid, format!("{what} name {name:?}: expected 1 to 255 bytes without control characters")))
}

fn warn_of_unreadable_set(host: &impl Host, label: &str) {
    host.warn(format!("{label}: the stored replica set is unreadable; this node will relearn it from other members"));
}

fn id(kind: u64, name: &str) -> CollectionId {
    let mut hasher = SipHasher13::new_with_keys(0x6272_7569_7400_0001, kind);
    hasher.write(name.as_bytes());
    CollectionId(hasher.finish())
}

// --- collections ---

/// Identifies a collection in messages.
pub fn collection_id(kind: Kind, name: &str, window: Duration) -> CollectionId {
    id(kind as u64, &full_name(name, window))
}

/// The sliding window that a collection's own options ask for. `E_INVALID` unless it is zero or the collection is a
/// counter.
pub fn window(kind: Kind, options: Option<&Config>) -> Result<Duration> {
    let window = options.map_or(Duration::ZERO, |options| options.window);
    if window.is_zero() || kind == Kind::Counter {
        return Ok(window);
    }
    let text = format!("window = {window:?}: expected 0, because a {} has no window", kind.name());
    Err(Error::new(Code::Invalid, text))
}

/// `E_STATE` if the application has the name open as another kind.
pub fn check_kind(host: &impl Host, (kind, window): (Kind, Duration), name: &str) -> Result<()> {
    let namesakes = [Kind::Map, Kind::Set, Kind::Counter, Kind::Text].map(|it| (collection_id(it, name, window), it));
    for collection in host.collections() {
        let is_rival = |&(id, other): &(CollectionId, Kind)| other != kind && id == collection.id();
        let Some((_, other)) = namesakes.into_iter().find(is_rival) else { continue };
        if collection.lock(|session| session.phase()) != Phase::Lingering {
            let text = format!("{name:?} is open here as a {}, not as a {}", other.name(), kind.name());
            return Err(Error::new(Code::State, text));
        }
    }
    Ok(())
}

/// Creates an empty in-memory collection, without announcing it to the engine.
pub fn new_collection(
    id: CollectionId,
    kind: Kind,
    window: Duration,
    opening: &Opening<'_>,
    home: Home,
) -> Session<Replica> {
    let Opening { name, config, options, tuning, .. } = *opening;
    let settings = replica::Settings {
        id,
        kind,
        writer: opening.writer(),
        name: opening.member.clone(),
        window,
        bytes_max: options.collection_bytes,
        own_bytes_max: options.collection_own_bytes,
        patience: config.gossip_interval * 2,
        compare_soon: config.gossip_interval * 10,
        compare_every: config.sync_interval,
        page: tuning.message,
        range: tuning.range,
    };
    let mut replica = Replica::new(settings, opening.random[1]);
    replica.acks_mut().replicas.rules = tuning.enrollment_rules;
    (replica.journal_rules, replica.rules) = (tuning.journal_rules, tuning.replica_rules);
    replica.clock.offset = opening.clock_offset;
    let policy = if window.is_zero() { Policy::Bursts } else { Policy::Rate(window) };
    Session::new(format!("{} {name:?}", kind.name()), home, policy, replica)
}

/// Loads and announces a collection. `data_dir` holds its journal, if it has one. Returns the errors of
/// [`JournalFile::open`] and of the engine.
pub fn open_collection(
    host: &impl Host,
    what: (Kind, Duration),
    opening: &Opening<'_>,
    data_dir: Option<Arc<dyn Files>>,
) -> Result<(Session<Replica>, Option<JournalFile>)> {
    let (session, journal) = load_collection(host, what, opening, data_dir)?;
    let announced = announce_collections(host, Some((session.replica.settings().id, opening.writer())));
    host.peek(|engine| engine.set_stored(session.acks().replicas.store_key, announced.is_err() && journal.is_some()));
    announced?;
    Ok((session, journal))
}

/// Like [`open_collection`], without the announcement.
pub(super) fn load_collection(
    host: &impl Host,
    (kind, window): (Kind, Duration),
    opening: &Opening<'_>,
    data_dir: Option<Arc<dyn Files>>,
) -> Result<(Session<Replica>, Option<JournalFile>)> {
    let (id, name) = (collection_id(kind, opening.name, window), full_name(opening.name, window));
    let mut session =
        new_collection(id, kind, window, opening, if data_dir.is_some() { Home::Journal } else { Home::Memory });
    let (label, replica) = (String::from(session.label()), &mut session.replica);
    replica.peers.notary = host.peek(|engine| engine.notary()).flatten();
    replica.peers.catch_up.is_awaited = syncs_on_open(host);
    let tuning = (opening.tuning.journal_growth, opening.tuning.journal_rules);
    let loaded = data_dir.map(|files| JournalFile::open(files, &name, replica, host.now(), tuning)).transpose()?;
    let (journal, damage) = loaded.unzip();
    if let Some(damage) = damage.flatten() {
        host.count(Counter::DamagedJournals, 1);
        host.warn(damage);
    }
    replica.acks_mut().replicas.store_key = store_names::key(&store_names::journal_stem(kind.name(), &name));
    replica.acks_mut().replicas.storable = Some((id, journal.is_some()));
    let item = Item { window: nanos(window), ..opening.item(id, kind as u8) };
    let has_files = !replica.known().common().is_empty();
    host.peek(|engine| engine.note_item(item, has_files)).transpose()?;
    let parked = host.collections().into_iter().find(|listed| listed.id() == id);
    if let Some(parked) = parked.as_ref().filter(|_| replica.attachment().is_empty()) {
        replica.set_attachment(parked.lock(|session| session.replica.attachment().to_vec()));
    }
    if !replica.resume_replica_set() {
        warn_of_unreadable_set(host, &label);
    }
    if replica.acks().replicas.lacks_stored_set() {
        let writers = replica.writer_names().cloned().collect();
        opening.infer_set(host, &label, &mut replica.acks_mut().replicas, writers);
    }
    if journal.is_some() {
        replica.acks_mut().replicas.store_in_background();
        replica.acks_mut().expect_syncs();
        opening.note_store(host, &mut replica.acks_mut().replicas);
    }
    if host.peek(|engine| engine.is_read_only()) == Some(true) {
        replica.acks_mut().is_read_only = true;
        // It must not even delete expired values.
        replica.retire();
    }
    replica.on_opened(host.now(), host.peek(|engine| engine.alone_since()).flatten());
    parked.into_iter().for_each(|parked| parking::unpark(host, &parked, replica));
    session.descriptor =
        (opening.config.park_bytes > 0).then(|| Descriptor { kind: kind as u32, window, name: opening.name.into() });
    // The first flush creates or migrates the file.
    session.request_flush(host.now().mono);
    Ok((session, journal))
}

/// Announces the listed collections, and optionally a `new` one, to the other members.
pub fn announce_collections(host: &impl Host, new: Option<(CollectionId, Writer)>) -> Result<()> {
    let listed = host.collections();
    let listed = listed.iter().map(|collection| (collection.id(), collection.lock(|session| session.replica.writer())));
    let open: Vec<_> = host.without_signals(|| listed.chain(new).collect());
    host.call(|engine, now, out| engine.open_collections(now, &open, out))?
}

// --- logs ---

fn syncs_on_open(host: &impl Host) -> bool {
    host.peek(|engine| engine.syncs_on_open()) == Some(true)
}

/// Identifies a log in messages.
pub fn log_id(name: &str) -> CollectionId {
    id(LOG_KIND, name)
}

pub fn cache_id(name: &str) -> CollectionId {
    id(CACHE_KIND, name)
}

/// Where a log keeps its events.
pub enum LogHome {
    Memory(Arc<dyn Store>),
    /// The store, and its directory.
    Directory(Arc<dyn Store>, Arc<dyn Files>),
    Application(Arc<dyn Store>),
}

/// Call it before the store is created. `E_STATE` if the options ask for total order and no members vote.
pub fn check_order(host: &impl Host, options: &Config) -> Result<()> {
    if !options.one_order || host.peek(|engine| engine.expects_voters() || engine.is_client()) == Some(true) {
        return Ok(());
    }
    Err(Error::new(Code::State, "one_order needs voters: set the option quorum; nothing was opened"))
}

/// Loads and announces a log. Returns `E_IO` if the store cannot be read, and the errors of the engine.
pub fn open_log(
    host: &impl Host,
    opening: &Opening<'_>,
    access: Access,
    home: LogHome,
) -> Result<(LogSession, Storage)> {
    let Opening { name, config, options, tuning, random: [_, seed, at], .. } = *opening;
    let access = stores::log_rules(host, name, access)?;
    let (home, store, files) = match home {
        LogHome::Memory(store) => (Home::Memory, store, None),
        LogHome::Directory(store, files) => (Home::Directory, store, Some(files)),
        LogHome::Application(store) => (Home::Application, store, None),
    };
    // A page that does not fit in the member's send queue is dropped, and is requested again only after a timeout.
    let storage = Storage { name: name.into(), store, files, page: tuning.log_page.min(config.send_queue / 4) };
    let settings = bruit_log::replica::Settings {
        id: log_id(name),
        writer: opening.writer(),
        name: opening.member.clone(),
        patience: config.gossip_interval * 2,
        compare_soon: config.gossip_interval * 10,
        compare_every: config.sync_interval,
        page: tuning.message,
        pages: (config.send_queue / 4 * 3 / storage.page).min(PAGES_MAX) as u64,
        span: tuning.span,
        keep: keep(options, home),
        is_ordered: options.one_order,
    };
    let unreadable = |StoreError(error)| match &storage.files {
        None => Error::new(Code::Io, error),
        Some(files) => {
            let remedy = "if it is damaged, move it out of data_dir, and the node fetches the log from other members";
            Error::new(Code::Io, format!("log {name:?} in {}: {error}; {remedy}", files.location()))
        }
    };
    let label = format!("log {name:?}");
    let was_damaged = storage.store.salvage_values(PLACES).map_err(unreadable)?;
    if was_damaged {
        let effect = "named readers and groups may get events again, or start as new ones and miss some";
        host.warn(format!("{label}: its metadata was damaged, and is rebuilt; {effect}"));
    }
    // Start far above the offsets of a total order, and leave space for the jumps of later openings.
    let first = at >> 2 | 1 << 62;
    let retention = settings.keep.published(home != Home::Memory);
    let mut log = Log::open_under(tuning.log_rules, settings, &*storage.store, first, seed).map_err(unreadable)?;
    log.restore_times(host.now().wall, &*storage.store);
    warn_of_recovery(host, &label, &log);
    log.peers.acks.replicas.rules = tuning.enrollment_rules;
    log.peers.acks.replicas.store_key = store_names::key(&store_names::log_directory(name));
    let stored = match (storage.store.get(REPLICA_SET).map_err(unreadable)?, &storage.files) {
        (stored, Some(files)) if was_damaged || stored.is_none() => {
            read_backup(&**files).map_err(unreadable)?.or(stored)
        }
        (stored, _) => stored,
    };
    if !log.resume_replica_set(&stored.unwrap_or_default()) {
        warn_of_unreadable_set(host, &label);
    }
    if log.peers.acks.replicas.lacks_stored_set() {
        let writers = sample_writers(&*storage.store).map_err(unreadable)?;
        opening.infer_set(host, &label, &mut log.peers.acks.replicas, writers);
    }
    if home != Home::Memory {
        log.peers.acks.replicas.store_before_sending();
        opening.note_store(host, &mut log.peers.acks.replicas);
    }
    log.peers.acks.is_read_only = host.peek(|engine| engine.is_read_only()) == Some(true);
    log.peers.notary = host.peek(|engine| engine.notary()).flatten();
    log.peers.catch_up.is_awaited = syncs_on_open(host);
    let recorded = options.log_options().into_iter().chain(access.to_options()).collect();
    let (item, is_new) = (Item { options: recorded, ..opening.item(log.id(), LOG) }, storage.store.range().is_empty());
    host.peek(|engine| engine.note_item(item, !is_new)).transpose()?;
    log.holds_all = stores::holds_all(host, &storage, &access, is_new).map_err(unreadable)?;
    log.limit_access(access);
    log.peers.acks.replicas.storable = Some((log.id(), home == Home::Directory && log.has_all_topics()));
    if home == Home::Memory && host.peek(|engine| engine.has_thin_logs()) == Some(true) {
        log.become_client(host.now(), &*storage.store, &mut Default::default()).map_err(unreadable)?;
        host.peek(|engine| engine.hide_log(log.writer()));
    }
    log.peers.acks.replicas.retention = Some(retention);
    log.resume_holes(&storage.store.get(HOLES).map_err(unreadable)?.unwrap_or_default());
    host.peek(|engine| engine.note_retention(log.writer(), retention));
    announce_logs(host, Some((log.id(), log.writer()))).inspect_err(|_| {
        host.peek(|engine| engine.set_stored(log.peers.acks.replicas.store_key, home != Home::Memory));
    })?;
    Ok((
        LogSession::new(Session::new(label, home, Policy::Events, log), options.one_order, config.store_timeout),
        storage,
    ))
}

/// Announces the listed logs, and optionally a `new` one, to the other members.
pub fn announce_logs(host: &impl Host, new: Option<(CollectionId, Writer)>) -> Result<()> {
    let open: Vec<_> =
        host.logs().iter().map(|log| (log.id(), log.lock(|log| log.log().opening()))).chain(new).collect();
    host.call(|engine, now, out| engine.open_logs(now, &open, out))?
}

pub(super) fn keep(options: &Config, home: Home) -> Keep {
    let limit = |option: usize| if option == 0 { u64::MAX } else { option as u64 };
    let keep = Keep {
        events: limit(options.keep_events),
        bytes: if home == Home::Memory && options.keep_bytes == 0 { MEMORY_BYTES } else { limit(options.keep_bytes) },
        time: if options.keep_time.is_zero() { Duration::MAX } else { options.keep_time },
        of_topic: limit(options.keep_of_topic),
        of_member: limit(options.keep_of_member),
        unacked: false,
    };
    Keep { unacked: options.keep_unacked && keep != Keep::ALL, ..keep }
}

fn warn_of_recovery(host: &impl Host, label: &str, log: &Log) {
    // Warn now: the outcome of the repair is reported later, perhaps after a short-lived process has exited.
    if let count @ 1.. = log.counts().lost_at_end {
        host.warn(format!(
            "{label}: the disk has lost its last {count} events; they return only if another replica has them"
        ));
    }
    match (log.failure(), log.counts().rolled_back) {
        (Some(failure), _) => host.warn(format!("{label}: {failure}; appends fail until you reopen it")),
        (None, 0) => {}
        (None, count) => {
            host.count(Counter::RolledBackRecords, count);
            host.warn(format!(
                "{label}: discarded {count} records of a batch that a crash or an error had interrupted"
            ));
        }
    }
}

fn read_backup(files: &dyn Files) -> Stored<Option<Vec<u8>>> {
    let Some(file) = files.open(REPLICA_SET)? else { return Ok(None) };
    let mut record = vec![0; file.size()? as usize];
    file.read_at(0, &mut record).map(|_| Some(record))
}

/// The writers of a log's first and last events.
fn sample_writers(store: &dyn Store) -> Stored<SortedSet<NodeName>> {
    let (range, mut writers) = (store.range(), SortedSet::new());
    for from in [range.start, range.end.saturating_sub(SAMPLE_RECORDS).max(range.start)] {
        let (mut records, mut size) = (0, 0);
        store.read(from, &mut |_, found| {
            if let Found::Record(bytes) = found {
                size += bytes.len();
                if let Ok(Record::Event(event)) = Record::read(bytes) {
                    writers.extend(NodeName::new(event.author).ok());
                }
            }
            records += 1;
            records < SAMPLE_RECORDS && size < SAMPLE_BYTES
        })?;
    }
    Ok(writers)
}
