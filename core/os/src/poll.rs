//! Level-triggered readiness polling.

use std::io;
use std::ops::Deref;
use std::sync::{Arc, Weak};
use std::time::Duration;

pub use crate::sys::poller::{Events, Poller};
pub use crate::sys::readiness::{Interest, Ready};

/// How often a thread checks that the program has not closed its descriptors. It never waits for longer, because a wait
/// on a descriptor that was closed meanwhile ends only with its timeout.
pub const LOOK_EVERY: Duration = Duration::from_secs(2);

/// Like [`Poller::wait`], but it also fails if the program closes the descriptors during the wait, which wakes nobody.
pub fn wait_guarded(poller: &Poller, events: &mut Events, timeout: Option<Duration>) -> io::Result<()> {
    let timeout = timeout.map_or(LOOK_EVERY, |timeout| timeout.min(LOOK_EVERY));
    poller.wait(events, Some(timeout))?;
    if timeout.is_zero() || events.iter().next().is_some() || poller.is_ours() {
        return Ok(());
    }
    Err(io::Error::other("the program has closed the poller's descriptor"))
}

/// Owns a poller and closes it on drop. Other threads hold a [`Weak`] to wake the waiter. That includes signal
/// handlers, which must not close anything.
pub struct OwnPoller(Option<Arc<Poller>>);

impl OwnPoller {
    pub fn new() -> io::Result<OwnPoller> {
        Ok(OwnPoller(Some(Arc::new(Poller::new()?))))
    }

    pub fn weak(&self) -> Weak<Poller> {
        self.0.as_ref().map_or_else(Weak::new, Arc::downgrade)
    }
}

impl Deref for OwnPoller {
    type Target = Poller;

    fn deref(&self) -> &Poller {
        self.0.as_deref().expect("taken in drop only")
    }
}

impl Drop for OwnPoller {
    fn drop(&mut self) {
        while let Some(poller) = self.0.take() {
            // Another thread is about to wake the waiting one, which takes one system call. If this were not the last
            // reference, that thread would have to close the poller, and it may be in a signal handler.
            self.0 = Arc::try_unwrap(poller).err();
            if self.0.is_some() {
                std::thread::yield_now();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_poller_is_level_triggered_and_can_be_dropped_after_its_sockets() {
        let (poller, mut events, (near, far)) = (Poller::new().unwrap(), Events::new(), crate::socket::pair().unwrap());
        for (key, socket) in [&near, &far].into_iter().enumerate() {
            poller.add(socket, Interest { key, readable: true, writable: false }).unwrap();
        }
        poller.notify();
        poller.wait(&mut events, None).unwrap();
        assert_eq!(events.iter().count(), 0);
        near.send(b"!").unwrap();
        for _ in 0..2 {
            poller.wait(&mut events, Some(Duration::from_secs(60))).unwrap();
            assert_eq!(Vec::from_iter(events.iter().map(|ready| ready.key)), [1]);
        }
        drop((near, far));
    }
}
