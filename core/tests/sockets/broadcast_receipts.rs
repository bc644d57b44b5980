//! Broadcasts with a receipt, between real nodes on real loopback sockets.

use std::sync::mpsc;

use crate::support::{LIMIT, calm, cluster};
use bruit_core::error::Code;
use bruit_core::message::{Manner, ToAll};
use bruit_core::runtime::Wait;

#[test]
fn a_receipt_counts_the_members_whose_applications_have_the_broadcast() {
    let nodes = cluster(4, calm);
    let (tell, told) = mpsc::channel();
    for witness in &nodes[1..3] {
        let tell = tell.clone();
        witness.node.on_message("news", Box::new(move |m| _ = tell.send(m.clone()))).unwrap();
    }
    // The fourth node has no callback. It says so, and the sender does not wait for it.
    let reach = nodes[0].node.broadcast_wait("news", b"!", ToAll::default(), Wait::Forever).unwrap();
    assert_eq!((reach.listed, reach.reached), (3, 2));
    for _ in 0..2 {
        let message = told.recv_timeout(LIMIT).expect("it comes to the handlers");
        assert!(matches!(message.manner(), Manner::Broadcast { .. }) && !message.is_request());
        assert_eq!((message.topic(), message.data()), ("news", &b"!"[..]));
    }
    let reach = nodes[0].node.broadcast_wait("news", b"!", ToAll::default(), Wait::Now).unwrap();
    // Nobody is waited for, but receipts can arrive while the caller is preempted.
    assert!(reach.listed == 3 && reach.reached <= 2);
}

#[test]
fn a_stop_ends_the_wait_for_receipts() {
    let nodes = cluster(2, |config| {
        calm(config);
        crate::support::set(config, "probe_interval", "10m");
    });
    nodes[1].node.stop(Wait::For(LIMIT)).unwrap();
    let node = nodes[0].node.clone();
    let waiter = std::thread::spawn(move || node.broadcast_wait("news", b"!", ToAll::default(), Wait::Forever));
    crate::support::eventually("it is sent", || nodes[0].stat("broadcasts") == 1, String::new);
    nodes[0].node.stop(Wait::For(LIMIT)).unwrap();
    assert_eq!(waiter.join().unwrap().unwrap_err().code, Code::Canceled);
}
