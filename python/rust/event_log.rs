//! Event logs that members share, as Python objects. `bruit._eventlog` makes the public classes of them.
//!
//! Appending waits for the disk, and reading may. So both release the interpreter's lock. To do that less often, a reader takes
//! many events at a time from the log.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Release};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use bruit_core::Config;
use bruit_core::error::{Code, Error};
use bruit_core::log::store::Store;
use bruit_core::message::Body;
use bruit_core::replication::version_vector::{Dot, Writer};
use bruit_core::runtime::{self, LogAccess, LogEvent, LogNews, Place, Wait};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyString};

use crate::activity::{LogActivity, RawExchange, choice, exchange, tell};
use crate::arrivals::{Arrivals, Come};
use crate::collection::{Waiter, copies};
use crate::errors::{OrRaise, error};
use crate::log_event::{Bell, RawEvent, raw_event};
use crate::log_store::OwnStore;
use crate::message::payload;
use crate::node::Node;
use crate::owner::Owner;
use crate::wait::{SLICE, seconds};

/// How many events, and about how many bytes of them, a reader takes from the log at a time.
const AHEAD_EVENTS: usize = 256;
const AHEAD_BYTES: usize = 256 << 10;

/// A log that a node has open. All Python objects for the log share it.
#[pyclass(frozen, module = "bruit._native")]
pub struct EventLog {
    /// None only while it is being dropped.
    log: Option<runtime::EventLog>,
    is_closed: AtomicBool,
    appending: Arc<Appending>,
    owner: Arc<Owner>,
    /// The store, if it is written in Python.
    store: Option<Arc<OwnStore>>,
}

impl EventLog {
    fn log(&self) -> PyResult<&runtime::EventLog> {
        self.owner.check()?;
        let log = self.log.as_ref().expect("there until dropped");
        if self.is_closed.load(Acquire) {
            return Err(error(Code::State, &format!("{:?} is closed; nothing changed", log.name())));
        }
        Ok(log)
    }
}

impl Drop for EventLog {
    fn drop(&mut self) {
        let log = self.log.take();
        if self.owner.is_forked() {
            std::mem::forget(log);
        } else if self.store.is_some() {
            // Closing waits for threads that may be calling the store, which needs the interpreter's lock.
            let _ = Python::try_attach(|py| py.detach(|| drop(log)));
        }
    }
}

/// What is appended: the topic and the data of each event.
type Events<'py> = Vec<(Bound<'py, PyString>, Bound<'py, PyAny>)>;

fn read<'py>(events: &Events<'py>) -> PyResult<Vec<(String, Bound<'py, PyBytes>)>> {
    events.iter().map(|(topic, data)| Ok((topic.to_string(), payload(data)?))).collect()
}

#[pymethods]
impl EventLog {
    #[new]
    fn new(
        py: Python<'_>,
        node: &Bound<'_, Node>,
        name: &str,
        options: Vec<(String, String)>,
        rules: Vec<(String, String, String)>,
        store: Option<Py<PyAny>>,
    ) -> PyResult<EventLog> {
        let (node, owner) = (node.get().node()?, Arc::new(Owner::default()));
        let mut config = Config::new();
        options.iter().try_for_each(|(key, value)| config.set(key, value)).or_raise()?;
        let config = (!options.is_empty()).then_some(&config);
        let mut access = LogAccess::default();
        rules.iter().try_for_each(|(topic, readers, writers)| access.limit(topic, readers, writers)).or_raise()?;
        let store = store.map(|store| Arc::new(OwnStore::new(store)));
        let own = store.clone().map(|store| store as Arc<dyn Store>);
        let log = py.detach(|| node.log_for(name, access, config, own)).or_raise()?;
        owner.started_here();
        let (log, is_closed) = (Some(log), AtomicBool::new(false));
        Ok(EventLog { log, is_closed, appending: Arc::default(), owner, store })
    }

    #[getter]
    fn name(&self) -> &str {
        self.log.as_ref().expect("there until dropped").name()
    }

    #[getter]
    fn is_closed(&self) -> bool {
        self.is_closed.load(Acquire)
    }

    #[getter]
    fn is_complete(&self) -> PyResult<bool> {
        Ok(self.log()?.is_complete())
    }

