//! A job is a process group. [`supervisor`] enforces its deadlines, [`group`] knows when it is empty, and
//! [`job_control`] shares the terminal with it.

mod group;
mod job_control;
mod supervisor;
mod tripwire;

use std::io;
use std::process::{Command, ExitStatus};
use std::time::Duration;

pub use self::group::Group;
use self::job_control::JobControl;
use self::supervisor::{ChildEvent, Supervisor};
use crate::sys::schedule::{Deadlines, JobEvent, Schedule};

/// What messages call the request to end, and the forced end.
pub const TERMINATE: &str = "SIGTERM";
pub const KILL: &str = "SIGKILL";

pub struct Job {
    supervisor: Supervisor,
    control: JobControl,
}

impl Job {
    /// Fails with `TimedOut` if the first deadline passes before the command can start. The process must have no other
    /// threads.
    pub fn start(command: &mut Command, deadlines: Deadlines, grace: Duration) -> io::Result<Job> {
        let control = JobControl::new(command);
        let supervisor =
            Supervisor::start(command, deadlines, grace).inspect_err(|_| control.recover_from_failed_start())?;
        Ok(Job { supervisor, control })
    }

    pub fn group(&self) -> &Group {
        self.supervisor.group()
    }

    pub fn schedule(&self) -> &Schedule {
        self.supervisor.schedule()
    }

    /// Waits only while the shell has suspended the job. `lease` is the length of a lease.
    pub fn next_event(&mut self, lease: Duration) -> Option<JobEvent> {
        loop {
            match self.supervisor.next_child_event()? {
                ChildEvent::Exited(status) => {
                    self.control.on_exit(status, self.group());
                    return Some(JobEvent::Exited(status));
                }
                ChildEvent::Stopped(signal) => self.control.on_stop(signal, &self.supervisor, lease),
                ChildEvent::NoWatchdog(e) => return Some(JobEvent::NoWatchdog(e)),
            }
        }
    }

    /// Passes this process's signals on. A suspended job continues only with a fresh lease.
    pub fn forward_signals(&mut self, is_lease_fresh: bool) {
        if !self.schedule().is_suspended() {
            self.control.forward_signals(&self.supervisor);
        } else if is_lease_fresh {
            self.control.resume(&self.supervisor);
        }
    }

    pub fn take_terminal(&self) {
        self.control.take_terminal(self.group());
    }

    /// Ends this process the same way if a Ctrl-C has ended the command.
    pub fn follow_interrupt(&self, status: ExitStatus) {
        self.control.follow_interrupt(status);
    }
}
