//! What attackers without the cluster key cannot do, on real loopback sockets: keep members out, or use recorded
//! packets.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::channel;

use crate::support::relay::{Place, Relay};
use crate::support::{LIMIT, Witness, all_list, calm, config, eventually, set};
use bruit_core::config::Config;
use bruit_core::engine::Sending;
use bruit_core::id::RunId;
use bruit_core::runtime::Wait;
use bruit_core::time::Instant;
use bruit_core::wire::encryption::{Envelope, HEADER, Handshake, Limits};
use bruit_core::wire::stream::write_record;

const FOR: Wait = Wait::For(LIMIT);

fn by_stream(name: &str) -> Config {
    let mut config = config(name, &[]);
    set(&mut config, "transport", "tcp");
    set(&mut config, "join_timeout", "30s");
    config
}

// ---- silent connections

#[test]
fn three_hundred_silent_connections_do_not_keep_members_out() {
    let mut patient = config("a", &[]);
    set(&mut patient, "link_timeout", "10m");
    let a = Witness::start(&patient);
    let address: SocketAddr = a.address().parse().unwrap();
    let member = Witness::start(&by_stream("member"));
    assert_eq!(member.node.join(&[&a.address()], FOR), Ok(1));
    let broken = a.stat("links_broken");
    let flood: Vec<_> = (0..300).map(|_| TcpStream::connect(address).expect("each is accepted")).collect();
    a.until("the oldest make room", |w| w.stat("strangers_refused") >= 150);
    let newcomer = Witness::start(&by_stream("newcomer"));
    assert_eq!(newcomer.node.join(&[&a.address()], FOR), Ok(1));
    a.until("both are members", |w| w.alive() == 3);
    assert_eq!(a.stat("links_broken"), broken, "no member lost its link");
    drop(flood);
}

/// A flood from one address does not affect other addresses.
#[test]
#[cfg(target_os = "linux")] // Others have one loopback address.
fn a_silent_connection_from_elsewhere_outlives_the_flood_of_one_address() {
    use socket2::{Domain, Socket, Type};
    let mut patient = config("a", &[]);
    set(&mut patient, "link_timeout", "10m");
    let a = Witness::start(&patient);
    let address: SocketAddr = a.address().parse().unwrap();
    let elsewhere = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    elsewhere.bind(&"127.0.0.9:0".parse::<SocketAddr>().unwrap().into()).unwrap();
    elsewhere.connect(&address.into()).unwrap();
    a.until("it is there", |w| w.stat("links_accepted") == 1);
    let flood: Vec<_> = (0..300).map(|_| TcpStream::connect(address).expect("each is accepted")).collect();
    a.until("all were accepted", |w| w.stat("links_accepted") == 301);
    elsewhere.set_nonblocking(true).unwrap();
    let read = (&elsewhere).read(&mut [0]).expect_err("it is open, and has said nothing");
    assert_eq!(read.kind(), std::io::ErrorKind::WouldBlock);
    drop(flood);
}

// ---- recorded packets that never arrived

/// Two members that reach each other only through the relay.
fn pair(relay: &mut Relay) -> [Witness; 2] {
    let mut nodes = Vec::new();
    for name in ["a", "b"] {
        let seeds: Vec<String> = nodes.first().map(|_| relay.front(0)).into_iter().collect();
        let mut config = config(name, &seeds.iter().map(String::as_str).collect::<Vec<_>>());
        calm(&mut config);
        relay.add(&mut config);
        nodes.push(Witness::start(&config));
    }
    all_list(&nodes, 2);
    nodes.try_into().unwrap_or_else(|_| unreachable!("there are two"))
}

/// Delivers bytes over a new connection, like somebody without the key.
fn deliver(relay: &Relay, to: Place, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(relay.real(to)).unwrap();
    stream.write_all(bytes).unwrap();
    stream
}

