//! `bruit lock` with real processes and a real terminal: no process of the command outlives the lock.

#![cfg(target_os = "linux")]

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::{FromRawFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::{ChildStdout, Command, Stdio};
use std::sync::{Arc, OnceLock, mpsc};
use std::time::Instant;
use std::{io, ptr, thread};

use crate::support::{Cluster, Folder, LIMIT, PATIENCE, Running, VOTER, bruit, eventually};
use bruit_core::runtime::Wait;
use libc::{SIGCONT, SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGSTOP, SIGTERM, SIGTSTP, SIGTTIN, SIGTTOU, c_int, pid_t};
use parking_lot::Mutex;

/// A shell and its background job, which both ignore SIGTERM. It prints the job's process ID.
const STUBBORN: &str = "trap '' TERM; sleep 100 & echo $!; wait";

/// The voter of all tests. Each uses a lock of its own.
fn cluster() -> &'static Cluster {
    static CLUSTER: OnceLock<Cluster> = OnceLock::new();
    CLUSTER.get_or_init(|| Cluster::new(1, &VOTER))
}

fn is_held(lock: &str) -> bool {
    match cluster().nodes[0].agreed(lock).unwrap().lock(b"", Wait::For(LIMIT / 200)) {
        Ok(held) => held.release(PATIENCE).is_err(),
        Err(_) => true,
    }
}

/// Waits until the lock has passed on. The process must have ended by then.
#[track_caller]
fn assert_gone_before_the_next_holder(lock: &str, process: pid_t) {
    let held = cluster().nodes[0].agreed(lock).unwrap().lock(b"", PATIENCE).unwrap();
    assert!(!is_alive(process), "process {process} runs beside the next holder of {lock}");
    held.release(PATIENCE).unwrap();
}

fn state(process: pid_t) -> Option<char> {
    fs::read_to_string(format!("/proc/{process}/stat")).ok()?.rsplit_once(") ")?.1.chars().next()
}

fn is_alive(process: pid_t) -> bool {
    state(process).is_some_and(|state| !"ZX".contains(state))
}

fn signal(process: pid_t, signal: c_int) {
    // SAFETY: the call takes numbers only.
    assert_eq!(unsafe { libc::kill(process, signal) }, 0);
}

/// Detaches the command from the test's terminal, and from the signals that a background job inherits as ignored.
fn in_new_session(command: &mut Command) -> &mut Command {
    // SAFETY: the calls are allowed between fork and exec.
    unsafe {
        command.pre_exec(|| {
            for signal in [SIGINT, SIGQUIT, SIGHUP, SIGTSTP, SIGTTIN, SIGTTOU] {
                libc::signal(signal, libc::SIG_DFL);
            }
            libc::setsid();
            Ok(())
        })
    }
}

/// The CLI, running a shell script that begins by printing a process ID.
struct Holder {
    cli: Running,
    output: BufReader<ChildStdout>,
    job: pid_t,
}

impl Holder {
    fn start(words: &str, script: &str) -> Holder {
        Holder::of(cluster().command(&format!("lock {words}")), script)
    }

    fn of(mut lock: Command, script: &str) -> Holder {
        let lock = in_new_session(lock.args(["--", "sh", "-c", script]).stdin(Stdio::piped()));
        let mut cli = Running(lock.spawn().unwrap());
        let mut holder = Holder { output: BufReader::new(cli.0.stdout.take().unwrap()), cli, job: 0 };
        holder.job = holder.line().parse().expect("a process ID");
        holder
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.output.read_line(&mut line).unwrap();
        line.trim().into()
    }

    fn watchdog(&self) -> Option<pid_t> {
        let processes =
            fs::read_dir("/proc").unwrap().filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
        let wanted = ["Name:\tlock-watchdog\n".into(), format!("PPid:\t{}\n", self.cli.0.id())];
        processes.into_iter().find(|pid| {
            let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
            wanted.iter().all(|line| status.contains(line))
        })
    }

