//! A member that can connect to one other member, and nobody to it. It does all that others do.

use std::io;
use std::net::{TcpStream, UdpSocket};
use std::sync::mpsc::channel;
use std::time::Instant;

use crate::support::{KEY, LIMIT, Witness, calm, config, eventually, free_address, set};
use bruit_core::config::Config;
use bruit_core::engine::Sending;
use bruit_core::message::ToAll;
use bruit_core::runtime::{CollectionKind, Leader, LogNews, Node, Wait};
use bruit_core::view::EventKind;
use bruit_core::wire::encryption::{Envelope, HEADER, Limits};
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

/// It reaches only its seeds.
fn confined(config: &Config) -> Node {
    let (node, seeds) = (Node::new(config, None).unwrap(), config.seeds.clone());
    node.on_dial(Some(Box::new(move |at| match seeds.iter().any(|seed| seed == at) {
        true => Ok(TcpStream::connect(at)?.into()),
        false => Err(io::ErrorKind::HostUnreachable.into()),
    })))
    .unwrap();
    node
}

#[test]
fn a_member_with_one_outgoing_connection_is_a_full_member() {
    let s = Witness::start(&member("s", &[]));
    does_everything(&confined(&hidden(&s.address())), &s);
}

#[cfg(feature = "websocket")]
#[test]
fn a_member_that_only_reaches_a_web_server_is_a_full_member() {
    let (mut config, at) = (member("s", &[]), free_address());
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
    // A log ends with its last handle, and y may open it only after the event has passed.
    let log = x.log("l").unwrap();
    log.append("t", b"event").unwrap();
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

/// The member went on sending through its first relay after that had ended, and never made a second link again.
#[test]
fn the_relays_of_a_member_can_restart_one_after_another() {
    let y = Witness::start(&member("y", &[]));
    y.node.on_message("t", Box::new(|message| _ = message.reply(b"yes"))).unwrap();
    let relay = |name: &str, at: &str| {
        let mut config = member(name, &[&y.address()]);
        config.bind = at.into();
        Witness::start(&config)
    };
    let seeds = [free_address(), free_address()].map(|at| at.to_string());
    let mut relays = vec![relay("r0", &seeds[0]), relay("r1", &seeds[1])];
    y.until("the relays are in", |y| y.alive() == 3);
    let mut config = hidden(&seeds[0]);
    config.seeds = seeds.to_vec();
    set(&mut config, "link_idle", "3s");
    // A call that a crash has interrupted keeps others to that address waiting.
    set(&mut config, "join_timeout", "2s");
    let x = confined(&config);
    x.start().unwrap();
    let state = || format!("{}\n{:?}", y.describe(), x.stats());
    for (i, at) in seeds.iter().enumerate() {
        let is_in = || y.alive() == 4 && x.members().unwrap().live().count() == 4;
        let has_joined = |relay: &Witness| relay.stat("joins_accepted") > 0;
        eventually("x has links with both", || is_in() && relays.iter().all(has_joined), state);
        relays.remove(0).crash();
        assert_eq!(x.request("y", "t", b"?", LONG).unwrap().data(), b"yes");
        relays.push(relay(&format!("r{i}"), at));
    }
    assert!(!y.told(EventKind::Dead, "x"), "{}", state());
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
