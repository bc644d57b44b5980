use std::sync::atomic::Ordering::SeqCst;

use crate::node::Node;
use crate::types::Wait;
use bruit_proto::config::Config;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::replication::peers::Copies;
use bruit_proto::time::Duration;

const LONG: Wait = Wait::For(Duration::from_secs(20));

#[test]
fn a_collection_that_is_opened_while_the_worker_runs_learns_the_members() {
    let mut config = Config::new();
    for (key, value) in [("name", "a"), ("bind", "127.0.0.1:0"), ("profile", "local")] {
        config.set(key, value).unwrap();
    }
    let node = Node::new(&config, None).unwrap();
    node.start().unwrap();
    node.settled(LONG).unwrap();
    let _first = node.collection(Kind::Map, "first").unwrap();

    // This thread plays the worker, which has listed the open collections just before another one is opened.
    let collections = &node.shared().services.replicas.collections;
    while collections.is_working.swap(true, SeqCst) {
        std::thread::yield_now();
    }
    let second = node.collection(Kind::Map, "second").unwrap();
    collections.is_working.store(false, SeqCst);
    collections.work(node.shared());

    let write = second.put(b"key", b"value", None).unwrap();
    second.wait(write, Copies::All, LONG).expect("the replica knows that it is the only one");
}
