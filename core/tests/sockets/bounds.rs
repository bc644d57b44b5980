//! Limits of a node's runtime that are reached on purpose, names that do not resolve, peers that do not answer, and the
//! errors that follow. Most tests use real loopback sockets; some need a simulated stage.

use std::cell::RefCell;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::stage::{Stage, ms};
use crate::support::relay::Relay;
use crate::support::{LIMIT, Witness, all_list, cluster, config, eventually, free_address, set, until_all};
use bruit_core::config::Config;
use bruit_core::error::Code;
use bruit_core::id::{Epoch, Incarnation, RunId, Version};
use bruit_core::runtime::{NodeState, Wait};
use bruit_core::time::Instant;
use bruit_core::view::{EventKind, MemberState};
use bruit_core::wire::encryption::{Envelope, HEADER, Handshake, Limits, Sessions};
use bruit_core::wire::frame::{Entries, Frame, Frames, Record, Traits};
use bruit_core::wire::stream::{StreamReader, write_record};
use bruit_proto::wire::cursor::Writer;
use bruit_proto::wire::tools::Tool;

const FOR: Wait = Wait::For(LIMIT);

/// Metadata that is too large for a datagram, so others get it by stream.
fn large() -> Vec<u8> {
    vec![0xab; 20_000]
}

// ---- links

#[test]
fn beyond_max_links_the_least_recently_used_links_close_and_no_data_is_lost() {
    let nodes = cluster(6, |config| {
        if config.name == "n000" {
            set(config, "max_links", "2");
        }
    });
    nodes[0].node.set_meta(&[("blob", Some(&large()))]).unwrap();
    until_all(&nodes, "all have it", |w| w.view().find("n000").is_some_and(|m| m.meta.contains_key("blob")));
    for w in &nodes[1..] {
        // Each of them asks n000 for its metadata, and is answered by stream.
        w.node.set_meta(&[("blob", Some(&large()))]).unwrap();
    }
    until_all(&nodes, "all have all", |w| w.view().with("blob").count() == 6);
    let w = &nodes[0];
    w.until("two are left", |w| w.stat("links") <= 2);
    assert!(w.stat("links_evicted") > 0, "{} dialed, {} accepted", w.stat("links_dialed"), w.stat("links_accepted"));
}

#[test]
fn a_link_that_nobody_uses_is_closed_after_link_idle() {
    let nodes = cluster(2, |config| set(config, "link_idle", "1s"));
    nodes[0].node.set_meta(&[("blob", Some(&large()))]).unwrap();
    nodes[1].until("it has arrived", |w| w.view().with("blob").count() == 1);
    for w in &nodes {
        assert!(w.stat("links_dialed") + w.stat("links_accepted") > 0, "by stream");
        w.until("the link is closed", |w| w.stat("links") == 0);
        assert_eq!(w.stat("links_timed_out"), 0, "that is for links that never came to be");
    }
    all_list(&nodes, 2);
}

#[test]
fn records_that_cannot_be_sent_by_stream_are_dropped_and_counted() {
    let mut config = config("a", &[]);
    set(&mut config, "transport", "tcp");
    let a = Witness::start(&config);
    let nobody = free_address().to_string();
    let error = a.node.join(&[&nobody], FOR).expect_err("nobody is there");
    assert_eq!(error.code, Code::Timeout, "{error}");
    a.until("it was dropped", |w| w.stat("records_dropped") > 0 && w.stat("links_refused") > 0);
    assert_eq!(a.stat("links"), 0);
}

/// A member that is played by the test: it sends any frames, and reads only when the test wants it to.
struct Forged {
    stream: TcpStream,
    envelope: Envelope,
    sessions: Sessions,
    reader: StreamReader,
    /// The answer to the node's challenge, which the next packet carries.
    reply: Handshake,
    run: RunId,
}

