//! Sets of signals.

use std::os::unix::process::CommandExt;
use std::process::Command;

/// Signals that are blocked and then taken synchronously, instead of by a handler.
#[derive(Clone, Copy)]
pub struct Signals<'a>(pub &'a [libc::c_int]);

impl Signals<'_> {
    /// A child would otherwise inherit the mask of the thread that starts it.
    pub fn unblock_all_in(command: &mut Command) {
        // SAFETY: changing the signal mask is allowed between fork and exec.
        unsafe {
            command.pre_exec(|| {
                Signals::unblock_all();
                Ok(())
            })
        };
    }

    /// It is async-signal-safe.
    pub fn unblock_all() {
        // SAFETY: the call reads the set.
        unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, &Signals(&[]).set(), std::ptr::null_mut()) };
    }

    pub fn block(self) {
        // SAFETY: the call reads the set.
        unsafe { libc::pthread_sigmask(libc::SIG_BLOCK, &self.set(), std::ptr::null_mut()) };
    }

    pub fn unblock(self) {
        // SAFETY: the call reads the set.
        unsafe { libc::pthread_sigmask(libc::SIG_UNBLOCK, &self.set(), std::ptr::null_mut()) };
    }

    /// Takes one of the signals, if one is pending. SIGCONT and the stop signals discard each other, so a set with one
    /// of them must have all of them, or this may block.
    pub fn take_pending(self) -> Option<libc::c_int> {
        self.is_pending().then(|| self.wait())
    }

    pub fn is_pending(self) -> bool {
        let mut pending = self.set();
        // SAFETY: the first call writes a set, and the others read it.
        unsafe {
            libc::sigpending(&mut pending);
            self.0.iter().any(|&signal| libc::sigismember(&pending, signal) == 1)
        }
    }

    pub fn wait(self) -> libc::c_int {
        let mut signal = 0;
        // SAFETY: the call reads the set, and writes the number of the signal.
        unsafe { libc::sigwait(&self.set(), &mut signal) };
        signal
    }

    fn set(self) -> libc::sigset_t {
        // SAFETY: a set is plain numbers, and sigemptyset makes it valid.
        unsafe {
            let mut set: libc::sigset_t = std::mem::zeroed();
            libc::sigemptyset(&mut set);
            self.0.iter().for_each(|&signal| _ = libc::sigaddset(&mut set, signal));
            set
        }
    }
}
