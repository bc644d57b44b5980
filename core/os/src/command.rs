//! Runs a command and captures its output, with limits on time and size. The command is killed when the node stops.
//!
//! The system shell runs each command in its own process group, so that a whole pipeline is killed together.

use std::io::{self, Read};
use std::path::Path;
use std::process::{Child, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::lock::Mutex;
use crate::spawn::{join, spawn};
use crate::sys::command::{self, SHELL};
pub use crate::sys::command::{ProcessTree, fatal_signal, shell, wait_for_exit};
use crate::wakeup::{EventCount, Slept};

/// The maximum output. Not derived: enough for a thousand addresses, of which a node uses 64.
const OUTPUT_MAX: usize = 64 << 10;

/// The commands of one node.
#[derive(Default)]
pub struct Commands(Mutex<State>);

#[derive(Default)]
struct State {
    has_ended: bool,
    /// The process groups of running commands. Their leaders are not reaped yet, so the ids cannot have been reused.
    groups: Vec<Arc<ProcessTree>>,
}

impl Commands {
    /// Runs a command and returns its stdout. Its stderr is discarded, because it may repeat a secret.
    ///
    /// It runs in `directory`, or in the current one if that is empty or inaccessible.
    pub fn run(&self, command: &str, directory: &Path, limit: Duration) -> Result<Vec<u8>, String> {
        let deadline = Instant::now() + limit;
        let mut shell = shell(command);
        if directory.is_dir() {
            shell.current_dir(directory);
        }
        shell.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        let (mut child, group) = ProcessTree::spawn(&mut shell).map_err(|e| format!("cannot start {SHELL}: {e}"))?;
        let group = Arc::new(group);
        {
            let mut state = self.0.lock();
            state.groups.push(group.clone());
            if state.has_ended {
                group.kill();
            }
        }
        let written = supervise(&mut child, &group, deadline);
        self.0.lock().groups.retain(|other| !Arc::ptr_eq(other, &group));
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
        state.groups.iter().for_each(|group| group.kill());
    }
}

/// Why a command is killed.
enum Stop {
    Late,
    Long,
    System(io::Error),
}

/// Collects the output and waits for the exit. Not every system has timeouts for these, so a thread enforces the
/// deadline.
fn supervise(child: &mut Child, group: &Arc<ProcessTree>, deadline: Instant) -> Result<Vec<u8>, Stop> {
    let exits = Arc::new(EventCount::default());
    let (awaited, doomed) = (exits.clone(), group.clone());
    let timer = spawn("bruit-command", move || {
        while awaited.count() == 0 {
            if awaited.sleep(0, Some(deadline)) == Slept::TimedOut {
                return doomed.kill();
            }
        }
    });
    let timer = timer.inspect_err(|_| group.kill()).map_err(Stop::System)?;
    let written = read(child, deadline).inspect_err(|_| group.kill());
    // The command may keep running after it closes its output.
    wait_for_exit(child);
    exits.notify();
    join(timer);
    if Instant::now() < deadline { written } else { written.and(Err(Stop::Late)) }
}

/// Reads stdout to its end.
fn read(child: &mut Child, deadline: Instant) -> Result<Vec<u8>, Stop> {
    let (mut stdout, mut output) = (child.stdout.take().expect("piped"), Vec::new());
    let mut part = [0; 4096];
    loop {
        let left = deadline.checked_duration_since(Instant::now()).ok_or(Stop::Late)?;
        match command::may_read(&stdout, left) {
            Err(e) if e.kind() != io::ErrorKind::Interrupted => return Err(Stop::System(e)),
            Err(_) | Ok(false) => continue,
            Ok(true) => {}
        }
        match stdout.read(&mut part).map_err(Stop::System)? {
            0 => return Ok(output),
            n if output.len() + n > OUTPUT_MAX => return Err(Stop::Long),
            n => output.extend_from_slice(&part[..n]),
        }
    }
}

fn failure(status: Option<ExitStatus>) -> String {
    match status {
        None => "it wrote nothing".to_owned(),
        Some(status) => match (status.code(), fatal_signal(status)) {
            (Some(127), _) => "exit code 127: command not found".to_owned(),
            (Some(code), _) => format!("exit code {code}"),
            (None, signal) => format!("ended by signal {}", signal.unwrap_or(0)),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    fn run(command: &str) -> Result<String, String> {
        Commands::default().run(command, Path::new(""), LONG).map(|output| String::from_utf8(output).unwrap())
    }

    #[test]
    #[cfg(unix)]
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
    #[cfg(unix)]
    fn a_command_without_end_is_ended_with_all_its_processes() {
        assert_eq!(run("yes"), Err("it wrote more than 64 KiB".into()));
        for command in ["sleep 600 | sleep 600", "exec >&- 2>&-; exec sleep 600", "sleep 600 & exit 0"] {
            let late = Commands::default().run(command, Path::new(""), Duration::from_millis(50));
            assert_eq!(late, Err("it ran for more than 50ms".into()), "{command}");
        }
    }

    #[test]
    #[cfg(unix)]
    fn the_end_of_the_node_ends_its_commands() {
        let commands = Arc::new(Commands::default());
        let other = commands.clone();
        let running = std::thread::spawn(move || other.run("sleep 600", Path::new(""), LONG));
        while commands.0.lock().groups.is_empty() {
            std::thread::yield_now();
        }
        commands.end();
        assert_eq!(running.join().unwrap(), Err("ended by signal 9".into()));
        assert_eq!(commands.run("sleep 600", Path::new(""), LONG), Err("ended by signal 9".into()));
    }

    #[test]
    #[cfg(unix)]
    fn a_command_does_not_inherit_blocked_signals() {
        let test = || assert_eq!(run("kill -TERM $$"), Err("ended by signal 15".into()));
        spawn("blocks-signals", test).unwrap().join().unwrap();
    }

    #[test]
    #[cfg(windows)]
    fn cmd_runs_a_command_within_the_limits() {
        assert_eq!(run(r#"echo "a b"&echo c"#), Ok("\"a b\"\r\nc\r\n".into()));
        assert_eq!(run("exit 3"), Err("exit code 3".into()));
        let repeat = |command: &str| format!("cmd /c for /l %i in (1,1,2000000000) do @{command}");
        assert_eq!(run(&repeat(&format!("echo {}", "x".repeat(200)))), Err("it wrote more than 64 KiB".into()));
        let commands = Commands::default();
        assert_eq!(
            commands.run(&repeat("cd ."), Path::new(""), Duration::from_millis(500)),
            Err("it ran for more than 500ms".into())
        );
        commands.end();
        assert_eq!(commands.run(&repeat("cd ."), Path::new(""), LONG), Err("exit code 137".into()));
    }
}
