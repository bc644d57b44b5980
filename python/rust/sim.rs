//! Simulator bindings: scenarios, which run on their own thread, and a `World`, whose clock the caller advances.
//!
//! Python passes a scenario as text for the core to parse and validate, and builds its report objects from the JSON that the core
//! returns. Simulations run without the GIL, and a signal interrupts them.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bruit_core::config::{self, Config};
use bruit_core::error::Code;
use bruit_core::id::NodeName;
use bruit_core::runtime;
use bruit_core::wire::frame::kind_name;
use bruit_sim::{self, Fates, Network, NodeIndex, PendingPacket, Run, Scenario, Topology, compare};
use pyo3::exceptions::PyIndexError;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict};

use crate::bytes::payload;
use crate::errors::{OrRaise, error};
use crate::loop_waker::LoopWaker;
use crate::members::Members;
use crate::node::Node;
use crate::owner::Owner;
use crate::queue::{Raw, raw};
use crate::wait::{SLICE, seconds};

/// Simulation steps between wall-clock checks. They take a fraction of a millisecond in total.
const STEPS: u32 = 256;

#[pyclass(frozen, module = "bruit._native")]
pub struct SimReport(bruit_sim::Report);

#[pymethods]
impl SimReport {
    fn to_json(&self, py: Python<'_>) -> String {
        py.detach(|| self.0.to_json())
    }

    #[staticmethod]
    fn from_json(py: Python<'_>, text: &str) -> PyResult<SimReport> {
        py.detach(|| bruit_sim::Report::from_json(text)).map(SimReport).or_raise()
    }

    fn assert_reaches(&self, share: f64, within: f64) -> PyResult<()> {
        let within = seconds(Some(within))?.unwrap_or(Duration::MAX);
        self.0.assert_reaches(share, within).or_raise()
    }

    fn __str__(&self) -> String {
        self.0.to_string()
    }
}

/// Checks the text of a scenario.
#[pyfunction]
pub fn sim_check(text: &str) -> PyResult<()> {
    Scenario::parse(text).map(drop).or_raise()
}

/// Reads and checks a scenario file, and returns its text. Errors name the file and the line.
#[pyfunction]
pub fn sim_read(path: PathBuf) -> PyResult<String> {
    let text = config::read(&path).or_raise()?;
    Scenario::parse(&text).map_err(|e| config::in_file(&path, e)).or_raise()?;
    Ok(text)
}

/// Runs a scenario. Ctrl-C interrupts it.
#[pyfunction]
pub fn sim_run(
    py: Python<'_>,
    text: &str,
    trials: Option<usize>,
    seed: Option<u64>,
    jobs: usize,
) -> PyResult<SimReport> {
    let scenario = Scenario::parse(text).or_raise()?;
    let stop = Arc::new(AtomicBool::new(false));
    let (sender, receiver) = channel();
    let flag = stop.clone();
    let work = move || {
        let report = scenario.run(&Run { trials, seed, jobs, stop: Some(&flag), done: None });
        // An error means that the caller no longer waits.
        let _ = sender.send(report);
    };
    let thread = std::thread::Builder::new().name("bruit-sim".into()).spawn(work);
    let thread = thread.map_err(|e| error(Code::Io, &format!("cannot start a thread: {e}")))?;
    // A `Receiver` cannot be shared between threads, and `detach` asks for that. The lock is never contended.
    let receiver = Mutex::new(receiver);
    loop {
        let received = py.detach(|| receiver.lock().unwrap_or_else(PoisonError::into_inner).recv_timeout(SLICE));
        match received {
            Ok(report) => return report.map(SimReport).or_raise(),
            Err(RecvTimeoutError::Timeout) => {
                if let Err(signal) = py.check_signals() {
                    stop.store(true, Ordering::Relaxed);
                    py.detach(|| drop(thread.join()));
                    return Err(signal);
                }
            }
            Err(RecvTimeoutError::Disconnected) => return Err(error(Code::Panic, "a simulator trial panicked")),
        }
    }
}

