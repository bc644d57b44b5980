//! Shell commands, each in its own job object.

use std::os::windows::io::{AsRawHandle, OwnedHandle};
use std::os::windows::process::CommandExt;
use std::process::{Child, ChildStdout, Command, ExitStatus};
use std::time::Duration;
use std::{io, ptr};

use windows_sys::Win32::System::Diagnostics::ToolHelp::{
    CreateToolhelp32Snapshot, TH32CS_SNAPTHREAD, THREADENTRY32, Thread32First, Thread32Next,
};
use windows_sys::Win32::System::JobObjects as job;
use windows_sys::Win32::System::Threading::{
    CREATE_NO_WINDOW, CREATE_SUSPENDED, OpenThread, ResumeThread, THREAD_SUSPEND_RESUME,
};

use super::win32::{check, owned};

pub const SHELL: &str = "cmd.exe";

/// The exit code of a killed process: what a Unix shell reports after SIGKILL.
const KILLED: u32 = 137;

/// A child and its descendants, which cannot leave it. The kernel kills them when this is dropped or this process ends.
pub struct ProcessTree(OwnedHandle);

impl ProcessTree {
    pub fn spawn(command: &mut Command) -> io::Result<(Child, ProcessTree)> {
        let (child, tree) = ProcessTree::spawn_suspended(command, CREATE_NO_WINDOW)?;
        resume(&child)?;
        Ok((child, tree))
    }

    /// The child waits for [`resume`], so it starts nothing outside the job.
    pub(super) fn spawn_suspended(command: &mut Command, flags: u32) -> io::Result<(Child, ProcessTree)> {
        // SAFETY: both arguments are optional.
        let tree = unsafe { owned(job::CreateJobObjectW(ptr::null(), ptr::null())) }?;
        let mut limits = job::JOBOBJECT_EXTENDED_LIMIT_INFORMATION::default();
        limits.BasicLimitInformation.LimitFlags = job::JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE;
        let (class, size) = (job::JobObjectExtendedLimitInformation, size_of_val(&limits) as u32);
        // SAFETY: the struct is that of the class.
        check(unsafe { job::SetInformationJobObject(tree.as_raw_handle(), class, (&raw const limits).cast(), size) })?;
        let mut child = command.creation_flags(flags | CREATE_SUSPENDED).spawn()?;
        // SAFETY: both handles are open.
        check(unsafe { job::AssignProcessToJobObject(tree.as_raw_handle(), child.as_raw_handle()) })
            .inspect_err(|_| _ = child.kill())?;
        Ok((child, ProcessTree(tree)))
    }

    /// A process without a window or a shared console cannot be asked to exit.
    pub fn terminate(&self) {
        self.kill();
    }

    /// The job object already ends with this process.
    pub fn spawn_tethered(command: &mut Command) -> io::Result<(Child, ProcessTree)> {
        ProcessTree::spawn(command)
    }

    pub fn kill(&self) {
        // SAFETY: the handle is open.
        unsafe { job::TerminateJobObject(self.0.as_raw_handle(), KILLED) };
    }

    pub(super) fn is_empty(&self) -> bool {
        let mut counts = job::JOBOBJECT_BASIC_ACCOUNTING_INFORMATION::default();
        let (class, size) = (job::JobObjectBasicAccountingInformation, size_of_val(&counts) as u32);
        // SAFETY: the struct is that of the class.
        let got = unsafe {
            job::QueryInformationJobObject(
                self.0.as_raw_handle(),
                class,
                (&raw mut counts).cast(),
                size,
                ptr::null_mut(),
            )
        };
        got != 0 && counts.ActiveProcesses == 0
    }
}

/// std does not expose the handle of a child's main thread, so this looks it up.
pub(super) fn resume(child: &Child) -> io::Result<()> {
    let mut entry = THREADENTRY32 { dwSize: size_of::<THREADENTRY32>() as u32, ..Default::default() };
    // SAFETY: the entry states its size, and each new handle gets one owner.
    unsafe {
        let threads = owned(CreateToolhelp32Snapshot(TH32CS_SNAPTHREAD, 0))?;
        check(Thread32First(threads.as_raw_handle(), &mut entry))?;
        while entry.th32OwnerProcessID != child.id() {
            check(Thread32Next(threads.as_raw_handle(), &mut entry))?;
        }
        let thread = owned(OpenThread(THREAD_SUSPEND_RESUME, 0, entry.th32ThreadID))?;
        check((ResumeThread(thread.as_raw_handle()) != u32::MAX).into())
    }
}

/// A command that runs `line` in the system's shell.
pub fn shell(line: &str) -> Command {
    let mut command = Command::new(std::env::var_os("ComSpec").unwrap_or(SHELL.into()));
    // /d skips AutoRun commands. With /s, cmd removes the outer quotes and keeps the rest as it is.
    command.raw_arg(format!("/d /s /c \"{line}\""));
    command
}

/// A read always ends when the tree is killed, because all writers are in it.
pub fn may_read(_stdout: &ChildStdout, _timeout: Duration) -> io::Result<bool> {
    Ok(true)
}

pub fn wait_for_exit(child: &mut Child) {
    // The caller asks for the status again.
    let _ = child.wait();
}

/// Every process ends with an exit code.
pub fn fatal_signal(_status: ExitStatus) -> Option<i32> {
    None
}
