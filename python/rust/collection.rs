//! Replicated maps, sets and counters. `bruit._collections` wraps them in the public classes.
//!
//! Single-key calls keep the GIL. They are very short and never wait for a thread that needs it, whereas releasing and
//! reacquiring the GIL can take milliseconds while another thread is computing. Calls that block or read all keys release it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::*};
use std::time::Duration;

use bruit_core::Config;
use bruit_core::crdt::messages::KEY_MAX;
use bruit_core::crdt::nested;
use bruit_core::error::{Code, Error};
use bruit_core::runtime::{self, Blob, Change, CollectionKind, Copies, DataEntry, EntryView, Operation, Wait, Write};
use pyo3::exceptions::PyKeyError;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyInt, PyList, PyString, PyTuple};

use crate::activity::{RawExchange, choice, exchange, tell};
use crate::bytes::{key_bytes, written};
use crate::errors::{OrRaise, error};
use crate::loop_waker::{LoopWaker, Wakeups};
use crate::owner::{Access, Owned, Owner};
use crate::pending::Pending;
use crate::subscription::Subscription;
use crate::wait::{acknowledgement, canceled, deadline, seconds, wait};
use crate::watch::{RawEntry, Watch, key_text, raw_entry, shown, value_bytes};

/// An open collection, shared by the node and all Python objects that refer to it.
struct Opened {
    collection: Owned<runtime::Collection>,
    /// Makes reads fail after a close. They would otherwise return stale data silently.
    is_closed: AtomicBool,
}

impl Opened {
    fn collection(&self) -> PyResult<Access<'_, runtime::Collection>> {
        let collection = self.collection.unchecked();
        if self.is_closed() {
            return Err(error(Code::State, &format!("{:?} is closed; nothing changed", collection.name())));
        }
        Ok(collection)
    }

    /// Only asyncio hands out a collection before its first synchronization.
    fn readable(&self) -> PyResult<Access<'_, runtime::Collection>> {
        let collection = self.collection()?;
        if !collection.is_readable() {
            let (name, remedy) = (collection.name(), "await its `settled()` before the first read");
            return Err(error(Code::Busy, &format!("{name:?} has not synchronized, so it may lack data; {remedy}")));
        }
        Ok(collection)
    }

    /// For a write that depends on what the replica has.
    fn editable(&self) -> PyResult<Access<'_, runtime::Collection>> {
        self.collection.owner.check_awake().and_then(|()| self.readable())
    }

    fn writable(&self) -> PyResult<Access<'_, runtime::Collection>> {
        self.collection.owner.check_awake().and_then(|()| self.collection())
    }

    fn is_closed(&self) -> bool {
        self.is_closed.load(Acquire)
    }
}

/// The base class of all collection kinds. Methods with a leading underscore are internal to the package.
#[pyclass(frozen, subclass, module = "bruit._native")]
pub struct Collection(Arc<Opened>, Inside);

/// The key prefix of a nested collection within its parent. Empty at the top level.
type Inside = Arc<[u8]>;

/// A map with bytes values.
#[pyclass(frozen, subclass, mapping, extends = Collection, module = "bruit._native")]
pub struct Map;

/// Counters by key. An unused key reads as 0.
#[pyclass(frozen, subclass, mapping, extends = Collection, module = "bruit._native")]
pub struct Counters;

/// An iterator over a snapshot of the keys.
#[pyclass(module = "bruit._native")]
pub struct KeyIterator {
    keys: Box<dyn Iterator<Item = Blob> + Send + Sync>,
    of: Collection,
}

#[pymethods]
impl KeyIterator {
    fn __iter__(this: PyRef<'_, Self>) -> PyRef<'_, Self> {
        this
    }

    fn __next__<'py>(&mut self, py: Python<'py>) -> PyResult<Option<Bound<'py, PyString>>> {
        let _access = self.of.0.collection.get()?;
        self.keys.next().map(|key| key_text(py, &key[self.of.1.len()..])).transpose()
    }
}

