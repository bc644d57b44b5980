//! Level-triggered readiness polling, with one system call per wait and no re-arming.
//!
//! Linux uses epoll directly. The `polling` crate, used elsewhere, takes five system calls per wait to manage its
//! timerfd and notifier, and an idle node does little but wait.

use std::io;
use std::ops::Deref;
use std::os::fd::AsRawFd;
use std::sync::{Arc, Weak};

use bruit_proto::time::Duration;

/// The maximum number of events per wait.
const EVENTS: usize = 256;

/// A socket that is ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ready {
    pub key: usize,
    pub readable: bool,
    pub writable: bool,
    /// The socket's error queue has entries.
    pub failed: bool,
}

/// The events to report for a socket. Errors are always reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Interest {
    pub key: usize,
    pub readable: bool,
    pub writable: bool,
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

#[cfg(any(target_os = "linux", target_os = "android"))]
mod imp {
    use super::*;
    use crate::signal::Signal;
    use std::mem::{ManuallyDrop, MaybeUninit};
    use std::os::fd::{FromRawFd, OwnedFd};
    use std::sync::atomic::{AtomicBool, Ordering::*};

    /// The key that stands for the notifier.
    const NOTIFY: u64 = u64::MAX;

    pub struct Poller {
        /// It is closed only if it is still ours: see [`Poller::is_ours`].
        epoll: ManuallyDrop<OwnedFd>,
        notifier: Signal,
        notified: AtomicBool,
        /// Whether the kernel supports timeouts in nanoseconds (5.11 and later).
        precise: AtomicBool,
    }

    pub struct Events {
        list: Box<[MaybeUninit<libc::epoll_event>; EVENTS]>,
        len: usize,
    }

    impl Events {
        pub fn new() -> Events {
            Events { list: Box::new([MaybeUninit::uninit(); EVENTS]), len: 0 }
        }

        fn raw(&self) -> impl Iterator<Item = libc::epoll_event> + '_ {
            // SAFETY: the kernel has written the first `len` events.
            self.list[..self.len].iter().map(|event| unsafe { event.assume_init() })
        }

        fn have_notification(&self) -> bool {
            self.raw().any(|event| event.u64 == NOTIFY)
        }

