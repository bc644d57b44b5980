//! The handle that an application holds, and what it shares with the threads that work for it.
//!
//! ```text
//! NEW ──start──▶ RUNNING ──leave──▶ LEAVING ──▶ LEFT
//!  │                └──────────┬────────┴─────────┘
//!  └──────────stop────────────▶ STOPPED          a panic under the engine's lock: FAILED, until stop
//! ```
//! One lock guards the engine. Only the engine runs under it: no system call, no callback and no encryption. The thread
//! that made a call carries out the results after the lock (`turn`). Three things are passed on *under* the lock,
//! because their order matters: events go to the inbox, packets for streams to the queues of their links, and
//! completions to the threads that wait for them. Waking a thread comes later.
//!
//! | file | |
//! |---|---|
//! | `mod` | the handle's calls, and what a node is made of |
//! | `lifecycle` | start and stop |
//! | `open` | what a start opens: sockets, the envelope, and this run's identity |
//! | `runtime` | what several nodes share: threads and outboxes |
//! | `carried` | packets that the application carries |
//! | `dial` | who connects to a peer, and connections that other threads have accepted |
//! | `join` | joining, leaving, and looking up the names of seeds |
//! | `settle` | whether the first view is complete; why this node was refused; forgetting a member |
//! | `metadata_watch` | changes of metadata, over all members |
//! | `gossip_watch` | rounds of gossip and exchanges, for programs that observe them |
//! | `admit` | the application decides who may join through this node |
//! | `foreign` | log lines about packets under a foreign key |
//! | `configure`, `keys` | options and keys of a running node |
//! | `throughput` | bytes and messages a second, and their log line |
//! | `metrics`, `http` | metrics as text, and whether the node is healthy; a server for both, and for a status page |
//! | `trace` | each frame as a log line, at level TRACE |
//! | `turn` | the engine gets input under its lock, and what it concluded is carried out |
//! | `messages` | sending messages, broadcasts and requests |
//! | `candidates` | random members |
//! | `pause` | the node starts nothing by itself for a while |
//! | `ping_and_sync` | asking one member for a sign of life, or for what this node has missed |
//! | `deadlock` | callbacks that would wait for each other |
//! | `deliver` | events and messages on their way to handlers and queues |
//! | `history` | listeners that first get the broadcasts that are still kept |
//! | `validate` | the application accepts or rejects broadcasts |
//! | `collection` | the handle of a map, set, counter or text that members share |
//! | `replicas` | the locks, threads and waits around the sessions of collections and logs |
//! | `data_dir` | the node's exclusive ownership of its directory |
//! | `remember` | addresses of members in a file, for the next start |
//! | `event_log` | the handle of an event log, and its readers |
//! | `agreed`, `election` | locks and keys that a majority decides about; handlers of their changes, and who leads |
//! | `voters` | who decides about these, and how that changes |
//! | `query` | one question to many, and its answers; `query/reach`: how far a broadcast came |
//! | `futures` | requests for tasks of any executor |
//! | `stream` | byte streams: opening them, and who gets those that members open |
//! | `queue`, `queues` | queues that an application reads at its own pace; which of them a topic concerns |
//! | `tools` | answers command-line tools |
//! | `wait_for` | waiting until the view fulfils a condition |
//! | `weak` | a handle that does not keep the node running |
//! | `testing` | tests of applications break the network between nodes |
//! | `websocket` | links through HTTP: the port for WebSockets, and seeds that are URLs |
//! | `traits` | the node as `app` and `io` see it |
//!
//! Order of locks: first `control`, then `live`, then the locks of the inbox, the queues and the outgoing packets.
//! Callbacks run without any of these locks.

