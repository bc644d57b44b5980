//! When a job that runs under a lease is asked to end, and when it is killed.
//!
//! The CLI and its watchdog both enforce the schedule, so either one suffices. All points in time are values of
//! [`uptime`].

use std::io;
use std::process::ExitStatus;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use super::job::Group;
use super::uptime;

/// How soon a signal, a deadline or the end of the command is noticed.
pub const TICK: Duration = Duration::from_millis(10);

/// When the command must be stopped unless the lease is renewed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Deadlines {
    pub terminate: Duration,
    pub kill: Duration,
}

pub enum JobEvent {
    /// The command itself has exited. Other processes of its group may remain.
    Exited(ExitStatus),
    /// The watchdog was killed, and no new one can be started.
    NoWatchdog(io::Error),
}

/// It has no pointers, so processes can share it.
#[derive(Default)]
pub struct Schedule {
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

impl Schedule {
    pub(super) fn new(deadlines: Deadlines, grace: Duration) -> Schedule {
        let schedule = Schedule { grace, ..Schedule::default() };
        schedule.extend(deadlines);
        schedule
    }

    pub(super) fn may_start(&self) -> bool {
        uptime() < self.terminate_at.get()
    }

    /// Whether the group was seen empty.
    pub fn is_over(&self) -> bool {
        self.is_empty.load(SeqCst)
    }

    /// What is left of the grace period, if one is running.
    pub fn time_until_kill(&self) -> Option<Duration> {
        self.kill_time()?.checked_sub(uptime())
    }

    /// Whether the group was still there when its lease was about to end.
    pub fn has_expired(&self) -> bool {
        self.has_expired.load(SeqCst)
    }

    pub fn has_killed(&self) -> bool {
        self.has_killed.load(SeqCst)
    }

    /// Lets the group outlast its lease for this long, frozen. Zero ends the suspension.
    pub fn suspend_for(&self, limit: Duration) {
        self.suspended_until.set(uptime() + limit);
    }

    pub fn extend(&self, deadlines: Deadlines) {
        self.kill_at.set(deadlines.kill);
        self.terminate_at.set(deadlines.terminate);
    }

    /// Sends the signals that are due. Returns whether the group is empty.
    pub fn enforce(&self, group: &Group) -> bool {
        if self.is_empty.load(SeqCst) || group.is_empty() {
            self.is_empty.store(true, SeqCst);
            return true;
        }
        let is_suspended = self.is_suspended();
        if uptime() >= self.terminate_at.get() {
            if is_suspended {
                // For processes that ignored SIGTSTP, or that were continued since.
                group.freeze();
            } else {
                self.has_expired.store(true, SeqCst);
                self.terminate(group);
            }
        }
        if self.kill_time().is_some_and(|at| uptime() >= at) {
            self.has_killed.store(true, SeqCst);
            group.kill();
        }
        false
    }

    /// Asks the group to end, and starts the grace period. Returns false if that has happened before.
    pub fn terminate(&self, group: &Group) -> bool {
        let now = uptime();
        let is_first = self.terminated.set_once(now);
        // This continues stopped processes, which is safe only while the lease lasts.
        if is_first && now < self.kill_at.get() {
            group.terminate();
        }
        is_first
    }

    fn kill_time(&self) -> Option<Duration> {
        let terminated = self.terminated.get();
        (!terminated.is_zero()).then(|| self.kill_at.get().min(terminated + self.grace))
    }

    pub fn is_suspended(&self) -> bool {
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
