//! Collections and logs on endpoints: among themselves in virtual time, and with a node on sockets.

use std::net::SocketAddr;
use std::sync::Arc;

use super::{Driven, Net, SECOND, at};
use crate::support::{LIMIT, Witness, calm, config, set};
use bruit_core::config::Config;
use bruit_core::endpoint::{DataEvent, Endpoint, EndpointEvent, LogCursor, ReplicaId};
use bruit_core::error::{Code, Result};
use bruit_core::runtime::store::directory::Directory;
use bruit_core::runtime::store::memory::Memory;
use bruit_core::runtime::{CollectionKind as Kind, Copies, LogNews, Operation, Wait, Write};
use bruit_core::time::Now;
use bruit_core::view::{Event, EventKind};

const _: () = {
    const fn is_shareable<T: Send + Sync>() {}
    is_shareable::<Endpoint>();
};

fn in_memory(config: &Config, address: SocketAddr, now: Now, seed: [u8; 32]) -> Result<Endpoint> {
    Endpoint::with_data(config, address, now, seed, None)
}

/// A collection or a log at one member.
type Replica = (usize, ReplicaId);

impl Net {
    pub(super) fn cluster<const N: usize>(&mut self, names: [&str; N], options: &[(&str, &str)]) -> [usize; N] {
        let all = names.map(|name| {
            let mut config = config(name, &[]);
            options.iter().for_each(|(key, value)| set(&mut config, key, value));
            self.start_by(config, &in_memory)
        });
        self.until("all know all", |net| all.iter().all(|&i| names.iter().all(|name| net.state(i, name).is_some())));
        all
    }

    fn open(&mut self, i: usize, kind: Kind) -> Replica {
        (i, self.call(i, |e, now| e.open_collection(now, kind, kind.name(), None)).unwrap())
    }

    fn open_log(&mut self, i: usize, options: Option<&Config>) -> Replica {
        (i, self.call(i, |e, now| e.open_log(now, "orders", options, None)).unwrap())
    }

    fn write(&mut self, (i, id): Replica, key: &str, operation: Operation<'_>) -> u64 {
        self.call(i, |e, now| e.write(now, id, &[Write::new(key.as_bytes(), operation)])).unwrap()
    }

    fn value(&mut self, (i, id): Replica, key: &str) -> Option<Vec<u8>> {
        self.call(i, |e, now| e.get(now, id, key.as_bytes())).unwrap().map(|entry| entry.value.unwrap().to_vec())
    }

    fn append(&mut self, (i, id): Replica, data: &[u8]) -> Result<u64> {
        self.call(i, |e, now| e.append(now, id, &[("fruit", data)]))
    }

    fn notifications(&self, (i, id): Replica) -> impl Iterator<Item = &DataEvent> {
        self.places[i].events.iter().filter_map(move |event| match event {
            EndpointEvent::Data { replica, event } if *replica == id => Some(event),
            _ => None,
        })
    }

    fn until_notified(&mut self, replicas: &[Replica], event: DataEvent) {
        let what = format!("{event:?}");
        self.until(&what, |net| replicas.iter().all(|&replica| net.notifications(replica).any(|got| *got == event)));
    }

    /// Waits up to five seconds for acknowledgements.
    fn confirm(&mut self, (i, id): Replica, write: u64, copies: Copies) -> Result<()> {
        let wait = self.call(i, |e, now| e.wait(now, id, write, copies, SECOND * 5))?;
        self.until("the wait ends", |net| result(&net.places[i].events, wait).is_some());
        result(&self.places[i].events, wait).unwrap()
    }

    /// Returns the status of `LEAVE_DONE`, and the warnings before it.
    fn leave(&mut self, i: usize) -> (i32, Vec<String>) {
        self.call(i, |e, now| e.leave(now, SECOND * 10)).unwrap();
        let events = |net: &Net| -> Vec<Event> {
            let all = net.places[i].events.iter();
            all.filter_map(|e| if let EndpointEvent::Cluster(e) = e { Some(e.clone()) } else { None }).collect()
        };
        self.until("it has left", |net| events(net).iter().any(|e| e.kind == EventKind::LeaveDone));
        let events = events(self);
        let done = events.iter().position(|e| e.kind == EventKind::LeaveDone).unwrap();
        let warnings = events[..done].iter().filter(|e| e.kind == EventKind::Warning);
        (events[done].status, warnings.map(|e| format!("{e:?}")).collect())
    }