impl Collection {
    /// Returns the collection, for calls that do not check for a fork themselves.
    pub fn checked(&self) -> PyResult<Access<'_, runtime::Collection>> {
        self.0.collection.owner.check()?;
        self.0.collection()
    }

    /// Like `checked`, for a read.
    pub fn reading(&self) -> PyResult<Access<'_, runtime::Collection>> {
        self.0.collection.owner.check()?;
        self.0.readable()
    }

    /// Like `checked`, for a write.
    pub fn acting(&self) -> PyResult<Access<'_, runtime::Collection>> {
        self.0.collection.owner.check()?;
        self.0.writable()
    }

    pub fn same(&self) -> Collection {
        Collection(self.0.clone(), self.1.clone())
    }

    /// Returns the full key, including any nesting prefix.
    fn key<'py>(&self, key: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyBytes>> {
        let bytes = key_bytes(key)?;
        Ok(if self.1.is_empty() { bytes } else { PyBytes::new(key.py(), &[&*self.1, bytes.as_bytes()].concat()) })
    }

    fn kind(&self) -> CollectionKind {
        self.0.collection.constant().kind()
    }

    /// Reads an entry in place. `f` runs under the collection's lock, so it must be short and must not call Python code.
    fn read<T>(&self, key: &Bound<'_, PyAny>, f: impl FnOnce(EntryView<'_>) -> T) -> PyResult<Option<T>> {
        let key = self.key(key)?;
        self.0.readable()?.read(key.as_bytes(), f).or_raise()
    }

    pub fn open(
        node: &runtime::Node,
        owner: &Arc<Owner>,
        kind: u32,
        name: &str,
        window: Option<Duration>,
    ) -> PyResult<Collection> {
        let kind = match kind {
            1 => CollectionKind::Map,
            2 => CollectionKind::Set,
            3 => CollectionKind::Counter,
            6 => CollectionKind::Text,
            _ => return Err(error(Code::Invalid, "kind: expected 1, 2, 3 or 6")),
        };
        let mut options = Config::new();
        options.window = window.unwrap_or_default();
        for limit in ["collection_bytes", "collection_own_bytes"] {
            options.set(limit, &node.get(limit).or_raise()?).or_raise()?;
        }
        let collection = Owned::new(node.begin_collection(kind, name, Some(&options)).or_raise()?, owner);
        Ok(Collection(Arc::new(Opened { collection, is_closed: AtomicBool::new(false) }), Inside::default()))
    }

    fn dict<'py>(&self, py: Python<'py>, entries: &[DataEntry]) -> PyResult<Bound<'py, PyDict>> {
        let (items, kind) = (PyDict::new(py), self.kind());
        for entry in entries {
            items.set_item(key_text(py, &entry.key[self.1.len()..])?, shown(py, kind, entry))?;
        }
        Ok(items)
    }

    fn scan(
        &self,
        py: Python<'_>,
        prefix: &Bound<'_, PyAny>,
        after: Option<&Bound<'_, PyAny>>,
        limit: usize,
    ) -> PyResult<Vec<DataEntry>> {
        let (prefix, collection) = (self.key(prefix)?, self.0.readable()?);
        let after = after.map(|after| self.key(after)).transpose()?;
        let (prefix, after) = (prefix.as_bytes(), after.as_ref().map(|after| after.as_bytes()));
        py.detach(|| collection.scan(prefix, after, limit)).or_raise()
    }
}

#[pymethods]
impl Collection {
    /// Creates another handle to the same collection.
    #[new]
    #[pyo3(signature = (same, *_others))]
    fn new(same: &Bound<'_, Collection>, _others: &Bound<'_, PyTuple>) -> Collection {
        same.get().same()
    }

    fn __len__(&self) -> PyResult<usize> {
        let collection = self.reading()?;
        if self.1.is_empty() {
            Ok(collection.len())
        } else {
            collection.read_all(&self.1, |_| ()).map(|all| all.len()).or_raise()
        }
    }

    fn __contains__(&self, key: &Bound<'_, PyAny>) -> PyResult<bool> {
        Ok(self.read(key, |_| ())?.is_some())
    }

