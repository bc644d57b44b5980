//! The node as a Python object. Each method converts its arguments, calls the library, and converts the result.

mod config_file;
mod plugins;

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bruit_core::config::Config;
use bruit_core::engine::{Question, Sending};
use bruit_core::error::{Code, Error, Result};
use bruit_core::message::{Body, ToAll};
use bruit_core::runtime::{self, Adopt, Each, KeyScope, LogSink, NodeState, Parcel, Sent, Stats, To, Wait, task};
use bruit_core::view::{Filter, Traffic};
use bruit_os::descriptors::{CDescriptor, RawDescriptor};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyString};

use self::plugins::PluginCalls;
use crate::agreed::{Agreed, Work};
use crate::bytes::payload;
use crate::collection::Collection;
use crate::dialing::{Dials, duplicate};
use crate::errors::{OrRaise, exception};
use crate::finding::Searches;
use crate::greenlet::Greenlet;
use crate::keys;
use crate::log::LogRing;
use crate::loop_waker::LoopWaker;
use crate::members::{Member, Members};
use crate::message::{self, Message};
use crate::owner::{Access, Owned, Owner};
use crate::packets::Packets;
use crate::pending::{Pending, on_thread};
use crate::query::Query;
use crate::queue::{Of, Queue};
use crate::stream::Stream;
use crate::subscription::Subscription;
use crate::wait::{SLICE, deadline, left, seconds, wait};
use crate::workers::{self, RawWorker};

/// Background threads that several nodes share. Pass it to each node as `runtime`. The threads exit with the last node.
#[pyclass(frozen, module = "bruit")]
pub struct Runtime(runtime::Runtime);

#[pymethods]
impl Runtime {
    #[new]
    fn new() -> PyResult<Runtime> {
        Ok(Runtime(runtime::Runtime::new().or_raise()?))
    }
}

/// See [`Node::about`].
type RawAbout = (
    u32,
    Option<f64>,
    Option<f64>,
    Option<f64>,
    (u64, u64),
    (u64, u64),
    (u64, u64),
    Vec<String>,
    bool,
    Option<String>,
    bool,
);

#[pyclass(frozen, module = "bruit._native")]
pub struct Node {
    /// `NodeBase.__del__` releases it, so dropping it does not block.
    node: Owned<runtime::Node>,
    /// The capacity of the handler queue, in events.
    handlers_capacity: usize,
    /// The name in log lines. A generated name is final only after the start.
    name: Arc<Mutex<String>>,
}

impl Node {
    pub fn of(node: runtime::Node, config: &Config, owner: &Arc<Owner>, name: Arc<Mutex<String>>) -> Node {
        // Sized like the core's inbox. Under load, membership events about one member are merged, so they all fit; but other
        // events count toward this queue too.
        let handlers_capacity = config.inbox_capacity.max(4 * config.max_members);
        Node { node: Owned::new(node, owner), handlers_capacity, name }
    }

    pub fn node(&self) -> PyResult<Access<'_, runtime::Node>> {
        self.node.get()
    }

    pub fn acting(&self) -> PyResult<Access<'_, runtime::Node>> {
        self.node.act()
    }

    /// Whether it is a simulated node that has completely stopped. Its world may never run another thread.
    fn is_over(&self) -> bool {
        let node = self.node.unchecked();
        let is_stopping = || matches!(node.stop(Wait::Now), Err(Error { code: Code::Timeout, .. }));
        self.owner().simulated.is_some() && node.state() == NodeState::Stopped && !is_stopping()
    }

    pub fn owner(&self) -> &Arc<Owner> {
        &self.node.owner
    }
}