mod admit;
mod agreed;
mod candidates;
mod carried;
mod collection;
mod configure;
mod data_dir;
mod deadlock;
mod deliver;
mod dial;
mod election;
mod event_log;
mod foreign;
mod futures;
mod gossip_watch;
mod history;
#[cfg(feature = "http")]
mod http;
mod identity;
mod join;
mod keys;
mod lifecycle;
mod messages;
mod metadata_watch;
mod metrics;
mod open;
mod pause;
mod ping_and_sync;
mod query;
mod queue;
mod queue_registry;
mod remember;
mod replicas;
mod runtime;
mod settle;
mod stream;
pub mod testing;
mod throughput;
pub mod tools;
mod trace;
mod traits;
mod turn;
mod validate;
mod voters;
mod wait_for;
mod watch_handler;
mod weak;
#[cfg_attr(not(feature = "websocket"), path = "no_websocket.rs")]
mod websocket;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::os::fd::{BorrowedFd, RawFd};
use std::sync::atomic::{AtomicI32, AtomicU64, AtomicUsize, Ordering::*};
use std::sync::{Arc, OnceLock};
use std::time::Instant as Clock;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};

use crate::delivery::callbacks::{Callbacks, LogSink};
use crate::delivery::freed::Freed;
use crate::delivery::inbox::{Bounds, Inbox, Woke};
use crate::delivery::logging::LogRing;
use crate::delivery::notifier::FORK_CHECK_INTERVAL;
use crate::delivery::oneshot;
use crate::delivery::stream::Pipe;
use crate::delivery::task::block_on;
use crate::net::driven::IoState;
use crate::net::sockets::Sockets;
use crate::stats::{Stats, Tally};
use crate::types::{Adopt, NodeState, Wait};
use admit::Joiners;
use agreed::Agreements;
pub use agreed::{AgreedEntry, AgreedKeys, AgreedWatch, AgreedWrite, Claimed, Work};
use bruit_os::fork::{self, Born, forked};
use bruit_os::lock::{Condvar, Mutex};
use bruit_os::{clock, descriptors};
use bruit_proto::config::{self, Config};
use bruit_proto::engine::{Counters, Engine};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;
use bruit_proto::key_memory::KeyVec;
use bruit_proto::message::StreamId;
use bruit_proto::time::{Duration, Instant};
use bruit_proto::view::{Event, View};
use bruit_proto::wire::envelope::PAIR_MORE;
pub use collection::{Change, Collection, DataEntry, EntryView, SharedText, Watch};
use data_dir::DataDir;
use dial::Dials;
pub use dial::check_connection;
pub use election::{AgreedChange, Leader};
pub use event_log::{ActivityReader, EventLog, LogEvent, LogNews, LogReader, Place};
use foreign::ForeignPackets;
pub use futures::PendingRequest;
pub use gossip_watch::GossipWatch;
use gossip_watch::GossipWatches;
use history::LateListeners;
pub use identity::{certify, identity};
use join::Sources;
pub use keys::{KeyId, KeyReport, KeyScope, MemberKeys};
use lifecycle::automatic_name;
use messages::Asker;
pub use messages::{Each, Parcel, Sent, To};
use metadata_watch::MetaWatches;
pub use metadata_watch::{MetaChange, MetaWatch};
pub use query::Query;
use query::{Gatherer, QueryNews};
use queue::Queue;
pub use queue::{EventQueue, Heard, MessageQueue, MixedQueue, Reader};
use queue_registry::Queues;
use remember::Remembered;
pub use replicas::Position;
use replicas::Replicas;
pub use runtime::Runtime;
use runtime::{Inner, Threads};
use throughput::Throughput;
use turn::Wake;
pub use weak::WeakNode;
use websocket::HttpLinks;
#[cfg(feature = "testing")]
pub use {identity::fuzz as fuzz_identity, join::lists::fuzz as fuzz_seeds, keys::fuzz as fuzz_keys};

/// The time that "no limit" means for the engine, which needs a number.
const EVER: Duration = Duration::from_secs(24 * 60 * 60);

/// A member of a cluster, and the entry point of the API.
///
/// Handles are cheap to clone, and dropping the last one calls [`Node::release`]. In handlers, capture a [`WeakNode`]:
/// a `Node` there forms a reference cycle that keeps the node running.
#[derive(Clone)]
pub struct Node(Arc<Handle>);

/// Shared by all handles of a node. The threads hold only the [`Shared`], so a node ends when its last handle is
/// dropped.
struct Handle(Option<Arc<Shared>>);

