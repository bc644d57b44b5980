//! Consensus-backed keys and claims on them. `bruit._agreement`, `bruit._locks` and `bruit._elections` wrap them in the
//! public classes, and convert keys and values to bytes.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use bruit_core::consensus::calls::claims::OnExpiry;
use bruit_core::consensus::calls::errors::released;
use bruit_core::engine;
use bruit_core::error::{Code, Error, Result};
use bruit_core::runtime::{self, AgreedEntry, AgreedHistory, AgreedKeys, Claimed, HistoryEvent, Wait};
use pyo3::prelude::*;

use crate::errors::OrRaise;
use crate::greenlet::Greenlet;
use crate::loop_waker::LoopWaker;
use crate::owner::{Owned, Owner};
use crate::pending::Pending;
use crate::subscription::{Next, ReadyFn, Source, Subscription, converted};
use crate::wait::{SLICE, deadline, left, seconds, wait};

/// The agreed keys under one name.
#[pyclass(frozen, module = "bruit._native")]
pub struct Agreed(pub Owned<AgreedKeys>);

impl Agreed {
    pub fn open(node: &runtime::Node, owner: &Arc<Owner>, name: &str) -> PyResult<Agreed> {
        Ok(Agreed(Owned::new(node.agreed(name).or_raise()?, owner)))
    }
}

/// (key, value or None, version, writer, holders with their fencing tokens, `is_old`)
pub type RawEntry = (Vec<u8>, Option<Vec<u8>>, u64, Option<String>, Vec<(String, u64)>, bool);

fn raw(entry: AgreedEntry) -> RawEntry {
    let writer = entry.writer.as_ref().map(ToString::to_string);
    let holders = entry.holders.iter().map(|(member, fence)| (member.to_string(), *fence)).collect();
    (entry.key, entry.value, entry.version, writer, holders, entry.is_old)
}

#[pymethods]
impl Agreed {
    /// Submits a claim on a key, without waiting for the grant.
    fn claim(&self, py: Python<'_>, key: &[u8], permits: u32, priority: u32, waits: bool) -> PyResult<Claim> {
        let keys = self.0.act()?;
        let claimed = py.detach(|| keys.claim(key, engine::Claim { permits, priority, waits })).or_raise()?;
        Ok(Claim(Owned::new(Mutex::new(Some(Arc::new(claimed))), &self.0.owner)))
    }

    /// Joins the election for a key.
    fn stand(&self, py: Python<'_>, key: &[u8], priority: u32) -> PyResult<Candidacy> {
        let keys = self.0.act()?;
        py.detach(|| keys.candidacy(key, priority)).map(|it| Candidacy(Owned::new(it, &self.0.owner))).or_raise()
    }

    fn with_lock_delay(&self, delay: f64) -> PyResult<Agreed> {
        let keys = self.0.get()?.with_lock_delay(seconds(Some(delay))?.unwrap_or_default());
        Ok(Agreed(Owned::new(keys, &self.0.owner)))
    }

    fn reopen(&self) -> PyResult<Agreed> {
        Ok(Agreed(Owned::new(self.0.get()?.reopen(), &self.0.owner)))
    }

    fn close(&self, py: Python<'_>) {
        if let Some(keys) = self.0.here() {
            py.detach(|| keys.close());
        }
    }

    fn is_stale(&self, py: Python<'_>) -> PyResult<bool> {
        let keys = self.0.get()?;
        py.detach(|| keys.is_stale()).or_raise()
    }

    fn other_leader(&self, py: Python<'_>, key: &[u8]) -> PyResult<Option<String>> {
        let keys = self.0.get()?;
        Ok(py.detach(|| keys.other_leader(key)).or_raise()?.map(|(name, _)| name.to_string()))
    }

    /// The seconds that a try-lock gives the voters.
    fn try_lock_timeout(&self, py: Python<'_>) -> PyResult<f64> {
        let keys = self.0.act()?;
        Ok(py.detach(|| keys.try_lock_timeout()).or_raise()?.as_secs_f64())
    }

    #[getter]
    fn reads_consistently(&self) -> PyResult<bool> {
        Ok(self.0.get()?.reads_consistently())
    }

