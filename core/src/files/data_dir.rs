//! A node's exclusive ownership of its `data_dir`.
//!
//! The node locks the directory when it starts. Everything that writes there holds the node's [`Ownership`]: the
//! running node, the threads that flush collections and logs, and calls that are opening something. The last of them
//! closes the logs' stores and unlocks the directory. Handles of collections and logs hold no ownership, so they may
//! outlive `stop`.
//!
//! In edition 1, only another process's lock fails the start. After any other failure the node starts with a WARNING,
//! and each attempt to open a collection or a log tries again and returns the error.

use std::fs;
use std::io::{
    self,
    ErrorKind::{NotADirectory, NotFound},
};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant as Clock;

use crate::context::Context;
use bruit_os::anchor::Anchor;
use bruit_os::durable;
use bruit_os::file_lock::{FileLock, LockError};
use bruit_os::lock::Mutex;
use bruit_os::wakeup::EventCount;
use bruit_proto::config::Config;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::replication::ack_messages::StoreKey;
use bruit_proto::replication::store_names::{self, LOG_PREFIX};
use bruit_proto::sorted::SortedMap;
use bruit_proto::storage::files::Files;
use bruit_proto::time::Duration;
use bruit_store::segments::Segments;

/// How long a node waits for a stopping node of the same process to finish its flush. Not derived.
const HANDOVER: Duration = Duration::from_secs(10);

/// Small, because a simulated disk keeps its preallocated files in memory.
const SIMULATED_SEGMENTS: std::ops::RangeInclusive<u64> = 4 << 10..=256 << 10;

/// The number of nodes in this process that are stopping and still own their directory.
static STOPPING: AtomicUsize = AtomicUsize::new(0);
/// Counts released directories. A fork could leave the mutex of a process-wide condition variable locked.
static RELEASES: EventCount = EventCount::new();

pub(crate) struct DataDir {
    /// The running node's share. `None` once the node has begun to stop.
    ownership: Mutex<Option<Arc<Ownership>>>,
    /// The first failure of a last flush that no caller has been told yet.
    unreported: Mutex<Option<Error>>,
}

#[derive(Default)]
pub(crate) struct Ownership {
    locked: Mutex<Option<(Anchor, FileLock)>>,
    /// Where the start looked for the directory. The program may have moved on before a later attempt.
    wanted: OnceLock<Anchor>,
    /// The stores of the open logs, by the logs' names.
    stores: Mutex<SortedMap<String, Weak<Segments>>>,
    is_locked: AtomicBool,
    /// Counted in [`STOPPING`].
    is_stopping: AtomicBool,
}

impl Default for DataDir {
    fn default() -> DataDir {
        DataDir { ownership: Mutex::new(Some(Arc::default())), unreported: Mutex::new(None) }
    }
}

impl DataDir {
    /// Keeps the directory locked while the result lives. `E_STATE` once the node has begun to stop.
    pub fn share(&self) -> Result<Arc<Ownership>> {
        self.ownership.lock().clone().ok_or_else(|| Error::new(Code::State, "the node is stopped"))
    }

    /// Locks the directory for a starting node. Returns the text of a WARNING if the node has to start without it.
    pub fn lock_at_start(&self, config: &Config) -> Result<Option<String>> {
        let data_dir = &config.data_dir;
        let Some(ownership) = self.share().ok().filter(|_| !data_dir.is_empty()) else { return Ok(None) };
        match ownership.try_lock(data_dir) {
            Ok(_) => Ok(None),
            Err(cause @ LockError::HeldByOtherProcess) => Err(error(data_dir, cause)),
            Err(cause) if config.behaviour().requires_data_dir => Err(error(data_dir, cause)),
            Err(cause) => Ok(Some(format!(
                "{}; until then, no collection or log opens, and this run does not vote",
                error(data_dir, cause).text
            ))),
        }
    }

    pub fn is_locked(&self) -> bool {
        self.share().is_ok_and(|ownership| ownership.is_locked.load(SeqCst))
    }

    /// Unlocks the directory after a failed start.
    pub fn unlock(&self) {
        if let Some(ownership) = self.ownership.lock().as_mut() {
            *ownership = Arc::default();
        }
    }

    /// Gives up the node's own share when it begins to stop.
    pub fn release(&self) {
        let ownership = self.ownership.lock().take();
        if let Some(ownership) = ownership.filter(|ownership| ownership.is_locked.load(SeqCst)) {
            ownership.is_stopping.store(true, SeqCst);
            STOPPING.fetch_add(1, SeqCst);
        }
    }

    /// Keeps the error of a last flush that has no caller to return it to. `stop` returns the first one.
    pub fn report_at_stop(&self, error: Error) {
        self.unreported.lock().get_or_insert(error);
    }

    /// Returns that error once.
    pub fn take_report(&self) -> Result<()> {
        self.unreported.lock().take().map_or(Ok(()), Err)
    }

    /// Unlocks the directory of a log, if it has one here. Its remaining readers can still read.
    pub fn close_log(&self, name: &str) {
        let store = self.share().ok().and_then(|ownership| ownership.stores.lock().get(name)?.upgrade());
        store.inspect(|store| store.close());
    }
}