    /// Reads `count` events, and only after a `Readable` notification. A gap is returned as its text.
    fn read(&mut self, (i, id): Replica, count: usize) -> Vec<String> {
        let mut cursor = self.call(i, |e, _| e.cursor(id, "", None)).unwrap();
        let (mut items, mut seen) = (Vec::new(), 0);
        self.until("the events arrive", |net| {
            let notified = net.notifications((i, id)).filter(|event| **event == DataEvent::Readable).count();
            if std::mem::replace(&mut seen, notified) < notified {
                items.extend(net.call(i, |e, now| drain(e, now, &mut cursor)));
            }
            items.len() >= count
        });
        items
    }
}

fn drain(endpoint: &mut Endpoint, now: Now, cursor: &mut LogCursor) -> Vec<String> {
    let describe = |news| match news {
        LogNews::Event(event) => Some(String::from_utf8(event.data.to_vec()).unwrap()),
        LogNews::Ready => None,
        gap => Some(format!("{gap:?}")),
    };
    std::iter::from_fn(|| endpoint.read(now, cursor).unwrap()).filter_map(describe).collect()
}

fn result(events: &[EndpointEvent], id: u64) -> Option<Result<()>> {
    events.iter().find_map(|event| match event {
        EndpointEvent::Confirmed { wait, result } if *wait == id => Some(result.clone()),
        _ => None,
    })
}

#[test]
fn collections_of_every_kind_converge_deterministically_under_loss() {
    let run = |seed| {
        let mut net = Net::new(seed, 10);
        let all = net.cluster(["a", "b", "c"], &[]);
        let [maps, sets, counters, texts] =
            [Kind::Map, Kind::Set, Kind::Counter, Kind::Text].map(|kind| all.map(|i| net.open(i, kind)));
        for i in all {
            net.write(maps[i], "shared", Operation::Put(&[i as u8]));
            net.write(sets[i], &format!("{i}"), Operation::Insert);
            net.write(counters[i], "hits", Operation::Add(1 << i));
            net.call(i, |e, now| e.insert_text(now, texts[i].1, 0, &format!("x{i}"))).unwrap();
            net.call(i, |e, now| e.delete_text(now, texts[i].1, 0..1)).unwrap();
        }
        for &replica in [maps, sets, counters, texts].as_flattened() {
            net.confirm(replica, 0, Copies::Others(2)).unwrap();
        }
        for i in all {
            assert_eq!(net.value(maps[i], "shared").unwrap(), net.value(maps[0], "shared").unwrap());
            assert_eq!(net.call(i, |e, now| e.get(now, counters[i].1, b"hits")).unwrap().unwrap().number, 7);
            assert_eq!(net.call(i, |e, now| e.list(now, sets[i].1, b"")).unwrap().len(), 3);
            let is_changed = |key: u8| {
                net.notifications(sets[i])
                    .any(|event| matches!(event, DataEvent::Changed(keys) if keys.iter().any(|one| **one == [key])))
            };
            assert!(b"012".iter().all(|&key| is_changed(key)));
            let mut copy = String::new();
            for event in net.notifications(texts[i]) {
                let DataEvent::Edited(edits) = event else { continue };
                edits.iter().for_each(|edit| copy.replace_range(edit.at..edit.at + edit.deleted, &edit.inserted));
            }
            assert_eq!(copy.len(), 3);
            assert_eq!(copy, net.call(0, |e, _| e.text(texts[0].1)).unwrap());
        }
        net.sent
    };
    assert!((0..4).all(|seed| run(seed) == run(seed)));
}

#[test]
fn a_wait_for_a_majority_is_confirmed_times_out_or_is_canceled() {
    let mut net = Net::new(1, 0);
    let [a, b, c] = net.cluster(["a", "b", "c"], &[]).map(|i| net.open(i, Kind::Map));
    net.until_notified(&[a, b, c], DataEvent::Ready);
    net.kill(c.0);
    let write = net.write(a, "key", Operation::Put(b"1"));
    net.confirm(a, write, Copies::Majority).unwrap();
    assert_eq!(net.value(b, "key").unwrap(), b"1");

    net.kill(b.0);
    let (write, began) = (net.write(a, "key", Operation::Put(b"2")), net.mono);
    assert_eq!(net.confirm(a, write, Copies::Majority).unwrap_err().code, Code::Timeout);
    assert_eq!(net.mono, began + SECOND * 5);

    let wait = net.call(a.0, |e, now| e.wait(now, a.1, write, Copies::Majority, SECOND * 5)).unwrap();
    net.call(a.0, |e, now| e.close(now, a.1)).unwrap();
    net.until_notified(&[a], DataEvent::Closed);
    assert_eq!(result(&net.places[a.0].events, wait).unwrap().unwrap_err().code, Code::Canceled);
}

