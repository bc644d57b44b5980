//! The optional services of a node, as the node sees them.
//!
//! The node calls them only through these traits, and only `assembly` names their implementations. A program that
//! creates only minimal members therefore does not link them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant as Clock};

use super::simulated::{Simulation, not_simulated};
use super::{Live, Shared};
use crate::discovery::seeds::{DnsDiscovery, literal};
use crate::net::dialer::UrlTransport;
use crate::stats::RuntimeCounters;
use crate::types::Wait;
use bruit_proto::config::{Config, Readiness, Seed, redact};
use bruit_proto::crdt::replica::Kind;
use bruit_proto::engine::{Engine, unsupported};
use bruit_proto::error::Result;
use bruit_proto::id::NodeName;
use bruit_proto::log::access::Access;
use bruit_proto::outbox::{Outbox, ToolNews};
use bruit_proto::time::Now;
use bruit_proto::wire::agreement::Entry;

/// The options that a minimal member rejects.
const FULL_OPTIONS: [&str; 5] = ["data_dir", "open", "quorum", "websocket", "http"];

pub(crate) struct Optional {
    /// `None` on a minimal member.
    pub data: Option<&'static dyn DataService>,
    pub admin: Box<dyn Admin>,
    pub websockets: Option<Box<dyn UrlTransport<Shared>>>,
    pub dns: Option<Box<dyn DnsDiscovery<Shared>>>,
    /// `None` on a real node.
    pub simulation: Option<Simulation>,
}

/// Collections, logs, caches and consensus.
pub(crate) trait DataService: Sync {
    /// Adds the services to a new engine.
    fn attach(&self, engine: &mut Engine, now: Now);

    /// Loads the Raft store from the locked `data_dir`. Returns the text of a WARNING if it cannot be trusted.
    fn load_voter(&self, node: &Shared, data_dir: &str, name: &NodeName, engine: &mut Engine)
    -> Result<Option<String>>;

    /// Loads what a store keeps in `data_dir`. Returns the text of a WARNING.
    fn load_store(&self, node: &Shared, has_directory: bool, engine: &mut Engine) -> Option<String>;

    /// Opens what the option `open` names.
    fn on_started(&self, node: &Arc<Shared>) -> Result<()>;

    /// Runs under the engine's lock in each turn. Returns whether [`DataService::run`] must follow with
    /// [`Work::Input`].
    fn on_turn(&self, node: &Shared, live: &Live, out: &mut Outbox) -> bool;

    /// Runs without the engine's lock.
    fn run(&self, node: &Arc<Shared>, work: Work);

    /// Waits until the logs have stored their queued appends, and returns whether they have.
    fn await_appends(&self, node: &Arc<Shared>, deadline: Clock) -> bool;

    /// Sends the unsent writes before a leave. Returns false if the timeout passes first.
    fn drain(&self, node: &Arc<Shared>, timeout: Duration) -> bool;

    /// Saves the node's writes, because it ends without a leave.
    fn flush(&self, node: &Arc<Shared>, flush: Flush<'_>);

    /// Passes the voter's last flush to its thread. It has the release of this node's locks.
    fn end_voter(&self, node: &Shared, engine: &mut Engine);

    fn count(&self, node: &Arc<Shared>, counters: &mut RuntimeCounters);

    /// Removes a member from all replica sets. Returns whether it was in one.
    fn forget(&self, node: &Arc<Shared>, name: &NodeName) -> bool;
}

pub(crate) enum Work {
    /// A turn has produced input for collections.
    Input,
    /// The driver does the work that other threads have left to it.
    Deferred,
    /// The voter has something to store.
    VoterStore,
    /// Save the keys of a Raft generation that has lost a merge.
    SetAside(u32, Vec<Entry>),
    BeginHandOvers,
    EndHandOvers,
    /// End all watches and waits. The last flushes run in the background.
    Stop,
}

/// How a node ends without a leave.
pub(crate) enum Flush<'a> {
    Free,
    Stop {
        deadline: Option<Clock>,
    },
    /// `exit` was called in a signal handler, and the program's exit handlers have not run yet.
    BeforeExitHandlers,
    /// The same, later. Each collection and log is stored by a task of its own, which this function starts.
    Separately(&'a dyn Fn(Box<dyn FnOnce() + Send>)),
    /// The process exits. Logs may catch up for `catch_up`. `on_unlocked` is called before the wait for other members.
    Exit {
        catch_up: Duration,
        on_unlocked: &'a dyn Fn(),
    },
}

/// The HTTP server and the command server. They are clients of the public API, so they are a layer above the node.
pub(crate) trait Admin: Send + Sync {
    /// Runs `start`. The HTTP port is bound first, so that a busy port fails the start, and is served afterwards.
    fn start(&self, _: &Arc<Shared>, start: &dyn Fn() -> Result<()>) -> Result<()> {
        start()
    }

