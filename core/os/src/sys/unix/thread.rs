//! Thread ids, and the stack and signal mask of new threads.

use std::cell::Cell;
use std::marker::PhantomData;
use std::mem::MaybeUninit;
use std::os::unix::thread::JoinHandleExt;
use std::thread::JoinHandle;

pub use super::signal_frame::has_signal_frame;
use super::signals::Signals;
pub use crate::sys::kernel::{is_main_thread, stack_overhead};

pub const HAS_SIGNALS: bool = true;

thread_local! {
    static IS_OURS: Cell<bool> = const { Cell::new(false) };
    /// The host's mask, while signals are deferred.
    static HOST_MASK: Cell<Option<libc::sigset_t>> = const { Cell::new(None) };
}

/// Runs `spawn` so that its thread does not interfere with the host application.
pub fn as_library<T>(spawn: impl FnOnce() -> T) -> T {
    let _blocked = Blocked(block_signals());
    spawn()
}

/// Defers the host's signal handlers until the result is dropped. That costs two system calls, unless they are deferred
/// already.
pub fn defer_signals() -> Option<Deferred> {
    (!IS_OURS.get() && HOST_MASK.get().is_none()).then(|| {
        HOST_MASK.set(Some(block_signals()));
        Deferred(PhantomData)
    })
}

/// Suspends [`defer_signals`] for a sleep, or for the host's code. The caller must hold no lock. It preserves `errno`.
pub fn allowing_signals<T>(step: impl FnOnce() -> T) -> T {
    let was_deferring = HOST_MASK.take().map(Blocked).is_some();
    let result = step();
    if was_deferring {
        HOST_MASK.set(Some(block_signals()));
    }
    result
}

pub fn mark_as_ours() {
    IS_OURS.set(true);
}

/// For the child of a fork. A program that a callback executes would otherwise inherit bruit's mask, and ignore
/// SIGTERM.
pub fn unblock_signals_if_ours() {
    if IS_OURS.replace(false) {
        Signals::unblock_all();
    }
}

/// Whether a signal that has a handler is blocked, as it is while that handler runs. It is async-signal-safe.
pub fn blocks_handled_signal() -> bool {
    // SAFETY: sets and actions are plain numbers. The calls only write them, and fail for a signal that does not exist.
    unsafe {
        let (mut mask, mut action): (libc::sigset_t, libc::sigaction) = std::mem::zeroed();
        libc::pthread_sigmask(libc::SIG_BLOCK, std::ptr::null(), &mut mask);
        let is_handled = |signal| {
            libc::sigismember(&mask, signal) == 1
                && libc::sigaction(signal, std::ptr::null(), &mut action) == 0
                && (![libc::SIG_DFL, libc::SIG_IGN].contains(&action.sa_sigaction)
                    || action.sa_flags & libc::SA_RESETHAND != 0)
        };
        !IS_OURS.get() && (1..=64).any(is_handled)
    }
}

pub fn join(thread: JoinHandle<()>) -> bool {
    thread.join().is_ok()
}

#[allow(clippy::unnecessary_cast)] // `pthread_t` is a number or a pointer, depending on the C library.
pub fn id_of(thread: &JoinHandle<()>) -> usize {
    thread.as_pthread_t() as usize
}

#[inline]
pub fn current() -> usize {
    // SAFETY: no arguments, and it cannot fail.
    unsafe { libc::pthread_self() as usize }
}

/// The kernel sends these signals to the thread that has caused them. If they were blocked, it would kill the process
/// at once, and the program's crash reporter would not run.
const FAULTS: [libc::c_int; 7] =
    [libc::SIGSEGV, libc::SIGBUS, libc::SIGFPE, libc::SIGILL, libc::SIGABRT, libc::SIGTRAP, libc::SIGSYS];

/// Blocks the signals, because a new thread inherits the mask of its creator.
fn block_signals() -> libc::sigset_t {
    let (mut all, mut old) = (MaybeUninit::uninit(), MaybeUninit::uninit());
    // SAFETY: sigfillset and pthread_sigmask write the sets that they are given. The signals and the argument `how` are
    // valid, so no call can fail.
    unsafe {
        libc::sigfillset(all.as_mut_ptr());
        for fault in FAULTS {
            libc::sigdelset(all.as_mut_ptr(), fault);
        }
        libc::pthread_sigmask(libc::SIG_SETMASK, all.as_ptr(), old.as_mut_ptr());
        old.assume_init()
    }
}

pub struct Deferred(PhantomData<*const ()>);

impl Drop for Deferred {
    fn drop(&mut self) {
        drop(HOST_MASK.take().map(Blocked));
    }
}

/// Restores the mask that it holds.
struct Blocked(libc::sigset_t);

impl Drop for Blocked {
    fn drop(&mut self) {
        // SAFETY: the set came from pthread_sigmask.
        unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, &self.0, std::ptr::null_mut()) };
    }
}
