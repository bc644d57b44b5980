//! Metadata that expires, and watches of metadata, between real nodes on loopback.

use std::sync::mpsc;
use std::time::{Duration, Instant};

use crate::support::{LIMIT, Witness, calm, cluster, config, eventually};
use bruit_core::error::Code;
use bruit_core::runtime::{MetaChange, Node, Wait};
use bruit_core::time::Wall;
use bruit_core::view::{Event, EventKind, MetaValue};

const LONG: Wait = Wait::For(LIMIT);

fn value(at: &Witness, member: &str, key: &str) -> Option<String> {
    let view = at.view();
    let value = view.find(member)?.meta.get(key)?;
    Some(String::from_utf8(value.to_vec()).unwrap())
}

fn set(node: &Node, key: &str, value: &str, seconds: f64) {
    node.set_meta_for(&[(key, Some(value.as_bytes()))], Duration::from_secs_f64(seconds)).unwrap();
}

/// The change as text: "who key before>value".
fn text(change: &MetaChange) -> String {
    let shown = |value: &Option<_>| {
        value.as_deref().map_or("-".into(), |value: &[u8]| String::from_utf8_lossy(value).into_owned())
    };
    format!("{} {} {}>{}", change.member, change.key, shown(&change.before), shown(&change.value))
}

#[test]
fn a_key_disappears_everywhere_unless_its_owner_renews_it() {
    let nodes = cluster(2, calm);
    let (owner, other) = (&nodes[0], &nodes[1]);
    let start = Instant::now();
    set(&owner.node, "renewed", "1", 0.5);
    set(&owner.node, "kept", "1", 0.5);
    owner.node.set_meta(&[("kept", Some(b"1"))]).unwrap();
    set(&owner.node, "short", "1", 0.5);
    eventually("it is seen", || value(other, &owner.name(), "short").is_some(), || format!("{:?}", other.view()));
    let is_gone = |key: &str| nodes.iter().all(|node| value(node, &owner.name(), key).is_none());
    while !is_gone("short") {
        set(&owner.node, "renewed", "1", 3600.0);
        assert!(start.elapsed() < LIMIT);
        std::thread::yield_now();
    }
    assert!(start.elapsed() >= Duration::from_millis(500));
    // What ended at the same time would be gone as well.
    assert!(nodes.iter().all(|node| value(node, &owner.name(), "kept").is_some()));
    assert!(nodes.iter().all(|node| value(node, &owner.name(), "renewed").is_some()));
    set(&owner.node, "renewed", "2", 0.1);
    eventually("it ends when it is not renewed", || is_gone("renewed"), || format!("{:?}", other.view()));

    let refused = owner.node.set_meta_for(&[("", Some(b"1"))], LIMIT).unwrap_err();
    assert_eq!(refused.code, Code::Invalid);
}

#[test]
fn a_watch_tells_who_changed_which_key_from_what_to_what() {
    let mut nodes = cluster(3, calm);
    let names: Vec<String> = nodes.iter().map(Witness::name).collect();
    let set = |node: &Witness, key: &str, value: Option<&str>| {
        node.node.set_meta(&[(key, value.map(str::as_bytes))]).unwrap()
    };
    set(&nodes[1], "service/db", Some("1"));
    let late = || value(&nodes[0], &names[1], "service/db").is_some();
    eventually("it is seen", late, || format!("{:?}", nodes[0].view()));

    let watch = nodes[0].node.watch_meta("service/").unwrap();
    let (tell, told) = mpsc::channel();
    let handler = nodes[0].node.on_meta("service/", Box::new(move |change| tell.send(text(change)).unwrap())).unwrap();
    let next = || {
        let read = text(&watch.next(LONG).unwrap().unwrap());
        assert_eq!(told.recv_timeout(LIMIT).unwrap(), read, "a handler is told the same");
        read
    };
    assert_eq!(next(), format!("{} service/db ->1", names[1]), "what is there comes first");
    set(&nodes[1], "role", Some("not watched"));
    set(&nodes[1], "service/db", Some("2"));
    assert_eq!(next(), format!("{} service/db 1>2", names[1]));
    set(&nodes[0], "service/web", Some("own"));
    assert_eq!(next(), format!("{} service/web ->own", names[0]), "own changes as well");
    set(&nodes[1], "service/db", None);
    assert_eq!(next(), format!("{} service/db 2>-", names[1]));
    set(&nodes[2], "service/mail", Some("3"));
    assert_eq!(next(), format!("{} service/mail ->3", names[2]));
    drop(nodes.pop());
    assert_eq!(next(), format!("{} service/mail 3>-", names[2]), "a dead member has no services");

    nodes[0].node.unsubscribe(handler).unwrap();
    assert!(told.recv().is_err(), "the handler is dropped");
    assert_eq!(watch.next(Wait::Now).unwrap(), None);
    nodes[0].node.stop(LONG).unwrap();
    assert!(watch.is_closed() && watch.next(LONG).is_err());
}

