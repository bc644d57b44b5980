use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use crate::node::Node;
use crate::types::Wait;
use bruit_proto::config::Config;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::executor::opening::log_id;
use bruit_proto::log::store::{Found, Store, Stored};
use bruit_proto::outbox::Outgoing;
use bruit_proto::replication::messages;
use bruit_proto::replication::peers::Copies;
use bruit_proto::time::Duration;
use bruit_store::memory::Memory;

const LONG: Wait = Wait::For(Duration::from_secs(20));

fn start(name: &str) -> Node {
    let mut config = Config::new();
    for (key, value) in [("name", name), ("bind", "127.0.0.1:0"), ("profile", "local")] {
        config.set(key, value).unwrap();
    }
    let node = Node::new(&config, None).unwrap();
    node.start().unwrap();
    node.settled(LONG).unwrap();
    node
}

#[test]
fn a_listing_delays_only_its_own_collection() {
    let (a, b) = (start("a"), start("b"));
    b.join(&[&a.address().unwrap().to_string()], LONG).unwrap();
    let open = |name| [&a, &b].map(|node| node.collection(Kind::Map, name).unwrap());
    let ([listed, large], [_replica, small]) = (open("large"), open("small"));
    (0..3_000u32).for_each(|key| _ = large.put(&key.to_be_bytes(), b"", None).unwrap());
    large.wait(0, Copies::Others(1), LONG).unwrap();

    let mut once = Some(|| {
        large.put(b"late", b"", None).unwrap();
        assert!(large.wait(0, Copies::Others(1), Wait::For(Duration::from_millis(50))).is_err());
        small.wait(small.put(b"key", b"", None).unwrap(), Copies::Others(1), LONG).expect("the node still works");
    });
    listed.read_all(b"", |_| once.take().map(|during| during())).unwrap();
    large.wait(0, Copies::Others(1), LONG).expect("the backlog is applied");
}

#[test]
fn a_collection_that_is_opened_while_the_worker_runs_learns_the_members() {
    let node = start("a");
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

/// Runs its closure before each read of a value.
struct Hooked<F>(Memory, F);

impl<F: Fn() + Send + Sync> Store for Hooked<F> {
    fn get(&self, name: &str) -> Stored<Option<Vec<u8>>> {
        self.1();
        self.0.get(name)
    }

    fn set(&self, name: &str, value: &[u8]) -> Stored<()> {
        self.0.set(name, value)
    }

    fn range(&self) -> Range<u64> {
        self.0.range()
    }

    fn append(&self, at: u64, records: &[&[u8]]) -> Stored<()> {
        self.0.append(at, records)
    }

    fn read(&self, from: u64, f: &mut dyn FnMut(u64, Found<'_>) -> bool) -> Stored<()> {
        self.0.read(from, f)
    }

    fn cut(&self, before: u64) -> Stored<()> {
        self.0.cut(before)
    }

    fn remove(&self, positions: &[u64]) -> Stored<()> {
        self.0.remove(positions)
    }
}

#[test]
fn a_log_gets_the_messages_that_arrive_while_it_opens() {
    let (a, b) = (start("a"), start("b"));
    b.join(&[&a.address().unwrap().to_string()], LONG).unwrap();
    let (receiver, to, once) =
        (a.shared().clone(), a.members().unwrap().find("a").unwrap().run, std::sync::Once::new());
    let send = move || {
        // The log counts this damaged event when it reads it.
        let bytes = [messages::start(log_id("orders"), bruit_proto::log::messages::EVENTS), vec![0xff; 3]].concat();
        let event = [Outgoing { to, bytes, may_be_lost: false }];
        b.shared().call(|live, out, now| live.engine.send_data(now, &event, out)).unwrap();
        let early = &receiver.services.replicas.logs.early;
        crate::until::until(|| early.lock().as_ref().is_some_and(|(_, held)| held.has_messages()));
    };
    let _log = a.log_in("orders", Arc::new(Hooked(Memory::default(), move || once.call_once(&send)))).unwrap();
    crate::until::until(|| a.stat("event_log_messages_bad").unwrap() == 1);
}