#[test]
fn a_late_joiner_reads_the_whole_log() {
    let mut net = Net::new(2, 5);
    let [a] = net.cluster(["a"], &[]).map(|i| net.open_log(i, None));
    let events: Vec<String> = (0..1000).map(|n| format!("event {n}")).collect();
    events.iter().for_each(|event| _ = net.append(a, event.as_bytes()).unwrap());
    net.until_notified(&[a], DataEvent::Ready);
    let b = net.start_by(config("b", &[]), &in_memory);
    let log = net.call(b, |e, now| e.open_log(now, "orders", None, Some(Arc::new(Memory::default())))).unwrap();
    assert_eq!(net.read((b, log), 1000), events);
}

#[test]
fn a_cursor_that_retention_has_overtaken_gets_a_gap() {
    let mut net = Net::new(3, 0);
    let [a] = net.cluster(["a"], &[("keep_events", "10")]).map(|i| net.open_log(i, None));
    net.append(a, b"first").unwrap();
    let mut cursor = net.call(a.0, |e, _| e.cursor(a.1, "", None)).unwrap();
    assert_eq!(net.call(a.0, |e, now| drain(e, now, &mut cursor)), ["first"]);
    // Retention removes whole spans of 4,096 events.
    let events: Vec<String> = (0..5000).map(|n| format!("{n}")).collect();
    events.iter().for_each(|event| _ = net.append(a, event.as_bytes()).unwrap());
    let end = net.mono + SECOND;
    net.until("retention has run", |net| net.mono > end);
    let mut resumed = net.call(a.0, |e, _| e.cursor(a.1, "", Some(cursor.place()))).unwrap();
    let read = net.call(a.0, |e, now| drain(e, now, &mut resumed));
    let missed = events.len() + 1 - read.len();
    assert_eq!(read[0], format!("Gap(Some({missed}))"));
    assert_eq!(read[1..], events[missed..]);
}

#[test]
fn endpoints_that_vote_agree_on_a_total_order() {
    let mut net = Net::new(4, 0);
    let logs =
        net.cluster(["a", "b", "c"], &[("quorum", "a,b,c"), ("one_order", "true")]).map(|i| net.open_log(i, None));
    for n in 0..30 {
        net.append(logs[n % 3], format!("{n}").as_bytes()).unwrap();
    }
    let [a, b, c] = logs.map(|log| net.read(log, 30));
    assert!(a.len() == 30 && a == b && a == c && !a.concat().contains("Gap"), "{a:?} {b:?} {c:?}");
}

#[test]
fn a_leave_hands_over_writes_that_still_wait_for_credit() {
    let mut net = Net::new(5, 0);
    let all = net.cluster(["a", "b"], &[]);
    let (maps, logs) = (all.map(|i| net.open(i, Kind::Map)), all.map(|i| net.open_log(i, None)));
    net.until_notified(&[maps, logs].concat(), DataEvent::Ready);
    let large = vec![b'x'; 200_000];
    let fill = |net: &mut Net| (0..1000).find(|_| net.append(logs[1], &large).is_err()).expect("backpressure");
    let mut count = fill(&mut net);
    assert_eq!(net.append(logs[1], &large).unwrap_err().code, Code::Busy);
    net.until_notified(&logs[1..], DataEvent::Writable);
    count += fill(&mut net);
    net.write(maps[1], "last", Operation::Put(b"word"));

    assert_eq!(net.leave(1), (0, Vec::new()));
    assert_eq!(net.append(logs[1], b"").unwrap_err().code, Code::State);
    assert_eq!(net.value(maps[1], "last").unwrap(), b"word");
    net.kill(1);
    assert_eq!(net.value(maps[0], "last").unwrap(), b"word");
    let mut cursor = net.call(0, |e, _| e.cursor(logs[0].1, "", None)).unwrap();
    assert_eq!(net.call(0, |e, now| drain(e, now, &mut cursor)).len(), count);
}

#[test]
fn an_endpoint_parks_the_map_of_a_last_replica() {
    let mut net = Net::new(6, 0);
    let [a, b] = net.cluster(["a", "b"], &[]);
    let map = net.open(a, Kind::Map);
    net.write(map, "key", Operation::Put(b"1"));
    assert_eq!(net.leave(a), (0, Vec::new()));
    let map = net.open(b, Kind::Map);
    assert_eq!(net.value(map, "key").unwrap(), b"1");
}