/// Compares reports. Returns the comparison as JSON, and its table as text.
#[pyfunction]
pub fn sim_compare(runs: Vec<(String, Bound<'_, SimReport>)>) -> (String, String) {
    let runs: Vec<(&str, &bruit_sim::Report)> = runs.iter().map(|(name, report)| (&**name, &report.get().0)).collect();
    let comparison = compare(&runs);
    (comparison.to_json(), comparison.to_string())
}

#[pyclass(frozen, module = "bruit._native")]
pub struct SimWorld(Arc<Mutex<bruit_sim::World>>);

impl SimWorld {
    /// Calls a function with the world, releasing the GIL before it takes the world's lock.
    fn with<T: Send>(&self, py: Python<'_>, call: impl FnOnce(&mut bruit_sim::World) -> T + Send) -> T {
        py.detach(|| {
            let mut world = self.lock();
            let result = call(&mut world);
            world.serve_guests();
            result
        })
    }

    /// The world, after it has sent what the application's calls have produced.
    fn lock(&self) -> MutexGuard<'_, bruit_sim::World> {
        let mut world = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        world.serve_guests();
        world
    }

    /// Like `with`, for one node. Raises `IndexError` if there is no such node.
    fn at<T: Send>(
        &self,
        py: Python<'_>,
        i: usize,
        call: impl FnOnce(&mut bruit_sim::World, NodeIndex) -> T + Send,
    ) -> PyResult<T> {
        self.with(py, |world| if i < world.len() { Ok(call(world, i)) } else { Err(world.len()) })
            .map_err(|len| PyIndexError::new_err(format!("node {i} of {len}")))
    }

    fn all_there(&self, py: Python<'_>, nodes: &[usize]) -> PyResult<()> {
        nodes.iter().try_for_each(|&i| self.at(py, i, |_, _| ()))
    }

    /// Runs in slices for `time`, or until `done` returns true, in which case it returns the elapsed time.
    fn run(
        &self,
        py: Python<'_>,
        time: Duration,
        mut done: impl FnMut(&mut bruit_sim::World) -> bool + Send,
    ) -> PyResult<Option<Duration>> {
        const LOOK: Duration = Duration::from_millis(1);
        let start = self.with(py, |world| world.now().mono);
        let end = start + time;
        loop {
            let over = self.with(py, |world| {
                let slice = Instant::now() + SLICE;
                loop {
                    if done(world) {
                        return Some(true);
                    }
                    if world.now().mono >= end {
                        return Some(false);
                    }
                    let until = (world.now().mono + LOOK).min(end);
                    let mut steps = 0;
                    while world.step(until).is_some() {
                        steps += 1;
                        if steps % STEPS == 0 && Instant::now() >= slice {
                            return None;
                        }
                    }
                    if Instant::now() >= slice {
                        return None;
                    }
                }
            });
            if let Some(came_true) = over {
                return Ok(came_true.then(|| self.with(py, |world| world.now().mono.since(start))));
            }
            py.check_signals()?;
        }
    }
}

