//! Hybrid logical clocks as Python objects.

use bruit_core::runtime;
use pyo3::prelude::*;

use crate::errors::OrRaise;

/// A hybrid logical clock, whose timestamps order events across members.
///
///     clock = bruit.HybridClock()
///     question = clock.stamp()         # an int to send with the message
///     answer = clock.stamp(question)   # on the other member: greater than question
///
/// A timestamp stays close to wall-clock time, and exceeds every timestamp that its clock has issued or seen, despite clock skew.
/// Different members can issue equal timestamps; break ties by member name. ``stamp >> 16`` is the Unix time in milliseconds. The
/// clock is thread-safe.
#[pyclass(frozen, module = "bruit")]
pub struct HybridClock(runtime::HybridClock);

#[pymethods]
impl HybridClock {
    /// after: the last timestamp of an earlier clock, to keep timestamps increasing across a restart.
    #[new]
    #[pyo3(signature = (after = 0))]
    fn new(after: u64) -> HybridClock {
        HybridClock(runtime::HybridClock::after(after))
    }

    /// Return a timestamp greater than all earlier ones and than `seen`, a timestamp from another member.
    ///
    /// Raises `InvalidError`, changing nothing, if `seen` is more than a minute ahead of this machine's clock.
    #[pyo3(signature = (seen = 0))]
    fn stamp(&self, seen: u64) -> PyResult<u64> {
        self.0.stamp(seen).or_raise()
    }
}
