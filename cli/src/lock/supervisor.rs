//! Starts the command in a process group of its own, and ends that group in time whatever happens to the CLI.
//!
//! The CLI forks a watchdog. Both processes run [`Shared::enforce`] on state in shared memory, so either one suffices,
//! and the group gets SIGTERM only once. The watchdog has a process group of its own, blocks all signals and writes no
//! output, so whatever stops or stalls the CLI does not affect it. It keeps the connection open until the group is
//! empty. If both processes are killed, a [`Tripwire`] makes Linux kill the group.
//!
//! All points in time are values of [`uptime`].

use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt, parent_id};
use std::process::{self, Command, ExitStatus};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64};
use std::time::Duration;
use std::{mem, panic, ptr, thread};

use libc::{c_int, pid_t};

use super::TICK;
use super::group::Group;
use super::lease::Deadlines;
use super::tripwire::Tripwire;
use crate::terminal::uptime;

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
#[derive(Default)]
struct Shared {
    /// The command's process ID, which is also that of its group. 0 until it has been forked.
    leader: AtomicI32,
    grace: Duration,
    terminate_at: AtomicTime,
    kill_at: AtomicTime,
    /// Until this time job control has suspended the command, which is frozen instead of killed when its lease ends.
    suspended_until: AtomicTime,
    /// When the grace period began, or zero.
    terminated: AtomicTime,
    has_expired: AtomicBool,
    has_killed: AtomicBool,
    is_empty: AtomicBool,
}

#[derive(Default)]
struct AtomicTime(AtomicU64);

/// A child process that is killed when this is dropped.
struct Watchdog(pid_t);

impl Supervisor {
    /// Fails with `TimedOut` if the first deadline passes before the command can start.
    pub fn start(command: &mut Command, deadlines: Deadlines, grace: Duration) -> io::Result<Supervisor> {
        let shared = Shared::map(grace)?;
        shared.extend(deadlines);
        adopt_orphans();
        let tripwire = Tripwire::new()?;
        let watchdog = Watchdog::fork(shared)?;
        let (cli, arm) = (process::id(), tripwire.armer());
        // The child registers itself, so it never runs unsupervised, not even if the CLI is stopped right after the fork.
        let register = move || {
            let leader = process::id() as pid_t;
            shared.leader.store(leader, SeqCst);
            arm(leader);
            let is_safe = parent_id() == cli && uptime() < shared.terminate_at.get();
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
        if self.shared.is_empty.load(SeqCst) {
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

    pub fn extend(&self, deadlines: Deadlines) {
        self.shared.extend(deadlines);
    }

    /// Sends the signals that are due. Returns whether the group is empty.
    pub fn enforce(&self) -> bool {
        self.shared.enforce(self.group())
    }

    /// Sends SIGTERM and starts the grace period. Returns false if that has happened before.
    pub fn terminate(&self) -> bool {
        self.shared.terminate(self.group())
    }

    /// What is left of the grace period, if one is running.
    pub fn time_until_kill(&self) -> Option<Duration> {
        self.shared.kill_time()?.checked_sub(uptime())
    }

    /// Whether the group was still there when its lease was about to end.
    pub fn has_expired(&self) -> bool {
        self.shared.has_expired.load(SeqCst)
    }

    pub fn has_killed(&self) -> bool {
        self.shared.has_killed.load(SeqCst)
    }

    /// Lets the group outlast its lease for this long, frozen. Zero ends the suspension.
    pub fn suspend_for(&self, limit: Duration) {
        self.shared.suspended_until.set(uptime() + limit);
    }

    pub fn is_suspended(&self) -> bool {
        self.shared.is_suspended()
    }
}

impl Shared {
    /// Allocates the state in memory that forked children share. It lasts as long as the process.
    fn map(grace: Duration) -> io::Result<&'static Shared> {
        let (access, flags) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_SHARED | libc::MAP_ANONYMOUS);
        // SAFETY: the new mapping is page-aligned, large enough, initialised here, and never unmapped.
        unsafe {
            let memory = libc::mmap(ptr::null_mut(), size_of::<Shared>(), access, flags, -1, 0);
            if memory == libc::MAP_FAILED {
                return Err(io::Error::last_os_error());
            }
            memory.cast::<Shared>().write(Shared { grace, ..Shared::default() });
            Ok(&*memory.cast())
        }
    }

    fn extend(&self, deadlines: Deadlines) {
        self.kill_at.set(deadlines.kill);
        self.terminate_at.set(deadlines.terminate);
    }

    fn enforce(&self, group: &Group) -> bool {
        if self.is_empty.load(SeqCst) || group.is_empty() {
            self.is_empty.store(true, SeqCst);
            return true;
        }
        let is_suspended = self.is_suspended();
        if uptime() >= self.terminate_at.get() {
            if is_suspended {
                // For processes that ignored SIGTSTP, or that were continued since.
                group.signal(libc::SIGSTOP);
            } else {
                self.has_expired.store(true, SeqCst);
                self.terminate(group);
            }
        }
        if self.kill_time().is_some_and(|at| uptime() >= at) {
            self.has_killed.store(true, SeqCst);
            group.signal(libc::SIGKILL);
        }
        false
    }

    fn terminate(&self, group: &Group) -> bool {
        let now = uptime();
        let is_first = self.terminated.set_once(now);
        // A stopped process must be continued to handle the signal, which is safe only while the lease lasts.
        if is_first && now < self.kill_at.get() {
            group.signal(libc::SIGTERM);
            group.signal(libc::SIGCONT);
        }
        is_first
    }

    fn kill_time(&self) -> Option<Duration> {
        let terminated = self.terminated.get();
        (!terminated.is_zero()).then(|| self.kill_at.get().min(terminated + self.grace))
    }

    fn is_suspended(&self) -> bool {
        self.terminated.get().is_zero() && uptime() < self.suspended_until.get()
    }
}

impl AtomicTime {
    fn get(&self) -> Duration {
        Duration::from_nanos(self.0.load(SeqCst))
    }

    fn set(&self, time: Duration) {
        self.0.store(time.as_nanos() as u64, SeqCst);
    }

    /// Sets the time if it is still zero.
    fn set_once(&self, time: Duration) -> bool {
        self.0.compare_exchange(0, time.as_nanos() as u64, SeqCst, SeqCst).is_ok()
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
                    #[cfg(target_os = "linux")]
                    libc::prctl(libc::PR_SET_NAME, c"lock-watchdog".as_ptr());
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
                    if shared.enforce(group) {
                        return;
                    }
                    if is_orphan {
                        shared.terminate(group);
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
    // SAFETY: the calls take numbers only. An inherited SIG_IGN would discard the command's status.
    unsafe {
        libc::signal(libc::SIGCHLD, libc::SIG_DFL);
        #[cfg(target_os = "linux")]
        libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1 as libc::c_ulong);
    }
}
