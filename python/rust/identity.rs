//! Member identity files and certificates.

use std::path::PathBuf;
use std::time::Duration;

use bruit_core::runtime;
use pyo3::prelude::*;

use crate::errors::OrRaise;

#[pyfunction]
pub fn identity(file: PathBuf) -> PyResult<String> {
    runtime::identity(file).or_raise()
}

/// `lifetime` is in seconds. `None` never expires.
#[pyfunction]
pub fn certify(authority: PathBuf, member: PathBuf, cluster: &str, name: &str, lifetime: Option<f64>) -> PyResult<()> {
    let lifetime = lifetime.map(|seconds| Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX));
    runtime::certify(authority, member, cluster, name, lifetime).or_raise()
}