    fn __len__(&self) -> PyResult<usize> {
        Ok(usize::try_from(self.log()?.len()).unwrap_or(usize::MAX))
    }

    fn close(&self, py: Python<'_>) -> PyResult<()> {
        if self.owner.is_forked() || self.is_closed.swap(true, AcqRel) {
            return Ok(());
        }
        let log = self.log.as_ref().expect("there until dropped");
        let closed = py.detach(|| log.close());
        self.end_store(py);
        closed.or_raise()
    }

    /// Closes the application's store. The log or the node is closed.
    fn end_store(&self, py: Python<'_>) {
        if let Some(store) = self.store.as_ref().filter(|_| !self.owner.is_forked()) {
            py.detach(|| store.end());
        }
    }

    /// Adds events, and returns the number of the last one when they are in the store.
    fn append(&self, py: Python<'_>, events: Events<'_>) -> PyResult<u64> {
        let (log, events) = (self.log()?, read(&events)?);
        let events: Vec<(&str, &[u8])> = events.iter().map(|(topic, data)| (&**topic, data.as_bytes())).collect();
        py.detach(|| log.append_all(&events)).or_raise()
    }

    /// The same for event loops: `arrivals` gets `token` with the number, as eight bytes, or with an exception.
    fn append_start(&self, events: Events<'_>, arrivals: &Bound<'_, Arrivals>, token: u64) -> PyResult<()> {
        let log = self.log()?;
        let events = read(&events)?.into_iter().map(|(topic, data)| (topic, data.as_bytes().to_vec())).collect();
        self.appending.add(log, Job { events, to: (arrivals.get().come().clone(), token) });
        Ok(())
    }

    /// Waits until `others` other members have an event: a number, -1 for a majority, or -2 for all.
    fn wait(&self, py: Python<'_>, event: u64, others: i64, timeout: Option<f64>) -> PyResult<()> {
        let (others, log) = (copies(others), self.log()?);
        let until = seconds(timeout)?.map(|time| Instant::now() + time);
        loop {
            let left = until.map_or(Duration::MAX, |until| until.saturating_duration_since(Instant::now()));
            match py.detach(|| log.wait(event, others, Wait::For(left.min(SLICE)))) {
                Err(Error { code: Code::Timeout, .. }) if left > SLICE => py.check_signals()?,
                done => return done.or_raise(),
            }
        }
    }

    /// The same for event loops: `arrivals` gets `token` when they have it, or with an exception if the wait has ended. Returns a
    /// number for `stop_waiting`, or None if they have it already.
    fn wait_start(
        &self,
        py: Python<'_>,
        event: u64,
        others: i64,
        arrivals: &Bound<'_, Arrivals>,
        token: u64,
    ) -> PyResult<Option<u64>> {
        let (others, log) = (copies(others), self.log()?);
        let mut waiter = Waiter::new(arrivals.get(), token);
        py.detach(|| log.wait_start(event, others, move || waiter.end(None))).or_raise()
    }

    fn stop_waiting(&self, wait: u64) {
        if !self.owner.is_forked() {
            self.log.as_ref().expect("there until dropped").stop_waiting(wait);
        }
    }

    /// Compares with another member, and returns what came of it.
    fn exchange(&self, py: Python<'_>, member: Option<&str>, timeout: Option<f64>) -> PyResult<RawExchange> {
        let log = self.log()?;
        exchange(py, timeout, |f| log.exchange_start(member, f), |id| log.stop_exchange(id))
    }

    /// The same for event loops: `arrivals` gets `token` with the result as bytes. Returns a number for `stop_exchange`.
    fn exchange_start(
        &self,
        py: Python<'_>,
        member: Option<&str>,
        arrivals: &Bound<'_, Arrivals>,
        token: u64,
    ) -> PyResult<u64> {
        let (log, f) = (self.log()?, tell(arrivals, token));
        py.detach(|| log.exchange_start(member, f)).or_raise()
    }

    fn stop_exchange(&self, exchange: u64) {
        if !self.owner.is_forked() {
            self.log.as_ref().expect("there until dropped").stop_exchange(exchange);
        }
    }

