//! The command-line tool, for `python -m bruit`.

use pyo3::prelude::*;

/// Returns the exit code.
#[pyfunction]
pub fn run_tool(py: Python<'_>, words: Vec<String>) -> u8 {
    py.detach(|| bruit_cli::run(words))
}
