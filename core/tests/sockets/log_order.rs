//! Event logs with `one_order`: readers get all events in one order, the same at all members.

use std::thread;
use std::time::Duration;

use crate::support::{calm, config};
use bruit_core::error::Code;
use bruit_core::runtime::{LogAccess, LogNews, LogReader, Wait};
use bruit_core::{Config, Node};

const SOON: Wait = Wait::For(Duration::from_secs(30));

fn node(name: &str, seed: Option<&Node>) -> Node {
    let address = seed.map(|seed| seed.address().unwrap().to_string());
    let mut config = config(name, &address.iter().map(|a| &**a).collect::<Vec<_>>());
    // With shorter timers, a busy machine deposes each leader before it has granted the sequencer's lock.
    calm(&mut config);
    for (key, value) in [("quorum", "a,b,c"), ("quorum_lease", "3s"), ("one_order", "true")] {
        config.set(key, value).unwrap();
    }
    let node = Node::new(&config, None).unwrap();
    node.start().unwrap();
    node
}

/// The next events, and the place after each.
#[track_caller]
fn events(reader: &LogReader, count: usize) -> Vec<(Vec<u8>, u64)> {
    let mut events = Vec::new();
    while events.len() < count {
        let next = reader.next(SOON).unwrap();
        match next.unwrap_or_else(|| panic!("no event comes after {} of {count}", events.len())) {
            LogNews::Event(event) => events.push((event.data.to_vec(), reader.place().into())),
            LogNews::Ready => {}
            other => panic!("{other:?} instead of an event"),
        }
    }
    events
}

#[test]
fn all_members_get_all_events_in_the_same_order_also_after_the_leader_has_died() {
    let a = node("a", None);
    let mut nodes = [node("b", Some(&a)), node("c", Some(&a)), node("d", Some(&a)), a].map(Some);
    let logs: Vec<_> = nodes.iter().flatten().map(|node| node.log("orders").unwrap()).collect();
    let readers: Vec<_> = logs.iter().map(|log| log.read("", None).unwrap()).collect();
    let write = |from: u32, logs: &[bruit_core::runtime::EventLog]| {
        thread::scope(|scope| {
            for (member, log) in logs.iter().enumerate() {
                scope.spawn(move || {
                    for n in from..from + 200 {
                        log.append("", format!("{member}:{n}").as_bytes()).unwrap();
                    }
                });
            }
        });
    };
    write(0, &logs);
    let first = events(&readers[0], 800);
    assert!(first.is_sorted_by_key(|(_, number)| *number));
    for reader in &readers[1..] {
        assert_eq!(events(reader, 800), first);
    }
    // Whoever orders the events may be the one that dies.
    drop((logs[0].close(), nodes[0].take().map(|node| node.free())));
    write(200, &logs[1..]);
    let second = events(&readers[1], 600);
    assert!(second[0].1 > first[799].1);
    for reader in &readers[2..] {
        assert_eq!(events(reader, 600), second);
    }

    // A newcomer gets the same, and can begin in the middle.
    let e = node("e", nodes[3].as_ref());
    let log = e.log("orders").unwrap();
    let all = events(&log.read("", None).unwrap(), 1400);
    assert_eq!(all, [first, second].concat());
    let place = all[999].1;
    assert_eq!(events(&log.read("", Some(place.into())).unwrap(), 400), all[1000..]);
    // Others do not see how the order is made.
    let f = node("f", nodes[3].as_ref());
    let log = f.log_with("orders", Some(&Config::new()), None).unwrap();
    assert_eq!(events(&log.read("", None).unwrap(), 1400).len(), 1400);
}

#[test]
fn members_that_may_not_read_everything_have_the_same_order() {
    let a = node("a", None);
    let nodes = [node("b", Some(&a)), node("c", Some(&a)), a];
    let mut access = LogAccess::default();
    access.limit("secret", "a,b", "*").unwrap();
    let logs = nodes.each_ref().map(|node| node.log_for("orders", access.clone(), None, None).unwrap());
    for n in 0..90u8 {
        logs[usize::from(n % 3)].append(if n % 2 == 0 { "open" } else { "secret" }, &[n]).unwrap();
    }
    let [b, c, a] = logs.each_ref().map(|log| log.read("", None).unwrap());
    let all = events(&a, 90);
    assert_eq!(events(&b, 90), all);
    // An own event can always be read by the member that wrote it.
    let open: Vec<_> = all.into_iter().filter(|(data, _)| data[0] % 2 == 0 || data[0] % 3 == 1).collect();
    assert_eq!(events(&c, open.len()), open);
}

#[test]
fn without_voters_there_is_no_common_order() {
    let mut config = config("a", &[]);
    config.set("one_order", "true").unwrap();
    let node = Node::new(&config, None).unwrap();
    node.start().unwrap();
    let refused = node.log("orders").err().expect("it is refused");
    assert_eq!(refused.code, Code::State);
}
