//! Messages as Python objects, and blocking requests.

use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bruit_core::error::{Code, Error, Result};
use bruit_core::message::{Body, Manner, Verdict};
use bruit_core::runtime;
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::errors::{OrRaise, error};
use crate::owner::{Owned, Owner};
use crate::wait::channel;

/// A message from a member.
///
/// While you hold a message, it counts toward `inbox_bytes` and can cause backpressure on senders, so keep its `data` instead. If
/// you drop a request without calling `reply` or `fail`, the requester gets a `NoReplyError`. A message may outlive its node.
#[pyclass(frozen, module = "bruit")]
pub struct Message {
    inner: Owned<runtime::Message>,
    data: OnceLock<Py<PyBytes>>,
    /// The application must validate it.
    needs_verdict: bool,
}

impl Message {
    pub fn new(inner: runtime::Message, owner: &Arc<Owner>) -> Message {
        Message { inner: Owned::new(inner, owner), data: OnceLock::new(), needs_verdict: false }
    }

    pub fn to_validate(inner: runtime::Message, owner: &Arc<Owner>) -> Message {
        Message { inner: Owned::new(inner, owner), data: OnceLock::new(), needs_verdict: true }
    }

    fn inner(&self) -> &runtime::Message {
        self.inner.constant()
    }
}

#[pymethods]
impl Message {
    /// The payload.
    #[getter]
    fn data<'py>(&self, py: Python<'py>) -> Bound<'py, PyBytes> {
        if let Some(data) = self.data.get() {
            return data.bind(py).clone();
        }
        // Build it outside the cell, so that no thread blocks there on Python. PyO3's cell would release the GIL per message.
        let data = PyBytes::new(py, self.inner().data()).unbind();
        self.data.get_or_init(|| data).bind(py).clone()
    }

    /// The topic. The default topic is "".
    #[getter]
    fn topic(&self) -> &str {
        self.inner().topic()
    }

    /// The sender's name.
    #[getter]
    fn sender(&self) -> &str {
        self.inner().sender()
    }

    /// The sender's epoch. See `Member.epoch`.
    #[getter]
    fn epoch(&self) -> u64 {
        self.inner().epoch().0
    }

    /// True if this is a request, which expects a reply.
    #[getter]
    fn is_request(&self) -> bool {
        self.inner().is_request()
    }

    /// True if any handler has already answered the request.
    #[getter]
    fn is_answered(&self) -> bool {
        self.inner().is_answered()
    }

    /// The sequence number that `broadcast` returned to the sender, or the ID of a requested receipt. Otherwise 0.
    #[getter]
    fn number(&self) -> u64 {
        self.inner().number()
    }

    /// The arrival time as `time.time()` on this machine, accurate to a few milliseconds.
    #[getter]
    fn received(&self) -> f64 {
        timestamp(self.inner.unchecked().received())
    }

    /// When a broadcast or a query was sent, as `time.time()` on this machine and independent of the sender's clock.
    ///
    /// None for direct messages.
    #[getter]
    fn sent(&self) -> Option<f64> {
        self.inner.unchecked().sent().map(timestamp)
    }

    /// The name of the member that this node received the message from. For a broadcast, that is the last hop.
    ///
    /// None if it came from this node, or from a member that is no longer listed.
    #[getter]
    fn through(&self, py: Python<'_>) -> PyResult<Option<String>> {
        let message = self.inner.get()?;
        Ok(py.detach(|| message.through()).map(|name| name.to_string()))
    }

    /// Internal: the listener whose history this broadcast belongs to, or 0.
    #[getter]
    fn _history_of(&self) -> u64 {
        self.inner().history_of()
    }

    /// Internal: marks the end of that listener's history.
    #[getter]
    fn _ends_history(&self) -> bool {
        self.inner().is_end_of_history()
    }

    /// Internal.
    #[getter]
    fn _is_broadcast(&self) -> bool {
        matches!(self.inner().manner(), Manner::Broadcast { .. })
    }

    /// Reply to a request, from its handler or later from any thread.
    ///
    /// Raises `StateError` if the message is not a request or is already answered. Other errors are as for `Node.send`.
    fn reply(&self, py: Python<'_>, data: &Bound<'_, PyAny>) -> PyResult<()> {
        let message = self.inner.act()?;
        let data = self.inner.owner.payload(data)?;
        let data = data.as_bytes();
        py.detach(|| message.reply(data)).or_raise()
    }

    /// Reply to a request with an error.
    ///
    /// The requester gets a `RemoteError` with `text`, or the exception for `code`. Codes that would describe the requester's own
    /// node or objects (`StateError`, `DeadlockError`, …) arrive as `RemoteError`.
    #[pyo3(signature = (text = "", *, code = Code::Remote as i32))]
    fn fail(&self, py: Python<'_>, text: &str, code: i32) -> PyResult<()> {
        let message = self.inner.act()?;
        let code = Code::from_number(code.into());
        let code =
            code.ok_or_else(|| error(Code::Invalid, "code: expected an error code from bruit.BruitError.codes()"))?;
        py.detach(|| message.fail(code, text)).or_raise()
    }

    /// Internal: true for a broadcast to validate, false for a message to handle.
    #[getter]
    fn _needs_verdict(&self) -> bool {
        self.needs_verdict
    }

    /// Internal: submits the validation verdict.
    #[pyo3(signature = (accept, here = false))]
    fn _validate(&self, py: Python<'_>, accept: bool, here: bool) -> PyResult<()> {
        let message = self.inner.get()?;
        if here {
            message.keep_here();
        }
        let verdict = if accept { Verdict::Accept } else { Verdict::Reject };
        py.detach(|| message.judge(verdict)).or_raise()
    }

    fn __repr__(&self) -> String {
        let message = self.inner();
        let kind = if message.is_request() { "request" } else { "message" };
        let (topic, sender, len) = (message.topic(), message.sender(), message.data().len());
        format!("<bruit.Message: {kind} {topic:?} from {sender}, {len} B>")
    }
}

