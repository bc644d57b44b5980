//! Packets that are compressed for members that unpack them, between real nodes on loopback.

use std::sync::mpsc;

use crate::support::{LIMIT, Witness, calm, cluster, set};
use bruit_core::engine::Sending;
use bruit_core::message::ToAll;
use bruit_core::runtime::{Message, Wait};

const WAIT: Wait = Wait::For(LIMIT);

/// Compresses to less than a tenth.
fn text(len: usize) -> Vec<u8> {
    b"a line that repeats itself, as logs and JSON do;".iter().copied().cycle().take(len).collect()
}

/// Sends messages of all sizes, one of each kind, and checks that each arrives as it was sent. Returns how many bytes they had.
fn exchange(from: &Witness, to: &Witness) -> u64 {
    // A topic of its own, because broadcasts of an earlier exchange may still be on their way.
    let topic = &format!("from {} to {}", from.name(), to.name());
    let (tell, told) = mpsc::channel();
    let hear = move |message: &Message| {
        if message.is_request() {
            message.reply(message.data()).unwrap();
        }
        tell.send(message.data().to_vec()).unwrap();
    };
    let handler = to.node.on_message(topic, Box::new(hear)).unwrap();
    let mut sent = 0;
    for len in [10, 1000, 20_000, 200_000] {
        let data = text(len);
        from.node.send(&to.name(), topic, &data, Sending::Reliable, WAIT).unwrap();
        assert_eq!(told.recv_timeout(LIMIT).unwrap(), data);
        from.node.broadcast(topic, &data, ToAll::default(), WAIT).unwrap();
        assert_eq!(told.recv_timeout(LIMIT).unwrap(), data);
        assert_eq!(from.node.request(&to.name(), topic, &data, WAIT).unwrap().data(), data);
        assert_eq!(told.recv_timeout(LIMIT).unwrap(), data);
        sent += 3 * len as u64;
    }
    to.node.unsubscribe(handler).unwrap();
    sent
}

#[test]
fn large_messages_and_broadcasts_travel_compressed() {
    let nodes = cluster(2, |config| {
        calm(config);
        set(config, "compress_min", "256B");
    });
    let sent = exchange(&nodes[0], &nodes[1]);
    let on_wire = nodes[0].stat("record_bytes_out") + nodes[0].stat("datagram_bytes_out");
    assert!(on_wire < sent / 4, "{on_wire} bytes for {sent}");
    assert!(nodes[0].stat("packed_saved") > sent / 2);
    assert_eq!(nodes[1].stat("packed_bad"), 0);
}

#[test]
fn members_that_do_not_unpack_get_what_they_always_got() {
    let nodes = cluster(3, |config| {
        calm(config);
        if config.name != "n001" {
            set(config, "compress_min", "256B");
        }
    });
    let [one, plain, two] = &nodes[..] else { unreachable!() };
    exchange(plain, one);
    exchange(one, plain);
    assert_eq!((plain.stat("packed_saved"), plain.stat("frames_unknown"), plain.stat("unexpected")), (0, 0, 0));
    exchange(one, two);
    assert!(one.stat("packed_saved") > 0);
}
