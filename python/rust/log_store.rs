//! Adapts an event log store written in Python.
//!
//! The log's worker thread and appending threads call its methods without holding any of the log's locks, so a method may block
//! on disk I/O. Each call needs the GIL, so no thread may wait for a log while holding the GIL.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::AcqRel};
use std::sync::{Arc, Mutex};

use bruit_core::log::store::{Found, Store, StoreError, Stored};
use bruit_core::runtime::store::check;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyList};

use crate::errors::error;
use crate::finalization::protect_thread;

/// One record from a read: its position, and its bytes or None if it is damaged.
type Item<'py> = (u64, Option<Bound<'py, PyBytes>>);

pub struct OwnStore {
    store: Py<PyAny>,
    /// Serializes the calls that modify the store.
    changes: Mutex<()>,
    /// An error from [`Store::range`], which cannot return one. All later calls fail with it.
    failure: Mutex<Option<StoreError>>,
    has_ended: AtomicBool,
}

impl OwnStore {
    pub fn new(store: Py<PyAny>) -> OwnStore {
        OwnStore { store, changes: Mutex::default(), failure: Mutex::default(), has_ended: AtomicBool::new(false) }
    }

    /// Closes the store after its log has closed. The caller must not hold the GIL.
    pub fn end(&self) {
        let _one_at_a_time = self.changes.lock().expect("no thread panics under this lock");
        if self.has_ended.swap(true, AcqRel) {
            return;
        }
        *self.failure.lock().expect("no thread panics under this lock") = Some(StoreError("the log is closed".into()));
        // No caller is left to receive an error, and all data has already been stored.
        protect_thread();
        let _ = Python::try_attach(|py| self.store.bind(py).call_method0("close").map(drop).map_err(|e| e.print(py)));
    }

    fn call<T>(&self, name: &str, f: impl FnOnce(Python<'_>, &Bound<'_, PyAny>) -> PyResult<T>) -> Stored<T> {
        if let Some(failure) = &*self.failure.lock().expect("no thread panics under this lock") {
            return Err(failure.clone());
        }
        protect_thread();
        let called = Python::try_attach(|py| {
            f(py, self.store.bind(py)).map_err(|e| StoreError(format!("{name}() of the application's store: {e}")))
        });
        called.unwrap_or_else(|| {
            Err(StoreError(format!("{name}() of the application's store: the interpreter has exited")))
        })
    }

    fn change<T>(&self, name: &str, f: impl FnOnce(Python<'_>, &Bound<'_, PyAny>) -> PyResult<T>) -> Stored<T> {
        // The lock's holder needs the GIL, so the caller must not hold it.
        let _one_at_a_time = self.changes.lock().expect("no thread panics under this lock");
        self.call(name, f)
    }
}

impl Drop for OwnStore {
    fn drop(&mut self) {
        self.end();
    }
}

impl Store for OwnStore {
    fn range(&self) -> Range<u64> {
        match self.call("range", |_, store| store.call_method0("range")?.extract::<(u64, u64)>()) {
            Ok((first, end)) => first..end,
            Err(error) => {
                *self.failure.lock().expect("no thread panics under this lock") = Some(error);
                0..0
            }
        }
    }

    fn append(&self, at: u64, records: &[&[u8]]) -> Stored<()> {
        self.change("append", |py, store| {
            let records = PyList::new(py, records.iter().map(|record| PyBytes::new(py, record)))?;
            store.call_method1("append", (at, records)).map(drop)
        })
    }

    fn read(&self, from: u64, f: &mut dyn FnMut(u64, Found<'_>) -> bool) -> Stored<()> {
        self.call("read", |_, store| {
            for item in store.call_method1("read", (from,))?.try_iter()? {
                let (position, record): Item<'_> = item?.extract()?;
                let found = record.as_ref().map_or(Found::Damaged, |record| Found::Record(record.as_bytes()));
                if !f(position, found) {
                    break;
                }
            }
            Ok(())
        })
    }

    fn mend(&self, position: u64, record: &[u8]) -> Stored<bool> {
        self.change("mend", |py, store| store.call_method1("mend", (position, PyBytes::new(py, record)))?.is_truthy())
    }

    fn cut(&self, before: u64) -> Stored<()> {
        self.change("cut", |_, store| store.call_method1("cut", (before,)).map(drop))
    }

    fn remove(&self, positions: &[u64]) -> Stored<()> {
        self.change("remove", |_, store| store.call_method1("remove", (positions.to_vec(),)).map(drop))
    }

    fn set(&self, name: &str, value: &[u8]) -> Stored<()> {
        self.change("set", |py, store| store.call_method1("set", (name, PyBytes::new(py, value))).map(drop))
    }

    fn get(&self, name: &str) -> Stored<Option<Vec<u8>>> {
        self.call("get", |_, store| store.call_method1("get", (name,))?.extract())
    }
}

/// Checks a store against the `Store` contract. `open` reopens the same store on each call.
#[pyfunction]
pub fn check_store(py: Python<'_>, open: Py<PyAny>) -> PyResult<()> {
    let open = || {
        protect_thread();
        let opened = Python::attach(|py| open.call0(py)).map_err(|e| StoreError(e.to_string()))?;
        Ok(Arc::new(OwnStore::new(opened)) as Arc<dyn Store>)
    };
    py.detach(|| check(open)).map_err(|text| error(bruit_core::error::Code::Invalid, &text))
}
