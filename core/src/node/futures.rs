//! Async requests, for any executor. Queues have their own futures, such as `MessageQueue::next`.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use super::{Node, Shared};
use bruit_os::lock::Mutex;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::message::Body;
use bruit_proto::time::Duration;

/// A future that resolves to the reply of a sent request. Dropping it cancels the request.
#[must_use = "dropping it cancels the request"]
pub struct PendingRequest {
    node: Weak<Shared>,
    /// `None`: it was refused at once, or is over.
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
            // An error says that it has ended already, or that the node has.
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
