//! The lifecycle and the messages of a simulated node, and everything that it reports.

use std::time::Duration;

use bruit_core::engine::Sending;
use bruit_core::error::Code;
use bruit_core::id::RunId;
use bruit_core::message::{Body, Delivery, Manner, ToAll};
use bruit_core::outbox::Completion;
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;

use super::agreed::{SimAgreed, on_agreed};
use super::process::Process;
use super::replica::SimReplica;
use crate::bytes::payload;
use crate::errors::{OrRaise, error, exception};
use crate::queue::raw;
use crate::wait::seconds;

#[pyclass(module = "bruit._native")]
pub struct SimNode {
    pub process: Process,
    /// How many of the node's recorded events are reported.
    pub events: usize,
}

#[pymethods]
impl SimNode {
    /// Returns what has happened since the last call, as tuples that begin with their kind.
    fn take(&mut self, py: Python<'_>) -> PyResult<Vec<Py<PyAny>>> {
        let (changes, told, events, messages, completions) = self.process.read(|world, i| {
            let events = world.events(i)[self.events..].to_vec();
            Ok((world.take_changes(i), world.take_told(i), events, world.take_messages(i), world.take_completions(i)))
        })?;
        self.events += events.len();
        let warning = |text| bruit_core::view::Event::new(bruit_core::view::EventKind::Warning, 0).text(text);
        let events = events.into_iter().map(|(_, event)| event).chain(told.warnings.into_iter().map(warning));
        let mut all: Vec<_> = events.map(|event| ("event", raw(event)).into_py_any(py)).collect();
        all.extend(messages.iter().map(|(_, delivery)| message(py, delivery)));
        all.extend(changes.iter().flatten().map(|(id, key)| ("changed", id.0, &**key).into_py_any(py)));
        all.extend(told.confirmed.iter().map(|(id, wait)| ("result", (id.0, wait), py.None()).into_py_any(py)));
        all.extend(completions.into_iter().filter_map(|completion| match completion {
            Completion::Replied { id, answer: Ok(body) } => {
                Some(("result", ("reply", id), body.data()).into_py_any(py))
            }
            Completion::Replied { id, answer: Err(e) } => {
                Some(("result", ("reply", id), exception(&e)).into_py_any(py))
            }
            Completion::LeaveDone { told } => Some(("left", told).into_py_any(py)),
            Completion::Agreed(report) => on_agreed(py, report),
            _ => None,
        }));
        all.into_iter().collect()
    }

    fn agreed(&self) -> SimAgreed {
        SimAgreed { process: self.process.clone() }
    }

    fn collection(&self, kind: u32, name: &str) -> PyResult<SimReplica> {
        SimReplica::collection(&self.process, kind, name)
    }

    fn log(
        &self,
        name: &str,
        options: Vec<(String, String)>,
        rules: Vec<(String, String, String)>,
    ) -> PyResult<SimReplica> {
        SimReplica::log(&self.process, name, &options, &rules)
    }

    #[getter]
    fn is_up(&self) -> bool {
        self.process.read(|_, _| Ok(())).is_ok()
    }

    #[getter]
    fn is_paused(&self) -> bool {
        self.process.read(|world, i| Ok(world.is_paused(i))).unwrap_or(false)
    }

    fn is_settled(&self) -> PyResult<bool> {
        self.process.read(|world, i| world.engine(i).settled().transpose().map(|settled| settled.is_some()))
    }

    fn refusal(&self) -> PyResult<Option<String>> {
        self.process.read(|world, i| Ok(world.engine(i).refusal().map(String::from)))
    }

    fn get(&self, key: &str) -> PyResult<String> {
        self.process.read(|world, i| world.config(i).get(key))
    }

    fn set_meta(&self, changes: Vec<(String, Option<Vec<u8>>)>) -> PyResult<()> {
        let changes: Vec<_> = changes.iter().map(|(key, value)| (&**key, value.as_deref())).collect();
        self.process.call(|engine, now, out| engine.set_meta(now, &changes, out))
    }

