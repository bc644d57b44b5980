//! Members and membership snapshots. They share the core's immutable data, and create Python values on first access.

use std::sync::Arc;
use std::time::Duration;

use bruit_core::error::Code;
use bruit_core::id::{Epoch, Incarnation, NodeName, RunId};
use bruit_core::time::Instant;
use bruit_core::view::{self, Listed, MemberState, Meta, View};
use pyo3::exceptions::{PyIndexError, PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyBytes, PyDict, PyMapping, PyMappingProxy, PySlice, PyString, PyTuple, PyType};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::errors::{OrRaise, error};
use crate::finalization::protect_thread;

/// An immutable record of one member, from a snapshot or an event.
///
/// Equality and hashing use (name, epoch), so two `Member` objects are equal if they describe the same instance of a node.
#[pyclass(frozen, module = "bruit")]
pub struct Member {
    inner: Arc<view::Member>,
    /// This and `age` are known in snapshots only.
    rtt: Option<Duration>,
    age: Option<Duration>,
    meta: PyOnceLock<Py<PyMappingProxy>>,
    meta_bytes: PyOnceLock<Py<PyMappingProxy>>,
}

impl Member {
    pub fn new(inner: Arc<view::Member>) -> Member {
        Member { inner, rtt: None, age: None, meta: PyOnceLock::new(), meta_bytes: PyOnceLock::new() }
    }

    pub fn shared(&self) -> &Arc<view::Member> {
        &self.inner
    }

    /// The time that the member had been in its state. None in events.
    pub fn age(&self) -> Option<Duration> {
        self.age
    }

    pub fn in_view(view: &View, at: usize) -> Member {
        Member::listed(view.listed(at))
    }

    fn listed(Listed { member, rtt, state_age: age }: Listed) -> Member {
        Member { rtt, age, ..Member::new(member) }
    }
}

fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("all keys are texts")
}

/// `what`: such as "member".
fn from_json<T: DeserializeOwned>(text: &str, what: &str) -> PyResult<T> {
    serde_json::from_str(text).map_err(|e| error(Code::Invalid, &format!("found no JSON of {what}: {e}")))
}

