//! Event log activity and exchange results. `bruit._exchange` wraps them in the public classes.

use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;

use bruit_core::error::{Code, Result};
use bruit_core::message::Body;
use bruit_core::runtime::{Activity, ActivityReader, Choice, Exchange};
use pyo3::prelude::*;

use crate::errors::{OrRaise, error, exception};
use crate::log_event::{RawEvent, raw_event};
use crate::loop_waker::{LoopWaker, Wakeups};
use crate::owner::Owner;
use crate::subscription::{Next, ReadyFn, Source, converted};
use crate::wait::{canceled, channel, deadline, receive};

/// (received, sent, seconds, peer)
pub type RawExchange = (u64, u64, f64, String);

/// One of: an event with its sender and arrival time, an exchange with its error, or a count of missed items.
type RawActivity<'py> = (Option<RawEvent<'py>>, Option<(String, f64)>, Option<(RawExchange, Option<Py<PyAny>>)>, u64);

fn raw_exchange(done: &Exchange) -> RawExchange {
    (done.received, done.sent, done.took.as_secs_f64(), done.member.to_string())
}

pub fn choice(name: &str) -> PyResult<Choice> {
    match name {
        "any" => Ok(Choice::Random),
        "robin" => Ok(Choice::Robin),
        "oldest" => Ok(Choice::Oldest),
        "reliable" => Ok(Choice::Reliable),
        _ => {
            let text = format!("choice = {name:?}: expected 'any', 'robin', 'oldest' or 'reliable'; nothing changed");
            Err(error(Code::Invalid, &text))
        }
    }
}

type ExchangedFn = Box<dyn FnOnce(Result<Exchange>) + Send>;

/// Waits for the result of an exchange. Ctrl-C interrupts the wait.
pub fn exchange(
    py: Python<'_>,
    owner: &Owner,
    timeout: Option<f64>,
    begin: impl FnOnce(ExchangedFn) -> Result<u64> + Send,
    stop: impl FnOnce(u64) + Send,
) -> PyResult<RawExchange> {
    let until = deadline(timeout)?;
    let (sender, mut receiver) = channel(py)?;
    let id = py.detach(|| begin(Box::new(move |result| sender.send(result)))).or_raise()?;
    match receive(py, owner, &mut receiver, until, move || stop(id))? {
        Ok(result) => result.map(|done| raw_exchange(&done)).or_raise(),
        Err(RecvTimeoutError::Disconnected) => Err(exception(&canceled())),
        Err(RecvTimeoutError::Timeout) => {
            Err(error(Code::Timeout, "the exchange did not finish in time; it continues in the background"))
        }
    }
}

/// The event loop that is waiting for an exchange.
struct Caller(Option<(Arc<Wakeups>, u64)>);

impl Caller {
    fn end(&mut self, result: Result<Exchange>) {
        let Some((wakeups, token)) = self.0.take() else { return };
        let body = result.and_then(|done| {
            let took = u64::try_from(done.took.as_nanos()).unwrap_or(u64::MAX);
            let mut bytes = [done.received, done.sent, took].map(u64::to_le_bytes).concat();
            bytes.extend_from_slice(done.member.as_bytes());
            Body::new("", &bytes)
        });
        wakeups.push(token, Some(body));
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        self.end(Err(canceled()));
    }
}

/// The event loop version of [`exchange`]: `waker` gets `token` with the encoded result or an exception.
pub fn tell(waker: &Bound<'_, LoopWaker>, token: u64) -> ExchangedFn {
    let mut caller = Caller(Some((waker.get().wakeups().clone(), token)));
    Box::new(move |result| caller.end(result))
}

impl Source for ActivityReader {
    fn pop<'py>(&self, py: Python<'py>) -> Next<'py> {
        converted(py, self.try_next().and_then(|activity| raw_activity(py, activity)))
    }

    fn on_ready(&self, f: ReadyFn) {
        ActivityReader::on_ready(self, f);
    }

    fn close(&self) {
        ActivityReader::close(self);
    }

    fn is_closed(&self) -> bool {
        ActivityReader::is_closed(self)
    }
}

fn raw_activity(py: Python<'_>, activity: Activity) -> Option<RawActivity<'_>> {
    Some(match activity {
        Activity::Created(event) => (Some(raw_event(py, &event, 0, 0)), None, None, 0),
        Activity::Received { event, from, at } => {
            (Some(raw_event(py, &event, 0, 0)), Some((from.to_string(), at as f64 / 1e3)), None, 0)
        }
        Activity::Exchanged(done, error) => {
            let error = error.map(|error| exception(&error).into_value(py).into_any());
            (None, None, Some((raw_exchange(&done), error)), 0)
        }
        Activity::Missed(count) => (None, None, None, count),
        _ => return None,
    })
}