impl Ownership {
    /// Returns the directory, and first locks it if the start could not. `E_BUSY`, `E_IO`.
    pub fn directory(&self, data_dir: &str) -> Result<PathBuf> {
        self.try_lock(data_dir).map_err(|cause| error(data_dir, cause))
    }

    /// Opens the store of a log, in `data_dir` or in its `simulated` directory. Errors as for [`Ownership::directory`].
    pub fn open_log(
        &self,
        data_dir: &str,
        name: &str,
        keep_bytes: u64,
        simulated: Option<Arc<dyn Files>>,
    ) -> Result<Arc<Segments>> {
        let store = match simulated {
            Some(files) => Segments::open_on(files, SIMULATED_SEGMENTS),
            None => {
                let directory = self.directory(data_dir)?.join(store_names::log_directory(name));
                Segments::open_sized(directory, Segments::sizes_for(keep_bytes))
            }
        };
        let store = Arc::new(store.map_err(|e| Error::new(Code::Io, e.0))?);
        let mut stores = self.stores.lock();
        stores.retain(|_, store| store.strong_count() > 0);
        stores.insert(name.into(), Arc::downgrade(&store));
        Ok(store)
    }

    fn try_lock(&self, data_dir: &str) -> std::result::Result<PathBuf, LockError> {
        let mut locked = self.locked.lock();
        if let Some((anchor, _)) = &*locked {
            return anchor.resolve().map_err(LockError::Io);
        }
        let path = self.wanted.get_or_init(|| Anchor::new(data_dir)).resolve().map_err(LockError::Io)?;
        durable::create_dir_all(&path).map_err(LockError::Io)?;
        let lock = lock_after_handover(&path)?;
        if has_foreign_log(&path) {
            return Err(LockError::HeldByOtherProcess);
        }
        *locked = Some((Anchor::new(&path), lock));
        self.is_locked.store(true, SeqCst);
        Ok(path)
    }
}

impl Drop for Ownership {
    fn drop(&mut self) {
        self.stores.lock().values().filter_map(Weak::upgrade).for_each(|store| store.close());
        *self.locked.lock() = None;
        if self.is_stopping.load(SeqCst) {
            STOPPING.fetch_sub(1, SeqCst);
        }
        RELEASES.notify();
    }
}

/// The collections and logs in a `data_dir`. `None` if it exists, but cannot be listed.
pub(crate) fn list_stores(data_dir: &str) -> Option<Vec<StoreKey>> {
    match fs::read_dir(data_dir).and_then(Iterator::collect::<io::Result<Vec<_>>>) {
        Ok(entries) => {
            Some(entries.iter().filter_map(|entry| store_names::key_of_entry(entry.file_name().to_str()?)).collect())
        }
        Err(e) => (data_dir.is_empty() || matches!(e.kind(), NotFound | NotADirectory)).then(Vec::new),
    }
}

/// A node that was dropped or released flushes in the background. Its successor in the same process waits for that.
fn lock_after_handover(path: &Path) -> std::result::Result<FileLock, LockError> {
    let until = Clock::now() + HANDOVER;
    loop {
        let releases = RELEASES.count();
        let may_be_released = STOPPING.load(SeqCst) > 0 && Clock::now() < until;
        match FileLock::acquire(path) {
            Err(LockError::HeldByThisProcess) if may_be_released => _ = RELEASES.sleep(releases, Some(until)),
            result => return result,
        }
    }
}

/// Whether another process has a log of this directory open. Earlier releases lock only the log's own directory for
/// that.
fn has_foreign_log(path: &Path) -> bool {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let mut logs = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(LOG_PREFIX));
    logs.any(|log| {
        log.path().join("lock").exists() && matches!(FileLock::acquire(&log.path()), Err(LockError::HeldByOtherProcess))
    })
}

fn error(data_dir: &str, cause: LockError) -> Error {
    let owner = match cause {
        LockError::HeldByOtherProcess => "another process",
        LockError::HeldByThisProcess => "another node of this process",
        LockError::Io(e) if e.kind() == io::ErrorKind::Other => return Error::io(format!("data_dir {data_dir}"), &e),
        LockError::Io(e) => {
            let error = Error::io(format!("data_dir {data_dir} cannot be created or locked"), &e);
            return Error { text: format!("{}; make it a writable directory", error.text), ..error };
        }
    };
    Error::new(
        Code::Busy,
        format!("data_dir {data_dir} is in use by {owner}; stop it, or give each node its own data_dir"),
    )
}

/// Warns if the options of one collection or log set `data_dir`, which is an option of the node.
pub(crate) fn warn_if_ignored(node: &Arc<impl Context>, name: &str, options: Option<&Config>) {
    let Some(Config { data_dir, .. }) = options else { return };
    if !data_dir.is_empty() && *data_dir != node.config().data_dir {
        node.warn(format!("{name:?}: its option data_dir = {data_dir} is ignored; set data_dir on the node"));
    }
}
