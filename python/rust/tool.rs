//! The CLI entry point for `python -m bruit`.

use std::ffi::OsString;

use pyo3::prelude::*;

/// Returns the exit code.
#[pyfunction]
pub fn run_tool(py: Python<'_>, words: Vec<OsString>) -> u8 {
    py.detach(|| bruit_cli::run(words))
}
