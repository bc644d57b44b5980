//! A node's gossip activity feed, for a single reader: a thread or an event loop.

use std::sync::Arc;

use bruit_core::runtime::{self, GossipEvent};
use pyo3::prelude::*;

use crate::arrivals::{Arrivals, Ringer};
use crate::errors::{OrRaise, exception};
use crate::owner::Owner;
use crate::wait::await_next;

#[pyclass(frozen, module = "bruit._native")]
pub struct GossipWatch {
    /// None only while it is being dropped.
    watch: Option<runtime::GossipWatch>,
    ringer: Arc<Ringer>,
    owner: Arc<Owner>,
}

/// (kind, members, numbers, seconds, error), which `bruit._insight` converts to the public classes.
type RawGossip = (u32, Vec<String>, (u64, u64, u64), f64, Option<Py<PyAny>>);

impl GossipWatch {
    pub fn open(node: &runtime::Node, owner: &Arc<Owner>) -> PyResult<GossipWatch> {
        Ok(GossipWatch { watch: Some(node.watch_gossip().or_raise()?), ringer: Arc::default(), owner: owner.clone() })
    }

    fn watch(&self) -> &runtime::GossipWatch {
        self.watch.as_ref().expect("there until dropped")
    }
}

impl Drop for GossipWatch {
    fn drop(&mut self) {
        let watch = self.watch.take();
        if self.owner.is_forked() {
            std::mem::forget(watch);
        }
    }
}

#[pymethods]
impl GossipWatch {
    /// Returns the next item, or None if there is none yet.
    fn try_next(&self, py: Python<'_>) -> PyResult<Option<RawGossip>> {
        self.owner.check()?;
        let mut next = self.watch().try_next();
        if next.is_none() {
            self.ringer.rearm();
            next = self.watch().try_next();
        }
        Ok(next.map(|event| raw(py, event)))
    }

    /// Signals `token` on `arrivals` when an item arrives after `try_next` found none, or when the watch ends.
    fn ring(&self, py: Python<'_>, arrivals: &Bound<'_, Arrivals>, token: u64) -> PyResult<()> {
        self.owner.check()?;
        let (ringer, arrivals) = (self.ringer.clone(), arrivals.get());
        py.detach(|| {
            ringer.set(arrivals, token);
            self.watch().on_ready(move || ringer.ring());
        });
        Ok(())
    }

    /// Returns the next item, or None after `timeout` seconds (None waits forever) or at the end of the watch.
    fn next(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Option<RawGossip>> {
        self.owner.check()?;
        let next = await_next(py, timeout, |wait| self.watch().next(wait))?;
        Ok(next.map(|event| raw(py, event)))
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

fn raw(py: Python<'_>, event: GossipEvent) -> RawGossip {
    match event {
        GossipEvent::Round { to, news, bytes } => {
            (1, to.iter().map(ToString::to_string).collect(), (news, bytes, 0), 0.0, None)
        }
        GossipEvent::Exchanged { member, learned, told, broadcasts, took, error } => {
            let error = error.map(|error| exception(&error).into_value(py).into_any());
            (2, vec![member.to_string()], (learned, told, broadcasts), took.as_secs_f64(), error)
        }
        GossipEvent::Missed(count) => (3, Vec::new(), (count, 0, 0), 0.0, None),
        // Unreachable with the core version that this module is built against.
        _ => (3, Vec::new(), (0, 0, 0), 0.0, None),
    }
}
