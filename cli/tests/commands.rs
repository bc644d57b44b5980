//! The CLI against running nodes.

use std::ffi::OsString;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use crate::support::{Cluster, KEY, LIMIT, PATIENCE, QUICK, Running, VOTER, bruit, ended, eventually, start};
use bruit_core::Config;
use bruit_core::runtime::{CollectionKind, Node, testing};
use serde_json::{Value, json};

#[test]
fn members_are_listed_in_the_format_of_serf() {
    let cluster = Cluster::new(3, &[]);
    cluster.nodes[1].set_meta(&[("role", Some(b"db"))]).unwrap();
    let has_role = |view: &bruit_core::View| view.find("b").is_some_and(|b| b.has("role=db"));
    cluster.nodes[0].wait_for(PATIENCE, has_role).unwrap();
    let address = cluster.nodes[1].address().unwrap();

    assert_eq!(cluster.run("members -tag role=db"), format!("b  {address}  alive  role=db\n"));
    let all = cluster.json("members");
    let member = &all["members"][1];
    assert_eq!(
        (&member["name"], &member["status"], &member["tags"]),
        (&json!("b"), &json!("alive"), &json!({ "role": "db" }))
    );
    assert_eq!((&member["addr"], &member["port"]), (&json!(address.to_string()), &json!(address.port())));

    assert_eq!(cluster.run("members --expect-alive 3 --wait 5s").lines().count(), 3);
    assert_eq!(cluster.fails("members --expect-alive 4").0, 1);
    let mut of_serf = cluster.command("members");
    of_serf.env_remove("BRUIT_ADDRESS").env("SERF_RPC_ADDR", address.to_string());
    assert_eq!(ended(&of_serf.output().unwrap()).0, 0);
    // The CLI did not join the cluster.
    assert_eq!(cluster.nodes[0].members().unwrap().iter().count(), 3);
}

#[test]
fn a_minimal_member_is_listed_but_refuses_requests() {
    let cluster = Cluster::new(1, &[]);
    let mut config = Config::new();
    [("name", "small"), ("bind", "127.0.0.1:0")].iter().for_each(|(key, value)| config.set(key, value).unwrap());
    config.add_key_text(KEY).unwrap();
    let small = Node::minimal(&config, None).unwrap();
    small.start().unwrap();
    small.join(&[&cluster.nodes[0].address().unwrap().to_string()], PATIENCE).unwrap();
    assert!(cluster.run("members --expect-alive 2 --wait 20s").contains("small"));
    assert_eq!(cluster.json("members")["members"][1]["minimal"], true);
    assert!(cluster.run("doctor").contains("note: small: minimal members have no health checks"));

    let direct = cluster.command("members").env("BRUIT_ADDRESS", small.address().unwrap().to_string()).output();
    for (status, error) in [ended(&direct.unwrap()), cluster.fails("info small")] {
        assert!(status != 0 && error.contains("small is a minimal member"), "{error}");
    }
}

#[test]
fn a_program_says_who_it_is_and_asks_others_for_the_tool() {
    let cluster = Cluster::new(2, &[("cluster", "orders")]);
    let run = |line: &str| cluster.command(line).env("BRUIT_CLUSTER", "orders").output().unwrap();
    let info = |line: &str| serde_json::from_slice::<Value>(&run(line).stdout).unwrap();
    assert_eq!(info("info --format json")["name"], "a");
    assert_eq!(info("info a --format json")["name"], "a");
    let other = info("info b --format json");
    assert_eq!((&other["name"], &other["members"]["alive"], &other["sealed"]), (&json!("b"), &json!(2), &json!(true)));
    assert!(info("info --stats --format json")["tools_answered"].as_u64().unwrap() > 0);
    for line in ["rtt b --timeout 1m", "rtt b a --timeout 1m", "rtt a b --timeout 1m"] {
        assert!(String::from_utf8(run(line).stdout).unwrap().contains("<->"), "{line}");
    }
    assert_eq!(ended(&run("info nobody")).0, 1);
}

#[test]
fn without_the_key_there_is_no_answer() {
    let cluster = Cluster::new(1, &[]);
    let other_key = cluster.folder.file("other", &KEY.replace("AAEC", "BBEC"));
    let both = cluster.folder.file("both", &format!("# two keys\n{}\nkey = {KEY}\n", KEY.replace("AAEC", "BBEC")));
    assert_eq!(cluster.run(&format!("members --key-file {both}")).lines().count(), 1, "the second key is known");
    let (code, text) = cluster.fails(&format!("members --key-file {other_key}"));
    assert_eq!(code, 3);
    assert!(text.contains("does not answer with this key"), "{text}");
    let (code, text) = ended(&bruit("members --address 127.0.0.1:1").output().unwrap());
    assert_eq!((code, text.contains("no program listens there")), (3, true), "{text}");
}

