//! The steps around a worker's start and leave.
//!
//! A machine's workers start and leave one at a time, inside the *gate*. A new worker stays there until it has caught
//! up, and an old one until it has handed over and freed its slot. So however a reload interleaves them, a new worker
//! either copies the data from a running one, or takes the slot and the caches of the last one to leave.

mod leave;
mod start;
mod upkeep;

use std::sync::Arc;
use std::time::{Duration, Instant as Clock};

use super::addresses::{AddressBook, AddressEntry, Listed};
use super::catalog::Catalog;
use super::conversion::WILLING_KEY;
use super::directory::{self, Gate, Key};
use super::settings::{Settings, TAG};
use super::slots::Slot;
use super::voter::{self, VoterHost};
use super::{Latch, POLL};
use crate::files::data_dir::Ownership;
use crate::node::Shared;
use crate::node::handle::InternalHandle;
use crate::node::services::{Companion, Opening};
use crate::types::Wait;
use bruit_os::clock;
use bruit_os::file_lock::FileLock;
use bruit_os::lock::Mutex;
use bruit_proto::config::{Config, WipedConfig};
use bruit_proto::error::Result;
use bruit_proto::view::Member;

/// The waits for the gate, and for each step inside it. Together they stay below gunicorn's timeouts of 30 s.
const GATE: Duration = Duration::from_secs(15);
const STEP: Duration = Duration::from_secs(3);

/// Makes the configuration valid until the start has read the directory's key.
const PLACEHOLDER_KEY: [u8; 32] = [1; 32];

/// The metadata key of commands.
const COMMAND_KEY: &str = "worker.command";

#[derive(Clone)]
pub(super) struct Worker(Arc<Inner>);

struct Inner {
    settings: Settings,
    addresses: AddressBook,
    gate: Gate,
    /// Held during a start, and during each of the two halves of a leave.
    turn: Mutex<()>,
    held: Mutex<Held>,
    command: Mutex<Command>,
    /// The node has begun to leave or to stop, so its upkeep ends.
    retired: Latch,
    closed: Latch,
    /// The node's address is listed.
    published: Latch,
    /// Exists from a start until all is released.
    vacated: Mutex<Option<Arc<Latch>>>,
}

/// What a worker has in the directory.
#[derive(Default)]
struct Held {
    number: Option<u32>,
    key: Option<Key>,
    slot: Option<Arc<Slot>>,
    name_lock: Option<FileLock>,
    data_dir: std::sync::Weak<Ownership>,
    entry: Option<AddressEntry>,
    voter: Option<Arc<VoterHost>>,
    catalog: Option<Arc<Catalog>>,
    /// Another worker has opened all that this one has.
    has_heir: bool,
    /// `entry` was found deleted.
    is_lost: bool,
}

/// A command is a cache standby. Only one that starts alone holds the entries, so that those of later commands and of
/// its own children stay with it. It hands them over when a worker appears that is no command.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Command {
    No,
    Standby,
    Alone,
}

impl Worker {
    pub fn new(settings: Settings) -> Worker {
        Worker(Arc::new(Inner {
            addresses: AddressBook::new(&settings.directory.join("addresses")),
            gate: Gate { path: settings.directory.join("gate"), lock: Mutex::default() },
            command: Mutex::new(if settings.options.is_command { Command::Standby } else { Command::No }),
            settings,
            turn: Mutex::default(),
            held: Mutex::default(),
            retired: Latch::default(),
            closed: Latch::default(),
            published: Latch::default(),
            vacated: Mutex::default(),
        }))
    }

    pub fn completed(&self, config: &Config) -> Result<WipedConfig> {
        let mut own = WipedConfig::default();
        (*own).clone_from(config);
        self.complete(&mut own).map(|()| own)
    }
}

impl Companion for Worker {
    fn complete(&self, config: &mut Config) -> Result<()> {
        let Inner { settings, held, command, .. } = &*self.0;
        settings.apply(config)?;
        if settings.options.is_command {
            config.set("cache_standby", self.0.standby(*command.lock()))?;
        }
        let held = held.lock();
        config.set("name", &held.number.map(|number| settings.member_name(number)).unwrap_or_default())?;
        if let Some(slot) = &held.slot {
            config.set("data_dir", &directory::text(&slot.data_dir())?)?;
            config.set_meta(WILLING_KEY, config.behaviour().converts_workers.then_some(b"1"))?;
        } else if held.number.is_some() && settings.voter.is_some() && !config.is_set("stores") {
            config.set("stores", "voters")?;
        }
        if settings.needs_key && config.keys.is_empty() {
            config.add_key(held.key.as_deref().unwrap_or(&PLACEHOLDER_KEY))?;
        }
        Ok(())
    }

    fn start(&self, node: &Arc<Shared>, start: &dyn Fn() -> Result<()>) -> Result<()> {
        self.0.start(self, node, start)
    }

    fn leave(&self, node: &Arc<Shared>, wait: Wait, leave: &dyn Fn() -> Result<()>) -> Result<()> {
        self.0.leave(node, wait, leave)
    }

    fn before_opening(&self, opening: &Opening<'_>) -> Option<Config> {
        self.0.catalog()?.make_way(opening)
    }

    fn after_opening(&self, opening: &Opening<'_>, is_open: bool) {
        self.0.catalog().filter(|_| !self.has_lost_directory()).inspect(|catalog| catalog.record(opening, is_open));
    }

