//! Collaboratively edited text. `bruit._text` wraps it in the public classes.

use bruit_core::runtime::{Anchor, SharedText};
use pyo3::prelude::*;
use pyo3::types::PyTuple;

use crate::collection::Collection;
use crate::errors::OrRaise;

/// A text. Positions count code points, as in a `str`.
#[pyclass(frozen, subclass, extends = Collection, module = "bruit._native")]
pub struct Text;

fn shared(this: &Bound<'_, Text>) -> PyResult<SharedText> {
    SharedText::try_from(this.as_super().get().checked()?.clone()).or_raise()
}

#[pymethods]
impl Text {
    #[new]
    #[pyo3(signature = (same, *_others))]
    fn new(same: &Bound<'_, Collection>, _others: &Bound<'_, PyTuple>) -> PyClassInitializer<Text> {
        PyClassInitializer::from(same.get().same()).add_subclass(Text)
    }

    fn __len__(this: &Bound<'_, Self>) -> PyResult<usize> {
        shared(this)?.len().or_raise()
    }

    /// Returns the number of the write, for `_wait`.
    fn _insert_at(this: &Bound<'_, Self>, at: usize, text: &str) -> PyResult<u64> {
        let shared = shared(this)?;
        this.py().detach(|| shared.insert(at, text)).or_raise()
    }

    fn _delete_at(this: &Bound<'_, Self>, at: usize, count: usize) -> PyResult<u64> {
        let shared = shared(this)?;
        this.py().detach(|| shared.delete(at..at.saturating_add(count))).or_raise()
    }

    fn _insert_after(this: &Bound<'_, Self>, anchor: (u64, u32, u32), text: &str) -> PyResult<(u64, (u64, u32, u32))> {
        let shared = shared(this)?;
        let (write, end) = this.py().detach(|| shared.insert_at(Anchor::from_numbers(anchor), text)).or_raise()?;
        Ok((write, end.numbers()))
    }

    fn _delete_before(this: &Bound<'_, Self>, anchor: (u64, u32, u32), count: usize) -> PyResult<u64> {
        let shared = shared(this)?;
        this.py().detach(|| shared.delete_at(Anchor::from_numbers(anchor), count)).or_raise()
    }

    fn _read(this: &Bound<'_, Self>, start: usize, end: usize) -> PyResult<String> {
        let shared = shared(this)?;
        this.py().detach(|| shared.read(start..end)).or_raise()
    }

    fn _anchor(this: &Bound<'_, Self>, at: usize) -> PyResult<(u64, u32, u32)> {
        Ok(shared(this)?.anchor(at).or_raise()?.numbers())
    }

    fn _position(this: &Bound<'_, Self>, anchor: (u64, u32, u32)) -> PyResult<Option<usize>> {
        shared(this)?.position(Anchor::from_numbers(anchor)).or_raise()
    }
}
