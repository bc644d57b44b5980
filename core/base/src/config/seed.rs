//! Seed syntax. A seed is an address or a discovery source:
//!
//! | seed | resolves to |
//! |---|---|
//! | `host[:port]`, `:port` | this address, or all addresses of this name |
//! | `srv+_name._proto.domain`, `srv+host.domain` | the targets of these SRV records |
//! | `mdns+name` | the addresses that answer multicast DNS |
//! | `wss://host[:port][/path]`, `ws://…` | the member that accepts WebSockets there |
//! | `https://host[:port][/path]`, `http://…` | the same, by POST requests if the path allows no WebSocket |
//! | `srv+https://name[:port][/path]`, or another of these schemes | that URL at each target of the SRV records |
//! | `file:PATH` | the seeds in a file, one per line |
//! | `exec:COMMAND` | the seeds that a command prints, one per line |

use alloc::format;

use super::{contact, line, redact, websocket};
use crate::error::{Code, Error, Result};

/// The longest path or command, in bytes.
const TEXT_MAX: usize = 4000;

/// The longest name in the DNS, in letters.
const DOMAIN_MAX: usize = 253;

/// A parsed seed: an address or a discovery source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seed<'a> {
    /// [`contact`] splits it.
    Address(&'a str),
    /// The whole name of the service, such as `_shop._tcp.example.com`, or a URL with that name as its host.
    Service(&'a str),
    /// The mDNS service name.
    Link(&'a str),
    /// A `ws`, `wss`, `http` or `https` URL.
    WebSocket(&'a str),
    File(&'a str),
    /// A shell command.
    Command(&'a str),
}

impl<'a> Seed<'a> {
    /// `E_ADDRESS` if the text is none of these forms. `E_UNSUPPORTED`: this build lacks the feature that it needs.
    pub fn parse(text: &'a str) -> Result<Seed<'a>> {
        let text = line::trim(text);
        let refuse =
            |expected: &str| Err(Error::new(Code::Address, format!("seed {:?}: expected {expected}", redact(text))));
        if let Some(name) = after(text, "srv+") {
            if websocket::is_url(name) {
                if !websocket::split(name).is_some_and(|url| is_service(url.host)) || name.contains("://:") {
                    return refuse(
                        "srv+https://_name._proto.domain[/path] or srv+https://host[:port][/path] with a DNS name, or the same with http, wss or ws",
                    );
                }
                if !cfg!(feature = "websocket") {
                    return Err(websocket::unsupported(&format!("seed {:?}", redact(text))));
                }
            } else if !is_service(name) || !name.trim_end_matches('.').contains('.') {
                return refuse("srv+_name._proto.domain, such as srv+_shop._tcp.example.com");
            }
            return discovered(text, Seed::Service(name));
        }
        if let Some(name) = after(text, "mdns+") {
            if !is_link_name(name) {
                return refuse("mdns+name, with 1 to 15 letters, digits and single hyphens, such as mdns+shop");
            }
            return discovered(text, Seed::Link(name));
        }
        if websocket::is_url(text) {
            return match websocket::split(text) {
                None => refuse(websocket::EXPECTED),
                Some(_) if cfg!(feature = "websocket") => Ok(Seed::WebSocket(text)),
                Some(_) => Err(websocket::unsupported(&format!("seed {:?}", redact(text)))),
            };
        }
        // `file:80` has always been port 80 of the host `file`.
        let is_port = |rest: &str| rest.parse::<u16>().is_ok();
        if let Some(path) = after(text, "file:").filter(|rest| !is_port(rest)) {
            // Two slashes begin the name of a host in a URL. People would lose the first part of their path.
            let is_url_of_host = path.starts_with("//") && !path.starts_with("///");
            if !is_text(path) || is_url_of_host {
                return refuse("file:PATH, such as file:/etc/shop/seeds or file:seeds.txt");
            }
            return Ok(Seed::File(path));
        }
        if let Some(command) = after(text, "exec:").filter(|rest| !is_port(rest)) {
            if !is_text(command) {
                return refuse("exec:COMMAND, with 1 to 4000 bytes and without control characters");
            }
            return Ok(Seed::Command(command));
        }
        contact(text).map(|_| Seed::Address(text))
    }
}

/// Splits a comma-separated list of seeds. An `exec:` seed consumes the rest of the value.
pub(super) fn listed(value: &str) -> impl Iterator<Item = &str> {
    let mut rest = value;
    core::iter::from_fn(move || {
        while !rest.is_empty() {
            let end = if after(line::trim(rest), "exec:").is_some() { None } else { rest.split_once(',') };
            let (seed, behind) = end.unwrap_or((rest, ""));
            rest = behind;
            let seed = line::trim(seed);
            if !seed.is_empty() {
                return Some(seed);
            }
        }
        None
    })
}

fn after<'a>(text: &'a str, scheme: &str) -> Option<&'a str> {
    let start = text.get(..scheme.len())?;
    start.eq_ignore_ascii_case(scheme).then(|| line::trim(&text[scheme.len()..]))
}

/// RFC 2782's `_service._proto.name`, or a host name, under which Consul and Kubernetes also publish SRV records.
fn is_service(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len()) && label.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_'))
    };
    let mut labels = name.strip_suffix('.').unwrap_or(name).split('.');
    let mut is_marked =
        || labels.next().is_some_and(|label| label.len() > 1 && label.starts_with('_') && is_label(label));
    let has_prefix = !name.starts_with('_') || is_marked() && is_marked();
    let is_address = name.bytes().all(|b| b.is_ascii_digit() || b == b'.');
    let mut domain = labels.peekable();
    has_prefix && !is_address && name.len() <= DOMAIN_MAX && domain.peek().is_some() && domain.all(is_label)
}

/// RFC 6335 §5.1, the name of a service.
fn is_link_name(name: &str) -> bool {
    (1..=15).contains(&name.len())
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
        && name.bytes().any(|b| b.is_ascii_alphabetic())
        && !name.starts_with('-')
        && !name.ends_with('-')
        && !name.contains("--")
}

fn is_text(text: &str) -> bool {
    (1..=TEXT_MAX).contains(&text.len()) && !text.chars().any(char::is_control)
}

#[cfg(feature = "discovery")]
fn discovered<'a>(_: &str, seed: Seed<'a>) -> Result<Seed<'a>> {
    Ok(seed)
}

