//! Detects a fork, and closes the parent's sockets in the child.
//!
//! Only the forking thread exists in the child. bruit's threads are gone, and any lock that they held stays locked
//! forever. Every call therefore checks that it runs in the node's process before it takes a lock. It reads a word in a
//! page that the kernel zeroes in every child (`MADV_WIPEONFORK`, Linux 4.14), which also works after a raw fork system
//! call. Without such a page, it compares the process id, at the cost of a system call, and the fork handler's count of
//! forks. The id alone is not enough: a container's first process has id 1, and so does a child in its own PID
//! namespace.
//!
//! The fork handler closes the sockets and lock files. Otherwise a child that never calls exec would keep the parent's
//! port bound and its `data_dir` locked. Handles dropped in the child leak their contents, because their descriptors
//! are already closed and the numbers may have been reused.

use std::ops::Deref;
use std::os::fd::AsRawFd;
use std::ptr;
use std::sync::atomic::{AtomicPtr, AtomicU32, AtomicU64, AtomicUsize, Ordering::*};

use super::guard::{Inode, Owned};
use crate::sys::kernel::wiped_page;

/// The maximum number of listed descriptors. Further ones stay open in a child until it calls exec.
const LISTED_MAX: usize = 4096;

/// Entries made by [`entry`], or 0. It is a plain array of atomics, because the fork handler may not lock or allocate.
static LISTED: [AtomicU64; LISTED_MAX] = [const { AtomicU64::new(0) }; LISTED_MAX];
/// The place where the search for a free entry begins.
static HINT: AtomicUsize = AtomicUsize::new(0);
/// The number of forks between the original process and this one.
static GENERATION: AtomicU32 = AtomicU32::new(0);
/// The word in the page that the kernel clears in children: the number of the process that wrote it. Null before the
/// first node, and [`NO_PAGE`] if the kernel has no such pages.
static MARK: AtomicPtr<AtomicU32> = AtomicPtr::new(ptr::null_mut());
static NO_PAGE: AtomicU32 = AtomicU32::new(0);
/// The last number that this process or one of its ancestors took. A child continues from its parent's number, so it
/// never takes that of an ancestor.
static LAST: AtomicU32 = AtomicU32::new(0);

/// Installs the fork handler and the page. If two threads do so at once, the handler is installed twice, which does no
/// harm, and both use the same page. No thread waits here, because in a forked child the other thread may not exist.
pub fn install() {
    if MARK.load(Acquire).is_null() {
        // SAFETY: `in_child` only uses atomics, a thread-local flag, fstat(2), close(2) and sigprocmask(2), which are
        // async-signal-safe.
        unsafe { libc::pthread_atfork(None, None, Some(in_child)) };
        let page = wiped_page().unwrap_or(&raw const NO_PAGE as *mut AtomicU32);
        // The page of the slower thread is not used.
        let _ = MARK.compare_exchange(ptr::null_mut(), page, AcqRel, Acquire);
    }
}

/// A number that is not 0 and differs from that of every ancestor.
pub fn this_process() -> u64 {
    install();
    let mark = MARK.load(Acquire);
    if ptr::eq(mark, &NO_PAGE) {
        return u64::from(generation()) << 32 | u64::from(std::process::id());
    }
    // SAFETY: `install` has mapped the page, which is never unmapped, and zero is a valid value.
    let mark = unsafe { &*mark };
    let number = match mark.load(Acquire) {
        0 => {
            let new = LAST.fetch_add(1, AcqRel) + 1;
            mark.compare_exchange(0, new, AcqRel, Acquire).map_or_else(|other| other, |_| new)
        }
        number => number,
    };
    number.into()
}

pub fn generation() -> u32 {
    GENERATION.load(Acquire)
}

extern "C" fn in_child() {
    GENERATION.fetch_add(1, AcqRel);
    // qemu-user 7.2 accepts MADV_WIPEONFORK, and ignores it.
    // SAFETY: the pointer is null, a static, or the page that is never unmapped.
    if let Some(mark) = unsafe { MARK.load(Acquire).as_ref() } {
        mark.store(0, Release);
    }
    for slot in &LISTED {
        let listed = slot.swap(0, AcqRel);
        let fd = (listed >> 32) as i32 - 1;
        // The program may have closed the descriptor, and opened another file with its number.
        if fd >= 0 && entry(fd) == Some(listed) {
            // SAFETY: the descriptor is ours. Its owner in this process leaks it instead of closing it again.
            unsafe { libc::close(fd) };
        }
    }
    super::thread::unblock_signals_if_ours();
}

/// The descriptor plus 1, and below it as much of the inode's number as fits. For sockets that is the whole number.
fn entry(fd: i32) -> Option<u64> {
    Some((fd as u64 + 1) << 32 | Inode::of(fd)?.number() & u64::from(u32::MAX))
}

/// A socket or lock file that is closed in forked children.
#[derive(Debug)]
pub struct Listed<T: AsRawFd> {
    socket: Owned<T>,
    slot: Option<usize>,
}

impl<T: AsRawFd> Listed<T> {
    pub fn new(socket: T) -> Listed<T> {
        let socket = Owned::new(socket);
        let slot = entry(socket.as_raw_fd()).and_then(|mark| {
            let first = HINT.load(Relaxed);
            (0..LISTED_MAX)
                .map(|i| (first + i) % LISTED_MAX)
                .find(|&i| LISTED[i].compare_exchange(0, mark, AcqRel, Relaxed).is_ok())
        });
        if let Some(i) = slot {
            HINT.store(i + 1, Relaxed);
        }
        Listed { socket, slot }
    }

    /// Whether the descriptor still refers to this socket, that is, the application has not closed it.
    pub fn is_ours(&self) -> bool {
        self.socket.is_ours()
    }

    /// Whether another listed descriptor of this process refers to the same file.
    pub fn is_listed_twice(&self) -> bool {
        let own = self.socket.as_raw_fd();
        let Some(inode) = Inode::of(own) else { return false };
        let mut listed = LISTED.iter().map(|slot| (slot.load(Acquire) >> 32) as i32 - 1);
        listed.any(|fd| fd >= 0 && fd != own && Inode::of(fd) == Some(inode))
    }
}

impl<T: AsRawFd> Deref for Listed<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.socket
    }
}

impl<T: AsRawFd> Drop for Listed<T> {
    /// The entry is removed before the socket is closed, so the fork handler never closes another file.
    fn drop(&mut self) {
        if let Some(i) = self.slot {
            LISTED[i].store(0, Release);
            HINT.store(i, Relaxed);
        }
    }
}
