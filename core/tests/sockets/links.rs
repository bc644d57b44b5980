//! Links between real nodes on real loopback sockets, through a relay that loses or closes connections.

use std::sync::mpsc;

use crate::support::relay::Relay;
use crate::support::{Witness, all_list, calm, config, set};
use bruit_core::engine::Sending;
use bruit_core::runtime::Wait;
use bruit_core::view::EventKind;

/// Two nodes that reach each other only through the relay.
fn pair(relay: &mut Relay) -> [Witness; 2] {
    let mut nodes = Vec::new();
    for name in ["a", "b"] {
        let seeds: Vec<String> = nodes.first().map(|_| relay.front(0)).into_iter().collect();
        let mut config = config(name, &seeds.iter().map(String::as_str).collect::<Vec<_>>());
        calm(&mut config);
        set(&mut config, "link_timeout", "500ms");
        relay.add(&mut config);
        nodes.push(Witness::start(&config));
    }
    all_list(&nodes, 2);
    nodes.try_into().unwrap_or_else(|_| unreachable!("there are two"))
}

fn send(from: &Witness, to: &str, number: u8) {
    from.node.send(to, "t", &[number; 5_000], Sending::Reliable, Wait::Now).unwrap();
}

fn warnings(of: &Witness) -> Vec<String> {
    let events = of.events().into_iter().filter(|e| e.kind == EventKind::Warning);
    events.filter_map(|e| e.text.map(|text| text.to_string())).filter(|text| text.contains("not by TCP")).collect()
}

#[test]
fn a_link_through_a_proxy_that_lost_its_other_side_is_opened_again_and_all_messages_arrive() {
    let mut relay = Relay::new();
    let [a, b] = pair(&mut relay);
    let (tell, told) = mpsc::channel();
    b.node.on_message("t", Box::new(move |message| _ = tell.send(message.data()[0]))).unwrap();
    let next = || told.recv_timeout(crate::support::LIMIT).expect("a message comes");
    send(&a, "b", 0);
    assert_eq!(next(), 0);
    assert!(relay.swallow_streams() > 0);
    for number in 1..20 {
        send(&a, "b", number);
    }
    for number in 1..20 {
        assert_eq!(next(), number, "in order, and once");
    }
    assert!(a.stat("links_broken") > 0);
}

#[test]
fn a_port_that_is_open_for_udp_only_is_reported() {
    let mut relay = Relay::new();
    let [a, b] = pair(&mut relay);
    relay.close_stream_ports();
    send(&a, "b", 0);
    a.until("it is warned", |w| !warnings(w).is_empty());
    let text = &warnings(&a)[0];
    for part in ["b answers by UDP", &relay.front(1), "refused", "publish"] {
        assert!(text.contains(part), "{part} is not in {text}");
    }
    assert_eq!(a.alive(), 2);
    // The fault continues, and is not reported each time.
    let refused = a.stat("links_refused");
    a.until("it is tried again", |w| w.stat("links_refused") > refused + 3);
    assert_eq!(warnings(&a).len(), 1, "{}", a.describe());
    drop(b);
}

#[test]
fn a_proxy_that_accepts_streams_and_closes_them_is_reported() {
    let mut relay = Relay::new();
    let [a, _b] = pair(&mut relay);
    relay.refuse_streams();
    send(&a, "b", 0);
    a.until("it is warned", |w| warnings(w).iter().any(|text| text.contains("b answers by UDP")));
}
