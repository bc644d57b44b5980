//! `lock`: runs a command while the connected node holds a lock.
//!
//! The node releases the lock early only when the CLI ends its request. In every other case the lock stays taken until
//! the last lease that the node reported has run out. So the CLI has two duties: it ends the request only when the
//! command's process group is empty, and it empties the group before that lease ends.
//!
//! | event | what the process group gets |
//! |---|---|
//! | the CLI gets SIGINT, SIGQUIT or SIGHUP | the same signal |
//! | the CLI gets SIGTERM or is killed, the lock is lost, the connection breaks | SIGTERM, and SIGKILL after the grace period |
//! | the lease is about to end: the node or the CLI is stalled or cut off | SIGTERM, and SIGKILL just before the end |
//!
//! The end of the lease cuts every grace period short. [`lease`] computes the deadlines, and a [`Job`] enforces them.
//! Windows sends Ctrl-Break in place of SIGTERM.

mod lease;

use std::io::ErrorKind;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use bruit_core::runtime::fence_text;
use bruit_os::clock::uptime;
use bruit_os::job::{Job, JobEvent, KILL, TERMINATE, TICK};
use bruit_os::terminal;

use self::lease::Lease;
use crate::args::Args;
use crate::connection::Program;
use crate::settings::Settings;
use crate::{Failure, Result, UNREACHABLE, WRONG, output};

/// The default time between SIGTERM and SIGKILL. `consul lock` uses the same.
const GRACE: Duration = Duration::from_secs(5);

/// How long background jobs may outlive the command before the user is told why the CLI has not exited.
const LINGER: Duration = Duration::from_secs(1);

pub fn lock(args: &Args) -> Result<u8> {
    let Some((name_of_command, words)) = args.rest.split_first() else {
        return Err(Failure::new(WRONG, "missing command after --, as in `bruit lock nightly -- backup.sh`"));
    };
    let [name] = args.expect(["LOCK"])?;
    let name = name.unwrap_or_default();
    let (timeout, grace) = (args.time("timeout")?, args.time("grace")?.unwrap_or(GRACE));
    let program = Program::reach(&Settings::new(args)?)?;
    terminal::survive_closed_pipes();
    let mut lease = Lease::acquire(program, name, timeout)?;

    let mut command = Command::new(name_of_command);
    command.args(words).env("BRUIT_LOCK", name).env("BRUIT_FENCE", lease.fence().to_string());
    command.env("BRUIT_FENCE_TEXT", fence_text(lease.fence()));
    let job = match Job::start(&mut command, lease.deadlines(grace), grace) {
        Ok(job) => job,
        Err(e) => {
            lease.release();
            if e.kind() == ErrorKind::TimedOut {
                let text = format!("lock {name:?}: the lease expired before the command started; try again");
                return Err(Failure::new(UNREACHABLE, text));
            }
            return Err(Failure::new(127, format!("cannot run {name_of_command}: {e}")));
        }
    };
    let mut run = Run { name, grace, job, lost: None };
    let status = run.until_empty(&mut lease);
    run.job.take_terminal();
    match run.lost {
        Some(lost) => {
            lease.abandon();
            Err(Failure::new(lost.exit, format!("lost lock {name:?} and terminated the command: {lost}")))
        }
        None => {
            lease.release();
            run.job.follow_interrupt(status);
            Ok(crate::exit_code(status))
        }
    }
}

/// A command that runs under a lock.
struct Run<'a> {
    name: &'a str,
    grace: Duration,
    job: Job,
    /// Why the command has to end.
    lost: Option<Failure>,
}

impl Run<'_> {
    /// Returns the command's status when its process group is empty.
    fn until_empty(&mut self, lease: &mut Lease) -> ExitStatus {
        let (mut status, mut explain_at) = (None, None);
        let (mut is_connected, mut has_reported_kill) = (true, false);
        loop {
            while let Some(event) = self.job.next_event(lease.length()) {
                match event {
                    JobEvent::Exited(exited) => (status, explain_at) = (Some(exited), Some(uptime() + LINGER)),
                    JobEvent::NoWatchdog(e) => {
                        self.give_up(Failure::new(crate::NO, format!("cannot restart the watchdog: {e}")));
                    }
                }
            }
            let is_empty = self.job.schedule().enforce(self.job.group());
            if self.job.schedule().has_expired() {
                let why = "the lease was not renewed in time because the node or the CLI was stalled or disconnected";
                self.give_up(Failure::new(UNREACHABLE, why));
            }
            if self.job.schedule().has_killed() && !std::mem::replace(&mut has_reported_kill, true) {
                self.say(&format!("the command did not exit in time; sent {KILL} to its process group"));
            }
            if let Some(status) = status.filter(|_| is_empty) {
                return status;
            }
            if explain_at.take_if(|at| *at <= uptime()).is_some() {
                let group = self.job.group().id();
                self.say(&format!("the command has exited; waiting for the rest of its process group {group}"));
            }

            self.job.forward_signals(lease.is_fresh());
            if !is_connected {
                std::thread::sleep(TICK);
            } else if let Err(e) = lease.follow(TICK) {
                is_connected = false;
                // The loss of the lock does not concern a command that has finished meanwhile.
                if !self.job.group().is_empty() {
                    self.give_up(e);
                }
            }
            self.job.schedule().extend(lease.deadlines(self.grace));
        }
    }

    fn give_up(&mut self, why: Failure) {
        if self.lost.is_some() {
            return;
        }
        self.job.schedule().terminate(self.job.group());
        if let Some(left) = self.job.schedule().time_until_kill() {
            let left = left.as_secs_f64();
            self.say(&format!(
                "{why}; sent {TERMINATE} to the command's process group; {KILL} follows in {left:.1} s at the earliest"
            ));
        }
        self.lost = Some(why);
    }

    fn say(&self, text: &str) {
        output::diagnostic(&format!("bruit: lock {:?}: {text}", self.name));
    }
}