    fn choose_by(&self, name: &str) -> PyResult<()> {
        self.log()?.choose_by(choice(name)?).or_raise()
    }

    /// What happens from now on. `wanted`: created events, received ones, and exchanges.
    fn activity(
        &self,
        py: Python<'_>,
        wanted: (bool, bool, bool),
        topic: String,
        member: String,
    ) -> PyResult<LogActivity> {
        LogActivity::new(py, self.log()?, wanted, topic, member, self.owner.clone())
    }

    /// Which of two events came first. Each is given as its writer and its number.
    fn compare(&self, py: Python<'_>, a: (u64, u64), b: (u64, u64)) -> PyResult<&'static str> {
        let (log, a, b) = (self.log()?, dot(a)?, dot(b)?);
        Ok(match py.detach(|| log.compare(a, b)).or_raise()? {
            Some(Ordering::Less) => "before",
            Some(Ordering::Greater) => "after",
            Some(Ordering::Equal) => "equal",
            None => "concurrent",
        })
    }

    /// Reads the events whose topic begins with `prefix`. `is_own`: only those of this member, or only those of others.
    fn read(
        &self,
        py: Python<'_>,
        prefix: &str,
        position: Option<u64>,
        is_own: Option<bool>,
        to_end: bool,
    ) -> PyResult<LogReader> {
        let log = self.log()?;
        let reader = py.detach(|| log.read(prefix, position.map(Place::from))).or_raise()?;
        Ok(LogReader::new(reader, is_own, to_end, self.owner.clone()))
    }

    /// The same for a named reader, which goes on where it was `done`.
    fn follow(&self, py: Python<'_>, reader: &str, prefix: &str, is_own: Option<bool>) -> PyResult<LogReader> {
        let log = self.log()?;
        let reader = py.detach(|| log.follow(reader, prefix)).or_raise()?;
        Ok(LogReader::new(reader, is_own, false, self.owner.clone()))
    }

    fn done(&self, reader: &str, position: u64) -> PyResult<()> {
        self.log()?.done(reader, Place::from(position)).or_raise()
    }
}

fn dot((writer, seq): (u64, u64)) -> PyResult<Dot> {
    let writer = Writer::new(writer).ok_or_else(|| error(Code::Invalid, "there is no writer 0"))?;
    Ok(Dot { writer, seq })
}

// --- appending for event loops ---

/// What coroutines append. One thread takes all of it at a time, so that many coroutines need few syncs of the disk. The thread
/// ends when nothing is left.
#[derive(Default)]
struct Appending(Mutex<Waiting>);

#[derive(Default)]
struct Waiting {
    jobs: Vec<Job>,
    has_thread: bool,
}

struct Job {
    events: Vec<(String, Vec<u8>)>,
    to: (Arc<Come>, u64),
}

impl Job {
    fn events(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.events.iter().map(|(topic, data)| (&**topic, &**data))
    }

    fn end(self, result: Result<u64, Error>) {
        let (come, token) = self.to;
        come.push(token, Some(result.and_then(|number| Body::new("", &number.to_le_bytes()))));
    }
}

impl Appending {
    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.0.lock().expect("no thread panics under this lock")
    }

    fn add(self: &Arc<Self>, log: &runtime::EventLog, job: Job) {
        let mut waiting = self.waiting();
        waiting.jobs.push(job);
        if waiting.has_thread {
            return;
        }
        let (own, log) = (self.clone(), log.clone());
        match std::thread::Builder::new().name("bruit-append".into()).spawn(move || own.run(&log)) {
            Ok(_) => waiting.has_thread = true,
            Err(e) => {
                let failed = Error::io("cannot start a thread; nothing was added", &e);
                waiting.jobs.drain(..).for_each(|job| job.end(Err(failed.clone())));
            }
        }
    }

