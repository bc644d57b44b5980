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

/// The length of the reported tail of stderr. Not derived: two terminal lines.
const ERRORS_MAX: usize = 200;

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
    /// Runs a command and returns its stdout. The error explains the failure, and includes the tail of stderr.
    pub fn run(&self, command: &str, limit: Duration) -> Result<Vec<u8>, String> {
        let deadline = Instant::now() + limit;
        let mut shell = Command::new("/bin/sh");
        shell.arg("-c").arg(command).process_group(0);
        shell.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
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
        let (output, errors) = written.map_err(|stop| match stop {
            Stop::Late => format!("it ran for more than {limit:?}"),
            Stop::Long => format!("it wrote more than {} KiB", OUTPUT_MAX >> 10),
            Stop::System(e) => format!("cannot read its output: {e}"),
        })?;
        match status {
            // The application may reap all children itself. Only the output then shows whether the command succeeded.
            Err(_) if !output.is_empty() => Ok(output),
            Ok(status) if status.success() => Ok(output),
            status => Err(failure(status.ok(), &errors)),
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

/// Reads stdout and stderr to their ends, keeping only the tail of stderr.
fn read(child: &mut Child, deadline: Instant) -> Result<(Vec<u8>, Vec<u8>), Stop> {
    let (mut stdout, mut stderr) = (child.stdout.take().expect("piped"), child.stderr.take().expect("piped"));
    let (mut output, mut errors) = (Vec::new(), Vec::new());
    let watch = |fd| libc::pollfd { fd, events: libc::POLLIN, revents: 0 };
    let mut fds = [watch(stdout.as_raw_fd()), watch(stderr.as_raw_fd())];
    let mut part = [0; 4096];
    while fds.iter().any(|fd| fd.fd >= 0) {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(Stop::Late);
        }
        let millis = libc::c_int::try_from(left.as_millis()).unwrap_or(libc::c_int::MAX).saturating_add(1);
        // SAFETY: two valid entries, and poll ignores those with a negative number.
        if unsafe { libc::poll(fds.as_mut_ptr(), 2, millis) } < 0 {
            match io::Error::last_os_error() {
                e if e.kind() == io::ErrorKind::Interrupted => continue,
                e => return Err(Stop::System(e)),
            }
        }
        for (i, fd) in fds.iter_mut().enumerate().filter(|(_, fd)| fd.fd >= 0 && fd.revents != 0) {
            let (from, to): (&mut dyn Read, _) =
                if i == 0 { (&mut stdout, &mut output) } else { (&mut stderr, &mut errors) };
            match from.read(&mut part).map_err(Stop::System)? {
                0 => fd.fd = -1,
                n => to.extend_from_slice(&part[..n]),
            }
        }
        if output.len() > OUTPUT_MAX {
            return Err(Stop::Long);
        }
        errors.drain(..errors.len().saturating_sub(ERRORS_MAX));
    }
    Ok((output, errors))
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

fn failure(status: Option<ExitStatus>, errors: &[u8]) -> String {
    let mut text = match status {
        None => "it wrote nothing".to_owned(),
        Some(status) => match (status.code(), status.signal()) {
            (Some(code), _) => format!("exit code {code}"),
            (None, signal) => format!("ended by signal {}", signal.unwrap_or(0)),
        },
    };
    let errors = String::from_utf8_lossy(errors);
    let words: Vec<&str> =
        errors.split(|c: char| c.is_whitespace() || c.is_control()).filter(|w| !w.is_empty()).collect();
    if !words.is_empty() {
        text += &format!(": {}", words.join(" "));
    }
    text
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
        assert_eq!(run("echo a; echo 'no  token' >&2; exit 3"), Err("exit code 3: no token".into()));
        assert_eq!(run("kill -9 $$"), Err("ended by signal 9".into()));
        let missing = run("/no/such/command").unwrap_err();
        assert!(missing.starts_with("exit code 127: ") && missing.contains("not found"), "{missing}");
        let long = run("yes 'a long story about errors' | head -c 100000 >&2; exit 1").unwrap_err();
        assert!(long.len() < 2 * ERRORS_MAX && long.starts_with("exit code 1: "), "{long}");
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
