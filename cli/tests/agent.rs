//! `bruit agent`, the standalone node.

#![cfg(unix)] // See windows.rs.

use std::io::{BufRead, BufReader};
use std::os::unix::net::UnixDatagram;

use crate::support::{CALM, Cluster, LIMIT, PATIENCE, Running, bruit, ended, eventually};
use bruit_core::MemberState;

#[test]
fn an_agent_joins_runs_commands_and_leaves() {
    let cluster = Cluster::new(1, &[]);
    let seed = cluster.nodes[0].address().unwrap();
    let manager = UnixDatagram::bind(cluster.folder.0.join("notify")).unwrap();
    manager.set_read_timeout(Some(LIMIT)).unwrap();
    let output = cluster.folder.0.join("events");
    let line = format!(
        "agent --node web --bind 127.0.0.1:0 --profile local --join {seed} --tag role=web --map prices --log-level warn"
    );
    let mut agent = cluster.command(&line);
    agent.args(CALM.map(|(option, value)| format!("--set={option}={value}")));
    let script =
        format!("user:deploy=echo \"$SERF_EVENT $SERF_USER_EVENT $SERF_SELF_ROLE $(cat)\" >>{}", output.display());
    agent.arg("--event-handler").arg(script);
    agent.arg("--event-handler").arg("query:uptime=echo up $BRUIT_SELF_NAME");
    agent.arg("--event-handler").arg("query:blocked=exec grep SigBlk /proc/self/status");
    let joins = cluster.folder.0.join("joins");
    agent.arg("--event-handler").arg(format!("member-join=cat >>{}", joins.display()));
    agent.env("NOTIFY_SOCKET", cluster.folder.0.join("notify"));
    let mut agent = Running(agent.spawn().unwrap());

    let mut said = [0; 256];
    let len = manager.recv(&mut said).unwrap();
    assert!(String::from_utf8_lossy(&said[..len]).starts_with("READY=1\nSTATUS=web at 127.0.0.1:"));
    let is_there = |view: &bruit_core::View| view.find("web").is_some_and(|web| web.has("role=web"));
    cluster.nodes[0].wait_for(PATIENCE, is_there).unwrap();

    assert_eq!(cluster.json("query -timeout=1m -node web uptime")["Responses"]["web"], "up web\n");
    if cfg!(target_os = "linux") {
        let blocked = cluster.json("query -timeout=1m -node web blocked");
        assert_eq!(blocked["Responses"]["web"], "SigBlk:\t0000000000000000\n");
    }
    cluster.run("event deploy v2");
    eventually("a knows where the map is open", || cluster.fails("kv put prices apple 3").0 == 0);
    assert_eq!(cluster.run("kv get prices apple"), "3");
    // The command has run when its output is there.
    let events = || std::fs::read_to_string(&output).unwrap_or_default();
    eventually("the command has run", || events().ends_with('\n'));
    assert_eq!(events(), "user deploy web v2\n");
    // Commands run in the order of their events.
    assert_eq!(std::fs::read_to_string(joins).unwrap(), "web\t127.0.0.1\tweb\trole=web\na\t127.0.0.1\t\t\n");

    agent.signal(libc::SIGTERM);
    assert!(agent.0.wait().unwrap().success());
    let has_left = |view: &bruit_core::View| view.find("web").is_some_and(|web| web.state == MemberState::Left);
    cluster.nodes[0].wait_for(PATIENCE, has_left).unwrap();
}

#[test]
fn sighup_reloads_the_configuration() {
    let folder = crate::support::Folder::new();
    let config = folder.file("agent.conf", "bind = 127.0.0.1:0\nname = web\nmeta.version = 1\n");
    let mut agent = Running(bruit(&format!("agent --config {config}")).env("BRUIT_CLUSTER", "shop").spawn().unwrap());
    let mut lines = BufReader::new(agent.0.stderr.take().unwrap()).lines().map(Result::unwrap);
    let started = lines.find(|line| line.contains("web started at ")).unwrap();
    let address = started.rsplit(' ').next().unwrap();
    let tags = || {
        String::from_utf8(bruit(&format!("members --cluster shop --address {address}")).output().unwrap().stdout)
            .unwrap()
    };
    assert!(tags().ends_with("version=1\n"), "{}", tags());
    folder.file("agent.conf", "bind = 127.0.0.1:0\nname = web\nmeta.version = 2\n");
    agent.signal(libc::SIGHUP);
    assert!(lines.any(|line| line.contains("configuration reloaded")));
    assert!(tags().ends_with("version=2\n"), "{}", tags());
}

#[test]
fn usage_errors_start_no_agent() {
    for (line, expected) in [
        ("agent --event-handler member-dance=x", "member-dance"),
        ("agent --bind 127.0.0.1:0 --tag role", "expected key=value"),
        ("agent --set probe_interval=soon", "probe_interval"),
        ("agent --bind 127.0.0.1:0 --address 127.0.0.1:1", "--bind"),
    ] {
        let (code, text) = ended(&bruit(line).output().unwrap());
        assert!(code == 2 && text.contains(expected), "{line}: {text}");
    }
}
