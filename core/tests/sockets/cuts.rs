//! Tests of applications can break the network between real nodes: `runtime::testing`.

use std::time::Duration;

use crate::support::{LIMIT, Witness, all_list, calm, cluster, config};
use bruit_core::error::Code;
use bruit_core::runtime::{Wait, testing};
use bruit_core::view::{EventKind, MemberState};

const LONG: Wait = Wait::For(LIMIT);
const SHORT: Wait = Wait::For(Duration::from_millis(100));

#[test]
fn others_keep_a_cut_pair_alive() {
    let nodes = cluster(3, |_| {});
    let [a, b, c] = &nodes[..] else { unreachable!() };
    testing::cut(&a.node, &b.node).unwrap();
    for (from, to) in [(a, b), (b, a)] {
        assert_eq!(from.node.ping(&to.name(), SHORT).unwrap_err().code, Code::Timeout);
        from.node.ping(&c.name(), LONG).unwrap();
    }
    // Each of them pings the other one in vain, and then through the third. A member that did not answer so many probes
    // in a row would be dead long ago.
    for node in [a, b] {
        let before = node.stat("acks");
        node.until("its probes are answered", |w| w.stat("acks") >= before + 15);
    }
    assert!(nodes.iter().all(|node| node.events().iter().all(|event| event.kind != EventKind::Dead)));
    testing::heal(&a.node, &b.node).unwrap();
    a.node.ping(&b.name(), LONG).unwrap();
}

#[test]
fn an_isolated_node_is_declared_dead_and_comes_back() {
    let nodes = cluster(3, |_| {});
    let (lone, others) = nodes.split_last().unwrap();
    others.iter().for_each(|other| testing::cut(&other.node, &lone.node).unwrap());
    for other in others {
        other.until("the isolated node is dead", |w| w.state_of(&lone.name()) == Some(MemberState::Dead));
    }
    lone.until("so are the others, for it", |w| w.alive() == 1);
    others.iter().for_each(|other| testing::heal(&other.node, &lone.node).unwrap());
    all_list(&nodes, 3);
}

#[test]
fn one_direction_can_be_cut() {
    let nodes = cluster(2, calm);
    let [a, b] = &nodes[..] else { unreachable!() };
    testing::cut_one_way(&a.node, &b.node).unwrap();
    let (heard_by_a, heard_by_b) = (a.stat("datagrams_in"), b.stat("datagrams_in"));
    assert_eq!(b.node.ping(&a.name(), SHORT).unwrap_err().code, Code::Timeout, "the answer is lost");
    a.until("the ping has arrived", |w| w.stat("datagrams_in") > heard_by_a);
    assert_eq!(b.stat("datagrams_in"), heard_by_b);
    testing::heal(&b.node, &a.node).unwrap();
    b.node.ping(&a.name(), LONG).unwrap();
}

#[test]
fn connections_carry_nothing_while_they_are_cut_and_lose_no_message_that_waits() {
    let nodes = cluster(2, calm);
    let [a, b] = &nodes[..] else { unreachable!() };
    let (tell, told) = std::sync::mpsc::channel();
    b.node
        .on_message(
            "t",
            Box::new(move |message| {
                let _ = (tell.send(message.data().to_vec()), message.reply(b"yes"));
            }),
        )
        .unwrap();
    assert_eq!(a.node.request(&b.name(), "t", b"0", LONG).unwrap().data(), b"yes");
    assert_eq!(told.recv_timeout(LIMIT).unwrap(), b"0");
    testing::cut(&a.node, &b.node).unwrap();
    assert_eq!(a.node.request(&b.name(), "t", b"1", SHORT).unwrap_err().code, Code::Timeout);
    a.node.send(&b.name(), "t", b"2", bruit_core::engine::Sending::Receipt, Wait::Now).unwrap();
    assert!(told.try_recv().is_err());
    testing::heal(&a.node, &b.node).unwrap();
    // The link ends, because records are missing, and the message is sent again on another one.
    while told.recv_timeout(LIMIT).unwrap() != b"2" {}
    assert_eq!(a.node.request(&b.name(), "t", b"3", LONG).unwrap().data(), b"yes");
}

#[test]
fn both_nodes_must_run() {
    let a = Witness::start(&config("a", &[]));
    let b = Witness::start(&config("b", &[]));
    assert_eq!(testing::cut(&a.node, &a.node).unwrap_err().code, Code::Invalid);
    testing::cut(&a.node, &b.node).unwrap();
    b.node.stop(LONG).unwrap();
    assert_eq!(testing::cut(&a.node, &b.node).unwrap_err().code, Code::State);
    testing::heal(&a.node, &b.node).unwrap();
}