    #[getter]
    fn _name(&self) -> &str {
        self.0.collection.constant().name()
    }

    #[getter]
    fn _is_complete(&self) -> PyResult<bool> {
        Ok(self.checked()?.is_complete())
    }

    #[getter]
    fn _is_closed(&self) -> bool {
        self.0.is_closed() || self.0.collection.get().is_ok_and(|collection| collection.is_deleted())
    }

    fn _close(&self, py: Python<'_>) -> PyResult<()> {
        // In a forked child, the collection belongs to the parent.
        if self.0.is_closed.swap(true, AcqRel) || self.0.collection.owner.is_forked() {
            return Ok(());
        }
        let collection = self.0.collection.unchecked();
        py.detach(|| collection.close()).or_raise()
    }

    /// Returns the keys that start with `prefix`, in byte order.
    fn _keys<'py>(&self, py: Python<'py>, prefix: &Bound<'_, PyAny>) -> PyResult<Bound<'py, PyList>> {
        let keys: PyResult<Vec<_>> = self
            .scan(py, prefix, None, usize::MAX)?
            .iter()
            .map(|entry| key_text(py, &entry.key[self.1.len()..]))
            .collect();
        PyList::new(py, keys?)
    }

    /// Returns the keys that start with `prefix`, and their values.
    fn _items<'py>(&self, py: Python<'py>, prefix: &Bound<'_, PyAny>) -> PyResult<Bound<'py, PyDict>> {
        self._scan(py, prefix, None, usize::MAX)
    }