#[test]
fn a_program_decides_what_tools_may_do() {
    let cluster = Cluster::new(1, &[("tools", "read")]);
    assert_eq!(cluster.run("members").lines().count(), 1);
    let (code, text) = cluster.fails("broadcast news x");
    assert_eq!((code, text.contains("tools = read")), (1, true), "{text}");
    cluster.nodes[0].set("tools", "none").unwrap();
    assert!(cluster.fails("members").1.contains("tools = none"));
    cluster.nodes[0].set("tools", "all").unwrap();
    cluster.run("broadcast news x");
}

#[test]
fn a_configuration_of_the_program_says_everything() {
    let node = |bind: &str| {
        let mut config = Config::new();
        [("name", "a"), ("bind", bind), ("cluster", "x")]
            .iter()
            .for_each(|(key, value)| config.set(key, value).unwrap());
        config.add_key_text(KEY).unwrap();
        let node = Node::new(&config, None).unwrap();
        node.start().unwrap();
        node
    };
    let (node, folder) = (node("127.0.0.1:0"), crate::support::Folder::new());
    let text = format!("bind = {}\ncluster = x\nkey = {KEY}\n", node.address().unwrap());
    let config = folder.file("bruit.conf", &text);
    let output = bruit(&format!("members --config {config}")).output().unwrap();
    assert!(output.status.success() && output.stdout.starts_with(b"a  127.0.0.1:"), "{output:?}");
}

#[test]
fn messages_go_to_one_member_or_to_all() {
    let cluster = Cluster::new(3, &[]);
    let (told, heard) = std::sync::mpsc::channel();
    for node in &cluster.nodes {
        let (name, told) = (node.name(), told.clone());
        let heard = move |m: &bruit_core::runtime::Message| {
            told.send(format!("{name} {}", String::from_utf8_lossy(m.data()))).unwrap()
        };
        node.on_message("chat", Box::new(heard)).unwrap();
        let name = node.name();
        let answer = move |m: &bruit_core::runtime::Message| m.reply(format!("load of {name}").as_bytes()).unwrap();
        node.on_message("load", Box::new(answer)).unwrap();
    }
    let next = || heard.recv_timeout(LIMIT).unwrap();

    cluster.run("send b chat hello --timeout 1m");
    assert_eq!(next(), "b hello");
    assert!(cluster.fails("send nobody chat hello").1.contains("E_NOT_FOUND"));
    assert_eq!(cluster.run("request b load --timeout 1m"), "load of b");

    assert_eq!(cluster.run("event chat v1"), "Event 'chat' dispatched! Coalescing enabled: true\n");
    let mut all = [next(), next(), next()];
    all.sort();
    assert_eq!(all, ["a v1", "b v1", "c v1"]);

    let answers = cluster.json("query -timeout=1m load");
    assert_eq!(answers["Responses"], json!({ "a": "load of a", "b": "load of b", "c": "load of c" }));
    assert_eq!(answers["Acks"].as_array().unwrap().len(), 3);
    let text = cluster.run("query -timeout=1m -no-ack -node b load");
    assert_eq!(text, "Query 'load' dispatched\nResponse from 'b': load of b\nTotal Responses: 1\n");

    assert!(cluster.run("query -timeout=1m unknown").ends_with("Total Responses: 0\n"));

    assert_eq!(cluster.run("tags -set role=web -set zone=eu"), "Successfully updated agent tags\n");
    cluster.run("tags -delete zone");
    assert!(cluster.nodes[0].members().unwrap().local().has("role=web"));
    assert_eq!(cluster.json("query -timeout=1m -tag role=w.*|db load")["Responses"], json!({ "a": "load of a" }));
    assert_eq!(cluster.json("query -tag role=db.* load")["Responses"], json!({}));
    assert_eq!(cluster.run("members -name a").trim_end().rsplit(' ').next(), Some("role=web"));
}

