//! Seed URLs (`wss://host[:port][/path]`, `ws://…`, `https://…` and `http://…`) and the `websocket` options.

use alloc::format;
use alloc::string::String;

use super::address::{self, Parts};
use super::text::{Codec, names};
use super::{Config, OptionKind};
use crate::error::{Code, Error, Result};

/// The maximum length of the path and query. A heuristic: servers reject longer ones.
const PATH_MAX: usize = 1024;

/// The expected syntax, for error messages.
pub(crate) const EXPECTED: &str = "wss://host[:port][/path] or ws://host[:port][/path], or the same with https or http, such as wss://gossip.example/bruit";

/// A parsed WebSocket URL (RFC 6455 §3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct WebSocketUrl<'a> {
    /// Whether the connection is encrypted with TLS.
    pub is_secure: bool,
    /// A name or an IP address without brackets.
    pub host: &'a str,
    pub port: u16,
    /// It begins with a slash, and may have a query.
    pub path: &'a str,
}

/// Whether the text has one of these schemes. It may still be malformed.
pub(crate) fn is_url(text: &str) -> bool {
    after_scheme(text).is_some()
}

/// Splits such an address. `None` if it is malformed.
#[doc(hidden)]
pub fn split(text: &str) -> Option<WebSocketUrl<'_>> {
    let (is_secure, rest) = after_scheme(text)?;
    let (place, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let path = if path.is_empty() { "/" } else { path };
    let Parts { host, port } = address::split(place).filter(|_| is_path(path))?;
    let host = host.unwrap_or("localhost");
    let port = port.unwrap_or(if is_secure { 443 } else { 80 });
    (port > 0 && !host.contains('%')).then_some(WebSocketUrl { is_secure, host, port, path })
}

/// Whether a link to this URL may fall back to POST requests.
#[doc(hidden)]
pub fn allows_post(url: &str) -> bool {
    url.get(..4).is_some_and(|start| start.eq_ignore_ascii_case("http"))
}

/// The error for a build without WebSockets.
pub(super) fn unsupported(what: &str) -> Error {
    Error::new(Code::Unsupported, format!("{what}: bruit was built without the feature \"websocket\""))
}

impl Config {
    /// Validates the `websocket` options together.
    pub(super) fn check_websocket(&self) -> Result<()> {
        let refuse = |text: &str| Err(Error::new(Code::Invalid, text));
        if self.websocket.is_empty() {
            return Ok(());
        }
        if !cfg!(feature = "websocket") {
            return Err(unsupported("websocket"));
        }
        if self.websocket_cert.is_empty() != self.websocket_key.is_empty() {
            return refuse("websocket_cert and websocket_key: expected both files, or neither");
        }
        if !self.is_sealed() && !self.insecure_plaintext && !super::is_loopback(&self.websocket) {
            let text = "websocket is reachable from other hosts and packets are not encrypted: add a key, listen on 127.0.0.1, or set insecure_plaintext = true";
            return Err(Error::new(Code::Auth, text));
        }
        Ok(())
    }
}

fn after_scheme(text: &str) -> Option<(bool, &str)> {
    let (scheme, rest) = text.split_once("://")?;
    let is = |name| scheme.eq_ignore_ascii_case(name);
    let is_secure = is("wss") || is("https");
    (is_secure || is("ws") || is("http")).then_some((is_secure, rest))
}

/// Whether this can be the path in an HTTP request.
fn is_path(text: &str) -> bool {
    text.starts_with('/') && text.len() <= PATH_MAX && text.bytes().all(|b| b.is_ascii_graphic() && b != b'#')
}

/// The listen address. Port 0 is rejected, since clients need a stable port.
pub(super) struct WebSocketListen;

impl Codec for WebSocketListen {
    type Value = String;
    const KIND: OptionKind = OptionKind::Text;
    const EXPECTED: &'static str = "host:port with a port above 0, such as 0.0.0.0:443 or 127.0.0.1:8080, or nothing";
    const CODE: Code = Code::Address;

