//! The result of a sync, available once the call has finished.

use std::sync::{Arc, OnceLock};

use bruit_core::error::Result;
use bruit_core::runtime::{self, Wait};
use pyo3::prelude::*;

#[pyclass(frozen, module = "bruit._native")]
pub struct Synced(Arc<OnceLock<runtime::Synced>>);

/// Returns the pending call and the slot for its result.
pub fn ask(
    node: runtime::Node,
    member: Option<String>,
    wait: Wait,
) -> (Synced, impl FnOnce() -> Result<u64> + Send + 'static) {
    let place = Arc::new(OnceLock::new());
    let synced = Synced(place.clone());
    let call = move || {
        let found = node.sync(member.as_deref(), wait)?;
        let _ = place.set(found);
        Ok(0)
    };
    (synced, call)
}

#[pymethods]
impl Synced {
    /// (member, learned, told, broadcasts, seconds)
    fn get(&self) -> Option<(String, u64, u64, u64, f64)> {
        let runtime::Synced { member, learned, told, broadcasts, took, .. } = self.0.get()?;
        Some((member.to_string(), *learned, *told, *broadcasts, took.as_secs_f64()))
    }
}
