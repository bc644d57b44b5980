//! A member that can connect to one other member, and nobody to it. It does all that others do.

use std::io;
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::sync::mpsc::channel;
use std::time::Instant;

use crate::support::{KEY, LIMIT, Witness, calm, config, eventually, set};
use bruit_core::config::Config;
use bruit_core::engine::Sending;
use bruit_core::message::ToAll;
use bruit_core::runtime::{CollectionKind, Leader, LogNews, Node, Wait};
use bruit_core::view::EventKind;
use bruit_core::wire::envelope::{Envelope, HEADER, Limits};
use bruit_core::wire::frame::Frame;

const LONG: Wait = Wait::For(LIMIT);

fn member(name: &str, seeds: &[&str]) -> Config {
    let mut config = config(name, seeds);
    calm(&mut config);
    set(&mut config, "quorum", "s,x,y");
    config
}

/// It advertises an address at which nobody listens.
fn hidden(seed: &str) -> Config {
    let mut config = member("x", &[seed]);
    for (key, value) in [("reachable", "false"), ("transport", "tcp"), ("advertise", "127.1.0.9:1")] {
        set(&mut config, key, value);
    }
    config
}

/// It reaches only this address.
fn confined(to: SocketAddr) -> Node {
    let node = Node::new(&hidden(&to.to_string()), None).unwrap();
    node.on_dial(Some(Box::new(move |at| match at.parse::<SocketAddr>() {
        Ok(at) if at == to => Ok(TcpStream::connect(to)?.into()),
        _ => Err(io::ErrorKind::HostUnreachable.into()),
    })))
    .unwrap();
    node
}

#[test]
fn a_member_with_one_outgoing_connection_is_a_full_member() {
    let s = Witness::start(&member("s", &[]));
    does_everything(&confined(s.address().parse().unwrap()), &s);
}

#[cfg(feature = "websocket")]
#[test]
fn a_member_that_only_reaches_a_web_server_is_a_full_member() {
    let (mut config, at) = (member("s", &[]), crate::support::free_address());
    set(&mut config, "websocket", &at.to_string());
    let s = Witness::start(&config);
    does_everything(&Node::new(&hidden(&format!("ws://{at}")), None).unwrap(), &s);
}

/// `x` is not started yet.
fn does_everything(x: &Node, s: &Witness) {
    let y = Witness::start(&member("y", &[&s.address()]));
    y.until("y is in", |w| w.alive() == 2);
    let began = Instant::now();
    x.start().unwrap();
    let state = || format!("{}\n{}\n{:?}", s.describe(), y.describe(), x.stats());
    let alive = || x.members().unwrap().live().count();
    eventually("all list three", || alive() == 3 && s.alive() == 3 && y.alive() == 3, state);
    println!("joined after {:?}", began.elapsed());

    // Messages and requests, both ways, small and large.
    let (tell, told) = channel();
    for node in [&s.node, x, &y.node] {
        let (tell, name) = (tell.clone(), node.name().to_string());
        node.on_message(
            "t",
            Box::new(move |message| {
                let _ = tell.send((name.clone(), message.data().len()));
                let _ = message.reply(b"yes");
            }),
        )
        .unwrap();
    }
    for (from, to) in [(x, "y"), (&y.node, "x")] {
        for len in [10, 300_000] {
            from.send(to, "t", &vec![7; len], Sending::Reliable, LONG).unwrap();
            assert_eq!(told.recv_timeout(LIMIT).unwrap(), (to.into(), len));
        }
        assert_eq!(from.request(to, "t", b"?", LONG).unwrap().data(), b"yes");
        assert_eq!(told.recv_timeout(LIMIT).unwrap().0, to);
    }
    for (from, others) in [(x, ["s", "y"]), (&y.node, ["s", "x"])] {
        from.broadcast("t", b"all", ToAll::default(), LONG).unwrap();
        let mut got = [0, 1].map(|_| told.recv_timeout(LIMIT).unwrap().0);
        got.sort();
        assert_eq!(got, others);
    }

    // It holds a lock and leads, with itself among the voters, shares state, and appends to a log.
    let jobs = x.agreed("jobs").unwrap();
    drop(jobs.lock(b"nightly", LONG).unwrap());
    let (tell_lead, leads) = channel();
    let on_leader = move |leader| _ = matches!(leader, Leader::Me(..)).then(|| tell_lead.send(()));
    jobs.stand(b"leader", Box::new(on_leader)).unwrap();
    leads.recv_timeout(LIMIT).unwrap();
    let [ours, theirs] = [x, &y.node].map(|node| node.collection(CollectionKind::Map, "m").unwrap());
    ours.put(b"k", b"v", None).unwrap();
    eventually("y has the value", || theirs.get(b"k").unwrap().is_some(), state);
    x.log("l").unwrap().append("t", b"event").unwrap();
    let reader = y.node.log("l").unwrap().read("t", None).unwrap();
    let event = loop {
        match reader.next(LONG).unwrap() {
            Some(LogNews::Event(event)) => break event,
            // It has read all that was there, and the event is still on its way.
            Some(LogNews::Ready) => {}
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(*event.data, *b"event");

    // Nobody takes it for dead: each is pinged a few times more.
    let acks = [s, &y].map(|w| w.stat("acks"));
    eventually("all are answered", || [s, &y].iter().zip(acks).all(|(w, before)| w.stat("acks") > before + 4), state);
    assert!([s, &y].iter().all(|w| w.events().iter().all(|e| e.kind != EventKind::Suspect)), "{}", state());
    assert!(s.stat("packets_relayed") > 0);
    x.leave(LONG).unwrap();
    y.until("it has left", |w| w.alive() == 2);
}

/// Each packet lies in another one, and opening it takes room on the stack.
#[test]
fn a_member_cannot_nest_packets_without_end() {
    let s = Witness::start(&member("s", &[]));
    let y = Witness::start(&member("y", &[&s.address()]));
    s.until("y is in", |w| w.alive() == 2);
    let (tell, told) = channel();
    s.node.on_message("t", Box::new(move |message| _ = tell.send(message.data().to_vec()))).unwrap();
    let (run, to) = (y.view().local().run, s.view().local().run);
    let forger = Envelope::new("", &[KEY], run, [7; 32], Limits { max_sessions: 1, derive_rate: 10 });
    let sealed = |frame: &Frame<'_>| {
        let mut packet = vec![0; HEADER];
        frame.write(&mut packet);
        forger.seal(Some(to), &mut packet);
        packet
    };
    // The real y has used the first numbers.
    (0..100_000).for_each(|_| _ = sealed(&Frame::Nack { seq: 0 }));
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    for depth in [3, 10, 2] {
        let mut packet = sealed(&Frame::Message { topic: "t", data: &[depth] });
        (0..depth).for_each(|_| packet = sealed(&Frame::Relayed { packet: &packet }));
        socket.send_to(&packet, s.address()).unwrap();
    }
    assert_eq!(told.recv_timeout(LIMIT).unwrap(), [2]);
    assert!(s.stat("records_dropped") >= 2);
}
