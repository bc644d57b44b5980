//! Converts log events for Python.

use bruit_core::runtime::LogEvent;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyString};

/// (topic, data, member, created, writer, number, is own, missing, position)
pub type RawEvent<'py> =
    (Bound<'py, PyString>, Bound<'py, PyBytes>, Bound<'py, PyString>, f64, u64, u64, bool, i64, u64);

pub fn raw_event<'py>(py: Python<'py>, event: &LogEvent, missing: i64, position: u64) -> RawEvent<'py> {
    (
        // The core accepts only UTF-8 topics.
        PyString::new(py, &String::from_utf8_lossy(&event.topic)),
        PyBytes::new(py, &event.data),
        PyString::new(py, &event.member),
        event.created as f64 / 1e3,
        event.dot.writer.get(),
        event.dot.seq,
        event.is_own,
        missing,
        position,
    )
}
