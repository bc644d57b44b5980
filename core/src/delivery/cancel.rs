//! Cancels a [task](super::task) from outside, for example when its handle is closed.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use super::oneshot;

/// Cancels its task when it is dropped.
pub struct CancelGuard(oneshot::Sender<()>);

impl CancelGuard {
    pub fn is_finished(&self) -> bool {
        !self.0.is_awaited()
    }
}

/// Returns a guard, and a task that awaits `task`, or returns `None` once the guard is dropped.
pub fn cancelable<T>(task: impl Future<Output = T>) -> (CancelGuard, impl Future<Output = Option<T>>) {
    let (tx, rx) = oneshot::channel();
    (CancelGuard(tx), async move {
        let (mut canceled, mut task) = (pin!(rx.receive(None)), pin!(task));
        // The task comes last, so that its deadline is the one that reaches `task::poll`.
        poll_fn(|cx| match canceled.as_mut().poll(cx) {
            Poll::Ready(_) => Poll::Ready(None),
            Poll::Pending => task.as_mut().poll(cx).map(Some),
        })
        .await
    })
}