    /// The exit code and standard error.
    fn finish(mut self) -> (i32, String) {
        eventually("the CLI exits", || self.cli.0.try_wait().unwrap().is_some());
        assert!(!is_alive(self.job), "the job has outlived the CLI");
        let errors = io::read_to_string(self.cli.0.stderr.take().unwrap()).unwrap();
        (self.cli.0.wait().unwrap().code().unwrap(), errors)
    }
}

#[test]
fn the_exit_code_is_that_of_the_command_and_the_lock_is_released() {
    for (script, code) in [("exit 0", 0), ("exit 7", 7), ("kill -9 $$", 137)] {
        assert_eq!(Holder::start("codes", &format!("echo $$; {script}")).finish(), (code, String::new()));
        assert_eq!(cluster().fails("leader codes").0, 1);
    }
    assert_eq!(cluster().fails("lock codes -- /no/such/program").0, 127);
    assert_eq!(cluster().fails("leader codes").0, 1);
}

#[test]
fn signals_reach_the_whole_group_and_the_lock_is_held_until_it_is_empty() {
    let job = "trap 'echo hup' HUP; trap 'echo term' TERM; echo $$; while ! read line; do :; done";
    let script = format!("trap : HUP; sh -c \"{}\"; echo unreachable", job.replace('$', "\\$"));
    let mut holder = Holder::start("group --grace 1m", &script);
    for (signal, report) in [(SIGHUP, "hup"), (SIGTERM, "term")] {
        holder.cli.signal(signal);
        assert_eq!(holder.line(), report);
    }
    assert!(is_held("group"));
    writeln!(holder.cli.0.stdin.as_ref().unwrap()).unwrap();
    assert_eq!(holder.finish().0, 128 + SIGTERM);
}

#[test]
fn a_background_job_keeps_the_lock_after_the_command_has_exited() {
    let mut holder = Holder::start("background", "sleep 100 & echo $!; exit 7");
    let mut note = String::new();
    BufReader::new(holder.cli.0.stderr.as_mut().unwrap()).read_line(&mut note).unwrap();
    assert!(note.contains("waiting for the rest of its process group"), "{note}");
    assert!(is_held("background") && is_alive(holder.job));
    signal(holder.job, SIGTERM);
    assert_eq!(holder.finish().0, 7);
}

#[test]
fn a_zombie_that_nobody_reaps_does_not_keep_the_lock() {
    // The zombie's parent leaves the group, and never waits.
    let script = "sh -c 'sleep 100 & echo $!; exec setsid sh -c \"echo \\$\\$; exec sleep 100\" 2>&-' &";
    let mut holder = Holder::start("zombie", script);
    let (zombie, parent) = (holder.job, holder.line().parse().unwrap());
    eventually("the parent sleeps", || fs::read(format!("/proc/{parent}/comm")).unwrap() == b"sleep\n");
    signal(zombie, SIGKILL);
    assert_eq!((holder.finish().0, state(zombie)), (0, Some('Z')));
    signal(parent, SIGKILL);
}

#[test]
fn a_command_that_ignores_sigterm_is_killed_after_the_grace_period() {
    let holder = Holder::start("grace --grace 200ms", STUBBORN);
    holder.cli.signal(SIGTERM);
    assert_gone_before_the_next_holder("grace", holder.job);
    let (code, errors) = holder.finish();
    assert!(code == 128 + SIGKILL && errors.contains("sent SIGKILL"), "{code}: {errors}");
}

#[test]
fn the_group_ends_when_the_cli_is_killed() {
    let mut holder = Holder::start("killed --grace 1m", "trap 'echo term' TERM; echo $$; while :; do sleep 1; done");
    signal(-(holder.cli.0.id() as pid_t), SIGKILL);
    assert_eq!(holder.line(), "term");
    assert_gone_before_the_next_holder("killed", holder.job);
    assert_eq!(holder.line(), "", "there is one SIGTERM");
}

