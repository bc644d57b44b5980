//! Somebody without the key has recorded everything that three members have sent each other. He sends it again: as it was,
//! altered, to other members, to later runs, to other clusters, and by the other transport.
//!
//! Nobody accepts any of it, all of it is counted, and the members go on.

use std::io::Write;
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use crate::support::relay::{Place, Relay};
use crate::support::{LIMIT, Witness, all_list, calm, config, set};
use bruit_core::engine::Sending::Reliable;
use bruit_core::message::ToAll;
use bruit_core::runtime::Wait;

/// The second byte of a packet has this flag if the packet is for any run. Its frames are a greeting: everybody may
/// repeat it, and it changes nothing.
const TO_STRANGER: u8 = 1;

/// How many packets the attacker sends before he waits until they were counted. So none is lost in a full socket.
const AT_ONCE: usize = 64;

/// A sealed packet.
#[derive(Clone)]
struct Packet {
    /// The member that got it.
    to: Place,
    bytes: Vec<u8>,
}

struct Recording {
    datagrams: Vec<Packet>,
    /// The records of each stream, in their order.
    streams: Vec<Vec<Packet>>,
}

/// What the members have sent so far, without greetings. The latest packets may still be on their way, so they are left out.
fn recording(relay: &Relay) -> Recording {
    let is_sealed = |packet: &Packet| packet.bytes[1] & TO_STRANGER == 0;
    let mut datagrams: Vec<Packet> =
        relay.recorded().into_iter().map(|packet| Packet { to: packet.to, bytes: packet.bytes }).collect();
    datagrams.truncate(datagrams.len().saturating_sub(8));
    datagrams.retain(is_sealed);
    let records = |mut rest: &[u8], to| {
        let mut records = Vec::new();
        while let Some((len, more)) = rest.split_first_chunk()
            && let Some((record, more)) = more.split_at_checked(u32::from_le_bytes(*len) as usize)
        {
            records.push(Packet { to, bytes: record.to_vec() });
            rest = more;
        }
        records.pop();
        records.retain(is_sealed);
        records
    };
    // Of an answer on a stream nobody knows here who has got it. So only the caller's side is used.
    let streams = relay.recorded_streams().into_iter().filter(|stream| stream.by_caller);
    Recording { datagrams, streams: streams.map(|stream| records(&stream.bytes, stream.called)).collect() }
}

/// Sends datagrams to a member. It must reject each of them.
fn rejects(witness: &Witness, at: SocketAddr, what: &str, packets: &[Vec<u8>]) {
    assert!(!packets.is_empty(), "{what}: there are packets");
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    for some in packets.chunks(AT_ONCE) {
        let before = witness.rejected();
        some.iter().for_each(|packet| assert_eq!(socket.send_to(packet, at).unwrap(), packet.len()));
        witness.until(what, |w| w.rejected() >= before + some.len() as u64);
    }
}

/// Sends records on a new connection. The member must reject each of them.
fn rejects_records(witness: &Witness, at: SocketAddr, what: &str, records: &[Vec<u8>]) {
    assert!(!records.is_empty(), "{what}: there are records");
    let before = witness.rejected();
    let mut stream = TcpStream::connect(at).unwrap();
    for record in records {
        stream.write_all(&[&(record.len() as u32).to_le_bytes()[..], record].concat()).unwrap();
    }
    witness.until(what, |w| w.rejected() >= before + records.len() as u64);
}

/// A lone node in another cluster.
fn elsewhere(name: &str, key: [u8; 32], label: &str) -> Witness {
    let mut config = config(name, &[]);
    config.keys = vec![key];
    set(&mut config, "cluster", label);
    Witness::start(&config)
}

