//! What a program learns about its node and the others while it runs, between real nodes on loopback sockets.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::{LIMIT, calm, config, eventually, set};
use bruit_core::Code;
use bruit_core::engine::Sending::Reliable;
use bruit_core::runtime::{Adopt, GossipEvent, LogSink, Node, Wait};

const LONG: Wait = Wait::For(LIMIT);

/// Two nodes that know each other. `a` logs up to this level.
fn pair(level: i32) -> (Node, Node, Arc<Mutex<Vec<String>>>) {
    let lines: Arc<Mutex<Vec<String>>> = Arc::default();
    let own = lines.clone();
    let sink = LogSink::new(level, move |_, target, text| own.lock().unwrap().push(format!("{target} {text}")));
    let mut first = config("a", &[]);
    calm(&mut first);
    let a = Node::new_with(&first, None, Adopt::default(), Some(sink)).unwrap();
    a.start().unwrap();
    let mut second = config("b", &[&a.address().unwrap().to_string()]);
    calm(&mut second);
    let b = Node::new(&second, None).unwrap();
    b.start().unwrap();
    let know = || [&a, &b].iter().all(|node| node.members().unwrap().members.len() == 2);
    eventually("they know each other", know, String::new);
    (a, b, lines)
}

#[test]
fn each_frame_is_a_line_at_level_trace_and_at_no_other() {
    for level in [7, 8] {
        let (a, b, lines) = pair(level);
        b.on_message("t", Box::new(|message| message.reply(message.data()).unwrap())).unwrap();
        a.request("b", "t", &[7; 20_000], LONG).unwrap();
        let at = b.address().unwrap();
        a.ping("b", LONG).unwrap();
        let expected = [
            format!("bruit::frames to b at {at} by UDP: PING "),
            format!("bruit::frames from b at {at} by UDP: ACK "),
            format!("bruit::frames to b at {at} by TCP: ITEM "),
            format!("bruit::frames from b at {at} by TCP: "),
        ];
        let has = |start: &String| lines.lock().unwrap().iter().any(|line| line.starts_with(start));
        if level == 8 {
            eventually("every frame is logged", || expected.iter().all(has), || lines.lock().unwrap().join("\n"));
        }
        a.stop(LONG).unwrap();
        assert_eq!(lines.lock().unwrap().iter().any(|line| line.starts_with("bruit::frames")), level == 8);
    }
}

#[test]
fn a_node_tells_what_it_has_exchanged_with_a_member() {
    let (a, b, _lines) = pair(3);
    b.on_message("t", Box::new(|_| {})).unwrap();
    a.send("b", "t", b"hello", Reliable, LONG).unwrap();
    let about = a.about("b").unwrap();
    assert_eq!((about.sent.messages, about.sent.bytes, about.reliability, about.phi), (1, 6, 100, None));
    let heard = || a.about("b").unwrap().heard.is_some_and(|ago| ago < LIMIT);
    eventually("it is heard", heard, String::new);
    eventually("it arrives", || b.about("a").unwrap().received == about.sent, String::new);
    assert_eq!(a.about("c").unwrap_err().code, Code::NotFound);
}

#[test]
fn the_highest_throughput_stays_and_that_of_now_falls_again() {
    let (a, b, _lines) = pair(3);
    b.on_message("t", Box::new(|_| {})).unwrap();
    let stat = |node: &Node, name: &str| node.stat(name).unwrap();
    for _ in 0..100 {
        a.send("b", "t", &[7; 10_000], Reliable, LONG).unwrap();
    }
    eventually("it is measured", || stat(&b, "bytes_in_peak") > 100_000, String::new);
    eventually(
        "it is measured",
        || stat(&a, "bytes_out_peak") > 100_000 && stat(&a, "messages_out_peak") > 0,
        String::new,
    );
    let rests = |name: &str| stat(&b, &format!("{name}_rate")) < stat(&b, &format!("{name}_peak"));
    eventually("the other one rests", || rests("bytes_in") && rests("messages_in"), String::new);
}

