//! Test support: partitions and reconnects nodes within the process.

use bruit_core::runtime::testing;
use pyo3::prelude::*;

use crate::errors::OrRaise;
use crate::node::Node;

#[pyfunction]
pub fn cut(a: &Bound<'_, Node>, b: &Bound<'_, Node>, one_way: bool) -> PyResult<()> {
    let (a, b) = (a.get().node()?, b.get().node()?);
    if one_way { testing::cut_one_way(&a, &b) } else { testing::cut(&a, &b) }.or_raise()
}

/// `None`: all nodes of the process.
#[pyfunction]
pub fn heal(between: Option<(Bound<'_, Node>, Bound<'_, Node>)>) -> PyResult<()> {
    match between {
        Some((a, b)) => testing::heal(&*a.get().node()?, &*b.get().node()?).or_raise(),
        None => {
            testing::heal_all();
            Ok(())
        }
    }
}