#[test]
fn the_group_ends_when_the_cli_is_stopped_even_if_its_watchdog_was_killed_before() {
    let holder = Holder::start("stopped --grace 1m", STUBBORN);
    eventually("the watchdog runs", || holder.watchdog().is_some());
    let first = holder.watchdog().unwrap();
    signal(first, SIGKILL);
    eventually("there is a new watchdog", || holder.watchdog().is_some_and(|watchdog| watchdog != first));
    holder.cli.signal(SIGSTOP);
    eventually("the job is killed", || !is_alive(holder.job));
    assert!(is_held("stopped"));
    holder.cli.signal(SIGCONT);
    let (code, errors) = holder.finish();
    assert!(code == 3 && errors.contains("not renewed in time"), "{code}: {errors}");
}

#[test]
fn the_group_ends_when_the_cli_and_its_watchdog_are_killed_together() {
    let holder = Holder::start("both", STUBBORN);
    eventually("the watchdog runs", || holder.watchdog().is_some());
    holder.cli.signal(SIGSTOP);
    signal(holder.watchdog().unwrap(), SIGKILL);
    holder.cli.signal(SIGKILL);
    assert_gone_before_the_next_holder("both", holder.job);
}

#[test]
fn the_group_ends_before_the_lock_of_a_stalled_node_passes_on() {
    harm_the_node_of_a_holder("stalled", SIGSTOP);
}

#[test]
fn the_group_ends_before_the_lock_of_a_dead_node_passes_on() {
    harm_the_node_of_a_holder("dead", SIGKILL);
}

fn harm_the_node_of_a_holder(name: &str, fault: c_int) {
    let seed = cluster().nodes[0].address().unwrap();
    let words = format!("agent --node {name} --join {seed} --bind 127.0.0.1:0 --set quorum=a --set quorum_lease=4s");
    let mut agent = Running(cluster().command(&words).spawn().unwrap());
    let mut log = BufReader::new(agent.0.stderr.take().unwrap()).lines().map(Result::unwrap);
    let started = log.find(|line| line.contains(" started at ")).unwrap();
    let address = started.rsplit(' ').next().unwrap();
    let holder = Holder::start(&format!("{name} --grace 1m --address {address}"), STUBBORN);
    agent.signal(fault);
    assert_gone_before_the_next_holder(name, holder.job);
    let (code, errors) = holder.finish();
    assert!(code == 3 && errors.contains("sent SIGKILL"), "{code}: {errors}");
}

/// Forwards one connection. Once `slow_since` is set, the node's bytes pass at half speed, and so grow ever older.
fn slow_proxy(node: SocketAddr, slow_since: Arc<OnceLock<Instant>>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        let (mut cli, mut node) = (listener.accept().unwrap().0, TcpStream::connect(node).unwrap());
        let (mut from_cli, mut to_node) = (cli.try_clone().unwrap(), node.try_clone().unwrap());
        thread::spawn(move || io::copy(&mut from_cli, &mut to_node));
        let (queue, queued) = mpsc::channel();
        thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(n @ 1..) = node.read(&mut bytes) {
                let due = Instant::now() + slow_since.get().map(Instant::elapsed).unwrap_or_default();
                let _ = queue.send((due, bytes[..n].to_vec()));
            }
        });
        queued.into_iter().try_for_each(|(due, bytes)| {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            cli.write_all(&bytes)
        })
    });
    address
}

#[test]
fn renewals_that_were_delayed_on_their_way_do_not_extend_the_lease() {
    let slow_since = Arc::new(OnceLock::new());
    let proxy = slow_proxy(cluster().nodes[0].address().unwrap(), slow_since.clone());
    let holder = Holder::start(&format!("delayed --address {proxy}"), STUBBORN);
    slow_since.set(Instant::now()).unwrap();
    let (code, errors) = holder.finish();
    assert!(code == 3 && errors.contains("not renewed in time"), "{code}: {errors}");
}

#[test]
fn a_command_runs_undisturbed_for_longer_than_a_lease() {
    assert_eq!(Holder::start("healthy", "echo $$; sleep 6").finish(), (0, String::new()));
}

