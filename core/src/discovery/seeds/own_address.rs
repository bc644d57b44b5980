//! Recognizes this node among its seeds.
//!
//! The engine knows only the address that the node advertises. It would call any other address of the machine, get no
//! answer from itself, and blame the key.

use std::net::{IpAddr, SocketAddr};

use bruit_os::interfaces::hostname;
use bruit_proto::config::contact;

/// Replaces the addresses that lead to this node with `own`. Its sockets are bound to `bound`, and receive on the
/// interfaces with the addresses `ips`.
pub(crate) fn substitute(seed: &str, addrs: &mut Vec<SocketAddr>, own: SocketAddr, bound: SocketAddr, ips: &[IpAddr]) {
    // An interface lists only the first address of 127.0.0.0/8, and receives for all.
    let takes_loopback = bound.ip().is_unspecified() && ips.iter().any(|ip| ip.is_ipv4() && ip.is_loopback());
    let is_here = |addr: &SocketAddr| {
        let ip = addr.ip().to_canonical();
        addr.port() == bound.port() && (ips.contains(&ip) || takes_loopback && ip.is_ipv4() && ip.is_loopback())
    };
    let count = addrs.len();
    addrs.retain(|addr| !is_here(addr));
    // Debian's hosts file maps the machine's name to 127.0.1.1, whatever address the other machines get for it.
    let is_alias = |addr: &SocketAddr| addr.ip().is_loopback() && addr.port() == bound.port();
    let is_named = !own.ip().is_loopback() && addrs.iter().any(is_alias) && is_machine_name(seed);
    if addrs.len() < count || is_named {
        // The name may also have the machine's address in a family that the sockets do not serve.
        if !addrs.is_empty() && bound.ip().is_unspecified() {
            let machine = bruit_os::interfaces::addresses();
            addrs
                .retain(|addr| addr.port() != bound.port() || addr.ip().is_loopback() || !machine.contains(&addr.ip()));
        }
        if !addrs.contains(&own) {
            addrs.push(own);
        }
    }
}

fn is_machine_name(seed: &str) -> bool {
    let short = |name: &str| name.split('.').next().map(str::to_ascii_lowercase);
    contact(seed).is_ok_and(|(host, _)| short(host) == short(&hostname()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_that_the_sockets_serve_are_the_nodes_own() {
        let (own, machine) = ("192.0.2.7:7".parse().unwrap(), format!("{}:7", hostname()));
        let (v4, both) = ("127.0.0.1 192.0.2.7 10.9.0.1", "127.0.0.1 ::1 192.0.2.7 fd00::7");
        for (bound, ips, seed, addr, is_own) in [
            ("0.0.0.0:7", v4, "a", "10.9.0.1:7", true),
            ("0.0.0.0:7", v4, "a", "[::ffff:10.9.0.1]:7", true),
            ("0.0.0.0:7", v4, "a", "127.0.1.1:7", true),
            ("0.0.0.0:7", v4, "a", "10.9.0.1:8", false),
            ("0.0.0.0:7", v4, "a", "10.9.0.2:7", false),
            ("0.0.0.0:7", v4, "a", "[::1]:7", false),
            ("[::]:7", both, "a", "[fd00::7]:7", true),
            ("192.0.2.7:7", "192.0.2.7", "a.other", "127.0.1.1:7", false),
            ("192.0.2.7:7", "192.0.2.7", &machine, "127.0.1.1:7", contact(&machine).is_ok()),
        ] {
            let mut addrs = vec![addr.parse().unwrap()];
            let ips = Vec::from_iter(ips.split(' ').map(|ip| ip.parse().unwrap()));
            substitute(seed, &mut addrs, own, bound.parse().unwrap(), &ips);
            assert_eq!(addrs.contains(&own), is_own, "{addr} at {bound}");
        }
    }
}
