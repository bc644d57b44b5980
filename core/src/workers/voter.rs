//! The machine's voter: a durable node that runs inside whichever worker holds its file lock.
//!
//! A web server replaces any number of its workers at once, so workers that voted themselves would lose their majority
//! at a reload. A durable voter is its directory, not its process. When its worker exits or crashes, another one
//! restarts it, and neither the voters nor the stores change.
//!
//! A restarted voter restarts the timers of all leases. If it kept moving, it would never begin to grant locks in a new directory,
//! nor free those of a worker that crashed with it. So after either event, one worker keeps it for a whole lease. The
//! file `due` has the time of such an event, and `clean` shows that the last worker has stopped the voter.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant as Clock, SystemTime};

use super::addresses::{AddressBook, AddressEntry};
use super::{Latch, POLL, conversion, directory, end_sibling, log_error, sibling_config, start_sibling};
use crate::node::handle::InternalHandle;
use crate::node::services::Companion;
use crate::node::{Node, Shared};
use crate::types::{NodeState, Wait};
use bruit_os::file_lock::FileLock;
use bruit_os::lock::Mutex;
use bruit_os::{clock, spawn};
use bruit_proto::config::{Config, WipedConfig};
use bruit_proto::error::{Error, Result};
use bruit_proto::view::MemberState;

/// The voter's name if there is only one machine.
pub(super) const NAME: &str = "voter";

/// A sole voter elects itself five to ten heartbeats after its start. No peer can time out, so they can be short.
pub(super) const HEARTBEAT: &str = "25ms";

/// A blocking wait for a file lock cannot be canceled, so workers poll it: often for a while after the voter has left,
/// and otherwise at this interval, which bounds the delay after a crash. Neither is derived.
const IDLE_POLL: Duration = Duration::from_millis(250);
const EAGER: Duration = Duration::from_secs(2);

/// How long a process that is about to end lets the others go first, and the pause after a failed start. Not derived.
const DEFERENCE: Duration = Duration::from_millis(50);
const RETRY: Duration = Duration::from_secs(1);

/// The longest that a worker delays its exit: gunicorn kills it after 30 s.
const TENURE_MAX: Duration = Duration::from_secs(25);

/// How long a node waits for the other members, and then for the announcement of a voter on demand. Not derived.
const ON_DEMAND: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(super) struct VoterOptions {
    pub name: String,
    bind: String,
    /// Its host is a plain node, which has no voters in its configuration.
    is_on_demand: bool,
    /// The host is a command.
    pub is_reluctant: bool,
}

/// One process's offer to run the voter.
pub(super) struct VoterHost {
    directory: PathBuf,
    addresses: AddressBook,
    options: VoterOptions,
    running: Mutex<Option<Running>>,
    closed: Latch,
    ended: Latch,
}

struct Running {
    node: Node,
    since: Clock,
    entry: AddressEntry,
    lock: FileLock,
}

impl VoterOptions {
    pub fn new(name: &str, bind: &str) -> VoterOptions {
        VoterOptions { name: name.into(), bind: bind.into(), is_on_demand: false, is_reluctant: false }
    }
}

impl VoterHost {
    /// Starts the voter if no other process runs it.
    pub fn start(
        worker: &Arc<Shared>,
        directory: PathBuf,
        addresses: AddressBook,
        options: VoterOptions,
    ) -> Result<Arc<VoterHost>> {
        directory::create(&directory)?;
        let (running, closed, ended) = Default::default();
        let host = Arc::new(VoterHost { directory, addresses, options, running, closed, ended });
        host.try_start(worker)?;
        let (own, node) = (host.clone(), worker.clone());
        let thread = spawn::spawn("bruit-voter", move || {
            own.run(&node);
            own.stop(&node);
        });
        thread.map_err(|e| Error::io("cannot start a thread", &e)).inspect_err(|_| host.stop(worker))?;
        Ok(host)
    }

