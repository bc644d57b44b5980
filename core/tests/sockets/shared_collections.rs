//! Collections between real nodes on real loopback sockets: what an application is promised.

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use crate::support::{LIMIT, Witness, calm, cluster, config, eventually};
use bruit_core::crdt::replica::Kind;
use bruit_core::error::Code;
use bruit_core::replication::peers::Copies;
use bruit_core::runtime::{Change, Collection, Wait};

const LONG: Wait = Wait::For(LIMIT);

/// Members with the same collection open.
fn share(count: usize, kind: Kind) -> (Vec<Witness>, Vec<Collection>) {
    let nodes = cluster(count, calm);
    let open = nodes.iter().map(|node| node.node.collection(kind, "shared").unwrap()).collect();
    (nodes, open)
}

fn text(collection: &Collection, key: &str) -> Option<String> {
    let entry = collection.get(key.as_bytes()).unwrap()?;
    Some(String::from_utf8(entry.value?.to_vec()).unwrap())
}

fn until_all(open: &[Collection], what: &str, fact: impl Fn(&Collection) -> bool) {
    eventually(
        what,
        || open.iter().all(&fact),
        || format!("{:?}", open.iter().map(Collection::len).collect::<Vec<_>>()),
    );
}

#[test]
fn a_value_is_seen_by_all_and_a_deletion_too() {
    let (nodes, open) = share(3, Kind::Map);
    let write = open[0].put(b"color", b"red", None).unwrap();
    assert_eq!(text(&open[0], "color").as_deref(), Some("red"), "own writes are read back at once");
    open[0].wait(write, Copies::All, LONG).unwrap();
    until_all(&open, "all have it", |map| text(map, "color").as_deref() == Some("red"));
    let entry = open[1].get(b"color").unwrap().unwrap();
    assert_eq!((entry.member.as_deref(), entry.is_own), (Some("n000"), false));

    open[1].put(b"color", b"blue", None).unwrap();
    until_all(&open, "the later write wins", |map| text(map, "color").as_deref() == Some("blue"));
    assert!(open[2].delete(b"color").unwrap().is_some());
    until_all(&open, "nobody has it", |map| map.get(b"color").unwrap().is_none());
    assert_eq!(open[0].delete(b"color").unwrap(), None);
    assert!(nodes[0].view().members.iter().all(|member| member.meta.is_empty()), "which are open is bruit's affair");
}

#[test]
fn an_exchange_brings_each_what_the_other_one_has() {
    let (_nodes, open) = share(3, Kind::Map);
    until_all(&open[..2], "the opening at n002 is known", |map| map.exchange(Some("n002"), LONG).is_ok());
    open[0].put(b"a", b"1", None).unwrap();
    open[2].put(b"b", b"2", None).unwrap();
    let done = open[0].exchange(Some("n002"), LONG).unwrap();
    assert_eq!((&*done.member, done.received <= 1), ("n002", true));
    assert_eq!((text(&open[0], "b").as_deref(), text(&open[2], "a").as_deref()), (Some("2"), Some("1")));
    assert!(open[1].exchange(None, LONG).is_ok());
    assert_eq!(open[0].exchange(Some("other"), LONG).unwrap_err().code, Code::NotFound);
}

#[test]
fn a_wait_needs_no_thread() {
    let (_nodes, open) = share(2, Kind::Map);
    let (tell, told) = mpsc::channel();
    let start = |others, text| {
        let (write, tell) = (open[0].put(b"k", b"v", None).unwrap(), tell.clone());
        open[0].wait_start(write, Copies::Others(others), move || tell.send(text).unwrap()).unwrap()
    };
    assert!(start(0, "nobody has to have it").is_none());
    start(1, "the other one has it");
    assert_eq!(told.recv_timeout(LIMIT), Ok("the other one has it"));
    open[0].stop_waiting(start(2, "stopped").unwrap());
    start(2, "closed").unwrap();
    open[0].close().unwrap();
    drop(tell);
    assert_eq!(told.recv_timeout(LIMIT), Err(mpsc::RecvTimeoutError::Disconnected), "both functions are gone");
}

