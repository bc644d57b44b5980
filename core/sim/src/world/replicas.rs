//! The collections and logs of simulated nodes. They run on the [`stepped`] driver, like those of an endpoint.

mod application;
mod hosting;
mod keeper;
mod lockers;
mod slow_disk;

use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use self::application::Application;
pub use self::application::{FlushHook, Inheritance, Told};
pub use self::lockers::Lockers;
use super::{NodeIndex, World};
use crate::disk::Disk;
use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::{Kind, Replica};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::executor::logs::{self, LogLock};
use bruit_proto::executor::opening::{self, LogHome, Opening, Tuning};
use bruit_proto::executor::{self, Host, SessionLock, closing, parking, stepped, stores};
use bruit_proto::id::NodeName;
use bruit_proto::log::access::Access;
use bruit_proto::log::reader::Reader;
use bruit_proto::log::replica::Log;
use bruit_proto::log::signing::AuditedEvents;
use bruit_proto::log::store::Store;
use bruit_proto::outbox::Outbox;
use bruit_proto::replication::peers::Demand;
use bruit_proto::replication::store_names;
use bruit_proto::rng::mix;
use bruit_proto::session::appends::{Appended, Change};
use bruit_proto::session::{Home, Replicated, Session, SyncState};
use bruit_proto::storage::StoreError;
use bruit_proto::time::{Duration, Now};
use bruit_store::memory::Memory;
use bruit_store::segments::Segments;

pub(super) type Replicas = stepped::Replicas<Application>;

/// Small, so that a short log has several segments.
const SEGMENT_SIZES: RangeInclusive<u64> = 4096..=16384;

/// Sizes with which little data has many pages, spans and compactions.
pub fn small_sizes() -> Tuning {
    Tuning { message: 1_000, range: 4, journal_growth: 2_000, log_page: 2_000, span: 16, ..Tuning::default() }
}

fn not_open() -> Error {
    Error::new(Code::State, "the node has not opened it")
}

impl World {
    /// Gives the current run of node `i` a `data_dir`. Call it before the node has had any input.
    pub fn attach_disk(&mut self, i: NodeIndex, disk: &Disk) {
        let node = &mut self.nodes[i];
        let names = disk.directory().names().unwrap_or_default();
        let keys = names.iter().filter_map(|name| store_names::key_of_entry(name)).collect();
        node.engine.resume_stores(node.clock.now(self.now), Some(keys));
        node.replicas.observer.disk = Some((disk.clone(), disk.life()));
        let saved = stores::load(&*disk.directory()).ok().map(|(saved, _)| saved);
        node.engine.resume_store(node.clock.now(self.now), saved);
        self.attach_voter_store(i, disk);
    }

    /// Gives the current run of node `i` the shared memory of its machine. Its predecessor there must have ended.
    pub fn attach_lockers(&mut self, i: NodeIndex, lockers: &Lockers) {
        self.nodes[i].replicas.observer.lockers = Some(lockers.for_next_process());
    }

    pub fn set_flush_hook(&mut self, i: NodeIndex, hook: FlushHook) {
        self.nodes[i].replicas.observer.flush_hook = Some(hook);
    }

    // --- collections ---

    /// Opens a collection in memory at node `i`. All nodes that open the same number share it.
    pub fn open_collection(&mut self, i: NodeIndex, id: CollectionId, kind: Kind) -> Result<()> {
        self.open_collection_with(i, id, kind, |_| {})
    }

    /// The same for a replica that `load` prepares.
    pub fn open_collection_with(
        &mut self,
        i: NodeIndex,
        id: CollectionId,
        kind: Kind,
        load: impl FnOnce(&mut Replica),
    ) -> Result<()> {
        let (name, config) = (format!("{}", id.0), self.nodes[i].config.clone());
        let opening = self.opening(i, &name, (&config, &config), small_sizes());
        let mut session = opening::new_collection(id, kind, Duration::ZERO, &opening, Home::Memory);
        self.with_host(i, |host| opening::announce_collections(host, Some((id, session.replica.writer()))))?;
        load(&mut session.replica);
        self.nodes[i].replicas.add_collection(session, None);
        self.turn(i, |_, _, _| {});
        Ok(())
    }

