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

#[pyfunction]
pub fn issue_certificate(
    authority: PathBuf,
    public_key: &str,
    cluster: &str,
    name: &str,
    role: &str,
    lifetime: Option<f64>,
) -> PyResult<String> {
    let lifetime = lifetime.map(|seconds| Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX));
    role.parse()
        .and_then(|role| runtime::issue_certificate(authority, public_key, cluster, name, role, lifetime))
        .or_raise()
}

#[pyfunction]
pub fn install_certificate(file: PathBuf, certificate: &str) -> PyResult<()> {
    runtime::install_certificate(file, certificate).or_raise()
}

#[pyfunction]
pub fn issue_revocation(authority: PathBuf, public_key: &str, cluster: &str) -> PyResult<String> {
    runtime::issue_revocation(authority, public_key, cluster).or_raise()
}
