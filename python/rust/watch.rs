//! Converts a collection's entries and changes for Python.

use std::sync::Mutex;

use bruit_core::error::Code;
use bruit_core::runtime::{self, Change, CollectionKind, DataEntry, EntryView};
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyBytes, PyInt, PyString};

use crate::errors::error;
use crate::subscription::{Next, ReadyFn, Source, converted};

pub struct Watch {
    watch: runtime::Watch,
    kind: CollectionKind,
    /// The length of the nesting prefix to strip from each key.
    skipped: usize,
    /// The first change and the position before it, if it was read ahead to validate the starting position.
    first: Mutex<Option<(Change, u64)>>,
}

impl Watch {
    /// Starts at `position`. Raises `LostError` if it has expired.
    pub fn new(watch: runtime::Watch, kind: CollectionKind, skipped: usize, position: Option<u64>) -> PyResult<Watch> {
        // A watch always reports a gap first.
        let first = position.and_then(|position| Some((watch.try_next()?, position)));
        if matches!(first, Some((Change::Gap, _))) {
            let text =
                "position: too much has changed since then, or the collection was reopened; watch without a position";
            return Err(error(Code::Lost, text));
        }
        Ok(Watch { watch, kind, skipped, first: Mutex::new(first) })
    }
}

impl Source for Watch {
    fn pop<'py>(&self, py: Python<'py>) -> Next<'py> {
        let mut first = self.first.lock().expect("no thread panics under this lock").take().map(|(change, _)| change);
        while let Some(change) = first.take().or_else(|| self.watch.try_next()) {
            if let entry @ Some(_) = raw_entry(py, self.kind, self.skipped, change)? {
                return converted(py, entry);
            }
        }
        Ok(None)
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

    fn position(&self) -> Option<u64> {
        let first = self.first.lock().expect("no thread panics under this lock");
        let position = first.as_ref().map_or_else(|| self.watch.position().into(), |(_, position)| *position);
        Some(position).filter(|&position| position > 0)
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
