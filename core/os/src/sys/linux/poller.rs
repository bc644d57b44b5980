//! epoll, with one system call per wait. The `polling` crate takes five to manage its timerfd and notifier, and an idle
//! node does little but wait.

use std::io;
use std::mem::{ManuallyDrop, MaybeUninit};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering::*};
use std::time::Duration;

use super::signal::Signal;
use crate::sys::readiness::{EVENTS, Interest, Ready};

/// The key that stands for the notifier.
const NOTIFY: u64 = u64::MAX;

pub struct Poller {
    /// It is closed only if it is still ours: see [`Poller::is_ours`].
    epoll: ManuallyDrop<OwnedFd>,
    notifier: Signal,
    /// Stays set once the program has closed the descriptors, because one of its own eventfds may have the notifier's
    /// number.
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

    #[inline]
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
        crate::sys::guard::fill_standard();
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
        let is_ours =
            self.notifier.is_ours() && self.control(libc::EPOLL_CTL_MOD, notifier, libc::EPOLLIN, NOTIFY).is_ok();
        self.notified.fetch_or(!is_ours, SeqCst);
        is_ours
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
        let mut wait = || self.wait_precisely(events, timeout).unwrap_or_else(|| self.wait_coarsely(events, timeout));
        let n = if timeout == Some(Duration::ZERO) { wait() } else { crate::sys::thread::allowing_signals(wait) };
        events.len = usize::try_from(n).unwrap_or(0);
        if n < 0 {
            let e = io::Error::last_os_error();
            if e.kind() == io::ErrorKind::Interrupted {
                return Ok(true);
            }
            self.notified.store(true, SeqCst);
            return Err(e);
        }
        if events.have_notification() {
            // The order matters. A thread that finds the notifier raised does not raise it again. It has queued its
            // command before that, and the driver reads the commands after this wait.
            self.notifier.lower();
            self.notified.store(false, SeqCst);
        }
        Ok(false)
    }

    fn wait_precisely(&self, events: &mut Events, timeout: Option<Duration>) -> Option<libc::c_long> {
        if !self.precise.load(Relaxed) {
            return None;
        }
        // This call takes 64-bit seconds and nanoseconds on every architecture.
        let time = timeout.map(|time| [time.as_secs().min(i32::MAX as u64), time.subsec_nanos().into()]);
        let until = time.as_ref().map_or(std::ptr::null(), std::ptr::from_ref);
        // SAFETY: the kernel writes at most EVENTS events into `list`, and reads `time`. Some C libraries have no
        // wrapper for this call.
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

    fn wait_coarsely(&self, events: &mut Events, timeout: Option<Duration>) -> libc::c_long {
        // Rounded up, because a wait that ends before the deadline would be followed by a second one.
        let ms = timeout.map_or(-1, |t| i32::try_from(t.as_nanos().div_ceil(1_000_000)).unwrap_or(i32::MAX));
        // SAFETY: the kernel writes at most EVENTS events into `list`.
        libc::c_long::from(unsafe {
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

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::Read;

    use super::*;

    #[test]
    fn an_eventfd_that_has_replaced_the_notifier_is_not_written() {
        let (poller, theirs) = (Poller::new().unwrap(), Signal::new().unwrap());
        // SAFETY: both are open, and after this call the number belongs to the test.
        let mut replacement = unsafe { File::from_raw_fd(libc::dup2(theirs.as_raw_fd(), poller.notifier.as_raw_fd())) };
        assert!(!poller.is_ours());
        poller.notify();
        assert_eq!(replacement.read(&mut [0; 8]).unwrap_err().kind(), io::ErrorKind::WouldBlock);
    }
}
