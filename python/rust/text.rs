//! Collaboratively edited text. `bruit._text` wraps it in the public classes.

use bruit_core::error::Result;
use bruit_core::runtime::{Anchor, SharedText};
use pyo3::prelude::*;
use pyo3::types::PyTuple;

use crate::collection::Collection;
use crate::errors::OrRaise;

/// A text. Positions count code points, as in a `str`.
#[pyclass(frozen, subclass, extends = Collection, module = "bruit._native")]
pub struct Text;

/// Makes a call without the GIL.
fn call<T: Send>(
    this: &Bound<'_, Text>,
    is_write: bool,
    call: impl FnOnce(SharedText) -> Result<T> + Send,
) -> PyResult<T> {
    let base = this.as_super().get();
    let collection = base.reading().and_then(|read| if is_write { base.acting() } else { Ok(read) })?;
    this.py().detach(|| SharedText::try_from(collection.clone()).and_then(call)).or_raise()
}

/// Makes a short read with the GIL.
fn look<T>(this: &Bound<'_, Text>, look: impl FnOnce(SharedText) -> Result<T>) -> PyResult<T> {
    let collection = this.as_super().get().reading()?;
    SharedText::try_from(collection.clone()).and_then(look).or_raise()
}

#[pymethods]
impl Text {
    #[new]
    #[pyo3(signature = (same, *_others))]
    fn new(same: &Bound<'_, Collection>, _others: &Bound<'_, PyTuple>) -> PyClassInitializer<Text> {
        PyClassInitializer::from(same.get().same()).add_subclass(Text)
    }

    fn __len__(this: &Bound<'_, Self>) -> PyResult<usize> {
        look(this, |shared| shared.len())
    }

    /// Returns the number of the write, for `_wait`.
    fn _insert_at(this: &Bound<'_, Self>, at: usize, text: &str) -> PyResult<u64> {
        call(this, true, |shared| shared.insert(at, text))
    }

    fn _delete_at(this: &Bound<'_, Self>, at: usize, count: usize) -> PyResult<u64> {
        call(this, true, |shared| shared.delete(at..at.saturating_add(count)))
    }

    fn _insert_after(this: &Bound<'_, Self>, anchor: (u64, u32, u32), text: &str) -> PyResult<(u64, (u64, u32, u32))> {
        let (write, end) = call(this, true, |shared| shared.insert_at(Anchor::from_numbers(anchor), text))?;
        Ok((write, end.numbers()))
    }

    fn _delete_before(this: &Bound<'_, Self>, anchor: (u64, u32, u32), count: usize) -> PyResult<u64> {
        call(this, true, |shared| shared.delete_at(Anchor::from_numbers(anchor), count))
    }

    fn _read(this: &Bound<'_, Self>, start: usize, end: usize) -> PyResult<String> {
        call(this, false, |shared| shared.read(start..end))
    }

    fn _anchor(this: &Bound<'_, Self>, at: usize) -> PyResult<(u64, u32, u32)> {
        look(this, |shared| Ok(shared.anchor(at)?.numbers()))
    }

    fn _position(this: &Bound<'_, Self>, anchor: (u64, u32, u32)) -> PyResult<Option<usize>> {
        look(this, |shared| shared.position(Anchor::from_numbers(anchor)))
    }
}