    fn revision(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Pending> {
        let (keys, wait) = (self.0.act()?.clone(), wait(timeout)?);
        Ok(Pending::begin(py, &self.0.owner, async move { keys.revision_task(wait).await }))
    }

    fn consistent_entry(&self, py: Python<'_>, key: &[u8], timeout: Option<f64>) -> PyResult<Pending> {
        let (keys, key, wait) = (self.0.act()?.clone(), key.to_vec(), wait(timeout)?);
        Ok(Pending::begin(py, &self.0.owner, async move { Ok(keys.get_consistent_task(&key, wait).await?.map(raw)) }))
    }

    fn consistent_entries(&self, py: Python<'_>, prefix: &[u8], timeout: Option<f64>) -> PyResult<Pending> {
        let (keys, prefix, wait) = (self.0.act()?.clone(), prefix.to_vec(), wait(timeout)?);
        let read =
            async move { Ok(Vec::from_iter(keys.list_consistent_task(&prefix, wait).await?.into_iter().map(raw))) };
        Ok(Pending::begin(py, &self.0.owner, read))
    }

    fn refresh(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Pending> {
        let (keys, wait) = (self.0.act()?.clone(), wait(timeout)?);
        Ok(Pending::begin(py, &self.0.owner, async move { keys.refresh_task(wait).await }))
    }

    fn entry(&self, py: Python<'_>, key: &[u8]) -> PyResult<Option<RawEntry>> {
        let keys = self.0.get()?;
        let entry = py.detach(|| keys.get_local(key)).or_raise()?;
        Ok(entry.map(raw))
    }

    fn entries(&self, py: Python<'_>, prefix: &[u8]) -> PyResult<Vec<RawEntry>> {
        let keys = self.0.get()?;
        let entries = py.detach(|| keys.list_local(prefix)).or_raise()?;
        Ok(entries.into_iter().map(raw).collect())
    }

    fn watch_since(&self, py: Python<'_>, prefix: &[u8], revision: u64) -> PyResult<Subscription> {
        let keys = self.0.get()?;
        Ok(Subscription::new(py.detach(|| keys.watch_since(prefix, revision)).or_raise()?, &self.0.owner))
    }

    fn watch(&self, py: Python<'_>, prefix: &[u8]) -> PyResult<Subscription> {
        let keys = self.0.get()?;
        let begin = || {
            let watch = keys.watch()?;
            // A key that changes meanwhile is reported twice, its newer state last.
            Ok(AgreedWatch { watch, prefix: prefix.to_vec(), existing: Mutex::new(keys.list_local(prefix)?.into()) })
        };
        Ok(Subscription::new(py.detach(begin).or_raise()?, &self.0.owner))
    }
}

/// A claim on a key. Dropping it releases it, so `bruit._claims` holds a reference until the explicit release.
#[pyclass(frozen, module = "bruit._native")]
pub struct Claim(Owned<Held>);

/// None after release. A thread that waits for the claim holds its own reference.
type Held = Mutex<Option<Arc<Claimed>>>;

fn of(claimed: &Held) -> Result<Arc<Claimed>> {
    let claimed = claimed.lock().expect("no thread panics under this lock").clone();
    claimed.ok_or_else(released)
}

/// Waits for one time slice. Returns None if the claim is not granted yet and time remains.
fn slice(claimed: &Claimed, until: Option<Instant>) -> Option<Result<u64>> {
    let left = left(until);
    match claimed.wait(Wait::For(left.min(SLICE))) {
        Err(Error { code: Code::Timeout | Code::NoQuorum, .. }) if left > SLICE => None,
        done => Some(done),
    }
}

impl Claim {
    fn poll_with(&self, waker: &Waker) -> PyResult<Option<u64>> {
        let held = self.0.get()?;
        let claimed = of(&held).or_raise()?;
        let polled = pin!(claimed.wait_async()).poll(&mut Context::from_waker(waker));
        match polled {
            Poll::Ready(granted) => granted.map(Some).or_raise(),
            Poll::Pending => Ok(None),
        }
    }
}

#[pymethods]
impl Claim {
    /// Returns the fencing token. Raises `LostError` if the claim is lost, or `BusyError` if it is not granted yet.
    fn check(&self) -> PyResult<u64> {
        let held = self.0.get()?;
        of(&held).and_then(|claimed| claimed.check_with(OnExpiry::Remember)).or_raise()
    }

    /// Waits for the grant and returns the fencing token.
    fn wait(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<u64> {
        let held = self.0.get()?;
        let until = deadline(timeout)?;
        if let Some(greenlet) = Greenlet::current(py)? {
            // The loop below then has the outcome without waiting.
            while self.poll_with(&greenlet.waker)?.is_none() && !left(until).is_zero() {
                greenlet.park(left(until))?;
            }
        }
        loop {
            // Another thread may release the claim meanwhile.
            let claimed = of(&held).or_raise()?;
            if let Some(done) = py.detach(move || slice(&claimed, until)) {
                return done.or_raise();
            }
            py.check_signals()?;
            self.0.owner.check()?;
        }
    }

    /// Returns whether a try-lock was refused because the voters grant nothing yet, and not because the key is held.
    fn is_premature(&self) -> PyResult<bool> {
        let held = self.0.get()?;
        Ok(of(&held).or_raise()?.is_premature())
    }

    /// The event loop version of `wait`. Returns None while the claim is pending, and signals `token` on `waker` once
    /// when that may have changed.
    fn poll(&self, waker: &Bound<'_, LoopWaker>, token: u64) -> PyResult<Option<u64>> {
        self.0.owner.check_loop(waker.get())?;
        self.poll_with(&waker.get().for_token(token))
    }

    /// Transfers the key to another member that is waiting for it.
    fn hand_over(&self, py: Python<'_>, to: String, timeout: Option<f64>) -> PyResult<Pending> {
        let held = self.0.get()?;
        let (claimed, wait) = (of(&held).or_raise()?, wait(timeout)?);
        Ok(Pending::begin(py, &self.0.owner, async move { claimed.hand_over_task(&to, wait).await }))
    }

    /// Releases the key or withdraws the pending claim, without blocking.
    fn release(&self, py: Python<'_>) -> PyResult<()> {
        let held = self.0.get()?;
        py.detach(|| {
            let claimed = held.lock().expect("no thread panics under this lock").take();
            drop(claimed);
        });
        Ok(())
    }
}

/// A candidate in an election, which the node keeps standing until it withdraws or is dropped.
#[pyclass(frozen, module = "bruit._native")]
pub struct Candidacy(Owned<runtime::Candidacy>);

#[pymethods]
impl Candidacy {
    /// Returns the fencing token. Raises `BusyError` before the first grant, and `LostError` between a loss and the
    /// next grant.
    fn check(&self, py: Python<'_>) -> PyResult<u64> {
        // Only a failing check can need the engine's lock.
        let own = self.0.unchecked();
        own.claim().and_then(|claim| claim.check()).or_else(|_| py.detach(|| own.check())).or_raise()
    }

    /// Transfers the leadership to another candidate.
    fn hand_over(&self, py: Python<'_>, to: String, timeout: Option<f64>) -> PyResult<Pending> {
        let (claimed, wait) = (self.0.act()?.claim().or_raise()?, wait(timeout)?);
        Ok(Pending::begin(py, &self.0.owner, async move { claimed.hand_over_task(&to, wait).await }))
    }

    /// Leaves the election, without blocking. Does nothing in a forked child.
    fn withdraw(&self, py: Python<'_>) {
        let own = self.0.unchecked();
        py.detach(|| own.withdraw());
    }
}

/// A running handler or job, for which `leave` keeps the node's claims valid.
#[pyclass(frozen, module = "bruit._native")]
pub struct Work(Owned<Mutex<Option<runtime::Work>>>);

impl Work {
    /// A node that does not run has no claims, so its work is empty.
    pub fn begin(py: Python<'_>, node: &runtime::Node, owner: &Arc<Owner>) -> PyResult<Work> {
        let work = py.detach(|| node.begin_work().ok());
        Ok(Work(Owned::new(Mutex::new(work), owner)))
    }
}

#[pymethods]
impl Work {
    /// This work is about to block in `leave`: invalidates the node's claims without releasing them.
    fn abandon_claims(&self, py: Python<'_>) {
        if let Some(work) = self.0.here() {
            py.detach(|| {
                work.lock().expect("no thread panics under this lock").iter().for_each(runtime::Work::abandon_claims)
            });
        }
    }

    /// Marks the work as finished. Idempotent.
    fn release(&self, py: Python<'_>) {
        if let Some(work) = self.0.here() {
            py.detach(|| drop(work.lock().expect("no thread panics under this lock").take()));
        }
    }
}

/// Yields the existing agreed keys, and then their changes.
struct AgreedWatch {
    watch: runtime::AgreedWatch,
    prefix: Vec<u8>,
    existing: Mutex<VecDeque<AgreedEntry>>,
}

impl Source for AgreedWatch {
    fn pop<'py>(&self, py: Python<'py>) -> Next<'py> {
        let existing = self.existing.lock().expect("no thread panics under this lock").pop_front();
        if let Some(entry) = existing {
            return converted(py, Some(raw(entry)));
        }
        let is_wanted =
            |next: &Result<(Vec<u8>, _)>| next.as_ref().map_or(true, |(key, _)| key.starts_with(&self.prefix));
        let change = match py.detach(|| std::iter::from_fn(|| self.watch.try_next().transpose()).find(is_wanted)) {
            // The node has stopped.
            Some(Err(error)) if error.code != Code::NoQuorum => {
                py.detach(|| self.watch.close());
                None
            }
            change => change.transpose().or_raise()?,
        };
        let shown = |(key, entry): (Vec<u8>, Option<AgreedEntry>)| match entry {
            Some(entry) => raw(entry),
            None => (key, None, 0, None, Vec::new(), false),
        };
        converted(py, change.map(shown))
    }

    fn on_ready(&self, f: ReadyFn) {
        self.watch.on_ready(f);
    }

    fn close(&self) {
        self.watch.close();
    }

    fn is_closed(&self) -> bool {
        self.watch.is_closed()
    }
}

/// Yields (entry, `ends_transaction`) for a change, and the revision for a gap.
impl Source for AgreedHistory {
    fn pop<'py>(&self, py: Python<'py>) -> Next<'py> {
        loop {
            return match py.detach(|| self.try_next()).or_raise()? {
                Some(HistoryEvent::Change { entry, ends_transaction }) => {
                    converted(py, Some((raw(entry), ends_transaction)))
                }
                Some(HistoryEvent::Gap { revision }) => converted(py, Some(revision)),
                Some(_) => continue,
                None => Ok(None),
            };
        }
    }

    fn on_ready(&self, f: ReadyFn) {
        AgreedHistory::on_ready(self, f);
    }

    fn close(&self) {
        AgreedHistory::close(self);
    }

    fn is_closed(&self) -> bool {
        AgreedHistory::is_closed(self)
    }
}