#[pymethods]
impl Node {
    #[new]
    #[pyo3(signature = (options, seeds, keys, meta, runtime, sockets, log, log_level, worker = None))]
    #[allow(clippy::too_many_arguments)] // They come as one tuple from Python, see `_Made`.
    fn new(
        options: Vec<(String, String)>,
        seeds: Vec<String>,
        keys: Vec<Bound<'_, PyAny>>,
        meta: Vec<(String, Bound<'_, PyBytes>)>,
        runtime: Option<&Bound<'_, Runtime>>,
        sockets: (Option<RawDescriptor>, Option<RawDescriptor>),
        log: &LogRing,
        log_level: i32,
        worker: Option<RawWorker>,
    ) -> PyResult<Node> {
        let config = config(&options, &seeds, &keys, &meta)?;
        let name: Arc<Mutex<String>> = Arc::default();
        let (ring, named) = (log.ring(), name.clone());
        let sink = (log_level >= 0).then(|| {
            LogSink::new(log_level, move |level, target, text| {
                let node = named.lock().expect("no thread panics under this lock").clone();
                ring.push((level, target.to_owned(), text.to_owned(), node));
            })
        });
        let runtime = runtime.map(|r| r.get().0.clone());
        let node = match worker.map(workers::options) {
            // It gets its name at the start.
            Some((directory, options)) => runtime::Node::new_worker(&directory, &config, options, runtime, sink),
            None => runtime::Node::new_with(&config, runtime, Adopt { udp: sockets.0, tcp: sockets.1 }, sink)
                .inspect(|node| *name.lock().expect("no thread panics under this lock") = node.name().to_string()),
        }
        .or_raise()?;
        let owner = Owner::new(node.get("str_payloads").or_raise()? == "true", None);
        Ok(Node::of(node, &config, &owner, name))
    }

    /// Starts the node on a thread, because `bind` may be a host name that has to be resolved.
    fn start(&self, py: Python<'_>) -> PyResult<Pending> {
        let (node, owner, name) = (self.node()?.clone(), self.owner().clone(), self.name.clone());
        Pending::spawn(py, self.owner(), move || {
            node.start()?;
            owner.started_here();
            *name.lock().expect("no thread panics under this lock") = node.name().to_string();
            Ok(())
        })
    }

    fn end_command(&self, py: Python<'_>) -> PyResult<()> {
        let node = self.node()?;
        py.detach(|| node.end_command());
        Ok(())
    }

    /// Offers to run a voter in the directory of a `SameMachine`.
    fn offer_voter(&self, py: Python<'_>, directory: PathBuf) -> PyResult<Pending> {
        let node = self.node()?.clone();
        Pending::spawn(py, self.owner(), move || node.offer_voter(&directory))
    }

    /// Joins through these addresses. With a `timeout` of 0, the result is 0 immediately.
    fn join(&self, py: Python<'_>, addresses: Vec<String>, timeout: Option<f64>) -> PyResult<Pending> {
        let (node, wait) = (self.acting()?.clone(), wait(timeout)?);
        Ok(Pending::begin(py, self.owner(), async move {
            let addresses: Vec<&str> = addresses.iter().map(String::as_str).collect();
            node.join_task(&addresses, wait).await
        }))
    }

    /// Sets the queue for seed lookups, or removes it.
    #[pyo3(signature = (searches))]
    fn on_seeds(&self, py: Python<'_>, searches: Option<&Searches>) -> PyResult<()> {
        let (node, desk) = (self.node()?, searches.map(|searches| searches.0.clone()));
        py.detach(|| node.on_seeds(desk.map(|desk| Box::new(move || desk.ask(None)) as _))).or_raise()
    }

    /// Sets the queue for host name lookups. None uses the system resolver.
    #[pyo3(signature = (searches))]
    fn on_resolve(&self, py: Python<'_>, searches: Option<&Searches>) -> PyResult<()> {
        let (node, desk) = (self.node()?, searches.map(|searches| searches.0.clone()));
        py.detach(|| node.on_resolve(desk.map(|desk| Box::new(move |host: &str| desk.resolve(host)) as _))).or_raise()
    }

    /// Sets the queue for connection requests. With None, the node connects over TCP itself.
    #[pyo3(signature = (dials))]
    fn on_dial(&self, py: Python<'_>, dials: Option<&Dials>) -> PyResult<()> {
        let (node, desk) = (self.node()?, dials.map(|dials| dials.0.clone()));
        py.detach(|| node.on_dial(desk.map(|desk| Box::new(move |address: &str| desk.dial(address)) as _))).or_raise()
    }

    /// Sets the queue for a custom transport. None uses the node's sockets.
    #[pyo3(signature = (packets))]
    fn on_send(&self, py: Python<'_>, packets: Option<&Packets>) -> PyResult<()> {
        let (node, desk) = (self.node()?, packets.map(|packets| packets.0.clone()));
        let carrier = desk.map(|desk| Box::new(move |to: &str, packet: &[u8]| desk.carry(to, packet)) as _);
        py.detach(|| node.on_send(carrier)).or_raise()
    }

    #[staticmethod]
    fn read_config(py: Python<'_>, path: PathBuf) -> PyResult<config_file::Contents> {
        py.detach(|| config_file::read(&path)).or_raise()
    }

    fn set_compressor(&self) -> PyResult<PluginCalls> {
        let (plugin, calls) = plugins::connect();
        self.node()?.set_compressor(plugin).map(|()| calls).or_raise()
    }

    fn set_peer_store(&self) -> PyResult<PluginCalls> {
        let (plugin, calls) = plugins::connect();
        self.node()?.set_peer_store(plugin).map(|()| calls).or_raise()
    }

    /// Delivers a packet from another node's custom transport.
    fn deliver(&self, py: Python<'_>, sender: &str, packet: &Bound<'_, PyAny>) -> PyResult<()> {
        let (node, packet) = (self.node()?, payload(packet)?);
        let packet = packet.as_bytes();
        py.detach(|| node.deliver(sender, packet)).or_raise()
    }

    /// Adopts a duplicate of a connection that the application has accepted.
    fn accept(&self, py: Python<'_>, descriptor: CDescriptor) -> PyResult<()> {
        let node = self.node()?;
        let own = duplicate(descriptor).map_err(|e| Error::new(Code::Invalid, format!("connection: {e}")));
        py.detach(|| node.accept(own?)).or_raise()
    }

    /// Waits until the initial membership view is complete.
    fn settled(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Pending> {
        let (node, wait) = (self.node()?.clone(), wait(timeout)?);
        Ok(Pending::begin(py, self.owner(), async move { node.settled_task(wait).await }))
    }

    /// The wait of `bruit.join`.
    fn joined(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Pending> {
        let (node, wait) = (self.node()?.clone(), wait(timeout)?);
        Ok(Pending::begin(py, self.owner(), async move { node.joined_task(wait).await }))
    }

    /// Pings a member. The result is the round-trip time in seconds.
    fn ping(&self, py: Python<'_>, member: String, timeout: Option<f64>) -> PyResult<Pending> {
        let (node, wait) = (self.acting()?.clone(), wait(timeout)?);
        Ok(Pending::begin(py, self.owner(), async move { Ok(node.ping_task(&member, wait).await?.as_secs_f64()) }))
    }

    /// Synchronizes with the given member, or with a random one. The result is (member, learned, told, broadcasts, seconds).
    fn sync(&self, py: Python<'_>, member: Option<String>, timeout: Option<f64>) -> PyResult<Pending> {
        let (node, wait) = (self.acting()?.clone(), wait(timeout)?);
        Ok(Pending::begin(py, self.owner(), async move {
            let synced = node.sync_task(member.as_deref(), wait).await?;
            Ok((synced.member.to_string(), synced.learned, synced.told, synced.broadcasts, synced.took.as_secs_f64()))
        }))
    }

    /// (reliability, heard, rtt, phi, sent, received, queued, accusers, lists differ, cipher, is compressed). Amounts are (messages, bytes).
    fn about(&self, py: Python<'_>, member: &str) -> PyResult<RawAbout> {
        let node = self.node()?;
        let about = py.detach(|| node.about(member)).or_raise()?;
        let rtt = (!about.rtt.is_zero()).then_some(about.rtt.as_secs_f64());
        let both = |traffic: Traffic| (traffic.messages, traffic.bytes);
        let (sent, received, queued) = (both(about.sent), both(about.received), both(about.queued));
        let heard = about.heard.map(|ago| ago.as_secs_f64());
        let cipher = about.cipher.map(|cipher| cipher.to_string());
        let accusers = about.accusers.iter().map(ToString::to_string).collect();
        Ok((
            about.reliability,
            heard,
            rtt,
            about.phi,
            sent,
            received,
            queued,
            accusers,
            about.lists_differ,
            cipher,
            about.is_compressed,
        ))
    }

    fn random_members(&self, py: Python<'_>, count: usize, tags: Vec<String>) -> PyResult<Vec<Member>> {
        let (node, filter) = (self.node()?, Filter::new(&tags).or_raise()?);
        let view = py.detach(|| node.members()).or_raise()?;
        let drawn = runtime::Node::draw(&view, count, &filter).or_raise()?;
        Ok(drawn.into_iter().map(|at| Member::in_view(&view, at)).collect())
    }

    #[getter]
    fn neighbours(&self, py: Python<'_>) -> PyResult<Vec<String>> {
        let node = self.node()?;
        let names = py.detach(|| node.neighbours()).or_raise()?;
        Ok(names.iter().map(ToString::to_string).collect())
    }

    #[getter]
    fn passive_view(&self, py: Python<'_>) -> PyResult<Vec<String>> {
        let node = self.node()?;
        let addresses = py.detach(|| node.passive_view()).or_raise()?;
        Ok(addresses.iter().map(ToString::to_string).collect())
    }

    /// Why the cluster refuses this node, if it does.
    fn refusal(&self, py: Python<'_>) -> PyResult<Option<String>> {
        let node = self.node()?;
        py.detach(|| node.refusal()).or_raise()
    }

    fn pause(&self, py: Python<'_>) -> PyResult<()> {
        let node = self.node()?;
        py.detach(|| node.pause()).or_raise()
    }

    fn resume(&self, py: Python<'_>) -> PyResult<()> {
        let node = self.node()?;
        py.detach(|| node.resume()).or_raise()
    }

    #[getter]
    fn is_paused(&self, py: Python<'_>) -> PyResult<bool> {
        let node = self.node()?;
        Ok(py.detach(|| node.is_paused()))
    }

    fn forget(&self, py: Python<'_>, member: &str) -> PyResult<()> {
        let node = self.node()?;
        py.detach(|| node.forget(member)).or_raise()
    }

    fn revoke(&self, py: Python<'_>, revocation: &str) -> PyResult<()> {
        let node = self.node()?;
        py.detach(|| node.revoke(revocation)).or_raise()
    }

    fn suspect(&self, py: Python<'_>, member: &str) -> PyResult<()> {
        let node = self.node()?;
        py.detach(|| node.suspect(member)).or_raise()
    }

    fn shuffle(&self, py: Python<'_>) -> PyResult<()> {
        let node = self.node()?;
        py.detach(|| node.shuffle()).or_raise()
    }

    fn has_volatile_writes(&self, py: Python<'_>) -> PyResult<bool> {
        let node = self.node()?;
        Ok(py.detach(|| node.has_volatile_writes()))
    }

    /// Whether other members could miss something if the node stopped without leaving.
    fn needs_leave(&self, py: Python<'_>) -> PyResult<bool> {
        let node = self.node()?;
        Ok(py.detach(|| node.needs_leave()))
    }

    /// Leaves and stops if [`Self::needs_leave`], for a finalizer. That can run on one of the node's threads or under its locks, so
    /// another thread does the work. The wait is bounded, and never yields to a greenlet.
    fn hand_over(&self, py: Python<'_>, leave_timeout: f64, stop_timeout: f64) -> PyResult<()> {
        let (node, leave, stop) = (self.node()?.clone(), wait(Some(leave_timeout))?, wait(Some(stop_timeout))?);
        let until = deadline(Some(leave_timeout + stop_timeout))?;
        let finished = on_thread(Box::new(move || {
            if !node.needs_leave() {
                return Ok(());
            }
            // The node logs what it could not hand over.
            _ = node.leave(leave);
            node.stop(stop)
        }));
        let finished = finished.map_err(|e| Error::io("cannot start a thread", &e)).or_raise()?;
        let result = py.detach(|| task::block_on(async { Ok(task::timeout(until, finished).await) }).unwrap_or(None));
        result.unwrap_or_else(|| Err(Error::new(Code::Timeout, "the handover timed out"))).or_raise()
    }

    fn leave(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Pending> {
        let (node, wait) = (self.acting()?.clone(), wait(timeout)?);
        if wait == Wait::Now || self.is_over() {
            return Ok(Pending::begin(py, self.owner(), async move { node.leave(wait) }));
        }
        let same = node.clone();
        let check = move || match same.state() {
            // The first check starts the leave.
            NodeState::Running => same.leave(Wait::Now).err().map(Err),
            NodeState::Leaving => None,
            _ => Some(same.leave(Wait::Now)),
        };
        Ok(Pending::spawn_or_poll(py, self.owner(), wait, move || node.leave(wait), check))
    }

    fn stop(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Pending> {
        let (node, wait) = (self.acting()?.clone(), wait(timeout)?);
        let same = node.clone();
        let check = move || match same.stop(Wait::Now) {
            Err(Error { code: Code::Timeout, .. }) => None,
            result => Some(result),
        };
        if wait == Wait::Now || self.is_over() {
            // The node may still be stopping. That is not an error, because the caller asked not to wait.
            return Ok(Pending::begin(py, self.owner(), async move { check().unwrap_or(Ok(())) }));
        }
        Ok(Pending::spawn_or_poll(py, self.owner(), wait, move || node.stop(wait), check))
    }

    /// Stops the node. Never waits, and is allowed anywhere.
    fn release(&self, py: Python<'_>) -> PyResult<()> {
        let node = self.node()?;
        py.detach(|| node.release());
        Ok(())
    }

    #[getter]
    fn name(&self) -> PyResult<String> {
        Ok(self.node()?.name().to_string())
    }

    #[getter]
    fn address(&self) -> PyResult<String> {
        self.node()?.address().map(|a| a.to_string()).or_raise()
    }

    #[getter]
    fn state(&self) -> PyResult<i32> {
        Ok(self.node()?.state() as i32)
    }

    /// Whether the node is running, and not in a parent process.
    #[getter]
    fn runs_here(&self) -> bool {
        self.node().is_ok_and(|node| node.state() == NodeState::Running)
    }

    #[getter]
    fn view(&self, py: Python<'_>) -> PyResult<u64> {
        let node = self.node()?;
        Ok(py.detach(|| node.view()))
    }

    fn members(&self, py: Python<'_>) -> PyResult<Members> {
        let node = self.node()?;
        Ok(Members(py.detach(|| node.members()).or_raise()?))
    }

    fn set(&self, py: Python<'_>, key: &str, value: &str) -> PyResult<()> {
        let node = self.node()?;
        py.detach(|| node.set(key, value)).or_raise()
    }

    /// Applies the configuration atomically. Returns the changed options that need a restart.
    fn configure(
        &self,
        py: Python<'_>,
        options: Vec<(String, String)>,
        seeds: Vec<String>,
        keys: Vec<Bound<'_, PyAny>>,
        meta: Vec<(String, Bound<'_, PyBytes>)>,
    ) -> PyResult<Vec<&'static str>> {
        let (node, config) = (self.node()?, config(&options, &seeds, &keys, &meta)?);
        py.detach(|| node.configure(&config)).or_raise()
    }

    /// Installs, activates or removes a key. Without a `change`, it only lists the keys.
    fn keys(
        &self,
        py: Python<'_>,
        change: Option<String>,
        key: Option<Bound<'_, PyAny>>,
        everywhere: bool,
        timeout: Option<f64>,
    ) -> PyResult<Pending> {
        let (node, wait) = (self.node()?.clone(), wait(timeout)?);
        let change = match (change, key) {
            (Some(name), Some(key)) => Some((name, config(&[], &[], &[key], &[])?.keys[0])),
            _ => None,
        };
        let scope = if everywhere { KeyScope::Everywhere(wait) } else { KeyScope::Here };
        Ok(Pending::begin(py, self.owner(), keys::call(node, change, scope)))
    }

    fn get(&self, py: Python<'_>, key: &str) -> PyResult<String> {
        let node = self.node()?;
        py.detach(|| node.get(key)).or_raise()
    }

    /// With `ttl`, the keys expire after that many seconds.
    #[pyo3(signature = (changes, ttl = None))]
    fn set_meta(
        &self,
        py: Python<'_>,
        changes: Vec<(String, Option<Bound<'_, PyBytes>>)>,
        ttl: Option<f64>,
    ) -> PyResult<()> {
        let (node, ttl) = (self.acting()?, seconds(ttl)?);
        let changes: Vec<(&str, Option<&[u8]>)> =
            changes.iter().map(|(key, value)| (key.as_str(), value.as_ref().map(|v| v.as_bytes()))).collect();
        py.detach(|| match ttl {
            None => node.set_meta(&changes),
            Some(ttl) => node.set_meta_for(&changes, ttl),
        })
        .or_raise()
    }

    /// Returns the seconds since a member's metadata key changed.
    fn meta_age(&self, py: Python<'_>, member: &str, key: &str) -> PyResult<f64> {
        let node = self.node()?;
        Ok(py.detach(|| node.meta_age(member, key)).or_raise()?.as_secs_f64())
    }

    fn watch_gossip(&self, mask: u32) -> PyResult<Subscription> {
        let node = self.node()?;
        Ok(Subscription::new(node.watch_gossip_with(mask).or_raise()?, self.owner()))
    }

    /// With `own`, reports only this node's changes.
    fn watch_meta(&self, prefix: &str, own: bool) -> PyResult<Subscription> {
        let node = self.node()?;
        let watch = if own { node.watch_own_meta(prefix) } else { node.watch_meta(prefix) };
        Ok(Subscription::new(watch.or_raise()?, self.owner()))
    }

    fn stats<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let node = self.node()?;
        let stats = py.detach(|| node.stats()).or_raise()?;
        let found = PyDict::new(py);
        for desc in Stats::all() {
            found.set_item(desc.name, desc.get(&stats))?;
        }
        Ok(found)
    }

    fn metrics(&self, py: Python<'_>) -> PyResult<String> {
        let node = self.node()?;
        py.detach(|| node.metrics()).or_raise()
    }

    /// Sends a message, waiting up to `timeout` for queue space (None waits forever).
    #[expect(clippy::too_many_arguments, reason = "keywords in Python")]
    fn send(
        &self,
        py: Python<'_>,
        to: &str,
        data: &Bound<'_, PyAny>,
        topic: &str,
        reliable: bool,
        receipt: bool,
        timeout: Option<f64>,
    ) -> PyResult<Option<u64>> {
        let (node, data) = (self.acting()?, self.owner().payload(data)?);
        let data = data.as_bytes();
        patiently(py, timeout, |wait| node.send(to, topic, data, sending(reliable, receipt), wait))
    }

    /// Sends a message to several members, or to the members with a tag. Never waits. Returns the result for each member.
    #[expect(clippy::too_many_arguments, reason = "keywords in Python")]
    fn send_each<'py>(
        &self,
        py: Python<'py>,
        members: Option<Vec<String>>,
        tag: Option<String>,
        data: &Bound<'_, PyAny>,
        topic: &str,
        reliable: bool,
        receipt: bool,
    ) -> PyResult<Vec<SentRaw<'py>>> {
        let (node, data) = (self.acting()?, self.owner().payload(data)?);
        let body = Body::new(topic, data.as_bytes()).or_raise()?;
        let names: Vec<&str> = members.iter().flatten().map(String::as_str).collect();
        let to = tag.as_deref().map_or(To::Members(&names), To::Holders);
        let parcel = Parcel { to, body, how: sending(reliable, receipt) };
        let mut sent = py.detach(|| node.submit(&[parcel])).or_raise()?;
        let Some(Sent::ToMany(each)) = sent.pop().transpose().or_raise()? else { return Ok(Vec::new()) };
        let raised = |e: Error| exception(&e).into_value(py).into_bound(py).into_any();
        let results = each.into_iter().map(|Each { member, result }| match result {
            Ok(receipt) => (member, receipt, None),
            Err(e) => (member, None, Some(raised(e))),
        });
        Ok(results.collect())
    }

    /// Sends a request to all members, or to those that match.
    #[expect(clippy::too_many_arguments, reason = "keywords in Python")]
    fn query(
        &self,
        py: Python<'_>,
        data: &Bound<'_, PyAny>,
        topic: &str,
        names: Vec<String>,
        tags: Vec<String>,
        timeout: Option<f64>,
        relay: usize,
        acks: bool,
        loopback: bool,
    ) -> PyResult<Query> {
        let (node, data) = (self.acting()?, self.owner().payload(data)?);
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let tags: Vec<&str> = tags.iter().map(String::as_str).collect();
        let (data, timeout) = (data.as_bytes(), seconds(timeout)?);
        let question = Question { topic, data, names: &names, tags: &tags, timeout, relay, acks, loopback };
        let query = py.detach(|| node.query(&question, Wait::Now)).or_raise()?;
        Ok(Query::new(query, self.owner()))
    }

    /// Broadcasts to all members except `exclude`, waiting up to `timeout` for queue space (None waits forever).
    #[expect(clippy::too_many_arguments, reason = "keywords in Python")]
    fn broadcast(
        &self,
        py: Python<'_>,
        data: &Bound<'_, PyAny>,
        topic: &str,
        loopback: bool,
        ordered: bool,
        exclude: Vec<String>,
        timeout: Option<f64>,
    ) -> PyResult<u64> {
        let (node, data) = (self.acting()?, self.owner().payload(data)?);
        let (data, how) = (data.as_bytes(), ToAll { loopback, ordered });
        let exclude: Vec<&str> = exclude.iter().map(String::as_str).collect();
        patiently(py, timeout, |wait| match exclude.is_empty() {
            true => node.broadcast(topic, data, how, wait),
            false => node.broadcast_except(topic, data, how, &exclude, wait),
        })
    }

    fn broadcast_many(
        &self,
        py: Python<'_>,
        messages: Vec<Bound<'_, PyAny>>,
        topic: &str,
        loopback: bool,
        ordered: bool,
        timeout: Option<f64>,
    ) -> PyResult<Vec<u64>> {
        let (node, messages) =
            (self.acting()?, messages.iter().map(|data| self.owner().payload(data)).collect::<PyResult<Vec<_>>>()?);
        let messages = Vec::from_iter(messages.iter().map(|data| (topic, data.as_bytes())));
        patiently(py, timeout, |wait| node.broadcast_many(&messages, ToAll { loopback, ordered }, wait))
    }

    /// Broadcasts and waits for receipts. The result is (members listed, members reached).
    #[expect(clippy::too_many_arguments, reason = "keywords in Python")]
    fn broadcast_wait(
        &self,
        py: Python<'_>,
        data: &Bound<'_, PyAny>,
        topic: String,
        loopback: bool,
        ordered: bool,
        exclude: Vec<String>,
        timeout: Option<f64>,
    ) -> PyResult<Pending> {
        let (node, data, wait) =
            (self.acting()?.clone(), self.owner().payload(data)?.as_bytes().to_vec(), wait(timeout)?);
        Ok(Pending::begin(py, self.owner(), async move {
            let exclude: Vec<&str> = exclude.iter().map(String::as_str).collect();
            let reach = node.broadcast_task(&topic, &data, ToAll { loopback, ordered }, &exclude, wait).await?;
            Ok((reach.listed, reach.reached))
        }))
    }

    /// Sends a request and waits for the reply.
    fn request<'py>(
        &self,
        py: Python<'py>,
        to: &str,
        data: &Bound<'py, PyAny>,
        topic: &str,
        timeout: Option<f64>,
    ) -> PyResult<Bound<'py, PyBytes>> {
        let (node, data) = (self.acting()?, self.owner().payload(data)?);
        message::request(py, &node, (to, topic, data.as_bytes()), seconds(timeout)?)
    }

    /// Sends a request. `waker` gets `token` with the reply. Returns an ID for `cancel`.
    #[expect(clippy::too_many_arguments, reason = "keywords in Python")]
    fn request_start(
        &self,
        py: Python<'_>,
        to: &str,
        data: &Bound<'_, PyAny>,
        topic: &str,
        timeout: Option<f64>,
        waker: &Bound<'_, LoopWaker>,
        token: u64,
    ) -> PyResult<u64> {
        self.owner().check_loop(waker.get())?;
        let (node, data, timeout) = (self.acting()?, self.owner().payload(data)?, seconds(timeout)?);
        let (data, wakeups) = (data.as_bytes(), waker.get().wakeups().clone());
        let on_answer = move |answer| wakeups.push(token, Some(answer));
        py.detach(|| message::ask(&node, (to, topic, data), timeout, on_answer)).or_raise()
    }

    fn cancel(&self, py: Python<'_>, request: u64) -> PyResult<()> {
        let node = self.node()?;
        py.detach(|| node.cancel(request)).or_raise()
    }

    fn queue(&self, py: Python<'_>, mask: u32, capacity: usize) -> PyResult<Queue> {
        let node = self.node()?;
        let queue = py.detach(|| node.queue(mask, capacity)).or_raise()?;
        Ok(Queue::new(Of::Events(queue), self.owner()))
    }

    /// With `history`, the queue starts with the broadcasts that the cluster still retains.
    fn message_queue(&self, py: Python<'_>, topic: &str, history: bool) -> PyResult<Queue> {
        let node = self.node()?;
        let open = || if history { node.message_queue_with_history(topic) } else { node.message_queue(topic) };
        let queue = py.detach(open).or_raise()?;
        Ok(Queue::new(Of::Messages(queue), self.owner()))
    }

    /// Returns the broadcasts that this node retains.
    fn kept(&self, py: Python<'_>, topic: &str) -> PyResult<Vec<Message>> {
        let node = self.node()?;
        let kept = py.detach(|| node.kept(topic)).or_raise()?;
        Ok(kept.into_iter().map(|message| Message::new(message, self.owner())).collect())
    }

    /// The handler queue: all events, plus the messages and streams selected with `listen`. It is large enough never to drop a
    /// membership event.
    fn handler_queue(&self, py: Python<'_>) -> PyResult<Queue> {
        let (node, capacity) = (self.node()?, self.handlers_capacity);
        let queue = py.detach(|| node.mixed_queue(u32::MAX, capacity)).or_raise()?;
        Ok(Queue::new(Of::Mixed(queue), self.owner()))
    }

    /// A queue of incoming byte streams on a topic.
    fn stream_queue(&self, py: Python<'_>, topic: &str) -> PyResult<Queue> {
        let node = self.node()?;
        let queue = py.detach(|| {
            let queue = node.mixed_queue(0, 1)?;
            queue.listen_to_streams(topic).map(|()| queue)
        });
        Ok(Queue::new(Of::Mixed(queue.or_raise()?), self.owner()))
    }

    /// A queue of other members' broadcasts on a topic, before this node forwards them.
    fn validation_queue(&self, py: Python<'_>, topic: &str) -> PyResult<Queue> {
        let node = self.node()?;
        let queue = py.detach(|| {
            let queue = node.mixed_queue(0, 1)?;
            queue.validate(topic).map(|()| queue)
        });
        Ok(Queue::new(Of::Mixed(queue.or_raise()?), self.owner()))
    }

    /// Routes join requests to a queue, where each waits for a decision.
    fn listen_to_joiners(&self, py: Python<'_>, queue: &Bound<'_, Queue>) -> PyResult<()> {
        let (node, on_join) = (self.node()?, queue.get().on_join()?);
        py.detach(|| node.on_join(Box::new(on_join))).map(drop).or_raise()
    }

    /// Opens a map (1), a set (2), counters (3) or a text (6). Counters may have a `window` in seconds.
    #[pyo3(signature = (kind, name, window = None))]
    fn collection(&self, py: Python<'_>, kind: u32, name: &str, window: Option<f64>) -> PyResult<Collection> {
        let (node, owner, window) = (self.acting()?, self.owner(), seconds(window)?);
        py.detach(|| Collection::open(&node, owner, kind, name, window))
    }

    #[getter]
    fn is_ready_voter(&self, py: Python<'_>) -> PyResult<bool> {
        let node = self.node()?;
        py.detach(|| node.is_ready_voter()).or_raise()
    }

    #[getter]
    fn voters(&self, py: Python<'_>) -> PyResult<Vec<String>> {
        let node = self.node()?;
        let voters = py.detach(|| node.voters()).or_raise()?;
        Ok(voters.iter().map(ToString::to_string).collect())
    }

    /// `reset` forms a new Raft group, after a majority of the old ones is lost.
    fn set_voters(&self, py: Python<'_>, names: Vec<String>, reset: bool, timeout: Option<f64>) -> PyResult<Pending> {
        let (node, wait) = (self.acting()?.clone(), wait(timeout)?);
        Ok(Pending::begin(py, self.owner(), async move {
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            if reset { node.reset_voters_task(&names, wait).await } else { node.set_voters_task(&names, wait).await }
        }))
    }

    /// `leave` keeps this node's claims until the result is released.
    fn begin_work(&self, py: Python<'_>) -> PyResult<Work> {
        Work::begin(py, &*self.node()?, self.owner())
    }

    /// Starts no more periodic runs, and waits for those of other threads.
    fn end_jobs(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Pending> {
        Ok(Pending::begin(py, self.owner(), self.node()?.end_jobs_task(wait(timeout)?)))
    }

    #[getter]
    fn is_in_job(&self) -> PyResult<bool> {
        Ok(self.node()?.is_in_job())
    }

    /// The agreed keys under a name.
    fn agreed(&self, name: &str) -> PyResult<Agreed> {
        Agreed::open(&*self.node()?, self.owner(), name)
    }

    fn open_stream(&self, py: Python<'_>, member: &str, topic: &str, compress: bool) -> PyResult<Stream> {
        let node = self.acting()?;
        py.detach(|| node.open_stream(member, topic, compress))
            .map(|stream| Stream::new(stream, self.owner()))
            .or_raise()
    }
}

pub fn config(
    options: &[(String, String)],
    seeds: &[String],
    keys: &[Bound<'_, PyAny>],
    meta: &[(String, Bound<'_, PyBytes>)],
) -> PyResult<Config> {
    let mut config = Config::new();
    for (key, value) in options {
        config.set(key, value).or_raise()?;
    }
    for seed in seeds {
        config.add_seed(seed).or_raise()?;
    }
    for key in keys {
        match key.cast::<PyString>() {
            Ok(text) => config.add_key_text(&text.to_cow()?).or_raise()?,
            Err(_) => config.add_key(key.cast::<PyBytes>()?.as_bytes()).or_raise()?,
        }
    }
    for (key, value) in meta {
        config.set_meta(key, Some(value.as_bytes())).or_raise()?;
    }
    Ok(config)
}

/// (member, the number of the receipt, exception)
type SentRaw<'py> = (String, Option<u64>, Option<Bound<'py, PyAny>>);

fn sending(reliable: bool, receipt: bool) -> Sending {
    match (receipt, reliable) {
        (true, _) => Sending::Receipt,
        (false, true) => Sending::Reliable,
        (false, false) => Sending::BestEffort,
    }
}

/// How often a greenlet checks a full queue. Not derived.
const SEND_RETRY: Duration = Duration::from_millis(5);

/// Waits for queue space in time slices, checking for signals after each. If a signal handler raises, nothing is sent.
fn patiently<T: Send>(py: Python<'_>, timeout: Option<f64>, send: impl Fn(Wait) -> Result<T> + Sync) -> PyResult<T> {
    let until = deadline(timeout)?;
    let greenlet = if timeout == Some(0.0) { None } else { Greenlet::current(py)? };
    loop {
        let left = left(until);
        let wait = if left.is_zero() || greenlet.is_some() { Wait::Now } else { Wait::For(left.min(SLICE)) };
        match py.detach(|| send(wait)) {
            Err(Error { code: Code::Busy, .. }) if !left.is_zero() => match &greenlet {
                Some(greenlet) => greenlet.park(left.min(SEND_RETRY))?,
                None => py.check_signals()?,
            },
            sent => return sent.or_raise(),
        }
    }
}

// `bruit._states.NODE_STATES` relies on these numbers.
const _: () = assert!(NodeState::New as i32 == 0 && NodeState::Running as i32 == 1 && NodeState::Failed as i32 == 5);