impl Forged {
    /// Joins the node at that address. The node must have no key.
    fn joined(at: SocketAddr, name: &str) -> (Forged, RunId) {
        let run = RunId::new(name.bytes().fold(1, |run, byte| bruit_proto::rng::mix(run ^ u64::from(byte)))).unwrap();
        let envelope = Envelope::new("", &[], run, [3; 32], Limits { max_sessions: 16, derive_rate: 1000 });
        let stream = TcpStream::connect(at).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        let (sessions, reader) = (envelope.sessions(), StreamReader::new());
        let mut own = Forged { sessions, stream, envelope, reader, reply: Handshake::default(), run };
        own.say(None, &Frame::Hello { protocol: (2, 2), app: (0, 0), name, epoch: Epoch(1) });
        let (host, cookie) = own.hear(|frame| match frame {
            Frame::Cookie { cookie, .. } => Some(cookie),
            _ => None,
        });
        let record = Record {
            name,
            run: own.run,
            epoch: Epoch(1),
            incarnation: Incarnation(0),
            addr: own.stream.local_addr().unwrap(),
            protocol: 2,
            traits: Traits::default(),
            app_version: 0,
            version: Version(0),
            age: 0,
            state: Entries(&[]),
        };
        own.say(Some(host), &Frame::Join { cookie, record, seeks: None });
        own.hear(|frame| matches!(frame, Frame::Welcome { .. }).then_some(()));
        (own, host)
    }

    /// Continues on a new link, once the node answers there. Returns the old one.
    fn redial(&mut self, host: RunId) -> TcpStream {
        let stream = TcpStream::connect(self.stream.peer_addr().unwrap()).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        let old = std::mem::replace(&mut self.stream, stream);
        (self.reader, self.reply) = (StreamReader::new(), self.envelope.hello(Instant::ZERO));
        self.say(Some(host), &Frame::StatePull { run: host, have: Version(0) });
        while self.reply.is_empty() {
            self.read(|_| None::<()>);
        }
        self.relay_request(host);
        old
    }

    fn relay_request(&mut self, host: RunId) {
        let (mut body, id) = (Vec::new(), self.stream.local_addr().unwrap().port().into());
        Tool::Ask { id, question: "unknown", data: &[] }.write(&mut Writer(&mut body));
        self.say(Some(host), &Frame::Tool { body: &body });
        self.hear(|frame| matches!(frame, Frame::Tool { .. }).then_some(()));
    }

    fn say(&mut self, to: Option<RunId>, frame: &Frame<'_>) {
        let mut packet = vec![0; HEADER];
        frame.write(&mut packet);
        let handshake = match to {
            Some(_) => std::mem::take(&mut self.reply),
            None => self.envelope.hello(Instant::ZERO),
        };
        self.envelope.seal_record_with(handshake, to, &mut packet);
        let mut record = Vec::new();
        write_record(&mut record, &packet);
        self.stream.write_all(&record).unwrap();
    }