    /// Opens a collection as an application does: on the node's disk, if it has one. `inspect` sees what was loaded.
    pub fn open_named_collection(
        &mut self,
        i: NodeIndex,
        (kind, window, name): (Kind, Duration, &str),
        tuning: Tuning,
        inspect: impl FnOnce(&Replica),
    ) -> Result<CollectionId> {
        let (id, config) = (opening::collection_id(kind, name, window), self.nodes[i].config.clone());
        let opening = self.opening(i, name, (&config, &config), tuning);
        let files = self.nodes[i].replicas.observer.disk.as_ref().map(|(disk, _)| disk.directory());
        let (mut session, journal) = self.with_host(i, |host| {
            closing::make_way(host, id, &executor::all(host));
            opening::open_collection(host, (kind, window), &opening, files)
        })?;
        let locker = self.nodes[i].replicas.observer.lockers.as_ref().and_then(|lockers| lockers.claim(id));
        session.replica.set_locker(locker, config.keep_writer_ids);
        inspect(&session.replica);
        self.nodes[i].replicas.add_collection(session, journal);
        self.turn(i, |_, _, _| {});
        Ok(id)
    }

    /// Opens the collections that other members have asked node `i` to park in this turn.
    pub(super) fn park_requested(&mut self, i: NodeIndex, now: Now, out: &mut Outbox) {
        for request in out.data.extract_if(.., |delivery| parking::is_request(delivery)).collect::<Vec<_>>() {
            let config = self.nodes[i].config.clone();
            let (opening, node) = (self.opening(i, "", (&config, &config), small_sizes()), &mut self.nodes[i]);
            node.replicas.park(&mut node.engine, now, out, &request, opening);
        }
    }

    pub fn replica(&self, i: NodeIndex, id: CollectionId) -> Option<&Replica> {
        self.nodes[i].replicas.replica(id)
    }

    /// A write, or another call of the application. `None`: the node has not opened the collection.
    pub fn use_replica<T>(
        &mut self,
        i: NodeIndex,
        id: CollectionId,
        call: impl FnOnce(&mut Replica, Now) -> T,
    ) -> Option<T> {
        self.replica(i, id)?;
        self.with_host(i, |host| Some(host.write(&*host.collection(id)?, |replica| call(replica, host.now()))))
    }

    // --- logs ---

    /// Opens a log: on the node's disk, if it has one. `inspect` sees what was recovered.
    pub fn open_log(
        &mut self,
        i: NodeIndex,
        (name, options, access): (&str, &Config, Access),
        tuning: Tuning,
        inspect: impl FnOnce(&Log, &dyn Store),
    ) -> Result<CollectionId> {
        self.open_log_in(i, None, (name, options, access), tuning, inspect)
    }

    /// Like [`World::open_log`], in the application's own store if there is one.
    pub fn open_log_in(
        &mut self,
        i: NodeIndex,
        store: Option<Arc<dyn Store>>,
        (name, options, access): (&str, &Config, Access),
        tuning: Tuning,
        inspect: impl FnOnce(&Log, &dyn Store),
    ) -> Result<CollectionId> {
        let (id, config) = (opening::log_id(name), self.nodes[i].config.clone());
        let opening = self.opening(i, name, (&config, options), tuning);
        let directory = format!("{}/", store_names::log_directory(name));
        let files = self.nodes[i].replicas.observer.disk.as_ref().map(|(disk, _)| disk.subdirectory(&directory));
        let (session, storage) = self.with_host(i, |host| {
            closing::make_way(host, id, &executor::all(host));
            opening::check_order(host, options)?;
            let home = match (store, files) {
                (Some(store), _) => LogHome::Application(store),
                (None, None) => LogHome::Memory(Arc::new(Memory::default())),
                (None, Some(files)) => {
                    LogHome::Directory(Arc::new(Segments::open_on(files.clone(), SEGMENT_SIZES).map_err(io)?), files)
                }
            };
            opening::open_log(host, &opening, access, home)
        })?;
        inspect(session.log(), &*storage.store);
        self.nodes[i].replicas.add_log(session, storage);
        self.turn(i, |_, _, _| {});
        Ok(id)
    }

