//! Spawns bruit's threads, named and with signals blocked. Signals belong to the host application; only fault signals
//! reach these threads.

use std::io;
use std::mem::MaybeUninit;
use std::os::unix::thread::JoinHandleExt;
use std::thread::{Builder, JoinHandle};

/// The size is given, because std would otherwise read it from the environment. Only the pages that are used take
/// memory.
const STACK: usize = 2 << 20;

pub fn spawn(name: &str, f: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    let old = block_signals();
    let thread = Builder::new().name(name.into()).stack_size(STACK).spawn(f);
    restore_signals(&old);
    thread
}

/// Whether the caller runs on that thread. `thread::current` would panic in destructors that run late.
pub fn is_current(thread: &JoinHandle<()>) -> bool {
    Id(thread.as_pthread_t() as usize) == current()
}

/// A thread, as long as it exists. `pthread_t` is a number with glibc, and a pointer with musl.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Id(usize);

pub fn current() -> Id {
    // SAFETY: no arguments, and it cannot fail.
    Id(unsafe { libc::pthread_self() } as usize)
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

fn restore_signals(old: &libc::sigset_t) {
    // SAFETY: `old` came from pthread_sigmask.
    unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, old, std::ptr::null_mut()) };
}
