//! What all objects of a node share: fork detection, and how they convert payloads.
//!
//! In a forked child, the objects of the parent's node raise and are never dropped.

use bruit_core::error::Code;
use bruit_core::runtime::Born;
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::bytes::{payload, text_payload};
use crate::errors::error;
use crate::finalization::protect_thread;

/// The process that started a node. Before the start there is none.
#[derive(Default)]
pub struct Owner {
    process: Born,
    str_payloads: bool,
}

impl Owner {
    pub fn new(str_payloads: bool) -> Owner {
        Owner { process: Born::default(), str_payloads }
    }

    /// Converts the data of a message.
    pub fn payload<'py>(&self, data: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyBytes>> {
        if self.str_payloads { text_payload(data) } else { payload(data) }
    }

    /// Records the current process as the owner.
    pub fn started_here(&self) {
        self.process.here();
    }

    /// True in a forked child of the owner, where even dropping an object would touch the parent's resources.
    pub fn is_forked(&self) -> bool {
        self.process.elsewhere()
    }

    /// Every call on a node's objects starts here.
    pub fn check(&self) -> PyResult<()> {
        protect_thread();
        if self.is_forked() { Err(error(Code::Forked, Code::Forked.describe())) } else { Ok(()) }
    }
}