#[test]
fn what_was_exchanged_is_a_log_line_from_time_to_time() {
    let (a, _b, lines) = pair(6);
    let count = || lines.lock().unwrap().iter().filter(|line| line.starts_with("bruit::stats ")).count();
    assert_eq!(count(), 0, "it is off");
    a.set("log_stats", "10ms").unwrap();
    eventually("there are lines", || count() > 3, String::new);
    let line = lines.lock().unwrap().iter().rev().find(|line| line.starts_with("bruit::stats ")).unwrap().clone();
    for part in [" live=2 ", " bytes_in=", " messages_out=", " bytes_out_peak="] {
        assert!(line.contains(part), "{line}");
    }
    let mut off = config("a", &[]);
    off.bind = a.get("bind").unwrap();
    calm(&mut off);
    a.configure(&off).unwrap();
    // A line that was being written may still come.
    let mut seen = 0;
    eventually("there are no more", || std::mem::replace(&mut seen, count()) == count(), String::new);
}

#[test]
fn a_program_that_asks_for_it_learns_of_rounds_and_exchanges() {
    let mut config = config("a", &[]);
    set(&mut config, "sync_interval", "100ms");
    let a = Node::new(&config, None).unwrap();
    let watch = a.watch_gossip().unwrap();
    let seen: Arc<Mutex<Vec<GossipEvent>>> = Arc::default();
    let own = seen.clone();
    let id = a.on_gossip(Box::new(move |event| own.lock().unwrap().push(event.clone()))).unwrap();
    a.start().unwrap();
    let b = Node::new(&crate::support::config("b", &[&a.address().unwrap().to_string()]), None).unwrap();
    b.start().unwrap();
    let b_name = b.name();
    let know = || a.members().unwrap().members.len() == 2;
    eventually("they know each other", know, String::new);
    a.set_meta(&[("key", Some(b"value"))]).unwrap();
    let mut next = || watch.next(LONG).unwrap().expect("there is more");
    let round = std::iter::repeat_with(&mut next).find(|event| matches!(event, GossipEvent::Round { .. })).unwrap();
    let GossipEvent::Round { to, news, bytes } = round else { unreachable!() };
    assert!(to == [b_name.clone()] && news > 0 && bytes > 50, "{to:?} {news} {bytes}");
    // Nobody asked for this one.
    let mut exchanges = std::iter::repeat_with(&mut next).filter_map(|event| match event {
        GossipEvent::Exchanged { member, took, error, .. } => Some((member, took, error)),
        _ => None,
    });
    // On a busy machine an answer may come too late.
    let (member, took, _) = exchanges.find(|(_, _, error)| error.is_none()).unwrap();
    assert!(member == b_name && took > Duration::ZERO && took < LIMIT);
    let synced = a.sync(Some("b"), LONG).unwrap();
    assert!(exchanges.any(|(member, took, _)| *member == *"b" && took == synced.took));
    let has_both = || {
        let seen = seen.lock().unwrap();
        seen.iter().any(|event| matches!(event, GossipEvent::Round { .. }))
            && seen.iter().any(|event| matches!(event, GossipEvent::Exchanged { .. }))
    };
    eventually("the handler is told as well", has_both, String::new);
    a.unsubscribe(id).unwrap();
    b.stop(LONG).unwrap();
    let failed = std::iter::repeat_with(|| watch.next(LONG).unwrap().unwrap());
    let error = failed.filter_map(|event| match event {
        GossipEvent::Exchanged { error, .. } => error,
        _ => None,
    });
    assert!(error.take(1).all(|error| [Code::Timeout, Code::Unreachable].contains(&error.code)));
    a.stop(LONG).unwrap();
    while watch.next(LONG).is_ok() {}
    assert!(watch.is_closed());
}
