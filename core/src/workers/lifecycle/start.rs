//! A worker's start: it takes a slot or a name, meets the running workers, and catches up.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::super::addresses::Listed;
use super::super::catalog::{Catalog, DIGEST_KEY, Scope};
use super::super::recovery::{Recovery, Suspects};
use super::super::saved_caches::{self, SavedCaches};
use super::super::settings::TAG;
use super::super::slots::{self, Slots};
use super::super::voter::VoterHost;
use super::super::{conversion, directory};
use super::{COMMAND_KEY, Command, Inner, PLACEHOLDER_KEY, STEP, Worker, other_workers};
use crate::delivery::task::block_on;
use crate::node::Shared;
use crate::node::handle::InternalHandle;
use crate::types::{NodeState, Wait};
use bruit_os::clock;
use bruit_proto::config::host_port;
use bruit_proto::error::{Code, Error, Result};

/// How long workers in another container have to answer. Those in the same one may be suspended, and get longer.
const CONTAINERS: Duration = Duration::from_secs(5);

/// How often a start contacts the running workers again. Not derived.
const CONTACT_RETRY: Duration = Duration::from_secs(1);

const SHARE_NETWORK: &str = "share one network namespace (`network_mode: service:…` in Compose, or one pod), or put the \
                             containers on one network and set bind = 0.0.0.0:0 in all";

impl Inner {
    pub(super) fn start(
        self: &Arc<Self>,
        worker: &Worker,
        node: &Arc<Shared>,
        start: &dyn Fn() -> Result<()>,
    ) -> Result<()> {
        let _turn = self.turn.lock();
        if node.check().is_err() || node.state() != NodeState::New {
            return start();
        }
        *self.vacated.lock() = Some(Arc::default());
        let started = self.prepare(worker, node).and_then(|saved| {
            start()?;
            let suspects = self.settle(node, saved)?;
            self.begin_upkeep(node, suspects)
        });
        if started.is_err() {
            let is_started = node.state() != NodeState::New;
            if is_started {
                // The cause of the failure may still be in the log's queue.
                node.await_warnings(None);
                node.release();
            }
            self.vacate(is_started);
        }
        started
    }

    /// Runs before the node starts.
    fn prepare(self: &Arc<Self>, worker: &Worker, node: &Arc<Shared>) -> Result<Option<SavedCaches>> {
        let (settings, root) = (&self.settings, &self.settings.directory);
        let mut config = node.full_config();
        directory::open(node, root)?;
        self.enter_gate(node)?;
        directory::create(&root.join("addresses"))?;
        self.check_namespaces(&config.bind)?;
        let key = settings.needs_key.then(|| directory::shared_key(node, root)).transpose()?;
        if key.is_some() && config.keys == [PLACEHOLDER_KEY] {
            config.keys.clear();
        }
        let slots = Slots::of(root);
        let saved = SavedCaches::read(node, root, slots.last_departure()?);
        let is_client = conversion::is_done(root) || config.behaviour().converts_workers && conversion::is_new(root);
        // With voters elsewhere, the cluster must first turn out to have stores.
        if is_client && settings.voter.is_some() {
            conversion::mark(root)?;
        }
        let (slot, (number, name_lock)) = match is_client {
            true => (None, slots::take_name(root).map(|(number, lock)| (number, Some(lock)))?),
            false => slots.take().map(|slot| (slot.number, slot)).map(|(number, slot)| (Some(slot), (number, None)))?,
        };
        for foreign in slots.foreign()? {
            let remedy = "`chown -R` the directory to this user, so that its data is not left out";
            node.warn(format!("{} belongs to another user, and is skipped; {remedy}", foreign.display()));
        }
        {
            let held = &mut *self.held.lock();
            (held.number, held.key, held.slot, held.name_lock) = (Some(number), key, slot.map(Arc::new), name_lock);
            held.data_dir = Arc::downgrade(&node.services.data_dir.share()?);
        }
        node.replace_config(&*worker.completed(&config)?)?;
        if node.config.lock().keys.is_empty() {
            let danger = "every local user can read and change their data; pass keys";
            node.warn(format!("the workers in {} have no key, so {danger}", root.display()));
        }
        // An earlier lookup could find nothing, which counts as a seed that does not answer.
        let own = Arc::downgrade(self);
        InternalHandle::new(node).on_seeds(Some(Box::new(move || {
            let Some(own) = own.upgrade() else { return Ok(Vec::new()) };
            own.published.wait(STEP);
            own.addresses.addresses().map_err(|error| error.text)
        })))?;
        if let Some(mut options) = settings.voter.clone() {
            options.is_reluctant = settings.options.is_command;
            let voter = VoterHost::start(node, root.join("voter"), self.addresses.clone(), options)?;
            self.held.lock().voter = Some(voter);
        }
        Ok(saved)
    }

