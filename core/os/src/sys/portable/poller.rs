//! The `polling` crate: kqueue on macOS and FreeBSD, and a completion port on Windows.

use std::collections::BTreeSet;
use std::io;
use std::mem::ManuallyDrop;
use std::num::NonZeroUsize;
use std::time::Duration;

use polling::{Event, PollMode};

use crate::lock::Mutex;
use crate::sys::guard::Owned;
use crate::sys::net::{self, AsRawDescriptor, BorrowedDescriptor, RawDescriptor};
use crate::sys::readiness::{EVENTS, Interest, Ready};

pub struct Poller {
    pub(in crate::sys) queue: ManuallyDrop<Owned<polling::Poller>>,
    registered: Mutex<BTreeSet<RawDescriptor>>,
}

pub struct Events(polling::Events);

impl Events {
    pub fn new() -> Events {
        Events(polling::Events::with_capacity(NonZeroUsize::new(EVENTS).expect("not zero")))
    }

    pub fn iter(&self) -> impl Iterator<Item = Ready> + '_ {
        self.0.iter().map(|Event { key, readable, writable, .. }| Ready { key, readable, writable, failed: false })
    }
}

impl Poller {
    pub fn new() -> io::Result<Poller> {
        crate::sys::guard::fill_standard();
        Ok(Poller { queue: ManuallyDrop::new(Owned::new(polling::Poller::new()?)), registered: Mutex::default() })
    }

    /// `socket` must be deleted from the poller before it is closed, unless no further wait follows.
    pub fn add(&self, socket: &impl AsRawDescriptor, interest: Interest) -> io::Result<()> {
        self.registered.lock().insert(net::raw(socket));
        // SAFETY: every caller does that.
        unsafe { self.queue.add_with_mode(net::raw(socket), event(interest), PollMode::Level) }
    }

    pub fn modify(&self, socket: &impl AsRawDescriptor, interest: Interest) -> io::Result<()> {
        self.queue.modify_with_mode(borrow(socket), event(interest), PollMode::Level)
    }

    pub fn delete(&self, socket: &impl AsRawDescriptor) -> io::Result<()> {
        self.registered.lock().remove(&net::raw(socket));
        self.queue.delete(borrow(socket))
    }

    /// Whether the program has not closed it.
    pub fn is_ours(&self) -> bool {
        self.queue.seems_ours()
    }

    /// Ends the current wait, or the next one.
    pub fn notify(&self) {
        if self.is_ours() {
            let _ = self.queue.notify();
        }
    }

    /// Waits for events, for at most `timeout` (`None`: for ever). It may end early. Returns true if it ended
    /// because a signal handler has run on this thread. An error means that the program has closed the descriptor.
    pub fn wait(&self, events: &mut Events, timeout: Option<Duration>) -> io::Result<bool> {
        events.0.clear();
        // The crate resumes its wait after a signal handler, so poll(2) does the waiting, down to its resolution.
        #[cfg(unix)]
        let timeout = match timeout.unwrap_or(Duration::MAX) {
            short if short < Duration::from_millis(1) => timeout,
            long => match crate::sys::thread::allowing_signals(|| net::wait_readable(&**self.queue, long)) {
                Err(e) if e.kind() == io::ErrorKind::Interrupted => return Ok(true),
                Err(_) => timeout,
                Ok(_) => Some(Duration::ZERO),
            },
        };
        if !self.is_ours() {
            return Err(io::Error::from_raw_os_error(net::BAD_DESCRIPTOR));
        }
        self.queue.wait(&mut events.0, timeout).map(|_| false)
    }
}

impl Drop for Poller {
    fn drop(&mut self) {
        if !self.is_ours() {
            return;
        }
        // On Windows the crate's wait deadlocks if a registered socket was closed.
        for &socket in self.registered.lock().iter() {
            // SAFETY: the number serves only as a key.
            let _ = self.queue.delete(unsafe { BorrowedDescriptor::borrow_raw(socket) });
        }
        // On Windows, this frees the cancelled requests of deleted sockets. It fails if the descriptor is no longer a
        // poller.
        if self.wait(&mut Events::new(), Some(Duration::ZERO)).is_ok() {
            // SAFETY: it is dropped only here, and not used afterwards.
            unsafe { ManuallyDrop::drop(&mut self.queue) };
        }
    }
}

fn event(interest: Interest) -> Event {
    Event::new(interest.key, interest.readable, interest.writable)
}

fn borrow(socket: &impl AsRawDescriptor) -> BorrowedDescriptor<'_> {
    // SAFETY: `socket` is open, and lives as long as the borrow.
    unsafe { BorrowedDescriptor::borrow_raw(net::raw(socket)) }
}
