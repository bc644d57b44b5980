//! Messages as Python objects, and requests whose caller waits for the answer.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bruit_core::error::{Code, Error, Result};
use bruit_core::message::{Body, Manner, Verdict};
use bruit_core::runtime;
use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyMemoryView, PyString};

use crate::errors::{OrRaise, error};
use crate::owner::Owner;
use crate::wait::SLICE;

/// A message from a member.
///
/// As long as it is kept, it counts towards the option `inbox_bytes`, and senders may wait for that room. So keep its `data`
/// instead. If a request is deleted without `reply` or `fail`, the requester gets a `NoReplyError`. The message may outlive
/// its node.
#[pyclass(frozen, module = "bruit")]
pub struct Message {
    /// None only while it is being dropped.
    inner: Option<runtime::Message>,
    owner: Arc<Owner>,
    data: OnceLock<Py<PyBytes>>,
    /// The application has to validate it.
    needs_verdict: bool,
}

impl Message {
    pub fn new(inner: runtime::Message, owner: Arc<Owner>) -> Message {
        Message { inner: Some(inner), owner, data: OnceLock::new(), needs_verdict: false }
    }

    pub fn to_validate(inner: runtime::Message, owner: Arc<Owner>) -> Message {
        Message { inner: Some(inner), owner, data: OnceLock::new(), needs_verdict: true }
    }

    fn inner(&self) -> &runtime::Message {
        self.inner.as_ref().expect("there until dropped")
    }
}

impl Drop for Message {
    fn drop(&mut self) {
        let inner = self.inner.take();
        if self.owner.is_forked() {
            std::mem::forget(inner);
        }
    }
}

#[pymethods]
impl Message {
    /// The data of the message.
    #[getter]
    fn data<'py>(&self, py: Python<'py>) -> Bound<'py, PyBytes> {
        if let Some(data) = self.data.get() {
            return data.bind(py).clone();
        }
        // Made outside the cell, so that no thread waits there for Python. PyO3's own cell would release the GIL for each message.
        let data = PyBytes::new(py, self.inner().data()).unbind();
        self.data.get_or_init(|| data).bind(py).clone()
    }

    /// The topic of the message. "" is the default topic.
    #[getter]
    fn topic(&self) -> &str {
        self.inner().topic()
    }

    /// The name of the member that sent the message.
    #[getter]
    fn sender(&self) -> &str {
        self.inner().sender()
    }

    /// The epoch of the sender: see `Member.epoch`.
    #[getter]
    fn epoch(&self) -> u64 {
        self.inner().epoch().0
    }

    /// Is this a request, which expects an answer?
    #[getter]
    fn is_request(&self) -> bool {
        self.inner().is_request()
    }

    /// Does the request have its answer, from this handler or another one?
    #[getter]
    fn is_answered(&self) -> bool {
        self.inner().is_answered()
    }

    /// The number that `broadcast` returned at the sender, or that of the receipt that the sender wants. 0: there is none.
    #[getter]
    fn number(&self) -> u64 {
        self.inner().number()
    }

    /// When the message arrived, as `time.time()` of this machine, up to some milliseconds.
    #[getter]
    fn received(&self) -> f64 {
        timestamp(self.inner().received())
    }

    /// When a broadcast or a query was sent, as `time.time()` of this machine. The clock of the sender does not matter. None for
    /// messages to one member.
    #[getter]
    fn sent(&self) -> Option<f64> {
        self.inner().sent().map(timestamp)
    }

    /// The name of the member from which this node got the message. For a broadcast that is the member that passed it on last.
    /// None: this node itself, or a member that is not listed any more.
    #[getter]
    fn through(&self, py: Python<'_>) -> PyResult<Option<String>> {
        self.owner.check()?;
        Ok(py.detach(|| self.inner().through()).map(|name| name.to_string()))
    }

    /// For the package only: the listener whose history the broadcast belongs to, or 0.
    #[getter]
    fn _history_of(&self) -> u64 {
        self.inner().history_of()
    }

    /// For the package only: the history of that listener is complete.
    #[getter]
    fn _ends_history(&self) -> bool {
        self.inner().is_end_of_history()
    }

    /// For the package only.
    #[getter]
    fn _is_broadcast(&self) -> bool {
        matches!(self.inner().manner(), Manner::Broadcast { .. })
    }

    /// Answers a request, in its handler or later, from any thread. `StateError`: the message is not a request, or has its
    /// answer already. The other errors are those of `Node.send`.
    fn reply(&self, py: Python<'_>, data: &Bound<'_, PyAny>) -> PyResult<()> {
        self.owner.check()?;
        let data = payload(data)?;
        let data = data.as_bytes();
        py.detach(|| self.inner().reply(data)).or_raise()
    }

    /// Answers a request with an error. The requester gets a `RemoteError` with this text, or the exception with this `code`.
    /// Codes about a node or object of the caller (`StateError`, `DeadlockError`, …) arrive as a `RemoteError`.
    #[pyo3(signature = (text = "", *, code = Code::Remote as i32))]
    fn fail(&self, py: Python<'_>, text: &str, code: i32) -> PyResult<()> {
        self.owner.check()?;
        let code = Code::from_number(code.into());
        let code = code.ok_or_else(|| error(Code::Invalid, "code: expected a number of bruit.BruitError.codes()"))?;
        py.detach(|| self.inner().fail(code, text)).or_raise()
    }

    /// For the package only: is this a broadcast to validate, instead of a message to handle?
    #[getter]
    fn _needs_verdict(&self) -> bool {
        self.needs_verdict
    }

    /// For the package only: ends the validation.
    #[pyo3(signature = (accept, here = false))]
    fn _validate(&self, py: Python<'_>, accept: bool, here: bool) -> PyResult<()> {
        self.owner.check()?;
        if here {
            self.inner().keep_here();
        }
        let verdict = if accept { Verdict::Accept } else { Verdict::Reject };
        py.detach(|| self.inner().judge(verdict)).or_raise()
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

/// The bytes of any object with a buffer, such as `bytearray` and `memoryview`. `bytes` are not copied.
pub fn payload<'py>(data: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyBytes>> {
    match data.cast::<PyBytes>() {
        Ok(bytes) => Ok(bytes.clone()),
        Err(_) => match PyMemoryView::from(data) {
            Ok(view) => Ok(view.call_method0("tobytes")?.cast_into()?),
            Err(_) => Err(no_bytes(data)),
        },
    }
}

