//! Runs a command and captures its output, with limits on time and size. The command is killed when the node stops.
//!
//! The system shell runs each command in its own process group, so that a whole pipeline is killed together.

use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use crate::lock::Mutex;

/// The maximum output. Not derived: enough for a thousand addresses, of which a node uses 64.
const OUTPUT_MAX: usize = 64 << 10;

/// The commands of one node.
#[derive(Default)]
pub struct Commands(Mutex<State>);

#[derive(Default)]
struct State {
    has_ended: bool,
    /// The process groups of running commands. Their leaders are not reaped yet, so the ids cannot have been reused.
    groups: Vec<libc::pid_t>,
}

impl Commands {
    /// Runs a command and returns its stdout. Its stderr is discarded, because it may repeat a secret.
    pub fn run(&self, command: &str, limit: Duration) -> Result<Vec<u8>, String> {
        let deadline = Instant::now() + limit;
        let mut shell = Command::new("/bin/sh");
        shell.arg("-c").arg(command).process_group(0);
        shell.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = shell.spawn().map_err(|e| format!("cannot start /bin/sh: {e}"))?;
        let group = child.id() as libc::pid_t;
        {
            let mut state = self.0.lock();
            state.groups.push(group);
            if state.has_ended {
                kill(group);
            }
        }
        let written = read(&mut child, deadline).and_then(|written| {
            // The command may keep running after it closes its output.
            if has_exited_by(group, deadline) { Ok(written) } else { Err(Stop::Late) }
        });
        if written.is_err() {
            kill(group);
            has_exited_by(group, Instant::now() + limit);
        }
        self.0.lock().groups.retain(|&other| other != group);
        let status = child.wait();
        let output = written.map_err(|stop| match stop {
            Stop::Late => format!("it ran for more than {limit:?}"),
            Stop::Long => format!("it wrote more than {} KiB", OUTPUT_MAX >> 10),
            Stop::System(e) => format!("cannot read its output: {e}"),
        })?;
        match status {
            // The application may reap all children itself. Only the output then shows whether the command succeeded.
            Err(_) if !output.is_empty() => Ok(output),
            Ok(status) if status.success() => Ok(output),
            status => Err(failure(status.ok())),
        }
    }

    /// Kills all running commands, and any started later, because the node has stopped.
    pub fn end(&self) {
        let mut state = self.0.lock();
        state.has_ended = true;
        state.groups.iter().for_each(|&group| kill(group));
    }
}

/// Why a command is killed.
enum Stop {
    Late,
    Long,
    System(io::Error),
}

/// Reads stdout to its end.
fn read(child: &mut Child, deadline: Instant) -> Result<Vec<u8>, Stop> {
    let (mut stdout, mut output) = (child.stdout.take().expect("piped"), Vec::new());
    let mut fd = libc::pollfd { fd: stdout.as_raw_fd(), events: libc::POLLIN, revents: 0 };
    let mut part = [0; 4096];
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(Stop::Late);
        }
        let millis = libc::c_int::try_from(left.as_millis()).unwrap_or(libc::c_int::MAX).saturating_add(1);
        // SAFETY: one valid entry.
        if unsafe { libc::poll(&raw mut fd, 1, millis) } < 0 {
            match io::Error::last_os_error() {
                e if e.kind() == io::ErrorKind::Interrupted => continue,
                e => return Err(Stop::System(e)),
            }
        }
        if fd.revents != 0 {
            match stdout.read(&mut part).map_err(Stop::System)? {
                0 => return Ok(output),
                n if output.len() + n > OUTPUT_MAX => return Err(Stop::Long),
                n => output.extend_from_slice(&part[..n]),
            }
        }
    }
}

/// Waits for a child to exit, without reaping it. `waitid` has no timeout, so this polls. The child usually exits as
/// its output ends, so the first delays are short.
fn has_exited_by(child: libc::pid_t, deadline: Instant) -> bool {
    let mut pause = Duration::from_micros(100);
    loop {
        // SAFETY: zeros are a valid siginfo_t.
        let mut info: libc::siginfo_t = unsafe { std::mem::zeroed() };
        let how = libc::WEXITED | libc::WNOHANG | libc::WNOWAIT;
        // SAFETY: `info` lives during the call.
        let result = unsafe { libc::waitid(libc::P_PID, child as libc::id_t, &raw mut info, how) };
        // An error says that the program has reaped it. SIGCHLD is reported for a child that has exited, and nothing for others.
        if result != 0 || info.si_signo == libc::SIGCHLD {
            return true;
        }
        if Instant::now() >= deadline {
            return false;
        }
        std::thread::sleep(pause);
        pause = (pause * 2).min(Duration::from_millis(20));
    }
}

fn kill(group: libc::pid_t) {
    // SAFETY: it takes two numbers. An error says that the group has ended.
    unsafe { libc::kill(-group, libc::SIGKILL) };
}

fn failure(status: Option<ExitStatus>) -> String {
    match status {
        None => "it wrote nothing".to_owned(),
        Some(status) => match (status.code(), status.signal()) {
            (Some(127), _) => "exit code 127: command not found".to_owned(),
            (Some(code), _) => format!("exit code {code}"),
            (None, signal) => format!("ended by signal {}", signal.unwrap_or(0)),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    const LONG: Duration = Duration::from_secs(60);

    fn run(command: &str) -> Result<String, String> {
        Commands::default().run(command, LONG).map(|output| String::from_utf8(output).unwrap())
    }

    #[test]
    fn a_command_gives_its_output_or_the_reason_why_not() {
        assert_eq!(run("echo a; echo b | cat; echo c >&2"), Ok("a\nb\n".into()));
        assert_eq!(run("exec true"), Ok(String::new()));
        assert_eq!(run("echo a; echo 'no  token' >&2; exit 3"), Err("exit code 3".into()));
        assert_eq!(run("kill -9 $$"), Err("ended by signal 9".into()));
        let missing = run("/no/such/command").unwrap_err();
        assert!(missing.starts_with("exit code 127: ") && missing.contains("not found"), "{missing}");
        let long = run("yes 'a long story about errors' | head -c 100000 >&2; exit 1").unwrap_err();
        assert_eq!(long, "exit code 1");
    }

    #[test]
    fn a_command_without_end_is_ended_with_all_its_processes() {
        assert_eq!(run("yes"), Err("it wrote more than 64 KiB".into()));
        for command in ["sleep 600 | sleep 600", "exec >&- 2>&-; exec sleep 600", "sleep 600 & exit 0"] {
            let late = Commands::default().run(command, Duration::from_millis(50));
            assert_eq!(late, Err("it ran for more than 50ms".into()), "{command}");
        }
    }

    #[test]
    fn the_end_of_the_node_ends_its_commands() {
        let commands = Arc::new(Commands::default());
        let other = commands.clone();
        let running = std::thread::spawn(move || other.run("sleep 600", LONG));
        while commands.0.lock().groups.is_empty() {
            std::thread::yield_now();
        }
        commands.end();
        assert_eq!(running.join().unwrap(), Err("ended by signal 9".into()));
        assert_eq!(commands.run("sleep 600", LONG), Err("ended by signal 9".into()));
    }
}
