//! Real networks: machines with several addresses, interfaces that appear late and change, firewalls that answer, IPv4
//! and IPv6. Tests that need separate machines use network namespaces.

use std::net::{TcpListener, UdpSocket};
use std::time::Duration;

use crate::support::places::Place;
use crate::support::{LIMIT, Witness, all_list, config, eventually, free_address, set, until_all};
use bruit_core::config::Config;
use bruit_core::engine::Sending;
use bruit_core::error::Code;
use bruit_core::runtime::{Adopt, KeyScope, Node, Wait};
use bruit_core::view::MemberState;
use bruit_os::descriptors::raw;

const FOR: Wait = Wait::For(LIMIT);

const PLAIN: Sending = Sending::BestEffort;

fn bound(name: &str, bind: &str, seeds: &[&str]) -> Config {
    let mut config = config(name, seeds);
    set(&mut config, "bind", bind);
    config
}

/// Starts a node in that network namespace.
fn start_at(place: &Place, config: Config) -> Witness {
    place.at(move || Witness::start(&config))
}

#[test]
#[cfg(all(target_os = "linux", not(feature = "portable")))] // Elsewhere the kernel chooses the source address.
fn a_join_through_a_secondary_address_succeeds_by_udp() {
    // All of 127.0.0.0/8 is this machine. Without care the kernel would answer from 127.0.0.1, which the sender did not
    // address.
    for bind in ["0.0.0.0:0", "[::]:0"] {
        if UdpSocket::bind(bind).is_err() {
            crate::support::skipped("this machine has no IPv6");
            continue;
        }
        let a = Witness::start(&bound("a", bind, &[]));
        let port = a.node.address().unwrap().port();
        let mut config = config("b", &[]);
        // After a timeout the joiner would try by stream.
        set(&mut config, "probe_timeout", "10s");
        set(&mut config, "probe_interval", "20s");
        let b = Witness::start(&config);
        assert_eq!(b.node.join(&[&format!("127.0.0.2:{port}")], FOR), Ok(1), "{bind}");
        assert_eq!(b.stat("links_dialed"), 0, "{bind}");
    }
}

#[test]
#[cfg_attr(feature = "portable", ignore = "it counts entries of the error queue")]
fn a_firewall_that_answers_for_one_member_does_not_affect_the_others() {
    let (Some(near), Some(router), Some(far)) = (Place::new(), Place::new(), Place::new()) else { return };
    near.connect("n0", &router, "r0");
    router.connect("r1", &far, "f0");
    near.settle("n0", "fd01::1/64");
    router.settle("r0", "fd01::2/64");
    router.settle("r1", "fd02::2/64");
    far.settle("f0", "fd02::3/64");
    router.option("ipv6/conf/all/forwarding", "1");
    router.option("ipv6/icmp/ratelimit", "0");
    near.ip("-6 route add fd02::/64 via fd01::2");
    far.ip("-6 route add fd01::/64 via fd02::2");
    let a = start_at(&near, bound("a", "[fd01::1]:0", &[]));
    let seed = a.address();
    let b = start_at(&near, bound("b", "[fd01::1]:0", &[&seed]));
    let c = start_at(&far, bound("c", "[fd02::3]:0", &[&seed]));
    let nodes = [a, b, c];
    all_list(&nodes, 3);
    let [a, b, _c] = &nodes;
    let heard = b.node.message_queue("t").unwrap();
    // From now on the router answers each datagram to c with "administratively prohibited", which is EACCES for the
    // sender.
    router.ip("-6 route add prohibit fd02::3/128");
    let (mut sent, mut got) = (0, 0);
    eventually(
        "the firewall has answered often",
        || {
            // It does not matter whether c is still listed.
            let _ = a.node.send("c", "t", b"to the sick", PLAIN, Wait::Now);
            sent += usize::from(a.node.send("b", "t", b"to the healthy", PLAIN, Wait::Now).is_ok());
            while heard.try_next().is_some() {
                got += 1;
            }
            a.stat("path_errors") >= 30
        },
        || a.describe(),
    );
    eventually(
        "b has heard all",
        || {
            while heard.try_next().is_some() {
                got += 1;
            }
            got == sent
        },
        || b.describe(),
    );
    assert_eq!((a.stat("datagrams_failed"), a.stat("receive_errors")), (0, 0));
}