    pub fn event_log(&self, i: NodeIndex, id: CollectionId) -> Option<&Log> {
        self.nodes[i].replicas.log(id).map(|(session, _)| session.log())
    }

    pub fn log_store(&self, i: NodeIndex, id: CollectionId) -> Option<&dyn Store> {
        self.nodes[i].replicas.log(id).map(|(_, storage)| &*storage.store)
    }

    /// Changes a log directly. The worker stores and sends what that has queued.
    pub fn use_log<T>(&mut self, i: NodeIndex, id: CollectionId, call: impl FnOnce(&mut Log, Now) -> T) -> Option<T> {
        self.with_host(i, |host| Some(host.log(id)?.lock(|log| call(&mut log.session.replica, host.now()))))
    }

    /// Appends atomic batches, as that many threads would at the same moment. Returns the number of each one's last event.
    pub fn append(&mut self, i: NodeIndex, id: CollectionId, batches: &[&[(&str, &[u8])]]) -> Vec<Result<u64>> {
        self.with_host(i, |host| {
            let Some(log) = host.log(id) else { return batches.iter().map(|_| Err(not_open())).collect() };
            let queued: Vec<_> = batches.iter().map(|events| log.lock(|log| log.append(host.now(), events))).collect();
            queued.into_iter().map(|ticket| host.finish_append(&log, &ticket?)).collect()
        })
    }

    /// A non-blocking append or purge. The worker finds it in its next turn.
    pub fn queue_change(&mut self, i: NodeIndex, id: CollectionId, change: Change) {
        let now = self.now_at(i).mono;
        if let Some(log) = self.nodes[i].replicas.log_mut(id) {
            log.queue(now, change);
        }
    }

    /// The results of such changes since the last call.
    pub fn take_results(&mut self, i: NodeIndex, id: CollectionId) -> Vec<Result<Appended>> {
        self.nodes[i].replicas.log_mut(id).map_or_else(Vec::new, |log| log.take_results(false))
    }

    /// Gives a reader its next events, if there are any.
    pub fn fill(&mut self, i: NodeIndex, id: CollectionId, reader: &mut Reader) -> Result<()> {
        self.with_host(i, |host| logs::fill(host, &*host.log(id).ok_or_else(not_open)?, reader).map_err(io))
    }

    /// The first events of a log, for an audit.
    pub fn audited_events(&mut self, i: NodeIndex, id: CollectionId) -> Result<AuditedEvents> {
        self.with_host(i, |host| {
            AuditedEvents::read(&*host.log(id).ok_or_else(not_open)?.storage().store, 0..u64::MAX).map_err(io)
        })
    }

    /// Where a named reader resumes.
    pub fn place(&mut self, i: NodeIndex, id: CollectionId, reader: &str) -> Result<Option<u64>> {
        self.with_host(i, |host| logs::place(&*host.log(id).ok_or_else(not_open)?, reader).map_err(io))
    }

    pub fn commit_place(&mut self, i: NodeIndex, id: CollectionId, reader: &str, position: u64) -> Result<()> {
        self.with_host(i, |host| host.log(id).ok_or_else(not_open)?.lock(|log| log.set_place(reader, position)))
    }

    // --- both ---

    pub fn session(&self, i: NodeIndex, id: CollectionId) -> Option<&Session<dyn Replicated>> {
        self.nodes[i].replicas.session(id)
    }

    /// See [`Session::wait`]. [`Told::confirmed`] reports the end of the wait.
    pub fn begin_wait(
        &mut self,
        i: NodeIndex,
        id: CollectionId,
        write: u64,
        copies: impl Into<Demand>,
    ) -> Result<Option<u64>> {
        self.with_host(i, |host| host.open(id).ok_or_else(not_open)?.begin_wait(host, write, copies, |_| {}))
    }

