//! docs/reference/cli.md lists every command, and its examples work.

use std::process::Command;

use crate::support::{Cluster, PATIENCE, VOTER, bruit};
use bruit_core::MemberState;
use bruit_core::runtime::{CollectionKind, Message};

const PAGE: &str = include_str!("../../docs/reference/cli.md");

/// The commands of the page, with their examples.
fn rows() -> Vec<(&'static str, &'static str)> {
    let table = PAGE.split("| command | purpose | example |").nth(1).expect("the table of commands");
    let rows = table.lines().skip(2).take_while(|line| line.starts_with('|'));
    let row = |line: &'static str| {
        let example = line.split('`').nth(1).expect("an example");
        (line.split('|').nth(1).expect("a name").trim(), example)
    };
    rows.map(row).collect()
}

#[test]
fn the_page_lists_the_commands_of_the_tool() {
    let help = String::from_utf8(bruit("help").output().unwrap().stdout).unwrap();
    let commands = help.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|line| !line.is_empty());
    let commands: Vec<&str> = commands.map(|line| line.split_whitespace().next().unwrap()).collect();
    assert_eq!(rows().iter().map(|(name, _)| *name).collect::<Vec<_>>(), commands);
}

#[test]
#[cfg_attr(windows, ignore = "the examples are written for sh")]
fn the_examples_work() {
    let cluster = Cluster::new(3, &VOTER);
    for node in &cluster.nodes {
        node.on_message("chat", Box::new(|_| {})).unwrap();
        node.on_message("load", Box::new(|question: &Message| question.reply(b"0.1").unwrap())).unwrap();
    }
    let _prices = cluster.nodes[0].collection(CollectionKind::Map, "prices").unwrap();
    let _orders = cluster.nodes[0].log("orders").unwrap();
    let _scheduler = cluster.nodes[1].agreed("scheduler").unwrap().lock(b"", PATIENCE).unwrap();
    let folder = std::path::Path::new(env!("CARGO_BIN_EXE_bruit")).parent().unwrap();
    let path = format!("{}:{}", folder.display(), std::env::var("PATH").unwrap());
    let mut rows = rows();
    // The other examples need c, and a.
    rows.sort_by_key(|(name, _)| (*name == "leave", *name == "forget"));
    for (name, example) in rows {
        match name {
            // These run until stopped, and have their own tests.
            "monitor" | "agent" => continue,
            // It needs a cluster with stores, which python/tests/test_stores.py has.
            "stores" => continue,
            "config" => drop(cluster.folder.file("agent.conf", "map = prices\n")),
            "store" => {
                let data_dir = cluster.folder.0.join("data");
                crate::support::start("d", &[], &[("data_dir", data_dir.to_str().unwrap())]).stop(PATIENCE).unwrap();
            }
            "forget" => {
                cluster.nodes[2].leave(PATIENCE).unwrap();
                let has_left = |view: &bruit_core::View| view.find("c").is_some_and(|c| c.state == MemberState::Left);
                cluster.nodes[0].wait_for(PATIENCE, has_left).unwrap();
            }
            _ => {}
        }
        let example = &example.replace("127.0.0.2", &cluster.nodes[1].address().unwrap().to_string());
        let mut shell = Command::new("sh");
        shell.current_dir(&cluster.folder.0);
        let variables =
            cluster.command("").get_envs().filter_map(|(k, v)| Some((k.to_owned(), v?.to_owned()))).collect::<Vec<_>>();
        let output = shell.arg("-c").arg(example).envs(variables).env("PATH", &path).output().unwrap();
        // `doctor` exits with 1 if it finds a problem.
        let is_expected = output.status.success() || name == "doctor" && output.status.code() == Some(1);
        assert!(is_expected, "{example}: {output:?}");
    }
}