    fn _scan<'py>(
        &self,
        py: Python<'py>,
        prefix: &Bound<'_, PyAny>,
        after: Option<&Bound<'_, PyAny>>,
        limit: usize,
    ) -> PyResult<Bound<'py, PyDict>> {
        self.dict(py, &self.scan(py, prefix, after, limit)?)
    }

    fn _range<'py>(
        &self,
        first: &Bound<'py, PyAny>,
        end: Option<&Bound<'py, PyAny>>,
        limit: usize,
    ) -> PyResult<Bound<'py, PyDict>> {
        let (first, end) = (self.key(first)?, end.map(|end| self.key(end)).transpose()?);
        let mut page =
            self.0.readable()?.range(first.as_bytes(), end.as_ref().map(|end| end.as_bytes()), limit).or_raise()?;
        page.retain(|entry| entry.key.starts_with(&self.1));
        self.dict(first.py(), &page)
    }

    fn _iter(&self) -> PyResult<KeyIterator> {
        Ok(KeyIterator { keys: Box::new(self.0.readable()?.keys(&self.1).or_raise()?), of: self.same() })
    }

    fn _entry<'py>(&self, py: Python<'py>, key: &Bound<'_, PyAny>) -> PyResult<Option<RawEntry<'py>>> {
        let entry = self.read(key, |entry| DataEntry::from(entry))?;
        entry.map_or(Ok(None), |entry| raw_entry(py, self.kind(), self.1.len(), Change::Put(entry)))
    }

    /// Returns all concurrently written values of a key, newest first.
    fn _siblings<'py>(&self, py: Python<'py>, key: &Bound<'_, PyAny>) -> PyResult<Vec<Bound<'py, PyBytes>>> {
        let key = self.key(key)?;
        let found = self.0.readable()?.siblings(key.as_bytes()).or_raise()?;
        Ok(found.iter().map(|entry| value_bytes(py, entry.view())).collect())
    }

    /// Returns the number of the write, for `_wait`.
    fn _put(
        &self,
        key: &Bound<'_, PyAny>,
        value: &Bound<'_, PyAny>,
        ttl: Option<f64>,
        if_local_version: Option<u64>,
    ) -> PyResult<u64> {
        let (key, value, life) = (self.key(key)?, written(value)?, seconds(ttl)?);
        let (key, value) = (key.as_bytes(), value.as_bytes());
        match if_local_version {
            None => self.0.writable()?.put(key, value, life).or_raise(),
            Some(version) => self.0.editable()?.put_if_local(key, version, value, life).or_raise(),
        }
    }

    fn _insert(&self, element: &Bound<'_, PyAny>, ttl: Option<f64>) -> PyResult<u64> {
        let (element, life) = (self.key(element)?, seconds(ttl)?);
        self.0.writable()?.insert(element.as_bytes(), life).or_raise()
    }

    /// For a set, `value` is ignored.
    fn _put_ephemeral(
        &self,
        key: &Bound<'_, PyAny>,
        value: &Bound<'_, PyAny>,
        ttl: Option<f64>,
        if_local_version: Option<u64>,
    ) -> PyResult<u64> {
        let (key, value) = (self.key(key)?, written(value)?);
        let operation =
            if self.kind() == CollectionKind::Set { Operation::Insert } else { Operation::Put(value.as_bytes()) };
        let mut write = Write::new(key.as_bytes(), operation);
        (write.is_ephemeral, write.life, write.if_version) = (true, seconds(ttl)?, if_local_version);
        self.0.writable()?.write_all(&[write]).or_raise()
    }

    fn _clear(&self, key: &Bound<'_, PyAny>) -> PyResult<u64> {
        self.0.writable()?.write_all(&[Write::new(self.key(key)?.as_bytes(), Operation::Clear)]).or_raise()
    }

    fn _ttl(&self, key: &Bound<'_, PyAny>) -> PyResult<Option<f64>> {
        Ok(self.0.readable()?.ttl(self.key(key)?.as_bytes()).or_raise()?.map(|left| left.as_secs_f64()))
    }

    fn _touch(&self, key: &Bound<'_, PyAny>, ttl: Option<f64>) -> PyResult<u64> {
        self.0.editable()?.touch(self.key(key)?.as_bytes(), seconds(ttl)?).or_raise()
    }

    fn _add(&self, key: &Bound<'_, PyAny>, number: i64) -> PyResult<u64> {
        let key = self.key(key)?;
        self.0.writable()?.add(key.as_bytes(), number).or_raise()
    }

    /// Returns None if there was nothing to delete.
    fn _delete(&self, key: &Bound<'_, PyAny>) -> PyResult<Option<u64>> {
        let key = self.key(key)?;
        self.0.editable()?.delete(key.as_bytes()).or_raise()
    }

    /// Deletes all of this object's keys in one write. Returns None if there was nothing to delete.
    fn _delete_all(&self, py: Python<'_>) -> PyResult<Option<u64>> {
        let collection = self.0.writable()?;
        let is_empty = self.__len__()? == 0;
        if is_empty && collection.is_complete() {
            return Ok(None);
        }
        py.detach(|| collection.write_all(&[Write::new(&self.1, Operation::DeleteAll)]))
            .map(|write| (!is_empty).then_some(write))
            .or_raise()
    }

    /// Returns the nested collection under `outer`.
    fn _inside(&self, outer: &Bound<'_, PyAny>) -> PyResult<Collection> {
        self.checked()?;
        let inside = [&*self.1, &nested::prefix(key_bytes(outer)?.as_bytes())].concat();
        Ok(Collection(self.0.clone(), inside.into()))
    }

    /// Returns the outer keys of a map of collections.
    fn _outer_keys<'py>(&self, py: Python<'py>) -> PyResult<Vec<Bound<'py, PyString>>> {
        let collection = self.checked()?;
        let outer = |entry: EntryView<'_>| nested::split(&entry.key[self.1.len()..]).map(|(outer, _)| outer);
        let found = py.detach(|| collection.read_all(&self.1, outer)).or_raise()?;
        let mut keys: Vec<Vec<u8>> = found.into_iter().flatten().collect();
        keys.dedup();
        keys.iter().map(|key| key_text(py, key)).collect()
    }

    /// Waits for `others` members to acknowledge a write: a count, -1 for a majority, or -2 for all.
    fn _wait(&self, py: Python<'_>, write: u64, others: i64, durable: bool, timeout: Option<f64>) -> PyResult<()> {
        let (others, collection) = (copies(others), self.0.collection()?);
        let begin = |f| wait_start(&collection, write, others, durable, f);
        let wait = if durable { runtime::Collection::wait_durable } else { runtime::Collection::wait };
        let check = || wait(&collection, write, others, Wait::Now);
        acknowledgement(py, &self.0.collection.owner, timeout, begin, |id| collection.stop_waiting(id), check)
    }

    /// The event loop version of `_wait`: `waker` gets `token` on acknowledgement, or with an exception if the wait is
    /// aborted. Returns an ID for `_stop_waiting`, or None if the write is already acknowledged.
    fn _wait_start(
        &self,
        py: Python<'_>,
        write: u64,
        others: i64,
        durable: bool,
        waker: &Bound<'_, LoopWaker>,
        token: u64,
    ) -> PyResult<Option<u64>> {
        self.0.collection.owner.check_loop(waker.get())?;
        let (others, collection) = (copies(others), self.0.collection()?);
        let mut waiter = Waiter::new(waker.get(), token);
        py.detach(|| wait_start(&collection, write, others, durable, move || waiter.end(None))).or_raise()
    }

    fn _stop_waiting(&self, wait: u64) {
        if let Some(collection) = self.0.collection.here() {
            collection.stop_waiting(wait);
        }
    }

    /// Runs an anti-entropy exchange with a member and returns the result.
    fn _exchange(&self, py: Python<'_>, member: Option<&str>, timeout: Option<f64>) -> PyResult<RawExchange> {
        let collection = self.checked()?;
        exchange(
            py,
            &self.0.collection.owner,
            timeout,
            |f| collection.exchange_start(member, f),
            |id| collection.stop_exchange(id),
        )
    }

    /// The event loop version of `_exchange`: `waker` gets `token` with the result. Returns an ID for `_stop_exchange`.
    fn _exchange_start(
        &self,
        py: Python<'_>,
        member: Option<&str>,
        waker: &Bound<'_, LoopWaker>,
        token: u64,
    ) -> PyResult<u64> {
        self.0.collection.owner.check_loop(waker.get())?;
        let (collection, f) = (self.checked()?, tell(waker, token));
        py.detach(|| collection.exchange_start(member, f)).or_raise()
    }

    fn _stop_exchange(&self, exchange: u64) {
        if let Some(collection) = self.0.collection.here() {
            collection.stop_exchange(exchange);
        }
    }

    fn _choose_by(&self, name: &str) -> PyResult<()> {
        self.checked()?.choose_by(choice(name)?).or_raise()
    }

    /// The wait of an opening, if it must wait.
    fn _first_sync(&self, py: Python<'_>) -> PyResult<Option<Pending>> {
        let open = self.checked()?;
        let begin = |collection: runtime::Collection| {
            Pending::begin(py, &self.0.collection.owner, async move { collection.first_sync_task(None).await })
        };
        Ok((!open.is_readable()).then(|| begin(open.clone())))
    }

    /// Waits until `is_complete` is true.
    fn _settled(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Pending> {
        let open = self.0.collection()?;
        let (until, wait, collection) = (deadline(timeout)?, wait(timeout)?, open.clone());
        Ok(Pending::begin(py, &self.0.collection.owner, async move {
            if !collection.is_readable() {
                return collection.first_sync_task(timeout.map(|_| wait)).await;
            }
            // No key has such a long prefix, so the watch reports only that the replica is complete.
            let watch = collection.watch(&[0; KEY_MAX + 1], None)?;
            match runtime::task::timeout(until, watch.next_async()).await {
                Some(Ok(_)) => Ok(()),
                failure => Err(collection.not_caught_up(failure.is_some())),
            }
        }))
    }

    /// `position` comes from an earlier watch. Raises `LostError` if it has expired.
    fn _watch(&self, py: Python<'_>, prefix: &Bound<'_, PyAny>, position: Option<u64>) -> PyResult<Subscription> {
        let (prefix, collection) = (self.key(prefix)?, self.0.collection()?);
        let prefix = prefix.as_bytes();
        let watch = py.detach(|| collection.watch(prefix, position.map(runtime::Position::from))).or_raise()?;
        Ok(Subscription::new(Watch::new(watch, collection.kind(), self.1.len(), position)?, &self.0.collection.owner))
    }
}

