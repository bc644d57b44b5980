//! Byte streams. Reads and writes release the GIL while they block.

use std::sync::Arc;
use std::task::Context;

use bruit_core::error::{Code, Error, Result};
use bruit_core::runtime::{self, Wait};
use bruit_os::descriptors::RawDescriptor;
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::bytes::payload;
use crate::errors::OrRaise;
use crate::greenlet::Greenlet;
use crate::loop_waker::LoopWaker;
use crate::owner::{Owned, Owner};
use crate::readiness::Readiness;
use crate::wait::{SLICE, deadline, left};

/// The largest buffer for one read. The library sends a stream in parts that are not larger.
const READ_MAX: usize = 64 << 10;

#[pyclass(frozen, module = "bruit._native")]
pub struct Stream {
    /// It is safe to use in a forked child.
    stream: Owned<runtime::Stream>,
    /// For a read, and for a write.
    signals: [Arc<Readiness>; 2],
}

impl Stream {
    pub fn new(stream: runtime::Stream, owner: &Arc<Owner>) -> Stream {
        Stream { stream: Owned::new(stream, owner), signals: Default::default() }
    }
}

#[pymethods]
impl Stream {
    #[getter]
    fn peer(&self) -> &str {
        self.stream.constant().peer()
    }

    #[getter]
    fn topic(&self) -> &str {
        self.stream.constant().topic()
    }

    #[getter]
    fn is_compressed(&self) -> bool {
        self.stream.constant().is_compressed()
    }

    /// Reads at least one byte, or `b""` at the end of the stream. Returns None if it would block and `timeout` is 0.
    fn read<'py>(&self, py: Python<'py>, size: usize, timeout: Option<f64>) -> PyResult<Option<Bound<'py, PyBytes>>> {
        let mut data = vec![0; size.min(READ_MAX)];
        let count = patiently(py, timeout, || self.read_fd(), |wait| self.stream.unchecked().read(&mut data, wait))?;
        Ok(count.map(|count| PyBytes::new(py, &data[..count])))
    }

    /// Writes as many bytes as fit, at least one. Returns None if it would block and `timeout` is 0.
    fn write(&self, py: Python<'_>, data: &Bound<'_, PyAny>, timeout: Option<f64>) -> PyResult<Option<usize>> {
        self.stream.owner.check_awake()?;
        let data = payload(data)?;
        let data = data.as_bytes();
        patiently(py, timeout, || self.write_fd(), |wait| self.stream.unchecked().write(data, wait))
    }

    /// Writes a whole message, or resumes one. Returns false if it would block and `timeout` is 0.
    fn write_message(&self, py: Python<'_>, data: &Bound<'_, PyAny>, timeout: Option<f64>) -> PyResult<bool> {
        self.stream.owner.check_awake()?;
        let data = payload(data)?;
        let data = data.as_bytes();
        Ok(patiently(py, timeout, || self.write_fd(), |wait| self.stream.unchecked().write_message(data, wait))?
            .is_some())
    }

    /// Reads a whole message. Returns `(b"", True)` at the end of the stream, or None if it would block and `timeout` is 0.
    fn read_message<'py>(
        &self,
        py: Python<'py>,
        limit: usize,
        timeout: Option<f64>,
    ) -> PyResult<Option<(Bound<'py, PyBytes>, bool)>> {
        let message =
            patiently(py, timeout, || self.read_fd(), |wait| self.stream.unchecked().read_message(limit, wait))?;
        Ok(message.map(|message| (PyBytes::new(py, message.as_deref().unwrap_or_default()), message.is_none())))
    }

    fn shutdown(&self, py: Python<'_>) -> PyResult<()> {
        py.detach(|| self.stream.unchecked().shutdown()).or_raise()
    }

    fn close(&self, py: Python<'_>) {
        py.detach(|| self.stream.unchecked().close());
    }

    fn fail(&self, py: Python<'_>, text: &str) {
        py.detach(|| self.stream.unchecked().fail(Code::Remote, text));
    }

    /// Signals `token` on `waker` as soon as a write, or else a read, would not block.
    fn wake_when_ready(&self, is_write: bool, waker: &LoopWaker, token: u64) -> PyResult<()> {
        self.stream.owner.check_loop(waker)?;
        let signal = &self.signals[usize::from(is_write)];
        signal.event_loop.set(waker, token);
        if self.stream.unchecked().poll_ready(&mut Context::from_waker(&signal.clone().into()), is_write).is_ready() {
            signal.set();
        }
        Ok(())
    }

    /// A descriptor that is readable whenever `read` would not block. Never read or close it.
    fn read_fd(&self) -> PyResult<RawDescriptor> {
        self.stream.unchecked().read_fd().or_raise()
    }

    /// A descriptor that is readable (not writable) whenever `write` would not block.
    fn write_fd(&self) -> PyResult<RawDescriptor> {
        self.stream.unchecked().write_fd().or_raise()
    }
}

/// Waits in slices, and checks for signals after each. If a signal handler raises, nothing was read or written.
fn patiently<T: Send>(
    py: Python<'_>,
    timeout: Option<f64>,
    ready_fd: impl Fn() -> PyResult<RawDescriptor>,
    mut call: impl FnMut(Wait) -> Result<T> + Send,
) -> PyResult<Option<T>> {
    let until = deadline(timeout)?;
    if timeout == Some(0.0) {
        return match py.detach(|| call(Wait::Now)) {
            Err(Error { code: Code::Busy, .. }) => Ok(None),
            done => done.map(Some).or_raise(),
        };
    }
    if let Some(greenlet) = Greenlet::current(py)? {
        // The loop below then reports the timeout.
        while !left(until).is_zero() {
            match py.detach(|| call(Wait::Now)) {
                Err(Error { code: Code::Busy, .. }) => greenlet.park_until_readable(Some(ready_fd()?), left(until))?,
                done => return done.map(Some).or_raise(),
            }
        }
    }
    loop {
        let left = left(until);
        match py.detach(|| call(Wait::For(left.min(SLICE)))) {
            Err(Error { code: Code::Timeout, .. }) if left > SLICE => py.check_signals()?,
            done => return done.map(Some).or_raise(),
        }
    }
}