#[test]
fn a_leave_that_loses_writes_warns_before_it_is_done() {
    let mut net = Net::new(6, 0);
    let [a, _] = net.cluster(["a", "b"], &[("park_bytes", "0")]);
    let map = net.open(a, Kind::Map);
    net.write(map, "key", Operation::Put(b"1"));
    let (_, warnings) = net.leave(a);
    assert!(matches!(&warnings[..], [text] if text.contains("no member that stays has it open")), "{warnings:?}");
}

#[test]
fn a_closed_map_is_handed_over_before_its_name_can_be_reopened() {
    let mut net = Net::new(7, 0);
    let [a, b] = net.cluster(["a", "b"], &[]).map(|i| net.open(i, Kind::Map));
    net.until_notified(&[a, b], DataEvent::Ready);
    net.write(a, "key", Operation::Put(b"1"));
    net.call(a.0, |e, now| e.close(now, a.1)).unwrap();
    assert_eq!(net.call(a.0, |e, now| e.open_collection(now, Kind::Map, "map", None)).unwrap_err().code, Code::Busy);
    net.until_notified(&[a], DataEvent::Closed);
    let reopened = net.open(a.0, Kind::Map);
    net.until_notified(&[reopened], DataEvent::Ready);
    assert_eq!(net.value(reopened, "key").unwrap(), b"1");
    assert_eq!(net.call(a.0, |e, now| e.get(now, a.1, b"key")).unwrap_err().code, Code::State);
}

#[test]
fn a_leave_ends_the_hand_over_of_a_closed_map_before_it_is_done() {
    let mut net = Net::new(7, 0);
    let [a, b] = net.cluster(["a", "b"], &[]).map(|i| net.open(i, Kind::Map));
    net.until_notified(&[a, b], DataEvent::Ready);
    net.write(b, "key", Operation::Put(b"1"));
    net.until("it arrives", |net| net.value(a, "key").is_some());
    net.call(a.0, |e, now| e.close(now, a.1).and_then(|()| e.leave(now, std::time::Duration::ZERO))).unwrap();
    let is_done = |event: &EndpointEvent| matches!(event, EndpointEvent::Cluster(e) if e.kind == EventKind::LeaveDone);
    net.until("it has left", |net| net.places[a.0].events.iter().any(is_done));
    let mut before = net.places[a.0].events.iter().take_while(|event| !is_done(event));
    assert!(before.any(|event| matches!(event, EndpointEvent::Data { event: DataEvent::Closed, .. })));
    assert_eq!(net.call(a.0, |e, _| e.poll_timeout()), None);
}

#[test]
fn unpolled_changes_are_bounded() {
    let mut net = Net::new(8, 0);
    let [map] = net.cluster(["a"], &[("inbox_bytes", "64KiB")]).map(|i| net.open(i, Kind::Map));
    (0..100).for_each(|n| _ = net.write(map, &format!("{n:1000}"), Operation::Put(b"")));
    net.until_notified(&[map], DataEvent::Overflow);
    assert!(!net.notifications(map).any(|event| matches!(event, DataEvent::Changed(_))));
}

#[test]
fn a_journal_survives_a_crash_after_its_flush_and_a_leave_at_any_time() {
    let path = std::env::temp_dir().join(format!("bruit-endpoint-{}", std::process::id()));
    let start = |run: u8| {
        let (mut net, files) = (Net::new(9, 0), Arc::new(Directory::open(&path).unwrap()));
        net.mono = net.mono + SECOND * 100 * run.into();
        let new = move |config: &Config, address, now, _| {
            Endpoint::with_data(config, address, now, [run; 32], Some(files.clone()))
        };
        let a = net.start_by(config("a", &[]), &new);
        (net.open(a, Kind::Map), net)
    };
    let (map, mut net) = start(1);
    net.write(map, "before the crash", Operation::Put(b"1"));
    let end = net.mono + SECOND;
    net.until("the journal is flushed", |net| net.mono > end);
    drop(net);

    let (map, mut net) = start(2);
    net.write(map, "before the leave", Operation::Put(b"2"));
    assert_eq!(net.leave(map.0), (0, Vec::new()));
    drop(net);

    let (map, mut net) = start(3);
    let values = ["before the crash", "before the leave"].map(|key| net.value(map, key));
    net.leave(map.0);
    net.call(map.0, |e, now| e.handle_timeout(now));
    assert_eq!(net.call(map.0, |e, _| e.poll_timeout()), None);
    drop(net);
    std::fs::remove_dir_all(&path).unwrap();
    assert_eq!(values, [Some(b"1".to_vec()), Some(b"2".to_vec())]);
}

