//! `bruit voters`.

use serde_json::{Value, json};

use super::agent::Agent;
use super::assert_fails;
use crate::support::{Folder, eventually};

#[test]
fn voters_are_listed_replaced_and_reset() {
    let folder = Folder::new();
    let a = Agent::start("a", "a", Some(&folder), None);
    let b = Agent::start("b", "a", None, Some(&a));
    b.await_voters();
    let table = b.run("voters");
    assert!(table.starts_with("NAME  ADDRESS") && table.ends_with("  yes     yes    yes\n"), "{table}");
    b.run("agreed put config k v");
    assert_fails(b.fails("voters set a nobody"), 1, "E_NOT_FOUND");
    assert_fails(a.fails("voters reset a"), 1, "still have a quorum");

    assert_eq!(b.json("voters set a,b"), json!({ "voters": ["a", "b"] }));
    b.await_voters();
    let voters = b.json("voters list");
    let durable = voters.as_array().unwrap().iter().map(|voter| json!([voter["name"], voter["durable"]]));
    assert_eq!(Value::from_iter(durable), json!([["a", true], ["b", false]]));

    drop(a);
    eventually("the leader is gone", || b.fails("voters --timeout 300ms").1.contains("no voter reports a Raft leader"));
    assert!(String::from_utf8_lossy(&b.output("doctor").stdout).contains("no voter reports a Raft leader"));
    eventually("reads fail", || b.fails("agreed get config k --timeout 100ms").1.contains("E_NO_QUORUM"));
    b.run("voters reset b");
    let key = b.json("agreed get config k");
    assert_eq!(json!([key["value"], key["old"]]), json!(["v", true]));
}

#[test]
fn a_cluster_without_voters_says_how_to_get_them() {
    let a = Agent::start("a", "", None, None);
    for line in ["voters", "locks", "agreed get config k", "agreed list config"] {
        assert_fails(a.fails(line), 1, "quorum");
    }
    a.run("voters reset a");
    a.run("agreed put config k v");
}