    /// The voter's listed address, if it runs in this process.
    pub fn address(&self) -> Option<String> {
        Some(self.running.lock().as_ref()?.node.shared().first_address()?.to_string())
    }

    /// Blocks until the voter has run here for a lease, if that has been due for as long, and while others need it.
    pub fn outlast_lease(&self, worker: &Shared, is_needed: impl Fn() -> bool) {
        let Some(since) = self.running.lock().as_ref().map(|running| running.since) else { return };
        let Ok(due) = self.directory.join("due").metadata().and_then(|due| due.modified()) else { return };
        if SystemTime::now().duration_since(due).unwrap_or_else(|ahead| ahead.duration()) > tenure(worker) {
            let _ = self.closed.poll(clock::until(since + tenure(worker)), || Ok(!is_needed()));
        }
    }

    /// Whether a node in this process uses locks. The voter does for an ordered log.
    pub fn serves_locks(&self, worker: &Arc<Shared>) -> bool {
        let voter = self.running.lock().as_ref().map(|running| running.node.shared().clone());
        voter.iter().chain([worker]).any(|node| node.peek(|live| live.engine.has_claimed()) == Some(true))
    }

    fn run(&self, worker: &Arc<Shared>) {
        let (mut last_seen, mut failure) = (clock::instant(), None);
        while self.address().is_none() {
            let view = InternalHandle::new(worker).members().ok();
            let voter = view.as_ref().and_then(|view| view.find(&self.options.name));
            let is_seen = voter.is_some_and(|voter| voter.state == MemberState::Alive);
            last_seen = if is_seen { clock::instant() } else { last_seen };
            let pause = if is_seen || last_seen.elapsed() > EAGER { IDLE_POLL } else { POLL };
            let is_ending = self.options.is_reluctant || worker.state() > NodeState::Running;
            if self.closed.wait_for_view(worker, view.map_or(0, |view| view.version), pause)
                || is_ending && !is_seen && self.closed.wait(DEFERENCE)
                || has_lost_directory(worker)
            {
                return;
            }
            if let Err(error) = self.try_start(worker) {
                if failure.replace(error.text.clone()).is_none_or(|before| before != error.text) {
                    let directory = self.directory.display();
                    log_error(worker, format!("cannot start the voter in {directory}: {}; retrying", error.text));
                }
                self.closed.wait(RETRY);
            }
        }
        self.closed.wait(Duration::MAX);
    }

    fn try_start(&self, worker: &Arc<Shared>) -> Result<()> {
        let Some(lock) = directory::try_take_over(&self.directory)? else { return Ok(()) };
        match self.directory.join("clean") {
            clean if clean.exists() => directory::remove(&clean)?,
            _ => directory::touch(&self.directory.join("due"))?,
        }
        let (VoterOptions { name, bind, is_on_demand, .. }, known) = (&self.options, self.addresses.addresses()?);
        let seeds = [worker.config.lock().own_seeds(), known.clone()].concat();
        let mut config = sibling_config(worker, name, &self.directory.join("data"), &seeds)?;
        // Parked collections would be lost with each move.
        let mut own = vec![("bind", &**bind), ("park_bytes", "0")];
        if *is_on_demand {
            own.extend([("quorum", NAME), ("quorum_heartbeat", HEARTBEAT)]);
        } else if !config.is_set("stores") {
            // Only a conversion may give stores to a directory that has slots.
            own.push(("stores", if self.directory.parent().is_some_and(conversion::is_done) { "voters" } else { "" }));
        }
        own.into_iter().try_for_each(|(key, value)| config.set(key, value))?;
        let node = self.succeed(worker, &config).map_or_else(|| start_sibling(worker, &config), Ok)?;
        let publish = || {
            let address = node.shared().first_address().ok_or_else(|| node.shared().state_error())?.to_string();
            let entry = self.addresses.enter(&address)?;
            let all = self.addresses.addresses()?;
            let new = Vec::from_iter(all.iter().filter(|&it| *it != address && !known.contains(it)).map(|it| &**it));
            if new.is_empty() { Ok(entry) } else { node.join(&new, Wait::Now).map(|_| entry) }
        };
        let entry = publish().inspect_err(|_| _ = end_sibling(&node))?;
        *self.running.lock() = Some(Running { node, since: clock::instant(), entry, lock });
        Ok(())
    }