#[test]
fn misuse_gives_errors_that_name_the_cause() {
    #[track_caller]
    fn fails<T: std::fmt::Debug>(result: Result<T>, code: Code, text: &str) {
        let error = result.unwrap_err();
        assert!(error.code == code && error.text.contains(text), "{error}");
    }
    let mut net = Net::new(10, 0);
    let ([a], plain) = (net.cluster(["a"], &[]), net.start("plain"));
    fails(net.call(plain, |e, now| e.open_log(now, "orders", None, None)), Code::State, "Endpoint::with_data");
    let (map, text, log) = (net.open(a, Kind::Map).1, net.open(a, Kind::Text).1, net.open_log(a, None).1);
    let mut options = config("a", &[]);
    (options.one_order, options.window) = (true, SECOND);
    net.call(a, |e, now| {
        fails(e.open_collection(now, Kind::Map, "", None), Code::Invalid, "expected 1 to 255 bytes");
        fails(e.open_collection(now, Kind::Map, "map", None), Code::State, "already open");
        fails(e.open_collection(now, Kind::Set, "map", None), Code::State, "as a map, not as a set");
        fails(e.open_collection(now, Kind::Set, "set", Some(&options)), Code::Invalid, "has no window");
        fails(e.open_log(now, "ordered", Some(&options), None), Code::State, "needs voters");
        fails(e.write(now, map, &[Write::new(b"key", Operation::Add(1))]), Code::Unsupported, "to a map");
        fails(e.write(now, log, &[]), Code::Unsupported, "expected a collection");
        fails(e.append(now, map, &[]), Code::Unsupported, "expected a log");
        fails(e.append(now, log, &[("\n", b"")]), Code::Invalid, "control characters");
        fails(e.get(now, text, b"key"), Code::Unsupported, "a text has no keys");
        fails(e.insert_text(now, text, 1, "x"), Code::Invalid, "at");
        fails(e.wait(now, map, 7, Copies::All, SECOND), Code::Invalid, "there is no write 7");
        e.close(now, log).unwrap();
        fails(e.close(now, log), Code::State, "closed");
    });
}

#[test]
fn an_endpoint_and_a_node_share_a_map_and_a_log() {
    let mut config = config("node", &[]);
    calm(&mut config);
    let witness = Witness::start(&config);
    let (prices, orders) = (witness.node.collection(Kind::Map, "prices").unwrap(), witness.node.log("orders").unwrap());
    prices.put(b"apple", b"3", None).unwrap();
    orders.append("fruit", b"from the node").unwrap();

    let mut driven = Driven::start("driven", &witness.address(), &in_memory);
    let now = at(driven.began);
    let map = driven.endpoint.open_collection(now, Kind::Map, "prices", None).unwrap();
    let log = driven.endpoint.open_log(now, "orders", None, None).unwrap();
    let (mut cursor, mut read) = (driven.endpoint.cursor(log, "", None).unwrap(), Vec::new());
    driven.until("the node's data arrives", |driven| {
        read.extend(drain(&mut driven.endpoint, at(driven.began), &mut cursor));
        !read.is_empty() && driven.endpoint.get(at(driven.began), map, b"apple").unwrap().is_some()
    });
    assert_eq!(read, ["from the node"]);

    let now = at(driven.began);
    let write = driven.endpoint.write(now, map, &[Write::new(b"pear", Operation::Put(b"4"))]).unwrap();
    let wait = driven.endpoint.wait(now, map, write, Copies::Majority, LIMIT).unwrap();
    driven.until("the node acknowledges", |driven| result(&driven.events, wait).is_some());
    result(&driven.events, wait).unwrap().unwrap();
    assert_eq!(prices.get(b"pear").unwrap().unwrap().member.as_deref(), Some("driven"));

    let now = at(driven.began);
    driven.endpoint.append(now, log, &[("fruit", b"from the endpoint")]).unwrap();
    driven.endpoint.leave(now, LIMIT).unwrap();
    let is_done =
        |e: &EndpointEvent| matches!(e, EndpointEvent::Cluster(e) if e.kind == EventKind::LeaveDone && e.status == 0);
    driven.until("the endpoint has left", |driven| driven.events.iter().any(is_done));
    let reader = orders.read("", None).unwrap();
    let is_ours = |news| matches!(news, LogNews::Event(event) if *event.data == *b"from the endpoint");
    assert!(std::iter::from_fn(|| reader.next(Wait::Now).unwrap()).any(is_ours));
}