    fn run(&self, log: &runtime::EventLog) {
        loop {
            let jobs = {
                let mut waiting = self.waiting();
                waiting.has_thread = !waiting.jobs.is_empty();
                std::mem::take(&mut waiting.jobs)
            };
            if jobs.is_empty() {
                return;
            }
            let all: Vec<(&str, &[u8])> = jobs.iter().flat_map(Job::events).collect();
            match log.append_all(&all) {
                Ok(last) => {
                    let mut number = last - all.len() as u64;
                    for job in jobs {
                        number += job.events.len() as u64;
                        job.end(Ok(number));
                    }
                }
                // Nothing was added, or the store has failed and nothing more is added. One job may be to blame for the others.
                Err(_) => jobs.into_iter().for_each(|job| {
                    let result = log.append_all(&job.events().collect::<Vec<_>>());
                    job.end(result);
                }),
            }
        }
    }
}

// --- reading ---

/// Reads a log, for one reader: a thread or an event loop.
#[pyclass(frozen, module = "bruit._native")]
pub struct LogReader {
    /// None only while it is being dropped.
    reader: Option<runtime::LogReader>,
    /// Only the events of this member, or only those of others.
    is_own: Option<bool>,
    /// It ends when it has read all that the members kept when it began.
    to_end: bool,
    /// Held while events are taken from the log, which may need the disk. It has the gap before the next event.
    taking: Mutex<Gap>,
    ahead: Mutex<VecDeque<Ahead>>,
    /// It has come to its end, or was closed itself.
    has_ended: AtomicBool,
    bell: Arc<Bell>,
    owner: Arc<Owner>,
}

/// Missing events that no event has reported yet.
#[derive(Default)]
struct Gap {
    count: u64,
    /// The reader's position was foreign, or the disk has lost records, so there may be any number.
    is_unknown: bool,
}

impl Gap {
    /// As `LogEvent.missing` has it.
    fn missing(self) -> i64 {
        if self.is_unknown { -1 } else { i64::try_from(self.count).unwrap_or(i64::MAX) }
    }
}

/// An event that was taken from the log, and not returned yet.
struct Ahead {
    event: LogEvent,
    /// How many events are missing before it. -1: nobody knows how many.
    missing: i64,
    /// The place after it.
    position: u64,
}

impl LogReader {
    fn new(reader: runtime::LogReader, is_own: Option<bool>, to_end: bool, owner: Arc<Owner>) -> LogReader {
        let bell: Arc<Bell> = Arc::default();
        let own = bell.clone();
        reader.on_ready(move || own.ring());
        LogReader {
            reader: Some(reader),
            is_own,
            to_end,
            taking: Mutex::default(),
            ahead: Mutex::default(),
            has_ended: AtomicBool::new(false),
            bell,
            owner,
        }
    }

    fn reader(&self) -> &runtime::LogReader {
        self.reader.as_ref().expect("there until dropped")
    }

    fn ahead(&self) -> MutexGuard<'_, VecDeque<Ahead>> {
        self.ahead.lock().expect("no thread panics under this lock")
    }

    /// Takes the next events from the log, as many as there are.
    fn take(&self) -> Result<(), Error> {
        let mut gap = self.taking.lock().expect("no thread panics under this lock");
        let (mut taken, mut bytes) = (Vec::new(), 0);
        let mut failure = None;
        while !self.has_ended.load(Acquire) && taken.len() < AHEAD_EVENTS && bytes < AHEAD_BYTES {
            match self.reader().try_next() {
                Ok(Some(LogNews::Event(event))) => {
                    if self.is_own.is_none_or(|is_own| is_own == event.is_own) {
                        bytes += event.data.len();
                        // No other thread reads on meanwhile.
                        let position = self.reader().place().into();
                        taken.push(Ahead { event, missing: std::mem::take(&mut *gap).missing(), position });
                    }
                }
                Ok(Some(LogNews::Gap(Some(count)))) => gap.count = gap.count.saturating_add(count),
                Ok(Some(LogNews::Gap(None))) => gap.is_unknown = true,
                Ok(Some(LogNews::Ready)) if self.to_end => self.has_ended.store(true, Release),
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(error) => {
                    failure = Some(error);
                    break;
                }
            }
        }
        // What was taken before a failure is read first. The next call fails again.
        let is_any = !taken.is_empty();
        self.ahead().extend(taken);
        failure.filter(|_| !is_any).map_or(Ok(()), Err)
    }

    fn pop<'py>(&self, py: Python<'py>) -> PyResult<Option<RawEvent<'py>>> {
        let mut next = self.ahead().pop_front();
        if next.is_none() {
            py.detach(|| self.take()).or_raise()?;
            next = self.ahead().pop_front();
        }
        let Some(Ahead { event, missing, position }) = next else { return Ok(None) };
        Ok(Some(raw_event(py, &event, missing, position)))
    }
}

