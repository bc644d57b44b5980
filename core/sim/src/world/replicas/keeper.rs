//! Runs the chores of a simulated member in a cluster with declared stores.

use alloc::format;
use alloc::sync::Arc;

use super::{SEGMENT_SIZES, io, small_sizes};
use crate::disk::Disk;
use crate::world::{NodeIndex, World};
use bruit_proto::crdt::items::{self, What};
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::error::Result;
use bruit_proto::executor::opening::{self, LogHome, Tuning};
use bruit_proto::executor::{self, closing, stores};
use bruit_proto::outbox::Outbox;
use bruit_proto::replication::catalog::Item;
use bruit_proto::session::Phase;
use bruit_proto::storage::Stored;
use bruit_proto::storage::files::Files;
use bruit_proto::time::Now;
use bruit_store::segments::Segments;

impl stores::Directory for Disk {
    fn files(&self) -> Stored<Arc<dyn Files>> {
        Ok(self.directory())
    }

    fn remove_log(&self, entry: &str) -> Stored<()> {
        let files = self.subdirectory(&format!("{entry}/"));
        files.names()?.iter().try_for_each(|name| files.remove(name))
    }
}

impl World {
    /// The sizes and mutants of what the current run of node `i` opens as a store.
    pub fn tune_store(&mut self, i: NodeIndex, tuning: Tuning) {
        self.nodes[i].engine.set_store_rules(tuning.enrollment_rules);
        self.nodes[i].replicas.observer.tuning = Some(tuning);
    }

    /// Returns whether the sessions may have work.
    pub(in crate::world) fn keep_stores(&mut self, i: NodeIndex, now: Now, out: &mut Outbox) -> bool {
        let node = &self.nodes[i];
        if !node.engine.has_store_wake() && !node.replicas.has_chores() {
            return false;
        }
        let disk = node.replicas.observer.disk.as_ref().map(|(disk, _)| disk.clone());
        loop {
            let node = &mut self.nodes[i];
            let items = node.replicas.keep_stores(&mut node.engine, now, out, disk.as_ref().map(|disk| disk as _));
            let Some(disk) = disk.as_ref().filter(|_| !items.is_empty()) else { return true };
            if let Err(error) = items.iter().try_for_each(|item| self.open_item(i, disk, item, now, out)) {
                let node = &mut self.nodes[i];
                node.replicas.run(&mut node.engine, now, out, |host| stores::fail(host, &error.text));
                return true;
            }
        }
    }

    fn open_item(&mut self, i: NodeIndex, disk: &Disk, item: &Item, now: Now, out: &mut Outbox) -> Result<()> {
        let (id, config, options) = (CollectionId(item.id), self.nodes[i].config.clone(), items::options(item)?);
        let tuning = self.nodes[i].replicas.observer.tuning.unwrap_or_else(small_sizes);
        let (opening, node) = (self.opening(i, &item.name, (&config, &options), tuning), &mut self.nodes[i]);
        let (replicas, engine) = (&mut node.replicas, &mut node.engine);
        if replicas.session(id).is_none_or(|session| session.phase() != Phase::Open) {
            replicas.run(engine, now, out, |host| closing::make_way(host, id, &executor::all(host)));
            if let Some(What::Collection(kind, window)) = items::what(item) {
                let files = Some(disk.directory());
                let (session, journal) = replicas
                    .run(engine, now, out, |host| opening::open_collection(host, (kind, window), &opening, files))?;
                replicas.add_collection(session, journal);
            } else {
                let files = disk.subdirectory(&format!("{}/", items::stem(item)));
                let home =
                    LogHome::Directory(Arc::new(Segments::open_on(files.clone(), SEGMENT_SIZES).map_err(io)?), files);
                let (session, storage) = replicas
                    .run(engine, now, out, |host| opening::open_log(host, &opening, Default::default(), home))?;
                replicas.add_log(session, storage);
            }
        }
        engine.set_held(id, true);
        Ok(())
    }
}
