//! Watches all members' metadata, for a single reader: a thread or an event loop.

use std::sync::Arc;

use bruit_core::runtime::{self, MetaChange};
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::arrivals::{Arrivals, Ringer};
use crate::errors::OrRaise;
use crate::owner::Owner;
use crate::wait::await_next;

#[pyclass(frozen, module = "bruit._native")]
pub struct MetaWatch {
    /// None only while it is being dropped.
    watch: Option<runtime::MetaWatch>,
    ringer: Arc<Ringer>,
    owner: Arc<Owner>,
}

/// (member, key, value before, value)
type RawChange<'py> = (String, String, Option<Bound<'py, PyBytes>>, Option<Bound<'py, PyBytes>>);

impl MetaWatch {
    /// With `own`, reports only this node's changes.
    pub fn open(node: &runtime::Node, owner: &Arc<Owner>, prefix: &str, own: bool) -> PyResult<MetaWatch> {
        let watch = if own { node.watch_own_meta(prefix) } else { node.watch_meta(prefix) };
        Ok(MetaWatch { watch: Some(watch.or_raise()?), ringer: Arc::default(), owner: owner.clone() })
    }

    fn watch(&self) -> &runtime::MetaWatch {
        self.watch.as_ref().expect("there until dropped")
    }
}

impl Drop for MetaWatch {
    fn drop(&mut self) {
        let watch = self.watch.take();
        if self.owner.is_forked() {
            std::mem::forget(watch);
        }
    }
}

#[pymethods]
impl MetaWatch {
    /// Returns the next change, or None if there is none yet.
    fn try_next<'py>(&self, py: Python<'py>) -> PyResult<Option<RawChange<'py>>> {
        self.owner.check()?;
        let mut next = py.detach(|| self.watch().try_next());
        if next.is_none() {
            self.ringer.rearm();
            next = py.detach(|| self.watch().try_next());
        }
        Ok(next.map(|change| raw(py, &change)))
    }

    /// Signals `token` on `arrivals` when a change may have arrived after `try_next` found none, or when the watch ends.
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
    fn next<'py>(&self, py: Python<'py>, timeout: Option<f64>) -> PyResult<Option<RawChange<'py>>> {
        self.owner.check()?;
        let next = await_next(py, timeout, |wait| self.watch().next(wait))?;
        Ok(next.map(|change| raw(py, &change)))
    }

    /// Closes the watch and wakes its reader.
    fn close(&self, py: Python<'_>) {
        if !self.owner.is_forked() {
            py.detach(|| self.watch().close());
        }
    }

    /// True if the watch is closed or the node has stopped.
    #[getter]
    fn ended(&self) -> PyResult<bool> {
        self.owner.check()?;
        Ok(self.watch().is_closed())
    }
}

fn raw<'py>(py: Python<'py>, change: &MetaChange) -> RawChange<'py> {
    let [before, value] =
        [&change.before, &change.value].map(|value| value.as_ref().map(|value| PyBytes::new(py, value)));
    (change.member.to_string(), change.key.to_string(), before, value)
}