#[cfg(unix)] // Winsock cannot report whether a socket blocks.
fn is_blocking(socket: &impl std::os::fd::AsRawFd) -> bool {
    // SAFETY: no pointers, and an open descriptor.
    unsafe { libc::fcntl(socket.as_raw_fd(), libc::F_GETFL) & libc::O_NONBLOCK == 0 }
}

fn adopting(name: &str, udp: &UdpSocket, tcp: &TcpListener) -> Node {
    let adopt = Adopt { udp: Some(raw(udp)), tcp: Some(raw(tcp)) };
    Node::new_with(&config(name, &[]), None, adopt, None).unwrap()
}

#[test]
fn adopted_sockets_on_two_ports_are_refused_with_the_reason() {
    let (udp, tcp) = (UdpSocket::bind("127.0.0.1:0").unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let node = adopting("a", &udp, &tcp);
    let refused = node.start().unwrap_err();
    assert_eq!(refused.code, Code::Invalid);
    for address in [udp.local_addr(), tcp.local_addr()] {
        assert!(refused.to_string().contains(&address.unwrap().to_string()), "{refused}");
    }
    #[cfg(unix)]
    assert!(is_blocking(&udp) && is_blocking(&tcp));
    // The two descriptors are exchanged.
    let adopt = Adopt { udp: Some(raw(&tcp)), tcp: Some(raw(&udp)) };
    let refused = Node::new_with(&config("b", &[]), None, adopt, None).unwrap().start().unwrap_err();
    assert_eq!(refused.code, Code::Invalid, "{refused}");
}

/// The listener alone is bound to loopback, which would be allowed.
#[test]
fn without_a_key_no_adopted_socket_may_be_reached_from_outside() {
    let (port, udp, tcp) = crate::support::at_next_port(|at| {
        Some((at.port(), UdpSocket::bind(("0.0.0.0", at.port())).ok()?, TcpListener::bind(at).ok()?))
    });
    let mut config = config("a", &[]);
    config.keys.clear();
    let adopt = Adopt { udp: Some(raw(&udp)), tcp: Some(raw(&tcp)) };
    let refused = Node::new_with(&config, None, adopt, None).unwrap().start().unwrap_err();
    assert_eq!(refused.code, Code::Auth);
    assert!(refused.to_string().contains(&format!("0.0.0.0:{port}")), "{refused}");
}

#[test]
#[cfg(unix)] // Winsock cannot report whether a socket blocks.
fn adopted_sockets_have_their_old_options_after_a_stop() {
    let (address, udp, tcp) = crate::support::bound_sockets();
    let node = adopting("a", &udp, &tcp);
    node.start().unwrap();
    assert!(is_blocking(&udp), "no call of ours waits, whatever the flag");
    let b = Witness::start(&config("b", &[]));
    assert_eq!(b.node.join(&[&address.to_string()], FOR), Ok(1));
    node.stop(FOR).unwrap();
    assert!(is_blocking(&udp) && is_blocking(&tcp));
    // After the node has stopped, an ICMP message no longer makes the owner's calls fail: the node had set that option.
    let nobody = free_address();
    udp.send_to(b"?", nobody).unwrap();
    udp.send_to(b"?", nobody).unwrap();
}

#[test]
fn link_local_addresses_with_a_zone_work_everywhere() {
    let (Some(near), Some(far)) = (Place::new(), Place::new()) else { return };
    near.connect("n0", &far, "f0");
    near.settle("n0", "fe80::1/64");
    far.settle("f0", "fe80::2/64");
    // The node is bound to a link-local address, and the others know it by this address.
    let a = start_at(&near, bound("a", "[fe80::1%n0]:7000", &[]));
    let b = start_at(&far, bound("b", "[fe80::2%f0]:7000", &["[fe80::1%f0]:7000"]));
    let c = start_at(&far, bound("c", "[::]:0", &[]));
    let node = c.node.clone();
    assert_eq!(far.at(move || node.join(&["[fe80::1%f0]:7000"], FOR)), Ok(1));
    all_list(&[a, b, c], 3);

    let mut told = bound("d", "[::]:0", &[]);
    set(&mut told, "advertise", "[fe80::1%n0]:7000");
    let refused = near.at(move || Node::new(&told, None).unwrap().start()).unwrap_err();
    assert!(refused.code == Code::Address && refused.to_string().contains("means nothing to other members"));
}

/// Two machines with a cable that is not yet plugged in at the far end. The near one has 10.9.0.1.
fn cable() -> Option<(Place, Place)> {
    let (near, far) = (Place::new()?, Place::new()?);
    near.connect("n0", &far, "f0");
    near.settle("n0", "10.9.0.1/24");
    Some((near, far))
}

/// Starts three members on the near machine.
fn three(near: &Place) -> Vec<Witness> {
    let nodes: Vec<Witness> = ["0.0.0.0:7000", "0.0.0.0:7001", "0.0.0.0:7002"]
        .iter()
        .map(|bind| start_at(near, bound(&format!("near{}", &bind[11..]), bind, &["10.9.0.1:7000"])))
        .collect();
    all_list(&nodes, 3);
    nodes
}

fn lists_far(w: &Witness, address: &str) -> bool {
    w.view().find("far").is_some_and(|m| m.state == MemberState::Alive && m.address.to_string() == address)
}

/// Waits until all of them, and "far" itself, list "far" as alive at that address.
fn all_list_far(nodes: &[Witness], far: &Witness, address: &str) {
    until_all(nodes, &format!("far is alive at {address}"), |w| lists_far(w, address));
    far.until("it says so itself", |w| lists_far(w, address) && w.alive() == nodes.len() + 1);
    assert_eq!(far.address(), address);
}

#[test]
fn a_node_follows_its_machine_to_an_address_that_comes_late_and_changes() {
    let Some((near, far)) = cable() else { return };
    let nodes = three(&near);
    let node = start_at(&far, bound("far", "0.0.0.0:7000", &["10.9.0.1:7000"]));
    assert_eq!(node.address(), "127.0.0.1:7000", "there is no network yet");
    far.settle("f0", "10.9.0.2/24");
    all_list_far(&nodes, &node, "10.9.0.2:7000");
    far.ip("address delete 10.9.0.2/24 dev f0");
    far.ip("address add 10.9.0.77/24 dev f0");
    all_list_far(&nodes, &node, "10.9.0.77:7000");
}

#[test]
fn a_node_in_two_networks_is_listed_at_the_address_that_members_reach() {
    let Some((near, far)) = cable() else { return };
    let nodes = three(&near);
    // The default route leads to another network, as in a container with a front and a back network.
    far.ip("link add front type veth peer name gate");
    far.settle("front", "172.18.0.2/16");
    far.ip("link set gate up");
    far.ip("route add default via 172.18.0.1");
    far.settle("f0", "10.9.0.2/24");
    let node = start_at(&far, bound("far", "0.0.0.0:7000", &["10.9.0.1:7000"]));
    all_list_far(&nodes, &node, "10.9.0.2:7000");
}

/// The member keeps running with only the old key, and nobody informs either side when the cable is back.
#[test]
fn a_member_whose_cable_was_out_takes_the_keys_that_the_others_use_now() {
    let Some((near, far)) = cable() else { return };
    let nodes = three(&near);
    far.settle("f0", "10.9.0.2/24");
    let node = start_at(&far, bound("far", "0.0.0.0:7000", &["10.9.0.1:7000"]));
    all_list_far(&nodes, &node, "10.9.0.2:7000");
    far.ip("link set f0 down");
    until_all(&nodes, "it is missed", |w| w.state_of("far") == Some(MemberState::Dead));
    let everywhere = KeyScope::Everywhere(FOR);
    nodes[0].node.install_key(&[8; 32], everywhere).unwrap();
    let new = nodes[0].node.use_key(&[8; 32], everywhere).unwrap().members[0].seals.unwrap();
    far.ip("link set f0 up");
    all_list_far(&nodes, &node, "10.9.0.2:7000");
    node.until("it seals as all do", |w| w.node.keys(KeyScope::Here).unwrap().all_seal(new));
    assert!(nodes[1].node.keys(everywhere).unwrap().all_seal(new));
}

#[test]
fn a_contact_of_the_other_family_is_named_as_such() {
    let Some(place) = Place::new() else { return };
    place.ip("link add n0 type veth peer name n1");
    place.settle("n0", "fd01::1/64");
    // The host has no IPv4 address except loopback.
    let a = start_at(&place, bound("a", "[::]:7000", &[]));
    let b = start_at(&place, bound("b", "[::]:0", &["[fd01::1]:7000"]));
    all_list(&[a, b], 2);
    let c = start_at(&place, bound("c", "[fd01::1]:0", &[]));
    let node = c.node.clone();
    let alone = place.at(move || node.join(&["192.0.2.1:7000"], Wait::For(Duration::from_millis(100)))).unwrap_err();
    assert!(alone.to_string().contains("an IPv4 address; this node has the IPv6 address [fd01::1]"), "{alone}");
}
