//! Pings, syncs and neighbours, between real nodes on real loopback sockets.

use std::time::Duration;

use crate::support::{LIMIT, calm, cluster};
use bruit_core::error::Code;
use bruit_core::message::ToAll;
use bruit_core::runtime::Wait;

const LONG: Wait = Wait::For(LIMIT);

#[test]
fn a_member_answers_a_ping_and_compares_notes() {
    let nodes = cluster(2, calm);
    let (node, other) = (&nodes[0].node, nodes[1].node.name());
    assert!(node.ping(&other, LONG).unwrap() > Duration::ZERO);
    assert_eq!(node.ping(&node.name(), LONG), Ok(Duration::ZERO));
    assert_eq!(node.ping("nobody", LONG).unwrap_err().code, Code::NotFound);
    assert_eq!(node.ping(&other, Wait::Now).unwrap_err().code, Code::Invalid);
    for with in [Some(&*other), None] {
        let synced = node.sync(with, LONG).unwrap();
        assert!(synced.member == other && synced.took > Duration::ZERO && synced.broadcasts == 0);
    }
    assert_eq!(node.sync(Some(&node.name()), LONG).unwrap_err().code, Code::Invalid);
    assert_eq!(node.neighbours().unwrap(), []);
    node.broadcast_wait("t", b"", ToAll::default(), LONG).unwrap();
    nodes[0].until("they are neighbours", |witness| witness.node.neighbours().unwrap() == [other.clone()]);
    // The only other member is a neighbour, so there is nobody to remember.
    assert_eq!(node.passive_view().unwrap(), []);
    node.stop(LONG).unwrap();
    assert_eq!(node.ping(&other, LONG).unwrap_err().code, Code::State);
}
