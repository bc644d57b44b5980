//! Shell commands, each in its own process group.

use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};
use std::time::Duration;

use super::signals::Signals;

pub const SHELL: &str = "/bin/sh";

/// A child and its descendants. It is valid until the child is reaped.
pub struct ProcessTree {
    leader: libc::pid_t,
    _tether: Option<Tether>,
}

/// A shell that reads a process group from a pipe, and kills the group when the pipe ends.
struct Tether(Child);

impl Drop for Tether {
    fn drop(&mut self) {
        // It must die before its pipe closes. An error means that it has.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

impl ProcessTree {
    /// The child starts with an empty signal mask, although bruit's threads block all signals.
    pub fn spawn(command: &mut Command) -> io::Result<(Child, ProcessTree)> {
        Signals::unblock_all_in(command);
        let child = command.process_group(0).spawn()?;
        let tree = ProcessTree { leader: child.id() as libc::pid_t, _tether: None };
        Ok((child, tree))
    }

    /// While the tree's handle lives, the tree is killed if this process dies, even of SIGKILL. Spawn `command` only
    /// once.
    pub fn spawn_tethered(command: &mut Command) -> io::Result<(Child, ProcessTree)> {
        let mut watcher = shell("read group && { read _; kill -s KILL -- -$group; }");
        watcher.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
        let tether = Tether(watcher.spawn()?);
        let pipe = tether.0.stdin.as_ref().expect("it is piped").as_raw_fd();
        // The child registers itself, so it never runs untethered.
        let register = move || {
            let mut line = io::Cursor::new([0; 16]);
            writeln!(line, "{}", std::process::id())?;
            // SAFETY: the buffer has that many bytes.
            let written = unsafe { libc::write(pipe, line.get_ref().as_ptr().cast(), line.position() as usize) };
            if written < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
        };
        // SAFETY: the closure allocates nothing, and makes only async-signal-safe calls.
        let (child, tree) = ProcessTree::spawn(unsafe { command.pre_exec(register) })?;
        Ok((child, ProcessTree { _tether: Some(tether), ..tree }))
    }

    /// Asks the processes to exit.
    pub fn terminate(&self) {
        // SAFETY: as in `kill`.
        unsafe { libc::kill(-self.leader, libc::SIGTERM) };
    }

    pub fn kill(&self) {
        // SAFETY: it takes two numbers. An error says that the group has ended.
        unsafe { libc::kill(-self.leader, libc::SIGKILL) };
    }
}

/// A command that runs `line` in the system's shell.
pub fn shell(line: &str) -> Command {
    let mut command = Command::new(SHELL);
    command.arg("-c").arg(line);
    command
}

/// Whether a read ends at the latest when the tree is killed. A process that has left the group can keep the pipe open.
pub fn may_read(stdout: &ChildStdout, timeout: Duration) -> io::Result<bool> {
    super::net::wait_readable(stdout, timeout + Duration::from_millis(1))
}

/// Does not reap the child.
pub fn wait_for_exit(child: &mut Child) {
    let (mut info, how) = (std::mem::MaybeUninit::uninit(), libc::WEXITED | libc::WNOWAIT);
    // SAFETY: `info` is valid for writing. Any other error says that the program has reaped the child.
    while unsafe { libc::waitid(libc::P_PID, child.id() as libc::id_t, info.as_mut_ptr(), how) } != 0
        && io::Error::last_os_error().kind() == io::ErrorKind::Interrupted
    {}
}

/// The signal that ended a process.
pub fn fatal_signal(status: ExitStatus) -> Option<i32> {
    status.signal()
}
