//! Replicated event logs. `bruit._eventlog` wraps them in the public classes.
//!
//! Appends wait for the disk and reads may too, so both release the GIL.

use std::cmp::Ordering;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{AcqRel, Acquire};

use bruit_core::Config;
use bruit_core::error::{Code, Error, Result};
use bruit_core::log::store::Store;
use bruit_core::message::Body;
use bruit_core::replication::version_vector::{Dot, Writer};
use bruit_core::runtime::{
    self, ActivityFilter, ConsumerId, ConsumerOptions, JobId, JobVerdict, LogAccess, Place, Selection, StoredFn, Wait,
};
use bruit_os::simulated;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyString};

use crate::activity::{RawExchange, choice, exchange, tell};
use crate::bytes::text_payload;
use crate::collection::{Waiter, copies};
use crate::errors::{OrRaise, error};
use crate::log_event::{RawEvent, raw_event};
use crate::log_reader::LogReader;
use crate::log_store::OwnStore;
use crate::loop_waker::LoopWaker;
use crate::node::Node;
use crate::owner::{Access, Owned};
use crate::pending::Pending;
use crate::subscription::Subscription;
use crate::wait::{Receiver, acknowledgement, canceled, channel, receive, seconds, wait};

/// An open log, shared by all Python objects that refer to it.
#[pyclass(frozen, module = "bruit._native")]
pub struct EventLog {
    log: Owned<runtime::EventLog>,
    is_closed: Arc<AtomicBool>,
    /// The store, if it is written in Python.
    store: Option<Arc<OwnStore>>,
    #[pyo3(get)]
    checks_options: bool,
}

impl EventLog {
    fn log(&self) -> PyResult<Access<'_, runtime::EventLog>> {
        let log = self.log.get()?;
        if self.is_closed.load(Acquire) {
            return Err(error(Code::State, &format!("{:?} is closed; nothing changed", log.name())));
        }
        Ok(log)
    }

    /// Runs a blocking call. If that waits for the stores, it gets a thread, so that Ctrl-C and other greenlets need not
    /// wait too.
    fn ask<T: Send + 'static>(
        &self,
        py: Python<'_>,
        call: impl FnOnce(&runtime::EventLog) -> Result<T> + Send + 'static,
    ) -> PyResult<T> {
        let access = self.log()?;
        let log: &runtime::EventLog = &access;
        if !py.detach(|| is_real_client(log)) {
            return py.detach(|| call(log)).or_raise();
        }
        let ((sender, receiver), log) = (channel(py)?, log.clone());
        let thread = std::thread::Builder::new().name("bruit-wait".into()).spawn(move || sender.send(call(&log)));
        thread.map_err(|e| Error::io("cannot start a thread", &e)).or_raise()?;
        self.answer(py, receiver)
    }

    fn answer<T: Send>(&self, py: Python<'_>, mut receiver: Receiver<'_, Result<T>>) -> PyResult<T> {
        receive(py, &self.log.owner, &mut receiver, None, || ())?.unwrap_or_else(|_| Err(canceled())).or_raise()
    }

    fn writable(&self) -> PyResult<Access<'_, runtime::EventLog>> {
        self.log.owner.check_awake().and_then(|()| self.log())
    }
}

impl Drop for EventLog {
    fn drop(&mut self) {
        if self.store.is_some() {
            self.log.drop_detached();
        }
    }
}

/// The topic and data of each event to append.
type Events<'py> = Vec<(Bound<'py, PyString>, Bound<'py, PyAny>)>;

/// (topic, since, until, member, writer, after, last)
type RawSelection = (String, u64, Option<u64>, Option<String>, u64, u64, Option<u64>);

/// (topic, ack_timeout, max_attempts, dead_letter, max_unacked, concurrency, ordered, since)
type RawOptions = (String, Option<f64>, u32, String, u32, u32, bool, u64);

/// The fields of `bruit.LogStats` and `bruit.ReaderStats`.
type RawStats = (u64, u64, u64, Option<f64>, Option<f64>);
type RawReader = (String, u64, Option<u64>, String, u64, u64);