fn wait_start(
    of: &runtime::Collection,
    write: u64,
    others: Copies,
    is_durable: bool,
    f: impl FnOnce() + Send + 'static,
) -> Result<Option<u64>, Error> {
    if is_durable { of.wait_durable_start(write, others, f) } else { of.wait_start(write, others, f) }
}

/// An event loop that waits for acknowledgements. It is notified exactly once: on success, or when this is dropped.
pub struct Waiter(Option<(Arc<Wakeups>, u64)>);

impl Waiter {
    pub fn new(waker: &LoopWaker, token: u64) -> Waiter {
        Waiter(Some((waker.wakeups().clone(), token)))
    }

    pub fn end(&mut self, error: Option<Error>) {
        if let Some((wakeups, token)) = self.0.take() {
            wakeups.push(token, error.map(Err));
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.end(Some(canceled()));
    }
}

#[pymethods]
impl Map {
    #[new]
    #[pyo3(signature = (same, *_others))]
    fn new(same: &Bound<'_, Collection>, _others: &Bound<'_, PyTuple>) -> PyClassInitializer<Map> {
        PyClassInitializer::from(same.get().same()).add_subclass(Map)
    }

    fn __getitem__<'py>(this: &Bound<'py, Self>, key: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyBytes>> {
        let value = this.as_super().get().read(key, |entry| value_bytes(this.py(), entry))?;
        value.ok_or_else(|| PyKeyError::new_err(key.clone().unbind()))
    }

