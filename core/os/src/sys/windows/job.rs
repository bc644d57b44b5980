//! A job is a job object and a console process group.
//!
//! Ctrl-Break asks it to end, because that is the only event that can be sent to one group. A watchdog thread enforces
//! the deadlines while the CLI's main thread is blocked. If the CLI is killed, the kernel kills the job at once.
//! Nothing enforces them while the whole CLI is suspended, as by a debugger.

use std::os::windows::io::{AsHandle, OwnedHandle};
use std::process::{Child, Command, ExitStatus};
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use windows_sys::Win32::Foundation::STATUS_CONTROL_C_EXIT;
use windows_sys::Win32::System::Console::{CTRL_BREAK_EVENT, GenerateConsoleCtrlEvent};
use windows_sys::Win32::System::Threading::CREATE_NEW_PROCESS_GROUP;

use super::command::{ProcessTree, resume};
use super::terminal;
use crate::sys::schedule::{Deadlines, JobEvent, Schedule, TICK};

/// What messages call the request to end, and the forced end.
pub const TERMINATE: &str = "Ctrl-Break";
pub const KILL: &str = "a kill";

pub struct Job {
    /// `None` once its exit is reported.
    child: Option<Child>,
    shared: Arc<(Schedule, Group)>,
}

pub struct Group {
    tree: ProcessTree,
    id: u32,
    /// Keeps the id from being reused.
    _leader: OwnedHandle,
}

impl Job {
    /// Fails with `TimedOut` if the first deadline passes before the command can start.
    pub fn start(command: &mut Command, deadlines: Deadlines, grace: Duration) -> io::Result<Job> {
        terminal::take_end_signals();
        let (child, tree) = ProcessTree::spawn_suspended(command, CREATE_NEW_PROCESS_GROUP)?;
        let group = Group { tree, id: child.id(), _leader: child.as_handle().try_clone_to_owned()? };
        let shared = Arc::new((Schedule::new(deadlines, grace), group));
        let watched = Arc::downgrade(&shared);
        thread::Builder::new().name("lock-watchdog".into()).spawn(move || {
            // One long timeout would not count the time that the machine sleeps.
            while watched.upgrade().is_some_and(|job| !job.0.enforce(&job.1)) {
                thread::sleep(TICK);
            }
        })?;
        if !shared.0.may_start() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        resume(&child)?;
        Ok(Job { child: Some(child), shared })
    }

    pub fn group(&self) -> &Group {
        &self.shared.1
    }

    pub fn schedule(&self) -> &Schedule {
        &self.shared.0
    }

    pub fn next_event(&mut self, _lease: Duration) -> Option<JobEvent> {
        let status = self.child.as_mut()?.try_wait().expect("the handle has all access rights")?;
        self.child = None;
        Some(JobEvent::Exited(status))
    }

    /// Any console event starts the grace period.
    pub fn forward_signals(&mut self, _is_lease_fresh: bool) {
        if terminal::is_asked_to_end() {
            self.schedule().terminate(self.group());
        }
    }

    /// All processes of a console share it.
    pub fn take_terminal(&self) {}

    /// Ends this process the same way if a Ctrl-C has ended the command.
    pub fn follow_interrupt(&self, status: ExitStatus) {
        if status.code() == Some(STATUS_CONTROL_C_EXIT) {
            std::process::exit(STATUS_CONTROL_C_EXIT);
        }
    }
}

impl Group {
    pub fn id(&self) -> u32 {
        self.id
    }

    pub fn is_empty(&self) -> bool {
        self.tree.is_empty()
    }

    /// It fails without a console. The kill still follows.
    pub fn terminate(&self) {
        let id = self.id;
        // The console serves this call, and may be blocked, so the watchdog must not wait for it.
        // SAFETY: the call takes numbers only.
        let _ = thread::Builder::new().spawn(move || unsafe { GenerateConsoleCtrlEvent(CTRL_BREAK_EVENT, id) });
    }

    /// A job object cannot be frozen, and must not run on.
    pub fn freeze(&self) {
        self.kill();
    }

    pub fn kill(&self) {
        self.tree.kill();
    }
}
