//! What a node's stores say about replica sets: which sets exist, who is in them, and what to assume if that was never stored.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use super::Shared;
use super::data_dir::{LOG_PREFIX, file_stem};
use bruit_proto::crdt::replica::{Kind, Replica};
use bruit_proto::id::NodeName;
use bruit_proto::log::record::Record;
use bruit_proto::log::replica::Log;
use bruit_proto::log::store::{Found, Store, StoreError, Stored};
use bruit_proto::replication::ack_messages::StoreKey;
use bruit_proto::replication::enrollment::Enrollment;

/// The name under which a store keeps the replica set.
pub(super) const REPLICA_SET: &str = "replicas";

/// Where a log's store is.
#[derive(PartialEq)]
pub(super) enum Home {
    /// It ends with the process.
    Memory,
    /// In `data_dir`.
    Directory(PathBuf),
    /// The application's own, which must not be used after `close` has returned.
    Application,
}

impl Home {
    /// Fails if the directory was removed. Its open files would still take writes, and lose them all when they are closed.
    pub fn check(&self) -> Stored<()> {
        match self {
            Home::Directory(directory) if matches!(directory.try_exists(), Ok(false)) => {
                Err(StoreError(format!("the directory {} was removed", directory.display())))
            }
            _ => Ok(()),
        }
    }
}

/// The file in a log's directory with a second copy of its replica set. All other named values can be rebuilt if they are lost.
const BACKUP: &str = "replicas";

/// How much of each end of a log is searched for the names of writers. Chosen, to keep opening fast.
const SAMPLE_RECORDS: u64 = 1024;
const SAMPLE_BYTES: usize = 1 << 20;

fn key_of(stem: &str) -> StoreKey {
    StoreKey(crc32fast::hash(stem.as_bytes()))
}

pub(super) fn collection_key(kind: Kind, name: &str) -> StoreKey {
    key_of(&format!("{}-{}", kind.name(), file_stem(name)))
}

/// The collections and logs in a `data_dir`. One that cannot be listed has none: the start reports that.
pub(super) fn list_stores(data_dir: &str) -> impl Iterator<Item = StoreKey> + use<> {
    fs::read_dir(data_dir).into_iter().flatten().flatten().filter_map(|entry| {
        let name = entry.file_name().into_string().ok()?;
        name.strip_suffix(".bruit").or(name.starts_with(LOG_PREFIX).then_some(name.as_str())).map(key_of)
    })
}

/// Replaces the second copy of a log's replica set. After a crash the previous one may be back.
pub(super) fn back_up_set(home: &Home, record: &[u8]) -> Stored<()> {
    let Home::Directory(directory) = home else { return Ok(()) };
    let path = directory.join(BACKUP);
    let new = path.with_extension("next");
    let written = fs::File::create(&new).and_then(|mut file| file.write_all(record).and_then(|()| file.sync_data()));
    let replaced = written.and_then(|()| fs::rename(&new, &path));
    replaced.map_err(|e| StoreError(format!("cannot write {}: {e}", path.display())))
}

/// The writers of a log's first and last events.
fn sample_writers(store: &dyn Store) -> Stored<BTreeSet<NodeName>> {
    let (range, mut writers) = (store.range(), BTreeSet::new());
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

impl Shared {
    pub(super) fn resume_collection_set(self: &Arc<Self>, what: &str, replica: &mut Replica) {
        if !replica.resume_replica_set() {
            self.warn_of_unreadable_set(what);
        }
        if replica.acks().replicas.lacks_stored_set() {
            let writers = replica.writer_names().cloned().collect();
            self.infer_set(what, &mut replica.acks_mut().replicas, writers);
        }
    }

    pub(super) fn resume_log_set(
        self: &Arc<Self>,
        name: &str,
        log: &mut Log,
        store: &dyn Store,
        home: &Home,
    ) -> Stored<()> {
        let what = format!("log {name:?}");
        log.peers.acks.store_key = key_of(&format!("{LOG_PREFIX}{}", file_stem(name)));
        let stored = store.get(REPLICA_SET)?.or_else(|| match home {
            Home::Directory(directory) => fs::read(directory.join(BACKUP)).ok(),
            _ => None,
        });
        if !log.resume_replica_set(&stored.unwrap_or_default()) {
            self.warn_of_unreadable_set(&what);
        }
        if log.peers.acks.replicas.lacks_stored_set() {
            self.infer_set(&what, &mut log.peers.acks.replicas, sample_writers(store)?);
        }
        Ok(())
    }

    fn warn_of_unreadable_set(self: &Arc<Self>, what: &str) {
        self.warn(format!("{what}: the stored replica set is unreadable; this node learns it anew"));
    }

    /// The store has data by these writers, and no replica set.
    fn infer_set(self: &Arc<Self>, what: &str, replicas: &mut Enrollment, writers: BTreeSet<NodeName>) {
        // An automatic name changes with each run, so the node cannot tell its own writes from those of others.
        if self.config.lock().name.is_empty() {
            return;
        }
        let me = self.name();
        let Some(other) = writers.iter().find(|&name| *name != me).cloned() else { return };
        let consequence = if replicas.infer_from_writers(writers, &me) {
            "no write is confirmed for a majority until another replica answers, or the other writers are forgotten"
        } else {
            "unless another replica answers, this node counts as a majority by itself; start the others first"
        };
        self.warn(format!("{what}: the stored data has writes of {other}, but no replica set: {consequence}"));
    }
}
