//! Makes Linux send SIGKILL to a process group when the last process that holds a pipe exits.
//!
//! Whichever end is closed first raises an I/O signal on the other (fcntl(2): `O_ASYNC`, `F_SETOWN`, `F_SETSIG`). Other
//! systems cannot choose the signal, and a tripwire does nothing there.

use std::io::{self, PipeReader, PipeWriter};
use std::os::fd::AsRawFd;

use libc::{c_int, pid_t};

use crate::sys::kernel;

pub struct Tripwire(PipeReader, PipeWriter);

impl Tripwire {
    pub fn new() -> io::Result<Tripwire> {
        io::pipe().map(|(reader, writer)| Tripwire(reader, writer))
    }

    /// A function that aims the tripwire at a group. It is async-signal-safe, so a forked child may call it.
    pub fn armer(&self) -> impl Fn(pid_t) + Send + Sync + use<> {
        let ends = self.ends();
        move |group| ends.into_iter().for_each(|end| kernel::kill_on_hangup(end, group))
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