    /// Starts the voter on the port of one that was killed. At another address, the members would first have to find
    /// that one dead, which takes a second. Returns `None` if there is none, or if the port has been taken.
    fn succeed(&self, worker: &Arc<Shared>, config: &Config) -> Option<Node> {
        let (host, view) = (config.bind.strip_suffix(":0")?, InternalHandle::new(worker).members().ok()?);
        let killed = view.live().find(|member| member.name.as_str() == self.options.name)?;
        let mut own = WipedConfig::default();
        (*own).clone_from(config);
        own.set("bind", &format!("{host}:{}", killed.address.port())).ok()?;
        start_sibling(worker, &own).ok()
    }

    fn stop(&self, worker: &Arc<Shared>) {
        let running = self.running.lock().take();
        if let Some(Running { node, since, entry, lock }) = running {
            drop(entry);
            let mut stopped = end_sibling(&node);
            if !has_lost_directory(worker) {
                stopped = stopped.and_then(|()| directory::touch(&self.directory.join("clean")));
                if since.elapsed() >= tenure(worker) {
                    stopped = stopped.and_then(|()| directory::remove(&self.directory.join("due")));
                }
            }
            if let Err(error) = stopped {
                worker.warn(format!("stopping the voter in {}: {}", self.directory.display(), error.text));
            }
            drop(lock);
        }
        self.ended.set();
    }
}

impl Companion for VoterHost {
    /// Begins to pass the voter on.
    fn close(&self) {
        self.closed.set();
    }

    fn join(&self, deadline: Option<Clock>) -> bool {
        self.ended.wait(deadline.map_or(Duration::MAX, clock::until))
    }
}

fn has_lost_directory(worker: &Shared) -> bool {
    worker.companion.get().is_some_and(|companion| companion.has_lost_directory())
}

/// A lease with its margin, and a second for the election.
fn tenure(worker: &Shared) -> Duration {
    TENURE_MAX.min(worker.config.lock().quorum_lease * 9 / 8 + Duration::from_secs(1))
}

impl Node {
    /// Offers to run a voter for the nodes that find each other in `directory`, if this one is unnamed and on the
    /// loopback interface, and the cluster has no other voters. It blocks until the voter has joined.
    #[doc(hidden)]
    pub fn offer_voter(&self, directory: &Path) -> Result<()> {
        let (node, own) = (self.shared(), directory.join("bruit-voter"));
        let (config, ip) = (node.config.lock().clone(), self.address()?.ip());
        if node.companion.get().is_none() {
            let is_anonymous = [&config.name, &config.quorum, &config.identity].iter().all(|it| it.is_empty());
            // Until it has joined, the node cannot know of other voters.
            if !is_anonymous || !ip.is_loopback() || self.settled(Wait::For(ON_DEMAND)).is_err() {
                return Ok(());
            }
            let voters = self.voters()?;
            if !voters.is_empty() && (voters.iter().any(|voter| voter.as_str() != NAME) || !own.exists()) {
                return Ok(());
            }
            let options = VoterOptions::new(NAME, &std::net::SocketAddr::new(ip, 0).to_string());
            let options = VoterOptions { is_on_demand: true, ..options };
            let host = VoterHost::start(node, own, AddressBook::new(directory), options)?;
            // Another thread may have made an offer too, or stopped the node.
            if node.companion.set(host.clone()).is_err() || node.state() != NodeState::Running {
                host.close();
            }
        }
        Latch::default().poll(ON_DEMAND, || Ok(!self.voters()?.is_empty())).map(drop)
    }
}