#[test]
fn recorded_traffic_is_refused_everywhere() {
    let mut relay = Relay::new();
    relay.record();
    let mut configs: Vec<_> = ["a", "b", "c"].iter().map(|name| config(name, &[])).collect();
    for config in &mut configs {
        calm(config);
        // All packets of this test come from one address.
        set(config, "derive_rate", "100000");
        relay.add(config);
        config.seeds = vec![relay.front(0)];
    }
    let mut nodes: Vec<Witness> = configs.iter().map(Witness::start).collect();
    all_list(&nodes, 3);
    let heard: Vec<Arc<AtomicUsize>> = nodes.iter().map(count_messages).collect();
    for (i, node) in nodes.iter().enumerate() {
        for to in ["a", "b", "c"].iter().filter(|name| ***name != *node.name()) {
            node.node.send(to, "small", b"a secret", Reliable, Wait::For(LIMIT)).unwrap();
            node.node.send(to, "large", &[i as u8; 30_000], Reliable, Wait::For(LIMIT)).unwrap();
        }
        node.node.broadcast("all", b"a secret", ToAll::default(), Wait::For(LIMIT)).unwrap();
    }
    let all_heard = |count| heard.iter().all(|heard| heard.load(SeqCst) == count);
    crate::support::eventually("all have got everything", || all_heard(6), || format!("{heard:?}"));
    let Recording { datagrams, streams } = recording(&relay);
    let of = |place: Place| datagrams.iter().filter(move |packet| packet.to == place).map(|p| p.bytes.clone());
    let records = || streams.iter().flatten();
    assert!((0..3).all(|place| of(place).count() > 3) && records().count() > 3, "the members have talked");

    // Each packet again, to the member that has got it and to another one.
    for (i, node) in nodes.iter().enumerate() {
        let at = relay.real(i);
        let replays = node.stat("rejected_replay");
        rejects(node, at, "a packet that came before", &of(i).collect::<Vec<_>>());
        assert!(node.stat("rejected_replay") >= replays + of(i).count() as u64);
        rejects(node, at, "a packet for another member", &of((i + 1) % 3).collect::<Vec<_>>());
        let as_records: Vec<_> = of(i).collect();
        rejects_records(node, at, "a datagram that comes by stream", &as_records);
    }
    for stream in streams.iter().filter(|stream| !stream.is_empty()) {
        let (to, bytes): (Place, Vec<_>) = (stream[0].to, stream.iter().map(|record| record.bytes.clone()).collect());
        rejects_records(&nodes[to], relay.real(to), "a stream that came before", &bytes);
        let other = (to + 1) % 3;
        rejects_records(&nodes[other], relay.real(other), "a stream of another member", &bytes);
        let small: Vec<_> = bytes.into_iter().filter(|record| record.len() <= configs[to].max_datagram).collect();
        // A stream may have carried large records only.
        if !small.is_empty() {
            rejects(&nodes[to], relay.real(to), "a record that comes by datagram", &small);
        }
    }

    // Altered: every byte of the shortest and the longest datagram, and cut off everywhere.
    for packet in [of(1).min_by_key(Vec::len), of(1).max_by_key(Vec::len)].into_iter().flatten() {
        let bent = (0..packet.len()).map(|at| {
            let mut bent = packet.clone();
            bent[at] ^= 1 << (at % 8);
            bent
        });
        let cut = (0..packet.len()).map(|len| packet[..len].to_vec());
        rejects(&nodes[1], relay.real(1), "an altered packet", &bent.chain(cut).collect::<Vec<_>>());
    }

    // In other clusters.
    let everything: Vec<_> = datagrams.iter().map(|packet| packet.bytes.clone()).collect();
    for other in [elsewhere("a", crate::support::KEY, "another label"), elsewhere("b", [9; 32], "")] {
        let at = other.address().parse().unwrap();
        rejects(&other, at, "a packet of another cluster", &everything);
        // Each of these ends its connection.
        for record in everything.chunks(1).take(AT_ONCE) {
            rejects_records(&other, at, "a record of another cluster", record);
        }
        assert_eq!(other.alive(), 1);
    }

    // After a restart of the receiver.
    assert!(all_heard(6), "no message came twice: {heard:?}");
    nodes.remove(1).crash();
    nodes.insert(1, Witness::start(&configs[1]));
    let heard_anew = count_messages(&nodes[1]);
    all_list(&nodes, 3);
    rejects(&nodes[1], relay.real(1), "a packet for an earlier run", &of(1).collect::<Vec<_>>());
    // The senders of these are gone, and the others remember what they have got.
    rejects(&nodes[0], relay.real(0), "a packet that came before, maybe of an earlier run", &of(0).collect::<Vec<_>>());

    // The members go on.
    all_list(&nodes, 3);
    assert_eq!((heard[0].load(SeqCst), heard[2].load(SeqCst), heard_anew.load(SeqCst)), (6, 6, 0));
    nodes[0].node.send("b", "small", b"and on", Reliable, Wait::For(LIMIT)).unwrap();
    nodes[1].until("it gets messages", |_| heard_anew.load(SeqCst) == 1);
}

/// How many messages its application gets.
fn count_messages(witness: &Witness) -> Arc<AtomicUsize> {
    let count = Arc::new(AtomicUsize::new(0));
    let counting = count.clone();
    witness.node.on_message("*", Box::new(move |_| _ = counting.fetch_add(1, SeqCst))).unwrap();
    count
}