fn no_bytes(data: &Bound<'_, PyAny>) -> PyErr {
    let hint = if data.is_instance_of::<PyString>() { "; write text.encode()" } else { "" };
    let kind = data.get_type().name().map_or_else(|_| "this".into(), |name| name.to_string());
    PyTypeError::new_err(format!("data: expected bytes, or another object with a buffer, not {kind}{hint}"))
}

/// Calls a function exactly once: with the answer to a request, or with E_CANCELED if the library drops the request with the
/// node.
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

/// Starts a request. `on_answer` is then called exactly once, with the answer or an error. If the request cannot start, it may
/// be called as well.
pub fn ask(
    node: &runtime::Node,
    (to, topic, data): (&str, &str, &[u8]),
    timeout: Option<Duration>,
    on_answer: impl FnOnce(Result<Body>) + Send + 'static,
) -> Result<u64> {
    if timeout == Some(Duration::ZERO) {
        return Err(Error::new(Code::Invalid, "timeout = 0: expected more than 0, or None to wait for ever"));
    }
    let mut once = AnswerOnce(Some(on_answer));
    node.request_start(to, topic, data, timeout, Box::new(move |answer| once.end(answer)))
}

/// Sends a request and waits for the answer. If a signal handler raises, the request is canceled.
pub fn request<'py>(
    py: Python<'py>,
    node: &runtime::Node,
    message: (&str, &str, &[u8]),
    timeout: Option<Duration>,
) -> PyResult<Bound<'py, PyBytes>> {
    let (sender, mut answers) = mpsc::channel();
    let id = py.detach(|| ask(node, message, timeout, move |answer| _ = sender.send(answer))).or_raise()?;
    loop {
        let next;
        (answers, next) = py.detach(move || {
            let next = answers.recv_timeout(SLICE);
            (answers, next)
        });
        match next {
            Ok(answer) => return Ok(PyBytes::new(py, answer.or_raise()?.data())),
            Err(RecvTimeoutError::Disconnected) => return Err(error(Code::Canceled, "the node has stopped")),
            Err(RecvTimeoutError::Timeout) => {}
        }
        if let Err(interrupt) = py.check_signals() {
            // An error means that the request has just ended.
            let _ = py.detach(|| node.cancel(id));
            return Err(interrupt);
        }
    }
}