#[test]
fn events_are_shown_as_they_happen() {
    let cluster = Cluster::new(2, &[]);
    let mut monitor = Running(cluster.command("monitor --format json --event UPDATE --topic chat").spawn().unwrap());
    let lines = BufReader::new(monitor.0.stdout.take().unwrap()).lines();
    let (shown, events) = std::sync::mpsc::channel::<Value>();
    std::thread::spawn(move || {
        lines.map_while(Result::ok).try_for_each(|line| shown.send(serde_json::from_str(&line).unwrap()))
    });
    // There is no way to observe when the monitor has subscribed.
    let (mut seen, mut number) = (Vec::new(), 0);
    eventually("both kinds are shown", || {
        number += 1;
        cluster.nodes[1].set_meta(&[("n", Some(format!("{number}").as_bytes()))]).unwrap();
        cluster.nodes[1].broadcast("chat", b"hello", Default::default(), PATIENCE).unwrap();
        seen.extend(events.try_iter());
        ["UPDATE", "MESSAGE"].iter().all(|kind| seen.iter().any(|event| event["kind"] == *kind))
    });
    let first = |kind: &str| seen.iter().find(|event| event["kind"] == kind).unwrap();
    assert_eq!(first("UPDATE")["member"]["name"], "b");
    assert_eq!((&first("MESSAGE")["member"], &first("MESSAGE")["data"]), (&json!("b"), &json!("hello")));
}

#[test]
fn a_log_is_searched_described_and_purged() {
    let cluster = Cluster::new(1, &[]);
    let log = cluster.nodes[0].log("orders").unwrap();
    let _consumer = log.consume("billing", Default::default()).unwrap();
    let json = |line: &str| serde_json::from_str::<Value>(&cluster.run(&format!("log {line} --format json"))).unwrap();
    let appended = ["1", "2", "2"].map(|order| json(&format!("append orders {order} --idempotency-key {order}")));
    assert_eq!(appended.map(|one| one["duplicate"] == true), [false, false, true]);

    let last = json("list orders --last 1");
    assert_eq!(json(&format!("get orders {}", last["id"].as_str().unwrap()))["value"], "2");
    assert_eq!(json("list orders --member a --after 1 --since 1h --until 2999-01-01"), last);
    assert_eq!(cluster.run("log list orders --until 2001-01-01T12:00+02:00"), "");
    assert!(cluster.fails("log list orders --since 1700000000").1.contains("expected an age"));
    assert_eq!(cluster.run("log readers orders").lines().nth(1), Some("group  billing  2    0        1"));

    assert!(cluster.fails("log purge orders --topic paid").1.contains("does not apply"));
    assert_eq!(json("stats orders")["events"], 2);
    cluster.run("log purge orders");
    assert!(cluster.run("log stats orders").starts_with("events   0"));
}

#[test]
fn maps_and_logs_are_used_where_a_program_has_them_open() {
    let cluster = Cluster::new(2, &[]);
    // Only b has them open, and a is asked.
    let map = cluster.nodes[1].collection(CollectionKind::Map, "prices").unwrap();
    let log = cluster.nodes[1].log("orders").unwrap();
    map.put(b"pear", b"4", None).unwrap();
    eventually("a knows where they are open", || {
        ["kv list prices", "log list orders"].iter().all(|line| cluster.fails(line).0 == 0)
    });

    cluster.run("kv put prices apple 3");
    assert_eq!(map.get(b"apple").unwrap().unwrap().value.as_deref(), Some(&b"3"[..]));
    assert_eq!(cluster.run("kv get prices apple"), "3");
    assert_eq!(cluster.run("kv list prices"), "apple  3\npear   4\n");
    let changes = cluster.run("kv watch prices --count 2 --format json");
    assert_eq!(changes.lines().count(), 2);
    cluster.run("kv delete prices apple");
    assert_eq!(cluster.fails("kv get prices apple").0, 1);
    assert!(cluster.fails("kv get typos apple").1.contains("no program has a map \"typos\" open"));

    log.append("fruit", b"7 apples").unwrap();
    cluster.run("log append orders --topic fruit pears");
    let events = cluster.run("log list orders --topic fruit");
    assert!(events.lines().next().unwrap().ends_with("b  fruit  7 apples"), "{events}");
    assert_eq!(events.lines().count(), 2);
    let mut follow = Running(cluster.command("log follow orders --new --count 1 --format json").spawn().unwrap());
    eventually("a new event is shown", || {
        log.append("", b"late").unwrap();
        follow.0.try_wait().unwrap().is_some()
    });
    let mut line = String::new();
    BufReader::new(follow.0.stdout.take().unwrap()).read_line(&mut line).unwrap();
    assert_eq!(serde_json::from_str::<Value>(&line).unwrap()["value"], "late");
}