#[test]
fn a_newcomer_gets_what_is_there_and_a_restarted_member_too() {
    let (nodes, open) = share(2, Kind::Map);
    for n in 0..5_000 {
        open[n % 2].put(format!("key {n}").as_bytes(), &[7; 100], None).unwrap();
    }
    let mut late = config("late", &[&nodes[0].address()]);
    calm(&mut late);
    let late = Witness::start(&late);
    late.until("it has joined", |late| late.alive() == 3);
    let map = late.node.collection(Kind::Map, "shared").unwrap();
    let watch = map.watch(b"", None).unwrap();
    let mut seen = 0;
    while watch.next(LONG).unwrap().expect("more comes") != Change::Ready {
        seen += 1;
    }
    eventually("it has all", || map.len() == 5_000, || format!("{} of 5000, {seen} seen", map.len()));
    assert!(map.is_complete());
}

/// The second node has not heard yet that the first one has the collection.
#[test]
fn who_opens_a_moment_later_does_not_take_an_empty_copy_for_all_there_is() {
    // A replica waits four gossip intervals for news of others, and a busy machine can stall for the default 200 ms.
    let nodes = cluster(2, |config| {
        calm(config);
        config.gossip_interval = Duration::from_millis(500);
    });
    for n in 0..10 {
        let name = format!("collection {n}");
        let [first, second] = [0, 1].map(|i| {
            let map = nodes[i].node.collection(Kind::Map, &name).unwrap();
            if i == 0 {
                map.put(b"dark", b"on", None).unwrap();
            }
            map
        });
        let watch = second.watch(b"", None).unwrap();
        while watch.next(LONG).unwrap().expect("it gets ready") != Change::Ready {}
        assert!(second.get(b"dark").unwrap().is_some(), "{name}");
        drop(first);
    }
}

#[test]
fn counters_add_up_whoever_adds_and_from_many_threads() {
    let (_nodes, open) = share(3, Kind::Counter);
    thread::scope(|scope| {
        for counter in open.iter().flat_map(|counter| [counter, counter]) {
            scope.spawn(move || (0..10_000).for_each(|n| _ = counter.add(b"hits", n % 3).unwrap()));
        }
    });
    let number = |counter: &Collection| counter.get(b"hits").unwrap().map(|entry| entry.number);
    until_all(&open, "the sum of all", |counter| number(counter) == Some(6 * 9_999));
    assert_eq!(open[0].delete(b"hits").unwrap_err().code, Code::Unsupported);
}

#[test]
fn a_watch_tells_every_key_its_last_value_and_can_go_on_later() {
    let (_nodes, open) = share(2, Kind::Map);
    open[0].put(b"user/1", b"ann", None).unwrap();
    open[0].put(b"other", b"-", None).unwrap();
    until_all(&open, "both are there", |map| map.len() == 2);
    let watch = open[1].watch(b"user/", None).unwrap();
    let next = |watch: &bruit_core::runtime::Watch| match watch.next(LONG).unwrap().expect("something comes") {
        Change::Put(entry) => format!("{}={}", String::from_utf8_lossy(&entry.key), entry.value.unwrap().len()),
        Change::Gone(key) => format!("{} gone", String::from_utf8_lossy(&key)),
        other => format!("{other:?}"),
    };
    assert_eq!((next(&watch).as_str(), u64::from(watch.position())), ("user/1=3", 0));
    assert_eq!(next(&watch), "Ready");
    open[0].put(b"user/2", b"bo", None).unwrap();
    assert_eq!(next(&watch), "user/2=2");
    open[0].delete(b"user/1").unwrap();
    assert_eq!(next(&watch), "user/1 gone");
    let position = watch.position();
    open[0].put(b"other", b"+", None).unwrap();
    until_all(&open, "it has changed", |map| text(map, "other").as_deref() == Some("+"));
    assert_eq!((watch.position(), watch.try_next()), (position, None));
    assert!(u64::from(watch.position()) > u64::from(position), "nothing of it has to be looked at again");
    drop(watch);
    open[0].put(b"user/3", b"carl", None).unwrap();
    until_all(&open, "it is there", |map| map.get(b"user/3").unwrap().is_some());
    let watch = open[1].watch(b"user/", Some(position)).unwrap();
    let mut told: Vec<String> = Vec::new();
    while told.last().is_none_or(|last| last != "Ready") {
        told.push(next(&watch));
    }
    assert!(told.contains(&"user/3=4".into()) && !told.contains(&"user/2=2".into()), "{told:?}");
    let watch = open[0].watch(b"user/", Some(position)).unwrap();
    assert_eq!(next(&watch), "Gap", "the position is another node's");
}