    pub fn stop_waiting(&mut self, i: NodeIndex, id: CollectionId, wait: u64) {
        self.with_host(i, |host| host.open(id).map(|open| open.session(|session| session.stop_waiting(wait))));
    }

    /// See [`Session::exchange`]. [`Told::exchanged`] reports the result.
    pub fn begin_exchange(&mut self, i: NodeIndex, id: CollectionId, with: Option<NodeName>) -> Result<u64> {
        self.with_host(i, |host| host.open(id).ok_or_else(not_open)?.begin_exchange(host, with, |_| {}))
    }

    /// Begins the wait of edition 2 for data that is open already. Returns the argument of [`World::sync_state`].
    pub fn resync(&mut self, i: NodeIndex, id: CollectionId) -> Result<u64> {
        self.with_host(i, |host| Ok(host.open(id).ok_or_else(not_open)?.resync(host)))
    }

    /// Whether edition 2 would let a program read.
    pub fn sync_state(&mut self, i: NodeIndex, id: CollectionId, resync: u64) -> Result<SyncState> {
        self.with_host(i, |host| Ok(host.open(id).ok_or_else(not_open)?.sync_state(host, resync)))
    }

    /// What node `i` has told its application since the last call.
    pub fn take_told(&mut self, i: NodeIndex) -> Told {
        core::mem::take(&mut self.nodes[i].replicas.observer.told)
    }

    pub fn take_inheritances(&mut self, i: NodeIndex) -> Vec<Inheritance> {
        core::mem::take(&mut self.nodes[i].replicas.observer.told.inheritances)
    }

    /// The numbers of the waits that have ended at node `i` since the last call.
    pub fn take_confirmed(&mut self, i: NodeIndex) -> Vec<u64> {
        self.nodes[i].replicas.observer.told.confirmed.drain(..).map(|(_, wait)| wait).collect()
    }

    pub fn close(&mut self, i: NodeIndex, id: CollectionId) -> Result<()> {
        self.with_host(i, |host| closing::close(host, &host.open(id).ok_or_else(not_open)?))
    }

    /// Begins a leave that waits for the hand-overs of the node's collections and logs.
    pub fn leave_with_data(&mut self, i: NodeIndex, timeout: Duration) -> Result<()> {
        self.with_host(i, |host| {
            closing::drain_all(host, timeout);
            host.call(|engine, now, out| {
                host.hand_overs().hold_leave(engine);
                engine.leave(now, timeout, out)
            })?
        })
    }

    /// Flushes everything, as `stop` does, and ends the process. An error says that changes are lost.
    pub fn stop(&mut self, i: NodeIndex) -> Result<()> {
        let flushed = self.with_host(i, |host| host.stop());
        self.kill(i);
        flushed
    }

    /// Removes a member that is gone for good from the replica sets of node `i`.
    pub fn forget_replica(&mut self, i: NodeIndex, name: &NodeName) -> bool {
        self.with_host(i, |host| executor::forget(host, name))
    }

    fn opening<'a>(
        &mut self,
        i: NodeIndex,
        name: &'a str,
        (config, options): (&'a Config, &'a Config),
        tuning: Tuning,
    ) -> Opening<'a> {
        let [writer, seed] = [self.rng.next_u64(), self.rng.next_u64()];
        Opening {
            name,
            member: self.nodes[i].name.clone(),
            config,
            options,
            random: [writer, seed, mix(seed)],
            clock_offset: None,
            tuning,
        }
    }

    /// A call of the application, in a turn of its own.
    fn with_host<T>(&mut self, i: NodeIndex, call: impl FnOnce(&stepped::Turn<'_, Application>) -> T) -> T {
        let mut result = None;
        self.turn_of_node(i, |node, now, out| {
            result = Some(node.replicas.run(&mut node.engine, now, out, call));
            if !node.replicas.is_any_open() {
                node.engine.wake_at(None);
            }
        });
        result.expect("the turn ran it")
    }
}

fn io(StoreError(text): StoreError) -> Error {
    Error::new(Code::Io, text)
}
