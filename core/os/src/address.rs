//! Parses addresses: `host:port`, with a zone for link-local addresses.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use crate::interfaces;
pub use bruit_base::config::DEFAULT_PORT;
use bruit_base::config::address::{brackets_needed, expected, port_alone};
use bruit_base::error::{Code, Error, Result};

/// An address, parsed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// An IP address, which needs no resolver.
    Literal(SocketAddr),
    Name {
        host: String,
        port: u16,
    },
}

impl Target {
    /// The address of a seed, or of a member to join. A port alone is one on this machine, of either address family.
    pub fn contact(text: &str) -> Result<Target> {
        match port_alone(text.trim()) {
            Some(0) => Err(malformed(text)),
            Some(port) => Ok(Target::Name { host: "localhost".into(), port }),
            None => Target::parse(text, DEFAULT_PORT),
        }
    }

    /// An address to listen on. A port alone stands for all IPv4 addresses.
    pub fn parse(text: &str, default_port: u16) -> Result<Target> {
        let text = text.trim();
        if let Some(port) = port_alone(text) {
            return Ok(Target::Literal(SocketAddr::from((Ipv4Addr::UNSPECIFIED, port))));
        }
        if brackets_needed(text).is_some() {
            return Err(malformed(text));
        }
        if let Some((start, rest)) = text.split_once('%') {
            return Target::parse_zoned(text, start, rest, default_port);
        }
        if let Ok(addr) = text.parse::<SocketAddr>() {
            return Ok(Target::Literal(addr));
        }
        let bare = text.strip_prefix('[').and_then(|t| t.strip_suffix(']')).unwrap_or(text);
        if let Ok(ip) = bare.parse::<IpAddr>() {
            return Ok(Target::Literal(SocketAddr::new(ip, default_port)));
        }
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) => (host, port.parse().map_err(|_| malformed(text))?),
            None => (text, default_port),
        };
        let is_host_char = |c: char| c.is_alphanumeric() || matches!(c, '.' | '-' | '_');
        // The resolver would interpret a bare number as an IPv4 address.
        let is_number = host.bytes().all(|b| b.is_ascii_digit());
        if is_number || host.len() > 255 || !host.chars().all(is_host_char) {
            return Err(malformed(text));
        }
        Ok(Target::Name { host: host.into(), port })
    }

    /// RFC 4007 §11: `fe80::1%eth0`, with or without brackets and port.
    fn parse_zoned(text: &str, start: &str, rest: &str, default_port: u16) -> Result<Target> {
        let (zone, end) = rest.split_at(rest.find(']').unwrap_or(rest.len()));
        let Ok(Target::Literal(SocketAddr::V6(mut addr))) = Target::parse(&format!("{start}{end}"), default_port)
        else {
            return Err(malformed(text));
        };
        let Some(number) = interfaces::number_of(zone) else {
            return Err(Error::new(Code::Address, format!("{text:?}: this machine has no interface {zone:?}")));
        };
        // For other addresses a zone has no meaning, and the kernel does not return one.
        if addr.ip().is_unicast_link_local() {
            addr.set_scope_id(number);
        }
        Ok(Target::Literal(addr.into()))
    }
}

/// Adds a zone (the outgoing interface) to a link-local address. Members' addresses carry none, because a zone is
/// meaningful on only one machine.
pub fn zoned(addr: SocketAddr, zone: u32) -> SocketAddr {
    match addr {
        SocketAddr::V6(mut v6) if v6.scope_id() == 0 && v6.ip().is_unicast_link_local() => {
            v6.set_scope_id(zone);
            v6.into()
        }
        _ => addr,
    }
}

/// The zone of an address that came from the kernel. 0 if the address needs none.
pub fn zone_of(addr: SocketAddr) -> u32 {
    match addr {
        SocketAddr::V6(v6) => v6.scope_id(),
        SocketAddr::V4(_) => 0,
    }
}

fn malformed(text: &str) -> Error {
    let usual = "host:port, 192.0.2.1:port or [2001:db8::1]:port, or :port for this machine";
    Error::new(Code::Address, format!("{text:?}: expected {}", expected(text, usual)))
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddrV6;

    use super::*;

    #[test]
    fn literals_and_host_names_are_distinguished() {
        let literal = |text: &str| match Target::parse(text, 7).unwrap() {
            Target::Literal(addr) => addr.to_string(),
            name => panic!("{name:?}"),
        };
        assert_eq!(literal("192.0.2.1:80"), "192.0.2.1:80");
        assert_eq!(literal("192.0.2.1"), "192.0.2.1:7");
        assert_eq!(literal("[2001:db8::1]:80"), "[2001:db8::1]:80");
        assert_eq!(literal("[2001:db8::1]"), "[2001:db8::1]:7");
        assert_eq!(literal("2001:db8::1"), "[2001:db8::1]:7");
        assert_eq!(Target::parse("db.example:80", 7).unwrap(), Target::Name { host: "db.example".into(), port: 80 });
        assert_eq!(Target::parse("db", 7).unwrap(), Target::Name { host: "db".into(), port: 7 });
        for text in [":80", "80", " :80 "] {
            assert_eq!(literal(text), "0.0.0.0:80", "to listen on");
            assert_eq!(Target::contact(text).unwrap(), Target::Name { host: "localhost".into(), port: 80 });
        }
        assert_eq!(Target::contact(":0").unwrap_err().code, Code::Address);
        for text in ["", ":", "db:", "db:x", "db:65536", "d b:1", "db/x:1", "192.0.2.1:80:90", "::1:18946", "70000"] {
            assert_eq!(Target::parse(text, 7).unwrap_err().code, Code::Address, "{text:?}");
        }
    }

    #[test]
    fn a_zone_is_an_interface_by_name_or_number() {
        let literal = |text: &str| match Target::parse(text, 7).unwrap() {
            Target::Literal(addr) => (addr, zone_of(addr)),
            name => panic!("{name:?}"),
        };
        let with = |port, zone| (SocketAddrV6::new("fe80::1".parse().unwrap(), port, 0, zone).into(), zone);
        for text in ["[fe80::1%7]:80", " [fe80::1%7]:80 "] {
            assert_eq!(literal(text), with(80, 7));
        }
        assert_eq!(literal("fe80::1%7"), with(7, 7));
        assert_eq!(literal("[fe80::1%7]"), with(7, 7));
        assert_eq!(literal("[::1%7]:80"), ("[::1]:80".parse().unwrap(), 0), "it needs none");
        assert_eq!(zoned("[fe80::1]:80".parse().unwrap(), 7), with(80, 7).0);
        for text in ["[fe80::1%no such]:80", "[fe80::1%]:80", "10.0.0.1%7:80", "node%7:80", "[fe80::1%7]80"] {
            assert_eq!(Target::parse(text, 7).unwrap_err().code, Code::Address, "{text:?}");
        }
    }
}
