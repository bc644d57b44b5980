//! Makes the CLI and the command behave as one job of the shell, although they are in two process groups.
//!
//! A terminal sends Ctrl-C and Ctrl-Z to its foreground group, and lets only that group read. If the CLI is a job by
//! itself, the command gets the foreground from the start. In a pipeline or a script other processes need the terminal
//! too, so the CLI's group keeps it and the CLI forwards the signals. The foreground then moves to whichever group the
//! kernel stops for using the terminal (SIGTTIN, SIGTTOU). Either way one key press is one signal.
//!
//! When the command is suspended, the CLI suspends itself, so that the shell notices. After `fg` or `bg` the command
//! continues only once the lease is known to be valid.

use std::fs::File;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::FileTypeExt;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitStatus};
use std::time::Duration;
use std::{io, mem};

use libc::{SIGCONT, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGTTIN, SIGTTOU, SIGWINCH, c_int, pid_t};

use super::group::Group;
use super::supervisor::Supervisor;
use super::tripwire::Tripwire;
use crate::sys::unix::signals::Signals;

/// The CLI blocks these and takes them one by one. Blocking SIGTTOU also lets it move the foreground from the
/// background.
const HANDLED: Signals = Signals(&[SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGWINCH, SIGTSTP, SIGTTIN, SIGTTOU, SIGCONT]);

/// How long a job may stay suspended. The node gives up on a CLI that is silent for 30 seconds.
const SUSPENSION_MAX: Duration = Duration::from_secs(25);

pub struct JobControl {
    /// The controlling terminal.
    terminal: Option<File>,
    /// The CLI's process group.
    own: pid_t,
    /// Whether the command gets the foreground whenever the job has it.
    wants_terminal: bool,
    has_forwarded_stop: bool,
    has_forwarded_interrupt: bool,
    /// Armed while the job is suspended. If the CLI is killed then, the kernel continues the orphaned group, whose lock
    /// may have passed on. The watchdog would be too late.
    tripwire: Option<Tripwire>,
}

impl JobControl {
    /// Blocks the signals, and prepares the command, which must get a process group of its own.
    pub fn new(command: &mut Command) -> JobControl {
        HANDLED.block();
        // SAFETY: the calls have no arguments.
        let (own, pid) = unsafe { (libc::getpgrp(), libc::getpid()) };
        let in_pipeline = [io::stdin().as_fd(), io::stdout().as_fd(), io::stderr().as_fd()].into_iter().any(is_pipe);
        let terminal = File::open("/dev/tty").ok();
        let wants_terminal = own == pid && !in_pipeline;
        let handed = terminal.as_ref().filter(|_| wants_terminal).map(File::as_raw_fd);
        // SAFETY: the closure makes only async-signal-safe calls, and the descriptor stays open until `exec`.
        unsafe {
            command.pre_exec(move || {
                if let Some(terminal) = handed.filter(|&terminal| libc::tcgetpgrp(terminal) == own) {
                    HANDLED.block();
                    libc::tcsetpgrp(terminal, libc::getpid());
                }
                HANDLED.unblock();
                Ok(())
            })
        };
        JobControl {
            terminal,
            own,
            wants_terminal,
            has_forwarded_stop: false,
            has_forwarded_interrupt: false,
            tripwire: None,
        }
    }

    /// A child that failed to `exec` may have taken the foreground with it.
    pub fn recover_from_failed_start(&self) {
        if let Some(group) = self.foreground().map(Group::led_by).filter(Group::is_empty) {
            self.take_terminal(&group);
        }
    }

    pub fn forward_signals(&mut self, supervisor: &Supervisor) {
        while let Some(signal) = HANDLED.take_pending() {
            let group = supervisor.group();
            match signal {
                SIGTERM => {
                    if !supervisor.terminate() {
                        group.signal(SIGTERM);
                    }
                }
                // Another process of the job, such as a pager, needs the terminal back.
                SIGTTIN | SIGTTOU if self.take_terminal(group) => {
                    self.wants_terminal = false;
                    signal_job(SIGCONT);
                }
                SIGTSTP | SIGTTIN | SIGTTOU => {
                    self.has_forwarded_stop = true;
                    group.signal(SIGTSTP);
                }
                SIGCONT => {
                    // The job was continued before the command's stop was noticed.
                    if mem::take(&mut self.has_forwarded_stop) {
                        group.signal(SIGCONT);
                    }
                }
                _ => {
                    self.has_forwarded_interrupt |= matches!(signal, SIGINT | SIGQUIT);
                    group.signal(signal);
                }
            }
        }
    }

