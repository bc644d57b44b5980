//! Workers: anonymous, short-lived processes that share a directory, such as those of a web server.
//!
//! | entry | | file |
//! |---|---|---|
//! | `gate` | locked by the one worker that is starting or leaving | `lifecycle` |
//! | `key` | the cluster key, unless the application has its own | `directory` |
//! | `addresses/` | the running nodes | `addresses` |
//! | `voter/` | the machine's voter, run by the process that holds its lock. In edition 2 it is also the store | `voter` |
//! | `catalog/` | what every worker opens | `catalog` |
//! | `caches` | the entries that the last worker has left behind | `saved_caches` |
//! | `slots/N/` | in edition 1, a name and a `data_dir` for the process that holds its lock | `slots`, `recovery` |
//! | `names/N` | in edition 2, a name for the process that holds its lock | `slots` |
//! | `edition` | exists once the stores have the directory's data | `conversion` |
//!
//! A worker with a slot is a *replica* of everything in the catalog. One without is a *client* of the stores.

mod addresses;
mod catalog;
mod conversion;
mod directory;
mod lifecycle;
mod recovery;
mod saved_caches;
mod settings;
mod slots;
mod voter;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

pub use self::addresses::{AddressBook, AddressEntry};
use self::lifecycle::Worker;
use self::settings::Settings;
pub use self::settings::{Succession, WorkerOptions};
use crate::delivery::callbacks::LogSink;
use crate::delivery::logging::level;
use crate::node::handle::InternalHandle;
use crate::node::{Node, Runtime, Shared};
use crate::types::{Adopt, Wait};
use bruit_os::clock;
use bruit_os::lock::{Condvar, Mutex};
use bruit_proto::config::{Config, LATEST_EDITION, WipedConfig};
use bruit_proto::error::{Code, Error, Result};

/// The pause between two checks of a condition that gives no notice, such as a file lock. Not derived.
const POLL: Duration = Duration::from_millis(5);

/// Starts the node of a worker: one of the interchangeable processes of a prefork server, or a command beside them.
///
/// The processes that share `directory` form a cluster with locks and durable data, and need no other configuration.
/// One of them also runs the machine's voter and store. End the node with [`Node::leave`]. It has edition 2, unless
/// `config` sets another. See docs/guides/workers.md for several machines.
///
/// `wait` limits the wait for the workers that already run, and for the seeds.
///
/// # Errors
///
/// Those of [`join`](crate::runtime::join), and:
///
/// - `E_AUTH`: the directory or its key belongs to another user, or other users can write it.
/// - `E_INVALID`: workers cannot share one of the options, such as `data_dir`.
/// - `E_ADDRESS`: the running workers are in another container, and cannot be reached.
/// - `E_STATE`: the seeds belong to a cluster without stores.
pub fn worker(directory: impl AsRef<Path>, config: &Config, wait: Wait) -> Result<Node> {
    let mut own = WipedConfig::default();
    (*own).clone_from(config);
    own.imply_edition(LATEST_EDITION);
    let node = Node::new_worker(directory.as_ref(), &own, WorkerOptions::waiting(wait), None, None)?;
    node.start()?;
    Ok(node)
}

impl Node {
    /// Creates a worker without starting it. It touches the directory only in [`Node::start`], which blocks.
    #[doc(hidden)]
    pub fn new_worker(
        directory: &Path,
        config: &Config,
        options: WorkerOptions,
        runtime: Option<Runtime>,
        log: Option<LogSink>,
    ) -> Result<Node> {
        let worker = Worker::new(Settings::new(directory, config, options)?);
        let node = Node::new_with(&*worker.completed(config)?, runtime, Adopt::default(), log)?;
        node.shared().companion.get_or_init(|| Arc::new(worker));
        Ok(node)
    }

    /// Makes a worker that has started as a command an ordinary one.
    #[doc(hidden)]
    pub fn end_command(&self) {
        self.shared().companion.get().inspect(|worker| worker.end_command(self.shared()));
    }
}

/// A flag that is set once.
#[derive(Default)]
struct Latch {
    is_set: Mutex<bool>,
    changed: Condvar,
}

impl Latch {
    fn set(&self) {
        *self.is_set.lock() = true;
        self.changed.notify_all();
    }

    fn is_set(&self) -> bool {
        *self.is_set.lock()
    }

    /// Returns whether it is set.
    fn wait(&self, timeout: Duration) -> bool {
        self.changed.wait_for(&mut self.is_set.lock(), clock::instant().checked_add(timeout), |&is_set| is_set)
    }

    /// Returns false on timeout, and `E_CANCELED` once the flag is set.
    fn poll(&self, timeout: Duration, mut condition: impl FnMut() -> Result<bool>) -> Result<bool> {
        let began = clock::instant();
        while !condition()? {
            if clock::instant() - began >= timeout {
                return Ok(false);
            }
            if self.wait(POLL) {
                return Err(Error::new(Code::Canceled, "the worker was stopped"));
            }
        }
        Ok(true)
    }

    /// Waits until the next multiple of `period`, or until the node's view is no longer this version. Returns whether
    /// the flag is set.
    fn wait_for_view(&self, node: &Arc<Shared>, version: u64, period: Duration) -> bool {
        let now = clock::mono();
        let timeout = now.next_multiple(period).since(now);
        match InternalHandle::new(node).wait_for(Wait::For(timeout), |view| view.version != version || self.is_set()) {
            Ok(_) | Err(Error { code: Code::Timeout | Code::Refused, .. }) => self.is_set(),
            // The node is not running.
            Err(_) => self.wait(timeout),
        }
    }
}

fn log_error(node: &Arc<Shared>, text: String) {
    node.log(level::ERROR, "bruit::worker", || text);
}

/// The configuration of another node in a worker's process.
fn sibling_config(worker: &Shared, name: &str, data_dir: &Path, seeds: &[String]) -> Result<WipedConfig> {
    let mut config = worker.full_config();
    (config.seeds, config.meta) = (seeds.to_vec(), Vec::new());
    // These belong to one node.
    let own = [("advertise", ""), ("http", ""), ("open", ""), ("websocket", ""), ("dispatch", "thread")];
    for (key, value) in [("name", name), ("data_dir", &directory::text(data_dir)?)].into_iter().chain(own) {
        config.set(key, value)?;
    }
    Ok(config)
}

/// Starts such a node. Its warnings go to the worker's log.
fn start_sibling(worker: &Arc<Shared>, config: &Config) -> Result<Node> {
    let (worker, name) = (Arc::downgrade(worker), config.name.clone());
    let sink = LogSink::new(level::WARNING, move |level, _, text| {
        worker.upgrade().inspect(|worker| worker.log(level, "bruit::worker", || format!("{name}: {text}")));
    });
    let node = Node::new_with(config, None, Adopt::default(), Some(sink))?;
    node.start()?;
    Ok(node)
}

/// Leaves and stops such a node. Only a failure to store its data is an error.
fn end_sibling(node: &Node) -> Result<()> {
    /// Neither is derived.
    const LEAVE: Duration = Duration::from_millis(500);
    const STOP: Duration = Duration::from_secs(10);
    let _ = node.leave(Wait::For(LEAVE));
    node.stop(Wait::For(STOP))
}