#[test]
fn a_recorded_datagram_is_refused_when_it_is_delivered_by_stream() {
    let mut relay = Relay::new();
    let [a, b] = pair(&mut relay);
    relay.hold(0, 1);
    a.until("something is lost", |_| relay.held() > 0);
    relay.record();
    eventually("a datagram is recorded", || relay.recorded().iter().any(|p| p.from == 0), || a.describe());
    let lost = relay.recorded().into_iter().find(|p| p.from == 0).unwrap().bytes;
    let (tags, links) = (b.stat("rejected_tag"), b.stat("links_timed_out"));
    let stream = deliver(&relay, 1, &[&(lost.len() as u32).to_le_bytes()[..], &lost].concat());
    b.until("it is refused", |w| w.stat("rejected_tag") > tags);
    b.until("its link ends as a stranger's", |w| w.stat("links_timed_out") > links);
    drop(stream);
    // By datagram the packet is only late, and still valid.
    relay.hold_no_more();
    relay.release();
    all_list(&[a, b], 2);
}

/// The first records of the link never reached b. An attacker has them and delivers them. b must not take this
/// connection for a link with a.
#[test]
fn a_link_is_used_only_after_its_peer_has_answered_on_it() {
    let mut relay = Relay::new();
    let [a, b] = pair(&mut relay);
    relay.tap_streams();
    a.node.send("b", "t", &[1; 3_000], Sending::Reliable, Wait::Now).unwrap();
    eventually("a's records are caught", || !relay.tapped().is_empty(), || a.describe());
    let caught = relay.tapped().swap_remove(0);
    let (tell, told) = channel();
    b.node.on_message("t", Box::new(move |message| _ = tell.send(message.data().len()))).unwrap();
    let mut stream = deliver(&relay, 1, &caught);
    assert_eq!(told.recv_timeout(LIMIT), Ok(3_000), "what a has said is true, whoever brings it");

    // Messages from b to a go to the real a.
    let (tell, told) = channel();
    a.node.on_message("t", Box::new(move |message| _ = tell.send(message.data().len()))).unwrap();
    relay.tap_no_more();
    b.node.send("a", "t", &[2; 3_000], Sending::Reliable, Wait::Now).unwrap();
    assert_eq!(told.recv_timeout(LIMIT), Ok(3_000));
    // The attacker got a challenge, which is much shorter, and then nothing more.
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    let mut all = Vec::new();
    let _ = stream.read_to_end(&mut all);
    assert!((1..1_000).contains(&all.len()), "{} bytes", all.len());
}

// ---- links

/// A peer that has the key makes a handshake, and then sends bytes that are no valid records.
#[test]
fn refused_bytes_do_not_keep_a_link_alive() {
    let mut hasty = config("a", &[]);
    set(&mut hasty, "link_idle", "1s");
    let a = Witness::start(&hasty);
    let (address, run): (SocketAddr, _) = (a.address().parse().unwrap(), a.view().local().run);
    let limits = Limits { max_sessions: 1, derive_rate: 10 };
    let peer = Envelope::new(&hasty.cluster, &[crate::support::KEY], RunId::new(7).unwrap(), [7; 32], limits);
    let mut sessions = peer.sessions();
    sessions.set_member(Instant::ZERO, run, true);
    let record = |handshake| {
        let (mut sealed, mut bytes) = (vec![0; HEADER], Vec::new());
        peer.seal_record_with(handshake, Some(run), &mut sealed);
        write_record(&mut bytes, &sealed);
        bytes
    };
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(&record(Handshake::new(5, 0))).unwrap();
    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    let mut sealed = vec![0; u32::from_le_bytes(length) as usize];
    stream.read_exact(&mut sealed).unwrap();
    let opened = peer.open_record(&mut sessions, Instant::ZERO, (address, 5), &mut sealed).unwrap();
    assert!(opened.proves_link && opened.reply.answer != 0);
    stream.write_all(&record(opened.reply)).unwrap();

    let mut bent = record(Handshake::default());
    *bent.last_mut().unwrap() ^= 1;
    stream.set_read_timeout(Some(std::time::Duration::from_millis(100))).unwrap();
    eventually(
        "the link ends",
        || stream.write_all(&bent).is_err() || matches!(stream.read(&mut [0]), Ok(0)),
        || a.describe(),
    );
    assert!(a.stat("rejected_tag") > 0);
}
