//! Kernel-level proof that a run's process has exited.
//!
//! A process id means nothing outside its machine and PID namespace, and a cloned virtual machine even shares its
//! original's boot id and start times. Each run therefore keeps a [`Marker`] open: an anonymous file named after its
//! random run id. A witness opens a pidfd for the published id, and keeps it only if that process has the marker. The
//! pidfd becomes readable when all threads of exactly that process have exited.
//!
//! This requires Linux 5.3, `/proc`, and permission to read the other process's descriptors (the same user, or root).
//! Otherwise there is no handle, and the lease simply expires.

use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::path::Path;

use crate::fork::Listed;
use bruit_proto::id::RunId;
use bruit_proto::wire::announcement::Process;

/// Shows that a run lives in this process. Forked children close it.
pub struct Marker(Listed<OwnedFd>);

/// A handle on the process of another run.
pub struct ExitHandle(Listed<OwnedFd>);

fn marker_name(run: RunId) -> String {
    format!("bruit-run-{:016x}", run.get())
}

impl Marker {
    pub fn new(run: RunId) -> Option<Marker> {
        sys::anonymous_file(&marker_name(run)).map(|file| Marker(Listed::new(file)))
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
        let handle = ExitHandle(Listed::new(sys::pidfd(process.id.try_into().ok()?)?));
        // /proc may belong to another PID namespace, in which the process has another id.
        let info = std::fs::read_to_string(format!("/proc/self/fdinfo/{}", handle.as_raw_fd())).ok()?;
        let id: u32 = info.lines().find_map(|line| line.strip_prefix("Pid:"))?.trim().parse().ok()?;
        let file = std::fs::read_link(format!("/proc/{id}/fd/{}", process.marker)).ok()?;
        let is_marked = file == Path::new(&format!("/memfd:{} (deleted)", marker_name(run)));
        // If it is still alive, its id was not given to another process in between.
        (is_marked && !handle.is_ready()).then_some(handle)
    }

    /// Whether to stop waiting for it: the process has exited, or the program has closed the descriptor.
    pub fn is_ready(&self) -> bool {
        sys::is_readable(self.as_raw_fd())
    }

    pub fn has_exited(&self) -> bool {
        self.is_ready() && self.0.is_ours()
    }
}

impl AsRawFd for ExitHandle {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}

#[cfg(target_os = "linux")]
mod sys {
    use std::ffi::CString;
    use std::os::fd::{FromRawFd, OwnedFd, RawFd};

    pub fn anonymous_file(name: &str) -> Option<OwnedFd> {
        let name = CString::new(name).ok()?;
        // SAFETY: `name` ends with a NUL. The system call is made directly because old C libraries lack the function.
        owned(unsafe { libc::syscall(libc::SYS_memfd_create, name.as_ptr(), libc::MFD_CLOEXEC) })
    }

    pub fn pidfd(id: libc::pid_t) -> Option<OwnedFd> {
        // SAFETY: no pointers. A pidfd is always close-on-exec.
        owned(unsafe { libc::syscall(libc::SYS_pidfd_open, id, 0) })
    }

    fn owned(result: libc::c_long) -> Option<OwnedFd> {
        // SAFETY: a new descriptor with no other owner.
        (result >= 0).then(|| unsafe { OwnedFd::from_raw_fd(result as RawFd) })
    }

    pub fn is_readable(fd: RawFd) -> bool {
        let mut entry = libc::pollfd { fd, events: libc::POLLIN, revents: 0 };
        // SAFETY: one valid entry.
        unsafe { libc::poll(&mut entry, 1, 0) == 1 }
    }
}

#[cfg(not(target_os = "linux"))]
mod sys {
    use std::os::fd::{OwnedFd, RawFd};

    pub fn anonymous_file(_name: &str) -> Option<OwnedFd> {
        None
    }

    pub fn pidfd(_id: libc::pid_t) -> Option<OwnedFd> {
        None
    }

    pub fn is_readable(_fd: RawFd) -> bool {
        false
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::process::{Child, Command, Stdio};

    use super::*;

    /// A process that has the marker of that run as its standard output, and lives until its standard input ends.
    fn marked(run: RunId) -> (Child, Process) {
        let marker = sys::anonymous_file(&marker_name(run)).unwrap();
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
