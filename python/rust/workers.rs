//! The directory of addresses behind `SameMachine`, and what a worker asks of Python.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bruit_core::runtime::{self, Succession, WorkerOptions};
use pyo3::prelude::*;

use crate::errors::OrRaise;
use crate::finalization::protect_thread;

/// (directory, the voter's address, has no key, is a command, patience, the server's plan for a successor)
pub type RawWorker = (PathBuf, Option<String>, bool, bool, f64, Py<PyAny>);

#[pyclass(frozen, module = "bruit._native")]
pub struct AddressBook(runtime::AddressBook);

#[pyclass(frozen, module = "bruit._native")]
pub struct AddressEntry(Mutex<Option<runtime::AddressEntry>>);

pub fn options(
    (directory, voter_address, is_plaintext, is_command, patience, ask): RawWorker,
) -> (PathBuf, WorkerOptions) {
    let succession = move || {
        protect_thread();
        match Python::try_attach(|py| ask.call0(py).ok()?.extract::<Option<bool>>(py).ok()?).flatten() {
            None => Succession::Unsupervised,
            Some(false) => Succession::Possible,
            Some(true) => Succession::Likely,
        }
    };
    let (patience, succession) = (Duration::from_secs_f64(patience), Some(Arc::new(succession) as _));
    (directory, WorkerOptions { patience, voter_address, is_plaintext, is_command, succession })
}

#[pymethods]
impl AddressBook {
    #[new]
    fn new(directory: PathBuf) -> AddressBook {
        AddressBook(runtime::AddressBook::new(&directory))
    }

    fn addresses(&self, py: Python<'_>) -> PyResult<Vec<String>> {
        py.detach(|| self.0.addresses()).or_raise()
    }

    fn enter(&self, py: Python<'_>, address: &str) -> PyResult<AddressEntry> {
        Ok(AddressEntry(Mutex::new(Some(py.detach(|| self.0.enter(address)).or_raise()?))))
    }
}

#[pymethods]
impl AddressEntry {
    /// Removes the address. Idempotent.
    fn close(&self) {
        *self.0.lock().expect("no thread panics under this lock") = None;
    }
}