    /// Handles the input from tools that a turn has produced. Runs without the engine's lock.
    fn on_tool_input(&self, node: &Arc<Shared>, input: Vec<ToolNews>);

    /// Runs on the network thread after the node's timer has fired, without the engine's lock.
    fn on_tick(&self, _: &Arc<Shared>) {}

    /// Refuses new requests and cancels those in progress. Never blocks.
    fn close(&self) {}

    /// Waits for the threads that serve tools. Returns false if the deadline passes first.
    fn join_tools(&self, _: Option<Clock>) -> bool {
        true
    }

    /// Like [`Admin::join_tools`], for the HTTP server.
    fn join_http(&self, _: Option<Clock>) -> bool {
        true
    }

    /// Returns the address that the HTTP server has bound.
    fn http_address(&self) -> Option<SocketAddr> {
        None
    }

    fn count(&self, _: &mut RuntimeCounters) {}
}

/// What a node has in a directory that it shares with other processes: all of a worker's steps, or only a voter.
pub(crate) trait Companion: Send + Sync {
    /// Adds its own options to a configuration from the application.
    fn complete(&self, _: &mut Config) -> Result<()> {
        Ok(())
    }

    fn start(&self, _: &Arc<Shared>, start: &dyn Fn() -> Result<()>) -> Result<()> {
        start()
    }

    fn leave(&self, _: &Arc<Shared>, _: Wait, leave: &dyn Fn() -> Result<()>) -> Result<()> {
        leave()
    }

    /// Returns the options to use instead of the application's.
    fn before_opening(&self, _: &Opening<'_>) -> Option<Config> {
        None
    }

    fn after_opening(&self, _: &Opening<'_>, _is_open: bool) {}

    fn end_command(&self, _: &Arc<Shared>) {}

    /// Whether its directory has been deleted. Another one at that path is not its own.
    fn has_lost_directory(&self) -> bool {
        false
    }

    /// The node has begun to stop. Never blocks.
    fn close(&self);

    /// Waits until it has released everything. Returns false if the deadline passes first.
    fn join(&self, deadline: Option<Clock>) -> bool;
}

/// A collection, log or cache that the application opens.
pub(crate) struct Opening<'a> {
    pub name: &'a str,
    pub what: What<'a>,
    pub options: Option<&'a Config>,
}

pub(crate) enum What<'a> {
    Collection(Kind),
    /// `None` for one in a custom store.
    Log(Option<&'a Access>),
    Cache,
}

impl Optional {
    /// Fails on a minimal member.
    pub fn require(&self, feature: &str) -> Result<()> {
        self.data.map(drop).ok_or_else(|| unsupported(feature))
    }

    /// Rejects the options and seeds that need a missing service.
    pub fn check(&self, config: &Config) -> Result<()> {
        let is_set = |key: &&&str| config.get(key).is_ok_and(|value| !value.is_empty());
        FULL_OPTIONS.iter().filter(is_set).try_for_each(|key| self.check_option(key))?;
        if config.readiness == Readiness::Quorum {
            self.require("the option readiness = quorum")?;
        }
        config.seeds.iter().try_for_each(|seed| self.check_seed(seed))
    }

    pub fn check_option(&self, key: &str) -> Result<()> {
        if FULL_OPTIONS.contains(&key) { self.require(&format!("the option {key}")) } else { Ok(()) }
    }

    pub fn check_seed(&self, seed: &str) -> Result<()> {
        if self.simulation.is_some() && literal(seed).is_none() {
            return Err(not_simulated(&format!("the lookup of {:?}", redact(seed))));
        }
        let kind = match Seed::parse(seed) {
            Ok(Seed::Service(_)) => "SRV",
            Ok(Seed::Link(_)) => "mDNS",
            Ok(Seed::WebSocket(_)) => "URL",
            _ => return Ok(()),
        };
        self.require(&format!("the {kind} seed {:?}", redact(seed)))
    }
}

impl Shared {
    pub(super) fn run(self: &Arc<Self>, work: Work) {
        if let Some(data) = self.optional.data {
            data.run(self, work);
        }
    }

    pub fn flush(self: &Arc<Self>, flush: Flush<'_>) {
        if let Some(data) = self.optional.data {
            data.flush(self, flush);
        }
    }
}
