//! Vector clocks as Python objects.

use std::sync::{Mutex, MutexGuard};

use bruit_core::vector_clock::{self, Causality};
use pyo3::basic::CompareOp;
use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyString, PyType};

use crate::errors::OrRaise;
use crate::finalization::protect_thread;

/// A vector clock, which tells whether one event happened before another or the two are concurrent.
///
///     mine = bruit.VectorClock()
///     mine.increment("a")              # each participant counts its own events
///     mine.merge(theirs)               # and merges the clocks that it receives
///     mine.compare(theirs)             # "before", "after", "concurrent" or "equal"
///
/// `a < b` is true if `a` happened before `b`. Concurrent clocks are neither ``<`` nor ``>``. ``clock["a"]`` is the number of
/// known events of participant `a`, 0 by default. ``dict(clock.items())`` gives all counts.
#[pyclass(frozen, module = "bruit")]
pub struct VectorClock(Mutex<vector_clock::VectorClock>);

impl VectorClock {
    fn clock(&self) -> MutexGuard<'_, vector_clock::VectorClock> {
        self.0.lock().expect("no thread panics under this lock")
    }

    fn of(clock: vector_clock::VectorClock) -> VectorClock {
        VectorClock(Mutex::new(clock))
    }
}

#[pymethods]
impl VectorClock {
    /// counts: the initial count for each participant: ``{"a": 3, "b": 1}``.
    #[new]
    #[pyo3(signature = (counts = None, /))]
    fn new(counts: Option<&Bound<'_, PyAny>>) -> PyResult<VectorClock> {
        let mut clock = vector_clock::VectorClock::new();
        if let Some(counts) = counts {
            protect_thread();
            // Accept anything that a dict can be built from.
            let dict = PyDict::new(counts.py());
            dict.call_method1("update", (counts,))?;
            for (name, count) in dict {
                clock.set(&name.extract::<String>()?, count.extract()?).or_raise()?;
            }
        }
        Ok(VectorClock::of(clock))
    }

    /// Record an event of participant `name`, and return its new count: 1, 2, 3, …
    ///
    /// Raises `InvalidError`, changing nothing, unless the name is 1 to 255 bytes long without control characters.
    fn increment(&self, name: &str) -> PyResult<u64> {
        self.clock().increment(name).or_raise()
    }

    /// Merge `other` into this clock, taking the maximum of each count.
    fn merge(&self, other: &Bound<'_, VectorClock>) {
        // Copy it first, because it may be this same clock.
        let other = other.get().clock().clone();
        self.clock().merge(&other);
    }

    /// Return this clock's causal order relative to `other`.
    ///
    /// The result is ``"before"`` if `other` has all of this clock's events and more, ``"after"`` for the reverse,
    /// ``"concurrent"`` if each has events that the other lacks, and otherwise ``"equal"``.
    fn compare(&self, other: &Bound<'_, VectorClock>) -> &'static str {
        let other = other.get().clock().clone();
        match self.clock().compare(&other) {
            Causality::Before => "before",
            Causality::After => "after",
            Causality::Concurrent => "concurrent",
            Causality::Equal => "equal",
        }
    }

    /// Return a copy of the clock.
    fn copy(&self) -> VectorClock {
        VectorClock::of(self.clock().clone())
    }

    /// Return the participants that have events, with their counts, sorted by name.
    fn items(&self) -> Vec<(String, u64)> {
        self.clock().iter().map(|(name, count)| (name.to_owned(), count)).collect()
    }

    /// Serialize the clock to bytes that `from_bytes` can read in any language.
    fn to_bytes<'py>(&self, py: Python<'py>) -> Bound<'py, PyBytes> {
        PyBytes::new(py, &self.clock().to_bytes())
    }

    /// Parse the output of `to_bytes`. Raises `InvalidError` if it is malformed.
    #[classmethod]
    fn from_bytes(_cls: &Bound<'_, PyType>, data: &[u8]) -> PyResult<VectorClock> {
        vector_clock::VectorClock::from_bytes(data).map(VectorClock::of).or_raise()
    }

    /// Serialize the clock as canonical JSON, so that equal clocks give equal text: ``'{"a":3,"b":1}'``.
    fn to_json(&self) -> String {
        self.clock().to_string()
    }

    /// Parse a JSON object that maps names to counts. Raises `InvalidError` for anything else.
    #[classmethod]
    fn from_json(_cls: &Bound<'_, PyType>, text: &str) -> PyResult<VectorClock> {
        text.parse().map(VectorClock::of).or_raise()
    }

    fn __getitem__(&self, name: &str) -> u64 {
        self.clock().get(name)
    }

    fn __len__(&self) -> usize {
        self.clock().len()
    }

    fn __repr__(&self) -> String {
        format!("VectorClock({})", self.clock())
    }

    fn __richcmp__(&self, other: &Bound<'_, PyAny>, op: CompareOp) -> PyResult<Py<PyAny>> {
        let py = other.py();
        let Ok(other) = other.cast::<VectorClock>() else { return Ok(py.NotImplemented()) };
        let other = other.get().clock().clone();
        let clock = self.clock();
        let holds = match op {
            CompareOp::Lt => *clock < other,
            CompareOp::Le => *clock <= other,
            CompareOp::Eq => *clock == other,
            CompareOp::Ne => *clock != other,
            CompareOp::Gt => *clock > other,
            CompareOp::Ge => *clock >= other,
        };
        Ok(holds.into_pyobject(py)?.to_owned().into_any().unbind())
    }

    /// The clock is mutable, so it is not hashable.
    fn __hash__(&self) -> PyResult<isize> {
        Err(PyTypeError::new_err("unhashable type: 'VectorClock'; use to_bytes()"))
    }

    /// Supports `copy` and `pickle`.
    fn __reduce__<'py>(this: &Bound<'py, Self>) -> PyResult<(Bound<'py, PyAny>, (Bound<'py, PyString>,))> {
        let text = PyString::new(this.py(), &this.get().to_json());
        Ok((this.get_type().getattr("from_json")?, (text,)))
    }
}
