//! A channel for one result, from the engine to the [task](super::task) that awaits it.
//!
//! Only the engine holds the sender, so the wait ends when the node does.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Instant;

use crossbeam_channel::RecvTimeoutError;

use super::notifier::Notifier;
use super::task::{Polled, poll, timeout};
use bruit_os::fork;
use bruit_os::recent_writes::Protected;

pub(crate) struct Sender<T>(Arc<Protected<Slot<T>>>);

pub(crate) struct Receiver<T>(Arc<Protected<Slot<T>>>);

struct Slot<T> {
    value: Option<T>,
    /// The sender is gone.
    is_closed: bool,
    waker: Option<Waker>,
}

pub(crate) fn channel<T>() -> (Sender<T>, Receiver<T>) {
    let slot = Arc::new(Protected::new(Slot { value: None, is_closed: false, waker: None }));
    (Sender(slot.clone()), Receiver(slot))
}

impl<T> Sender<T> {
    pub fn send(self, value: T) {
        self.0.lock().value = Some(value);
    }

    /// False once the receiver is gone.
    pub fn is_awaited(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        let mut slot = self.0.lock();
        slot.is_closed = true;
        let waker = slot.waker.take();
        drop(slot);
        waker.into_iter().for_each(Waker::wake);
    }
}

impl<T> Receiver<T> {
    /// Awaits the result. `Disconnected` means that the sender was dropped, or that a signal handler has forked the
    /// process.
    pub async fn receive(&self, deadline: Option<Instant>) -> Result<T, RecvTimeoutError> {
        let process = fork::generation();
        let received = poll_fn(|cx| {
            if fork::generation() != process {
                return Poll::Ready(None);
            }
            let mut slot = self.0.lock();
            if slot.is_closed {
                return Poll::Ready(slot.value.take());
            }
            slot.waker = Some(cx.waker().clone());
            Poll::Pending
        });
        timeout(deadline, received).await.ok_or(RecvTimeoutError::Timeout)?.ok_or(RecvTimeoutError::Disconnected)
    }

    /// Like [`Receiver::receive`], for a thread. It ignores the thread's cancel check.
    pub fn block(&self, deadline: Option<Instant>) -> Result<T, RecvTimeoutError> {
        let (notifier, mut task) = (Arc::<Notifier>::default(), pin!(self.receive(deadline)));
        loop {
            let count = notifier.count();
            match poll(task.as_mut(), &notifier.clone().into()) {
                Polled::Ready(result) => return result,
                Polled::Pending(deadline) => _ = notifier.sleep(count, deadline),
            }
        }
    }

    /// Whether [`Receiver::receive`] would return at once.
    pub fn is_ready(&self) -> bool {
        self.0.lock().is_closed
    }

    /// Returns the result if it has arrived.
    pub fn try_receive(&self) -> Option<T> {
        self.0.lock().value.take()
    }
}
