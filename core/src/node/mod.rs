//! The core of a node: its lifecycle, its configuration, the engine's lock, and the turn that connects the engine to
//! everything else.
//!
//! [`Shared`] is what a node's handles and threads share. It owns the [`Services`], but not their state: each service
//! has its own fields and locks, and sees the node only as a [`Context`](crate::context::Context). The public methods
//! of [`Node`] are in `api`.
//!
//! One lock guards the engine. No system call, callback or encryption runs under it. Three things are passed on *under*
//! the lock, because their order matters: events and messages to their queues, stream packets to the queues of their
//! links, and results to the operations that are [`Pending`]. Sending and waking follow after the lock, on the same
//! thread.
//!
//! Lock order: `control`, `config`, `live`, then the locks of the queues, the inbox and the outgoing packets. Callbacks
//! run without any of them.
//!
//! | file | |
//! |---|---|
//! | `handle`, `runtime` | the handles of a node; the threads and outboxes that nodes share |
//! | `state` | the states, and the checks with which each call begins |
//! | `lifecycle`, `open` | start, stop and failure; the sockets, envelope and engine that a start creates |
//! | `leave`, `work` | the graceful leave; the application's work that delays a leave or a stop |
//! | `exit` | the flush when the program ends without a leave |
//! | `configure` | changes of the configuration at runtime |
//! | `turn` | one turn of the engine: input under the lock, then sending and waking |
//! | `output` | dispatches a turn's output to the router, the pending operations and the services |
//! | `io` | commands to the driver, and waits that may run its event loop |
//! | `deliver`, `dispatch` | wakes the readers of events and log lines; runs the application's handlers |
//! | `traits`, `services` | the node as the layers below see it; the optional services as the node sees them |
//! | `data_service` | connects collections, logs and the voter's store to the node |
//! | `simulated`, `guest` | a node inside the simulator; how the simulator drives it |
//! | `vitals` | how long handlers, replicas and the event loop have stood still |
//! | `replicas` | the locks, threads and waits around the sessions of collections and logs |

mod configure;
pub(crate) mod data_service;
mod deliver;
mod dispatch;
pub(crate) mod exit;
mod guest;
pub(crate) mod handle;
mod io;
mod leave;
mod lifecycle;
mod open;
mod output;
pub(crate) mod replicas;
pub(crate) mod runtime;
pub(crate) mod services;
pub(crate) mod simulated;
mod state;
mod traits;
pub(crate) mod turn;
mod vitals;
pub(crate) mod work;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicI32, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};

use self::lifecycle::{Control, automatic_name};
use self::replicas::Replicas;
use self::runtime::Inner;
use self::services::{Companion, Optional};
use crate::delivery::callbacks::LogSink;
use crate::delivery::router::Router;
use crate::discovery::remembered::Remembered;
use crate::discovery::seeds::Seeds;
use crate::files::data_dir::DataDir;
use crate::files::keyring::KeyringFile;
use crate::files::revocations::RevocationFile;
use crate::files::voter_store::VoterWriter;
use crate::net::bind::bound_at;
use crate::net::dialer::Dialer;
use crate::net::driven::IoState;
use crate::net::foreign::ForeignPackets;
use crate::net::sockets::Sockets;
use crate::net::throughput::Throughput;
use crate::pending::Pending;
use crate::stats::Tally;
use crate::types::{Adopt, NodeState};
use bruit_os::anchor::Anchor;
use bruit_os::descriptors;
use bruit_os::fork::{self, Born, forked};
use bruit_os::lock::{Condvar, Mutex};
use bruit_proto::config::Config;
use bruit_proto::engine::{Counters, Engine};
use bruit_proto::error::Result;
use bruit_proto::id::NodeName;
use bruit_proto::key_memory::KeyVec;
use bruit_proto::time::{Duration, Instant};
use bruit_proto::view::View;
use bruit_proto::wire::encryption::datagram_max;

pub use self::handle::Node;
pub use self::runtime::Runtime;

/// Stands for "no limit" where the engine needs a number.
pub(crate) const FOREVER: Duration = Duration::from_secs(24 * 60 * 60);