#[test]
fn a_value_expires_everywhere() {
    let (_nodes, open) = share(2, Kind::Set);
    open[0].insert(b"10.0.0.7", Some(Duration::from_millis(300))).unwrap();
    open[0].insert(b"10.0.0.8", None).unwrap();
    until_all(&open, "both are there", |set| set.get(b"10.0.0.8").unwrap().is_some());
    until_all(&open, "one is left", |set| set.len() == 1 && set.get(b"10.0.0.7").unwrap().is_none());
}

#[test]
fn calls_that_cannot_be_say_why_and_change_nothing() {
    let (nodes, open) = share(1, Kind::Map);
    let node = &nodes[0].node;
    let code = |result: bruit_core::Result<u64>| result.unwrap_err().code;
    assert_eq!(code(open[0].put(&[b'k'; 5_000], b"", None)), Code::TooBig);
    assert_eq!(code(open[0].put(b"k", &vec![0; 300 << 10], None)), Code::TooBig);
    assert_eq!(code(open[0].add(b"k", 1)), Code::Unsupported);
    assert_eq!(code(open[0].put_if_local(b"k", 7, b"v", None)), Code::Changed);
    assert!(open[0].is_empty());
    open[0].put_if_local(b"k", 0, b"v", None).unwrap();
    let version = open[0].get(b"k").unwrap().unwrap().version;
    open[0].put_if_local(b"k", version, b"w", None).unwrap();
    assert_eq!(code(open[0].put_if_local(b"k", version, b"x", None)), Code::Changed);

    assert_eq!(node.collection(Kind::Set, "shared").err().unwrap().code, Code::State);
    assert_eq!(node.collection(Kind::Set, "").err().unwrap().code, Code::Invalid);
    let write = open[0].put(b"k", b"v", None).unwrap();
    assert_eq!(
        open[0].wait(write, Copies::Others(1), Wait::For(Duration::from_millis(20))).unwrap_err().code,
        Code::Timeout
    );
    open[0].wait(write, Copies::All, LONG).unwrap();

    // The last handle closes it, and another kind may have the name then.
    let again = node.collection(Kind::Map, "shared").unwrap();
    drop(again);
    assert!(open[0].put(b"k", b"v", None).is_ok());
    drop(open);
    let set = node.collection(Kind::Set, "shared").unwrap();
    assert!(set.is_empty());
    node.stop(LONG).unwrap();
    assert_eq!(code(set.insert(b"k", None)), Code::State);
}

#[test]
fn what_was_written_before_a_leave_stays_with_the_others() {
    let (nodes, open) = share(3, Kind::Map);
    let mut expected = BTreeMap::new();
    for n in 0..2_000 {
        let (key, value) = (format!("{n}"), format!("{}", n * n));
        open[2].put(key.as_bytes(), value.as_bytes(), None).unwrap();
        expected.insert(key, value);
    }
    nodes[2].node.leave(LONG).unwrap();
    until_all(&open[..2], "all of it", |map| map.len() == 2_000);
    for map in &open[..2] {
        assert!(expected.iter().all(|(key, value)| text(map, key).as_ref() == Some(value)));
    }
}

/// Many more writes than the queues to the neighbours hold.
#[test]
#[cfg_attr(unix, ignore = "slow")]
fn a_leave_waits_until_a_long_burst_of_writes_has_left() {
    let (nodes, open) = share(3, Kind::Map);
    let value = [b'v'; 400];
    for n in 0..60_000 {
        open[2].put(format!("{n}").as_bytes(), &value, None).unwrap();
    }
    nodes[2].node.leave(LONG).unwrap();
    until_all(&open[..2], "all of it", |map| map.len() == 60_000);
}