    fn end_command(&self, node: &Arc<Shared>) {
        if self.0.set_command(node, |command| (command != Command::No).then_some(Command::No)) {
            // It fails only if the node has ended.
            let _ = InternalHandle::new(node).set_meta(&[(COMMAND_KEY, None)]);
        }
    }

    fn has_lost_directory(&self) -> bool {
        self.0.has_lost_directory()
    }

    fn close(&self) {
        self.0.closed.set();
        self.0.retired.set();
        self.0.published.set();
        self.0.voter().inspect(|voter| voter.close());
    }

    fn join(&self, deadline: Option<Clock>) -> bool {
        let vacated = self.0.vacated.lock().clone();
        vacated.is_none_or(|vacated| vacated.wait(deadline.map_or(Duration::MAX, clock::until)))
    }
}

impl Inner {
    fn slot(&self) -> Option<Arc<Slot>> {
        self.held.lock().slot.clone()
    }

    fn catalog(&self) -> Option<Arc<Catalog>> {
        self.held.lock().catalog.clone()
    }

    fn voter(&self) -> Option<Arc<VoterHost>> {
        self.held.lock().voter.clone()
    }

    fn has_lost_directory(&self) -> bool {
        let held = &mut *self.held.lock();
        held.is_lost |= held.entry.as_ref().is_some_and(AddressEntry::is_gone);
        held.is_lost
    }

    /// The value of `cache_standby`.
    fn standby(&self, command: Command) -> &'static str {
        if command == Command::Standby || self.settings.is_standby { "true" } else { "false" }
    }

    /// Returns whether the role has changed.
    fn set_command(&self, node: &Arc<Shared>, change: impl FnOnce(Command) -> Option<Command>) -> bool {
        let mut command = self.command.lock();
        let Some(new) = change(*command) else { return false };
        *command = new;
        // It fails only if the node has ended.
        let _ = node.set_option("cache_standby", self.standby(new));
        true
    }

    fn enter_gate(&self, node: &Arc<Shared>) -> Result<()> {
        if !self.closed.poll(GATE, || self.gate.try_enter())? {
            let (gate, seconds) = (self.gate.path.display(), GATE.as_secs());
            node.warn(format!("other workers have held {gate} for {seconds} s; continuing without it"));
        }
        Ok(())
    }

    /// The running nodes of other processes, or of other workers in this one.
    fn listed_others(&self, node: &Arc<Shared>) -> Result<Vec<Listed>> {
        let voter = self.voter().and_then(|voter| voter.address());
        let own = [node.first_address().map(|address| address.to_string()), voter];
        let is_own = |listed: &Listed| !listed.is_remote && own.iter().flatten().any(|own| *own == listed.address);
        Ok(self.addresses.list()?.into_iter().filter(|listed| !is_own(listed)).collect())
    }

    /// Whether nobody else can serve the caches, now or later, without passing the gate. The voter may run in a worker
    /// that has left, and is about to stop.
    fn is_last(&self, node: &Arc<Shared>) -> bool {
        let (Ok(view), Ok(others)) = (InternalHandle::new(node).members(), self.listed_others(node)) else {
            return false;
        };
        let voter = view.find(voter::NAME);
        let is_voter = |address| voter.is_some_and(|voter| Some(voter.address) == address);
        self.settings.is_alone
            && view.live().all(|member| member.is_local || member.name.as_str() == voter::NAME)
            && others.iter().all(|listed| is_voter(listed.socket()))
    }

    /// Like [`Inner::is_last`], but outwaits a move of the voter, during which the list and the view disagree.
    fn proves_last(&self, node: &Arc<Shared>) -> bool {
        self.settings.is_alone && self.closed.poll(STEP, || Ok(self.is_last(node))).unwrap_or(false)
    }

    /// Lets the node contact the running ones, after a time in which all of them may have been replaced.
    fn rejoin(&self, node: &Arc<Shared>) -> Result<()> {
        let addresses = self.addresses.addresses()?;
        if addresses.is_empty() {
            return Ok(());
        }
        InternalHandle::new(node).join(&Vec::from_iter(addresses.iter().map(String::as_str)), Wait::Now).map(drop)
    }

    /// Frees all that this process has in the directory. The node has stopped, or has not started.
    fn vacate(&self, is_started: bool) {
        let (entry, voter, data_dir) = {
            let held = &mut *self.held.lock();
            (held.entry.take(), held.voter.clone(), held.data_dir.clone())
        };
        drop(entry);
        voter.inspect(|voter| voter.close()).inspect(|voter| _ = voter.join(None));
        // The slot stays taken for as long as the node may be using its `data_dir`.
        while is_started && data_dir.strong_count() > 0 {
            std::thread::sleep(POLL);
        }
        let mut held = self.held.lock();
        let released = (held.catalog.take(), held.voter.take(), held.slot.take(), held.name_lock.take());
        drop(held);
        drop(released);
        self.gate.exit();
        self.vacated.lock().take().inspect(|vacated| vacated.set());
    }
}

fn other_workers(node: &Arc<Shared>) -> Result<Vec<Arc<Member>>> {
    Ok(InternalHandle::new(node).members()?.with(TAG).filter(|member| !member.is_local).cloned().collect())
}
