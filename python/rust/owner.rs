//! Fork detection. In a forked child, the objects of the parent's node raise and are never dropped.

use bruit_core::error::Code;
use bruit_core::runtime::Born;
use pyo3::prelude::*;

use crate::errors::error;

/// The process that started a node. Before the start there is none.
#[derive(Default)]
pub struct Owner(Born);

impl Owner {
    /// Records the current process as the owner.
    pub fn started_here(&self) {
        self.0.here();
    }

    /// True in a forked child of the owner, where even dropping an object would touch the parent's resources.
    pub fn is_forked(&self) -> bool {
        self.0.elsewhere()
    }

    pub fn check(&self) -> PyResult<()> {
        if self.is_forked() { Err(error(Code::Forked, Code::Forked.describe())) } else { Ok(()) }
    }
}