    /// Runs after the node has started. Returns what its recovery has yet to check.
    fn settle(&self, node: &Arc<Shared>, saved: Option<SavedCaches>) -> Result<Suspects> {
        let (settings, handle, slot) = (&self.settings, InternalHandle::new(node), self.slot());
        let address = node.first_address().ok_or_else(|| node.state_error())?;
        let entry = self.addresses.enter(&address.to_string())?;
        self.held.lock().entry = Some(entry);
        self.published.set();
        self.check_families(node, address)?;
        self.await_contact(node)?;
        if settings.options.is_command {
            handle.set_meta(&[(COMMAND_KEY, Some(b"1"))])?;
        }
        if slot.is_none() && settings.voter.is_none() {
            self.await_stores(node)?;
        }
        let scope = if slot.is_some() { Scope::Everything } else { Scope::Caches };
        let catalog = Arc::new(Catalog::open(node, &settings.directory, scope)?);
        self.held.lock().catalog = Some(catalog.clone());
        // The first replica has the newest slot, and requests are waiting for it.
        if let Some(slot) = &slot
            && (!settings.is_alone || !slot.is_only_one_in_use()?)
        {
            self.catch_up(node, &catalog)?;
        }
        if other_workers(node)?.is_empty() {
            self.set_command(node, |command| (command == Command::Standby).then_some(Command::Alone));
        }
        let saved = saved.filter(|_| self.proves_last(node));
        saved_caches::discard(&settings.directory)?;
        if let Some(Err(error)) = saved.map(|saved| saved.restore(&catalog.caches())) {
            node.warn(format!("the caches have not been restored completely: {}", error.text));
        }
        let mut suspects = Suspects::default();
        if let Some(slot) = &slot {
            if slot.is_only_one_in_use()? {
                let recovery = Recovery { settings, node, slot, catalog: &catalog, closed: &self.closed };
                slot.rivals()?.iter().try_for_each(|&number| recovery.copy(&[number]))?;
                suspects.unchecked = slot.vacant()?;
            }
            if settings.is_alone { slot.record_name(&node.name()) } else { slot.forget_former_names(&handle) }?;
            slot.mark_in_use()?;
        }
        self.gate.exit();
        if slot.is_none() {
            self.await_view(node)?;
        }
        Ok(suspects)
    }

