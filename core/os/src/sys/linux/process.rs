//! Kernel-level proof that a run's process has exited.
//!
//! A process id means nothing outside its machine and PID namespace, and a cloned virtual machine even shares its
//! original's boot id and start times. Each run therefore keeps a [`Marker`] open: an anonymous file named after its
//! random run id. A witness opens a pidfd for the published id, and keeps it only if that process has the marker. The
//! pidfd becomes readable when all threads of exactly that process have exited.
//!
//! This requires Linux 5.3, `/proc`, and permission to read the other process's descriptors (the same user, or root).
//! Otherwise there is no handle, and the lease simply expires.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::path::Path;
use std::time::Duration;

use crate::sys::fork::Listed;
use crate::sys::net::wait_readable;
use crate::sys::poller::Poller;
use crate::sys::readiness::Interest;
use bruit_base::id::RunId;
use bruit_base::wire::announcement::Process;

/// Shows that a run lives in this process. Forked children close it.
pub struct Marker(Listed<OwnedFd>);

/// A handle on the process of another run.
pub struct ExitHandle(Listed<OwnedFd>);

fn marker_name(run: RunId) -> String {
    format!("bruit-run-{:016x}", run.get())
}

impl Marker {
    pub fn new(run: RunId) -> Option<Marker> {
        anonymous_file(&marker_name(run)).map(|file| Marker(Listed::new(file)))
    }

    pub fn process(&self) -> Process {
        Process { id: std::process::id(), marker: self.0.as_raw_fd().unsigned_abs() }
    }
}

impl ExitHandle {
    /// `None` unless that run is alive in another process on this machine.
    pub fn open(run: RunId, process: Process) -> Option<ExitHandle> {
        if process.id == std::process::id() {
            return None;
        }
        let handle = ExitHandle(Listed::new(pidfd(process.id.try_into().ok()?)?));
        // /proc may belong to another PID namespace, in which the process has another id.
        let info = std::fs::read_to_string(format!("/proc/self/fdinfo/{}", handle.0.as_raw_fd())).ok()?;
        let id: u32 = info.lines().find_map(|line| line.strip_prefix("Pid:"))?.trim().parse().ok()?;
        let file = std::fs::read_link(format!("/proc/{id}/fd/{}", process.marker)).ok()?;
        let is_marked = file == Path::new(&format!("/memfd:{} (deleted)", marker_name(run)));
        // If it is still alive, its id was not given to another process in between.
        (is_marked && !handle.is_ready()).then_some(handle)
    }

    /// Makes the poller report the exit.
    pub fn watch(&self, poller: &Poller, interest: Interest) -> io::Result<()> {
        poller.add(&*self.0, interest)
    }

    pub fn unwatch(&self, poller: &Poller) -> io::Result<()> {
        poller.delete(&*self.0)
    }

    /// Whether to stop waiting for it: the process has exited, or the program has closed the descriptor.
    pub fn is_ready(&self) -> bool {
        wait_readable(&*self.0, Duration::ZERO).unwrap_or(false)
    }

    pub fn has_exited(&self) -> bool {
        self.is_ready() && self.0.is_ours()
    }
}

fn anonymous_file(name: &str) -> Option<OwnedFd> {
    let name = CString::new(name).ok()?;
    crate::sys::guard::fill_standard();
    // SAFETY: `name` ends with a NUL. The system call is made directly because old C libraries lack the function.
    owned(unsafe { libc::syscall(libc::SYS_memfd_create, name.as_ptr(), libc::MFD_CLOEXEC) })
}

fn pidfd(id: libc::pid_t) -> Option<OwnedFd> {
    crate::sys::guard::fill_standard();
    // SAFETY: no pointers. A pidfd is always close-on-exec.
    owned(unsafe { libc::syscall(libc::SYS_pidfd_open, id, 0) })
}

fn owned(result: libc::c_long) -> Option<OwnedFd> {
    // SAFETY: a new descriptor with no other owner.
    (result >= 0).then(|| unsafe { OwnedFd::from_raw_fd(result as RawFd) })
}

#[cfg(test)]
mod tests {
    use std::process::{Child, Command, Stdio};

    use super::*;

    /// A process that has the marker of that run as its standard output, and lives until its standard input ends.
    fn marked(run: RunId) -> (Child, Process) {
        let marker = anonymous_file(&marker_name(run)).unwrap();
        let child = Command::new("cat").stdin(Stdio::piped()).stdout(marker).spawn().unwrap();
        let process = Process { id: child.id(), marker: 1 };
        (child, process)
    }

    #[test]
    fn only_a_live_process_with_the_marker_of_the_run_gives_a_handle() {
        let [run, other] = [7, 8].map(|number| RunId::new(number).unwrap());
        let (mut child, process) = marked(run);
        assert!(ExitHandle::open(other, process).is_none(), "a run with the same process id on another machine");
        assert!(ExitHandle::open(run, Process { marker: 0, ..process }).is_none());
        let handle = ExitHandle::open(run, process).unwrap();
        assert!(!handle.has_exited());
        child.wait().unwrap();
        assert!(handle.has_exited());
        assert!(ExitHandle::open(run, process).is_none(), "the absence of a process proves nothing");
    }
}
