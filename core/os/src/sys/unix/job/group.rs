//! A process group: signalling it, and finding out whether any of its processes can still run.
//!
//! `kill` counts zombies as members, and a zombie stays for as long as its parent neglects it. So on Linux `/proc`
//! decides whether a group that still exists has a live process.

use std::cell::Cell;
use std::time::Duration;
use std::{fs, io};

use libc::{c_int, pid_t};

use crate::sys::uptime;

/// The pause between scans of a `/proc` that does not show the group: it is missing, restricted, or of another
/// namespace.
const RESCAN: Duration = Duration::from_millis(500);

pub struct Group {
    id: pid_t,
    /// The member last seen alive. Checking it first saves a scan.
    witness: Cell<pid_t>,
    next_scan: Cell<Duration>,
    /// The number of an empty group may be reused, so it is never signalled again.
    was_empty: Cell<bool>,
}

impl Group {
    pub fn led_by(leader: pid_t) -> Group {
        Group { id: leader, witness: Cell::new(leader), next_scan: Cell::default(), was_empty: Cell::new(false) }
    }

    pub fn id(&self) -> pid_t {
        self.id
    }

    pub fn signal(&self, signal: c_int) {
        if !self.was_empty.get() {
            // SAFETY: the call takes numbers only.
            unsafe { libc::killpg(self.id, signal) };
        }
    }

    /// A stopped process must be continued to handle the signal.
    pub fn terminate(&self) {
        self.signal(libc::SIGTERM);
        self.signal(libc::SIGCONT);
    }

    pub fn freeze(&self) {
        self.signal(libc::SIGSTOP);
    }

    pub fn kill(&self) {
        self.signal(libc::SIGKILL);
    }

    /// Notes that another process has seen the group empty.
    pub fn set_empty(&self) {
        self.was_empty.set(true);
    }

    pub fn is_empty(&self) -> bool {
        if self.was_empty.get() || !self.exists() {
            self.set_empty();
        } else if self.has_only_zombies() {
            // Unlike a scan, this is atomic: no process that the scans missed can run on.
            self.signal(libc::SIGKILL);
            self.set_empty();
        }
        self.was_empty.get()
    }

    fn exists(&self) -> bool {
        // SAFETY: signal 0 only checks for the processes.
        unsafe { libc::killpg(self.id, 0) == 0 || io::Error::last_os_error().raw_os_error() != Some(libc::ESRCH) }
    }

    fn has_only_zombies(&self) -> bool {
        if self.member(self.witness.get()) == Some(Member::Live) || uptime() < self.next_scan.get() {
            return false;
        }
        // A process that forks and exits during a scan hides its child from that scan, but not from the next.
        self.zombies().is_some_and(|first| self.zombies() == Some(first))
    }

    /// All members, if there are some and all of them are zombies.
    fn zombies(&self) -> Option<Vec<pid_t>> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let mut zombies = Vec::new();
        for pid in entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()) {
            match self.member(pid) {
                Some(Member::Live) => {
                    self.witness.set(pid);
                    return None;
                }
                Some(Member::Zombie) => zombies.push(pid),
                None => {}
            }
        }
        if zombies.is_empty() {
            self.next_scan.set(uptime() + RESCAN);
            return None;
        }
        Some(zombies)
    }

    fn member(&self, pid: pid_t) -> Option<Member> {
        Member::parse(&fs::read(format!("/proc/{pid}/stat")).ok()?, self.id)
    }
}

#[derive(Debug, PartialEq)]
enum Member {
    Live,
    Zombie,
}

impl Member {
    /// Parses proc_pid_stat(5). `None`: the process is not in this group.
    fn parse(stat: &[u8], group: pid_t) -> Option<Member> {
        // The name of the program comes first, in parentheses, and may contain anything.
        let after_name = stat.rsplit(|&byte| byte == b')').next()?;
        let fields: Vec<&str> = str::from_utf8(after_name).ok()?.split_whitespace().collect();
        let (state, its_group, threads) = (*fields.first()?, fields.get(2)?, *fields.get(17)?);
        // A process whose main thread has exited shows as a zombie while its other threads run.
        let is_zombie = matches!(state, "Z" | "X") && matches!(threads, "0" | "1");
        (its_group.parse() == Ok(group)).then_some(if is_zombie { Member::Zombie } else { Member::Live })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zombie_with_running_threads_is_live() {
        let parse = |state: &str, threads: u32, group| {
            let rest = format!(") {state} 1 70 70 0 -1 4194304 90 0 0 0 0 0 0 0 20 0 {threads} 0 5123");
            Member::parse(&[b"71 (a) Z \xff", rest.as_bytes()].concat(), group)
        };
        assert_eq!(parse("Z", 1, 70), Some(Member::Zombie));
        assert_eq!(parse("Z", 2, 70), Some(Member::Live));
        assert_eq!(parse("T", 1, 70), Some(Member::Live));
        assert_eq!(parse("R", 1, 71), None);
    }
}