    /// Reads packets until `wanted` accepts a frame. Returns it with its sender.
    fn hear<T>(&mut self, wanted: impl Fn(Frame<'_>) -> Option<T>) -> (RunId, T) {
        loop {
            if let Some(found) = self.read(&wanted) {
                return found;
            }
        }
    }

    fn read<T>(&mut self, wanted: impl Fn(Frame<'_>) -> Option<T>) -> Option<(RunId, T)> {
        let mut buf = [0; 4096];
        let n = self.stream.read(&mut buf).unwrap();
        assert!(n > 0, "the node hung up");
        let (mut found, envelope, sessions) = (None, &self.envelope, &mut self.sessions);
        let (from, reply) = (self.stream.peer_addr().unwrap(), &mut self.reply);
        let record = |record: &mut [u8]| {
            let opened = envelope.open_record(sessions, Instant::ZERO, (from, 0), record).unwrap();
            if !opened.reply.is_empty() {
                *reply = opened.reply;
            }
            let mut frames = Frames::parse(opened.frames).unwrap();
            found = found.take().or(frames.find_map(&wanted).map(|t| (opened.from, t)));
            true
        };
        self.reader.push(&mut buf[..n], record).unwrap();
        found
    }
}

/// The peer asks for much data and reads nothing. `link_queue` bounds what waits for it, and other members are still
/// served.
#[test]
fn a_peer_that_does_not_read_loses_records_beyond_its_queue() {
    let mut config_a = config("a", &[]);
    config_a.keys.clear();
    // The peer does not answer probes, so there must be none.
    set(&mut config_a, "probe_interval", "10m");
    set(&mut config_a, "link_queue", "128KiB");
    let a = Witness::start(&config_a);
    a.node.set_meta(&[("blob", Some(&[1; 60_000]))]).unwrap();
    let (mut forged, host) = Forged::joined(a.node.address().unwrap(), "deaf");
    assert_eq!(a.state_of("deaf"), Some(MemberState::Alive));
    a.until("more is asked for than the kernel and the queue hold", |w| {
        forged.say(Some(host), &Frame::StatePull { run: host, have: Version(0) });
        w.stat("records_dropped") > 0
    });
    let mut config_b = config("b", &[]);
    config_b.keys.clear();
    let b = Witness::start(&config_b);
    assert_eq!(b.node.join(&[&a.address()], FOR), Ok(1));
    b.until("it is served", |w| w.view().find("a").is_some_and(|m| m.meta.contains_key("blob")));
}

/// If both ends dial at once, each may prefer a different link, and the response travels on the one that the node does not use.
#[test]
fn both_links_of_a_relayed_request_are_exempt_from_max_links() {
    let mut config = config("a", &[]);
    config.keys.clear();
    set(&mut config, "probe_interval", "10m");
    set(&mut config, "max_links", "1");
    let a = Witness::start(&config);
    let (mut relay, host) = Forged::joined(a.node.address().unwrap(), "relay");
    relay.relay_request(host);
    // The first link comes from the member's own address, which is pinned anyway.
    drop(relay.redial(host));
    a.until("the first link is closed", |w| w.stat("links") == 1);
    let _crossed = relay.redial(host);
    let _other = Forged::joined(a.node.address().unwrap(), "other");
    assert_eq!((a.stat("links"), a.stat("links_evicted")), (3, 0));
}

// ---- names

/// A label of a host name has at most 63 letters, so this name cannot resolve, and no server is asked.
const NOWHERE: &str = "aaaaaaaaaaaaaaaabbbbbbbbbbbbbbbbccccccccccccccccdddddddddddddddd.invalid:7";

#[test]
fn a_name_that_does_not_resolve_is_an_error_of_the_address_and_counted() {
    let a = Witness::start(&config("a", &[]));
    let b = Witness::start(&config("b", &[]));
    let error = b.node.join(&[NOWHERE], FOR).expect_err("it is nobody's name");
    assert_eq!(error.code, Code::Address, "{error}");
    assert!(error.text.contains(NOWHERE), "{error}");
    assert_eq!(b.stat("names_unresolved"), 1);
    assert_eq!(b.node.join(&[NOWHERE, &a.address()], FOR), Ok(1), "one that answers is enough");
    assert_eq!(b.stat("names_unresolved"), 2);
    b.forget_events();
    assert_eq!(b.node.join(&[NOWHERE], Wait::Now), Ok(0));
    b.until("that join ends too", |w| w.events().iter().any(|e| e.kind == EventKind::Joined && e.count == 0));
}

#[test]
fn a_seed_that_does_not_resolve_is_tried_again_and_again() {
    let mut config = config("a", &[NOWHERE]);
    set(&mut config, "seed_retry_max", "100ms");
    let a = Witness::start(&config);
    a.until("it is asked for anew each time", |w| w.stat("names_unresolved") >= 4);
    a.until("its first picture is complete all the same", |w| w.events().iter().any(|e| e.kind == EventKind::Settled));
}

// ---- time

#[test]
fn a_node_whose_peers_have_stopped_leaves_without_an_error() {
    for size in [2, 3] {
        let mut nodes = cluster(size, |config| set(config, "probe_interval", "10m"));
        // The node does not know that its peers are dead, because it has not probed them.
        nodes.drain(1..).for_each(Witness::crash);
        assert_eq!(nodes[0].node.leave(FOR), Ok(()));
    }
}

#[test]
fn leaving_ends_in_time_if_no_member_answers() {
    let relay = RefCell::new(Relay::new());
    let mut nodes = cluster(3, |config| {
        set(config, "probe_interval", "10m");
        relay.borrow_mut().add(config);
    });
    // The node has not probed its peers, and the relay keeps their ports open. So nothing tells it that they are dead.
    relay.borrow().swallow_streams();
    nodes.drain(1..).for_each(Witness::crash);
    let error = nodes[0].node.leave(Wait::For(Duration::from_millis(300))).expect_err("nobody is there");
    assert_eq!(error.code, Code::Timeout, "{error}");
    eventually("it has left all the same", || nodes[0].node.state() == NodeState::Left, String::new);
    assert_eq!(nodes[0].node.leave(FOR), Ok(()));
}

#[test]
fn a_live_option_takes_effect_at_once() {
    let mut nodes = cluster(2, |config| set(config, "forget_dead", "720h"));
    nodes.pop().unwrap().crash();
    let a = &nodes[0];
    a.until("n001 is dead", |w| w.told(EventKind::Dead, "n001"));
    a.node.set("forget_dead", "1s").unwrap();
    a.until("and forgotten", |w| w.told(EventKind::Forgotten, "n001"));
    assert_eq!(a.view().members.len(), 1);
    let error = a.node.set("forget_dead", "1ms").expect_err("out of bounds");
    assert_eq!(error.code, Code::Invalid, "{error}");
}

#[test]
fn a_member_that_gets_the_slot_of_a_forgotten_one_has_its_own_data() {
    let mut config = Config::new();
    config.max_members = 4;
    let mut stage = Stage::among(3, config);
    assert_eq!(stage.state(2), Some(MemberState::Alive));
    stage.hear(2, &[Frame::Left { run: crate::stage::run(2), incarnation: Incarnation(0), age: 0, signature: &[] }]);
    assert_eq!(stage.state(2), Some(MemberState::Left));

    stage.hear(9, &[Frame::Record(crate::stage::record(9, "p9"))]);
    assert_eq!((stage.told(EventKind::Forgotten, 2), stage.told(EventKind::Join, 9)), (1, 1));
    assert_eq!((stage.state(2), stage.state(9)), (None, Some(MemberState::Alive)));
    let view = stage.engine.view(stage.now());
    assert_eq!(view.find("p9").map(|m| m.address), Some(crate::stage::addr(9)));
}

// ---- warnings

#[test]
fn a_node_that_others_see_at_another_address_is_warned_once_a_minute() {
    let mut config = Config::new();
    config.advertise = crate::stage::addr(0).to_string();
    let mut stage = Stage::among(2, config);
    let warnings = |stage: &Stage| -> Vec<String> {
        let warnings = stage.events.iter().filter(|e| e.kind == EventKind::Warning);
        warnings.map(|e| e.text.as_ref().unwrap().to_string()).collect()
    };
    let seen_at = |stage: &mut Stage, observed: &str| {
        stage.hear(1, &[Frame::Cookie { cookie: [0; 16], observed: observed.parse().unwrap() }]);
    };
    // A loopback address does not count, and neither does another port, which NAT can cause.
    seen_at(&mut stage, "127.0.0.1:7000");
    seen_at(&mut stage, &format!("{}:9", crate::stage::addr(0).ip()));
    assert_eq!(warnings(&stage), Vec::<String>::new());
    seen_at(&mut stage, "203.0.113.9:7000");
    seen_at(&mut stage, "203.0.113.9:7000");
    let [warning] = &warnings(&stage)[..] else { panic!("{:?}", warnings(&stage)) };
    assert!(warning.contains("203.0.113.9") && warning.contains(&crate::stage::addr(0).to_string()), "{warning}");
    stage.answering(ms(61_000), |_, _| true);
    seen_at(&mut stage, "203.0.113.9:7000");
    assert_eq!(warnings(&stage).len(), 2);
}