/// The state of a node, shared by its handles and its threads.
pub(crate) struct Shared {
    // --- configuration ---
    /// Has fingerprints in place of the cluster's keys.
    pub config: Mutex<Arc<Config>>,
    /// The configured keys.
    keys: Mutex<KeyVec<[u8; 32]>>,
    adopt: Adopt,
    datagram_max: usize,
    first_name: NodeName,

    // --- lifecycle ---
    /// The ID of the process that created the node.
    creator: u32,
    born: Born,
    started: OnceLock<Started>,
    /// The working directory (".") and the configured paths, as at the start.
    anchors: Mutex<Vec<(String, Anchor)>>,
    state: AtomicI32,
    control: Mutex<Control>,
    changed: Condvar,

    // --- the engine ---
    live: Mutex<Option<Live>>,
    /// The version of the current view.
    version: AtomicU64,
    last: Mutex<Last>,

    // --- I/O and delivery ---
    runtime: Arc<Inner>,
    io: IoState,
    pub delivery: Router,
    /// The number of threads that wait for the inbox.
    readers: AtomicUsize,
    pub tally: Tally,

    pub services: Services,
    pub optional: Optional,
    pub companion: OnceLock<Arc<dyn Companion>>,
    /// Why the node has failed.
    failure: OnceLock<String>,
}

/// The parts of a node that own their state and locks.
pub(crate) struct Services {
    pub data_dir: DataDir,
    pub replicas: Replicas,
    pub seeds: Seeds,
    pub dialer: Dialer,
    pub throughput: Throughput,
    pub revocations: RevocationFile,
    pub keyring: KeyringFile,
    pub vitals: vitals::Vitals,
    remembered: Remembered,
    voter: VoterWriter,
    foreign: ForeignPackets,
}

/// The state under the engine's lock. It exists from the start until the node stops or fails.
pub(crate) struct Live {
    pub engine: Box<Engine>,
    pub sockets: Arc<Sockets>,
    pub pending: Pending,
    /// The deadline to which the driver has set its timer.
    armed: Option<Instant>,
}

/// Set once, by the successful start.
struct Started {
    name: NodeName,
    address: SocketAddr,
}

/// The final view and counters of an engine that has ended.
#[derive(Default)]
struct Last {
    view: Option<Arc<View>>,
    counters: Option<Box<Counters>>,
}

impl Shared {
    /// Validates the configuration. Opens no socket and starts no thread.
    pub fn new(
        config: &Config,
        runtime: Option<Runtime>,
        adopt: Adopt,
        log: Option<LogSink>,
        optional: Optional,
    ) -> Result<Shared> {
        let mut config = config.clone();
        if adopt != Adopt::default()
            && config.bind == Config::default().bind
            && let Some(at) = bound_at(adopt)
        {
            config.bind = at.to_string();
        }
        config.follow_edition();
        config.validate()?;
        optional.check(&config)?;
        fork::install();
        // Now, because the Python package starts a thread before the node starts.
        descriptors::reserve();
        let runtime = runtime.map_or_else(|| Arc::new(Inner::new(false)), |r| r.inner());
        if runtime.is_forked() {
            return Err(forked());
        }
        Ok(Shared {
            adopt,
            datagram_max: datagram_max(&config),
            first_name: if config.name.is_empty() { automatic_name()? } else { NodeName::new(&config.name)? },
            creator: std::process::id(),
            born: Born::default(),
            started: OnceLock::new(),
            anchors: Mutex::default(),
            state: AtomicI32::new(NodeState::New as i32),
            control: Mutex::default(),
            changed: Condvar::new(),
            live: Mutex::new(None),
            version: AtomicU64::new(0),
            last: Mutex::default(),
            runtime,
            io: IoState::default(),
            delivery: Router::new(&config, log),
            readers: AtomicUsize::new(0),
            tally: Tally::default(),
            services: Services {
                data_dir: DataDir::default(),
                replicas: Replicas::default(),
                seeds: Seeds::default(),
                dialer: Dialer::default(),
                throughput: Throughput::default(),
                revocations: Default::default(),
                keyring: Default::default(),
                vitals: Default::default(),
                remembered: Remembered::default(),
                voter: VoterWriter::default(),
                foreign: ForeignPackets::default(),
            },
            optional,
            companion: OnceLock::new(),
            failure: OnceLock::new(),
            keys: Mutex::new(config.take_keys()),
            config: Mutex::new(Arc::new(config)),
        })
    }
}

#[cfg(test)]
mod tests;