#[test]
#[cfg_attr(unix, ignore = "slow")]
fn a_reader_that_its_program_has_dropped_fails_instead_of_hanging() {
    let cluster = Cluster::new(1, &[]);
    let log = cluster.nodes[0].log("orders").unwrap();
    log.append("", b"first").unwrap();
    let mut follow = Running(cluster.command("log follow orders").spawn().unwrap());
    let mut output = BufReader::new(follow.0.stdout.take().unwrap());
    output.read_line(&mut String::new()).unwrap();
    crate::support::system::set_frozen(&follow.0, true);
    // The limit for a silent tool is fixed, and nothing shows that it has passed.
    std::thread::sleep(std::time::Duration::from_secs(31));
    crate::support::system::set_frozen(&follow.0, false);
    eventually("the tool exits", || follow.0.try_wait().unwrap().is_some());
    assert_eq!(follow.0.wait().unwrap().code(), Some(3));
}

#[test]
#[cfg_attr(windows, ignore = "it needs sh; see windows.rs")]
fn a_command_runs_while_no_other_member_has_the_lock() {
    let cluster = Cluster::new(2, &VOTER);
    let lock = cluster.run("lock nightly -- sh -c env");
    assert!(lock.contains("BRUIT_LOCK=nightly\n") && lock.contains("BRUIT_FENCE="), "{lock}");
    let fence = lock.lines().find_map(|line| line.strip_prefix("BRUIT_FENCE=")).unwrap();
    assert!(lock.contains(&format!("BRUIT_FENCE_TEXT={fence:0>20}\n")), "{lock}");
    assert_eq!(cluster.fails("lock nightly -- false").0, 1);
    assert_eq!(cluster.fails("leader nightly").0, 1, "it was given back");

    let held = cluster.nodes[1].agreed("nightly").unwrap().lock(b"", PATIENCE).unwrap();
    assert_eq!(cluster.run("leader nightly"), "b\n");
    assert_eq!(cluster.json("leader nightly")["fence_text"], format!("{:020}", held.check().unwrap()));
    let (code, text) = cluster.fails("lock nightly --timeout 300ms -- true");
    assert_eq!(code, 1, "{text}");
    held.release(PATIENCE).unwrap();

    // The command is ended when the lock is lost.
    let mut holder = cluster.command("lock nightly -- sh -c");
    let mut holder = Running(holder.arg("echo begun; exec sleep 60").spawn().unwrap());
    let mut line = String::new();
    BufReader::new(holder.0.stdout.take().unwrap()).read_line(&mut line).unwrap();
    assert_eq!((&*line, &*cluster.run("leader nightly")), ("begun\n", "a\n"));
    cluster.nodes[0].stop(PATIENCE).unwrap();
    assert_eq!(holder.0.wait().unwrap().code(), Some(3));
}

#[test]
fn keys_are_changed_for_all_members() {
    let cluster = Cluster::new(2, &[]);
    let keys = cluster.json("keys");
    assert_eq!((&keys["members"], &keys["keys"][0]["seal"]), (&json!(2), &json!(2)));
    let mut install = cluster.command("keys install -");
    let mut install = install.stdin(Stdio::piped()).spawn().unwrap();
    let new = KEY.replace("AAEC", "BBEC");
    install.stdin.take().unwrap().write_all(new.as_bytes()).unwrap();
    let output = install.wait_with_output().unwrap();
    assert!(output.status.success() && String::from_utf8_lossy(&output.stdout).contains("[2/2]"), "{output:?}");
    assert_eq!(cluster.json("keys list")["keys"].as_array().unwrap().len(), 2);
    cluster.run(&format!("keys -use={new}"));
    // The tool still has the old key only, and is given the new one.
    assert_eq!(cluster.run("members").lines().count(), 2);
    assert_eq!(cluster.fails("keys install short").0, 2);
}

