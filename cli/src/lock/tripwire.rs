//! Makes Linux send SIGKILL to a process group when the last process that holds a pipe exits.
//!
//! Whichever end is closed first raises an I/O signal on the other (fcntl(2): `O_ASYNC`, `F_SETOWN`, `F_SETSIG`). Other systems
//! cannot choose the signal, and a tripwire does nothing there.

use std::io::{self, PipeReader, PipeWriter};
use std::os::fd::AsRawFd;

use libc::{c_int, pid_t};

/// From <asm-generic/fcntl.h>; the crate libc lacks it for glibc.
const F_SETSIG: c_int = 10;

pub struct Tripwire(PipeReader, PipeWriter);

impl Tripwire {
    pub fn new() -> io::Result<Tripwire> {
        io::pipe().map(|(reader, writer)| Tripwire(reader, writer))
    }

    /// A function that aims the tripwire at a group. It is async-signal-safe, so a forked child may call it.
    pub fn armer(&self) -> impl Fn(pid_t) + Send + Sync + use<> {
        let ends = self.ends();
        move |group| {
            for end in ends.into_iter().filter(|_| cfg!(target_os = "linux")) {
                // SAFETY: the calls take numbers only.
                unsafe {
                    libc::fcntl(end, libc::F_SETOWN, -group);
                    libc::fcntl(end, F_SETSIG, libc::SIGKILL);
                    libc::fcntl(end, libc::F_SETFL, libc::O_ASYNC);
                }
            }
        }
    }

    /// Closes the pipe without a signal.
    pub fn disarm(self) {
        // SAFETY: the call takes numbers only.
        self.ends().into_iter().for_each(|end| _ = unsafe { libc::fcntl(end, libc::F_SETFL, 0) });
    }

    fn ends(&self) -> [c_int; 2] {
        [self.0.as_raw_fd(), self.1.as_raw_fd()]
    }
}
