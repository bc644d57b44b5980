//! Runs the programs of this folder as processes that talk on 127.0.0.1.

#[path = "../../../tests/support/c.rs"]
mod c;

use std::collections::{BTreeMap, BTreeSet};

use c::{Process, run};

#[test]
fn hello_lists_the_members_and_says_who_comes_and_goes() {
    let hello = env!("CARGO_BIN_EXE_hello");
    let mut first = Process::start(hello, &["first", "127.0.0.1:0"]);
    let address = first.line_after("first is at ");
    let mut second = Process::start(hello, &["second", "127.0.0.1:0", &address]);
    second.line_after("  first ");
    first.line_after("JOIN second");
    second.end_input();
    second.passed();
    first.line_after("LEFT second");
    first.end_input();
    first.passed();
}

#[test]
fn request_reply_answers_with_texts_and_errors() {
    let program = env!("CARGO_BIN_EXE_request_reply");
    let mut store = Process::start(program, &["store", "127.0.0.1:0"]);
    let address = store.line_after("store is at ");
    let ask = |topic, text| run(program, &["ask", &address, topic, text]);
    assert_eq!(ask("set", "color=blue").passed().trim(), "ok");
    assert_eq!(ask("get", "color").passed().trim(), "blue");
    for (topic, text, why) in [("get", "size", "no such key"), ("set", "nothing", "expected key=value")] {
        let refused = ask(topic, text);
        assert!(!refused.ok && refused.stderr.contains(why), "{refused:?}");
    }
    store.end_input();
    store.passed();
}

#[test]
fn shared_map_shows_changes_at_all_workers() {
    let program = env!("CARGO_BIN_EXE_shared_map");
    let mut first = Process::start(program, &["127.0.0.1:0"]);
    let address = first.line_after("listening at ");
    first.send("dark=on\n");
    first.line_after("\"dark\" is \"on\"");
    let mut second = Process::start(program, &["127.0.0.1:0", &address]);
    second.line_after("\"dark\" is \"on\"");
    second.send("dark=\n");
    first.line_after("\"dark\" is gone");
    for process in [&mut second, &mut first] {
        process.end_input();
        process.passed();
    }
}

#[test]
fn another_worker_leads_when_the_leader_is_killed() {
    let program = env!("CARGO_BIN_EXE_leader");
    let mut a = Process::start(program, &["a", "a,b,c", "127.0.0.1:0"]);
    let address = a.line_after("a is at ");
    let other = |name| Process::start(program, &[name, "a,b,c", "127.0.0.1:0", &address]);
    let mut workers = BTreeMap::from([("b", other("b")), ("c", other("c"))]);
    workers.insert("a", a);
    let leaders: BTreeSet<String> = workers.values_mut().map(|worker| worker.line_after("the leader is ")).collect();
    let [leader] = &leaders.iter().collect::<Vec<_>>()[..] else { panic!("{leaders:?} lead") };
    // Dropping a process kills it.
    drop(workers.remove(leader.as_str()).unwrap());
    let next: BTreeSet<String> = workers.values_mut().map(|worker| worker.line_after("the leader is ")).collect();
    assert!(next.len() == 1 && next != leaders, "after {leaders:?}: {next:?}");
}

#[test]
fn own_sockets_find_each_other_and_notice_a_death() {
    let text = run(env!("CARGO_BIN_EXE_own_sockets"), &[]).passed();
    for line in
        ["all three members see each other", "b: 10 bytes on topic news from a", "c: 100000 bytes on topic data from b"]
    {
        assert!(text.lines().any(|found| found == line), "{line:?} is missing:\n{text}");
    }
    let after = text.split_once("c is gone\n").expect("it says so").1;
    assert!(after.contains("a: c is dead") && after.contains("b: c is dead"), "{text}");
}