/// A node's options, keys and metadata.
type Settings<'py> = (Vec<(String, String)>, Vec<Bound<'py, PyAny>>, Vec<(String, Bound<'py, PyBytes>)>);

fn config((options, keys, meta): Settings<'_>, seeds: Vec<String>) -> PyResult<Config> {
    let options = [vec![("insecure_plaintext".into(), "true".into())], options].concat();
    let config = crate::node::config(&options, &seeds, &keys, &meta)?;
    config.validate().or_raise()?;
    Ok(config)
}

/// Adds nodes, each with a simulated disk in place of any `data_dir`.
fn with_disks<T>(world: &mut bruit_sim::World, config: &Config, add: impl FnOnce(&mut bruit_sim::World) -> T) -> T {
    let has_disks = world.has_disks;
    world.has_disks |= !config.data_dir.is_empty();
    let added = add(world);
    world.has_disks = has_disks;
    added
}

#[pymethods]
impl SimWorld {
    #[new]
    fn new(seed: u64, sealed: bool, disks: bool) -> SimWorld {
        let mut world = bruit_sim::World::new(seed);
        (world.sealed, world.has_disks) = (sealed, disks);
        SimWorld(Arc::new(Mutex::new(world)))
    }

    /// Hands the current run of a node to an application, which gets what happens from now on.
    fn host(&self, py: Python<'_>, i: usize) -> PyResult<Node> {
        self.all_there(py, &[i])?;
        let mut hosted = None;
        let guest = bruit_sim::World::host_guest(&self.0, i, |config, engine, process| {
            let owner = Owner::new(config.str_payloads, Some(process.clone()));
            let node = runtime::Node::simulated(config, engine, process)?;
            owner.started_here();
            hosted = Some(Node::of(node.clone(), config, &owner, Arc::default()));
            Ok(node)
        });
        guest.map(|_| hosted.expect("made with the guest")).or_raise()
    }

    /// Runs towards `until`, in nanoseconds, but stops as soon as `waker` has wake-ups, and after a few steps so that Ctrl-C
    /// works. Returns the time, and whether it has any.
    fn advance(&self, until: u64, waker: &LoopWaker) -> (u64, bool) {
        let mut world = self.lock();
        for _ in 0..STEPS {
            if waker.has_wakeups() || world.step(bruit_core::time::Instant::from_nanos(until)).is_none() {
                break;
            }
        }
        (world.now().mono.as_nanos(), waker.has_wakeups())
    }

    /// Whether a node's process exists, and whether it is paused.
    fn process(&self, py: Python<'_>, i: usize) -> PyResult<(bool, bool)> {
        self.at(py, i, |world, i| (world.is_up(i), world.is_paused(i)))
    }

    fn add(&self, py: Python<'_>, name: &str, settings: Settings<'_>, seeds: Vec<usize>) -> PyResult<usize> {
        NodeName::new(name).or_raise()?;
        self.all_there(py, &seeds)?;
        let addresses = self.with(py, |world| seeds.iter().map(|&i| world.address(i).to_string()).collect());
        let config = config(settings, addresses)?;
        Ok(self.with(py, |world| with_disks(world, &config, |world| world.add(name, config.clone()))))
    }

    fn cluster(
        &self,
        py: Python<'_>,
        names: Vec<String>,
        settings: Settings<'_>,
        topology: &str,
    ) -> PyResult<Vec<usize>> {
        names.iter().try_for_each(|name| NodeName::new(name).map(drop)).or_raise()?;
        let (config, topology) = (config(settings, Vec::new())?, Topology::parse(topology).or_raise()?);
        Ok(self.with(py, |world| with_disks(world, &config, |world| world.cluster_named(&names, &config, topology))))
    }

    fn publish(&self, py: Python<'_>, i: usize, messages: Vec<(String, Bound<'_, PyAny>)>) -> PyResult<Vec<usize>> {
        let messages: Vec<(String, Bound<'_, PyBytes>)> =
            messages.into_iter().map(|(topic, data)| Ok((topic, payload(&data)?))).collect::<PyResult<_>>()?;
        let messages: Vec<(&str, &[u8])> = messages.iter().map(|(topic, data)| (&**topic, data.as_bytes())).collect();
        self.at(py, i, |world, i| world.publish_many(i, &messages))?.or_raise()
    }

    /// The nodes that know a message, and those that do not.
    fn knowledge(&self, py: Python<'_>, message: usize) -> PyResult<(Vec<usize>, Vec<usize>)> {
        self.with(py, |world| {
            let count = world.messages_published();
            if message < count { Ok((world.known_by(message), world.unknown_by(message))) } else { Err(count) }
        })
        .map_err(|count| PyIndexError::new_err(format!("message {message} of {count}")))
    }

    /// The packets in flight: (sender, receiver, arrival time, delayed, kind).
    fn pending(&self, py: Python<'_>) -> Vec<(usize, Option<usize>, f64, bool, &'static str)> {
        let packets = self.with(py, |world| world.pending_packets());
        let shown = |p: PendingPacket| {
            (p.from, p.to, p.arrives.as_nanos() as f64 / 1e9, p.delayed, kind_name(p.kind).unwrap_or("?"))
        };
        packets.into_iter().map(shown).collect()
    }

    /// Packet counts: sent, lost, duplicated, damaged, received and delayed, then the number of new messages.
    fn fates(&self, py: Python<'_>) -> [u64; 7] {
        let Fates { sent, lost, duplicated, damaged, received, delayed, new_messages } =
            self.with(py, |world| world.fates());
        [sent, lost, duplicated, damaged, received, delayed, new_messages]
    }

    fn kill(&self, py: Python<'_>, i: usize) -> PyResult<()> {
        self.at(py, i, |world, i| world.kill(i))
    }

    fn power_off(&self, py: Python<'_>, i: usize) -> PyResult<()> {
        self.at(py, i, |world, i| world.power_off(i))
    }

    fn restart(&self, py: Python<'_>, i: usize) -> PyResult<()> {
        self.at(py, i, |world, i| world.restart(i, None))
    }

    fn pause(&self, py: Python<'_>, i: usize) -> PyResult<()> {
        self.at(py, i, |world, i| world.pause(i))
    }

    fn block(&self, py: Python<'_>, i: usize) -> PyResult<()> {
        self.at(py, i, |world, i| world.block(i))
    }

    fn resume(&self, py: Python<'_>, i: usize) -> PyResult<()> {
        self.at(py, i, |world, i| world.resume(i))
    }

    fn slow(&self, py: Python<'_>, i: usize, service: f64) -> PyResult<()> {
        let service = seconds(Some(service))?.unwrap_or_default();
        self.at(py, i, |world, i| world.slow(i, service))
    }

    fn leave(&self, py: Python<'_>, i: usize, timeout: f64) -> PyResult<()> {
        let timeout = seconds(Some(timeout))?.unwrap_or_default();
        self.at(py, i, |world, i| world.call(i, |engine, now, out| engine.leave(now, timeout, out)))?.or_raise()
    }

    fn set_meta(&self, py: Python<'_>, i: usize, changes: Vec<(String, Option<Bound<'_, PyBytes>>)>) -> PyResult<()> {
        let changes: Vec<(String, Option<Vec<u8>>)> =
            changes.into_iter().map(|(key, value)| (key, value.map(|v| v.as_bytes().to_vec()))).collect();
        let changes: Vec<(&str, Option<&[u8]>)> = changes.iter().map(|(k, v)| (&**k, v.as_deref())).collect();
        self.at(py, i, |world, i| world.call(i, |engine, now, out| engine.set_meta(now, &changes, out)))?.or_raise()
    }

    /// Sets network properties by their names in a scenario file. Omitted properties revert to their defaults.
    fn network(&self, py: Python<'_>, lines: Vec<(String, String)>) -> PyResult<()> {
        let mut network = Network::default();
        for (key, value) in &lines {
            network.set(key, value).or_raise()?;
        }
        self.with(py, |world| world.set_network(network)).or_raise()
    }

    fn partition(&self, py: Python<'_>, left: Vec<usize>, right: Vec<usize>) -> PyResult<()> {
        self.all_there(py, &left)?;
        self.all_there(py, &right)?;
        self.with(py, |world| world.part(&left, &right));
        Ok(())
    }

    fn cut(&self, py: Python<'_>, a: usize, b: usize) -> PyResult<()> {
        self.all_there(py, &[a, b])?;
        self.with(py, |world| world.cut(a, b));
        Ok(())
    }

    fn heal(&self, py: Python<'_>) {
        self.with(py, |world| world.heal());
    }

    fn run_for(&self, py: Python<'_>, time: f64) -> PyResult<()> {
        let time = seconds(Some(time))?.unwrap_or_default();
        self.run(py, time, |_| false).map(drop)
    }

    /// Returns the seconds until membership converged, or None if it did not within `time`.
    fn run_until_agree(&self, py: Python<'_>, time: f64) -> PyResult<Option<f64>> {
        let time = seconds(Some(time))?.unwrap_or_default();
        Ok(self.run(py, time, bruit_sim::World::agree)?.map(|took| took.as_secs_f64()))
    }

    fn agree(&self, py: Python<'_>) -> bool {
        self.with(py, bruit_sim::World::agree)
    }

    fn members(&self, py: Python<'_>, i: usize) -> PyResult<Members> {
        Ok(Members(self.at(py, i, |world, i| world.view(i))?))
    }

    fn events(&self, py: Python<'_>, i: usize) -> PyResult<Vec<(f64, Raw)>> {
        let events = self.at(py, i, |world, i| world.events(i).to_vec())?;
        Ok(events.into_iter().map(|(at, event)| (at.as_nanos() as f64 / 1e9, raw(event))).collect())
    }

    fn name(&self, py: Python<'_>, i: usize) -> PyResult<String> {
        self.at(py, i, |world, i| world.name(i).to_string())
    }

    fn address(&self, py: Python<'_>, i: usize) -> PyResult<String> {
        self.at(py, i, |world, i| world.address(i).to_string())
    }

    fn is_running(&self, py: Python<'_>, i: usize) -> PyResult<bool> {
        self.at(py, i, |world, i| world.is_running(i))
    }

    #[getter]
    fn now(&self, py: Python<'_>) -> f64 {
        self.with(py, |world| world.now().mono.as_nanos() as f64 / 1e9)
    }

    #[getter]
    fn trace(&self, py: Python<'_>) -> u64 {
        self.with(py, |world| world.trace())
    }

    /// How many packets and bytes were sent, by the kind of the packet's first frame.
    fn traffic<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let traffic = self.with(py, |world| world.traffic().clone());
        let found = PyDict::new(py);
        for (kind, (&packets, &bytes)) in traffic.packets.iter().zip(&traffic.bytes).enumerate() {
            if packets > 0 {
                found.set_item(kind_name(kind as u8).unwrap_or("?"), (packets, bytes))?;
            }
        }
        Ok(found)
    }

    /// Starts recording frames for `transcript`.
    fn record(&self, py: Python<'_>) {
        self.with(py, |world| world.transcript = Some(Vec::new()));
    }

    fn transcript(&self, py: Python<'_>) -> Vec<String> {
        self.with(py, |world| world.transcript.clone().unwrap_or_default())
    }

    fn __len__(&self, py: Python<'_>) -> usize {
        self.with(py, |world| world.len())
    }
}