    #[staticmethod]
    fn check_topic(topic: &str) -> PyResult<()> {
        Body::new(topic, b"").map(drop).or_raise()
    }

    fn send(
        &self,
        to: &str,
        data: &Bound<'_, PyAny>,
        topic: &str,
        reliable: bool,
        receipt: bool,
    ) -> PyResult<Option<u64>> {
        let how = match (receipt, reliable) {
            (true, _) => Sending::Receipt,
            (false, true) => Sending::Reliable,
            (false, false) => Sending::BestEffort,
        };
        let body = body(topic, data)?;
        self.process.call(|engine, now, out| engine.send(now, to, body, how, out))
    }

    fn broadcast(&self, data: &Bound<'_, PyAny>, topic: &str, loopback: bool, ordered: bool) -> PyResult<u64> {
        let body = body(topic, data)?;
        self.process.call(|engine, now, out| engine.broadcast(now, body, ToAll { loopback, ordered }, out))
    }

    fn request(&self, to: &str, data: &Bound<'_, PyAny>, topic: &str, timeout: Option<f64>) -> PyResult<u64> {
        let (body, timeout) = (body(topic, data)?, seconds(timeout)?);
        if timeout == Some(Duration::ZERO) {
            return Err(error(Code::Invalid, "timeout = 0: expected more than 0, or None to wait forever"));
        }
        self.process.call(|engine, now, out| engine.request(now, to, body, timeout, out))
    }

    fn cancel(&self, request: u64) -> PyResult<()> {
        self.process.call(|engine, _, out| Ok(engine.cancel(request, out))).map(drop)
    }

    /// Answers the request `(run, id)`, with the error if there is one.
    fn reply(&self, request: (u64, u64), data: &Bound<'_, PyAny>, failure: Option<(i32, String)>) -> PyResult<()> {
        let (data, run) = (payload(data)?, RunId::new(request.0).ok_or_else(|| error(Code::Invalid, "run = 0"))?);
        let invalid = || error(Code::Invalid, "code: expected an error code from bruit.BruitError.codes()");
        let answer = match &failure {
            Some((code, text)) => Err((Code::from_number((*code).into()).ok_or_else(invalid)?, &**text)),
            None => Ok(data.as_bytes()),
        };
        self.process.call(|engine, now, out| engine.reply(now, run, request.1, answer, out))
    }

    /// Reports a step of a handler that runs during a leave: `begin`, `abandon` or `end`.
    fn work(&self, step: &str) -> PyResult<()> {
        self.process.call(|engine, now, out| {
            match step {
                "begin" => engine.begin_work(),
                "abandon" => engine.abandon_claims(now, out),
                _ => engine.end_work(now, out),
            }
            Ok(())
        })
    }

    fn leave(&self, timeout: f64) -> PyResult<()> {
        let timeout = seconds(Some(timeout))?.unwrap_or_default();
        self.process.act(|world, i| world.leave_with_data(i, timeout))
    }

    fn stop(&self) -> PyResult<()> {
        self.process.act(|world, i| {
            world.call(i, |engine, now, out| engine.abort(now, out));
            world.stop(i)
        })
    }
}

fn body(topic: &str, data: &Bound<'_, PyAny>) -> PyResult<Body> {
    Body::new(topic, payload(data)?.as_bytes()).or_raise()
}

/// ("message", topic, data, sender, epoch, number, received, sent, request)
fn message(py: Python<'_>, delivery: &Delivery) -> PyResult<Py<PyAny>> {
    let Delivery { from, epoch, run, manner, body, receipt, passage, .. } = delivery;
    let received = passage.received.0 as f64 / 1e3;
    let (number, sent, request) = match *manner {
        Manner::Broadcast { seq } => (seq, Some(received - f64::from(passage.age) / 1e3), None),
        Manner::Request { id } => (0, None, Some((run.get(), id))),
        _ => (*receipt, None, None),
    };
    ("message", body.topic(), body.data(), &**from, epoch.0, number, received, sent, request).into_py_any(py)
}