#[pymethods]
impl Member {
    #[classattr]
    #[pyo3(name = "__match_args__")]
    fn match_args(py: Python<'_>) -> PyResult<Bound<'_, PyTuple>> {
        PyTuple::new(py, ["name"])
    }

    #[new]
    #[pyo3(signature = (name, *, state = "alive", address = "127.0.0.1:0", epoch = 0, run = 1, incarnation = 0,
        protocol = 0, app_version = 0, meta = None, is_local = false, is_neighbour = false, rtt = None,
        state_age = None))]
    #[expect(clippy::too_many_arguments, reason = "keywords in Python; what pickle and tests build one from")]
    fn py_new(
        name: &str,
        state: &str,
        address: &str,
        epoch: u64,
        run: u64,
        incarnation: u64,
        protocol: u32,
        app_version: u32,
        meta: Option<&Bound<'_, PyMapping>>,
        is_local: bool,
        is_neighbour: bool,
        rtt: Option<f64>,
        state_age: Option<f64>,
    ) -> PyResult<Member> {
        let mut pairs = Meta::new();
        for item in meta.map(PyMappingMethods::items).transpose()?.iter().flatten() {
            let (key, value): (String, Bound<'_, PyAny>) = item.extract()?;
            let value: Vec<u8> = match value.cast::<PyString>() {
                Ok(text) => {
                    text.call_method1("encode", ("utf-8", "surrogateescape"))?.cast::<PyBytes>()?.as_bytes().to_vec()
                }
                Err(_) => value.extract()?,
            };
            pairs.insert(key.into(), value.into());
        }
        let duration = |seconds: Option<f64>| {
            seconds
                .map(|s| Duration::try_from_secs_f64(s).map_err(|e| PyValueError::new_err(e.to_string())))
                .transpose()
        };
        let inner = view::Member {
            name: NodeName::new(name).or_raise()?,
            state: state_named(state)?,
            address: address
                .parse()
                .map_err(|_| PyValueError::new_err(format!("address {address:?}: expected ip:port")))?,
            epoch: Epoch(epoch),
            run: RunId::new(run).ok_or_else(|| PyValueError::new_err("run: expected 1 or more"))?,
            incarnation: Incarnation(incarnation),
            since: Instant::ZERO,
            protocol,
            app_version,
            meta: Arc::new(pairs),
            is_local,
            is_neighbour,
        };
        Ok(Member { rtt: duration(rtt)?, age: duration(state_age)?, ..Member::new(Arc::new(inner)) })
    }

    /// The member's name: 1 to 255 bytes, unique in the cluster.
    #[getter]
    fn name(&self) -> &str {
        &self.inner.name
    }

    /// The member's state: alive, suspect, dead or left.
    #[getter]
    fn state<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        static STATE: PyOnceLock<Py<PyType>> = PyOnceLock::new();
        protect_thread();
        STATE.import(py, "bruit._states", "MemberState")?.call1((self.inner.state.name(),))
    }

    /// The member's advertised UDP and TCP address, as ``"ip:port"``.
    #[getter]
    fn address(&self) -> String {
        self.inner.address.to_string()
    }

    /// The host part of `address`.
    #[getter]
    fn ip(&self) -> String {
        self.inner.address.ip().to_string()
    }

    /// The port part of `address`.
    #[getter]
    fn port(&self) -> u16 {
        self.inner.address.port()
    }

    /// Orders successive instances with the same name. A restarted node has a higher epoch.
    #[getter]
    fn epoch(&self) -> u64 {
        self.inner.epoch.0
    }

    /// A random ID for this instance of the member.
    #[getter]
    fn run(&self) -> u64 {
        self.inner.run.get()
    }

    /// The SWIM incarnation number: how often this instance has refuted a suspicion or a report that it is gone.
    #[getter]
    fn incarnation(&self) -> u64 {
        self.inner.incarnation.0
    }

    /// The version of bruit's protocol that the member speaks.
    #[getter]
    fn protocol(&self) -> u32 {
        self.inner.protocol
    }

    /// The member's `app_version` option.
    #[getter]
    fn app_version(&self) -> u32 {
        self.inner.app_version
    }

    /// The member's metadata as str. Bytes that are not valid UTF-8 are read as surrogate escapes.
    #[getter]
    fn meta<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyMappingProxy>> {
        let made = self.meta.get_or_try_init(py, || {
            let dict = PyDict::new(py);
            for (key, value) in self.inner.meta.iter() {
                let value = PyBytes::new(py, value);
                dict.set_item(
                    &**key,
                    PyString::from_encoded_object(&value, Some(c"utf-8"), Some(c"surrogateescape"))?,
                )?;
            }
            PyResult::Ok(PyMappingProxy::new(py, dict.as_mapping()).unbind())
        })?;
        Ok(made.bind(py).clone())
    }

    /// The member's metadata as bytes.
    #[getter]
    fn meta_bytes<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyMappingProxy>> {
        let made = self.meta_bytes.get_or_try_init(py, || {
            let dict = PyDict::new(py);
            for (key, value) in self.inner.meta.iter() {
                dict.set_item(&**key, PyBytes::new(py, value))?;
            }
            PyResult::Ok(PyMappingProxy::new(py, dict.as_mapping()).unbind())
        })?;
        Ok(made.bind(py).clone())
    }

    /// True if this member is the local node.
    #[getter]
    fn is_local(&self) -> bool {
        self.inner.is_local
    }

    /// True if the local node has a direct link to this member in the overlay.
    #[getter]
    fn is_neighbour(&self) -> bool {
        self.inner.is_neighbour
    }

    /// The round-trip time in seconds. None if it is unknown, and always in events.
    #[getter]
    fn rtt(&self) -> Option<f64> {
        self.rtt.map(|d| d.as_secs_f64())
    }

    /// The seconds that the member had been in its state when the snapshot was taken. None in events.
    #[getter]
    fn state_age(&self) -> Option<f64> {
        self.age.map(|d| d.as_secs_f64())
    }

    /// Return True if the member has `tag`, given as ``key`` or ``key=value``.
    fn has(&self, tag: &str) -> bool {
        self.inner.has(tag)
    }

    fn __eq__(&self, other: &Bound<'_, Member>) -> bool {
        let other = &other.get().inner;
        self.inner.name == other.name && self.inner.epoch == other.epoch
    }

    fn __hash__(&self, py: Python<'_>) -> PyResult<isize> {
        PyTuple::new(py, [self.name().into_pyobject(py)?.into_any(), self.epoch().into_pyobject(py)?.into_any()])?
            .hash()
    }

    fn __repr__(&self) -> String {
        let m = &self.inner;
        format!("<bruit.Member {} {} {} epoch={}>", m.name, m.state.name(), m.address, m.epoch.0)
    }

    /// Serialize the member as JSON. A metadata value that is not text becomes a list of bytes.
    fn to_json(&self) -> String {
        to_json(&Listed { member: self.inner.clone(), rtt: self.rtt, state_age: self.age })
    }

    /// Parse a member from the output of `to_json`. Raises `InvalidError` if it is malformed.
    #[staticmethod]
    fn from_json(text: &str) -> PyResult<Member> {
        Ok(Member::listed(from_json(text, "a member")?))
    }

    fn __getnewargs_ex__<'py>(&self, py: Python<'py>) -> PyResult<((&str,), Bound<'py, PyDict>)> {
        let meta = PyDict::new(py);
        for (key, value) in self.inner.meta.iter() {
            meta.set_item(&**key, PyBytes::new(py, value))?;
        }
        let keywords = PyDict::new(py);
        keywords.set_item("state", self.inner.state.name())?;
        keywords.set_item("address", self.address())?;
        keywords.set_item("epoch", self.epoch())?;
        keywords.set_item("run", self.run())?;
        keywords.set_item("incarnation", self.incarnation())?;
        keywords.set_item("protocol", self.protocol())?;
        keywords.set_item("app_version", self.app_version())?;
        keywords.set_item("meta", meta)?;
        keywords.set_item("is_local", self.is_local())?;
        keywords.set_item("is_neighbour", self.is_neighbour())?;
        keywords.set_item("rtt", self.rtt())?;
        keywords.set_item("state_age", self.state_age())?;
        Ok(((self.name(),), keywords))
    }
}