/// An interactive shell on a pseudo-terminal, in which `$lock` stands for `bruit lock NAME --`.
struct Terminal {
    keyboard: File,
    screen: Arc<Mutex<String>>,
    read: usize,
    _shell: Running,
}

impl Terminal {
    fn open(lock: &str) -> Terminal {
        let (mut master, mut slave) = (0, 0);
        // SAFETY: the call writes two new descriptors, which nothing else owns.
        let (keyboard, slave) = unsafe {
            assert_eq!(libc::openpty(&mut master, &mut slave, ptr::null_mut(), ptr::null(), ptr::null()), 0);
            // The copies are closed on exec.
            (File::from_raw_fd(master).try_clone().unwrap(), OwnedFd::from_raw_fd(slave).try_clone().unwrap())
        };
        let mut shell = Command::new("sh");
        shell.arg("-i").env_remove("ENV").env("PS1", "prompt> ");
        shell.env("lock", format!("{} lock {lock} --", bruit("").get_program().display()));
        shell.envs(cluster().command("").get_envs().filter_map(|(name, value)| Some((name, value?))));
        shell.stdin(slave.try_clone().unwrap()).stdout(slave.try_clone().unwrap()).stderr(slave);
        // SAFETY: the call is allowed between fork and exec.
        unsafe {
            in_new_session(&mut shell).pre_exec(|| {
                libc::ioctl(0, libc::TIOCSCTTY, 0);
                Ok(())
            })
        };
        let screen = Arc::new(Mutex::new(String::new()));
        let (mut from, to) = (keyboard.try_clone().unwrap(), screen.clone());
        thread::spawn(move || {
            let mut bytes = [0; 1024];
            while let Ok(n @ 1..) = from.read(&mut bytes) {
                to.lock().push_str(&String::from_utf8_lossy(&bytes[..n]));
            }
        });
        let mut terminal = Terminal { keyboard, screen, read: 0, _shell: Running(shell.spawn().unwrap()) };
        terminal.expect("prompt> ");
        terminal.enter("stty -echo\n", "prompt> ");
        terminal
    }

    /// Types the keys, and returns what is shown before `text`.
    #[track_caller]
    fn enter(&mut self, keys: &str, text: &str) -> String {
        self.keyboard.write_all(keys.as_bytes()).unwrap();
        self.expect(text)
    }

    #[track_caller]
    fn expect(&mut self, text: &str) -> String {
        let end = Instant::now() + LIMIT;
        loop {
            let screen = self.screen.lock().clone();
            if let Some((before, _)) = screen[self.read..].split_once(text) {
                self.read += before.len() + text.len();
                return before.into();
            }
            assert!(Instant::now() < end, "no {text:?} on the screen:\n{screen}");
            thread::sleep(LIMIT / 6000);
        }
    }
}

/// The CLI as a job by itself, in a pipeline, and in a script. `@` stands for it.
const JOBS: [&str; 3] = ["@", "@ | (trap '' INT QUIT; cat)", "(trap : INT QUIT; @; exit $?)"];

#[test]
fn one_ctrl_c_is_one_sigint() {
    let mut terminal = Terminal::open("interrupt");
    let script = "trap \"echo sigint\" INT; trap \"echo sigquit; exit\" QUIT; echo ready; while :; do sleep 0.01; done";
    for job in JOBS {
        terminal.enter(&job.replace('@', &format!("$lock sh -c 'ulimit -c 0; {script}'")), "");
        terminal.enter("\n", "ready");
        terminal.enter("\x03", "sigint");
        // A second SIGINT would arrive before this signal.
        assert!(!terminal.enter("\x1c", "sigquit").contains("sigint"), "{job}");
        terminal.expect("prompt> ");
    }
}

