//! Requests and their replies: blocking, with a callback, or as a future.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use crossbeam_channel::RecvTimeoutError;

use crate::delivery::{cancel_check, oneshot};
use crate::node::turn::Origin;
use crate::node::{FOREVER, Live, Node, Shared};
use crate::pending::requests::Requester;
use crate::types::Wait;
use bruit_os::lock::Mutex;
use bruit_os::spawn;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::message::Body;
use bruit_proto::outbox::Outbox;
use bruit_proto::time::{Duration, Now};

/// A future that resolves to the reply of a sent request. Dropping it cancels the request.
#[must_use = "dropping it cancels the request"]
pub struct PendingRequest {
    node: Weak<Shared>,
    /// `None` if the request failed immediately, or has ended.
    id: Option<u64>,
    state: Arc<Mutex<State>>,
}

enum State {
    Waiting(Option<Waker>),
    Answered(Result<Body>),
    /// The task has the answer.
    Over,
}

impl Node {
    /// Sends a request to a member and waits for the reply.
    ///
    /// # Errors
    ///
    /// Besides those of [`Node::send`]:
    ///
    /// - `E_TIMEOUT`: no reply arrived in time. The member may still have processed the request.
    /// - `E_NO_HANDLER`, `E_NO_REPLY`, `E_REMOTE`, or the code that the remote handler returned.
    /// - `E_UNREACHABLE`: returned as soon as the member is dead or has left.
    /// - `E_LIMIT`: `max_requests` are already in flight.
    /// - `E_DEADLOCK`: a callback sent the request to its own node.
    /// - `E_CANCELED`: the node was stopped during the call.
    pub fn request(&self, to: &str, topic: &str, data: &[u8], wait: Wait) -> Result<Body> {
        let (shared, body) = (self.shared(), self.copy(topic, data)?);
        shared.check()?;
        if to == &*shared.name() {
            shared.check_not_in_callback()?;
        }
        let (deadline, timeout) = (wait.deadline(), request_timeout(wait)?);
        let (tx, rx) = oneshot::channel();
        let own = spawn::current();
        let id = self.start_request(Origin::Sender, Requester::Thread(own, tx), |live, out, now| {
            live.engine.request(now, to, body, timeout, out)
        })?;
        let attend = |until| match shared.attend_answer(&rx, until) {
            Ok(Ok(answer)) => Some(Ok(answer)),
            Ok(Err(RecvTimeoutError::Timeout)) => None,
            Ok(Err(RecvTimeoutError::Disconnected)) => Some(Ok(Err(shared.interrupted()))),
            Err(error) => Some(Err(error)),
        };
        cancel_check::sleep(deadline, attend)
            .and_then(Option::transpose)
            .inspect_err(|_| _ = self.cancel(id))?
            .unwrap_or_else(|| self.time_out_request(to, id, &|| rx.try_receive()))
    }

    /// Non-blocking form of [`Node::request`]: `f` runs as a callback with the reply, or is dropped uncalled if the
    /// node stops first. Returns an ID for [`Node::cancel`].
    pub fn request_start(
        &self,
        to: &str,
        topic: &str,
        data: &[u8],
        timeout: Option<Duration>,
        f: Box<dyn FnOnce(Result<Body>) + Send>,
    ) -> Result<u64> {
        let (shared, body) = (self.shared(), self.copy(topic, data)?);
        shared.check()?;
        shared.start_dispatcher()?;
        let timeout = timeout.map(|time| time.min(FOREVER));
        self.start_request(Origin::Sender, Requester::Handler(f), |live, out, now| {
            live.engine.request(now, to, body, timeout, out)
        })
    }

    /// Async form of [`Node::request`], for any executor. The request is sent immediately, so you can send several
    /// before awaiting the first. Errors surface when you await it.
    ///
    /// The handler thread wakes the task, so this node's handlers must not block on the reply.
    ///
    /// ```no_run
    /// # async fn f(node: bruit_core::Node) -> bruit_proto::Result<()> {
    /// let (a, b) = (node.request_async("a", "load", b"", None), node.request_async("b", "load", b"", None));
    /// println!("{:?} and {:?}", a.await?.data(), b.await?.data());
    /// # Ok(()) }
    /// ```
    pub fn request_async(&self, to: &str, topic: &str, data: &[u8], timeout: Option<Duration>) -> PendingRequest {
        let state = Arc::new(Mutex::new(State::Waiting(None)));
        let reporter = Reporter(state.clone());
        let sent = self.request_start(to, topic, data, timeout, Box::new(move |answer| reporter.report(answer)));
        let id = match sent {
            Ok(id) => Some(id),
            Err(error) => {
                *state.lock() = State::Answered(Err(error));
                None
            }
        };
        PendingRequest { node: Arc::downgrade(self.shared()), id, state }
    }