#[test]
fn a_watch_may_begin_before_the_node() {
    let node = Node::new(&config("early", &[]), None).unwrap();
    let watch = node.watch_meta("").unwrap();
    assert_eq!(watch.try_next(), None);
    node.start().unwrap();
    node.set_meta(&[("a", Some(b"1")), ("b", Some(b"2"))]).unwrap();
    let both = [(); 2].map(|()| text(&watch.next(LONG).unwrap().unwrap()));
    assert_eq!(both, ["early a ->1", "early b ->2"]);
    // The node has no handler yet, and so no thread for handlers.
    let (tell, told) = mpsc::channel();
    node.on_meta("b", Box::new(move |change| tell.send(text(change)).unwrap())).unwrap();
    assert_eq!(told.recv_timeout(LIMIT).unwrap(), "early b ->2");
}

#[test]
fn values_have_types_and_an_update_says_which_keys_changed() {
    let nodes = cluster(2, calm);
    let (owner, other) = (&nodes[0], &nodes[1]);
    let name = owner.name();
    let (tell, told) = mpsc::channel();
    let hear = move |event: &Event| _ = tell.send(event.changed_keys().map(|key| key.to_string()).collect::<Vec<_>>());
    other.node.on_event(EventKind::Update.bit(), Box::new(hear)).unwrap();

    let at = Wall(1_797_746_622_123);
    let texts = [7_i64.to_meta(), 0.7.to_meta(), true.to_meta(), at.to_meta()];
    let changes = ["weight", "load", "ready", "since"].into_iter().zip(texts.iter().map(|text| Some(text.as_bytes())));
    owner.node.set_meta(&changes.collect::<Vec<_>>()).unwrap();
    assert_eq!(told.recv_timeout(LIMIT).unwrap(), ["load", "ready", "since", "weight"]);

    let view = other.view();
    let member = view.find(&name).unwrap();
    assert_eq!(member.value::<i64>("weight").unwrap(), Some(7));
    assert_eq!(member.value::<f64>("load").unwrap(), Some(0.7));
    assert_eq!(member.value::<bool>("ready").unwrap(), Some(true));
    assert_eq!(member.value::<Wall>("since").unwrap(), Some(at));
    assert_eq!(member.value::<i64>("none").unwrap(), None);
    assert_eq!(member.value::<i64>("load").unwrap_err().code, Code::Invalid);
    assert!(member.has("weight=7"));

    let before = other.node.meta_age(&name, "weight").unwrap();
    owner.node.set_meta(&[("load", Some(b"0.8")), ("ready", None), ("weight", Some(b"7"))]).unwrap();
    assert_eq!(told.recv_timeout(LIMIT).unwrap(), ["load", "ready"]);
    let age = |key: &str| other.node.meta_age(&name, key);
    let load = age("load").unwrap();
    assert!(age("weight").unwrap() > load.max(before), "an equal value is no change");
    assert_eq!(age("ready").unwrap_err().code, Code::NotFound);
    assert_eq!(other.node.meta_age("nobody", "load").unwrap_err().code, Code::NotFound);
}
