//! Large broadcasts between real nodes on real loopback sockets.

use std::sync::mpsc::{Receiver, channel};

use crate::support::{LIMIT, calm, cluster, set};
use bruit_core::error::Code;
use bruit_core::message::{ToAll, Verdict};
use bruit_core::runtime::{Message, Node, Wait};
use bruit_core::view::EventKind;

const LONG: Wait = Wait::For(LIMIT);
const ORDERED: ToAll = ToAll { loopback: true, ordered: true };

fn data(len: usize, salt: u8) -> Vec<u8> {
    (0..len).map(|i| (i ^ i >> 8 ^ i >> 16) as u8 ^ salt).collect()
}

fn hear(node: &Node, topic: &str) -> Receiver<Message> {
    let (tell, told) = channel();
    node.on_message(topic, Box::new(move |message| _ = tell.send(message.clone()))).unwrap();
    told
}

/// Two members send large and small broadcasts as fast as they may. All members get them whole and in order, also the
/// sender itself, and nothing else.
#[test]
#[cfg_attr(unix, ignore = "slow")]
fn all_members_get_large_and_small_broadcasts_in_order() {
    let nodes = cluster(5, |config| {
        calm(config);
        set(config, "max_broadcast", "4MiB");
        // Eight large ones may wait for a slow reader.
        set(config, "inbox_bytes", "64MiB");
    });
    let told: Vec<_> = nodes.iter().map(|witness| hear(&witness.node, "*")).collect();
    let sizes = [4 << 20, 3, 600 << 10, 512 << 10, 1 << 20, 100];
    std::thread::scope(|scope| {
        for witness in &nodes[..2] {
            scope.spawn(|| {
                for (salt, len) in (0..).zip(sizes) {
                    witness.node.broadcast("", &data(len, salt), ORDERED, LONG).unwrap();
                }
            });
        }
    });
    for (told, witness) in told.iter().zip(&nodes) {
        let mut next = [0; 2];
        for _ in 0..2 * sizes.len() {
            let message = told.recv_timeout(LIMIT).expect("all arrive");
            let turn = &mut next[usize::from(**message.sender() == *nodes[1].node.name())];
            assert!(message.data() == data(sizes[*turn], *turn as u8), "{}: number {turn}", witness.name());
            *turn += 1;
        }
        assert_eq!((next, told.try_recv().is_err()), ([sizes.len(); 2], true));
        assert!(witness.events().iter().all(|event| event.kind != EventKind::Gap));
    }
    let refused = nodes[0].node.broadcast("t", &vec![0; 4 << 20], ToAll::default(), LONG).unwrap_err();
    assert_eq!(refused.code, Code::TooBig, "{refused}");
    assert_eq!(nodes[0].stat("broadcasts"), sizes.len() as u64, "parts do not count");
}

#[test]
fn exclusions_receipts_and_validators_concern_the_whole() {
    let nodes = cluster(4, |config| {
        calm(config);
        set(config, "max_broadcast", "2MiB");
    });
    let whole = data(1 << 20, 1);
    let told: Vec<_> = nodes.iter().map(|witness| hear(&witness.node, "t")).collect();
    let (tell, asked) = channel();
    let verdict = move |message: &Message| {
        tell.send(message.data().len()).unwrap();
        if message.data()[0] == 2 { Verdict::Reject } else { Verdict::Accept }
    };
    nodes[2].node.on_validate("t", Box::new(verdict)).unwrap();
    let reach = nodes[0].node.broadcast_wait("t", &whole, ToAll::default(), LONG).unwrap();
    assert_eq!((reach.listed, reach.reached), (3, 3));
    let reach = nodes[0].node.broadcast_except_wait("t", &whole, ToAll::default(), &["n001"], LONG).unwrap();
    assert_eq!((reach.listed, reach.reached), (2, 2));
    let reach = nodes[0].node.broadcast_wait("t", &data(1 << 20, 2), ToAll::default(), LONG).unwrap();
    assert_eq!((reach.listed, reach.reached), (3, 2), "one application rejects it");
    // Receipts came for all of them, so this is the last one.
    nodes[0].node.broadcast("t", b"end", ORDERED, LONG).unwrap();
    for (told, expected) in told.iter().zip([0, 2, 2, 3]) {
        let told: Vec<Message> = (0..=expected).map(|_| told.recv_timeout(LIMIT).expect("it comes")).collect();
        assert!(told[..expected].iter().all(|message| message.data().len() == 1 << 20));
        assert_eq!(told[expected].data(), b"end");
    }
    assert_eq!(asked.try_iter().collect::<Vec<_>>(), [1 << 20, 1 << 20, 1 << 20, 3]);
    assert_eq!(nodes[3].node.kept("t").unwrap().len(), 4);
}
