//! `bruit lock` and `bruit agent` with job objects, console events and cmd.exe.

#![cfg(windows)]

use std::io::{self, Read};
use std::net::{TcpListener, TcpStream};
use std::os::windows::process::CommandExt;
use std::process::Command;
use std::sync::OnceLock;
use std::{env, fs};

use crate::support::system::set_frozen;
use crate::support::{CALM, Cluster, LIMIT, PATIENCE, Running, VOTER, eventually};
use bruit_core::runtime::Wait;
use bruit_core::{MemberState, View};

const CTRL_C_EVENT: u32 = 0;
/// Gives a process a hidden console of its own.
const CREATE_NO_WINDOW: u32 = 0x0800_0000;

#[link(name = "kernel32")]
unsafe extern "system" {
    safe fn GenerateConsoleCtrlEvent(event: u32, group: u32) -> i32;
}

fn cluster() -> &'static Cluster {
    static CLUSTER: OnceLock<Cluster> = OnceLock::new();
    CLUSTER.get_or_init(|| Cluster::new(1, &VOTER))
}

fn helper(name: &str) -> Command {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--exact", &format!("windows::{name}"), "--ignored", "--nocapture"]);
    command
}

#[test]
#[ignore = "the command of the other tests"]
#[allow(clippy::zombie_processes, reason = "it leaves a background job behind")]
fn launcher() {
    helper("background_job").spawn().unwrap();
}

/// Ignores Ctrl-Break, and lives as long as its connection to the test.
#[test]
#[ignore = "started by the launcher"]
fn background_job() {
    bruit_os::terminal::take_end_signals();
    let _ = TcpStream::connect(env::var("BRUIT_TEST_ADDRESS").unwrap()).unwrap().read(&mut [0]);
}

/// The CLI, and the connection of its command's background job.
fn hold(mut lock: Command) -> (Running, TcpStream) {
    let (listener, launcher) = (TcpListener::bind("127.0.0.1:0").unwrap(), helper("launcher"));
    lock.env("BRUIT_TEST_ADDRESS", listener.local_addr().unwrap().to_string());
    let cli = Running(lock.arg("--").arg(launcher.get_program()).args(launcher.get_args()).spawn().unwrap());
    assert!(bruit_os::descriptors::wait_readable(&listener, LIMIT).unwrap(), "the job starts");
    (cli, listener.accept().unwrap().0)
}

fn finish(mut cli: Running) -> (i32, String) {
    eventually("the CLI exits", || cli.0.try_wait().unwrap().is_some());
    (cli.0.wait().unwrap().code().unwrap(), io::read_to_string(cli.0.stderr.take().unwrap()).unwrap())
}

#[track_caller]
fn assert_gone_before_the_next_holder(lock: &str, job: &TcpStream) {
    let _held = cluster().nodes[0].agreed(lock).unwrap().lock(b"", PATIENCE).unwrap();
    assert!(
        bruit_os::descriptors::wait_readable(job, Default::default()).unwrap(),
        "the job runs beside the next holder"
    );
}

/// An agent called `name`, and its address.
fn agent(cluster: &Cluster, name: &str, words: &[&str]) -> (Running, String) {
    let seed = cluster.nodes[0].address().unwrap();
    let mut agent = cluster
        .command(&format!("agent --node {name} --bind 127.0.0.1:0 --profile local --join {seed} --log-level err"));
    agent.args(CALM.map(|(option, value)| format!("--set={option}={value}"))).args(words);
    let agent = Running(agent.spawn().unwrap());
    let view = cluster.nodes[0].wait_for(PATIENCE, |view| view.find(name).is_some()).unwrap();
    (agent, view.find(name).unwrap().address.to_string())
}

#[test]
fn the_exit_code_is_that_of_the_command_and_the_lock_is_released() {
    assert_eq!(cluster().run("lock codes -- cmd /c echo %BRUIT_LOCK%").trim(), "codes");
    for (command, code) in [("cmd /c exit 7", 7), ("cmd /c exit 256", 1), ("no-such-program", 127)] {
        assert_eq!(cluster().fails(&format!("lock codes -- {command}")).0, code);
        assert_eq!(cluster().fails("leader codes").0, 1);
    }
}

#[test]
fn the_lock_is_held_until_the_last_background_job_ends() {
    let (cli, job) = hold(cluster().command("lock background"));
    assert!(cluster().nodes[0].agreed("background").unwrap().lock(b"", Wait::For(LIMIT / 60)).is_err());
    drop(job);
    assert_eq!(finish(cli).0, 0);
    assert_eq!(cluster().fails("leader background").0, 1);
}

#[test]
fn a_killed_cli_takes_the_job_with_it() {
    let (cli, job) = hold(cluster().command("lock killed"));
    drop(cli);
    assert_gone_before_the_next_holder("killed", &job);
}

#[test]
fn a_stalled_node_ends_the_job_before_the_lease() {
    let (node, address) = agent(cluster(), "stalled", &["--set=quorum=a", "--set=quorum_lease=4s"]);
    let (cli, job) = hold(cluster().command(&format!("lock stalled --address {address}")));
    set_frozen(&node.0, true);
    assert_gone_before_the_next_holder("stalled", &job);
    let (code, text) = finish(cli);
    assert!(code == 3 && text.contains("lost lock"), "{text}");
}

#[test]
fn an_agent_runs_its_handlers_in_cmd() {
    let cluster = Cluster::new(1, &[]);
    let events = cluster.folder.0.join("all events");
    let user = format!("user:deploy=echo %SERF_USER_EVENT%>\"{}\"", events.display());
    let _agent = agent(
        &cluster,
        "web",
        &["--event-handler", "query:uptime=echo up %BRUIT_SELF_NAME%", "--event-handler", &user],
    );
    assert_eq!(cluster.json("query -timeout=1m -node web uptime")["Responses"]["web"], "up web\r\n");
    cluster.run("event deploy v2");
    eventually("the handler has run", || fs::read_to_string(&events).is_ok_and(|text| text.trim() == "deploy"));
}

#[test]
fn a_console_event_makes_an_agent_leave_and_ends_a_job() {
    let run = helper("console_event").creation_flags(CREATE_NO_WINDOW).output().unwrap();
    assert!(run.status.success() && String::from_utf8_lossy(&run.stdout).contains("1 passed"), "{run:?}");
}

#[test]
#[ignore = "run with a console of its own"]
fn console_event() {
    let cluster = Cluster::new(1, &VOTER);
    let lock = cluster.command("lock interrupted --grace 100ms");
    let ((agent, _), (cli, _job)) = (agent(&cluster, "web", &[]), hold(lock));
    // Ctrl-C reaches this process too.
    bruit_os::terminal::take_end_signals();
    assert_ne!(GenerateConsoleCtrlEvent(CTRL_C_EVENT, 0), 0);
    assert_eq!(finish(agent).0, 0);
    let has_left = |view: &View| view.find("web").is_some_and(|web| web.state == MemberState::Left);
    cluster.nodes[0].wait_for(PATIENCE, has_left).unwrap();
    assert!(finish(cli).1.contains("did not exit in time"));
}
