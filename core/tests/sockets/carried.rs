//! Nodes whose packets the application carries.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};

use crate::support::{LIMIT, config, eventually, set};
use bruit_core::engine::Sending;
use bruit_core::error::Code;
use bruit_core::runtime::{Node, Wait, WeakNode};

const LONG: Wait = Wait::For(LIMIT);

/// Carries packets between nodes of this process, until it is cut.
#[derive(Clone, Default)]
struct Memory {
    nodes: Arc<Mutex<BTreeMap<String, WeakNode>>>,
    is_cut: Arc<AtomicBool>,
}

impl Memory {
    fn start(&self, name: &str, address: &str) -> Node {
        let mut config = config(name, &["127.1.0.1:1"]);
        set(&mut config, "advertise", address);
        let (node, memory, from) = (Node::new(&config, None).unwrap(), self.clone(), address.to_owned());
        node.on_send(Some(Box::new(move |to, packet| {
            let receiver = memory.nodes.lock().unwrap().get(to).and_then(WeakNode::upgrade);
            if let Some(receiver) = receiver.filter(|_| !memory.is_cut.load(SeqCst)) {
                // An error says that it has stopped, or is behind: then the packet is lost.
                let _ = receiver.deliver(&from, packet);
            }
        })))
        .unwrap();
        self.nodes.lock().unwrap().insert(address.into(), node.downgrade());
        node.start().unwrap();
        node
    }
}

#[test]
fn nodes_without_a_network_form_a_cluster_that_survives_a_cut() {
    let memory = Memory::default();
    let nodes =
        [("a", "127.1.0.1:1"), ("b", "127.1.0.2:1"), ("c", "127.1.0.3:1")].map(|(name, at)| memory.start(name, at));
    let alive = |node: &Node| node.members().unwrap().live().count();
    let state = || format!("{:?}", nodes.each_ref().map(|node| node.members().unwrap()));
    let all_list = |count| eventually("each lists them", || nodes.iter().all(|node| alive(node) == count), state);
    all_list(3);
    let (tell, told) = channel();
    nodes[2].on_message("t", Box::new(move |message| _ = tell.send(message.data().len()))).unwrap();
    for size in [10, 1_000_000] {
        nodes[1].send("c", "t", &vec![7; size], Sending::Reliable, LONG).unwrap();
        assert_eq!(told.recv_timeout(LIMIT).unwrap(), size);
    }
    memory.is_cut.store(true, SeqCst);
    all_list(1);
    memory.is_cut.store(false, SeqCst);
    all_list(3);
    nodes[0].send("c", "t", &[7; 50_000], Sending::Reliable, LONG).unwrap();
    assert_eq!(told.recv_timeout(LIMIT).unwrap(), 50_000);
}

#[test]
fn wrong_calls_and_damaged_packets_change_nothing() {
    let plain = Node::new(&config("plain", &[]), None).unwrap();
    plain.start().unwrap();
    assert_eq!(plain.on_send(None).unwrap_err().code, Code::State, "it runs");
    assert_eq!(plain.deliver("127.1.0.1:1", b"\0x").unwrap_err().code, Code::State, "it has sockets");
    let node = Memory::default().start("a", "127.1.0.1:1");
    assert_eq!(node.deliver("nobody", b"\0x").unwrap_err().code, Code::Address);
    assert_eq!(node.deliver("127.1.0.2:1", &vec![0; 2 << 20]).unwrap_err().code, Code::TooBig);
    let rejected = || node.stats().unwrap().get("packets_rejected").unwrap();
    for packet in [&b""[..], b"\x07abc", b"\0", b"\0abc"] {
        let before = rejected();
        node.deliver("127.1.0.2:1", packet).unwrap();
        eventually("it is counted", || rejected() > before, String::new);
    }
    // Not even a link ends the node.
    for length in [0, 3, 40, 70_000] {
        node.deliver("127.1.0.2:1", &[&[1][..], &vec![7; length]].concat()).unwrap();
    }
    eventually("they are handled", || node.stat("links_broken").unwrap() + rejected() >= 8, String::new);
    assert_eq!(node.members().unwrap().live().count(), 1);
}