fn read<'py>(events: &Events<'py>) -> PyResult<Vec<(String, Bound<'py, PyBytes>)>> {
    events.iter().map(|(topic, data)| Ok((topic.to_string(), text_payload(data)?))).collect()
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
        let (node, owner) = (node.get().acting()?, node.get().owner());
        let mut config = Config::new();
        options.iter().try_for_each(|(key, value)| config.set(key, value)).or_raise()?;
        let config = (!options.is_empty()).then_some(&config);
        let mut access = LogAccess::default();
        rules.iter().try_for_each(|(topic, readers, writers)| access.limit(topic, readers, writers)).or_raise()?;
        let store = store.map(|store| Arc::new(OwnStore::new(store)));
        let own = store.clone().map(|store| store as Arc<dyn Store>);
        let log = py.detach(|| node.begin_log(name, access, config, own)).or_raise()?;
        let checks_options = node.behaviour(None).checks_log_options;
        Ok(EventLog { log: Owned::new(log, owner), is_closed: Arc::default(), store, checks_options })
    }

    #[getter]
    fn is_ordered(&self) -> bool {
        self.log.constant().is_ordered()
    }

    #[getter]
    fn name(&self) -> &str {
        self.log.constant().name()
    }

    #[getter]
    fn is_closed(&self) -> bool {
        self.is_closed.load(Acquire) || self.log.get().is_ok_and(|log| log.is_deleted())
    }

    fn check_catalog(&self) -> PyResult<()> {
        self.log.get().map_or(Ok(()), |log| log.check_catalog().or_raise())
    }

    #[getter]
    fn is_complete(&self) -> PyResult<bool> {
        Ok(self.log()?.is_complete())
    }

    /// The wait of an opening, if it must wait.
    fn first_sync(&self, py: Python<'_>) -> PyResult<Option<Pending>> {
        let open = self.log()?;
        let begin = |log: runtime::EventLog| {
            Pending::begin(py, &self.log.owner, async move { log.first_sync_task(None).await })
        };
        Ok((!open.is_readable()).then(|| begin(open.clone())))
    }

    fn settled(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Pending> {
        let (log, wait) = (self.log()?.clone(), wait(timeout)?);
        let wait = (timeout.is_some() || log.is_readable()).then_some(wait);
        Ok(Pending::begin(py, &self.log.owner, async move { log.first_sync_task(wait).await }))
    }

    /// The wait that follows `append_start`, if there is one.
    fn await_stores(&self, py: Python<'_>, event: u64) -> PyResult<Option<Pending>> {
        let open = self.log.get()?;
        let begin =
            |log: runtime::EventLog| Pending::begin(py, &self.log.owner, async move { log.stores_task(event).await });
        Ok(open.appends_await_stores().then(|| begin(open.clone())))
    }

    fn catch_up_stall(&self) -> PyResult<Option<(String, &'static str)>> {
        Ok(self.log()?.catch_up_stall())
    }

    fn __len__(&self, py: Python<'_>) -> PyResult<usize> {
        let log = self.log()?;
        Ok(usize::try_from(py.detach(|| log.len())).unwrap_or(usize::MAX))
    }

    fn try_len(&self, py: Python<'_>) -> PyResult<u64> {
        self.ask(py, runtime::EventLog::try_len)
    }

    fn close(&self, py: Python<'_>) -> PyResult<()> {
        if self.log.owner.is_forked() || self.is_closed.swap(true, AcqRel) {
            return Ok(());
        }
        let log = self.log.unchecked();
        let closed = py.detach(|| log.close());
        self.end_store(py);
        closed.or_raise()
    }

    /// Closes the application's store, after the log or the node has closed.
    fn end_store(&self, py: Python<'_>) {
        if let Some(store) = self.store.as_ref().filter(|_| !self.log.owner.is_forked()) {
            py.detach(|| store.end());
        }
    }

    /// Appends events, and returns the number of the last one once they are stored, and whether the key was known.
    fn append(&self, py: Python<'_>, events: Events<'_>, key: Option<&[u8]>) -> PyResult<(u64, bool)> {
        let (log, events) = (self.log()?, read(&events)?);
        let events: Vec<(&str, &[u8])> = events.iter().map(|(topic, data)| (&**topic, data.as_bytes())).collect();
        // The core's own wait for the stores would ignore Ctrl-C.
        let stored = py.detach(|| match key {
            _ if is_real_client(&log) || log.appends_await_stores() && !simulated::is_active() => None,
            Some(key) => Some(log.append_once(key, &events)),
            None => Some(log.append_all(&events).map(|last| (last, false))),
        });
        if let Some(stored) = stored {
            return stored.or_raise();
        }
        let (sender, receiver) = channel(py)?;
        py.detach(|| log.append_start(key, &events, Box::new(|stored| sender.send(stored))));
        let (last, is_known) = self.answer(py, receiver)?;
        if py.detach(|| log.appends_await_stores()) {
            let log = log.clone();
            Pending::begin(py, &self.log.owner, async move { log.stores_task(last).await }).wait_result(py)?;
        }
        Ok((last, is_known))
    }

    /// The event loop version of `append`: `waker` gets `token` with the encoded result or an exception.
    fn append_start(
        &self,
        events: Events<'_>,
        key: Option<&[u8]>,
        waker: &Bound<'_, LoopWaker>,
        token: u64,
    ) -> PyResult<()> {
        self.log.owner.check_loop(waker.get())?;
        let (log, events, stored) = (self.writable()?, read(&events)?, on_stored(waker.get(), token));
        let events: Vec<(&str, &[u8])> = events.iter().map(|(topic, data)| (&**topic, data.as_bytes())).collect();
        waker.py().detach(|| log.append_start(key, &events, stored));
        Ok(())
    }

    /// Waits for `others` members to acknowledge an event: a count, -1 for a majority, or -2 for all.
    fn wait(&self, py: Python<'_>, event: u64, others: i64, timeout: Option<f64>) -> PyResult<()> {
        let (others, log) = (copies(others), self.log()?);
        let begin = |f| log.wait_start(event, others, f);
        let check = || log.wait(event, others, Wait::Now);
        acknowledgement(py, &self.log.owner, timeout, begin, |id| log.stop_waiting(id), check)
    }

    /// The event loop version of `wait`: `waker` gets `token` on acknowledgement, or with an exception if the wait is aborted.
    /// Returns an ID for `stop_waiting`, or None if the event is already acknowledged.
    fn wait_start(
        &self,
        py: Python<'_>,
        event: u64,
        others: i64,
        waker: &Bound<'_, LoopWaker>,
        token: u64,
    ) -> PyResult<Option<u64>> {
        self.log.owner.check_loop(waker.get())?;
        let (others, log) = (copies(others), self.log()?);
        let mut waiter = Waiter::new(waker.get(), token);
        py.detach(|| log.wait_start(event, others, move || waiter.end(None))).or_raise()
    }

    fn stop_waiting(&self, wait: u64) {
        if let Some(log) = self.log.here() {
            log.stop_waiting(wait);
        }
    }

    /// Runs an anti-entropy exchange with a member and returns the result.
    fn exchange(&self, py: Python<'_>, member: Option<&str>, timeout: Option<f64>) -> PyResult<RawExchange> {
        let log = self.log()?;
        exchange(py, &self.log.owner, timeout, |f| log.exchange_start(member, f), |id| log.stop_exchange(id))
    }

    /// The event loop version of `exchange`: `waker` gets `token` with the result. Returns an ID for `stop_exchange`.
    fn exchange_start(
        &self,
        py: Python<'_>,
        member: Option<&str>,
        waker: &Bound<'_, LoopWaker>,
        token: u64,
    ) -> PyResult<u64> {
        self.log.owner.check_loop(waker.get())?;
        let (log, f) = (self.log()?, tell(waker, token));
        py.detach(|| log.exchange_start(member, f)).or_raise()
    }

    fn stop_exchange(&self, exchange: u64) {
        if let Some(log) = self.log.here() {
            log.stop_exchange(exchange);
        }
    }

    fn choose_by(&self, name: &str) -> PyResult<()> {
        self.log()?.choose_by(choice(name)?).or_raise()
    }

    /// Opens an activity feed. `wanted` selects created events, received events and exchanges.
    fn activity(
        &self,
        py: Python<'_>,
        wanted: (bool, bool, bool),
        topic: String,
        member: String,
    ) -> PyResult<Subscription> {
        let (log, mut filter) = (self.log()?, ActivityFilter::default());
        (filter.created, filter.received, filter.exchanged) = wanted;
        (filter.topic, filter.member) = (topic, member);
        Ok(Subscription::new(py.detach(|| log.activity(filter)).or_raise()?, &self.log.owner))
    }

    /// Returns the causal order of two events, each given as (writer, number).
    fn compare(&self, py: Python<'_>, a: (u64, u64), b: (u64, u64)) -> PyResult<&'static str> {
        let (log, a, b) = (self.log()?, dot(a)?, dot(b)?);
        Ok(match py.detach(|| log.compare(a, b)).or_raise()? {
            Some(Ordering::Less) => "before",
            Some(Ordering::Greater) => "after",
            Some(Ordering::Equal) => "equal",
            None => "concurrent",
        })
    }

    /// Reads the selected events. `is_own` selects only local or only remote events.
    fn read(
        &self,
        py: Python<'_>,
        raw: RawSelection,
        position: Option<u64>,
        is_own: Option<bool>,
        to_end: bool,
    ) -> PyResult<Subscription> {
        let (log, mut selection) = (self.log()?, Selection::default());
        selection.writer = Writer::new(raw.4);
        (selection.topic, selection.since, selection.until, selection.member, _, selection.after, selection.last) = raw;
        let reader = py.detach(|| log.select(selection, position.map(Place::from))).or_raise()?;
        Ok(Subscription::new(LogReader::new(self.is_closed.clone(), reader, is_own, to_end), &self.log.owner))
    }

    /// A named reader's last `done` position.
    fn place(&self, py: Python<'_>, reader: &str) -> PyResult<Option<u64>> {
        let log = self.log()?;
        Ok(py.detach(|| log.place(reader)).or_raise()?.map(u64::from))
    }

    fn get<'py>(&self, py: Python<'py>, id: (u64, u64)) -> PyResult<Option<RawEvent<'py>>> {
        let id = dot(id)?;
        Ok(self.ask(py, move |log| log.get(id))?.map(|event| raw_event(py, &event, 0, 0)))
    }

    fn stats(&self, py: Python<'_>) -> PyResult<RawStats> {
        let (stats, time) = (self.ask(py, runtime::EventLog::stats)?, |ms| ms as f64 / 1e3);
        Ok((stats.events, stats.writers, stats.bytes, stats.oldest.map(time), stats.newest.map(time)))
    }

    fn readers(&self, py: Python<'_>) -> PyResult<Vec<RawReader>> {
        let all = self.ask(py, runtime::EventLog::readers)?.into_iter();
        Ok(all.map(|one| (one.name, one.lag, one.position, one.topic, one.unacked, one.members)).collect())
    }

    /// The wait with which `purge` and an append with a key begin.
    fn catch_up(&self, py: Python<'_>) -> PyResult<Pending> {
        let log = self.log()?.clone();
        Ok(Pending::begin(py, &self.log.owner, async move { log.catch_up_task().await }))
    }

    fn purge(&self, py: Python<'_>) -> PyResult<()> {
        self.ask(py, runtime::EventLog::purge)
    }

    /// The event loop version of `purge`.
    fn purge_start(&self, waker: &Bound<'_, LoopWaker>, token: u64) -> PyResult<()> {
        self.log.owner.check_loop(waker.get())?;
        let (log, stored) = (self.writable()?, on_stored(waker.get(), token));
        waker.py().detach(|| log.purge_start(stored));
        Ok(())
    }

    fn consume(&self, group: &str, raw: RawOptions) -> PyResult<Subscription> {
        let (mut all, timeout) = (ConsumerOptions::default(), seconds(raw.1)?);
        (all.topic, _, all.max_attempts, all.dead_letter, all.max_unacked, all.concurrency, all.ordered, all.since) =
            raw;
        all.ack_timeout = timeout.unwrap_or(std::time::Duration::MAX);
        let log = self.writable()?;
        Ok(Subscription::new(log.consume(group, all).or_raise()?, &self.log.owner))
    }

    fn delete_group(&self, py: Python<'_>, group: String, topic: String) -> PyResult<Pending> {
        let log = self.writable()?.clone();
        Ok(Pending::begin(py, &self.log.owner, async move { log.delete_group_task(&group, &topic).await }))
    }

    fn redrive(&self, py: Python<'_>, group: String, topic: String) -> PyResult<Pending> {
        let log = self.writable()?.clone();
        Ok(Pending::begin(py, &self.log.owner, async move { log.redrive_task(&group, &topic).await }))
    }

    fn settle(&self, job: (u64, (u64, u64), u32), verdict: &str, time: Option<f64>) -> PyResult<()> {
        let ((consumer, id, attempt), time) = (job, seconds(time)?.unwrap_or(std::time::Duration::MAX));
        let verdict = match verdict {
            "ack" => JobVerdict::Ack,
            "retry" => JobVerdict::Retry(time),
            "extend" => JobVerdict::Extend(time),
            _ => JobVerdict::Reject,
        };
        self.writable()?.settle(ConsumerId(consumer), JobId { dot: dot(id)?, attempt }, verdict).or_raise()
    }

    fn done(&self, reader: &str, position: u64) -> PyResult<()> {
        self.writable()?.done(reader, Place::from(position)).or_raise()
    }
}

fn dot((writer, seq): (u64, u64)) -> PyResult<Dot> {
    let writer =
        Writer::new(writer).ok_or_else(|| error(Code::Invalid, "writer = 0: expected the writer ID of an event"))?;
    Ok(Dot { writer, seq })
}

/// Passes on the last event's number in eight bytes, and in a ninth whether the key was known.
/// In a simulation, only the core's own waits let time pass.
fn is_real_client(log: &runtime::EventLog) -> bool {
    log.is_client() && !simulated::is_active()
}

fn on_stored(waker: &LoopWaker, token: u64) -> StoredFn {
    let wakeups = waker.wakeups().clone();
    let encode = |(last, is_known): (u64, bool)| Body::new("", &[&last.to_le_bytes()[..], &[is_known.into()]].concat());
    Box::new(move |result| wakeups.push(token, Some(result.and_then(encode))))
}
