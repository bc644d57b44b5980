//! Minimal members among full ones.

use std::time::Duration;

use crate::support::{LIMIT, Witness, all_list, calm, config, eventually, set};
use bruit_core::config::Config;
use bruit_core::crdt::replica::Kind;
use bruit_core::error::{Code, Result};
use bruit_core::runtime::{Copies, Message, Node, Wait};
use bruit_core::view::EventKind;

const SOON: Wait = Wait::For(LIMIT);

fn options(name: &str, seed: Option<&Witness>) -> Config {
    let seed = seed.map(Witness::address);
    let mut config = config(name, &Vec::from_iter(seed.as_deref()));
    calm(&mut config);
    config
}

fn minimal(name: &str, seed: Option<&Witness>) -> Witness {
    Witness::of(Node::minimal(&options(name, seed), None).unwrap())
}

fn voter(name: &str, quorum: &str, seed: &Witness) -> Witness {
    let mut config = options(name, Some(seed));
    set(&mut config, "quorum", quorum);
    set(&mut config, "quorum_lease", "1s");
    Witness::start(&config)
}

#[track_caller]
fn is_unsupported<T>(result: Result<T>, what: &str) {
    let error = result.err().expect("it is refused");
    assert_eq!(error.code, Code::Unsupported, "{error}");
    assert!(error.text.contains(what) && error.text.contains("bruit_node_new or Node::new"), "{error}");
}

#[test]
fn a_missing_feature_is_unsupported_and_the_error_has_the_remedy() {
    let small = minimal("small", None);
    let node = &small.node;
    is_unsupported(node.collection(Kind::Map, "m"), "collections");
    is_unsupported(node.log("l"), "logs");
    is_unsupported(node.cache("c"), "caches");
    is_unsupported(node.agreed("a"), "locks");
    is_unsupported(node.voters(), "voters");
    is_unsupported(node.set_voters(&["small"], SOON), "voters");
    is_unsupported(node.reset_voters(&["small"], SOON), "voters");
    is_unsupported(node.join(&["mdns+shop"], SOON), "mDNS");
    is_unsupported(node.set("quorum", "small"), "quorum");
    is_unsupported(node.set("readiness", "quorum"), "readiness");
    node.leave(SOON).unwrap();
}

#[test]
fn options_and_seeds_that_need_a_missing_feature_are_rejected_at_creation_and_at_a_reload() {
    let running = minimal("small", None);
    let address = "127.0.0.1:1";
    let keys = [("data_dir", "d"), ("open", "map:m"), ("quorum", "a"), ("websocket", address), ("http", address)];
    let seeds = ["srv+_shop._tcp.invalid", "mdns+shop", "ws://127.0.0.1:1/"];
    let with_key = keys.map(|(key, value)| (key, Box::new(move |it: &mut Config| it.set(key, value)) as Change));
    let with_seed = seeds.map(|seed| (seed, Box::new(move |it: &mut Config| it.add_seed(seed)) as Change));
    type Change = Box<dyn Fn(&mut Config) -> Result<()>>;
    for (what, change) in with_key.into_iter().chain(with_seed) {
        let mut config = options("small", None);
        change(&mut config).unwrap();
        is_unsupported(Node::minimal(&config, None), what);
        is_unsupported(running.node.configure(&config), what);
    }
}

#[test]
fn full_members_use_every_feature_with_a_minimal_member_as_their_only_seed() {
    let small = minimal("small", None);
    let (a, b) = (voter("a", "a", &small), voter("b", "a", &small));
    let nodes = [small, a, b];
    all_list(&nodes, 3);
    let [small, a, b] = nodes.each_ref().map(|witness| &witness.node);

    small.on_message("echo", Box::new(|request: &Message| request.reply(request.data()).unwrap())).unwrap();
    assert_eq!(a.request("small", "echo", b"ping", SOON).unwrap().data(), b"ping");

    let maps = [a, b].map(|node| node.collection(Kind::Map, "m").unwrap());
    let write = maps[0].put(b"k", b"v", None).unwrap();
    maps[0].wait(write, Copies::Majority, SOON).unwrap();
    eventually("b has the key", || maps[1].get(b"k").unwrap().is_some(), String::new);

    let caches = [a, b].map(|node| node.cache("c").unwrap());
    let is_shared = || {
        caches[0].set(b"k", b"v", None, SOON).unwrap();
        caches[1].get(b"k", SOON).unwrap().is_some()
    };
    eventually("the cache is shared", is_shared, String::new);

    b.agreed("jobs").unwrap().lock(b"nightly", SOON).unwrap().check().unwrap();
    let error = a.set_voters(&["a", "b", "small"], SOON).unwrap_err();
    assert!(error.code == Code::Unsupported && error.text.contains("minimal member"), "{error}");
}

#[test]
fn the_last_copy_is_parked_on_a_full_member_although_minimal_ones_are_younger() {
    let keeper = Witness::start(&options("keeper", None));
    let owner = Witness::start(&options("owner", Some(&keeper)));
    let mut nodes = Vec::from_iter(["s1", "s2", "s3", "s4"].map(|name| minimal(name, Some(&keeper))));
    nodes.extend([keeper, owner]);
    all_list(&nodes, 6);
    let (keeper, owner) = (&nodes[4].node, &nodes[5].node);
    let (map, cache) = (owner.collection(Kind::Map, "m").unwrap(), owner.cache("c").unwrap());
    map.put(b"k", b"v", None).unwrap();
    cache.set(b"k", b"v", Some(Duration::from_secs(3600)), SOON).unwrap();
    owner.leave(SOON).unwrap();

    assert!(keeper.collection(Kind::Map, "m").unwrap().get(b"k").unwrap().is_some());
    assert!(keeper.cache("c").unwrap().get(b"k", SOON).unwrap().is_some());
}

#[test]
fn a_replica_that_restarts_as_a_minimal_member_leaves_the_replica_set() {
    let a = Witness::start(&options("a", None));
    let nodes = [Witness::start(&options("b", Some(&a))), Witness::start(&options("x", Some(&a))), a];
    all_list(&nodes, 3);
    let maps = nodes.each_ref().map(|it| it.node.collection(Kind::Map, "m").unwrap());
    let (map, [_b, x, a]) = (&maps[2], nodes);
    map.wait(map.put(b"k", b"1", None).unwrap(), Copies::Others(2), SOON).unwrap();
    x.crash();
    let _x = minimal("x", Some(&a));
    map.wait(map.put(b"k", b"2", None).unwrap(), Copies::All, SOON).unwrap();
}

#[test]
fn all_members_warn_if_the_option_quorum_names_a_minimal_one() {
    let small = minimal("small", None);
    let [a, b] = ["a", "b"].map(|name| voter(name, "a,b,small", &small));
    let is_warning = |event: &bruit_core::Event| {
        event.kind == EventKind::Warning && format!("{event:?}").contains("minimal member and cannot vote")
    };
    for member in [&a, &b, &small] {
        member.until("it has warned", |it| it.events().iter().any(is_warning));
    }
}