pub fn state_named(name: &str) -> PyResult<MemberState> {
    MemberState::ALL
        .into_iter()
        .find(|state| state.name() == name)
        .ok_or_else(|| PyValueError::new_err(format!("state {name:?}: expected alive, suspect, dead or left")))
}

/// A membership snapshot: an immutable sequence of `Member`, sorted by name.
#[pyclass(frozen, sequence, module = "bruit")]
pub struct Members(pub Arc<View>);

impl Members {
    fn which(&self, which: impl Fn(&view::Member) -> bool) -> Vec<Member> {
        let members = self.0.members.iter().enumerate();
        members.filter(|(_, m)| which(m)).map(|(at, _)| Member::in_view(&self.0, at)).collect()
    }
}

#[pymethods]
impl Members {
    /// The version of the membership list. The snapshot reflects every event with an equal or lower `view`.
    #[getter]
    fn view(&self) -> u64 {
        self.0.version
    }

    /// The node that took the snapshot.
    #[getter]
    fn local(&self) -> Member {
        Member::in_view(&self.0, self.0.local)
    }

    /// The members that are alive.
    #[getter]
    fn alive(&self) -> Vec<Member> {
        self.which(|m| m.state == MemberState::Alive)
    }

    /// Return the member with this name, or None.
    fn get(&self, name: &str) -> Option<Member> {
        self.0.position(name).map(|at| Member::in_view(&self.0, at))
    }

    /// Return the alive or suspect members that have `tag`, given as ``key``, ``key=value`` or ``key*=substring``.
    fn tagged(&self, tag: &str) -> PyResult<Vec<Member>> {
        let filter = view::Filter::new(&[tag]).or_raise()?;
        Ok(self.which(|m| filter.matches(m)))
    }

    /// Return a member's index. Raises `ValueError` if it is not in this snapshot.
    fn index(&self, member: &Bound<'_, PyAny>) -> PyResult<usize> {
        let found = self.0.position(&member.cast::<Member>()?.get().inner.name);
        match found {
            Some(at) if self.0.members[at].epoch == member.cast::<Member>()?.get().inner.epoch => Ok(at),
            _ => Err(PyValueError::new_err("the member is not in this snapshot")),
        }
    }

    /// Return 1 if the member is in this snapshot, otherwise 0.
    fn count(&self, member: &Bound<'_, PyAny>) -> usize {
        usize::from(self.index(member).is_ok())
    }

    fn __len__(&self) -> usize {
        self.0.members.len()
    }

    fn __getitem__<'py>(&self, py: Python<'py>, index: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
        let len = self.0.members.len();
        if let Ok(slice) = index.cast::<PySlice>() {
            let at = slice.indices(len as isize)?;
            let picked =
                (0..at.slicelength).map(|i| Member::in_view(&self.0, (at.start + i as isize * at.step) as usize));
            return picked.collect::<Vec<_>>().into_pyobject(py);
        }
        let Ok(index) = index.extract::<isize>() else {
            return Err(PyTypeError::new_err(
                "expected an index or a slice; use get(name) to look up a member by name",
            ));
        };
        let at = if index < 0 { index + len as isize } else { index };
        if !(0..len as isize).contains(&at) {
            return Err(PyIndexError::new_err(format!("index {index} of {len} members")));
        }
        Ok(Member::in_view(&self.0, at as usize).into_pyobject(py)?.into_any())
    }

    /// Accepts a member or a name.
    fn __contains__(&self, what: &Bound<'_, PyAny>) -> bool {
        match what.extract::<String>() {
            Ok(name) => self.0.position(&name).is_some(),
            Err(_) => self.index(what).is_ok(),
        }
    }

    /// Serialize the snapshot as JSON.
    fn to_json(&self, py: Python<'_>) -> String {
        py.detach(|| to_json(&*self.0))
    }

    /// Parse a snapshot from the output of `to_json`. Raises `InvalidError` if it is malformed.
    #[staticmethod]
    fn from_json(py: Python<'_>, text: &str) -> PyResult<Members> {
        py.detach(|| from_json(text, "members")).map(|view| Members(Arc::new(view)))
    }

    fn __reduce__<'py>(&self, py: Python<'py>) -> PyResult<(Bound<'py, PyAny>, (String,))> {
        Ok((py.get_type::<Members>().getattr("from_json")?, (self.to_json(py),)))
    }

    fn __repr__(&self) -> String {
        let names: Vec<String> =
            self.0.members.iter().take(8).map(|m| format!("{} {}", m.name, m.state.name())).collect();
        let more = if self.0.members.len() > 8 { ", …" } else { "" };
        format!("<bruit.Members view={} [{}{}]>", self.0.version, names.join(", "), more)
    }
}