#[test]
fn the_command_reads_the_terminal_before_and_after_ctrl_z() {
    let mut terminal = Terminal::open("suspend");
    let command = "$lock sh -c 'echo ready; read a; echo first=$a; read b; echo second=$b'";
    for job in JOBS {
        terminal.enter(&(job.replace('@', command) + "\n"), "ready");
        terminal.enter("1\n", "first=1");
        terminal.enter("\x1a", "prompt> ");
        assert!(is_held("suspend"));
        terminal.enter("fg\n2\n", "second=2");
        terminal.expect("prompt> ");
        terminal.enter("echo status=$?\n", "status=0");
        terminal.expect("prompt> ");
    }
}

#[test]
fn a_suspended_job_is_frozen_when_its_lease_ends_and_continues_if_the_lock_is_still_held() {
    let mut terminal = Terminal::open("frozen");
    let command = "$lock sh -c '(trap \"\" TSTP; exec sh -c \"echo job=\\$\\$.; exec sleep 100\") & read a; kill $!; echo got=$a'\n";
    terminal.enter(command, "job=");
    let job = terminal.expect(".").parse().unwrap();
    terminal.enter("\x1a", "prompt> ");
    eventually("the process that ignores SIGTSTP is frozen", || state(job) == Some('T'));
    terminal.enter("fg\n1\n", "got=1");
    terminal.enter("echo status=$?\n", "status=0");
}

#[test]
fn a_frozen_group_does_not_run_again_when_its_cli_is_killed() {
    let (mut terminal, folder) = (Terminal::open("orphaned"), Folder::new());
    let trace = folder.file("trace", "");
    let script = format!("trap \"\" HUP TERM; echo ids=$$,$PPID.; while :; do echo >>{trace}; done");
    terminal.enter(&format!("$lock sh -c '{script}'\n"), "ids=");
    let [job, cli] = [",", "."].map(|end| terminal.expect(end).parse().unwrap());
    terminal.enter("\x1a", "prompt> ");
    let written = fs::read(&trace).unwrap().len();
    signal(cli, SIGKILL);
    eventually("the job is killed", || !is_alive(job));
    assert_eq!(fs::read(&trace).unwrap().len(), written);
}

#[test]
fn sigterm_ends_a_suspended_command_that_reads_the_terminal() {
    let mut terminal = Terminal::open("killed-reader");
    terminal.enter("$lock sh -c 'echo ids=$$,$PPID.; exec cat'\n", "ids=");
    let [job, cli] = [",", "."].map(|end| terminal.expect(end).parse().unwrap());
    terminal.enter("\x1a", "prompt> ");
    // As `kill %1` does in bash.
    [SIGTERM, SIGCONT].into_iter().for_each(|one| signal(cli, one));
    eventually("both have ended", || !is_alive(job) && !is_alive(cli));
    assert!(!is_held("killed-reader"));
}

#[test]
fn ctrl_c_ends_a_bash_script() {
    let mut terminal = Terminal::open("bash");
    terminal.enter("bash -c \"$lock sh -c 'echo ready; exec sleep 100'; echo next\"\n", "ready");
    assert!(!terminal.enter("\x03", "prompt> ").contains("next"));
    assert!(!is_held("bash"));
}

#[test]
fn a_script_gets_the_terminal_back_and_ends_on_ctrl_c() {
    let mut terminal = Terminal::open("script");
    terminal.enter("($lock sh -c 'read a; echo command=$a'; read b; echo script=$b)\n1\n", "command=1");
    terminal.enter("2\n", "script=2");
    terminal.expect("prompt> ");
    terminal.enter("($lock sh -c 'read a; echo command=$a; exec sleep 100'; echo continued)\n3\n", "command=3");
    assert!(!terminal.enter("\x03", "prompt> ").contains("continued"));
}

#[test]
fn a_later_stage_of_a_pipeline_can_read_the_terminal() {
    let mut terminal = Terminal::open("pager");
    let pager = "(read first; echo ready; read key </dev/tty; echo key=$key)";
    terminal.enter(&format!("$lock yes | {pager}\n"), "ready");
    terminal.enter("q\n", "key=q");
    terminal.expect("prompt> ");
}