    /// Cancels a request or query, whose caller or callback gets `E_CANCELED`. Returns `E_NOT_FOUND` if it has already
    /// ended.
    pub fn cancel(&self, request: u64) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        match shared.call(|live, out, _| live.engine.cancel(request, out))? {
            true => Ok(()),
            false => Err(Error::new(Code::NotFound, format!("request {request} has already ended"))),
        }
    }

    /// Awaits the answer to a ping or a sync.
    pub(super) async fn await_answer(&self, to: &str, wait: Wait, send: &SendRequest<'_>) -> Result<Body> {
        let shared = self.shared();
        shared.check()?;
        let (deadline, timeout) = (wait.deadline(), request_timeout(wait)?);
        let (tx, rx) = oneshot::channel();
        let id = self
            .start_request(Origin::Application, Requester::Task(tx), |live, out, now| send(live, now, timeout, out))?;
        match rx.receive(deadline).await {
            Ok(answer) => answer,
            Err(RecvTimeoutError::Timeout) => self.time_out_request(to, id, &|| rx.try_receive()),
            Err(RecvTimeoutError::Disconnected) => Err(shared.interrupted()),
        }
    }

    /// Cancels a request that has timed out. `arrived` returns its answer, which may have arrived just now.
    fn time_out_request(&self, to: &str, id: u64, arrived: &dyn Fn() -> Option<Result<Body>>) -> Result<Body> {
        let shared = self.shared();
        let _ = shared.call(|live, out, _| live.engine.cancel(id, out));
        arrived().filter(|answer| !is_canceled(answer)).unwrap_or_else(|| {
            Err(Error::new(Code::Timeout, format!("{to} did not answer in time; it may have acted on the request")))
        })
    }

    /// Runs `send`, which returns a request ID, and routes the reply to `requester`.
    fn start_request(
        &self,
        origin: Origin,
        requester: Requester,
        send: impl FnOnce(&mut Live, &mut Outbox, Now) -> Result<u64>,
    ) -> Result<u64> {
        self.shared().call_as(origin, |live, out, now| {
            let id = send(live, out, now)?;
            live.pending.requests.add(id, requester);
            Ok(id)
        })?
    }
}

impl Future for PendingRequest {
    type Output = Result<Body>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<Body>> {
        let answer = {
            let mut state = self.state.lock();
            match &mut *state {
                State::Waiting(task) => {
                    *task = Some(cx.waker().clone());
                    return Poll::Pending;
                }
                State::Answered(_) => std::mem::replace(&mut *state, State::Over),
                State::Over => panic!("a request was polled after completion"),
            }
        };
        self.id = None;
        match answer {
            State::Answered(answer) => Poll::Ready(answer),
            State::Waiting(_) | State::Over => unreachable!("it was matched above"),
        }
    }
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        if let (Some(id), Some(node)) = (self.id, self.node.upgrade())
            && node.check().is_ok()
        {
            // An error means that the request or the node has already ended.
            let _ = node.call(|live, out, _| live.engine.cancel(id, out));
        }
    }
}

/// Reports the answer, or that there will be none: a node that stops drops its callbacks without a call.
struct Reporter(Arc<Mutex<State>>);

impl Reporter {
    fn report(&self, answer: Result<Body>) {
        let mut state = self.0.lock();
        if let State::Waiting(task) = &mut *state {
            let task = task.take();
            *state = State::Answered(answer);
            drop(state);
            task.into_iter().for_each(Waker::wake);
        }
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        self.report(Err(Error::new(Code::Canceled, "the node was stopped before the reply arrived")));
    }
}

/// Passes a request and its timeout to the engine, and returns the request's ID.
type SendRequest<'a> = dyn Fn(&mut Live, Now, Option<Duration>, &mut Outbox) -> Result<u64> + Sync + 'a;

/// The engine's timeout for a request.
fn request_timeout(wait: Wait) -> Result<Option<Duration>> {
    match wait {
        Wait::Now => Err(Error::new(Code::Invalid, "a request needs a timeout above 0; nothing was sent")),
        Wait::For(time) => Ok(Some(time.min(FOREVER))),
        Wait::Forever => Ok(None),
    }
}

fn is_canceled<T>(result: &Result<T>) -> bool {
    matches!(result, Err(Error { code: Code::Canceled, .. }))
}