impl Drop for Handle {
    fn drop(&mut self) {
        let shared = self.0.take();
        if shared.as_ref().is_some_and(|shared| shared.is_elsewhere()) {
            // A forked child leaks the node, because it must not touch anything that other threads may have locked.
            std::mem::forget(shared);
        } else if let Some(shared) = shared {
            shared.release();
        }
    }
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Node").field(&self.name()).field(&self.state()).finish()
    }
}

impl Node {
    /// Creates a node and validates its configuration, without opening sockets or starting threads. If `runtime` is
    /// `None`, the node gets its own.
    pub fn new(config: &Config, runtime: Option<Runtime>) -> Result<Node> {
        Node::new_with(config, runtime, Adopt::default(), None)
    }

    pub fn new_with(config: &Config, runtime: Option<Runtime>, adopt: Adopt, log: Option<LogSink>) -> Result<Node> {
        let mut config = config.clone();
        if config.bind == Config::default().bind
            && let Some(at) = open::bound_at(adopt)
        {
            config.bind = at.to_string();
        }
        config.validate()?;
        fork::install();
        // Now, because the Python package starts a thread before the node starts.
        descriptors::reserve();
        let runtime = runtime.map_or_else(|| Arc::new(Inner::new(false)), |r| r.inner());
        if runtime.is_elsewhere() {
            return Err(forked());
        }
        Ok(Node(Arc::new(Handle(Some(Arc::new(Shared::new(config, runtime, adopt, log)?))))))
    }

    /// Opens the sockets, starts the threads and begins joining the seeds, which it retries indefinitely.
    ///
    /// After an error the node is still NEW. Returns `E_STATE` for a stopped node, which cannot restart, and `E_BUSY`
    /// if another process is using the `data_dir`.
    pub fn start(&self) -> Result<()> {
        #[cfg(feature = "http")]
        let has_opened = self.shared().open_http()?;
        let started = self.shared().start();
        #[cfg(feature = "http")]
        self.shared().serve_http(has_opened, started.is_ok());
        started
    }

    /// Joins a cluster through `contacts`, in the syntax of [`Config::add_seed`]. `exec:COMMAND` requires the option
    /// `join_commands`.
    ///
    /// Returns the number of contacts that responded, as soon as the node has applied the member table of one, so
    /// [`Node::members`] lists its cluster. If `wait` expires between the response and the table, gossip completes the
    /// list, which [`Node::settled`] waits for. With `Wait::Now` it returns `Ok(0)` immediately, and a JOINED event
    /// follows.
    ///
    /// # Errors
    ///
    /// - `E_TIMEOUT`: no contact responded in time. The node keeps retrying its seeds, and joins through names that
    ///   resolve later.
    /// - `E_REFUSED`: a member rejected this node.
    /// - `E_ADDRESS`: none of the names resolves.
    pub fn join(&self, contacts: &[&str], wait: Wait) -> Result<usize> {
        block_on(self.join_task(contacts, wait))
    }

    #[doc(hidden)]
    pub async fn join_task(&self, contacts: &[&str], wait: Wait) -> Result<usize> {
        self.shared().join(contacts, wait).await
    }

    /// Leaves the cluster gracefully, so that peers list this node as LEFT.
    ///
    /// The node first delivers the messages and broadcasts that it has accepted, and lets handlers finish their
    /// requests. For each open collection and log, it waits until a remaining replica has this node's writes, joining
    /// first if necessary, and logs a warning if there is no such replica. With `Wait::Now`, a LEAVE_DONE event reports
    /// completion.
    ///
    /// After `E_TIMEOUT` the node has still left, but messages or writes may be lost, or peers may declare it dead.
    pub fn leave(&self, wait: Wait) -> Result<()> {
        self.shared().leave(wait)
    }

    /// Stops the node immediately, without notifying the cluster. You can call it more than once.
    ///
    /// After `Ok`, no callback is running, all callbacks are dropped and the threads have exited. `Wait::Now` only
    /// initiates the shutdown and is safe in any context; it returns `E_TIMEOUT` if the shutdown is still in progress.
    ///
    /// With `data_dir`, it flushes collections and logs and unlocks the directory. `E_IO`, returned once, means that
    /// the node has stopped but the file named in the message lacks the latest changes.
    pub fn stop(&self, wait: Wait) -> Result<()> {
        #[cfg(feature = "http")]
        let deadline = wait.deadline();
        self.shared().stop(wait)?;
        #[cfg(feature = "http")]
        if !self.shared().http.join(deadline) {
            return Err(Error::new(Code::Timeout, "the node is still stopping; call stop again to wait for it"));
        }
        self.shared().data_dir.take_report()
    }