    fn parse(text: &str) -> Option<String> {
        let has_port = |Parts { port, .. }| port.is_some_and(|port| port > 0);
        (text.is_empty() || address::split(text).is_some_and(has_port)).then(|| text.into())
    }

    fn print(value: &String) -> String {
        value.clone()
    }
}

/// A path alone, without a query.
pub(super) struct UrlPath;

impl Codec for UrlPath {
    type Value = String;
    const KIND: OptionKind = OptionKind::Text;
    const EXPECTED: &'static str = "a path such as / or /bruit, without spaces or '?'";

    fn parse(text: &str) -> Option<String> {
        (is_path(text) && !text.contains('?')).then(|| text.into())
    }

    fn print(value: &String) -> String {
        value.clone()
    }
}

/// A list of web origins (RFC 6454 §6.2).
pub(super) struct Origins;

impl Codec for Origins {
    type Value = String;
    const KIND: OptionKind = OptionKind::Text;
    const EXPECTED: &'static str = "origins of the form scheme://host[:port] separated by commas, or nothing";

    fn parse(text: &str) -> Option<String> {
        let is_origin = |text: &str| text.split_once("://").is_some_and(|(_, host)| address::split(host).is_some());
        names(text).all(is_origin).then(|| text.into())
    }

    fn print(value: &String) -> String {
        value.clone()
    }
}

/// A bearer token (RFC 6750 §2.1), redacted from errors and `get`.
pub(super) struct Token;

/// Shown instead of a token.
const HIDDEN: &str = "***";

impl Codec for Token {
    type Value = String;
    const KIND: OptionKind = OptionKind::Text;
    const EXPECTED: &'static str = "at most 512 letters, digits and -._~+/=, or nothing";

    fn parse(text: &str) -> Option<String> {
        let is_token = |b: u8| b.is_ascii_alphanumeric() || b"-._~+/=".contains(&b);
        // A configuration is checked by reading what `print` has written.
        (text == HIDDEN || text.len() <= 512 && text.bytes().all(is_token)).then(|| text.into())
    }

    fn print(value: &String) -> String {
        if value.is_empty() { String::new() } else { HIDDEN.into() }
    }

    fn read(key: &str, text: &str, _: Option<(&str, &str)>) -> Result<String> {
        Token::parse(text).ok_or_else(|| Error::new(Code::Invalid, format!("{key}: expected {}", Token::EXPECTED)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_the_default_port_and_path_of_its_scheme() {
        let parts = |text| split(text).map(|url| (url.is_secure, url.host, url.port, url.path));
        assert_eq!(parts("wss://a.example"), Some((true, "a.example", 443, "/")));
        assert_eq!(parts("WS://a.example/x?y=1"), Some((false, "a.example", 80, "/x?y=1")));
        assert_eq!(parts("ws://[::1]:8080/x"), Some((false, "::1", 8080, "/x")));
        assert_eq!(parts("https://a.example"), Some((true, "a.example", 443, "/")));
        assert_eq!(parts("HTTP://a.example/x"), Some((false, "a.example", 80, "/x")));
        assert_eq!(parts("ws://:8080"), Some((false, "localhost", 8080, "/")));
    }

    #[test]
    fn a_malformed_address_is_refused() {
        for text in [
            "ws://",
            "ws://a:0",
            "ws://a:x",
            "ws://a b/",
            "ws://a/b c",
            "ws://a/#b",
            "ws://a?b",
            "wss://user@a/",
            "ws://[fe80::1%eth0]/",
            "wss://a/\r\nHost: b",
            "wss://a/ü",
        ] {
            assert!(is_url(text) && split(text).is_none(), "{text:?}");
        }
        assert!(!is_url("ftp://a/") && !is_url("ws:8080") && split("a:80").is_none());
    }
}
