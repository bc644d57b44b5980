//! Starts the command in a process group of its own, and ends that group in time whatever happens to the CLI.
//!
//! The CLI forks a watchdog. Both processes run [`Schedule::enforce`] on state in shared memory, so either one
//! suffices, and the group gets SIGTERM only once. The watchdog has a process group of its own, blocks all signals and
//! writes no output, so whatever stops or stalls the CLI does not affect it. It keeps the connection open until the
//! group is empty. If both processes are killed, a [`Tripwire`] makes Linux kill the group.

use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt, parent_id};
use std::process::{self, Command, ExitStatus};
use std::sync::atomic::AtomicI32;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;
use std::{mem, panic, ptr, thread};

use libc::{c_int, pid_t};

use super::group::Group;
use super::tripwire::Tripwire;
use crate::sys::kernel;
use crate::sys::schedule::{Deadlines, Schedule, TICK};

pub struct Supervisor {
    shared: &'static Shared,
    group: Group,
    watchdog: Option<Watchdog>,
    _tripwire: Tripwire,
}

pub enum ChildEvent {
    /// The command itself has exited. Other processes of its group may remain.
    Exited(ExitStatus),
    /// This signal has stopped a process of the group.
    Stopped(c_int),
    /// The watchdog was killed, and no new one can be forked.
    NoWatchdog(io::Error),
}

/// The state that the CLI and the watchdog share.
struct Shared {
    /// The command's process ID, which is also that of its group. 0 until it has been forked.
    leader: AtomicI32,
    schedule: Schedule,
}

/// A child process that is killed when this is dropped.
struct Watchdog(pid_t);

impl Supervisor {
    /// Fails with `TimedOut` if the first deadline passes before the command can start.
    pub fn start(command: &mut Command, deadlines: Deadlines, grace: Duration) -> io::Result<Supervisor> {
        let shared = Shared::map(Schedule::new(deadlines, grace))?;
        adopt_orphans();
        let tripwire = Tripwire::new()?;
        let watchdog = Watchdog::fork(shared)?;
        let (cli, arm) = (process::id(), tripwire.armer());
        // The child registers itself, so it never runs unsupervised, not even if the CLI is stopped right after the
        // fork.
        let register = move || {
            let leader = process::id() as pid_t;
            shared.leader.store(leader, SeqCst);
            arm(leader);
            let is_safe = parent_id() == cli && shared.schedule.may_start();
            if is_safe { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::ETIMEDOUT)) }
        };
        // SAFETY: the closure uses only atomics and async-signal-safe calls.
        let child = unsafe { command.process_group(0).pre_exec(register) }.spawn()?;
        Ok(Supervisor {
            shared,
            group: Group::led_by(child.id() as pid_t),
            watchdog: Some(watchdog),
            _tripwire: tripwire,
        })
    }

    pub fn group(&self) -> &Group {
        if self.shared.schedule.is_over() {
            self.group.set_empty();
        }
        &self.group
    }

    /// Reaps children, including adopted ones, and replaces a watchdog that was killed. Does not wait.
    pub fn next_child_event(&mut self) -> Option<ChildEvent> {
        loop {
            let mut status = 0;
            // SAFETY: the call writes one integer.
            let pid = unsafe { libc::waitpid(-1, &mut status, libc::WNOHANG | libc::WUNTRACED) };
            if pid <= 0 {
                return None;
            }
            let status = ExitStatus::from_raw(status);
            if let Some(signal) = status.stopped_signal() {
                // SAFETY: the call takes a number only.
                if unsafe { libc::getpgid(pid) } == self.group.id() {
                    return Some(ChildEvent::Stopped(signal));
                }
            } else if pid == self.group.id() {
                return Some(ChildEvent::Exited(status));
            } else if let Some(reaped) = self.watchdog.take_if(|watchdog| watchdog.0 == pid) {
                // Its process ID is free again, and must not be signalled.
                mem::forget(reaped);
                if !self.group().is_empty() {
                    match Watchdog::fork(self.shared) {
                        Ok(watchdog) => self.watchdog = Some(watchdog),
                        Err(e) => return Some(ChildEvent::NoWatchdog(e)),
                    }
                }
            }
        }
    }

    pub fn schedule(&self) -> &Schedule {
        &self.shared.schedule
    }

    /// Sends SIGTERM and starts the grace period. Returns false if that has happened before.
    pub fn terminate(&self) -> bool {
        self.shared.schedule.terminate(self.group())
    }
}

impl Shared {
    /// Allocates the state in memory that forked children share. It lasts as long as the process.
    fn map(schedule: Schedule) -> io::Result<&'static Shared> {
        let (access, flags) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_SHARED | libc::MAP_ANONYMOUS);
        // SAFETY: the new mapping is page-aligned, large enough, initialised here, and never unmapped.
        unsafe {
            let memory = libc::mmap(ptr::null_mut(), size_of::<Shared>(), access, flags, -1, 0);
            if memory == libc::MAP_FAILED {
                return Err(io::Error::last_os_error());
            }
            memory.cast::<Shared>().write(Shared { leader: AtomicI32::new(0), schedule });
            Ok(&*memory.cast())
        }
    }
}

impl Watchdog {
    fn fork(shared: &'static Shared) -> io::Result<Watchdog> {
        let cli = process::id();
        // SAFETY: `lock` starts no threads, and the child takes no lock but the allocator's, which `fork` resets. It
        // leaves by `_exit`, so it never returns to the caller, which may be a Python interpreter.
        unsafe {
            match libc::fork() {
                -1 => Err(io::Error::last_os_error()),
                0 => {
                    let mut all = mem::zeroed();
                    libc::sigfillset(&mut all);
                    libc::sigprocmask(libc::SIG_SETMASK, &all, ptr::null_mut());
                    // So that `killall bruit` spares it.
                    kernel::name_process(c"lock-watchdog");
                    libc::_exit(panic::catch_unwind(|| Watchdog::run(shared, cli)).is_err().into())
                }
                pid => {
                    libc::setpgid(pid, pid);
                    Ok(Watchdog(pid))
                }
            }
        }
    }

    fn run(shared: &Shared, cli: u32) {
        let mut group = None;
        loop {
            let is_orphan = parent_id() != cli;
            match shared.leader.load(SeqCst) {
                0 if is_orphan => return,
                0 => {}
                leader => {
                    let group = group.get_or_insert_with(|| Group::led_by(leader));
                    if shared.schedule.enforce(group) {
                        return;
                    }
                    if is_orphan {
                        shared.schedule.terminate(group);
                    }
                }
            }
            thread::sleep(TICK);
        }
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // SAFETY: the process is a child that was not reaped, so the ID is still its own.
        unsafe {
            libc::kill(self.0, libc::SIGKILL);
            libc::waitpid(self.0, ptr::null_mut(), 0);
        }
    }
}

/// Makes this process the one that reaps the command and, on Linux, the background jobs that the command leaves behind.
fn adopt_orphans() {
    // SAFETY: the call takes numbers only. An inherited SIG_IGN would discard the command's status.
    unsafe {
        libc::signal(libc::SIGCHLD, libc::SIG_DFL);
    }
    kernel::become_reaper();
}