    /// Equivalent to `stop(Wait::Forever)`. Returns `E_DEADLOCK` in one of this node's callbacks.
    pub fn free(&self) -> Result<()> {
        self.stop(Wait::Forever)
    }

    /// Initiates shutdown without blocking. No further callback starts. Safe in any context.
    pub fn release(&self) {
        if !self.shared().is_elsewhere() {
            self.shared().release();
        }
    }

    pub fn state(&self) -> NodeState {
        self.shared().state()
    }

    pub fn name(&self) -> NodeName {
        self.shared().name()
    }

    /// Returns the advertised address, which can change unless it is configured. Returns `E_STATE` before
    /// [`Node::start`].
    pub fn address(&self) -> Result<SocketAddr> {
        let shared = self.shared();
        shared.check()?;
        let first = shared.started.get().map(|s| s.address).ok_or_else(|| shared.why_not())?;
        // The engine knows later changes of the address, but no zones of link-local addresses.
        let now = shared.peek(|live| live.engine.address()).unwrap_or(first);
        Ok(if (now.ip(), now.port()) == (first.ip(), first.port()) { first } else { now })
    }

    /// Updates this node's metadata; `None` deletes a key. Peers get a single UPDATE event for all the changes.
    pub fn set_meta(&self, changes: &[(&str, Option<&[u8]>)]) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        shared.call(|live, out, now| live.engine.set_meta(now, changes, out))?
    }

    /// Registers a handler for the event kinds in `mask`, such as `EventKind::Join | EventKind::Dead` or
    /// `EventKind::Join.bit()`. Returns an ID for [`Node::unsubscribe`].
    ///
    /// The handler gets future events, not those already queued. Every handler gets OVERFLOW events, whatever was
    /// dropped. `f` is dropped exactly once: after its last call returns, or immediately if registration fails.
    pub fn on_event(&self, mask: u32, f: Box<dyn FnMut(&Event) + Send>) -> Result<u64> {
        self.shared().on_event(mask, f)
    }

    /// Removes a handler, which may be the calling one. It waits for a call in progress on another thread, so the
    /// handler never runs afterwards. Requests that only this handler could answer fail with `E_NO_HANDLER`.
    pub fn unsubscribe(&self, subscription: u64) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        if shared.callbacks.remove(subscription) {
            shared.update_validation();
            shared.give_back_unheard();
            Ok(())
        } else {
            Err(Error::new(Code::NotFound, format!("no subscription {subscription}")))
        }
    }

    /// Returns a file descriptor that is readable while items are queued (manual dispatch only). Never read or close
    /// it.
    pub fn event_fd(&self) -> Result<RawFd> {
        let shared = self.shared();
        shared.check_manual()?;
        shared.inbox.fd().map_err(|e| Error::io("cannot create an event descriptor", &e))
    }

    /// Like [`Node::event_fd`], but borrows the descriptor from the node, for APIs that take an `AsFd`.
    pub fn as_event_fd(&self) -> Result<BorrowedFd<'_>> {
        let shared = self.shared();
        shared.check_manual()?;
        shared.inbox.as_fd().map_err(|e| Error::io("cannot create an event descriptor", &e))
    }

    /// Runs callbacks on this thread (manual dispatch only), and returns the number of items handled: at most `max`, or
    /// with `max <= 0` all that were queued at the start. Returns `E_BUSY` while another thread is dispatching.
    pub fn dispatch(&self, max: i32) -> Result<usize> {
        self.shared().dispatch(max)
    }

    /// Waits for an item to be queued (manual dispatch only). Returns false if `wait` expires, [`Node::wakeup`] is
    /// called, or a signal handler runs on this thread.
    pub fn wait(&self, wait: Wait) -> Result<bool> {
        let shared = self.shared();
        shared.check_manual()?;
        shared.check_outside()?;
        let deadline = wait.deadline();
        match shared.wait(deadline)? {
            Woke::Items => Ok(true),
            Woke::Wakeup | Woke::Timeout => Ok(false),
            // The signal handler may have forked.
            Woke::Signal => shared.check().map(|()| false),
            Woke::Closed => Err(shared.why_not()),
        }
    }

    /// Interrupts the current or next [`Node::wait`], and makes the descriptor readable until the next
    /// [`Node::dispatch`]. Async-signal-safe.
    pub fn wakeup(&self) -> Result<()> {
        let shared = self.shared();
        shared.check_manual()?;
        shared.wake_reader();
        Ok(())
    }

    /// Takes the next event from the inbox instead of running handlers (manual dispatch only).
    pub fn next_event(&self) -> Result<Option<Event>> {
        let shared = self.shared();
        shared.check_manual()?;
        shared.inbox.noticed();
        if let Ok(pass) = shared.callbacks.enter() {
            shared.judge_joiners(&pass);
            if shared.drain_log(&pass) {
                shared.poke_reader();
            }
        }
        Ok(shared.inbox.pop())
    }

    /// Creates a separate event queue for one reader, in either dispatch mode.
    pub fn queue(&self, mask: u32, capacity: usize) -> Result<EventQueue> {
        self.shared().queue(mask, capacity)
    }

    /// Returns a snapshot of the member table. While nothing changes, this only clones an `Arc`. A stopped node returns
    /// its last view.
    pub fn members(&self) -> Result<Arc<View>> {
        Node::members_of(self.shared())
    }

    fn members_of(shared: &Arc<Shared>) -> Result<Arc<View>> {
        shared.check()?;
        let now = clock::now();
        match shared.peek(|live| live.engine.view(now)) {
            Some(view) => Ok(view),
            None if shared.state() == NodeState::Failed => Err(shared.why_not()),
            None => shared.last.lock().view.clone().ok_or_else(|| shared.why_not()),
        }
    }

    /// Returns the version of the current view, or 0 before the node starts.
    pub fn view(&self) -> u64 {
        self.shared().version.load(Acquire)
    }

    pub fn stats(&self) -> Result<Stats> {
        self.shared().stats()
    }

    /// Returns a counter by name, or `E_NOT_FOUND`.
    pub fn stat(&self, name: &str) -> Result<u64> {
        let stats = self.stats()?;
        stats.get(name).ok_or_else(|| Error::new(Code::NotFound, format!("no counter {name:?}")))
    }

    #[cfg(test)]
    pub(crate) fn threads(&self) -> Option<Arc<Threads>> {
        self.shared().control.lock().threads.clone()
    }

    fn shared(&self) -> &Arc<Shared> {
        self.0.0.as_ref().expect("taken in drop only")
    }
}

