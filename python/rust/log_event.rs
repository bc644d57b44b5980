//! Converts log events for Python.

use std::sync::{Condvar, Mutex};
use std::time::Duration;

use bruit_core::runtime::LogEvent;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyString};

use crate::arrivals::Ringer;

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

/// Notifies a thread or an event loop that there may be something to read.
#[derive(Default)]
pub struct Bell {
    has_rung: Mutex<bool>,
    rings: Condvar,
    pub event_loop: Ringer,
}

impl Bell {
    pub fn ring(&self) {
        *self.has_rung.lock().expect("no thread panics under this lock") = true;
        self.rings.notify_all();
        self.event_loop.ring();
    }

    pub fn wait(&self, time: Duration) {
        let has_rung = self.has_rung.lock().expect("no thread panics under this lock");
        let waited = self.rings.wait_timeout_while(has_rung, time, |has_rung| !*has_rung);
        *waited.expect("no thread panics under this lock").0 = false;
    }
}