#[cfg(not(feature = "discovery"))]
fn discovered<'a>(text: &str, _: Seed<'a>) -> Result<Seed<'a>> {
    let text = format!("seed {:?}: bruit was built without the feature \"discovery\"", redact(text));
    Err(Error::new(Code::Unsupported, text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    #[test]
    fn each_form_of_a_seed_is_recognised() {
        for (text, seed) in [
            ("node1.example:7", Seed::Address("node1.example:7")),
            (" 10.0.0.7 ", Seed::Address("10.0.0.7")),
            (":7000", Seed::Address(":7000")),
            ("srv+_shop._tcp.example.com", Seed::Service("_shop._tcp.example.com")),
            ("SRV+_shop._udp.pods.", Seed::Service("_shop._udp.pods.")),
            ("srv+wss://_shop._tcp.example.com/a", Seed::Service("wss://_shop._tcp.example.com/a")),
            ("srv+https://example.com:443/a", Seed::Service("https://example.com:443/a")),
            ("srv+http://gossip", Seed::Service("http://gossip")),
            ("srv+shop.service.consul", Seed::Service("shop.service.consul")),
            ("https://example.com/a", Seed::WebSocket("https://example.com/a")),
            ("mdns+my-shop2", Seed::Link("my-shop2")),
            ("file:/etc/shop/seeds, old", Seed::File("/etc/shop/seeds, old")),
            ("file:///etc/shop/seeds", Seed::File("///etc/shop/seeds")),
            ("file: seeds.txt", Seed::File("seeds.txt")),
            ("exec:./list --zones a,b | sort", Seed::Command("./list --zones a,b | sort")),
            ("file:80", Seed::Address("file:80")),
            ("exec:80", Seed::Address("exec:80")),
            ("file", Seed::Address("file")),
        ] {
            assert_eq!(Seed::parse(text), Ok(seed), "{text}");
        }
    }

    #[test]
    fn a_malformed_seed_gets_the_right_form() {
        for (text, expected) in [
            ("srv+", "srv+_name._proto.domain"),
            ("srv+shop", "srv+_name._proto.domain"),
            ("srv+_shop._tcp", "srv+_name._proto.domain"),
            ("srv+_shop.tcp.example.com", "srv+_name._proto.domain"),
            ("srv+_shop._tcp.example..com", "srv+_name._proto.domain"),
            ("srv+_shop._tcp.example.com:7000", "srv+_name._proto.domain"),
            ("srv+https://10.0.0.7/a", "a DNS name"),
            ("srv+https://[::1]:443/a", "a DNS name"),
            ("srv+https://:443/a", "a DNS name"),
            ("mdns+", "mdns+name"),
            ("mdns+a.b", "mdns+name"),
            ("mdns+a-name-that-is-too-long", "mdns+name"),
            ("file:", "file:PATH"),
            ("file://seeds.txt", "file:PATH"),
            ("exec:", "exec:COMMAND"),
            ("exec:a\nb", "exec:COMMAND"),
            ("dns+example.com", "srv+_name._proto.domain"),
            ("consul://example.com", "exec:COMMAND"),
            ("a:", "host:port"),
        ] {
            let e = Seed::parse(text).unwrap_err();
            assert!(e.code == Code::Address && e.text.contains(expected), "{text}: {e}");
        }
    }

    #[test]
    fn commas_separate_seeds_and_belong_to_commands() {
        let split = |value| listed(value).collect::<Vec<_>>();
        assert_eq!(split("a:1, file:/b,, srv+_c._tcp.d ,"), ["a:1", "file:/b", "srv+_c._tcp.d"]);
        assert_eq!(split("a, exec:list b,c"), ["a", "exec:list b,c"]);
        assert!(split(" , ").is_empty());
    }
}
