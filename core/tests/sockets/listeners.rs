//! What listeners get, between real nodes on real loopback sockets: broadcasts from before they came, and what each
//! message says of its way.

use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, SystemTime};

use crate::support::{LIMIT, calm, cluster, config, eventually};
use bruit_core::engine::Sending;
use bruit_core::error::Code;
use bruit_core::message::{ToAll, Verdict};
use bruit_core::runtime::{Message, Node, Wait};

const LONG: Wait = Wait::For(LIMIT);
const ORDERED: ToAll = ToAll { loopback: false, ordered: true };

fn numbers(told: &Receiver<Message>, count: usize) -> Vec<u64> {
    (0..count).map(|_| told.recv_timeout(LIMIT).expect("it comes").number()).collect()
}

#[test]
fn a_late_listener_gets_everything_once_and_others_only_what_is_new() {
    let nodes = cluster(2, calm);
    let first = &nodes[0].node;
    for i in 1..=50 {
        let (topic, data) = if i % 5 == 0 { ("other", "x") } else { ("news", "y") };
        assert_eq!(first.broadcast(topic, data.as_bytes(), ORDERED, LONG).unwrap(), i);
    }
    let mut config = config("late", &[&first.address().unwrap().to_string()]);
    calm(&mut config);
    let late = Node::new(&config, None).unwrap();
    let listen = |topic: &str, with_history: bool| {
        let (tell, told) = channel();
        let f = Box::new(move |m: &Message| tell.send(m.clone()).expect("the test listens"));
        let id = if with_history { late.on_message_with_history(topic, f) } else { late.on_message(topic, f) };
        (id.unwrap(), told)
    };
    // One registers before the start, and others on the running node.
    let (_, early) = listen("news", true);
    late.start().unwrap();
    let ((_, all), (_, plain)) = (listen("*", true), listen("news", false));
    let queue = late.message_queue_with_history("other").unwrap();
    // What is sent to this node alone does not wait for the history.
    eventually("they find each other", || first.members().unwrap().members.len() == 3, String::new);
    first.send("late", "news", b"to you", Sending::Reliable, LONG).unwrap();
    // What was sent some milliseconds before the start may count as new.
    let next = |told: &Receiver<Message>, from: u64| {
        std::iter::from_fn(|| told.recv_timeout(LIMIT).ok()).find(|m| m.number() == 0 || m.number() >= from)
    };
    assert_eq!(next(&plain, 51).unwrap().data(), b"to you");
    let news: Vec<u64> = (1..=50).filter(|i| i % 5 != 0).collect();
    let take_news = |told: &Receiver<Message>, count: usize| {
        let mut found = numbers(told, count + 1);
        let direct = found.iter().position(|&number| number == 0).expect("one message has no number");
        found.remove(direct);
        found
    };
    assert_eq!(take_news(&early, 40), news);
    assert_eq!(take_news(&all, 50), (1..=50).collect::<Vec<_>>());
    for i in (5..=50).step_by(5) {
        assert!(queue.wait(LONG));
        assert_eq!(queue.try_next().map(|message| message.number()), Some(i));
    }
    assert_eq!(late.kept("other").unwrap().len(), 10);
    assert_eq!(first.kept("*").unwrap().len(), 50);
    for i in 51..=60 {
        first.broadcast("news", b"new", ORDERED, LONG).unwrap();
        for told in [&early, &all] {
            assert_eq!(numbers(told, 1), [i]);
        }
        assert_eq!(next(&plain, 51).map(|message| message.number()), Some(i));
    }
    assert!(queue.try_next().is_none());
    assert_eq!(late.on_message_with_history("a\nb", Box::new(|_| {})).unwrap_err().code, Code::Invalid);
    late.stop(LONG).unwrap();
}

#[test]
fn a_message_says_its_number_its_times_and_through_whom_it_came() {
    let nodes = cluster(2, calm);
    let (tell, told) = channel();
    nodes[1].node.on_message("t", Box::new(move |m| _ = tell.send(m.clone()))).unwrap();
    // The node reads a clock that may be some milliseconds old.
    let (before, name) = (SystemTime::now() - Duration::from_millis(100), nodes[0].node.name());
    let number = nodes[0].node.broadcast("t", b"", ToAll::default(), LONG).unwrap();
    let message = told.recv_timeout(LIMIT).unwrap();
    let (sent, received) = (message.sent().unwrap(), message.received());
    assert!(before <= sent && sent <= received && received <= SystemTime::now());
    assert_eq!((message.number(), message.through()), (number, Some(name.clone())));
    let to = nodes[1].node.name();
    let receipt = nodes[0].node.send(&to, "t", b"", Sending::Receipt, LONG).unwrap();
    let message = told.recv_timeout(LIMIT).unwrap();
    assert_eq!((Some(message.number()), message.sent(), message.through()), (receipt, None, Some(name)));
    assert!(message.received() >= received);
}

#[test]
fn excluded_members_pass_a_broadcast_on_and_do_not_deliver_it() {
    let nodes = cluster(4, calm);
    let (tell, told) = channel();
    for witness in &nodes {
        let (tell, name) = (tell.clone(), witness.node.name());
        witness.node.on_message("t", Box::new(move |m| _ = tell.send((name.clone(), m.number())))).unwrap();
    }
    let names: Vec<String> = nodes.iter().map(|witness| witness.node.name().to_string()).collect();
    let all = ToAll { loopback: true, ordered: true };
    let number = nodes[0].node.broadcast_except("t", b"", all, &[&names[1], &names[0]], LONG).unwrap();
    let reach = nodes[0].node.broadcast_except_wait("t", b"", all, &[&names[1]], LONG).unwrap();
    assert_eq!((reach.listed, reach.reached), (2, 2));
    let mut heard: Vec<(String, u64)> =
        (0..5).map(|_| told.recv_timeout(LIMIT).unwrap()).map(|(name, number)| (name.to_string(), number)).collect();
    heard.sort();
    let mut expected = vec![(names[0].clone(), number + 1)];
    expected.extend(names[2..].iter().flat_map(|name| [(name.clone(), number), (name.clone(), number + 1)]));
    expected.sort();
    assert_eq!(heard, expected);
    let error = nodes[0].node.broadcast_except("t", b"", all, &[""], LONG).unwrap_err();
    assert_eq!(error.code, Code::Invalid);
}

#[test]
fn a_validator_can_keep_a_broadcast_from_going_on() {
    let nodes = cluster(2, calm);
    let (tell, told) = channel();
    let witness = &nodes[1].node;
    witness
        .on_validate(
            "t",
            Box::new(|m| {
                if m.data() == b"here" {
                    m.keep_here();
                }
                Verdict::Accept
            }),
        )
        .unwrap();
    witness.on_message("t", Box::new(move |m| _ = tell.send(m.data().to_vec()))).unwrap();
    for data in [&b"here"[..], b"all"] {
        nodes[0].node.broadcast("t", data, ORDERED, LONG).unwrap();
        assert_eq!(told.recv_timeout(LIMIT).unwrap(), data);
    }
    let kept: Vec<Vec<u8>> = witness.kept("t").unwrap().iter().map(|m| m.data().to_vec()).collect();
    assert_eq!(kept, [b"all"]);
}
