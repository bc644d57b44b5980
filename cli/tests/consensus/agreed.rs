//! `bruit agreed` and `bruit locks`, through a member that does not vote.

use std::fs::{self, File};

use bruit_core::runtime::{AgreedWrite, Claim};
use serde_json::{Value, json};

use super::assert_fails;
use crate::support::{Cluster, PATIENCE, Running, bruit, ended, eventually};

fn cluster(options: &[(&str, &str)]) -> Cluster {
    let cluster = Cluster::new(2, &[&[("quorum", "b"), ("quorum_lease", "4s")], options].concat());
    cluster.nodes[0].agreed("config").unwrap().revision(PATIENCE).unwrap();
    cluster
}

#[test]
fn writes_compare_versions_and_reads_see_them() {
    let cluster = cluster(&[]);
    assert_fails(cluster.fails("agreed get config limit"), 1, "E_NOT_FOUND");
    let version: u64 = cluster.run("agreed put config limit 100 --if-version 0").trim().parse().unwrap();
    assert_fails(cluster.fails("agreed put config limit 200 --if-version 0"), 1, "E_CHANGED");
    assert_fails(cluster.fails("agreed delete config limit --if-version 1"), 1, "E_CHANGED");
    let expected = json!({ "key": "limit", "value": "100", "version": version, "member": "a", "old": false });
    assert_eq!(cluster.json("agreed get config limit"), expected);
    assert_eq!(cluster.json(&format!("agreed delete config limit --if-version {version}"))["gone"], true);
    assert_fails(cluster.fails("agreed get config limit"), 1, "E_NOT_FOUND");
}

#[test]
fn a_binary_value_survives_pipes_and_is_harmless_in_a_list() {
    let cluster = cluster(&[]);
    let (input, value) = (cluster.folder.0.join("value"), b"\x1b[2J\xff\n");
    fs::write(&input, value).unwrap();
    let put = cluster.command("agreed put config k\x07 -").stdin(File::open(input).unwrap()).output().unwrap();
    assert!(put.status.success(), "{put:?}");
    assert_eq!(cluster.command("agreed get config k\x07").output().unwrap().stdout, value);
    assert_eq!(cluster.run("agreed list config"), "k\u{fffd} = \u{fffd}[2J\u{fffd}\u{fffd}\n");
}

#[test]
fn a_list_has_one_prefix_in_key_order_and_can_be_paged() {
    let cluster = cluster(&[]);
    let (keys, names) =
        (cluster.nodes[1].agreed("config").unwrap(), Vec::from_iter((0..3000).map(|n| format!("k/{n:04}"))));
    for batch in names.chunks(500) {
        let writes = batch.iter().map(|name| AgreedWrite::new(name.as_bytes(), Some(b"v")));
        keys.write(&Vec::from_iter(writes), PATIENCE).unwrap();
    }
    for neighbour in ["config j", "config l", "confih k/"] {
        cluster.run(&format!("agreed put {neighbour} x"));
    }
    assert_eq!(
        cluster.run("agreed list config k/"),
        String::from_iter(names.iter().map(|name| format!("{name} = v\n")))
    );
    let page = |options: &str| {
        let page = cluster.json(&format!("agreed list config {options}"));
        json!([Value::from_iter(page["keys"].as_array().unwrap().iter().map(|key| key["key"].clone())), page["more"]])
    };
    assert_eq!(page("k/ --count 2 --after a"), json!([["k/0000", "k/0001"], true]));
    assert_eq!(page("--count 2 --after k/2998"), json!([["k/2999", "l"], false]));
    assert_eq!(page("none"), json!([[], false]));
}

#[test]
fn a_watch_continues_a_list_and_sees_a_ttl_expire() {
    let cluster = cluster(&[]);
    cluster.run("agreed put config k/1 listed");
    let revision = &cluster.json("agreed list config")["revision"];
    let [put, _, deleted, brief] =
        ["put config k/1 x", "put config other x", "delete config k/1", "put config k/2 y --ttl 300ms"]
            .map(|write| cluster.run(&format!("agreed {write}")).trim().to_owned());
    let seen = cluster.run(&format!("agreed watch config k/ --since {revision} --count 4"));
    assert!(seen.starts_with(&format!("{put}  k/1 = x\n{deleted}  k/1 is gone\n{brief}  k/2 = y\n")), "{seen}");
    assert!(seen.ends_with("  k/2 is gone\n"), "{seen}");
}

#[test]
fn a_watch_without_a_revision_shows_only_new_changes() {
    let cluster = cluster(&[]);
    cluster.run("agreed put config k before");
    let mut watch = Running(cluster.command("agreed watch config --count 1 --format json").spawn().unwrap());
    eventually("the watch has seen a write", || {
        cluster.run("agreed put config k after");
        watch.0.try_wait().unwrap().is_some()
    });
    let seen: Value = serde_json::from_reader(watch.0.stdout.take().unwrap()).unwrap();
    assert_eq!(json!([seen["value"], seen["gone"], seen["ends_transaction"]]), json!(["after", false, true]));
}

#[test]
fn locks_are_listed_with_holders_and_waiters() {
    let cluster = cluster(&[]);
    assert_eq!((cluster.run("locks"), cluster.json("elections")), (String::new(), json!([])));
    let held = cluster.nodes[1].agreed("nightly").unwrap().lock(b"", PATIENCE).unwrap();
    let _waiting = cluster.nodes[0].agreed("nightly").unwrap().claim(b"", Claim::default()).unwrap();
    let _other = cluster.nodes[0].agreed("pool").unwrap().lock(b"db", PATIENCE).unwrap();
    let fence = held.check().unwrap();
    let holder = json!({ "member": "b", "fence": fence, "fence_text": format!("{fence:020}") });
    let expected = json!([{
        "name": "nightly", "key": "", "permits": 1, "holders": [holder], "waiters": ["a"], "waiting": 1, "delayed": 0,
    }]);
    eventually("the waiter is listed", || cluster.json("locks nightly") == expected);
    let table = cluster.run("locks");
    assert!(table.contains(&format!("\nnightly  -    1        b (fence {fence})  a\npool     db ")), "{table}");
}

#[test]
fn a_read_only_tool_reads_and_changes_nothing() {
    let cluster = cluster(&[("tools", "read")]);
    let before = cluster.nodes[1].agreed("config").unwrap().put(b"k", b"v", PATIENCE).unwrap() - 1;
    for line in ["agreed put config k x", "agreed delete config k", "voters set a", "voters reset a"] {
        assert_fails(cluster.fails(line), 1, "tools = read");
    }
    let save = format!("snapshot save {}/snapshot", cluster.folder.0.display());
    let watch = format!("agreed watch config --since {before} --count 1");
    for line in ["agreed get config k", "agreed list config", "locks", "voters", &save, &watch] {
        cluster.run(line);
    }
}

#[test]
fn usage_errors_need_no_node() {
    for (line, expected) in [
        ("agreed fetch config k", "expected get"),
        ("agreed put config k", "missing argument VALUE"),
        ("agreed put config k v --ttl 0", "at least 1ms"),
        ("agreed delete config k --ttl 1m", "--ttl does not apply"),
        ("agreed watch config --since yesterday", "expected a number"),
        ("voters set", "missing argument MEMBER"),
        ("snapshot save -", "name a file"),
        ("snapshot save .", "not a regular file"),
        ("snapshot restore file --node a", "--data-dir"),
    ] {
        assert_fails(ended(&bruit(line).output().unwrap()), 2, expected);
    }
}