impl Drop for LogReader {
    fn drop(&mut self) {
        let reader = self.reader.take();
        if self.owner.is_forked() {
            std::mem::forget(reader);
        } else {
            // It may be the last to hold the log. Closing that waits for threads that may be calling a store written in Python.
            let _ = Python::try_attach(|py| py.detach(|| drop(reader)));
        }
    }
}

#[pymethods]
impl LogReader {
    /// The next event, or None if there is none.
    fn try_next<'py>(&self, py: Python<'py>) -> PyResult<Option<RawEvent<'py>>> {
        self.owner.check()?;
        let next = self.pop(py)?;
        if next.is_some() {
            return Ok(next);
        }
        self.bell.event_loop.rearm();
        let next = self.pop(py)?;
        if next.is_none() && self.has_ended.load(Acquire) {
            // The reader has just come to its end. The event loop has looked at `ended` before, and would wait for ever.
            self.bell.event_loop.ring();
        }
        Ok(next)
    }

    /// From now on, `arrivals` gets `token` when an event arrives after `try_next` has found none, and when the reader has ended.
    fn ring(&self, arrivals: &Bound<'_, Arrivals>, token: u64) -> PyResult<()> {
        self.owner.check()?;
        self.bell.event_loop.set(arrivals.get(), token);
        // There may be something already.
        self.bell.ring();
        Ok(())
    }

    /// The next event. None after `timeout` seconds (None: wait for ever), or when the reader has ended.
    fn next<'py>(&self, py: Python<'py>, timeout: Option<f64>) -> PyResult<Option<RawEvent<'py>>> {
        let until = seconds(timeout)?.map(|time| Instant::now() + time);
        loop {
            // Before the look, so that no event is overlooked that came before the end.
            let has_ended = self.ended()?;
            let next = self.pop(py)?;
            let left = until.map_or(Duration::MAX, |until| until.saturating_duration_since(Instant::now()));
            if next.is_some() || has_ended || left.is_zero() {
                return Ok(next);
            }
            if !self.ended()? {
                py.detach(|| self.bell.wait(left.min(SLICE)));
                py.check_signals()?;
            }
        }
    }

    /// How many events are missing after the last one that was returned, and the position after them. `take`: no later event reports
    /// them again. -1: the disk has lost an unknown number.
    fn trailing_gap(&self, py: Python<'_>, take: bool) -> PyResult<(i64, u64)> {
        self.owner.check()?;
        Ok(py.detach(|| {
            let mut gap = self.taking.lock().expect("no thread panics under this lock");
            let is_unknown = gap.is_unknown && self.reader().has_lost();
            let count = if self.ahead().is_empty() { Gap { count: gap.count, is_unknown }.missing() } else { 0 };
            if take && count != 0 {
                (gap.count, gap.is_unknown) = (0, gap.is_unknown && !is_unknown);
            }
            (count, self.reader().place().into())
        }))
    }

    /// Does the reader wait for the repair of a damaged record?
    #[getter]
    fn is_stalled(&self, py: Python<'_>) -> PyResult<bool> {
        self.owner.check()?;
        Ok(py.detach(|| self.reader().is_stalled()))
    }

    /// Has it read to the end, or was it closed itself? The end of the log or the node does not count.
    #[getter]
    fn is_finished(&self) -> bool {
        self.has_ended.load(Acquire)
    }

    /// Ends the reader, and wakes those that wait for it.
    fn close(&self, py: Python<'_>) {
        if !self.owner.is_forked() {
            self.has_ended.store(true, Release);
            self.ahead().clear();
            py.detach(|| self.reader().close());
        }
    }

    /// Is the reader at its end or closed, or is the log closed, or has the node stopped?
    #[getter]
    fn ended(&self) -> PyResult<bool> {
        self.owner.check()?;
        Ok(self.has_ended.load(Acquire) || self.reader().is_closed())
    }
}