    /// Each container has a loopback interface of its own.
    fn check_namespaces(&self, bind: &str) -> Result<()> {
        let host = host_port(bind).map_or("", |(host, _)| host);
        let is_loopback = host == "localhost" || host.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback());
        let is_apart =
            |it: &Listed| it.is_remote && (is_loopback || it.socket().is_some_and(|at| at.ip().is_loopback()));
        let Some(other) = self.addresses.list()?.into_iter().find(is_apart) else { return Ok(()) };
        let (directory, address) = (self.settings.directory.display(), other.address);
        let text = format!(
            "the workers in {directory} run in another container or network namespace, at {address}, and this one \
             binds {bind}; a loopback address does not reach across: {SHARE_NETWORK}"
        );
        Err(Error::new(Code::Address, text))
    }

    fn check_families(&self, node: &Arc<Shared>, own: SocketAddr) -> Result<()> {
        let others = self.listed_others(node)?;
        match others.iter().filter_map(Listed::socket).find(|other| other.is_ipv4() != own.is_ipv4()) {
            Some(other) => {
                let text =
                    format!("worker: {own} and {other}, in the same directory, mix IPv4 and IPv6; use one `bind`");
                Err(Error::new(Code::Invalid, text))
            }
            None => Ok(()),
        }
    }

    /// Does not serve apart from the running workers: two sets of cache owners would return stale values.
    fn await_contact(&self, node: &Arc<Shared>) -> Result<()> {
        let (handle, slot, began) = (InternalHandle::new(node), self.slot(), clock::instant());
        let has_contact = || {
            if let Some(refusal) = handle.refusal()? {
                return Err(Error::new(Code::Refused, refusal));
            }
            let view = handle.members()?;
            let has_peer = view.with(TAG).any(|member| !member.is_local && member.has(DIGEST_KEY));
            if let Some(slot) = &slot {
                return Ok(has_peer || slot.is_only_one_in_use()?);
            }
            let others = self.listed_others(node)?;
            let is_met = |listed: &Listed| view.live().any(|member| Some(member.address) == listed.socket());
            Ok(others.is_empty() || others.iter().any(is_met))
        };
        let mut has_warned = false;
        while !self.closed.poll(CONTACT_RETRY.min(self.settings.options.patience), has_contact)? {
            let (name, directory, waited) = (node.name(), self.settings.directory.display(), began.elapsed());
            let silence = format!("{name} gets no answer from the workers that run in {directory}");
            let others = self.listed_others(node)?;
            if let Some(other) = others.first().filter(|_| waited >= CONTAINERS && others.iter().all(|it| it.is_remote))
            {
                let place = format!("They are in another container or network namespace, at {}", other.address);
                return Err(Error::new(
                    Code::Address,
                    format!("{silence}. {place}: {SHARE_NETWORK}, with the same keys"),
                ));
            }
            let text = format!(
                "{silence}; continue or kill them if they are suspended, or else give all the same keys and one network \
                 namespace"
            );
            if waited >= self.settings.options.patience {
                return Err(Error::new(Code::Timeout, text));
            }
            if waited >= STEP && !std::mem::replace(&mut has_warned, true) {
                node.warn(text);
            }
            self.rejoin(node)?;
        }
        Ok(())
    }

    /// A client that has no stores would keep its data only in memory.
    fn await_stores(&self, node: &Arc<Shared>) -> Result<()> {
        // The other workers need not wait for the seeds.
        self.gate.exit();
        block_on(InternalHandle::new(node).joined_task(Wait::For(self.settings.options.patience)))?;
        if !self.closed.poll(STEP, || Ok(node.peek(|live| live.engine.expects_stores()) == Some(true)))? {
            let remedy = "give its voters a data_dir and run `bruit stores set`, or set edition = 1 for these workers";
            return Err(Error::new(Code::State, format!("worker: the seeds' cluster has no stores; {remedy}")));
        }
        self.enter_gate(node)?;
        conversion::mark(&self.settings.directory)
    }

    fn await_view(&self, node: &Arc<Shared>) -> Result<()> {
        match block_on(InternalHandle::new(node).first_view_task(Wait::For(STEP))) {
            Err(Error { code: Code::Timeout, text, .. }) => node.warn(format!("it has not joined yet: {text}")),
            settled => settled?,
        }
        Ok(())
    }

    fn catch_up(&self, node: &Arc<Shared>, catalog: &Catalog) -> Result<()> {
        self.await_view(node)?;
        if !self.closed.poll(STEP, || Ok(catalog.has_caught_up()))? {
            node.warn(format!("it has not caught up after {} s, so its first reads may be stale", STEP.as_secs()));
        }
        Ok(())
    }
}
