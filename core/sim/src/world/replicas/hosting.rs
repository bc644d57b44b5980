//! What a user's application needs of a simulated node: the runtime's argument checks and sizes, and notice of changes.
//!
//! [`Apps`](crate::Apps) uses it. A node that hosts nothing runs as if this file did not exist.

use alloc::vec::Vec;

use super::{io, not_open};
use crate::world::{NodeIndex, World};
use bruit_proto::blob::Blob;
use bruit_proto::config::Config;
use bruit_proto::crdt::batch::{Operation, Write};
use bruit_proto::crdt::entry_view::DataEntry;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::{Kind, Replica};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::executor::Host;
use bruit_proto::executor::logs::{self, LogLock};
use bruit_proto::executor::opening::{self, Tuning};
use bruit_proto::log::access::Access;
use bruit_proto::log::idempotency::Key;
use bruit_proto::log::reader::{LogNews, Reader};
use bruit_proto::log::selection::Selection;
use bruit_proto::replication::peers::Demand;
use bruit_proto::time::{Duration, Now};
use bruit_proto::view::MemberState;

#[doc(hidden)]
impl World {
    /// Prepares the current run of node `i` for an application. Idempotent.
    pub fn host(&mut self, i: NodeIndex) {
        if self.is_up(i) && self.nodes[i].replicas.observer.unread.is_none() {
            self.nodes[i].replicas.observer.unread = Some(Default::default());
            self.nodes[i].engine.offer_replica_lists();
            self.set_deadline(i);
        }
    }

    /// Whether the application of node `i` can run, and may find a new event, message, completion or change.
    pub fn has_news(&self, i: NodeIndex) -> bool {
        self.is_up(i)
            && !self.is_paused(i)
            && self.nodes[i].replicas.observer.unread.as_ref().is_some_and(|unread| unread.is_any)
    }

    /// Resets [`World::has_news`]. If it was set, returns the keys that have changed.
    pub fn take_changes(&mut self, i: NodeIndex) -> Option<Vec<(CollectionId, Blob)>> {
        let unread = core::mem::take(self.nodes[i].replicas.observer.unread.as_mut()?);
        unread.is_any.then_some(unread.changed)
    }

    /// Opens a collection, and reports its stored keys as changed.
    pub fn host_collection(&mut self, i: NodeIndex, kind: Kind, name: &str) -> Result<CollectionId> {
        self.check_staying(i).and(opening::check_name("collection", name))?;
        self.host(i);
        self.with_host(i, |host| opening::check_kind(host, (kind, Duration::ZERO), name))?;
        let mut keys = Vec::new();
        let list = |replica: &Replica| keys.extend(replica.entries().after(None).map(|entry| entry.key.clone()));
        let id = self.open_named_collection(i, (kind, Duration::ZERO, name), Tuning::default(), list)?;
        self.note_changes(i, id, keys);
        Ok(id)
    }

    pub fn write(&mut self, i: NodeIndex, id: CollectionId, writes: &[Write<'_>]) -> Result<u64> {
        self.change(i, id, |replica, now, keys| {
            let named = writes.iter().filter(|write| write.operation != Operation::DeleteAll);
            keys.extend(named.map(|write| Blob::new(write.key)));
            replica.write_all(now, writes, keys)
        })
    }

    /// Runs a write, which lists the keys that it changes.
    pub fn change<T>(
        &mut self,
        i: NodeIndex,
        id: CollectionId,
        write: impl FnOnce(&mut Replica, Now, &mut Vec<Blob>) -> Result<T>,
    ) -> Result<T> {
        self.check_staying(i)?;
        let mut keys = Vec::new();
        let written = self.use_replica(i, id, |replica, now| write(replica, now, &mut keys)).ok_or_else(not_open)??;
        self.note_changes(i, id, keys);
        Ok(written)
    }

    /// Up to `limit` entries from the key `first` on, for as long as their keys satisfy `is_within`.
    pub fn entries(
        &self,
        i: NodeIndex,
        id: CollectionId,
        first: &[u8],
        is_within: impl Fn(&[u8]) -> bool,
        limit: usize,
    ) -> Result<Vec<DataEntry>> {
        let (replica, now) = (self.replica(i, id).ok_or_else(not_open)?, self.now_at(i).mono);
        let entries = replica.entries().starting_at(first).take_while(|entry| is_within(&entry.key));
        Ok(entries.filter_map(|entry| replica.view(entry, || now)).take(limit).map(DataEntry::from).collect())
    }

    pub fn host_log(
        &mut self,
        i: NodeIndex,
        name: &str,
        options: Option<&Config>,
        access: Access,
    ) -> Result<CollectionId> {
        self.check_staying(i).and(opening::check_name("log", name))?;
        self.host(i);
        let options = self.config(i).for_log(options)?;
        let id = self.open_log(i, (name, &options, access), Tuning::default(), |_, _| {})?;
        self.note_changes(i, id, Vec::new());
        Ok(id)
    }

    /// Appends one batch. Returns the number of its last event, and whether the idempotency key was known.
    pub fn append_once(
        &mut self,
        i: NodeIndex,
        id: CollectionId,
        events: &[(&str, &[u8])],
        key: Option<&[u8]>,
    ) -> Result<(u64, bool)> {
        self.check_staying(i)?;
        self.with_host(i, |host| {
            let (log, key) = (host.log(id).ok_or_else(not_open)?, key.map(Key::new).transpose()?);
            if key.is_some() {
                logs::read_keys(&*log).map_err(io)?;
            }
            let ticket = log.lock(|log| log.append_keyed(host.now(), events, key))?;
            Ok((host.finish_append(&log, &ticket)?, ticket.is_duplicate))
        })
    }

    pub fn select(
        &mut self,
        i: NodeIndex,
        id: CollectionId,
        selection: Selection,
        from: Option<u64>,
    ) -> Result<Reader> {
        let wall = self.now_at(i).wall;
        let log = self.nodes[i].replicas.log_mut(id).ok_or_else(not_open)?;
        log.session.replica.wall = wall;
        Ok(Reader::select(log.log(), selection, from, log.is_ordered()))
    }

    pub fn read(&mut self, i: NodeIndex, id: CollectionId, reader: &mut Reader) -> Result<Option<LogNews>> {
        if reader.is_empty() {
            self.fill(i, id, reader)?;
        }
        Ok(reader.pop().map(|(news, _)| news))
    }

    /// Returns `E_TIMEOUT`, with the missing members, unless the write is acknowledged.
    pub fn check_confirmed(&mut self, i: NodeIndex, id: CollectionId, write: u64, demand: Demand) -> Result<()> {
        let Some(wait) = self.begin_wait(i, id, write, demand)? else { return Ok(()) };
        self.stop_waiting(i, id, wait);
        Err(self.session(i, id).ok_or_else(not_open)?.unconfirmed(write, demand))
    }

    fn note_changes(&mut self, i: NodeIndex, id: CollectionId, keys: Vec<Blob>) {
        if let Some(unread) = &mut self.nodes[i].replicas.observer.unread {
            unread.add(id, keys);
        }
    }

    fn check_staying(&self, i: NodeIndex) -> Result<()> {
        if self.nodes[i].replicas.is_leaving() || self.engine(i).local().state == MemberState::Left {
            return Err(Error::new(Code::State, "the node is leaving or has left; nothing changed"));
        }
        Ok(())
    }
}