    fn __setitem__(this: &Bound<'_, Self>, key: &Bound<'_, PyAny>, value: &Bound<'_, PyAny>) -> PyResult<()> {
        this.as_super().get()._put(key, value, None, None).map(drop)
    }

    fn __delitem__(this: &Bound<'_, Self>, key: &Bound<'_, PyAny>) -> PyResult<()> {
        match this.as_super().get()._delete(key)? {
            Some(_) => Ok(()),
            None => Err(PyKeyError::new_err(key.clone().unbind())),
        }
    }

    /// Return a key's value, or `default` if the key does not exist.
    #[pyo3(signature = (key, default = None, /))]
    fn get<'py>(
        this: &Bound<'py, Self>,
        key: &Bound<'py, PyAny>,
        default: Option<Bound<'py, PyAny>>,
    ) -> PyResult<Option<Bound<'py, PyAny>>> {
        let value = this.as_super().get().read(key, |entry| value_bytes(this.py(), entry))?;
        Ok(value.map(Bound::into_any).or(default))
    }
}

#[pymethods]
impl Counters {
    #[new]
    #[pyo3(signature = (same, *_others))]
    fn new(same: &Bound<'_, Collection>, _others: &Bound<'_, PyTuple>) -> PyClassInitializer<Counters> {
        PyClassInitializer::from(same.get().same()).add_subclass(Counters)
    }

    fn __getitem__(this: &Bound<'_, Self>, key: &Bound<'_, PyAny>) -> PyResult<i64> {
        Ok(this.as_super().get().read(key, |entry| entry.number)?.unwrap_or(0))
    }

    /// Return a key's count, or `default` if no member has added to it.
    #[pyo3(signature = (key, default = None, /))]
    fn get<'py>(
        this: &Bound<'py, Self>,
        key: &Bound<'py, PyAny>,
        default: Option<Bound<'py, PyAny>>,
    ) -> PyResult<Option<Bound<'py, PyAny>>> {
        let number = this.as_super().get().read(key, |entry| entry.number)?;
        Ok(number.map(|number| PyInt::new(this.py(), number).into_any()).or(default))
    }
}

pub fn copies(others: i64) -> Copies {
    match others {
        -1 => Copies::Majority,
        -2 => Copies::All,
        others => Copies::Others(others.max(0) as usize),
    }
}
