//! Converts metadata changes for Python.

use bruit_core::runtime::{MetaChange, MetaWatch};
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::subscription::{Next, ReadyFn, Source, converted};

/// (member, key, value before, value)
type RawChange<'py> = (String, String, Option<Bound<'py, PyBytes>>, Option<Bound<'py, PyBytes>>);

impl Source for MetaWatch {
    fn pop<'py>(&self, py: Python<'py>) -> Next<'py> {
        converted(py, py.detach(|| self.try_next()).map(|change| raw(py, &change)))
    }

    fn on_ready(&self, f: ReadyFn) {
        MetaWatch::on_ready(self, f);
    }

    fn close(&self) {
        MetaWatch::close(self);
    }

    fn is_closed(&self) -> bool {
        MetaWatch::is_closed(self)
    }
}

fn raw<'py>(py: Python<'py>, change: &MetaChange) -> RawChange<'py> {
    let [before, value] =
        [&change.before, &change.value].map(|value| value.as_ref().map(|value| PyBytes::new(py, value)));
    (change.member.to_string(), change.key.to_string(), before, value)
}