/// The state of a node, shared by its handles and the threads.
pub(crate) struct Shared {
    /// It has fingerprints in the place of the cluster's keys.
    config: Mutex<Arc<Config>>,
    /// The keys with which the node starts.
    keys: Mutex<KeyVec<[u8; 32]>>,
    is_manual: bool,
    datagram_max: usize,
    adopt: Adopt,
    first_name: NodeName,
    /// The id of the process that created the node.
    maker: u32,
    started: OnceLock<Started>,
    runtime: Arc<Inner>,
    born: Born,
    state: AtomicI32,
    control: Mutex<Control>,
    changed: Condvar,
    live: Mutex<Option<Live>>,
    version: AtomicU64,
    io: IoState,
    inbox: Inbox,
    /// The number of threads that wait for the inbox.
    readers: AtomicUsize,
    queues: Mutex<Queues>,
    late_listeners: LateListeners,
    data_dir: DataDir,
    replicas: Replicas,
    meta_watches: MetaWatches,
    gossip_watches: GossipWatches,
    #[cfg(feature = "http")]
    http: crate::admin::http::Server,
    callbacks: Callbacks,
    joiners: Joiners,
    foreign: ForeignPackets,
    remembered: Remembered,
    tools: tools::Tools,
    /// Seeds whose names are being resolved. A slow name is not looked up a second time in parallel.
    asked: Mutex<BTreeSet<String>>,
    dials: Dials,
    http_links: HttpLinks,
    sources: Sources,
    log: LogRing,
    last: Mutex<Last>,
    pub tally: Tally,
    throughput: Mutex<Throughput>,
    freed: Freed,
}

