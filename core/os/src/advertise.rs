//! Chooses the address to advertise when the configuration does not set one.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use crate::udp::prefer_lasting_source;

/// The address at which others reach a node that is bound to `bound`. If it is bound to all addresses, one is chosen in
/// this order: the address of the default route if that is private, an address that reaches a private network, the
/// address of the default route, loopback. With `prefer_ipv6`, any IPv6 address comes before them, unless it is
/// link-local. The search connects UDP sockets, which sends nothing.
pub fn advertised(bound: SocketAddr, prefer_ipv6: bool) -> SocketAddr {
    if !bound.ip().is_unspecified() {
        return bound;
    }
    const PROBES_4: [Ipv4Addr; 4] = [
        Ipv4Addr::new(198, 51, 100, 1),
        Ipv4Addr::new(10, 255, 255, 254),
        Ipv4Addr::new(192, 168, 255, 254),
        Ipv4Addr::new(172, 31, 255, 254),
    ];
    const PROBES_6: [Ipv6Addr; 2] =
        [Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1), Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 1)];
    let sources: Vec<IpAddr> = if bound.is_ipv4() {
        PROBES_4.iter().filter_map(|&ip| source_towards(ip.into())).collect()
    } else {
        let four = PROBES_4.iter().map(|&ip| IpAddr::V4(ip));
        PROBES_6.iter().map(|&ip| IpAddr::V6(ip)).chain(four).filter_map(source_towards).collect()
    };
    let loopback = if bound.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { IpAddr::V6(Ipv6Addr::LOCALHOST) };
    SocketAddr::new(best(&sources, prefer_ipv6).unwrap_or(loopback), bound.port())
}

fn best(sources: &[IpAddr], prefer_ipv6: bool) -> Option<IpAddr> {
    let is_lasting = |ip: &&IpAddr| matches!(ip, IpAddr::V6(ip) if !ip.is_unicast_link_local());
    let preferred = sources.iter().find(is_lasting).filter(|_| prefer_ipv6);
    preferred.or(sources.iter().find(|ip| is_private(**ip))).or(sources.first()).copied()
}

fn source_towards(ip: IpAddr) -> Option<IpAddr> {
    let any: IpAddr = if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    crate::descriptors::fill_standard();
    let probe = UdpSocket::bind((any, 0)).ok()?;
    prefer_lasting_source(&probe);
    probe.connect((ip, 9)).ok()?;
    let source = probe.local_addr().ok()?.ip();
    (!source.is_unspecified() && !source.is_loopback()).then_some(source)
}

fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_private(),
        IpAddr::V6(ip) => ip.is_unique_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_address_is_advertised_as_it_is() {
        let bound: SocketAddr = "127.0.0.1:9".parse().unwrap();
        assert_eq!(advertised(bound, true), bound);
        let open = advertised("0.0.0.0:9".parse().unwrap(), false);
        assert!(!open.ip().is_unspecified() && open.port() == 9);
    }
    #[test]
    fn a_private_address_comes_first_unless_ipv6_is_preferred() {
        let ips = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect::<Vec<IpAddr>>();
        for (sources, usual, preferred) in [
            (&["2001:db8::7", "10.0.0.7"][..], "10.0.0.7", "2001:db8::7"),
            (&["fe80::7", "10.0.0.7"], "10.0.0.7", "10.0.0.7"),
            (&["203.0.113.7"], "203.0.113.7", "203.0.113.7"),
        ] {
            assert_eq!(best(&ips(sources), false), usual.parse().ok());
            assert_eq!(best(&ips(sources), true), preferred.parse().ok());
        }
    }
}
