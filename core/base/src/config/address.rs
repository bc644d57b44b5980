//! Address syntax: `host:port`, a bare port (`:7000` or `7000`) or a bare IP address. IPv6 needs brackets only with a port.

use alloc::format;
use alloc::string::String;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::DEFAULT_PORT;

/// The parts of an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Parts<'a> {
    /// Without brackets. `None`: the address is a port alone.
    pub host: Option<&'a str>,
    pub port: Option<u16>,
}

/// Splits an address. `None` if it is malformed; [`expected`] then says what to write.
pub(crate) fn split(text: &str) -> Option<Parts<'_>> {
    if let Some(port) = port_alone(text) {
        return Some(Parts { host: None, port: Some(port) });
    }
    if is_ipv6(text) {
        return Some(Parts { host: Some(text), port: None });
    }
    let (host, port) = if let Some(rest) = text.strip_prefix('[') {
        let (host, after) = rest.split_once(']')?;
        if !is_ipv6(host) {
            return None;
        }
        (host, if after.is_empty() { None } else { Some(after.strip_prefix(':')?) })
    } else {
        let (host, port) = match text.split_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (text, None),
        };
        if !is_host(host) {
            return None;
        }
        (host, port)
    };
    Some(Parts { host: Some(host), port: port.map(|port| number(port).ok_or(())).transpose().ok()? })
}

/// Host and port of a seed or a contact. A port alone is one on this machine.
pub(super) fn contact(text: &str) -> Option<(&str, u16)> {
    let Parts { host, port } = split(text)?;
    Some((host.unwrap_or("127.0.0.1"), port.unwrap_or(DEFAULT_PORT))).filter(|(_, port)| *port > 0)
}

/// The host and port to listen on. A bare port means all interfaces. A host name needs a port, since a lone word is probably
/// a mistake.
pub(super) fn listen(text: &str) -> Option<(&str, u16)> {
    match split(text)? {
        Parts { host, port: Some(port) } => Some((host.unwrap_or("0.0.0.0"), port)),
        Parts { host, port: None } => host.filter(|host| is_ip(host)).map(|host| (host, DEFAULT_PORT)),
    }
}

/// Whether the address can be advertised. The node fills in an omitted host or port.
pub(super) fn is_advertised(text: &str) -> bool {
    split(text).is_some_and(|Parts { host, port }| match port {
        Some(port) => port > 0,
        None => host.is_some_and(is_ip),
    })
}

/// The advice for a malformed address, or `usual` if there is none more specific.
#[doc(hidden)]
pub fn expected(text: &str, usual: &str) -> String {
    brackets_needed(text).unwrap_or_else(|| usual.into())
}

/// `:7000` or `7000`.
#[doc(hidden)]
pub fn port_alone(text: &str) -> Option<u16> {
    number(text.strip_prefix(':').unwrap_or(text))
}

/// The advice for an unbracketed IPv6 address that can only end in a port. `::1:7000` is a valid address, and stays one.
#[doc(hidden)]
pub fn brackets_needed(text: &str) -> Option<String> {
    let (host, port) = text.rsplit_once(':')?;
    let port = number(port).filter(|_| is_ipv6(host) && !is_ipv6(text))?;
    Some(format!("[{host}]:{port}"))
}

fn is_ip(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok() || is_ipv6(host)
}

/// An IPv6 address, which may have a zone (RFC 4007).
fn is_ipv6(text: &str) -> bool {
    let (address, zone) = text.split_once('%').unwrap_or((text, "0"));
    address.parse::<Ipv6Addr>().is_ok() && !zone.is_empty() && zone.bytes().all(is_host_byte)
}

/// An IPv4 address or a host name. Underscores are allowed, because container names have them.
fn is_host(host: &str) -> bool {
    let numeric = host.bytes().all(|b| b.is_ascii_digit() || b == b'.');
    match numeric {
        true => host.parse::<Ipv4Addr>().is_ok(),
        false => host.len() <= 253 && !host.starts_with('.') && !host.contains("..") && host.bytes().all(is_host_byte),
    }
}

fn is_host_byte(b: u8) -> bool {
    b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_')
}

fn number(text: &str) -> Option<u16> {
    text.bytes().all(|b| b.is_ascii_digit()).then(|| text.parse().ok())?
}