/// Set once, by the successful start.
struct Started {
    name: NodeName,
    address: SocketAddr,
}

/// The state under the engine's lock. It does not exist before the start, after a stop, and in FAILED.
pub(crate) struct Live {
    pub engine: Box<Engine>,
    sockets: Arc<Sockets>,
    joins: BTreeMap<u64, oneshot::Sender<Answered>>,
    leavers: Vec<Sender<bool>>,
    /// Threads that wait for the first complete view. Each has a number while it waits.
    settlers: BTreeMap<u64, oneshot::Sender<Result<()>>>,
    askers: BTreeMap<u64, Asker>,
    gatherers: BTreeMap<u64, Gatherer>,
    /// Threads that wait for space in the queue to a member.
    writers: BTreeMap<String, Vec<oneshot::Sender<()>>>,
    /// The callback that waits for space at another member.
    blocked: Option<deadlock::Blocked>,
    /// Byte streams that may still receive data or news.
    streams: BTreeMap<StreamId, Arc<Pipe>>,
    agreements: Agreements,
    /// The deadline to which the driver has set its timer.
    armed: Option<Instant>,
}

struct Answered {
    count: usize,
    refused: Option<String>,
}

/// What remains of an engine that has ended.
#[derive(Default)]
struct Last {
    view: Option<Arc<View>>,
    counters: Option<Box<Counters>>,
}

struct Control {
    phase: Phase,
    threads: Option<Arc<Threads>>,
    /// The driver was told to release the node.
    removed: bool,
    /// The driver has released the node.
    driver_done: bool,
    /// The runtime's threads, if they end with this node.
    ending: Option<Arc<Threads>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    New,
    /// Sockets are being opened, outside the lock. A stop during that time is carried out at the end of the start.
    Starting {
        stop: bool,
    },
    Live,
    Stopping,
    Stopped,
}

impl Shared {
    fn new(mut config: Config, runtime: Arc<Inner>, adopt: Adopt, log: Option<LogSink>) -> Result<Shared> {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        let first_name = if config.name.is_empty() { automatic_name()? } else { NodeName::new(&config.name)? };
        let bounds = Bounds {
            capacity: config.inbox_capacity,
            members: config.inbox_capacity.max(4 * config.max_members),
            bytes: config.inbox_bytes,
        };
        Ok(Shared {
            is_manual: config.dispatch == config::Dispatch::Manual,
            datagram_max: config.max_datagram - if config.identity.is_empty() { 0 } else { PAIR_MORE },
            adopt,
            first_name,
            maker: std::process::id(),
            started: OnceLock::new(),
            runtime,
            born: Born::default(),
            state: AtomicI32::new(NodeState::New as i32),
            control: Mutex::new(Control {
                phase: Phase::New,
                threads: None,
                removed: false,
                driver_done: false,
                ending: None,
            }),
            changed: Condvar::new(),
            live: Mutex::new(None),
            version: AtomicU64::new(0),
            io: IoState::default(),
            inbox: Inbox::new(bounds, false),
            readers: AtomicUsize::new(0),
            queues: Mutex::default(),
            late_listeners: LateListeners::default(),
            data_dir: DataDir::default(),
            replicas: Replicas::default(),
            meta_watches: MetaWatches::default(),
            gossip_watches: GossipWatches::default(),
            #[cfg(feature = "http")]
            http: crate::admin::http::Server::default(),
            log: LogRing::new(log.as_ref().map(|sink| sink.max_level)),
            callbacks: Callbacks::new(NEXT.fetch_add(1, Relaxed), log),
            joiners: Joiners::default(),
            foreign: ForeignPackets::default(),
            remembered: Remembered::default(),
            tools: tools::Tools::default(),
            asked: Mutex::new(BTreeSet::new()),
            dials: Dials::default(),
            http_links: HttpLinks::default(),
            sources: Sources::default(),
            last: Mutex::new(Last::default()),
            tally: Tally::default(),
            throughput: Mutex::default(),
            freed: Freed::new(config.inbox_bytes / 64),
            keys: Mutex::new(config.take_keys()),
            config: Mutex::new(Arc::new(config)),
        })
    }