#[test]
fn a_death_has_a_story() {
    assert!(Cluster::new(2, &[]).run("why b").contains("no member has recorded a suspicion"));
    let cluster = Cluster::new(3, &QUICK);
    testing::cut(&cluster.nodes[0], &cluster.nodes[2]).unwrap();
    testing::cut(&cluster.nodes[1], &cluster.nodes[2]).unwrap();
    let is_dead = |view: &bruit_core::View| view.find("c").is_some_and(|c| c.state == bruit_core::MemberState::Dead);
    cluster.nodes[..2].iter().for_each(|node| drop(node.wait_for(PATIENCE, is_dead).unwrap()));
    // On a busy machine b may be late, or be considered dead for a moment. And b may have learned of the death only.
    eventually("the accuser says what it found", || {
        let story = cluster.run("why c");
        assert!(story.starts_with("c is failed") && story.contains("declared it dead"), "{story}");
        story.contains(": no ack to a direct probe")
    });
    let remembered = cluster.json("why c");
    assert_eq!(remembered["remembered"][0]["member"], "c", "{remembered}");

    let doctor = cluster.command("doctor").output().unwrap();
    assert!(ended(&doctor).0 == 1 && String::from_utf8_lossy(&doctor.stdout).contains("c is failed"), "{doctor:?}");
    assert_eq!(cluster.json("forget c")["forgotten"], "c");
    assert!(!cluster.run("members").contains("c  "));
    assert_eq!(cluster.fails("why nobody").0, 1);

    // A member that has come later knows nothing of c, and asks the others.
    let late = start("late", &[cluster.nodes[0].address().unwrap().to_string()], &[]);
    let line = format!("why c --address {}", late.address().unwrap());
    eventually("the story is found", || cluster.fails(&line).0 == 0);
}

#[test]
fn a_doctor_visits_every_member() {
    let cluster = Cluster::new(2, &[]);
    // The node rejects the HELLO under the first key, and counts it.
    let keys = cluster.folder.file("keys", &format!("{}\n{KEY}\n", KEY.replace("AAEC", "BBEC")));
    cluster.run(&format!("members --key-file {keys}"));
    let output = cluster.command("doctor --format json").output().unwrap();
    let found: Value = serde_json::from_slice(&output.stdout).unwrap();
    let names: Vec<&Value> = found["members"].as_array().unwrap().iter().map(|member| &member["name"]).collect();
    assert_eq!(names, ["a", "b"]);
    // On a busy machine a datagram may be late, which is a finding.
    assert!(found["members"][1]["rtt"].is_number(), "{found}");
    assert!(found["notes"].to_string().contains("rejected_key"), "{found}");
    eventually("what has happened once is no problem now", || {
        let output = cluster.command("doctor").output().unwrap();
        print!("{}", String::from_utf8_lossy(&output.stdout));
        output.status.success()
    });
}

#[test]
fn a_report_has_no_secrets() {
    let cluster = Cluster::new(2, &[]);
    cluster.nodes[0].set_meta(&[("token", Some(b"hunter2"))]).unwrap();
    let text = cluster.run("report --output -");
    let report: Value = serde_json::from_str(&text).unwrap();
    assert!(!text.contains("hunter2") && !text.contains(KEY));
    assert_eq!((&report["program"]["name"], &report["program"]["tags"]["token"]), (&json!("a"), &json!("(7 bytes)")));
    assert_eq!(report["others"]["info"]["b"][0]["name"], "b");
    assert!(report["options"]["probe_interval"].is_string());

    let seeds = ["exec:true --token hunter2", "ws://127.0.0.1:1/gossip?token=hunter2"].map(String::from);
    let other = start("z", &seeds, &[("websocket_token", "hunter2-hunter2-hunter2")]);
    let text = cluster.run(&format!("report --output - --address {}", other.address().unwrap()));
    assert!(!text.contains("hunter2") && text.contains("ws://127.0.0.1:1/gossip"), "{text}");
}

#[test]
fn a_table_shows_the_members_and_who_leads_the_voters() {
    // The connected node is not a voter, so it does not know the leader itself.
    let cluster = Cluster::new(2, &[("quorum", "b"), ("quorum_lease", "1s")]);
    let table = cluster.run("top --count 1");
    assert!(table.contains("2 alive, 0 suspected"), "{table}");
    assert!(table.lines().any(|line| line.starts_with("b ") && line.contains("alive")), "{table}");
    eventually("b leads", || cluster.run("top --count 1").contains("\nb leads the voters, for "));
    eventually("b says how far it is behind", || cluster.json("top --count 1")["members"][1]["behind"] == 0);
}