        pub fn iter(&self) -> impl Iterator<Item = Ready> + '_ {
            self.raw().filter_map(|event| {
                let has = |bits: i32| event.events & bits as u32 != 0;
                (event.u64 != NOTIFY).then(|| Ready {
                    key: event.u64 as usize,
                    readable: has(libc::EPOLLIN | libc::EPOLLHUP | libc::EPOLLERR),
                    writable: has(libc::EPOLLOUT | libc::EPOLLHUP | libc::EPOLLERR),
                    failed: has(libc::EPOLLERR),
                })
            })
        }
    }

    impl Poller {
        pub fn new() -> io::Result<Poller> {
            // SAFETY: no pointers.
            let fd = unsafe { libc::epoll_create1(libc::EPOLL_CLOEXEC) };
            if fd < 0 {
                return Err(io::Error::last_os_error());
            }
            // SAFETY: a new descriptor with no other owner.
            let epoll = unsafe { OwnedFd::from_raw_fd(fd) };
            let notifier = Signal::new()?;
            control(&epoll, libc::EPOLL_CTL_ADD, notifier.as_raw_fd(), libc::EPOLLIN, NOTIFY)?;
            let epoll = ManuallyDrop::new(epoll);
            Ok(Poller { epoll, notifier, notified: AtomicBool::new(false), precise: AtomicBool::new(true) })
        }

        /// `socket` must be deleted from the poller before it is closed. Otherwise its events continue if a forked
        /// child has a copy.
        pub fn add(&self, socket: &impl AsRawFd, interest: Interest) -> io::Result<()> {
            self.control(libc::EPOLL_CTL_ADD, socket.as_raw_fd(), bits(interest), interest.key as u64)
        }

        pub fn modify(&self, socket: &impl AsRawFd, interest: Interest) -> io::Result<()> {
            self.control(libc::EPOLL_CTL_MOD, socket.as_raw_fd(), bits(interest), interest.key as u64)
        }

        pub fn delete(&self, socket: &impl AsRawFd) -> io::Result<()> {
            self.control(libc::EPOLL_CTL_DEL, socket.as_raw_fd(), 0, 0)
        }

        fn control(&self, what: i32, fd: i32, events: i32, key: u64) -> io::Result<()> {
            control(&self.epoll, what, fd, events, key)
        }

        /// Whether the program has not closed it. All epoll descriptors look alike, but only this one contains our
        /// notifier.
        pub fn is_ours(&self) -> bool {
            let notifier = self.notifier.as_raw_fd();
            self.notifier.is_ours() && self.control(libc::EPOLL_CTL_MOD, notifier, libc::EPOLLIN, NOTIFY).is_ok()
        }

        /// Ends the current wait, or the next one.
        pub fn notify(&self) {
            if !self.notified.swap(true, SeqCst) {
                self.notifier.raise();
            }
        }

        /// Waits for events, for at most `timeout` (`None`: for ever). It may end early. Returns true if it ended
        /// because a signal handler has run on this thread. An error means that the program has closed the descriptor.
        pub fn wait(&self, events: &mut Events, timeout: Option<Duration>) -> io::Result<bool> {
            let n = self.wait_precisely(events, timeout).unwrap_or_else(|| self.wait_coarsely(events, timeout));
            events.len = usize::try_from(n).unwrap_or(0);
            if n < 0 {
                let e = io::Error::last_os_error();
                return if e.kind() == io::ErrorKind::Interrupted { Ok(true) } else { Err(e) };
            }
            if events.have_notification() {
                // The order matters. A thread that finds the notifier raised does not raise it again. It has queued its
                // command before that, and the driver reads the commands after this wait.
                self.notifier.lower();
                self.notified.store(false, SeqCst);
            }
            Ok(false)
        }

        fn wait_precisely(&self, events: &mut Events, timeout: Option<Duration>) -> Option<i64> {
            if !self.precise.load(Relaxed) || cfg!(not(target_pointer_width = "64")) {
                return None;
            }
            let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
            let mut until = std::ptr::null();
            if let Some(timeout) = timeout {
                time.tv_sec = timeout.as_secs().min(i32::MAX as u64) as _;
                time.tv_nsec = timeout.subsec_nanos() as _;
                until = &raw const time;
            }
            // SAFETY: the kernel writes at most EVENTS events into `list`, and reads `time`. Some C libraries have no
            // wrapper for this call. (On 32-bit machines it takes 64-bit times, so the coarse wait is used there.)
            let n = unsafe {
                libc::syscall(
                    libc::SYS_epoll_pwait2,
                    self.epoll.as_raw_fd(),
                    events.list.as_mut_ptr(),
                    EVENTS as libc::c_int,
                    until,
                    std::ptr::null::<libc::sigset_t>(),
                    0usize,
                )
            };
            if n < 0 && io::Error::last_os_error().raw_os_error() != Some(libc::EINTR) {
                // The kernel is too old, or a filter does not allow the call.
                self.precise.store(false, Relaxed);
                return None;
            }
            Some(n)
        }

        fn wait_coarsely(&self, events: &mut Events, timeout: Option<Duration>) -> i64 {
            // Rounded up, because a wait that ends before the deadline would be followed by a second one.
            let ms = timeout.map_or(-1, |t| i32::try_from(t.as_nanos().div_ceil(1_000_000)).unwrap_or(i32::MAX));
            // SAFETY: the kernel writes at most EVENTS events into `list`.
            i64::from(unsafe {
                libc::epoll_wait(self.epoll.as_raw_fd(), events.list.as_mut_ptr().cast(), EVENTS as libc::c_int, ms)
            })
        }
    }

    impl Drop for Poller {
        fn drop(&mut self) {
            if self.is_ours() {
                // SAFETY: it is dropped only here, and not used afterwards.
                unsafe { ManuallyDrop::drop(&mut self.epoll) };
            }
        }
    }

    fn control(epoll: &OwnedFd, what: i32, fd: i32, events: i32, key: u64) -> io::Result<()> {
        let mut event = libc::epoll_event { events: events as u32, u64: key };
        // SAFETY: the event is only read. The call fails for an invalid descriptor.
        let rc = unsafe { libc::epoll_ctl(epoll.as_raw_fd(), what, fd, &mut event) };
        if rc == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }

    fn bits(interest: Interest) -> i32 {
        let read = if interest.readable { libc::EPOLLIN } else { 0 };
        let write = if interest.writable { libc::EPOLLOUT } else { 0 };
        read | write
    }
}

