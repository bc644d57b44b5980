//! Watches a collection, for a single reader: a thread or an event loop. Also converts entries for Python.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bruit_core::error::Code;
use bruit_core::runtime::{self, Change, CollectionKind, DataEntry, EntryView, Wait};
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyBytes, PyInt, PyString};

use crate::arrivals::{Arrivals, Ringer};
use crate::errors::error;
use crate::owner::Owner;
use crate::wait::{SLICE, seconds};

#[pyclass(frozen, module = "bruit._native")]
pub struct Watch {
    /// None only while it is being dropped.
    watch: Option<runtime::Watch>,
    kind: CollectionKind,
    /// The length of the nesting prefix to strip from each key.
    skipped: usize,
    /// The first change and the position before it, if it was read ahead to validate the starting position.
    first: Mutex<Option<(Change, u64)>>,
    ringer: Arc<Ringer>,
    owner: Arc<Owner>,
}

impl Watch {
    /// Starts at `position`. Raises `LostError` if it has expired.
    pub fn new(
        watch: runtime::Watch,
        (kind, skipped): (CollectionKind, usize),
        position: Option<u64>,
        owner: Arc<Owner>,
    ) -> PyResult<Watch> {
        // A watch always reports a gap first.
        let first = position.and_then(|position| Some((watch.try_next()?, position)));
        if matches!(first, Some((Change::Gap, _))) {
            let text =
                "position: too much has changed since then, or the collection was reopened; watch without a position";
            return Err(error(Code::Lost, text));
        }
        Ok(Watch { watch: Some(watch), kind, skipped, first: Mutex::new(first), ringer: Arc::default(), owner })
    }

    fn watch(&self) -> &runtime::Watch {
        self.watch.as_ref().expect("there until dropped")
    }

    fn pop<'py>(&self, py: Python<'py>) -> PyResult<Option<RawEntry<'py>>> {
        let first = self.first.lock().expect("no thread panics under this lock").take();
        let mut next = first.map(|(change, _)| change).or_else(|| self.watch().try_next());
        while let Some(change) = next {
            if let Some(entry) = raw_entry(py, self.kind, self.skipped, change)? {
                return Ok(Some(entry));
            }
            next = self.watch().try_next();
        }
        Ok(None)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let watch = self.watch.take();
        if self.owner.is_forked() {
            std::mem::forget(watch);
        }
    }
}

#[pymethods]
impl Watch {
    /// Returns the next change, or None if there is none yet.
    fn try_next<'py>(&self, py: Python<'py>) -> PyResult<Option<RawEntry<'py>>> {
        self.owner.check()?;
        let next = self.pop(py)?;
        if next.is_some() {
            return Ok(next);
        }
        self.ringer.rearm();
        self.pop(py)
    }

    /// Signals `token` on `arrivals` when a change arrives after `try_next` found none, or when the watch ends.
    fn ring(&self, py: Python<'_>, arrivals: &Bound<'_, Arrivals>, token: u64) -> PyResult<()> {
        self.owner.check()?;
        let (ringer, arrivals) = (self.ringer.clone(), arrivals.get());
        py.detach(|| {
            ringer.set(arrivals, token);
            self.watch().on_ready(move || ringer.ring());
        });
        Ok(())
    }

    /// Returns the next change, or None after `timeout` seconds (None waits forever) or at the end of the watch.
    fn next<'py>(&self, py: Python<'py>, timeout: Option<f64>) -> PyResult<Option<RawEntry<'py>>> {
        self.owner.check()?;
        let until = seconds(timeout)?.map(|time| Instant::now() + time);
        loop {
            let next = self.pop(py)?;
            let left = until.map_or(Duration::MAX, |until| until.saturating_duration_since(Instant::now()));
            if next.is_some() || left.is_zero() {
                return Ok(next);
            }
            match py.detach(|| self.watch().next(Wait::For(left.min(SLICE)))) {
                Ok(Some(change)) => {
                    if let Some(entry) = raw_entry(py, self.kind, self.skipped, change)? {
                        return Ok(Some(entry));
                    }
                }
                Ok(None) => py.check_signals()?,
                Err(_) => return Ok(None),
            }
        }
    }

    /// Closes the watch and wakes its reader.
    fn close(&self, py: Python<'_>) {
        if !self.owner.is_forked() {
            py.detach(|| self.watch().close());
        }
    }

    /// True if the watch or its collection is closed, or the node has stopped.
    #[getter]
    fn ended(&self) -> PyResult<bool> {
        self.owner.check()?;
        Ok(self.watch().is_closed())
    }

    /// The position from which a later watch can resume. None until the initial keys have all been read.
    #[getter]
    fn position(&self) -> PyResult<Option<u64>> {
        self.owner.check()?;
        let first = self.first.lock().expect("no thread panics under this lock");
        let position = first.as_ref().map_or_else(|| self.watch().position().into(), |(_, position)| *position);
        Ok(Some(position).filter(|&position| position > 0))
    }
}

/// (key, value or None if deleted, version, member). For a text: (inserted text, index, deleted count, None).
pub type RawEntry<'py> = (Bound<'py, PyString>, Option<Bound<'py, PyAny>>, u64, Option<String>);

/// Converts a change to a key, or returns None for any other item.
///
/// `skipped` is the length of the nesting prefix to strip from the key.
pub fn raw_entry(
    py: Python<'_>,
    kind: CollectionKind,
    skipped: usize,
    change: Change,
) -> PyResult<Option<RawEntry<'_>>> {
    Ok(match change {
        Change::Put(entry) => {
            let member = entry.member.as_ref().map(ToString::to_string);
            Some((key_text(py, &entry.key[skipped..])?, Some(shown(py, kind, &entry)), entry.version, member))
        }
        Change::Gone(key) => Some((key_text(py, &key[skipped..])?, None, 0, None)),
        Change::Edit(edit) => {
            let at = PyInt::new(py, edit.at).into_any();
            Some((PyString::new(py, &edit.inserted), Some(at), edit.deleted as u64, None))
        }
        // The full text follows, so delete all of the old one.
        Change::Gap if kind == CollectionKind::Text => {
            Some((PyString::new(py, ""), Some(PyInt::new(py, 0).into_any()), i64::MAX as u64, None))
        }
        _ => None,
    })
}

/// Converts a value for Python: bytes, a number, or True for a set element.
pub fn shown<'py>(py: Python<'py>, kind: CollectionKind, entry: &DataEntry) -> Bound<'py, PyAny> {
    match kind {
        CollectionKind::Counter => PyInt::new(py, entry.number).into_any(),
        CollectionKind::Set => PyBool::new(py, true).to_owned().into_any(),
        _ => value_bytes(py, entry.view()).into_any(),
    }
}

pub fn value_bytes<'py>(py: Python<'py>, entry: EntryView<'_>) -> Bound<'py, PyBytes> {
    PyBytes::new(py, entry.value.map_or(&[], |value| value))
}

/// Decodes a key. Bytes that are not valid UTF-8 become surrogate escapes, which `key_bytes` reverses.
pub fn key_text<'py>(py: Python<'py>, key: &[u8]) -> PyResult<Bound<'py, PyString>> {
    PyString::from_bytes(py, key)
        .or_else(|_| PyString::from_encoded_object(&PyBytes::new(py, key), Some(c"utf-8"), Some(c"surrogateescape")))
}
