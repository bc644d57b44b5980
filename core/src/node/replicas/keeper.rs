//! Runs the [chores](stores) of a member of a cluster with declared stores, on the reaper's thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use super::{Member, Replicated};
use crate::node::Shared;
use bruit_os::lock::Mutex;
use bruit_os::{clock, durable};
use bruit_proto::crdt::items::{self, What};
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::engine::Engine;
use bruit_proto::error::Result;
use bruit_proto::executor::{Host, Open, stores};
use bruit_proto::replication::catalog::Item;
use bruit_proto::sorted::SortedMap;
use bruit_proto::storage::files::Files;
use bruit_proto::storage::{StoreError, Stored};
use bruit_store::directory::Directory;

#[derive(Default)]
pub(crate) struct Keeper {
    /// The engine has chores, and the reaper must be started for them.
    is_woken: AtomicBool,
    pub(super) has_chores: AtomicBool,
    /// A store's own handles, which keep everything open.
    held: Mutex<SortedMap<CollectionId, Replicated>>,
}

impl Keeper {
    /// Tells a starting engine what the directory says. Returns the text of a WARNING.
    pub fn resume(node: &Shared, has_directory: bool, engine: &mut Engine) -> Option<String> {
        let loaded =
            has_directory.then(|| stores::Directory::files(&DataDir(node)).and_then(|files| stores::load(&*files)));
        let (saved, warning) = match loaded {
            Some(Ok((saved, warning))) => (Some(saved), warning),
            Some(Err(error)) => (None, Some(format!("this run cannot be a store: {error}"))),
            None => (None, None),
        };
        engine.resume_store(clock::now(), saved);
        warning
    }

    /// Runs under the engine's lock. Returns whether [`Keeper::wake`] must follow.
    #[inline]
    pub(super) fn note_turn(&self, engine: &Engine) -> bool {
        engine.has_store_wake() && !self.is_woken.swap(true, SeqCst)
    }

    #[inline]
    pub fn wake(&self, node: &Arc<Shared>) {
        if self.is_woken.load(SeqCst) {
            let has_chores = node.peek(|live| {
                self.is_woken.store(false, SeqCst);
                live.engine.take_store_wake()
            });
            if has_chores == Some(true) {
                self.has_chores.store(true, SeqCst);
                Member(node).start_reaper();
            }
        }
    }

    pub(super) fn work(&self, node: &Arc<Shared>) {
        let (host, replicas) = (Member(node), &node.services.replicas);
        while self.has_chores.swap(false, SeqCst) {
            let has_directory = node.services.data_dir.is_locked() || node.process().is_some();
            let work = {
                let _opening = (replicas.collections.opening.lock(), replicas.logs.opening.lock());
                stores::work(&host, has_directory.then_some(&DataDir(node)))
            };
            for id in &work.release {
                let held = self.held.lock().remove(id);
                let closed = match &held {
                    Some(Open::Collection(collection)) => replicas.collections.close(node, collection),
                    Some(Open::Log(log)) => replicas.logs.close(node, log),
                    None => Ok(()),
                };
                closed.unwrap_or_else(|error| node.warn(error.text));
                host.peek(|engine| engine.set_held(*id, false));
            }
            let failures =
                Vec::from_iter(work.open.iter().filter_map(|item| Some((item, self.open(node, item).err()?))));
            if let Some((item, error)) = failures.first() {
                return stores::fail(&host, &format!("cannot open {}: {}", items::label(item), error.text));
            }
            self.has_chores.fetch_or(work.is_waiting || !work.open.is_empty() || !work.release.is_empty(), SeqCst);
            if work.is_waiting {
                return;
            }
        }
    }

    fn open(&self, node: &Arc<Shared>, item: &Item) -> Result<()> {
        let (replicas, id) = (&node.services.replicas, CollectionId(item.id));
        let open = match items::what(item) {
            Some(What::Collection(kind, _)) => {
                let (mut options, config) = (items::options(item)?, node.config.lock().clone());
                (options.collection_bytes, options.collection_own_bytes) =
                    (config.collection_bytes, config.collection_own_bytes);
                Open::Collection(replicas.collections.open_as(node, kind, &item.name, Some(&options), true)?)
            }
            _ => Open::Log(replicas.logs.open(node, &item.name, Default::default(), None, None)?),
        };
        self.held.lock().insert(id, open);
        node.peek(|live| live.engine.set_held(id, true));
        Ok(())
    }
}

struct DataDir<'a>(&'a Shared);

impl stores::Directory for DataDir<'_> {
    fn files(&self) -> Stored<Arc<dyn Files>> {
        match self.0.process().and_then(|process| process.directory("")) {
            Some(simulated) => Ok(simulated),
            None => Ok(Arc::new(Directory::of_owner(path(self.0)?))),
        }
    }

    fn remove_log(&self, entry: &str) -> Stored<()> {
        if let Some(files) = self.0.process().and_then(|process| process.directory(&format!("{entry}/"))) {
            return files.names()?.iter().try_for_each(|name| files.remove(name));
        }
        // After the rename, a crash cannot leave a part of the log behind.
        let (from, to) = (path(self.0)?.join(entry), path(self.0)?.join("deleted.part"));
        let remove = || if to.exists() { std::fs::remove_dir_all(&to) } else { Ok(()) };
        let removed = remove().and_then(|()| if from.exists() { durable::rename(&from, &to) } else { Ok(()) });
        removed
            .and_then(|()| remove())
            .map_err(|error| StoreError(format!("cannot remove {}: {error}", from.display())))
    }
}

fn path(node: &Shared) -> Stored<std::path::PathBuf> {
    let data_dir = node.config.lock().data_dir.clone();
    node.services.data_dir.share().and_then(|owner| owner.directory(&data_dir)).map_err(|error| StoreError(error.text))
}