fn timestamp(time: SystemTime) -> f64 {
    time.duration_since(UNIX_EPOCH).map_or(0.0, |since| since.as_secs_f64())
}

/// Calls a function exactly once: with the reply, or with `E_CANCELED` if the node drops the request as it stops.
struct AnswerOnce<F: FnOnce(Result<Body>) + Send>(Option<F>);

impl<F: FnOnce(Result<Body>) + Send> AnswerOnce<F> {
    fn end(&mut self, answer: Result<Body>) {
        if let Some(on_answer) = self.0.take() {
            on_answer(answer);
        }
    }
}

impl<F: FnOnce(Result<Body>) + Send> Drop for AnswerOnce<F> {
    fn drop(&mut self) {
        self.end(Err(Error::new(Code::Canceled, "the node has stopped")));
    }
}

/// Starts a request, and later calls `on_answer` exactly once with the reply or an error. It may also be called if the request
/// fails to start.
pub fn ask(
    node: &runtime::Node,
    (to, topic, data): (&str, &str, &[u8]),
    timeout: Option<Duration>,
    on_answer: impl FnOnce(Result<Body>) + Send + 'static,
) -> Result<u64> {
    if timeout == Some(Duration::ZERO) {
        return Err(Error::new(Code::Invalid, "timeout = 0: expected more than 0, or None to wait forever"));
    }
    let mut once = AnswerOnce(Some(on_answer));
    node.request_start(to, topic, data, timeout, Box::new(move |answer| once.end(answer)))
}

/// Sends a request and waits for the reply. An exception from a signal handler cancels the request.
pub fn request<'py>(
    py: Python<'py>,
    node: &runtime::Node,
    message: (&str, &str, &[u8]),
    timeout: Option<Duration>,
) -> PyResult<Bound<'py, PyBytes>> {
    let (sender, mut answers) = channel(py)?;
    let id = py.detach(|| ask(node, message, timeout, move |answer| sender.send(answer))).or_raise()?;
    loop {
        // `cancel` fails only if the request has just ended.
        match answers.wait(py, Duration::MAX).inspect_err(|_| _ = py.detach(|| node.cancel(id)))? {
            Ok(answer) => return Ok(PyBytes::new(py, answer.or_raise()?.data())),
            Err(RecvTimeoutError::Disconnected) => return Err(error(Code::Canceled, "the node has stopped")),
            Err(RecvTimeoutError::Timeout) => {}
        }
    }
}
