//! Calls that wait for the cluster, written once for threads and for event loops.
//!
//! Such a call is an `async fn` that takes a [`Wait`](crate::runtime::Wait). A thread runs it with [`block_on`]. The
//! Python package runs it with [`poll`] from an event loop, so a waiting coroutine occupies no thread. For a completion
//! callback, the node's `TaskRunner` polls it.
//!
//! These futures have no timer of their own: [`poll`] returns the next deadline, and its caller polls again then. They
//! would never time out on another executor, so the `*_task` methods are not part of the public API.

use std::cell::Cell;
use std::future::{pending, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use super::cancel_check;
use super::notifier::Notifier;
use bruit_os::clock;
use bruit_proto::error::Result;

thread_local! {
    /// Carries the deadline from a pending [`timeout`] up to [`poll`]. No other code runs in between.
    static DEADLINE: Cell<Option<Instant>> = const { Cell::new(None) };
}

pub enum Polled<T> {
    Ready(T),
    /// Poll again after a wake-up, and at the deadline if there is one.
    Pending(Option<Instant>),
}

/// Polls a task once. `waker` may run under the engine's lock, so it must neither block nor call the node.
pub fn poll<T>(task: Pin<&mut (dyn Future<Output = T> + '_)>, waker: &Waker) -> Polled<T> {
    match task.poll(&mut Context::from_waker(waker)) {
        Poll::Ready(result) => Polled::Ready(result),
        Poll::Pending => Polled::Pending(DEADLINE.take()),
    }
}

/// Awaits `future`, or returns `None` at the deadline.
pub async fn timeout<T>(deadline: Option<Instant>, future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    poll_fn(|cx| match future.as_mut().poll(cx) {
        Poll::Ready(result) => Poll::Ready(Some(result)),
        Poll::Pending if deadline.is_some_and(|at| at <= clock::instant()) => Poll::Ready(None),
        Poll::Pending => {
            DEADLINE.set(deadline);
            Poll::Pending
        }
    })
    .await
}

pub(crate) async fn sleep(time: Duration) {
    timeout(Some(clock::instant() + time), pending::<()>()).await;
}

/// Runs `task` until it first waits, and returns a future of the rest.
pub(crate) fn eager<T>(task: impl Future<Output = T>) -> impl Future<Output = T> {
    let mut task = Box::pin(task);
    let first = poll(task.as_mut(), Waker::noop());
    async move {
        match first {
            Polled::Ready(result) => result,
            Polled::Pending(_) => task.await,
        }
    }
}

/// Runs a task on this thread. The thread's cancel check drops it.
pub fn block_on<T>(task: impl Future<Output = Result<T>>) -> Result<T> {
    run(Notifier::default(), pin!(task))
}

pub(crate) fn run<T>(notifier: Notifier, mut task: Pin<&mut (dyn Future<Output = Result<T>> + '_)>) -> Result<T> {
    let notifier = Arc::new(notifier);
    let waker = Waker::from(notifier.clone());
    loop {
        let count = notifier.count();
        match poll(task.as_mut(), &waker) {
            Polled::Ready(result) => return result,
            Polled::Pending(deadline) => _ = notifier.sleep(count, cancel_check::next_check(deadline)?),
        }
    }
}

/// Runs its function when it is dropped: the cleanup of a task, which may be dropped at any `await`.
pub struct Finally<F: FnMut()>(pub F);

impl<F: FnMut()> Drop for Finally<F> {
    fn drop(&mut self) {
        self.0();
    }
}
