//! Handlers of changes, and several writes at once, between real nodes on real loopback sockets.

use std::sync::mpsc;

use crate::support::{LIMIT, Witness, calm, cluster, eventually};
use bruit_core::crdt::nested;
use bruit_core::crdt::replica::Kind;
use bruit_core::error::Code;
use bruit_core::replication::peers::Copies;
use bruit_core::runtime::{Change, Collection, Operation, Position, Wait, Write};

const LONG: Wait = Wait::For(LIMIT);

/// Members with the same map open.
fn share(count: usize) -> (Vec<Witness>, Vec<Collection>) {
    let nodes = cluster(count, calm);
    let open = nodes.iter().map(|node| node.node.collection(Kind::Map, "shared").unwrap()).collect();
    (nodes, open)
}

fn text(map: &Collection, key: &str) -> Option<String> {
    Some(String::from_utf8(map.get(key.as_bytes()).unwrap()?.value?.to_vec()).unwrap())
}

/// A map of sets: what is under one outer key is deleted at once, but for what its remover did not see.
#[test]
fn a_prefix_is_deleted_at_once_and_what_was_not_seen_stays() {
    let nodes = cluster(2, calm);
    for kind in [Kind::Set, Kind::Counter] {
        let open: Vec<Collection> = nodes.iter().map(|node| node.node.collection(kind, kind.name()).unwrap()).collect();
        let key = |outer: &str, inner: &str| [nested::prefix(outer.as_bytes()), inner.into()].concat();
        let operation = if kind == Kind::Set { Operation::Insert } else { Operation::Add(2) };
        let add = |collection: &Collection, outer: &str, inner: &str| {
            collection.write_all(&[Write::new(&key(outer, inner), operation)]).unwrap()
        };
        ["apple", "pear"].into_iter().for_each(|item| _ = add(&open[0], "ann", item));
        let write = add(&open[0], "anna", "plum");
        open[0].wait(write, Copies::All, LONG).unwrap();
        eventually("all is there", || open[1].len() == 3, || format!("{:?}", open[1].list(b"")));

        let watch = open[1].watch(&nested::prefix(b"ann"), None).unwrap();
        let next = || watch.next(LONG).unwrap().unwrap();
        assert!(matches!((next(), next(), next()), (Change::Put(_), Change::Put(_), Change::Ready)));
        let all = nested::prefix(b"ann");
        let mut version = Write::new(&all, Operation::DeleteAll);
        version.if_version = Some(1);
        assert_eq!(open[1].write_all(&[version]).unwrap_err().code, Code::Unsupported);
        // All or nothing, with a write after it.
        let fig = key("ann", "fig");
        open[1].write_all(&[Write::new(&all, Operation::DeleteAll), Write::new(&fig, operation)]).unwrap();
        let mut told: Vec<String> =
            (0..3).map(|_| format!("{:?}", next()).split(['(', '{']).next().unwrap().into()).collect();
        told.sort();
        assert_eq!(told, ["Gone", "Gone", "Put"].map(String::from), "{kind:?}");
        let left = |collection: &Collection| -> Vec<Vec<u8>> {
            collection.list(b"").unwrap().iter().map(|entry| entry.key.to_vec()).collect()
        };
        let expected = [fig.clone(), key("anna", "plum")];
        eventually(
            "all have the rest",
            || open.iter().all(|one| left(one) == expected),
            || format!("{:?}", left(&open[0])),
        );
    }
}

#[test]
fn several_writes_are_made_together_or_not_at_all() {
    let (_nodes, open) = share(2);
    let write = |key: &'static str, operation| Write::new(key.as_bytes(), operation);
    let number = open[0].write_all(&[write("a", Operation::Put(b"1")), write("b", Operation::Put(b"2"))]).unwrap();
    open[0].wait(number, Copies::Others(1), LONG).unwrap();
    assert_eq!((text(&open[1], "a").as_deref(), text(&open[1], "b").as_deref()), (Some("1"), Some("2")));

    let mut stale = write("a", Operation::Delete);
    stale.if_version = Some(7);
    let refused = open[1].write_all(&[write("c", Operation::Put(b"3")), write("b", Operation::Delete), stale]);
    assert_eq!(refused.unwrap_err().code, Code::Changed);
    assert!(text(&open[1], "c").is_none() && text(&open[1], "b").is_some());
}

#[test]
fn a_handler_is_told_what_a_reader_is_told_until_its_handle_is_closed() {
    let (nodes, open) = share(2);
    open[0].put(b"user/1", b"ann", None).unwrap();
    eventually("both have it", || open.iter().all(|map| map.len() == 1), || format!("{:?}", open[1].len()));
    let (tell, told) = mpsc::channel();
    let watch = |collection: &Collection, from| {
        let tell = tell.clone();
        let f = move |change: Change, position: Position| {
            let what = match change {
                Change::Put(entry) => format!("+{}", String::from_utf8_lossy(&entry.key)),
                Change::Gone(key) => format!("-{}", String::from_utf8_lossy(&key)),
                other => format!("{other:?}"),
            };
            tell.send((what, position)).unwrap();
        };
        collection.on_change(b"user/", from, Box::new(f)).unwrap()
    };
    let next = || told.recv_timeout(LIMIT).unwrap();
    let first = watch(&open[1], None);
    assert_eq!([next().0, next().0], ["+user/1", "Ready"]);
    open[0].delete(b"user/1").unwrap();
    let (what, position) = next();
    assert_eq!(what, "-user/1");
    nodes[1].node.unsubscribe(first).unwrap();

    open[1].put(b"user/2", b"bo", None).unwrap();
    let again = nodes[1].node.collection(Kind::Map, "shared").unwrap();
    watch(&again, Some(position));
    assert_eq!([next().0, next().0, next().0], ["-user/1", "+user/2", "Ready"], "the last change may come again");
    again.close().unwrap();
    open[1].put(b"user/3", b"carl", None).unwrap();
    drop(tell);
    assert!(told.recv_timeout(LIMIT).is_err(), "nothing more comes, and all handlers are dropped");
}