#[test]
fn the_words_are_explained() {
    let help = String::from_utf8(bruit("help").output().unwrap().stdout).unwrap();
    assert!(help.contains("members") && help.contains("--key-file"));
    let (code, text) = ended(&bruit("members --colour").output().unwrap());
    assert_eq!((code, text.contains("bruit members --help")), (2, true));
    assert_eq!(ended(&bruit("dance").output().unwrap()).0, 2);
    for shell in ["bash", "zsh", "fish"] {
        assert!(bruit(&format!("completion {shell}")).output().unwrap().stdout.len() > 1000);
    }
    let script = String::from_utf8(bruit("completion bash").output().unwrap().stdout).unwrap();
    for (typed, offered) in [
        ("me", "members"),
        ("kv ''", "get put delete list watch"),
        ("members --exp", "--expect-alive"),
        ("members --format ''", "text json"),
        // Then bash offers files.
        ("members --key-file ''", ""),
    ] {
        let tab = format!(
            "COMP_WORDS=(bruit {typed}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1)); _bruit; echo ${{COMPREPLY[*]}}"
        );
        let Ok(bash) = Command::new("bash").arg("-c").arg(format!("{script}{tab}")).output() else { break };
        assert_eq!(String::from_utf8_lossy(&bash.stdout).trim(), offered, "{typed}: {bash:?}");
    }
    // The shells are not always installed. This line makes zsh complete at the first tab key.
    let zsh = String::from_utf8(bruit("completion zsh").output().unwrap().stdout).unwrap();
    assert!(zsh.ends_with("_bash_complete -o default -F _bruit\n"), "{zsh}");
    assert!(bruit("manual").output().unwrap().stdout.starts_with(b".TH BRUIT 1"));
    let simulated = bruit("sim nodes=5 kill=1 for=20s trials=1").output().unwrap();
    assert!(String::from_utf8_lossy(&simulated.stdout).contains("1 trials"), "{simulated:?}");
}

#[test]
fn wrong_words_change_nothing_and_have_their_exit_code() {
    #[cfg(unix)]
    let no_text: OsString = std::os::unix::ffi::OsStringExt::from_vec(b"caf\xe9".into());
    #[cfg(windows)]
    let no_text: OsString = std::os::windows::ffi::OsStringExt::from_wide(&[0xd800]);

    let cluster = Cluster::new(1, &[]);
    assert_eq!(cluster.fails("tags --set role=db --format yaml").0, 2);
    assert!(!cluster.nodes[0].members().unwrap().local().has("role=db"));
    for line in ["members --key-file /no/such/file", "members --config /no/such/file", "keys list all", "--format json"]
    {
        assert_eq!(cluster.fails(line).0, 2, "{line}");
    }
    let latin = cluster.command("broadcast chat").arg(no_text).output().unwrap();
    assert_eq!(ended(&latin).0, 2);
    assert!(cluster.run("--format json -cluster= info").starts_with('{'), "options may stand before the command");
}

#[test]
fn a_key_file_is_read_as_people_write_it() {
    let cluster = Cluster::new(1, &[]);
    let members = |text: &str| cluster.fails(&format!("members --key-file {}", cluster.folder.file("typed", text)));
    for form in
        ["KEY # since March", "'KEY'", "\u{201c}KEY\u{201d}", "KEY,\r\n,\r\n", "Key:\tKEY", "\u{feff}keys = KEY"]
    {
        assert_eq!(members(&form.replace("KEY", KEY)), (0, String::new()), "{form}");
    }
    let (code, text) = members(&format!("{KEY}\n{}\n", &KEY[1..]));
    assert!(code == 2 && text.contains("line 2") && !text.contains(&KEY[1..9]), "{text}");
}

#[test]
fn commands_that_change_something_answer_with_json() {
    let cluster = Cluster::new(2, &[]);
    cluster.nodes[1].on_message("chat", Box::new(|_| {})).unwrap();
    let _prices = cluster.nodes[0].collection(CollectionKind::Map, "prices").unwrap();
    assert_eq!(cluster.json("send b chat hello --timeout 1m"), json!({ "member": "b", "confirmed": true }));
    assert!(cluster.json("event chat hello")["number"].is_number());
    assert_eq!(cluster.json("tags --set role=db"), json!({ "tags": { "role": "db" } }));
    for key in ["apple", "pear"] {
        assert_eq!(cluster.json(&format!("kv put prices {key} 3"))["key"], key);
    }
    assert_eq!(cluster.json("kv list prices --count 1").as_array().unwrap().len(), 1);
    assert_eq!(cluster.json("kv delete prices apple")["gone"], true);
    let file = cluster.folder.file("report", "");
    assert_eq!(cluster.json(&format!("report --output {file}"))["file"], *file);
    assert!(cluster.json("sim nodes=3 for=1s trials=1").is_object());
}