    /// Passes a Ctrl-C that reached only the command on to the rest of the job, so that a calling script ends too.
    pub fn on_exit(&self, status: ExitStatus, group: &Group) {
        if let Some(signal @ (SIGINT | SIGQUIT)) = status.signal()
            && !self.has_forwarded_interrupt
            && self.foreground() == Some(group.id())
        {
            signal_job(signal);
            // The CLI's own copy must not be forwarded.
            Signals(&[signal]).take_pending();
        }
    }

    /// Handles a stop of the command. If the job is suspended, this returns when the shell continues it, and the
    /// command stays stopped until [`JobControl::resume`], for one `lease` at most.
    pub fn on_stop(&mut self, signal: c_int, supervisor: &Supervisor, lease: Duration) {
        // A stopped CLI could not release the lock after the grace period.
        if supervisor.schedule().is_suspended() || supervisor.schedule().time_until_kill().is_some() {
            return;
        }
        let group = supervisor.group();
        let needs_terminal = matches!(signal, SIGTTIN | SIGTTOU) && self.terminal.is_some();
        self.wants_terminal |= needs_terminal;
        if needs_terminal && self.give_terminal(group) {
            return group.signal(SIGCONT);
        }
        let was_forwarded = mem::take(&mut self.has_forwarded_stop);
        // Otherwise only the command was stopped, for example by a debugger. The lock stays held.
        if !(self.take_terminal(group) || needs_terminal || was_forwarded) {
            return;
        }

        if self.tripwire.is_none() {
            self.tripwire = Tripwire::new().ok().inspect(|tripwire| tripwire.armer()(group.id()));
        }
        supervisor.schedule().suspend_for(SUSPENSION_MAX);
        let signal = if needs_terminal { signal } else { SIGTSTP };
        if was_forwarded {
            // SAFETY: the call takes a number only.
            unsafe { libc::raise(signal) };
        } else {
            signal_job(signal);
        }
        // The CLI stops here.
        Signals(&[signal]).unblock();
        HANDLED.block();
        // The kernel does not stop an orphaned job, because no shell would continue it. It will never get the terminal.
        if !Signals(&[SIGCONT]).is_pending() && needs_terminal {
            group.signal(SIGHUP);
        }
        if supervisor.schedule().is_suspended() {
            supervisor.schedule().suspend_for(lease);
        }
    }

    pub fn resume(&mut self, supervisor: &Supervisor) {
        self.tripwire.take().into_iter().for_each(Tripwire::disarm);
        supervisor.schedule().suspend_for(Duration::ZERO);
        if self.wants_terminal {
            self.give_terminal(supervisor.group());
        }
        supervisor.group().signal(SIGCONT);
        // `kill %1` continues the job with SIGTERM pending, and the command may stop again at its next read.
        self.forward_signals(supervisor);
    }

    /// Ends this process by SIGINT if a Ctrl-C has ended the command. A shell abandons its script or loop only then.
    pub fn follow_interrupt(&self, status: ExitStatus) {
        // SAFETY: the calls take numbers only.
        let has_shell = unsafe { libc::getsid(0) != libc::getpid() };
        if status.signal() == Some(SIGINT) && has_shell && self.foreground() == Some(self.own) {
            // SAFETY: the same.
            unsafe {
                libc::signal(SIGINT, libc::SIG_DFL);
                libc::raise(SIGINT);
            }
            Signals(&[SIGINT]).unblock();
        }
    }

    /// Takes the foreground from the group. Returns false if the group does not have it.
    pub fn take_terminal(&self, group: &Group) -> bool {
        self.foreground() == Some(group.id()) && self.set_foreground(self.own)
    }

    /// Gives the foreground to the group. Returns false if the job is in the background.
    fn give_terminal(&self, group: &Group) -> bool {
        self.foreground().is_some_and(|now| now == self.own || now == group.id()) && self.set_foreground(group.id())
    }

    fn foreground(&self) -> Option<pid_t> {
        // SAFETY: the descriptor is open.
        Some(unsafe { libc::tcgetpgrp(self.terminal.as_ref()?.as_raw_fd()) }).filter(|&group| group > 0)
    }

    fn set_foreground(&self, group: pid_t) -> bool {
        // SAFETY: the descriptor is open.
        self.terminal.as_ref().is_some_and(|terminal| unsafe { libc::tcsetpgrp(terminal.as_raw_fd(), group) } == 0)
    }
}

/// Signals the CLI's own process group, as the terminal would have if the command were part of it.
fn signal_job(signal: c_int) {
    // SAFETY: the call takes numbers only.
    unsafe { libc::kill(0, signal) };
}

/// Some shells build pipelines from sockets.
fn is_pipe(descriptor: BorrowedFd<'_>) -> bool {
    let metadata = descriptor.try_clone_to_owned().and_then(|copy| File::from(copy).metadata());
    metadata.is_ok_and(|metadata| metadata.file_type().is_fifo() || metadata.file_type().is_socket())
}