#[cfg(not(any(target_os = "linux", target_os = "android")))]
mod imp {
    use super::*;
    use polling::{Event, PollMode};
    use std::mem::ManuallyDrop;
    use std::num::NonZeroUsize;
    use std::os::fd::BorrowedFd;
    use std::sync::atomic::{AtomicBool, Ordering::*};

    /// The crate closes its descriptors without a check. So the poller is not dropped after it has failed, because it
    /// fails only if the program has closed its descriptors.
    pub struct Poller(ManuallyDrop<polling::Poller>, AtomicBool);
    pub struct Events(polling::Events);

    impl Events {
        pub fn new() -> Events {
            Events(polling::Events::with_capacity(NonZeroUsize::new(EVENTS).expect("not zero")))
        }

        pub fn iter(&self) -> impl Iterator<Item = Ready> + '_ {
            self.0.iter().map(|event| Ready {
                key: event.key,
                readable: event.readable,
                writable: event.writable,
                failed: event.is_err() != Some(false),
            })
        }
    }

    impl Poller {
        pub fn new() -> io::Result<Poller> {
            Ok(Poller(ManuallyDrop::new(polling::Poller::new()?), AtomicBool::new(false)))
        }

        pub fn add(&self, socket: &impl AsRawFd, interest: Interest) -> io::Result<()> {
            // SAFETY: the driver deletes every socket before it drops it.
            unsafe { self.0.add_with_mode(&socket.as_raw_fd(), event(interest), PollMode::Level) }
        }

        pub fn modify(&self, socket: &impl AsRawFd, interest: Interest) -> io::Result<()> {
            self.0.modify_with_mode(borrow(socket), event(interest), PollMode::Level)
        }

        pub fn delete(&self, socket: &impl AsRawFd) -> io::Result<()> {
            self.0.delete(borrow(socket))
        }

        pub fn notify(&self) {
            let _ = self.0.notify();
        }

        pub fn is_ours(&self) -> bool {
            !self.1.load(Relaxed)
        }

        pub fn wait(&self, events: &mut Events, timeout: Option<Duration>) -> io::Result<bool> {
            events.0.clear();
            match self.0.wait(&mut events.0, timeout) {
                Err(e) if e.kind() != io::ErrorKind::Interrupted => {
                    self.1.store(true, Relaxed);
                    Err(e)
                }
                waited => Ok(waited.is_err()),
            }
        }
    }

    impl Drop for Poller {
        fn drop(&mut self) {
            if self.is_ours() {
                // SAFETY: it is dropped only here, and not used afterwards.
                unsafe { ManuallyDrop::drop(&mut self.0) };
            }
        }
    }

    fn event(interest: Interest) -> Event {
        Event::new(interest.key, interest.readable, interest.writable)
    }

    fn borrow(socket: &impl AsRawFd) -> BorrowedFd<'_> {
        // SAFETY: `socket` is open, and lives as long as the borrow.
        unsafe { BorrowedFd::borrow_raw(socket.as_raw_fd()) }
    }
}

pub use imp::{Events, Poller};