    // --- checks at the beginning of each call ---

    fn is_elsewhere(&self) -> bool {
        self.born.elsewhere() || self.runtime.is_elsewhere()
    }

    /// Called before any lock is taken.
    fn check(&self) -> Result<()> {
        if self.is_elsewhere() { Err(forked()) } else { Ok(()) }
    }

    fn check_manual(&self) -> Result<()> {
        self.check()?;
        if self.is_manual {
            Ok(())
        } else {
            Err(Error::new(Code::State, "the node dispatches on its own thread; set dispatch = manual for this"))
        }
    }

    fn check_outside(&self) -> Result<()> {
        if self.callbacks.inside() {
            Err(Error::new(
                Code::Deadlock,
                "called in a callback of the same node, which would deadlock; call it from another thread",
            ))
        } else {
            Ok(())
        }
    }

    fn state(&self) -> NodeState {
        match self.state.load(Acquire) {
            1 => NodeState::Running,
            2 => NodeState::Leaving,
            3 => NodeState::Left,
            4 => NodeState::Stopped,
            5 => NodeState::Failed,
            _ => NodeState::New,
        }
    }

    /// STOPPED is final: a stop may happen while the results of a turn are being carried out.
    fn set_state(&self, new: NodeState) {
        let stays = |old| (old != NodeState::Stopped as i32).then_some(new as i32);
        let _ = self.state.fetch_update(AcqRel, Acquire, stays);
        self.replicas.on_state_change();
        #[cfg(feature = "http")]
        if new == NodeState::Stopped {
            self.http.end();
        }
    }

    fn name(&self) -> NodeName {
        self.started.get().map_or(&self.first_name, |s| &s.name).clone()
    }

    /// The error of a call that needs a running engine.
    fn why_not(&self) -> Error {
        match self.state() {
            NodeState::Failed => Error::new(Code::Failed, "the node has failed; stop it and make a new one"),
            NodeState::New => Error::new(Code::State, "the node is not started"),
            NodeState::Stopped => Error::new(Code::State, "the node is stopped"),
            state => Error::new(Code::State, format!("not possible while the node is {state:?}")),
        }
    }

    fn stats(self: &Arc<Self>) -> Result<Stats> {
        self.check()?;
        self.measure();
        let engine = self.peek(|live| live.engine.counters());
        let engine = engine.unwrap_or_else(|| self.last.lock().counters.as_deref().cloned().unwrap_or_default());
        let queues = self.queues.lock();
        let mut runtime = self.tally.read();
        self.replicas.count(self, &mut runtime);
        for inbox in queues.iter().map(|queue| &queue.inbox).chain([&self.inbox]) {
            let (dropped, coalesced) = inbox.losses();
            runtime.events_dropped += dropped;
            runtime.events_coalesced += coalesced;
        }
        drop(queues);
        runtime.log_dropped = self.log.dropped();
        runtime.inbox_waiting = self.inbox.len() as u64;
        #[cfg(feature = "http")]
        {
            (runtime.http_requests, runtime.http_refused) = self.http.counts();
        }
        Ok(Stats { engine, runtime })
    }
}

/// Waits for a message. `Disconnected`: the node has ended, or a signal handler has forked and this is the child
/// process, in which no thread will send.
fn receive<T>(from: &Receiver<T>, deadline: Option<Clock>) -> std::result::Result<T, RecvTimeoutError> {
    // A thread that has run the event loop while it waited has its message already.
    if let Ok(received) = from.try_recv() {
        return Ok(received);
    }
    let process = fork::generation();
    loop {
        let look = Clock::now() + FORK_CHECK_INTERVAL;
        match from.recv_deadline(deadline.map_or(look, |at| at.min(look))) {
            Err(RecvTimeoutError::Timeout) if fork::generation() != process => {
                return Err(RecvTimeoutError::Disconnected);
            }
            Err(RecvTimeoutError::Timeout) if deadline.is_none_or(|at| at > look) => {}
            received => return received,
        }
    }
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod waits;
